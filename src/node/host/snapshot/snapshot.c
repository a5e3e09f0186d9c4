/*
 * Snapshots: when they are taken, how they are written in the background, and the file operations
 * that the core requests. replicated/replica/snapshot.c describes their contents.
 *
 * A snapshot is due when the log since the last snapshot is larger than both snapshot_log_bytes and
 * that snapshot. Writing snapshots therefore costs no more than writing the log, however large the
 * state is. A snapshot holds the state at one index. It is encoded in slices, one per iteration,
 * while entries continue to be applied, and only a few writes are pending at a time.
 *
 * An idle or stopping node has time to spare, so it takes a snapshot as soon as that costs less
 * than replaying the log. A node that is short of disk space takes snapshots earlier, if they fit
 * (core/space.h).
 *
 * For slow followers, the log keeps trailing_entries before the snapshot, but at most about
 * trailing_bytes. A stopping node abandons its last snapshot after half of stop_timeout_ms.
 */
#include "node/host/snapshot/internal.h"

#include "node/host/sql/sql.h"

#include <assert.h>
#include <inttypes.h>

#define SLICE_WORK  32768 /* the work of one iteration: about 0.2 ms */
#define PIECE_BYTES 65536 /* the size of one write */
#define AHEAD       4     /* the most writes that may be pending */

#define LAST_PIECE_BYTES (2u << 20) /* the size of one write while the node stops */
/* Writing this much of a snapshot takes about as long as replaying one entry. */
#define REPLAY_BYTES  2048
#define IDLE_TIMEOUTS 5          /* election timeouts over which the load is measured */
#define IDLE_ENTRIES  100        /* the most entries that an idle node applies in that time */
#define IDLE_BYTES    (1u << 20) /* the most bytes of those entries */

/* Small entries may take long to apply, and a restart would repeat that work. Their time is
 * therefore converted to bytes of log at this rate. */
#define APPLY_BYTES_PER_US 16
#define APPLY_US_MIN       4000000

/* ---- requests of operators ---- */

/* Any node can take a snapshot, whatever its role. */
void snapshot_ask(struct host *host, struct waiter *waiter)
{
    if (state_diverged(host)) {
        divergence_reject(host, waiter);
    } else if (!host->replica.system.initialised && !host->replica.is_loading) {
        answer_error(host, waiter, ERROR_UNAVAILABLE, "there is nothing to save on this node yet");
    } else if (restore_is_staged(host)) {
        answer_error(host, waiter, ERROR_UNAVAILABLE,
                     "a backup is being restored: no snapshots and no backups until that is done, "
                     "or given up with "
                     "`moonclave restore --abort`");
    } else if (lacks_rows(host)) {
        answer_error(host, waiter, ERROR_UNAVAILABLE,
                     "this node is waiting for a copy of the SQL tables: use another node, or see "
                     "`moonclave health`");
    } else {
        waiter->number = 0;
        waiter->min_index = host->replica.applied;
        waiter_move(&host->waiters, waiter, WAITER_SNAPSHOT);
    }
}

static void answer_snapshot(struct host *host, struct waiter *waiter)
{
    if (is_admin_action(waiter, "backup", NULL)) {
        backup_answer_request(host, waiter);
        return;
    }
    struct mp_map map = scratch_map(host);
    mp_put_u64(&map, "index", host->snapshot_index);
    mp_put_u64(&map, "size", host->snapshots->size);
    answer_body(host, waiter, ERROR_OK, buffer_slice(&host->scratch));
}

static void job(struct host *host, struct host_snapshot_job *job)
{
    host->ports.snapshot(host->ports.context, job);
}

/* ---- snapshots of this node ---- */

static bool may_take(const struct host *host)
{
    return host->snapshots->installing == 0 && !host->replica.is_loading &&
           host->replica.system.initialised && !restore_is_staged(host) && !lacks_rows(host);
}

/* Answers all waiting requests, because the newest snapshot has the current state. */
static void answer_all(struct host *host)
{
    struct waiter_list *asked = &host->waiters.lists[WAITER_SNAPSHOT];
    while (asked->first != NULL)
        answer_snapshot(host, asked->first);
}

static bool shortens_start(const struct host *host)
{
    uint64_t min = host->snapshots->size / REPLAY_BYTES;
    if (min < host->settings.snapshot_idle_entries) min = host->settings.snapshot_idle_entries;
    return host->replica.applied >= host->snapshot_index + min;
}

/* Measures the load while a snapshot would shorten the next start. Returns true at the end of an
 * idle period. */
static bool check_idle(struct host *host)
{
    struct snapshots *snapshots = host->snapshots;
    if (!shortens_start(host)) {
        snapshots->check_us = 0;
        return false;
    }
    bool few = host->replica.applied - snapshots->checked_index <= IDLE_ENTRIES &&
               host->log_usage->total_bytes - snapshots->checked_bytes <= IDLE_BYTES;
    if (host->now_us < snapshots->check_us) return false;
    bool idle = snapshots->check_us != 0 && few;
    snapshots->check_us = host->now_us + timeouts_us(host, IDLE_TIMEOUTS);
    snapshots->checked_index = host->replica.applied;
    snapshots->checked_bytes = host->log_usage->total_bytes;
    return idle;
}

/* A stopping node does not wait for a long entry, which holds up snapshots. */
static bool may_write(const struct host *host)
{
    if (host->stop.stage == STOP_NONE) return host_runs(host);
    if (state_diverged(host)) return false;
    return !host->dead && host->now_us < host->stop.save_until_us && shortens_start(host) &&
           !half_applied(host);
}

/* Returns true if another node is fetching the newest snapshot for a repair, and would have to
 * start again if it were replaced. Below the free-space threshold the snapshot is not kept for a
 * repair, just as it is not kept for backups and followers. */
static bool serves_repair(const struct host *host)
{
    return repair_holds_snapshot(host) && !host->space.below;
}

static bool rows_are_asked(const struct host *host)
{
    for (const struct waiter *waiter = host->waiters.lists[WAITER_SNAPSHOT].first; waiter != NULL;
         waiter = waiter->next) {
        if (backup_needs_rows(host, waiter)) return true;
    }
    return false;
}

/* A backup needs the SQL rows at exactly the index of its snapshot, so the snapshot and the copy of
 * the rows begin together. Other requests do not wait for that. */
static bool can_serve_request(const struct host *host)
{
    for (const struct waiter *waiter = host->waiters.lists[WAITER_SNAPSHOT].first; waiter != NULL;
         waiter = waiter->next) {
        if (!backup_needs_rows(host, waiter) || sql_may_back_up(host)) return true;
    }
    return false;
}

static bool is_due(const struct host *host, bool idle)
{
    const struct snapshots *snapshots = host->snapshots;
    /* The state may turn out to be wrong. Only a node that cannot finish its replay goes ahead. */
    const bool is_unchecked = replay_is_unchecked(host);
    if (is_unchecked && !lacks_rows(host) && !host->disk_full) return false;
    if (can_serve_request(host)) return true;

    if (host->now_us < snapshots->again_us) return false;
    if (serves_repair(host)) return false;
    if (!space_allows_snapshot(host)) return false;
    if (space_wants_snapshot(host)) return true;
    if (is_unchecked) return false;

    if (repair_wants_snapshot(host)) return true;
    if (host->log_usage->snapshot_due > host->snapshot_index ||
        host->purging > host->snapshot_index)
        return true;
    /* The log does not contain the rows of a restored backup. */
    if (sql_restored_index(host) > host->snapshot_index) return true;
    if (idle || host->stop.stage != STOP_NONE) return true;

    /* The log must outgrow the last snapshot, so that snapshots cost no more to write than the
     * log. */
    uint64_t min = host->settings.snapshot_log_bytes;
    if (min < snapshots->size) min = snapshots->size;
    if (host->log_usage->apply_us >= APPLY_US_MIN &&
        host->log_usage->apply_us >= min / APPLY_BYTES_PER_US)
        return true;
    return host->log_usage->new_bytes >= min;
}

static void prepare(struct host *host, raft_index index, uint64_t chain)
{
    assert(host->snapshots->stage == SNAPSHOT_NONE);
    assert(!host->replica.is_loading);

    struct snapshots *snapshots = host->snapshots;
    audit_abandon(host);
    raft_snapshot_prepare(host->raft, index, &snapshots->meta, &snapshots->configuration);
    assert(snapshots->meta.chain == 0 || snapshots->meta.chain == chain);
    snapshots->meta.chain = chain;
    snapshots->meta.has_sql_tables = host->replica.has_sql;
    if (rows_are_asked(host)) sql_freeze(host);

    snapshots->stage = SNAPSHOT_WRITING;
    host->saving_index = index;
    snapshots->encoded = false;
    snapshots->token = next_token(host);
    snapshots->given = 0;

    snapshots->begun_bytes = host->log_usage->new_bytes;
    host->log_usage->apply_us = 0;
    space_snapshot_began(host);
    snapshots->begun_app = host->replica.system.app_hash;
    snapshots->begun_ms = system_now_ms(&host->replica.system);

    for (struct waiter *waiter = host->waiters.lists[WAITER_SNAPSHOT].first; waiter != NULL;
         waiter = waiter->next)
        waiter->number = snapshots->meta.index;
}

static void begin_file(struct host *host)
{
    job(host, &(struct host_snapshot_job){.kind = HOST_SNAPSHOT_BEGIN,
                                          .token = host->snapshots->token,
                                          .meta = host->snapshots->meta});
}

void snapshot_open(struct host *host)
{
    struct snapshots *snapshots = host->snapshots;
    prepare(host, host->replica.applied, host->replica.log_chain);
    buffer_clear(&snapshots->piece);
    replica_snapshot_begin(&host->replica, &snapshots->parts, &snapshots->meta, &snapshots->piece);
    begin_file(host);
}

void snapshot_open_ahead(struct host *host, const struct raft_snapshot_meta *meta)
{
    prepare(host, meta->index, meta->chain);
    buffer_clear(&host->snapshots->piece);
    begin_file(host);
}

/* Encodes a slice of the sessions, and after them of the machine's state. Returns true if more is
 * left. */
static bool step_part(struct host *host)
{
    struct snapshots *snapshots = host->snapshots;
    return replica_snapshot_step(&host->replica, &snapshots->parts, SLICE_WORK, &snapshots->piece);
}

static void give_piece(struct host *host)
{
    struct snapshots *snapshots = host->snapshots;
    if (snapshots->piece.size == 0) return;
    struct raft_payload bytes = payload_copy(buffer_slice(&snapshots->piece));
    buffer_clear(&snapshots->piece);
    snapshots->given++;
    host->space.written_bytes += bytes.bytes.size;
    job(host, &(struct host_snapshot_job){
                  .kind = HOST_SNAPSHOT_WRITE, .token = snapshots->token, .bytes = bytes});
    blob_unref(bytes.blob);
}

static void end_parts(struct host *host)
{
    if (replica_snapshot_end(&host->snapshots->parts)) machine_end_snapshot(host);
}

static void finish(struct host *host)
{
    struct snapshots *snapshots = host->snapshots;
    end_parts(host);
    snapshots->stage = SNAPSHOT_FINISHING;
    job(host, &(struct host_snapshot_job){.kind = HOST_SNAPSHOT_FINISH,
                                          .token = snapshots->token,
                                          .meta = snapshots->meta});
}

static void rejected(struct host *host, enum error_code code);

/* Returns true if more can be written immediately. */
static bool write_slice(struct host *host)
{
    struct snapshots *snapshots = host->snapshots;
    bool more = step_part(host);
    uint64_t hash = snapshots->meta.state_hash;
    if (!more && snapshots->parts.has_state && audit_sum(host, hash) != hash) {
        divergence_damaged(host);
        return false;
    }

    /* A snapshot that is too large is abandoned before it fills the disk, so that the log can still
     * be written. */
    if (!space_fits(host, host->space.written_bytes + snapshots->piece.size)) {
        rejected(host, ERROR_DISK_FULL);
        return false;
    }

    if (snapshots->piece.size >= (host->stop.stage == STOP_NONE ? PIECE_BYTES : LAST_PIECE_BYTES) ||
        !more)
        give_piece(host);
    snapshots->encoded = !more;
    return more && snapshots->given < AHEAD;
}

bool snapshot_has_work(const struct host *host)
{
    return host->snapshots->stage == SNAPSHOT_WRITING;
}

bool snapshot_poll(struct host *host)
{
    struct snapshots *snapshots = host->snapshots;
    bool idle = check_idle(host);
    /* Requests that were waiting when the rows were lost get their error now. */
    while (lacks_rows(host) && host->waiters.lists[WAITER_SNAPSHOT].first != NULL)
        snapshot_ask(host, host->waiters.lists[WAITER_SNAPSHOT].first);

    /* While the state is wrong, repair.c writes the next snapshot. */
    if (state_diverged(host) && host->stop.stage == STOP_NONE) return false;
    if (!may_write(host)) {
        /* A stopping node does not start another snapshot, because the disk may still finish this
         * one. */
        host->stop.save_until_us = 0;
        snapshot_abandon(host);
        return false;
    }

    if (machine_busy(host)) return false;
    if (snapshots->stage == SNAPSHOT_NONE && may_take(host) && !half_applied(host)) {
        if (host->replica.applied <= host->snapshot_index)
            answer_all(host);
        else if (is_due(host, idle))
            snapshot_open(host);
        else if (host->now_us >= snapshots->again_us)
            snapshots->lacks_space = false;
    }

    bool more = snapshots->stage == SNAPSHOT_WRITING && !snapshots->encoded &&
                snapshots->given < AHEAD && write_slice(host);

    /* The SQL tables are synced first. A finished snapshot allows the log to be deleted, and the
     * log is the only other place that has the rows. */
    if (snapshots->stage == SNAPSHOT_WRITING && sql_sync(host, snapshots->meta.index) &&
        snapshots->encoded)
        finish(host);
    return more;
}

/* If the snapshot is already being finished, the disk finishes it, which is harmless. */
void snapshot_abandon(struct host *host)
{
    struct snapshots *snapshots = host->snapshots;
    audit_abandon(host);
    repair_end(host);
    if (snapshots->stage == SNAPSHOT_NONE) return;
    space_snapshot_ended(host, host->space.written_bytes + snapshots->piece.size, false);
    end_parts(host);
    if (snapshots->stage == SNAPSHOT_WRITING)
        job(host, &(struct host_snapshot_job){.kind = HOST_SNAPSHOT_ABORT});
    snapshots->stage = SNAPSHOT_NONE;
    host->saving_index = 0;
    snapshots->token = 0;
}

void snapshot_deinit(struct host *host)
{
    struct snapshots *snapshots = host->snapshots;
    (void)replica_snapshot_end(&snapshots->parts); /* Freeing the machine ends its part. */
    buffer_deinit(&snapshots->piece);
    buffer_deinit(&snapshots->configuration);
    buffer_deinit(&snapshots->newest);
    buffer_deinit(&snapshots->incoming_configuration);
}

/* ---- for audits and repairs ---- */

bool snapshots_idle(const struct host *host)
{
    return host->snapshots->stage == SNAPSHOT_NONE && host->snapshots->installing == 0 &&
           !host->replica.is_loading;
}

/* The meta gets the hash of the contents, so that tools can read even a damaged state. */
bool snapshot_encode(struct host *host, struct buffer *out)
{
    struct snapshots *snapshots = host->snapshots;
    bool more = step_part(host);
    buffer_append_slice(out, buffer_slice(&snapshots->piece));
    buffer_clear(&snapshots->piece);
    if (more) return true;
    if (snapshots->parts.has_state)
        snapshots->meta.state_hash = audit_sum(host, snapshots->meta.state_hash);
    end_parts(host);
    return false;
}

bool snapshot_may_write(const struct host *host)
{
    return host->snapshots->stage == SNAPSHOT_NONE || host->snapshots->given < AHEAD;
}

void snapshot_store(struct host *host, struct slice bytes, const struct raft_snapshot_meta *last)
{
    struct snapshots *snapshots = host->snapshots;
    buffer_append_slice(&snapshots->piece, bytes);
    give_piece(host);
    if (last == NULL) return;
    snapshots->meta.system_hash = last->system_hash;
    snapshots->meta.state_hash = last->state_hash;
    snapshots->meta.has_sql_tables = last->has_sql_tables;
    finish(host);
}

/* ---- effects of the core ---- */

/* Reads a chunk for a follower, or writes a chunk that the leader has sent. The core sets only the
 * fields that belong to the effect's type. */
void snapshot_chunk(struct host *host, const struct raft_effect *effect)
{
    bool reads = effect->type == RAFT_EFFECT_CHUNK_READ;
    struct host_snapshot_job chunk = {.kind = reads ? HOST_SNAPSHOT_READ : HOST_SNAPSHOT_RECEIVE,
                                      .token = effect->chunk.token,
                                      .meta = effect->chunk.snapshot,
                                      .offset = effect->chunk.offset};
    if (reads)
        chunk.max_bytes = effect->chunk.max_bytes;
    else
        chunk.bytes = effect->chunk.bytes;
    if (!reads) {
        host->space.incoming_bytes = chunk.meta.size;
        host->space.incoming_index = chunk.meta.index;
    }
    if (reads && !divergence_allows_send(host, chunk.meta.index))
        chunk.meta.index = UINT64_MAX; /* This makes the read fail, and the core retries later. */
    job(host, &chunk);
}

/* An unfinished snapshot of this node would be older than the one being installed. */
void snapshot_install(struct host *host, const struct raft_effect *effect)
{
    struct snapshots *snapshots = host->snapshots;
    snapshot_abandon(host);
    snapshots->installing = effect->chunk.token;
    snapshots->incoming = effect->chunk.snapshot;
    buffer_clear(&snapshots->incoming_configuration);
    buffer_append_slice(&snapshots->incoming_configuration, snapshots->incoming.configuration);
    snapshots->incoming.configuration = buffer_slice(&snapshots->incoming_configuration);
    monitor_snapshot(host, EVENT_SNAPSHOT_INSTALLING, snapshots->incoming.index,
                     snapshots->incoming.size);
    job(host, &(struct host_snapshot_job){.kind = HOST_SNAPSHOT_INSTALL,
                                          .token = effect->chunk.token,
                                          .meta = snapshots->incoming});
}

void snapshot_compact(struct host *host, const struct raft_effect *effect)
{
    job(host, &(struct host_snapshot_job){.kind = HOST_SNAPSHOT_COMPACT,
                                          .meta = {.index = effect->compact.snapshot_from},
                                          .up_to = effect->compact.up_to});
}

static void chunk_reported(struct host *host, const struct host_snapshot_report *report,
                           enum raft_event_type type)
{
    if (!host_runs(host)) return;
    struct raft_event event = {.type = type};
    event.chunk.token = report->token;
    event.chunk.bytes =
        report->code == ERROR_OK && state_trusted(host) ? report->bytes : (struct raft_payload){0};
    event.chunk.offset = report->offset;
    host_step(host, &event);
}

/* The log already begins after the snapshot, and the core continues from there. */
static void install_reported(struct host *host, const struct host_snapshot_report *report)
{
    struct snapshots *snapshots = host->snapshots;
    assert(report->token == snapshots->installing);
    snapshots->installing = 0;
    struct raft_event event = {.type = RAFT_EVENT_SNAPSHOT_FAILED};
    if (report->code == ERROR_OK) {
        event.type = RAFT_EVENT_SNAPSHOT_INSTALLED;
        skips_truncate(&host->replica.skips, 0); /* the log is empty now */
        restore_begin(host, &snapshots->incoming);
        monitor_snapshot(host, EVENT_SNAPSHOT_INSTALLED, snapshots->incoming.index, 0);
    }
    event.chunk.token = report->token;
    if (host_runs(host)) host_step(host, &event);
}

/* ---- reports of the disk ---- */

/* Answers the requests that wait for this snapshot. */
static void answer_waiters(struct host *host, enum error_code code)
{
    static const char full[] =
        "this node's disk has no space for a snapshot: free some space, or use another node";
    static const char busy[] = "too many snapshots are being sent to other nodes: try again later";
    struct snapshots *snapshots = host->snapshots;
    struct waiter *next;
    for (struct waiter *waiter = host->waiters.lists[WAITER_SNAPSHOT].first; waiter != NULL;
         waiter = next) {
        next = waiter->next;
        if (waiter->number != snapshots->meta.index) continue;
        if (code == ERROR_OK)
            answer_snapshot(host, waiter);
        else
            answer_error(host, waiter, code, code == ERROR_DISK_FULL ? full : busy);
    }
}

static void rejected(struct host *host, enum error_code code)
{
    struct snapshots *snapshots = host->snapshots;
    if (code == ERROR_DISK_FULL && !snapshots->lacks_space)
        host_log(host, LOG_LEVEL_WARN, "no space for a snapshot at index %" PRIu64 ": retrying",
                 snapshots->meta.index);
    snapshots->lacks_space = code == ERROR_DISK_FULL;
    snapshot_abandon(host);
    host->stop.save_until_us = 0; /* a stopping node does not try again */
    snapshots->again_us = host_now(host) + host->settings.disk_retry_ms * 1000;
    answer_waiters(host, code);
}

/* Compacts the log of a stopping node. The core gets no more events, but the next start should not
 * read the entries that the last snapshot replaces. */
static void compact_last(struct host *host)
{
    raft_index index = host->snapshot_index, trailing = host->settings.trailing_entries;
    raft_index up_to = index > trailing ? index - trailing : 0, from = log_usage_keep_from(host);
    if (from > up_to + 1) up_to = from <= index ? from - 1 : index;
    if (up_to > 0 && !host->dead)
        job(host, &(struct host_snapshot_job){.kind = HOST_SNAPSHOT_COMPACT, .up_to = up_to});
}

static void taken(struct host *host, uint64_t size)
{
    assert(host->snapshots->stage == SNAPSHOT_FINISHING);
    assert(host->log_usage->new_bytes >= host->snapshots->begun_bytes);

    struct snapshots *snapshots = host->snapshots;
    snapshots->stage = SNAPSHOT_NONE;
    host->saving_index = 0;
    snapshots->meta.size = size;
    host->snapshot_index = snapshots->meta.index;
    snapshots->size = size;
    host->log_usage->new_bytes -= snapshots->begun_bytes;
    snapshots->taken++;
    snapshots->lacks_space = false;
    space_snapshot_ended(host, size, true);

    snapshots->newest_app = snapshots->begun_app;
    snapshots->newest_ms = snapshots->begun_ms;
    buffer_clear(&snapshots->newest);
    raft_snapshot_meta_encode(&snapshots->meta, &snapshots->newest);

    host_log(host, LOG_LEVEL_INFO, "has a snapshot at index %" PRIu64 ", %" PRIu64 " bytes",
             host->snapshot_index, size);
    monitor_snapshot(host, EVENT_SNAPSHOT_TAKEN, host->snapshot_index, size);
    answer_waiters(host, ERROR_OK);

    struct raft_event event = {.type = RAFT_EVENT_SNAPSHOT_TAKEN,
                               .keep_from = log_usage_keep_from(host),
                               .snapshot = &snapshots->meta};
    if (host_runs(host))
        host_step(host, &event);
    else
        compact_last(host);
}

/* Reports of an abandoned snapshot are ignored. */
static void own_reported(struct host *host, const struct host_snapshot_report *report)
{
    struct snapshots *snapshots = host->snapshots;
    if (snapshots->stage == SNAPSHOT_NONE || report->token != snapshots->token) return;
    if (report->code != ERROR_OK) {
        rejected(host, report->code);
    } else if (report->kind == HOST_SNAPSHOT_WRITE) {
        assert(snapshots->given > 0);
        snapshots->given--;
    } else if (report->kind == HOST_SNAPSHOT_FINISH) {
        taken(host, report->offset);
        repair_stored(host);
    }
}

void snapshot_reported(struct host *host, const struct host_snapshot_report *report)
{
    bool rejection = report->code == ERROR_DISK_FULL || report->code == ERROR_UNAVAILABLE;
    if (report->code != ERROR_OK && !rejection) {
        host_fatal(host, report->error);
        return;
    }

    switch (report->kind) {
    case HOST_SNAPSHOT_BEGIN:
    case HOST_SNAPSHOT_WRITE:
    case HOST_SNAPSHOT_FINISH: own_reported(host, report); break;
    case HOST_SNAPSHOT_READ:
        if (report->token == REPAIR_TOKEN)
            repair_read(host, report);
        else if (report->token & APPLY_TOKEN)
            restore_read(host, report);
        else
            chunk_reported(host, report, RAFT_EVENT_CHUNK_READ);
        break;
    case HOST_SNAPSHOT_RECEIVE:
        if (report->code == ERROR_DISK_FULL) host->space.incoming_failed = true;
        chunk_reported(host, report,
                       rejection ? RAFT_EVENT_SNAPSHOT_FAILED : RAFT_EVENT_CHUNK_WRITTEN);
        break;
    case HOST_SNAPSHOT_INSTALL: install_reported(host, report); break;
    case HOST_SNAPSHOT_ABORT:
    case HOST_SNAPSHOT_COMPACT: break; /* not reported */
    }
}
