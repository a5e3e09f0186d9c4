/*
 * See select_threads.h. Each thread has its own read-only connection. A timer on the event loop
 * interrupts the SELECTs that must stop.
 *
 * Long SELECTs must not keep short ones waiting. So at most LONG_MAX_RUNNING SELECTs may run for
 * longer than SHORT_US at the same time. Any further SELECT that takes that long is interrupted,
 * and starts again from a queue of long SELECTs. In both queues, clients take turns of TURN_US.
 *
 * SQLite cannot reuse the WAL while a reader needs a part of it, so overlapping long SELECTs could
 * make the WAL grow without limit. A long SELECT that starts while the writer is already waiting
 * for other long SELECTs is therefore marked as a guest. When only guests are left, they are
 * interrupted, and start again after a pause in which the writer empties the WAL.
 */
#include "node/process/disk/select_threads.h"

#include "base/log.h"
#include "base/memory.h"
#include "node/net/thread.h"
#include "node/tables/control/readers.h"
#include "node/tables/reading/reader.h"
#include "node/tables/reading/stack.h"

#include <assert.h>
#include <sys/queue.h>

#define THREADS          SELECT_READERS
#define LONG_MAX_RUNNING 2
#define TICK_MS          25
#define SHORT_US         100000
#define TURN_US          10000
#define PAUSE_US         500000
#define SHALLOW_US       1000 /* a faster SELECT has had no time to touch much of the stack */

/* Measuring the tables reads all of their pages, so it is rare and has a time limit. */
#define SIZES_TOKEN        UINT64_MAX
#define SIZES_MS_MAX       5000
#define SIZES_PAUSE_US     5000000
#define SIZES_PAUSE_FACTOR 100 /* the pause grows by this multiple of the time that it took */

struct job {
    TAILQ_ENTRY(job) link;
    struct host_select select; /* its bytes follow the struct */
    struct select_outcome outcome;
    uint64_t began_us;
    bool is_long;   /* it has run for SHORT_US */
    bool is_guest;  /* it is long, and has begun while the writer was waiting */
    bool yields;    /* it is being interrupted, and will start again */
    bool cancelled; /* it is being interrupted, and will not start again */
};
TAILQ_HEAD(jobs, job);

struct thread {
    struct select_threads *all;
    pthread_t id;
    struct sql_reader *reader;
    struct job *job; /* null: the thread is idle */
};

struct select_threads {
    struct net *net;
    uv_timer_t timer;
    struct buffer sizes;
    uint64_t sizes_due_us;

    uv_mutex_t mutex; /* guards the fields below, and each thread's job */
    uv_cond_t changed, ran;
    struct thread threads[THREADS];
    struct jobs fresh, long_ones, ended;
    size_t running, long_running, guests; /* each count is included in the previous one */
    bool crowded;                         /* the writer waits for the long SELECTs to end */
    uint64_t pause_until_us;              /* no long SELECT starts before this */
    uint64_t turn_us;                     /* how long SELECTs have run since the last turn ended */
    bool excluded, stopping;
};

static void job_free(struct job *job)
{
    buffer_deinit(&job->outcome.body);
    memory_free(job);
}

/* ---- the threads: they hold the mutex, except while they wait or run a SELECT ---- */

static bool admits_long(const struct select_threads *all)
{
    return all->long_running < LONG_MAX_RUNNING && net_now_us() >= all->pause_until_us;
}

static void begin_long(struct select_threads *all, struct job *job)
{
    job->is_long = true;
    job->is_guest = all->crowded && all->long_running > 0;
    all->long_running++;
    all->guests += job->is_guest;
}

static void end_long(struct select_threads *all, const struct job *job)
{
    all->long_running--;
    all->guests -= job->is_guest;
    if (all->crowded && all->long_running == all->guests)
        all->pause_until_us = net_now_us() + PAUSE_US;
    /* The writer may never ask again, for example because a backup was cancelled. */
    all->crowded &= all->long_running > 0;
}

static struct job *take(struct select_threads *all)
{
    if (all->excluded) return NULL;
    struct jobs *jobs =
        !TAILQ_EMPTY(&all->long_ones) && admits_long(all) ? &all->long_ones : &all->fresh;
    struct job *job = TAILQ_FIRST(jobs);
    if (job != NULL) TAILQ_REMOVE(jobs, job, link);
    return job;
}

static void move_to_end(struct jobs *jobs, uint64_t client)
{
    struct jobs moved = TAILQ_HEAD_INITIALIZER(moved);
    for (struct job *job = TAILQ_FIRST(jobs), *next; job != NULL; job = next) {
        next = TAILQ_NEXT(job, link);
        if (job->select.client != client) continue;
        TAILQ_REMOVE(jobs, job, link);
        TAILQ_INSERT_TAIL(&moved, job, link);
    }
    TAILQ_CONCAT(jobs, &moved, link);
}

/* The SELECT that completes a turn puts its client behind all others. */
static void count_turn(struct select_threads *all, const struct job *job)
{
    all->turn_us += job->outcome.took_us;
    if (all->turn_us < TURN_US) return;
    all->turn_us = 0;
    move_to_end(job->is_long ? &all->long_ones : &all->fresh, job->select.client);
}

static void run(struct thread *thread, struct job *job)
{
    struct select_threads *all = thread->all;
    job->began_us = net_now_us();
    all->running++;
    if (job->is_long) begin_long(all, job);

    uv_mutex_unlock(&all->mutex);
    if (job->select.token == SIZES_TOKEN)
        sql_reader_measure(thread->reader, &job->outcome);
    else
        sql_reader_select(thread->reader, job->select.bytes, job->select.bytes_max, &job->outcome);
    job->outcome.took_us = net_now_us() - job->began_us;
    if (job->outcome.took_us > SHALLOW_US) select_stack_trim();
    uv_mutex_lock(&all->mutex);

    all->running--;
    count_turn(all, job);
    if (job->is_long) end_long(all, job);

    if (job->cancelled) {
        job_free(job);
    } else if (job->yields && job->outcome.code == ERROR_TIMEOUT) {
        buffer_deinit(&job->outcome.body);
        job->yields = false;
        job->is_long = true;
        TAILQ_INSERT_TAIL(&all->long_ones, job, link);
    } else {
        if (TAILQ_EMPTY(&all->ended)) net_wake(all->net);
        TAILQ_INSERT_TAIL(&all->ended, job, link);
    }
}

static void thread_main(void *context)
{
    struct thread *thread = context;
    struct select_threads *all = thread->all;
    uv_mutex_lock(&all->mutex);
    while (!all->stopping) {
        if ((thread->job = take(all)) == NULL) uv_cond_wait(&all->changed, &all->mutex);
        if (thread->job != NULL) run(thread, thread->job);
        thread->job = NULL;
        uv_cond_signal(&all->ran);
    }
    uv_mutex_unlock(&all->mutex);
}

/* ---- the event loop's thread ---- */

static void check_run_time(struct select_threads *all, const struct thread *thread)
{
    struct job *job = thread->job;
    uint64_t ran_us = net_now_us() - job->began_us;
    if (ran_us >= SHORT_US && !job->is_long && !job->yields) {
        job->yields = !TAILQ_EMPTY(&all->long_ones) || !admits_long(all);
        if (!job->yields) begin_long(all, job);
    }
    if (job->is_guest && all->long_running == all->guests) job->yields = true;
    const bool is_late = job->select.ms_max != 0 && ran_us >= job->select.ms_max * 1000;
    if (job->cancelled || job->yields || is_late) sql_reader_interrupt(thread->reader);
}

static void tick(uv_timer_t *timer)
{
    struct select_threads *all = timer->data;
    uv_mutex_lock(&all->mutex);
    for (size_t i = 0; i < THREADS; i++) {
        if (all->threads[i].job != NULL) check_run_time(all, &all->threads[i]);
    }
    if (!TAILQ_EMPTY(&all->long_ones))
        uv_cond_signal(&all->changed);
    else if (all->running == 0 && TAILQ_EMPTY(&all->fresh))
        uv_timer_stop(timer);
    uv_mutex_unlock(&all->mutex);
}

struct select_threads *select_threads_new(uv_loop_t *loop, struct net *net, const char *folder)
{
    struct select_threads *all = memory_zero(1, sizeof *all);
    all->net = net;
    TAILQ_INIT(&all->fresh);
    TAILQ_INIT(&all->long_ones);
    TAILQ_INIT(&all->ended);

    int status = uv_timer_init(loop, &all->timer);
    all->timer.data = all;
    if (status == 0) status = uv_mutex_init(&all->mutex);
    if (status == 0) status = uv_cond_init(&all->changed);
    if (status == 0) status = uv_cond_init(&all->ran);
    assert(status == 0);

    size_t smallest = SELECT_STACK_BYTES;
    for (struct thread *thread = all->threads; thread < all->threads + THREADS; thread++) {
        *thread = (struct thread){.all = all, .reader = sql_reader_new(folder)};
        const size_t stack_bytes = select_stack_start(&thread->id, thread_main, thread);
        if (stack_bytes == 0) thread_fail("SELECTs", UV_EAGAIN);
        if (stack_bytes < smallest) smallest = stack_bytes;
    }
    if (smallest < SELECT_STACK_BYTES)
        log_write(
            LOG_LEVEL_WARN, "node",
            "the address space is limited (`ulimit -v`, `ulimit -d`, vm.overcommit_memory=2), "
            "so SELECTs get a stack of %zu MiB instead of %zu, and very large ones are rejected",
            smallest >> 20, SELECT_STACK_BYTES >> 20);
    return all;
}

void select_threads_submit(struct select_threads *all, const struct host_select *select)
{
    struct job *job = memory_zero(1, sizeof *job + select->bytes.size);
    job->select = *select;
    job->select.bytes.data = memcpy(job + 1, select->bytes.data, select->bytes.size);
    if (!uv_is_active((uv_handle_t *)&all->timer))
        uv_timer_start(&all->timer, tick, TICK_MS, TICK_MS);
    uv_mutex_lock(&all->mutex);
    TAILQ_INSERT_TAIL(&all->fresh, job, link);
    uv_cond_signal(&all->changed);
    uv_mutex_unlock(&all->mutex);
}

/* Frees the job with this token, or with 0 all jobs. */
static void drop(struct jobs *jobs, uint64_t token)
{
    for (struct job *job = TAILQ_FIRST(jobs), *next; job != NULL; job = next) {
        next = TAILQ_NEXT(job, link);
        if (token != 0 && job->select.token != token) continue;
        TAILQ_REMOVE(jobs, job, link);
        job_free(job);
        if (token != 0) return;
    }
}

void select_threads_cancel(struct select_threads *all, uint64_t token)
{
    uv_mutex_lock(&all->mutex);
    drop(&all->fresh, token);
    drop(&all->long_ones, token);
    drop(&all->ended, token);
    for (struct thread *thread = all->threads; thread < all->threads + THREADS; thread++) {
        if (thread->job == NULL || thread->job->select.token != token) continue;
        thread->job->cancelled = true;
        sql_reader_interrupt(thread->reader);
    }
    uv_mutex_unlock(&all->mutex);
}

struct slice select_threads_sizes(struct select_threads *all)
{
    if (net_now_us() >= all->sizes_due_us) {
        /* This time stays only if the job is cancelled. */
        all->sizes_due_us = net_now_us() + SIZES_PAUSE_FACTOR * SIZES_MS_MAX * UINT64_C(1000);
        const struct host_select select = {
            .token = SIZES_TOKEN, .bytes = slice_text(""), .ms_max = SIZES_MS_MAX};
        select_threads_submit(all, &select);
    }
    return buffer_slice(&all->sizes);
}

static void keep_sizes(struct select_threads *all, const struct select_outcome *outcome)
{
    all->sizes_due_us = net_now_us() + SIZES_PAUSE_US + SIZES_PAUSE_FACTOR * outcome->took_us;
    buffer_clear(&all->sizes);
    if (outcome->code == ERROR_OK) buffer_append_slice(&all->sizes, buffer_slice(&outcome->body));
}

/* The jobs are taken one by one, because the host may cancel others meanwhile. */
void select_threads_collect(struct select_threads *all, struct host *host)
{
    for (;;) {
        uv_mutex_lock(&all->mutex);
        struct job *job = TAILQ_FIRST(&all->ended);
        if (job != NULL) TAILQ_REMOVE(&all->ended, job, link);
        uv_mutex_unlock(&all->mutex);
        if (job == NULL) return;
        if (job->select.token == SIZES_TOKEN)
            keep_sizes(all, &job->outcome);
        else
            host_selected(host, job->select.token, &job->outcome);
        job_free(job);
    }
}

void select_threads_exclude(struct select_threads *all, bool excluded)
{
    uv_mutex_lock(&all->mutex);
    all->excluded = excluded;
    for (struct thread *thread = all->threads; excluded && thread < all->threads + THREADS;
         thread++) {
        while (thread->job != NULL) {
            thread->job->yields = true;
            sql_reader_interrupt(thread->reader);
            uv_cond_timedwait(&all->ran, &all->mutex, TICK_MS * UINT64_C(1000000));
        }
    }
    uv_cond_broadcast(&all->changed);
    uv_mutex_unlock(&all->mutex);
    /* Closing may wait for the disk, and the event loop needs the mutex. */
    for (size_t i = 0; excluded && i < THREADS; i++)
        sql_reader_close(all->threads[i].reader);
}

bool select_threads_make_way(struct select_threads *all)
{
    uv_mutex_lock(&all->mutex);
    bool crowded = all->crowded = all->long_running > 0;
    if (!crowded) all->pause_until_us = net_now_us() + PAUSE_US;
    uv_mutex_unlock(&all->mutex);
    return !crowded;
}

static void closed(uv_handle_t *timer)
{
    memory_free(timer->data);
}

void select_threads_close(struct select_threads *all)
{
    select_threads_exclude(all, true);
    select_threads_cancel(all, 0);
    uv_mutex_lock(&all->mutex);
    all->stopping = true;
    uv_cond_broadcast(&all->changed);
    uv_mutex_unlock(&all->mutex);
    for (size_t i = 0; i < THREADS; i++) {
        pthread_join(all->threads[i].id, NULL);
        sql_reader_free(all->threads[i].reader);
    }
    buffer_deinit(&all->sizes);
    uv_cond_destroy(&all->changed);
    uv_cond_destroy(&all->ran);
    uv_mutex_destroy(&all->mutex);
    uv_close((uv_handle_t *)&all->timer, closed);
}
