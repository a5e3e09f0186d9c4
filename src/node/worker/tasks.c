/*
 * Decides when and where api.tasks run: in one worker, while this node is the leader and is ready.
 * Tasks start only after the last worker that ran them has cancelled them or has died, because a
 * term cannot fence two workers of one leader.
 */
#include "node/worker/internal.h"

#include "base/msgpack/mp.h"
#include "node/server/auth.h"

static void send_term(struct worker *worker, uint64_t term)
{
    worker->pool->tasks.term = term;
    worker_send(worker, (struct link_head){.type = LINK_LEAD, .number = term}, NOTHING, NOTHING);
}

void tasks_set_term(struct workers *pool, uint64_t term, struct worker *candidate)
{
    if (term == pool->tasks.term) return;
    if (pool->tasks.worker != NULL)
        tasks_cancel(pool->tasks.worker);
    else if (candidate != NULL)
        send_term(pool->tasks.worker = candidate, term);
}

void tasks_cancel(struct worker *worker)
{
    struct workers *pool = worker->pool;
    if (pool->tasks.worker != worker || pool->tasks.term == 0) return;
    buffer_deinit(&pool->tasks.state);
    send_term(worker, 0);
}

bool tasks_ended(const struct worker *worker)
{
    struct workers *pool = worker->pool;
    if (pool->tasks.worker != worker || pool->tasks.term != 0) return false;
    pool->tasks.worker = NULL;
    net_request_iteration(pool->net);
    return true;
}

/* The text of an error may hold anything that the task knows, so it is removed: clients with the
 * role `read` can see the status and the health report. */
static void keep_without_errors(struct buffer *out, struct slice state)
{
    struct mp_reader rows = mp_reader_of(state);
    struct slice row;
    uint32_t count;
    if (!mp_read_array(&rows, &count)) return;
    mp_write_array(out, count);
    while (mp_skip(&rows, &row))
        mp_write_masked(out, row, "error", "see the node's log");
}

bool tasks_set_state(const struct worker *worker, struct slice state)
{
    struct workers *pool = worker->pool;
    const struct mp_limits limits = {.depth = 3, .elements = 1 << 16, .bytes = 1 << 20};
    if (pool->tasks.worker != worker || mp_check(state, &limits, NULL) != ERROR_OK) return false;
    buffer_clear(&pool->tasks.state);
    if (pool->tasks.term == 0) return true;
    if (auth_required(pool->server))
        keep_without_errors(&pool->tasks.state, state);
    else
        buffer_append_slice(&pool->tasks.state, state);
    return true;
}
