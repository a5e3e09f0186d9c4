/*
 * Queries with large results, while there is no memory to send them.
 *
 * The size of a result is known only when the query has run. A query has no effect, so its result
 * is then dropped, and the query runs again when ports.result_space reports free memory. Small
 * results never wait.
 *
 * The newest query goes first, so that a client does not have to wait for a whole flood that came
 * before it.
 */
#include "host/requests/requests.h"

static size_t space_for(const struct host *host, const struct waiter *waiter)
{
    return host->ports.result_space(host->ports.context, waiter->remote ? &waiter->peer : NULL);
}

bool large_postpone(struct host *host, struct waiter *waiter, size_t bytes)
{
    if (bytes < HOST_LARGE_RESULT_BYTES || waiter->kind != REQUEST_QUERY ||
        host->ports.result_space == NULL || waiter->prompt || space_for(host, waiter) > 0)
        return false;
    waiter_expect(&host->waiters, waiter, 0);
    waiter->result_bytes = bytes;
    waiter_move(&host->waiters, waiter, WAITER_POSTPONED);
    waiter_wake_at(&host->waiters, waiter, waiter->deadline_us);
    return true;
}

void large_resume(struct host *host)
{
    struct waiters *waiters = &host->waiters;
    if (waiters->lists[WAITER_POSTPONED].count == 0) return;
    size_t own_space = host->ports.result_space(host->ports.context, NULL);
    for (struct waiter *waiter = waiters->lists[WAITER_POSTPONED].last, *older; waiter != NULL;
         waiter = older) {
        older = waiter->previous;
        size_t space = waiter->remote ? space_for(host, waiter) : own_space;
        if (space <= waiters->expected_bytes && host->stop.stage == STOP_NONE) continue;
        waiter_expect(waiters, waiter, waiter->result_bytes);
        arrive_again(host, waiter);
    }
}

struct host_memory host_memory(const struct host *host)
{
    return (struct host_memory){host->waiters.bytes,
                                host->waiters.count * sizeof(struct waiter) + live_bytes(host)};
}
