/*
 * Replaces a wrong state by the leader's, while the node stays a voter.
 *
 * Raft's InstallSnapshot would also replace the log, and with it entries that this node has
 * acknowledged. So the node fetches a snapshot itself, and stores it as if it had taken it. The
 * core sees an ordinary snapshot. The alternative, to leave the cluster and join it without data,
 * would leave a cluster of three without fault tolerance meanwhile, and a cluster of two with a
 * single copy of the log.
 *
 * The node stops applying entries, and asks for a snapshot that is not older than its state, with
 * the note {min_index, offset}. The leader answers {bytes, meta, offset}. The node applies entries
 * up to that snapshot's index, so that the two states can be compared key by key. It then encodes
 * its own state as evidence, fetches the leader's, and restores it. After any failure the repair
 * begins again.
 *
 * A node that cannot replay an entry (sql/reads.c) replaces its state in the same way, but without
 * applying entries or comparing the states. It first fetches the rows up to that snapshot, which
 * allows its log to be deleted. If it leads, as the only voter must, it asks the other members in
 * turn.
 */
#include "node/host/snapshot/internal.h"

#include "base/memory.h"
#include "node/host/sql/sql.h"

#include <assert.h>
#include <inttypes.h>

/* A repair begins again after so many election timeouts without progress. */
#define PATIENCE_TIMEOUTS 10
/* Finding the key in larger snapshots would take too long for one event loop iteration. */
#define COMPARED_BYTES memory_fraction(32, 32u << 20)

/* ---- the source ---- */

bool repair_holds_snapshot(const struct host *host)
{
    return host->now_us < host->divergence->serving.until_us;
}

bool repair_wants_snapshot(const struct host *host)
{
    raft_index min = host->divergence->serving.min_index;
    return min > host->snapshot_index && host->replica.applied >= min;
}

void repair_serve(struct host *host, const struct raft_id *to, struct slice note)
{
    struct serving *serving = &host->divergence->serving;
    raft_index min = note_number(note, "min_index"), index = host->snapshot_index;
    uint64_t offset = note_number(note, "offset");
    const bool leads = host->role == RAFT_LEADER;
    if (!leads && !raft_id_equal(to, &host->leader)) return;
    if (!state_trusted(host) || host->stop.stage != STOP_NONE) return;

    if (index < min) { /* A snapshot at `min` needs an entry there, even in an idle cluster. */
        serving->min_index = min;
        raft_status(host->raft, &host->status);
        if (leads && host->status.last_index < min) propose_one(host, RAFT_NOOP, slice_text(""));
        return;
    }

    serving->until_us = host->now_us + timeouts_us(host, 2);
    if (serving->reading || !divergence_allows_send(host, index)) return;

    serving->reading = true;
    serving->to = *to;
    serving->index = index;
    serving->offset = offset < host->snapshots->size ? offset : 0;
    struct host_snapshot_job job = {.kind = HOST_SNAPSHOT_READ,
                                    .token = REPAIR_TOKEN,
                                    .meta = {.index = index},
                                    .offset = serving->offset,
                                    .max_bytes = host->settings.snapshot_chunk_bytes};
    host->ports.snapshot(host->ports.context, &job);
}

void repair_read(struct host *host, const struct host_snapshot_report *report)
{
    struct serving *serving = &host->divergence->serving;
    assert(serving->reading);
    serving->reading = false;
    if (report->code != ERROR_OK || serving->index != host->snapshot_index || !state_trusted(host))
        return;
    struct mp_map note = scratch_map(host);
    mp_write_string(mp_put(&note, "bytes"), report->bytes.bytes);
    mp_write_string(mp_put(&note, "meta"), buffer_slice(&host->snapshots->newest));
    mp_put_u64(&note, "offset", serving->offset);
    note_send(host, &serving->to);
}

/* ---- the node that is repaired ---- */

static void advance(struct host *host, enum repair_stage stage)
{
    struct repair *repair = &host->divergence->repair;
    repair->stage = stage;
    repair->again_us = repair->moved_us = host->divergence->wake_us = host->now_us;
}

/* The store accepts only a snapshot that is newer than all before it. That includes an abandoned
 * one, because the disk may have finished it. */
static void begin(struct host *host)
{
    struct repair *repair = &host->divergence->repair;
    const struct snapshots *snapshots = host->snapshots;
    raft_index newest =
        host->snapshot_index > snapshots->meta.index ? host->snapshot_index : snapshots->meta.index;
    host->apply_limit = host->replica.applied + half_applied(host);
    if (host->apply_limit <= newest) host->apply_limit = newest + 1;
    assert(repair->ours.size == 0 && repair->theirs.size == 0);
    repair->source = host->leader;
    while (is_self(host, repair->source.text))
        repair->source = host->members[repair->turn++ % host->member_count].id;
    repair->offset = 0;
    advance(host, REPAIR_ASKING);
}

void repair_end(struct host *host)
{
    struct repair *repair = &host->divergence->repair;
    if (repair->stage == REPAIR_NONE) return;
    repair->stage = REPAIR_NONE;
    host->apply_limit = UINT64_MAX;
    repair->again_us = host->now_us + timeouts_us(host, 1);
    buffer_deinit(&repair->ours);
    buffer_deinit(&repair->theirs);
}

/* Requests the next chunk. The request is repeated less often the longer it has no response. */
static void ask(struct host *host)
{
    struct repair *repair = &host->divergence->repair;
    struct mp_map note = scratch_map(host);
    mp_put_u64(&note, "min_index", host->apply_limit);
    mp_put_u64(&note, "offset", repair->offset);
    note_send(host, &repair->source);
    repair->again_us = retry_at(host) + (host->now_us - repair->moved_us) / 8;
}

/* Each request makes the leader send a chunk, so a request is not repeated while a slow link
 * delivers its response. */
void repair_arriving(struct host *host, const char *from)
{
    struct repair *repair = &host->divergence->repair;
    bool asked = repair->stage != REPAIR_NONE && repair->again_us > host->now_us;
    if (asked && strcmp(repair->source.text, from) == 0 && repair->again_us < retry_at(host))
        repair->again_us = retry_at(host);
}

bool repair_poll(struct host *host)
{
    struct repair *repair = &host->divergence->repair;
    assert(needs_repair(host));
    assert(host->replica.applied <= host->apply_limit);
    const bool asks_member =
        host->role == RAFT_LEADER && !state_diverged(host) && host->member_count > 1;
    const bool asks_leader = host->role == RAFT_FOLLOWER && !raft_id_none(&host->leader);
    const bool may_ask = (asks_member || asks_leader) && host->stop.stage == STOP_NONE;

    if (repair->stage == REPAIR_NONE) {
        if (!may_ask || !snapshots_idle(host) || host->now_us < repair->again_us) return false;
        begin(host);
    }

    if (host->snapshots->stage == SNAPSHOT_FINISHING) return false;
    bool silent = host->now_us - repair->moved_us > timeouts_us(host, PATIENCE_TIMEOUTS);
    if (!may_ask || (asks_leader && !raft_id_equal(&repair->source, &host->leader)) || silent) {
        snapshot_abandon(host);
        return true;
    }

    const bool waits = machine_busy(host) && !lacks_record(host);
    if (waits) repair->moved_us = host->now_us;
    if (waits && repair->stage != REPAIR_FETCHING) return false;

    if (repair->stage == REPAIR_REACHING && lacks_record(host) &&
        host->committed >= host->apply_limit) {
        repair->moved_us = host->now_us;
        if (sql_fetch_up_to(host, host->apply_limit)) {
            snapshot_open_ahead(host, &repair->meta);
            advance(host, REPAIR_FETCHING);
        }
        /* The leader's log must not grow while this node has no space for a copy. */
        if (host_sql(host).needed_bytes > 0) return false;
    }

    /* At the snapshot's index the two states can be compared key by key, so this node saves its own
     * first. */
    if (repair->stage == REPAIR_REACHING && host->replica.applied == host->apply_limit) {
        snapshot_open(host);
        advance(host, REPAIR_SAVING);
    }
    if (repair->stage == REPAIR_SAVING) {
        repair->moved_us = host->now_us;
        if (!snapshot_encode(host, &repair->ours)) advance(host, REPAIR_FETCHING);
    }

    /* The requests of all stages keep the leader from replacing its snapshot. */
    if (host->now_us >= repair->again_us && snapshot_may_write(host)) ask(host);
    return repair->stage == REPAIR_SAVING;
}

/* Reports the key that differed, and gives the wrong state to the owner as evidence. */
static void record_difference(struct host *host)
{
    struct repair *repair = &host->divergence->repair;
    struct host_difference found;
    if (difference_find(buffer_slice(&repair->ours), buffer_slice(&repair->theirs), &found)) {
        host_log(host, LOG_LEVEL_ERROR,
                 "the state diverged %s: after entry %" PRIu64 ", %s is %s here and %s on %s",
                 host->divergence->report.cause, host->apply_limit, found.key, found.ours,
                 found.theirs, repair->source.text);
        if (!host->divergence->redact_state) host->divergence->report.difference = found;
    } else {
        host_log(host, LOG_LEVEL_WARN, "the key that differed is not known: %s",
                 repair->theirs.size > 0 ? "it has the right value again"
                                         : "the state is too large to search");
    }

    struct host_divergence_dump dump = {
        host->snapshots->meta,         host->identity.cluster, system_now_ms(&host->replica.system),
        host->replica.system.app_hash, &repair->ours,          buffer_slice(&repair->commands)};
    dump.meta.size = repair->ours.size;
    if (host->ports.dump_divergence != NULL)
        host->ports.dump_divergence(host->ports.context, &dump);
}

void repair_on_note(struct host *host, const struct raft_id *from, struct slice note)
{
    struct repair *repair = &host->divergence->repair;
    struct raft_snapshot_meta meta;
    struct slice bytes, encoded;
    if (!raft_id_equal(from, &repair->source) || !mp_get_string(note, "bytes", &bytes) ||
        !mp_get_string(note, "meta", &encoded) ||
        raft_snapshot_meta_decode(encoded, &meta, NULL) != ERROR_OK)
        return;
    if (meta.index < host->apply_limit || host->snapshots->stage == SNAPSHOT_FINISHING) return;
    meta.configuration = (struct slice){0};

    if (repair->stage == REPAIR_ASKING) {
        repair->meta = meta;
        host->apply_limit = meta.index;
        advance(host, REPAIR_REACHING);
    }

    if (repair->stage != REPAIR_FETCHING) return;
    if (!raft_snapshot_meta_equal(&meta, &repair->meta)) {
        /* The leader has a newer snapshot by now. */
        snapshot_abandon(host);
        return;
    }
    if (note_number(note, "offset") != repair->offset || bytes.size > meta.size - repair->offset)
        return;

    assert(host->replica.applied == meta.index || lacks_record(host));
    assert(host->snapshots->meta.index == meta.index);
    if (meta.size <= COMPARED_BYTES) buffer_append_slice(&repair->theirs, bytes);
    repair->offset += bytes.size;
    advance(host, REPAIR_FETCHING);
    if (repair->offset == meta.size && !lacks_record(host)) record_difference(host);
    snapshot_store(host, bytes, repair->offset == meta.size ? &meta : NULL);
}

void repair_stored(struct host *host)
{
    struct repair *repair = &host->divergence->repair;
    if (repair->stage != REPAIR_FETCHING || !host_runs(host)) return;
    assert(needs_repair(host));
    assert(host->snapshot_index == host->apply_limit && repair->offset == repair->meta.size);
    repair_end(host);
    if (!state_diverged(host)) {
        restore_begin(host, &host->snapshots->meta);
        return;
    }
    host->trust.repaired_index = host->snapshot_index;
    sql_discard(host, "its rows come from a wrong state");
    restore_begin(host, &host->snapshots->meta);
    host->divergence->report.repairs++;
    divergence_set_consistency(host, HOST_REPAIRED);
}
