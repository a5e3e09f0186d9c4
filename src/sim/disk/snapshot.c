/*
 * Snapshot files on a node's disk, beside its log.
 *
 * Work on files has its own queue, as it has its own thread in the node. What a finished snapshot
 * changes in the log goes through the log's queue, after the writes already there: which snapshot
 * the node starts from (ADOPT, INSTALL), and where its log begins (COMPACT, which then deletes
 * files): switch.c.
 *
 * After a crash there is what the store promises: the snapshot that the node starts from, and an
 * incoming one as far as it was received (or less, if it was not synced). With the real store
 * (real_snapshot.c) the store decides, and the model knows how much there can be at most.
 */
#include "sim/disk/internal.h"

#include "base/memory.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

static const char *const job_names[HOST_SNAPSHOT_KINDS] = {
    [HOST_SNAPSHOT_BEGIN] = "begin",     [HOST_SNAPSHOT_WRITE] = "write",
    [HOST_SNAPSHOT_FINISH] = "finish",   [HOST_SNAPSHOT_ABORT] = "abort",
    [HOST_SNAPSHOT_READ] = "read",       [HOST_SNAPSHOT_RECEIVE] = "receive",
    [HOST_SNAPSHOT_INSTALL] = "install", [HOST_SNAPSHOT_COMPACT] = "compact",
};

const char *snapshot_job_name(enum host_snapshot_kind kind)
{
    return job_names[kind];
}

static void kick(struct sim_node *node)
{
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    if (snapshots->busy || snapshots->count == 0) return;
    snapshots->busy = true;
    world_push_to(node, disk_takes_us(node, STREAM_SNAPSHOTS), EVENT_FILE_DONE, 0);
}

void snapshot_job_push(struct sim_node *node, struct host_snapshot_job *job)
{
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    snapshots->jobs = memory_grow(snapshots->jobs, snapshots->count, &snapshots->capacity,
                                  sizeof *snapshots->jobs);
    snapshots->jobs[snapshots->count++] = job;
    kick(node);
}

void disk_note_snapshot(struct sim_node *node, const struct host_snapshot_job *job)
{
    bool gives = job->kind == HOST_SNAPSHOT_WRITE || job->kind == HOST_SNAPSHOT_RECEIVE;
    /* host.h: other jobs have no bytes */
    assert(gives || (!job->bytes.blob && job->bytes.bytes.size == 0));
    struct host_snapshot_job *copy = snapshot_job_copy(job);
    if (job->kind == HOST_SNAPSHOT_COMPACT)
        disk_note_switch(node, DISK_COMPACT, copy);
    else
        snapshot_job_push(node, copy);
}

/* Returns the first file with this use, or null. */
static struct sim_file *snapshot_file(struct sim_snapshots *snapshots, enum sim_file_use use)
{
    for (int i = 0; i < SIM_FILES; i++) {
        if (snapshots->files[i].use == use) return &snapshots->files[i];
    }
    return NULL;
}

/* Returns the complete snapshot with this index, or null. */
static struct sim_file *snapshot_file_at(struct sim_snapshots *snapshots, raft_index index)
{
    for (int i = 0; i < SIM_FILES; i++) {
        struct sim_file *file = &snapshots->files[i];
        if (file->use == FILE_COMPLETE && file->meta.index == index) return file;
    }
    return NULL;
}

static struct sim_file *file_whole(struct sim_snapshots *snapshots,
                                   const struct raft_snapshot_meta *meta)
{
    struct sim_file *file = meta->index > 0 ? snapshot_file_at(snapshots, meta->index) : NULL;
    return file && raft_snapshot_meta_equal(&file->meta, meta) ? file : NULL;
}

/* Does what the job needs exist? A file that is missing because the disk was full is not the host's
 * mistake. */
static bool is_there(struct sim_node *node, const struct host_snapshot_job *job)
{
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    const struct sim_file *incoming = snapshot_file(snapshots, FILE_INCOMING), *file;
    switch (job->kind) {
    case HOST_SNAPSHOT_BEGIN:
        if (snapshot_file(snapshots, FILE_TAKING)) {
            violate(node->sim, node, "snapshot_single",
                    "begins a snapshot at %" PRIu64 " while it takes another", job->meta.index);
            return false;
        }
        return snapshot_file(snapshots, FILE_FREE) != NULL;
    case HOST_SNAPSHOT_WRITE:
    case HOST_SNAPSHOT_FINISH: return snapshot_file(snapshots, FILE_TAKING) != NULL;
    case HOST_SNAPSHOT_READ:
        file = snapshot_file_at(snapshots, job->meta.index);
        return file && job->offset < file->bytes.size;
    case HOST_SNAPSHOT_INSTALL:
        return incoming && incoming->size_queried &&
               raft_snapshot_meta_equal(&incoming->meta, &job->meta) &&
               incoming->bytes.size == job->meta.size;
    case HOST_SNAPSHOT_RECEIVE:
        return incoming || job->bytes.bytes.size > 0 || file_whole(snapshots, &job->meta) ||
               snapshot_file(snapshots, FILE_FREE);
    case HOST_SNAPSHOT_ABORT:
    case HOST_SNAPSHOT_COMPACT: break;
    }
    return true;
}

static bool over_rot(const struct sim_snapshots *snapshots, const struct host_snapshot_job *job)
{
    return snapshots->rot_index > 0 && snapshots->rot_index == job->meta.index &&
           snapshots->rot_at >= job->offset && snapshots->rot_at < job->offset + job->max_bytes;
}

/* Returns the job's result on the model's disk. */
static enum error_code model_job(struct sim_node *node, const struct host_snapshot_job *job)
{
    struct sim *sim = node->sim;
    struct sim_disk *disk = &node->disk;
    bool frees = job->kind == HOST_SNAPSHOT_ABORT || job->kind == HOST_SNAPSHOT_COMPACT;
    bool reads = job->kind == HOST_SNAPSHOT_READ;
    if (frees) return ERROR_OK;
    if (!reads && (sim->world.now_us < disk->full_until_us ||
                   capacity_refuses(node, job->bytes.bytes.size))) {
        COVER(sim, snapshot_refusals);
        return ERROR_DISK_FULL;
    }
    if (!disk->fail_next && !(reads && over_rot(&disk->snapshots, job))) return ERROR_OK;
    node->expects_fatal = true;
    if (disk->fail_next) {
        COVER(sim, disk_errors);
        return ERROR_IO;
    }
    COVER(sim, rots_read);
    disk->snapshots.lost = true;
    return ERROR_CORRUPT;
}

static struct sim_file *file_take(struct sim_snapshots *snapshots, enum sim_file_use use,
                                  const struct raft_snapshot_meta *meta)
{
    struct sim_file *file = snapshot_file(snapshots, FILE_FREE);
    assert(file);
    file->use = use;
    file->meta = raft_snapshot_meta_copy(meta);
    return file;
}

static void file_free(struct sim_file *file)
{
    meta_free(&file->meta);
    buffer_deinit(&file->bytes);
    *file = (struct sim_file){0};
}

void snapshots_discard_incoming(struct sim_node *node)
{
    struct sim_file *incoming = snapshot_file(&node->disk.snapshots, FILE_INCOMING);
    if (incoming) file_free(incoming);
}

/* After a power cut a deleted file may exist again, with bytes of the same snapshot. */
static void bring_back(struct sim_node *node, struct sim_file *incoming, uint64_t there)
{
    const struct sim_taken *taken = ledger_taken(&node->sim->ledger, incoming->meta.index);
    if (!taken || there > taken->bytes.size || there <= incoming->bytes.size) return;
    buffer_clear(&incoming->bytes);
    buffer_append(&incoming->bytes, taken->bytes.data, there);
}

static void begin_incoming(struct sim_node *node, const struct host_snapshot_job *job,
                           struct disk_report *report)
{
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    struct sim_file *incoming = snapshot_file(snapshots, FILE_INCOMING);
    if (incoming && !raft_snapshot_meta_equal(&incoming->meta, &job->meta)) {
        file_free(incoming);
        incoming = NULL;
    }
    if (!incoming && (incoming = file_whole(snapshots, &job->meta))) incoming->use = FILE_INCOMING;
    if (!incoming) {
        incoming = file_take(snapshots, FILE_INCOMING, &job->meta);
        incoming->size_queried = true;
    }
    incoming->came_in = true;
    if (!node->disk.real) {
        report->offset = incoming->bytes.size;
    } else if (report->offset != UINT64_MAX) {
        if (!snapshots->received) bring_back(node, incoming, report->offset);
        bool same = incoming->size_queried ? report->offset == incoming->bytes.size
                                           : report->offset <= incoming->bytes.size;
        if (!same) {
            violate(node->sim, node, "store_contract",
                    "it says %" PRIu64 " bytes exist of the snapshot at %" PRIu64
                    "; %zu were written",
                    report->offset, job->meta.index, incoming->bytes.size);
        } else {
            incoming->bytes.size = report->offset;
        }
    }
    if (report->offset > 0) COVER(node->sim, snapshots_resumed);
    incoming->size_queried = snapshots->received = true;
}

/* With the real store, report->offset is the size that it reports; UINT64_MAX: the store has
 * failed. */
static void receive(struct sim_node *node, const struct host_snapshot_job *job,
                    struct disk_report *report)
{
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    if (job->bytes.bytes.size == 0) {
        begin_incoming(node, job, report);
        return;
    }
    struct sim_file *incoming = snapshot_file(snapshots, FILE_INCOMING);
    bool begun = incoming && incoming->size_queried;
    uint64_t there = begun ? incoming->bytes.size : 0;
    bool next =
        begun && job->offset == there && job->bytes.bytes.size <= incoming->meta.size - there;
    if (begun && !raft_snapshot_meta_equal(&incoming->meta, &job->meta)) {
        violate(node->sim, node, "chunk_of_another",
                "writes a chunk of the snapshot at %" PRIu64 " to the one at %" PRIu64,
                job->meta.index, incoming->meta.index);
    }
    if (next) buffer_append_slice(&incoming->bytes, job->bytes.bytes);
    if (next) there += job->bytes.bytes.size;
    if (node->disk.real && report->offset != UINT64_MAX && report->offset != there) {
        violate(node->sim, node, "store_contract",
                "it says %" PRIu64 " bytes of the incoming snapshot exist, not %" PRIu64,
                report->offset, there);
    }
    report->offset = there;
}

static void forget(struct sim_snapshots *snapshots, raft_index from)
{
    for (int i = 0; i < SIM_FILES; i++) {
        struct sim_file *file = &snapshots->files[i];
        if (file->use == FILE_COMPLETE && file->meta.index < from) file_free(file);
    }
}

static void follow(struct sim_node *node, struct host_snapshot_job *job, struct disk_report *report)
{
    struct sim *sim = node->sim;
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    struct sim_file *taking = snapshot_file(snapshots, FILE_TAKING), *file;
    switch (job->kind) {
    case HOST_SNAPSHOT_BEGIN: file_take(snapshots, FILE_TAKING, &job->meta); break;
    case HOST_SNAPSHOT_WRITE: buffer_append_slice(&taking->bytes, job->bytes.bytes); break;
    case HOST_SNAPSHOT_FINISH:
        job->meta.size = taking->bytes.size;
        report->offset = job->meta.size;
        meta_free(&taking->meta);
        taking->meta = raft_snapshot_meta_copy(&job->meta);
        taking->use = FILE_COMPLETE;
        check_finished(node, &taking->meta, buffer_slice(&taking->bytes));
        break;
    case HOST_SNAPSHOT_ABORT:
        if (taking) COVER(sim, snapshots_abandoned);
        if (taking) file_free(taking);
        break;
    case HOST_SNAPSHOT_READ:
        file = snapshot_file_at(snapshots, job->meta.index);
        if (!node->disk.real) {
            size_t left = file->bytes.size - job->offset,
                   size = left < job->max_bytes ? left : job->max_bytes;
            report->bytes = payload_keep(
                (struct raft_payload){.bytes = slice_of(file->bytes.data + job->offset, size)});
        }
        if (!snapshot_is_diverged(sim, file->meta.state_hash))
            check_snapshot_bytes(node, job->meta.index, job->offset, report->bytes.bytes);
        break;
    case HOST_SNAPSHOT_RECEIVE: receive(node, job, report); break;
    case HOST_SNAPSHOT_INSTALL:
        file = snapshot_file(snapshots, FILE_INCOMING);
        file->use = FILE_COMPLETE;
        check_installed(node, &file->meta, buffer_slice(&file->bytes));
        break;
    case HOST_SNAPSHOT_COMPACT:
        forget(snapshots, job->meta.index);
        bool gone = snapshots->rot_index > 0 && !snapshot_file_at(snapshots, snapshots->rot_index);
        if (gone && !node->disk.real) {
            snapshots->rot_index = 0;
            node->disk.rotten = false;
        }
        break;
    }
}

/* The size of an incoming snapshot is asked for again; the real store may hold more than it
 * reported. */
static void follow_failure(struct sim_node *node, const struct host_snapshot_job *job,
                           enum error_code code)
{
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    struct sim_file *taking = snapshot_file(snapshots, FILE_TAKING);
    struct sim_file *incoming = snapshot_file(snapshots, FILE_INCOMING);
    bool takes = job->kind == HOST_SNAPSHOT_WRITE || job->kind == HOST_SNAPSHOT_FINISH;
    if (takes && code == ERROR_DISK_FULL) {
        COVER(node->sim, snapshots_abandoned);
        file_free(taking);
    }
    if (job->kind == HOST_SNAPSHOT_RECEIVE && node->disk.real) {
        struct disk_report report = {.offset = UINT64_MAX};
        receive(node, job, &report);
        incoming = snapshot_file(snapshots, FILE_INCOMING);
    }
    if (incoming && code != ERROR_UNAVAILABLE) incoming->size_queried = false;
}

static enum error_code carry_out(struct sim_node *node, struct host_snapshot_job *job,
                                 struct disk_report *report)
{
    bool own = job->kind == HOST_SNAPSHOT_WRITE || job->kind == HOST_SNAPSHOT_FINISH;
    /* the snapshot has been abandoned */
    if (!is_there(node, job)) return own ? ERROR_DISK_FULL : ERROR_UNAVAILABLE;
    enum error_code code =
        node->disk.real ? real_file_job(node, job, report) : model_job(node, job);
    TRACE(node->sim, node, "snapshot %" PRIu64 ": %s %s", job->meta.index, job_names[job->kind],
          error_name(code));
    if (code == ERROR_OK)
        follow(node, job, report);
    else
        follow_failure(node, job, code);
    return code;
}

void disk_on_file_done(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    struct host_snapshot_job *job = snapshots->jobs[0];
    memmove(snapshots->jobs, snapshots->jobs + 1, --snapshots->count * sizeof job);
    snapshots->busy = false;
    struct disk_report *report = memory_zero(1, sizeof *report);
    report->kind = DISK_FILE;
    report->job = job->kind;
    report->number = job->token;
    report->code = carry_out(node, job, report);
    trace_event(sim, TRACE_FILE_DONE, node->number, job->token,
                (uint64_t)job->kind << 32 | (uint64_t)report->code);
    bool switches = job->kind == HOST_SNAPSHOT_FINISH || job->kind == HOST_SNAPSHOT_INSTALL;
    if (switches && report->code == ERROR_OK) {
        disk_note_switch(node, job->kind == HOST_SNAPSHOT_FINISH ? DISK_ADOPT : DISK_INSTALL, job);
        disk_report_free(report);
    } else {
        if (!job->token && report->code != ERROR_OK)
            report->kind = DISK_MAINTAIN; /* nobody waits for it, so the process ends */
        if (job->token || report->code != ERROR_OK)
            disk_send_report(node, report, STREAM_SNAPSHOTS, &snapshots->report_us);
        else
            disk_report_free(report);
        snapshot_job_free(job);
    }
    if (node->disk.real && real_dead(node->disk.real))
        node_crash(node);
    else
        kick(node);
}

void snapshot_job_free(struct host_snapshot_job *job)
{
    if (!job) return;
    meta_free(&job->meta);
    blob_unref(job->bytes.blob);
    memory_free(job);
}

/* ---- starts and crashes ---- */

void snapshots_begin(struct sim_node *node)
{
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    assert(snapshots->count == 0);
    struct sim_file *own = NULL, *incoming = NULL;
    for (int i = 0; i < SIM_FILES; i++) {
        struct sim_file *file = &snapshots->files[i];
        if (file->use == FILE_FREE) continue;
        file->size_queried = false;
        bool whole = file->use == FILE_COMPLETE;
        bool newer = file->came_in && file->meta.index > snapshots->meta.index;
        if (whole && !own && raft_snapshot_meta_equal(&file->meta, &snapshots->meta)) {
            own = file;
        } else if (newer && !incoming && file->use != FILE_TAKING) {
            incoming = file;
            file->use = FILE_INCOMING;
        } else {
            file_free(file);
        }
    }
    assert(own || snapshots->meta.index == 0 || node->sim->over);
    snapshots->busy = snapshots->switching = snapshots->taking = snapshots->received = false;
    snapshots->installing = 0;
    snapshots->report_us = 0;
}

/* Some of the queued work is done; the end of an incoming snapshot may not have been synced. */
void snapshots_crash(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    bool failed = node->disk.real && (!node->disk.real->open || real_dead(node->disk.real));
    size_t keep =
        snapshots->count > 0 && !failed ? draw(sim, STREAM_SNAPSHOTS, snapshots->count + 1) : 0;
    for (size_t i = 0; i < keep && !(node->disk.real && node->disk.real->failed); i++) {
        struct disk_report report = {.kind = DISK_FILE};
        carry_out(node, snapshots->jobs[i], &report);
        blob_unref(report.bytes.blob);
    }
    for (size_t i = 0; i < snapshots->count; i++)
        snapshot_job_free(snapshots->jobs[i]);
    snapshots->count = 0;
    struct sim_file *incoming = snapshot_file(snapshots, FILE_INCOMING);
    if (!incoming || node->disk.real || chance(sim, STREAM_SNAPSHOTS, 500)) return;
    incoming->bytes.size = draw(sim, STREAM_SNAPSHOTS, incoming->bytes.size + 1);
}

void snapshots_deinit(struct sim_snapshots *snapshots)
{
    assert(snapshots->count == 0);
    for (int i = 0; i < SIM_FILES; i++)
        file_free(&snapshots->files[i]);
    memory_free(snapshots->jobs);
    meta_free(&snapshots->meta);
}

bool snapshots_rot(struct sim_node *node)
{
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    const struct sim_file *file = file_whole(snapshots, &snapshots->meta);
    if (!file || file->bytes.size == 0) return false;
    snapshots->rot_index = file->meta.index;
    snapshots->rot_at = draw(node->sim, STREAM_SNAPSHOTS, file->bytes.size);
    TRACE(node->sim, node, "its disk rots: byte %" PRIu64 " of the snapshot at %" PRIu64,
          snapshots->rot_at, snapshots->rot_index);
    return true;
}

struct host_snapshot_job *snapshot_job_copy(const struct host_snapshot_job *job)
{
    struct host_snapshot_job *copy = memory_zero(1, sizeof *copy);
    *copy = *job;
    copy->meta = raft_snapshot_meta_copy(&job->meta);
    copy->bytes = payload_keep(job->bytes);
    return copy;
}

/* ---- files ---- */

void meta_free(struct raft_snapshot_meta *meta)
{
    memory_free((void *)(uintptr_t)meta->configuration.data);
    *meta = (struct raft_snapshot_meta){0};
}
