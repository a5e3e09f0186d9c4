/*
 * Answers a SELECT of one row by its key from the applied rows, as ctx.sql.get does. That saves two
 * switches of threads, and the commit for which a SELECT must wait after a write.
 * lua/moonclave/node/key_selects.lua finds these SELECTs, and describes their plans.
 *
 * The result must be the one that node/tables/reading/reader.c would write. So this file raises no
 * error and converts no value, and leaves all such calls to SQLite. SQLite also runs each statement
 * until it has succeeded once, which shows that it is valid.
 */
#include "replicated/fsm/sql/rows.h"

#include "replicated/codecs/document.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/transaction.h"

#include <assert.h>
#include <setjmp.h>

/* SQLite is faster for a larger row, because it reads only the selected columns. This is below the
 * smallest value_bytes_max, which limits each value that SQLite reads. */
constexpr size_t KEY_SELECT_BYTES_MAX = 32768;
/* This is less than a Lua query may take on the event loop. */
constexpr uint64_t KEY_SELECT_STEPS_MAX = 100000;
/* A read that was too slow or too large is wasted, so this many further calls do not try one. */
constexpr unsigned KEY_SELECT_PAUSE_CALLS = 100;

struct key_select {
    const struct sql_table *table;
    bool is_selected[ROWS_COLUMNS_MAX];
    struct mp_item wanted[ROWS_COLUMNS_MAX]; /* nil: the column has no condition */
    uint64_t steps;
    jmp_buf too_slow;
};

/* Sets *value to a parameter. Returns false unless SQLite would compare it with the column as it
 * is. */
static bool bind_parameter(struct slice select, struct slice parameter,
                           const struct sql_column *column, struct mp_item *value)
{
    char name[ROWS_NAME_MAX];
    struct slice arguments = {}, bytes;
    (void)mp_map_get(select, "arguments", &arguments);
    if (!slice_to_text(parameter, name, sizeof name)) return false;
    const bool is_user = slice_is(parameter, "user"),
               is_argument = mp_map_get(arguments, name, &bytes);
    if (is_user ? is_argument || !mp_map_get(select, name, &bytes) : !is_argument) return false;

    struct mp_reader reader = mp_reader_of(bytes);
    if (bytes.size > KEY_SELECT_BYTES_MAX || !mp_read(&reader, value)) return false;
    if (value->type == MP_INTEGER) return strcmp(column->type->name, "integer") == 0;
    return value->type == MP_STRING && !rows_is_binary_string(*value) &&
           strcmp(column->type->name, "string") == 0;
}

static bool bind_plan(struct key_select *self, const struct fsm *fsm, struct slice plan,
                      struct slice select)
{
    struct mp_reader reader = mp_reader_of(plan);
    struct slice name;
    uint32_t count;
    if (!mp_read_array(&reader, &count) || !mp_read_string(&reader, &name)) return false;
    const struct sql_table *table = self->table = rows_find_table(&fsm->app->tables, name);
    assert(count == 1 + 2 * (table->column_count - table->dormant_count));

    for (uint32_t i = table->dormant_count; i < table->column_count; i++) {
        mp_read_boolean(&reader, &self->is_selected[i]);
        mp_read_string(&reader, &name);
        self->wanted[i].type = MP_NIL;
        if (name.size > 0 && !bind_parameter(select, name, &table->columns[i], &self->wanted[i]))
            return false;
    }
    return true;
}

static void expect(void *context, uint64_t steps)
{
    struct key_select *self = context;
    self->steps += steps;
    if (self->steps > KEY_SELECT_STEPS_MAX) longjmp(self->too_slow, 1);
}

static bool read_row(struct key_select *self, struct fsm *fsm, struct slice *row)
{
    const struct row_read read = {.tables = &fsm->app->tables,
                                  .table = self->table,
                                  .low = &fsm->sql->low,
                                  .high = &fsm->sql->high,
                                  .page = &(struct row_page){.size = 1},
                                  .expect = expect,
                                  .context = self};
    key_begin(read.low, read.table);
    for (uint32_t i = 0; i < read.table->key_count; i++)
        key_append(read.low, self->wanted[read.table->key[i]]);
    key_set(read.high, buffer_slice(read.low));
    buffer_append_byte(read.high, KEY_ABOVE);

    self->steps = 0;
    if (setjmp(self->too_slow)) return false;
    return overlay_find(&fsm->rows->overlay, &read, row) == OVERLAY_DONE &&
           row->size <= KEY_SELECT_BYTES_MAX;
}

static bool satisfies(struct mp_item value, const struct mp_item *wanted)
{
    if (wanted->type != value.type || value.type == MP_NIL) return wanted->type == MP_NIL;
    return value.type == MP_STRING ? slice_equal(value.string, wanted->string)
                                   : value.integer == wanted->integer;
}

/* The columns are sorted by name, as those of a map must be. */
static bool write_rows(const struct key_select *self, struct slice row, struct buffer *out)
{
    const struct sql_table *table = self->table;
    struct mp_item values[ROWS_COLUMNS_MAX];
    bool is_found = row.size > 0;
    if (is_found) row_values(table, row, values);
    for (uint32_t i = table->dormant_count; is_found && i < table->column_count; i++)
        is_found = satisfies(values[i], &self->wanted[i]);
    mp_write_array(out, is_found);
    if (!is_found) return true;

    struct mp_map map = mp_map_begin(out);
    for (uint32_t i = table->dormant_count; i < table->column_count; i++) {
        const struct sql_column *column = &table->columns[i];
        if (!self->is_selected[i] || values[i].type == MP_NIL) continue;
        mp_write_string(mp_put_pair(&map), column->name);
        if (column->json.size > 0 ? !document_from_text(values[i].string, out, nullptr)
                                  : !column->type->write(out, values[i]))
            return false;
    }
    return true;
}

bool fsm_select_by_key(void *context, const struct select_query *query, struct slice select,
                       struct select_outcome *outcome)
{
    struct fsm *fsm = context;
    struct fsm_function *function = fsm_find(&fsm->app->queries, query->name);
    if (function == nullptr || !function->has_succeeded) return false;
    if (function->paused_calls > 0) {
        function->paused_calls--;
        return false;
    }

    struct key_select self;
    struct slice row;
    if (!bind_plan(&self, fsm, function->plan, select)) return false;
    if (read_row(&self, fsm, &row) && write_rows(&self, row, &outcome->body) &&
        outcome->body.size <= fsm->settings.value_bytes_max) {
        outcome->tables = sql_bit(self.table->name);
        return true;
    }
    buffer_deinit(&outcome->body);
    function->paused_calls = KEY_SELECT_PAUSE_CALLS;
    return false;
}
