/*
 * The metatables of apps and policies. Lua reads two of their fields in ways that no budget can
 * follow. A __mode makes a table weak, which shows when memory is collected. A __call that is not a
 * function begins a chain, which Lua follows within one instruction, perhaps forever. So a
 * metatable never has the first, and its __call is always a function.
 *
 * setmetatable checks the fields that are there, and remembers the table. Later assignments are
 * checked by the write guards and by rawset. The table library assigns only to integer keys.
 */
#include "replicated/vm/sandbox/sandbox.h"

#include "replicated/vm/values.h"

#define NO_CALL "a __call must be a function"

/* The registry has the set of metatables under the address of this variable. */
static const char set_key;
static const char target_key; /* A checker has its table under the address of this variable. */

/* ---- the set ---- */

/* Once the app is frozen, all metatables that can still be changed end with their command. So each
 * command starts a new set, and one that uses only frozen metatables needs none. */
static bool has_current_set(lua_State *L)
{
    const struct budget *budget = budget_of(L);
    return budget->metatables_command == budget->commands || !frozen_is_closed(L);
}

/* Pushes the set of metatables, whose keys are weak. */
static void push_set(lua_State *L)
{
    bool is_current = has_current_set(L);
    budget_of(L)->metatables_command = budget_of(L)->commands;
    if (lua_rawgetp(L, LUA_REGISTRYINDEX, &set_key) == LUA_TTABLE && is_current) return;
    lua_pop(L, 1);
    lua_createtable(L, 0, 4);
    lua_pushliteral(L, "k");
    lua_setfield(L, -2, "__mode");
    lua_pushvalue(L, -1);
    lua_setmetatable(L, -2);
    lua_pushvalue(L, -1);
    lua_rawsetp(L, LUA_REGISTRYINDEX, &set_key);
}

/* Every member of the set has a metatable itself, at least a tag. So a table without one needs no
 * search. */
bool metatables_has(lua_State *L, int at)
{
    if (!has_current_set(L) || !lua_istable(L, at) || !lua_getmetatable(L, at)) return false;
    int top = lua_gettop(L) - 1;
    bool has = lua_rawgetp(L, LUA_REGISTRYINDEX, &set_key) == LUA_TTABLE;
    lua_pushvalue(L, at);
    has = has && lua_rawget(L, -2) != LUA_TNIL;
    lua_settop(L, top);
    return has && !frozen_has(L, lua_topointer(L, at));
}

/* Adds a table to the set, and tags it. The state rejects a table with that tag, because storing
 * empties a table, and its metamethods would silently vanish. */
static void remember(lua_State *L, int at)
{
    if (frozen_has(L, lua_topointer(L, at))) return;
    int top = lua_gettop(L);
    if (!lua_getmetatable(L, at) || value_has_own_tag(L, at)) value_set_tag(L, at, VALUE_METATABLE);
    push_set(L);
    lua_pushvalue(L, at);
    lua_pushboolean(L, true);
    lua_rawset(L, -3);
    lua_settop(L, top);
}

/* ---- setmetatable ---- */

static int raw_type(lua_State *L, int at, const char *name)
{
    lua_pushstring(L, name);
    int type = lua_rawget(L, at);
    lua_pop(L, 1);
    return type;
}

static void check_metatable(lua_State *L, int at)
{
    if (raw_type(L, at, "__gc") != LUA_TNIL)
        violation_error(L, "__gc is not available in a state machine");
    int call = raw_type(L, at, "__call");
    if (call != LUA_TNIL && call != LUA_TFUNCTION) violation_error(L, NO_CALL);
    lua_pushliteral(L, "__mode");
    lua_pushnil(L);
    lua_rawset(L, at);
    remember(L, at);
}

int metatables_set(lua_State *L)
{
    if (sandbox_is_handle(L, 1)) return violation_error(L, "a table of the state has no metatable");
    if (sandbox_is_handle(L, 2))
        return violation_error(L, "a table of the state cannot be a metatable");
    luaL_checktype(L, 1, LUA_TTABLE);
    if (!lua_isnil(L, 2)) luaL_checktype(L, 2, LUA_TTABLE);
    if (luaL_getmetafield(L, 1, "__metatable") != LUA_TNIL)
        return luaL_error(L, "cannot change a protected metatable");
    frozen_check_raw(L, 1);
    lua_settop(L, 2);
    if (lua_istable(L, 2)) check_metatable(L, 2);
    if (lua_isnil(L, 2) && metatables_has(L, 1))
        value_set_tag(L, 1, VALUE_METATABLE);
    else
        lua_setmetatable(L, 1);
    lua_settop(L, 1);
    return 1;
}

/* ---- later assignments ---- */

static bool is_name(lua_State *L, int at, const char *name)
{
    return lua_type(L, at) == LUA_TSTRING && slice_is(value_text(L, at), name);
}

void metatables_rawset(lua_State *L, int at)
{
    order_will_assign(L, at);
    bool is_bad_call = is_name(L, -2, "__call") && !lua_isnil(L, -1) && !lua_isfunction(L, -1);
    if (is_bad_call && metatables_has(L, at)) violation_raise(L, NO_CALL);
    if (frozen_has(L, lua_topointer(L, at)))
        frozen_rawset(L, at);
    else if (is_name(L, -2, "__mode") && metatables_has(L, at))
        lua_pop(L, 2);
    else
        lua_rawset(L, at);
}

/* This follows the target's __newindex as Lua does. */
int metatables_assign(lua_State *L)
{
    lua_rawgetp(L, 1, &target_key);
    for (int i = 0; i < NEWINDEX_CHAIN_MAX; i++) {
        lua_replace(L, 1);
        lua_pushvalue(L, 2);
        int next = lua_rawget(L, 1) == LUA_TNIL ? luaL_getmetafield(L, 1, "__newindex") : LUA_TNIL;
        if (next == LUA_TTABLE) {
            lua_replace(L, 4);
            continue;
        }

        lua_settop(L, 3);
        if (next == LUA_TNIL)
            metatables_rawset(L, 1);
        else
            lua_settable(L, 1);
        return 0;
    }

    return sandbox_raise(L, "'__newindex' chain too long; possible loop");
}

void metatables_push_checker(lua_State *L, int at)
{
    lua_createtable(L, 0, 1);
    lua_pushvalue(L, at);
    lua_rawsetp(L, -2, &target_key);
    lua_createtable(L, 0, 1);
    lua_pushcfunction(L, metatables_assign);
    lua_setfield(L, -2, "__newindex");
    lua_setmetatable(L, -2);
}
