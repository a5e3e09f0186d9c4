/*
 * The store under a node's disk queue (struct sim_store): the simulator's model with checks, damage
 * and a limited capacity, or with the option `disk = "sqlite"` the real store beside that model.
 *
 * The model's log keeps compacted entries. After an install, it gets the entries that the snapshot
 * covers from the ledger. So every check of majorities counts a durable snapshot for all the
 * entries that it covers. A starting node does not see them.
 */
#include "native/sim/extension.h"

#include "base/hash.h"
#include "base/memory.h"
#include "raft/types/entry.h"

#include <inttypes.h>

#define SLOW_STREAK 4 /* slow writes in a row, after which a leader may transfer leadership */

void disk_extra_new(struct sim_node *node)
{
    struct sim_disk *disk = &node->disk;
    disk->extra = memory_zero(1, sizeof *disk->extra);
    if (node->sim->extra->options.disk == SIM_DISK_SQLITE)
        disk->extra->real = real_new(hash_pair(disk->incarnation, 0x646973));
}

void disk_extra_free(struct extension_disk *extra)
{
    real_free(extra->real);
    memory_free(extra);
}

/* The node measures with its own clock, which may be fast, so slightly shorter times count, too. */
static bool is_stall(const struct sim_node *node)
{
    const struct sim *sim = node->sim;
    uint64_t asked_us = node->disk.extra->asked_us;
    return asked_us > 0 && sim->world.now_us - asked_us >= sim->plan.election_us / 10 * 8;
}

bool disk_has_stalled(const struct sim_node *node)
{
    const struct sim *sim = node->sim;
    uint64_t since_us = node->disk.extra->stalled_us;
    return is_stall(node) ||
           (since_us > 0 && sim->world.now_us - since_us < 4 * sim->plan.slowest_us);
}

void disk_abandon(struct sim_node *node)
{
    COUNT(node->sim, disks_abandoned);
    TRACE(node->sim, node, "its data is damaged, so it stays down");
    trace_event(node->sim, TRACE_ROT, node->number, 1, node->disk.extra->rot_index);
    node->disk.extra->rotten = node->disk.extra->snapshot_lost = false;
    node->disk.extra->snapshot_rot_index = 0;
    node->abandoned = node->wiped = true;
}

void disk_compact_again(struct sim_node *node)
{
    const struct host_snapshot_job job = {.kind = HOST_SNAPSHOT_COMPACT,
                                          .up_to = node->disk.extra->released};
    if (job.up_to > node->disk.snapshots.base)
        disk_note_switch(node, DISK_COMPACT, snapshot_job_copy(&job));
}

raft_term disk_term(const struct sim_disk *disk, raft_index index)
{
    return index == 0 || index > disk->log.count ? 0 : disk->log.entries[index - 1].term;
}

static uint64_t batch_bytes(const struct sim_disk *disk)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < disk->batch; i++) {
        const struct raft_persist *write = &disk->ops[i].persist;
        for (size_t k = 0; k < write->entry_count; k++)
            bytes += raft_entry_size(&write->entries[k]);
    }
    return bytes;
}

/* This checks what the store requires of its caller, and would assert. */
bool snapshot_switch_sound(struct sim_node *node, const struct sim_disk_op *op)
{
    const struct sim_disk *disk = &node->disk;
    raft_index own = disk->snapshots.meta.index, index = op->job->meta.index;
    bool sound = op->kind == DISK_ADOPT     ? index > own && index <= disk->log.count
                 : op->kind == DISK_INSTALL ? index > own
                                            : op->job->up_to <= own;
    if (sound) return true;
    violation_report(node->sim, node, "snapshot_order",
                     "%s of %" PRIu64 " (log up to %" PRIu64 ") where the snapshot is at %" PRIu64
                     " and the log ends at %zu",
                     snapshot_job_name(op->job->kind), index, op->job->up_to, own, disk->log.count);
    return false;
}

/* Everything that the snapshot covers is committed, so the ledger knows it. The log after it is cut
 * off. */
static void fill_from_ledger(struct sim_node *node, const struct raft_snapshot_meta *meta)
{
    struct sim_ledger *ledger = &node->sim->extra->ledger;
    struct sim_log *log = &node->disk.log;
    for (raft_index index = 1; index <= meta->index; index++) {
        const struct sim_index_record *record = ledger_record(ledger, index);
        const struct sim_entry *known = ledger_entry(ledger, index, record->committed_term);
        if (record->committed_term == 0 || !known) {
            violation_report(node->sim, node, "snapshot_committed",
                             "installs a snapshot of %" PRIu64 "; index %" PRIu64
                             " is not committed",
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

void disk_see_persist(struct sim_node *node, const struct raft_persist *persist)
{
    struct extension_disk *extra = node->disk.extra;
    extra->sequence = persist->sequence;
    if (extra->asked_us == 0) extra->asked_us = node->sim->world.now_us;
    if (!node->disk.rejecting) extra->retries = false;
}

void disk_see_report(struct sim_node *node, const struct disk_report *report)
{
    struct sim *sim = node->sim;
    struct extension_disk *extra = node->disk.extra;
    if (report->kind == DISK_INSTALL) extra->switching = false;
    if (report->kind == DISK_PERSIST) {
        bool more = report->code == ERROR_OK && report->number < extra->sequence;
        uint64_t took_us = sim->world.now_us - extra->asked_us;
        bool slow = extra->asked_us > 0 && took_us >= sim->plan.settings.slow_disk_ms * 800;
        extra->slow_streak = slow ? extra->slow_streak + 1 : 0;
        if (is_stall(node) || extra->slow_streak >= SLOW_STREAK)
            extra->stalled_us = sim->world.now_us;
        extra->asked_us = more ? sim->world.now_us : 0;
    }
    if (report->code == ERROR_DISK_FULL && report->kind <= DISK_BOOTSTRAP) extra->retries = true;
    bool of_job =
        report->kind == DISK_FILE || report->kind == DISK_ADOPT || report->kind == DISK_INSTALL;
    if (!of_job || report->code == ERROR_OK) return;
    if (report->job <= HOST_SNAPSHOT_FINISH) extra->taking = false;
    /* After a failed install the node may take its own snapshots again. */
    if (report->job == HOST_SNAPSHOT_INSTALL) extra->installing = 0;
}

/* ---- the functions of struct sim_store ---- */

static bool open_store(struct sim_node *node)
{
    struct extension_disk *extra = node->disk.extra;
    /* In the model, checksums reveal any damage to the log; damaged entries are never cut off. */
    bool log_lost = !extra->real && extra->rotten && extra->snapshot_rot_index == 0;
    if (extra->snapshot_lost || log_lost) {
        disk_abandon(node);
        return false;
    }
    bool faults = node->sim->phase == PHASE_SAFETY && !node->sim->options.manual;
    if (extra->real && !real_begin(node, faults)) return false;
    extra->retries = extra->switching = extra->taking = extra->received = false;
    extra->sequence = extra->released = extra->installing = 0;
    extra->asked_us = extra->stalled_us = extra->slow_streak = 0;
    return disk_model.open(node);
}

static void start_host(struct sim_node *node)
{
    if (node->disk.extra->real)
        host_start(node->host, store_durable(node->disk.extra->real->open));
    else
        disk_model.start_host(node);
}

static size_t run_batch(struct sim_node *node, struct disk_report *report)
{
    struct sim_disk *disk = &node->disk;
    if (disk->extra->real) return real_batch(node, report);
    bool writes = report->kind != DISK_READ, full = node->sim->world.now_us < disk->full_until_us;
    if (writes && !full && capacity_rejects(node, batch_bytes(disk))) {
        if (report->kind < DISK_MAINTAIN) COVER(node->sim, rejections);
        report->code = ERROR_DISK_FULL;
        return 0;
    }
    size_t done = disk_model.run_batch(node, report);
    bool over_rot = disk->extra->rotten && disk->extra->rot_index >= disk->ops->first &&
                    disk->extra->rot_index <= disk->ops->last;
    if (writes || report->code != ERROR_OK || !over_rot) return done;
    report->code = ERROR_CORRUPT;
    node->expects_fatal = true;
    COUNT(node->sim, rots_read);
    return 0;
}

static void carry_out_persist(struct sim_node *node, const struct sim_disk_op *op)
{
    struct sim_disk *disk = &node->disk;
    const struct raft_persist *persist = &op->persist;
    check_before_durable(node, persist);
    disk_model.make_durable(node, op);
    /* Overwritten data is sound again. */
    if (!disk->extra->real && disk->extra->rotten && disk->extra->snapshot_rot_index == 0) {
        raft_index kept = disk->log.count - persist->entry_count;
        disk->extra->rotten =
            disk->extra->rot_index == 0 ? !persist->has_hard_state : disk->extra->rot_index <= kept;
    }
    if (!disk_lacks_lost(disk)) disk->extra->lost = (struct raft_position){0};
    check_after_durable(node, persist);
}

static void carry_out_switch(struct sim_node *node, const struct sim_disk_op *op)
{
    struct sim_disk *disk = &node->disk;
    if (!snapshot_switch_sound(node, op)) return;
    disk_model.make_durable(node, op);
    if (op->kind == DISK_INSTALL) {
        disk->extra->switching = true;
        disk_log_cut(&disk->log, op->job->meta.index - 1);
        fill_from_ledger(node, &op->job->meta);
    }
    bool gone = disk->extra->rot_index > 0 && disk->extra->rot_index <= disk->snapshots.base &&
                disk->extra->snapshot_rot_index == 0;
    if (!disk->extra->real && gone) disk->extra->rotten = false;
}

void disk_carry_out(struct sim_node *node, const struct sim_disk_op *op)
{
    if (op->kind == DISK_PERSIST)
        carry_out_persist(node, op);
    else if (op->kind == DISK_BOOTSTRAP)
        disk_model.make_durable(node, op);
    else
        carry_out_switch(node, op);
}

/* The store's maintenance runs after the reports are sent. Its failure is reported separately. */
static void run_maintenance(struct sim_node *node)
{
    enum error_code code = real_maintain(node);
    if (code == ERROR_OK) return;
    struct disk_report *report = memory_zero(1, sizeof *report);
    report->kind = DISK_MAINTAIN;
    report->code = code;
    disk_send_report(node, report, STREAM_DISK, &node->disk.report_us);
}

static void maintain(struct sim_node *node, enum sim_disk_op_kind kind, enum error_code code)
{
    if (!node->disk.extra->real) return;
    if (kind != DISK_FILE && kind != DISK_READ && code == ERROR_OK) real_remember(node);
    if (kind != DISK_FILE) run_maintenance(node);
    if (real_dead(node->disk.extra->real)) node_crash(node);
}

static void crash(struct sim_node *node, size_t keep)
{
    if (!node->disk.extra->real) {
        disk_model.crash(node, keep);
        return;
    }
    files_crash(node);
    real_crash(node, keep);
}

const struct sim_store extension_store = {
    .open = open_store,
    .start_host = start_host,
    .run_batch = run_batch,
    .make_durable = disk_carry_out,
    .run_file_job = files_run_job,
    .maintain = maintain,
    .crash = crash,
};
