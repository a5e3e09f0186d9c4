/* Gives a write the values of its filled and computed columns, and a temporary error to the calls
 * that would rely on an index which a first pass has not completed. */
#include "replicated/fsm/sql/fills.h"

#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/vm/values.h"

#include <stdio.h>

/* ---- rows and values ---- */

/* Returns a copy that the stack keeps. A string could exceed value_bytes_max. */
static struct slice push_copy(lua_State *L, struct slice bytes)
{
    if (bytes.size == 0) return bytes;
    budget_charge_bytes(L, bytes.size);
    return slice_of(memcpy(lua_newuserdatauv(L, bytes.size, 0), bytes.data, bytes.size),
                    bytes.size);
}

static bool lacks_value(const struct sql_table *table, const struct mp_item *values, uint32_t i)
{
    return table->columns[i].is_filled && values[i].type == MP_NIL;
}

static void note_gap(struct fsm *fsm, struct fill fill, struct slice row)
{
    struct pass pass = fill_pass(fsm, fill);
    if (pass.gap.size > 0 || !column_of(fill)->optional) return;
    key_of_row(&fsm->sql->temporary[0], fill.table, row);
    pass.gap = without_name(&fsm->sql->temporary[0], fill);
    fill_save_pass(fsm, fill, pass);
}

/* Returns the bytes of a column in a row. */
static struct slice bytes_of(struct slice row, uint32_t column)
{
    struct mp_reader reader = mp_reader_of(row);
    struct slice bytes = {0};
    for (uint32_t i = 0; i <= 2 + column; i++)
        mp_skip(&reader, &bytes);
    return bytes;
}

static bool has_new_input(lua_State *L, struct fill fill, struct slice row, struct slice old)
{
    uint32_t at = 0;
    while (at < fill.table->column_count &&
           (!fill_has_input(fill, at) || slice_equal(bytes_of(row, at), bytes_of(old, at))))
        at++;
    budget_charge(L, at * fill.table->column_count);
    return at < fill.table->column_count;
}

/* ---- writes ---- */

/* The Lua stack keeps its slices and strings. */
struct write {
    const struct sql_table *table;
    struct slice key;      /* without the table's name */
    struct slice row, old; /* `old` is the row that it replaces, or empty */
    struct mp_item *values, *old_values;
    const bool *is_set;
};

static bool is_ahead(struct pass pass, struct slice key)
{
    return pass.stage != ENDED && (pass.high.size == 0 || key_is_between(key, pass.low, pass.high));
}

static bool has_failed_at(struct pass pass, struct slice key)
{
    return pass.stage == FAILED && slice_equal(pass.low, key);
}

/* Makes the column's pass visit this key, and as few others as possible. */
static void extend_pass(struct fsm *fsm, struct fill fill, struct slice key)
{
    struct buffer *above = &fsm->sql->temporary[0];
    struct pass pass = fill_pass(fsm, fill);
    if (is_ahead(pass, key)) return;
    key_set(above, key);
    buffer_append_byte(above, KEY_ABOVE);
    if (pass.stage == ENDED || slice_compare(key, pass.low) < 0) pass.low = key;
    if (slice_compare(key, pass.high) >= 0) pass.high = buffer_slice(above);
    pass.is_check = !is_first(pass);
    pass.stage = RUNNING;
    fill_save_pass(fsm, fill, pass);
}

static void set_result(lua_State *L, struct write *write, struct fill fill, struct mp_item value)
{
    write->values[fill.column] = value;
    if (value.type == MP_NIL) note_gap(fsm_of(L), fill, write->row);
}

/* An import should not stop halfway at the app's code. So each row has the steps of a command, and
 * one for which the function fails is left to the pass, which lists it. */
static void compute_imported(lua_State *L, struct write *write, struct fill fill)
{
    struct fsm *fsm = fsm_of(L);
    const int function = fill_prepare_call(L, fill);
    const int64_t steps_left = fsm->budget.steps_left;
    struct mp_item value;
    fsm->budget.steps_left = (int64_t)fsm->budget.steps_max;
    if (!column_of(fill)->optional) {
        set_result(L, write, fill, fill_compute(L, fill, write->row, function));
    } else if (fill_try_compute(L, fill, write->row, function, &value)) {
        set_result(L, write, fill, value);
    } else {
        write->values[fill.column].type = MP_NIL;
        extend_pass(fsm, fill, write->key);
    }
    fsm->budget.steps_left = steps_left;
}

/* The first value must not depend on how far the pass has come, so it is computed from the row as
 * it was. But if that row fails, the write may be its correction. */
static void fill_before_change(lua_State *L, struct write *write, struct fill fill)
{
    struct mp_item value;
    if (!has_failed_at(fill_pass(fsm_of(L), fill), write->key) &&
        has_new_input(L, fill, write->row, write->old) &&
        fill_try_compute(L, fill, write->old, fill_prepare_call(L, fill), &value))
        write->values[fill.column] = write->old_values[fill.column] = value;
}

static void write_filled(lua_State *L, struct write *write, struct fill fill)
{
    const bool is_import = fsm_of(L)->purpose == FSM_IMPORT;
    const struct mp_item stored = write->old_values[fill.column];
    char name[NAME_LENGTH];
    if (write->values[fill.column].type != MP_NIL) return;

    /* A salvage can bring a row that lacks a required value. */
    if (write->old.size == 0 || (stored.type == MP_NIL && !column_of(fill)->optional)) {
        if (is_import)
            compute_imported(L, write, fill);
        else
            set_result(L, write, fill,
                       fill_compute(L, fill, write->row, fill_prepare_call(L, fill)));
        return;
    }

    if (stored.type == MP_NIL) {
        const struct pass pass = fill_pass(fsm_of(L), fill);
        if (!is_ahead(pass, write->key) || needs_consent(fill, pass)) return;
    }

    if (write->is_set[fill.column] && !is_import)
        luaL_error(L, "%s has a fill, so it cannot be cleared", fill_name(fill, name));
    write->values[fill.column] = stored;
    if (stored.type == MP_NIL) fill_before_change(L, write, fill);
}

/* A row that is not current can still be edited, although the function fails for it, or gives it a
 * value that may break a rule. Returns true if the write changes nothing about that. */
static bool is_left_to_pass(lua_State *L, const struct write *write, struct fill fill, int function)
{
    const struct pass pass = fill_pass(fsm_of(L), fill);
    struct mp_item before, after;
    if (write->old.size == 0 || (pass.stage == ENDED && pass.gap.size == 0)) return false;
    if (!fill_try_compute(L, fill, write->row, function, &after))
        return !fill_try_compute(L, fill, write->old, function, &before);
    return write->table->has_rules && fill_try_compute(L, fill, write->old, function, &before) &&
           fill_is_same(L, column_of(fill), before, after);
}

static void write_computed(lua_State *L, struct write *write, struct fill fill)
{
    const struct mp_item given = write->values[fill.column];
    const struct mp_item stored = write->old_values[fill.column];
    const bool is_given = given.type != MP_NIL || (write->is_set && write->is_set[fill.column]);
    const bool is_changed = is_given && !fill_is_same(L, column_of(fill), given, stored);
    const int function = fill_prepare_call(L, fill);
    char name[NAME_LENGTH];
    if (!is_changed && is_left_to_pass(L, write, fill, function)) {
        write->values[fill.column] = stored;
        return;
    }
    const struct mp_item value = fill_compute(L, fill, write->row, function);
    if (is_changed && !fill_is_same(L, column_of(fill), given, value))
        luaL_error(L, "%s is computed, so it cannot be given another value", fill_name(fill, name));
    set_result(L, write, fill, value);
}

static bool depends_on(const struct sql_table *table, const struct sql_index *index,
                       uint32_t column)
{
    char name[ROWS_NAME_MAX];
    if (has_column(index, column)) return true;
    if (index->where.size == 0) return false;
    snprintf(name, sizeof name, "%.*s", SLICE_PRINTF(table->columns[column].name));
    return mp_map_get(index->where, name, &(struct slice){0});
}

/* Returns true if a first pass may still add rows to the index. A pass that has failed at the key
 * `except` does not count, because a write must be able to correct that row. */
static bool is_incomplete(const struct fsm *fsm, const struct sql_table *table,
                          const struct sql_index *index, struct slice except)
{
    if (!table->has_fills || !system_root_table(fsm, PART_FILLS)) return false;
    bool has_pass = false;
    for (uint32_t i = 0; i < table->column_count; i++) {
        if (!table->columns[i].is_filled || !depends_on(table, index, i)) continue;
        const struct pass pass = fill_pass(fsm, (struct fill){table, i});
        if (has_failed_at(pass, except)) return false;
        has_pass |= is_first(pass);
    }
    return has_pass;
}

void fills_require_index(lua_State *L, const struct sql_table *table, const struct sql_index *index)
{
    if (is_incomplete(fsm_of(L), table, index, (struct slice){0}))
        rows_defer_for_index(L, table, index);
}

/* Returns true if the write gives its row new values in a unique index, now or once it is filled.
 */
static bool claims_values(lua_State *L, const struct write *write, const struct sql_index *index)
{
    const struct sql_table *table = write->table;
    bool is_changed = false, awaits_pass = false;
    budget_charge(L, table->column_count);
    for (uint32_t i = 0; i < table->column_count; i++) {
        if (!depends_on(table, index, i)) continue;
        if (write->old.size > 0 && lacks_value(table, write->values, i) &&
            is_ahead(fill_pass(fsm_of(L), (struct fill){table, i}), write->key))
            awaits_pass = true;
        else if (write->values[i].type == MP_NIL && has_column(index, i))
            return false;
        is_changed |= !fill_is_same(L, &table->columns[i], write->values[i], write->old_values[i]);
    }
    return is_changed && (awaits_pass || index_has_row(table, index, write->values));
}

/* Returns the row as its columns store it, with their defaults, and makes the values borrow from
 * it. The stack keeps the row. */
static struct slice push_row(lua_State *L, const struct sql_table *table, struct mp_item *values)
{
    struct buffer *bytes = &fsm_of(L)->sql->temporary[0];
    buffer_clear(bytes);
    mp_write_u64(bytes, 0); /* `_index` */
    mp_write_u64(bytes, 0); /* `_number` */
    for (uint32_t i = 0; i < table->column_count; i++) {
        if (lacks_value(table, values, i))
            mp_write_nil(bytes);
        else
            rows_write_value(L, bytes, 0, &table->columns[i], values[i]);
    }
    const struct slice row = push_copy(L, buffer_slice(bytes));
    row_values(table, row, values);
    return row;
}

/* The operator's own writes do not wait, because they may be what the pass needs. It lists the
 * duplicates and the orphans that they cause. */
static bool waits_for_passes(const struct fsm *fsm)
{
    return fsm->purpose == FSM_ORDINARY && !slice_is(fsm->call->name, FSM_EXEC_NAME);
}

void fills_require_children(lua_State *L, const struct sql_table *table,
                            const struct sql_index *index)
{
    const struct fsm *fsm = fsm_of(L);
    const struct fill fill = {table, index->columns[0]};
    if (column_of(fill)->is_filled && is_first(fill_pass(fsm, fill)) && waits_for_passes(fsm))
        rows_defer_for_index(L, table, index);
}

/* A new unique value may belong to a row that the pass has not reached. */
static void check_claims(lua_State *L, struct write *write)
{
    const struct fsm *fsm = fsm_of(L);
    if (!waits_for_passes(fsm)) return;
    for (uint32_t i = 0; i < write->table->named_count; i++) {
        const struct sql_index *index = &write->table->named[i];
        if (!index->unique || !is_incomplete(fsm, write->table, index, write->key)) continue;
        luaL_checkstack(L, LUA_MINSTACK, NULL);
        push_row(L, write->table, write->values); /* A `where` compares stored values. */
        if (claims_values(L, write, index)) rows_defer_for_index(L, write->table, index);
    }
}

/* The functions may overwrite the buffers from which the caller has borrowed. */
void fills_complete(lua_State *L, const struct sql_table *table, struct mp_item *values,
                    const bool *is_set, struct slice *old)
{
    struct fsm *fsm = fsm_of(L);
    struct mp_item old_values[ROWS_COLUMNS_MAX];
    struct write write = {table, .values = values, .old_values = old_values, .is_set = is_set};

    write.row = push_row(L, table, values);
    write.old = *old = push_copy(L, *old);
    if (is_set && write.old.size == 0) write.old = push_copy(L, rows_read_row_of(L, table, values));
    for (uint32_t i = 0; i < table->column_count; i++)
        old_values[i] = (struct mp_item){.type = MP_NIL};
    if (write.old.size > 0) row_values(table, write.old, old_values);

    struct fill fill = {table, 0};
    key_of_row(&fsm->sql->temporary[0], table, write.row);
    write.key = push_copy(L, without_name(&fsm->sql->temporary[0], fill));

    for (; fill.column < table->column_count; fill.column++) {
        if (!column_of(fill)->is_filled) continue;
        if (!column_of(fill)->is_computed)
            write_filled(L, &write, fill);
        else if (fsm->purpose == FSM_IMPORT)
            compute_imported(L, &write, fill);
        else
            write_computed(L, &write, fill);
    }

    check_claims(L, &write);
}

/* ---- the check before an import ---- */

/* Gives a column of a new row the value that compute_imported would, but changes no pass. */
static struct mp_item predict_imported(lua_State *L, struct fill fill, struct slice row)
{
    const int function = fill_prepare_call(L, fill);
    struct mp_item value;
    fsm_of(L)->budget.steps_left = (int64_t)fsm_of(L)->budget.steps_max;
    if (!column_of(fill)->optional) return fill_compute(L, fill, row, function);
    if (!fill_try_compute(L, fill, row, function, &value)) value.type = MP_NIL;
    return value;
}

static int complete_line(lua_State *L)
{
    const struct fsm_call *call = lua_touserdata(L, 1);
    const struct sql_table *table = rows_find_table(&call->fsm->app->tables, call->name);
    struct mp_item values[ROWS_COLUMNS_MAX];
    struct slice given;

    lua_settop(L, 0);
    value_push_text(L, call->name);
    if (!table || !mp_map_get(call->arguments, "row", &given))
        return luaL_error(L, "the line has no row of a table of the app");

    struct mp_reader reader = mp_reader_of(given);
    rows_read_columns(L, table, &reader, values, false);
    rows_convert_documents(L, table, mp_reader_of(given), values);
    const struct slice row = push_row(L, table, values);

    mp_write_map(call->reply, 1);
    mp_write_text(call->reply, "row");
    mp_write_map(call->reply, table->column_count - table->dormant_count);
    for (uint32_t i = table->dormant_count; i < table->column_count; i++) {
        if (table->columns[i].is_computed || lacks_value(table, values, i))
            values[i] = predict_imported(L, (struct fill){table, i}, row);
        mp_write_string(call->reply, table->columns[i].name);
        if (table->columns[i].json.size > 0 && values[i].type == MP_STRING)
            mp_write_raw(call->reply,
                         rows_decode_document(L, &table->columns[i], values[i].string));
        else
            rows_write_value(L, call->reply, 0, &table->columns[i], values[i]);
    }
    return 0;
}

enum error_code fsm_complete_line(struct fsm *fsm, const struct machine_entry *entry,
                                  struct slice table, struct slice line, struct buffer *reply)
{
    struct fsm_call call = {fsm, table, line, .run = complete_line, .reply = reply};
    fsm_begin_entry(fsm, entry);
    return fsm_call_query(&call);
}
