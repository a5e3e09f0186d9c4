/*
 * Enforces unique indexes and references. A row that refers to another is its child, and that other
 * row is the parent.
 *
 * A change is taken off the transaction while it is checked, and the checks only read. So a script
 * that catches a rejection finds all rows as they were.
 *
 * A delete first collects the rows that it cascades to, in a list that is also the queue of its
 * search. Only then does it look for children that would remain, so the order of the search cannot
 * change the outcome. Children are found by the range of the deleted keys. That range may also have
 * orphans, from before the reference was declared or from a salvage, and a delete ignores them.
 *
 * A remaining child with "set_null" is updated after all deletes, once for all its columns. That
 * update can break a unique index, or fail in a fill, so the whole delete is then rolled back.
 *
 * A unique index that replaces another cannot be read while it is built. Duplicates are then looked
 * for through the old index, which has `was_unique`. That rejects exactly the writes that both
 * rules forbid, however the two differ.
 *
 * An import checks references at the end of its command, so that it can write rows that refer to
 * each other. It ignores `on_delete`, because it must not change tables that are not in its file.
 *
 * A dormant reference (replicated/rows/schema.h) acts on a delete, but rejects no write and no
 * import.
 */
#include "replicated/fsm/sql/rows.h"

#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/locks.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/vm/values.h"

#include <assert.h>

#define KEY_SHOWN 40 /* bytes of a string in the description of a key */

/* The parents with the keys from `from` to `to`. A nil is an open end. */
struct parents {
    const struct sql_table *table;
    struct mp_item from, to;
};

/* A row that refers to a parent in `column`. `row` is valid until the next read. */
struct child {
    const struct sql_table *table;
    const struct sql_column *column;
    struct slice row, key;
};

/* The search for the children of deleted rows. */
struct search {
    enum {
        FIND_CASCADE,   /* before a delete: the children that are deleted too */
        FIND_REMAINING, /* then the children that prevent the delete, or get a NULL */
        FIND_ORPHANS,   /* after the delete of an import: the rows that have lost their parent */
    } purpose;
    struct key_range deleted; /* the keys that the change itself deletes */
    /* The stack index of a Lua table with the keys of the cascade, as a list and as a set. */
    int cascade;
    lua_Integer count;
    /* The stack index of nil, or of a Lua table with the keys of the rows that get a NULL: as a
     * list, and as a map to a userdata with a bool for each column. */
    int nulled;
};

/* ---- the rules of a table ---- */

void rows_note_rules(struct buffer *tables)
{
    FOR_EACH_TABLE (table, tables) {
        if (table->deletions_of.size > 0)
            rows_find_table(tables, table->deletions_of)->has_deletions = true;
        for (uint32_t j = 0; j < table->named_count; j++)
            table->has_rules |= table->named[j].unique;
        for (uint32_t j = 0; j < table->column_count; j++) {
            struct sql_table *parent = rows_find_table(tables, table->columns[j].references);
            if (parent != NULL) table->has_rules = parent->is_parent = true;
        }
    }
}

/* Returns the index that begins with a referring column, or null if the primary key does.
 * Ends the call if every such index is still being built, or the column is in its first pass. */
static const struct sql_index *index_of_children(lua_State *L, const struct sql_table *table,
                                                 uint32_t column)
{
    if (table->key[0] == column) return NULL;
    const struct sql_index *found = NULL;
    for (uint32_t i = 0; i < table->named_count; i++) {
        const struct sql_index *index = &table->named[i];
        if (index->columns[0] != column || index->ignore_case || index->where.size > 0) continue;
        if (!found || rows_index_stage(fsm_of(L), table, found) == RULE_BUILDING) found = index;
    }
    assert(found != NULL);
    rows_require_index(L, table, found, false);
    fills_require_children(L, table, found);
    return found;
}

/* ---- rejections ---- */

void rows_describe_key(struct buffer *text, const struct sql_table *table, struct slice key)
{
    struct key_parts parts;
    key_decode(key, &parts);
    for (unsigned i = 0; i < parts.count; i++) {
        const struct mp_item value = parts.values[i];
        buffer_append_format(text, "%s %.*s = ", i == 0 ? "{" : ",",
                             SLICE_PRINTF(table->columns[table->key[i]].name));
        if (value.type == MP_INTEGER) {
            buffer_append_integer(text, value.integer);
        } else {
            const struct slice shown = utf8_for_message(value.string, KEY_SHOWN);
            buffer_append_format(text, "\"%.*s%s\"", SLICE_PRINTF(shown),
                                 shown.size < value.string.size ? "..." : "");
        }
    }
    buffer_append_text(text, " }");
}

/* Begins a message about the row with this primary key. The clients of a command may not be allowed
 * to see keys, so only an operator is told which row it is. */
static struct buffer *begin_message(struct fsm *fsm, const struct sql_table *table,
                                    struct slice key)
{
    struct buffer *text = &fsm->scratch;
    const bool is_for_operator =
        !fsm->loaded || fsm_is_deploying(fsm) || fsm->purpose == FSM_IMPORT;
    buffer_clear(text);
    buffer_append_text(text, is_for_operator ? "the row " : "a row");
    if (is_for_operator) rows_describe_key(text, table, key);
    buffer_append_format(text, " of %.*s", SLICE_PRINTF(table->name));
    return text;
}

static void set_field(lua_State *L, const char *name, struct slice text)
{
    value_push_text(L, text);
    lua_setfield(L, -2, name);
}

/* Raises { code, [field] = name, message, table }, with the message from begin_message. */
static void reject(lua_State *L, const char *code, const struct sql_table *table, const char *field,
                   struct slice name)
{
    lua_createtable(L, 0, 4);
    set_field(L, "code", slice_text(code));
    set_field(L, field, name);
    set_field(L, "message", buffer_slice(&fsm_of(L)->scratch));
    set_field(L, "table", table->name);
    lua_error(L);
}

/* ---- puts ---- */

/* Makes the row's primary key in the buffer, and returns it. */
static struct slice write_primary_key(struct buffer *key, const struct sql_table *table,
                                      struct slice row)
{
    key_of_row(key, table, row);
    return buffer_slice(key);
}

/* Makes a bound of the row's indexed columns. Returns false if the row cannot be a duplicate. */
static bool write_unique_prefix(struct buffer *key, const struct sql_table *table,
                                const struct sql_index *index, struct slice row)
{
    struct mp_item values[ROWS_COLUMNS_MAX];
    row_values(table, row, values);
    if (!index_has_row(table, index, values)) return false;
    key_begin_index(key, table, index);
    for (uint32_t i = 0; i < index->column_count; i++) {
        if (values[index->columns[i]].type == MP_NIL) return false;
        key_append_indexed(key, table, index, i, values[index->columns[i]]);
    }
    return true;
}

struct slice rows_find_duplicate(lua_State *L, const struct sql_table *table,
                                 const struct sql_index *index, struct slice row)
{
    struct buffer *temporary = fsm_of(L)->sql->temporary;
    struct buffer *high = &temporary[0], *own = &temporary[1], *found = &temporary[2];
    if (!write_unique_prefix(high, table, index, row)) return (struct slice){0};
    buffer_append_byte(high, KEY_ABOVE);
    struct key_range range = {slice_of(high->data, high->size - 1), buffer_slice(high)};
    index_key_of_row(own, table, index, row);
    budget_charge_bytes(L, own->size);
    const struct slice first = rows_read_first(L, table, index, range);
    if (first.size == 0) return first;
    index_key_of_row(found, table, index, first);
    if (!slice_equal(buffer_slice(found), buffer_slice(own))) return first;
    buffer_append_byte(own, KEY_ABOVE);
    range.low = buffer_slice(own);
    return rows_read_first(L, table, index, range);
}

struct slice rows_find_by_detour(lua_State *L, const struct detour *detour)
{
    struct buffer *temporary = fsm_of(L)->sql->temporary;
    struct buffer *low = &temporary[0], *high = &temporary[1], *found = &temporary[2];
    struct row_page page = {.size = 2};
    key_set(low, detour->via_prefix);
    key_set(high, detour->via_prefix);
    buffer_append_byte(high, KEY_ABOVE);

    for (;;) {
        const struct key_range range = {buffer_slice(low), buffer_slice(high)};
        budget_charge(L, detour->table->column_count);
        budget_charge_bytes(L, range.low.size + range.high.size);
        const struct slice row = rows_scan(L, detour->table, detour->via, range, &page, false);
        if (row.size == 0) return row;

        if (write_unique_prefix(found, detour->table, detour->index, row) &&
            slice_equal(buffer_slice(found), detour->wanted) &&
            !slice_equal(write_primary_key(found, detour->table, row), detour->except))
            return row;

        index_key_of_row(low, detour->table, detour->via, row);
        buffer_append_byte(low, KEY_ABOVE);
    }
}

/* Makes the key of the row's parent. Returns the parent's table, or null if the column is NULL. */
static const struct sql_table *write_parent_key(const struct fsm *fsm, struct buffer *key,
                                                const struct sql_table *table,
                                                const struct sql_column *column, struct slice row)
{
    struct mp_item values[ROWS_COLUMNS_MAX];
    const struct sql_table *parent = rows_find_table(&fsm->app->tables, column->references);
    assert(parent != NULL);
    assert(parent->key_count == 1);
    row_values(table, row, values);
    key_begin(key, parent);
    key_append(key, values[column - table->columns]);
    return values[column - table->columns].type == MP_NIL ? NULL : parent;
}

bool rows_has_parent(lua_State *L, const struct sql_table *table, const struct sql_column *column,
                     struct slice row)
{
    struct fsm *fsm = fsm_of(L);
    struct buffer *key = &fsm->sql->temporary[0], *own = &fsm->sql->temporary[1];
    const struct sql_table *parent = write_parent_key(fsm, key, table, column, row);
    return parent == NULL || slice_equal(buffer_slice(key), write_primary_key(own, table, row)) ||
           rows_read_key(L, parent, buffer_slice(key)).size > 0;
}

/* In the next six functions, `old` is the row that an update replaces, or empty. */
static bool keeps_unique_values(struct fsm *fsm, const struct sql_table *table,
                                const struct sql_index *index, struct slice row, struct slice old)
{
    struct buffer *before = &fsm->sql->temporary[0], *after = &fsm->sql->temporary[1];
    return old.size > 0 && write_unique_prefix(before, table, index, old) &&
           write_unique_prefix(after, table, index, row) &&
           slice_equal(buffer_slice(before), buffer_slice(after));
}

static bool keeps_parent(struct fsm *fsm, const struct sql_table *table,
                         const struct sql_column *column, struct slice row, struct slice old)
{
    struct buffer *before = &fsm->sql->temporary[0], *after = &fsm->sql->temporary[1];
    return old.size > 0 && write_parent_key(fsm, before, table, column, old) &&
           write_parent_key(fsm, after, table, column, row) &&
           slice_equal(buffer_slice(before), buffer_slice(after));
}

/* Returns true if the row is a duplicate both in `index` and in `via`. */
static bool breaks_both(lua_State *L, const struct sql_table *table, const struct sql_index *index,
                        const struct sql_index *via, struct slice row, struct slice old)
{
    struct fsm *fsm = fsm_of(L);
    struct buffer *keys = fsm->sql->temporary;
    budget_charge(L, table->column_count);
    if (keeps_unique_values(fsm, table, index, row, old) &&
        keeps_unique_values(fsm, table, via, row, old))
        return false;
    if (!write_unique_prefix(&keys[0], table, index, row) ||
        !write_unique_prefix(&keys[1], table, via, row))
        return false;

    key_of_row(&keys[2], table, row);
    for (int i = 0; i < 3; i++)
        value_push_text(L, buffer_slice(&keys[i]));
    const struct detour detour = {
        table, index, via, value_text(L, -3), value_text(L, -2), value_text(L, -1)};
    const bool is_found = rows_find_by_detour(L, &detour).size > 0;
    lua_pop(L, 3);
    return is_found;
}

/* An update may keep a duplicate that is older than the rule. But it must not make that duplicate
 * break the previous rule too, so that one counts until the index is ready. */
static bool is_duplicate(lua_State *L, const struct sql_table *table, const struct sql_index *index,
                         struct slice row, struct slice old)
{
    const enum rule_stage stage = rows_index_stage(fsm_of(L), table, index);
    if (stage >= RULE_VALIDATING) {
        budget_charge(L, table->column_count);
        if (!keeps_unique_values(fsm_of(L), table, index, row, old))
            return rows_find_duplicate(L, table, index, row).size > 0;
    }
    if (stage == RULE_READY || stage == RULE_DEPLOYING) return false;
    for (uint32_t i = 0; i < table->named_count; i++) {
        const struct sql_index *via = &table->named[i];
        if (via->was_unique && breaks_both(L, table, index, via, row, old)) return true;
    }
    return false;
}

static void check_unique(lua_State *L, const struct sql_table *table, struct slice row,
                         struct slice old)
{
    struct fsm *fsm = fsm_of(L);
    for (uint32_t i = 0; i < table->named_count; i++) {
        const struct sql_index *index = &table->named[i];
        if (!index->unique || !is_duplicate(L, table, index, row, old)) continue;
        const struct slice key = write_primary_key(&fsm->sql->temporary[0], table, row);
        buffer_append_format(begin_message(fsm, table, key),
                             " would be a duplicate in the unique index %.*s",
                             SLICE_PRINTF(index->name));
        reject(L, "duplicate", table, "index", index->name);
    }
}

static void check_parents(lua_State *L, const struct sql_table *table, struct slice row,
                          struct slice old)
{
    struct fsm *fsm = fsm_of(L);
    for (uint32_t i = 0; i < table->column_count; i++) {
        const struct sql_column *column = &table->columns[i];
        if (column->references.size == 0 || rows_is_dormant(table, i)) continue;
        budget_charge(L, table->column_count);
        if (keeps_parent(fsm, table, column, row, old)) continue;
        if (fsm->obeys_locks && write_parent_key(fsm, &fsm->sql->temporary[0], table, column, row))
            locks_check_rows(L, column->references);
        if (rows_has_parent(L, table, column, row)) continue;
        const struct slice key = write_primary_key(&fsm->sql->temporary[0], table, row);
        buffer_append_format(begin_message(fsm, table, key),
                             " refers to a missing row of %.*s in its column %.*s",
                             SLICE_PRINTF(column->references), SLICE_PRINTF(column->name));
        reject(L, "missing_parent", table, "column", column->name);
    }
}

/* Replaces the contents of the buffer, and returns them. */
static struct slice copy_to(struct buffer *copy, struct slice bytes)
{
    buffer_clear(copy);
    buffer_append_slice(copy, bytes);
    return buffer_slice(copy);
}

struct slice rows_take_change(struct fsm *fsm, size_t start, struct row_change *change)
{
    struct overlay *overlay = &fsm->rows->overlay;
    assert(start >= overlay->committed_size);
    const struct slice bytes = copy_to(&fsm->sql->change, buffer_from(&overlay->changes, start));
    overlay->changes.size = start;
    struct mp_reader reader = mp_reader_of(bytes);
    const bool is_whole = change_read(&reader, change);
    assert(is_whole);
    assert(mp_at_end(&reader));
    return bytes;
}

bool rows_check_put(lua_State *L, const struct sql_table *table, size_t start, struct slice old)
{
    struct fsm *fsm = fsm_of(L);
    struct row_change change;
    const struct slice taken = rows_take_change(fsm, start, &change);
    assert(change.kind == ROWS_PUT || change.kind == ROWS_ADD);
    assert(change.kind == ROWS_PUT || old.size == 0);
    budget_charge_bytes(L, taken.size);
    old = copy_to(&fsm->sql->old_row, old); /* The next read overwrites the original. */
    if (change.kind == ROWS_ADD) {
        const struct slice key = write_primary_key(&fsm->sql->temporary[0], table, change.values);
        if (rows_read_key(L, table, key).size > 0) return false;
    }
    check_unique(L, table, change.values, old);
    if (fsm->purpose != FSM_IMPORT) check_parents(L, table, change.values, old);
    assert(fsm->rows->overlay.changes.size == start); /* The checks only read. */
    buffer_append_slice(&fsm->rows->overlay.changes, taken);
    return true;
}

/* ---- deletes ---- */

static struct parents parents_of_change(const struct sql_table *table, struct row_change change)
{
    struct parents parents = {.table = table};
    struct mp_reader reader = mp_reader_of(change.values);
    assert(change.kind == ROWS_DELETE);
    assert(table->is_parent);
    assert(table->key_count == 1);
    mp_read(&reader, &parents.from);
    mp_read(&reader, &parents.to);
    if (mp_at_end(&reader)) return parents;
    mp_read(&reader, &parents.from);
    parents.to = parents.from;
    return parents;
}

/* Makes a bound for the first column of an index, or of the primary key. It excludes NULL. */
static struct slice write_bound(struct buffer *key, const struct sql_table *table,
                                const struct sql_index *index, struct mp_item value, bool is_high)
{
    const bool skips_null = index != NULL && value.type == MP_NIL && !is_high;
    if (index != NULL)
        key_begin_index(key, table, index);
    else
        key_begin(key, table);
    if (skips_null)
        key_append_indexed(key, table, index, 0, value);
    else
        key_append(key, value);
    if (is_high || skips_null) buffer_append_byte(key, KEY_ABOVE);
    return buffer_slice(key);
}

static bool is_deleted(lua_State *L, const struct search *search, struct slice key)
{
    if (key_is_between(key, search->deleted.low, search->deleted.high)) return true;
    value_push_text(L, key);
    const bool is_in_cascade = lua_rawget(L, search->cascade) != LUA_TNIL;
    lua_pop(L, 1);
    return is_in_cascade;
}

/* Adds a key to the cascade. Returns false instead if its row is already among the deleted ones. */
static bool add_to_cascade(lua_State *L, struct search *search, struct slice key)
{
    assert(fsm_of(L)->purpose != FSM_IMPORT); /* An import never cascades. */
    if (is_deleted(L, search, key)) return false;
    value_push_text(L, key);
    lua_pushvalue(L, -1);
    lua_rawseti(L, search->cascade, ++search->count);
    lua_pushboolean(L, true);
    lua_rawset(L, search->cascade);
    return true;
}

/* The strings of *key are borrowed from the cascade. */
static void read_cascade(lua_State *L, const struct search *search, lua_Integer position,
                         struct key_parts *key)
{
    assert(position <= search->count);
    lua_rawgeti(L, search->cascade, position);
    key_decode(value_text(L, -1), key);
    lua_pop(L, 1);
}

/* Notes that the child's column becomes NULL, unless the child is deleted too. */
static void add_to_nulled(lua_State *L, const struct search *search, const struct child *child)
{
    assert(search->purpose == FIND_REMAINING); /* The cascade is complete. */
    if (is_deleted(L, search, child->key)) return;

    if (lua_isnil(L, search->nulled)) {
        lua_newtable(L);
        lua_replace(L, search->nulled);
    }

    value_push_text(L, child->key);
    lua_rawget(L, search->nulled);
    bool *is_nulled = lua_touserdata(L, -1);
    lua_pop(L, 1);
    if (is_nulled == NULL) {
        const size_t size = child->table->column_count * sizeof *is_nulled;
        value_push_text(L, child->key);
        lua_pushvalue(L, -1);
        lua_rawseti(L, search->nulled, (lua_Integer)lua_rawlen(L, search->nulled) + 1);
        is_nulled = memset(lua_newuserdatauv(L, size, 0), 0, size);
        lua_rawset(L, search->nulled);
    }

    is_nulled[child->column - child->table->columns] = true;
}

/* Siblings are adjacent in a scan, so they share one read of their parent: `known_parent` keeps the
 * key of the last parent that exists. This child's parent key stays in sql->temporary[0]. */
static bool is_orphan(lua_State *L, const struct child *child, struct buffer *known_parent)
{
    struct fsm *fsm = fsm_of(L);
    struct buffer *key = &fsm->sql->temporary[0];
    const struct sql_table *parent =
        write_parent_key(fsm, key, child->table, child->column, child->row);
    assert(parent != NULL);
    if (slice_equal(buffer_slice(key), buffer_slice(known_parent))) return false;
    if (rows_read_key(L, parent, buffer_slice(key)).size == 0) return true;
    key_set(known_parent, buffer_slice(key));
    return false;
}

/* Returns whether the row with the primary key in its argument exists. */
static int has_row(lua_State *L)
{
    struct key_parts key;
    key_decode(value_text(L, 1), &key);
    const struct sql_table *table = rows_find_table(&fsm_of(L)->app->tables, key.table);
    lua_pushboolean(L, rows_read_key(L, table, value_text(L, 1)).size > 0);
    return 1;
}

/* Returns whether a row existed before the open transaction. Its changes are taken off for the
 * read, and return to the same addresses, even after an error. */
static bool existed_before(lua_State *L, struct slice key)
{
    struct fsm *fsm = fsm_of(L);
    struct overlay *overlay = &fsm->rows->overlay;
    const struct slice taken =
        copy_to(&fsm->sql->change, buffer_from(&overlay->changes, overlay->committed_size));
    budget_charge_bytes(L, taken.size);

    lua_pushcfunction(L, has_row);
    value_push_text(L, key);
    rows_truncate(fsm->rows, overlay->committed_size);
    const int status = lua_pcall(L, 1, 1, 0);
    buffer_append_slice(&overlay->changes, taken);
    if (status != LUA_OK) {
        budget_rethrow(L, status);
        lua_error(L);
    }

    const bool existed = lua_toboolean(L, -1);
    lua_pop(L, 1);
    return existed;
}

/* Returns whether the running import has deleted the child's parent. `known_parent` also keeps a
 * key that was already missing. */
static bool has_lost_parent(lua_State *L, const struct child *child, struct buffer *known_parent)
{
    struct fsm *fsm = fsm_of(L);
    if (!is_orphan(L, child, known_parent)) return false;
    key_set(known_parent, buffer_slice(&fsm->sql->temporary[0]));
    return existed_before(L, buffer_slice(known_parent));
}

static void visit_child(lua_State *L, struct search *search, const struct child *child,
                        struct buffer *known_parent)
{
    const struct sql_column *column = child->column;
    budget_charge(L, FSM_ITEM_STEPS * (1 + child->table->column_count));
    if (search->purpose == FIND_ORPHANS) {
        if (!has_lost_parent(L, child, known_parent)) return;
    } else {
        if (is_orphan(L, child, known_parent)) return;
        if (column->sets_null) {
            add_to_nulled(L, search, child);
            return;
        }
        if (!add_to_cascade(L, search, child->key) || column->cascades) return;
    }
    buffer_append_format(begin_message(fsm_of(L), child->table, child->key),
                         " would refer to a deleted row of %.*s in its column %.*s",
                         SLICE_PRINTF(column->references), SLICE_PRINTF(column->name));
    reject(L, "has_children", child->table, "column", column->name);
}

/* Lets the error of a command that runs out of steps name a large delete. */
static void blame_children(struct fsm *fsm)
{
    const struct fsm_child_scan *scan = &fsm->sql->child_scan;
    if (fsm->purpose == FSM_IMPORT || !scan->children) return;
    budget_blame(&fsm->budget, scan->steps_before,
                 "a delete from %.*s has many children in the table '%.*s'",
                 SLICE_PRINTF(scan->deleted->name), SLICE_PRINTF(scan->children->name));
}

static void search_column(lua_State *L, struct search *search, const struct parents *parents,
                          const struct sql_table *table, uint32_t column)
{
    locks_check_rows(L, table->name); /* An import may still bring children. */
    struct fsm_child_scan *scan = &fsm_of(L)->sql->child_scan;
    const struct sql_index *index = index_of_children(L, table, column);

    struct row_page page = {.size = 2}; /* It grows with each lookup. */
    buffer_clear(&scan->parent);
    write_bound(&scan->low, table, index, parents->from, false);
    write_bound(&scan->high, table, index, parents->to, true);

    for (;;) {
        const struct key_range range = {buffer_slice(&scan->low), buffer_slice(&scan->high)};
        budget_charge_bytes(L, range.low.size + range.high.size);
        if (slice_compare(range.low, range.high) >= 0) return;

        const struct slice row = rows_scan(L, table, index, range, &page, false);
        if (row.size > 0) scan->children = table;
        blame_children(fsm_of(L));
        if (row.size == 0) return;

        const struct child child = {table, &table->columns[column], row,
                                    write_primary_key(&scan->key, table, row)};
        if (index != NULL)
            index_key_of_row(&scan->low, table, index, row);
        else
            key_set(&scan->low, child.key);
        buffer_append_byte(&scan->low, KEY_ABOVE);

        visit_child(L, search, &child, &scan->parent);
    }
}

static void search_children(lua_State *L, struct search *search, const struct parents *parents)
{
    const bool is_whole_table = parents->from.type == MP_NIL && parents->to.type == MP_NIL;
    FOR_EACH_TABLE (table, &fsm_of(L)->app->tables) {
        if (!table->has_rules || (is_whole_table && table == parents->table)) continue;
        budget_charge(L, table->column_count);
        for (uint32_t j = 0; j < table->column_count; j++) {
            const struct sql_column *column = &table->columns[j];
            const bool is_wanted = search->purpose == FIND_ORPHANS
                                       ? !rows_is_dormant(table, j)
                                       : column->cascades == (search->purpose == FIND_CASCADE);
            if (is_wanted && slice_equal(column->references, parents->table->name))
                search_column(L, search, parents, table, j);
        }
    }
}

/* Visits the children of `first`, and those of each row of the cascade, which may grow. */
static void search_all(lua_State *L, struct search *search, const struct parents *first)
{
    search_children(L, search, first);
    for (lua_Integer i = 1; i <= search->count; i++) {
        struct key_parts key;
        read_cascade(L, search, i, &key);
        const struct parents next = {rows_find_table(&fsm_of(L)->app->tables, key.table),
                                     key.values[0], key.values[0]};
        if (next.table->is_parent) search_children(L, search, &next);
    }
}

static void note_cascade(lua_State *L, const struct search *search)
{
    for (lua_Integer i = 1; i <= search->count; i++, lua_pop(L, 1)) {
        lua_rawgeti(L, search->cascade, i);
        struct slice key = value_text(L, -1);
        const struct sql_table *table =
            rows_find_table(&fsm_of(L)->app->tables, slice_split(&key, 0));
        if (table->has_deletions)
            deletions_note_row(L, table, rows_read_key(L, table, value_text(L, -1)), NULL);
    }
}

static void write_delete(struct buffer *out, const struct key_parts *key)
{
    change_begin_delete(out, key->table, key->count);
    mp_write_nil(out);
    mp_write_nil(out);
    for (unsigned i = 0; i < key->count; i++) {
        if (key->values[i].type == MP_INTEGER)
            mp_write_integer(out, key->values[i].integer);
        else
            mp_write_string(out, key->values[i].string);
    }
}

/* Updates the rows in its argument, which is the table `nulled` of a search. */
static int update_nulled(lua_State *L)
{
    enum { TABLE_NAME = 1, NULLED, KEY };
    lua_pushvalue(L, 1);
    for (lua_Integer i = 1; lua_rawgeti(L, NULLED, i) != LUA_TNIL; i++) {
        struct key_parts key;
        struct mp_item values[ROWS_COLUMNS_MAX];
        key_decode(value_text(L, KEY), &key);
        struct sql_table *table = rows_find_table(&fsm_of(L)->app->tables, key.table);
        value_push_text(L, table->name);
        lua_replace(L, TABLE_NAME);

        lua_pushvalue(L, KEY);
        lua_rawget(L, NULLED);
        const bool *is_nulled = lua_touserdata(L, -1);

        budget_charge(L, FSM_ITEM_STEPS * (1 + table->column_count));
        const struct slice row = rows_read_key(L, table, value_text(L, KEY));
        row_values(table, row, values);
        for (uint32_t j = 0; j < table->column_count; j++) {
            if (is_nulled[j]) values[j].type = MP_NIL;
        }

        rows_write(L, table, ROWS_PUT, values, row, is_nulled);
        lua_settop(L, NULLED);
    }
    return 0;
}

/* If an update fails, rolls back the changes from the offset `start` on, and raises its error. */
static void set_nulls(lua_State *L, const struct search *search, size_t start)
{
    struct fsm *fsm = fsm_of(L);
    const uint64_t puts = fsm->rows->puts;
    lua_pushcfunction(L, update_nulled);
    lua_pushvalue(L, search->nulled);
    const int status = lua_pcall(L, 1, 0, 0);
    if (status == LUA_OK) return;
    rows_roll_back(fsm, start, puts);
    budget_rethrow(L, status);
    lua_error(L);
}

void rows_check_delete(lua_State *L, const struct sql_table *table, size_t start)
{
    struct fsm *fsm = fsm_of(L);
    if (fsm->purpose == FSM_IMPORT) return;
    fsm->sql->child_scan.deleted = table;
    fsm->sql->child_scan.children = NULL;
    fsm->sql->child_scan.steps_before = budget_of(L)->steps_left;
    struct row_change change;
    const struct slice taken = rows_take_change(fsm, start, &change);
    const struct parents parents = parents_of_change(table, change);
    value_push_text(L, write_bound(&fsm->sql->temporary[0], table, NULL, parents.from, false));
    value_push_text(L, write_bound(&fsm->sql->temporary[0], table, NULL, parents.to, true));
    lua_newtable(L);
    lua_pushnil(L);
    struct search search = {.purpose = FIND_CASCADE,
                            .deleted = {value_text(L, -4), value_text(L, -3)},
                            .cascade = lua_absindex(L, -2),
                            .nulled = lua_absindex(L, -1)};
    search_all(L, &search, &parents);
    const lua_Integer collected = search.count;
    search.purpose = FIND_REMAINING;
    search_all(L, &search, &parents);
    assert(search.count == collected);
    assert(fsm->rows->overlay.changes.size == start); /* The search only reads. */

    note_cascade(L, &search);

    /* From here on, only set_nulls raises an error. */
    start = fsm->rows->overlay.changes.size;
    buffer_append_slice(&fsm->rows->overlay.changes, taken);
    for (lua_Integer i = 1; i <= search.count; i++) {
        struct key_parts key;
        read_cascade(L, &search, i, &key);
        write_delete(&fsm->rows->overlay.changes, &key);
    }
    if (!lua_isnil(L, search.nulled)) set_nulls(L, &search, start);
    lua_pop(L, 4);
}

/* ---- imports ---- */

void rows_check_imported(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    assert(fsm->purpose == FSM_IMPORT);
    bool has_parents = false;
    FOR_EACH_TABLE (table, &fsm->app->tables)
        has_parents |= table->is_parent;
    if (!has_parents || !rows_are_pending(fsm)) return;

    const struct overlay *overlay = &fsm->rows->overlay;
    struct mp_reader changes =
        mp_reader_of(buffer_from(&overlay->changes, overlay->committed_size));
    for (struct row_change change; change_read(&changes, &change);) {
        const struct sql_table *table = rows_find_table(&fsm->app->tables, change.table);
        if (change.kind == ROWS_DELETE && table->is_parent) {
            const struct parents parents = parents_of_change(table, change);
            search_children(L, &(struct search){.purpose = FIND_ORPHANS}, &parents);
        } else if (change.kind != ROWS_DELETE && table->has_rules) {
            check_parents(L, table, change.values, (struct slice){0});
        }
    }
}
