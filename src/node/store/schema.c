/*
 * The database file: its settings, its creation, and the checks that it is a Moonclave store.
 *
 * An empty file is initialised (tables, first rows, magic) in one transaction with a rollback
 * journal, synced with its folder (synchronous=EXTRA), before it enters WAL mode. Afterwards it
 * uses WAL and synchronous=FULL.
 */
#include "node/store/internal.h"

#include <stdio.h>
#include <string.h>

static const char *const tables[] = {
    "CREATE TABLE log(idx INTEGER PRIMARY KEY, bytes BLOB NOT NULL)",
    "CREATE TABLE meta(key INTEGER PRIMARY KEY, bytes BLOB NOT NULL)",
};
#define TABLE_COUNT (sizeof tables / sizeof tables[0])

static const char *const statement_texts[STORE_STATEMENTS] = {
    [STORE_BEGIN] = "BEGIN IMMEDIATE",
    [STORE_COMMIT] = "COMMIT",
    [STORE_ROLLBACK] = "ROLLBACK",
    /* A move from the journal is repeated if the WAL has lost it, and a checkpoint may have kept
     * some of its rows. */
    [STORE_APPEND] = "INSERT OR REPLACE INTO log(idx, bytes) VALUES(?1, ?2)",
    [STORE_TRUNCATE] = "DELETE FROM log WHERE idx >= ?1",
    [STORE_READ] = "SELECT idx, bytes FROM log WHERE idx >= ?1 AND idx <= ?2 ORDER BY idx",
    [STORE_READ_BACKWARD] =
        "SELECT idx, bytes FROM log WHERE idx >= ?1 AND idx <= ?2 ORDER BY idx DESC",
    [STORE_TRIM] = "DELETE FROM log WHERE idx < ?1",
    [STORE_SET_META] = "UPDATE meta SET bytes = ?2 WHERE key = ?1",
};

/* ---- plain SQL ---- */

static enum error_code execute(struct store *store, const char *sql, const char *doing,
                               struct error *error)
{
    int result = sqlite3_exec(store->db, sql, NULL, NULL, NULL);
    return result == SQLITE_OK ? ERROR_OK : store_fail_sql(store, doing, result, error);
}

enum error_code store_query_number(struct store *store, const char *sql, int64_t *number,
                                   struct error *error)
{
    sqlite3_stmt *statement = NULL;
    int result = sqlite3_prepare_v2(store->db, sql, -1, &statement, NULL);
    if (result == SQLITE_OK) result = sqlite3_step(statement);
    if (result == SQLITE_ROW) *number = sqlite3_column_int64(statement, 0);
    sqlite3_finalize(statement);
    return result == SQLITE_ROW ? ERROR_OK : store_fail_sql(store, "cannot be read", result, error);
}

struct slice store_column(sqlite3_stmt *row, int column)
{
    const void *bytes = sqlite3_column_blob(row, column);
    return slice_of(bytes, (size_t)sqlite3_column_bytes(row, column));
}

/* ---- making and checking ---- */

/* With exclusive locking the WAL's index stays in memory, and no other connection is possible.
 * Without cache spill, frames are written only at commit, so a transaction that fails earlier has
 * written nothing. The WAL hook turns SQLite's automatic checkpoints off (maintenance.c). */
static enum error_code connect(struct store *store, struct error *error)
{
    int flags =
        SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE | SQLITE_OPEN_NOMUTEX | SQLITE_OPEN_PRIVATECACHE;
    int result = sqlite3_open_v2(store->names.database, &store->db, flags, store->vfs->zName);
    if (result != SQLITE_OK) return store_fail_sql(store, "cannot be opened", result, error);

    sqlite3_extended_result_codes(store->db, 1);
    sqlite3_db_config(store->db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, NULL);
    sqlite3_db_config(store->db, SQLITE_DBCONFIG_DEFENSIVE, 1, NULL);
    sqlite3_wal_hook(store->db, store_note_frames, store);

    return execute(store,
                   "PRAGMA locking_mode = EXCLUSIVE;"
                   "PRAGMA synchronous = EXTRA;"
                   "PRAGMA fullfsync = ON;"
                   "PRAGMA checkpoint_fullfsync = ON;"
                   "PRAGMA cache_spill = OFF;"
                   "PRAGMA secure_delete = OFF;"
                   "PRAGMA cell_size_check = ON;"
                   "PRAGMA trusted_schema = OFF;"
                   "PRAGMA temp_store = MEMORY;"
                   "PRAGMA mmap_size = 0",
                   "cannot be set up", error);
}

/* store_set_meta's usual statement needs existing rows. */
static enum error_code insert_meta(struct store *store, const struct store_meta *rows,
                                   struct error *error)
{
    sqlite3_stmt **statement = &store->statements[STORE_SET_META];
    int result = sqlite3_prepare_v2(store->db, "INSERT INTO meta(key, bytes) VALUES(?1, ?2)", -1,
                                    statement, NULL);
    if (result == SQLITE_OK) result = store_set_meta(store, ~0u, rows);
    if (result == SQLITE_OK) result = journal_write_map(store);
    sqlite3_finalize(*statement);
    *statement = NULL;
    return result == SQLITE_OK ? ERROR_OK : store_fail_sql(store, "cannot be made", result, error);
}

static enum error_code create(struct store *store, const struct store_options *options,
                              struct error *error)
{
    if (!options->id)
        return error_set(error, ERROR_NOT_FOUND, "%s: there is no node data here",
                         store->names.folder);

    char sql[160];
    snprintf(sql, sizeof sql,
             "PRAGMA page_size = %" PRIu32 "; PRAGMA auto_vacuum = INCREMENTAL; BEGIN IMMEDIATE",
             options->page_size ? options->page_size : STORE_PAGE_SIZE);
    enum error_code code = execute(store, sql, "cannot be made", error);
    for (size_t i = 0; i < TABLE_COUNT && !code; i++)
        code = execute(store, tables[i], "cannot be made", error);

    struct store_meta rows = {.identity = {.incarnation = options->incarnation}};
    snprintf(rows.identity.id, sizeof rows.identity.id, "%s", options->id);
    if (!code) code = insert_meta(store, &rows, error);
    if (code) return code;

    snprintf(sql, sizeof sql, "PRAGMA application_id = %d; PRAGMA user_version = %d; COMMIT",
             STORE_APPLICATION_ID, STORE_FORMAT);
    return execute(store, sql, "cannot be made", error);
}

static enum error_code check_magic(struct store *store, struct error *error)
{
    int64_t id, format;
    enum error_code code = store_query_number(store, "PRAGMA application_id", &id, error);
    if (!code) code = store_query_number(store, "PRAGMA user_version", &format, error);
    if (code) return code;

    if (id != STORE_APPLICATION_ID) {
        return error_set(error, ERROR_VERSION,
                         "%s: this is not a Moonclave store (application id 0x%08" PRIx32
                         ", not 0x%08x): another program wrote it, or its header is damaged",
                         store->names.database, (uint32_t)id, STORE_APPLICATION_ID);
    }

    store->is_too_old = format > 0 && format < STORE_FORMAT;
    if (store->is_too_old) {
        return error_set(error, ERROR_VERSION,
                         "%s: an earlier release wrote this (format version %" PRId64
                         "), and moonclave %s cannot run it. Nothing was changed: take a backup "
                         "with that release, and restore it into empty data folders, as "
                         "`moonclave help upgrades` describes. If no earlier release has used "
                         "this folder, the file's header is corrupt",
                         store->names.database, format, MOONCLAVE_VERSION);
    }
    return format_check_version((uint64_t)format, STORE_FORMAT, store->names.database, error);
}

/* The schema's text is compared exactly: a damaged schema could still parse, and mean something
 * else. The statistics that another program's ANALYZE adds do no harm. */
static enum error_code check_schema(struct store *store, struct error *error)
{
    sqlite3_stmt *statement = NULL;
    int result = sqlite3_prepare_v2(
        store->db,
        "SELECT sql FROM sqlite_schema WHERE name NOT GLOB 'sqlite_stat[14]' ORDER BY name", -1,
        &statement, NULL);
    if (result != SQLITE_OK)
        return store_fail_sql(store, "its schema cannot be read", result, error);

    size_t count = 0;
    bool same = true;
    while ((result = sqlite3_step(statement)) == SQLITE_ROW) {
        const char *sql = (const char *)sqlite3_column_text(statement, 0);
        same = same && count < TABLE_COUNT && sql && strcmp(sql, tables[count]) == 0;
        count++;
    }
    sqlite3_finalize(statement);
    if (result != SQLITE_DONE)
        return store_fail_sql(store, "its schema cannot be read", result, error);

    if (same && count == TABLE_COUNT && !sqlite3_db_readonly(store->db, "main")) return ERROR_OK;
    struct error failure;
    error_set(&failure, ERROR_CORRUPT, "%s: its schema is damaged", store->names.database);
    return store_fail(store, &failure, error);
}

/* A WAL that grew with one large commit is truncated when it is filled again. */
static enum error_code enter_wal_mode(struct store *store, const struct store_options *options,
                                      struct error *error)
{
    sqlite3_stmt *statement = NULL;
    int result = sqlite3_prepare_v2(store->db, "PRAGMA journal_mode = WAL", -1, &statement, NULL);
    if (result == SQLITE_OK) result = sqlite3_step(statement);
    bool wal =
        result == SQLITE_ROW && strcmp((const char *)sqlite3_column_text(statement, 0), "wal") == 0;
    int finished = sqlite3_finalize(statement);
    if (result != SQLITE_ROW || finished != SQLITE_OK)
        return store_fail_sql(store, "WAL mode", result == SQLITE_ROW ? finished : result, error);
    if (!wal)
        return error_set(error, ERROR_INTERNAL, "%s: SQLite rejects WAL mode",
                         store->names.database);
    uint64_t page_size = options->page_size ? options->page_size : STORE_PAGE_SIZE;
    char sql[128];
    snprintf(sql, sizeof sql, "PRAGMA synchronous = FULL; PRAGMA journal_size_limit = %" PRIu64,
             page_size * store->checkpoint_pages * 3 / 2);
    return execute(store, sql, "cannot be set up", error);
}

static enum error_code prepare_all(struct store *store, struct error *error)
{
    for (int i = 0; i < STORE_STATEMENTS; i++) {
        int result = sqlite3_prepare_v3(store->db, statement_texts[i], -1,
                                        SQLITE_PREPARE_PERSISTENT, &store->statements[i], NULL);
        if (result != SQLITE_OK) return store_fail_sql(store, "cannot be used", result, error);
    }
    return ERROR_OK;
}

/* ---- opening ---- */

enum error_code store_schema_open(struct store *store, const struct store_options *options,
                                  struct error *error)
{
    int64_t pages, id;
    enum error_code code = connect(store, error);
    if (!code) code = store_query_number(store, "PRAGMA page_count", &pages, error);
    if (!code) code = store_query_number(store, "PRAGMA application_id", &id, error);
    if (code) return code;
    /* Setting auto_vacuum writes the first page in a transaction of its own, so a crash may leave
     * only that page. */
    code = pages <= 1 && id == 0 ? create(store, options, error) : check_magic(store, error);
    if (!code) code = check_schema(store, error);
    if (!code) code = enter_wal_mode(store, options, error);
    return code ? code : prepare_all(store, error);
}

void store_schema_close(struct store *store)
{
    for (int i = 0; i < STORE_STATEMENTS; i++)
        sqlite3_finalize(store->statements[i]);
    memset(store->statements, 0, sizeof store->statements);
    sqlite3_close(store->db);
    store->db = NULL;
    for (int key = 0; key < STORE_META_ROWS; key++)
        blob_unref(store->rows[key]);
    memset(store->rows, 0, sizeof store->rows);
}

int store_run(struct store *store, enum store_statement statement)
{
    int result = sqlite3_step(store->statements[statement]);
    int reset = sqlite3_reset(store->statements[statement]);
    return result == SQLITE_DONE ? reset : result;
}
