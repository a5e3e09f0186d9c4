/* Runs statements that are given as text, and that take no parameters. */
#include "node/tables/internal.h"

int sql_execute(sqlite3 *db, const char *sql)
{
    return sqlite3_exec(db, sql, NULL, NULL, NULL);
}

int sql_read_number(sqlite3 *db, const char *sql, uint64_t *number)
{
    sqlite3_stmt *row;
    const int result = sqlite3_prepare_v2(db, sql, -1, &row, NULL);
    if (result != SQLITE_OK) return result;
    if (sqlite3_step(row) == SQLITE_ROW) *number = (uint64_t)sqlite3_column_int64(row, 0);
    return sqlite3_finalize(row);
}

uint64_t sql_select_number(sqlite3 *db, const char *sql)
{
    uint64_t number = 0;
    sql_read_number(db, sql, &number);
    return number;
}
