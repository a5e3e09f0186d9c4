/* Reads a whole file of tables, for `doctor`, for `salvage` and for the simulator. */
#include "node/tables/internal.h"

#include "node/store/inspect/vfs_overlay.h"

static int add_rows(sqlite3 *db, const char *table, struct sql_digest *digest)
{
    struct buffer value = {0};
    sqlite3_stmt *row;
    char *sql = sqlite3_mprintf("SELECT * FROM \"%w\"", table);
    int result = sqlite3_prepare_v2(db, sql, -1, &row, NULL);

    while (result == SQLITE_OK && sqlite3_step(row) == SQLITE_ROW) {
        uint64_t cells = 0;
        for (int i = 0; i < sqlite3_column_count(row); i++) {
            if (sqlite3_column_type(row, i) == SQLITE_NULL) continue;
            buffer_clear(&value);
            sql_write_value(&value, row, i);
            cells += sql_cell_hash(slice_text(sqlite3_column_name(row, i)), buffer_slice(&value));
        }
        digest->rows++;
        digest->hash += sql_row_hash(slice_text(table), cells);
    }

    sqlite3_free(sql);
    buffer_deinit(&value);
    return result != SQLITE_OK ? result : sqlite3_finalize(row);
}

int tables_writer_digest(sqlite3 *db, struct sql_digest *digest)
{
    sqlite3_stmt *names;
    *digest = (struct sql_digest){0};
    int result = sql_read_position(db, &digest->position, NULL);
    if (result != SQLITE_OK) return result;
    result = sqlite3_prepare_v2(
        db,
        "SELECT name FROM sqlite_master AS own WHERE type = 'table' AND name NOT GLOB '_*' "
        "AND name NOT GLOB 'sqlite_*' AND NOT EXISTS (SELECT 1 FROM sqlite_master AS search "
        "WHERE sql GLOB 'CREATE VIRTUAL *' AND own.name || '_' GLOB search.name || '_*')",
        -1, &names, NULL);
    while (result == SQLITE_OK && sqlite3_step(names) == SQLITE_ROW)
        result = add_rows(db, (const char *)sqlite3_column_text(names, 0), digest);
    int ended = sqlite3_finalize(names);
    return result != SQLITE_OK ? result : ended;
}

static bool passes_integrity_check(sqlite3 *db)
{
    sqlite3_stmt *row;
    const int result = sqlite3_prepare_v2(db, "PRAGMA integrity_check(1)", -1, &row, NULL);
    const bool passes = result == SQLITE_OK && sqlite3_step(row) == SQLITE_ROW &&
                        sqlite3_stricmp((const char *)sqlite3_column_text(row, 0), "ok") == 0;
    sqlite3_finalize(row);
    return passes;
}

bool tables_writer_indexes_agree(sqlite3 *db)
{
    return sql_select_number(db, "SELECT count(*) FROM _indexes") == 0 ||
           passes_integrity_check(db);
}

bool tables_writer_is_well_formed(const char *path)
{
    sqlite3 *db = NULL;
    int result = sql_open_database(path, &db, SQLITE_OPEN_READWRITE, store_overlay()->zName);
    if (result == SQLITE_OK)
        result = sqlite3_db_config(db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, NULL);
    if (result == SQLITE_OK)
        result = sqlite3_exec(db, "PRAGMA locking_mode = EXCLUSIVE", NULL, NULL, NULL);
    if (result == SQLITE_OK) result = sql_words_define_tokenizer(db);
    const bool passes = result == SQLITE_OK && passes_integrity_check(db);
    sqlite3_close(db);
    return passes;
}
