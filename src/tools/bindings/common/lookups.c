/*
 * A row_reader that calls Lua. See lookups.h.
 */
#include "tools/bindings/common/lookups.h"

#include "replicated/rows/keys.h"
#include "replicated/vm/values.h"

/* The context is a thread whose stack has only the function. */
static void look_up(void *context, const struct row_lookup *lookup, struct lookup_result *found)
{
    lua_State *L = context;
    struct key_parts low;
    key_decode(lookup->low, &low);

    lua_pushvalue(L, 1);
    lua_createtable(L, 0, 8);
    set_u64(L, "applied", lookup->applied);
    set_u64(L, "base", lookup->base);
    set_slice(L, "high", lookup->high);
    if (low.index.size > 0) set_slice(L, "index", low.index);
    set_u64(L, "limit", lookup->limit);
    set_slice(L, "low", lookup->low);
    set_boolean(L, "reverse", lookup->reverse);
    set_slice(L, "table", low.table);

    if (lua_pcall(L, 1, 3, 0) == LUA_OK && lua_isstring(L, 3)) {
        found->index = (uint64_t)lua_tointeger(L, 2);
        buffer_append_slice(&found->bytes, value_text(L, 3));
        found->has_more = lua_toboolean(L, 4);
    } else {
        found->error.code = ERROR_UNAVAILABLE;
    }
    lua_settop(L, 1);
}

struct row_source check_row_source(lua_State *L, int at, uint64_t applied, uint64_t base)
{
    luaL_checktype(L, at, LUA_TFUNCTION);
    lua_State *thread = lua_newthread(L);
    lua_setiuservalue(L, 1, 1);
    lua_pushvalue(L, at);
    lua_xmove(L, thread, 1);
    return (struct row_source){look_up, thread, applied, base, .has_writer = false};
}
