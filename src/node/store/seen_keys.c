/* See seen_keys.h. The transaction is never committed. */
#include "node/store/seen_keys.h"

#include <sqlite3.h>

/* Once keys in random order outgrow the cache, each of them costs a read and a write of a page. */
#define SETUP \
    "PRAGMA cache_size = -32768; BEGIN; CREATE TABLE seen (key PRIMARY KEY, line) WITHOUT ROWID"

static int open_database(struct seen_keys *keys)
{
    int result = sqlite3_open_v2("", &keys->db, SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX, NULL);
    if (result == SQLITE_OK) result = sqlite3_exec(keys->db, SETUP, NULL, NULL, NULL);
    if (result == SQLITE_OK)
        result =
            sqlite3_prepare_v2(keys->db, "INSERT INTO seen VALUES (?, ?)", -1, &keys->insert, NULL);
    if (result == SQLITE_OK)
        result = sqlite3_prepare_v2(keys->db, "UPDATE seen SET line = ?2 WHERE key = ?1", -1,
                                    &keys->update, NULL);
    if (result != SQLITE_OK) return result;
    return sqlite3_prepare_v2(keys->db, "SELECT line FROM seen WHERE key = ?", -1, &keys->select,
                              NULL);
}

/* Runs a statement for a key. Sets *line if it returns a row. */
static int run(sqlite3_stmt *statement, struct slice key, int64_t *line)
{
    const int result = sqlite3_bind_blob64(statement, 1, key.data, key.size, SQLITE_STATIC);
    if (result != SQLITE_OK) return result;
    if (sqlite3_step(statement) == SQLITE_ROW) *line = sqlite3_column_int64(statement, 0);
    return sqlite3_reset(statement);
}

static enum error_code outcome_of(int result, struct error *error)
{
    if (result == SQLITE_OK) return ERROR_OK;
    return error_set(
        error, ERROR_IO,
        "the keys cannot be kept in a temporary file (%s): set TMPDIR to a folder with more space",
        sqlite3_errstr(result));
}

enum error_code seen_keys_add(struct seen_keys *keys, struct slice key, int64_t line,
                              int64_t *earlier, struct error *error)
{
    int result = keys->db != NULL ? SQLITE_OK : open_database(keys);
    *earlier = 0;
    if (result == SQLITE_OK) result = sqlite3_bind_int64(keys->insert, 2, line);
    if (result == SQLITE_OK) result = run(keys->insert, key, earlier);
    if (result != SQLITE_CONSTRAINT) return outcome_of(result, error);
    result = run(keys->select, key, earlier);
    if (result == SQLITE_OK) result = sqlite3_bind_int64(keys->update, 2, line);
    if (result == SQLITE_OK) result = run(keys->update, key, earlier);
    return outcome_of(result, error);
}

enum error_code seen_keys_find(struct seen_keys *keys, struct slice key, int64_t *line,
                               struct error *error)
{
    *line = 0;
    return keys->db != NULL ? outcome_of(run(keys->select, key, line), error) : ERROR_OK;
}

void seen_keys_deinit(struct seen_keys *keys)
{
    sqlite3_finalize(keys->insert);
    sqlite3_finalize(keys->select);
    sqlite3_finalize(keys->update);
    sqlite3_close(keys->db);
    *keys = (struct seen_keys){0};
}
