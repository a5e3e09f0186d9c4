/*
 * No state outside the state. When the app has loaded, every table, upvalue and iterator that it can reach goes into
 * one set. The guards of bytecode.c and the library's functions refuse to change a member of that set. The tables stay
 * as they are, so reading costs nothing. What a command makes cannot be stored in them, and ends with the command.
 */
#include "script/fsm/internal.h"

#include "script/sandbox/write_guards/bytecode.h"
#include "script/sandbox/metatables.h"

#include <lauxlib.h>

#define POSITION 3
#define INSTEAD  "a restart would lose the change. Keep the value in `state`, or in a local of the command"
#define VARIABLE "'%s' is outside the state and cannot be changed after loading: " INSTEAD

/* ---- refusing ---- */

bool frozen_is_closed(lua_State *L)
{
    return budget_of(L)->frozen != 0;
}

bool frozen_has(lua_State *L, const void *address)
{
    if (!frozen_is_closed(L)) return false;
    lua_rawgeti(L, LUA_REGISTRYINDEX, budget_of(L)->frozen);
    bool frozen = lua_rawgetp(L, -1, address) != LUA_TNIL;
    lua_pop(L, 2);
    return frozen;
}

void frozen_check_raw(lua_State *L, int at)
{
    if (lua_istable(L, at) && frozen_has(L, lua_topointer(L, at)))
        fsm_raise(L, "this table is outside the state and cannot be changed after loading: " INSTEAD
                     ". If it is a template for the state, store copy(t)");
}

/* An empty table with a __newindex is never changed itself. */
bool frozen_check(lua_State *L, int at)
{
    int top = lua_gettop(L);
    bool meets_metatable = false;
    for (int i = 0; i <= NEWINDEX_CHAIN_MAX && lua_istable(L, at); i++) {
        meets_metatable = meets_metatable || metatables_has(L, at);
        if (luaL_getmetafield(L, at, "__newindex") == LUA_TNIL) {
            frozen_check_raw(L, at);
            break;
        }
        int next = lua_gettop(L);
        lua_pushnil(L);
        if (frozen_has(L, lua_topointer(L, at)) && lua_next(L, at)) frozen_check_raw(L, at);
        lua_copy(L, next, at = top + 1);
        lua_settop(L, at);
        budget_charge(L, 1);
    }
    lua_settop(L, top);
    return meets_metatable;
}

lua_Integer frozen_position(lua_State *L)
{
    int usable;
    lua_Integer position = lua_tointegerx(L, lua_upvalueindex(POSITION), &usable);
    if (!usable) fsm_raise(L, "this iterator keeps its position outside the state: make it within the command");
    return position;
}

/* (0, the value that is assigned into): returns the value that gets the assignment.
 * (1, the number of the caller's upvalue) */
static int guard(lua_State *L)
{
    int type = lua_type(L, 2);
    if (type == LUA_TTABLE && frozen_check(L, 2)) metatables_push_checker(L, 2);
    if (type != LUA_TNUMBER || lua_tointeger(L, 1) == 0) return 1;
    lua_Debug caller;
    int upvalue = (int)lua_tointeger(L, 2);
    lua_getstack(L, 1, &caller);
    lua_getinfo(L, "f", &caller);
    if (!frozen_has(L, lua_upvalueid(L, 3, upvalue))) return 0;
    return luaL_error(L, VARIABLE, lua_getupvalue(L, 3, upvalue));
}

void frozen_open(lua_State *L)
{
    lua_pushinteger(L, 0);
    lua_getmetatable(L, -1);
    lua_pushcfunction(L, guard);
    lua_setfield(L, -2, "__mode");
    lua_pop(L, 2);
}

/* ---- freezing ---- */

struct walk {
    int set, queue; /* on the stack; the set holds each value by its address, so that no address is used again */
    lua_Integer count;
};

/* Pops a value. */
static void reach(lua_State *L, struct walk *walk)
{
    int at = lua_gettop(L);
    const void *address = lua_topointer(L, at);
    if ((lua_istable(L, at) || lua_isfunction(L, at)) && lua_rawgetp(L, walk->set, address) == LUA_TNIL) {
        lua_copy(L, at, -1);
        lua_rawsetp(L, walk->set, address);
        lua_rawseti(L, walk->queue, ++walk->count);
    }
    lua_settop(L, at - 1);
}

static void freeze_table(lua_State *L, struct walk *walk, int at)
{
    lua_pushliteral(L, "__mode"); /* setmetatable would remove it later */
    lua_pushnil(L);
    lua_rawset(L, at);
    if (lua_getmetatable(L, at)) reach(L, walk);
    for (lua_pushnil(L); lua_next(L, at);) {
        reach(L, walk);
        lua_pushvalue(L, -1);
        reach(L, walk);
    }
}

static void freeze_function(lua_State *L, struct walk *walk, int at)
{
    for (int i = 1; lua_getupvalue(L, at, i); i++) {
        bool is_position = i == POSITION && lua_iscfunction(L, at) && lua_isinteger(L, -1);
        reach(L, walk);
        lua_pushboolean(L, true);
        if (is_position)
            lua_setupvalue(L, at, i);
        else
            lua_rawsetp(L, walk->set, lua_upvalueid(L, at, i));
    }
}

/* Only commands and queries certainly run after loading. Of several errors, raises the same one on every node. */
static void refuse_writers(lua_State *L, int functions)
{
    lua_pushnil(L);
    int least = lua_gettop(L), upvalue = 0;
    lua_rawgeti(L, LUA_REGISTRYINDEX, functions);
    for (lua_pushnil(L); lua_next(L, least + 1); lua_settop(L, least + 2)) {
        int line = bytecode_find_write(L, &upvalue);
        if (line == 0) continue;
        lua_Debug where;
        const char *name = lua_getupvalue(L, -1, upvalue);
        lua_pop(L, 1);
        lua_getinfo(L, ">S", &where);
        lua_pushfstring(L, "%s:%d: " VARIABLE, where.short_src, line, name);
        if (lua_isnil(L, least) || lua_compare(L, -1, least, LUA_OPLT)) lua_replace(L, least);
    }
    lua_settop(L, least);
    if (!lua_isnil(L, least)) lua_error(L);
    lua_pop(L, 1);
}

void frozen_close(lua_State *L, int module)
{
    const struct fsm *fsm = fsm_of(L);
    const int roots[] = {LUA_RIDX_GLOBALS, fsm->context, fsm->commands, fsm->queries, fsm->migrate, fsm->modules};
    refuse_writers(L, fsm->commands);
    refuse_writers(L, fsm->queries);
    struct walk walk = {.set = lua_gettop(L) + 1, .queue = lua_gettop(L) + 2};
    lua_newtable(L);
    lua_newtable(L);
    lua_pushvalue(L, module);
    reach(L, &walk);
    for (size_t i = 0; i < sizeof roots / sizeof *roots; i++) {
        lua_rawgeti(L, LUA_REGISTRYINDEX, roots[i]);
        reach(L, &walk);
    }
    for (lua_Integer i = 1; i <= walk.count; i++) {
        (lua_rawgeti(L, walk.queue, i) == LUA_TTABLE ? freeze_table : freeze_function)(L, &walk, walk.queue + 1);
        lua_pop(L, 1);
    }
    lua_pop(L, 1);
    budget_of(L)->frozen = luaL_ref(L, LUA_REGISTRYINDEX);
}
