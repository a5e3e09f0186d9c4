/*
 * The log thread: see log_thread.h. `mutex` guards the fields of struct log_thread that follow it.
 */
#include "node/process/disk/log_thread.h"

#include "base/memory.h"
#include "node/net/thread.h"

#include <assert.h>
#include <stdatomic.h>
#include <sys/queue.h>
#include <uv.h>

/* How often the watermark is synced, the files are checked, and maintenance is retried after a full
 * disk. */
#define CHECK_INTERVAL_NS UINT64_C(500000000)
/* The most bytes of payloads that one commit gathers. A larger commit is no cheaper per byte, and
 * may not fit in the journal: SQLite would write it twice. */
#define GROUP_BYTES (4u << 20)

enum job_kind {
    JOB_PERSIST,
    JOB_BOOTSTRAP,
    JOB_READ,
    JOB_TASK,
    JOB_MAINTAIN /* a result, never a job */
};

/* A job for the thread, or a result for the loop. */
struct job {
    STAILQ_ENTRY(job) link;
    enum job_kind kind;
    uint64_t epoch; /* the thread's `epoch` when the job was submitted */
    /* PERSIST: the sequence, in a result; BOOTSTRAP: the cluster; READ: the token */
    uint64_t number;
    struct raft_persist persist;
    size_t payload_bytes;        /* PERSIST */
    struct buffer configuration; /* BOOTSTRAP */
    raft_index first, last;      /* READ */
    size_t max_bytes;
    log_thread_task *task;
    void *context;

    enum error_code code;
    struct error error;
    struct store_entries entries; /* READ */
};
STAILQ_HEAD(jobs, job);

struct log_thread {
    struct store *store;
    struct log_thread_events events;
    void (*wake)(void *context);
    void *wake_context;
    uv_thread_t id;
    _Atomic raft_index committed;

    /* Only the thread uses these. */
    const struct raft_persist **writes; /* of one commit */
    size_t writes_capacity;
    bool maintenance_failed;
    uint64_t next_check_ns;

    uv_mutex_t mutex;
    uv_cond_t work;
    struct jobs queue, done;
    struct log_thread_counters counters;
    /* A full disk has rejected a write, and the loop does not know it yet. Writes are dropped. */
    bool rejected;
    /* Counts the rejected writes that the loop has collected. Writes that were submitted in an
     * earlier epoch are dropped, even if the thread has already taken them from the queue. */
    uint64_t epoch;
    bool stopping;
};

static struct job *job_copy(const struct job *job)
{
    return memcpy(block_resize(NULL, sizeof *job), job, sizeof *job);
}

static void jobs_free(struct jobs *jobs)
{
    for (struct job *job; (job = STAILQ_FIRST(jobs)) != NULL; block_free(job, sizeof *job)) {
        STAILQ_REMOVE_HEAD(jobs, link);
        buffer_deinit(&job->configuration);
        store_entries_free(&job->entries);
    }
}

/* ---- the loop's side ---- */

static void submit(struct log_thread *thread, const struct job *given)
{
    struct job *job = job_copy(given);
    uv_mutex_lock(&thread->mutex);
    assert(job->kind != JOB_TASK || !thread->stopping);
    job->epoch = thread->epoch;
    STAILQ_INSERT_TAIL(&thread->queue, job, link);
    uv_mutex_unlock(&thread->mutex);
}

void log_thread_persist(struct log_thread *thread, const struct raft_persist *persist)
{
    size_t bytes = 0;
    for (size_t i = 0; i < persist->entry_count; i++)
        bytes += persist->entries[i].payload.bytes.size;
    submit(thread, &(struct job){.kind = JOB_PERSIST, .persist = *persist, .payload_bytes = bytes});
}

void log_thread_bootstrap(struct log_thread *thread, struct slice configuration, uint64_t cluster)
{
    struct job job = {.kind = JOB_BOOTSTRAP, .number = cluster};
    buffer_append_slice(&job.configuration, configuration);
    submit(thread, &job);
}

void log_thread_read(struct log_thread *thread, uint64_t token, raft_index first, raft_index last,
                     size_t max_bytes)
{
    submit(thread, &(struct job){.kind = JOB_READ,
                                 .number = token,
                                 .first = first,
                                 .last = last,
                                 .max_bytes = max_bytes});
}

/* A task does not wait for log_thread_flush, because the loop may be asleep or waiting for the
 * task. */
void log_thread_run(struct log_thread *thread, log_thread_task *run, void *context)
{
    submit(thread, &(struct job){.kind = JOB_TASK, .task = run, .context = context});
    uv_cond_signal(&thread->work);
}

void log_thread_flush(struct log_thread *thread)
{
    uv_mutex_lock(&thread->mutex);
    bool has_work = !STAILQ_EMPTY(&thread->queue);
    uv_mutex_unlock(&thread->mutex);
    if (has_work) uv_cond_signal(&thread->work);
}

/* Begins a new epoch, just before the loop is told that a full disk has rejected a write. The
 * writes that were submitted until now are dropped, and later writes are attempted. */
static void accept_writes_again(struct log_thread *thread)
{
    uv_mutex_lock(&thread->mutex);
    assert(thread->rejected);
    thread->rejected = false;
    thread->epoch++;
    uv_mutex_unlock(&thread->mutex);
}

static void deliver(struct log_thread *thread, const struct job *result)
{
    const struct log_thread_events *events = &thread->events;
    switch (result->kind) {
    case JOB_PERSIST:
        if (result->code == ERROR_DISK_FULL) accept_writes_again(thread);
        events->persisted(events->context, result->number, result->code, &result->error);
        break;
    case JOB_BOOTSTRAP: events->bootstrapped(events->context, result->code, &result->error); break;
    case JOB_READ:
        events->log_read(events->context, result->number, result->entries.entries,
                         result->entries.count, result->code, &result->error);
        break;
    case JOB_TASK:
    case JOB_MAINTAIN: events->failed(events->context, &result->error); break;
    }
}

void log_thread_collect(struct log_thread *thread)
{
    struct jobs done = STAILQ_HEAD_INITIALIZER(done);
    uv_mutex_lock(&thread->mutex);
    STAILQ_CONCAT(&done, &thread->done);
    uv_mutex_unlock(&thread->mutex);
    for (struct job *result = STAILQ_FIRST(&done); result != NULL;
         result = STAILQ_NEXT(result, link))
        deliver(thread, result);
    jobs_free(&done);
}

void log_thread_set_committed(struct log_thread *thread, raft_index index)
{
    atomic_store(&thread->committed, index);
}

struct log_thread_counters log_thread_counters(struct log_thread *thread)
{
    uv_mutex_lock(&thread->mutex);
    struct log_thread_counters counters = thread->counters;
    uv_mutex_unlock(&thread->mutex);
    return counters;
}

/* ---- the thread's side ---- */

static void complete(struct log_thread *thread, const struct job *given)
{
    struct job *result = job_copy(given);
    uv_mutex_lock(&thread->mutex);
    bool first = STAILQ_EMPTY(&thread->done);
    STAILQ_INSERT_TAIL(&thread->done, result, link);
    thread->counters.store = store_counters(thread->store);
    if (result->kind == JOB_PERSIST && result->code == ERROR_DISK_FULL) thread->rejected = true;
    uv_mutex_unlock(&thread->mutex);
    if (first) thread->wake(thread->wake_context);
}

/* Deletes obsolete entries, syncs the watermark and checks the files. This runs after the results
 * of a commit are delivered, so it delays only the next write. A failure ends the node, but the
 * writes that were reported remain durable. */
static void maintain(struct log_thread *thread)
{
    struct job result = {.kind = JOB_MAINTAIN};
    uint64_t rejections = store_counters(thread->store).rejections, now_ns = uv_hrtime();
    result.code = store_maintain(thread->store, &result.error);
    thread->maintenance_failed =
        result.code != ERROR_OK || store_counters(thread->store).rejections > rejections;
    if (now_ns >= thread->next_check_ns) {
        thread->next_check_ns = now_ns + CHECK_INTERVAL_NS;
        result.code =
            store_sync_watermark(thread->store, atomic_load(&thread->committed), &result.error);
        if (result.code == ERROR_OK) result.code = store_check_files(thread->store, &result.error);
    }
    uv_mutex_lock(&thread->mutex);
    thread->counters.store = store_counters(thread->store);
    uv_mutex_unlock(&thread->mutex);
    if (result.code != ERROR_OK) complete(thread, &result);
}

/* Waits until there are jobs or maintenance is due, and moves up to GROUP_BYTES of jobs to `taken`.
 * Returns false if the thread must end. */
static bool take_queue(struct log_thread *thread, struct jobs *taken)
{
    uv_mutex_lock(&thread->mutex);
    while (STAILQ_EMPTY(&thread->queue) && !thread->stopping) {
        uint64_t now_ns = uv_hrtime();
        if (now_ns >= thread->next_check_ns ||
            (!store_is_maintained(thread->store) && !thread->maintenance_failed))
            break;
        if (uv_cond_timedwait(&thread->work, &thread->mutex, thread->next_check_ns - now_ns) != 0)
            break;
    }

    size_t bytes = 0;
    for (struct job *job; (job = STAILQ_FIRST(&thread->queue)) != NULL;) {
        bytes += job->payload_bytes;
        if (bytes > GROUP_BYTES && !STAILQ_EMPTY(taken)) break;
        STAILQ_REMOVE_HEAD(&thread->queue, link);
        STAILQ_INSERT_TAIL(taken, job, link);
    }

    thread->counters.batches += !STAILQ_EMPTY(taken);
    bool goes_on = !STAILQ_EMPTY(taken) || !thread->stopping;
    uv_mutex_unlock(&thread->mutex);
    return goes_on;
}

/* Commits all writes from `job` up to the next job of another kind, and returns that job. */
static struct job *persist_group(struct log_thread *thread, struct job *job)
{
    struct job result = {.kind = JOB_PERSIST};
    size_t count = 0, entries = 0;
    uv_mutex_lock(&thread->mutex);
    bool rejected = thread->rejected;
    uint64_t epoch = thread->epoch;
    uv_mutex_unlock(&thread->mutex);

    for (; job != NULL && job->kind == JOB_PERSIST; job = STAILQ_NEXT(job, link)) {
        if (rejected || job->epoch != epoch) continue;
        thread->writes =
            memory_grow(thread->writes, count, &thread->writes_capacity, sizeof *thread->writes);
        thread->writes[count++] = &job->persist;
        entries += job->persist.entry_count;
    }
    if (count == 0) return job;

    uint64_t began_ns = uv_hrtime();
    result.code = store_persist(thread->store, thread->writes, count, &result.error);
    /* A success is reported for the last write, and includes the earlier ones. A full disk is
     * reported for the first write, and includes the later ones. */
    result.number = thread->writes[result.code == ERROR_DISK_FULL ? 0 : count - 1]->sequence;

    uv_mutex_lock(&thread->mutex);
    histogram_observe(&thread->counters.persist, (uv_hrtime() - began_ns) / 1000);
    if (entries > thread->counters.entries_max) thread->counters.entries_max = entries;
    uv_mutex_unlock(&thread->mutex);

    complete(thread, &result);
    return job;
}

/* Returns the next job to run. */
static struct job *run_job(struct log_thread *thread, struct job *job)
{
    if (job->kind == JOB_PERSIST) return persist_group(thread, job);
    struct job result = {.kind = job->kind, .number = job->number};
    if (job->kind == JOB_BOOTSTRAP)
        result.code = store_bootstrap(thread->store, buffer_slice(&job->configuration), job->number,
                                      &result.error);
    else if (job->kind == JOB_READ)
        result.code = store_read(thread->store, job->first, job->last, job->max_bytes,
                                 &result.entries, &result.error);
    else
        job->task(job->context, thread->store);
    if (job->kind != JOB_TASK) complete(thread, &result);
    return STAILQ_NEXT(job, link);
}

static void thread_main(void *argument)
{
    struct log_thread *thread = argument;
    struct jobs taken = STAILQ_HEAD_INITIALIZER(taken);
    while (take_queue(thread, &taken)) {
        for (struct job *job = STAILQ_FIRST(&taken); job != NULL;)
            job = run_job(thread, job);
        jobs_free(&taken);
        maintain(thread);
    }
    store_sync_watermark(thread->store, atomic_load(&thread->committed), NULL);
}

/* ---- starting and stopping ---- */

struct log_thread *log_thread_start(struct store *store, const struct log_thread_events *events,
                                    void (*wake)(void *context), void *wake_context)
{
    struct log_thread *thread = memory_alloc(sizeof *thread);
    *thread = (struct log_thread){
        .store = store, .events = *events, .wake = wake, .wake_context = wake_context};
    STAILQ_INIT(&thread->queue);
    STAILQ_INIT(&thread->done);
    int status = uv_mutex_init(&thread->mutex);
    if (status == 0) status = uv_cond_init(&thread->work);
    assert(status == 0);
    thread->id = thread_start("the log", thread_main, thread);
    return thread;
}

void log_thread_stop(struct log_thread *thread)
{
    uv_mutex_lock(&thread->mutex);
    thread->stopping = true;
    uv_mutex_unlock(&thread->mutex);
    uv_cond_signal(&thread->work);
    uv_thread_join(&thread->id);
}

void log_thread_free(struct log_thread *thread)
{
    assert(thread->stopping);
    jobs_free(&thread->queue);
    jobs_free(&thread->done);
    uv_mutex_destroy(&thread->mutex);
    uv_cond_destroy(&thread->work);
    memory_free(thread->writes);
    memory_free(thread);
}
