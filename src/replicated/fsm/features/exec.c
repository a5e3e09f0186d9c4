/*
 * One-off transactions: a command whose argument is the Lua code to run. The code has the sandbox,
 * the limits and the transaction of any command. lua/moonclave/sandbox/exec.lua prepares it, and
 * describes its effects, for which this file finds the old and the new values. exec.lua also
 * compares those with the preview. For `exec --each`, it calls the code for each row or item of a
 * batch, and this file notices if the code writes to another one.
 *
 * A dry run is a log entry too, whose transaction is rolled back. So a preview and the real run
 * count in the same way, and neither needs a copy of the state.
 *
 * The undo log of the state depends on how records are packed, which differs between nodes. So the
 * old values are saved here instead, before the first write to each key.
 */

/**
 * # One-off transactions
 *
 * `POST /v1/exec` runs Lua as one command, as [`moonclave exec`](data.md) does. It takes an
 * idempotency key like any command. The request has these fields:
 *
 * - `code`: The Lua to run. Only this field is required.
 * - `dry_run`: If true, the transaction is rolled back.
 * - `differences`: How many differences a dry run lists for the state, and for each SQL table.
 * - `max_rows`, `max_keys`: If `total_rows` or `total_keys` would be higher, the transaction is
 *   rejected with `too_many_changes`.
 * - `epoch`: If a restore or an import has changed `ctx.epoch` from this, it is rejected with
 *   `data_replaced`.
 * - `version`: From the response of a dry run. If a deploy or a rollback has changed the app's
 *   `version` from this, it is rejected with `version_changed`.
 * - `app_hash`: From level 7 on, `app.hash` of the status. If another app is running, it is
 *   rejected with `app_changed`.
 * - `fingerprint`: From the response of a dry run. If the changes differ, it is rejected with
 *   `data_changed`.
 * - `each`, `batch_size`: The code runs for the next `batch_size` rows of this SQL table, or items
 *   of this map, such as `state.users`. Anything else is rejected with `cannot_walk`, and a write
 *   to another row or item of it with `stray_write`.
 * - `run`, `batch`: With `each`, the id of the run, which batch 1 may omit, and the batch's number.
 *   Any but the next is rejected with `wrong_batch`, and a new run with `unfinished_run` while
 *   another is unfinished.
 * - `replaces`: The id of the latest run, which this transaction ends if it is unfinished. A first
 *   batch that has a `run` must name it, or is rejected.
 * - `reason`: A text for the `exec` event.
 *
 * The response has these fields:
 *
 * - `applied`, `index`, `epoch`: Whether the changes were made, the index of the log entry, and
 *   `ctx.epoch`.
 * - `result`, `output`: The value that the code returned, and the first 16 KiB that it printed.
 * - `run`, `position`: The id of the batch's run, and the path of its last row or item, unless the
 *   run has finished. An error in the code has the path of its row or item as `stopped_at`.
 * - `progress`: In a dry run, the latest run: its id as `run`, its `each`, the number of `batches`,
 *   the `time`, `epoch` and `version` of the last one, whether that had the `same_code`, whether
 *   the run has `finished`, and otherwise its `position`.
 * - `keys`, `timers`, `expiries`: How many were `added`, `removed` and `changed`. A table in the
 *   state counts with all its values.
 * - `rows`: The same numbers for each SQL table.
 * - `total_rows`, `total_keys`: The sum for `rows`, and the sum for the other three.
 *
 * In a dry run with `differences`, `keys` and each table also have the `first` differences, and
 * `more` if there are others. A difference has its `change`, its `path`, and the values `before`
 * and `after`.
 */
#include "replicated/fsm/features/tools.h"

#include "base/hash.h"
#include "base/level.h"
#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/fsm/sql/rows.h"
#include "replicated/request/request.h"
#include "replicated/vm/library.h"
#include "replicated/vm/tree.h"

#include <inttypes.h>
#include <stdio.h>

/* Changing one of these changes the outcome of entries. */
#define SAVED_BYTES_MAX  (64u << 20) /* of the old values, and of the path of each write */
#define OUTPUT_BYTES_MAX (16u << 10)
#define REPORT_STEPS     50000000 /* for comparing the old and the new values */

#define RUNS_DEPTH          2 /* in the system root */
#define RUNS_EXCESS_PERCENT 100

#define PAGE_ROWS  256
#define ARRAY_MARK "\xc3" /* true in msgpack, which no key can be */
#define TOO_MUCH   "the transaction changes too much at once"

struct exec {
    struct fsm_call call; /* the first field, so that the protected function finds the rest */
    /* Maps paths to the old values as msgpack, which are empty for a new key. A path is msgpack
     * too: true for the app's root or false for the system root, and then the keys. A path that
     * extends another one was saved before it. If a key was written in an array, the path of that
     * array followed by ARRAY_MARK is saved too, because the write may make it an object. */
    struct state_table *saved;
    size_t saved_bytes;
    uint64_t before; /* as for fsm_is_full */
    int64_t last_id; /* before the code has run */
    bool is_in_code, is_reporting, is_repeatable;
    /* The path of the row or item that the code was given, as a msgpack array, or no bytes. It is
     * the name of an SQL table and the values of the key, or the keys from the app's root. */
    struct buffer given;
    size_t changes_start; /* the size of the overlay's changes when that was given */
    bool is_in_map, has_strayed_in_map;
    struct buffer path, value, changes, low, high, output;
};

/* ---- the keys of the state ---- */

static bool is_saved(const struct exec *exec)
{
    return state_get(exec->saved, state_key_string(buffer_slice(&exec->path))).type != STATE_NIL;
}

/* Appends the path of a table. Returns false if that table, or one above it, is saved already. */
static bool write_unsaved_path(struct exec *exec, const struct state_table *table)
{
    struct state_key key;
    const struct state_table *parent = state_parent(table, &key);
    if (parent && !write_unsaved_path(exec, parent)) return false;
    if (parent)
        tree_write_key(key, &exec->path);
    else
        mp_write_boolean(&exec->path, table == state_root(exec->call.fsm->state));
    return !is_saved(exec);
}

/* Returns the value as msgpack, and adds its size to exec->saved_bytes. The bytes are incomplete if
 * that passes the limit. */
static struct slice encode(struct exec *exec, struct state_value value)
{
    buffer_clear(&exec->value);
    if (value.type == STATE_TABLE)
        (void)state_encode_within(value.table, &exec->value, SAVED_BYTES_MAX);
    else if (value.type != STATE_NIL)
        state_encode_value(value, &exec->value);
    exec->saved_bytes += exec->value.size;
    return buffer_slice(&exec->value);
}

/* Notes that the table at exec->path has been an array. */
static void mark_array(struct exec *exec)
{
    buffer_append_text(&exec->path, ARRAY_MARK);
    state_put(NULL, exec->saved, state_key_string(buffer_slice(&exec->path)),
              state_string(slice_text(ARRAY_MARK)));
    exec->path.size--;
}

static void save_old_value(struct exec *exec, struct state_table *table,
                           const struct state_key *key)
{
    if (exec->saved_bytes > SAVED_BYTES_MAX) return;
    buffer_clear(&exec->path);
    const bool is_unsaved = write_unsaved_path(exec, table);
    if (is_unsaved && key && !state_is_object(table)) mark_array(exec);
    if (is_unsaved && key) tree_write_key(*key, &exec->path);
    exec->saved_bytes += exec->path.size;
    if (!is_unsaved || is_saved(exec)) return;
    const struct slice old = encode(exec, key ? state_get(table, *key) : state_of_table(table));
    state_put(NULL, exec->saved, state_key_string(buffer_slice(&exec->path)), state_string(old));
}

/* Pushes the result of `encode` as plain data. */
static void push_encoded(lua_State *L, const struct exec *exec, struct slice bytes)
{
    if (exec->saved_bytes > SAVED_BYTES_MAX) budget_end(L, BUDGET_STEPS);
    if (bytes.size == 0) {
        lua_pushnil(L);
    } else if (slice_is(bytes, "\xc0")) {
        value_push_null(L);
    } else {
        fsm_charge_unpacked(L, bytes);
        if (!fsm_push_arguments(L, bytes, true)) budget_end(L, BUDGET_STEPS);
    }
}

/* Pushes whether a path is in the app's state, and the list of its keys. Returns its value.
 * ARRAY_MARK becomes the key `true`, whose value says whether the table is an array. */
static struct state_value push_path(lua_State *L, struct slice path)
{
    const struct state *state = fsm_of(L)->state;
    struct mp_reader keys = mp_reader_of(path);
    struct mp_item root;
    mp_read(&keys, &root);
    struct state_value value =
        state_of_table(root.boolean ? state_root(state) : state_system_root(state));

    lua_pushboolean(L, root.boolean);
    lua_newtable(L);
    for (lua_Integer i = 1; !mp_at_end(&keys); i++) {
        if (slice_is(mp_rest(&keys), ARRAY_MARK)) {
            lua_pushboolean(L, true);
            lua_rawseti(L, -2, i);
            return state_boolean(value.type == STATE_TABLE && !state_is_object(value.table));
        }

        const struct state_key key = tree_read_key(&keys);
        budget_charge(L, FSM_ITEM_STEPS);
        tree_push_key(L, key);
        lua_rawseti(L, -2, i);
        value = value.type == STATE_TABLE ? state_get(value.table, key) : state_nil();
    }
    return value;
}

/* (visit): calls visit(is_in_app, keys, old value, new value) for each saved path. A path comes
 * right before those that extend it. */
static int each_written_key(lua_State *L)
{
    struct exec *exec = lua_touserdata(L, lua_upvalueindex(1));
    struct state_cursor cursor;
    struct state_key path;
    struct state_value old;
    for (state_scan(&cursor, exec->saved, NULL); state_scan_next(&cursor, &path, &old);) {
        lua_pushvalue(L, 1);
        const struct slice now = encode(exec, push_path(L, path.string));
        push_encoded(L, exec, old.string);
        push_encoded(L, exec, now);
        lua_call(L, 4, 0);
    }
    return 0;
}

/* ---- rows ---- */

enum { VISIT = 1, KEYS, OLD_ROWS }; /* the stack of each_written_row */

/* Notes the old row of the key in exec->low, unless that key is known already. */
static void note_old_row(lua_State *L, const struct exec *exec, struct slice row)
{
    value_push_text(L, buffer_slice(&exec->low));
    lua_pushvalue(L, -1);
    if (lua_rawget(L, OLD_ROWS) == LUA_TNIL) {
        lua_copy(L, -2, -1);
        lua_rawseti(L, KEYS, (lua_Integer)lua_rawlen(L, KEYS) + 1);
        value_push_text(L, row);
        lua_rawset(L, OLD_ROWS);
    }
    lua_settop(L, OLD_ROWS);
}

static void note_old_rows(lua_State *L, struct exec *exec, const struct row_change *change)
{
    const struct sql_table *table = rows_find_table(&fsm_of(L)->app->tables, change->table);
    if (table->deletions_of.size > 0) return; /* Tombstones differ from those of a preview. */
    change_bounds(table, change, &exec->low, &exec->high);
    if (change->kind == ROWS_PUT) {
        note_old_row(L, exec, rows_read_key(L, table, buffer_slice(&exec->low)));
        return;
    }
    for (struct row_page page = {.size = PAGE_ROWS};; buffer_append_byte(&exec->low, KEY_ABOVE)) {
        const struct key_range rest = {buffer_slice(&exec->low), buffer_slice(&exec->high)};
        const struct slice row = rows_scan(L, table, NULL, rest, &page, false);
        if (row.size == 0) return;
        key_of_row(&exec->low, table, row);
        note_old_row(L, exec, row);
    }
}

/* Pushes the name of the table and the values of the key as a list, and returns that table. */
static const struct sql_table *push_row_path(lua_State *L, struct slice key)
{
    struct key_parts parts;
    key_decode(key, &parts);
    lua_newtable(L);
    value_push_text(L, parts.table);
    lua_rawseti(L, -2, 1);
    for (unsigned i = 0; i < parts.count; i++) {
        if (parts.values[i].type == MP_INTEGER)
            lua_pushinteger(L, parts.values[i].integer);
        else
            value_push_text(L, parts.values[i].string);
        lua_rawseti(L, -2, 2 + i);
    }
    return rows_find_table(&fsm_of(L)->app->tables, parts.table);
}

/* Pushes a row with its dormant columns, since a delete of a parent may clear those. */
static void push_stored_row(lua_State *L, const struct sql_table *table, struct slice row)
{
    rows_push_row(L, table, row);
    if (row.size == 0) return;
    struct mp_reader reader = mp_reader_of(row);
    mp_skip(&reader, NULL); /* `_index` */
    mp_skip(&reader, NULL); /* `_number` */
    for (uint32_t i = 0; i < table->dormant_count; i++) {
        value_push_text(L, table->columns[i].name);
        rows_push_column(L, &table->columns[i], &reader);
        lua_rawset(L, -3);
    }
}

/* (visit): calls visit(path, old row, new row) once for each row that was put or deleted. To read
 * the old rows, the changes are taken back for a moment. */
static int each_written_row(lua_State *L)
{
    struct exec *exec = lua_touserdata(L, lua_upvalueindex(1));
    struct fsm_rows *rows = fsm_of(L)->rows;
    if (!rows_are_pending(fsm_of(L))) return 0;
    lua_newtable(L);
    lua_newtable(L);

    buffer_append_slice(&exec->changes,
                        buffer_from(&rows->overlay.changes, rows->overlay.committed_size));
    rows_truncate(rows, rows->overlay.committed_size);
    struct mp_reader changes = mp_reader_of(buffer_slice(&exec->changes));
    for (struct row_change change; change_read(&changes, &change);)
        note_old_rows(L, exec, &change);
    buffer_append_slice(&rows->overlay.changes, buffer_slice(&exec->changes));

    for (lua_Integer i = 1; lua_rawgeti(L, KEYS, i) != LUA_TNIL; i++, lua_settop(L, OLD_ROWS)) {
        const struct slice key = value_text(L, -1);
        lua_rawget(L, OLD_ROWS);
        const struct slice old = value_text(L, -1);
        lua_pushvalue(L, VISIT);
        const struct sql_table *table = push_row_path(L, key);
        push_stored_row(L, table, old);
        push_stored_row(L, table, rows_read_key(L, table, key));
        lua_call(L, 3, 0);
    }
    return 0;
}

/* ---- the rows and items of a batch ---- */

/* (name) -> the list of the key's columns in that SQL table, or nothing for an unknown table */
static int key_columns(lua_State *L)
{
    const struct sql_table *table =
        rows_find_table(&fsm_of(L)->app->tables, sandbox_check_text(L, 1));
    if (!table) return 0;
    lua_newtable(L);
    for (uint32_t i = 0; i < table->key_count; i++) {
        value_push_text(L, table->columns[table->key[i]].name);
        lua_rawseti(L, -2, 1 + i);
    }
    return 1;
}

/* (name ...) -> whether these keys lead from the app's root to a list */
static int is_list(lua_State *L)
{
    struct state_value value = state_of_table(state_root(fsm_of(L)->state));
    for (int i = 1; i <= lua_gettop(L) && value.type == STATE_TABLE; i++)
        value = state_get(value.table, state_key_string(sandbox_check_text(L, i)));
    lua_pushboolean(L, value.type == STATE_TABLE && !state_is_object(value.table));
    return 1;
}

/* Returns a reader of the elements of exec->given. */
static struct mp_reader read_given(const struct exec *exec)
{
    struct mp_reader path = mp_reader_of(buffer_slice(&exec->given));
    mp_read_array(&path, &(uint32_t){0});
    return path;
}

/* Returns true if a write to the key, or to the whole table if that is null, may change the walked
 * map outside the given item. It consumes one element of that item's `path` for each level. */
static bool strays_in_map(const struct state *state, const struct state_table *table,
                          const struct state_key *key, struct mp_reader *path)
{
    struct state_key own_key;
    const struct state_table *parent = state_parent(table, &own_key);
    if (parent ? !strays_in_map(state, parent, &own_key, path) : table != state_root(state))
        return false;
    if (!key || mp_at_end(path)) return true;
    const bool is_on_path = state_key_compare(*key, tree_read_key(path)) == 0;
    const bool is_key_of_item = mp_at_end(path);
    return is_key_of_item ? !is_on_path : is_on_path;
}

/* Returns true if a change since exec->changes_start covers another row of the walked table. */
static bool has_strayed_in_table(struct exec *exec)
{
    const struct fsm *fsm = exec->call.fsm;
    struct mp_reader path = read_given(exec);
    struct slice name;
    mp_read_string(&path, &name);
    const struct sql_table *table = rows_find_table(&fsm->app->tables, name);

    key_begin(&exec->path, table);
    for (struct mp_item value; mp_read(&path, &value);)
        key_append(&exec->path, value);
    buffer_append_byte(&exec->path, KEY_ABOVE);
    const struct slice high = buffer_slice(&exec->path), low = slice_of(high.data, high.size - 1);

    struct mp_reader changes =
        mp_reader_of(buffer_from(&fsm->rows->overlay.changes, exec->changes_start));
    for (struct row_change change; change_read(&changes, &change);) {
        if (!slice_equal(change.table, name)) continue;
        change_bounds(table, &change, &exec->low, &exec->high);
        if (!slice_equal(buffer_slice(&exec->low), low) ||
            !slice_equal(buffer_slice(&exec->high), high))
            return true;
    }
    return false;
}

/* (path, is_in_map): call it before the code gets the row or the item with that path. */
static int begin_item(lua_State *L)
{
    struct exec *exec = lua_touserdata(L, lua_upvalueindex(1));
    /* An error in the encoding must not leave a part of the path in exec->given. */
    buffer_clear(&exec->value);
    fsm_encode_plain(L, 1, &exec->value);
    buffer_clear(&exec->given);
    buffer_append_slice(&exec->given, buffer_slice(&exec->value));
    exec->is_in_map = lua_toboolean(L, 2);
    exec->changes_start = fsm_of(L)->rows->overlay.changes.size;
    return 0;
}

/* () -> whether the code has written to the walked table outside its row or item. Shared tables
 * become copies now, so that the code for a later item cannot change this one. */
static int end_item(lua_State *L)
{
    struct exec *exec = lua_touserdata(L, lua_upvalueindex(1));
    fsm_resolve_links(L);
    lua_pushboolean(L, exec->is_in_map ? exec->has_strayed_in_map : has_strayed_in_table(exec));
    return 1;
}

/* ---- previews and runs ---- */

/* (value ...) -> an integer */
static int hash_values(lua_State *L)
{
    struct exec *exec = lua_touserdata(L, lua_upvalueindex(1));
    buffer_clear(&exec->value);
    for (int i = 1; i <= lua_gettop(L); i++) {
        mp_write_boolean(&exec->value, lua_isnil(L, i)); /* Both nil and null encode as nil. */
        fsm_encode_plain(L, i, &exec->value);
    }
    lua_pushinteger(L, (lua_Integer)hash_bytes(exec->value.data, exec->value.size));
    return 1;
}

/* (): call it before the code runs. */
static int begin_code(lua_State *L)
{
    struct exec *exec = lua_touserdata(L, lua_upvalueindex(1));
    exec->is_in_code = true;
    exec->last_id = system_root_integer(fsm_of(L), PART_LAST_ID);
    fsm_of(L)->has_used_entry = false;
    return 0;
}

/* () -> whether another entry would make the same changes to the same data. That is so if nothing
 * between begin_code and begin_report has used the time, the index, an id or a random number. */
static int is_repeatable(lua_State *L)
{
    const struct exec *exec = lua_touserdata(L, lua_upvalueindex(1));
    lua_pushboolean(L, exec->is_repeatable);
    return 1;
}

/* () -> a copy of the table that keep_runs has stored, or nothing. This costs no steps, so that a
 * long key cannot stop other transactions. */
static int push_runs(lua_State *L)
{
    struct exec *exec = lua_touserdata(L, lua_upvalueindex(1));
    struct state_table *runs = system_root_table(fsm_of(L), PART_RUNS);
    if (!runs) return 0;
    buffer_clear(&exec->value);
    state_encode(runs, &exec->value);
    if (!fsm_push_arguments(L, buffer_slice(&exec->value), true)) budget_end(L, BUDGET_STEPS);
    return 1;
}

/* (table): stores it in the transaction. Batches may be the way to shrink a full state, so this
 * may exceed the size limit if the batch itself fits. */
static int keep_runs(lua_State *L)
{
    const struct exec *exec = lua_touserdata(L, lua_upvalueindex(1));
    struct fsm *fsm = fsm_of(L);
    if (!fsm_is_full(fsm, exec->before)) fsm->excess_percent = RUNS_EXCESS_PERCENT;
    system_root_extend(fsm, PART_RUNS);
    system_root_put(fsm, PART_RUNS, state_of_table(fsm_build(L, 1, RUNS_DEPTH)));
    return 0;
}

/* ---- the command ---- */

/* (is_query, name) -> the app's function of that name, or nothing */
static int find_function(lua_State *L)
{
    const struct fsm *fsm = fsm_of(L);
    const struct fsm_function *function = fsm_find(
        lua_toboolean(L, 1) ? &fsm->app->queries : &fsm->app->commands, sandbox_check_text(L, 2));
    if (!function || function->is_check) return 0;
    lua_rawgeti(L, LUA_REGISTRYINDEX, function->reference);
    return 1;
}

/* (name) -> whether fsm.sql has a query of that name */
static int is_select(lua_State *L)
{
    const struct slice wanted = sandbox_check_text(L, 1);
    struct mp_reader selects = mp_get_pairs(fsm_sql(fsm_of(L)), "queries");
    struct slice name;
    bool is_found = false;
    while (!is_found && mp_read_string(&selects, &name) && mp_skip(&selects, NULL))
        is_found = slice_equal(name, wanted);
    lua_pushboolean(L, is_found);
    return 1;
}

/* (value ...): adds the text that `log` would write to the output, which outlives an error. */
static int print_to_output(lua_State *L)
{
    struct exec *exec = lua_touserdata(L, lua_upvalueindex(1));
    struct buffer *output = &exec->output;
    if (output->size > OUTPUT_BYTES_MAX) return 0;
    buffer_append_text(output, library_log_text(L));
    buffer_append_byte(output, '\n');
    if (output->size <= OUTPUT_BYTES_MAX) return 0;
    output->size = utf8_prefix_size(buffer_slice(output), OUTPUT_BYTES_MAX);
    buffer_append_text(output, " ...");
    return 0;
}

/* (table) -> the name of its tag, which getmetatable hides, or nothing */
static int tag_of(lua_State *L)
{
    return luaL_getmetafield(L, 1, "__jsontype") != LUA_TNIL;
}

/* (result) -> a plain copy of the result, and the output. Call it when the code has returned. The
 * report has its own limits, so that the code can use all of a command's. */
static int begin_report(lua_State *L)
{
    struct exec *exec = lua_touserdata(L, lua_upvalueindex(1));
    struct fsm *fsm = fsm_of(L);
    fsm_resolve_links(L);
    buffer_clear(&exec->value);
    if (!lua_isnil(L, 1)) fsm_encode_plain(L, 1, &exec->value);
    exec->is_in_code = false;
    exec->is_reporting = true;
    exec->is_repeatable =
        !fsm->has_used_entry && system_root_integer(fsm, PART_LAST_ID) == exec->last_id;
    fsm->budget.steps_left = REPORT_STEPS;
    fsm->budget.block_max = INT32_MAX;
    push_encoded(L, exec, buffer_slice(&exec->value));
    value_push_text(L, buffer_slice(&exec->output));
    return 2;
}

static void before_write(void *context, struct state_table *table, const struct state_key *key)
{
    struct exec *exec = context;
    save_old_value(exec, table, key);
    if (!exec->is_in_map) return;
    struct mp_reader path = read_given(exec);
    if (strays_in_map(exec->call.fsm->state, table, key, &path)) exec->has_strayed_in_map = true;
}

/* Checks the field `app_hash`, and removes it from the request on top of the stack. exec.lua does
 * not know it, because that file is the same at all levels. */
static void check_app(lua_State *L, const struct exec *exec)
{
    const struct fsm *fsm = exec->call.fsm;
    struct slice wanted;
    if (fsm->settings.level < LEVEL_1_2 || !lua_istable(L, -1) ||
        !mp_get_string(exec->call.arguments, "app_hash", &wanted))
        return;
    lua_pushnil(L);
    lua_setfield(L, -2, "app_hash");

    char running[17];
    snprintf(running, sizeof running, "%016" PRIx64, fsm->app->hash);
    if (slice_is(wanted, running)) return;
    lua_newtable(L);
    lua_pushliteral(L, "app_changed");
    lua_setfield(L, -2, "code");
    lua_pushliteral(L, "another app is running: nothing was changed");
    lua_setfield(L, -2, "message");
    lua_error(L);
}

/* The file is loaded again for each call, so that it leaves nothing in the VM. */
static int run(lua_State *L)
{
    static const luaL_Reg functions[] = {{"find", find_function},
                                         {"prepare", fsm_prepare_call},
                                         {"read_only", fsm_call_read_only},
                                         {"print", print_to_output},
                                         {"tag_of", tag_of},
                                         {"begin_report", begin_report},
                                         {"each_written_key", each_written_key},
                                         {"each_written_row", each_written_row},
                                         {"key_columns", key_columns},
                                         {"is_list", is_list},
                                         {"begin_item", begin_item},
                                         {"end_item", end_item},
                                         {"is_select", is_select},
                                         {"hash", hash_values},
                                         {"begin_code", begin_code},
                                         {"is_repeatable", is_repeatable},
                                         {"runs", push_runs},
                                         {"keep_runs", keep_runs},
                                         {NULL, NULL}};

    struct exec *exec = lua_touserdata(L, 1);
    struct fsm *fsm = fsm_of(L);
    fsm->caller = exec->call.caller;

    fsm_push_library(L, "moonclave/sandbox/exec.lua");
    fsm_charge_unpacked(L, exec->call.arguments);
    if (!fsm_push_arguments(L, exec->call.arguments, false)) lua_pushnil(L);
    check_app(L, exec);
    fsm_push_state(L);
    app_push(L, APP_CONTEXT);
    lua_newtable(L);
    lua_pushvalue(L, 1);
    luaL_setfuncs(L, functions, 1);
    lua_pushboolean(L, exec->call.is_dry_run);
    lua_pushinteger(L, fsm->app->version);
    lua_pushinteger(L, (lua_Integer)fsm->settings.value_bytes_max);

    state_before_writes(fsm->state, before_write, exec);
    lua_call(L, 7, 1);
    state_before_writes(fsm->state, NULL, NULL);
    fsm_set_limits(fsm, &fsm->settings);

    fsm_encode_plain(L, lua_gettop(L), exec->call.reply);
    /* `health` warns about commands that come near the limit, but this one never runs again. */
    fsm->budget.steps_left = (int64_t)fsm->budget.steps_max;
    return 0;
}

/* Adds a field to an error, unless that is a rejection which has its own. `value` is msgpack. */
static void add_field(struct exec *exec, size_t reply_start, const char *name, struct slice value)
{
    const struct slice reply = buffer_from(exec->call.reply, reply_start);
    struct mp_reader fields = mp_reader_of(reply);
    uint32_t count;
    if (!mp_read_map(&fields, &count) || mp_map_get(reply, name, &(struct slice){0})) return;
    buffer_clear(&exec->value);
    mp_write_map(&exec->value, count + 1);
    buffer_append_slice(&exec->value, mp_rest(&fields));
    mp_write_text(&exec->value, name);
    buffer_append_slice(&exec->value, value);
    exec->call.reply->size = reply_start;
    buffer_append_slice(exec->call.reply, buffer_slice(&exec->value));
}

static void add_text(struct exec *exec, size_t reply_start, const char *name, struct slice text)
{
    if (text.size == 0) return;
    buffer_clear(&exec->path);
    mp_write_string(&exec->path, text);
    add_field(exec, reply_start, name, buffer_slice(&exec->path));
}

bool exec_is_call(const struct fsm *fsm, struct slice name)
{
    return slice_is(name, FSM_EXEC_NAME) && fsm->loaded;
}

/* Saving an old value may take long and cannot be interrupted, so there is no attempt in the
 * foreground. */
enum error_code exec_call(const struct fsm_call *call, uint64_t before)
{
    struct fsm *fsm = call->fsm;
    if (fsm_in_foreground(fsm)) return ERROR_TIMEOUT;

    const size_t reply_start = call->reply->size;
    struct exec exec = {.call = *call, .saved = state_build(true), .before = before};
    exec.call.run = run;
    /* This must agree with events_exec, even if the map has the key twice. */
    exec.call.is_dry_run = mp_is_true(call->arguments, "dry_run");
    exec.call.skips_rollback_hooks = true;

    const enum error_code code = fsm_call_command(&exec.call, before);
    state_before_writes(fsm->state, NULL, NULL);
    fsm_set_limits(fsm, &fsm->settings);
    if (code != ERROR_OK) rows_end(fsm, false); /* The changes may have been taken back. */

    if (code == ERROR_COMMAND_FAILED && exec.is_reporting && fsm->budget.stop == BUDGET_STEPS) {
        call->reply->size = reply_start;
        reply_write_error(call->reply, code, TOO_MUCH);
    } else if (code == ERROR_REJECTED && exec.is_in_code && fsm->budget.stop <= BUDGET_STACK) {
        /* Only this shows the line of the code at which a command has rejected its call. */
        add_text(&exec, reply_start, "traceback", fsm_traceback(fsm));
    }

    if (code != ERROR_OK && code != ERROR_TIMEOUT) {
        add_text(&exec, reply_start, "output", buffer_slice(&exec.output));
        if (exec.is_in_code && exec.given.size > 0)
            add_field(&exec, reply_start, "stopped_at", buffer_slice(&exec.given));
    }

    state_discard(exec.saved);
    buffer_deinit(&exec.given);
    buffer_deinit(&exec.path);
    buffer_deinit(&exec.value);
    buffer_deinit(&exec.changes);
    buffer_deinit(&exec.low);
    buffer_deinit(&exec.high);
    buffer_deinit(&exec.output);
    return code;
}
