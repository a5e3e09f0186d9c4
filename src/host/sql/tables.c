/*
 * Keeps the file of the SQL tables in step with the state.
 *
 * The changes of rows that an entry makes are collected when it is applied, and written in batches
 * through ports.tables. Each batch also records the file's position: the applied index, and the
 * state's hash at that index. A node has no file until its app has tables.
 *
 * Durability. A batch is not synced, because the log has its rows. A snapshot allows the log to be
 * deleted, so it is finished only when the file is synced up to its index. For the same reason, a
 * follower fetches a copy of the file before it installs a snapshot (copies.c). So a majority
 * always has each row, in its file or in its log.
 *
 * Wrong files. After a start, the file may be ahead of the state, and only its read records are
 * read. When the state reaches the file's position, the hashes must be equal. A file that is
 * damaged or of another history is set aside. It may be the only remaining copy of some rows, so it
 * is deleted only when the node has all rows again, or needs its space (copies.c). A node whose
 * file lacks rows applies nothing, forwards queries and gives up leadership, but still stores
 * entries and votes.
 *
 * Damage. The store verifies each page that it reads for a write, a SELECT, a copy or a backup. A
 * scan also verifies a megabyte in each election timeout, so that pages which nobody reads do not
 * decay on one node after another.
 *
 * Slow writes. With BEHIND_BYTES of unwritten changes a leader proposes nothing, and with four
 * times as many a node applies nothing, so memory is bounded. Once a write has taken half an
 * election timeout, as for a new index, later changes go to a queue on the disk and do not count as
 * unwritten. While that queue is written, commands may add half as many bytes as leave it, so it
 * becomes empty under any load.
 *
 * Copies. A copy is the file frozen at one index, which costs nothing except that the WAL grows
 * meanwhile. There is one at a time, and nodes and backups share it. It is abandoned when the pages
 * added since would take half of the free disk space. A backup freezes the file when its snapshot
 * begins, so that the state and the rows have the same index. The file cannot be frozen during a
 * long SELECT, so backups and other nodes wait for its end, while writes and SELECTs continue.
 */
#include "host/sql/internal.h"

#include "host/core/consistency.h"
#include "rows/changes.h"

#include <assert.h>
#include <inttypes.h>

/* the time between two writes that no request waits for, so that batches are large */
#define WRITE_INTERVAL_US 20000
/* A leader proposes nothing while this many bytes of changes are unwritten. */
#define BEHIND_BYTES   (4u << 20)
#define BEHIND_SHARE   16 /* that limit is at most uncommitted_bytes_max divided by this */
#define STALL_FACTOR   4  /* a node applies nothing at this multiple of that limit */
#define LONG_DOUBLINGS 16 /* the most times that the limit for a long write is doubled */
/* election timeouts without a request before a newer copy may replace one */
#define SHARED_TIMEOUTS 2
#define BACKUP_IDLE_US  60000000 /* how long a copy is kept for a backup that is not read */
/* A WAL that is longer than this has missed a checkpoint. The health rules have the same number. */
#define LONG_WAL_BYTES (64u << 20)

void sql_submit(struct host *host, const struct sql_job *job)
{
    /* Only one job at a time may change the file. */
    assert(!sql_changes_file(job->kind) || !host->sql->busy);
    host->sql->busy |= sql_changes_file(job->kind);
    host->sql->open &= !sql_changes_file(job->kind) || job->kind == SQL_WRITE;
    if (!host->sql->open) atomic_store(&host->sql->reads.allowed, false);
    host->ports.tables(host->ports.context, job);
}

void sql_tidy(struct host *host, enum sql_file file, bool is_used)
{
    if (host->sql->exists[file] && !is_used)
        sql_submit(host, &(struct sql_job){.kind = SQL_DELETE, .file = file});
    host->sql->exists[file] = is_used;
}

void sql_free_changes(struct sql *tables)
{
    buffer_deinit(&tables->batch);
    buffer_deinit(&tables->queue);
    buffer_deinit(&tables->pending);
    buffer_deinit(&tables->schema);
}

/* Drops the unwritten changes. If the file has not reached `base`, the node then needs a copy. */
static void forget_pending(struct sql *tables, raft_index base)
{
    sql_free_changes(tables);
    tables->counted = tables->first = tables->reads.expired = tables->reads.recorded = 0;
    tables->queue_is_stale = tables->queuing;
    tables->base = base;
}

/* Returns whether the file is open, and has the rows of all entries up to `base`. */
static bool is_whole(const struct sql *tables)
{
    return tables->open && !tables->discards && !tables->restores &&
           tables->file.index >= tables->base;
}

/* The entry after a file's position waits until that file is verified. */
static bool is_usable(const struct host *host)
{
    const struct sql *tables = host->sql;
    return is_whole(tables) && (tables->verified || host->applied < tables->file.index);
}

/* Call it whenever is_usable may have changed, because lookups come from another thread. */
static void allow_lookups(struct host *host)
{
    atomic_store(&host->sql->reads.allowed, is_usable(host));
}

void sql_discard(struct host *host, const char *why)
{
    struct sql *tables = host->sql;
    if (!tables->active || tables->discards) return;
    host_log(host, LOG_LEVEL_ERROR, "the file of the SQL tables is set aside as tables.damaged: %s",
             why);
    error_set(&tables->damage, ERROR_CORRUPT, "%s", why);
    tables->discards = true;
    tables->synced = 0;
    allow_lookups(host);
}

/* ---- following the state ---- */

/* A file that is ahead of the state may belong to another history, because its node has diverged,
 * or has applied an entry that the cluster then skipped. The hash of the state covers all changes
 * of rows. A diverged state proves nothing. */
static void verify(struct host *host)
{
    struct sql *tables = host->sql;
    if (tables->verified || !is_whole(tables) || host->restoring ||
        host->applied < tables->file.index)
        return;
    uint64_t hash;
    bool same = hash_at(host, tables->file.index, &hash) && hash == tables->file.hash;
    tables->verified = same || tables->file.index == 0 || state_diverged(host);
    if (tables->verified) return;
    tables->fetch.rejected = tables->file.index;
    sql_discard(host, "its rows are not those that this node's log leads to");
}

static uint64_t changed_by(struct slice changes)
{
    uint64_t set = 0, kind;
    struct slice change, name;
    for (struct mp_reader all = mp_reader_of(changes); mp_skip(&all, &change);) {
        struct mp_reader one = mp_reader_of(change);
        bool named = mp_read_array(&one, &(uint32_t){0}) && mp_read_u64(&one, &kind) &&
                     kind != ROWS_SCHEMA && mp_read_string(&one, &name);
        set |= named ? sql_bit(name) : UINT64_MAX;
    }
    return set;
}

void sql_applied(struct host *host, raft_index index)
{
    struct sql *tables = host->sql;
    const struct machine *machine = &host->machine;
    bool asks = machine->changes != NULL && host->app_loaded;
    struct slice changes = asks ? machine->changes(machine->context, index) : (struct slice){0};
    if (changes.size > 0) host->has_sql = true;
    if (!host->has_sql || host->ports.tables == NULL) return;
    tables->active = true;
    host->sql_changed |= changed_by(changes);
    if (tables->restores) {
        tables->restored = (struct sql_position){index, applied_hash(host)};
        forget_pending(tables, index);
        buffer_append_slice(&tables->schema, changes);
        records_append(host, &tables->schema);
    } else if (tables->open && index <= tables->file.index) {
        tables->base = index;
        verify(host);
    } else {
        const size_t before = tables->pending.size;
        buffer_append_slice(&tables->pending, changes);
        records_append(host, &tables->pending);
        if (tables->first == 0 && tables->pending.size > before) tables->first = index;
    }
    sql_follow(host);
}

void sql_start_from(struct host *host, const struct raft_snapshot_meta *meta)
{
    struct sql *tables = host->sql;
    host->has_sql = meta->has_sql_tables;
    tables->active |= meta->has_sql_tables && host->ports.tables != NULL;
    tables->restores = tables->verified = host->lacks_record = false;
    tables->to_sync = 0;
    forget_pending(tables, meta->has_sql_tables ? meta->index : 0);
    allow_lookups(host);
}

void sql_take_backup(struct host *host, const struct raft_snapshot_meta *meta)
{
    struct sql *tables = host->sql;
    host->has_sql |= meta->has_sql_tables;
    tables->restores = host->has_sql && host->ports.tables != NULL;
    tables->backup = (struct sql_position){0};
    if (meta->has_sql_tables) tables->backup = (struct sql_position){meta->index, meta->state_hash};
}

static size_t behind_bytes(const struct host *host)
{
    uint64_t max = host->settings.uncommitted_bytes_max / BEHIND_SHARE;
    return max < BEHIND_BYTES ? (size_t)max : BEHIND_BYTES;
}

bool sql_let_apply(const struct host *host)
{
    const struct sql *tables = host->sql;
    if (!tables->active) return true;
    return is_usable(host) &&
           tables->counted + tables->pending.size < STALL_FACTOR * behind_bytes(host);
}

bool sql_let_propose(const struct host *host)
{
    const struct sql *tables = host->sql;
    return !host->lacks_rows &&
           (!tables->active || tables->counted + tables->pending.size < behind_bytes(host));
}

bool sql_sync(struct host *host, raft_index index)
{
    struct sql *tables = host->sql;
    if (!host->has_sql || !tables->active || tables->synced >= index) return true;
    tables->to_sync = index;
    return false;
}

/* ---- jobs ---- */

static bool may_write(const struct host *host)
{
    const struct sql *tables = host->sql;
    return is_whole(tables) && !tables->busy && !tables->queuing &&
           host->now_us >= tables->again_us;
}

static bool has_backlog(const struct sql *tables)
{
    return tables->batch.size > 0 || tables->queue.size > 0;
}

static bool write_is_long(const struct host *host)
{
    return host->sql->long_us != 0 && host->now_us >= host->sql->long_us;
}

/* Returns the position of the file after the next write. A file that is ahead of the state keeps
 * its position. */
static struct sql_position next_position(const struct host *host)
{
    if (!host->sql->verified) return host->sql->file;
    assert(host->applied >= host->sql->file.index);
    return (struct sql_position){host->applied, applied_hash(host)};
}

raft_index sql_offer(const struct host *host)
{
    bool offers = host->has_sql && is_whole(host->sql) && !host->restoring && state_trusted(host);
    return offers ? next_position(host).index : 0;
}

/* The time after which a write counts as long doubles with each long write, so a writer that is
 * consistently slow does eventually delay commands. */
static void write_next(struct host *host, uint64_t copy)
{
    struct sql *tables = host->sql;
    if (!has_backlog(tables)) {
        const struct buffer empty = tables->batch;
        tables->batch = tables->pending;
        tables->pending = empty;
        tables->batch_position = next_position(host);
        tables->counted = tables->batch.size;
        records_expire(&tables->reads, &tables->batch);
    }
    struct sql_job job = {.kind = SQL_WRITE,
                          .position = tables->batch_position,
                          .bytes = buffer_slice(&tables->batch)};
    if (tables->batch.size == 0 && tables->queue.size > 0)
        memcpy(&job, tables->queue.data, sizeof job);
    job.sync = tables->to_sync > tables->synced;
    job.copy = copy;
    tables->next_write_us = host->now_us + WRITE_INTERVAL_US;
    tables->long_us = host->now_us + (timeouts_us(host, 1) / 2 << tables->long_writes);
    sql_submit(host, &job);
}

/* SQLite has one writer, and builds an index or deletes a range in one statement. During such a
 * long write, new changes go to the queue on the disk. */
static void queue_pending(struct host *host)
{
    struct sql *tables = host->sql;
    if (write_is_long(host)) tables->counted = 0;
    if (!write_is_long(host) && tables->queue.size == 0) return;
    if (tables->queuing || tables->pending.size < behind_bytes(host) / 2 ||
        host->now_us < tables->again_us)
        return;
    if (!is_whole(tables) || !tables->verified) return;
    tables->queuing = tables->exists[SQL_QUEUE] = true;
    sql_submit(host, &(struct sql_job){.kind = SQL_RECEIVE,
                                       .file = SQL_QUEUE,
                                       .position = next_position(host),
                                       .bytes = buffer_slice(&tables->pending),
                                       .offset = tables->queue_end});
}

static bool write_is_due(const struct host *host)
{
    const struct sql *tables = host->sql;
    if (tables->to_sync > tables->synced && tables->to_sync <= host->applied) return true;
    if (has_backlog(tables) ||
        (host->purging != 0 && tables->reads.expired < tables->reads.unneeded))
        return true;
    if (tables->first == 0) return false;
    return host->now_us >= tables->next_write_us || tables->wanted >= tables->first ||
           tables->pending.size >= behind_bytes(host) / 2;
}

static void start_job(struct host *host)
{
    struct sql *tables = host->sql;
    if (tables->discards) {
        sql_submit(host, &(struct sql_job){.kind = SQL_DISCARD});
    } else if (!tables->open) {
        sql_submit(host, &(struct sql_job){.kind = SQL_OPEN});
    } else if (tables->restores) {
        tables->fetch.stage = FETCH_NONE;
        sql_submit(host, &(struct sql_job){.kind = SQL_RESTORE,
                                           .position = tables->restored,
                                           .from = tables->backup,
                                           .bytes = buffer_slice(&tables->schema)});
    } else if (may_write(host) && tables->verified && write_is_due(host)) {
        write_next(host, 0);
    }
}

static bool backups_read(const struct host *host)
{
    const struct frozen *frozen = &host->sql->frozen;
    bool awaited = host->saving_index == frozen->index && frozen->asked_us == 0;
    return awaited || (frozen->backups > 0 && host->now_us < frozen->backup_until_us);
}

static void note_lack(struct host *host)
{
    const struct sql *tables = host->sql;
    const bool is_behind = tables->file.index < tables->base;
    const bool lacks = is_behind || host->lacks_record || row_reads_stalled(host);
    if (!tables->open || tables->restores || host->lacks_rows == lacks) return;
    host->lacks_rows = lacks;
    resume_requests(host);
    if (row_reads_stalled(host))
        host_log(
            host, LOG_LEVEL_WARN,
            "a read from tables.db does not return: this node declines leadership until it does");
    if (is_behind)
        host_log(
            host, LOG_LEVEL_WARN,
            "the SQL tables have the rows up to index %" PRIu64
            ", and the state needs them up to %" PRIu64
            ": this node applies nothing until another member has sent a copy. " SQL_LOST_ADVICE,
            tables->file.index, tables->base);
}

/* A WAL that a reader has made long is truncated when that reader ends. This cannot wait for the
 * next write, because a node that is short of disk space rejects new rows. */
static bool thaw_is_due(const struct host *host)
{
    const struct sql *tables = host->sql;
    if (tables->frozen.size > 0)
        return host->now_us >= tables->frozen.until_us && !backups_read(host);
    return tables->wal.bytes > LONG_WAL_BYTES && is_whole(tables) && !tables->busy &&
           host->now_us >= tables->truncate_us;
}

bool sql_poll(struct host *host)
{
    struct sql *tables = host->sql;
    if (tables->exists[SQL_OF_BACKUP] && !host->dead) upload_expire(host);
    if (!tables->active || host->dead) return false;
    copies_poll(host);
    bool waited = !sql_let_apply(host), rejected = !sql_let_propose(host);
    if (tables->restores && tables->open && !tables->discards &&
        tables->file.index >= tables->restored.index)
        tables->restores = false; /* An earlier process has already replaced the file. */
    verify(host);
    allow_lookups(host);
    bool more = row_reads_poll(host);
    if (host->dead) return false;
    if (thaw_is_due(host)) {
        tables->truncate_us = host->now_us + timeouts_us(host, 1);
        tables->frozen = (struct frozen){0};
        sql_submit(host, &(struct sql_job){.kind = SQL_THAW});
    }
    sql_tidy(host, SQL_INCOMING, tables->fetch.stage != FETCH_NONE);
    if (!tables->busy && !tables->queuing && tables->queue.size == 0) {
        sql_tidy(host, SQL_QUEUE, false);
        tables->queue_end = 0;
    }
    if (!tables->busy && host->now_us >= tables->again_us) start_job(host);
    if (may_write(host) && host->now_us >= tables->scan_us) {
        tables->scan_us = UINT64_MAX;
        sql_submit(host, &(struct sql_job){.kind = SQL_SCAN});
    }
    queue_pending(host);
    note_lack(host);
    return more || (waited && sql_let_apply(host)) || (rejected && sql_let_propose(host));
}

uint64_t sql_wakes_us(const struct host *host)
{
    const struct sql *tables = host->sql;
    if (!tables->active) return 0;
    uint64_t at_us = tables->again_us > host->now_us ? tables->again_us : 0;
    if (tables->first != 0 && tables->next_write_us > host->now_us)
        at_us = sooner(at_us, tables->next_write_us);
    if (host_runs(host) && tables->fetch.again_us > host->now_us)
        at_us = sooner(at_us, tables->fetch.again_us);
    if (host->background.is_suspended && tables->reads.retry_us > host->now_us &&
        tables->reads.retry_us != UINT64_MAX)
        at_us = sooner(at_us, tables->reads.retry_us);
    if (tables->long_us > host->now_us) at_us = sooner(at_us, tables->long_us);
    return tables->frozen.until_us > host->now_us ? sooner(at_us, tables->frozen.until_us) : at_us;
}

/* ---- reports ---- */

/* While the queue is written, commands may add half as many bytes as leave it. So it becomes
 * empty. */
static void written(struct host *host, const struct sql_job *job, const struct sql_report *report)
{
    struct sql *tables = host->sql;
    buffer_clear(&tables->batch);
    if (job->size > 0 && tables->queue.size > 0) buffer_consume(&tables->queue, sizeof *job);
    tables->counted -=
        tables->queue.size > 0 && job->size / 2 < tables->counted ? job->size / 2 : tables->counted;
    if (write_is_long(host))
        tables->long_writes += tables->long_writes < LONG_DOUBLINGS;
    else if (job->size == 0)
        tables->long_writes = 0;
    if (tables->queue.size == 0 && tables->pending.size == 0)
        tables->first = 0;
    else if (tables->first <= job->position.index)
        tables->first = job->position.index + 1;
    tables->file = job->position;
    if (tables->base < job->position.index) tables->base = job->position.index;
    if ((job->sync || job->copy != 0) && !tables->discards) tables->synced = job->position.index;
    if (job->copy == 0) return;
    tables->frozen.size = report->size;
    tables->freeze_failed = report->size == 0;
    tables->frozen.until_us = host->now_us + timeouts_us(host, SHARED_TIMEOUTS);
}

/* No entry is applied while the file is closed. The opened file therefore has either all unwritten
 * changes, or none of them, or another history. */
static void opened(struct host *host, const struct sql_job *job, const struct sql_report *report)
{
    struct sql *tables = host->sql;
    tables->open = true;
    tables->file = report->position;
    if (job->kind == SQL_DISCARD) tables->discards = false;
    if (sql_takes_upload(job)) {
        tables->upload = (struct upload){0};
        tables->exists[SQL_OF_BACKUP] = false;
    }
    tables->synced = tables->discards ? 0 : report->position.index;
    tables->generation++;
    tables->reads.expired = 0;
    /* A failed batch that only deletes read records would take a copy back to its own position. */
    if (tables->first == 0) buffer_clear(&tables->batch);
    bool has_pending = tables->first != 0 && tables->file.index >= tables->first;
    if (job->kind != SQL_OPEN || tables->file.index != tables->base) tables->verified = false;
    if (has_pending) forget_pending(tables, host->applied);
}

static void rejected(struct host *host, const struct sql_job *job, const struct error *error)
{
    struct sql *tables = host->sql;
    if (error->code == ERROR_CORRUPT && job->kind != SQL_DISCARD) {
        if (job->kind == SQL_RESTORE) tables->restores = false;
        sql_discard(host, error->text);
    } else if (error->code == ERROR_DISK_FULL || error->code == ERROR_UNAVAILABLE) {
        if (!host->sql_full && !tables->locked)
            host_log(host, LOG_LEVEL_WARN, "the SQL tables cannot be written, retrying: %s",
                     error->text);
        tables->again_us = host->now_us + host->settings.disk_retry_ms * 1000;
    } else {
        host_fatal(host, error);
    }
}

void sql_reported(struct host *host, const struct sql_job *job, const struct sql_report *report)
{
    assert(host->sql->busy);
    struct sql *tables = host->sql;
    tables->busy = false;
    if (report->error.code != ERROR_OK)
        rejected(host, job, &report->error);
    else if (job->kind == SQL_WRITE)
        written(host, job, report);
    else
        opened(host, job, report);
    if (report->error.code == ERROR_OK) {
        tables->file_bytes = report->file_bytes;
        tables->unused_bytes = report->unused_bytes;
    }
    tables->long_us = 0;
    tables->wal = report->wal;
    tables->locked = report->error.code == ERROR_UNAVAILABLE;
    host->sql_full = report->error.code == ERROR_DISK_FULL;
    if (report->thawed)
        host_log(host, LOG_LEVEL_WARN,
                 "stops sending the SQL tables, because their WAL would fill the disk");
    if (job->kind != SQL_WRITE || tables->frozen.size == 0 || report->thawed)
        tables->frozen = (struct frozen){0};
    tables->reads.retry_us = 0;
    verify(host);
    allow_lookups(host);
}

void sql_queued(struct host *host, const struct sql_job *job, const struct sql_report *report)
{
    assert(host->sql->queuing);
    struct sql *tables = host->sql;
    if (report->error.code != ERROR_OK) {
        rejected(host, job, &report->error);
    } else if (!tables->queue_is_stale) {
        const struct sql_job write = {.kind = SQL_WRITE,
                                      .position = job->position,
                                      .offset = job->offset,
                                      .size = job->bytes.size,
                                      .checksum = hash_bytes(job->bytes.data, job->bytes.size)};
        buffer_append(&tables->queue, &write, sizeof write);
        buffer_consume(&tables->pending, write.size);
        tables->queue_end += write.size;
        tables->counted += write.size;
    }
    tables->queuing = tables->queue_is_stale = false;
    host->sql_full = report->error.code == ERROR_DISK_FULL;
}

/* ---- copies ---- */

static bool may_freeze(const struct host *host)
{
    const struct frozen *frozen = &host->sql->frozen;
    bool asked = frozen->asked_us != 0 &&
                 host->now_us < frozen->asked_us + timeouts_us(host, SHARED_TIMEOUTS);
    return may_write(host) && !has_backlog(host->sql) && sql_offer(host) != 0 &&
           (frozen->copy == 0 || (!asked && !backups_read(host)));
}

void sql_freeze(struct host *host)
{
    struct frozen *frozen = &host->sql->frozen;
    if (!may_freeze(host) || (frozen->copy != 0 && frozen->index == sql_offer(host))) return;
    *frozen =
        (struct frozen){.copy = random_next(&host->random) >> 1 | 1, .index = sql_offer(host)};
    write_next(host, frozen->copy);
}

bool sql_may_back_up(const struct host *host)
{
    return may_freeze(host) && host->sql->verified;
}

bool sql_retry_freeze(struct host *host)
{
    if (!host->sql->freeze_failed) return false;
    host->sql->to_freeze = sql_offer(host);
    return host->sql->to_freeze != 0;
}

uint64_t sql_copy_at(const struct host *host, raft_index index, uint64_t *size)
{
    const struct frozen *frozen = &host->sql->frozen;
    *size = frozen->size;
    return frozen->size > 0 && frozen->index == index && !host->sql->discards ? frozen->copy : 0;
}

void host_sql_hold(struct host *host, uint64_t copy, int change)
{
    struct frozen *frozen = &host->sql->frozen;
    if (frozen->copy != copy) return;
    frozen->backups += (unsigned)change;
    frozen->backup_until_us = host->now_us + BACKUP_IDLE_US;
}

/* ---- purging ---- */

/* The file that was set aside is deleted only when the node's own file is known to be right. */
bool sql_purge(struct host *host)
{
    struct sql *tables = host->sql;
    if (tables->exists[SQL_OF_BACKUP]) return false; /* upload_expire deletes it */
    if (!tables->active || tables->purged == host->purging) return true;
    if (host_sql(host).readable && tables->synced >= host->purging &&
        tables->reads.expired >= host->purging && !has_backlog(tables) &&
        tables->frozen.copy == 0 && !tables->exists[SQL_INCOMING] && !tables->exists[SQL_QUEUE])
        sql_submit(host, &(struct sql_job){.kind = SQL_PURGE, .token = host->purging});
    return false;
}

/* ---- readers ---- */

void sql_want(struct host *host, raft_index index)
{
    if (host->sql->wanted < index) host->sql->wanted = index;
}

bool sql_is_open(const struct host *host, uint64_t generation)
{
    return host->sql->open && host->sql->generation == generation;
}

raft_index sql_restored_index(const struct host *host)
{
    return host->sql->restored.index;
}

uint64_t sql_unused_bytes(const struct host *host)
{
    return host->sql->unused_bytes;
}

struct host_sql host_sql(const struct host *host)
{
    const struct sql *tables = host->sql;
    bool readable = is_whole(tables) && tables->verified && !host->restoring && state_trusted(host);
    return (struct host_sql){
        .declared = host->has_sql,
        .readable = readable,
        .lacking = host->lacks_rows,
        .needed_bytes = tables->fetch.needed_bytes,
        .reached = !readable            ? 0
                   : tables->first != 0 ? tables->first - 1
                                        : host->applied,
        .generation = tables->generation,
    };
}

/* "delayed" means that a long write, such as building an index, keeps the file behind the state.
 * `wal_reader` says what would keep a long WAL from being emptied. */
void sql_write_status(const struct host *host, struct mp_map *status)
{
    const struct sql *tables = host->sql;
    const struct fetch *fetch = &tables->fetch;
    mp_put_text(status, "tables",
                host->lacks_rows                                ? "lacking"
                : host->sql_full                                ? "full"
                : tables->locked                                ? "locked"
                : write_is_long(host) || tables->queue.size > 0 ? "delayed"
                : host->has_sql                                 ? "ok"
                                                                : "none");
    if (fetch->stage != FETCH_NONE && fetch->size > 0) {
        struct mp_map copy = mp_put_map(status, "tables_copy");
        mp_put_u64(&copy, "bytes", fetch->size);
        mp_put_u64(&copy, "received_bytes", fetch->offset);
    }
    if (tables->damage.code != ERROR_OK) mp_put_text(status, "tables_damage", tables->damage.text);
    struct mp_map file = mp_put_map(status, "tables_file");
    mp_put_u64(&file, "bytes", tables->file_bytes);
    mp_put_u64(&file, "needed_bytes", fetch->needed_bytes);
    mp_put_u64(&file, "wal_bytes", tables->wal.bytes);
    mp_put_text(&file, "wal_reader",
                tables->frozen.size > 0 ? "copy"
                : tables->wal.is_held   ? "program"
                                        : "select");
    const char *wait = row_reads_wait(host);
    if (wait != NULL) mp_put_text(status, "tables_wait", wait);
}
