/*
 * Writes to the state that come from `moonclave import` instead of the app. They run as one
 * command, so they have its transaction, its limits and its retries. The writes
 * (replicated/request/import.h) are a string with a msgpack list of maps:
 *
 *   {path, value}     assigns the value to the key at that path, which is a list of keys
 *   {path}            assigns an undecided table (handles/assign.c), which msgpack cannot express
 *   {path, expires}   calls expire for that key, if it exists; the map may also have a value
 *   {absent, path}    fails if that key has a value, so that the next writes replace nothing
 *   {row, table}      puts a row into an SQL table; with `absent`, only if no row has its key
 *   {columns, rows, table}   from level 7 on, does the same for a list of rows. Each is a list
 *                     with a value for each name in `columns`
 *   {range, table}    deletes the rows whose first key column is in a range, as ctx.sql.delete does
 *   {cancel}          cancels the timers of the commands whose names begin with this string
 *   {since, ...}      the header; with `last_id`, it moves the counter of ctx.new_id
 *
 * From level 8 on, a write with `rows` may have `insert`, which rejects a row if its key has
 * another one, or `keep`, which lists the columns whose values stay in an existing row.
 *
 * These writes keep the record of an import (unfinished.c):
 *
 *   {unfinished}      adds this record
 *   {since, line}     a header that also notes the line at which the import can be resumed
 *   {finished}        removes the record with this id
 *   {since, validates}   from level 8 on, a header that ends the suspension of indexes
 *
 * Most values are records, which go from these bytes into the tree. Any other value is unpacked,
 * and assigned as a script would assign it. The values of `rows` never become Lua values.
 */
#include "replicated/fsm/features/import.h"

#include "base/msgpack/inline.h"
#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/fsm/features/timers.h"
#include "replicated/fsm/handles/expiry.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/fsm/sql/rows.h"
#include "replicated/fsm/sql/sql.h"
#include "replicated/request/import.h"
#include "replicated/vm/tree.h"

#define WRITE_STEPS 24 /* The price of a write, in addition to the bytes that it stores. */

/* A write is an array of these fields, each as msgpack. A field that it lacks has no bytes. */
enum { PATH, VALUE, EXPIRES, ABSENT, ROW, TABLE, RANGE, CANCEL, SINCE, FENCE, LAST_ID };
enum { UNFINISHED = LAST_ID + 1, LINE, FINISHED, ABANDONS, COLUMNS, ROWS, INSERT, KEEP };
enum { VALIDATES = KEEP + 1, FIELDS };
static const char *const field_names[FIELDS] = {
    "path",     "value",   "expires", "absent",  "row",        "table",    "range",
    "cancel",   "since",   "fence",   "last_id", "unfinished", "line",     "finished",
    "abandons", "columns", "rows",    "insert",  "keep",       "validates"};

/* The table that holds the key of a write. Consecutive records usually go to the same table. */
struct parent {
    struct state_table *table; /* null: unknown */
    struct slice path;         /* the bytes of the write's path before its last key */
};

static void check_form(lua_State *L, bool is_valid)
{
    if (!is_valid) luaL_error(L, "the lines are malformed");
}

static void read_write(lua_State *L, struct mp_reader *reader, struct slice *write)
{
    const uint64_t level = fsm_of(L)->settings.level;
    const uint32_t known = level >= LEVEL_1_3 ? FIELDS : level >= LEVEL_1_2 ? INSERT : COLUMNS;
    uint32_t count = 0;
    bool is_map;
    check_form(L, mp_try_container(reader, &is_map, &count) && is_map && count <= known);
    while (count-- > 0) {
        struct slice name = {0};
        uint32_t field = 0;
        check_form(L, mp_try_string(reader, &name));
        while (field < known && !slice_equal(name, slice_text(field_names[field])))
            field++;
        check_form(L, field < known && mp_skip(reader, &write[field]));
    }
}

/* Pushes a field of a write, or an empty table if the write lacks it. A nil becomes null. */
static void push_field(lua_State *L, struct slice field)
{
    fsm_charge_unpacked(L, field);
    if (slice_equal(field, slice_text("\xc0")))
        value_push_null(L);
    else
        check_form(L, fsm_push_arguments(L, field, true));
}

/* The `reason` lets `moonclave import` skip the key or the row. */
static void reject_written_key(lua_State *L)
{
    lua_createtable(L, 0, 3);
    lua_pushstring(L, error_name(ERROR_CONFLICT));
    lua_setfield(L, -2, "code");
    lua_pushliteral(L, "a command has written this key since the import looked for it");
    lua_setfield(L, -2, "message");
    lua_pushliteral(L, "key_written");
    lua_setfield(L, -2, "reason");
    lua_error(L);
}

/* The columns for which the rows of a write have values. */
struct heading {
    struct sql_table *table;
    uint32_t count;
    uint32_t positions[ROWS_COLUMNS_MAX]; /* in the table */
    bool is_set[ROWS_COLUMNS_MAX];        /* by position in the table */
};

static void read_heading(lua_State *L, struct mp_reader names, struct heading *heading)
{
    check_form(L, mp_read_array(&names, &heading->count));
    for (uint32_t i = 0; i < heading->count; i++) {
        struct slice name = {0};
        check_form(L, mp_read_string(&names, &name));
        const uint32_t position = rows_declared_column(L, heading->table, name);
        check_form(L, !heading->is_set[position]); /* So `i` stays below the number of columns. */
        heading->is_set[position] = true;
        heading->positions[i] = position;
    }
}

/* Reads a value for each column of the table. The Lua stack keeps the texts of documents. */
static void read_values(lua_State *L, const struct heading *heading, struct mp_reader *rows,
                        struct mp_item *values)
{
    const struct sql_table *table = heading->table;
    uint32_t count = 0;
    check_form(L, mp_read_array(rows, &count) && count == heading->count);
    budget_charge(L, FSM_ITEM_STEPS * (1 + table->column_count));
    for (uint32_t i = 0; i < table->column_count; i++)
        values[i].type = MP_NIL;

    for (uint32_t i = 0; i < count; i++) {
        const struct sql_column *column = &table->columns[heading->positions[i]];
        struct mp_item *value = &values[heading->positions[i]];
        struct mp_reader whole = *rows;
        check_form(L, mp_read(rows, value));
        if (column->json.size > 0 && value->type != MP_NIL) {
            struct slice document = {0};
            check_form(L, mp_skip(&whole, &document));
            *value = rows_import_document(L, column, document);
            *rows = whole;
        } else if (value->type == MP_STRING && value->string.size > budget_of(L)->block_max) {
            budget_end(L, BUDGET_BLOCK); /* No command could read it. */
        }
        check_form(L, value->type != MP_ARRAY && value->type != MP_MAP);
    }
}

/* Returns true if a stored row has the values that writing these would give it. */
static bool is_same_row(lua_State *L, const struct sql_table *table, struct slice row,
                        const struct mp_item *values)
{
    struct buffer *stored = &fsm_of(L)->sql->temporary[0], *given = stored + 1;
    struct mp_item old[ROWS_COLUMNS_MAX];
    row_values(table, row, old);
    buffer_clear(stored);
    buffer_clear(given);
    for (uint32_t i = table->dormant_count; i < table->column_count; i++) {
        if (table->columns[i].is_filled && values[i].type == MP_NIL) continue;
        if (table->columns[i].is_filled && old[i].type == MP_NIL) return false;
        rows_write_value(L, stored, 0, &table->columns[i], old[i]);
        rows_write_value(L, given, 0, &table->columns[i], values[i]);
    }
    return slice_equal(buffer_slice(stored), buffer_slice(given));
}

/* An equal row is accepted, because a resumed import may meet its own rows. */
static void insert_row(lua_State *L, const struct heading *heading, struct mp_item *values)
{
    const struct slice old = rows_read_row_of(L, heading->table, values);
    if (old.size == 0)
        rows_write(L, heading->table, ROWS_PUT, values, old, heading->is_set);
    else if (!is_same_row(L, heading->table, old, values))
        reject_written_key(L);
}

static void update_row(lua_State *L, const struct heading *heading, const struct heading *kept,
                       struct mp_item *values)
{
    const struct slice old = rows_read_row_of(L, heading->table, values);
    struct mp_item old_values[ROWS_COLUMNS_MAX];
    bool is_set[ROWS_COLUMNS_MAX] = {};
    if (old.size > 0) row_values(heading->table, old, old_values);
    for (uint32_t i = heading->table->dormant_count; i < heading->table->column_count; i++) {
        is_set[i] = !kept->is_set[i];
        if (!is_set[i] && old.size > 0) values[i] = old_values[i];
    }
    rows_write(L, heading->table, ROWS_PUT, values, old, is_set);
}

/* (table, write): puts the `rows` of a write. */
static int put_rows(lua_State *L)
{
    const struct slice *write = lua_touserdata(L, 2);
    struct heading heading = {.table = rows_begin_call(L, true, 0, &(struct mp_reader){0})};
    read_heading(L, mp_reader_of(write[COLUMNS]), &heading);
    struct heading kept = {.table = heading.table};
    if (write[KEEP].size) read_heading(L, mp_reader_of(write[KEEP]), &kept);

    struct mp_reader rows = mp_reader_of(write[ROWS]);
    uint32_t count = 0;
    check_form(L, mp_read_array(&rows, &count));
    while (count-- > 0) {
        struct mp_item values[ROWS_COLUMNS_MAX];
        read_values(L, &heading, &rows, values);
        if (write[INSERT].size)
            insert_row(L, &heading, values);
        else if (write[KEEP].size)
            update_row(L, &heading, &kept, values);
        else
            rows_write_whole(L, heading.table, write[ABSENT].size ? ROWS_ADD : ROWS_PUT, values,
                             heading.is_set);
        lua_settop(L, 2);
    }
    return 0;
}

/* `id` is that of the import's record. The keys of an import are distinct, so they need no lookup
 * in a table that has no other rows. */
static void import_run(lua_State *L, struct slice *write, int64_t id)
{
    struct mp_reader field = mp_reader_of(write[TABLE]);
    struct slice table;
    if (mp_read_string(&field, &table) && unfinished_lists(fsm_of(L), id, "empty", table))
        write[INSERT].size = 0;

    lua_pushcfunction(L, put_rows);
    push_field(L, write[TABLE]);
    lua_pushlightuserdata(L, write);
    lua_call(L, 2, 0);
}

static void import_rows(lua_State *L, const struct slice *write)
{
    bool deletes = write[RANGE].size > 0;
    lua_pushcfunction(L, deletes ? rows_delete : write[ABSENT].size ? rows_add : rows_put);
    push_field(L, write[TABLE]);
    if (deletes)
        lua_pushliteral(L, "all");
    else
        push_field(L, write[ROW]);
    if (deletes) push_field(L, write[RANGE]);
    lua_call(L, deletes ? 3 : 2, 0);
}

static struct state_key read_key(lua_State *L, struct mp_reader *path)
{
    struct mp_item item;
    if (mp_try_string(path, &item.string)) return state_key_string(item.string);
    check_form(L, mp_read(path, &item) && (item.type == MP_STRING || item.type == MP_INTEGER));
    return item.type == MP_STRING ? state_key_string(item.string) : state_key_integer(item.integer);
}

/* Sets *parent for a path, unless it fits already. If the state lacks that table, raises an error,
 * or returns false if the table `is_optional`. */
static bool find_parent(lua_State *L, struct slice path, bool is_optional, struct parent *parent)
{
    if (parent->table && path.size > parent->path.size &&
        memcmp(path.data, parent->path.data, parent->path.size) == 0)
        return true;

    struct mp_reader keys = mp_reader_of(path);
    uint32_t depth = 0;
    check_form(L, mp_read_array(&keys, &depth));
    parent->table = state_root(fsm_of(L)->state);
    for (uint32_t i = 1; i < depth; i++) {
        const struct state_key key = read_key(L, &keys);
        parent->table = state_get_table(parent->table, key);
        if (parent->table) continue;
        if (is_optional) return false;
        tree_push_key(L, key);
        luaL_error(L, "the state has no table at the key '%s' of the path", lua_tostring(L, -1));
    }

    parent->path = slice_of(path.data, (size_t)(keys.at - path.data));
    return true;
}

static void import_key(lua_State *L, const struct slice *write, struct parent *parent)
{
    const bool has_value = write[VALUE].size > 0, expires = write[EXPIRES].size > 0;
    if (!find_parent(L, write[PATH], expires && !has_value, parent)) return;
    struct state_table *table = parent->table;
    struct mp_reader path = mp_reader_of(write[PATH]);
    path.at += parent->path.size;
    const struct state_key key = read_key(L, &path);

    if (write[ABSENT].size) {
        if (state_get(table, key).type == STATE_NIL) return;
        reject_written_key(L);
    }

    if ((has_value || !expires) && !fsm_assign_record(L, table, key, mp_reader_of(write[VALUE]))) {
        parent->table = NULL; /* New handles may end old ones, and so pack their records. */
        push_field(L, write[VALUE]);
        fsm_assign(L, table, key, lua_gettop(L));
        lua_pop(L, 1);
    }

    if (!expires) return;
    parent->table = NULL;
    lua_pushcfunction(L, fsm_expire);
    fsm_push_table(fsm_of(L), table);
    tree_push_key(L, key);
    push_field(L, write[EXPIRES]);
    lua_call(L, 3, 0);
}

static void cancel_timers(lua_State *L, struct mp_reader field)
{
    struct slice prefix = {0};
    check_form(L, mp_read_string(&field, &prefix));
    timers_cancel_prefixed(L, prefix);
}

/* Moves the counter of ids up to the number in `field`. Returns the number above which the ids
 * continue. */
static uint64_t pass_id(lua_State *L, struct mp_reader field)
{
    struct fsm *fsm = fsm_of(L);
    int64_t id = 0;
    check_form(L, mp_read_integer(&field, &id) && (uint64_t)id < IMPORT_FENCE_LIMIT);
    uint64_t last = (uint64_t)system_root_integer(fsm, PART_LAST_ID);
    if (last < fsm->entry.fence_offset) last = fsm->entry.fence_offset;
    if ((uint64_t)id <= last) return last;
    system_root_prepare(fsm);
    system_root_put(fsm, PART_LAST_ID, state_integer(id));
    return (uint64_t)id;
}

static int64_t read_number(lua_State *L, struct slice field)
{
    struct mp_reader reader = mp_reader_of(field);
    int64_t number = 0;
    check_form(L, field.size > 0 && mp_read_integer(&reader, &number));
    return number;
}

static void add_record(lua_State *L, struct slice record)
{
    check_form(L, mp_get_string(record, "name", &(struct slice){0}) &&
                      mp_get_u64(record, "line", &(uint64_t){0}));
    push_field(L, record);
    unfinished_add(L, lua_gettop(L));
    lua_pop(L, 1);
}

/* Returns the id of the record of the import that has this header. */
static int64_t record_id(lua_State *L, const struct slice *header)
{
    return (int64_t)((uint64_t)read_number(L, header[SINCE]) + fsm_of(L)->entry.fence_offset);
}

/* Another import has not compared its rows with those of this one, so it resumes the indexes. */
static void switch_indexes(struct fsm *fsm, int64_t id, bool resumes)
{
    FOR_EACH_TABLE (table, &fsm->app->tables) {
        if (table->needs_mark && unfinished_lists(fsm, id, "checked", table->name))
            builds_suspend(fsm, table);
    }
    if (resumes) builds_resume(fsm);
}

static int import_lines(lua_State *L)
{
    const struct fsm_call *call = lua_touserdata(L, 1);
    struct slice lines;
    if (!mp_get_string(call->arguments, IMPORT_NAME, &lines))
        return luaL_error(L, "the writes are not a string");

    struct mp_reader reader = mp_reader_of(lines);
    struct parent parent = {0};
    uint64_t last_id = 0;
    int64_t id = 0;
    bool lists_records = false, resumes = false;
    uint32_t count = 0;
    check_form(L, mp_read_array(&reader, &count));

    while (count-- > 0) {
        struct slice write[FIELDS] = {0};
        read_write(L, &reader, write);
        budget_charge(L, WRITE_STEPS);
        lists_records |= write[FENCE].size > 0;
        resumes |= write[VALIDATES].size || write[FINISHED].size || write[UNFINISHED].size ||
                   write[ABANDONS].size;
        if (write[SINCE].size && fsm_of(L)->settings.level >= LEVEL_1_3) id = record_id(L, write);

        if (write[LAST_ID].size)
            last_id = pass_id(L, mp_reader_of(write[LAST_ID]));
        else if (write[UNFINISHED].size)
            add_record(L, write[UNFINISHED]);
        else if (write[LINE].size)
            unfinished_advance(fsm_of(L), record_id(L, write), read_number(L, write[LINE]));
        else if (write[FINISHED].size)
            unfinished_remove(fsm_of(L), read_number(L, write[FINISHED]));
        else if (write[CANCEL].size)
            cancel_timers(L, mp_reader_of(write[CANCEL]));
        else if (write[PATH].size)
            import_key(L, write, &parent);
        else if (write[ROWS].size)
            import_run(L, write, id);
        else if (!write[SINCE].size)
            import_rows(L, write);
    }
    check_form(L, mp_at_end(&reader));

    rows_check_imported(L);
    switch_indexes(fsm_of(L), id, resumes);
    struct mp_map reply = mp_map_begin(call->reply);
    mp_put_u64(&reply, "index", fsm_of(L)->entry.index);
    mp_put_u64(&reply, "last_id", last_id);
    if (lists_records && system_root_table(fsm_of(L), PART_IMPORTS))
        unfinished_write(fsm_of(L), mp_put(&reply, "unfinished"));
    return 0;
}

enum error_code fsm_import(struct fsm *fsm, struct slice body, uint64_t before,
                           struct buffer *reply)
{
    struct fsm_call call = {fsm, slice_text(IMPORT_NAME), body, .run = import_lines,
                            .reply = reply};
    fsm->purpose = FSM_IMPORT;
    const enum error_code code = fsm_call_command(&call, before);
    fsm->purpose = FSM_ORDINARY;
    return code;
}
