/* The faults that only the specs have, and what operators do to the cluster meanwhile. */
#ifndef MOONCLAVE_NATIVE_SIM_FAULTS_FAULTS_H
#define MOONCLAVE_NATIVE_SIM_FAULTS_FAULTS_H

#include "native/sim/faults/deploys.h"
#include "tools/sim/internal.h"

/* ---- faults.c ---- */

/* All faults, those of src/tools/sim included, with the fields of struct sim_fault_kind. A new row
 * goes at the end, with a stream of its own, so that the seeds without it keep their runs. The rows
 * from `join` to `order` occur only in seeds with operators. */
/* clang-format off */
#define EXTENSION_FAULT_TABLE(X) \
    X(crash, 500, 8, PLAN) X(crash_midway, 600, 10, PLAN) X(crash_all, 300, 3, PLAN) \
    X(crash_leader, 500, 8, PLAN) X(stop, 200, 3, PLAN) X(pause, 400, 6, PLAN) \
    X(partition, 400, 6, PLAN) X(one_way, 400, 6, PLAN) X(bridge, 250, 4, PLAN) \
    X(isolate_leader, 500, 8, PLAN) X(strand_leader, 400, 8, PLAN) X(reset, 300, 6, PLAN) \
    X(disk_full, 250, 4, PLAN) X(disk_slow, 350, 5, PLAN) X(disk_error, 150, 2, PLAN) \
    X(clock_jump, 200, 3, PLAN) X(wipe, 80, 1, PLAN) X(bit_rot, 200, 3, PLAN) \
    X(lost_tail, 100, 2, PLAN) X(clock_rate, 250, 4, PLAN) X(no_memory, 200, 3, PLAN) \
    X(join, 800, 5, PLAN) X(rejoin, 700, 3, PLAN) X(remove, 600, 4, PLAN) \
    X(promote, 500, 5, PLAN) X(demote, 500, 5, PLAN) X(replace, 500, 5, PLAN) \
    X(transfer, 800, 10, PLAN) X(order, 200, 3, PLAN) X(forget, 400, 4, PLAN) \
    X(snapshot, 400, 6, SNAPSHOTS) X(move, 150, 4, MOVES) X(refuse, 300, 8, MOVES) \
    X(blackout, 500, 8, BLACKOUTS)
/* clang-format on */

enum sim_fault {
#define X(name, in_seed, weight_max, stream) FAULT_##name,
    EXTENSION_FAULT_TABLE(X)
#undef X
        FAULTS
};

#define X(name, in_seed, weight_max, stream) void strike_##name(struct sim *sim);
EXTENSION_FAULT_TABLE(X)
#undef X

extern const struct sim_fault_kind extension_faults[];

void faults_on_blackout(struct sim *sim, const struct sim_event *event);
void faults_on_settle(struct sim *sim);
/* Cuts two nodes apart, in addition to the present cuts. */
void faults_part(struct sim *sim, unsigned a, unsigned b);
void faults_deafen(struct sim_node *node); /* the node hears nobody, but may be heard */

/* ---- long_calls.c ---- */

/* Returns whether a call of the machine returns TIMEOUT without being made. `entry` is null for a
 * query. */
bool long_calls_postpone(struct sim_node *node, const struct machine_entry *entry, bool deploys);
/* Returns whether a command or timer returns TIMEOUT because its node applies slowly. */
bool long_calls_is_slow(const struct sim_node *node);
void long_calls_start(void *context, void (*run)(void *job), void *job); /* host_ports.background */
void long_calls_on_event(struct sim *sim, struct sim_event *event);
void long_calls_wait(void *context); /* host_ports.background_wait */

/* ---- handoffs.c ---- */

/* These see each call of host_ports.forward and host_ports.forward_reply. */
void handoffs_see_request(struct sim_node *leader, const struct raft_id *to, uint64_t request_id,
                          const struct request *request);
void handoffs_see_reply(struct sim_node *member, const struct raft_id *to, uint64_t request_id,
                        const struct reply *reply);
/* Returns true if this call of a query is to be postponed, because a leader has found it slow. */
bool handoffs_is_slow(struct sim_node *member, struct slice query);
void handoffs_process_ended(struct sim_node *node);

/* ---- policy.c ---- */

void policy_draw(struct sim *sim, bool operated);
void policy_on_decided(struct sim *sim, struct sim_event *event);
/* Checks a change of membership that a leader has made for its policy. `working` has a bit for the
 * leader, and for each node that keeps up and has answered it within an election timeout. `alive`
 * has those that have answered within policy_dead_ms. */
void policy_judge_change(struct sim_node *node, const struct raft_configuration *before,
                         uint64_t working, uint64_t alive, const struct raft_configuration *now);
/* Is the app's own policy at work? It may reject servers. */
bool policy_is_own(const struct sim *sim);
/* the port; it answers later */
void policy_note(void *context, uint64_t request_id, struct slice view);

/* ---- settings.c: settings that change, and those that must be in force at each index ---- */

#define SIM_CHANGES 2 /* settings that one request changes at most */

struct sim_new_settings {
    const struct setting_row *rows[SIM_CHANGES];
    uint64_t values[SIM_CHANGES];
    unsigned count;
};

/* A SETTINGS entry. */
struct sim_change {
    raft_index index;
    raft_term term;
    struct settings_change change;
};

/* The cluster's settings after the entry at `index`, until the next change. */
struct sim_in_force {
    raft_index index;
    struct settings settings;
};

struct sim_settings {
    struct sim_change *seen;
    size_t seen_count, seen_capacity;
    /* along the history of applied entries; before the first, the plan's settings hold */
    struct sim_in_force *moments;
    size_t moment_count, moment_capacity;
};

struct settings settings_draw_for_boot(struct sim *sim); /* what a node is started with */
void settings_schedule(struct sim *sim); /* schedules the next change, if the plan has any */
void settings_on_event(struct sim *sim);
void settings_entry_seen(struct sim *sim, const struct raft_entry *entry); /* for the first time */
/* this entry is applied next */
void settings_follow(struct sim *sim, raft_index index, raft_term term);
/* Returns the cluster's settings after the entry at `index`. Those of single nodes are the
 * plan's. */
const struct settings *settings_in_force_after(const struct sim *sim, raft_index index);
/* checks the host, after it has applied */
void check_settings(const struct sim_node *node, raft_index applied);
/* checks the machine, before it applies */
void check_budget(const struct sim_node *node, raft_index index);
void settings_write_request(const struct sim_new_settings *change, struct buffer *out);
/* an OK */
void settings_judge(struct sim_node *node, struct sim_admin_request *admin,
                    const struct reply *reply);
void settings_judge_end(struct sim *sim, const struct sim_admin_request *admin);

/* ---- levels.c: rolling upgrades, and the level that must be in force at each index ---- */

struct sim_levels {
    uint64_t pause_us;  /* the longest pause between two actions of the operators */
    uint32_t installed; /* a bit for each node whose next process runs the new release */
    unsigned attempts;  /* of `finalize`, at the end of the run */
    bool is_proposed;   /* some log has had an entry that the old release cannot apply */
    uint64_t first;     /* the level at which the cluster began; 0: not known yet */
    raft_index raised;  /* the LEVEL entry that was applied; 0: none */
};

void levels_begin(struct sim *sim);
void levels_on_event(struct sim *sim);
void levels_downgrade(struct sim *sim); /* restarts some node with the old release */
void levels_boot(struct sim_node *node, struct platform *platform); /* sets its range of levels */
/* Upgrades all nodes when the faults end, unless the old release can still make progress. */
void levels_heal(struct sim *sim);
/* Takes the next step of the upgrade in a healed cluster. Returns false if none is left. */
bool levels_finish(struct sim *sim);
/* Returns true if the fatal error is that of a release that is too old, which is then replaced. */
bool levels_may_stop(struct sim_node *node, const struct error *error);
/* An INIT or LEVEL entry is seen for the first time. */
void levels_entry_seen(struct sim_node *leader, const struct raft_entry *entry);
void levels_follow(struct sim *sim, raft_index index); /* this LEVEL entry is applied next */
/* Checks the level that `who`, a part of the node, has after the entry `applied`. */
void check_level(const struct sim_node *node, raft_index applied, uint64_t level, const char *who);
void levels_judge(struct sim_node *node, const struct reply *reply); /* an OK of `finalize` */

/* ---- admin_requests.c: the requests of operators, and the replies to them ---- */

enum sim_action {
    ACTION_ADD,
    ACTION_REMOVE,
    ACTION_PROMOTE,
    ACTION_DEMOTE,
    ACTION_SET,
    ACTION_TRANSFER,
    ACTION_UNPIN,
    ACTION_DRAIN,
    ACTION_UNDRAIN,
    ACTION_SNAPSHOT,
    ACTION_CONFIG,
    ACTION_DEPLOY,
    ACTIONS,
    /* These need an option, and coverage.c does not count them. */
    ACTION_RESTORE = ACTIONS,
    ACTION_FINALIZE
};

/* A REQUEST_ADMIN. Its request id is SIM_ADMIN_IDS + its position in the array + 1. */
struct sim_admin_request {
    enum sim_action action;
    unsigned subject; /* the node that it is about; SIM_NOBODY: none */
    uint32_t set;     /* SET: the voters, as bits */
    bool forced, learner, expects;
    bool purges;         /* SNAPSHOT: it asks for a purge, which makes every node take a snapshot */
    raft_index expected; /* with `expects`: the index of the configuration that is to be changed */
    struct sim_new_settings change; /* CONFIG */
    struct sim_deploy deploy;       /* DEPLOY */
    uint64_t restore[3];            /* RESTORE: its step, and the step's arguments */
    unsigned node;                  /* the node that is asked */
    uint32_t boot_id;
    uint32_t timeout_ms;
    enum sim_outcome outcome;
    bool submitted;
    bool of_simulator; /* it stands for sim->admin, which gets its reply */
    uint64_t sent_us;
    uint64_t due_us;      /* the deadline, on its node's clock */
    uint64_t until_us;    /* it may take effect until then, whatever the reply */
    raft_index floor;     /* what was applied when it was sent */
    enum error_code code; /* of the reply */
    uint64_t taken_index; /* CONFIG: the index from which the reply says that it is in force */
    size_t reported;      /* the position + 1 of the configuration that the reply names; 0: none */
};

const char *action_name(enum sim_action action);
/* copies the request */
void sim_admin_send(struct sim *sim, const struct sim_admin_request *admin);
/* Draws a timeout and a node that is up, and sends the request there. Returns false if all nodes
 * are down. */
bool sim_admin_send_anywhere(struct sim *sim, enum sim_stream stream,
                             struct sim_admin_request admin);
void sim_admin_adopt(struct sim *sim); /* sends sim->admin as one of these requests */
void sim_admin_on_submit(struct sim *sim, struct sim_event *event);
void sim_admin_on_overdue(struct sim *sim, struct sim_event *event);
void sim_admin_reply(struct sim_node *node, uint64_t request_id, const struct reply *reply);
void sim_admin_node_died(struct sim_node *node);
void sim_admin_check_end(struct sim *sim);

/* ---- operators.c ---- */

struct sim_operators {
    struct sim_admin_request *requests;
    size_t count, capacity;
    uint64_t pending;         /* requests without an outcome */
    uint64_t settled_us;      /* no membership request can take effect after that */
    uint64_t target_pause_us; /* how long the next target of a transfer is paused; 0: not at all */
    bool deafens;             /* when that target campaigns, the old leader hears nobody any more */
    /* node + 1: when it asks for pre-votes, the other followers restart; 0: none */
    unsigned challenger;
    uint64_t queries_only_until_us; /* until then the extension's clients send no commands */
};

bool operators_may_lose_disk(struct sim *sim, const struct sim_node *node);
bool operators_want_queries(const struct sim *sim);
/* returns their number: 1 or 2 */
unsigned operators_join_addresses(struct sim_node *node, const char **join);
/* a removed node has stopped: it gets an empty disk, and is a spare */
void operators_retire(struct sim_node *node);
/* These three let a prepared fault strike at the worst moment of an election. */
void operators_see_pre_vote(struct sim_node *candidate);
void operators_see_timeout_now(struct sim_node *to);
void operators_see_campaign(struct sim_node *candidate); /* of the target of a transfer */

#endif
