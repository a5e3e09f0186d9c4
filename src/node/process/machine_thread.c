/*
 * The thread that runs long commands and queries of the state machine (host_ports.background), so
 * that the event loop can keep sending heartbeats. It runs one job at a time. The host decides
 * which data each thread may use while a job runs, and the mutex orders their accesses before and
 * after the job.
 */
#include "node/process/internal.h"

#include "base/memory.h"
#include "node/net/thread.h"
#include "replicated/state/state.h"

#include <assert.h>

struct machine_thread {
    struct net *net;
    uv_thread_t id;
    /* A job has started, and its end is not reported yet. Only the event loop uses this field. */
    bool busy;
    uv_mutex_t memory_mutex;
    /* Guards the allocator of the app's state, which the host's own trees also use. */
    struct state_lock memory_lock;

    uv_mutex_t mutex; /* guards the fields below */
    uv_cond_t changed;
    void (*run)(void *job); /* null: the job has returned, or there is none */
    void *job;
    bool stopping;
};

static void acquire(void *mutex)
{
    uv_mutex_lock(mutex);
}

static void release(void *mutex)
{
    uv_mutex_unlock(mutex);
}

static void thread_main(void *context)
{
    struct machine_thread *thread = context;
    uv_mutex_lock(&thread->mutex);
    while (!thread->stopping) {
        if (thread->run == NULL) {
            uv_cond_wait(&thread->changed, &thread->mutex);
            continue;
        }
        uv_mutex_unlock(&thread->mutex);
        thread->run(thread->job);
        uv_mutex_lock(&thread->mutex);
        thread->run = NULL;
        uv_cond_signal(&thread->changed);
        net_wake(thread->net);
    }
    uv_mutex_unlock(&thread->mutex);
    fsm_end_thread();
}

void machine_thread_open(struct node *node)
{
    struct machine_thread *thread = node->machine_thread = memory_zero(1, sizeof *thread);
    thread->net = node->net;
    thread->memory_lock = (struct state_lock){&thread->memory_mutex, acquire, release};
    int status = uv_mutex_init(&thread->mutex);
    if (status == 0) status = uv_mutex_init(&thread->memory_mutex);
    if (status == 0) status = uv_cond_init(&thread->changed);
    assert(status == 0);
    thread->id = thread_start("long commands", thread_main, thread);
}

void machine_thread_run(void *node, void (*run)(void *job), void *job)
{
    struct machine_thread *thread = ((struct node *)node)->machine_thread;
    assert(!thread->busy);
    thread->busy = true;
    state_share_memory(&thread->memory_lock);
    uv_mutex_lock(&thread->mutex);
    thread->run = run;
    thread->job = job;
    uv_cond_signal(&thread->changed);
    uv_mutex_unlock(&thread->mutex);
}

void machine_thread_wait(void *node)
{
    struct machine_thread *thread = ((struct node *)node)->machine_thread;
    uv_mutex_lock(&thread->mutex);
    while (thread->run != NULL)
        uv_cond_wait(&thread->changed, &thread->mutex);
    uv_mutex_unlock(&thread->mutex);
    state_share_memory(NULL);
    thread->busy = false;
}

void machine_thread_collect(struct node *node)
{
    struct machine_thread *thread = node->machine_thread;
    if (thread == NULL || !thread->busy) return;
    uv_mutex_lock(&thread->mutex);
    bool returned = thread->run == NULL;
    uv_mutex_unlock(&thread->mutex);
    if (!returned) return;
    machine_thread_wait(node);
    host_background_done(node->host);
}

void machine_thread_close(struct node *node)
{
    struct machine_thread *thread = node->machine_thread;
    assert(!thread->busy);
    uv_mutex_lock(&thread->mutex);
    thread->stopping = true;
    uv_cond_signal(&thread->changed);
    uv_mutex_unlock(&thread->mutex);
    uv_thread_join(&thread->id);
    uv_cond_destroy(&thread->changed);
    uv_mutex_destroy(&thread->mutex);
    uv_mutex_destroy(&thread->memory_mutex);
    memory_free(thread);
    node->machine_thread = NULL;
}
