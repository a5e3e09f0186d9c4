/*
 * Live results that depend on the time. The replicated time moves only with entries. While a live
 * result depends on it, this node asks the leader for clock entries. A SELECT reads the node's own
 * clock instead, so it needs no entries, and runs again after REPEAT_US.
 */
#include "node/host/requests/live/internal.h"

#include "node/host/core/peers.h"
#include "node/host/entries/entries.h"

#define TICK_US   80000 /* how long the replicated time may stand still after an interval */
#define REPEAT_US 2000000

void live_propose_clock_entry(struct host *host)
{
    uint64_t now_ms = clock_sure_ms(host);
    if (live_follows_cluster(host) && now_ms > host->replica.system.clock_ms + SLACK_MS)
        propose_time(host, now_ms - SLACK_MS);
}

void live_request_clock_entry(struct host *host)
{
    host->requests->live->ticked_us = host->now_us;
    host->requests->live->urgent = false;
    if (host->role == RAFT_LEADER)
        live_propose_clock_entry(host);
    else if (member_find(host, host->leader.text) != NULL && !is_self(host, host->leader.text))
        host->ports.send_clock_request(host->ports.context, &host->leader);
}

uint64_t live_next_tick_us(const struct live *live)
{
    const struct live_result *result = live->queues[STAGE_TIMED].first;
    return result == NULL ? 0
                          : TICK_US + (result->since_us > live->ticked_us ? result->since_us
                                                                          : live->ticked_us);
}

bool live_awaits_time(struct host *host, struct live_result *result, uint64_t min_ms)
{
    if ((host->replica.system.clock_ms >= min_ms || !result->timed) &&
        host->replica.timers_due_ms > min_ms)
        return false;
    state_reading = &result->reader;
    if (!result->timed) state_read_anything();
    state_reading = NULL;
    result->timed = host->requests->live->urgent = true;
    return true;
}

bool live_reads_clock(const struct live_result *result)
{
    return result->select != NULL && result->select->outcome.reads_clock;
}

/* Clients with short polls never let the result wait for REPEAT_US. */
bool live_is_outdated(const struct host *host, const struct live_result *result,
                      const struct waiter *waiter)
{
    return live_reads_clock(result) &&
           (waiter->live_hash == 0 || host->now_us >= result->select->ended_us + REPEAT_US);
}

uint64_t live_next_repeat_us(const struct live *live)
{
    const struct live_result *result = live->queues[STAGE_CLOCKED].first;
    return result == NULL ? 0 : result->since_us + REPEAT_US;
}
