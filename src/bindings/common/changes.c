/*
 * The differences between two states. Both trees are walked side by side in key order: this takes linear time, and
 * memory only for the differences that will be shown.
 *
 * Items are counted and shown. An item is a value that is not a table, an empty table, or a record: a table of at most
 * RECORD_MAX plain values, two or more levels below the root. So `items.k1` is one item with all its fields, and so is
 * each key of a flat `settings`.
 */
#include "bindings/common/machine.h"
#include "script/tree.h"

#define RECORD_MAX   8
#define RECORD_DEPTH 3 /* The root has depth 1. */
#define SHOWN_MAX    10
#define ENCODED_MAX  8192 /* for a larger table only the number of its keys is shown */

enum change { CHANGE_ADDED, CHANGE_REMOVED, CHANGE_CHANGED, CHANGES };
static const char *const change_names[] = {"added", "removed", "changed"};

struct comparison {
    lua_State *L; /* The list of differences is on top of its stack. */
    uint64_t items[CHANGES];
    struct state_key path[VALUE_DEPTH_MAX + 1];
    int depth;
    lua_Integer shown; /* Keeps counting beyond SHOWN_MAX. */
};

/* The position of the walk in one of the two tables. */
struct side {
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    bool has_item;
};

static void side_next(struct side *side)
{
    side->has_item = state_scan_next(&side->cursor, &side->key, &side->value);
}

static void side_begin(struct side *side, const struct state_table *table)
{
    state_scan(&side->cursor, table, &(struct state_range){0});
    side_next(side);
}

/* `depth` is the level of the value in the tree. */
static bool is_item(const struct state_value *value, int depth)
{
    if (value->type != STATE_TABLE) return true;
    uint64_t count = state_count(value->table);
    return count == 0 || (depth >= RECORD_DEPTH && count <= RECORD_MAX && state_height(value->table) == 1);
}

static uint64_t count_items(const struct state_value *value, int depth)
{
    uint64_t count = 0;
    struct side side;
    if (is_item(value, depth)) return 1;
    for (side_begin(&side, value->table); side.has_item; side_next(&side)) count += count_items(&side.value, depth + 1);
    return count;
}

/* Sets the field `name` to the value, if there is one. For a large table, sets `name`_keys to its number of keys. */
static void set_state_value(lua_State *L, const char *name, const struct state_value *value)
{
    struct buffer bytes = {0};
    if (value == NULL) return;
    if (value->type == STATE_TABLE && !state_encode_within(value->table, &bytes, ENCODED_MAX)) {
        lua_pushfstring(L, "%s_keys", name);
        push_u64(L, state_count(value->table));
        lua_rawset(L, -3);
    } else {
        if (value->type != STATE_TABLE) state_encode_value(*value, &bytes);
        struct mp_reader reader = mp_reader_of(buffer_slice(&bytes));
        if (value->type == STATE_NULL || !value_push_data(L, &reader)) value_push_null(L);
        lua_setfield(L, -2, name);
    }
    buffer_deinit(&bytes);
}

static void note_change(struct comparison *comparison, enum change change, const struct state_value *before,
                        const struct state_value *after)
{
    lua_State *L = comparison->L;
    int depth = comparison->depth + 1;
    comparison->items[change] += change == CHANGE_CHANGED ? 1 : count_items(before != NULL ? before : after, depth);
    if (comparison->shown++ >= SHOWN_MAX) return;
    lua_createtable(L, 0, 4);
    set_text(L, "change", change_names[change]);
    lua_createtable(L, comparison->depth, 0);
    for (int i = 0; i < comparison->depth; i++) {
        tree_push_key(L, comparison->path[i]);
        append_item(L);
    }
    lua_setfield(L, -2, "path");
    set_state_value(L, "before", before);
    set_state_value(L, "after", after);
    lua_rawseti(L, -2, comparison->shown);
}

/* Clients notice when an object becomes an array, even if its items stay the same. The change has no values, but
 * `becomes`, which is the new JSON type. */
static void note_kind(struct comparison *comparison, const struct state_table *after)
{
    note_change(comparison, CHANGE_CHANGED, NULL, NULL);
    if (comparison->shown > SHOWN_MAX) return;
    lua_rawgeti(comparison->L, -1, comparison->shown);
    set_text(comparison->L, "becomes", state_is_object(after) ? "object" : "array");
    lua_pop(comparison->L, 1);
}

static void compare_tables(struct comparison *comparison, const struct state_table *before,
                           const struct state_table *after);

/* Two tables are compared as items only if both are items: one may have just become too large for a record. */
static void compare_values(struct comparison *comparison, const struct state_value *before,
                           const struct state_value *after)
{
    int depth = comparison->depth + 1;
    bool tables = before->type == STATE_TABLE && after->type == STATE_TABLE;
    if (tables && !(is_item(before, depth) && is_item(after, depth))) {
        if (state_is_object(before->table) != state_is_object(after->table)) note_kind(comparison, after->table);
        compare_tables(comparison, before->table, after->table);
    } else if (!state_value_equal(*before, *after)) {
        note_change(comparison, CHANGE_CHANGED, before, after);
    }
}

static void compare_tables(struct comparison *comparison, const struct state_table *before,
                           const struct state_table *after)
{
    struct side old, new;
    side_begin(&old, before);
    side_begin(&new, after);
    while (old.has_item || new.has_item) {
        int order = !old.has_item ? 1 : !new.has_item ? -1 : state_key_compare(old.key, new.key);
        comparison->path[comparison->depth++] = order <= 0 ? old.key : new.key;
        if (order < 0)
            note_change(comparison, CHANGE_REMOVED, &old.value, NULL);
        else if (order > 0)
            note_change(comparison, CHANGE_ADDED, NULL, &new.value);
        else
            compare_values(comparison, &old.value, &new.value);
        comparison->depth--;
        if (order <= 0) side_next(&old);
        if (order >= 0) side_next(&new);
    }
}

int push_changes(lua_State *L, const struct state *before, const struct state *after)
{
    struct comparison comparison = {.L = L};
    lua_createtable(L, 0, CHANGES + 2);
    lua_createtable(L, SHOWN_MAX, 0);
    compare_tables(&comparison, state_root(before), state_root(after));
    lua_setfield(L, -2, "first");
    for (int i = 0; i < CHANGES; i++) set_u64(L, change_names[i], comparison.items[i]);
    set_boolean(L, "more", comparison.shown > SHOWN_MAX);
    return 1;
}
