/* The collation of named indexes, and their names in SQLite. See indexes.h. */
#include "node/tables/indexes.h"

#include "base/case_fold.h"

static int compare_folded(void *context, int size, const void *text, int other_size,
                          const void *other)
{
    (void)context;
    return case_fold_compare(slice_of(text, (size_t)size), slice_of(other, (size_t)other_size));
}

int sql_open_database(const char *name, sqlite3 **db, int flags, const char *vfs)
{
    int result = sqlite3_open_v2(name, db, flags, vfs);
    if (result != SQLITE_OK) return result;
    return sqlite3_create_collation(*db, "ignore_case", SQLITE_UTF8, NULL, compare_folded);
}

int sql_find_index(sqlite3 *db, const struct sql_table *table, const struct sql_index *index,
                   char name[SQL_INDEX_NAME_MAX])
{
    char sql[2 * SQL_INDEX_NAME_MAX];
    sqlite3_stmt *row;
    *name = 0;
    sqlite3_snprintf(sizeof sql, sql, "SELECT sqlite_name FROM _indexes WHERE name = '%.*s.%.*s'",
                     SLICE_PRINTF(table->name), SLICE_PRINTF(index->name));
    int result = sqlite3_prepare_v2(db, sql, -1, &row, NULL);
    if (result != SQLITE_OK) return result;
    if (sqlite3_step(row) == SQLITE_ROW)
        sqlite3_snprintf(SQL_INDEX_NAME_MAX, name, "%s", sqlite3_column_text(row, 0));
    result = sqlite3_finalize(row);
    return result == SQLITE_OK && *name == 0 ? SQLITE_CORRUPT : result;
}

int sql_drop_folded(sqlite3 *db, struct slice schema)
{
    int result = SQLITE_OK;
    struct buffer tables = {0};
    rows_parse_schema(schema, &tables);
    FOR_EACH_TABLE (table, &tables) {
        for (uint32_t i = 0; result == SQLITE_OK && i < table->named_count; i++) {
            char name[SQL_INDEX_NAME_MAX], sql[2 * SQL_INDEX_NAME_MAX];
            if (!table->named[i].ignore_case) continue;
            result = sql_find_index(db, table, &table->named[i], name);
            sqlite3_snprintf(sizeof sql, sql, "DROP INDEX \"%w\"", name);
            if (result == SQLITE_OK) result = sql_execute(db, sql);
        }
    }
    buffer_deinit(&tables);
    return result;
}
