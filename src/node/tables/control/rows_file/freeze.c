/*
 * Freezes the SQL file, so that it can be copied.
 *
 * A copy is the file frozen at one index, which costs nothing except that the WAL grows meanwhile.
 * There is one at a time, and nodes and backups share it. It is abandoned when the pages added
 * since would take half of the free disk space. A backup freezes the file when its snapshot begins,
 * so that the state and the rows have the same index. The file cannot be frozen during a long
 * SELECT, so backups and other nodes wait for its end, while writes and SELECTs continue.
 */
#include "node/tables/control/rows_file/internal.h"

#include <assert.h>

/* election timeouts without a request before a newer copy may replace one */
#define SHARED_TIMEOUTS 2
#define BACKUP_IDLE_US  60000000 /* how long a copy is kept for a backup that is not read */
/* A WAL that is longer than this has missed a checkpoint. The health rules have the same number. */
#define LONG_WAL_BYTES (64u << 20)

uint64_t rows_file_offer(const struct rows_file *file, const struct rows_owner *owner)
{
    if (!owner->has_tables || !rows_are_whole(file) || owner->is_loading || !owner->is_trusted)
        return 0;
    return file->state == ROWS_FILE_VERIFIED ? owner->applied : file->position.index;
}

uint64_t rows_file_copy_at(const struct rows_file *file, uint64_t index)
{
    const struct rows_frozen *frozen = &file->frozen;
    return frozen->size > 0 && frozen->index == index && !rows_file_is_wrong(file) ? frozen->copy
                                                                                   : 0;
}

void rows_file_keep_for_node(struct rows_file *file, uint64_t now_us, uint64_t until_us)
{
    file->frozen.asked_us = now_us;
    file->frozen.until_us = until_us;
}

void rows_file_keep_for_backup(struct rows_file *file, uint64_t now_us, uint64_t copy, int change)
{
    if (file->frozen.copy != copy) return;
    file->frozen.backups += (unsigned)change;
    file->frozen.backup_until_us = now_us + BACKUP_IDLE_US;
}

static bool backups_read(const struct rows_frozen *frozen, const struct rows_owner *owner)
{
    const bool is_awaited = owner->saving == frozen->index && frozen->asked_us == 0;
    return is_awaited || (frozen->backups > 0 && owner->now_us < frozen->backup_until_us);
}

bool rows_file_may_freeze(const struct rows_file *file, const struct rows_owner *owner)
{
    const struct rows_frozen *frozen = &file->frozen;
    const bool is_asked = frozen->asked_us != 0 &&
                          owner->now_us < frozen->asked_us + SHARED_TIMEOUTS * owner->timeout_us;
    if (frozen->copy != 0 && (is_asked || backups_read(frozen, owner))) return false;
    return writes_may_start(file, owner->now_us) && !writes_have_backlog(&file->writes) &&
           rows_file_offer(file, owner) != 0;
}

void freeze_start(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    const uint64_t copy = step->event->copy;
    assert(copy != 0);
    assert(rows_file_may_freeze(file, step->owner));
    file->frozen = (struct rows_frozen){.copy = copy, .index = rows_file_offer(file, step->owner)};
    writes_start(step, copy);
}

void freeze_on_report(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    const struct sql_job *job = step->event->job;
    const struct sql_report *report = step->event->report;
    if (job->copy != 0 && report->error.code == ERROR_OK) {
        file->freeze_failed = report->size == 0;
        file->frozen.size = report->size;
        file->frozen.until_us = step->owner->now_us + SHARED_TIMEOUTS * step->owner->timeout_us;
    }
    if (job->kind != SQL_WRITE || file->frozen.size == 0 || report->thawed)
        file->frozen = (struct rows_frozen){0};
}

/* A WAL that a reader has made long is truncated when that reader ends. This cannot wait for the
 * next write, because a node that is short of disk space rejects new rows. */
static bool thaw_is_due(const struct rows_file *file, const struct rows_owner *owner)
{
    if (file->frozen.size > 0)
        return owner->now_us >= file->frozen.until_us && !backups_read(&file->frozen, owner);
    return file->wal.bytes > LONG_WAL_BYTES && rows_are_whole(file) && !file->busy &&
           owner->now_us >= file->truncate_us;
}

void freeze_thaw_if_due(const struct rows_step *step)
{
    if (!thaw_is_due(step->file, step->owner)) return;
    step->file->truncate_us = step->owner->now_us + step->owner->timeout_us;
    step->file->frozen = (struct rows_frozen){0};
    rows_emit(step, (struct sql_job){.kind = SQL_THAW});
}
