/*
 * moonclave.probe: shows what an import would make of single cells, so that it can propose the
 * types of a file's columns (lua/moonclave/cli/import/proposal/readings.lua).
 *
 *   new(schema, options, may_have_commas) -> probe
 *       Takes a schema (replicated/rows/schema.h) with one table, and the command's options.
 *   probe:read(column, text) -> kind, why
 *       Reads a cell of the column with this name. `kind` is "null", "time", "true", "false" or
 *       "value". It is nil if the cell is rejected, and `why` then has the reason.
 */
#include "tools/bindings/cells/cells.h"
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"

static constexpr char PROBE[] = "moonclave.probe";

struct probe {
    struct buffer tables, value; /* The tables and the style borrow from the user values. */
    struct cell_style *style;
};

static int new_probe(lua_State *L)
{
    const bool may_have_commas = lua_toboolean(L, 3);
    struct probe *probe = new_object(L, PROBE, sizeof *probe, 2);
    rows_parse_schema(push_encoded(L, 1), &probe->tables);
    lua_setiuservalue(L, -2, 1);
    const struct sql_table *table = rows_table_at(&probe->tables, 0);
    luaL_argcheck(L, table != nullptr, 1, "the schema has no table");
    probe->style = cell_push_style(L, 2, table);
    probe->style->may_have_commas = may_have_commas;
    lua_setiuservalue(L, -2, 2);
    return 1;
}

static int read_cell(lua_State *L)
{
    struct probe *probe = luaL_checkudata(L, 1, PROBE);
    struct cell_history *history = probe->style->history;
    const uint32_t position = rows_find_column(history->table, check_slice(L, 2));
    luaL_argcheck(L, position < history->table->column_count, 2, "the table has no such column");
    const struct slice text = check_slice(L, 3);
    if (cell_trim(text).size == 0) return push_text(L, "null");

    struct error error;
    history->kinds[position] = CELL_UNSEEN;
    buffer_clear(&probe->value);
    if (cell_read(probe->style, &history->table->columns[position], text, &probe->value, &error) !=
        ERROR_OK)
        return push_reason(L, error.text);

    struct mp_reader reader = mp_reader_of(buffer_slice(&probe->value));
    struct mp_item value = {};
    mp_read(&reader, &value);
    if (value.type == MP_NIL) return push_text(L, "null");
    if (value.type == MP_BOOLEAN) return push_text(L, value.boolean ? "true" : "false");
    return push_text(L, history->kinds[position] == CELL_TIME ? "time" : "value");
}

static int free_probe(lua_State *L)
{
    struct probe *probe = luaL_checkudata(L, 1, PROBE);
    buffer_deinit(&probe->tables);
    buffer_deinit(&probe->value);
    return 0;
}

int luaopen_moonclave_probe(lua_State *L)
{
    static const luaL_Reg methods[] = {{"read", read_cell}, {"__gc", free_probe}, {}};
    static const luaL_Reg functions[] = {{"new", new_probe}, {}};
    define_type(L, PROBE, methods);
    luaL_newlib(L, functions);
    return 1;
}
