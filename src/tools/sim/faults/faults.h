/* What goes wrong in a run, and the requests that an operator sends meanwhile. */
#ifndef MOONCLAVE_TOOLS_SIM_FAULTS_FAULTS_H
#define MOONCLAVE_TOOLS_SIM_FAULTS_FAULTS_H

#include "tools/sim/world/node.h"

/* ---- faults.c ---- */

struct sim_fault_kind {
    const char *name;
    void (*strike)(struct sim *sim); /* causes the fault, and describes it in sim->struck */
    unsigned in_seed;                /* in how many of a thousand seeds it occurs */
    unsigned weight_max;    /* its greatest weight there, against the seed's other faults */
    enum sim_stream stream; /* from which both are drawn */
};

/* To add a fault, add a row of name, in_seed and weight_max, and a function strike_NAME. */
/* clang-format off */
#define SIM_FAULT_TABLE(X) \
    X(crash, 500, 8) X(crash_midway, 600, 10) X(crash_all, 300, 3) X(crash_leader, 500, 8) \
    X(stop, 200, 3) X(pause, 400, 6) X(partition, 400, 6) X(one_way, 400, 6) X(bridge, 250, 4) \
    X(isolate_leader, 500, 8) X(strand_leader, 400, 8) X(reset, 300, 6) X(disk_full, 250, 4) \
    X(disk_slow, 350, 5) X(disk_error, 150, 2) X(clock_jump, 200, 3) X(clock_rate, 250, 4) \
    X(no_memory, 200, 3) X(refuse, 300, 8)
/* clang-format on */

#define X(name, in_seed, weight_max) void strike_##name(struct sim *sim);
SIM_FAULT_TABLE(X)
#undef X

extern const struct sim_fault_kind faults_kinds[]; /* ends with a row without a name */

void faults_begin(struct sim *sim);
/* Stops the node gracefully, and kills it if that takes too long. */
void faults_stop(struct sim_node *node);
/* Ends the faults of the node's disk, clock and process, and restarts it if it is down. */
void faults_heal_node(struct sim_node *node);

/* The parts that faults are made of. They draw from STREAM_FAULTS. */
struct sim_node *faults_any_node(struct sim *sim);
struct sim_node *faults_leader_or_any(struct sim *sim);
uint64_t faults_elections(struct sim *sim, uint64_t max);
void faults_begin_partition(struct sim *sim); /* replaces the present one, and schedules its end */
void faults_split(struct sim *sim, uint64_t side, unsigned bridge);

/* ---- clocks.c ---- */

struct sim_clocks {
    int64_t farthest_ms[SIM_NODES_MAX]; /* how far each node's clock has ever been ahead */
    raft_term term;                     /* the term of the last entry that a leader has stamped */
    unsigned leader, boot_id;           /* the process that leads that term */
    uint64_t last_ms, last_us; /* its last time stamp, and its monotonic clock at that moment */
    uint64_t confirmations;    /* how often an operator has confirmed the clocks (time_hold.c) */
};

void clocks_begin(struct sim *sim);
/* Sets the node's wall clock, relative to the right time. */
void clocks_set(struct sim_node *node, int64_t ahead_ms);
/* Notes the time stamps of the entries that a leader writes. */
void clocks_note_persist(struct sim_node *node, const struct raft_persist *persist);
/* Returns the earliest time that the leader of clocks.term can have now; 0: it has ended. */
uint64_t clocks_min_ms(struct sim *sim);

/* ---- time_hold.c ---- */

#define SIM_CONFIRMATION_ID (SIM_ADMIN_IDS - 1) /* the request id of an operator's confirmation */

/* Calls the operator if the node has begun to hold the time. Called after each call of its host. */
void time_hold_see_host(struct sim_node *node);
/* Returns how far the node's replicated time is behind the time stamps of its log. That is 0 until
 * the restore of an old backup begins a hold. */
uint64_t time_hold_rewind_ms(const struct sim_node *node);
/* Takes the reply to the request SIM_CONFIRMATION_ID. */
void time_hold_reply(struct sim_node *node, const struct reply *reply);

/* ---- admin.c ---- */

#define SIM_ADMIN_IDS ((uint64_t)1 << 62) /* the request ids of admin requests begin here */

/* The operator's last request. There is one at a time. */
struct sim_admin {
    unsigned node;
    struct buffer body;   /* [action, arguments] */
    struct buffer bundle; /* of admin_ask */
    uint32_t timeout_ms;
    bool pending;
    enum error_code code;                /* of the reply */
    struct buffer reply;                 /* empty: the node has died */
    bool shortens_retention, keeps_data; /* as given to sim_admin */
    bool wants_next;                     /* options.next is still to be deployed */
};

void admin_begin(struct sim *sim); /* schedules the deploy of options.next, if there is one */
/* Asks a node that is up to deploy the bundle, or with an empty bundle to take a snapshot. */
void admin_ask(struct sim *sim, unsigned node, struct slice bundle, uint32_t timeout_ms);
/* Sends any other request to a node that is up. The extension does not see such a request. */
void admin_operate(struct sim *sim, unsigned node, struct slice body, uint32_t timeout_ms);
void admin_send(struct sim *sim);                              /* sends sim->admin */
void admin_finish(struct sim *sim, const struct reply *reply); /* ends the pending request */
void admin_node_died(struct sim_node *node);

#endif
