/* Reads and writes the row of `_moonclave`, which says up to which log entry the file is written.
 */
#include "node/tables/internal.h"

#include <inttypes.h>
#include <stdio.h>

int sql_read_position(sqlite3 *db, struct sql_position *position, struct sql_connection *writer)
{
    sqlite3_stmt *row;
    int result = sqlite3_prepare_v2(db, "SELECT log_index, state_hash, schema FROM _moonclave", -1,
                                    &row, NULL);
    if (result == SQLITE_OK) result = sqlite3_step(row);
    if (result == SQLITE_ROW) {
        *position = (struct sql_position){(uint64_t)sqlite3_column_int64(row, 0),
                                          (uint64_t)sqlite3_column_int64(row, 1)};
        const void *schema = sqlite3_column_blob(row, 2);
        if (writer != NULL)
            sql_set_schema(writer, slice_of(schema, (size_t)sqlite3_column_bytes(row, 2)));
    }
    sqlite3_finalize(row);
    return result == SQLITE_ROW ? SQLITE_OK : result == SQLITE_DONE ? SQLITE_CORRUPT : result;
}

/* SQLite neither writes nor syncs a commit that changes no byte. `commits` makes sure that there is
 * one. */
int sql_write_position(sqlite3 *db, struct sql_position position)
{
    char sql[160];
    snprintf(sql, sizeof sql,
             "UPDATE _moonclave SET log_index = %" PRId64 ", state_hash = %" PRId64
             ", commits = commits + 1",
             (int64_t)position.index, (int64_t)position.hash);
    return sql_execute(db, sql);
}
