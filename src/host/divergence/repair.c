/*
 * Replaces a wrong state by the leader's.
 *
 * Raft's InstallSnapshot would also replace the log, and with it entries that this node has
 * acknowledged. So the node fetches a snapshot itself and stores it as if it had taken it. The core
 * sees an ordinary snapshot.
 *
 * The node stops applying and asks for a snapshot that is not older than its state: the note
 * {min_index, offset}. The leader answers {bytes, meta, offset}. The node applies up to that index,
 * so that the two states can be compared key by key, saves its own in a dump, fetches the other,
 * and restores it. After any failure it begins again.
 */
#include "host/replica/replica.h"

#include <inttypes.h>

/* election timeouts without progress after which a repair begins again */
#define PATIENCE_TIMEOUTS 10
/* finding the key in larger snapshots would take too long for one turn */
#define COMPARED_BYTES (32u << 20)

/* ---- the leader ---- */

void repair_serve(struct host *host, const struct raft_id *to, struct slice note)
{
    struct divergence *divergence = host->divergence;
    raft_index min = note_number(note, "min_index"), index = host->snapshots->index;
    uint64_t offset = note_number(note, "offset");
    if (host->role != RAFT_LEADER || !state_trusted(host) || host->stop.stage != STOP_NONE) return;
    if (index < min) {
        divergence->serving.min_index = min;
        raft_status(host->raft, &host->status);
        if (host->status.last_index < min) propose_one(host, RAFT_NOOP, slice_text(""));
        return;
    }
    divergence->serving.until_us = host->now_us + timeouts_us(host, 2);
    if (divergence->serving.reading || !divergence_allows_send(host, index)) return;
    divergence->serving.reading = true;
    divergence->serving.to = *to;
    divergence->serving.index = index;
    divergence->serving.offset = offset < host->snapshots->size ? offset : 0;
    struct host_snapshot_job job = {.kind = HOST_SNAPSHOT_READ,
                                    .token = REPAIR_TOKEN,
                                    .meta = {.index = index},
                                    .offset = divergence->serving.offset,
                                    .max_bytes = host->settings.snapshot_chunk_bytes};
    host->ports.snapshot(host->ports.context, &job);
}

void repair_read(struct host *host, const struct host_snapshot_report *report)
{
    struct divergence *divergence = host->divergence;
    divergence->serving.reading = false;
    if (report->code != ERROR_OK || divergence->serving.index != host->snapshots->index ||
        !state_trusted(host))
        return;
    struct mp_map note = scratch_map(host);
    mp_write_string(mp_put(&note, "bytes"), report->bytes.bytes);
    mp_write_string(mp_put(&note, "meta"), buffer_slice(&host->snapshots->newest));
    mp_put_u64(&note, "offset", divergence->serving.offset);
    note_send(host, &divergence->serving.to);
}

/* ---- the node that is repaired ---- */

static void advance(struct host *host, enum repair_stage stage)
{
    struct divergence *divergence = host->divergence;
    divergence->stage = stage;
    divergence->again_us = divergence->moved_us = divergence->wake_us = host->now_us;
}

/* The store takes only a snapshot that is newer than all before it, and an abandoned one may have
 * been finished. */
static void begin(struct host *host)
{
    struct divergence *divergence = host->divergence;
    const struct snapshots *snapshots = host->snapshots;
    raft_index newest =
        snapshots->index > snapshots->meta.index ? snapshots->index : snapshots->meta.index;
    divergence->apply_limit = host->apply->applied + half_applied(host);
    if (divergence->apply_limit <= newest) divergence->apply_limit = newest + 1;
    divergence->source = host->leader;
    divergence->offset = 0;
    advance(host, REPAIR_ASKING);
}

void repair_end(struct host *host)
{
    struct divergence *divergence = host->divergence;
    if (divergence->stage == REPAIR_NONE) return;
    divergence->stage = REPAIR_NONE;
    divergence->apply_limit = UINT64_MAX;
    divergence->again_us = host->now_us + timeouts_us(host, 1);
    buffer_deinit(&divergence->ours);
    buffer_deinit(&divergence->theirs);
}

static void ask(struct host *host)
{
    struct divergence *divergence = host->divergence;
    struct mp_map note = scratch_map(host);
    mp_put_u64(&note, "min_index", divergence->apply_limit);
    mp_put_u64(&note, "offset", divergence->offset);
    note_send(host, &divergence->source);
    divergence->again_us = retry_at(host) + (host->now_us - divergence->moved_us) / 8;
}

/* Each request makes the leader send a chunk, so a request is not repeated while a slow link
 * delivers its answer. */
void repair_arriving(struct host *host, const char *from)
{
    struct divergence *divergence = host->divergence;
    bool asked = divergence->stage != REPAIR_NONE && divergence->again_us > host->now_us;
    if (asked && strcmp(divergence->source.text, from) == 0 &&
        divergence->again_us < retry_at(host))
        divergence->again_us = retry_at(host);
}

bool repair_turn(struct host *host)
{
    struct divergence *divergence = host->divergence;
    bool led = host->role == RAFT_FOLLOWER && !raft_id_none(&host->leader) &&
               host->stop.stage == STOP_NONE;
    if (divergence->stage == REPAIR_NONE) {
        if (!led || !snapshots_idle(host) || host->now_us < divergence->again_us) return false;
        begin(host);
    }
    if (host->snapshots->stage == SNAPSHOT_FINISHING) return false;
    bool silent = host->now_us - divergence->moved_us > timeouts_us(host, PATIENCE_TIMEOUTS);
    if (!led || !raft_id_equal(&divergence->source, &host->leader) || silent) {
        snapshot_abandon(host);
        return true;
    }
    if (machine_busy(host)) divergence->moved_us = host->now_us;
    if (machine_busy(host) && divergence->stage != REPAIR_FETCHING) return false;
    if (divergence->stage == REPAIR_REACHING && host->apply->applied == divergence->apply_limit) {
        snapshot_open(host);
        advance(host, REPAIR_SAVING);
    }
    if (divergence->stage == REPAIR_SAVING) {
        divergence->moved_us = host->now_us;
        if (!snapshot_encode(host, &divergence->ours)) advance(host, REPAIR_FETCHING);
    }
    /* also keeps the leader from replacing its snapshot */
    if (host->now_us >= divergence->again_us && snapshot_may_write(host)) ask(host);
    return divergence->stage == REPAIR_SAVING;
}

static void record_difference(struct host *host)
{
    struct divergence *divergence = host->divergence;
    struct host_difference found;
    if (difference_find(buffer_slice(&divergence->ours), buffer_slice(&divergence->theirs),
                        &found)) {
        host_log(host, LOG_LEVEL_ERROR,
                 "the state diverged %s: after entry %" PRIu64 ", %s is %s here and %s on %s",
                 divergence->report.cause, divergence->apply_limit, found.key, found.ours,
                 found.theirs, divergence->source.text);
        if (!divergence->redact_state) divergence->report.difference = found;
    } else {
        host_log(host, LOG_LEVEL_WARN, "the key that differed is not known: %s",
                 divergence->theirs.size > 0 ? "it has the right value again"
                                             : "the state is too large to search");
    }
    struct host_divergence_dump dump = {
        host->snapshots->meta,  host->identity.cluster, system_now_ms(host->system),
        host->system->app_hash, &divergence->ours,      buffer_slice(&divergence->commands)};
    dump.meta.size = divergence->ours.size;
    if (host->ports.dump_divergence != NULL)
        host->ports.dump_divergence(host->ports.context, &dump);
}

void repair_on_note(struct host *host, const struct raft_id *from, struct slice note)
{
    struct divergence *divergence = host->divergence;
    struct raft_snapshot_meta meta;
    struct slice bytes, encoded;
    if (!raft_id_equal(from, &divergence->source) || !mp_get_string(note, "bytes", &bytes) ||
        !mp_get_string(note, "meta", &encoded) ||
        raft_snapshot_meta_decode(encoded, &meta, NULL) != ERROR_OK)
        return;
    if (meta.index < divergence->apply_limit || host->snapshots->stage == SNAPSHOT_FINISHING)
        return;
    meta.configuration = (struct slice){0};
    if (divergence->stage == REPAIR_ASKING) {
        divergence->meta = meta;
        divergence->apply_limit = meta.index;
        advance(host, REPAIR_REACHING);
    }
    if (divergence->stage != REPAIR_FETCHING) return;
    if (!raft_snapshot_meta_equal(&meta, &divergence->meta)) {
        /* the leader has a newer snapshot by now */
        snapshot_abandon(host);
        return;
    }
    if (note_number(note, "offset") != divergence->offset ||
        bytes.size > meta.size - divergence->offset)
        return;
    if (meta.size <= COMPARED_BYTES) buffer_append_slice(&divergence->theirs, bytes);
    divergence->offset += bytes.size;
    advance(host, REPAIR_FETCHING);
    if (divergence->offset == meta.size) record_difference(host);
    snapshot_store(host, bytes, divergence->offset == meta.size ? &meta : NULL);
}

void repair_stored(struct host *host)
{
    struct divergence *divergence = host->divergence;
    divergence->repaired_index = divergence->apply_limit;
    repair_end(host);
    tables_discard(host, "its rows come from a wrong state");
    restore_begin(host, &host->snapshots->meta);
    divergence->report.repairs++;
    divergence_set_consistency(host, HOST_REPAIRED);
}
