/*
 * Keeps the file frozen, and reads it for other nodes and for backups.
 *
 * After a complete checkpoint, the database file alone has all rows, and it does not change until
 * the next one. That is how the file is frozen: its bytes are a copy, while writes continue in the
 * WAL. Other programs may make checkpoints too, so a read transaction stays open on a frozen file.
 * No checkpoint goes beyond the version that a reader sees.
 */
#include "node/tables/writing/writer.h"

#include "node/tables/writing/packed.h"

void sql_thaw(struct tables_writer *tables)
{
    sql_packed_close(tables->packed);
    tables->packed = NULL;
    sqlite3_close(tables->pin);
    tables->pin = NULL;
    tables->copy = 0;
}

bool sql_pin(struct tables_writer *tables)
{
    if (tables->options.vfs != NULL) return true;
    int result = sql_open_database(tables->names[SQL_OWN], &tables->pin,
                                   SQLITE_OPEN_READONLY | SQLITE_OPEN_NOMUTEX, tables->vfs->zName);
    if (result == SQLITE_OK) result = sql_execute(tables->pin, "BEGIN; SELECT 1 FROM _moonclave");
    if (result != SQLITE_OK) sql_thaw(tables);
    return result == SQLITE_OK;
}

static int read_packed(struct tables_writer *tables, const struct sql_job *job,
                       struct sql_report *report)
{
    if (tables->packed == NULL) {
        const int result = sql_packed_open(sql_own_file(tables).handle, tables->checked.page_bytes,
                                           tables->frozen, &tables->packed);
        if (result != SQLITE_OK) return result;
    }
    report->size = sql_packed_size(tables->packed);
    report->checksum = job->checksum;
    return sql_packed_read(tables->packed, job->offset, job->size, &report->checksum,
                           &report->bytes);
}

/* Each receiver verifies its own copy. The pass here lets this node learn of its damage too. */
static int read_piece(struct tables_writer *tables, const struct sql_job *job, struct buffer *out)
{
    const uint64_t left = tables->copy_size - job->offset,
                   size = left < job->size ? left : job->size;
    const uint32_t last = (uint32_t)((job->offset + size) / (uint64_t)tables->checked.page_bytes);
    sqlite3_file *file = sql_own_file(tables).handle;
    buffer_reserve(out, (size_t)size);
    out->size = (size_t)size;
    const int result = file->pMethods->xRead(file, out->data, (int)size, (int64_t)job->offset);
    if (result != SQLITE_OK) return result;
    return sql_verify_frozen(tables->writer.db, &tables->sent, last, tables->frozen);
}

enum error_code sql_read_frozen(struct tables_writer *tables, const struct sql_job *job,
                                struct sql_report *report)
{
    const bool is_frozen = tables->copy != 0 && job->copy == tables->copy;
    if (!is_frozen || (job->kind == SQL_READ && job->offset >= tables->copy_size))
        return error_set(
            &report->error, ERROR_UNAVAILABLE,
            "the node no longer keeps this copy of the SQL tables. Unless a restore has replaced "
            "them, read it faster or while less is written, or give the node a larger disk");
    struct sql_tracker *tracker = sql_tracker_of(tables->writer.db);
    tracker->ignores_wal = true;
    const int result = job->kind == SQL_READ ? read_piece(tables, job, &report->bytes)
                                             : read_packed(tables, job, report);
    tracker->ignores_wal = false;
    return sql_error_of(tables->names[SQL_OWN], NULL, result, &report->error);
}
