/*
 * `state` as a script sees it: a table of the tree is a userdata, a handle, which behaves like a Lua table. Each table
 * has one handle per command, so that == works; the table's tag is the handle's number. All handles end with the
 * command. Until then a deleted or replaced table keeps its contents and belongs to the script: it can be read,
 * changed, returned and put back.
 */
#include "script/fsm_internal.h"

#include "base/memory.h"
#include "script/ranges.h"
#include "script/tree.h"
#include "script/values.h"
#include "state/readers.h"

#include <lauxlib.h>

#define ANCHORS_KEPT 64

void fsm_state_open(struct fsm *fsm)
{
    static const luaL_Reg events[] = {
        {"__index", fsm_handle_index},
        {"__newindex", fsm_handle_newindex},
        {"__len", fsm_handle_length},
        {NULL, NULL},
    };
    lua_State *L = fsm->L;
    lua_newtable(L);
    luaL_setfuncs(L, events, 0);
    lua_pushliteral(L, "table");
    lua_setfield(L, -2, "__name");
    lua_pushboolean(L, false);
    lua_setfield(L, -2, "__metatable");
    fsm->handle_metatable = luaL_ref(L, LUA_REGISTRYINDEX);
    lua_newtable(L);
    fsm->handle_anchors = luaL_ref(L, LUA_REGISTRYINDEX);
}

bool fsm_is_handle(lua_State *L, int at)
{
    return lua_type(L, at) == LUA_TUSERDATA;
}

struct state_table *fsm_table_of(lua_State *L, int at)
{
    if (!fsm_is_handle(L, at)) luaL_typeerror(L, at, "a table of the state");
    const struct fsm_handle *handle = lua_touserdata(L, at);
    if (!handle->table) fsm_raise(L, "a table of the state was kept after its command had ended");
    return handle->table;
}

/* For a live query, this counts as reading all keys of the table. */
struct state_table *fsm_check_table(lua_State *L, int at)
{
    struct state_table *table = fsm_table_of(L, at);
    if (state_reading) state_read_range(table, NULL);
    return table;
}

struct state_table *fsm_check_writable(lua_State *L, int at)
{
    struct state_table *table = fsm_table_of(L, at);
    if (fsm_of(L)->mode == FSM_QUERY) fsm_raise(L, "a query cannot change the state");
    if (!state_table_alive(table) && ((const struct fsm_handle *)lua_touserdata(L, at))->copied) {
        fsm_raise(L, "this table was copied into the state and then deleted or replaced: the change would be lost. "
                     "Change the copy in the state, or what copy(t) gives");
    }
    return table;
}

/* ---- values out ---- */

/* Pushes a handle that the anchors protect from collection. Handles of earlier commands are used again:
 * no script can have kept one (frozen.c). */
static struct fsm_handle *push_blank_handle(struct fsm *fsm)
{
    lua_State *L = fsm->L;
    lua_Integer number = (lua_Integer)fsm->handle_count + 1;
    lua_rawgeti(L, LUA_REGISTRYINDEX, fsm->handle_anchors);
    if (lua_rawgeti(L, -1, number) == LUA_TNIL) {
        lua_pop(L, 1);
        *(struct fsm_handle *)lua_newuserdatauv(L, sizeof(struct fsm_handle), 0) = (struct fsm_handle){0};
        lua_rawgeti(L, LUA_REGISTRYINDEX, fsm->handle_metatable);
        lua_setmetatable(L, -2);
        lua_pushvalue(L, -1);
        lua_rawseti(L, -3, number);
    }
    lua_replace(L, -2);
    fsm->handles = memory_room(fsm->handles, fsm->handle_count, &fsm->handle_capacity, sizeof(struct fsm_handle *));
    return fsm->handles[fsm->handle_count++] = lua_touserdata(L, -1);
}

void fsm_push_table(struct fsm *fsm, struct state_table *table)
{
    lua_State *L = fsm->L;
    uint32_t tag = state_table_tag(table);
    if (tag > 0 && tag <= fsm->handle_count && fsm->handles[tag - 1]->table == table) {
        lua_rawgeti(L, LUA_REGISTRYINDEX, fsm->handle_anchors);
        lua_rawgeti(L, -1, tag);
        lua_replace(L, -2);
        return;
    }
    struct fsm_handle *handle = push_blank_handle(fsm);
    *handle = (struct fsm_handle){.table = state_table_take(table)};
    state_table_set_tag(table, fsm->handle_count);
}

static int drop_anchors(lua_State *L)
{
    struct fsm *fsm = lua_touserdata(L, 1);
    lua_newtable(L);
    lua_rawseti(L, LUA_REGISTRYINDEX, fsm->handle_anchors);
    return 0;
}

/* Runs outside of protected calls, so the one allocation, for the rare command with many handles, has its own. */
void fsm_end_handles(struct fsm *fsm)
{
    for (uint32_t i = 0; i < fsm->handle_count; i++) {
        struct fsm_handle *handle = fsm->handles[i];
        if (!handle->table) continue;
        state_table_drop(handle->table);
        handle->table = NULL;
    }
    if (fsm->handle_count > ANCHORS_KEPT) {
        lua_pushcfunction(fsm->L, drop_anchors);
        lua_pushlightuserdata(fsm->L, fsm);
        if (lua_pcall(fsm->L, 1, 0, 0) != LUA_OK) lua_pop(fsm->L, 1);
    }
    fsm->handle_count = fsm->copy_count = 0;
    if (fsm->aside) state_discard(fsm->aside);
    fsm->aside = NULL;
}

void fsm_push_value(struct fsm *fsm, struct state_value value)
{
    fsm->reads++;
    if (!tree_push_plain(fsm->L, value)) fsm_push_table(fsm, value.table);
}

void fsm_copy_out(lua_State *L, struct state_table *table)
{
    luaL_checkstack(L, 4, "in a nested table");
    if (state_reading) state_read_range(table, NULL);
    bool list = !state_is_object(table);
    int hint = state_count(table) < 65536 ? (int)state_count(table) : 65536;
    lua_createtable(L, list ? hint : 0, list ? 0 : hint);
    if (!list && hint == 0) value_mark_object(L, -1);
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    state_scan(&cursor, table, NULL);
    while (state_scan_next(&cursor, &key, &value)) {
        budget_charge(L, 4);
        tree_push_key(L, key);
        if (value.type == STATE_TABLE)
            fsm_copy_out(L, value.table);
        else
            fsm_push_value(fsm_of(L), value);
        lua_rawset(L, -3);
    }
}

static void copy_value(lua_State *L, int at, int depth)
{
    if (fsm_is_handle(L, at)) {
        fsm_copy_out(L, fsm_check_table(L, at));
        return;
    }
    if (!lua_istable(L, at)) {
        lua_pushvalue(L, at);
        return;
    }
    if (depth == VALUE_DEPTH_MAX) luaL_error(L, "copy: the table is nested too deep, or within itself");
    luaL_checkstack(L, 6, "in a nested table");
    lua_newtable(L);
    if (value_is_object(L, at)) value_mark_object(L, -1);
    int copy = lua_gettop(L);
    for (lua_pushnil(L); lua_next(L, at); lua_pop(L, 1)) {
        budget_charge(L, 4);
        lua_pushvalue(L, -2);
        copy_value(L, copy + 2, depth + 1);
        lua_rawset(L, copy);
    }
}

/* copy(value): pushes the value; a table as a plain Lua table with the same contents. */
int fsm_copy(lua_State *L)
{
    luaL_checkany(L, 1);
    copy_value(L, 1, 0);
    return 1;
}

bool fsm_encode_handle(lua_State *L, int at, struct buffer *out, int depth)
{
    if (!fsm_is_handle(L, at)) return false;
    const struct fsm *fsm = fsm_of(L);
    struct state_table *table = fsm_check_table(L, at);
    if (state_reading) state_read_deep(table);
    if ((unsigned)depth + state_height(table) > VALUE_DEPTH_MAX) luaL_error(L, "nested too deep");
    if (!state_encode_within(table, out, fsm->budget.block_max))
        luaL_error(L, "the value is too large: block_bytes_max is %I", (LUAI_UACINT)fsm->budget.block_max);
    return true;
}

/* ---- a table's manners ---- */

/* These three are also rawget, rawset and rawlen. */
INLINE_CALLS int fsm_handle_index(lua_State *L)
{
    struct state_table *table = fsm_table_of(L, 1);
    struct state_key key;
    if (!tree_to_key(L, 2, &key)) return 0;
    if (state_reading) state_read_key(table, key);
    fsm_push_value(fsm_of(L), state_get(table, key));
    return 1;
}

int fsm_handle_newindex(lua_State *L)
{
    struct state_table *table = fsm_check_writable(L, 1);
    struct state_key key;
    if (!tree_to_key(L, 2, &key)) {
        const char *kind = lua_isnumber(L, 2) ? "float" : value_is_null(L, 2) ? "null" : luaL_typename(L, 2);
        return luaL_error(L, "a key of the state is a string or an integer, not a %s", kind);
    }
    fsm_assign(L, table, key, 3);
    return 0;
}

int fsm_handle_length(lua_State *L)
{
    lua_pushinteger(L, state_length(fsm_check_table(L, 1)));
    return 1;
}

/* ---- walks ---- */

/* The iterator's upvalues are a walk, the handle, and the options, whose strings the walk borrows. */
struct walk {
    struct state_cursor cursor;
    struct tree_range options; /* its limit counts down */
};

static int walk_next(lua_State *L)
{
    struct walk *walk = lua_touserdata(L, lua_upvalueindex(1));
    fsm_table_of(L, lua_upvalueindex(2));
    struct state_key key;
    struct state_value value;
    if (walk->options.limit <= 0 || !state_scan_next(&walk->cursor, &key, &value)) {
        lua_pushnil(L);
        return 1;
    }
    if (walk->options.after && state_key_compare(key, *walk->options.after) == 0) return walk_next(L);
    walk->options.limit--;
    tree_push_key(L, key);
    fsm_push_value(fsm_of(L), value);
    return 2;
}

/* Stack: 1 the handle, 2 nil or the options, 3 the walk. */
static int push_walk(lua_State *L, struct walk *walk, const struct state_range *range)
{
    state_scan(&walk->cursor, fsm_table_of(L, 1), range);
    if (state_reading) state_read_range(walk->cursor.table, range);
    lua_pushvalue(L, 3);
    lua_pushvalue(L, 1);
    lua_pushvalue(L, 2);
    lua_pushcclosure(L, walk_next, 3);
    return 1;
}

static struct walk *new_walk(lua_State *L)
{
    struct walk *walk = lua_newuserdatauv(L, sizeof *walk, 0);
    *walk = (struct walk){.options.limit = LUA_MAXINTEGER};
    return walk;
}

int fsm_state_pairs(lua_State *L)
{
    lua_settop(L, 1);
    lua_pushnil(L);
    return push_walk(L, new_walk(L), NULL);
}

/* next(handle, key or nil) */
int fsm_state_next(lua_State *L)
{
    struct state_table *table = fsm_check_table(L, 1);
    struct state_key last, key;
    struct state_value value;
    bool has_last = !lua_isnil(L, 2);
    if (has_last && !tree_to_key(L, 2, &last))
        return luaL_error(L, "next: no key of the state is a %s", luaL_typename(L, 2));
    if (!tree_next(table, (struct state_range){0}, has_last ? &last : NULL, &key, &value)) {
        lua_pushnil(L);
        return 1;
    }
    tree_push_key(L, key);
    fsm_push_value(fsm_of(L), value);
    return 2;
}

static int walk_range(lua_State *L)
{
    struct walk *walk = new_walk(L);
    tree_read_range(L, 2, "range", &walk->options);
    return push_walk(L, walk, &walk->options.range);
}

static const struct state_table *ranked_table(lua_State *L, int at)
{
    return fsm_table_of(L, at);
}

const struct ranges_host fsm_ranges = {.table = ranked_table, .range = walk_range, .charge = budget_charge};
