/*
 * Snapshot files on a node's disk, beside its log.
 *
 * Work on files has its own queue, as it has its own thread in the node. What a finished snapshot
 * changes in the log goes through the log's queue, after the writes already there: which snapshot
 * the node starts from (ADOPT, INSTALL), and where its log begins (COMPACT, which then deletes
 * files).
 *
 * After a crash there is what the store promises: the snapshot that the node starts from, and an
 * incoming one as far as it was received (or less, if it was not synced).
 */
#include "tools/sim/disk/internal.h"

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

struct sim_file *snapshot_file(struct sim_snapshots *snapshots, enum sim_file_use use)
{
    for (int i = 0; i < SIM_FILES; i++) {
        if (snapshots->files[i].use == use) return &snapshots->files[i];
    }
    return NULL;
}

struct sim_file *snapshot_file_at(struct sim_snapshots *snapshots, raft_index index)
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

/* Returns whether the files that the job needs exist. */
static bool is_there(struct sim_node *node, const struct host_snapshot_job *job)
{
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    const struct sim_file *incoming = snapshot_file(snapshots, FILE_INCOMING), *file;
    switch (job->kind) {
    case HOST_SNAPSHOT_BEGIN: return snapshot_file(snapshots, FILE_FREE) != NULL;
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

enum error_code snapshot_job_check(struct sim_node *node, const struct host_snapshot_job *job)
{
    if (is_there(node, job)) return ERROR_OK;
    /* A snapshot that is being taken lacks its file only if a full disk has ended it. */
    bool takes = job->kind == HOST_SNAPSHOT_WRITE || job->kind == HOST_SNAPSHOT_FINISH;
    return takes ? ERROR_DISK_FULL : ERROR_UNAVAILABLE;
}

enum error_code snapshot_job_fault(struct sim_node *node, const struct host_snapshot_job *job)
{
    struct sim *sim = node->sim;
    if (job->kind == HOST_SNAPSHOT_ABORT || job->kind == HOST_SNAPSHOT_COMPACT) return ERROR_OK;
    if (job->kind != HOST_SNAPSHOT_READ && sim->world.now_us < node->disk.full_until_us) {
        COVER(sim, snapshot_rejections);
        return ERROR_DISK_FULL;
    }
    if (!node->disk.fail_next) return ERROR_OK;
    node->expects_fatal = true;
    COVER(sim, disk_errors);
    return ERROR_IO;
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

void snapshot_file_free(struct sim_file *file)
{
    meta_free(&file->meta);
    buffer_deinit(&file->bytes);
    *file = (struct sim_file){0};
}

struct sim_file *snapshot_file_incoming(struct sim_snapshots *snapshots,
                                        const struct raft_snapshot_meta *meta)
{
    struct sim_file *incoming = snapshot_file(snapshots, FILE_INCOMING);
    if (incoming && !raft_snapshot_meta_equal(&incoming->meta, meta)) {
        snapshot_file_free(incoming);
        incoming = NULL;
    }
    if (!incoming && (incoming = file_whole(snapshots, meta))) incoming->use = FILE_INCOMING;
    if (!incoming) {
        incoming = file_take(snapshots, FILE_INCOMING, meta);
        incoming->size_queried = true;
    }
    return incoming;
}

/* A job without bytes asks how much of the snapshot is there already. */
static void receive(struct sim_node *node, const struct host_snapshot_job *job,
                    struct disk_report *report)
{
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    if (job->bytes.bytes.size == 0) {
        struct sim_file *file = snapshot_file_incoming(snapshots, &job->meta);
        file->came_in = file->size_queried = true;
        report->offset = file->bytes.size;
        if (report->offset > 0) COVER(node->sim, snapshots_resumed);
        return;
    }
    struct sim_file *incoming = snapshot_file(snapshots, FILE_INCOMING);
    bool begun = incoming && incoming->size_queried;
    uint64_t there = begun ? incoming->bytes.size : 0;
    bool next =
        begun && job->offset == there && job->bytes.bytes.size <= incoming->meta.size - there;
    if (next) buffer_append_slice(&incoming->bytes, job->bytes.bytes);
    if (next) there += job->bytes.bytes.size;
    report->offset = there;
}

static void forget(struct sim_snapshots *snapshots, raft_index from)
{
    for (int i = 0; i < SIM_FILES; i++) {
        struct sim_file *file = &snapshots->files[i];
        if (file->use == FILE_COMPLETE && file->meta.index < from) snapshot_file_free(file);
    }
}

void snapshot_job_apply(struct sim_node *node, struct host_snapshot_job *job,
                        struct disk_report *report)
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
        if (job->meta.size > sim->snapshot_bytes) sim->snapshot_bytes = job->meta.size;
        break;
    case HOST_SNAPSHOT_ABORT:
        if (taking) COVER(sim, snapshots_abandoned);
        if (taking) snapshot_file_free(taking);
        break;
    case HOST_SNAPSHOT_READ:
        file = snapshot_file_at(snapshots, job->meta.index);
        size_t left = file->bytes.size - job->offset;
        struct slice bytes =
            slice_of(file->bytes.data + job->offset, left < job->max_bytes ? left : job->max_bytes);
        report->bytes = payload_keep((struct raft_payload){.bytes = bytes});
        break;
    case HOST_SNAPSHOT_RECEIVE: receive(node, job, report); break;
    case HOST_SNAPSHOT_INSTALL: snapshot_file(snapshots, FILE_INCOMING)->use = FILE_COMPLETE; break;
    case HOST_SNAPSHOT_COMPACT: forget(snapshots, job->meta.index); break;
    }
}

/* After a failure, the host must ask again for the size of an incoming snapshot. */
void snapshot_job_fail(struct sim_node *node, const struct host_snapshot_job *job,
                       enum error_code code)
{
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    struct sim_file *taking = snapshot_file(snapshots, FILE_TAKING);
    struct sim_file *incoming = snapshot_file(snapshots, FILE_INCOMING);
    bool takes = job->kind == HOST_SNAPSHOT_WRITE || job->kind == HOST_SNAPSHOT_FINISH;
    if (takes && code == ERROR_DISK_FULL) {
        COVER(node->sim, snapshots_abandoned);
        snapshot_file_free(taking);
    }
    if (incoming && code != ERROR_UNAVAILABLE) incoming->size_queried = false;
}

enum error_code snapshot_job_run(struct sim_node *node, struct host_snapshot_job *job,
                                 struct disk_report *report)
{
    enum error_code code = snapshot_job_check(node, job);
    if (code != ERROR_OK) return code;
    code = snapshot_job_fault(node, job);
    if (code == ERROR_OK)
        snapshot_job_apply(node, job, report);
    else
        snapshot_job_fail(node, job, code);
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

    const struct sim_store *store = sim->extension->store;
    enum error_code code = report->code = store->run_file_job(node, job, report);
    TRACE(sim, node, "snapshot %" PRIu64 ": %s %s", job->meta.index, job_names[job->kind],
          error_name(code));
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

    if (store->maintain) store->maintain(node, DISK_FILE, code);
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
            snapshot_file_free(file);
        }
    }

    assert(own || snapshots->meta.index == 0 || node->sim->over);
    snapshots->busy = false;
    snapshots->report_us = 0;
}

/* Some of the queued work is done; the end of an incoming snapshot may not have been synced. */
void snapshots_crash(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    size_t keep =
        snapshots->count > 0 ? world_draw(sim, STREAM_SNAPSHOTS, snapshots->count + 1) : 0;
    for (size_t i = 0; i < keep; i++) {
        struct disk_report report = {.kind = DISK_FILE};
        sim->extension->store->run_file_job(node, snapshots->jobs[i], &report);
        blob_unref(report.bytes.blob);
    }
    snapshots_drop_jobs(snapshots);
    struct sim_file *incoming = snapshot_file(snapshots, FILE_INCOMING);
    if (!incoming || world_chance(sim, STREAM_SNAPSHOTS, 500)) return;
    incoming->bytes.size = world_draw(sim, STREAM_SNAPSHOTS, incoming->bytes.size + 1);
}

void snapshots_drop_jobs(struct sim_snapshots *snapshots)
{
    while (snapshots->count > 0)
        snapshot_job_free(snapshots->jobs[--snapshots->count]);
}

void snapshots_deinit(struct sim_snapshots *snapshots)
{
    assert(snapshots->count == 0);
    for (int i = 0; i < SIM_FILES; i++)
        snapshot_file_free(&snapshots->files[i]);
    memory_free(snapshots->jobs);
    meta_free(&snapshots->meta);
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
