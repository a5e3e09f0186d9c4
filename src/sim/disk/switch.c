/*
 * What a snapshot changes in a node's log, in the log's own order: the snapshot that the node
 * starts from, and where its log begins.
 *
 * The model's log array keeps compacted entries, and after an install gets the entries that the
 * snapshot covers from the ledger: checks of what is durable find them there. A start does not see
 * them.
 */
#include "sim/disk/internal.h"

#include <inttypes.h>

/* This checks what the store requires of its caller, and would assert. */
bool snapshot_switch_sound(struct sim_node *node, const struct sim_disk_op *op)
{
    const struct sim_disk *disk = &node->disk;
    raft_index own = disk->snapshots.meta.index, index = op->job->meta.index;
    bool sound = op->kind == DISK_ADOPT     ? index > own && index <= disk->log.count
                 : op->kind == DISK_INSTALL ? index > own
                                            : op->job->up_to <= own;
    if (sound) return true;
    violate(node->sim, node, "snapshot_order",
            "%s of %" PRIu64 " (log up to %" PRIu64 ") where the snapshot is at %" PRIu64
            " and the log ends at %zu",
            snapshot_job_name(op->job->kind), index, op->job->up_to, own, disk->log.count);
    return false;
}

/* Everything that the snapshot covers is committed, so the ledger knows it. The log after it is cut
 * off. */
static void fill_from_ledger(struct sim_node *node, const struct raft_snapshot_meta *meta)
{
    struct sim_ledger *ledger = &node->sim->ledger;
    struct sim_log *log = &node->disk.log;
    for (raft_index index = 1; index <= meta->index; index++) {
        const struct sim_index_record *record = ledger_record(ledger, index);
        const struct sim_entry *known = ledger_entry(ledger, index, record->committed_term);
        if (record->committed_term == 0 || !known) {
            violate(node->sim, node, "snapshot_committed",
                    "installs a snapshot of %" PRIu64 "; index %" PRIu64 " is not committed",
                    meta->index, index);
            return;
        }
        if (index <= log->count && log->entries[index - 1].chain == known->chain) continue;
        if (index <= log->count) disk_log_cut(log, index - 1);
        disk_log_push(log, &(struct raft_entry){.type = known->type,
                                                .term = known->term,
                                                .index = index,
                                                .time_ms = known->time_ms,
                                                .chain = known->chain});
    }
    disk_log_cut(log, meta->index);
}

void snapshot_switch(struct sim_node *node, const struct sim_disk_op *op)
{
    struct sim *sim = node->sim;
    struct sim_disk *disk = &node->disk;
    struct sim_snapshots *snapshots = &disk->snapshots;
    const struct raft_snapshot_meta *meta = &op->job->meta;
    if (!snapshot_switch_sound(node, op)) return;
    if (op->kind == DISK_COMPACT) {
        if (op->job->up_to > snapshots->base) {
            COVER(sim, compactions);
            snapshots->base = op->job->up_to;
            RECORD(node->sim, node, compacted, .number = snapshots->base);
        }
    } else {
        meta_free(&snapshots->meta);
        snapshots->meta = raft_snapshot_meta_copy(meta);
        RECORD(node->sim, node, snapshot, .number = meta->index,
               .text = op->kind == DISK_ADOPT ? "taken" : "installed");
        TRACE(sim, node, "starts from the snapshot at %" PRIu64 " from now on", meta->index);
    }
    if (op->kind == DISK_ADOPT) COVER(sim, snapshots_taken);
    if (op->kind == DISK_INSTALL) {
        COVER(sim, snapshots_installed);
        snapshots->switching = true;
        fill_from_ledger(node, meta);
        snapshots->base = meta->index;
    }
    bool gone =
        disk->rot_index > 0 && disk->rot_index <= snapshots->base && snapshots->rot_index == 0;
    if (!disk->real && disk->rotten && gone) disk->rotten = false;
}
