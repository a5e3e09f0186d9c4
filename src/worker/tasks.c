/*
 * When and where api.tasks run: in one worker, while this node leads and is ready. Tasks start only after the last
 * worker that ran them has cancelled them or has died, because a term cannot fence two workers of one leader.
 */
#include "worker/pool.h"

#include "base/msgpack/mp.h"
#include "host/requests/health_report.h"

#define FAILURE_MS 60000 /* health mentions a failure for this long */

void tasks_turn(struct node *node)
{
    struct tasks *tasks = &node->tasks;
    uint64_t term = !node->api_loading && host_ready(node->host) ? host_fence_term(node->host) : 0;
    if (term == tasks->term) return;
    tasks_cancel(node, tasks->worker);
    if (tasks->worker != NULL || (tasks->worker = workers_first(node)) == NULL) return;
    tasks->term = term;
    worker_lead(tasks->worker, term);
}

void tasks_cancel(struct node *node, struct worker *worker)
{
    if (node->tasks.worker != worker || node->tasks.term == 0) return;
    node->tasks.term = 0;
    buffer_deinit(&node->tasks.state);
    worker_lead(worker, 0);
}

bool tasks_ended(struct node *node, const struct worker *worker)
{
    if (node->tasks.worker != worker || node->tasks.term != 0) return false;
    node->tasks.worker = NULL;
    net_request_turn(node->net);
    return true;
}

/* The text of an error may hold anything that the task knows, and the role read sees the status and the health. */
static void keep_without_errors(struct buffer *out, struct slice state)
{
    struct mp_reader rows = mp_reader_of(state);
    struct slice row;
    uint32_t count;
    if (!mp_read_array(&rows, &count)) return;
    mp_write_array(out, count);
    while (mp_skip(&rows, &row)) mp_write_masked(out, row, "error", "see the node's log");
}

bool tasks_told(struct node *node, const struct worker *worker, struct slice state)
{
    const struct mp_limits limits = {.depth = 3, .elements = 1 << 16, .bytes = 1 << 20};
    if (node->tasks.worker != worker || mp_check(state, &limits, NULL) != ERROR_OK) return false;
    buffer_clear(&node->tasks.state);
    if (node->tasks.term == 0) return true;
    if (guard_asks(node))
        keep_without_errors(&node->tasks.state, state);
    else
        buffer_append_slice(&node->tasks.state, state);
    return true;
}

void tasks_status(const struct node *node, struct buffer *out)
{
    if (node->tasks.state.size > 0)
        mp_write_raw(out, buffer_slice(&node->tasks.state));
    else
        mp_write_array(out, 0);
}

/* Only a note once the task runs again. */
void tasks_health(const struct node *node, struct health_report *report)
{
    struct mp_reader rows = mp_reader_of(buffer_slice(&node->tasks.state));
    struct slice row, name, state, error;
    uint64_t failed_ms;
    if (!mp_read_array(&rows, &(uint32_t){0})) return;
    while (mp_skip(&rows, &row)) {
        if (!mp_get_u64(row, "failed_ms", &failed_ms) || failed_ms + FAILURE_MS < report->wall_ms ||
            !mp_get_string(row, "name", &name) || !mp_get_string(row, "state", &state) ||
            !mp_get_string(row, "error", &error))
            continue;
        health_report_add(report, "task", report->id, false, !slice_equal(state, slice_text("failed")),
                          "had an error in task %.*s: %.*s", (int)name.size, name.data, (int)error.size, error.data);
    }
}
