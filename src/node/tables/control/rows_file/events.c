/*
 * Handles the events of the SQL file. All its transitions begin here.
 *
 * Wrong files. After a start, the file may be ahead of the state, and only its read records are
 * read. When the state reaches the file's position, the hashes must be equal. A file that is
 * damaged or of another history is set aside. It may be the only remaining copy of some rows, so it
 * is deleted only when the node has all rows again, or needs its space.
 *
 * Damage. The store verifies each page that it reads for a write, a SELECT, a copy or a backup. A
 * scan also verifies a megabyte in each election timeout, so that pages which nobody reads do not
 * decay on one node after another. A complete scan, copy or backup also verifies the checksum of
 * the whole file, which reveals a lost write.
 */
#include "node/tables/control/rows_file/internal.h"

#include <assert.h>

void rows_file_init(struct rows_file *file, bool has_upload)
{
    *file = (struct rows_file){
        .exists = {[SQL_INCOMING] = true, [SQL_QUEUE] = true, [SQL_OF_BACKUP] = has_upload}};
}

void rows_file_deinit(struct rows_file *file)
{
    writes_forget(file, 0);
}

/* ---- transitions ---- */

/* Returns the state of an open file that is not known to be wrong. */
static enum rows_state open_state(const struct rows_file *file, bool is_verified)
{
    if (file->restore.is_pending) return ROWS_FILE_SUPERSEDED;
    if (file->position.index < file->base) return ROWS_FILE_BEHIND;
    return is_verified ? ROWS_FILE_VERIFIED : ROWS_FILE_UNVERIFIED;
}

/* Call this when the file's position, its base or a pending restore has changed. */
static void reconsider(struct rows_file *file)
{
    if (rows_file_is_open(file) && !rows_file_is_wrong(file))
        rows_become(file, open_state(file, file->state == ROWS_FILE_VERIFIED));
}

static void mark_wrong(struct rows_file *file)
{
    rows_become(file, rows_file_is_open(file) ? ROWS_FILE_WRONG : ROWS_FILE_DISCARDING);
    file->synced = 0;
}

static void note_damage(const struct rows_step *step, const char *reason)
{
    struct rows_file *file = step->file;
    if (file->state == ROWS_FILE_UNUSED || rows_file_is_wrong(file)) return;
    error_set(&file->damage, ERROR_CORRUPT, "%s", reason);
    step->effects->found_damage = true;
    mark_wrong(file);
}

static void discard(const struct rows_step *step)
{
    rows_become(step->file, ROWS_FILE_DISCARDING);
    rows_emit(step, (struct sql_job){.kind = SQL_DISCARD});
}

/* If the job fails, the same file is opened again. The owner may no longer know the state's hash at
 * its position, so a verified position is remembered. */
static void replace(const struct rows_step *step, struct sql_job job)
{
    struct rows_file *file = step->file;
    assert(rows_file_is_open(file));
    if (file->state == ROWS_FILE_VERIFIED) file->verified = file->position;
    rows_become(file, ROWS_FILE_CLOSED);
    rows_emit(step, job);
}

/* A file that is ahead of the state may belong to another history, because its node has diverged,
 * or has applied an entry that the cluster then skipped. The hash of the state covers all changes
 * of rows. An empty file belongs to every history. */
static void verify(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    const bool is_reached =
        !step->owner->is_loading && step->owner->applied >= file->position.index;
    if (file->state != ROWS_FILE_UNVERIFIED || !is_reached) return;
    if (file->position.index == 0)
        rows_become(file, ROWS_FILE_VERIFIED);
    else
        step->effects->must_compare = true;
}

/* ---- following the state ---- */

static void on_needed(const struct rows_step *step)
{
    if (step->file->state == ROWS_FILE_UNUSED) rows_become(step->file, ROWS_FILE_CLOSED);
}

static void on_applied(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    const uint64_t index = step->owner->applied;
    on_needed(step);
    if (file->restore.is_pending) {
        file->restore.position = (struct sql_position){index, step->event->state_hash};
        writes_forget(file, index);
        writes_append_entry(step, &file->restore.changes);
    } else if (rows_file_is_open(file) && index <= file->position.index) {
        file->base = index;
        reconsider(file);
        verify(step);
    } else {
        writes_append_entry(step, &file->writes.pending);
        if (file->writes.first == 0 && file->writes.pending.size > 0) file->writes.first = index;
    }
}

static void on_snapshot(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    const uint64_t base = step->event->position.index;
    if (base != 0) on_needed(step);
    if (file->state == ROWS_FILE_VERIFIED) rows_become(file, ROWS_FILE_UNVERIFIED);
    file->verified = (struct sql_position){0};
    file->restore.is_pending = false;
    file->writes.to_sync = 0;
    writes_forget(file, base);
    reconsider(file);
}

static void on_restore(const struct rows_step *step)
{
    step->file->restore.is_pending = true;
    step->file->restore.backup = step->event->position;
    reconsider(step->file);
}

static void on_compared(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    assert(file->state == ROWS_FILE_UNVERIFIED);
    if (step->event->matches) {
        rows_become(file, ROWS_FILE_VERIFIED);
        return;
    }
    file->rejected = file->position.index;
    note_damage(step, "its rows are not those that this node's log leads to");
}

static void on_damaged(const struct rows_step *step)
{
    note_damage(step, step->event->reason);
}

/* A restore is also complete if an earlier process has replaced the file. */
static void on_settle(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    if (file->state == ROWS_FILE_SUPERSEDED &&
        file->position.index >= file->restore.position.index) {
        file->restore.is_pending = false;
        reconsider(file);
    }
    verify(step);
}

/* ---- starting jobs ---- */

/* Records whether one of the other files is in use, and deletes it once it no longer is. */
static void tidy(const struct rows_step *step, enum sql_file other, bool is_used)
{
    if (step->file->exists[other] && !is_used)
        rows_emit(step, (struct sql_job){.kind = SQL_DELETE, .file = other});
    step->file->exists[other] = is_used;
}

static void start_change(const struct rows_step *step)
{
    const struct rows_file *file = step->file;
    switch (file->state) {
    case ROWS_FILE_CLOSED: rows_emit(step, (struct sql_job){.kind = SQL_OPEN}); break;
    case ROWS_FILE_VERIFIED:
        if (step->owner->is_unchecked) writes_postpone(step);
        if (writes_are_due(file, step->owner)) writes_start(step, 0);
        break;
    case ROWS_FILE_SUPERSEDED:
        replace(step, (struct sql_job){.kind = SQL_RESTORE,
                                       .position = file->restore.position,
                                       .from = file->restore.backup,
                                       .bytes = buffer_slice(&file->restore.changes)});
        break;
    case ROWS_FILE_WRONG:
    case ROWS_FILE_DISCARDING: discard(step); break;
    default: break; /* The file waits for a copy, or for the state. */
    }
}

static void on_tick(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    const uint64_t now_us = step->owner->now_us;
    if (file->state == ROWS_FILE_UNUSED) return;

    freeze_thaw_if_due(step);
    tidy(step, SQL_INCOMING, step->owner->is_fetching);
    if (step->owner->is_fetching) file->purged = 0; /* The copy may have deleted data. */
    if (!file->busy && !file->writes.queuing && file->writes.queue.size == 0) {
        tidy(step, SQL_QUEUE, false);
        file->writes.queue_end = 0;
    }

    /* The scan comes first, because under load the next write is always due. */
    if (writes_may_start(file, now_us) && now_us >= file->scan_us) {
        file->scan_us = UINT64_MAX;
        rows_emit(step, (struct sql_job){.kind = SQL_SCAN});
    }
    if (!file->busy && now_us >= file->again_us) start_change(step);
    writes_queue_if_due(step);
}

uint64_t rows_file_wakes_us(const struct rows_file *file, uint64_t now_us)
{
    const uint64_t write_us = file->writes.first != 0 ? file->writes.next_us : 0;
    const uint64_t times_us[] = {file->again_us, write_us, file->writes.long_us,
                                 file->frozen.until_us};
    uint64_t first_us = 0;
    for (size_t i = 0; i < sizeof times_us / sizeof *times_us; i++) {
        if (times_us[i] > now_us && (first_us == 0 || times_us[i] < first_us))
            first_us = times_us[i];
    }
    return first_us;
}

static void on_adopt(const struct rows_step *step)
{
    assert(!step->file->restore.is_pending);
    replace(step, (struct sql_job){.kind = SQL_ADOPT});
}

static void on_evict(const struct rows_step *step)
{
    mark_wrong(step->file);
    discard(step);
}

static void on_upload(const struct rows_step *step)
{
    step->file->upload = step->event->position;
    tidy(step, SQL_OF_BACKUP, step->event->is_used);
}

/* The file that was set aside is deleted only when the node's own file is known to be right. */
static void on_purge(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    const uint64_t index = step->owner->purging;
    if (index == 0 || file->is_purging) return;
    const bool is_written = file->synced >= index && file->writes.expired >= index &&
                            !writes_have_backlog(&file->writes);
    const bool has_copies = file->frozen.copy != 0 || file->exists[SQL_INCOMING] ||
                            file->exists[SQL_QUEUE] || file->exists[SQL_OF_BACKUP];
    file->is_purging = rows_file_is_readable(file, step->owner) && is_written && !has_copies;
    if (file->is_purging) rows_emit(step, (struct sql_job){.kind = SQL_PURGE, .token = index});
}

bool rows_file_is_purged(const struct rows_file *file, uint64_t index)
{
    return !file->exists[SQL_OF_BACKUP] &&
           (file->state == ROWS_FILE_UNUSED || file->purged == index);
}

/* ---- reports ---- */

static bool is_obstacle(enum error_code code)
{
    return code == ERROR_DISK_FULL || code == ERROR_UNAVAILABLE;
}

/* No entry is applied while the file is closed. The opened file therefore has either all unwritten
 * changes, or none of them, or another history. */
static void on_opened(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    struct rows_writes *writes = &file->writes;
    const struct sql_job *job = step->event->job;
    const struct sql_position position = step->event->report->position;
    const bool is_wrong = rows_file_is_wrong(file) && job->kind != SQL_DISCARD;
    const bool is_verified = job->kind == SQL_OPEN && position.index != 0 &&
                             position.index == file->verified.index &&
                             position.hash == file->verified.hash;

    file->position = position;
    file->verified = (struct sql_position){0};
    file->synced = is_wrong ? 0 : position.index;
    file->generation++;
    if (sql_takes_upload(job)) file->exists[SQL_OF_BACKUP] = false;

    writes->expired = 0;
    /* A failed batch that only deletes read records would take a copy back to its own position. */
    if (writes->first == 0) buffer_clear(&writes->batch);
    if (writes->first != 0 && position.index >= writes->first)
        writes_forget(file, step->owner->applied);

    rows_become(file, is_wrong ? ROWS_FILE_WRONG : open_state(file, is_verified));
}

/* Returns true if this process has received all of the backup's file that the job restores. */
static bool has_upload_for(const struct rows_file *file, const struct sql_job *job)
{
    return file->exists[SQL_OF_BACKUP] && file->upload.index == job->from.index &&
           file->upload.hash == job->from.hash;
}

/* Handles the failure of a job that changes the file, or appends to the queue. */
static void on_failed(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    const enum sql_kind kind = step->event->job->kind;
    const struct error *error = &step->event->report->error;
    if (error->code == ERROR_CORRUPT && kind != SQL_DISCARD) {
        /* A node that was down during a restore, or has joined since, was not sent the backup's
         * file. It may have only a part, or the file of an earlier attempt. Its own file is intact,
         * but behind, so the node fetches a copy. */
        const bool lacks_upload =
            sql_takes_upload(step->event->job) && !has_upload_for(file, step->event->job);
        if (kind == SQL_RESTORE) file->restore.is_pending = false;
        if (!lacks_upload) note_damage(step, error->text);
    } else if (is_obstacle(error->code)) {
        step->effects->met_obstacle = file->obstacle == ERROR_OK;
        file->again_us = step->owner->now_us + step->owner->retry_us;
    } else {
        step->effects->is_fatal = true;
    }
}

static void on_change_report(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    const struct sql_report *report = step->event->report;
    assert(file->busy);
    file->busy = false;
    if (report->error.code != ERROR_OK)
        on_failed(step);
    else if (step->event->job->kind == SQL_WRITE)
        writes_on_written(step);
    else
        on_opened(step);
    file->writes.long_us = 0;
    file->wal = report->wal;
    file->obstacle = is_obstacle(report->error.code) ? report->error.code : ERROR_OK;
    freeze_on_report(step);
    reconsider(file);
    verify(step);
}

/* The queue shows whether the disk is full, but not whether the node's own file is locked. */
static void on_queue_report(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    const enum error_code code = step->event->report->error.code;
    assert(file->writes.queuing);
    if (code != ERROR_OK)
        on_failed(step);
    else
        writes_on_queued(step);
    file->writes.queuing = false;
    file->writes.queuing_bytes = 0;
    if (code == ERROR_DISK_FULL)
        file->obstacle = code;
    else if (file->obstacle == ERROR_DISK_FULL)
        file->obstacle = ERROR_OK;
}

/* Damage that is reported while the file is closed may be in the file that is being replaced. */
static void on_other_report(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    const struct sql_job *job = step->event->job;
    const struct error *error = &step->event->report->error;
    if (job->kind == SQL_SCAN) file->scan_us = step->owner->now_us + step->owner->timeout_us;
    if (job->kind == SQL_THAW || job->kind == SQL_SCAN) file->wal = step->event->report->wal;
    if (job->kind == SQL_PURGE) {
        file->is_purging = false;
        file->purged = error->code == ERROR_OK ? job->token : 0;
        if (step->event->report->has_more) on_purge(step);
    }
    if (error->code != ERROR_CORRUPT)
        step->effects->is_fatal = error->code != ERROR_OK && !is_obstacle(error->code);
    else if (job->file == SQL_OWN && rows_file_is_open(file))
        note_damage(step, error->text);
}

static void on_report(const struct rows_step *step)
{
    const struct sql_job *job = step->event->job;
    const struct sql_report *report = step->event->report;
    if (report->file_bytes > 0) {
        step->file->bytes = report->file_bytes;
        step->file->unused_bytes = report->unused_bytes;
    }
    if (sql_changes_file(job->kind))
        on_change_report(step);
    else if (job->kind == SQL_RECEIVE && job->file == SQL_QUEUE)
        on_queue_report(step);
    else
        on_other_report(step);
}

/* ---- the entry point ---- */

static void (*const handlers[ROWS_EVENT_TYPES])(const struct rows_step *step) = {
    [ROWS_EVENT_NEEDED] = on_needed,     [ROWS_EVENT_APPLIED] = on_applied,
    [ROWS_EVENT_SNAPSHOT] = on_snapshot, [ROWS_EVENT_RESTORE] = on_restore,
    [ROWS_EVENT_COMPARED] = on_compared, [ROWS_EVENT_DAMAGED] = on_damaged,
    [ROWS_EVENT_REPORT] = on_report,     [ROWS_EVENT_SETTLE] = on_settle,
    [ROWS_EVENT_TICK] = on_tick,         [ROWS_EVENT_ADOPT] = on_adopt,
    [ROWS_EVENT_EVICT] = on_evict,       [ROWS_EVENT_FREEZE] = freeze_start,
    [ROWS_EVENT_PURGE] = on_purge,       [ROWS_EVENT_UPLOAD] = on_upload,
    [ROWS_EVENT_CUT] = writes_cut,
};

void rows_file_step(struct rows_file *file, const struct rows_owner *owner,
                    const struct rows_event *event, struct rows_effects *effects)
{
    *effects = (struct rows_effects){0};
    handlers[event->type](&(struct rows_step){file, owner, event, effects});
    rows_check_invariants(file);
}
