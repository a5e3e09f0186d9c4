/*
 * moonclave.database: reads the SQLite database of another program, for `moonclave import`
 * (lua/moonclave/cli/import/sqlite.lua). An error of SQLite is raised as a message.
 *
 *   open(path) -> database
 *       Opens the file for reading. All statements see the same moment, even if it is being
 *       written. Assign the result to a to-be-closed variable.
 *   database:select(sql) -> list
 *       Runs any statement. Returns the rows as tables of strings, by the names of the columns.
 *   database:read(sql, schema, options, number, take) -> fault, problems, time_columns
 *       Takes a schema (replicated/rows/schema.h) with one table, and a SELECT of its columns in
 *       their order. Calls take(rows, number of the last) with the rows in the form that
 *       formats.lua describes, where the first has the given number. `fault` is nil, or
 *       { number, why } for the row that has stopped the reading. For `problems`, see
 *       cell_push_problems in cells/cells.h. A number that SQLite's table declares as a time
 *       becomes milliseconds if its column is an `integer`.
 */
#include "tools/bindings/cells/values.h"
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"
#include "replicated/codecs/float_text.h"

#include <math.h>
#include <sqlite3.h>
#include <stdio.h>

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

/* ---- times ---- */

/* SQLite's two units for a time, and the one of many programs. A database does not say which it
 * has, but their ranges are far apart. The last two reach from 1973 to 2286, and as far back. */
static const struct time_unit {
    const char *name;
    double min, max, at_1970, ms;
} time_units[] = {{"Julian days", 2299160.5, 5373484.5, 2440587.5, 86400000},
                  {"seconds", 1e8, 1e10, 0, 1000},
                  {"milliseconds", 1e11, 1e13, 0, 1}};
/* Apple's Core Data has this unit. Its databases have the table Z_METADATA. */
static const struct time_unit core_data = {"seconds since 2001", .at_1970 = -978307200, .ms = 1000};

struct source {
    bool has_times;
    const struct time_unit *unit; /* of its numbers so far */
};

static bool is_time_type(const char *type)
{
    return type &&
           (sqlite3_strlike("DATE%", type, 0) == 0 || sqlite3_strlike("%DATETIME%", type, 0) == 0 ||
            sqlite3_strlike("TIMESTAMP%", type, 0) == 0);
}

static enum error_code write_time(struct source *source, double value, struct buffer *out,
                                  struct error *error)
{
    const struct time_unit *unit = NULL;
    for (size_t i = 0; i < sizeof time_units / sizeof *time_units; i++) {
        const double size = time_units[i].at_1970 == 0 ? fabs(value) : value;
        if (size >= time_units[i].min && size < time_units[i].max) unit = &time_units[i];
    }
    if (source->unit == &core_data) unit = &core_data;
    if (source->unit == NULL) source->unit = unit;

    if (value != 0 && (unit == NULL || unit != source->unit))
        return error_set(error, ERROR_BAD_REQUEST,
                         "the unit of the time %.16g is unclear%s%s: import a view that computes "
                         "milliseconds since 1970, or declare the column as a number",
                         value, source->unit ? ", as earlier rows have " : "",
                         source->unit ? source->unit->name : "");
    mp_write_integer(out, unit ? llround((value - unit->at_1970) * unit->ms) : 0);
    return ERROR_OK;
}

/* ---- rows ---- */

static enum error_code write_value(const struct cell_style *style, const struct sql_column *column,
                                   struct source *source, sqlite3_stmt *row, int position,
                                   struct buffer *out, struct error *error)
{
    const int type = sqlite3_column_type(row, position);
    if (source->has_times && (type == SQLITE_INTEGER || type == SQLITE_FLOAT)) {
        if (cell_check_kind(style, column, CELL_TIME, error) != ERROR_OK) return ERROR_BAD_REQUEST;
        return write_time(source, sqlite3_column_double(row, position), out, error);
    }

    /* A column of SQLite may have numbers among its texts or its bytes. */
    const bool wants_bytes = cell_has_type(column, "bytes");
    char digits[32];
    struct mp_item value = {.type = MP_NIL};
    if (type == SQLITE_INTEGER && !wants_bytes) {
        value.type = MP_INTEGER;
        value.integer = sqlite3_column_int64(row, position);
    } else if (type == SQLITE_FLOAT) {
        value.type = MP_FLOAT;
        value.number = sqlite3_column_double(row, position);
        if (wants_bytes || cell_is_text_column(column)) {
            if (isinf(value.number))
                snprintf(digits, sizeof digits, "%s", value.number < 0 ? "-Inf" : "Inf");
            else
                float_text_write(digits, sizeof digits, value.number);
            value = (struct mp_item){.type = MP_STRING, .string = slice_text(digits)};
        }
    } else if (type != SQLITE_NULL) {
        const void *data = type == SQLITE_TEXT ? sqlite3_column_text(row, position)
                                               : sqlite3_column_blob(row, position);
        value.type = MP_STRING;
        value.string = slice_of(data ? data : "", (size_t)sqlite3_column_bytes(row, position));
    }

    /* Programs often store their bytes as TEXT. Only Postgres' notation needs to be read. */
    struct slice text = value.string;
    const bool is_exact = type == SQLITE_BLOB ? !cell_has_type(column, "string")
                                              : value.type == MP_STRING && wants_bytes &&
                                                    !slice_take_prefix(&text, "\\x");
    if (!is_exact) return cell_convert(style, column, value, out, error);
    mp_write_string(out, value.string);
    return ERROR_OK;
}

static void reject_size(struct error *error)
{
    error_set(error, ERROR_BAD_REQUEST, "the row has more than %d MiB, which no table can hold",
              CELL_ROW_BYTES_MAX >> 20);
}

/* Appends the values of the current row, or sets the error. */
static void write_values(struct database *database, const struct cell_style *style,
                         struct source *sources, lua_Integer number, struct buffer *out,
                         struct error *error)
{
    const struct sql_table *table = style->history->table;
    const size_t start = out->size;
    for (uint32_t i = 0; i < table->column_count && error->code == ERROR_OK; i++) {
        const struct sql_column *column = &table->columns[i];
        struct error unfit;
        if (write_value(style, column, &sources[i], database->statement, (int)i, out, &unfit) !=
            ERROR_OK) {
            error_set(error, unfit.code, "column %.*s: %s", SLICE_PRINTF(column->name), unfit.text);
            if (cell_defer(style, (uint64_t)number, error)) error->code = ERROR_OK;
        } else if (out->size - start > CELL_ROW_BYTES_MAX) {
            reject_size(error);
        }
    }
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

    struct source sources[ROWS_COLUMNS_MAX] = {0};
    const bool is_core_data = sqlite3_exec(database->connection, "SELECT 1 FROM Z_METADATA", NULL,
                                           NULL, NULL) == SQLITE_OK;
    for (uint32_t i = 0; i < table->column_count; i++) {
        sources[i].unit = is_core_data ? &core_data : NULL;
        sources[i].has_times = cell_has_type(&table->columns[i], "integer") &&
                               is_time_type(sqlite3_column_decltype(database->statement, (int)i));
    }

    lua_Integer number = luaL_checkinteger(L, NUMBER);
    struct error error = {0};
    for (int status; (status = sqlite3_step(database->statement)) != SQLITE_DONE; number++) {
        if (status == SQLITE_TOOBIG)
            reject_size(&error);
        else
            check(L, database, status);

        const size_t start = rows->size;
        mp_write_array(rows, 1 + table->column_count);
        mp_write_integer(rows, number);
        write_values(database, style, sources, number, rows, &error);
        if (error.code != ERROR_OK || style->history->problem_count > 0) rows->size = start;
        if (error.code != ERROR_OK) break;
        if (rows->size >= PIECE_BYTES) hand_over(L, rows, number);
    }
    hand_over(L, rows, number - 1);

    if (error.code == ERROR_OK) {
        lua_pushnil(L);
    } else {
        lua_newtable(L);
        set_u64(L, "number", (uint64_t)number);
        set_text(L, "why", error.text);
    }
    cell_push_problems(L, style);
    cell_push_time_columns(L, style);
    return 3;
}

static int open_database(lua_State *L)
{
    const char *path = luaL_checkstring(L, 1);
    struct database *database = new_object(L, DATABASE, sizeof *database, 0);
    check(L, database, sqlite3_open_v2(path, &database->connection, SQLITE_OPEN_READONLY, NULL));
    sqlite3_busy_timeout(database->connection, BUSY_MS);
    sqlite3_limit(database->connection, SQLITE_LIMIT_LENGTH, CELL_ROW_BYTES_MAX);
    /* The file's schema may call only functions without side effects. SQLite before 3.41 does not
     * count the JSON functions among those, and would call the file malformed. This connection
     * cannot write, and has only SQLite's own functions. */
    sqlite3_db_config(database->connection, SQLITE_DBCONFIG_TRUSTED_SCHEMA,
                      sqlite3_libversion_number() < 3041000, NULL);
    const char *sql = "BEGIN; SELECT count(*) FROM sqlite_master";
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
