/*
 * Membership: operators and their orders, configurations and the nodes they need, and ids with several disks.
 */
#ifndef MOONCLAVE_SIM_FAULTS_OPERATORS_H
#define MOONCLAVE_SIM_FAULTS_OPERATORS_H

#include "raft/raft.h"
#include "sim/faults/deploys.h"
#include "sim/faults/settings.h"
#include "sim/sim.h"

struct sim_disk;
struct machine_entry;

struct sim_configuration { /* as an entry; the first one is at index 0 */
    raft_index index;
    raft_term term;
    bool committed;
    struct raft_configuration parsed;
};

/* ---- membership.c: what must hold of leaders and configurations ---- */

void check_elected(struct sim_node *node, const struct raft *raft, const struct raft_status *status);
void check_standing(struct sim_node *node, const struct raft *raft, const struct raft_status *status);
bool check_is_durable(struct sim_node *node, const struct raft *raft, const struct raft_status *status,
                      raft_index index); /* on a quorum of the configuration that committed it */
bool check_may_be_committed(struct sim *sim, raft_index index, raft_term term); /* that configuration */
void check_removed(struct sim_node *node);                                      /* it has stopped by itself */
void check_transfer(struct sim_node *node, const struct raft_status *status);
void check_changes(struct sim_node *node, const struct raft_entry *entry);               /* written */
void check_timeout_now(struct sim_node *node, const struct raft_message *message);       /* sent */
bool check_is_stranger(const struct sim_node *node, const struct raft_message *message); /* before it is received */
void check_told(struct sim_node *node, const struct raft_message *message, raft_term before, bool stranger);
bool check_stays_voter(const struct raft_configuration *configuration, const struct sim_node *node);

/* ---- lives.c: one id, several disks ---- */

/* The node loses its disk and its promises, and continues as another incarnation. Its process is dead. */
void life_begin(struct sim_node *node, uint64_t incarnation);
void lives_deinit(struct sim_node *node);
/* The disk of this incarnation; null: unknown. */
const struct sim_disk *life_disk(const struct sim_node *node, uint64_t incarnation);
/* How much of a term's leader's log it has, or had durable while in that term. 0: the longest of all incarnations. */
raft_index life_match(const struct sim_node *node, uint64_t incarnation, raft_term term);
/* Its durable vote in a term: candidate + 1; 0: none. */
unsigned life_vote(const struct sim_node *node, uint64_t incarnation, raft_term term);

/* ---- electorate.c: configurations, and who must be there for what ---- */

void configuration_first(struct sim *sim, struct slice bytes);
void configuration_seen(struct sim *sim, const struct raft_entry *entry); /* for the first time */
void configuration_decided(struct sim *sim, raft_index index, raft_term term);
void configurations_deinit(struct sim_ledger *ledger);
/* Null: none was seen there. */
const struct sim_configuration *configuration_at(const struct sim *sim, raft_index index, raft_term term);
/* The newest that is committed; null: no node has a configuration yet. */
const struct sim_configuration *configuration_now(const struct sim *sim);
/* The one before the effective one, in that core's log; null: that is the first. */
const struct sim_configuration *configuration_before(const struct sim *sim, const struct raft *raft, raft_index index);
const struct raft_server *configuration_names(const struct raft_configuration *configuration,
                                              const struct sim_node *node); /* by id and incarnation */

/* Bits by node: voters, all servers, and servers that have lost the disk that the configuration names. */
struct sim_electorate {
    uint32_t voters, named, dead;
};
#define SIM_ELECTORATES 256
struct sim_electorates {
    struct sim_electorate items[SIM_ELECTORATES];
    size_t count;
};
/* All electorates that may decide something from now on: those in force, and those that may follow from the orders
 * given so far and from `next` (or null). */
void electorates_draw_up(struct sim *sim, const struct sim_order *next, struct sim_electorates *out);
/* Do these nodes, if they have their disks, include a majority of each electorate? */
bool electorates_have(const struct sim_electorates *electorates, uint32_t nodes);

/* ---- operators.c, orders.c: operators, what they ask for and what they are told ---- */

enum sim_action {
    ACTION_ADD,
    ACTION_REMOVE,
    ACTION_PROMOTE,
    ACTION_DEMOTE,
    ACTION_SET,
    ACTION_TRANSFER,
    ACTION_PRIORITY,
    ACTION_SNAPSHOT,
    ACTION_CONFIG,
    ACTION_DEPLOY,
    ACTIONS,
    ACTION_RESTORE = ACTIONS /* beside the tables: own.h */
};
const char *action_name(enum sim_action action);

struct sim_order { /* a REQUEST_ADMIN; its request id is its place + 1 + SIM_ORDERS */
    enum sim_action action;
    unsigned subject; /* the node it is about; NOBODY: none */
    uint32_t set;     /* SET: the voters, as bits */
    uint32_t priority;
    bool forced, learner, expects;
    raft_index expected;
    unsigned node; /* asked there */
    uint32_t lifetime;
    uint32_t timeout_ms;
    enum sim_outcome outcome;
    bool submitted;
    uint64_t invoked_us;
    uint64_t due_us;      /* the deadline, on its node's clock */
    uint64_t until_us;    /* it may take effect until then, whatever the reply */
    enum error_code code; /* of the answer */
    bool replied;
    uint64_t taken_index, taken_size; /* SNAPSHOT: as reported; CONFIG, DEPLOY: the index from which it is in force */
    struct sim_wish wish;             /* CONFIG */
    struct sim_deploy deploy;         /* DEPLOY */
    raft_index floor;                 /* what was applied when it was given */
    uint64_t restore[3];              /* RESTORE: its step, and the step's arguments */
    size_t told;                      /* the place + 1 of the configuration that was reported as the result; 0: none */
};
#define SIM_ORDERS ((uint64_t)1 << 62)

struct sim_operators {
    struct sim_order *orders;
    size_t count, capacity;
    uint64_t pending;
    uint64_t settled_us;    /* no order can take effect after that */
    uint64_t holds_up_us;   /* how long the next target of a transfer is paused; 0: not at all */
    unsigned asker;         /* + 1: while it asks for votes, the others forget their promises; 0: none */
    uint64_t hush_until_us; /* until then clients send only queries */
    bool deafens;           /* when a transfer's target campaigns, the old leader hears nobody any more */
};

void operators_asks(struct sim_node *candidate);                     /* the node asks for a pre-vote */
bool operators_spare(struct sim *sim, const struct sim_node *node);  /* may it lose its disk? */
bool operators_hush(const struct sim *sim);                          /* clients send only queries for a while */
void operators_handover(struct sim_node *to);                        /* the node is told to campaign */
void operators_takeover(struct sim_node *candidate);                 /* it campaigns for that reason */
unsigned operators_doors(struct sim_node *node, const char **doors); /* 1 or 2 addresses for --join */
void operators_retire(struct sim_node *node); /* removed and stopped: it gets an empty disk, and is a spare again */

void order_give(struct sim *sim, const struct sim_order *order);
void order_on_submit(struct sim *sim, struct sim_event *event);
void order_on_overdue(struct sim *sim, struct sim_event *event);
void order_reply(struct sim_node *node, uint64_t request_id, const struct reply *reply);
void orders_node_died(struct sim_node *node);
void orders_check_end(struct sim *sim);
void orders_end(struct sim *sim);

#endif
