/*
 * Columns whose values come from a function of the rest of the row. A `fill` gives a row its first
 * value, and a `computed` column follows its function. Both are called filled columns here.
 *
 * A new row gets its values at once. So one pass over the keys that existed at the deploy completes
 * a column. The leader proposes its batches like the steps of builds.c. Any deploy may have changed
 * a function through a helper, so each begins a *check* of the computed columns: another pass,
 * which writes the rows that differ. Only a first pass makes the column's indexes incomplete.
 *
 *   RUNNING <-> FAILED     at a row, until that row, the function or an operator lets it continue
 *           --> ENDED
 *           <-> PAUSED     while its table is dormant
 *
 * Commands can clear a column while it has no fill, and no row records that. So the pass of a fill
 * that a rollback brings back writes nothing. It fails at the first row without a value, and an
 * operator decides for all such rows: a retry fills them, and a dismissal leaves them.
 *
 * One bad row must not keep a correction from the others. So the pass of a computed column first
 * skips the rows that fail, and then returns to the first of them.
 *
 * A batch keeps the `_index` and `_number` of each row, on which keep_ms and feeds depend. But
 * if a feed reports the table's deletions, its readers keep copies, so the row counts as written.
 *
 * The system root (core/system_root.c) maps "TABLE.COLUMN" to the fields of a struct pass, as
 * consecutive msgpack values. A filled column that is not listed has a value in every row, and only
 * such a column may become required.
 */
#include "replicated/fsm/sql/fills.h"

#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/state/readers.h"
#include "replicated/vm/values.h"

#include <assert.h>

/* Changing one of these changes the outcome of entries. */
#define BATCH_ROWS  500
#define BATCH_BYTES (1u << 20)

#define PAGE_ROWS 256

/* ---- the filled columns ---- */

/* Moves *fill, which begins as zeros, to the next filled column. */
static bool next_fill(const struct buffer *tables, struct fill *fill)
{
    const struct sql_table *first = rows_table_at(tables, 0), *table;
    uint32_t column = fill->table ? fill->column + 1 : 0;
    for (size_t i = fill->table ? (size_t)(fill->table - first) : 0;
         (table = rows_table_at(tables, i)) != NULL; i++, column = 0) {
        for (; table->has_fills && column < table->column_count; column++) {
            *fill = (struct fill){table, column};
            if (table->columns[column].is_filled) return true;
        }
    }
    return false;
}

/* The table of the result is null if there is no such fill. */
static struct fill find_fill(const struct fsm *fsm, struct slice wanted)
{
    char name[NAME_LENGTH];
    for (struct fill fill = {0}; next_fill(&fsm->app->tables, &fill);) {
        if (slice_is(wanted, fill_name(fill, name))) return fill;
    }
    return (struct fill){0};
}

/* ---- the stored passes ---- */

static struct pass decode(struct slice bytes)
{
    struct mp_reader in = mp_reader_of(bytes);
    struct pass pass = {0};
    const bool is_whole = mp_read_u64(&in, &pass.stage) && mp_read_u64(&in, &pass.touched) &&
                          mp_read_u64(&in, &pass.checked) && mp_read_u64(&in, &pass.failures) &&
                          mp_read_u64(&in, &pass.failed_ms) && mp_read_u64(&in, &pass.rows_hash) &&
                          mp_read_string(&in, &pass.low) && mp_read_string(&in, &pass.high) &&
                          mp_read_string(&in, &pass.gap) && mp_read_string(&in, &pass.error);
    assert(is_whole);
    if (mp_at_end(&in)) return pass;
    const bool has_rest =
        mp_read_boolean(&in, &pass.is_check) && mp_read_boolean(&in, &pass.has_returned) &&
        mp_read_boolean(&in, &pass.may_have_gaps) && mp_read_string(&in, &pass.skipped);
    assert(has_rest);
    return pass;
}

struct pass fill_pass(const struct fsm *fsm, struct fill fill)
{
    const struct state_table *passes = system_root_table(fsm, PART_FILLS);
    char name[NAME_LENGTH];
    const struct state_value value =
        passes ? state_get(passes, state_key_text(fill_name(fill, name))) : state_nil();
    if (value.type == STATE_NIL) return (struct pass){.stage = ENDED};
    return decode(value.string);
}

/* Returns true if every row has a value. Such a pass is not stored. */
static bool is_complete(struct pass pass)
{
    return pass.stage == ENDED && pass.gap.size == 0 && !pass.may_have_gaps;
}

static void put(struct state *state, struct state_table *passes, struct fill fill, struct pass pass)
{
    struct buffer bytes = {0};
    char name[NAME_LENGTH];
    if (pass.stage == ENDED)
        pass = (struct pass){.stage = ENDED, .gap = pass.gap, .may_have_gaps = pass.may_have_gaps};

    mp_write_u64(&bytes, pass.stage);
    mp_write_u64(&bytes, pass.touched);
    mp_write_u64(&bytes, pass.checked);
    mp_write_u64(&bytes, pass.failures);
    mp_write_u64(&bytes, pass.failed_ms);
    mp_write_u64(&bytes, pass.rows_hash);
    mp_write_string(&bytes, pass.low);
    mp_write_string(&bytes, pass.high);
    mp_write_string(&bytes, pass.gap);
    mp_write_string(&bytes, pass.error);

    if (pass.is_check || pass.has_returned || pass.may_have_gaps || pass.skipped.size > 0) {
        mp_write_boolean(&bytes, pass.is_check);
        mp_write_boolean(&bytes, pass.has_returned);
        mp_write_boolean(&bytes, pass.may_have_gaps);
        mp_write_string(&bytes, pass.skipped);
    }

    state_put(state, passes, state_key_text(fill_name(fill, name)),
              is_complete(pass) ? state_nil() : state_string(buffer_slice(&bytes)));
    buffer_deinit(&bytes);
}

void fill_save_pass(struct fsm *fsm, struct fill fill, struct pass pass)
{
    assert(fsm->mode != FSM_QUERY); /* Only log entries change a pass. */
    if (!system_root_table(fsm, PART_FILLS)) {
        system_root_extend(fsm, PART_FILLS);
        system_root_put(fsm, PART_FILLS, state_of_table(state_build(true)));
    }
    struct state_table *passes = system_root_table(fsm, PART_FILLS);
    put(fsm->state, passes, fill, pass);
    if (state_count(passes) == 0) system_root_remove(fsm, PART_FILLS);
}

/* Makes a key or a bound from its stored form, and returns it. */
static struct slice with_name(struct buffer *key, struct fill fill, struct slice stored)
{
    key_begin(key, fill.table);
    buffer_append_slice(key, stored);
    return buffer_slice(key);
}

static void describe_key(struct buffer *text, struct fill fill, struct slice stored)
{
    struct buffer key = {0};
    rows_describe_key(text, fill.table, with_name(&key, fill, stored));
    buffer_deinit(&key);
}

/* ---- batches ---- */

struct batch {
    struct fsm_call call; /* the first field, so that the protected function finds the rest */
    struct fill fill;
    uint64_t count, count_max; /* of the rows that it has passed */
    bool may_skip, needs_consent, is_in_row, has_ended;
    /* While it is in a row, `low` is the key of that row. */
    struct buffer low, high, gap, skipped, row;
};

/* Writes the row again if the function at `function` gives it a first or another value. */
static void fill_row(lua_State *L, struct batch *batch, int function)
{
    struct fsm *fsm = fsm_of(L);
    const struct sql_table *table = batch->fill.table;
    const struct slice row = buffer_slice(&batch->row);

    struct mp_reader reader = mp_reader_of(row);
    struct mp_item stored;
    for (uint32_t i = 0; i < 2 + batch->fill.column; i++)
        mp_skip(&reader, NULL);
    const struct slice before = slice_of(row.data, (size_t)(reader.at - row.data));
    mp_read(&reader, &stored);

    if (stored.type != MP_NIL && !column_of(batch->fill)->is_computed) return;
    if (batch->needs_consent)
        luaL_error(L, "a command may have cleared this value while the column had no fill: a "
                      "retry fills all rows without a value, and a dismissal leaves them all");

    const struct mp_item value = fill_compute(L, batch->fill, row, function);
    if (value.type == MP_NIL && batch->gap.size == 0)
        key_set(&batch->gap, buffer_slice(&batch->low));
    if (fill_is_same(L, column_of(batch->fill), value, stored)) return;

    if (table->has_deletions) {
        struct mp_item values[ROWS_COLUMNS_MAX];
        row_values(table, row, values);
        values[batch->fill.column] = value;
        deletions_note_row(L, table, row, values);
    }

    struct buffer *out = rows_begin_change(fsm, fsm->entry.index);
    const size_t start = out->size;
    change_begin_row(out, ROWS_PUT, table->name, table->column_count);
    struct mp_reader kept = mp_reader_of(before);
    if (table->has_deletions && mp_skip(&kept, NULL) && mp_skip(&kept, NULL)) {
        rows_write_position(fsm, out);
        fsm->rows->puts++;
    }
    buffer_append_slice(out, mp_rest(&kept));
    rows_write_value(L, out, start, column_of(batch->fill), value);
    buffer_append_slice(out, mp_rest(&reader));
    if (out->size - start > ROW_BYTES_MAX) {
        out->size = start;
        luaL_error(L, TOO_LARGE, lua_tostring(L, 1));
    }

    if (table->has_rules) rows_check_put(L, table, start, row);
}

enum { TABLE_NAME = 1, FUNCTION, MODEL }; /* the Lua stack of a batch */

static int fill_row_protected(lua_State *L)
{
    fill_row(L, lua_touserdata(L, MODEL + 1), FUNCTION);
    return 0;
}

static void fill_or_skip_row(lua_State *L, struct batch *batch)
{
    lua_pushcfunction(L, fill_row_protected);
    for (int i = TABLE_NAME; i <= MODEL; i++)
        lua_pushvalue(L, i);
    lua_pushlightuserdata(L, batch);
    const int status = lua_pcall(L, MODEL + 1, 0, 0);
    violation_forgive(L, status);
    budget_rethrow(L, status);
    if (status != LUA_OK && batch->skipped.size == 0)
        key_set(&batch->skipped, buffer_slice(&batch->low));
}

static struct slice scan(lua_State *L, struct batch *batch, struct row_page *page, bool reverse)
{
    const struct key_range range = {buffer_slice(&batch->low), buffer_slice(&batch->high)};
    budget_of(L)->steps_left = INT32_MAX;
    return rows_scan(L, batch->fill.table, NULL, range, page, reverse);
}

static size_t bytes_used(const struct fsm *fsm)
{
    return fsm->rows->record.bytes.size + fsm->rows->overlay.changes.size;
}

/* Each row has the steps of a command, so the size of a batch does not depend on steps. */
static int run_batch(lua_State *L)
{
    struct batch *batch = lua_touserdata(L, 1);
    struct fsm *fsm = fsm_of(L);
    const struct sql_table *table = batch->fill.table;
    const struct pass pass = fill_pass(fsm, batch->fill);
    struct row_page page = {.size = PAGE_ROWS};
    batch->needs_consent = needs_consent(batch->fill, pass);

    lua_settop(L, 0);
    value_push_text(L, table->name);
    fill_push_function(L, batch->fill);
    fill_push_model(L, batch->fill);

    with_name(&batch->low, batch->fill, pass.low);
    with_name(&batch->high, batch->fill, pass.high);
    if (pass.high.size == 0) { /* Otherwise the pass might never catch up with new rows. */
        buffer_append_byte(&batch->high, KEY_ABOVE);
        const struct slice last = scan(L, batch, &(struct row_page){.size = 2}, true);
        if (last.size > 0) key_of_row(&batch->high, table, last);
        if (last.size > 0) buffer_append_byte(&batch->high, KEY_ABOVE);
    }

    for (size_t bytes = 0; batch->count < batch->count_max && bytes < BATCH_BYTES; batch->count++) {
        const struct slice row = scan(L, batch, &page, false);
        batch->has_ended = row.size == 0;
        if (batch->has_ended) break;

        const size_t used = bytes_used(fsm); /* A value or a parent may be large. */
        key_set(&batch->row, row);
        key_of_row(&batch->low, table, row);

        fsm->budget.steps_left = (int64_t)fsm->budget.steps_max;
        batch->is_in_row = true;
        if (batch->may_skip)
            fill_or_skip_row(L, batch);
        else
            fill_row(L, batch, FUNCTION);
        budget_rethrow(L, LUA_OK);
        batch->is_in_row = false;

        lua_settop(L, MODEL);
        buffer_append_byte(&batch->low, KEY_ABOVE);
        bytes += batch->row.size + bytes_used(fsm) - used;
    }
    return 0;
}

/* Runs a batch in a transaction of its own. */
static enum error_code try_batch(struct fsm *fsm, struct batch *batch, uint64_t count_max)
{
    batch->count = 0;
    batch->count_max = count_max;
    batch->is_in_row = batch->has_ended = false;
    buffer_clear(&batch->gap);
    buffer_clear(&batch->skipped);
    random_init(&fsm->random, fsm->entry.seed);
    state_begin(fsm->state);
    const enum error_code code = fsm_run(fsm, run_batch, &batch->call, FSM_IDLE);
    fsm_end_transaction(fsm, code == ERROR_OK);
    return code;
}

/* `failed_key` and `error` are empty unless the row after the batch has failed. */
static void save_batch(struct fsm *fsm, const struct batch *batch, struct slice failed_key,
                       struct slice error)
{
    struct pass pass = fill_pass(fsm, batch->fill);
    const bool has_failed = failed_key.size > 0;
    pass.stage = has_failed ? FAILED : batch->has_ended ? ENDED : RUNNING;
    pass.touched = fsm_index(fsm);
    pass.checked += batch->count;
    pass.failures = has_failed + (slice_equal(failed_key, pass.low) ? pass.failures : 0);
    pass.failed_ms = has_failed ? system_root_stored_ms(fsm, fsm->entry.time_ms) : 0;
    pass.rows_hash = rows_hash(fsm);

    pass.low = has_failed ? failed_key : without_name(&batch->low, batch->fill);
    pass.high = without_name(&batch->high, batch->fill);
    if (pass.gap.size == 0) pass.gap = without_name(&batch->gap, batch->fill);
    if (pass.stage == ENDED && pass.gap.size == 0) pass.may_have_gaps = false;
    pass.error = error;

    /* One bad row must not keep a correction from the others, so the pass returns to the skipped
     * rows only at its end. */
    const struct slice skipped = without_name(&batch->skipped, batch->fill);
    if (skipped.size > 0 && (pass.skipped.size == 0 || slice_compare(skipped, pass.skipped) < 0))
        pass.skipped = skipped;
    if (pass.stage == ENDED && pass.skipped.size > 0 && !pass.has_returned) {
        pass.stage = RUNNING;
        pass.low = pass.skipped;
        pass.has_returned = true;
    }

    state_begin(fsm->state);
    if (pass.stage == ENDED) /* Live queries may be waiting for an index. */
        state_readers_touch(fsm->state, state_system_root(fsm->state),
                            state_key_integer(PART_BUILDS));
    fill_save_pass(fsm, batch->fill, pass);
    state_commit(fsm->state);
}

/* Some errors cannot be caught. So a batch that has failed is run again, up to that row. */
static enum error_code take_step(struct fsm *fsm, struct fill fill,
                                 const struct machine_entry *entry, bool may_skip)
{
    const struct machine_entry last = fsm->entry; /* Queries must see what snapshots keep. */
    struct batch batch = {.call = {.fsm = fsm}, .fill = fill, .may_skip = may_skip};
    struct buffer failed_key = {0}, message = {0};
    struct slice error = {0};
    assert(!rows_are_pending(fsm));

    fsm->entry = *entry;
    budget_begin_work(&fsm->budget);
    enum error_code code = try_batch(fsm, &batch, BATCH_ROWS);
    while (code == ERROR_COMMAND_FAILED && batch.is_in_row) {
        char text[FSM_MESSAGE_MAX];
        key_set(&failed_key, buffer_slice(&batch.low));
        buffer_clear(&message);
        fsm_write_portable(&message, slice_text(fsm_failure_text(fsm, text)));
        mp_read_string(&(struct mp_reader){message.data, message.data + message.size}, &error);
        code = try_batch(fsm, &batch, batch.count);
    }

    if (code == ERROR_OK) save_batch(fsm, &batch, without_name(&failed_key, fill), error);
    record_end_call(&fsm->rows->record, code == ERROR_TIMEOUT);
    fsm->entry = last;

    buffer_deinit(&failed_key);
    buffer_deinit(&message);
    buffer_deinit(&batch.low);
    buffer_deinit(&batch.high);
    buffer_deinit(&batch.gap);
    buffer_deinit(&batch.skipped);
    buffer_deinit(&batch.row);
    return code;
}

/* ---- deploys ---- */

/* Returns the same column in another schema. The table of the result is null if it has none. */
static struct fill match(const struct buffer *own, struct fill fill, const struct buffer *other)
{
    const struct sql_table *table = rows_match_table(own, fill.table, other);
    const uint32_t column = table ? rows_match_column(fill.table, fill.column, table) : 0;
    return (struct fill){table && column < table->column_count ? table : NULL, column};
}

/* Removing the `fill` together with its input would lose the same values, so it does not help. A
 * rollback keeps the input as a dormant column, and its app has worked without those values. */
static enum error_code admit(const struct fsm *fsm, struct fill old, struct error *error)
{
    const struct fill next = match(fsm->old_tables, old, &fsm->app->tables);
    const struct pass pass = fill_pass(fsm, old);
    char name[NAME_LENGTH];
    if (!next.table || !is_declared(next.table, next.column)) return ERROR_OK;

    const bool is_computed = column_of(old)->is_computed;
    const bool becomes_required = column_of(old)->optional && !column_of(next)->optional;
    const bool must_be_current = is_computed && (becomes_required || !column_of(next)->is_computed);
    if (must_be_current && pass.stage != ENDED)
        return error_set(error, ERROR_SCRIPT,
                         "the computed column %s cannot become ordinary or required until all its "
                         "rows are current: `moonclave health` shows the progress",
                         fill_name(old, name));

    /* Dismissed rows are not current, and their inputs may be the only copy of the data. */
    if (must_be_current && pass.may_have_gaps)
        return error_set(error, ERROR_SCRIPT,
                         "the computed column %s cannot become ordinary or required, because "
                         "failing rows were dismissed. Deploy any change that keeps it computed, "
                         "which lists them again, and correct the rows or the function",
                         fill_name(old, name));

    if (pass.stage != ENDED && becomes_required)
        return error_set(error, ERROR_SCRIPT,
                         "the column %s cannot become required before its fill has finished: "
                         "`moonclave health` shows the progress",
                         fill_name(old, name));

    const bool needs_inputs = pass.stage != ENDED && !is_computed && !fsm->entry.is_rollback;
    for (uint32_t i = 0; needs_inputs && i < old.table->column_count; i++) {
        if (fill_has_input(old, i) &&
            !is_declared(next.table, rows_match_column(old.table, i, next.table)))
            return error_set(error, ERROR_SCRIPT,
                             "the fill of %s has not finished, and needs the column %.*s: keep "
                             "that column until `moonclave health` no longer lists the fill",
                             fill_name(old, name), SLICE_PRINTF(old.table->columns[i].name));
    }

    if (pass.gap.size == 0 || !becomes_required) return ERROR_OK;
    struct buffer key = {0};
    describe_key(&key, old, pass.gap);
    error_set(
        error, ERROR_SCRIPT,
        is_computed
            ? "the column %s cannot become required, because rows have had no value, first %.*s. "
              "First deploy a function that always returns one"
            : "the column %s cannot become required, because its fill has left rows without a "
              "value, first %.*s. To fill them, deploy once without the fill, and then with one "
              "that always returns a value",
        fill_name(old, name), SLICE_PRINTF(key));
    buffer_deinit(&key);
    return ERROR_SCRIPT;
}

static struct pass inherit(const struct fsm *fsm, struct fill fill)
{
    const struct fill old = match(&fsm->app->tables, fill, fsm->old_tables);
    const bool is_new_table = !rows_match_table(&fsm->app->tables, fill.table, fsm->old_tables);
    if (is_new_table) return (struct pass){.stage = ENDED};
    if (!old.table) return (struct pass){.stage = RUNNING};

    struct pass pass = fill_pass(fsm, old);
    if (column_of(fill)->is_computed)
        return (struct pass){.stage = RUNNING,
                             .is_check = !old.table->is_dormant && !is_first(pass)};
    if (!column_of(old)->optional) return (struct pass){.stage = ENDED};

    const bool was_declared = is_declared(old.table, old.column);
    const bool was_kept = was_declared && old.table->is_dormant && !is_complete(pass);
    if (!column_of(old)->is_filled && !was_kept) {
        const bool was_visible = was_declared && !old.table->is_dormant;
        const bool may_have_gaps = pass.may_have_gaps || (fsm->entry.is_rollback && was_visible);
        return (struct pass){
            .stage = RUNNING, .is_check = may_have_gaps, .may_have_gaps = may_have_gaps};
    }

    if (pass.stage != ENDED) pass.stage = RUNNING; /* The function may have been corrected. */
    return pass;
}

/* The fills of a dormant table continue where they were when it returns. A dormant column needs a
 * new pass for the newer rows, which must know whether commands may have cleared values. They do
 * that also by deleting a parent, if the column has a dormant reference. */
static void keep_dormant_passes(const struct fsm *fsm, struct state_table *passes)
{
    FOR_EACH_TABLE (table, fsm->old_tables) {
        for (struct fill old = {table, 0}; old.column < table->column_count; old.column++) {
            const bool has_fill = column_of(old)->is_filled && !column_of(old)->is_computed;
            if (!has_fill && !table->is_dormant && is_declared(table, old.column)) continue;
            const struct fill next = match(fsm->old_tables, old, &fsm->app->tables);
            if (!next.table) continue;
            struct pass pass = fill_pass(fsm, old);
            if (pass.stage != ENDED) pass.stage = PAUSED;
            const bool may_have_gaps = pass.may_have_gaps || column_of(next)->sets_null;
            if (!is_declared(next.table, next.column))
                put(NULL, passes, next,
                    (struct pass){.stage = ENDED, .may_have_gaps = may_have_gaps});
            else if (next.table->is_dormant)
                put(NULL, passes, next, pass);
        }
    }
}

enum error_code fills_follow_schema(struct fsm *fsm, struct error *error)
{
    assert(fsm->old_tables != NULL);
    /* The app stays the same, so its computed columns need no check. */
    if (fsm->entry.drops_dormant) return ERROR_OK;

    for (struct fill old = {0}; next_fill(fsm->old_tables, &old);) {
        if (admit(fsm, old, error) != ERROR_OK) return ERROR_SCRIPT;
    }

    struct state_table *passes = state_build(true);
    for (struct fill fill = {0}; next_fill(&fsm->app->tables, &fill);)
        put(NULL, passes, fill, inherit(fsm, fill));
    keep_dormant_passes(fsm, passes);

    if (state_count(passes) > 0) {
        system_root_extend(fsm, PART_FILLS);
        system_root_put(fsm, PART_FILLS, state_of_table(passes));
        return ERROR_OK;
    }

    state_discard(passes);
    if (system_root_table(fsm, PART_FILLS)) system_root_remove(fsm, PART_FILLS);
    return ERROR_OK;
}

/* ---- for the host ---- */

static bool may_be_repaired(const struct fsm *fsm, struct pass pass)
{
    return pass.stage == FAILED && pass.rows_hash != rows_hash(fsm);
}

/* The step goes to the indexes, which need only one after a deploy, or else to the fill that has
 * waited longest. An interrupted step is repeated, so it cannot do both. */
enum error_code fills_step(void *context, const struct machine_entry *entry,
                           const struct machine_verdict *verdict)
{
    struct fsm *fsm = context;
    if (verdict) {
        builds_take_verdict(fsm, verdict);
        return ERROR_OK;
    }

    struct fill chosen = {0};
    uint64_t oldest = UINT64_MAX;
    for (struct fill fill = {0}; !entry->no_growth && next_fill(&fsm->app->tables, &fill);) {
        const struct pass pass = fill_pass(fsm, fill);
        if ((pass.stage != RUNNING && !may_be_repaired(fsm, pass)) || pass.touched >= oldest)
            continue;
        oldest = pass.touched;
        chosen = fill;
    }

    if (!chosen.table || builds_count(fsm).building > 0) return builds_step(context, entry);
    return take_step(fsm, chosen, entry,
                     column_of(chosen)->is_computed && !fill_pass(fsm, chosen).has_returned);
}

enum error_code fsm_try_fill(struct fsm *fsm, const struct machine_entry *entry, struct slice name)
{
    const struct fill fill = find_fill(fsm, name);
    return fill.table && fill_pass(fsm, fill).stage != ENDED ? take_step(fsm, fill, entry, false)
                                                             : ERROR_OK;
}

struct single_call {
    struct fsm_call call; /* the first field, so that the protected function finds the rest */
    struct fill fill;
    struct slice row;
    struct buffer *out;
};

static int run_single_call(lua_State *L)
{
    const struct single_call *single = lua_touserdata(L, 1);
    const struct fill fill = single->fill;
    lua_settop(L, 0);
    value_push_text(L, fill.table->name);
    const struct mp_item value = fill_compute(L, fill, single->row, fill_prepare_call(L, fill));
    rows_write_value(L, single->out, 0, column_of(fill), value);
    return 0;
}

enum error_code fsm_call_fill(struct fsm *fsm, struct slice name, struct slice row,
                              struct buffer *out)
{
    struct single_call single = {{.fsm = fsm}, find_fill(fsm, name), row, out};
    char text[FSM_MESSAGE_MAX];
    if (!single.fill.table || single.fill.table->is_dormant) return ERROR_BAD_REQUEST;
    budget_begin_work(&fsm->budget);
    state_begin(fsm->state);
    const enum error_code code = fsm_run(fsm, run_single_call, &single.call, FSM_IDLE);
    fsm_end_transaction(fsm, false);
    if (code == ERROR_COMMAND_FAILED) {
        buffer_clear(out);
        fsm_write_portable(out, slice_text(fsm_failure_text(fsm, text)));
    }
    return code;
}

struct machine_fills fills_count(const struct fsm *fsm)
{
    const struct state_table *passes = system_root_table(fsm, PART_FILLS);
    struct machine_fills sum = {0};
    for (uint64_t i = 0; passes && i < state_count(passes); i++) {
        const struct pass pass = decode(state_get(passes, state_key_at(passes, i)).string);
        if (pass.stage == PAUSED) continue;
        sum.running += pass.stage == RUNNING;
        sum.failed += pass.stage == FAILED;
        sum.checked_rows += pass.checked;
        sum.may_be_repaired |= may_be_repaired(fsm, pass);
    }
    return sum;
}

void fsm_write_fills(const struct fsm *fsm, struct buffer *out)
{
    struct mp_map all = mp_map_begin(out);
    char name[NAME_LENGTH];
    for (struct fill fill = {0}; next_fill(&fsm->app->tables, &fill);) {
        const struct pass pass = fill_pass(fsm, fill);
        if (pass.stage == ENDED) continue;

        mp_write_text(mp_put_pair(&all), fill_name(fill, name));
        struct mp_map map = mp_map_begin(out);
        mp_put_u64(&map, "checked_rows", pass.checked);
        if (column_of(fill)->is_computed)
            mp_put_text(&map, "computed", pass.is_check ? "again" : "first");
        if (needs_consent(fill, pass)) mp_write_boolean(mp_put(&map, "needs_consent"), true);

        if (pass.stage != FAILED) continue;
        struct buffer row = {0};
        describe_key(&row, fill, pass.low);
        mp_write_string(mp_put(&map, "error"), pass.error);
        mp_write_string(mp_put(&map, "row"), buffer_slice(&row));
        buffer_deinit(&row);
    }
}

/* ---- the table `fills` of failures.lua ---- */

/* () -> the id of its one failure, which is the number of the row, by the name of each fill; the id
 * is false if the fill has not failed */
static int list_failures(lua_State *L)
{
    char name[NAME_LENGTH];
    lua_newtable(L);
    for (struct fill fill = {0}; next_fill(&fsm_of(L)->app->tables, &fill);) {
        const struct pass pass = fill_pass(fsm_of(L), fill);
        budget_charge(L, FSM_ITEM_STEPS);
        value_push_text(L, slice_text(fill_name(fill, name)));
        if (pass.stage == FAILED)
            lua_pushinteger(L, (lua_Integer)pass.checked + 1);
        else
            lua_pushboolean(L, false);
        lua_rawset(L, -3);
    }
    return 1;
}

static struct pass check_failed(lua_State *L, struct fill *fill)
{
    *fill = find_fill(fsm_of(L), sandbox_check_text(L, 1));
    luaL_argcheck(L, fill->table && fill_pass(fsm_of(L), *fill).stage == FAILED, 1,
                  "the name of a failed fill expected");
    return fill_pass(fsm_of(L), *fill);
}

/* (name) -> count, time, message, the row's key */
static int describe_failure(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    struct fill fill;
    struct key_parts key;
    const struct pass pass = check_failed(L, &fill);

    lua_pushinteger(L, (lua_Integer)pass.failures);
    lua_pushinteger(L, (lua_Integer)system_root_replicated_ms(fsm, pass.failed_ms));
    value_push_text(L, pass.error);

    key_decode(with_name(&fsm->sql->temporary[0], fill, pass.low), &key);
    lua_newtable(L);
    for (unsigned i = 0; i < key.count; i++) {
        value_push_text(L, fill.table->columns[fill.table->key[i]].name);
        if (key.values[i].type == MP_INTEGER)
            lua_pushinteger(L, key.values[i].integer);
        else
            value_push_text(L, key.values[i].string);
        lua_rawset(L, -3);
    }
    return 4;
}

/* (name, whether to leave the row without a value) */
static int resume(lua_State *L)
{
    struct buffer *low = &fsm_of(L)->sql->temporary[0];
    struct fill fill;
    struct pass pass = check_failed(L, &fill);

    pass.stage = RUNNING;
    if (needs_consent(fill, pass)) {
        const struct pass dismissed = {.stage = ENDED, .gap = pass.low, .may_have_gaps = true};
        pass = lua_toboolean(L, 2) ? dismissed : (struct pass){.stage = RUNNING};
    } else if (lua_toboolean(L, 2)) {
        if (pass.gap.size == 0) pass.gap = pass.low;
        pass.may_have_gaps |= column_of(fill)->is_computed;
        key_set(low, pass.low);
        buffer_append_byte(low, KEY_ABOVE);
        pass.low = buffer_slice(low);
        pass.checked++;
        pass.failures = 0;
    }

    fill_save_pass(fsm_of(L), fill, pass);
    return 0;
}

const luaL_Reg fills_listing_functions[] = {
    {"describe", describe_failure}, {"list", list_failures}, {NULL, NULL}};
const luaL_Reg fills_changing_functions[] = {
    {"list", list_failures}, {"resume", resume}, {NULL, NULL}};
