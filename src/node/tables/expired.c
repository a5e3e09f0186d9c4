/* The positions of the last expired rows: see expired.h. */
#include "node/tables/expired.h"

int sql_create_expired(sqlite3 *db)
{
    return sqlite3_exec(db,
                        "CREATE TABLE IF NOT EXISTS _expired (name TEXT, "
                        "_index INTEGER, _number INTEGER, PRIMARY KEY (name)) WITHOUT ROWID",
                        NULL, NULL, NULL);
}

static int execute_and_free(sqlite3 *db, char *sql)
{
    const int result = sql != NULL ? sqlite3_exec(db, sql, NULL, NULL, NULL) : SQLITE_NOMEM;
    sqlite3_free(sql);
    return result;
}

/* A large deletion takes several steps, and the position must not go back between them. */
int sql_note_expired(sqlite3 *db, struct slice table, uint64_t index)
{
    char *sql = sqlite3_mprintf(
        "INSERT INTO _expired SELECT %.*Q, _index, _number FROM \"%.*w\" WHERE _index <= %lld "
        "ORDER BY _index DESC, _number DESC LIMIT 1 ON CONFLICT (name) DO UPDATE "
        "SET _index = excluded._index, _number = excluded._number "
        "WHERE (excluded._index, excluded._number) > (_index, _number)",
        SLICE_PRINTF(table), SLICE_PRINTF(table), (long long)index);
    return execute_and_free(db, sql);
}

int sql_set_expired(sqlite3 *db, struct slice table, uint64_t index, uint64_t number)
{
    char *sql = sqlite3_mprintf("REPLACE INTO _expired VALUES (%.*Q, %lld, %lld)",
                                SLICE_PRINTF(table), (long long)index, (long long)number);
    return execute_and_free(db, sql);
}

static void cursor_expired(sqlite3_context *context, int count, sqlite3_value **values)
{
    (void)count, (void)values;
    sqlite3_result_error_code(context, SQL_CURSOR_EXPIRED);
}

static void cursor_invalid(sqlite3_context *context, int count, sqlite3_value **values)
{
    (void)count, (void)values;
    sqlite3_result_error_code(context, SQL_CURSOR_INVALID);
}

static void current_epoch(sqlite3_context *context, int count, sqlite3_value **values)
{
    (void)count, (void)values;
    const uint64_t *epoch = sqlite3_user_data(context);
    sqlite3_result_int64(context, (int64_t)*epoch);
}

/* The functions are not marked as deterministic, or SQLite might call them in advance. */
int sql_define_feed_functions(sqlite3 *db, uint64_t *epoch)
{
    int result =
        sqlite3_create_function(db, "_epoch", 0, SQLITE_UTF8, epoch, current_epoch, NULL, NULL);
    if (result == SQLITE_OK)
        result = sqlite3_create_function(db, "_cursor_expired", 0, SQLITE_UTF8, NULL,
                                         cursor_expired, NULL, NULL);
    if (result == SQLITE_OK)
        result = sqlite3_create_function(db, "_cursor_invalid", 0, SQLITE_UTF8, NULL,
                                         cursor_invalid, NULL, NULL);
    return result;
}
