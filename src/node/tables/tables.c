/* Runs the jobs of replicated/rows/jobs.h. writer.h lists the files that do the larger ones. */
#include "node/tables/writing/writer.h"

#include "base/memory.h"
#include "node/store/inspect/vfs_overlay.h"
#include "node/tables/indexes.h"

#include <assert.h>
#include <unistd.h>

#define REBUILD_COPIES \
    3                  /* of a search index: in the WAL, in a statement journal, and for merging */
#define SCAN_PAGES 256 /* that one SQL_SCAN job verifies */

static const char *const file_names[SQL_FILES] = {SQL_FILE, "tables.damaged", "tables.incoming",
                                                  "tables.restore", "tables.queue"};

/* Makes a checkpoint that is not due yet. Its failure must not postpone the next regular one, or a
 * failure in each scan would let the WAL grow. */
static int checkpoint_early(struct tables_writer *tables, int mode)
{
    const int tried_pages = tables->tried_pages;
    const int result = sql_checkpoint(tables, mode, CHECKPOINT_WAIT_MS);
    if (result != SQLITE_OK) tables->tried_pages = tried_pages;
    return result;
}

/* Another program may have emptied the WAL. So unless the file is frozen, which prevents that, a
 * page counts as damaged only after a complete checkpoint. */
static enum error_code scan(struct tables_writer *tables, struct error *error)
{
    sqlite3 *db = tables->writer.db;
    if (db == NULL) return ERROR_OK;
    int result = sql_scan_pages(db, SCAN_PAGES);
    if (result == SQLITE_CORRUPT && tables->copy == 0) {
        sql_take_damage(NULL);
        result = checkpoint_early(tables, SQLITE_CHECKPOINT_RESTART);
        if (result == SQLITE_OK) result = sql_scan_pages(db, 1);
    }
    if (result == SQLITE_OK) result = sql_conclude_scan(db);
    return sql_error_of(tables->names[SQL_OWN], NULL, result, error);
}

/* Stores new statistics by a write that changes no row. If the disk is full or the file is locked,
 * a later call tries again. */
static enum error_code refresh_statistics(struct tables_writer *tables, struct sql_report *report)
{
    struct sql_connection *writer = &tables->writer;
    if (writer->db == NULL || tables->copy != 0 || tables->unfinished) return ERROR_OK;
    struct sql_job job = {.kind = SQL_WRITE};
    struct buffer *update = &tables->maintenance;
    int result =
        sql_statistics_step(&writer->statistics, writer->db, sql_parsed_tables(writer), update);
    if (update->size > 0) result = sql_read_position(writer->db, &job.position, NULL);
    enum error_code code = sql_error_of(tables->names[SQL_OWN], writer->db, result, &report->error);
    if (code == ERROR_OK && update->size > 0) code = sql_write_own(tables, &job, report);
    buffer_deinit(update);
    if (code != ERROR_OK) sql_statistics_reset(&writer->statistics);
    return code == ERROR_DISK_FULL || code == ERROR_UNAVAILABLE ? ERROR_OK : code;
}

/* Returns some free pages to the file system, by a write that changes no row. It is the checkpoint
 * that truncates the file. If a reader prevents that, a later call tries again. */
static enum error_code shrink(struct tables_writer *tables, struct sql_report *report)
{
    sqlite3 *db = tables->writer.db;
    if (db == NULL || tables->copy != 0 || tables->unfinished) return ERROR_OK;

    struct store_file file = sql_own_file(tables);
    struct sql_job job = {.kind = SQL_WRITE};
    uint64_t size, pages = 0, free_pages = 0;
    if (store_file_size(&file, &size, &report->error) != ERROR_OK) return report->error.code;
    int result = sql_read_position(db, &job.position, NULL);
    if (result == SQLITE_OK) result = sql_read_number(db, "PRAGMA page_count", &pages);
    if (result == SQLITE_OK) result = sql_read_number(db, "PRAGMA freelist_count", &free_pages);
    if (result != SQLITE_OK) return sql_error_of(file.name, db, result, &report->error);

    if (size <= pages * (uint64_t)tables->checked.page_bytes) {
        job.release_pages =
            sql_plan_shrinking(&tables->shrinking, pages, free_pages, sql_free_space(tables));
        if (job.release_pages == 0) return ERROR_OK;
        const enum error_code code = sql_write_own(tables, &job, report);
        if (code != ERROR_OK) return code;
    }

    result = checkpoint_early(tables, SQLITE_CHECKPOINT_TRUNCATE);
    return sql_error_of(file.name, NULL, result, &report->error);
}

/* Erases deleted words from the search indexes, by a write that changes no row. The host repeats a
 * purge until it succeeds, so a write that is too large would keep filling the disk. */
static enum error_code rebuild_search(struct tables_writer *tables, uint64_t token,
                                      struct sql_report *report)
{
    struct sql_connection *writer = &tables->writer;
    const struct slice schema = buffer_slice(&writer->schema);
    struct sql_job job = {.kind = SQL_WRITE};
    if (tables->unfinished) return ERROR_UNAVAILABLE;

    int result = sql_read_position(writer->db, &job.position, NULL);
    if (result == SQLITE_OK && tables->purge_token != token)
        result = sql_search_measure(writer->db, schema, &tables->unpurged_bytes);
    if (result != SQLITE_OK)
        return sql_error_of(tables->names[SQL_OWN], writer->db, result, &report->error);

    tables->purge_token = token;
    if (tables->unpurged_bytes == 0) return ERROR_OK;
    if (sql_free_space(tables) / REBUILD_COPIES < tables->unpurged_bytes) return ERROR_DISK_FULL;

    sql_search_write_rebuilds(&tables->maintenance, schema);
    buffer_append_byte(&tables->maintenance, 0);
    const enum error_code code = sql_write_own(tables, &job, report);
    buffer_deinit(&tables->maintenance);
    if (code == ERROR_OK) tables->unpurged_bytes = 0;
    return code;
}

static enum error_code purge(struct tables_writer *tables, uint64_t token,
                             struct sql_report *report)
{
    assert(tables->copy == 0);
    struct error *error = &report->error;
    enum error_code code = rebuild_search(tables, token, report);
    if (code == ERROR_OK) code = sql_purge_separators(tables, token, report);
    if (code != ERROR_OK) return code;
    bool may =
        tables->options.make_way == NULL || tables->options.make_way(tables->options.context);
    int result =
        may ? sql_checkpoint(tables, SQLITE_CHECKPOINT_TRUNCATE, INSIST_WAIT_MS) : SQLITE_BUSY;
    if (result == SQLITE_BUSY) return ERROR_UNAVAILABLE;
    if (result != SQLITE_OK) return sql_error_of(tables->names[SQL_OWN], NULL, result, error);
    return sql_delete_database(tables, SQL_ASIDE, true, error);
}

static enum error_code hash_range(struct tables_writer *tables, const struct sql_job *job,
                                  struct sql_report *report)
{
    if (tables->unfinished || !sql_is_in_place(tables)) return ERROR_UNAVAILABLE;
    const char *vfs = tables->options.vfs == NULL ? tables->checked.name : NULL;
    const int result = sql_hash_range(&tables->writer, vfs, job, &report->bytes);

    /* If the file was deleted while it was being opened, SQLite has reported an I/O error. */
    if (result != SQLITE_OK && !sql_is_in_place(tables)) return ERROR_UNAVAILABLE;
    return sql_error_of(tables->names[SQL_OWN], NULL, result, &report->error);
}

void tables_writer_run(struct tables_writer *tables, const struct sql_job *job,
                       struct sql_report *report)
{
    enum error_code code = ERROR_OK;
    *report = (struct sql_report){0};
    if (tables->failed) {
        error_set(&report->error, ERROR_IO, "%s: the disk has failed before",
                  tables->names[SQL_OWN]);
        return;
    }

    switch (job->kind) {
    case SQL_OPEN:
    case SQL_DISCARD:
    case SQL_ADOPT:
    case SQL_RESTORE: code = sql_reopen(tables, job, report); break;
    case SQL_WRITE: code = sql_write_own(tables, job, report); break;
    case SQL_READ:
    case SQL_READ_PACKED: code = sql_read_frozen(tables, job, report); break;
    case SQL_THAW:
        sql_thaw(tables);
        code = sql_after_commit(tables, job, report);
        break;
    case SQL_SCAN:
        code = scan(tables, &report->error);
        if (code == ERROR_OK) code = refresh_statistics(tables, report);
        if (code == ERROR_OK) code = shrink(tables, report);
        break;
    case SQL_PURGE: code = purge(tables, job->token, report); break;
    case SQL_HASH_RANGE: code = hash_range(tables, job, report); break;
    case SQL_RECEIVE: code = sql_receive_piece(tables, job, &report->error); break;
    case SQL_CHECK: code = sql_check_received(tables, job->file, report); break;
    case SQL_DELETE: code = sql_delete_database(tables, job->file, true, &report->error); break;
    }

    /* The host syncs only a file that has all rows, before a snapshot shortens the log. */
    if (code == ERROR_OK && job->kind == SQL_WRITE && job->sync)
        code = sql_delete_aside(tables, &report->error);

    if (code == ERROR_OK && tables->writer.db != NULL &&
        (sql_changes_file(job->kind) || job->kind == SQL_SCAN)) {
        const uint64_t page_bytes = (uint64_t)tables->checked.page_bytes;
        report->file_bytes = sql_select_number(tables->writer.db, "PRAGMA page_count") * page_bytes;
        report->unused_bytes =
            sql_select_number(tables->writer.db, "PRAGMA freelist_count") * page_bytes;
    }
    if (sql_changes_file(job->kind) || job->kind == SQL_THAW || job->kind == SQL_SCAN)
        report->wal =
            (struct sql_wal){(uint64_t)tables->wal_pages * SQL_PAGE_BYTES, tables->blocked};

    /* Lookups see the new rows only after their read transaction has ended. */
    if (job->file != SQL_QUEUE) sql_lookups_expire(&tables->lookups);
    report->error.code = code;
    if (code == ERROR_IO) tables->failed = true;
}

struct tables_writer *tables_writer_new(const struct tables_writer_options *options)
{
    struct tables_writer *tables = memory_zero(1, sizeof *tables);
    tables->options = *options;
    sql_lookups_init(&tables->lookups);
    tables->vfs = store_vfs(options->vfs);
    tables->shrinking.spare_pages = options->vfs != NULL ? 2 : SQL_SPARE_PAGES;
    sql_vfs_init(&tables->checked, tables->vfs, options->vfs != NULL ? 512 : SQL_PAGE_BYTES);
    for (int i = 0; i < SQL_FILES; i++)
        tables->names[i] = store_name_in(options->folder, file_names[i]);
    return tables;
}

void tables_writer_free(struct tables_writer *tables)
{
    if (tables == NULL) return;
    sql_lookups_deinit(&tables->lookups);
    sql_close_own(tables, !tables->failed);
    sqlite3_vfs_unregister(&tables->checked.base);
    for (int i = 0; i < SQL_FILES; i++)
        sqlite3_free_filename((char *)(uintptr_t)tables->names[i]);
    memory_free(tables);
}

sqlite3 *tables_writer_connection(struct tables_writer *tables)
{
    return tables->writer.db;
}

void tables_writer_set_temporary_folder(const char *folder)
{
    sqlite3_temp_directory = sqlite3_mprintf("%s", folder);
}

bool tables_writer_exist(const char *folder, enum sql_file file)
{
    const char *name = store_name_in(folder, file_names[file]);
    bool found = access(name, F_OK) == 0;
    sqlite3_free_filename((char *)(uintptr_t)name);
    return found;
}

/* A node that was killed while it created the file leaves it without tables, at position 0. */
static int inspect(sqlite3 *db, const char *name, struct sql_digest *digest)
{
    uint64_t tables = 0;
    *digest = (struct sql_digest){0};
    int result = sql_read_number(db, "SELECT count(*) FROM sqlite_master", &tables);
    if (result != SQLITE_OK || tables == 0) return result;
    result = sql_read_position(db, &digest->position, NULL);
    if (result == SQLITE_OK) result = sql_words_define_tokenizer(db);
    if (result == SQLITE_OK) result = sql_verify_stamps(db);
    if (result == SQLITE_OK)
        result = sql_check_file(db, access(sqlite3_filename_wal(name), F_OK) == 0,
                                "PRAGMA integrity_check(1)");
    if (result == SQLITE_OK) result = tables_writer_digest(db, digest);
    return result;
}

/* The overlay keeps what SQLite writes when it recovers a WAL. */
enum error_code tables_writer_inspect(const char *folder, struct sql_digest *digest,
                                      struct error *error)
{
    const char *name = store_name_in(folder, SQL_FILE);
    sqlite3 *db = NULL;
    struct sql_vfs checked;
    sql_vfs_init(&checked, store_overlay(), SQL_PAGE_BYTES);
    int result = sql_open_database(name, &db, SQLITE_OPEN_READWRITE, checked.name);
    if (result == SQLITE_OK) sqlite3_db_config(db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, NULL);
    if (result == SQLITE_OK) result = sql_execute(db, "PRAGMA locking_mode = EXCLUSIVE");
    if (result == SQLITE_OK) result = inspect(db, name, digest);
    enum error_code code = sql_error_of(SQL_FILE, db, result, error);
    sqlite3_close(db);
    sqlite3_vfs_unregister(&checked.base);
    sqlite3_free_filename((char *)(uintptr_t)name);
    return code;
}

enum error_code tables_writer_complete(const char *folder, bool is_portable, struct error *error)
{
    struct tables_writer *tables =
        tables_writer_new(&(struct tables_writer_options){.folder = folder});
    struct sql_connection *file = &tables->writer;
    int result = sql_connect(tables, SQL_OWN, &file->db);
    if (result == SQLITE_OK) result = sql_read_position(file->db, &(struct sql_position){0}, file);
    if (result == SQLITE_OK) result = sql_begin(file->db);
    const struct slice schema = buffer_slice(&file->schema);
    if (result == SQLITE_OK && is_portable) result = sql_drop_folded(file->db, schema);
    if (result == SQLITE_OK && is_portable) result = sql_search_make_portable(file->db, schema);
    if (result == SQLITE_OK) result = sql_search_update(file->db, sql_parsed_tables(file));
    if (result == SQLITE_OK) result = sql_commit(file->db);
    if (result == SQLITE_OK) result = sqlite3_wal_checkpoint(file->db, NULL);
    const enum error_code code = sql_error_of(tables->names[SQL_OWN], file->db, result, error);
    tables_writer_free(tables);
    return code;
}
