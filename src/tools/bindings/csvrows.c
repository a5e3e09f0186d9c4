/*
 * moonclave.csvrows: reads CSV and TSV for an import (cells/csv.h).
 *
 *   split(text, at, separator) -> cells, after
 *       Splits the row that begins at a position. `after` follows the CR or LF that ends the row.
 *   reader(schema, options, header, first_line) -> reader
 *       Takes a schema (replicated/rows/schema.h) with one table, the command's options, and a
 *       CsvHeader (lua/moonclave/cli/import/header.lua).
 *   reader:feed(text) -> rows, line, why
 *       Reads the next piece, or the end if `text` is nil. `rows` has the rows that have ended, as
 *       lua/moonclave/cli/import/formats.lua describes them. If there is an error after those rows,
 *       the other results have its line and its message.
 *   reader:problems() -> list    See cell_push_problems in cells/cells.h.
 *   reader:empty_rows() -> count
 *   reader:time_columns() -> names
 */
#include "tools/bindings/cells/csv.h"
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"

#define READER "moonclave.csvrows.reader"

enum { SCHEMA = 1, STYLE, OPTIONS, HEADER, USER_VALUES = HEADER }; /* what a reader borrows from */

struct reader {
    struct buffer tables, fields, texts;
    const struct cell_style *style;
    struct csv_reader *csv;
    uint64_t empty_rows;
};

static uint8_t check_separator(lua_State *L, int argument)
{
    const struct slice separator = check_slice(L, argument);
    luaL_argcheck(L, separator.size == 1, argument, "a separator is one byte");
    return separator.data[0];
}

static int split(lua_State *L)
{
    const struct slice text = check_slice(L, 1);
    const size_t first = (size_t)luaL_checkinteger(L, 2) - 1;
    luaL_argcheck(L, first <= text.size, 2, "out of range");
    const uint8_t separator = check_separator(L, 3);
    struct buffer *cells = new_buffer(L);
    const size_t size = csv_split_row(slice_from(text, first), separator, cells);

    lua_newtable(L);
    struct mp_reader reader = mp_reader_of(buffer_slice(cells));
    for (struct slice cell; mp_read_string(&reader, &cell); append_item(L))
        push_slice(L, cell);
    return 1 + push_u64(L, first + size + 1);
}

/* Returns the meaning of the element of `fields` on top of the stack. */
static int check_field(lua_State *L, const struct sql_table *table)
{
    if (!lua_toboolean(L, -1)) return CSV_FIELD_IGNORED;
    const struct slice name = check_slice(L, -1);
    if (name.size == 0) return CSV_FIELD_UNNAMED;
    const uint32_t position = rows_find_column(table, name);
    luaL_argcheck(L, position < table->column_count, 3, "the table has no such column");
    return (int)position;
}

static int new_reader(lua_State *L)
{
    const struct slice separator = field_slice(L, 3, "separator"),
                       quotes = field_slice(L, 3, "quotes");
    luaL_argcheck(L, separator.size == 1, 3, "a separator is one byte");
    struct csv_layout layout = {.separator = separator.data[0],
                                .is_padded = field_boolean(L, 3, "is_padded"),
                                .quoting = slice_is(quotes, "keep")     ? CSV_QUOTES_KEEP
                                           : slice_is(quotes, "remove") ? CSV_QUOTES_REMOVE
                                                                        : CSV_QUOTES_UNDECIDED,
                                .null_text = field_slice(L, 2, "null"),
                                .first_line = check_u64(L, 4)};
    const struct slice escapes = field_slice(L, 2, "escapes");
    if (slice_is(escapes, "keep") || field_boolean(L, 2, "verbatim"))
        layout.escapes = CSV_ESCAPES_KEEP;
    if (slice_is(escapes, "decode")) layout.escapes = CSV_ESCAPES_DECODE;
    lua_settop(L, 4);
    lua_getfield(L, 3, "fields");
    lua_getfield(L, 3, "cells");
    layout.field_count = lua_rawlen(L, 5);
    luaL_argcheck(L, layout.field_count > 0, 3, "the header is empty");

    struct reader *reader = new_object(L, READER, sizeof *reader, USER_VALUES);
    rows_parse_schema(push_encoded(L, 1), &reader->tables);
    lua_setiuservalue(L, -2, SCHEMA);
    layout.table = rows_table_at(&reader->tables, 0);
    luaL_argcheck(L, layout.table != NULL, 1, "the schema has no table");
    reader->style = cell_push_style(L, 2, layout.table);
    layout.style = *reader->style;
    lua_setiuservalue(L, -2, STYLE);
    lua_pushvalue(L, 2);
    lua_setiuservalue(L, -2, OPTIONS);
    lua_pushvalue(L, 3);
    lua_setiuservalue(L, -2, HEADER);
    const struct slice numbered = field_slice(L, 3, "numbered");
    if (numbered.size > 0) layout.numbered = 1 + (int)rows_find_column(layout.table, numbered);

    for (size_t i = 1; i <= layout.field_count; i++) {
        lua_rawgeti(L, 5, (lua_Integer)i);
        const int field = check_field(L, layout.table);
        buffer_append(&reader->fields, &field, sizeof field);
        lua_rawgeti(L, 6, (lua_Integer)i);
        const struct slice text = check_slice(L, -1);
        buffer_append(&reader->texts, &text, sizeof text);
        lua_pop(L, 2);
    }
    layout.header = (const void *)reader->texts.data;
    layout.fields = (const void *)reader->fields.data;
    reader->csv = csv_reader_new(&layout);
    return 1;
}

static int free_reader(lua_State *L)
{
    struct reader *reader = luaL_checkudata(L, 1, READER);
    csv_reader_free(reader->csv);
    buffer_deinit(&reader->tables);
    buffer_deinit(&reader->fields);
    buffer_deinit(&reader->texts);
    return 0;
}

static int feed(lua_State *L)
{
    struct reader *reader = luaL_checkudata(L, 1, READER);
    struct csv_outcome *outcome = lua_isnoneornil(L, 2)
                                      ? csv_reader_finish(reader->csv)
                                      : csv_reader_feed(reader->csv, check_slice(L, 2));
    reader->empty_rows = outcome->empty_rows;
    push_slice(L, buffer_slice(&outcome->rows));
    buffer_clear(&outcome->rows);
    if (outcome->error.code == ERROR_OK) return 1;
    push_u64(L, outcome->error_line);
    push_text(L, outcome->error.text);
    return 3;
}

static int problems(lua_State *L)
{
    const struct reader *reader = luaL_checkudata(L, 1, READER);
    return cell_push_problems(L, reader->style);
}

static int empty_rows(lua_State *L)
{
    const struct reader *reader = luaL_checkudata(L, 1, READER);
    return push_u64(L, reader->empty_rows);
}

static int time_columns(lua_State *L)
{
    const struct reader *reader = luaL_checkudata(L, 1, READER);
    return cell_push_time_columns(L, reader->style);
}

int luaopen_moonclave_csvrows(lua_State *L)
{
    static const luaL_Reg methods[] = {{"feed", feed},
                                       {"problems", problems},
                                       {"empty_rows", empty_rows},
                                       {"time_columns", time_columns},
                                       {"__gc", free_reader},
                                       {NULL, NULL}};
    static const luaL_Reg functions[] = {{"split", split}, {"reader", new_reader}, {NULL, NULL}};
    define_type(L, READER, methods);
    luaL_newlib(L, functions);
    return 1;
}
