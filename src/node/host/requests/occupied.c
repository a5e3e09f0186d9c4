/*
 * A follower that a long query occupies. It is occupied from OCCUPIED_US after the query has begun,
 * until it has applied the entries that have waited for the query.
 *
 * Meanwhile it forwards its clients' queries to the leader. Stale queries and ad hoc SELECTs
 * normally stay on the node that a client has chosen for them. They are forwarded only if the
 * leader has handed the long query over (handoff.c), because the client cannot foresee that.
 *
 * A helper drops the leader's query when that leader is gone, so that it is free to lead. It also
 * drops a query that the leader no longer repeats, because the note that withdraws it may be lost.
 */
#include "node/host/requests/internal.h"

#include "node/host/core/peers.h"

/* ---- queries that the leader has handed over ---- */

bool occupied_keeps(const struct host *host, const struct waiter *waiter)
{
    return waiter->fence == host->term && raft_id_equal(&waiter->peer, &host->leader) &&
           host->now_us < waiter->handed_until_us && host->stop.stage == STOP_NONE;
}

struct waiter *occupied_find_handed(const struct host *host, const struct raft_id *from,
                                    uint64_t request_id)
{
    struct waiter *waiter =
        waiter_index_find(&host->waiters, WAITERS_BY_REQUEST_ID, request_id, WAITER_STATES);
    return waiter != NULL && waiter->handed && raft_id_equal(&waiter->peer, from) ? waiter : NULL;
}

/* ---- stale queries ---- */

static uint64_t two_heartbeats_us(const struct host *host)
{
    return 2 * host->settings.heartbeat_ms * 1000;
}

bool occupied_hears_leader(const struct host *host)
{
    const struct member *leader = member_find(host, host->leader.text);
    return host->role != RAFT_LEADER && leader != NULL && leader->lost_until_us == 0 &&
           host->now_us < host->heard_us + two_heartbeats_us(host);
}

/* A stale query must not depend on a leader that may be gone. */
bool occupied_upgrades_stale(const struct host *host)
{
    return (host->occupancy == OCCUPIED_FOR_LEADER ||
            host->now_us < host->requests->long_queries.upgrades_until_us) &&
           occupied_hears_leader(host);
}

void occupied_keep_stale(struct host *host, struct waiter *waiter)
{
    waiter->accepts_stale = false;
    waiter->consistency = CONSISTENCY_STALE;
    arrive_again(host, waiter);
}

/* The leader's result may be newer than this node's state, until the next commit index arrives. The
 * client's next stale query should not go back in time. */
void occupied_note_upgraded_reply(struct host *host)
{
    host->requests->long_queries.upgrades_until_us = host->now_us + two_heartbeats_us(host);
}

/* ---- the occupancy ---- */

/* The leader knows about its own queries, so only the others are reported. */
static void report(struct host *host, enum occupancy before)
{
    struct long_queries *queries = &host->requests->long_queries;
    const bool is_own = host->occupancy == OCCUPIED_FOR_CLIENT;
    const bool is_due = is_own ? before != OCCUPIED_FOR_CLIENT || host->now_us >= queries->note_us
                               : before == OCCUPIED_FOR_CLIENT;
    if (!is_due || host->role == RAFT_LEADER || raft_id_none(&host->leader)) return;
    queries->note_us = retry_at(host);
    struct mp_map note = scratch_map(host);
    mp_put_boolean(&note, "occupied", is_own);
    if (queries->yield_until_us > host->now_us)
        mp_put_u64(&note, "rest_us", queries->yield_until_us - host->now_us);
    note_send(host, &host->leader);
}

uint64_t occupied_poll(struct host *host, struct waiter *running)
{
    const struct long_queries *queries = &host->requests->long_queries;
    const enum occupancy before = host->occupancy;
    const bool runs_query = machine_busy(host) && !applying_long(host) && host->role != RAFT_LEADER;
    const uint64_t from_us = runs_query ? host->background.began_us + OCCUPIED_US : 0;

    if (runs_query && host->now_us >= from_us)
        host->occupancy = queries->is_handed ? OCCUPIED_FOR_LEADER : OCCUPIED_FOR_CLIENT;
    else if (!long_awaits_entries(host) || host->role == RAFT_LEADER)
        host->occupancy = OCCUPIED_NOT;
    report(host, before);

    const uint64_t wake_us = host->now_us < from_us ? from_us : 0;
    if (running == NULL || !running->handed) return wake_us;
    if (occupied_keeps(host, running)) return sooner(wake_us, running->handed_until_us);
    arrive_again(host, running);
    return wake_us;
}
