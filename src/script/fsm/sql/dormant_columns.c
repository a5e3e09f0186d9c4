/*
 * The dormant columns (rows/schema.h) of a row that the app writes. The app does not know them, so
 * a put keeps their values, as an UPDATE in SQL would. Below LEVEL_0_6, a value that was
 * filled from other columns is cleared when one of those changes.
 */
#include "script/fsm/sql/rows.h"

#include "base/level.h"

bool rows_is_dormant(const struct sql_table *table, uint32_t column)
{
    return table->is_dormant || column < table->dormant_count;
}

/* Returns the value as its column would store it, in `out`. Raises an error if it does not fit. */
static struct slice stored_value(lua_State *L, struct buffer *out, const struct sql_column *column,
                                 struct mp_item value)
{
    buffer_clear(out);
    rows_write_value(L, out, 0, column, value);
    return buffer_slice(out);
}

static bool has_new_input(lua_State *L, const struct sql_table *table, struct mp_reader inputs,
                          const struct mp_item *values, const struct mp_item *old_values)
{
    struct buffer *temporary = fsm_of(L)->sql->temporary;
    for (struct slice name; mp_read_string(&inputs, &name);) {
        const uint32_t at = rows_find_column(table, name);
        const struct sql_column *input = &table->columns[at];
        const struct slice value = stored_value(L, &temporary[0], input, values[at]);
        budget_charge(L, table->column_count);
        budget_charge_bytes(L, value.size);
        if (!slice_equal(value, stored_value(L, &temporary[1], input, old_values[at]))) return true;
    }
    return false;
}

void rows_keep_dormant(lua_State *L, const struct sql_table *table, struct mp_item *values,
                       struct slice old)
{
    struct mp_item old_values[ROWS_COLUMNS_MAX];
    row_values(table, old, old_values);
    memcpy(values, old_values, table->dormant_count * sizeof *values);
    if (fsm_of(L)->settings.level >= LEVEL_0_6) return;
    for (uint32_t i = 0; i < table->dormant_count; i++) {
        if (has_new_input(L, table, table->columns[i].cleared_by, values, old_values))
            values[i].type = MP_NIL;
    }
}

static bool is_cleared_by(const struct sql_column *column, struct slice input)
{
    struct mp_reader inputs = column->cleared_by;
    for (struct slice name; mp_read_string(&inputs, &name);) {
        if (slice_equal(name, input)) return true;
    }
    return false;
}

void rows_copy_without_dependents(struct buffer *out, const struct sql_table *table,
                                  struct slice start, uint32_t input)
{
    struct mp_reader reader = mp_reader_of(start);
    for (uint32_t i = 0; i < 2 + table->dormant_count;
         i++) { /* `_index` and `_number` are first. */
        struct slice value;
        mp_skip(&reader, &value);
        if (i >= 2 && is_cleared_by(&table->columns[i - 2], table->columns[input].name))
            mp_write_nil(out);
        else
            mp_write_raw(out, value);
    }
    buffer_append_slice(out, mp_rest(&reader));
}
