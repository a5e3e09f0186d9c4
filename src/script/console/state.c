/*
 * `state` in the console: read-only handles to tables of the tree. A handle is a userdata that holds the path of its
 * table: all keys from the root on, as msgpack. Each use follows that path again, because the state may change between
 * slices. So a handle keeps no memory of the tree alive, and never shows old data.
 */
#include "script/console/internal.h"

#include "script/ranges.h"
#include "script/tree.h"
#include "script/values.h"

#include <lauxlib.h>
#include <string.h>

#define HANDLE "moonclave.state"

bool console_is_handle(lua_State *L, int at)
{
    return luaL_testudata(L, at, HANDLE) != NULL;
}

/* ---- paths ---- */

static struct slice check_path(lua_State *L, int at)
{
    return slice_of(luaL_checkudata(L, at, HANDLE), lua_rawlen(L, at));
}

/* Pushes and returns the name of a path, such as "state.items.a". */
static const char *push_name(lua_State *L, struct slice path)
{
    lua_pushliteral(L, "state");
    for (struct mp_reader keys = mp_reader_of(path); !mp_at_end(&keys); lua_concat(L, 2))
        value_push_step(L, tree_read_key(&keys));
    return lua_tostring(L, -1);
}

const struct state_table *console_table(lua_State *L, int at)
{
    const struct console_ports *ports = &console_of(L)->ports;
    const struct state *state = ports->state(ports->context);
    struct slice path = check_path(L, at);
    if (state == NULL) luaL_error(L, "there is no state yet");
    const struct state_table *table = state_root(state);
    for (struct mp_reader keys = mp_reader_of(path); table != NULL && !mp_at_end(&keys);)
        table = state_get_table(table, tree_read_key(&keys));
    if (table == NULL) luaL_error(L, "%s no longer exists: the state has changed", push_name(L, path));
    return table;
}

/* Pushes the value of a key of the handle at 1. A table becomes a handle. */
static void push_value(lua_State *L, struct state_key key, struct state_value value)
{
    struct buffer *path = &console_of(L)->scratch;
    if (tree_push_plain(L, value)) return;
    buffer_clear(path);
    buffer_append_slice(path, check_path(L, 1));
    tree_write_key(key, path);
    value_push_text(L, buffer_slice(path)); /* A finalizer that runs in the next line may use the buffer. */
    void *handle = lua_newuserdatauv(L, lua_rawlen(L, -1), 0);
    memcpy(handle, lua_tostring(L, -2), lua_rawlen(L, -2));
    luaL_setmetatable(L, HANDLE);
    lua_remove(L, -2);
}

/* ---- what a handle can do ---- */

static int handle_index(lua_State *L)
{
    const struct state_table *table = console_table(L, 1);
    struct state_key key;
    if (!tree_to_key(L, 2, &key)) return 0;
    push_value(L, key, state_get(table, key));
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

/* Pushes the next key in a range of the handle at 1, and its value. The last key is on top; nil asks for the first key.
 * Each step searches again, because the state may have changed. */
static int push_next(lua_State *L, struct state_range range)
{
    const struct state_table *table = console_table(L, 1);
    struct state_key key, previous;
    struct state_value value;
    bool has_last = tree_to_key(L, -1, &previous);
    if (!tree_next(table, range, has_last ? &previous : NULL, &key, &value)) {
        lua_pushnil(L);
        return 1;
    }
    tree_push_key(L, key);
    push_value(L, key, value);
    return 2;
}

static int handle_next(lua_State *L)
{
    lua_settop(L, 2);
    return push_next(L, (struct state_range){0});
}

static int is_handle(lua_State *L)
{
    lua_pushboolean(L, console_is_handle(L, 1));
    return 1;
}

static int name_of(lua_State *L)
{
    push_name(L, check_path(L, 1));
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
    return push_next(L, options.range);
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
    lua_newuserdatauv(L, 0, 0);
    luaL_setmetatable(L, HANDLE);
    lua_setfield(L, -2, "state");
    lua_pop(L, 1);
    lua_pushcfunction(L, is_handle);
    lua_pushcfunction(L, name_of);
    lua_pushcfunction(L, handle_next);
    return 4;
}
