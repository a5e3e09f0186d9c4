/*
 * The snapshot thread: see snapshot_thread.h. `mutex` guards the fields of struct snapshot_thread
 * that follow it.
 *
 * A `struct work` has one owner at a time. The loop creates it and puts it in the queue, from which
 * this thread takes it. If it has a step on the log thread, it goes there and then returns to the
 * queue. Finally it joins the list of finished work, and the loop frees it.
 */
#include "node/process/disk/snapshot_thread.h"

#include "base/duty_cycle.h"
#include "base/memory.h"
#include "node/net/thread.h"
#include "node/process/disk/history.h"
#include "raft/types/entry.h"
#include "raft/types/snapshot_meta.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>
#include <sys/queue.h>
#include <uv.h>

/* After each write of a snapshot that this node takes, the thread pauses, so that the log gets the
 * disk. The times are in nanoseconds. */
static const struct duty_cycle WRITE_CYCLE = {.work = 1, .rest = 4, .max = 200000000};

struct work {
    STAILQ_ENTRY(work) link;
    struct snapshot_thread *thread;
    const struct steps *steps;
    struct host_snapshot_job job; /* holds a reference to its bytes */
    struct buffer configuration;  /* of job.meta */
    bool ran_in_log;              /* its step on the log thread has run */
    bool fatal;                   /* its failure stops the node */
    enum error_code code;
    struct error error;
    uint64_t offset;
    struct blob *found; /* the bytes that a READ has found */

    /* Only a measurement uses these. */
    snapshot_thread_measured *measured;
    struct host_release release;
    uint64_t free_bytes;
    raft_index purged;
};

STAILQ_HEAD(work_list, work);

struct snapshot_thread {
    struct store_snapshots *snapshots;
    struct log_thread *log_thread;
    struct snapshot_thread_events events;
    void (*wake)(void *context);
    void *wake_context;
    uv_thread_t id;
    struct work_list gathered; /* only the loop uses it */

    /* Only the thread uses these. */
    bool taking;
    /* The error that ended the last snapshot. Further jobs of that snapshot fail with it. */
    struct error take_error;
    raft_index newest; /* the snapshot that the node would start from */
    raft_index needed; /* Raft needs no snapshot before this one */
    struct history history;
    uint64_t rejections;
    uint64_t free_bytes; /* as last measured; UINT64_MAX: not known */
    bool hurried;        /* space is short, so a snapshot is written without pauses */
    /* These limit the hold for an archiver: see apply_hold. */
    uint64_t free_bytes_unheld; /* free_bytes when the hold last kept no additional entries */
    uint64_t full_disk_errors;  /* of both threads, at the last measurement */
    bool was_full;              /* that number has grown between the last two measurements */
    struct buffer scratch;
    uint64_t paused_until_ns; /* no WRITE job runs before this time */

    uv_mutex_t mutex;
    uv_cond_t has_work;
    struct work_list queue, done;
    struct snapshot_thread_counters counters;
    raft_index pins[SNAPSHOT_PINS_MAX];
    size_t pin_count;
    raft_index held_after;  /* an archiver needs the entries after this index */
    uint64_t held_until_ns; /* when that hold ends */
    bool unthrottled, stopping;
};

typedef enum error_code step_here(struct snapshot_thread *thread, struct work *work);
typedef enum error_code step_in_log(struct store *store, struct work *work);

/* ---- a snapshot that this node takes ---- */

static void reset_take(struct snapshot_thread *thread)
{
    thread->taking = false;
    error_set(&thread->take_error, ERROR_UNAVAILABLE, "no snapshot is being taken");
}

/* After a failure, further work of that snapshot fails with the same error. */
static enum error_code record_take_result(struct snapshot_thread *thread, const struct work *work,
                                          enum error_code code)
{
    thread->taking = code == ERROR_OK;
    if (code != ERROR_OK) thread->take_error = work->error;
    return code;
}

static enum error_code begin_own(struct snapshot_thread *thread, struct work *work)
{
    if (thread->taking) store_snapshot_abort(thread->snapshots);
    return record_take_result(
        thread, work, store_snapshot_begin(thread->snapshots, &work->job.meta, &work->error));
}

static enum error_code write_own(struct snapshot_thread *thread, struct work *work)
{
    work->error = thread->take_error;
    if (!thread->taking) return work->error.code;
    uint64_t began_ns = uv_hrtime();
    enum error_code code =
        store_snapshot_write(thread->snapshots, work->job.bytes.bytes, &work->error);
    uint64_t now_ns = uv_hrtime();
    thread->paused_until_ns = now_ns + duty_cycle_rest(WRITE_CYCLE, now_ns - began_ns);
    return record_take_result(thread, work, code);
}

static enum error_code finish_own(struct snapshot_thread *thread, struct work *work)
{
    work->error = thread->take_error;
    if (!thread->taking) return work->error.code;
    enum error_code code = store_snapshot_finish(thread->snapshots, &work->job.meta, &work->error);
    work->offset = work->job.meta.size;
    reset_take(thread);
    return code;
}

static enum error_code adopt(struct store *store, struct work *work)
{
    return store_adopt(store, &work->job.meta, &work->error);
}

static enum error_code set_newest(struct snapshot_thread *thread, struct work *work)
{
    if (work->code == ERROR_OK) thread->newest = work->job.meta.index;
    return work->code;
}

/* A file that the log does not name is useless, and deleting it frees space on a full disk. */
static enum error_code after_adopt(struct snapshot_thread *thread, struct work *work)
{
    struct error failure;
    if (set_newest(thread, work) == ERROR_OK) return ERROR_OK;
    enum error_code code =
        store_snapshot_discard(thread->snapshots, work->job.meta.index, &failure);
    if (code != ERROR_OK) work->error = failure;
    return code != ERROR_OK ? code : work->code;
}

static enum error_code abort_own(struct snapshot_thread *thread, struct work *work)
{
    (void)work;
    store_snapshot_abort(thread->snapshots);
    reset_take(thread);
    return ERROR_OK;
}

/* ---- a snapshot that this node receives ---- */

/* The snapshot must be newer than the one in use, whose file would be overwritten otherwise. */
static enum error_code begin_incoming(struct snapshot_thread *thread, struct work *work,
                                      uint64_t *have)
{
    assert(work->job.meta.index > thread->newest);
    return store_incoming_begin(thread->snapshots, &work->job.meta, have, &work->error);
}

static enum error_code receive(struct snapshot_thread *thread, struct work *work)
{
    struct slice bytes = work->job.bytes.bytes;
    uint64_t have;
    enum error_code code = begin_incoming(thread, work, &have);
    if (code == ERROR_OK && bytes.size > 0)
        code =
            store_incoming_write(thread->snapshots, work->job.offset, bytes, &have, &work->error);
    work->offset = code == ERROR_OK ? have : 0;
    return code;
}

/* Finishing requires a complete snapshot. */
static enum error_code finish_incoming(struct snapshot_thread *thread, struct work *work)
{
    uint64_t have, size = work->job.meta.size;
    enum error_code code = begin_incoming(thread, work, &have);
    if (code != ERROR_OK) return code;
    if (have == size) return store_incoming_finish(thread->snapshots, &work->error);
    return error_set(&work->error, ERROR_UNAVAILABLE,
                     "the snapshot at %" PRIu64 " is not all here: %" PRIu64 " of %" PRIu64
                     " bytes",
                     work->job.meta.index, have, size);
}

static enum error_code install(struct store *store, struct work *work)
{
    return store_install(store, &work->job.meta, &work->error);
}

static enum error_code after_install(struct snapshot_thread *thread, struct work *work)
{
    if (work->code == ERROR_OK) thread->history.cut = work->job.meta.index;
    return set_newest(thread, work);
}

/* ---- reading and deleting ---- */

static enum error_code read_bytes(struct snapshot_thread *thread, struct work *work)
{
    const struct host_snapshot_job *job = &work->job;
    buffer_clear(&thread->scratch);
    enum error_code code = store_snapshot_read(thread->snapshots, job->meta.index, job->offset,
                                               job->max_bytes, &thread->scratch, &work->error);
    if (code == ERROR_NOT_FOUND) return ERROR_UNAVAILABLE;
    if (code == ERROR_OK && thread->scratch.size == 0)
        return error_set(&work->error, ERROR_UNAVAILABLE,
                         "the snapshot at %" PRIu64 " has no bytes at %" PRIu64, job->meta.index,
                         job->offset);
    if (code == ERROR_OK) work->found = blob_new(thread->scratch.data, thread->scratch.size);
    return code;
}

static enum error_code read_base(struct snapshot_thread *thread, struct work *work)
{
    if (thread->history.cut == 0) return ERROR_OK;
    buffer_clear(&thread->scratch);
    raft_snapshot_meta_encode(store_snapshot_from(thread->snapshots, thread->history.cut),
                              &thread->scratch);
    work->found = blob_new(thread->scratch.data, thread->scratch.size);
    return ERROR_OK;
}

static enum error_code read_log(struct store *store, struct work *work)
{
    const struct host_snapshot_job *job = &work->job;
    struct store_entries read;
    struct buffer bytes = {0};
    enum error_code code =
        store_read(store, job->offset, job->up_to, job->max_bytes, &read, &work->error);
    if (code != ERROR_OK) return code;
    if (read.count == 0)
        return error_set(&work->error, ERROR_UNAVAILABLE, "the log no longer has those entries");
    for (size_t i = 0; i < read.count; i++)
        raft_entry_encode(&read.entries[i], &bytes);
    work->found = blob_new(bytes.data, bytes.size);
    work->offset = job->offset + read.count;
    buffer_deinit(&bytes);
    store_entries_free(&read);
    return ERROR_OK;
}

/* Returns the last index to delete, which is `cut` unless an archiver needs earlier entries. Every
 * compaction passes through here. The held entries may take half of the space that was free
 * without them. Beyond that, or if the disk is nearly full, the hold ends: a gap in the archive is
 * better than a node that cannot write. */
static raft_index apply_hold(struct snapshot_thread *thread, raft_index cut)
{
    uv_mutex_lock(&thread->mutex);
    if (uv_hrtime() >= thread->held_until_ns || thread->held_after >= cut)
        thread->free_bytes_unheld = thread->free_bytes;
    else if (thread->hurried || thread->was_full ||
             thread->free_bytes < thread->free_bytes_unheld / 2)
        thread->held_until_ns = 0;
    else
        cut = thread->held_after;
    uv_mutex_unlock(&thread->mutex);
    return cut;
}

static enum error_code choose_cut(struct snapshot_thread *thread, struct work *work)
{
    if (work->job.meta.index > thread->needed) thread->needed = work->job.meta.index;
    work->job.up_to = apply_hold(thread, history_cut(&thread->history, work->job.up_to));
    return ERROR_OK;
}

static enum error_code compact(struct store *store, struct work *work)
{
    return store_compact(store, work->job.up_to, &work->error);
}

/* This runs even after a full disk has rejected the compaction, because deleting snapshots frees
 * space. */
static enum error_code delete_older(struct snapshot_thread *thread, struct work *work)
{
    raft_index pins[SNAPSHOT_PINS_MAX + HISTORY_KEPT];
    uv_mutex_lock(&thread->mutex);
    size_t count = thread->pin_count;
    memcpy(pins, thread->pins, sizeof thread->pins);
    uv_mutex_unlock(&thread->mutex);
    count += history_kept(&thread->history, pins + count);
    return store_snapshots_forget(thread->snapshots, work->job.meta.index, pins, count,
                                  &work->error);
}

/* ---- measuring ---- */

/* A measurement is also a compaction, so it deletes the snapshots that backups have finished with,
 * and repeats what a full disk has rejected. It also deletes a partly received snapshot that the
 * node has overtaken. */
static enum error_code release_files(struct snapshot_thread *thread, struct work *work)
{
    uint64_t log_errors = log_thread_counters(thread->log_thread).store.rejections;
    uint64_t errors = log_errors + snapshot_thread_counters(thread).rejections;
    thread->was_full = errors != thread->full_disk_errors;
    thread->full_disk_errors = errors;
    history_check_space(&thread->history, thread->newest, thread->rejections + log_errors,
                        work->release.spare ? 0 : thread->free_bytes);
    if (work->release.history || work->release.purge != 0) history_shorten(&thread->history);
    thread->hurried = work->release.spare;
    work->job.meta.index = thread->needed;
    choose_cut(thread, work);
    /* A purge rewrites the log while appends wait, so it lets the archiver catch up first. */
    if (work->job.up_to < thread->history.cut) work->release.purge = 0;
    return store_incoming_discard(thread->snapshots, thread->newest, &work->error);
}

static enum error_code compact_and_purge(struct store *store, struct work *work)
{
    enum error_code code = compact(store, work);
    if (work->release.purge != 0 && store_purge(store, work->release.purge))
        work->purged = work->release.purge;
    return code;
}

/* A purge is not complete while a backup or a follower still reads an older snapshot. */
static enum error_code measure(struct snapshot_thread *thread, struct work *work)
{
    enum error_code code = delete_older(thread, work);
    if (work->purged != 0 &&
        (code != ERROR_OK || store_snapshot_from(thread->snapshots, 0)->index < work->purged ||
         !history_purge_finish(&thread->history, work->purged)))
        work->purged = 0;
    thread->free_bytes = work->free_bytes = store_free_bytes(thread->history.folder);
    return code;
}

/* ---- lists of work ---- */

static struct work *work_new(struct snapshot_thread *thread, const struct host_snapshot_job *job)
{
    struct work *work = memory_zero(1, sizeof *work);
    work->thread = thread;
    work->job = *job;
    buffer_append_slice(&work->configuration, job->meta.configuration);
    work->job.meta.configuration = buffer_slice(&work->configuration);
    if (job->bytes.blob != NULL) {
        blob_ref(job->bytes.blob);
    } else if (job->bytes.bytes.size > 0) { /* the bytes are only borrowed */
        struct blob *copy = blob_new(job->bytes.bytes.data, job->bytes.bytes.size);
        work->job.bytes = (struct raft_payload){copy, blob_slice(copy)};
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

static struct work *take_first(struct work_list *list)
{
    struct work *work = STAILQ_FIRST(list);
    if (work != NULL) STAILQ_REMOVE_HEAD(list, link);
    return work;
}

/* ---- the thread's side ---- */

static struct work *take(struct snapshot_thread *thread)
{
    uv_mutex_lock(&thread->mutex);
    while (!thread->stopping) {
        const struct work *next = STAILQ_FIRST(&thread->queue);
        uint64_t now_ns = uv_hrtime();
        bool writes = next != NULL && next->job.kind == HOST_SNAPSHOT_WRITE;
        if (writes && now_ns < thread->paused_until_ns && !thread->unthrottled && !thread->hurried)
            uv_cond_timedwait(&thread->has_work, &thread->mutex, thread->paused_until_ns - now_ns);
        else if (next == NULL)
            uv_cond_wait(&thread->has_work, &thread->mutex);
        else
            break;
    }
    struct work *work = take_first(&thread->queue);
    uv_mutex_unlock(&thread->mutex);
    return work;
}

/* A job runs `first` on this thread. If that succeeds, `in_log` runs on the log thread, and then
 * `after` on this one. */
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
    [HOST_SNAPSHOT_COMPACT] = {choose_cut, compact, delete_older},
};

static void set_result(struct work *work, enum error_code code)
{
    work->code = code;
    work->fatal = code != ERROR_OK && code != ERROR_DISK_FULL && code != ERROR_UNAVAILABLE;
}

/* Runs on the log thread. If the snapshot thread has ended meanwhile, the work stays in the queue
 * until it is freed. */
static void run_in_log(void *context, struct store *store)
{
    struct work *work = context;
    struct snapshot_thread *thread = work->thread;
    set_result(work, work->steps->in_log(store, work));
    work->ran_in_log = true;
    uv_mutex_lock(&thread->mutex);
    STAILQ_INSERT_TAIL(&thread->queue, work, link);
    uv_cond_signal(&thread->has_work);
    uv_mutex_unlock(&thread->mutex);
}

static void complete(struct snapshot_thread *thread, struct work *work)
{
    uv_mutex_lock(&thread->mutex);
    bool first = STAILQ_EMPTY(&thread->done);
    thread->counters.waiting -= work->measured == NULL;
    thread->counters.rejections += work->code == ERROR_DISK_FULL;
    if (work->code == ERROR_OK) {
        thread->counters.taken += work->job.kind == HOST_SNAPSHOT_FINISH;
        thread->counters.installed += work->job.kind == HOST_SNAPSHOT_INSTALL;
        thread->counters.written_bytes += work->job.bytes.bytes.size;
        thread->counters.read_bytes += work->found != NULL ? work->found->size : 0;
    }
    STAILQ_INSERT_TAIL(&thread->done, work, link);
    uv_mutex_unlock(&thread->mutex);
    if (first) thread->wake(thread->wake_context);
}

static void run_work(struct snapshot_thread *thread, struct work *work)
{
    const struct steps *what = work->steps;
    if (work->ran_in_log) {
        if (!work->fatal && what->after != NULL) set_result(work, what->after(thread, work));
    } else {
        if (what->first != NULL) set_result(work, what->first(thread, work));
        if (work->code == ERROR_OK && what->in_log != NULL) {
            log_thread_run(thread->log_thread, run_in_log, work);
            return;
        }
    }
    bool no_file = work->code == ERROR_UNAVAILABLE && work->job.kind == HOST_SNAPSHOT_BEGIN;
    thread->rejections += work->code == ERROR_DISK_FULL || no_file;
    complete(thread, work);
}

static void thread_main(void *argument)
{
    struct snapshot_thread *thread = argument;
    for (struct work *work; (work = take(thread)) != NULL;)
        run_work(thread, work);
}

/* ---- the loop's side ---- */

struct snapshot_thread *snapshot_thread_start(struct store *store, struct log_thread *log_thread,
                                              const char *folder,
                                              const struct snapshot_thread_events *events,
                                              void (*wake)(void *context), void *wake_context)
{
    struct snapshot_thread *thread = memory_zero(1, sizeof *thread);
    thread->snapshots = store_snapshots(store);
    thread->log_thread = log_thread;
    thread->events = *events;
    thread->wake = wake;
    thread->wake_context = wake_context;

    thread->newest = thread->needed = store_durable(store)->snapshot.index;
    thread->history = (struct history){.snapshots = thread->snapshots,
                                       .folder = folder,
                                       .has_space = folder != NULL,
                                       .released = store_durable(store)->base.index,
                                       .cut = store_base(store)};
    thread->free_bytes = thread->free_bytes_unheld =
        folder != NULL ? store_free_bytes(folder) : UINT64_MAX;
    reset_take(thread);

    STAILQ_INIT(&thread->gathered);
    STAILQ_INIT(&thread->queue);
    STAILQ_INIT(&thread->done);
    int status = uv_mutex_init(&thread->mutex);
    if (status == 0) status = uv_cond_init(&thread->has_work);
    assert(status == 0);

    thread->id = thread_start("snapshots", thread_main, thread);
    return thread;
}

void snapshot_thread_unthrottle(struct snapshot_thread *thread)
{
    uv_mutex_lock(&thread->mutex);
    thread->unthrottled = true;
    uv_cond_signal(&thread->has_work);
    uv_mutex_unlock(&thread->mutex);
}

void snapshot_thread_stop(struct snapshot_thread *thread)
{
    uv_mutex_lock(&thread->mutex);
    thread->stopping = true;
    uv_cond_signal(&thread->has_work);
    uv_mutex_unlock(&thread->mutex);
    uv_thread_join(&thread->id);
}

void snapshot_thread_free(struct snapshot_thread *thread)
{
    assert(thread->stopping);
    struct work_list *const lists[] = {&thread->queue, &thread->done, &thread->gathered};
    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++) {
        for (struct work *work; (work = take_first(lists[i])) != NULL;)
            work_free(work);
    }
    uv_mutex_destroy(&thread->mutex);
    uv_cond_destroy(&thread->has_work);
    buffer_deinit(&thread->scratch);
    memory_free(thread);
}

static void enqueue(struct snapshot_thread *thread, const struct steps *what, struct work *work)
{
    work->steps = what;
    uv_mutex_lock(&thread->mutex);
    STAILQ_INSERT_TAIL(&thread->queue, work, link);
    thread->counters.waiting += work->measured == NULL;
    uv_cond_signal(&thread->has_work);
    uv_mutex_unlock(&thread->mutex);
}

static void submit(struct snapshot_thread *thread, const struct steps *what,
                   const struct host_snapshot_job *job)
{
    enqueue(thread, what, work_new(thread, job));
}

void snapshot_thread_measure(struct snapshot_thread *thread, const struct host_release *release,
                             snapshot_thread_measured *measured)
{
    static const struct steps what = {release_files, compact_and_purge, measure};
    struct work *work =
        work_new(thread, &(struct host_snapshot_job){.kind = HOST_SNAPSHOT_COMPACT});
    work->release = *release;
    work->measured = measured;
    enqueue(thread, &what, work);
}

void snapshot_thread_submit(struct snapshot_thread *thread, const struct host_snapshot_job *job)
{
    submit(thread, &steps[job->kind], job);
}

void snapshot_thread_read_base(struct snapshot_thread *thread, uint64_t token)
{
    static const struct steps what = {.first = read_base};
    submit(thread, &what, &(struct host_snapshot_job){.kind = HOST_SNAPSHOT_READ, .token = token});
}

void snapshot_thread_read_log(struct snapshot_thread *thread, uint64_t token, raft_index first,
                              raft_index last, size_t max_bytes)
{
    static const struct steps what = {.in_log = read_log};
    submit(thread, &what,
           &(struct host_snapshot_job){.kind = HOST_SNAPSHOT_READ,
                                       .token = token,
                                       .offset = first,
                                       .up_to = last,
                                       .max_bytes = max_bytes});
}

void snapshot_thread_pin(struct snapshot_thread *thread, raft_index index)
{
    uv_mutex_lock(&thread->mutex);
    assert(thread->pin_count < SNAPSHOT_PINS_MAX);
    thread->pins[thread->pin_count++] = index;
    uv_mutex_unlock(&thread->mutex);
}

void snapshot_thread_unpin(struct snapshot_thread *thread, raft_index index)
{
    uv_mutex_lock(&thread->mutex);
    size_t at = 0;
    while (at < thread->pin_count && thread->pins[at] != index)
        at++;
    assert(at < thread->pin_count);
    thread->pins[at] = thread->pins[--thread->pin_count];
    uv_mutex_unlock(&thread->mutex);
}

void snapshot_thread_hold(struct snapshot_thread *thread, raft_index index, uint64_t for_ms)
{
    uv_mutex_lock(&thread->mutex);
    thread->held_after = index;
    thread->held_until_ns = uv_hrtime() + for_ms * 1000000;
    uv_mutex_unlock(&thread->mutex);
}

void snapshot_thread_gather(struct snapshot_thread *thread)
{
    uv_mutex_lock(&thread->mutex);
    STAILQ_CONCAT(&thread->gathered, &thread->done);
    uv_mutex_unlock(&thread->mutex);
}

void snapshot_thread_report(struct snapshot_thread *thread)
{
    for (struct work *work; (work = take_first(&thread->gathered)) != NULL; work_free(work)) {
        if (work->fatal) thread->events.failed(thread->events.context, &work->error);
        if (!work->fatal && work->measured != NULL)
            work->measured(thread->events.context, work->free_bytes, work->purged);
        if (work->fatal || work->job.token == 0) continue;

        struct host_snapshot_report report = {
            .kind = work->job.kind,
            .token = work->job.token,
            .code = work->code,
            .error = &work->error,
            .offset = work->offset,
        };
        if (work->found != NULL) {
            report.bytes.blob = work->found;
            report.bytes.bytes = blob_slice(work->found);
            work->found = NULL; /* the callee owns it now */
        }
        thread->events.done(thread->events.context, &report);
    }
}

raft_index snapshot_thread_history_base(struct snapshot_thread *thread)
{
    return thread->history.has_space ? thread->history.cut : UINT64_MAX;
}

struct snapshot_thread_counters snapshot_thread_counters(struct snapshot_thread *thread)
{
    uv_mutex_lock(&thread->mutex);
    struct snapshot_thread_counters counters = thread->counters;
    uv_mutex_unlock(&thread->mutex);
    return counters;
}
