/*
 * Small disks. The model counts the bytes of the log and of the snapshot files, and refuses a write
 * that does not fit. Only the nodes of such a run measure their disks, and plan them
 * (host/core/space.h).
 *
 * Each disk is drawn a little larger than the plan says that it must be. The state of the
 * extension's machine grows without asking, so an operator enlarges a disk to that size again
 * whenever the plan needs more. The operator makes room for the log only while a node cannot take
 * snapshots. Otherwise a node that lets its log take the reserve is stuck, and the check of
 * progress fails.
 */
#include "native/sim/extension.h"

#include "host/replica/replica.h"
#include "raft/entry.h"

#include <inttypes.h>

static struct host_disk measure(const struct sim_node *node)
{
    const struct sim_disk *disk = &node->disk;
    struct host_disk found = {.overhead_bytes = node->sim->extra->drawn.disk_overhead};
    for (size_t i = disk->snapshots.base; i < disk->log.count; i++)
        found.log_bytes += raft_entry_size(&disk->log.entries[i]);
    for (int i = 0; i < SIM_FILES; i++)
        found.snapshot_bytes += disk->snapshots.files[i].bytes.size;
    uint64_t used = found.log_bytes + found.snapshot_bytes;
    bool filled = node->sim->world.now_us < disk->full_until_us; /* by another program */
    if (!filled && disk->extra->capacity_bytes > used)
        found.free_bytes = disk->extra->capacity_bytes - used;
    return found;
}

bool capacity_refuses(struct sim_node *node, uint64_t bytes)
{
    if (node->disk.extra->capacity_bytes == 0 || bytes <= measure(node).free_bytes) return false;
    COUNT(node->sim, small_disk_refusals);
    return true;
}

static bool takes_snapshots(const struct sim_node *node)
{
    bool consistent = host_divergence(node->host)->consistency == HOST_CONSISTENT;
    return consistent && host_halted(node->host) == 0 && !restore_is_staged(node->host);
}

static void enlarge(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct sim_disk *disk = &node->disk;
    uint64_t needed = space_needed(&node->host->space),
             min = host_disk_needed(0, sim->extra->drawn.disk_overhead);
    if (sim->extra->options.disk_bytes > 0)
        disk->extra->capacity_bytes = sim->extra->options.disk_bytes + node->number * min / 4;
    if (needed < min) needed = min;
    if (!takes_snapshots(node)) needed += measure(node).log_bytes;
    if (sim->extra->options.disk_bytes > 0 || needed <= disk->extra->capacity_bytes) return;
    disk->extra->capacity_bytes = needed * DRAW_ONE(sim, STREAM_CAPACITY, 110, 110, 150, 400) / 100;
    TRACE(sim, node, "its disk has %" PRIu64 " bytes now", disk->extra->capacity_bytes);
}

void disk_note_measure(void *context, const struct host_release *release)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    node->disk.extra->release = *release;
    world_push_to(node, disk_takes_us(node, STREAM_CAPACITY), EVENT_MEASURED, 0);
}

/* The host has counted the writes that it gave before it asked, so those that are still queued
 * count as done. */
static void add_queued(const struct sim_disk *disk, struct host_disk *found)
{
    uint64_t log = 0, files = 0;
    for (size_t i = 0; i < disk->count; i++) {
        const struct raft_persist *write = &disk->ops[i].persist;
        for (size_t k = 0; k < write->entry_count; k++)
            log += raft_entry_size(&write->entries[k]);
    }
    for (size_t i = 0; i < disk->snapshots.count; i++)
        files += disk->snapshots.jobs[i]->bytes.bytes.size;
    if (log + files > found->free_bytes) return;
    found->free_bytes -= log + files;
    found->log_bytes += log;
    found->snapshot_bytes += files;
}

void disk_on_measured(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    const struct host_release *release = &node->disk.extra->release;
    if (release->spare) COUNT(sim, small_disk_trims);
    if (release->backups_before > 0) COUNT(sim, small_disk_evictions);
    struct sim_file *incoming = snapshot_file(&node->disk.snapshots, FILE_INCOMING);
    if (release->incoming && incoming) snapshot_file_free(incoming);
    disk_compact_again(node);
    enlarge(node);
    struct host_disk found = measure(node);
    add_queued(&node->disk, &found);
    TRACE(sim, node,
          "measures its disk: %" PRIu64 " free, log %" PRIu64 ", snapshots %" PRIu64
          ", applied %" PRIu64,
          found.free_bytes, found.log_bytes, found.snapshot_bytes, host_applied(node->host).index);
    node_enter(node);
    host_disk_measured(node->host, &found);
    node_leave(node);
}
