/*
 * Opens and closes the writer's connection, and makes its checkpoints.
 *
 * A checkpoint must wait for readers of older versions. No write happens meanwhile, so new SELECTs
 * wait too. It therefore waits only for short SELECTs. While a long SELECT or another program is
 * reading, the attempt fails at once, and is repeated later.
 */
#include "node/tables/writing/writer.h"

#include "base/memory.h"
#include "node/store/store.h"
#include "node/tables/expired.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

#define CHECKPOINT_RETRY_MS 2
#define PROGRESS_STEPS      100000
/* The writer's cache of pages. Sorting for a new index takes as much again. */
#define CACHE_BYTES memory_fraction(32, 32u << 20)

enum error_code sql_error_of(const char *name, sqlite3 *db, int result, struct error *error)
{
    enum error_code code = result == SQLITE_INTERRUPT ? ERROR_UNAVAILABLE : store_error_of(result);
    if (code == ERROR_OK) return code;
    bool is_last = db != NULL && (sqlite3_errcode(db) & 0xff) == (result & 0xff);
    if (is_last && sqlite3_extended_errcode(db) == SQLITE_IOERR_SHMMAP)
        return error_set(error, code,
                         "%s: its WAL index cannot be mapped into memory (shared mmap): use a "
                         "folder on a local file system such as ext4 or XFS",
                         name);
    return error_set(error, code, "%s: %s", name,
                     sql_take_damage(is_last ? sqlite3_errmsg(db) : sqlite3_errstr(result)));
}

int sql_is_stopping(void *context)
{
    const struct tables_writer *tables = context;
    return tables->options.stopping != NULL && atomic_load(tables->options.stopping);
}

/* This hook also turns off automatic checkpoints. */
static int committed(void *context, sqlite3 *db, const char *name, int pages)
{
    struct tables_writer *tables = context;
    (void)db, (void)name;
    tables->wal_pages = pages;
    if (pages < tables->tried_pages) tables->tried_pages = 0;
    return SQLITE_OK;
}

int sql_connect(struct tables_writer *tables, enum sql_file file, sqlite3 **db)
{
    bool simulated = tables->options.vfs != NULL;
    int result = sql_open_database(tables->names[file], db, STORE_CREATE | SQLITE_OPEN_NOMUTEX,
                                   tables->checked.name);
    if (result != SQLITE_OK) return result;

    sqlite3_file_control(*db, NULL, SQLITE_FCNTL_RESERVE_BYTES, &(int){SQL_TRAILER_BYTES});
    sqlite3_progress_handler(*db, PROGRESS_STEPS, sql_is_stopping, tables);
    sqlite3_busy_timeout(*db, simulated ? 0 : LOCK_WAIT_MS);
    if (simulated || file != SQL_OWN) result = sql_execute(*db, "PRAGMA locking_mode = EXCLUSIVE");
    if (result == SQLITE_OK)
        result = sql_execute(*db, simulated ? "PRAGMA page_size = 512; PRAGMA temp_store = MEMORY"
                                            : "PRAGMA page_size = 4096");

    char cache[48];
    snprintf(cache, sizeof cache, "PRAGMA cache_size = -%" PRIu64, CACHE_BYTES / 1024);
    if (result == SQLITE_OK) result = sql_execute(*db, cache);

    /* PRAGMA auto_vacuum writes to the file even if it changes nothing. */
    uint64_t pages = 0;
    if (result == SQLITE_OK) result = sql_read_number(*db, "PRAGMA page_count", &pages);
    if (result == SQLITE_OK && pages == 0)
        result = sql_execute(*db, "PRAGMA auto_vacuum = INCREMENTAL");

    if (result == SQLITE_OK) result = sql_words_define_tokenizer(*db);
    if (result != SQLITE_OK) return result;
    return sql_execute(*db,
                       "PRAGMA synchronous = FULL; PRAGMA journal_mode = WAL;"
                       "PRAGMA journal_size_limit = 67108864; PRAGMA cell_size_check = ON; PRAGMA "
                       "secure_delete = ON");
}

size_t sql_piece_bytes(const struct tables_writer *tables)
{
    return tables->options.vfs != NULL ? 32 : 2 * SQL_PAGE_BYTES;
}

/* The pages of a write that takes several transactions have the stamp of the last one. */
static uint64_t last_stamp(sqlite3 *db)
{
    return sql_select_number(db, "SELECT commits + (SELECT count(*) FROM sqlite_master"
                                 " WHERE name = '_unfinished') FROM _moonclave");
}

int sql_verify_stamps(sqlite3 *db)
{
    return sql_verify_wal(db, last_stamp(db), NULL);
}

int sql_create_own_tables(sqlite3 *db)
{
    int result = sql_begin(db);
    if (result != SQLITE_OK) return result;
    result = sql_execute(
        db, "CREATE TABLE IF NOT EXISTS _moonclave (log_index INTEGER, state_hash INTEGER,"
            " commits INTEGER, schema BLOB);"
            "INSERT INTO _moonclave SELECT 0, 0, 0, x'' WHERE NOT EXISTS (SELECT 1 FROM "
            "_moonclave)");
    if (result == SQLITE_OK) result = sql_create_records(db);
    if (result == SQLITE_OK) result = sql_create_expired(db);
    return result != SQLITE_OK ? result : sql_commit(db);
}

struct checkpoint_wait {
    struct sql_lookups *lookups;
    int limit_ms;
};

/* The busy handler of a checkpoint. A lookup may have begun a transaction while the pages were
 * being copied, and would keep it open. */
static int wait_for_readers(void *context, int attempts)
{
    const struct checkpoint_wait *wait = context;
    if (attempts * CHECKPOINT_RETRY_MS > wait->limit_ms) return 0;
    if (attempts > 0) sqlite3_sleep(CHECKPOINT_RETRY_MS);
    sql_lookups_expire(wait->lookups);
    return 1;
}

int sql_checkpoint(struct tables_writer *tables, int mode, int wait_ms)
{
    sqlite3 *db = tables->writer.db;
    const int before = tables->copied_pages;
    struct checkpoint_wait wait = {&tables->lookups, tables->blocked ? 0 : wait_ms};
    sql_lookups_expire(&tables->lookups);
    sqlite3_busy_handler(db, wait_for_readers, &wait);
    int result = sqlite3_wal_checkpoint_v2(db, NULL, mode, NULL, &tables->copied_pages);
    sqlite3_busy_timeout(db, LOCK_WAIT_MS);
    /* This node's own SELECTs never outlast INSIST_WAIT_MS. */
    tables->blocked = result == SQLITE_BUSY && (tables->blocked ? tables->copied_pages == before
                                                                : wait_ms == INSIST_WAIT_MS);
    struct sql_frames *frames = &sql_tracker_of(db)->frames;
    if (result == SQLITE_OK) frames->copied = frames->committed;
    if (result == SQLITE_OK && mode == SQLITE_CHECKPOINT_TRUNCATE) tables->wal_pages = 0;
    tables->tried_pages =
        result == SQLITE_OK && mode != SQLITE_CHECKPOINT_FULL ? 0 : tables->wal_pages;
    return result;
}

void sql_close_own(struct tables_writer *tables, bool checkpoints)
{
    sql_thaw(tables);
    if (tables->writer.db != NULL && !checkpoints)
        sqlite3_db_config(tables->writer.db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, NULL);
    sql_disconnect(&tables->writer);
    assert(tables->lookups.connection.db == NULL);
    sql_cached_close(&tables->lookups.cached);
    tables->wal_pages = tables->tried_pages = 0;
    tables->purge_token = tables->separators.version = 0;
}

/* Copies the recovered frames to the database file, and empties the WAL. A page that still lags
 * behind a frame may be left from an interrupted checkpoint, whose frames were then dropped as
 * damaged. The frame may also be of a transaction that was rolled back, so the checksum of the
 * whole file decides. */
static int finish_recovery(struct tables_writer *tables)
{
    sqlite3 *db = tables->writer.db;
    bool lags = false;
    int result = sql_checkpoint(tables, SQLITE_CHECKPOINT_FULL, CHECKPOINT_WAIT_MS);
    if (result == SQLITE_OK) result = sql_verify_wal(db, last_stamp(db), &lags);
    if (result == SQLITE_OK && lags) result = sql_verify_file(db, false);
    if (result != SQLITE_OK) return result;
    return sql_checkpoint(tables, SQLITE_CHECKPOINT_TRUNCATE, CHECKPOINT_WAIT_MS);
}

/* What a killed process wrote may be in the page cache only, even after a sync that failed. The
 * checkpoint writes it again. If another program is reading, the commit after it still syncs the
 * WAL. */
enum error_code sql_open_own(struct tables_writer *tables, struct sql_report *report)
{
    assert(tables->writer.db == NULL);
    assert(tables->copy == 0);

    struct sql_connection *writer = &tables->writer;
    writer->piece_bytes = sql_piece_bytes(tables);
    int result = sql_connect(tables, SQL_OWN, &writer->db);
    if (result == SQLITE_OK) sqlite3_wal_hook(writer->db, committed, tables);
    /* On a simulated disk, this connection also runs the SELECTs. */
    if (result == SQLITE_OK && tables->options.vfs != NULL)
        result = sql_words_disable_excerpts(writer->db);

    if (result == SQLITE_OK) result = sql_create_own_tables(writer->db);
    if (result == SQLITE_OK) result = sql_read_position(writer->db, &report->position, writer);
    if (result == SQLITE_OK) result = sql_verify_stamps(writer->db);
    if (result == SQLITE_OK) {
        result = finish_recovery(tables);
        if (result == SQLITE_OK || result == SQLITE_BUSY) result = sql_begin(writer->db);
    }

    if (result == SQLITE_OK) result = sql_search_update(writer->db, sql_parsed_tables(writer));
    if (result == SQLITE_OK) result = sql_write_position(writer->db, report->position);
    if (result == SQLITE_OK) result = sql_commit(writer->db);

    enum error_code code = sql_error_of(tables->names[SQL_OWN], writer->db, result, &report->error);
    if (code != ERROR_OK) sql_close_own(tables, false);
    return code;
}

void sql_exclude_readers(struct tables_writer *tables, bool excluded)
{
    sql_lookups_admit(&tables->lookups, !excluded && tables->writer.db != NULL);
    if (tables->options.exclude_readers != NULL)
        tables->options.exclude_readers(tables->options.context, excluded);
}

/* The file is read through SQLite's own descriptor, because closing another one would release
 * SQLite's locks. */
struct store_file sql_own_file(struct tables_writer *tables)
{
    struct store_file file = {.name = tables->names[SQL_OWN]};
    sqlite3_file_control(tables->writer.db, NULL, SQLITE_FCNTL_FILE_POINTER, &file.handle);
    return file;
}

uint64_t sql_free_space(const struct tables_writer *tables)
{
    return tables->options.vfs == NULL ? store_free_bytes(tables->options.folder) : UINT64_MAX;
}
