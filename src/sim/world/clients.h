/*
 * The clients: what is known of each request, and which answers are allowed.
 */
#ifndef MOONCLAVE_SIM_WORLD_CLIENTS_H
#define MOONCLAVE_SIM_WORLD_CLIENTS_H

#include "sim/sim.h"

/* ---- sessions and keys: what may become of a command in one (the cells of coverage.c) ---- */

#define ONCE_TABLE(X) \
    X(run, "is run") \
    X(again, "is answered again") \
    X(expired, "finds its session gone") \
    X(forgotten, "is too old") \
    X(reused, "is another under the same number") \
    X(overloaded, "finds no room")

enum once_verdict {
#define X(name, text) ONCE_##name,
    ONCE_TABLE(X)
#undef X
        ONCE_VERDICTS
};

#define SIM_CALLS   8 /* of a client, under way at once */
#define SIM_TICKETS (SIM_CALLS + 1)

struct sim_regular_op { /* of a regular's attempt, beside struct sim_op */
    uint64_t session, sequence;
    struct provenance provenance;
    unsigned place;             /* of its key */
    enum session_action action; /* of a session's request */
    uint32_t verdicts;          /* of an operation: the verdicts on its entries, as bits */
};

/* ---- clients.c ---- */

struct sim_attempt {            /* of a client that retries */
    uint64_t first;             /* the number of its operation; 0: this is the first attempt */
    uint64_t session, sequence; /* or the hash of its key */
    unsigned place;             /* of its key */
    struct provenance provenance;
    uint32_t salt;
};

/* A run of a query, on any node: one of the allowed answers. */
struct sim_showing {
    raft_index version;  /* index of the last command in the state that it saw */
    uint64_t reply_hash; /* 0: none */
    uint64_t time_ms;    /* of that state */
    bool behind;         /* the state was too old for this query */
};
#define SIM_SHOWINGS 16 /* the newest ones: a query is retried when its leader is lost or silent */

struct sim_op {       /* an attempt: request id and number are its place in the array + 1 */
    uint32_t first;   /* the number of the operation, which is that of its first attempt */
    uint32_t hopeful; /* of an operation: attempts that have not definitely failed */
    enum request_kind kind;
    enum consistency consistency;
    enum sim_outcome outcome;
    unsigned node, client;
    uint32_t lifetime;
    uint64_t key; /* of the own workload */
    uint32_t timeout_ms;
    uint64_t invoked_us;
    uint64_t due_us; /* the deadline, by the node's own clock */
    uint8_t *body;   /* what is submitted, with the envelope; null once the outcome is known */
    size_t body_size;
    uint64_t body_hash; /* without the envelope */
    raft_index floor;   /* newest index that had been shown to a client before */
    uint64_t floor_ms;  /* the same for the time */
    uint64_t least_ms;  /* the leader of least_term had reached this time before */
    raft_term least_term;
    raft_index applied; /* a command: the index where it took effect; 0: not applied */
    union {
        struct sim_showing showings[SIM_SHOWINGS]; /* a query: a ring */
        struct sim_regular_op once;                /* of a regular, which sends no queries here */
    };
    unsigned showing;
    bool submitted; /* has reached its node; of an operation: any attempt has */
    bool regular;   /* of a client that retries */
};

/* The test kit's live request: one at a time. Its request ids count up from SIM_LIVE. */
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
    raft_index floor;                 /* newest index shown by any finished request */
    unsigned target[SIM_CLIENTS_MAX]; /* each client's node */
    bool scheduled[SIM_CLIENTS_MAX];  /* a CLIENT event is pending */
    bool regular[SIM_CLIENTS_MAX];    /* the client retries until it gets an answer */
    bool quiet;                       /* no new requests */
    uint64_t ok_since_phase;          /* commands invoked and acknowledged in this phase */
    uint64_t phase_us;
    uint64_t waits_for[SIM_CLIENTS_MAX]; /* each client's request id; 0: none */
    uint64_t pending;                    /* operations with an unknown outcome */
    uint64_t submitting; /* the request id being submitted, also of an order: no answer may come during that call */
    uint64_t applied;    /* commands that took effect */
    uint64_t drawn_key;  /* the own workload's: of the operation being made */
    raft_index shown_at; /* the applied index at the node whose query is being judged */
    uint64_t shown_ms, floor_ms; /* the time there; the latest time that was shown to a client */
    struct buffer body, state;
};

void clients_begin(struct sim *sim);
void clients_resume(struct sim *sim);
void clients_prefer(struct sim *sim, unsigned node);
void clients_end(struct sim *sim); /* pending operations end as unknown */
void clients_deinit(struct sim *sim);
uint64_t clients_ask(struct sim *sim, unsigned node, const struct sim_ask *ask); /* from the test kit */
/* Hands a request to the host; the caller ends the call with node_leave. *due_us: the deadline on the node's own
 * clock. */
void clients_submit(struct sim_node *node, uint64_t request_id, const struct request *request, uint64_t *due_us);
bool overdue_waits(struct sim *sim, const struct sim_event *event, uint64_t due_us);
void clients_reply(struct sim_node *node, uint64_t request_id, const struct reply *reply);
void clients_node_died(struct sim_node *node);
void clients_check_end(struct sim *sim);
/* A command takes effect for the first time, on this node. */
void clients_applied(struct sim_node *node, raft_index index, uint64_t number, struct slice body,
                     bool lawful); /* by the rules of sessions and keys */
/* The state has changed without a command, so an app's workload checks it. */
void clients_look(struct sim_node *node, raft_index index);
/* A query is run for an operation. */
void clients_queried(struct sim_node *node, uint64_t number, uint64_t reply_hash);
struct sim_op *clients_find(struct sim *sim, uint64_t number); /* null: none */

/* A submitted body begins with an envelope, which the watched machine removes: the operation's number (u32), and a salt
 * (u32) that may differ between attempts, as arguments do that a handler makes. */
#define SIM_ENVELOPE 8

/* Makes a request and returns its number. `attempt`: of a client that retries; the envelopes of all attempts have the
 * first one's number. Null: of any other client. */
uint64_t clients_send(struct sim *sim, const struct sim_ask *ask, unsigned client, unsigned node,
                      const struct sim_attempt *attempt);
void clients_dispatch(struct sim *sim, uint64_t number);                 /* sends it to its node */
void cover_once(struct sim *sim, bool keyed, enum once_verdict verdict); /* coverage.c */

/* ---- judge.c: is what a client was told true? ---- */

/* The code depends on the moment or the node, not on the request. */
bool judge_is_passing(enum error_code code);
/* Has the machine refused a command for the moment, so that it was not done and may be sent again? An app's workload
 * judges the app's refusals itself. */
bool judge_is_busy(const struct sim *sim, const struct reply *reply);
/* Returns what the reply says of the operation, and the index that it shows. */
enum sim_outcome judge_reply(struct sim_node *node, struct sim_op *op, uint64_t number, const struct reply *reply,
                             raft_index *shown);

#endif
