/* Receives, checks, moves and deletes whole files of tables. */
#include "node/tables/writing/writer.h"

#include "node/store/store.h"

#include <assert.h>
#include <stdio.h>

/* A received file is synced after every so many bytes, so that no sync delays the writes of the
 * log. */
#define SYNC_BYTES (8u << 20)

/* ---- deleting and moving ---- */

static enum error_code delete_named(struct tables_writer *tables, enum sql_file file,
                                    const char *ending, struct error *error)
{
    char *name = sqlite3_mprintf("%s%s", tables->names[file], ending);
    int result = tables->vfs->xDelete(tables->vfs, name, 1);
    enum error_code code =
        sql_error_of(name, NULL, result == SQLITE_IOERR_DELETE_NOENT ? SQLITE_OK : result, error);
    sqlite3_free(name);
    return code;
}

/* A database without its WAL may look intact and lack pages. So the database goes first. */
enum error_code sql_delete_database(struct tables_writer *tables, enum sql_file file, bool itself,
                                    struct error *error)
{
    static const char *const endings[] = {"", "-wal", "-shm", "-journal"};
    enum error_code code = ERROR_OK;
    for (size_t i = !itself; i < sizeof endings / sizeof *endings && code == ERROR_OK; i++)
        code = delete_named(tables, file, endings[i], error);
    return code;
}

bool sql_exists(struct tables_writer *tables, const char *name)
{
    bool found = true;
    return store_file_exists(tables->vfs, name, &found, NULL) != ERROR_OK || found;
}

/* The first sync keeps a deleted WAL from coming back beside another database. */
static enum error_code move(struct tables_writer *tables, const char *from, const char *to,
                            struct error *error)
{
    const struct tables_writer_options *options = &tables->options;
    bool moved = options->rename != NULL
                     ? options->rename(options->context, from, to)
                     : store_sync_parent(to) && rename(from, to) == 0 && store_sync_parent(to);
    return moved ? ERROR_OK
                 : error_set(error, ERROR_IO, "%s: it cannot be renamed to %s", from, to);
}

enum error_code sql_delete_aside(struct tables_writer *tables, struct error *error)
{
    return sql_exists(tables, tables->names[SQL_ASIDE])
               ? sql_delete_database(tables, SQL_ASIDE, true, error)
               : ERROR_OK;
}

/* A damaged file may be the last one that has some rows. While an earlier one is still set aside,
 * the node's own file is only the empty replacement, or has only rows that the log has too. */
static enum error_code set_aside(struct tables_writer *tables, struct error *error)
{
    const char *own = tables->names[SQL_OWN], *aside = tables->names[SQL_ASIDE];
    sql_close_own(tables, false);
    if (!sql_exists(tables, own) || sql_exists(tables, aside))
        return sql_delete_database(tables, SQL_OWN, true, error);
    enum error_code code = sql_delete_database(tables, SQL_ASIDE, true, error);
    if (code == ERROR_OK) code = move(tables, own, aside, error);
    if (code == ERROR_OK && sql_exists(tables, sqlite3_filename_wal(own)))
        code = move(tables, sqlite3_filename_wal(own), sqlite3_filename_wal(aside), error);
    return code != ERROR_OK ? code : sql_delete_database(tables, SQL_OWN, false, error);
}

/* Closing deletes the WAL, unless another program has the file open. A crash then leaves the old
 * file or the new. */
static enum error_code replace_own(struct tables_writer *tables, enum sql_file by,
                                   struct error *error)
{
    assert(by != SQL_OWN);
    sql_close_own(tables, true);
    if (sql_exists(tables, sqlite3_filename_wal(tables->names[by])))
        return error_set(error, ERROR_DISK_FULL, "%s: its checkpoint is not complete",
                         tables->names[by]);
    if (sql_delete_aside(tables, error) != ERROR_OK) return error->code;
    enum error_code code = sql_delete_database(
        tables, SQL_OWN, sql_exists(tables, sqlite3_filename_wal(tables->names[SQL_OWN])), error);
    return code != ERROR_OK ? code : move(tables, tables->names[by], tables->names[SQL_OWN], error);
}

/* ---- receiving ---- */

enum error_code sql_receive_piece(struct tables_writer *tables, const struct sql_job *job,
                                  struct error *error)
{
    assert(job->file != SQL_OWN); /* only SQLite writes to the open database */
    if (job->file == SQL_OF_BACKUP) tables->is_backup_checked = false;
    enum error_code code =
        job->offset == 0 ? sql_delete_database(tables, job->file, true, error) : ERROR_OK;
    if (code != ERROR_OK) return code;

    struct store_file file;
    uint64_t end = job->offset + job->bytes.size;
    code = store_file_open(&file, tables->vfs, tables->names[job->file],
                           STORE_CREATE | STORE_PLAIN_FILE, error);
    /* A VFS accepts at most 64 KiB in one write. */
    for (size_t at = 0; code == ERROR_OK && at < job->bytes.size; at += 65536)
        code = store_file_write(&file, job->offset + at, job->bytes.data + at,
                                job->bytes.size - at < 65536 ? job->bytes.size - at : 65536, error);

    if (code == ERROR_OK && job->offset / SYNC_BYTES != end / SYNC_BYTES)
        code = store_file_sync(&file, error);
    store_file_close(&file);
    return code;
}

static int stop_at_damage(void *context, int count, char **values, char **names)
{
    (void)context, (void)count, (void)names;
    return values[0] == NULL || strcmp(values[0], "ok") != 0;
}

int sql_check_file(sqlite3 *db, bool has_wal, const char *pragma)
{
    int result = sql_verify_file(db, has_wal);
    if (result == SQLITE_OK) result = sqlite3_exec(db, pragma, stop_at_damage, NULL, NULL);
    return result == SQLITE_ABORT ? SQLITE_CORRUPT : result;
}

enum error_code sql_check_received(struct tables_writer *tables, enum sql_file which,
                                   struct sql_report *report)
{
    struct store_file file;
    sqlite3 *db = NULL;
    enum error_code code = store_file_open(&file, tables->vfs, tables->names[which],
                                           STORE_CREATE | STORE_PLAIN_FILE, &report->error);
    if (code == ERROR_OK) code = store_file_sync(&file, &report->error);
    store_file_close(&file);
    if (code != ERROR_OK) return code;
    int result = sql_connect(tables, which, &db);
    if (result == SQLITE_OK) result = sql_check_file(db, false, "PRAGMA quick_check(1)");
    if (result == SQLITE_OK) result = sql_read_position(db, &report->position, NULL);
    code = sql_error_of(tables->names[which], db, result, &report->error);
    sqlite3_close(db);
    if (which == SQL_OF_BACKUP) tables->is_backup_checked = code == ERROR_OK;
    return code;
}

static bool same_position(struct sql_position a, struct sql_position b)
{
    return a.index == b.index && a.hash == b.hash;
}

/* Until the next snapshot, a restart replays the entries before a restore, so the restored file
 * gets the read records of the node's own. It has the new position already if a crash has
 * interrupted this job before. A crash may also have left the file of an incomplete upload. */
static enum error_code restore(struct tables_writer *tables, const struct sql_job *job,
                               struct error *error)
{
    enum sql_file which = job->from.index == 0 ? SQL_INCOMING : SQL_OF_BACKUP;
    struct sql_position found = {0};
    struct sql_connection writer = {.piece_bytes = sql_piece_bytes(tables)};

    if (which == SQL_INCOMING && sql_delete_database(tables, which, true, error) != ERROR_OK)
        return error->code;
    if (which == SQL_OF_BACKUP && !sql_exists(tables, tables->names[which]))
        return error_set(error, ERROR_CORRUPT,
                         "this node was not sent the SQL tables of the backup");

    const bool has_wal = sql_exists(tables, sqlite3_filename_wal(tables->names[which]));
    int result = sql_connect(tables, which, &writer.db);
    if (result == SQLITE_OK && which == SQL_OF_BACKUP && !tables->is_backup_checked)
        result = sql_check_file(writer.db, has_wal, "PRAGMA quick_check(1)");
    if (result == SQLITE_OK && which == SQL_INCOMING) result = sql_create_own_tables(writer.db);
    if (result == SQLITE_OK) result = sql_read_position(writer.db, &found, &writer);

    bool fits = same_position(found, job->from) || same_position(found, job->position);
    if (result == SQLITE_OK && same_position(found, job->from)) {
        result = sql_begin(writer.db);
        if (result == SQLITE_OK) result = sql_copy_records(tables->writer.db, writer.db);
        if (result == SQLITE_OK) result = sql_change(&writer, job->bytes, &(size_t){0}, INT64_MAX);
        if (result == SQLITE_OK) result = sql_write_position(writer.db, job->position);
        if (result == SQLITE_OK) result = sql_commit(writer.db);
    }

    enum error_code code = sql_error_of(tables->names[which], writer.db, result, error);
    sql_disconnect(&writer);
    if (code == ERROR_OK && !fits)
        return error_set(error, ERROR_CORRUPT, "%s: it is of another backup", tables->names[which]);
    return code != ERROR_OK ? code : replace_own(tables, which, error);
}

enum error_code sql_reopen(struct tables_writer *tables, const struct sql_job *job,
                           struct sql_report *report)
{
    enum error_code code = ERROR_OK;
    sql_exclude_readers(tables, true);
    if (job->kind == SQL_DISCARD) code = set_aside(tables, &report->error);
    if (job->kind == SQL_ADOPT) code = replace_own(tables, SQL_INCOMING, &report->error);
    if (job->kind == SQL_RESTORE) code = restore(tables, job, &report->error);
    sql_close_own(tables, false);
    if (code == ERROR_OK && !sql_exists(tables, tables->names[SQL_OWN]))
        code = sql_delete_database(tables, SQL_OWN, true, &report->error);
    if (code == ERROR_OK) code = sql_open_own(tables, report);
    if (code == ERROR_OK) code = sql_finish_write(tables, report);
    sql_exclude_readers(tables, false);
    return code;
}
