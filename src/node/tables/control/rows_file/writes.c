/*
 * Writes the changes of rows to the SQL file in batches. Each batch also records the file's
 * position: the applied index, and the state's hash at that index.
 *
 * Durability. A batch is not synced, because the log has its rows. A snapshot allows the log to be
 * deleted, so it is finished only when the file is synced up to its index. For the same reason, a
 * follower fetches a copy of the file before it installs a snapshot (node/host/sql/copies.c). So a
 * majority always has each row, in its file or in its log.
 *
 * Slow writes. With behind_bytes of unwritten changes a leader proposes nothing, and with four
 * times as many a node applies nothing, so memory is bounded. Once a write has taken half an
 * election timeout, as for a new index, later changes go to a queue on the disk and do not count as
 * unwritten. While that queue is written, commands may add half as many bytes as leave it, so it
 * becomes empty under any load. An import is faster than the writer, so it waits somewhat earlier
 * than other commands, which then need not.
 *
 * Scattered writes. A commit writes every page that it has changed, so a row with a random key
 * costs a whole page, unless the batch is so large that rows share their pages. After such a write,
 * the interval and behind_bytes are therefore stretched. A SELECT would have to wait for all of a
 * large batch, so they keep their usual length on a node that has readers. A single SELECT, such as
 * an operator's, counts only if it has waited for a scattered write. An import gains the most from
 * large batches, and often follows such a SELECT, so only recent readers keep its batches short.
 */
#include "node/tables/control/rows_file/internal.h"

#include <assert.h>

/* the time between two writes that no request waits for, so that batches are large */
#define WRITE_INTERVAL_US 100000
#define STALL_FACTOR      4  /* a node applies nothing at this multiple of behind_bytes */
#define RESERVED_SHARE    7  /* an import leaves behind_bytes divided by this to commands */
#define LONG_DOUBLINGS    16 /* the most times that the limit for a long write is doubled */
/* Each commit writes every page that it has changed, and scattered rows change a page of an index
 * each. So an entry with this many bytes of changes, as in an import, lengthens the interval. */
#define BULK_BYTES        (32u << 10)
#define BULK_INTERVAL_US  2000000
#define STRETCH_MAX       50 /* which makes the interval 5 seconds */
#define STRETCH_FALL      4  /* each write divides the stretch by this, once it is not wanted */
#define STRETCH_WRITE_US  2000000    /* a stretched batch should take at most this long to write */
#define STRETCH_QUICK_US  500000     /* a write this short says little about a stretched one */
#define STRETCH_BYTES_MAX 6          /* the most that behind_bytes is multiplied by */
#define READER_US         3600000000 /* how long a reader is remembered */
/* An import can have larger batches, because it stops short of the limit that delays commands. */
#define IMPORT_READER_US 10000000 /* replaces READER_US during an import */
#define IMPORT_WRITE_US  10000000 /* replaces STRETCH_WRITE_US */
#define IMPORT_BYTES_MAX 7        /* replaces STRETCH_BYTES_MAX */
#define IMPORT_WAIT_US   30000000 /* the longest that an import waits for one write */
#define IMPORT_PAUSE_US  1000000  /* an import that has sent nothing for this long may have ended */

/* ---- the length of a batch ---- */

static uint64_t stretch_of(const struct rows_writes *writes)
{
    return writes->stretch > 0 ? writes->stretch : 1;
}

bool rows_file_has_import(const struct rows_file *file)
{
    return file->writes.first != 0 && file->writes.imported >= file->writes.first;
}

static uint64_t behind_bytes(const struct rows_file *file, const struct rows_owner *owner)
{
    const uint64_t stretch = stretch_of(&file->writes);
    const uint64_t max = rows_file_has_import(file) ? IMPORT_BYTES_MAX : STRETCH_BYTES_MAX;
    return owner->behind_bytes * (stretch < max ? stretch : max);
}

/* Returns the part of behind_bytes that an import may fill. */
static uint64_t import_bytes(const struct rows_file *file, const struct rows_owner *owner)
{
    return behind_bytes(file, owner) - behind_bytes(file, owner) / RESERVED_SHARE;
}

/* Returns the size of a full batch. Half of the limit usually remains for the changes that arrive
 * during its write. But an import can wait, and its scattered rows gain from a larger batch. */
static uint64_t batch_bytes(const struct rows_file *file, const struct rows_owner *owner)
{
    if (file->writes.stretch > 1 && rows_file_has_import(file)) return import_bytes(file, owner);
    return behind_bytes(file, owner) / 2;
}

/* Lengthens the interval that follows the last write. */
static void wait_at_least(struct rows_writes *writes, uint64_t interval_us)
{
    if (writes->next_us < writes->begun_us + interval_us)
        writes->next_us = writes->begun_us + interval_us;
}

/* A stretched batch waits for the next rows of an import, however long the last write has taken. */
static void await_import(struct rows_writes *writes, uint64_t now_us)
{
    if (writes->stretch > 1 && writes->next_us < now_us + IMPORT_PAUSE_US)
        writes->next_us = now_us + IMPORT_PAUSE_US;
}

/* Call it when a write has ended. A reader may wait for two writes, and then counts once. */
static void note_reader(struct rows_writes *writes, bool was_scattered, uint64_t now_us)
{
    if (writes->first == 0 || writes->wanted < writes->first) return;
    const bool is_another = writes->wanted > writes->reader && now_us < writes->reader_us;
    writes->reader = writes->wanted;
    writes->reader_us = now_us + READER_US;
    if (!was_scattered && !is_another) return;
    writes->stretch_us = writes->reader_us;
    writes->import_stretch_us = now_us + IMPORT_READER_US;
}

/* Call it when a write has ended. The stretch falls in steps, because commands would stall if
 * behind_bytes fell far below the changes that are already pending. */
static void adjust_stretch(struct rows_file *file, bool was_scattered, uint64_t now_us)
{
    struct rows_writes *writes = &file->writes;
    note_reader(writes, was_scattered, now_us);
    const bool is_import = rows_file_has_import(file);
    if (was_scattered && now_us >= (is_import ? writes->import_stretch_us : writes->stretch_us)) {
        const uint64_t allowed_us = is_import ? IMPORT_WRITE_US : STRETCH_WRITE_US;
        const uint64_t took_us = now_us - writes->begun_us + 1;
        const uint64_t affordable = stretch_of(writes) * allowed_us / took_us;
        const bool is_limited = took_us > STRETCH_QUICK_US && affordable < STRETCH_MAX;
        writes->stretch = is_limited ? affordable : STRETCH_MAX;
    } else {
        writes->stretch /= STRETCH_FALL;
    }
    wait_at_least(writes, stretch_of(writes) * WRITE_INTERVAL_US);
    if (is_import) await_import(writes, now_us);
}

/* ---- unwritten changes ---- */

void writes_append_entry(const struct rows_step *step, struct buffer *out)
{
    struct rows_writes *writes = &step->file->writes;
    const struct slice record = step->event->record;
    buffer_append_slice(out, step->event->changes);
    if (step->event->changes.size >= BULK_BYTES) wait_at_least(writes, BULK_INTERVAL_US);
    if (step->event->is_import) {
        writes->imported = step->owner->applied;
        await_import(writes, step->owner->now_us);
    }
    if (record.size == 0) return;
    change_write_record(out, step->owner->applied, record);
    writes->recorded = step->owner->applied;
    step->effects->record_bytes = record.size;
}

void writes_forget(struct rows_file *file, uint64_t base)
{
    struct rows_writes *writes = &file->writes;
    buffer_deinit(&writes->batch);
    buffer_deinit(&writes->queue);
    buffer_deinit(&writes->pending);
    buffer_deinit(&file->restore.changes);
    writes->counted = writes->first = writes->expired = writes->recorded = writes->imported = 0;
    writes->queuing_bytes = 0;
    writes->cut.index = 0;
    writes->batch_ends[0] = writes->batch_ends[1] = 0;
    file->base = base;
}

bool writes_have_backlog(const struct rows_writes *writes)
{
    return writes->batch.size > 0 || writes->queue.size > 0;
}

static uint64_t unwritten_bytes(const struct rows_file *file)
{
    return file->writes.counted + file->writes.pending.size;
}

bool rows_file_lets_apply(const struct rows_file *file, const struct rows_owner *owner)
{
    if (file->state == ROWS_FILE_UNUSED) return true;
    return rows_file_is_usable(file, owner->applied) &&
           unwritten_bytes(file) <
               (STALL_FACTOR - 1) * owner->behind_bytes + behind_bytes(file, owner);
}

bool rows_file_lets_propose(const struct rows_file *file, const struct rows_owner *owner)
{
    return file->state == ROWS_FILE_UNUSED || unwritten_bytes(file) < behind_bytes(file, owner);
}

/* Unlike commands, an import also waits for a long write. Otherwise it would exceed the changes
 * that the machine keeps, and commands that read rows would have to wait. Each write gets at least
 * one entry of the import, so that a flood of commands cannot starve it. */
bool rows_file_lets_import(const struct rows_file *file, const struct rows_owner *owner,
                           size_t bytes)
{
    const struct rows_writes *writes = &file->writes;
    const uint64_t writing = writes->batch.size > 0 ? writes->batch.size : writes->counted;
    const bool has_pending =
        rows_file_has_import(file) && writes->imported > writes->batch_position.index;
    if (!has_pending || writing == 0 || owner->now_us >= writes->begun_us + IMPORT_WAIT_US)
        return true;
    if (writes->batch.size > 0 && writes->queue.size > 0) return false;
    return writing + writes->pending.size + bytes <= import_bytes(file, owner);
}

uint64_t rows_file_reached(const struct rows_file *file, const struct rows_owner *owner)
{
    if (!rows_file_is_readable(file, owner)) return 0;
    return file->writes.first != 0 ? file->writes.first - 1 : owner->applied;
}

/* ---- writing ---- */

void rows_file_want(struct rows_file *file, uint64_t index)
{
    if (file->writes.wanted < index) file->writes.wanted = index;
}

bool rows_file_sync(struct rows_file *file, uint64_t index)
{
    if (file->synced >= index) return true;
    file->writes.to_sync = index;
    return false;
}

bool writes_may_start(const struct rows_file *file, uint64_t now_us)
{
    return rows_are_whole(file) && !file->busy && !file->writes.queuing && now_us >= file->again_us;
}

void writes_postpone(const struct rows_step *step)
{
    step->file->writes.next_us = step->owner->now_us + WRITE_INTERVAL_US;
}

bool writes_are_due(const struct rows_file *file, const struct rows_owner *owner)
{
    const struct rows_writes *writes = &file->writes;
    if (!writes_may_start(file, owner->now_us)) return false;
    const bool syncs = writes->to_sync > file->synced && writes->to_sync <= owner->applied;
    const bool purges = owner->purging != 0 && writes->expired < owner->unneeded;
    if (syncs || purges || writes_have_backlog(writes)) return true;
    if (writes->first == 0) return false;
    return owner->now_us >= writes->next_us || writes->wanted >= writes->first ||
           writes->cut.index >= writes->first || writes->pending.size >= batch_bytes(file, owner);
}

/* Ends a batch. Returns the position of the file once `pending` is written. A file that is ahead of
 * the state keeps its position. */
static struct sql_position next_position(const struct rows_step *step)
{
    if (step->file->state != ROWS_FILE_VERIFIED) return step->file->position;
    assert(step->owner->applied >= step->file->position.index);
    uint64_t *ends = step->file->writes.batch_ends;
    if (ends[0] != step->owner->applied) ends[1] = ends[0];
    ends[0] = step->owner->applied;
    return (struct sql_position){step->owner->applied, step->event->state_hash};
}

void writes_cut(const struct rows_step *step)
{
    struct rows_writes *writes = &step->file->writes;
    assert(step->file->state == ROWS_FILE_VERIFIED);
    writes->cut = next_position(step);
    writes->cut_bytes = writes->pending.size;
}

/* Makes the pending changes the batch, which also deletes old read records. */
static void begin_batch(const struct rows_step *step)
{
    struct rows_writes *writes = &step->file->writes;
    const uint64_t unneeded = step->owner->unneeded;
    const struct buffer empty = writes->batch;
    writes->batch = writes->pending;
    writes->pending = empty;
    writes->batch_position = next_position(step);

    /* A cut ends the batch early, so that all members compare their rows at the same index. */
    if (writes->first != 0 && writes->first <= writes->cut.index) {
        assert(writes->cut_bytes <= writes->batch.size);
        buffer_append_slice(&writes->pending,
                            slice_from(buffer_slice(&writes->batch), writes->cut_bytes));
        writes->batch.size = writes->cut_bytes;
        writes->batch_position = writes->cut;
    }
    writes->cut.index = 0;

    writes->counted = writes->batch.size;
    if (writes->expired < unneeded)
        change_write_expire(&writes->batch, slice_text(ROWS_RECORDS), unneeded);
    writes->expired = unneeded;
}

/* The time after which a write counts as long doubles with each long write, so a writer that is
 * consistently slow does eventually delay commands. */
void writes_start(const struct rows_step *step, uint64_t copy)
{
    struct rows_writes *writes = &step->file->writes;
    const struct rows_owner *owner = step->owner;
    assert(writes_may_start(step->file, owner->now_us));
    if (copy != 0) writes->cut.index = 0; /* A copy has all applied entries. */
    if (!writes_have_backlog(writes)) begin_batch(step);
    struct sql_job job = {.kind = SQL_WRITE,
                          .position = writes->batch_position,
                          .bytes = buffer_slice(&writes->batch)};
    if (writes->batch.size == 0 && writes->queue.size > 0)
        memcpy(&job, writes->queue.data, sizeof job);
    job.sync = writes->to_sync > step->file->synced;
    job.copy = copy;
    writes->begun_us = owner->now_us;
    writes->next_us = owner->now_us + WRITE_INTERVAL_US;
    writes->long_us = owner->now_us + (owner->timeout_us / 2 << writes->long_count);
    rows_emit(step, job);
}

static bool is_long(const struct rows_writes *writes, uint64_t now_us)
{
    return writes->long_us != 0 && now_us >= writes->long_us;
}

void writes_on_written(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    struct rows_writes *writes = &file->writes;
    const struct sql_job *job = step->event->job;
    const uint64_t index = job->position.index;
    const bool was_queued = job->size > 0;

    adjust_stretch(file, step->event->report->was_scattered, step->owner->now_us);
    buffer_clear(&writes->batch);
    if (was_queued && writes->queue.size > 0) buffer_consume(&writes->queue, sizeof *job);

    /* Commands may add half as many bytes as leave the queue, so it empties under any load. */
    const uint64_t allowance = job->size / 2;
    writes->counted =
        writes->queue.size > 0 && allowance < writes->counted ? writes->counted - allowance : 0;

    if (is_long(writes, step->owner->now_us))
        writes->long_count += writes->long_count < LONG_DOUBLINGS;
    else if (!was_queued)
        writes->long_count = 0;

    if (writes->queue.size == 0 && writes->pending.size == 0)
        writes->first = 0;
    else if (writes->first <= index)
        writes->first = index + 1;

    file->position = job->position;
    if (file->base < index) file->base = index;
    if ((job->sync || job->copy != 0) && !rows_file_is_wrong(file)) file->synced = index;
}

/* ---- the queue ---- */

bool rows_file_is_delayed(const struct rows_file *file, uint64_t now_us)
{
    const struct rows_writes *writes = &file->writes;
    const bool is_expected = writes->stretch > 1 && now_us < writes->begun_us + STRETCH_WRITE_US;
    return (is_long(writes, now_us) && !is_expected) || writes->queue.size > 0;
}

/* SQLite has one writer, and builds an index or deletes a range in one statement. During such a
 * long write, new changes go to the queue on the disk. */
void writes_queue_if_due(const struct rows_step *step)
{
    struct rows_file *file = step->file;
    struct rows_writes *writes = &file->writes;
    const uint64_t now_us = step->owner->now_us;
    if (is_long(writes, now_us)) writes->counted = 0;
    if (file->state != ROWS_FILE_VERIFIED || !rows_file_is_delayed(file, now_us)) return;
    if (writes->queuing || writes->pending.size < behind_bytes(file, step->owner) / 2 ||
        now_us < file->again_us)
        return;
    writes->queuing = file->exists[SQL_QUEUE] = true;
    writes->queuing_bytes = writes->pending.size;
    rows_emit(step, (struct sql_job){.kind = SQL_RECEIVE,
                                     .file = SQL_QUEUE,
                                     .position = next_position(step),
                                     .bytes = buffer_slice(&writes->pending),
                                     .offset = writes->queue_end});
}

void writes_on_queued(const struct rows_step *step)
{
    struct rows_writes *writes = &step->file->writes;
    const struct sql_job *job = step->event->job;
    const size_t size = writes->queuing_bytes;
    if (size == 0) return;
    const struct sql_job write = {.kind = SQL_WRITE,
                                  .position = job->position,
                                  .offset = job->offset,
                                  .size = size,
                                  .checksum = hash_bytes(writes->pending.data, size)};
    buffer_append(&writes->queue, &write, sizeof write);
    buffer_consume(&writes->pending, size);
    writes->cut.index = 0;
    writes->queue_end += size;
    writes->counted += size;
}
