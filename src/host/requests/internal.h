/*
 * The state of this topic, and the functions that only its own files and the top of the host call.
 */
#ifndef MOONCLAVE_HOST_REQUESTS_INTERNAL_H
#define MOONCLAVE_HOST_REQUESTS_INTERNAL_H

#include "host/requests/requests.h"

#define SLACK_MS 10 /* how far the time that a query sees may be behind */

struct reads {
    struct round *first, *last; /* read rounds, in the order asked */
    struct round *open[2];      /* by raft_read_mode: they collect queries until reads_ask */
    uint64_t context;           /* the last one used */
    uint64_t leader_time_ms;    /* the time in the leader's last answer to this follower */
};

/* The most that single requests have used recently. */
struct peaks {
    struct limit_peak request, result, memory; /* bytes */
    struct limit_peak steps, query_steps;
};

/* Queries that are too long for the foreground (long.c). */
struct long_queries {
    uint64_t running;         /* the `arrival` of the request whose call runs; 0: none */
    struct raft_payload body; /* of the plain query that runs; a reference */
    struct error refusal;     /* of the deploy that is checked in its place */
    raft_index floor;         /* the next one waits until this entry is applied */
    uint64_t yield_until_us;   /* and until this time; 0: it need not */
    bool live_next;           /* a live query goes before a plain one */
};

struct requests {
    struct peaks peaks;
    size_t apply_slice_us;
    uint64_t arrivals_us; /* when the first request of this iteration arrived; 0: none has yet */
    uint64_t timer_us;    /* as last passed to ports.timer */
    struct reads reads;
    struct long_queries long_queries;
    struct live *live; /* null: there are no live queries */
    bool ready_armed;  /* the node is ready once it has applied ready_floor */
    raft_index ready_floor;
};

/* Returns whether any query waits for its round or for the machine. */
static inline bool reads_wait(const struct host *host)
{
    return host->requests->reads.first != NULL || host->waiters.lists[WAITER_READING].count > 0;
}

/* Returns false while the machine has failed or is busy, or its state is incomplete. */
static inline bool reads_may_run(const struct host *host)
{
    return !host->dead && !host->restoring && !half_applied(host) && !machine_busy(host);
}

/* Returns whether the machine's last query has read this field of ctx. */
static inline bool machine_saw(const struct host *host, enum machine_seen field)
{
    return host->machine.saw != NULL && host->machine.saw(host->machine.context, field);
}

/* ---- limits.c ---- */
void limits_poll(struct host *host); /* Records what the calls of this iteration have used. */

/* ---- reads.c ---- */
void reads_ask(struct host *host); /* Starts the rounds that reads_add has filled. */
void reads_ready(struct host *host, const struct raft_effect *effect);
void reads_failed(struct host *host, const struct raft_effect *effect);
/* Runs a slice of queries. Returns true if more can run. */
bool reads_run(struct host *host, uint64_t until_us);
void reads_abandon(struct host *host); /* Rejects all queries in rounds, because this node stops. */
void reads_deinit(struct host *host);
/* Returns true if the query may run now. Otherwise it has been answered, or waits elsewhere. */
bool reads_admit(struct host *host, struct waiter *waiter, uint64_t min_ms);
/* Ends a query that the machine has run. Its result is in host->reply. */
void reads_answer(struct host *host, struct waiter *waiter, enum error_code code, uint64_t min_ms);

/* ---- long.c ---- */
/* Queues a query for the background, because it has returned TIMEOUT in the foreground. */
void long_queue(struct host *host, struct waiter *waiter, uint64_t min_ms);
struct waiter *long_running(const struct host *host); /* Returns the request that runs, or null. */
void long_query_ended(struct host *host);             /* Lets other work go first. */
/* Returns this query of another node if it is queued or running here, or null. That node repeats it
 * while it waits. */
struct waiter *long_find_forwarded(const struct host *host, const struct raft_id *from,
                                   uint64_t request_id);
/* Starts or interrupts a call in the background. `more`: short queries or a snapshot have work
 * left. */
bool long_poll(struct host *host, bool more);
uint64_t long_wakes_us(const struct host *host);

/* ---- live.c ---- */
/* Turns a LIVE request into a query with `live` set. */
void live_admit(struct host *host, struct waiter *waiter);
void live_route(struct host *host, struct waiter *waiter);
/* Called where a plain query would run. */
void live_join(struct host *host, struct waiter *waiter, uint64_t min_ms);
/* The request wakes, or is cancelled. */
void live_leave(struct host *host, struct waiter *waiter, bool answers);
/* On a leader, proposes a clock entry unless the replicated time is recent. */
void live_propose_clock_entry(struct host *host);
/* Lets the live results know what a call in the background has changed. */
void live_catch_up(struct host *host);
void live_close(struct host *host);
size_t live_result_count(const struct host *host);
size_t live_bytes(const struct host *host);     /* Returns the memory of all live results. */
size_t live_bytes_max(const struct host *host); /* Returns their share of client_memory_max. */
/* Returns false if no live result waits for the background. */
bool live_start_long(struct host *host);
bool live_long_waits(const struct host *host);
/* Returns true if a live result runs there, and requests wait for it. */
bool live_long_wanted(const struct host *host);
bool live_poll(struct host *host, uint64_t until_us);
uint64_t live_wakes_us(const struct host *host);

/* ---- submit.c ---- */
/* Makes a waiter with a copy of the request. `from` is the node that forwarded it, or null for a
 * local client. */
void submit_admit(struct host *host, uint64_t request_id, const struct request *request,
                  const struct raft_id *from);
/* Ends the requests whose deadline has passed, and routes the new ones. Then proposes all commands
 * in one batch, and starts one read round for all queries. */
void submit_route(struct host *host);
void submit_send_refusals(struct host *host); /* Sends what answer_later has noted. */

/* ---- forward.c ---- */
void forward_answered(struct host *host, const struct identity *from, uint64_t request_id,
                      const struct reply *reply);
/* Called when the connection to that node breaks. */
void forward_lost(struct host *host, const struct raft_id *id);
/* Called when that node's process has ended. */
void forward_gone(struct host *host, const struct raft_id *id);
/* Notes that the answers of that node may never come. It only sets times, and so may be used within
 * effects. */
void forward_doubt(struct host *host, const struct raft_id *id);
/* Notes that a link to or from that node is slow. */
void forward_slow(struct host *host, const char *id);
/* Handles a request that wakes without an answer. */
void forward_overdue(struct host *host, struct waiter *waiter);
/* Sends again what a previous leader has not answered. */
void forward_reconsider(struct host *host);

#endif
