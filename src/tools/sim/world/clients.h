/* The clients, and what is known of each of their requests. */
#ifndef MOONCLAVE_TOOLS_SIM_WORLD_CLIENTS_H
#define MOONCLAVE_TOOLS_SIM_WORLD_CLIENTS_H

#include "tools/sim/world/node.h"

/* A submitted body begins with an envelope, which checks/machine.c removes: the operation's number
 * (u32), and a salt (u32) that may differ between attempts, like arguments that a handler makes
 * up. */
#define SIM_ENVELOPE 8

/* One execution of a query, on any node. Its result is one of the replies that the client may
 * get. */
struct sim_query_run {
    raft_index version;  /* the index of the last command in the state that it saw */
    uint64_t reply_hash; /* 0: none */
    uint64_t time_ms;    /* the time of that state */
    uint64_t stamp_ms;   /* the same time as a time stamp of the log, which never goes back */
    bool behind;         /* the state was too old for this query */
};
/* A query runs again when its leader is lost or silent. So many of its newest runs are kept. */
#define SIM_QUERY_RUNS 16

/* One attempt of an operation. Its number, which is also its request id, is its position in the
 * array + 1. */
struct sim_op {
    /* the number of the first attempt, which keeps what is known of the whole operation */
    uint32_t first;
    uint32_t live_attempts; /* in the first attempt: how many attempts have not definitely failed */
    enum request_kind kind;
    enum consistency consistency;
    enum sim_outcome outcome;
    unsigned node, client;
    uint32_t boot_id;
    uint32_t timeout_ms;
    uint64_t session, sequence; /* as in struct request */
    struct provenance provenance;
    uint64_t invoked_us;
    uint64_t due_us; /* the deadline, on the node's own clock */
    uint8_t *body;   /* what is submitted, with the envelope; null once the outcome is known */
    size_t body_size;
    uint64_t body_hash; /* without the envelope */
    raft_index floor;   /* the newest index that any client had been shown before this request */
    uint64_t floor_ms;  /* the newest stamp_ms that any client was shown before this request */
    uint64_t min_ms;    /* the leader of min_term had reached this time before this request */
    raft_term min_term;
    raft_index applied; /* the index where a command took effect; 0: it has not */
    struct sim_query_run runs[SIM_QUERY_RUNS]; /* a ring */
    unsigned run_count;
    /* Called once the outcome is known, with the reply or null. Only for attempts of a client that
     * retries; otherwise null. */
    void (*settled)(struct sim *sim, uint64_t number, enum sim_outcome outcome,
                    const struct reply *reply);
    bool submitted; /* it has reached its node; in the first attempt: any attempt has */
};

/* The test kit's live request. There is one at a time; their request ids count up from SIM_LIVE. */
#define SIM_LIVE ((uint64_t)1 << 61)
struct sim_live {
    uint64_t count;
    enum error_code code;
    struct buffer reply; /* empty: none yet */
};

struct sim_clients {
    struct sim_live live;
    struct sim_op *ops;
    size_t count, capacity;
    unsigned target[SIM_CLIENTS_MAX];    /* each client's node */
    bool scheduled[SIM_CLIENTS_MAX];     /* a CLIENT event is pending */
    bool retrying[SIM_CLIENTS_MAX];      /* the extension drives this client */
    uint64_t waits_for[SIM_CLIENTS_MAX]; /* each client's pending request; 0: none */
    bool quiet;                          /* clients send no new requests */
    uint64_t phase_us;                   /* when the phase began */
    uint64_t ok_since_phase;             /* commands invoked and acknowledged since then */
    uint64_t pending;                    /* requests without an outcome */
    uint64_t submitting; /* the request id being submitted: no reply may come during that call */
    uint64_t applied;    /* commands that took effect */
    /* the newest index that any client has been shown, and that of the reply being checked */
    raft_index floor, shown_at;
    /* the newest time that any client has been shown, and that of the reply being checked */
    uint64_t floor_ms, shown_ms;
    struct buffer state; /* scratch space for clients_check_state */
};

void clients_begin(struct sim *sim);
void clients_prefer(struct sim *sim, unsigned node); /* half of the clients ask this node next */
void clients_end(struct sim *sim);                   /* pending requests end as unknown */
void clients_deinit(struct sim *sim);
struct sim_op *clients_find(struct sim *sim, uint64_t number); /* null: none */
/* Schedules a client's next request after `pause_us`. With 0 the pause is drawn, and nothing
 * happens if a request is scheduled already. */
void clients_schedule(struct sim *sim, unsigned client, uint64_t pause_us);

/* Makes a request and returns its number. `first` is the number of the attempt that it repeats, or
 * 0. */
uint64_t clients_send(struct sim *sim, const struct sim_ask *ask, unsigned client, unsigned node,
                      uint64_t first);
/* Sends the request to its node, unless it is left out of the run. */
void clients_dispatch(struct sim *sim, uint64_t number);
/* Makes and dispatches the request that the client waits for. */
void clients_ask(struct sim *sim, const struct sim_ask *ask, unsigned client, unsigned node);
/* Sends the workload's next request, or tries again later if the node is down. */
void clients_act(struct sim *sim, unsigned client, unsigned node);
/* Returns whether clients choose this node. While a healed majority must make progress, they choose
 * only its nodes, because the others may be unable to answer. */
bool clients_may_ask(const struct sim_node *node);
/* Submits a request to the host, and sets *due_us to its deadline on the node's clock. The caller
 * calls node_leave. */
void clients_submit(struct sim_node *node, uint64_t request_id, const struct request *request,
                    uint64_t *due_us);
/* Handles the OVERDUE event of a request without a reply: checks again later, or reports a
 * violation. */
void clients_check_overdue(struct sim *sim, const struct sim_event *event, uint64_t due_us,
                           const char *what);
void clients_reply(struct sim_node *node, uint64_t request_id, const struct reply *reply);
/* Ends the request with an unknown outcome, if it waits for this node. */
void clients_lose(struct sim_node *node, uint64_t number);
void clients_node_died(struct sim_node *node);

/* Called when the first node applies a command. */
void clients_applied(struct sim_node *node, raft_index index, uint64_t number, struct slice body);

/* Called when a machine has run a query, and when the SELECT of a query has its result. */
void clients_queried(struct sim_node *node, uint64_t number, uint64_t reply_hash, bool saw_time);
void clients_selected(struct sim_node *node, uint64_t tag, uint64_t reply_hash);
/* Checks the invariants of the app's workload on the node's state. */
void clients_check_state(struct sim_node *node, raft_index index);
void clients_check_end(struct sim *sim);

#endif
