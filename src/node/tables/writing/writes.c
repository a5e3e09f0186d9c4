/*
 * The SQL_WRITE job. A commit is not synced unless the job says so: a crash takes the file back to
 * an earlier commit, and the log has the rest.
 */
#include "node/tables/writing/writer.h"

#include <errno.h>
#include <sys/stat.h>

#define CHECKPOINT_PAGES 8192 /* the length of the WAL at which a checkpoint is made: 32 MiB */
#define SIMULATED_PAGES  24   /* the same on a simulated disk */
#define ROW_PAGES        8    /* that changing one row may write, with its indexes */
#define LARGE_ROW_PAGES  256  /* the same for a row of 1 MiB */
#define STEP_PAGES_MIN   LARGE_ROW_PAGES
#define SCATTERED_BYTES  (1u << 20) /* A scattered write rewrites this much of the file. */

/* ---- writing on a disk that is nearly full ----
 *
 * The WAL must hold every page that a transaction changes. So a batch of scattered rows might never
 * fit, nor the very delete that is to free space. Such a write takes several transactions.
 * Meanwhile the file is at no index of the log, so no SELECT runs. After a full disk the host
 * repeats the same write, which continues where it has stopped. For the next process, the first row
 * of the table `_unfinished` has the write, and each further row says how far it has come. */

/* Returns the number of pages after which a transaction should end, or 0 if the disk has space for
 * any. */
static int64_t step_pages(struct tables_writer *tables)
{
    struct store_file file = sql_own_file(tables);
    uint64_t size, free_bytes = sql_free_space(tables);
    if (free_bytes == UINT64_MAX || store_file_size(&file, &size, NULL) != ERROR_OK) return 0;
    return free_bytes / 2 > size ? 0 : STEP_PAGES_MIN + (int64_t)(free_bytes / 4 / SQL_PAGE_BYTES);
}

static int pages_written(sqlite3 *db, bool resets)
{
    int pages = 0;
    sqlite3_db_status(db, SQLITE_DBSTATUS_CACHE_WRITE, &pages, &(int){0}, resets);
    return pages;
}

static int keep_unfinished(sqlite3 *db, struct sql_position position, struct slice changes,
                           size_t done)
{
    const uint64_t values[] = {position.index, position.hash,
                               hash_bytes(changes.data, changes.size), done};
    sqlite3_stmt *keep = NULL;

    int result = sql_execute(
        db,
        "CREATE TABLE IF NOT EXISTS _unfinished (log_index, state_hash, checksum, done, changes)");
    if (result == SQLITE_OK)
        result = sqlite3_prepare_v2(
            db,
            "INSERT INTO _unfinished SELECT ?, ?, ?, ?, iif(count(*), NULL, ?) FROM _unfinished",
            -1, &keep, NULL);

    for (int i = 0; i < 4 && result == SQLITE_OK; i++)
        result = sqlite3_bind_int64(keep, i + 1, (int64_t)values[i]);
    if (result == SQLITE_OK)
        result = sqlite3_bind_blob64(keep, 5, changes.data, changes.size, SQLITE_STATIC);
    if (result == SQLITE_OK) sqlite3_step(keep);
    int ended = sqlite3_finalize(keep);
    return result != SQLITE_OK ? result : ended;
}

static int next_transaction(struct tables_writer *tables, struct sql_position position,
                            struct slice changes, size_t done)
{
    sqlite3 *db = tables->writer.db;
    tables->unfinished = true;
    sql_exclude_readers(tables, true);
    int result = keep_unfinished(db, position, changes, done);
    if (result == SQLITE_OK) result = sql_commit(db);
    if (result != SQLITE_OK) return result;
    tables->done = done;
    pages_written(db, true);
    if (tables->copy == 0)
        result = sql_checkpoint(tables, SQLITE_CHECKPOINT_RESTART, CHECKPOINT_WAIT_MS);
    return result == SQLITE_OK || result == SQLITE_BUSY ? sql_begin(db) : result;
}

/* Begins and ends within a transaction, which is nearly always the same one. Deleting a row
 * overwrites all its pages, so each transaction first assumes large rows, and doubles its steps. */
static int change_in_steps(struct tables_writer *tables, struct sql_position position,
                           struct slice changes)
{
    sqlite3 *db = tables->writer.db;
    int result = SQLITE_OK;
    int64_t row_pages = LARGE_ROW_PAGES;
    pages_written(db, true);

    for (size_t done = tables->done; result == SQLITE_OK;) {
        const int64_t pages = step_pages(tables);
        result =
            sql_change(&tables->writer, changes, &done, pages > 0 ? pages / row_pages : INT64_MAX);
        if (result != SQLITE_OK || done >= changes.size) break;

        result = sql_is_stopping(tables) ? SQLITE_INTERRUPT : sqlite3_db_cacheflush(db);
        if (row_pages > ROW_PAGES) row_pages /= 2;
        if (result != SQLITE_OK || pages_written(db, false) < pages) continue;
        result = next_transaction(tables, position, changes, done);
        row_pages = LARGE_ROW_PAGES;
    }

    return result == SQLITE_OK && tables->unfinished
               ? sql_execute(db, "DROP TABLE IF EXISTS _unfinished")
               : result;
}

/* ---- writing ---- */

/* Writes to a deleted file succeed, and are lost when it is closed. The WAL may be empty only if a
 * checkpoint has emptied it. If that was another program's, then SQLite too counts no pages in the
 * WAL, or that checkpoint still has its lock. */
bool sql_is_in_place(struct tables_writer *tables)
{
    int moved = 0, pages = -1;
    struct stat wal;
    if (tables->options.vfs != NULL) return true;
    sqlite3_file_control(tables->writer.db, NULL, SQLITE_FCNTL_HAS_MOVED, &moved);
    if (stat(sqlite3_filename_wal(tables->names[SQL_OWN]), &wal) != 0)
        return !moved && errno != ENOENT;
    if (moved || wal.st_size > 0 || tables->wal_pages == 0) return !moved;
    int result =
        sqlite3_wal_checkpoint_v2(tables->writer.db, NULL, SQLITE_CHECKPOINT_PASSIVE, &pages, NULL);
    return result == SQLITE_BUSY || pages == 0;
}

/* Returns true if the last commit has written many pages besides those that it has added to the
 * file, which had `pages_before`. */
static bool was_scattered(sqlite3 *db, uint64_t pages_before)
{
    const uint64_t written = (uint64_t)pages_written(db, false);
    const uint64_t many = SCATTERED_BYTES / SQL_PAGE_BYTES;
    return written >= many &&
           written + pages_before >= many + sql_select_number(db, "PRAGMA page_count");
}

static int commit(struct tables_writer *tables, const struct sql_job *job, struct slice changes,
                  struct buffer *slots)
{
    struct sql_connection *writer = &tables->writer;
    int result =
        sql_execute(writer->db, job->sync || job->copy != 0 ? "PRAGMA synchronous = FULL"
                                                            : "PRAGMA synchronous = NORMAL");
    if (result == SQLITE_OK) result = sql_begin(writer->db);
    tables->checked.stamp = sql_select_number(writer->db, "SELECT commits + 1 FROM _moonclave");
    const uint64_t pages = sql_select_number(writer->db, "PRAGMA page_count");
    tables->checked.pages = (uint32_t)pages;

    /* After a part of the write, some old values are gone. */
    if (result == SQLITE_OK && job->watched != 0 && !tables->unfinished)
        result = sql_find_watched(writer, changes, job->watched, slots);
    if (result == SQLITE_OK) result = change_in_steps(tables, job->position, changes);
    if (result == SQLITE_OK) result = sql_release_pages(writer->db, job->release_pages);
    if (result == SQLITE_OK && tables->maintenance.size > 0)
        result = sql_execute(writer->db, (const char *)tables->maintenance.data);

    if (result == SQLITE_OK) result = sql_write_position(writer->db, job->position);
    if (result == SQLITE_OK && tables->separators.moving != NULL)
        result = sql_erase_separators(tables, tables->separators.moving);
    if (result == SQLITE_OK) result = sql_commit(writer->db);
    if (changes.size > 0) /* A write of statistics says nothing about the next rows. */
        tables->was_scattered = result == SQLITE_OK && was_scattered(writer->db, pages);
    tables->checked.stamp = tables->checked.pages = 0;
    return result;
}

/* Empties a WAL that has grown beside a frozen file, and takes much of the disk. The checkpoint
 * needs space for the new pages a second time, so the copy is given up while they still fit.
 * SELECTs must yield, because a node that rejects rows for lack of space would make no other
 * attempt. */
static enum error_code reclaim_wal(struct tables_writer *tables, struct sql_report *report)
{
    uint64_t size = sql_select_number(tables->writer.db, "PRAGMA page_count") * SQL_PAGE_BYTES;
    if (tables->copy != 0 && size <= tables->copy_size + sql_free_space(tables) / 2)
        return ERROR_OK;
    report->thawed = tables->copy != 0;
    sql_thaw(tables);
    sql_exclude_readers(tables, true);
    int result = sql_checkpoint(tables, SQLITE_CHECKPOINT_TRUNCATE, INSIST_WAIT_MS);
    sql_exclude_readers(tables, tables->unfinished);
    if (result == SQLITE_BUSY || result == SQLITE_FULL) return ERROR_OK;
    return sql_error_of(tables->names[SQL_OWN], NULL, result, &report->error);
}

/* A checkpoint that a reader or a full disk prevents is tried again later. Readers that always
 * overlap would keep the WAL growing, so it waits a little for them. A freeze truncates a long WAL,
 * because no checkpoint can do that until the copy ends. */
enum error_code sql_after_commit(struct tables_writer *tables, const struct sql_job *job,
                                 struct sql_report *report)
{
    if ((tables->copy != 0 || job->kind == SQL_THAW) && tables->wal_pages >= CHECKPOINT_PAGES &&
        (uint64_t)tables->wal_pages * SQL_PAGE_BYTES > sql_free_space(tables) / 2)
        return reclaim_wal(tables, report);

    int due = (job->kind == SQL_THAW ? 0 : tables->tried_pages) +
              (tables->options.vfs != NULL ? SIMULATED_PAGES : CHECKPOINT_PAGES);
    if (job->copy == 0 && (tables->copy != 0 || tables->wal_pages < due)) return ERROR_OK;

    bool insists = (job->copy != 0 || tables->tried_pages > 0) && !tables->blocked &&
                   tables->options.make_way != NULL;
    if (insists && !tables->options.make_way(tables->options.context)) return ERROR_OK;

    int mode = job->kind == SQL_THAW ? SQLITE_CHECKPOINT_TRUNCATE : SQLITE_CHECKPOINT_RESTART;
    if (job->copy != 0)
        mode = tables->wal_pages < CHECKPOINT_PAGES ? SQLITE_CHECKPOINT_FULL
                                                    : SQLITE_CHECKPOINT_TRUNCATE;
    int result = sql_checkpoint(tables, mode, insists ? INSIST_WAIT_MS : CHECKPOINT_WAIT_MS);
    if (result == SQLITE_BUSY || result == SQLITE_FULL || result == SQLITE_INTERRUPT)
        return ERROR_OK;
    if (result != SQLITE_OK || job->copy == 0 || !sql_pin(tables))
        return sql_error_of(tables->names[SQL_OWN], NULL, result, &report->error);

    tables->copy = job->copy;
    tables->frozen = sql_tracker_of(tables->writer.db)->version;
    tables->sent = (struct sql_pass){0};
    report->size = tables->copy_size = tables->frozen.pages * (uint64_t)tables->checked.page_bytes;
    return ERROR_OK;
}

/* The queue is not synced, because the next process gets these changes from the log again. */
static enum error_code read_queue(struct tables_writer *tables, const struct sql_job *job,
                                  struct sql_report *report)
{
    struct store_file file;
    const char *name = tables->names[SQL_QUEUE];
    buffer_reserve(&report->bytes, job->size);
    report->bytes.size = job->size;
    bool read =
        store_file_open(&file, tables->vfs, name, SQLITE_OPEN_READONLY | STORE_PLAIN_FILE, NULL) ==
            ERROR_OK &&
        store_file_read(&file, job->offset, report->bytes.data, job->size, NULL) == ERROR_OK;
    store_file_close(&file);
    if (read && hash_bytes(report->bytes.data, job->size) == job->checksum) return ERROR_OK;
    return error_set(&report->error, ERROR_IO, "%s: it is damaged or missing: start the node again",
                     name);
}

/* If an undamaged file rejects a statement, it would fail on every node. That is reported as
 * INTERNAL and not as CORRUPT, so that the nodes do not all set their files aside. */
static enum error_code explain_rejection(struct tables_writer *tables, struct error *error)
{
    if (sql_verify_file(tables->writer.db, false) != SQLITE_CORRUPT) return ERROR_INTERNAL;
    return sql_error_of(tables->names[SQL_OWN], NULL, SQLITE_CORRUPT, error);
}

enum error_code sql_write_own(struct tables_writer *tables, const struct sql_job *job,
                              struct sql_report *report)
{
    struct sql_connection *writer = &tables->writer;
    /* The host has forgotten the last copy, even if this write fails. */
    if (job->copy != 0) sql_thaw(tables);
    if (!sql_is_in_place(tables))
        return error_set(&report->error, ERROR_CORRUPT, "%s: it was deleted or moved",
                         tables->names[SQL_OWN]);
    if (job->size > 0 && read_queue(tables, job, report) != ERROR_OK) return report->error.code;

    struct buffer slots = {0};
    int result =
        commit(tables, job, job->size > 0 ? buffer_slice(&report->bytes) : job->bytes, &slots);
    buffer_deinit(&report->bytes);
    report->bytes = slots;
    report->position = job->position;
    report->was_scattered = tables->was_scattered;

    if (result == SQLITE_OK && tables->unfinished) {
        tables->unfinished = false;
        tables->done = 0;
        sql_exclude_readers(tables, false);
    }
    if (result == SQLITE_OK) return sql_after_commit(tables, job, report);

    enum error_code code = sql_error_of(tables->names[SQL_OWN], writer->db, result, &report->error);
    const bool is_rejected =
        code == ERROR_CORRUPT && result != SQLITE_CORRUPT && result != SQLITE_NOTADB;
    /* Even a damaged file may get further jobs, which the host has already submitted. */
    result = sqlite3_get_autocommit(writer->db) ? SQLITE_OK : sql_execute(writer->db, "ROLLBACK");
    if (is_rejected) return report->error.code = explain_rejection(tables, &report->error);
    if (code != ERROR_DISK_FULL && code != ERROR_UNAVAILABLE) return code;

    /* The writer gets its previous schema back. */
    if (result == SQLITE_OK) result = sql_read_position(writer->db, &report->position, writer);
    if (result == SQLITE_OK && tables->copy == 0) /* so that the WAL's space can be used again */
        result = sql_checkpoint(tables, SQLITE_CHECKPOINT_RESTART, CHECKPOINT_WAIT_MS);
    if (result == SQLITE_OK || result == SQLITE_BUSY || result == SQLITE_FULL) return code;
    return sql_error_of(tables->names[SQL_OWN], writer->db, result, &report->error);
}

enum error_code sql_finish_write(struct tables_writer *tables, struct sql_report *report)
{
    struct sql_job job = {.kind = SQL_WRITE, .sync = true};
    sqlite3_stmt *row;
    int result = sqlite3_prepare_v2(
        tables->writer.db,
        "SELECT log_index, state_hash, changes, checksum, (SELECT max(done) FROM _unfinished)"
        " FROM _unfinished ORDER BY rowid",
        -1, &row, NULL);
    tables->unfinished = result != SQLITE_ERROR;
    tables->done = 0;
    if (!tables->unfinished) return ERROR_OK;

    if (result == SQLITE_OK && (result = sqlite3_step(row)) == SQLITE_ROW) {
        job.position = (struct sql_position){(uint64_t)sqlite3_column_int64(row, 0),
                                             (uint64_t)sqlite3_column_int64(row, 1)};
        const void *changes = sqlite3_column_blob(row, 2);
        buffer_append(&report->bytes, changes, (size_t)sqlite3_column_bytes(row, 2));
        job.bytes = buffer_slice(&report->bytes);
        tables->done = (size_t)sqlite3_column_int64(row, 4);
        if (hash_bytes(job.bytes.data, job.bytes.size) != (uint64_t)sqlite3_column_int64(row, 3))
            result = SQLITE_CORRUPT;
    }
    sqlite3_finalize(row);

    if (result == SQLITE_DONE) result = SQLITE_CORRUPT;
    enum error_code code = result == SQLITE_ROW
                               ? sql_write_own(tables, &job, report)
                               : sql_error_of(tables->names[SQL_OWN], NULL, result, &report->error);
    if (code == ERROR_OK) return code;

    sql_exclude_readers(tables, true); /* They are admitted if only the checkpoint has failed. */
    sql_close_own(tables, false);
    return code;
}
