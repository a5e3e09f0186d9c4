/*
 * The state of live queries, and the functions that only the files of this folder call.
 *
 *   live.c      the overview; observes the state, and polls the live results
 *   requests.c  admits and routes a request, and handles its deadline
 *   replies.c   answers a request, or lets it wait for a change
 *   results.c   the table of live results, and their memory
 *   stages.c    the queues and intervals that decide when a live result runs
 *   runs.c      runs a query, and separates the results of different users
 *   selects.c   runs a SELECT
 *   watch.c     decides which writes concern a SELECT
 *   clock.c     keeps the replicated time moving, and decides when a SELECT is outdated
 *   serving.c   decides whether this node may serve live queries
 */
#ifndef MOONCLAVE_NODE_HOST_REQUESTS_LIVE_INTERNAL_H
#define MOONCLAVE_NODE_HOST_REQUESTS_LIVE_INTERNAL_H

#include "node/host/requests/internal.h"
#include "node/tables/control/watch.h"
#include "replicated/state/readers.h"

#define INTERVAL_US 20000 /* the minimum interval between two runs of a live result */
#define SLOTS       16384

enum live_stage {
    STAGE_DUE_FIRST,     /* dirty, and runs next, because a request waits for its first result */
    STAGE_DUE,           /* dirty, and runs as soon as possible */
    STAGE_INTERVAL,      /* waits for the end of its minimum interval */
    STAGE_LOCKED,        /* the same for LOCKED_US, after a run that has met an import's lock */
    STAGE_SLOW_INTERVAL, /* the same after a slow run; this queue is sorted by interval_ends_us */
    STAGE_PACED,         /* dirty, and waits for its user's next turn; sorted in the same way */
    STAGE_IDLE,          /* not dirty, and has waiting requests */
    STAGE_TIMED,         /* like STAGE_IDLE, but the result depends on the time */
    STAGE_CLOCKED,       /* like STAGE_IDLE, but its SELECT has read the node's clock */
    STAGE_UNUSED,        /* has no waiting requests */
    STAGE_LONG,          /* dirty, and running in the background or queued for it (../long.c) */
    STAGE_SELECTING,     /* dirty, and waits for its SELECT */
    /* dirty, and takes the outcome of its SELECT as soon as the machine is not busy */
    STAGE_SELECTED,
    STAGE_WATCHING, /* dirty, and waits to learn whether the writes concern its SELECT */
    STAGE_COUNT
};

/* The state of a live result's SELECT. */
struct live_select {
    uint64_t token;                /* of its last run */
    uint64_t index;                /* the shown_index at which that run began */
    raft_index applied;            /* the applied index at that time */
    uint64_t ended_us;             /* when that run gave its value */
    struct watch tables;           /* the tables that it has read */
    bool is_touched;               /* something that its check has read has changed since then */
    bool reads_user, timed;        /* as in live_result, for the value that this run will give */
    struct select_outcome outcome; /* its body is kept only in STAGE_SELECTED */
    struct live_watch {
        struct watch rows;   /* empty: the SELECT runs after every write to its tables */
        bool has_value;      /* the live result's value depends only on these rows */
        bool sleeps;         /* it waits for a change of `rows`, rather than of `tables` */
        uint64_t generation; /* of the file when that run began */
        raft_index valid;    /* the value includes the entries up to this index */
        raft_index needed;   /* STAGE_WATCHING: the index that the file must reach */
    } watch;
};

/* The memory and time that are charged to one client. */
struct live_share {
    struct live_share *beside; /* the next in its hash slot */
    uint64_t client;
    size_t bytes;
    uint64_t turn_us; /* see take_turn in stages.c */
};

struct live_result {
    struct state_reader reader; /* first, so that `touched` finds the live result */
    struct waiter_list waiters;
    struct live_result *next, **back; /* in the queue of its stage */
    struct live_result *beside;       /* the next live result in its hash slot */
    struct live_result *next_touched; /* in live->touched */
    enum live_stage stage;
    uint64_t since_us;          /* when it entered that stage */
    uint64_t interval_ends_us;  /* the earliest time of its next run; 0: its interval is over */
    uint64_t took_us;           /* the duration of its last run */
    struct live_select *select; /* null: the query is not a SELECT */
    uint8_t restarts;           /* of its SELECT, since its last value */
    bool dirty, timed, has_run;
    bool is_locked_out; /* its last run has met an import's lock */
    /* a request has set `immediate`, so the minimum interval applies only after a slow run */
    bool immediate;
    bool personal;   /* its user is part of its key */
    bool reads_user; /* its last run has read ctx.user */
    bool needed; /* a request has waited long for its first result, so the interval is ignored */
    enum error_code code;
    struct blob *value; /* null: it has not run yet */
    uint64_t hash;      /* of code and value; 0: none */
    uint64_t index;     /* the shown_index at which it ran */
    size_t bytes;       /* its part of live->bytes */
    uint64_t client;    /* to whom `bytes` are charged */
    struct slice query; /* the body of its first request, stored after this struct */
    struct slice key;   /* the part of `query` that its requests have in common */
};

/* The state of all live queries. It exists only while there are live results. */
struct live {
    struct state_readers readers;
    struct {
        struct live_result *first, **end;
    } queues[STAGE_COUNT];
    struct live_result *running; /* the live result that is running in the background; null: none */
    struct slow_live_query {     /* the last one that has taken slow_call_ms, for the status */
        char name[64];
        uint64_t took_us, ended_us;
    } slow;
    /* the live results that a command in the background has touched; that thread owns this list and
     * `readers` until the command has ended */
    struct live_result *touched;
    size_t count, bytes, share_count;
    uint64_t fast_us;   /* the sum of took_us in STAGE_INTERVAL */
    raft_index applied; /* the applied index and invalidations as of the last live_catch_up */
    uint64_t invalidations;
    uint64_t ticked_us; /* when this node last asked for a clock entry */
    bool urgent;        /* a first result waits for a clock entry */
    bool is_stale;      /* this node does not follow the cluster, and all requests accept that */
    /* the live results have no requests, and are freed when the machine is no longer busy */
    bool closing;
    struct watch_history *history; /* null: no SELECT has run */
    /* what the sleeping results need from the file's writer */
    struct live_reports {
        uint64_t tables;     /* a set that includes all their tables */
        uint64_t generation; /* of the file that they have read */
        raft_index reached;  /* their values are right up to this index */
        bool is_wanted;      /* one of those tables has changed since the writer was last asked */
        uint64_t next_us;    /* when the writer may be asked again */
    } reports;
    struct live_result *slots[SLOTS];
    struct live_share *shares[SLOTS];
};

/* ---- results.c ---- */
/* Returns the link to a client's share. It points to null if the client has none. */
struct live_share **live_find_share(struct live *live, uint64_t client);
/* Charges a live result of this size to the client of a request. If it does not fit, rejects the
 * request instead and returns false. */
bool live_charge_request(struct host *host, struct live_result *result, struct waiter *waiter,
                         size_t bytes);
/* Returns the size of a live result without a value. */
size_t live_empty_bytes(const struct live_result *result);
/* Returns the live result that serves a request. */
struct live_result *live_choose_result(struct host *host, struct slice query);
/* Frees a live result that has no requests. */
void live_result_free(struct host *host, struct live_result *result);
/* Stores the reply as the new value. Requests are rejected until one is found whose client
 * can pay for it. Returns false if there is none. */
bool live_keep_value(struct host *host, struct live_result *result, enum error_code code,
                     const struct buffer *reply, bool reads_user);

/* ---- stages.c ---- */
/* Removes the live result from the queue of its stage. */
void live_dequeue(struct live *live, struct live_result *result);
/* Moves the live result to the end of another queue, or to its place in a queue that is
 * sorted. */
void live_move(struct host *host, struct live_result *result, enum live_stage stage);
/* Returns true if the live result waits for its SELECT or for the writer's report. */
bool live_awaits_tables(const struct live_result *result);
/* Moves the live result to the stage that matches its state. */
void live_settle(struct host *host, struct live_result *result);
/* Begins the minimum interval after a run, unless the run continues in the background or as a
 * SELECT. The interval is at least the rest that LOAD_CYCLE requires for all recent runs of the
 * same kind, fast or slow. So live queries leave most of the node's time to commands, however many
 * there are. A duration is capped, because the process may have been suspended meanwhile.
 *
 * After a first run, the interval may be shorter than INTERVAL_US, because a client often follows a
 * query to await the effect of its last command. */
void live_begin_interval(struct host *host, struct live_result *result, uint64_t began_us);

/* ---- clock.c ---- */
/* Asks the leader, which may be this node, for a clock entry. */
void live_request_clock_entry(struct host *host);
/* Returns when to ask for the next clock entry, or 0. */
uint64_t live_next_tick_us(const struct live *live);
/* As in ../reads.c, a first result must not be computed at an outdated replicated time. Returns
 * true if the live result must run again after the next entry. */
bool live_awaits_time(struct host *host, struct live_result *result, uint64_t min_ms);
/* Returns true if the value comes from a SELECT that has read the node's clock. */
bool live_reads_clock(const struct live_result *result);
/* Returns true if such a value is too old for a request that has just joined. */
bool live_is_outdated(const struct host *host, const struct live_result *result,
                      const struct waiter *waiter);
/* Returns when the next such SELECT must run again, or 0. */
uint64_t live_next_repeat_us(const struct live *live);

/* ---- replies.c ---- */
/* Returns the number by which this process recognizes the tags that it has issued. */
uint32_t live_origin_of(const struct host *host);
/* Returns the applied index as the app sees it in ctx.index, so that clients can compare it with
 * the app's revisions. */
uint64_t live_shown_index(const struct host *host);
/* Sets the request's deadline, and wakes the request at that time. */
void live_set_deadline(struct host *host, struct waiter *waiter, uint64_t deadline_us);
/* Answers with this tag, and with the live result's value unless the request has the same hash. */
void live_send_tagged(struct host *host, const struct live_result *result, struct waiter *waiter,
                      struct live_tag tag);
/* Answers the request with the live result's value or error. */
void live_send_result(struct host *host, struct live_result *result, struct waiter *waiter);
/* Answers the request from a result that is recent enough for it, or lets it wait for a change. */
void live_deliver(struct host *host, struct live_result *result, struct waiter *waiter);
/* Calls live_deliver for a live result that is not dirty, unless the replicated time is behind. */
void live_offer(struct host *host, struct live_result *result, struct waiter *waiter);
/* Handles a request that has just joined the live result. */
void live_serve(struct host *host, struct live_result *result, struct waiter *waiter);

/* ---- requests.c ---- */
/* Routes all requests again. They are rejected if this node cannot serve them in time. */
void live_dismiss_requests(struct host *host);

/* ---- watch.c ---- */
/* Returns true for a sleeping SELECT whose value is right as far as the file is written. */
bool live_is_unconcerned(const struct host *host, const struct live_result *result);
/* Returns true if an entry has changed a table of the SELECT since the SELECT began. */
bool live_tables_have_changed(const struct live_select *select);
/* Returns true if the value may lack applied entries although the live result is not dirty. */
bool live_lags(const struct live_result *result);
/* Returns true if the request has the value, and needs nothing until that changes. */
bool live_awaits_change(const struct live_result *result, const struct waiter *waiter);
/* Undoes live_await_write. */
void live_stop_waiting(struct live_select *select);
/* Lets a SELECT wait for a write that concerns it. It is dirty if there may have been one. */
void live_await_write(struct host *host, struct live_result *result);
/* Visits the SELECTs that applied entries or the writer's reports have woken. */
void live_wake_selects(struct host *host);
/* Asks the writer to write the changed rows now, because the sleeping results need its report. It
 * asks at most once in INTERVAL_US. */
void live_ask_for_report(struct host *host);

/* ---- selects.c ---- */
/* Starts the SELECT of a live result, after its check has passed. */
void live_begin_select(struct host *host, struct live_result *result,
                       const struct select_query *select, bool reads_user);
/* Takes the outcome of a SELECT. If it could not run to completion, the live result stays dirty. */
void live_end_select(struct host *host, struct live_result *result);
/* Lets a dirty SELECT wait for the writer's report, instead of running it. */
void live_begin_watching(struct host *host, struct live_result *result, struct slice sql);
/* Ends STAGE_WATCHING for the live results whose writes the file has, or cannot get. */
void live_poll_watching(struct host *host);

/* ---- runs.c ---- */
/* Runs a dirty live result. The run may continue in the background or as a SELECT. */
void live_run(struct host *host, struct live_result *result);

/* ---- serving.c ---- */
/* Returns the time at which this node counts as cut off from the leader. */
uint64_t live_cut_off_us(const struct host *host);
/* Returns true if this node's state keeps up with the cluster's. */
bool live_follows_cluster(const struct host *host);
/* Returns true if this node can give results to a request now. */
bool live_can_serve(const struct host *host, bool accepts_stale);

/* ---- live.c ---- */
/* Creates host->requests->live, and begins to observe the state. */
void live_open(struct host *host, bool is_stale);

#endif
