/*
 * The simulator's API. A run is one seed: a whole cluster of real hosts on a virtual clock, network
 * and disk, under faults drawn from the seed, with every invariant of the design checked
 * continuously. The same options give the same run to the byte: the same trace hash and result on
 * every machine and with every compiler.
 *
 * A run has phases. In the safety phase, the faults that the seed has drawn strike. In the majority
 * phase, a random majority is healed and must commit something new in bounded virtual time. In the
 * convergence phase, everything is healed and every node must reach the same state. In the calm
 * phase, the leader must stay leader.
 */
#ifndef MOONCLAVE_SIM_SIM_H
#define MOONCLAVE_SIM_SIM_H

#include "base/buffer.h"
#include "base/error.h"
#include "host/event.h"
#include "protocol/request.h"
#include "sim/moment.h"

#include <stdbool.h>
#include <stdint.h>

#define SIM_CLIENTS_MAX 28

/* ---- the workload: what clients ask ---- */

/* One request. `body` is [name, arguments], borrowed until the workload is called again. */
struct sim_ask {
    enum request_kind kind;
    enum consistency consistency; /* only for a query */
    uint32_t timeout_ms;          /* 0: drawn */
    struct slice body;
};

enum sim_outcome {
    OUTCOME_PENDING,
    OUTCOME_ANSWERED, /* by the state machine: a result, or its own error */
    OUTCOME_DEFINITE, /* definitely not done */
    OUTCOME_UNKNOWN,
};

/* A request and its outcome. Slices are valid during the call. */
struct sim_operation {
    uint64_t number; /* from 1, in the order of asking; 0: a command of a front, as it is applied */
    unsigned client, node;
    enum request_kind kind;
    enum consistency consistency;
    struct slice body; /* [name, arguments] */
    enum sim_outcome outcome;
    enum error_code code; /* of the reply, if there is one */
    struct slice reply;   /* the body of the reply */
    uint64_t invoked_us, returned_us;
    uint64_t index;   /* where a command took effect, or whose state a query saw; 0: unknown */
    uint64_t time_ms; /* for an answered query: the time of the state that it saw */
};

/* An app's workload. For any app, a run checks that every answer is the one that the state machine
 * gave, at one index, once, and in real time; the workload judges what the answers mean. It must be
 * a pure function of the calls made so far, so that the same seed asks the same. */
struct sim_workload {
    void *context;
    /* Draws from `random` what `client` asks next. Returns false if it asks nothing now. */
    bool (*next)(void *context, unsigned client, uint64_t random, struct sim_ask *ask);
    /* Called once for each request, when its outcome is known or the run is over (UNKNOWN). */
    void (*ended)(void *context, const struct sim_operation *operation);
    /* Called when the first node applies a command. `ended` may come before or after. May be
     * null. */
    void (*applied)(void *context, uint64_t number, uint64_t index, uint64_t time_ms);
    /* Gets the state after `index` in canonical bytes: every `state_every` commands, and at the
     * end. Returns false if an invariant of the app is violated, and then writes "name: text" to
     * `why`. May be null. */
    bool (*state)(void *context, uint64_t index, struct slice state, char *why, size_t why_size);
    uint64_t state_every; /* 0: at the end only */
};

/* ---- leaving things out of a seed: --faults, and the shrinker ---- */

/* What is left out is still drawn, so that the rest of the run is unchanged. */
struct sim_trim {
    uint64_t kinds;         /* bit f: faults of kind f do not strike (sim_fault_name) */
    uint32_t calm;          /* bit of enum sim_calm: that part of the plan is calm */
    const uint32_t *faults; /* the faults to leave out, by ascending numbers from 1 */
    size_t fault_count;
    /* the requests of the safety phase to leave out, by ascending numbers from 1 */
    const uint32_t *asks;
    size_t ask_count;
    bool only_faults, only_asks; /* the lists name what is kept instead */
};

/* clang-format off */
#define SIM_CALM_TABLE(X) \
    X(drops) X(duplicates) X(late) X(resets) X(jitter) /* network: lost, doubled, late, cut in the hello, uneven */ \
    X(slow_writes) X(slow_reports) X(slow_turns)       /* disk and loop */ \
    X(drift)                                           /* clock rates */ \
    X(cancels)                                         /* clients that give up */ \
    X(settings)                                        /* nobody changes settings */ \
    X(deploys)                                         /* nobody deploys another version */ \
    X(limits)                                          /* default limits instead of small ones */ \
    X(clocks)                                          /* nobody sets a wall clock to another day or year */ \
    X(bandwidth)                                       /* no link is slow */ \
    X(long_calls)                                      /* no command or query takes long */
/* clang-format on */

enum sim_calm {
#define X(name) SIM_CALM_##name,
    SIM_CALM_TABLE(X)
#undef X
        SIM_CALMS
};

const char *sim_fault_name(unsigned fault); /* null past the last */
const char *sim_calm_name(unsigned calm);   /* null past the last */

enum sim_disk_kind {
    SIM_DISK_MODEL,  /* a model of the store, fast */
    SIM_DISK_SQLITE, /* src/store itself on the lossy VFS */
};

/* The membership policy; only in seeds with operators. */
enum sim_policy {
    SIM_POLICY_DRAWN,
    SIM_POLICY_NONE,
    SIM_POLICY_SCRIPT, /* the app's policy.lua, or the default one */
    SIM_POLICY_DICE,   /* random answers */
};

/* Whether operators deploy other versions. This needs the extension. */
enum sim_deploying {
    SIM_DEPLOYS_DRAWN,
    SIM_DEPLOYS_NONE,
    SIM_DEPLOYS_ALWAYS,
};

/* What serves HTTP clients and runs api.lua in each process of a manual run (bindings/sim/front.c).
 * It submits to the host directly, with request ids from SIM_FRONT_IDS on, and only within `turn`
 * and `resume`. */
#define SIM_FRONT_IDS ((uint64_t)1 << 32)
struct sim_node;
struct sim_front {
    struct front *(*open)(struct sim_node *node);
    void (*close)(struct front *front); /* before the host is freed */
    /* after each turn of the host; true: the host needs another */
    bool (*turn)(struct front *front);
    /* an EVENT_FRONT */
    void (*resume)(struct front *front, uint64_t number, const struct blob *data);
    /* These get what the host's ports of the same names get. */
    void (*reply)(struct front *front, uint64_t request_id, const struct reply *reply);
    void (*loaded)(struct front *front, struct slice bundle, struct slice config);
    void (*event)(struct front *front, enum event_type type, struct slice data);
};

struct sim_options {
    uint64_t seed;
    unsigned nodes; /* the first members; 0: drawn, 3 or 5. Spares are added, up to SIM_NODES_MAX */
    unsigned clients;         /* 0: drawn, 1 to 20 */
    uint64_t safety_us;       /* virtual length of the safety phase; 0: drawn */
    uint64_t state_bytes_max; /* the cluster's setting; 0: no limit */
    bool small_disks; /* the model's disks are hardly larger than the nodes need; false: drawn */
    /* with small_disks: the size of the smallest one, which nobody enlarges; 0: drawn */
    uint64_t disk_bytes;
    enum sim_disk_kind disk;
    enum sim_policy policy;
    const struct sim_workload *workload; /* null: the extension's (extension.h) */
    const struct sim_front *front;       /* may be null */
    struct sim_trim trim;                /* its arrays are borrowed until sim_finish */
    enum sim_deploying deploys;
    struct slice bundle; /* an app for the fsm VM; empty: the extension's machine */
    struct slice config; /* the app's, a msgpack map; empty: none */
    struct slice next;   /* a bundle that is deployed at some moment of the run; empty: none */
    /* bit f: faults of kind f strike more often than all others, in every seed that can have
     * them */
    uint64_t frequent;
    /* half of the messages between nodes are late, so that elections meet many old ones */
    bool late;
    bool slow_links; /* some links have little bandwidth; false: drawn */
    bool long_calls; /* some commands and queries take many election timeouts; false: drawn */
    bool manual; /* there are no faults, clients or phases: everything comes from the calls below */
    /* the run ends after so many core steps, without a check of progress; 0: never */
    uint64_t steps_max;
    /* check only what clients and disks notice, to show that a mutant does harm */
    bool outcome_only;

    /* These need the extension. */
    bool restores; /* operators also restore backups */
    /* the data folders of a majority are replaced by older copies, which ends the run */
    bool copies;
    bool divergence; /* nodes compare their states, and some diverge; false: drawn */
    bool poison;     /* a command kills each node that applies it, until it is skipped */

    /* Observers, each of which may be null. `what` describes a fault: "n2 for 0.250 s". */
    void *context;
    void (*struck)(void *context, uint64_t number, const char *kind, uint64_t at_us,
                   const char *what);
    /* another version of the app runs */
    void (*deployed)(void *context, uint64_t at_us, uint64_t index);
    void (*trace)(void *context, const char *line); /* a readable line for each event */
    void (*moment)(void *context, const struct sim_moment *moment);
};

/* What a run has met: one row per counter. */
/* clang-format off */
#define SIM_COVERAGE_TABLE(X) \
    X(with_slow_links) X(with_long_calls) X(with_small_disks) /* 1 if the run's plan has them */ \
    X(tables_checked) X(tables_ahead) X(tables_damaged) X(tables_copied) /* files of SQL tables */ \
    X(tables_queued) /* more than holds up commands */ X(tables_restored) X(tables_lost) /* on all members */ \
    X(elections)        /* leaders */ \
    X(commits)          /* indexes committed */ \
    X(commands_ok) X(commands_failed) X(commands_unknown) X(queries_ok) X(queries_failed) X(cancelled) \
    X(messages) X(message_entries) X(dropped) X(duplicated) X(late) /* delayed beyond an election timeout */ \
    X(across_restarts)  /* messages that outlived their sender's or receiver's process */ \
    X(slow_packets)     /* took longer than an election timeout on a slow link */ X(signs_of_life) \
    X(forwards) X(forward_replies) X(state_notes) X(clock_requests) \
    X(request_votes) X(pre_votes) X(votes_granted) X(votes_refused) X(appends) X(heartbeats) \
    X(append_ok) X(append_conflicts) \
    X(persists) X(persisted_entries) X(truncations) X(log_reads) X(refusals) X(snapshot_refusals) X(disk_errors) \
    X(small_disk_trims) X(small_disk_evictions) X(small_disk_refusals) \
    X(lost_writes)      /* noted, not durable when the node crashed */ \
    X(kept_writes)      /* durable when the node crashed, not reported */ \
    X(hellos) X(hellos_refused) X(resets) X(leaders_gone) X(leaders_thought_gone) \
    X(starts) X(crashes) X(crashes_midway) X(crashes_all) X(stops) X(pauses) X(wipes) X(clock_jumps) \
    X(partitions) X(one_way_partitions) X(bridges) X(stranded) X(slow_disks) X(full_disks) \
    X(joins) X(rejoins) X(retirements) X(lease_reads) \
    X(snapshots_taken) X(snapshots_abandoned) /* begun and abandoned */ X(snapshots_installed) \
    X(snapshots_restored) /* into a machine, at a start or after an install */ X(starts_restored) \
    X(snapshot_offers) X(chunks) X(chunks_lost) X(snapshots_resumed) /* part of it was there */ X(compactions) \
    X(lost_tails) X(rots) X(rots_read) /* noticed by a running node */ \
    X(disks_abandoned)  /* nodes that stay down because of damage */ \
    X(clock_rates) X(clocks_set) /* to another day or year */ \
    X(divergences) X(divergences_found) X(divergences_repaired) X(divergences_disputed) X(divergences_chosen) \
    X(moves) X(moves_all) /* to other addresses */ \
    X(poison_strikes) X(poison_crashes) X(poison_skips) X(poison_deploys) /* with the option `poison` only */ \
    X(retries) X(retries_answered) X(retries_past_leader) /* after the first leader has died */ \
    X(kept_replies)     /* answered without being done again */ \
    X(kept_replies_salted) /* although the command's bytes differ */ \
    X(replies_lost) X(refused_expired) X(refused_too_old) X(refused_conflict) X(refused_busy) /* by the machine */ \
    X(in_session_run) X(in_session_again) X(in_session_expired) X(in_session_too_old) X(in_session_conflict) \
    X(in_session_full) X(keyed_run) X(keyed_again) X(keyed_conflict) X(keyed_full) /* what becomes of a command */ \
    X(sessions_foreign) /* named by another owner */ X(keys_alike) /* of different owners */ \
    X(session_requests_ok) X(sessions_opened) X(sessions_expired) X(sessions_closed) X(keys) X(keys_forgotten) \
    X(sessions_evicted) X(keys_evicted) /* to make room */ \
    X(settings_changed) X(settings_refused) /* by the entry itself */ X(settings_of_nodes) \
    X(policy_asked) X(policy_done) X(policy_refused) X(policy_failed) /* views, what was done or refused */ \
    X(policy_promotions) X(policy_losses) /* voters more and less */ X(policy_transfers) \
    X(deploys_asked) X(deploys_again) /* a repeated request */ X(deploys_done) X(deploys_same) /* it already runs */ \
    X(deploys_stale) /* another one was to be replaced */ X(deploys_failed) /* by its code */ \
    X(deploys_restored) /* with a snapshot */ X(deploys_in_snapshot) /* while one is taken */ \
    X(long_commands) X(long_queries) X(long_deploys) /* done in the background */ \
    X(long_interrupted) /* not wanted any more */ X(long_abandoned) /* for a stop, a crash or a snapshot */ \
    /* of the real store only */ \
    X(store_crashes)       /* during a write or a checkpoint */ \
    X(store_failed_opens)  /* because of a crash or an I/O error */ \
    X(store_kept_doubts)   /* durable, though never reported */ \
    X(store_checkpoints) X(store_power_cuts) \
    X(store_rots_refused) X(store_rots_harmless) X(store_rots_undetectable) \
    X(store_rots_dropped) /* a node goes on without its last batch */ X(store_tears_dropped) \
    X(store_runs_blocked) /* by a dropped batch, while a voter is lost for good */ \
    /* of the fsm VM only */ \
    X(fsm_exhausted) \
    /* of runs with restores only */ \
    X(restores_begun) X(restores_done) X(restores_aborted) X(restores_left) X(restores_refused) /* damaged ones */ \
    X(restores_retried) /* a repeated step */ X(restores_lost) /* abandoned, or another's */ \
    X(restores_versions) /* bring another version of the app */ \
    /* of runs with copies only */ \
    X(copies_back) X(copies_lost) /* the leader lacked committed entries that another node held */ \
    X(copies_leaderless)
/* clang-format on */

/* The states met, as cells of small tables (checks/coverage.c): messages received by role, the
 * progress of peers, role by configuration by log, faults with and without a leader, and admin
 * requests by outcome. */
#define SIM_CELLS 340

struct sim_coverage {
#define X(name) uint64_t name;
    SIM_COVERAGE_TABLE(X)
#undef X
    uint64_t cells[SIM_CELLS];
};

/* Writes a cell's name, such as "leader receives a vote", and whether the code can reach it.
 * Returns false after the last cell. */
bool sim_cell_name(unsigned cell, char *name, size_t size, bool *expected);

struct sim_result {
    bool ok;
    bool cut;           /* ended by steps_max */
    char invariant[48]; /* the first that was violated; "" when ok */
    char detail[512];
    uint64_t violation_us; /* virtual time */
    uint64_t violation_step;
    unsigned nodes;
    uint64_t steps;  /* raft_step calls */
    uint64_t events; /* events handled */
    uint64_t virtual_us;
    uint64_t election_us; /* the election timeout that was drawn */
    uint64_t safety_us;   /* the length of its safety phase */
    uint64_t recovery_us; /* from the healing of a majority to its first new commit */
    uint64_t trace_hash;
    uint64_t state_hash; /* of the state on which all nodes agreed at the end */
    struct sim_coverage coverage;
};

/* ---- a run ---- */

/* the options are copied, what they point to is borrowed */
struct sim *sim_new(const struct sim_options *options);
/* Runs until this virtual time, or to the run's end. Returns false once the run is over. */
bool sim_advance(struct sim *sim, uint64_t until_us);
/* ends and frees it; `result` may be null */
void sim_finish(struct sim *sim, struct sim_result *result);

/* ---- by hand: for a manual run, between two sim_advance; nodes count from 0 ---- */

uint64_t sim_now_us(const struct sim *sim);
unsigned sim_nodes(const struct sim *sim);
const struct sim_result *sim_so_far(struct sim *sim); /* the result until now */

/* Sends a request to a node. Returns the operation's number, or 0 if the node is down. The outcome
 * comes through workload->ended. */
uint64_t sim_ask(struct sim *sim, unsigned node, const struct sim_ask *ask);

/* Submits a REQUEST_LIVE, and drops the reply to an earlier one. Returns false if the node is down
 * or paused. */
bool sim_live(struct sim *sim, unsigned node, struct slice body);
struct reply sim_live_reply(const struct sim *sim); /* an empty body: not answered yet */

/* Deploys a bundle through a node, or with an empty bundle has the node take a snapshot. Returns a
 * number for sim_admin_done, or 0 if the node is down. */
uint64_t sim_admin(struct sim *sim, unsigned node, struct slice bundle);
/* Has the newest request ended? The reply is valid until the next one. Its body is empty if the
 * node has died. */
bool sim_admin_done(const struct sim *sim, uint64_t number, struct reply *reply);

/* What can be done to a node or the network, and the meaning of `amount`. From `cut` on it is
 * another node. */
/* clang-format off */
#define SIM_INJECTION_TABLE(X) \
    X(crash) X(stop) X(start) /* a node stays down until it is started */ \
    X(pause) X(disk_full) X(disk_slow) X(disk_stall) /* for so many microseconds */ \
    X(disk_fail)              /* the next write or read fails */ \
    X(clock_jump)             /* the wall clock jumps by so many milliseconds */ \
    X(loss)                   /* so many of a thousand messages between any two nodes are lost */ \
    X(heal)                   /* ends all cuts, refusals and loss */ \
    X(cut) X(mend)            /* in one direction */ \
    X(refuse)                 /* closes the connection, and refuses new ones */
/* clang-format on */

enum sim_injection {
#define X(name) SIM_INJECT_##name,
    SIM_INJECTION_TABLE(X)
#undef X
};

void sim_inject(struct sim *sim, enum sim_injection what, unsigned node, int64_t amount);

bool sim_up(const struct sim *sim, unsigned node);
int sim_leader(struct sim *sim); /* the running leader of the highest term; -1: none */
/* Is there a leader, is the whole log applied, and is all answered? */
bool sim_settled(struct sim *sim);
/* appends host_status's map; false: down */
bool sim_status(struct sim *sim, unsigned node, struct buffer *out);
/* appends the canonical state; false: none */
bool sim_state(struct sim *sim, unsigned node, struct buffer *out);

#endif
