/*
 * The last room, where requests come in and effects go out. host.c has all calls from outside and host_turn.
 */
#ifndef MOONCLAVE_HOST_REQUESTS_REQUESTS_H
#define MOONCLAVE_HOST_REQUESTS_REQUESTS_H

#include "host/members/members.h"

/* ---- reads.c ---- */
#define SLACK_MS 10 /* by which the time in a query may be behind */
struct round;
struct reads {
    struct round *first, *last; /* in the order asked */
    uint64_t context;           /* the last one used */
    uint64_t told_ms;           /* the time in the leader's last answer to this follower */
};

void reads_ask(struct host *host);
void reads_ready(struct host *host, const struct raft_effect *effect);
void reads_failed(struct host *host, const struct raft_effect *effect);
bool reads_run(struct host *host, uint64_t until_us); /* true: more to do */
void reads_abandon(struct host *host);                /* refuses all, because this node stops */
void reads_deinit(struct host *host);

/* ---- live.c ---- */
void live_admit(struct host *host, struct waiter *waiter); /* makes a LIVE request a query with `live` set */
void live_route(struct host *host, struct waiter *waiter);
void live_join(struct host *host, struct waiter *waiter, uint64_t least_ms); /* where another query would run */
void live_leave(struct host *host, struct waiter *waiter, bool answers);     /* WATCHING, and overdue or cancelled */
void live_propose_clock_entry(struct host *host); /* on the leader, unless the replicated time is recent */
void live_close(struct host *host);
size_t live_views(const struct host *host);
/* Only while front->live is set: */
bool live_turn(struct host *host, uint64_t until_us); /* true: more to do */
uint64_t live_wakes_us(const struct host *host);

#define APPLY_BATCH_MIN 8   /* entries that take much longer to apply than an extra turn does */
#define APPLY_LONG_US   100 /* ... or the time that the last slice took, because one entry may hold many calls */

struct front {
    size_t apply_slice_us;
    bool applied_long;    /* for APPLY_LONG_US */
    bool deferred;        /* the last turn has left its entries to this one */
    uint64_t arrivals_us; /* of the first request in this turn; 0: none yet */
    uint64_t timer_us;    /* as last passed to ports.timer */
    uint64_t due_us;      /* when a timer of the app needs a turn; 0: never */
    struct blob *intake;  /* holds small bodies */
    size_t intake_used;
    struct reads reads;
    struct live *live; /* null: there are no live queries */
    bool ready_armed;
    raft_index ready_floor;
};

/* ---- effects.c ---- */
void effects_carry_out(struct host *host, const struct raft_effects *effects);

/* ---- submit.c: arrivals, routing ---- */
struct waiter *submit_admit(struct host *host, uint64_t request_id, const struct request *request,
                            const struct raft_id *from); /* `from` null: a client of this node */
void submit_disown(struct host *host);                   /* its own proposals, when a former leader cannot apply them */
void submit_route(struct host *host);
void submit_expire(struct host *host);
void submit_tell(struct host *host); /* sends the noted refusals */

/* ---- forward.c ---- */
void forward_or_park(struct host *host, struct waiter *waiter);
void forward_answered(struct host *host, const struct identity *from, uint64_t request_id, const struct reply *reply);
void forward_lost(struct host *host, const struct raft_id *id);
void forward_reconsider(struct host *host); /* sends again what a former leader has not answered */

/* ---- stop.c ---- */
void stop_turn(struct host *host);

/* ---- when this room has work in a turn ---- */

static inline bool expire_due(const struct host *host)
{
    const struct waiter *first = waiters_first_due(&host->waiters);
    return first != NULL && first->wake_us <= host->now_us;
}
static inline bool disown_due(const struct host *host)
{
    return host->role != RAFT_LEADER && host->waiters.lists[WAITER_PROPOSED].count > 0;
}
static inline bool route_due(const struct host *host)
{
    return host->route_again || host->waiters.lists[WAITER_ARRIVED].count > 0;
}
static inline bool reads_may_run(const struct host *host) /* the machine may have failed or be incomplete */
{
    return !host->dead && !restoring(host) && !midway(host);
}
static inline bool reads_due(const struct host *host)
{
    return host->front->reads.first != NULL || host->waiters.lists[WAITER_STALE].count > 0;
}

#endif
