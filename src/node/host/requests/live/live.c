/*
 * Live queries (REQUEST_LIVE): a request waits until the result differs from the one that its tag
 * names. A stream is one such request after another. The node that is asked answers from its own
 * state, whatever its role. All requests for the same query and arguments share a `struct
 * live_result`, which has the newest value of the query and the set of keys that it has read. A
 * write to any of those keys makes the live result dirty, and the query runs again when its minimum
 * interval is over.
 *
 * This file observes the state, and runs the dirty results. They run in the time that is left of an
 * event loop iteration after commands and plain queries. At least one runs in each iteration, so
 * neither side can starve the other. internal.h lists the other files.
 */
#include "node/host/requests/live/internal.h"

#include "base/memory.h"
#include "node/host/sql/sql.h"

/* A live result outlives its last request by this time, because the next request usually
 * follows. */
#define UNUSED_US 1000000

static void touched(void *context, struct state_reader *reader)
{
    struct host *host = context;
    struct live_result *result = (struct live_result *)reader;
    if (machine_busy(host)) { /* This call is on the background thread. */
        result->next_touched = host->requests->live->touched;
        host->requests->live->touched = result;
        return;
    }
    if (result->select != NULL) result->select->is_touched = true;
    result->dirty = true;
    live_settle(host, result);
}

static void observe(struct host *host, const struct state_observer *observer)
{
    if (host->machine.state != NULL)
        state_observe(host->machine.state(host->machine.context), observer);
}

void live_open(struct host *host, bool is_stale)
{
    struct live *live = host->requests->live = memory_zero(1, sizeof *live);
    for (int stage = 0; stage < STAGE_COUNT; stage++)
        live->queues[stage].end = &live->queues[stage].first;
    state_readers_init(&live->readers, touched, host);
    live->invalidations = host->replica.invalidations;
    live->is_stale = is_stale;
    host->sql_changed = 0;
    observe(host, &live->readers.observer);
}

/* Dismisses all requests, and frees all live results. While the machine is busy, they are freed
 * later. */
void live_close(struct host *host)
{
    struct live *live = host->requests->live;
    if (live == NULL) return;
    live_dismiss_requests(host);
    live->closing = machine_busy(host);
    if (live->closing) return;
    for (int stage = 0; stage < STAGE_COUNT; stage++) {
        while (live->queues[stage].first != NULL)
            live_result_free(host, live->queues[stage].first);
    }
    observe(host, NULL);
    sql_report_to(host, NULL);
    watch_history_free(live->history);
    state_readers_deinit(&live->readers);
    memory_free(live);
    host->requests->live = NULL;
}

/* Handles the changes that the observer of the state does not report. May close all live
 * results. */
void live_catch_up(struct host *host)
{
    struct live *live = host->requests->live;
    if (live == NULL || (live->closing && machine_busy(host))) return;
    if (live->is_stale && live_follows_cluster(host)) live->is_stale = false;
    if (live->closing || live->invalidations != host->replica.invalidations ||
        !live_can_serve(host, live->is_stale)) {
        live_close(host);
        return;
    }
    if (machine_busy(host)) return;
    for (; live->touched != NULL; live->touched = live->touched->next_touched)
        touched(host, &live->touched->reader);
    if (live->history != NULL) live_wake_selects(host);
    host->sql_changed = 0;
    if (live->applied == host->replica.applied) return;
    live->applied = host->replica.applied;
    state_readers_advance(&live->readers);
}

static struct live_result *first_due(const struct live *live)
{
    struct live_result *first = live->queues[STAGE_DUE_FIRST].first;
    return first != NULL ? first : live->queues[STAGE_DUE].first;
}

bool live_poll(struct host *host, uint64_t until_us)
{
    live_catch_up(host);
    struct live *live = host->requests->live;
    struct live_result *result;
    if (live == NULL || machine_busy(host)) return false;

    host_now(host);
    while ((result = live->queues[STAGE_SELECTED].first) != NULL && reads_may_run(host))
        live_end_select(host, result);

    for (enum live_stage stage = STAGE_INTERVAL; stage <= STAGE_PACED; stage++) {
        while ((result = live->queues[stage].first) != NULL &&
               host->now_us >= result->interval_ends_us)
            live_settle(host, result);
    }

    while ((result = live->queues[STAGE_CLOCKED].first) != NULL &&
           host->now_us >= live_next_repeat_us(live)) {
        result->dirty = true;
        live_settle(host, result);
    }

    while ((result = live->queues[STAGE_UNUSED].first) != NULL &&
           host->now_us >= result->since_us + UNUSED_US)
        live_result_free(host, result);

    /* The time is checked after the run, so that commands and plain queries cannot starve live
     * queries. */
    while ((result = first_due(live)) != NULL && reads_may_run(host)) {
        uint64_t began_us = host_now(host);
        live_run(host, result);
        live_begin_interval(host, result, began_us);
        if (until_us > 0 && host->now_us >= until_us) break;
    }

    live_poll_watching(host);
    live_ask_for_report(host);
    if (live->urgent || (live_next_tick_us(live) != 0 && host->now_us >= live_next_tick_us(live)))
        live_request_clock_entry(host);

    bool more = first_due(live) != NULL && reads_may_run(host);
    if (live->count == 0) live_close(host);
    return more;
}

uint64_t live_wakes_us(const struct host *host)
{
    const struct live *live = host->requests->live;
    if (live == NULL || machine_busy(host)) return 0;
    if (!host->ready && !live->is_stale) return host->now_us;
    const struct live_result *unused = live->queues[STAGE_UNUSED].first;
    uint64_t at_us = unused != NULL ? unused->since_us + UNUSED_US : 0;
    at_us = sooner(at_us, live_next_repeat_us(live));
    if (live->reports.is_wanted) at_us = sooner(at_us, live->reports.next_us);
    for (enum live_stage stage = STAGE_INTERVAL; stage <= STAGE_PACED; stage++) {
        const struct live_result *next = live->queues[stage].first;
        if (next != NULL) at_us = sooner(at_us, next->interval_ends_us);
    }
    return sooner(at_us,
                  sooner(live_next_tick_us(live), live->is_stale ? 0 : live_cut_off_us(host)));
}
