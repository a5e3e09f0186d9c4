/*
 * native.sql_file: the file of the SQL tables in a real folder, without a node.
 *
 *   new(folder) -> writer       Closing the writer closes the file, as a clean stop does.
 *   writer:run(kind, job)       Does a job of replicated/rows/jobs.h. `kind` is "open", "write",
 *                               "read", "read_packed", "scan", "receive", "check", "discard",
 *                               "adopt", "hash_range" (which counts as a read), "receive_backup" or
 *                               "restore". `job` may have bytes, index, from, copy, offset and
 *                               size. Returns the bytes of a read, and otherwise the index that the
 *                               file has reached.
 *   writer:look_up(index, low, high, may_block, limit = 1, reverse) -> rows
 *                               Returns the first rows between two encoded keys, as msgpack.
 *                               Returns nothing if the lookup needs `may_block`.
 *   select(folder, map) -> map  Runs a SELECT. Both are msgpack (replicated/rows/select.h).
 *   index_key(schema, row)      Returns a row's key in the first named index of the first table, or
 *                               nothing. Both arguments have the formats of
 *                               replicated/rows/schema.h.
 *   reader(folder) -> reader    Can replace the folder in `select`, and keeps its connection.
 *   inspect(folder) -> rows     Checks the file as `doctor` does.
 *   delete_when_opened()        Deletes the next database that is opened, before its first read.
 *
 * A failure returns nil, the error's name and its text, which for a SELECT is inside msgpack.
 */
#include "node/tables/internal.h"
#include "node/tables/reading/reader.h"
#include "node/tables/tables.h"

#include <lauxlib.h>
#include <unistd.h>

#define WRITER "native.sql_file"
#define READER "native.sql_file.reader"

static int push_error(lua_State *L, enum error_code code, struct slice text)
{
    lua_pushnil(L);
    lua_pushstring(L, error_name(code));
    lua_pushlstring(L, (const char *)text.data, text.size);
    return 3;
}

static uint64_t number_field(lua_State *L, const char *name)
{
    lua_getfield(L, 3, name);
    return (uint64_t)luaL_optinteger(L, -1, 0);
}

static int run_job(lua_State *L)
{
    static const char *const names[] = {
        "open",  "write",       "read",           "scan",    "receive",    "check", "discard",
        "adopt", "read_packed", "receive_backup", "restore", "hash_range", NULL};
    static const enum sql_kind kinds[] = {
        SQL_OPEN,    SQL_WRITE, SQL_READ,        SQL_SCAN,    SQL_RECEIVE, SQL_CHECK,
        SQL_DISCARD, SQL_ADOPT, SQL_READ_PACKED, SQL_RECEIVE, SQL_RESTORE, SQL_HASH_RANGE};
    struct tables_writer **writer = luaL_checkudata(L, 1, WRITER);
    struct sql_job job = {.kind = kinds[luaL_checkoption(L, 2, NULL, names)]};
    struct sql_report report;
    if (lua_isnone(L, 3)) lua_newtable(L);
    if (job.kind == SQL_RECEIVE || job.kind == SQL_CHECK) job.file = SQL_INCOMING;
    if (strcmp(lua_tostring(L, 2), "receive_backup") == 0) job.file = SQL_OF_BACKUP;
    job.from.index = number_field(L, "from");
    job.position.index = number_field(L, "index");
    job.copy = number_field(L, "copy");
    job.offset = number_field(L, "offset");
    job.size = number_field(L, "size");
    lua_getfield(L, 3, "bytes");
    job.bytes.data = (const uint8_t *)luaL_optlstring(L, -1, "", &job.bytes.size);
    static uint64_t packed_checksum; /* The specs read one packed file at a time. */
    if (job.kind == SQL_READ_PACKED && job.offset > 0) job.checksum = packed_checksum;
    tables_writer_run(*writer, &job, &report);
    if (job.kind == SQL_READ_PACKED) packed_checksum = report.checksum;
    if (job.kind == SQL_READ || job.kind == SQL_READ_PACKED || job.kind == SQL_HASH_RANGE)
        lua_pushlstring(L, (const char *)report.bytes.data, report.bytes.size);
    else
        lua_pushinteger(L, (lua_Integer)report.position.index);
    buffer_deinit(&report.bytes);
    if (report.error.code == ERROR_OK) return 1;
    return push_error(L, report.error.code, slice_text(report.error.text));
}

static int look_up(lua_State *L)
{
    struct tables_writer **writer = luaL_checkudata(L, 1, WRITER);
    const uint64_t index = (uint64_t)luaL_checkinteger(L, 2);
    struct row_lookup lookup = {.base = index, .applied = index};
    struct lookup_result answer = {0};
    bool is_answered = true;
    lookup.low.data = (const uint8_t *)luaL_checklstring(L, 3, &lookup.low.size);
    lookup.high.data = (const uint8_t *)luaL_checklstring(L, 4, &lookup.high.size);
    lookup.limit = (uint32_t)luaL_optinteger(L, 6, 1);
    lookup.reverse = lua_toboolean(L, 7);
    if (lua_toboolean(L, 5))
        tables_writer_look_up(*writer, &lookup, &answer);
    else
        is_answered = tables_writer_look_up_cached(*writer, &lookup, &answer);
    lua_pushlstring(L, (const char *)answer.bytes.data, answer.bytes.size);
    buffer_deinit(&answer.bytes);
    if (answer.error.code == ERROR_OK) return is_answered;
    return push_error(L, answer.error.code, slice_text(answer.error.text));
}

static int index_key(lua_State *L)
{
    struct slice schema, row;
    struct buffer tables = {0}, key = {0};
    schema.data = (const uint8_t *)luaL_checklstring(L, 1, &schema.size);
    row.data = (const uint8_t *)luaL_checklstring(L, 2, &row.size);
    rows_parse_schema(schema, &tables);
    const struct sql_table *table = rows_table_at(&tables, 0);
    const bool has_key = index_key_of_row(&key, table, &table->named[0], row);
    lua_pushlstring(L, (const char *)key.data, key.size);
    buffer_deinit(&tables);
    buffer_deinit(&key);
    return has_key;
}

static int close_writer(lua_State *L)
{
    struct tables_writer **writer = luaL_checkudata(L, 1, WRITER);
    tables_writer_free(*writer);
    *writer = NULL;
    return 0;
}

/* The writer borrows the folder's name, so the userdata keeps that string. */
static int new_writer(lua_State *L)
{
    const struct tables_writer_options options = {.folder = luaL_checkstring(L, 1)};
    struct tables_writer **writer = lua_newuserdatauv(L, sizeof *writer, 1);
    *writer = tables_writer_new(&options);
    luaL_setmetatable(L, WRITER);
    lua_pushvalue(L, 1);
    lua_setiuservalue(L, -2, 1);
    return 1;
}

static int close_reader(lua_State *L)
{
    struct sql_reader **reader = luaL_checkudata(L, 1, READER);
    if (*reader != NULL) sql_reader_free(*reader);
    *reader = NULL;
    return 0;
}

static int new_reader(lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"__close", close_reader}, {"__gc", close_reader}, {NULL, NULL}};
    struct sql_reader **reader = lua_newuserdatauv(L, sizeof *reader, 0);
    *reader = sql_reader_new(luaL_checkstring(L, 1));
    if (luaL_newmetatable(L, READER)) luaL_setfuncs(L, methods, 0);
    lua_setmetatable(L, -2);
    return 1;
}

static int select_rows(lua_State *L)
{
    struct slice select;
    struct select_outcome outcome;
    select.data = (const uint8_t *)luaL_checklstring(L, 2, &select.size);
    struct sql_reader **kept = luaL_testudata(L, 1, READER);
    struct sql_reader *reader = kept ? *kept : sql_reader_new(luaL_checkstring(L, 1));
    sql_reader_select(reader, select, 1 << 24, &outcome);
    if (!kept) sql_reader_free(reader);
    lua_pushlstring(L, (const char *)outcome.body.data, outcome.body.size);
    int count =
        outcome.code == ERROR_OK ? 1 : push_error(L, outcome.code, buffer_slice(&outcome.body));
    buffer_deinit(&outcome.body);
    return count;
}

static int inspect(lua_State *L)
{
    struct sql_digest digest;
    struct error error;
    enum error_code code = tables_writer_inspect(luaL_checkstring(L, 1), &digest, &error);
    if (code != ERROR_OK) return push_error(L, code, slice_text(error.text));
    lua_pushinteger(L, (lua_Integer)digest.rows);
    return 1;
}

/* SQLite calls an automatic extension for each new connection. */
static int delete_database(sqlite3 *db, char **error, const struct sqlite3_api_routines *api)
{
    (void)error, (void)api;
    sqlite3_cancel_auto_extension((void (*)(void))delete_database);
    return unlink(sqlite3_db_filename(db, "main")) == 0 ? SQLITE_OK : SQLITE_ERROR;
}

static int delete_when_opened(lua_State *L)
{
    (void)L;
    sqlite3_auto_extension((void (*)(void))delete_database);
    return 0;
}

__attribute__((visibility("default"))) int luaopen_native_sql_file(lua_State *L);
int luaopen_native_sql_file(lua_State *L)
{
    static const luaL_Reg methods[] = {{"run", run_job},
                                       {"look_up", look_up},
                                       {"__close", close_writer},
                                       {"__gc", close_writer},
                                       {NULL, NULL}};
    static const luaL_Reg functions[] = {{"new", new_writer},
                                         {"select", select_rows},
                                         {"reader", new_reader},
                                         {"index_key", index_key},
                                         {"inspect", inspect},
                                         {"delete_when_opened", delete_when_opened},
                                         {NULL, NULL}};
    luaL_newmetatable(L, WRITER);
    luaL_setfuncs(L, methods, 0);
    lua_pushvalue(L, -1);
    lua_setfield(L, -2, "__index");
    luaL_newlib(L, functions);
    return 1;
}
