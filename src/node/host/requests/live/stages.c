/*
 * Decides when a live result runs. Each live result is in the queue of its stage. After a run it
 * waits for a minimum interval, which is INTERVAL_US, or longer if live queries take much time: see
 * live_begin_interval. A query goes first, and ignores its interval, if a request still has no
 * value after half of its timeout.
 */
#include "node/host/requests/live/internal.h"

#include "base/duty_cycle.h"

#define SLOW_US       1000 /* a run that takes at least this long is slow */
#define LOCKED_US     250000
#define PACE_BURST_US 1000000

/* All live queries together are limited by LOAD_CYCLE (see live_begin_interval), and the personal
 * ones of each user by PACE_CYCLE (see take_turn). Both are in microseconds. */
static const struct duty_cycle LOAD_CYCLE = {.work = 1, .rest = 3};
static const struct duty_cycle PACE_CYCLE = {.work = 1, .rest = 50, .extra = 1, .max = INTERVAL_US};

void live_dequeue(struct live *live, struct live_result *result)
{
    *result->back = result->next;
    *(result->next != NULL ? &result->next->back : &live->queues[result->stage].end) = result->back;
}

void live_move(struct host *host, struct live_result *result, enum live_stage stage)
{
    struct live *live = host->requests->live;
    if (result->back != NULL) live_dequeue(live, result);
    struct live_result **at = stage == STAGE_SLOW_INTERVAL || stage == STAGE_PACED
                                  ? &live->queues[stage].first
                                  : live->queues[stage].end;
    while (*at != NULL && (*at)->interval_ends_us <= result->interval_ends_us)
        at = &(*at)->next;
    result->stage = stage;
    result->since_us = host->now_us;
    result->next = *at;
    result->back = at;
    *at = result;
    *(result->next != NULL ? &result->next->back : &live->queues[stage].end) = &result->next;
}

/* Spreads out the repeated runs of one user's personal live results, so that they neither fill the
 * queues nor lengthen the minimum interval for everybody. This is a token bucket: a run costs the
 * rest that PACE_CYCLE requires for its last duration. Returns the result's next stage. */
static enum live_stage take_turn(struct host *host, struct live_result *result)
{
    struct live_share *share = *live_find_share(host->requests->live, result->client);
    if (share->turn_us < host->now_us) share->turn_us = host->now_us;
    share->turn_us += duty_cycle_rest(PACE_CYCLE, result->took_us);
    if (share->turn_us <= host->now_us + PACE_BURST_US) return STAGE_DUE;
    result->interval_ends_us = share->turn_us - PACE_BURST_US;
    return STAGE_PACED;
}

bool live_awaits_tables(const struct live_result *result)
{
    return result->stage == STAGE_SELECTING || result->stage == STAGE_WATCHING;
}

void live_settle(struct host *host, struct live_result *result)
{
    if (host->now_us < result->interval_ends_us && !(result->needed && result->dirty)) return;
    result->interval_ends_us = 0;
    if (result->stage == STAGE_INTERVAL) host->requests->live->fast_us -= result->took_us;

    if (result->stage == STAGE_LONG &&
        (result->waiters.count > 0 || result == host->requests->live->running))
        return;
    if (result->stage == STAGE_SELECTED ||
        (live_awaits_tables(result) && result->waiters.count > 0))
        return;
    if (result->stage == STAGE_SELECTING) selects_cancel(host, result->select->token);

    enum live_stage stage = live_reads_clock(result) ? STAGE_CLOCKED : STAGE_IDLE;
    if (result->timed) stage = STAGE_TIMED;
    if (result->dirty)
        stage = result->needed || result->value == NULL ? STAGE_DUE_FIRST : STAGE_DUE;
    if (result->waiters.count == 0) stage = STAGE_UNUSED;
    if (stage == result->stage) return;

    if (stage == STAGE_DUE && result->stage != STAGE_PACED && result->personal &&
        result->client != 0 && !(result->client & CLIENT_TOKEN))
        stage = take_turn(host, result);
    live_move(host, result, stage);
}

/* Returns the duration of a slow run, plus the durations of the other slow runs whose intervals are
 * not over. Each of those is capped at `took_us`, so that a very slow query does not delay the
 * others. The sum is capped as if every client had used as much time as this result's client. */
static uint64_t slow_runs_us(const struct live *live, uint64_t client, uint64_t took_us)
{
    uint64_t sum_us = took_us, own_us = took_us;
    for (const struct live_result *at = live->queues[STAGE_SLOW_INTERVAL].first; at != NULL;
         at = at->next) {
        sum_us += sooner(at->took_us, took_us);
        if (at->client == client) own_us += at->took_us;
    }
    return sooner(sum_us, own_us * live->share_count);
}

void live_begin_interval(struct host *host, struct live_result *result, uint64_t began_us)
{
    struct live *live = host->requests->live;
    if (result->stage == STAGE_LONG || live_awaits_tables(result)) return;

    uint64_t took_us = host_now(host) - began_us;
    uint64_t took_us_max = host->settings.request_timeout_ms * 1000;
    result->took_us = took_us < took_us_max ? took_us : took_us_max;
    bool slow = took_us >= SLOW_US;

    if (!slow && result->is_locked_out) {
        result->interval_ends_us = host->now_us + LOCKED_US;
        result->needed = false;
        live_move(host, result, STAGE_LOCKED);
        return;
    }

    if (!slow) live->fast_us += took_us;
    uint64_t runs_us = slow ? slow_runs_us(live, result->client, result->took_us) : live->fast_us;
    uint64_t interval_us = duty_cycle_rest(LOAD_CYCLE, runs_us);
    if (result->has_run && interval_us < INTERVAL_US) interval_us = INTERVAL_US;
    result->interval_ends_us = result->immediate && !slow ? 0 : host->now_us + interval_us;

    result->has_run = true;
    result->needed = false;
    live_move(host, result, slow ? STAGE_SLOW_INTERVAL : STAGE_INTERVAL);
    live_settle(host, result);
}
