/*
 * `state` as a script sees it: each table of the tree is a handle (handles.c), which behaves like a
 * Lua table. Until the command ends, a deleted or replaced table keeps its contents and belongs to
 * the script: it can be read, changed, returned and put back.
 */
#include "replicated/fsm/handles/expiry.h"

#include "replicated/fsm/core/locks.h"
#include "replicated/fsm/handles/internal.h"
#include "replicated/state/readers.h"
#include "replicated/vm/ranges.h"
#include "replicated/vm/sandbox/warnings.h"
#include "replicated/vm/tree.h"
#include "replicated/vm/values.h"

/* Moving elements costs a step for this many bytes of their weight, because they are hashed
 * again. */
#define MOVED_PER_STEP 128
#define HANDLE_SLOTS   6 /* the stack slots that making a handle needs */

struct state_table *fsm_table_of(lua_State *L, int at)
{
    return fsm_check_handle(L, at)->table;
}

/* Returns the table, after checking the locks and noting that all its keys are read. */
static struct state_table *read_all_keys(lua_State *L, struct state_table *table)
{
    if (fsm_of(L)->obeys_locks) locks_check_whole(L, table, NULL);
    if (state_reading) state_read_range(table, NULL);
    return table;
}

struct state_table *fsm_check_table(lua_State *L, int at)
{
    return read_all_keys(L, fsm_table_of(L, at));
}

struct state_table *fsm_check_writable(lua_State *L, int at)
{
    struct state_table *table = fsm_table_of(L, at);
    if (fsm_of(L)->mode == FSM_QUERY) sandbox_raise(L, "a query cannot change the state");
    return table;
}

/* ---- values for Lua ---- */

static void push_value(struct fsm *fsm, struct state_value value)
{
    if (tree_push_plain(fsm->L, value)) return;
    if (fsm->obeys_locks) locks_check_use(fsm->L, value.table);
    fsm_push_table(fsm, value.table);
}

static void check_depth(lua_State *L, int depth)
{
    if (depth >= (int)fsm_depth_max(L))
        luaL_error(L, "copy: the table is nested too deep, or within itself");
    luaL_checkstack(L, HANDLE_SLOTS, "in a nested table");
}

/* Pushes the contents of a table of the state as a plain Lua table of the same kind. */
static void copy_out(lua_State *L, struct state_table *table, int depth)
{
    check_depth(L, depth);
    if (state_reading) state_read_range(table, NULL);

    int64_t length = state_length(table);
    uint64_t count = state_count(table);
    bool object = state_is_object(table);
    int hint = count < 65536 ? (int)count : 65536;
    lua_createtable(L, count == (uint64_t)length ? hint : 0, count == (uint64_t)length ? 0 : hint);
    if (state_is_undecided(table))
        value_set_tag(L, -1, VALUE_UNDECIDED);
    else if (object || count == 0)
        value_set_tag(L, -1, object ? VALUE_OBJECT : VALUE_ARRAY);

    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    state_scan(&cursor, table, NULL);
    while (state_scan_next(&cursor, &key, &value)) {
        budget_charge(L, 1); /* This is where a long copy can be interrupted. */
        tree_push_key(L, key);
        if (value.type == STATE_TABLE) {
            copy_out(L, fsm_follow_link(fsm_of(L), value.table), depth + 1);
            state_table_release(value.table);
        } else {
            push_value(fsm_of(L), value);
        }
        lua_rawset(L, -3);
    }
}

static void copy_value(lua_State *L, int at, int depth)
{
    if (sandbox_is_handle(L, at)) {
        copy_out(L, fsm_check_table(L, at), depth);
        return;
    }
    if (!lua_istable(L, at)) {
        lua_pushvalue(L, at);
        return;
    }

    check_depth(L, depth);
    lua_newtable(L);
    enum value_tag tag = value_tag_of(L, at);
    if (tag != VALUE_UNTAGGED && tag != VALUE_METATABLE) value_set_tag(L, -1, tag);
    /* The copy keeps the check of value_check_missing_keys. */
    if (tag == VALUE_OBJECT && value_has_own_tag(L, at) && lua_getmetatable(L, at))
        lua_setmetatable(L, -2);

    int copy = lua_gettop(L);
    for (lua_pushnil(L); lua_next(L, at); lua_pop(L, 1)) {
        if (fsm_is_class_field(L, at)) continue;
        lua_pushvalue(L, -2);
        copy_value(L, copy + 2, depth + 1);
        lua_rawset(L, copy);
    }
}

/* Implements copy(value). A table or handle becomes a plain Lua table with the same contents. */
int fsm_copy(lua_State *L)
{
    if (warnings_are_wanted()) warnings_check_surplus(L, "copy", 1, false);
    luaL_checkany(L, 1);
    fsm_charge_copy(L, 1);
    copy_value(L, 1, 0);
    return 1;
}

void fsm_make_plain(lua_State *L, int at)
{
    if (!sandbox_is_handle(L, at)) return;
    at = lua_absindex(L, at);
    fsm_charge_copy(L, at);
    copy_out(L, fsm_check_table(L, at), 0);
    lua_replace(L, at);
}

bool fsm_encode_handle(lua_State *L, int at, struct buffer *out, int depth)
{
    if (!sandbox_is_handle(L, at)) return false;

    const struct fsm *fsm = fsm_of(L);
    const struct fsm_handle *handle = fsm_check_handle(L, at);
    const bool has_links = handle->has_links;
    struct state_table *table = read_all_keys(L, handle->table);
    fsm_expect_table(L, table);

    if (has_links) {
        fsm_charge_copy(L, at);
        copy_out(L, table, depth);
        value_encode_with(L, -1, out,
                          &(struct value_rules){.depth = depth,
                                                .bytes_max = fsm->budget.block_max,
                                                .expect = budget_expect_result});
        lua_pop(L, 1);
        return true;
    }

    if (state_reading) state_read_deep(table);
    if ((unsigned)depth + state_height(table) > fsm_depth_max(L))
        luaL_error(L, "nested too deep, or within itself");
    const size_t before = out->size;
    for (size_t bytes_max = before;; out->size = before) {
        bytes_max = budget_expect_result(L, bytes_max + 1);
        if (state_encode_within(table, out, bytes_max)) return true;
        if (bytes_max == fsm->budget.block_max)
            luaL_error(L, "the value is too large: value_bytes_max is %I", (LUAI_UACINT)bytes_max);
    }
}

/* ---- metamethods ---- */

/* These are also rawget, rawset and rawlen of a handle. */
int fsm_handle_index(lua_State *L)
{
    struct state_table *table = fsm_table_of(L, 1);
    struct state_key key;
    if (!tree_to_key(L, 2, &key)) return 0;
    if (state_reading) state_read_key(table, key);
    const struct state_value value = state_get(table, key);
    /* An import may not have created its table yet. */
    if (fsm_of(L)->obeys_locks && value.type != STATE_TABLE) locks_check_whole(L, table, &key);
    push_value(fsm_of(L), value);
    return 1;
}

int fsm_handle_newindex(lua_State *L)
{
    struct state_table *table = fsm_check_writable(L, 1);
    struct state_key key;
    if (!tree_to_key(L, 2, &key)) {
        const char *kind = lua_isnumber(L, 2)    ? "float"
                           : value_is_null(L, 2) ? "null"
                                                 : luaL_typename(L, 2);
        return luaL_error(L, "a key of the state is a string or an integer, not a %s", kind);
    }
    fsm_assign(L, table, key, 3);
    return 0;
}

static lua_Integer handle_length(lua_State *L, int at)
{
    struct fsm *fsm = fsm_of(L);
    struct state_table *table = fsm_check_table(L, at);
    if (state_is_undecided(table) && fsm->mode != FSM_QUERY)
        fsm_keep_handle(fsm, table)->was_measured = true;
    return state_length(table);
}

static bool has_holes(lua_State *L, int at)
{
    const struct state_table *table = fsm_check_handle(L, at)->table;
    const struct state_key from = state_key_integer(state_length(table) + 1);
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    const struct packed *record;
    state_scan(&cursor, table, &(struct state_range){.from = &from});
    return state_scan_packed(&cursor, &key, &value, &record) && !key.is_string;
}

int fsm_handle_length(lua_State *L)
{
    lua_pushinteger(L, sandbox_length(L, 1));
    return 1;
}

/* ---- iterators ---- */

/* The iterator's upvalues are a walk, the handle, and the options, whose strings the walk
 * borrows. */
struct walk {
    struct state_cursor cursor;
    struct tree_range options; /* options.limit counts down */
    int field_count;
    struct state_key fields[]; /* the option of that name */
};

/* Returns the iterator's walk. Raises an error if the command that created the iterator has
 * ended. */
static struct walk *running_walk(lua_State *L)
{
    fsm_table_of(L, lua_upvalueindex(2));
    return lua_touserdata(L, lua_upvalueindex(1));
}

static int push_next(lua_State *L, struct walk *walk)
{
    struct state_key key;
    struct state_value value;
    if (walk->options.limit <= 0 || !state_scan_next(&walk->cursor, &key, &value)) {
        lua_pushnil(L);
        return 1;
    }
    if (walk->options.after && state_key_compare(key, *walk->options.after) == 0)
        return push_next(L, walk);
    walk->options.limit--;
    tree_push_key(L, key);
    push_value(fsm_of(L), value);
    return 2;
}

static int walk_next(lua_State *L)
{
    return push_next(L, running_walk(L));
}

/* Pushes a field whose value is a table. The record gets a handle too, because only a sweep of that
 * handle packs it again during the command. Making that handle may pack the field's table, so the
 * field is read afterwards. */
static void push_table_field(struct fsm *fsm, struct state_table *record, struct state_key field)
{
    fsm_push_table(fsm, record);
    push_value(fsm, state_get(fsm_follow_link(fsm, record), field));
    lua_remove(fsm->L, -2);
}

/* The iterator of a range with `fields`. It makes no handles for plain fields. */
static int fields_next(lua_State *L)
{
    struct walk *walk = running_walk(L);
    struct state_key key;
    struct state_value value;
    const struct packed *record;

    budget_charge(L, (uint64_t)walk->field_count);
    if (walk->options.limit <= 0 || !state_scan_packed(&walk->cursor, &key, &value, &record)) {
        lua_pushnil(L);
        return 1;
    }
    if (walk->options.after && state_key_compare(key, *walk->options.after) == 0)
        return fields_next(L);

    walk->options.limit--;
    luaL_checkstack(L, walk->field_count + HANDLE_SLOTS, "in range");
    tree_push_key(L, key);
    if (!record && value.type != STATE_TABLE) return ranges_raise_no_fields(L, -1);

    for (int i = 0; i < walk->field_count; i++) {
        const struct state_key field = walk->fields[i];
        if (state_reading) state_read_field(walk->cursor.table, key, field);
        const struct state_value found =
            record ? packed_get(record, field)
                   : state_get(fsm_follow_link(fsm_of(L), value.table), field);
        if (tree_push_plain(L, found)) continue;

        if (record) value = state_get(walk->cursor.table, key);
        record = NULL;
        push_table_field(fsm_of(L), value.table, field);
    }
    return 1 + walk->field_count;
}

/* The iterator of pairs. A call with other arguments than its table and its last key is passed on
 * to next. The last key is not kept in an upvalue, where each key would become old for the
 * generational collector of Lua 5.4.4. */
static int pairs_next(lua_State *L)
{
    struct walk *walk = running_walk(L);
    struct state_key key;
    bool is_last = walk->cursor.begun
                       ? tree_to_key(L, 2, &key) && state_key_compare(key, walk->cursor.last) == 0
                       : lua_isnoneornil(L, 2);
    bool goes_on = is_last && lua_rawequal(L, 1, lua_upvalueindex(2));
    return goes_on || lua_isnoneornil(L, 1) ? push_next(L, walk) : sandbox_next(L);
}

/* Pushes an iterator. The stack has the handle, the options or nil, and the walk. */
static void push_walk(lua_State *L, struct walk *walk, const struct state_range *range,
                      lua_CFunction step)
{
    state_scan(&walk->cursor, fsm_table_of(L, 1), range);
    if (fsm_of(L)->obeys_locks) locks_check_whole(L, walk->cursor.table, NULL);
    if (state_reading) state_read_range(walk->cursor.table, range);
    lua_pushvalue(L, 3);
    lua_pushvalue(L, 1);
    lua_pushvalue(L, 2);
    lua_pushcclosure(L, step, 3);
}

static struct walk *new_walk(lua_State *L, int field_count)
{
    const size_t size = sizeof(struct walk) + (size_t)field_count * sizeof(struct state_key);
    budget_charge(L, size / MEMORY_PER_STEP);
    struct walk *walk = lua_newuserdatauv(L, size, 0);
    *walk = (struct walk){.options.limit = LUA_MAXINTEGER, .field_count = field_count};
    return walk;
}

static int handle_pairs(lua_State *L)
{
    lua_settop(L, 1);
    lua_pushnil(L);
    push_walk(L, new_walk(L, 0), NULL, pairs_next);
    lua_pushvalue(L, 1);
    lua_pushnil(L);
    return 3;
}

/* Implements next(handle, key). */
static int handle_next(lua_State *L)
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
    push_value(fsm_of(L), value);
    return 2;
}

static int walk_range(lua_State *L)
{
    lua_getfield(L, 2, "fields");
    struct walk *walk = new_walk(L, (int)lua_rawlen(L, 3));
    for (int i = 0; i < walk->field_count; i++, lua_pop(L, 1)) {
        lua_rawgeti(L, 3, i + 1);
        tree_to_key(L, -1, &walk->fields[i]);
    }
    lua_remove(L, 3);
    tree_read_range(L, 2, "range", &walk->options);
    push_walk(L, walk, &walk->options.range, walk->field_count > 0 ? fields_next : walk_next);
    return 1;
}

static const struct state_table *ranked_table(lua_State *L, int at)
{
    const struct state_table *table = sandbox_is_handle(L, at) ? fsm_table_of(L, at) : NULL;
    if (table && fsm_of(L)->obeys_locks) locks_check_whole(L, table, NULL);
    return table;
}

const struct ranges_host fsm_ranges = {.table = ranked_table,
                                       .range = walk_range,
                                       .make_plain = fsm_make_plain,
                                       .charge = budget_charge};

/* ---- the table library on the list at 1. Elements are moved, so nested tables keep their
 * identity. ---- */

/* Of the `count` elements from the position `first` on, moves the first `by` to the end. */
static void rotate(lua_State *L, struct state_table *table, lua_Integer first, lua_Integer count,
                   lua_Integer by)
{
    if (count < 2) return;
    struct state *state = fsm_of(L)->state;
    const struct state_rotation rotation = {(uint32_t)first - 1, (uint32_t)count, (uint32_t)by};
    uint64_t before = state_written(state);
    const uint64_t moves = state_rotation_moves(table, rotation);
    budget_charge(L, 2 * moves);
    budget_expect(L, FSM_KEY_STEPS * moves);
    budget_charge(L, state_rotate(state, table, rotation) / MOVED_PER_STEP);
    fsm_charge_written(L, before);
    expiry_rotate(L, table, rotation);
}

/* Returns the list at 1, whose elements are about to move. */
static struct state_table *check_movable(lua_State *L)
{
    struct state_table *table = fsm_check_writable(L, 1);
    if (fsm_of(L)->obeys_locks) locks_check_whole(L, table, NULL);
    return table;
}

/* The new element is on top. For nil, a placeholder moves to the position and is deleted there. */
static void insert_element(lua_State *L, lua_Integer length, lua_Integer at)
{
    struct state_table *table = check_movable(L);
    bool hole = lua_isnil(L, -1);
    if (hole) lua_pushboolean(L, false);
    fsm_assign(L, table, state_key_integer(length + 1), lua_gettop(L));
    rotate(L, table, at, length + 2 - at, length + 1 - at);
    if (hole) fsm_delete(L, table, state_key_integer(at));
}

static int remove_element(lua_State *L, lua_Integer length, lua_Integer at)
{
    struct state_table *table = check_movable(L);
    struct state_value value = state_get(table, state_key_integer(at));
    push_value(fsm_of(L), value);
    if (value.type == STATE_NIL) return 1;
    if (at <= length) {
        rotate(L, table, at, length + 1 - at, 1);
        at = length;
    }
    fsm_delete(L, table, state_key_integer(at));
    return 1;
}

/* Without an order, this only checks that the list may be changed. */
static void permute_elements(lua_State *L, const uint32_t *order, uint32_t count)
{
    struct state_table *table = check_movable(L);
    if (!order) return;
    if (state_length(table) != count) luaL_error(L, "the list changed while it was sorted");
    fsm_expect_table(L, table);
    budget_charge(L, state_permute(fsm_of(L)->state, table, order, count) / MOVED_PER_STEP);
    fsm_charge_written(L, state_written(fsm_of(L)->state));
    expiry_permute(L, table, order, count);
}

/* Implements an overlapping table.move as a rotation, and then assigns the original values to the
 * positions that the move must leave unchanged. A rotation would move expiries along with the
 * elements, which an assignment does not, so this returns false for a list with expiries. */
static bool shift_elements(lua_State *L, lua_Integer first, lua_Integer count, lua_Integer to)
{
    struct state_table *table = check_movable(L);
    lua_Integer low = first < to ? first : to, high = first < to ? to : first,
                distance = high - low;
    if (distance == 0 || distance >= count || expiry_is_within(fsm_of(L), table)) return false;
    rotate(L, table, low, count + distance, to < first ? distance : count);
    for (lua_Integer i = 0; i < distance; i++) {
        lua_Integer at = to < first ? to + count + i : first + i;
        budget_charge(L, 2);
        lua_geti(L, 1, at + to - first);
        lua_seti(L, 1, at);
    }
    return true;
}

const struct sandbox_handles fsm_handle_operations = {
    .index = fsm_handle_index,
    .newindex = fsm_handle_newindex,
    .pairs = handle_pairs,
    .next = handle_next,
    .length = handle_length,
    .has_holes = has_holes,
    .insert = insert_element,
    .remove = remove_element,
    .permute = permute_elements,
    .shift = shift_elements,
};
