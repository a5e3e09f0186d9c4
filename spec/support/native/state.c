/*
 * native.state: the state tree for specs. A tree is a userdata with begin, commit, rollback,
 * root, put_root, hash, encode, written, bytes, clone; a table of it is a userdata with get, put,
 * count, length, alive, scan and so on, which holds a reference. Lua tables go in through msgpack,
 * as they do when a command brings them.
 *
 *   tree:snapshot() -> snapshot     snapshot:step(work) -> bytes, more    :hash()   :saved()
 *   :finish()
 *   restore() -> restore            restore:feed(bytes)    :finish(hash, tree)    true, or nil and
 *   why
 *                                   :free()                what it holds
 *   tree:pack(spares_latest)        table:release(packs)   drops the reference now, and may pack
 *                                                          the record
 *   table:put_record(key, plain)    as put, through state_build_record if it is a record
 *   table:tag(new) -> old           a table that was packed has lost its tag
 *   table:slots()                   the capacity of its array
 *   process_us()                    processor time of this process
 */
#include "tools/bindings/common/fields.h"
#include "replicated/vm/tree.h"
#include "replicated/vm/values.h"
#include "replicated/state/internal.h"
#include "native/state_decode.h"

#include <time.h>

#define TREE     "native.state.tree"
#define TABLE    "native.state.table"
#define SNAPSHOT "native.state.snapshot"
#define RESTORE  "native.state.restore"

int luaopen_native_state(lua_State *L) __attribute__((visibility("default")));

static struct state *to_tree(lua_State *L, int at)
{
    return *(struct state **)luaL_checkudata(L, at, TREE);
}

static struct state_table *to_table(lua_State *L, int at)
{
    return *(struct state_table **)luaL_checkudata(L, at, TABLE);
}

/* The tree is the table's user value: it lives at least as long. */
static void push_table(lua_State *L, int tree, struct state_table *table)
{
    tree = lua_absindex(L, tree);
    struct state_table **held = lua_newuserdatauv(L, sizeof *held, 1);
    *held = state_table_take(table);
    luaL_setmetatable(L, TABLE);
    lua_pushvalue(L, tree);
    lua_setiuservalue(L, -2, 1);
}

static void push_value(lua_State *L, int tree, struct state_value value)
{
    if (!tree_push_plain(L, value)) push_table(L, tree, value.table);
}

static struct state_key check_key(lua_State *L, int at)
{
    if (lua_type(L, at) == LUA_TNUMBER) return state_key_integer(luaL_checkinteger(L, at));
    return state_key_string(check_slice(L, at));
}

/* An error in the value leaks the bytes: specs only. */
static struct state_table *build_table(lua_State *L, int at)
{
    struct buffer bytes = {0};
    value_encode(L, at, &bytes);
    struct state_table *built;
    struct error error;
    enum error_code code = state_decode(buffer_slice(&bytes), &built, &error);
    buffer_deinit(&bytes);
    if (code) luaL_error(L, "%s: %s", error_name(code), error.text);
    return built;
}

/* A table of the tree is copied, except for one that returns into it. */
static struct state_value check_value(lua_State *L, int at, bool into_tree)
{
    size_t size;
    const char *text;
    switch (lua_type(L, at)) {
    case LUA_TNIL: return state_nil();
    case LUA_TBOOLEAN: return state_boolean(lua_toboolean(L, at));
    case LUA_TNUMBER:
        return lua_isinteger(L, at) ? state_integer(lua_tointeger(L, at))
                                    : state_float(lua_tonumber(L, at));
    case LUA_TSTRING: text = lua_tolstring(L, at, &size); return state_string(slice_of(text, size));
    case LUA_TLIGHTUSERDATA: return state_null();
    case LUA_TTABLE: return state_of_table(build_table(L, at));
    default:
        if (into_tree && state_table_may_return(to_table(L, at)))
            return state_of_table(to_table(L, at));
        return state_of_table(state_copy(to_table(L, at)));
    }
}

/* ---- a table ---- */

static struct state *tree_of(lua_State *L, int at)
{
    lua_getiuservalue(L, at, 1);
    return to_tree(L, -1);
}

static int table_get(lua_State *L)
{
    struct state_value value = state_get(to_table(L, 1), check_key(L, 2));
    lua_getiuservalue(L, 1, 1);
    push_value(L, -1, value);
    return 1;
}

static int l_table_put(lua_State *L)
{
    struct state_table *table = to_table(L, 1);
    struct state *state = tree_of(L, 1);
    struct state_key key = check_key(L, 2);
    if (state_depth(table) == 0) return luaL_error(L, "the table is not part of the tree");
    if (!state_is_open(state)) return luaL_error(L, "no transaction");
    struct state_value value = check_value(L, 3, state_table_alive(table));
    bool done = state_put(state, table, key, value);
    if (!done && !state_table_may_return(value.table)) state_discard(value.table);
    lua_pushboolean(L, done);
    return 1;
}

static int table_put_record(lua_State *L)
{
    struct state_field fields[STATE_RECORD_KEYS_MAX];
    unsigned count = 0;
    for (lua_pushnil(L); lua_next(L, 3); lua_pop(L, 1)) {
        if (count == STATE_RECORD_KEYS_MAX) return l_table_put(L);
        fields[count++] = (struct state_field){check_key(L, -2), tree_value(L, -1)};
    }
    struct state_table *record =
        state_build_record(fields, count, value_tag_of(L, 3) == VALUE_OBJECT);
    if (!record) return l_table_put(L);
    bool done = state_put(tree_of(L, 1), to_table(L, 1), check_key(L, 2), state_of_table(record));
    if (!done) state_discard(record);
    lua_pushboolean(L, done);
    return 1;
}

static int table_tag(lua_State *L)
{
    lua_pushinteger(L, state_table_tag(to_table(L, 1)));
    state_table_set_tag(to_table(L, 1), (uint32_t)luaL_checkinteger(L, 2));
    return 1;
}

static int table_make(lua_State *L)
{
    struct state_table *made = state_make_table(tree_of(L, 1), to_table(L, 1), check_key(L, 2));
    if (!made) return 0;
    lua_getiuservalue(L, 1, 1);
    push_table(L, -1, made);
    return 1;
}

static int l_table_permute(lua_State *L)
{
    struct state_table *table = to_table(L, 1);
    lua_Unsigned count = lua_rawlen(L, 2);
    uint32_t *from = lua_newuserdatauv(L, (count + 1) * sizeof *from, 0);
    for (lua_Unsigned i = 0; i < count; i++) {
        lua_rawgeti(L, 2, (lua_Integer)i + 1);
        from[i] = (uint32_t)(luaL_checkinteger(L, -1) - 1);
        lua_pop(L, 1);
    }
    state_permute(tree_of(L, 1), table, from, (uint32_t)count);
    return 0;
}

/* rotate(first, count, by), with `first` from 1. Returns how many elements had to move. */
static int table_rotate(lua_State *L)
{
    const struct state_rotation rotation = {(uint32_t)luaL_checkinteger(L, 2) - 1,
                                            (uint32_t)luaL_checkinteger(L, 3),
                                            (uint32_t)luaL_checkinteger(L, 4)};
    const uint32_t moves = state_rotation_moves(to_table(L, 1), rotation);
    state_rotate(tree_of(L, 1), to_table(L, 1), rotation);
    lua_pushinteger(L, moves);
    return 1;
}

/* Returns the key at which the table's parent holds it. */
static int table_own_key(lua_State *L)
{
    struct state_key key;
    if (!state_parent(to_table(L, 1), &key)) return 0;
    tree_push_key(L, key);
    return 1;
}

static int table_count(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)state_count(to_table(L, 1)));
    return 1;
}

static int table_length(lua_State *L)
{
    lua_pushinteger(L, state_length(to_table(L, 1)));
    return 1;
}

static int table_depth(lua_State *L)
{
    lua_pushinteger(L, state_depth(to_table(L, 1)));
    return 1;
}

static int table_slots(lua_State *L)
{
    lua_pushinteger(L, to_table(L, 1)->capacity);
    return 1;
}

static int table_alive(lua_State *L)
{
    lua_pushboolean(L, state_table_alive(to_table(L, 1)));
    return 1;
}

static int table_is_object(lua_State *L)
{
    lua_pushboolean(L, state_is_object(to_table(L, 1)));
    return 1;
}

static int table_encode(lua_State *L)
{
    struct buffer out = {0};
    state_encode(to_table(L, 1), &out);
    return push_buffer(L, &out);
}

/* below(key, including) */
static int table_below(lua_State *L)
{
    struct state_key key;
    luaL_argcheck(L, tree_to_key(L, 2, &key), 2, "not a key");
    lua_pushinteger(L, (lua_Integer)state_keys_below(to_table(L, 1), key, lua_toboolean(L, 3)));
    return 1;
}

/* key_at(position, from 1) */
static int table_key_at(lua_State *L)
{
    tree_push_key(L, state_key_at(to_table(L, 1), (uint64_t)luaL_checkinteger(L, 2) - 1));
    return 1;
}

/* scan({from=, to=, prefix=, reverse=, limit=}): an iterator. The options are a user value of the
 * cursor, which borrows their strings. */
struct scan {
    struct state_cursor cursor;
    struct tree_range options;
};

static int l_scan_next(lua_State *L)
{
    struct scan *scan = lua_touserdata(L, lua_upvalueindex(1));
    struct state_key key;
    struct state_value value;
    if (scan->options.limit-- <= 0 || !state_scan_next(&scan->cursor, &key, &value)) return 0;
    tree_push_key(L, key);
    push_value(L, lua_upvalueindex(2), value);
    return 2;
}

static int table_scan(lua_State *L)
{
    struct state_table *table = to_table(L, 1);
    tree_take_options(L, "scan");
    struct scan *scan = lua_newuserdatauv(L, sizeof *scan, 1);
    tree_read_range(L, 2, "scan", &scan->options);
    state_scan(&scan->cursor, table, &scan->options.range);
    lua_pushvalue(L, 2);
    lua_setiuservalue(L, 3, 1);
    lua_pushvalue(L, 3);
    lua_getiuservalue(L, 1, 1);
    lua_pushvalue(L, 1);
    lua_pushcclosure(L, l_scan_next, 3);
    return 1;
}

static int table_gc(lua_State *L)
{
    struct state_table *table = to_table(L, 1);
    bool packs = lua_toboolean(L, 2) && state_table_alive(table);
    state_table_drop(table);
    if (packs) state_table_release(table);
    lua_pushnil(L);
    lua_setmetatable(L, 1);
    return 0;
}

/* ---- a tree ---- */

static int tree_begin(lua_State *L)
{
    state_begin(to_tree(L, 1));
    return 0;
}

static int tree_commit(lua_State *L)
{
    state_commit(to_tree(L, 1));
    return 0;
}

static int tree_rollback(lua_State *L)
{
    state_rollback(to_tree(L, 1));
    return 0;
}

static int tree_savepoint(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)state_savepoint_begin(to_tree(L, 1)));
    return 1;
}

/* end_savepoint(savepoint, keeps) */
static int tree_end_savepoint(lua_State *L)
{
    state_savepoint_end(to_tree(L, 1), (size_t)luaL_checkinteger(L, 2), lua_toboolean(L, 3));
    return 0;
}

static int tree_pack(lua_State *L)
{
    (lua_toboolean(L, 2) ? state_pack : state_pack_all)(to_tree(L, 1));
    return 0;
}

static int tree_root(lua_State *L)
{
    push_table(L, 1, state_root(to_tree(L, 1)));
    return 1;
}

static int tree_put_root(lua_State *L)
{
    struct state *state = to_tree(L, 1);
    struct state_table *built = build_table(L, 2);
    bool done = state_put_root(state, built);
    if (!done) state_discard(built);
    lua_pushboolean(L, done);
    return 1;
}

static int tree_hash(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)state_hash(to_tree(L, 1)));
    return 1;
}

static int tree_written(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)state_written(to_tree(L, 1)));
    return 1;
}

/* Returns the size of the tree in bytes, and how much of it this transaction has added. */
static int tree_bytes(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)state_bytes(to_tree(L, 1)));
    lua_pushinteger(L, (lua_Integer)state_grown(to_tree(L, 1)));
    return 2;
}

static int tree_encode(lua_State *L)
{
    struct buffer out = {0};
    state_encode(state_root(to_tree(L, 1)), &out);
    return push_buffer(L, &out);
}

/* Replaces the whole tree by the one that the bytes encode. */
static int tree_decode(lua_State *L)
{
    struct state *state = to_tree(L, 1);
    size_t size;
    const char *bytes = luaL_checklstring(L, 2, &size);
    struct state_table *built;
    struct error error;
    enum error_code code = state_decode(slice_of(bytes, size), &built, &error);
    if (code) {
        lua_pushnil(L);
        lua_pushfstring(L, "%s: %s", error_name(code), error.text);
        return 2;
    }
    if (!state_put_root(state, built)) {
        state_discard(built);
        return luaL_error(L, "too deep");
    }
    lua_pushboolean(L, true);
    return 1;
}

static int tree_gc(lua_State *L)
{
    struct state **state = luaL_checkudata(L, 1, TREE);
    state_free(*state);
    *state = NULL;
    return 0;
}

static int new_tree(lua_State *L)
{
    struct state **state = lua_newuserdatauv(L, sizeof *state, 0);
    *state = state_new();
    luaL_setmetatable(L, TREE);
    return 1;
}

static int tree_clone(lua_State *L)
{
    struct state **state = lua_newuserdatauv(L, sizeof *state, 0);
    *state = state_clone(to_tree(L, 1));
    luaL_setmetatable(L, TREE);
    return 1;
}

/* ---- snapshots and back ---- */

/* The tree is the snapshot's user value. Freeing the tree also frees the snapshot. */
static int tree_snapshot(lua_State *L)
{
    struct state *state = to_tree(L, 1);
    if (state_is_open(state)) return luaL_error(L, "in a transaction");
    struct state_snapshot **snapshot = lua_newuserdatauv(L, sizeof(struct state_snapshot *), 1);
    *snapshot = state_snapshot_begin(state);
    luaL_setmetatable(L, SNAPSHOT);
    lua_pushvalue(L, 1);
    lua_setiuservalue(L, -2, 1);
    return 1;
}

static struct state_snapshot *to_snapshot(lua_State *L)
{
    struct state_snapshot *snapshot = *(struct state_snapshot **)luaL_checkudata(L, 1, SNAPSHOT);
    luaL_argcheck(L, snapshot, 1, "it is finished");
    return snapshot;
}

static int snapshot_step(lua_State *L)
{
    struct buffer out = {0};
    size_t work = (size_t)luaL_optinteger(L, 2, 65536);
    struct state_snapshot *snapshot = to_snapshot(L);
    bool more = state_snapshot_step(snapshot, work, &out);
    push_buffer(L, &out);
    if (!more && state_snapshot_sum(snapshot) != state_snapshot_hash(snapshot))
        return luaL_error(L, "a node would take this snapshot for damaged memory");
    lua_pushboolean(L, more);
    return 2;
}

static int snapshot_hash(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)state_snapshot_hash(to_snapshot(L)));
    return 1;
}

static int snapshot_saved(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)state_snapshot_saved(to_snapshot(L)));
    return 1;
}

static int snapshot_finish(lua_State *L)
{
    struct state_snapshot **snapshot = luaL_checkudata(L, 1, SNAPSHOT);
    lua_getiuservalue(L, 1, 1);
    struct state **state = luaL_checkudata(L, -1, TREE);
    if (*snapshot && *state) state_snapshot_end(*snapshot);
    *snapshot = NULL;
    return 0;
}

static int new_restore(lua_State *L)
{
    struct state_restore **restore = lua_newuserdatauv(L, sizeof(struct state_restore *), 0);
    *restore = state_restore_begin(VALUE_DEPTH_MAX);
    luaL_setmetatable(L, RESTORE);
    return 1;
}

static int restore_answer(lua_State *L, enum error_code code, const struct error *error)
{
    lua_pushboolean(L, code == ERROR_OK);
    if (!code) return 1;
    lua_pushnil(L);
    lua_replace(L, -2);
    lua_pushfstring(L, "%s: %s", error_name(code), error->text);
    return 2;
}

static int restore_feed(lua_State *L)
{
    struct state_restore *restore = *(struct state_restore **)luaL_checkudata(L, 1, RESTORE);
    size_t size;
    const char *bytes = luaL_checklstring(L, 2, &size);
    struct error error;
    size_t used = 0;
    enum error_code code = state_restore_feed(restore, slice_of(bytes, size), &used, &error);
    if (code) return restore_answer(L, code, &error);
    lua_pushboolean(L, true);
    lua_pushinteger(L, (lua_Integer)used);
    return 2;
}

static int restore_bytes(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)state_restore_bytes(
                           *(struct state_restore **)luaL_checkudata(L, 1, RESTORE)));
    return 1;
}

static int restore_finish(lua_State *L)
{
    struct state_restore *restore = *(struct state_restore **)luaL_checkudata(L, 1, RESTORE);
    uint64_t hash = (uint64_t)luaL_checkinteger(L, 2);
    struct error error;
    return restore_answer(L, state_restore_finish(restore, hash, to_tree(L, 3), &error), &error);
}

static int restore_gc(lua_State *L)
{
    struct state_restore **restore = luaL_checkudata(L, 1, RESTORE);
    state_restore_free(*restore);
    *restore = NULL;
    return 0;
}

static int process_us(lua_State *L)
{
    struct timespec now;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &now);
    lua_pushinteger(L, (lua_Integer)now.tv_sec * 1000000 + now.tv_nsec / 1000);
    return 1;
}

int luaopen_native_state(lua_State *L)
{
    static const luaL_Reg table_methods[] = {
        {"get", table_get},
        {"put", l_table_put},
        {"make", table_make},
        {"permute", l_table_permute},
        {"count", table_count},
        {"length", table_length},
        {"depth", table_depth},
        {"slots", table_slots},
        {"alive", table_alive},
        {"is_object", table_is_object},
        {"encode", table_encode},
        {"scan", table_scan},
        {"tag", table_tag},
        {"below", table_below},
        {"key_at", table_key_at},
        {"put_record", table_put_record},
        {"rotate", table_rotate},
        {"own_key", table_own_key},
        {"release", table_gc},
        {"__gc", table_gc},
        {NULL, NULL},
    };
    static const luaL_Reg tree_methods[] = {
        {"begin", tree_begin},
        {"commit", tree_commit},
        {"rollback", tree_rollback},
        {"root", tree_root},
        {"put_root", tree_put_root},
        {"hash", tree_hash},
        {"written", tree_written},
        {"encode", tree_encode},
        {"decode", tree_decode},
        {"snapshot", tree_snapshot},
        {"bytes", tree_bytes},
        {"pack", tree_pack},
        {"clone", tree_clone},
        {"savepoint", tree_savepoint},
        {"end_savepoint", tree_end_savepoint},
        {"__gc", tree_gc},
        {NULL, NULL},
    };
    static const luaL_Reg snapshot_methods[] = {
        {"step", snapshot_step},     {"hash", snapshot_hash},   {"saved", snapshot_saved},
        {"finish", snapshot_finish}, {"__gc", snapshot_finish}, {NULL, NULL},
    };
    static const luaL_Reg restore_methods[] = {{"feed", restore_feed}, {"finish", restore_finish},
                                               {"free", restore_gc},   {"bytes", restore_bytes},
                                               {"__gc", restore_gc},   {NULL, NULL}};
    define_type(L, SNAPSHOT, snapshot_methods);
    define_type(L, RESTORE, restore_methods);
    define_type(L, TABLE, table_methods);
    define_type(L, TREE, tree_methods);
    lua_createtable(L, 0, 5);
    lua_pushcfunction(L, new_restore);
    lua_setfield(L, -2, "restore");
    lua_pushcfunction(L, process_us);
    lua_setfield(L, -2, "process_us");
    lua_pushcfunction(L, new_tree);
    lua_setfield(L, -2, "new");
    value_push_object_function(L);
    lua_setfield(L, -2, "object");
    value_push_null(L);
    lua_setfield(L, -2, "null");
    lua_pushinteger(L, VALUE_DEPTH_MAX);
    lua_setfield(L, -2, "depth_max");
    return 1;
}
