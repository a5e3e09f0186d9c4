/*
 * `state` in the console: read-only handles to tables of the tree. A handle is its parent and a key, and finds its
 * table again in each slice, because the state may change between slices. So handles keep no memory of the tree alive,
 * and never show old data: the table is current, or the handle says that it no longer exists.
 */
#include "script/console/internal.h"

#include "script/ranges.h"
#include "script/tree.h"

#include <lauxlib.h>

#define HANDLE "moonclave.state"

/* A userdata with two values: the parent (nil: the root) and the key in it. */
struct handle {
    const struct state_table *table;
    uint64_t slice; /* in which the table was found */
};
enum { PARENT = 1, KEY = 2 };

bool console_is_handle(lua_State *L, int at)
{
    return luaL_testudata(L, at, HANDLE) != NULL;
}

/* ---- names ---- */

/* Pushes and returns the name of a handle, such as "state.items.a". */
static const char *push_name(lua_State *L, int at)
{
    at = lua_absindex(L, at);
    luaL_checkstack(L, 6, "too deep");
    if (lua_getiuservalue(L, at, PARENT) == LUA_TNIL) {
        lua_pop(L, 1);
        return lua_pushliteral(L, "state");
    }
    const char *parent = push_name(L, -1);
    bool named = lua_getiuservalue(L, at, KEY) == LUA_TSTRING;
    lua_pushfstring(L, named ? "%s.%s" : "%s[%s]", parent, luaL_tolstring(L, -1, NULL));
    lua_insert(L, -5);
    lua_pop(L, 4); /* the parent, its name, the key, its text */
    return lua_tostring(L, -1);
}

/* ---- from a handle to its table ---- */

const struct state_table *console_table(lua_State *L, int at)
{
    struct console *console = console_of(L);
    struct handle *handle = luaL_checkudata(L, at, HANDLE);
    if (handle->slice == console->slice) return handle->table;
    at = lua_absindex(L, at);
    luaL_checkstack(L, 4, "too deep");
    const struct state *state = console->ports.state(console->ports.context);
    const struct state_table *table = NULL;
    struct state_key key;
    if (state == NULL) luaL_error(L, "there is no state yet");
    if (lua_getiuservalue(L, at, PARENT) == LUA_TNIL) {
        table = state_root(state);
    } else {
        const struct state_table *parent = console_table(L, -1);
        lua_getiuservalue(L, at, KEY);
        if (tree_to_key(L, -1, &key)) table = state_get_table(parent, key);
        lua_pop(L, 1);
    }
    lua_pop(L, 1);
    if (table == NULL) luaL_error(L, "%s no longer exists: the state has changed", push_name(L, at));
    handle->table = table;
    handle->slice = console->slice;
    return table;
}

/* Pops the key on top; pushes a handle with this key and the parent at `parent`. */
static void push_handle(lua_State *L, int parent, const struct state_table *table)
{
    parent = lua_absindex(L, parent);
    struct handle *handle = lua_newuserdatauv(L, sizeof *handle, 2);
    handle->table = table;
    handle->slice = console_of(L)->slice;
    luaL_setmetatable(L, HANDLE);
    lua_pushvalue(L, parent);
    lua_setiuservalue(L, -2, PARENT);
    lua_insert(L, -2);
    lua_setiuservalue(L, -2, KEY);
}

static void push_value(lua_State *L, int parent, struct state_key key, struct state_value value)
{
    parent = lua_absindex(L, parent);
    if (tree_push_plain(L, value)) return;
    tree_push_key(L, key);
    push_handle(L, parent, value.table);
}

/* ---- what a handle can do ---- */

static int handle_index(lua_State *L)
{
    const struct state_table *table = console_table(L, 1);
    struct state_key key;
    if (!tree_to_key(L, 2, &key)) return 0;
    push_value(L, 1, key, state_get(table, key));
    return 1;
}

static int handle_length(lua_State *L)
{
    lua_pushinteger(L, state_length(console_table(L, 1)));
    return 1;
}

static int handle_equal(lua_State *L)
{
    lua_pushboolean(L,
                    console_is_handle(L, 1) && console_is_handle(L, 2) && console_table(L, 1) == console_table(L, 2));
    return 1;
}

/* Pushes the first key of the range after `last` (an absolute index; nil: the first of all) and its value. Each step
 * searches again: the state may have changed since the last one. */
static int push_next(lua_State *L, int handle, int last, struct state_range range)
{
    const struct state_table *table = console_table(L, handle);
    struct state_key key, previous;
    struct state_value value;
    bool has_last = !lua_isnil(L, last) && tree_to_key(L, last, &previous);
    if (!tree_next(table, range, has_last ? &previous : NULL, &key, &value)) {
        lua_pushnil(L);
        return 1;
    }
    tree_push_key(L, key);
    push_value(L, handle, key, value);
    return 2;
}

static int handle_next(lua_State *L)
{
    lua_settop(L, 2);
    return push_next(L, 1, 2, (struct state_range){0});
}

static int is_handle(lua_State *L)
{
    lua_pushboolean(L, console_is_handle(L, 1));
    return 1;
}

static int name_of(lua_State *L)
{
    push_name(L, 1);
    return 1;
}

/* ---- range ---- */

/* The iterator's upvalues: the handle, its options, how many more keys it may return. */
enum { SCAN_HANDLE = 1, SCAN_OPTIONS, SCAN_LEFT };

static int scan_next(lua_State *L)
{
    struct tree_range options;
    lua_Integer left = lua_tointeger(L, lua_upvalueindex(SCAN_LEFT));
    if (left <= 0) return 0;
    lua_pushinteger(L, left - 1);
    lua_replace(L, lua_upvalueindex(SCAN_LEFT));
    lua_settop(L, 2); /* the invariant state, the last key */
    lua_pushvalue(L, lua_upvalueindex(SCAN_HANDLE));
    lua_replace(L, 1);
    tree_read_range(L, lua_upvalueindex(SCAN_OPTIONS), "range", &options);
    if (lua_isnil(L, 2) && options.after) tree_push_key(L, *options.after);
    return push_next(L, 1, lua_gettop(L), options.range);
}

static int scan(lua_State *L)
{
    struct tree_range options;
    tree_read_range(L, 2, "range", &options);
    lua_pushinteger(L, options.limit);
    lua_pushcclosure(L, scan_next, 3);
    return 1;
}

static const struct state_table *ranked_table(lua_State *L, int at)
{
    return lua_type(L, at) == LUA_TUSERDATA ? console_table(L, at) : NULL;
}

int console_state_open(lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"__index", handle_index}, {"__len", handle_length}, {"__eq", handle_equal}, {NULL, NULL}};
    static const struct ranges_host ranges = {.table = ranked_table, .range = scan};
    luaL_newmetatable(L, HANDLE);
    luaL_setfuncs(L, methods, 0);
    lua_pushglobaltable(L);
    ranges_functions(L, &ranges);
    *(struct handle *)lua_newuserdatauv(L, sizeof(struct handle), 2) = (struct handle){0};
    luaL_setmetatable(L, HANDLE);
    lua_setfield(L, -2, "state");
    lua_pop(L, 1);
    lua_pushcfunction(L, is_handle);
    lua_pushcfunction(L, name_of);
    lua_pushcfunction(L, handle_next);
    return 4;
}
