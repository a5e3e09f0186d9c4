/*
 * The snapshots' thread: see files.h. Everything in `struct files` below `mutex` is shared under it.
 *
 * Each piece of work has one owner at a time: the loop that makes it, the queue, the thread, for some kinds the
 * disk thread and the queue again, the list of finished work, and the loop, which frees it.
 */
#include "node/disk/snapshot_thread.h"

#include "base/memory.h"
#include "node/disk/retention.h"
#include "raft/entry.h"
#include "raft/snapshot_meta.h"
#include "store/snapshot/snapshot.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>
#include <uv.h>

/* After each write of an own snapshot, the thread leaves the disk to the log for this many times as long as the
 * write took. */
#define REST_TIMES   4
#define REST_MOST_NS 200000000u

#define LOOK_NS 1000000000u /* between two looks at the room for the history */

struct work {
    struct work *next;
    struct files *files;
    const struct steps *steps;
    struct disk_task task;        /* its step on the disk thread */
    struct host_snapshot_job job; /* holds a reference to its bytes */
    struct buffer configuration;  /* of job.meta */
    bool back;                    /* the step on the disk thread is done, or refused */
    bool final;                   /* its failure stops the node */
    enum error_code code;
    struct error error;
    uint64_t offset;
    struct blob *found; /* READ */
};

struct line {
    struct work *first, **end;
};

struct files {
    struct store_snapshots *snapshots;
    struct disk *disk;
    struct files_events events;
    void (*wake)(void *context);
    void *wake_context;
    uv_thread_t thread;
    bool stopped;
    struct line gathered; /* the loop's */

    /* the thread's */
    bool taking;
    struct error given_up; /* why `taking` is false: the answer to further work of that snapshot */
    raft_index newest;     /* what the node starts from */
    raft_index needed;     /* Raft needs no snapshot before this one */
    struct history history;
    uint64_t refusals, look_ns;
    struct buffer scratch;
    uint64_t rest_until_ns; /* no write of an own snapshot before that */

    uv_mutex_t mutex;
    uv_cond_t given;
    struct line queue, done;
    struct files_counters counters;
    raft_index pins[FILES_PINS_MAX];
    size_t pin_count;
    bool hurried, stopping;
};

typedef enum error_code step_here(struct files *files, struct work *work);
typedef enum error_code step_in_log(struct store *store, struct work *work);

/* ---- a snapshot of this node's own ---- */

static void nothing_taken(struct files *files)
{
    files->taking = false;
    error_set(&files->given_up, ERROR_UNAVAILABLE, "no snapshot is being taken");
}

/* After a failure, further work of that snapshot fails with the same error. */
static enum error_code goes_on(struct files *files, const struct work *work, enum error_code code)
{
    files->taking = code == ERROR_OK;
    if (code != ERROR_OK) files->given_up = work->error;
    return code;
}

static enum error_code begin_own(struct files *files, struct work *work)
{
    if (files->taking) store_snapshot_abort(files->snapshots);
    return goes_on(files, work, store_snapshot_begin(files->snapshots, &work->job.meta, &work->error));
}

static enum error_code write_own(struct files *files, struct work *work)
{
    work->error = files->given_up;
    if (!files->taking) return work->error.code;
    uint64_t began_ns = uv_hrtime();
    enum error_code code = store_snapshot_write(files->snapshots, work->job.bytes.bytes, &work->error);
    uint64_t now_ns = uv_hrtime(), rest_ns = (now_ns - began_ns) * REST_TIMES;
    files->rest_until_ns = now_ns + (rest_ns < REST_MOST_NS ? rest_ns : REST_MOST_NS);
    return goes_on(files, work, code);
}

static enum error_code finish_own(struct files *files, struct work *work)
{
    work->error = files->given_up;
    if (!files->taking) return work->error.code;
    enum error_code code = store_snapshot_finish(files->snapshots, &work->job.meta, &work->error);
    work->offset = work->job.meta.size;
    nothing_taken(files);
    return code;
}

static enum error_code adopt(struct store *store, struct work *work)
{
    return store_adopt(store, &work->job.meta, &work->error);
}

static enum error_code note_newest(struct files *files, struct work *work)
{
    if (work->code == ERROR_OK) files->newest = work->job.meta.index;
    return work->code;
}

/* A file that the log does not name is useless: where the disk was full, deleting it makes room. */
static enum error_code after_adopt(struct files *files, struct work *work)
{
    struct error failure;
    if (note_newest(files, work) == ERROR_OK) return ERROR_OK;
    enum error_code code = store_snapshot_discard(files->snapshots, work->job.meta.index, &failure);
    if (code != ERROR_OK) work->error = failure;
    return code != ERROR_OK ? code : work->code;
}

static enum error_code abort_own(struct files *files, struct work *work)
{
    (void)work;
    store_snapshot_abort(files->snapshots);
    nothing_taken(files);
    return ERROR_OK;
}

/* ---- a snapshot that comes in ---- */

/* The node has no use for an incoming snapshot that it already has: receiving it would take it away from the log. */
static enum error_code begin_incoming(struct files *files, struct work *work, uint64_t *have)
{
    assert(work->job.meta.index > files->newest);
    return store_incoming_begin(files->snapshots, &work->job.meta, have, &work->error);
}

static enum error_code receive(struct files *files, struct work *work)
{
    struct slice bytes = work->job.bytes.bytes;
    uint64_t have;
    enum error_code code = begin_incoming(files, work, &have);
    if (code == ERROR_OK && bytes.size > 0)
        code = store_incoming_write(files->snapshots, work->job.offset, bytes, &have, &work->error);
    work->offset = code == ERROR_OK ? have : 0;
    return code;
}

/* Finishing requires a complete snapshot. */
static enum error_code finish_incoming(struct files *files, struct work *work)
{
    uint64_t have, size = work->job.meta.size;
    enum error_code code = begin_incoming(files, work, &have);
    if (code != ERROR_OK) return code;
    if (have == size) return store_incoming_finish(files->snapshots, &work->error);
    return error_set(&work->error, ERROR_UNAVAILABLE,
                     "the snapshot at %" PRIu64 " is not all here: %" PRIu64 " of %" PRIu64 " bytes",
                     work->job.meta.index, have, size);
}

static enum error_code install(struct store *store, struct work *work)
{
    return store_install(store, &work->job.meta, &work->error);
}

static enum error_code after_install(struct files *files, struct work *work)
{
    if (work->code == ERROR_OK) files->history.cut = work->job.meta.index;
    return note_newest(files, work);
}

/* ---- reading and forgetting ---- */

static enum error_code read_bytes(struct files *files, struct work *work)
{
    const struct host_snapshot_job *job = &work->job;
    buffer_clear(&files->scratch);
    enum error_code code = store_snapshot_read(files->snapshots, job->meta.index, job->offset, job->max_bytes,
                                               &files->scratch, &work->error);
    if (code == ERROR_NOT_FOUND) return ERROR_UNAVAILABLE;
    if (code == ERROR_OK && files->scratch.size == 0)
        return error_set(&work->error, ERROR_UNAVAILABLE, "the snapshot at %" PRIu64 " has no bytes at %" PRIu64,
                         job->meta.index, job->offset);
    if (code == ERROR_OK) work->found = blob_new(files->scratch.data, files->scratch.size);
    return code;
}

static enum error_code read_base(struct files *files, struct work *work)
{
    if (files->history.cut == 0) return ERROR_OK;
    buffer_clear(&files->scratch);
    raft_snapshot_meta_encode(store_snapshot_from(files->snapshots, files->history.cut), &files->scratch);
    work->found = blob_new(files->scratch.data, files->scratch.size);
    return ERROR_OK;
}

static enum error_code read_log(struct store *store, struct work *work)
{
    const struct host_snapshot_job *job = &work->job;
    struct store_entries read;
    struct buffer bytes = {0};
    enum error_code code = store_read(store, job->offset, job->up_to, job->max_bytes, &read, &work->error);
    if (code != ERROR_OK) return code;
    if (read.count == 0) return error_set(&work->error, ERROR_UNAVAILABLE, "the log no longer has those entries");
    for (size_t i = 0; i < read.count; i++) raft_entry_encode(&read.entries[i], &bytes);
    work->found = blob_new(bytes.data, bytes.size);
    work->offset = job->offset + read.count;
    buffer_deinit(&bytes);
    store_entries_free(&read);
    return ERROR_OK;
}

static enum error_code choose_cut(struct files *files, struct work *work)
{
    if (work->job.meta.index > files->needed) files->needed = work->job.meta.index;
    work->job.up_to = history_cut(&files->history, work->job.up_to);
    return ERROR_OK;
}

static enum error_code compact(struct store *store, struct work *work)
{
    return store_compact(store, work->job.up_to, &work->error);
}

/* Also after a full disk refused the compaction: deleting snapshots makes room. */
static enum error_code forget_older(struct files *files, struct work *work)
{
    raft_index pins[FILES_PINS_MAX + HISTORY_KEPT];
    uv_mutex_lock(&files->mutex);
    size_t count = files->pin_count;
    memcpy(pins, files->pins, sizeof files->pins);
    uv_mutex_unlock(&files->mutex);
    count += history_kept(&files->history, pins + count);
    return store_snapshots_forget(files->snapshots, work->job.meta.index, pins, count, &work->error);
}

/* ---- work and lines of it ---- */

static struct work *work_new(struct files *files, const struct host_snapshot_job *job)
{
    struct work *work = memory_zero(1, sizeof *work);
    work->files = files;
    work->job = *job;
    buffer_append_slice(&work->configuration, job->meta.configuration);
    work->job.meta.configuration = buffer_slice(&work->configuration);
    if (job->bytes.blob != NULL) {
        blob_ref(job->bytes.blob);
    } else if (job->bytes.bytes.size > 0) { /* merely borrowed */
        struct blob *copy = blob_new(job->bytes.bytes.data, job->bytes.bytes.size);
        work->job.bytes = (struct raft_payload){copy, slice_of(copy->data, copy->size)};
    }
    return work;
}

static void work_free(struct work *work)
{
    blob_unref(work->job.bytes.blob);
    blob_unref(work->found);
    buffer_deinit(&work->configuration);
    memory_free(work);
}

static void line_init(struct line *line)
{
    *line = (struct line){.end = &line->first};
}

static void line_add(struct line *line, struct work *work)
{
    work->next = NULL;
    *line->end = work;
    line->end = &work->next;
}

static struct work *line_take(struct line *line)
{
    struct work *work = line->first;
    if (work == NULL) return NULL;
    line->first = work->next;
    if (line->first == NULL) line->end = &line->first;
    return work;
}

/* ---- the thread's side ---- */

static uint64_t rest_left_ns(const struct files *files)
{
    uint64_t now_ns = uv_hrtime();
    return files->rest_until_ns > now_ns ? files->rest_until_ns - now_ns : 0;
}

static void compact_again(struct files *files)
{
    files_give(files, &(struct host_snapshot_job){.kind = HOST_SNAPSHOT_COMPACT, .meta = {.index = files->needed}});
}

/* Called with the mutex, which it leaves for a moment. */
static void look_at_room(struct files *files)
{
    uv_mutex_unlock(&files->mutex);
    files->look_ns = uv_hrtime() + LOOK_NS;
    if (history_look(&files->history, files->newest, files->refusals + disk_refusals(files->disk)))
        compact_again(files);
    uv_mutex_lock(&files->mutex);
}

static struct work *take(struct files *files)
{
    uv_mutex_lock(&files->mutex);
    while (!files->stopping) {
        const struct work *next = files->queue.first;
        uint64_t rest_ns = next != NULL && next->job.kind == HOST_SNAPSHOT_WRITE ? rest_left_ns(files) : 0;
        if (uv_hrtime() >= files->look_ns)
            look_at_room(files);
        else if (rest_ns > 0 && !files->hurried)
            uv_cond_timedwait(&files->given, &files->mutex, rest_ns);
        else if (next == NULL)
            uv_cond_timedwait(&files->given, &files->mutex, LOOK_NS);
        else
            break;
    }
    struct work *work = line_take(&files->queue);
    uv_mutex_unlock(&files->mutex);
    return work;
}

/* First on this thread; then, if that succeeded, on the disk thread; then on this thread again, in any case. */
static const struct steps {
    step_here *first;
    step_in_log *in_log;
    step_here *after;
} steps[HOST_SNAPSHOT_KINDS] = {
    [HOST_SNAPSHOT_BEGIN] = {begin_own, NULL, NULL},
    [HOST_SNAPSHOT_WRITE] = {write_own, NULL, NULL},
    [HOST_SNAPSHOT_FINISH] = {finish_own, adopt, after_adopt},
    [HOST_SNAPSHOT_ABORT] = {abort_own, NULL, NULL},
    [HOST_SNAPSHOT_READ] = {read_bytes, NULL, NULL},
    [HOST_SNAPSHOT_RECEIVE] = {receive, NULL, NULL},
    [HOST_SNAPSHOT_INSTALL] = {finish_incoming, install, after_install},
    [HOST_SNAPSHOT_COMPACT] = {choose_cut, compact, forget_older},
};

static void settle(struct work *work, enum error_code code)
{
    work->code = code;
    work->final = code != ERROR_OK && code != ERROR_DISK_FULL && code != ERROR_UNAVAILABLE;
}

/* On the disk thread. If the snapshots' thread has ended meanwhile, the work stays in the queue until it is freed. */
static void run_in_log(struct disk_task *task, struct store *store)
{
    struct work *work = (struct work *)((char *)task - offsetof(struct work, task));
    struct files *files = work->files;
    settle(work, work->steps->in_log(store, work));
    work->back = true;
    uv_mutex_lock(&files->mutex);
    line_add(&files->queue, work);
    uv_cond_signal(&files->given);
    uv_mutex_unlock(&files->mutex);
}

static void count(struct files_counters *counters, const struct work *work)
{
    counters->waiting--;
    counters->refusals += work->code == ERROR_DISK_FULL;
    if (work->code != ERROR_OK) return;
    counters->taken += work->job.kind == HOST_SNAPSHOT_FINISH;
    counters->installed += work->job.kind == HOST_SNAPSHOT_INSTALL;
    counters->written_bytes += work->job.bytes.bytes.size;
    counters->read_bytes += work->found != NULL ? work->found->size : 0;
}

static void complete(struct files *files, struct work *work)
{
    uv_mutex_lock(&files->mutex);
    bool first = files->done.first == NULL;
    count(&files->counters, work);
    line_add(&files->done, work);
    uv_mutex_unlock(&files->mutex);
    if (first) files->wake(files->wake_context);
}

static void carry_out(struct files *files, struct work *work)
{
    const struct steps *what = work->steps;
    if (work->back) {
        if (!work->final && what->after != NULL) settle(work, what->after(files, work));
    } else {
        if (what->first != NULL) settle(work, what->first(files, work));
        if (work->code == ERROR_OK && what->in_log != NULL) {
            work->task.run = run_in_log;
            disk_run(files->disk, &work->task);
            return;
        }
    }
    bool no_file = work->code == ERROR_UNAVAILABLE && work->job.kind == HOST_SNAPSHOT_BEGIN;
    files->refusals += work->code == ERROR_DISK_FULL || no_file;
    complete(files, work);
}

static void thread_main(void *argument)
{
    struct files *files = argument;
    if (files->history.folder != NULL && files->newest > 0) compact_again(files); /* a stop deletes no snapshot */
    for (struct work *work; (work = take(files)) != NULL;) carry_out(files, work);
}

/* ---- the loop's side ---- */

struct files *files_start(struct store *store, struct disk *disk, const char *folder, const struct files_events *events,
                          void (*wake)(void *context), void *wake_context)
{
    struct files *files = memory_zero(1, sizeof *files);
    files->snapshots = store_snapshots(store);
    files->disk = disk;
    files->events = *events;
    files->wake = wake;
    files->wake_context = wake_context;
    files->newest = files->needed = store_durable(store)->snapshot.index;
    files->history = (struct history){.snapshots = files->snapshots,
                                      .folder = folder,
                                      .room = folder != NULL,
                                      .released = store_durable(store)->base.index,
                                      .cut = store_base(store)};
    nothing_taken(files);
    line_init(&files->gathered);
    line_init(&files->queue);
    line_init(&files->done);
    int status = uv_mutex_init(&files->mutex);
    if (status == 0) status = uv_cond_init(&files->given);
    if (status == 0) status = uv_thread_create(&files->thread, thread_main, files);
    assert(status == 0);
    (void)status;
    return files;
}

void files_hurry(struct files *files)
{
    uv_mutex_lock(&files->mutex);
    files->hurried = true;
    uv_cond_signal(&files->given);
    uv_mutex_unlock(&files->mutex);
}

void files_stop(struct files *files)
{
    if (files->stopped) return;
    uv_mutex_lock(&files->mutex);
    files->stopping = true;
    uv_cond_signal(&files->given);
    uv_mutex_unlock(&files->mutex);
    uv_thread_join(&files->thread);
    files->stopped = true;
}

void files_free(struct files *files)
{
    if (files == NULL) return;
    assert(files->stopped);
    struct line *const lines[] = {&files->queue, &files->done, &files->gathered};
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        for (struct work *work; (work = line_take(lines[i])) != NULL;) work_free(work);
    }
    uv_mutex_destroy(&files->mutex);
    uv_cond_destroy(&files->given);
    buffer_deinit(&files->scratch);
    memory_free(files);
}

static void give(struct files *files, const struct steps *what, const struct host_snapshot_job *job)
{
    struct work *work = work_new(files, job);
    work->steps = what;
    uv_mutex_lock(&files->mutex);
    line_add(&files->queue, work);
    files->counters.waiting++;
    uv_cond_signal(&files->given);
    uv_mutex_unlock(&files->mutex);
}

void files_give(struct files *files, const struct host_snapshot_job *job)
{
    give(files, &steps[job->kind], job);
}

void files_read_base(struct files *files, uint64_t token)
{
    static const struct steps what = {.first = read_base};
    give(files, &what, &(struct host_snapshot_job){.kind = HOST_SNAPSHOT_READ, .token = token});
}

void files_read_log(struct files *files, uint64_t token, raft_index first, raft_index last, size_t max_bytes)
{
    static const struct steps what = {.in_log = read_log};
    give(files, &what,
         &(struct host_snapshot_job){
             .kind = HOST_SNAPSHOT_READ, .token = token, .offset = first, .up_to = last, .max_bytes = max_bytes});
}

void files_pin(struct files *files, raft_index index)
{
    uv_mutex_lock(&files->mutex);
    assert(files->pin_count < FILES_PINS_MAX);
    files->pins[files->pin_count++] = index;
    uv_mutex_unlock(&files->mutex);
}

void files_unpin(struct files *files, raft_index index)
{
    uv_mutex_lock(&files->mutex);
    size_t at = 0;
    while (at < files->pin_count && files->pins[at] != index) at++;
    assert(at < files->pin_count);
    files->pins[at] = files->pins[--files->pin_count];
    uv_mutex_unlock(&files->mutex);
}

void files_gather(struct files *files)
{
    uv_mutex_lock(&files->mutex);
    for (struct work *work; (work = line_take(&files->done)) != NULL;) line_add(&files->gathered, work);
    uv_mutex_unlock(&files->mutex);
}

void files_report(struct files *files)
{
    for (struct work *work; (work = line_take(&files->gathered)) != NULL; work_free(work)) {
        if (work->final) files->events.failed(files->events.context, &work->error);
        if (work->final || work->job.token == 0) continue;
        struct host_snapshot_report report = {
            .kind = work->job.kind,
            .token = work->job.token,
            .code = work->code,
            .error = &work->error,
            .offset = work->offset,
        };
        if (work->found != NULL) {
            report.bytes.blob = work->found;
            report.bytes.bytes = slice_of(work->found->data, work->found->size);
            work->found = NULL; /* the callee's */
        }
        files->events.done(files->events.context, &report);
    }
}

struct files_counters files_counters(struct files *files)
{
    uv_mutex_lock(&files->mutex);
    struct files_counters counters = files->counters;
    uv_mutex_unlock(&files->mutex);
    return counters;
}
