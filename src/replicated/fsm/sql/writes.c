/*
 * ctx.sql.put and ctx.sql.delete, and the checks of arguments that all of ctx.sql shares. A write
 * only checks the row, and adds it to a list of changes (replicated/rows/changes.h), which the host
 * writes later.
 */
#include "replicated/fsm/sql/rows.h"

#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/locks.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/vm/sandbox/warnings.h"
#include "replicated/vm/values.h"

#include <assert.h>
#include <math.h>

struct sql_table *rows_begin_call(lua_State *L, bool writes, int count, struct mp_reader *reader)
{
    struct fsm *fsm = fsm_of(L);
    if (writes && fsm->mode == FSM_QUERY) sandbox_raise(L, "a query cannot write rows");
    luaL_argexpected(L, lua_type(L, 1) == LUA_TSTRING, 1, "the name of a table");
    struct sql_table *table = rows_find_table(&fsm->app->tables, value_text(L, 1));
    if (table && !table->is_dormant && table->deletions_of.size == 0)
        rows_encode_arguments(L, table, table->key[0], count, reader);
    else
        rows_raise_unknown_table(L);
    return table;
}

void rows_encode_arguments(lua_State *L, const struct sql_table *table, uint32_t example, int count,
                           struct mp_reader *reader)
{
    struct fsm *fsm = fsm_of(L);
    locks_check_rows(L, table->name);
    budget_charge(L, FSM_ITEM_STEPS * (1 + table->column_count));
    buffer_clear(&fsm->scratch);
    for (int at = 2; at < 2 + count; at++) {
        if (!lua_istable(L, at) && !sandbox_is_handle(L, at)) {
            luaL_argexpected(L, at == 2 && !lua_isnone(L, at), at, "table");
            const char *column = value_push_text(L, table->columns[example].name);
            luaL_typeerror(L, at, lua_pushfstring(L, "a table such as { %s = ... }", column));
        }
        fsm_encode_charged(L, at, &fsm->scratch);
    }
    *reader = mp_reader_of(buffer_slice(&fsm->scratch));
    if (fsm->scratch.size > ROW_BYTES_MAX) luaL_error(L, TOO_LARGE, lua_tostring(L, 1));
}

uint32_t rows_open_fields(lua_State *L, struct mp_reader *reader)
{
    struct mp_item head;
    mp_read(reader, &head);
    if (head.type != MP_MAP && head.count > 0)
        luaL_error(L, "%s: a table of names and values expected, got a list", lua_tostring(L, 1));
    return head.count;
}

/* Fields come in sorted order, so every node meets the same mistake first. */
struct slice rows_read_field(lua_State *L, struct mp_reader *reader, struct mp_item *value,
                             struct slice *bytes)
{
    struct slice name;
    if (!mp_read_string(reader, &name))
        luaL_error(L, "%s: a table of names and values expected, got an integer key",
                   lua_tostring(L, 1));
    mp_skip(reader, bytes);
    mp_read(&(struct mp_reader){bytes->data, bytes->data + bytes->size}, value);
    return name;
}

uint32_t rows_declared_column(lua_State *L, const struct sql_table *table, struct slice name)
{
    const uint32_t position = rows_find_column(table, name);
    if (position < table->dormant_count || position == table->column_count)
        luaL_error(L, "%s has no column '%s'", lua_tostring(L, 1),
                   value_push_text(L, utf8_for_message(name, ROWS_NAME_MAX)));
    return position;
}

/* null is the same as nil. */
void rows_read_columns(lua_State *L, const struct sql_table *table, struct mp_reader *reader,
                       struct mp_item *values, bool keeps)
{
    for (uint32_t i = 0; !keeps && i < table->column_count; i++)
        values[i].type = MP_NIL;
    for (uint32_t left = rows_open_fields(L, reader); left > 0; left--) {
        struct mp_item value;
        struct slice bytes, name = rows_read_field(L, reader, &value, &bytes);
        values[rows_declared_column(L, table, name)] = value;
    }
}

const bool *rows_find_set_columns(lua_State *L, const struct sql_table *table,
                                  struct mp_reader fields, bool *is_set)
{
    if (!table->has_fills) return NULL;
    memset(is_set, 0, table->column_count * sizeof *is_set);
    for (uint32_t left = rows_open_fields(L, &fields); left > 0; left--) {
        struct mp_item value;
        struct slice bytes;
        is_set[rows_find_column(table, rows_read_field(L, &fields, &value, &bytes))] = true;
    }
    return is_set;
}

static const char *push_description(lua_State *L, struct mp_item value)
{
    switch (value.type) {
    case MP_BOOLEAN: return value.boolean ? "true" : "false";
    case MP_INTEGER: return lua_pushfstring(L, "%I", (lua_Integer)value.integer);
    case MP_FLOAT: return isnan(value.number) ? "NaN" : lua_pushfstring(L, "%f", value.number);
    case MP_STRING: return rows_is_binary_string(value) ? "a binary string" : "a string";
    default: return value.type == MP_NIL ? "missing" : "a table";
    }
}

static void raise_missing_document(lua_State *L, const struct sql_column *column)
{
    luaL_error(L, "%s.%s must be a %s, but it is missing", lua_tostring(L, 1),
               value_push_text(L, column->name), value_push_text(L, column->json));
}

void rows_write_value(lua_State *L, struct buffer *out, size_t start,
                      const struct sql_column *column, struct mp_item value)
{
    assert(start <= out->size);
    if (value.type == MP_NIL && column->optional) {
        mp_write_nil(out);
    } else if (value.type == MP_NIL && column->initial.size > 0) {
        mp_write_raw(out, column->initial);
    } else if (!column->type->write(out, value)) {
        out->size = start;
        if (column->json.size > 0) raise_missing_document(L, column); /* It was converted. */
        const bool is_out_of_range =
            rows_is_unfit_number(value) && strcmp(column->type->name, "number") == 0;
        /* calls/mistakes.c recognizes this text. */
        luaL_error(L, "%s.%s must be %s, but it is %s%s", lua_tostring(L, 1),
                   value_push_text(L, column->name), column->type->wanted,
                   push_description(L, value), is_out_of_range ? ", which is out of range" : "");
    }
}

/* A column of the key cannot be optional, so rows_write_value reports it without this advice. */
static void check_required(lua_State *L, const struct sql_table *table,
                           const struct mp_item *values)
{
    for (uint32_t i = 0; i < table->column_count; i++) {
        const struct sql_column *column = &table->columns[i];
        if (values[i].type != MP_NIL || column->optional || column->initial.size > 0) continue;
        for (uint32_t k = 0; k < table->key_count; k++) {
            if (table->key[k] == i) return;
        }
        if (column->json.size > 0) raise_missing_document(L, column);
        luaL_error(L, "%s.%s must be %s, but it is missing: set it, or declare it as \"%s?\"",
                   lua_tostring(L, 1), value_push_text(L, column->name), column->type->wanted,
                   column->type->name);
    }
}

/* The app does not know the dormant columns, so a put keeps their values from the row `old`, as an
 * UPDATE in SQL would. */
static void keep_dormant(const struct sql_table *table, struct mp_item *values, struct slice old)
{
    struct mp_item old_values[ROWS_COLUMNS_MAX];
    row_values(table, old, old_values);
    memcpy(values, old_values, table->dormant_count * sizeof *values);
}

uint64_t rows_write_position(const struct fsm *fsm, struct buffer *out)
{
    const uint64_t number = fsm->rows->committed_puts + fsm->rows->puts + 1;
    mp_write_u64(out, fsm_index(fsm));
    mp_write_u64(out, number);
    return number;
}

void rows_write(lua_State *L, struct sql_table *table, enum rows_change kind,
                struct mp_item *values, struct slice old, const bool *is_set)
{
    struct fsm *fsm = fsm_of(L);
    if (table->has_fills) fills_complete(L, table, values, is_set, &old);
    if (table->dormant_count > 0 && old.size > 0) keep_dormant(table, values, old);
    for (uint32_t i = 0; is_set && i < table->dormant_count; i++) {
        if (is_set[i]) values[i].type = MP_NIL; /* Only "set_null" names a dormant column. */
    }
    check_required(L, table, values);
    if (table->has_deletions && old.size > 0) deletions_note_row(L, table, old, values);

    struct buffer *out = rows_begin_change(fsm, fsm->entry.index);
    const size_t start = out->size;
    assert(kind == ROWS_PUT || kind == ROWS_ADD);
    change_begin_row(out, kind, table->name, table->column_count);
    rows_write_position(fsm, out);
    for (uint32_t i = 0; i < table->column_count; i++)
        rows_write_value(L, out, start, &table->columns[i], values[i]);

    if (out->size - start > ROW_BYTES_MAX) { /* Updates can enlarge one column after another. */
        out->size = start;
        luaL_error(L, TOO_LARGE, lua_tostring(L, 1));
    }

    if (table->has_rules && !rows_check_put(L, table, start, old)) return;
    fsm->rows->puts++;
    table->needs_mark = true;
    budget_charge_bytes(L, out->size - start);
}

void rows_write_whole(lua_State *L, struct sql_table *table, enum rows_change kind,
                      struct mp_item *values, const bool *is_set)
{
    struct slice old = {0};
    if ((table->dormant_count > 0 || table->has_deletions) && kind == ROWS_PUT)
        old = rows_read_row_of(L, table, values);
    rows_write(L, table, kind, values, old, is_set);
}

static int write_row(lua_State *L, enum rows_change kind)
{
    struct mp_reader reader;
    struct mp_item values[ROWS_COLUMNS_MAX];
    struct sql_table *table = rows_begin_call(L, true, 1, &reader);
    const struct mp_reader fields = reader;
    bool is_set[ROWS_COLUMNS_MAX];
    rows_read_columns(L, table, &reader, values, false);
    rows_convert_documents(L, table, fields, values);
    rows_write_whole(L, table, kind, values, rows_find_set_columns(L, table, fields, is_set));
    return 0;
}

int rows_put(lua_State *L)
{
    if (warnings_are_wanted()) warnings_check_surplus(L, "ctx.sql.put", 2, false);
    return write_row(L, ROWS_PUT);
}

int rows_add(lua_State *L)
{
    return write_row(L, ROWS_ADD);
}

/* Reads the options of a delete, whose range is one of `column`. An infinity at the open end
 * becomes nil. A value that is nil by mistake must not delete more rows than intended, so both ends
 * are required. Returns true if the options name the column. */
static bool read_range(lua_State *L, struct mp_reader *reader, struct slice column,
                       struct mp_item bounds[2])
{
    bool is_named = false;
    unsigned ends = 0;
    for (uint32_t left = rows_open_fields(L, reader); left > 0; left--) {
        struct mp_item value;
        struct slice bytes, name = rows_read_field(L, reader, &value, &bytes);
        const bool is_to = slice_is(name, "to");
        if (slice_is(name, "column")) {
            rows_check_range_column(L, column, value);
            is_named = true;
        } else if (is_to || slice_is(name, "from")) {
            ends += value.type != MP_NIL;
            if (value.type != MP_FLOAT || value.number != (is_to ? HUGE_VAL : -HUGE_VAL))
                bounds[is_to] = value;
        } else {
            luaL_error(L, "ctx.sql.delete: the option `%s` is not valid",
                       value_push_text(L, utf8_for_message(name, ROWS_NAME_MAX)));
        }
    }

    if (ends < 2) luaL_error(L, "ctx.sql.delete needs both `from` and `to`");
    return is_named;
}

void rows_check_range_column(lua_State *L, struct slice column, struct mp_item named)
{
    if (named.type == MP_STRING && slice_equal(named.string, column)) return;
    luaL_error(L, "%s: the column after this prefix is '%s', but the option `column` names another",
               lua_tostring(L, 1), value_push_text(L, column));
}

bool rows_take_all(lua_State *L, int at)
{
    if (lua_type(L, at) != LUA_TSTRING || !slice_is(value_text(L, at), "all")) return false;
    lua_newtable(L);
    lua_replace(L, at);
    return true;
}

uint32_t rows_check_key(lua_State *L, const struct sql_table *table, const struct mp_item *values,
                        bool has_range)
{
    const char *name = lua_tostring(L, 1);
    uint32_t count = 0, given = 0;
    while (count < table->key_count && values[table->key[count]].type != MP_NIL)
        count++;
    for (uint32_t i = 0; i < table->column_count; i++)
        given += values[i].type != MP_NIL;

    if (count == table->key_count) {
        if (given > count) luaL_error(L, "%s: rows are found by their key", name);
        if (has_range) luaL_error(L, "%s: a whole key is one row", name);
    } else if (given > count) {
        luaL_error(L, "%s.%s is missing, and other columns are given", name,
                   value_push_text(L, table->columns[table->key[count]].name));
    } else if (!has_range) {
        luaL_error(L, "%s.%s is missing from the key", name,
                   value_push_text(L, table->columns[table->key[count]].name));
    }
    return count;
}

int rows_delete(lua_State *L)
{
    if (warnings_are_wanted()) warnings_check_surplus(L, "ctx.sql.delete", 3, true);
    struct fsm *fsm = fsm_of(L);
    const bool is_all = rows_take_all(L, 2), has_range = is_all || !lua_isnoneornil(L, 3);
    const bool has_bounds = !lua_isnoneornil(L, 3) && !rows_take_all(L, 3);
    struct mp_item values[ROWS_COLUMNS_MAX], bounds[2] = {{.type = MP_NIL}, {.type = MP_NIL}};
    struct mp_reader reader;
    const struct sql_table *table = rows_begin_call(L, true, 1 + has_bounds, &reader);
    rows_read_columns(L, table, &reader, values, false);
    uint32_t count = rows_check_key(L, table, values, has_range);
    const struct sql_column *next = &table->columns[table->key[has_range ? count : 0]];
    if (has_range && count == 0 && !is_all)
        luaL_error(L, "%s.%s is missing from the prefix", lua_tostring(L, 1),
                   value_push_text(L, next->name));
    const bool is_named = has_bounds && read_range(L, &reader, next->name, bounds);
    /* A longer prefix, whose last value is nil by mistake, would look the same. */
    if (has_range && !is_all && !is_named && count + 1 < table->key_count)
        luaL_error(L, "%s.%s needs a value in the prefix, or its name in the option `column`",
                   lua_tostring(L, 1), value_push_text(L, next->name));

    struct buffer *out = rows_begin_change(fsm, fsm->entry.index);
    size_t start = out->size;
    change_begin_delete(out, table->name, count);
    for (int i = 0; i < 2; i++) {
        if (bounds[i].type == MP_NIL)
            mp_write_nil(out);
        else
            rows_write_value(L, out, start, next, bounds[i]);
    }
    for (uint32_t i = 0; i < count; i++)
        rows_write_value(L, out, start, &table->columns[table->key[i]], values[table->key[i]]);
    budget_charge_bytes(L, out->size - start);
    if (table->has_deletions) start = deletions_note_delete(L, table, start);
    if (table->is_parent) rows_check_delete(L, table, start);
    return 0;
}
