/*
 * Checks the work on a node's snapshot files, and adds damage and a limited capacity to the model's
 * files. With the real store (real_snapshot.c), the store decides the result of each job. The model
 * follows, and knows how much there can be at most: after a crash, the store reports how much of an
 * incoming snapshot is left, which is never more than was written.
 */
#include "native/sim/extension.h"

#include <inttypes.h>

static bool over_rot(const struct extension_disk *extra, const struct host_snapshot_job *job)
{
    return extra->snapshot_rot_index > 0 && extra->snapshot_rot_index == job->meta.index &&
           extra->snapshot_rot_at >= job->offset &&
           extra->snapshot_rot_at < job->offset + job->max_bytes;
}

/* After a power cut a deleted file may exist again, with bytes of the same snapshot. */
static void bring_back(struct sim_node *node, struct sim_file *incoming, uint64_t there)
{
    const struct sim_taken *taken = ledger_taken(&node->sim->extra->ledger, incoming->meta.index);
    if (!taken || there > taken->bytes.size || there <= incoming->bytes.size) return;
    buffer_clear(&incoming->bytes);
    buffer_append(&incoming->bytes, taken->bytes.data, there);
}

bool snapshots_rot(struct sim_node *node)
{
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    const struct sim_file *file = snapshot_file_at(snapshots, snapshots->meta.index);
    if (!file || file->bytes.size == 0) return false;
    node->disk.extra->snapshot_rot_index = file->meta.index;
    node->disk.extra->snapshot_rot_at = world_draw(node->sim, STREAM_SNAPSHOTS, file->bytes.size);
    TRACE(node->sim, node, "its disk rots: byte %" PRIu64 " of the snapshot at %" PRIu64,
          node->disk.extra->snapshot_rot_at, node->disk.extra->snapshot_rot_index);
    return true;
}

/* Returns the job's result on the model's disk. */
static enum error_code model_job(struct sim_node *node, const struct host_snapshot_job *job)
{
    bool frees = job->kind == HOST_SNAPSHOT_ABORT || job->kind == HOST_SNAPSHOT_COMPACT;
    bool reads = job->kind == HOST_SNAPSHOT_READ,
         full = node->sim->world.now_us < node->disk.full_until_us;
    if (!frees && !reads && !full && capacity_rejects(node, job->bytes.bytes.size))
        return ERROR_DISK_FULL;
    enum error_code code = snapshot_job_fault(node, job);
    if (code != ERROR_OK || !reads || !over_rot(node->disk.extra, job)) return code;
    node->expects_fatal = true;
    COUNT(node->sim, rots_read);
    node->disk.extra->snapshot_lost = true;
    return ERROR_CORRUPT;
}

/* The real store has said how many bytes of an incoming snapshot exist. The model follows it. */
static void follow_size(struct sim_node *node, const struct host_snapshot_job *job, uint64_t size)
{
    struct sim_file *incoming = snapshot_file_incoming(&node->disk.snapshots, &job->meta);
    if (!node->disk.extra->received) bring_back(node, incoming, size);
    if (incoming->size_queried ? size == incoming->bytes.size : size <= incoming->bytes.size)
        incoming->bytes.size = size;
    else
        violation_report(node->sim, node, "store_contract",
                         "it says %" PRIu64 " bytes exist of the snapshot at %" PRIu64
                         "; %zu were written",
                         size, job->meta.index, incoming->bytes.size);
}

/* Applies a RECEIVE job to the model. With `compares`, the report has the real store's answer. */
static void receive(struct sim_node *node, struct host_snapshot_job *job,
                    struct disk_report *report, bool compares)
{
    const struct sim_file *incoming = snapshot_file(&node->disk.snapshots, FILE_INCOMING);
    uint64_t reported = report->offset;
    if (job->bytes.bytes.size == 0) {
        if (compares) follow_size(node, job, reported);
        node->disk.extra->received = true;
    } else if (incoming && incoming->size_queried &&
               !raft_snapshot_meta_equal(&incoming->meta, &job->meta)) {
        violation_report(node->sim, node, "chunk_of_another",
                         "writes a chunk of the snapshot at %" PRIu64 " to the one at %" PRIu64,
                         job->meta.index, incoming->meta.index);
    }
    snapshot_job_apply(node, job, report);
    if (compares && reported != report->offset)
        violation_report(node->sim, node, "store_contract",
                         "it says %" PRIu64 " bytes of the incoming snapshot exist, not %" PRIu64,
                         reported, report->offset);
}

/* Applies a job that has succeeded to the model, and checks the file. */
static void apply(struct sim_node *node, struct host_snapshot_job *job, struct disk_report *report)
{
    struct sim_disk *disk = &node->disk;
    struct sim_snapshots *snapshots = &disk->snapshots;
    const struct sim_file *taking = snapshot_file(snapshots, FILE_TAKING);
    const struct sim_file *incoming = snapshot_file(snapshots, FILE_INCOMING);
    bool reads = job->kind == HOST_SNAPSHOT_READ;
    if (job->kind == HOST_SNAPSHOT_RECEIVE)
        receive(node, job, report, disk->extra->real != NULL);
    else if (!reads || !disk->extra->real)
        snapshot_job_apply(node, job, report);
    if (job->kind == HOST_SNAPSHOT_FINISH)
        check_finished(node, &taking->meta, buffer_slice(&taking->bytes));
    if (job->kind == HOST_SNAPSHOT_INSTALL)
        check_installed(node, &incoming->meta, buffer_slice(&incoming->bytes));
    if (reads && !divergence_taints(node->sim,
                                    snapshot_file_at(snapshots, job->meta.index)->meta.state_hash))
        check_snapshot_bytes(node, job->meta.index, job->offset, report->bytes.bytes);
    raft_index rotten = disk->extra->snapshot_rot_index;
    if (job->kind == HOST_SNAPSHOT_COMPACT && !disk->extra->real && rotten > 0 &&
        !snapshot_file_at(snapshots, rotten)) {
        disk->extra->snapshot_rot_index = 0;
        disk->extra->rotten = false;
    }
}

enum error_code files_run_job(struct sim_node *node, struct host_snapshot_job *job,
                              struct disk_report *report)
{
    if (job->kind == HOST_SNAPSHOT_BEGIN && snapshot_file(&node->disk.snapshots, FILE_TAKING)) {
        violation_report(node->sim, node, "snapshot_single",
                         "begins a snapshot at %" PRIu64 " while it takes another",
                         job->meta.index);
        return ERROR_UNAVAILABLE;
    }
    enum error_code code = snapshot_job_check(node, job);
    if (code != ERROR_OK) return code;
    code = node->disk.extra->real ? real_file_job(node, job, report) : model_job(node, job);
    if (code == ERROR_OK) {
        apply(node, job, report);
        return code;
    }
    /* The real store may hold a chunk that it has failed to write. */
    if (job->kind == HOST_SNAPSHOT_RECEIVE && node->disk.extra->real)
        receive(node, job, &(struct disk_report){0}, false);
    snapshot_job_fail(node, job, code);
    return code;
}

/* Some of the queued work is done, unless the store has failed. */
void files_crash(struct sim_node *node)
{
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    const struct sim_real *real = node->disk.extra->real;
    bool works = snapshots->count > 0 && real->open && !real_dead(real);
    size_t keep = works ? world_draw(node->sim, STREAM_SNAPSHOTS, snapshots->count + 1) : 0;
    for (size_t i = 0; i < keep && !real->failed; i++) {
        struct disk_report report = {.kind = DISK_FILE};
        files_run_job(node, snapshots->jobs[i], &report);
        blob_unref(report.bytes.blob);
    }
    snapshots_drop_jobs(snapshots);
}
