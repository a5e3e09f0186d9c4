/*
 * What must hold of snapshots. A snapshot at an index has the same bytes on every node, and agrees
 * with the ledger. No other snapshot is sent, installed or restored. No entry is compacted that is
 * not covered by a snapshot, and no snapshot is deleted while it is being sent. A durable snapshot
 * counts for all entries that it covers when membership.c checks that committed entries are durable
 * on a majority.
 */
#include "native/sim/extension.h"

#include "base/memory.h"
#include "node/host/core/core.h"

#include <inttypes.h>

static void check_begun(struct sim_node *node, const struct raft_snapshot_meta *meta)
{
    struct sim *sim = node->sim;
    raft_index applied = host_applied(node->host).index;
    /* A node that cannot replay an entry stores the leader's snapshot of a committed index. */
    const bool fits = lacks_record(node->host)
                          ? meta->index > applied && meta->index <= host_committed(node->host)
                          : meta->index == applied;
    if (meta->index == 0 || !fits || meta->index <= node->disk.snapshots.meta.index) {
        violation_report(sim, node, "snapshot_applied",
                         "takes a snapshot at %" PRIu64 ", has applied %" PRIu64
                         " and has one at %" PRIu64,
                         meta->index, applied, node->disk.snapshots.meta.index);
    }
}

static void check_complete(struct sim_node *node, const struct raft_snapshot_meta *meta)
{
    const struct sim_record *record = history_at(node->sim, meta->index);
    if (divergence_taints(node->sim, meta->state_hash)) return;
    if (record->host_chain == 0 || record->host_state == meta->state_hash) return;
    violation_report(node->sim, node, "snapshot_true",
                     "says the state at %" PRIu64 " is %016" PRIx64 "; it was %016" PRIx64,
                     meta->index, meta->state_hash, record->host_state);
}

/* An install replaces the log. No committed entry from the snapshot's index on may be in it: such a
 * log has the snapshot's last entry, and must be kept. */
static void check_replaced(struct sim_node *node, const struct raft_snapshot_meta *meta)
{
    const struct sim_disk *disk = &node->disk;
    for (raft_index index = meta->index; index <= disk->intended.count; index++) {
        const struct sim_index_record *record = ledger_record(&node->sim->extra->ledger, index);
        if (record->committed_term == 0 ||
            record->committed_chain != disk->intended.entries[index - 1].chain)
            continue;
        breach(node->sim, node, "keeps_committed",
               "discards index %" PRIu64 ", which is committed, for the snapshot at %" PRIu64,
               index, meta->index);
        return;
    }
}

static void check_compacted(struct sim_node *node, const struct host_snapshot_job *job)
{
    struct sim *sim = node->sim;
    raft_index own = node->disk.snapshots.meta.index;
    if (job->up_to > own || job->meta.index > own) {
        violation_report(sim, node, "compacts_covered",
                         "discards its log up to %" PRIu64 " and snapshots before %" PRIu64
                         "; the one it has is at %" PRIu64,
                         job->up_to, job->meta.index, own);
    }
    struct raft_status status = node_status(node);
    for (size_t i = 0; i < status.peer_count; i++) {
        raft_index sent = status.peers[i].snapshot_index;
        if (sent == 0 || sent >= job->meta.index) continue;
        breach(sim, node, "keeps_sent",
               "discards the snapshot at %" PRIu64 ", which %s is being sent", sent,
               status.peers[i].id.text);
    }
}

void check_snapshot_job(struct sim_node *node, const struct host_snapshot_job *job)
{
    struct extension_disk *disk = node->disk.extra;
    raft_index index = job->meta.index;
    switch (job->kind) {
    case HOST_SNAPSHOT_BEGIN:
        check_begun(node, &job->meta);
        disk->taking = true;
        disk->damaged =
            node->extra->machine.damaged && host_consistency(node->host) != HOST_DIVERGED;
        break;
    case HOST_SNAPSHOT_FINISH:
        disk->taking = false;
        if (index <= disk->installing) {
            violation_report(node->sim, node, "own_given_up",
                             "finishes its snapshot at %" PRIu64
                             ", and has installed the one at %" PRIu64,
                             index, disk->installing);
        }
        if (disk->damaged)
            violation_report(node->sim, node, "divergence_contained",
                             "finishes a snapshot of a damaged state");
        check_complete(node, &job->meta);
        break;
    case HOST_SNAPSHOT_ABORT: disk->taking = false; break;
    case HOST_SNAPSHOT_INSTALL:
        if (disk->taking) {
            breach(node->sim, node, "own_given_up",
                   "installs the snapshot at %" PRIu64 " while it takes one of its own", index);
        }
        check_replaced(node, &job->meta);
        disk->installing = index;
        break;
    case HOST_SNAPSHOT_COMPACT: check_compacted(node, job); break;
    case HOST_SNAPSHOT_READ:
        if (job->max_bytes == 0)
            violation_report(node->sim, node, "snapshot_read", "asks for no bytes");
        break;
    case HOST_SNAPSHOT_WRITE:
    case HOST_SNAPSHOT_RECEIVE: break;
    }
}

/* The snapshot has the newest configuration that it covers. */
static void check_configured(struct sim_node *node, const struct raft_snapshot_meta *meta)
{
    const struct sim_ledger *ledger = &node->sim->extra->ledger;
    const struct sim_configuration *newest = NULL;
    for (size_t i = 0; i < ledger->configuration_count; i++) {
        const struct sim_configuration *it = &ledger->configurations[i];
        bool covered = it->committed && it->index <= meta->index;
        if (covered && (!newest || it->index > newest->index)) newest = it;
    }
    struct buffer encoded = {0};
    if (newest) raft_configuration_encode(&newest->parsed, &encoded);
    bool same = newest && newest->index == meta->configuration_index &&
                slice_equal(buffer_slice(&encoded), meta->configuration);
    buffer_deinit(&encoded);
    if (same) return;
    violation_report(node->sim, node, "snapshot_true",
                     "says the configuration of %" PRIu64 " holds at %" PRIu64
                     "; it is the one of %" PRIu64,
                     meta->configuration_index, meta->index, newest ? newest->index : 0);
}

/* Checked when the snapshot is complete, because it may be begun in the call that commits its last
 * entry. If the node that committed the entry died in that call, the ledger does not know of the
 * commit. */
static void check_true(struct sim_node *node, const struct raft_snapshot_meta *meta)
{
    const struct sim_index_record *record = ledger_record(&node->sim->extra->ledger, meta->index);
    if (record->committed_term == 0) return;
    if (record->committed_term != meta->term || record->committed_chain != meta->chain) {
        violation_report(
            node->sim, node, "snapshot_true",
            "says its snapshot at %" PRIu64 " ends in term %" PRIu64 ", chain %016" PRIx64
            "; committed there is term %" PRIu64 ", chain %016" PRIx64,
            meta->index, meta->term, meta->chain, record->committed_term, record->committed_chain);
    }
    check_configured(node, meta);
}

static void keep(struct sim_ledger *ledger, const struct raft_snapshot_meta *meta,
                 struct slice bytes)
{
    ledger->taken = memory_grow(ledger->taken, ledger->taken_count, &ledger->taken_capacity,
                                sizeof *ledger->taken);
    size_t at = ledger->taken_count++;
    for (; at > 0 && ledger->taken[at - 1].meta.index > meta->index; at--)
        ledger->taken[at] = ledger->taken[at - 1];
    ledger->taken[at] = (struct sim_taken){.meta = raft_snapshot_meta_copy(meta)};
    buffer_append_slice(&ledger->taken[at].bytes, bytes);
}

void check_finished(struct sim_node *node, const struct raft_snapshot_meta *meta,
                    struct slice bytes)
{
    struct sim_ledger *ledger = &node->sim->extra->ledger;
    const struct sim_taken *taken = ledger_taken(ledger, meta->index);
    check_true(node, meta);
    if (divergence_taints(node->sim, meta->state_hash)) return;
    if (!taken) {
        keep(ledger, meta, bytes);
        return;
    }
    if (!raft_snapshot_meta_equal(&taken->meta, meta) ||
        !slice_equal(buffer_slice(&taken->bytes), bytes)) {
        violation_report(node->sim, node, "snapshot_agrees",
                         "its snapshot at %" PRIu64 " (%zu bytes, state %016" PRIx64
                         ", system %016" PRIx64
                         ") differs from the one taken before (%zu bytes, state %016" PRIx64
                         ", system %016" PRIx64 ")",
                         meta->index, bytes.size, meta->state_hash, meta->system_hash,
                         taken->bytes.size, taken->meta.state_hash, taken->meta.system_hash);
    }
}

void check_snapshot_bytes(struct sim_node *node, raft_index index, uint64_t offset,
                          struct slice bytes)
{
    const struct sim_taken *taken = ledger_taken(&node->sim->extra->ledger, index);
    bool within = taken && offset <= taken->bytes.size && bytes.size <= taken->bytes.size - offset;
    if (within && slice_equal(bytes, slice_of(taken->bytes.data + offset, bytes.size))) return;
    violation_report(node->sim, node, "snapshot_bytes",
                     "%zu bytes at %" PRIu64 " of the snapshot at %" PRIu64
                     " are not those that were taken",
                     bytes.size, offset, index);
}

void check_installed(struct sim_node *node, const struct raft_snapshot_meta *meta,
                     struct slice bytes)
{
    const struct sim_taken *taken = ledger_taken(&node->sim->extra->ledger, meta->index);
    if (taken && raft_snapshot_meta_equal(&taken->meta, meta) &&
        slice_equal(buffer_slice(&taken->bytes), bytes))
        return;
    violation_report(node->sim, node, "snapshot_agrees",
                     "installs a snapshot at %" PRIu64 " that nobody has taken", meta->index);
}

/* Only snapshots that were taken are sent, by leaders. */
void check_chunk(struct sim_node *node, const struct raft_message *message)
{
    struct sim *sim = node->sim;
    const struct raft_install_snapshot *install = &message->install_snapshot;
    const struct sim_taken *taken = ledger_taken(&sim->extra->ledger, install->meta.index);
    if (install->chunk.bytes.size > 0)
        COUNT(sim, chunks);
    else
        COUNT(sim, snapshot_offers);
    if (!taken || !raft_snapshot_meta_equal(&taken->meta, &install->meta)) {
        violation_report(sim, node, "snapshot_agrees",
                         "sends a snapshot at %" PRIu64 " that nobody has taken",
                         install->meta.index);
        return;
    }
    check_snapshot_bytes(node, install->meta.index, install->offset, install->chunk.bytes);
}

/* An installed snapshot acknowledges all entries that it covers. */
void check_chunk_result(struct sim_node *node, const struct raft_message *message)
{
    const struct raft_snapshot_result *result = &message->snapshot_result;
    if (result->status != RAFT_SNAPSHOT_INSTALLED) return;
    raft_index held = incarnation_match(node, node->disk.incarnation, message->term);
    if (node->disk.hard_state.term >= message->term && result->match <= held) return;
    breach(node->sim, node, "ack_durable",
           "says the snapshot at %" PRIu64 " is installed, up to %" PRIu64 " in term %" PRIu64
           "; its disk has term %" PRIu64 " and %" PRIu64 " of that term's log",
           result->index, result->match, message->term, node->disk.hard_state.term, held);
}

void check_restored(struct sim_node *node, const struct machine_entry *entry, uint64_t hash)
{
    struct sim *sim = node->sim;
    raft_index index = node->disk.snapshots.meta.index, last = node->machine.applied;
    const struct sim_taken *taken = ledger_taken(&sim->extra->ledger, index);
    if (node->extra->machine.skew) return;
    if (!taken || (last > 0 && entry->index != last)) {
        violation_report(sim, node, "restores_own",
                         "restores its machine as after command %" PRIu64
                         "; its snapshot at %" PRIu64 " follows %" PRIu64,
                         entry->index, index, last);
        return;
    }
    uint64_t time_ms = last > 0 ? history_at(sim, last)->time_ms : entry->time_ms;
    if (hash == taken->meta.state_hash && entry->time_ms == time_ms) return;
    violation_report(sim, node, "state_agrees",
                     "restored at %" PRIu64 " its state is %016" PRIx64 " at %" PRIu64
                     " ms; it was %016" PRIx64 " at %" PRIu64 " ms",
                     index, hash, entry->time_ms, taken->meta.state_hash, time_ms);
}
