/*
 * moonclave.database: reads the SQLite database of another program, for `moonclave import`
 * (lua/moonclave/cli/import/sqlite.lua). An error of SQLite is raised as a message.
 *
 *   open(path) -> database
 *       Opens the file for reading. All statements see the same moment, even if it is being
 *       written. Assign the result to a to-be-closed variable.
 *   database:select(sql) -> list
 *       Runs any statement. Returns the rows as tables of strings, by the names of the columns.
 *   database:read(sql, schema, options, number, take) -> fault, time_columns
 *       Takes a schema (replicated/rows/schema.h) with one table, and a SELECT of its columns in
 *       their order. Calls take(rows, number of the last) with the rows in the form that
 *       formats.lua describes, where the first has the given number. `fault` is nil, or
 *       { number, key, why } for a value that cannot be read.
 */
#include "tools/bindings/cells/values.h"
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"

#include <sqlite3.h>

#define DATABASE    "moonclave.database"
#define PIECE_BYTES 65536
#define BUSY_MS     10000 /* how long to wait for a writer that has locked the file */

struct database {
    sqlite3 *connection;
    sqlite3_stmt *statement;
};

static void check(lua_State *L, const struct database *database, int status)
{
    if (status == SQLITE_OK || status == SQLITE_ROW || status == SQLITE_DONE) return;
    const char *advice = status == SQLITE_BUSY ? ": stop the program that writes it, and try again"
                         : status == SQLITE_READONLY
                             ? ": copy it, with any -wal or -journal file, to a folder that "
                               "you may write, and open it once with sqlite3"
                             : "";
    lua_pushfstring(L, "SQLite cannot read it: %s%s", sqlite3_errmsg(database->connection), advice);
    lua_error(L);
}

/* Prepares the statement in the argument 2 for the database in the argument 1. */
static struct database *prepare(lua_State *L)
{
    struct database *database = luaL_checkudata(L, 1, DATABASE);
    const char *sql = luaL_checkstring(L, 2);
    sqlite3_finalize(database->statement);
    database->statement = NULL;
    check(L, database,
          sqlite3_prepare_v2(database->connection, sql, -1, &database->statement, NULL));
    return database;
}

static bool step(lua_State *L, struct database *database)
{
    const int status = sqlite3_step(database->statement);
    check(L, database, status);
    return status == SQLITE_ROW;
}

static int select_rows(lua_State *L)
{
    struct database *database = prepare(L);
    sqlite3_stmt *statement = database->statement;
    lua_newtable(L);
    while (step(L, database)) {
        lua_newtable(L);
        for (int i = 0; i < sqlite3_column_count(statement); i++) {
            push_text(L, (const char *)sqlite3_column_text(statement, i));
            lua_setfield(L, -2, sqlite3_column_name(statement, i));
        }
        append_item(L);
    }
    return 1;
}

static enum error_code write_value(const struct cell_style *style, const struct sql_column *column,
                                   sqlite3_stmt *row, int position, struct buffer *out,
                                   struct error *error)
{
    const int type = sqlite3_column_type(row, position);
    struct mp_item value = {.type = MP_NIL};
    if (type == SQLITE_INTEGER) {
        value.type = MP_INTEGER;
        value.integer = sqlite3_column_int64(row, position);
    } else if (type == SQLITE_FLOAT) {
        value.type = MP_FLOAT;
        value.number = sqlite3_column_double(row, position);
    } else if (type != SQLITE_NULL) {
        const void *data = type == SQLITE_TEXT ? sqlite3_column_text(row, position)
                                               : sqlite3_column_blob(row, position);
        value.type = MP_STRING;
        value.string = slice_of(data ? data : "", (size_t)sqlite3_column_bytes(row, position));
    }

    /* Programs often store their bytes as TEXT. Only Postgres' notation needs to be read. */
    struct slice text = value.string;
    const bool is_exact = type == SQLITE_TEXT
                              ? cell_has_type(column, "bytes") && !slice_take_prefix(&text, "\\x")
                              : type == SQLITE_BLOB && !cell_has_type(column, "string");
    if (!is_exact) return cell_convert(style, column, value, out, error);
    mp_write_string(out, value.string);
    return ERROR_OK;
}

/* Appends the values of the current row. Returns the column at fault, or null. */
static const struct sql_column *write_values(struct database *database,
                                             const struct cell_style *style,
                                             const struct sql_table *table, struct buffer *out,
                                             struct error *error)
{
    for (uint32_t i = 0; i < table->column_count; i++) {
        const struct sql_column *column = &table->columns[i];
        if (write_value(style, column, database->statement, (int)i, out, error) != ERROR_OK)
            return column;
    }
    return NULL;
}

enum { SCHEMA = 3, OPTIONS, NUMBER, TAKE }; /* the arguments of read_rows */

static void hand_over(lua_State *L, struct buffer *rows, lua_Integer last)
{
    if (rows->size == 0) return;
    lua_pushvalue(L, TAKE);
    push_slice(L, buffer_slice(rows));
    lua_pushinteger(L, last);
    lua_call(L, 2, 0);
    buffer_clear(rows);
}

static int read_rows(lua_State *L)
{
    luaL_checktype(L, TAKE, LUA_TFUNCTION);
    struct database *database = prepare(L);
    struct buffer *tables = new_buffer(L), *rows = new_buffer(L);
    rows_parse_schema(push_encoded(L, SCHEMA), tables);
    const struct sql_table *table = rows_table_at(tables, 0);
    luaL_argcheck(L, table != NULL, SCHEMA, "the schema has no table");
    const struct cell_style *style = cell_push_style(L, OPTIONS, table);

    struct error error;
    lua_Integer number = luaL_checkinteger(L, NUMBER);
    for (; step(L, database); number++) {
        const size_t start = rows->size;
        mp_write_array(rows, 1 + table->column_count);
        mp_write_integer(rows, number);
        const struct sql_column *unfit = write_values(database, style, table, rows, &error);
        if (unfit) {
            rows->size = start;
            hand_over(L, rows, number - 1);
            lua_newtable(L);
            set_u64(L, "number", (uint64_t)number);
            set_slice(L, "key", unfit->name);
            set_text(L, "why", error.text);
            return 1;
        }
        if (rows->size >= PIECE_BYTES) hand_over(L, rows, number);
    }
    hand_over(L, rows, number - 1);
    lua_pushnil(L);
    return 1 + cell_push_time_columns(L, style);
}

static int open_database(lua_State *L)
{
    const char *path = luaL_checkstring(L, 1);
    struct database *database = new_object(L, DATABASE, sizeof *database, 0);
    check(L, database, sqlite3_open_v2(path, &database->connection, SQLITE_OPEN_READONLY, NULL));
    sqlite3_busy_timeout(database->connection, BUSY_MS);
    /* The file's views and generated columns may call only functions without side effects. */
    const char *sql = "PRAGMA trusted_schema = OFF; BEGIN; SELECT count(*) FROM sqlite_master";
    check(L, database, sqlite3_exec(database->connection, sql, NULL, NULL, NULL));
    return 1;
}

static int close_database(lua_State *L)
{
    struct database *database = luaL_checkudata(L, 1, DATABASE);
    sqlite3_finalize(database->statement);
    sqlite3_close(database->connection);
    *database = (struct database){0};
    return 0;
}

int luaopen_moonclave_database(lua_State *L)
{
    static const luaL_Reg methods[] = {{"select", select_rows},
                                       {"read", read_rows},
                                       {"__close", close_database},
                                       {"__gc", close_database},
                                       {NULL, NULL}};
    static const luaL_Reg functions[] = {{"open", open_database}, {NULL, NULL}};
    define_type(L, DATABASE, methods);
    luaL_newlib(L, functions);
    return 1;
}
