/*
 * Work on snapshot files, done by the real store (node/store/snapshot/snapshot.h). The store's
 * results count; snapshot.c follows them and reports contradictions.
 */
#include "native/sim/extension.h"

static enum error_code read_some(struct sim_real *real, const struct host_snapshot_job *job,
                                 struct disk_report *report, struct error *error)
{
    struct buffer out = {0};
    enum error_code code = store_snapshot_read(store_snapshots(real->open), job->meta.index,
                                               job->offset, job->max_bytes, &out, error);
    if (code == ERROR_OK)
        report->bytes = payload_keep((struct raft_payload){.bytes = buffer_slice(&out)});
    buffer_deinit(&out);
    return code;
}

static enum error_code do_job(struct sim_real *real, const struct host_snapshot_job *job,
                              struct disk_report *report, struct error *error)
{
    struct store_snapshots *files = store_snapshots(real->open);
    struct raft_snapshot_meta meta = job->meta;
    struct slice bytes = job->bytes.bytes;
    switch (job->kind) {
    case HOST_SNAPSHOT_BEGIN: return store_snapshot_begin(files, &meta, error);
    case HOST_SNAPSHOT_WRITE: return store_snapshot_write(files, bytes, error);
    case HOST_SNAPSHOT_FINISH: return store_snapshot_finish(files, &meta, error);
    case HOST_SNAPSHOT_ABORT: store_snapshot_abort(files); return ERROR_OK;
    case HOST_SNAPSHOT_READ: return read_some(real, job, report, error);
    case HOST_SNAPSHOT_RECEIVE:
        if (bytes.size == 0) return store_incoming_begin(files, &meta, &report->offset, error);
        return store_incoming_write(files, job->offset, bytes, &report->offset, error);
    case HOST_SNAPSHOT_INSTALL: return store_incoming_finish(files, error);
    case HOST_SNAPSHOT_COMPACT: return store_snapshots_forget(files, meta.index, NULL, 0, error);
    }
    return ERROR_OK;
}

enum error_code real_file_job(struct sim_node *node, const struct host_snapshot_job *job,
                              struct disk_report *report)
{
    struct sim_real *real = node->disk.extra->real;
    struct error error = {0};
    if (!real->open) return ERROR_IO;
    real_prepare(node, job->kind == HOST_SNAPSHOT_READ);
    vfs_lossy_seed_sqlite(real->vfs);
    enum error_code code = do_job(real, job, report, &error);
    if (code == ERROR_NOT_FOUND || code == ERROR_UNAVAILABLE) {
        violation_report(node->sim, node, "store_contract",
                         "a snapshot file that was written is missing: %s", error.text);
        return ERROR_UNAVAILABLE;
    }
    if (code == ERROR_CORRUPT) node->disk.extra->snapshot_lost = true;
    return real_failing(node, code, &error);
}

/* Returns the bytes of the snapshot at `index`, or null. Snapshots of diverged states are not in
 * the ledger, but only in the model of the node's disk. */
static const struct buffer *bytes_taken(const struct sim_node *node, raft_index index)
{
    for (size_t i = 0; i < SIM_FILES; i++) {
        const struct sim_file *file = &node->disk.snapshots.files[i];
        if (file->use == FILE_COMPLETE && file->meta.index == index &&
            divergence_taints(node->sim, file->meta.state_hash))
            return &file->bytes;
    }
    const struct sim_taken *taken = ledger_taken(&node->sim->extra->ledger, index);
    return taken ? &taken->bytes : NULL;
}

/* After an open, the snapshot that the node starts from must have the bytes that were taken. If the
 * store finds the file damaged, the node will find the same when it reads the file, and is lost
 * then. Returns false if the bytes differ without a cause. */
bool real_own_snapshot(struct sim_node *node)
{
    struct sim_disk *disk = &node->disk;
    struct buffer out = {0};
    struct error error;
    raft_index index = store_durable(disk->extra->real->open)->snapshot.index;
    if (index == 0) return true;
    enum error_code code = store_snapshot_read(store_snapshots(disk->extra->real->open), index, 0,
                                               SIZE_MAX, &out, &error);
    const struct buffer *taken = bytes_taken(node, index);
    bool same = code == ERROR_OK && taken && slice_equal(buffer_slice(&out), buffer_slice(taken));
    buffer_deinit(&out);
    if (code == ERROR_CORRUPT && disk->extra->rotten) disk->extra->snapshot_lost = true;
    return same || disk->extra->snapshot_lost;
}
