/* The disk thread: see disk.h. Everything in `struct disk` below `mutex` is shared under it. */
#include "node/disk/log_thread.h"

#include "base/memory.h"

#include <assert.h>
#include <stdatomic.h>
#include <uv.h>

/* This often the mark is synced, the files are checked, and tidying that a full disk has refused is tried again. */
#define LOOK_NS UINT64_C(500000000)

enum job_kind { JOB_PERSIST, JOB_BOOTSTRAP, JOB_READ, JOB_TASK, JOB_TIDY /* the thread's own: see tend */ };

struct job {
    enum job_kind kind;
    uint64_t epoch; /* refusals that were collected before the job was handed over */
    union {
        struct raft_persist persist;
        struct {
            struct buffer configuration;
            uint64_t cluster;
        } bootstrap;
        struct {
            uint64_t token;
            raft_index first, last;
            size_t max_bytes;
        } read;
        struct disk_task *task;
    };
};

struct completion {
    enum job_kind kind;
    uint64_t number; /* persist: its sequence; read: its token */
    enum error_code code;
    struct error error;
    struct store_entries entries;
};

struct jobs {
    struct job *items;
    size_t count, capacity;
};

struct completions {
    struct completion *items;
    size_t count, capacity;
};

/* The writes of one commit. */
struct group {
    const struct raft_persist **writes;
    size_t count, capacity, entries;
};

struct disk {
    struct store *store;
    struct disk_events events;
    void (*wake)(void *context);
    void *wake_context;
    uv_thread_t thread;
    bool stopped;
    struct group group;           /* the thread's */
    struct jobs taken;            /* the thread's */
    uint64_t commit_us;           /* the thread's: how long the last commit took */
    bool stuck;                   /* the thread's: the last slice of tidying has failed */
    uint64_t look_ns;             /* the thread's: when the files are next looked at */
    _Atomic raft_index committed; /* the loop's, for the thread to note */
    struct completions collected; /* the loop's */

    uv_mutex_t mutex;
    uv_cond_t work;
    struct jobs queue; /* handed over, but not yet taken by the thread */
    struct completions done;
    struct disk_counters counters;
    bool refused;   /* a refusal is not collected yet: writes handed over meanwhile are void */
    uint64_t epoch; /* refusals collected: writes of an earlier epoch are void, even if already taken */
    bool stopping;
};

/* ---- the loop's side ---- */

/* Returns with the mutex held: fill the job in, then unlock. */
static struct job *add_job(struct disk *disk, enum job_kind kind)
{
    uv_mutex_lock(&disk->mutex);
    struct jobs *queue = &disk->queue;
    queue->items = memory_grow(queue->items, queue->count, &queue->capacity, sizeof *queue->items);
    struct job *job = &queue->items[queue->count++];
    job->kind = kind;
    job->epoch = disk->epoch;
    return job;
}

void disk_persist(struct disk *disk, const struct raft_persist *persist)
{
    add_job(disk, JOB_PERSIST)->persist = *persist;
    uv_mutex_unlock(&disk->mutex);
}

void disk_bootstrap(struct disk *disk, struct slice configuration, uint64_t cluster)
{
    struct job *job = add_job(disk, JOB_BOOTSTRAP);
    job->bootstrap.configuration = (struct buffer){0};
    buffer_append_slice(&job->bootstrap.configuration, configuration);
    job->bootstrap.cluster = cluster;
    uv_mutex_unlock(&disk->mutex);
}

void disk_read(struct disk *disk, uint64_t token, raft_index first, raft_index last, size_t max_bytes)
{
    struct job *job = add_job(disk, JOB_READ);
    job->read.token = token;
    job->read.first = first;
    job->read.last = last;
    job->read.max_bytes = max_bytes;
    uv_mutex_unlock(&disk->mutex);
}

/* A task needs no disk_flush: the loop may be asleep, or waiting for the task. */
void disk_run(struct disk *disk, struct disk_task *task)
{
    add_job(disk, JOB_TASK)->task = task;
    assert(!disk->stopping);
    uv_mutex_unlock(&disk->mutex);
    uv_cond_signal(&disk->work);
}

void disk_flush(struct disk *disk)
{
    uv_mutex_lock(&disk->mutex);
    bool has_work = disk->queue.count > 0;
    uv_mutex_unlock(&disk->mutex);
    if (has_work) uv_cond_signal(&disk->work);
}

/* The loop is about to learn of the refusal: writes handed over until now are void, later ones count. */
static void accept_writes_again(struct disk *disk)
{
    uv_mutex_lock(&disk->mutex);
    assert(disk->refused);
    disk->refused = false;
    disk->epoch++;
    uv_mutex_unlock(&disk->mutex);
}

static void deliver(struct disk *disk, struct completion *completion)
{
    const struct disk_events *events = &disk->events;
    switch (completion->kind) {
    case JOB_PERSIST:
        if (completion->code == ERROR_DISK_FULL) accept_writes_again(disk);
        events->persisted(events->context, completion->number, completion->code, &completion->error);
        break;
    case JOB_BOOTSTRAP: events->bootstrapped(events->context, completion->code, &completion->error); break;
    case JOB_READ:
        events->log_read(events->context, completion->number, completion->entries.entries, completion->entries.count,
                         completion->code, &completion->error);
        store_entries_free(&completion->entries);
        break;
    case JOB_TASK:
    case JOB_TIDY: events->failed(events->context, &completion->error); break;
    }
}

void disk_collect(struct disk *disk)
{
    uv_mutex_lock(&disk->mutex);
    struct completions done = disk->done;
    disk->done = disk->collected;
    disk->done.count = 0;
    disk->collected = done;
    uv_mutex_unlock(&disk->mutex);
    for (size_t i = 0; i < done.count; i++) deliver(disk, &done.items[i]);
}

void disk_committed(struct disk *disk, raft_index index)
{
    atomic_store(&disk->committed, index);
}

struct disk_counters disk_counters(struct disk *disk)
{
    uv_mutex_lock(&disk->mutex);
    struct disk_counters counters = disk->counters;
    uv_mutex_unlock(&disk->mutex);
    return counters;
}

uint64_t disk_refusals(struct disk *disk)
{
    uv_mutex_lock(&disk->mutex);
    uint64_t refusals = disk->counters.store.refusals;
    uv_mutex_unlock(&disk->mutex);
    return refusals;
}

/* ---- the thread's side ---- */

static void complete(struct disk *disk, struct completion *completion, size_t entries)
{
    struct store_counters counters = store_counters(disk->store);
    uv_mutex_lock(&disk->mutex);
    struct completions *done = &disk->done;
    done->items = memory_grow(done->items, done->count, &done->capacity, sizeof *done->items);
    done->items[done->count++] = *completion;
    disk->counters.store = counters;
    if (entries > disk->counters.entries_max) disk->counters.entries_max = entries;
    if (completion->kind == JOB_PERSIST) histogram_observe(&disk->counters.persist, disk->commit_us);
    if (completion->kind == JOB_PERSIST && completion->code == ERROR_DISK_FULL) disk->refused = true;
    bool first = done->count == 1;
    uv_mutex_unlock(&disk->mutex);
    if (first) disk->wake(disk->wake_context);
}

/* Done after the completions are on their way: only the next write may have to wait for it. A failure ends the node, as
 * that of a write does, but takes back nothing that was reported. */
static void tend(struct disk *disk)
{
    struct completion completion = {.kind = JOB_TIDY};
    uint64_t refusals = store_counters(disk->store).refusals, now_ns = uv_hrtime();
    completion.code = store_maintain(disk->store, &completion.error);
    disk->stuck = completion.code != ERROR_OK || store_counters(disk->store).refusals > refusals;
    if (now_ns >= disk->look_ns) {
        disk->look_ns = now_ns + LOOK_NS;
        completion.code = store_sync_watermark(disk->store, atomic_load(&disk->committed), &completion.error);
        if (completion.code == ERROR_OK) completion.code = store_check_files(disk->store, &completion.error);
    }
    struct store_counters counters = store_counters(disk->store);
    uv_mutex_lock(&disk->mutex);
    disk->counters.store = counters;
    uv_mutex_unlock(&disk->mutex);
    if (completion.code != ERROR_OK) complete(disk, &completion, 0);
}

static void wait_for_work(struct disk *disk)
{
    while (disk->queue.count == 0 && !disk->stopping) {
        uint64_t now_ns = uv_hrtime();
        if (now_ns >= disk->look_ns || (!store_is_maintained(disk->store) && !disk->stuck)) return;
        if (uv_cond_timedwait(&disk->work, &disk->mutex, disk->look_ns - now_ns) != 0) return;
    }
}

/* True with nothing taken: the store is to be tidied, or it is time to check the files. */
static bool take_queue(struct disk *disk)
{
    uv_mutex_lock(&disk->mutex);
    wait_for_work(disk);
    struct jobs taken = disk->queue;
    disk->queue = disk->taken;
    disk->queue.count = 0;
    disk->taken = taken;
    disk->counters.batches += taken.count > 0;
    bool goes_on = taken.count > 0 || !disk->stopping;
    uv_mutex_unlock(&disk->mutex);
    return goes_on;
}

static void commit_group(struct disk *disk, const struct group *group)
{
    struct completion completion = {.kind = JOB_PERSIST};
    uint64_t began_ns = uv_hrtime();
    completion.code = store_persist(disk->store, group->writes, group->count, &completion.error);
    disk->commit_us = (uv_hrtime() - began_ns) / 1000;
    /* OK: all writes up to the last. Refused: the first, and so every later one. */
    size_t named = completion.code == ERROR_DISK_FULL ? 0 : group->count - 1;
    completion.number = group->writes[named]->sequence;
    complete(disk, &completion, group->entries);
}

/* Groups the writes of this epoch from `at` up to the next job of another kind, whose position is returned. */
static size_t gather(struct group *group, const struct jobs *jobs, size_t at, uint64_t epoch)
{
    group->count = group->entries = 0;
    for (; at < jobs->count && jobs->items[at].kind == JOB_PERSIST; at++) {
        if (jobs->items[at].epoch != epoch) continue;
        group->writes = memory_grow(group->writes, group->count, &group->capacity, sizeof *group->writes);
        group->writes[group->count++] = &jobs->items[at].persist;
        group->entries += jobs->items[at].persist.entry_count;
    }
    return at;
}

/* Commits all writes from `at` up to the next job of another kind, whose position is returned. */
static size_t persist_group(struct disk *disk, size_t at)
{
    uv_mutex_lock(&disk->mutex);
    bool refused = disk->refused;
    uint64_t epoch = disk->epoch;
    uv_mutex_unlock(&disk->mutex);
    at = gather(&disk->group, &disk->taken, at, epoch);
    if (!refused && disk->group.count > 0) commit_group(disk, &disk->group);
    return at;
}

static void do_bootstrap(struct disk *disk, struct job *job)
{
    struct completion completion = {.kind = JOB_BOOTSTRAP};
    completion.code = store_bootstrap(disk->store, buffer_slice(&job->bootstrap.configuration), job->bootstrap.cluster,
                                      &completion.error);
    buffer_deinit(&job->bootstrap.configuration);
    complete(disk, &completion, 0);
}

static void do_read(struct disk *disk, const struct job *job)
{
    struct completion completion = {.kind = JOB_READ, .number = job->read.token};
    completion.code = store_read(disk->store, job->read.first, job->read.last, job->read.max_bytes, &completion.entries,
                                 &completion.error);
    complete(disk, &completion, 0);
}

static void carry_out(struct disk *disk)
{
    for (size_t i = 0; i < disk->taken.count;) {
        struct job *job = &disk->taken.items[i];
        switch (job->kind) {
        case JOB_PERSIST: i = persist_group(disk, i); continue;
        case JOB_BOOTSTRAP: do_bootstrap(disk, job); break;
        case JOB_READ: do_read(disk, job); break;
        case JOB_TASK: job->task->run(job->task, disk->store); break;
        case JOB_TIDY: break;
        }
        i++;
    }
}

static void thread_main(void *argument)
{
    struct disk *disk = argument;
    while (take_queue(disk)) {
        carry_out(disk);
        tend(disk);
    }
    store_sync_watermark(disk->store, atomic_load(&disk->committed), NULL);
}

/* ---- the thread's life ---- */

struct disk *disk_start(struct store *store, const struct disk_events *events, void (*wake)(void *context),
                        void *wake_context)
{
    struct disk *disk = memory_zero(1, sizeof *disk);
    disk->store = store;
    disk->events = *events;
    disk->wake = wake;
    disk->wake_context = wake_context;
    int status = uv_mutex_init(&disk->mutex);
    if (status == 0) status = uv_cond_init(&disk->work);
    if (status == 0) status = uv_thread_create(&disk->thread, thread_main, disk);
    assert(status == 0);
    (void)status;
    return disk;
}

void disk_stop(struct disk *disk)
{
    if (disk->stopped) return;
    uv_mutex_lock(&disk->mutex);
    disk->stopping = true;
    uv_mutex_unlock(&disk->mutex);
    uv_cond_signal(&disk->work);
    uv_thread_join(&disk->thread);
    disk->stopped = true;
}

void disk_free(struct disk *disk)
{
    if (disk == NULL) return;
    assert(disk->stopped);
    for (size_t i = 0; i < disk->done.count; i++) store_entries_free(&disk->done.items[i].entries);
    uv_mutex_destroy(&disk->mutex);
    uv_cond_destroy(&disk->work);
    memory_free(disk->group.writes);
    memory_free(disk->queue.items);
    memory_free(disk->taken.items);
    memory_free(disk->done.items);
    memory_free(disk->collected.items);
    memory_free(disk);
}
