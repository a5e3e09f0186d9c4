/*
 * When and where api.tasks run: in one worker, while this node leads and is ready. Tasks start only
 * after the last worker that ran them has cancelled them or has died, because a term cannot fence
 * two workers of one leader.
 */
#include "worker/internal.h"

#include "base/msgpack/mp.h"
#include "host/requests/health_report.h"
#include "server/auth.h"

#define FAILURE_MS 60000 /* health mentions a failure for this long */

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
    net_request_turn(pool->net);
    return true;
}

/* The text of an error may hold anything that the task knows, and the role read sees the status and
 * the health. */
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

void workers_write_tasks(const struct workers *pool, struct buffer *out)
{
    if (pool->tasks.state.size > 0)
        mp_write_raw(out, buffer_slice(&pool->tasks.state));
    else
        mp_write_array(out, 0);
}

/* A failure is only a note, not a problem, once the task runs again. */
void tasks_add_problems(const struct workers *pool, struct health_report *report)
{
    struct mp_reader rows = mp_reader_of(buffer_slice(&pool->tasks.state));
    struct slice row, name, state, error;
    uint64_t failed_ms;
    if (!mp_read_array(&rows, &(uint32_t){0})) return;
    while (mp_skip(&rows, &row)) {
        if (!mp_get_u64(row, "failed_ms", &failed_ms) || failed_ms + FAILURE_MS < report->wall_ms ||
            !mp_get_string(row, "name", &name) || !mp_get_string(row, "state", &state) ||
            !mp_get_string(row, "error", &error))
            continue;
        health_report_add(report, "task", report->id, false,
                          !slice_equal(state, slice_text("failed")),
                          "had an error in task %.*s: %.*s", (int)name.size, name.data,
                          (int)error.size, error.data);
    }
}
