/*
 * Small disks. The model counts the bytes of the log and of the snapshot files, and rejects a write
 * that does not fit. Only the nodes of such a run measure their disks (node/host/core/space.h).
 *
 * The disks are so small that nodes fall below their free-space threshold, and often fill the disk
 * completely. An operator enlarges a disk only while its node reports a shortage, and does so late
 * as long as faults are injected. So the check of progress fails if a node is stuck without
 * reporting it, or does not resume when it has space again.
 */
#include "native/sim/extension.h"

#include "node/host/snapshot/snapshot.h"
#include "raft/types/entry.h"

#include <inttypes.h>

#define OPERATOR_LOOKS 10 /* permille of the measurements, while faults are injected */

static uint64_t free_bytes(const struct sim_node *node)
{
    const struct sim_disk *disk = &node->disk;
    uint64_t used = 0;
    for (size_t i = disk->snapshots.base; i < disk->log.count; i++)
        used += raft_entry_size(&disk->log.entries[i]);
    for (int i = 0; i < SIM_FILES; i++)
        used += disk->snapshots.files[i].bytes.size;
    bool filled = node->sim->world.now_us < disk->full_until_us; /* by another program */
    return filled || used > disk->extra->capacity_bytes ? 0 : disk->extra->capacity_bytes - used;
}

bool capacity_rejects(struct sim_node *node, uint64_t bytes)
{
    if (node->disk.extra->capacity_bytes == 0 || bytes <= free_bytes(node)) return false;
    COUNT(node->sim, small_disk_rejections);
    return true;
}

/* A disk has no limit until its first measurement. */
static void enlarge_if_reported(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct sim_disk *disk = &node->disk;
    if (disk->extra->capacity_bytes > 0) {
        bool reported = node->host->disk_full || limit_is_near(space_limit(node->host)) ||
                        host_sql(node->host).needed_bytes > 0;
        if (!reported || sim->world.now_us < disk->full_until_us) return;
        if (sim->phase == PHASE_SAFETY && !world_chance(sim, STREAM_CAPACITY, OPERATOR_LOOKS))
            return;
    }
    disk->extra->capacity_bytes +=
        disk->extra->capacity_bytes / 4 +
        sim->plan.settings.disk_reserve_bytes * world_draw_between(sim, STREAM_CAPACITY, 1, 3);
    TRACE(sim, node, "its disk has %" PRIu64 " bytes now", disk->extra->capacity_bytes);
}

void disk_note_measure(void *context, const struct host_release *release)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    if (release->spare) COUNT(node->sim, small_disk_trims);
    if (release->backups_before > 0) COUNT(node->sim, small_disk_evictions);
    world_push_to(node, disk_takes_us(node, STREAM_CAPACITY), EVENT_MEASURED, 0);
}

void disk_on_measured(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    disk_compact_again(node);
    enlarge_if_reported(node);
    TRACE(sim, node, "measures its disk: %" PRIu64 " bytes are free", free_bytes(node));
    node_enter(node);
    host_disk_measured(node->host, free_bytes(node));
    node_leave(node);
}
