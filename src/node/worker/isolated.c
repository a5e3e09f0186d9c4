/*
 * Isolated workers run the attempts of actions, so that an attempt that blocks or crashes cannot
 * harm the routes, or the runner that renews its lease. The worker with the runner is their parent.
 * The parent decides which processes exist and what they run (lua/moonclave/worker/isolated.lua),
 * and numbers them and the attempts in ascending order. The node only does what the parent asks:
 *
 *   API_SEND     passes a value on, and starts the process if its number is new. An isolated worker
 *                knows its parent as process 0
 *   API_PROBE    answers with a report {begun, blocked, running}
 *   API_KILL     kills the process. As after a crash, the parent gets a report with `ended`
 *   API_DISMISS  stops the process gracefully, without a report
 *   API_HOLD     with process 1, keeps the parent and its node from stopping; with 0, lets them
 *                stop
 *
 * An isolated worker may block for as long as its parent allows, so it is not checked for stalls.
 * It ends with its parent. It claims each attempt on the shared page before it begins it, and the
 * node recalls attempts with the same atomic variable. So a recalled attempt has had no effect.
 */
#include "node/worker/internal.h"

#include "base/msgpack/mp.h"

struct worker *isolated_find(const struct worker *parent, uint64_t number)
{
    struct worker *at = parent->pool->all;
    while (at != NULL && (at->parent != parent || at->number != number))
        at = at->next;
    return at;
}

/* A worker is blocked if it still does the same work as at the last report. A worker that has begun
 * no attempt is loading api.lua, which a new process would not do any faster. */
void isolated_report(struct worker *child, uint64_t last, const char *ended)
{
    struct link_page *page = child->page;
    const uint64_t heartbeat = page->heartbeat;
    const bool blocked = heartbeat != 0 && heartbeat == child->heartbeat && page->begun != 0;
    struct buffer report = {0};
    struct mp_map map = mp_map_begin(&report);
    child->heartbeat = heartbeat;
    mp_put_u64(&map, "begun",
               blocked || ended != NULL ? atomic_exchange(&page->begun, last) : page->begun);
    mp_put_boolean(&map, "blocked", blocked);
    if (ended != NULL) mp_put_text(&map, "ended", ended);
    mp_put_u64(&map, "running", page->running);
    worker_send(child->parent, (struct link_head){LINK_POST, 0, 0, child->number},
                buffer_slice(&report), NOTHING);
    buffer_deinit(&report);
}

void isolated_drain(struct worker *parent, uint64_t ms)
{
    struct buffer value = {0};
    tasks_cancel(parent);
    mp_write_u64(&value, ms);
    worker_send(parent, (struct link_head){.type = LINK_POST}, buffer_slice(&value), NOTHING);
    buffer_deinit(&value);
}

bool isolated_any_held(const struct workers *pool)
{
    const struct worker *at = pool->all;
    while (at != NULL && !at->has_attempts)
        at = at->next;
    return at != NULL;
}
