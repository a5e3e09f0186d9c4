/*
 * The `pairs` of api.lua, which visits keys in the order that fsm.lua has (sandbox/order.c). Lua's
 * own order differs between processes, so a retried handler would send its commands in another
 * order. Keys that have no order, such as tables, come last.
 *
 * `next` stays as it is. An ordered `next` would scan the whole table in every call.
 */
#include "node/script/api/internal.h"

#include "replicated/vm/sandbox/sandbox.h"

enum { KEYS = 1, TABLE, POSITION }; /* the upvalues of the iterator */

/* Returns the position of the key at index 2 in the list of keys, or 0 for nil. A loop passes the
 * key that it got last, but a library may resume from any key, as it could with `next`. */
static lua_Integer position_of_key(lua_State *L)
{
    if (lua_isnil(L, 2)) return 0;
    lua_Integer at = lua_tointeger(L, lua_upvalueindex(POSITION));
    lua_rawgeti(L, lua_upvalueindex(KEYS), at);
    if (lua_rawequal(L, 2, -1)) return at;
    for (at = 1; lua_rawgeti(L, lua_upvalueindex(KEYS), at) != LUA_TNIL; at++, lua_pop(L, 1)) {
        if (lua_rawequal(L, 2, -1)) return at;
    }
    return luaL_error(L, "invalid key to 'next'");
}

/* Skips the keys that were deleted during the loop. Lua's own iterator is `next`, which libraries
 * may call with any other table. */
static int step(lua_State *L)
{
    lua_settop(L, 2);
    if (!lua_rawequal(L, 1, lua_upvalueindex(TABLE))) {
        luaL_checktype(L, 1, LUA_TTABLE);
        if (lua_next(L, 1)) return 2;
        lua_pushnil(L);
        return 1;
    }
    for (lua_Integer at = position_of_key(L) + 1;; at++, lua_pop(L, 2)) {
        if (lua_rawgeti(L, lua_upvalueindex(KEYS), at) == LUA_TNIL) return 1;
        lua_pushvalue(L, -1);
        if (lua_rawget(L, 1) == LUA_TNIL) continue;
        lua_pushinteger(L, at);
        lua_replace(L, lua_upvalueindex(POSITION));
        return 2;
    }
}

static int three_results(lua_State *L, int status, lua_KContext context)
{
    (void)L;
    (void)status;
    (void)context;
    return 3;
}

int pairs_in_order(lua_State *L)
{
    if (luaL_getmetafield(L, 1, "__pairs") != LUA_TNIL) {
        lua_pushvalue(L, 1);
        lua_callk(L, 1, 3, 0, three_results);
        return 3;
    }
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_settop(L, 1);
    order_push_any_keys(L, 1);
    lua_pushvalue(L, 1);
    lua_pushinteger(L, 0);
    lua_pushcclosure(L, step, 3);
    lua_insert(L, 1);
    lua_pushnil(L);
    return 3;
}
