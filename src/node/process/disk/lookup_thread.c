/*
 * The thread that reads rows for commands and queries (host_ports.look_up).
 *
 * The event loop reads cached rows itself (node/tables/reading/lookups.c). For the others it waits
 * for this thread, which exists so that the loop can stop waiting after WAIT_NS. The call is then
 * repeated in the background, where it reads the file itself. So a slow or stalled disk never
 * blocks Raft.
 */
#include "node/process/internal.h"

#include "base/memory.h"
#include "node/net/thread.h"
#include "node/tables/tables.h"

#include <assert.h>

#define WAIT_NS 10000000

struct lookup_thread {
    struct tables_writer *tables;
    uv_thread_t id;
    uv_mutex_t mutex; /* guards `busy` and `stopping` */
    uv_cond_t asked, answered;
    bool busy, stopping;
    /* While `busy` is set, these belong to the thread, even if their caller has left. */
    struct row_lookup lookup;
    struct buffer bounds;
    struct lookup_result found;
};

static void thread_main(void *context)
{
    struct lookup_thread *thread = context;
    for (;;) {
        uv_mutex_lock(&thread->mutex);
        while (!thread->busy && !thread->stopping)
            uv_cond_wait(&thread->asked, &thread->mutex);
        const bool stopping = thread->stopping;
        uv_mutex_unlock(&thread->mutex);
        if (stopping) return;
        buffer_clear(&thread->found.bytes);
        tables_writer_look_up(thread->tables, &thread->lookup, &thread->found);
        uv_mutex_lock(&thread->mutex);
        thread->busy = false;
        uv_mutex_unlock(&thread->mutex);
        uv_cond_signal(&thread->answered);
    }
}

struct lookup_thread *lookup_thread_new(struct tables_writer *tables)
{
    struct lookup_thread *thread = memory_zero(1, sizeof *thread);
    thread->tables = tables;
    int status = uv_mutex_init(&thread->mutex);
    if (status == 0) status = uv_cond_init(&thread->asked);
    if (status == 0) status = uv_cond_init(&thread->answered);
    assert(status == 0);
    thread->id = thread_start("reading rows", thread_main, thread);
    return thread;
}

/* Returns false if the thread is still busy after WAIT_NS. */
static bool await_idle(struct lookup_thread *thread)
{
    uv_mutex_lock(&thread->mutex);
    while (thread->busy && uv_cond_timedwait(&thread->answered, &thread->mutex, WAIT_NS) == 0)
        continue;
    const bool is_idle = !thread->busy;
    uv_mutex_unlock(&thread->mutex);
    return is_idle;
}

/* The signal follows the unlock, so that the woken thread does not wait for the mutex. */
static void set_flag(struct lookup_thread *thread, bool *flag)
{
    uv_mutex_lock(&thread->mutex);
    *flag = true;
    uv_mutex_unlock(&thread->mutex);
    uv_cond_signal(&thread->asked);
}

void lookup_thread_ask(struct lookup_thread *thread, const struct row_lookup *lookup,
                       struct lookup_result *found)
{
    if (lookup->may_block) {
        tables_writer_look_up(thread->tables, lookup, found);
        return;
    }
    if (tables_writer_look_up_cached(thread->tables, lookup, found)) return;

    found->error.code = ERROR_TIMEOUT;
    if (!await_idle(thread)) return;

    /* The bounds are copied, because the thread may still use them after the caller has left. */
    buffer_clear(&thread->bounds);
    buffer_append_slice(&thread->bounds, lookup->low);
    buffer_append_slice(&thread->bounds, lookup->high);
    thread->lookup = *lookup;
    thread->lookup.low.data = thread->bounds.data;
    thread->lookup.high.data = thread->bounds.data + lookup->low.size;

    set_flag(thread, &thread->busy);
    if (!await_idle(thread)) return;

    const struct buffer spare = found->bytes;
    *found = thread->found;
    thread->found.bytes = spare;
}

void lookup_thread_free(struct lookup_thread *thread)
{
    set_flag(thread, &thread->stopping);
    uv_thread_join(&thread->id);
    uv_cond_destroy(&thread->asked);
    uv_cond_destroy(&thread->answered);
    uv_mutex_destroy(&thread->mutex);
    buffer_deinit(&thread->bounds);
    buffer_deinit(&thread->found.bytes);
    memory_free(thread);
}
