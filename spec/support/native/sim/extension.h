/*
 * The header of the simulator's extension: its data, and the functions that its files share. They
 * may use all of tools/sim/internal.h.
 */
#ifndef MOONCLAVE_NATIVE_SIM_EXTENSION_H
#define MOONCLAVE_NATIVE_SIM_EXTENSION_H

#include "native/sim/checks/checks.h"
#include "native/sim/checks/ledger.h"
#include "native/sim/counts.h"
#include "native/sim/disk/disk.h"
#include "native/sim/faults/faults.h"

#define EXTENSION_KEYS   8 /* registers */
#define EXTENSION_OWNERS 3 /* of sessions and keys; they are numbered from 0 */

/* ---- workload.c ---- */

struct workload_history { /* a key's commands in the order applied */
    struct workload_write {
        raft_index index;
        uint64_t value;
    } * items;
    size_t count, capacity;
};

struct workload_era { /* the histories before a restore */
    raft_index until;
    uint64_t next_offset; /* the fence offset from that restore on */
    struct workload_history history[EXTENSION_KEYS];
};

/* What the extension knows of a request, beside struct sim_op. */
struct workload_note {
    uint64_t key;               /* its register */
    unsigned slot;              /* the slot of its idempotency key */
    enum session_action action; /* of a session request */
    uint32_t decisions;         /* of an operation: what became of its entries, as bits */
};

/* valid until the next call */
struct workload_note *note_of(const struct sim *sim, uint64_t number);
void workload_turn(struct sim *sim, unsigned client, unsigned node); /* sends the next request */
void workload_command(struct sim *sim, struct sim_ask *ask); /* makes a command, never a query */
void workload_applied(struct sim *sim, raft_index index, uint64_t number);
void workload_judge(struct sim_node *node, const struct sim_op *op, uint64_t number,
                    const struct reply *reply, raft_index shown);
/* The state at `commit` is as it was at the index `backup`. */
void workload_restored(struct sim *sim, const struct machine_entry *commit, raft_index backup);
void workload_end(struct sim *sim);

/* ---- registers.c: the machine; versions.c: the bundles that it may be given ---- */

#define EXTENSION_VERSIONS 8

enum sim_version_kind {
    VERSION_SOUND,
    VERSION_ONE_WAY, /* in the C machine, cannot follow a later version */
    VERSION_BROKEN,  /* does not load */
    VERSION_FAILS,   /* its migrate fails half-way */
    VERSION_PICKY,   /* its migrate fails if the last command has an odd index */
};

struct app_version {
    int64_t number; /* the version number in the app */
    enum sim_version_kind kind;
};

void registers_new(struct sim_node *node, struct machine *machine);
void registers_free(void *context);
void versions_prepare(struct sim *sim);
void versions_begin(struct sim *sim); /* begins to deploy them */
void versions_on_event(struct sim *sim);

/* ---- sessions.c: the expected result of every entry in a session or under a key ---- */

/* What may become of a command in a session or under a key. */
#define ONCE_TABLE(X) \
    X(run, "is run") \
    X(again, "is answered again") \
    X(expired, "finds its session gone") \
    X(forgotten, "is too old") \
    X(reused, "is another under the same number") \
    X(overloaded, "finds no space")

enum once_decision {
#define X(name, text) ONCE_##name,
    ONCE_TABLE(X)
#undef X
        ONCE_DECISIONS
};

struct once_claim { /* the contents of an entry that concerns sessions or keys */
    uint8_t type, flags;
    enum session_action action; /* of a SESSION entry */
    uint64_t acknowledged;
    uint64_t session, sequence;
    uint64_t number;        /* of the operation */
    uint64_t down_since_ms; /* of a NOOP that reports an outage */
    uint64_t body_hash;
    struct provenance provenance;
};

struct once_kept {    /* a reply */
    raft_index index; /* where it was given; 0: none is kept */
    uint64_t body_hash;
    struct provenance provenance;
    size_t cost;
    bool erased; /* by a purge, which has kept the idempotency key */
};

struct once_session {
    uint64_t id, owner;
    bool open;
    uint64_t active_ms, floor, highest;
    uint64_t use; /* `uses` at its last use */
    size_t bytes;
    struct once_kept *kept; /* by sequence */
    size_t kept_capacity;
    uint64_t holder; /* the request that returned its id; 0: none yet */
};

struct once_key {
    uint64_t hash[2], owner;
    struct once_kept kept;
    uint64_t age_ms;
};

struct sim_once {
    struct once_claim *claims; /* the `claim` of a sim_entry is its position here + 1 */
    size_t claim_count, claim_capacity;
    uint64_t clock_ms, age_ms, uses;
    /* the keys' minimum in force, its setting, and when both agree again */
    uint64_t min_ms, setting_ms, held_until_ms;
    uint64_t id_offset;            /* a session's id is its index plus this */
    struct once_session *sessions; /* in the order of their ids */
    size_t session_count, session_capacity, open_count, bytes;
    size_t first_open;     /* all before it are closed */
    struct once_key *keys; /* in the order in which clients made them */
    size_t key_count, key_capacity;
    uint64_t keys_made[EXTENSION_OWNERS];
    unsigned *kept_keys; /* the slots of the kept keys, oldest first, from `forgotten_keys` on */
    size_t kept_key_count, kept_key_capacity, forgotten_keys, key_bytes;
};

uint32_t once_claim(struct sim *sim, const struct raft_entry *entry);
void once_follow(struct sim_node *node, raft_index index, const struct sim_entry *version,
                 size_t reply_size);
void once_judge_session(struct sim_node *node, struct sim_op *op, uint64_t number,
                        const struct reply *reply);
void once_judge_rejection(struct sim_node *node, const struct sim_op *op,
                          const struct reply *reply);
void once_check_end(struct sim_node *node);
/* one that this owner has not used; returns its slot */
unsigned once_new_key(struct sim *sim, uint64_t owner);
void once_end(struct sim *sim);

/* ---- retrying.c: clients that ask again ---- */

#define SIM_CALLS 8 /* of a client, under way at once */
#define SIM_SLOTS (SIM_CALLS + 1)

enum sim_way { WAY_PLAIN, WAY_SESSION, WAY_KEYS };

struct sim_call {        /* an operation, retried until it is answered */
    uint64_t first;      /* its number, which is its first attempt's; 0: the slot is free */
    uint64_t request_id; /* of the attempt under way; 0: none */
    unsigned attempts;
    uint64_t session, sequence; /* or the hash of its key */
    unsigned slot;              /* of its key */
    struct provenance provenance;
    uint64_t until_us; /* no retries after that */
    uint8_t *body;     /* without the envelope */
    size_t body_size;
    bool answered;   /* it is repeated although it was answered */
    unsigned leader; /* the leader at the first attempt; SIM_NOBODY: none */
    uint32_t leader_boot_id;
};

struct sim_once_plan { /* what a seed draws for the clients that retry */
    unsigned retrying_clients, by_key, loses_replies, pauses, hoards; /* permille */
    unsigned calls_max;                                               /* operations under way */
    unsigned owners;                                                  /* 1 to EXTENSION_OWNERS */
    unsigned salts; /* permille of commands under keys: a handler makes them anew in each attempt */
    unsigned busy;  /* permille of all commands: the machine rejects them with 429 */
};

struct sim_retrying_client {
    enum sim_way way;
    uint64_t owner;
    uint64_t session;         /* 0: none, or not known */
    uint64_t sequence;        /* the last one used in it */
    bool has_key;             /* it has used a key */
    unsigned slot;            /* the slot of its last key */
    uint64_t session_request; /* request id of a request to open, renew or close; 0: none */
    bool intrudes;            /* that request names the session of another owner */
    enum session_action action;
    struct sim_call calls[SIM_CALLS];
};

void retrying_plan(struct sim *sim); /* before there are nodes */
void retrying_begin(struct sim *sim);
void retrying_wake(struct sim *sim);
void retrying_turn(struct sim *sim, unsigned client, unsigned node);
void retrying_lose(struct sim_node *node, unsigned client);
void retrying_settled(struct sim *sim, uint64_t number, enum sim_outcome outcome,
                      const struct reply *reply);
void retrying_end(struct sim *sim);

/* ---- crash_loop.c: a command that kills each node that applies it, until it is skipped ---- */

struct sim_crash_marker { /* as kept by node/process/disk/crash_marker.c: survives the process */
    raft_index applying, suspect, halt_index;
    unsigned count;
};

struct sim_crash_loop {
    bool armed;
    bool of_deploys;  /* the crashing entry is a DEPLOY, not a command */
    uint64_t number;  /* of the command; CRASH_LOOP_DEPLOY for a DEPLOY; 0: none yet */
    raft_index index; /* of its entry */
    uint64_t asked;   /* the number of skips requested */
    uint64_t bogus;   /* the request id of the newest skip that must be rejected */
    struct sim_crash_marker markers[SIM_NODES_MAX];
};
#define CRASH_LOOP_DEPLOY UINT64_MAX
#define SIM_SKIPS         (UINT64_C(3) << 62) /* the request ids of skips count up from here */

void crash_loop_begin(struct sim *sim);
void crash_loop_on_event(struct sim *sim); /* operators check for halted nodes */
struct host_crash_marker crash_loop_marker(struct sim_node *node);
void crash_loop_applying(void *node, raft_index index);
bool crash_loop_store_halt(void *node, raft_index index);
void crash_loop_process_ended(struct sim_node *node);
/* The machine is about to apply the command of that number, or has just tried the DEPLOY. Returns
 * true if it must return INTERNAL. */
bool crash_loop_kills(struct sim_node *node, const struct machine_entry *entry, uint64_t number);
bool crash_loop_kills_deploy(struct sim_node *node, raft_index index);
bool crash_loop_may_kill_leader(struct sim *sim);
bool crash_loop_judge_skipped(struct sim_node *node, uint64_t number, enum error_code code);
void crash_loop_reply(struct sim_node *node, uint64_t request_id, const struct reply *reply);

/* ---- copies.c: data folders that go back to an older copy ---- */

struct sim_copies {
    bool taken;
    struct sim_copy *copies[SIM_NODES_MAX]; /* by node; null: it keeps its folder */
};

void copies_plan(struct sim *sim);
void copies_begin(struct sim *sim);
void copies_on_event(struct sim *sim);
void copies_end(struct sim *sim);

/* ---- restores.c: backups restored through the log ---- */

struct sim_restores {
    bool active, damaged;           /* a byte of it is wrong */
    struct raft_snapshot_meta meta; /* of the backup; its configuration is owned */
    struct buffer bytes;
    uint64_t nonce, id;
    uint64_t step; /* of replicated/replica/restore.c */
    size_t offset, piece;
    size_t leaves_at; /* the operator abandons the restore there */
    bool aborts;      /* it is aborted there instead */
    unsigned tries;
    struct buffer tables;  /* the file of its rows */
    unsigned receiver;     /* the node that is sent this file */
    uint32_t receivers;    /* the nodes that have taken it */
    raft_index rows_index; /* of the backup whose commit was sent last; 0: that has no rows */
    struct sim_asked_for { /* the backups that somebody has begun to restore */
        raft_index index;
        uint64_t state_hash;
        bool damaged;
    } * asked;
    size_t asked_count, asked_capacity;
};

void restores_begin(struct sim *sim);
void restores_on_event(struct sim *sim, struct sim_event *event);
void restores_write(const struct sim *sim, const struct sim_admin_request *admin,
                    struct buffer *out);
void restores_judge(struct sim_node *node, struct sim_admin_request *admin,
                    const struct reply *reply);
void restores_settled(struct sim *sim, const struct sim_admin_request *admin,
                      enum sim_outcome outcome);
void restores_checker(struct machine *table);
void restores_end(struct sim *sim);

/* ---- divergence.c: replicas whose state goes wrong ---- */

/* the request ids of an operator's choices count up from here */
#define SIM_CHOICES (UINT64_C(7) << 61)

struct sim_divergence {
    unsigned strikes; /* divergences that are still to be caused */
    uint64_t open_us; /* when divergence_is_open was last true */
    uint64_t *taints; /* the state hashes of wrong snapshots */
    size_t taint_count, taint_capacity;
};

void divergence_draw(struct sim *sim);
void divergence_begin(struct sim *sim);
void divergence_boot(struct host_ports *ports, struct machine *machine);
void divergence_on_event(struct sim *sim);
bool divergence_taints(const struct sim *sim, uint64_t state_hash);
bool divergence_is_open(struct sim *sim);
bool divergence_settled(struct sim_node *node);
void divergence_see_node(struct sim_node *node);

/* ---- rows.c: the SQL tables ---- */

void rows_changed(struct sim_node *node, raft_index index, struct slice changes);
void rows_job_begins(struct sim_node *node, const struct sql_job *job);
void rows_written(struct sim_node *node, const struct sql_job *job,
                  const struct sql_report *report);
row_reader rows_look_up; /* host_ports.look_up */
void rows_check_reply(struct sim_node *node, struct slice reply);
void rows_check_indexes(struct sim_node *node);
void rows_offered(struct sim_node *node);
void rows_selected(struct sim_node *node, const struct host_select *select);
void rows_free(struct sim *sim);
void rows_damage(struct sim_node *node); /* may damage the file of an ended process */
bool rows_are_lacking(const struct sim *sim);
bool rows_are_lost(struct sim *sim);
/* Returns the newest committed configuration, or null. */
const struct sim_configuration *rows_newest_configuration(const struct sim *sim);
uint64_t rows_hash_after(const struct sim *sim, raft_index index); /* as in struct sql_digest */
/* the file as it is in a backup */
void rows_make_file(struct sim *sim, struct sql_position position, struct buffer *out);

/* ---- lost_writes.c: stale pages in the SQL file ---- */

void lost_writes_before_job(struct sim_node *node, const struct sql_job *job);
void lost_writes_after_job(struct sim_node *node, const struct sql_job *job,
                           const struct sql_report *report);

/* ---- node.c: what is put between a host and the simulator ---- */

/* The last query that a leader has handed to a node (faults/handoffs.c). */
struct extension_handed {
    struct sim_node *leader; /* null: there is none */
    uint64_t request_id, body_hash;
    bool is_slow; /* it is queued for the background, or runs there */
    bool is_answered;
};

struct extension_node {
    bool spare;    /* it starts with --join: it is not a first member, or no longer one */
    bool rejected; /* it gave up rather than follow a leader that lacks committed entries */
    /* earlier incarnations, oldest first: what they had durable still counts */
    struct sim_incarnation *previous;
    size_t previous_count;
    uint64_t new_ended_us; /* when its last process of the new release ended; 0: never */

    /* Of the present process. */
    bool is_old;  /* it runs the old release (faults/levels.c) */
    unsigned app; /* the version that its host reports (versions_add); 0: none */
    struct sim_checker checker;
    struct extension_machine machine;
    void (*run)(void *job); /* the call in the background; null: none */
    void *job;
    uint64_t job_number, job_ends_us;
    bool abandons; /* the host waits for that call */
    struct extension_handed handed;
};

/* The steps of struct sim_extension with these names. */
void extension_new_host(struct sim_node *node, struct host_options *options,
                        struct settings *settings, struct host_ports *ports,
                        struct machine *machine);
void extension_check(struct sim_node *node);
void extension_free_host(struct sim_node *node);

/* ---- phases.c, plan.c ---- */

void phases_check(struct sim *sim); /* handles EVENT_PHASE */
void extension_plan(struct sim *sim);

/* ---- extension.c ---- */

extern const struct sim_extension extension_steps;

/* The kinds of events that wait while their node is paused. */
enum { EVENT_MEASURED = EVENT_EXTENSION + 1, EVENT_POLICY, EVENT_LONG_CALL };

/* The numbers of EVENT_EXTENSION. */
enum extension_event {
    EXTENSION_RESTORE,
    EXTENSION_RESTORE_STEP,
    EXTENSION_CRASH_LOOP,
    EXTENSION_COPIES,
    EXTENSION_DEPLOY,
    EXTENSION_DIVERGENCE,
    EXTENSION_SETTINGS,
    EXTENSION_SETTLE,
    EXTENSION_LEVELS,
    EXTENSION_DOWNGRADE,
    EXTENSION_BLACKOUT /* the last: an index is added, after which the next commit is awaited */
};

enum sim_disk_kind {
    SIM_DISK_MODEL,  /* a model of the store, fast */
    SIM_DISK_SQLITE, /* src/node/store itself on the lossy VFS */
};

/* The membership policy; only in seeds with operators. */
enum sim_policy {
    SIM_POLICY_DRAWN,
    SIM_POLICY_NONE,
    SIM_POLICY_SCRIPT, /* the app's policy.lua, or the default one */
    SIM_POLICY_RANDOM, /* random answers */
};

/* Whether operators deploy other versions. */
enum sim_deploying {
    SIM_DEPLOYS_DRAWN,
    SIM_DEPLOYS_NONE,
    SIM_DEPLOYS_ALWAYS,
};

/* The options of a run, in addition to struct sim_options. */
struct extension_options {
    enum sim_disk_kind disk;
    enum sim_policy policy;
    enum sim_deploying deploys;
    bool small_disks;  /* the model's disks are small, and fill up; false: drawn */
    bool purges;       /* operators ask for purges instead of snapshots */
    bool long_calls;   /* some commands and queries take many election timeouts; false: drawn */
    bool long_queries; /* many queries do, but no command; false: drawn */
    /* A bit for each node that needs slow_apply_us for every command and timer; 0: drawn. */
    uint64_t slow_nodes, slow_apply_us;
    bool uneven_steps; /* Each node counts other steps for a timer, as different releases may. */
    /* check only what clients and disks notice, to show that a mutant does harm */
    bool outcome_only;
    bool lost_writes; /* disks lose and misplace writes to the SQL file */
    bool restores;    /* operators also restore backups */
    bool clock_jumps; /* wall clocks are set often, so that leaders hold the time */
    bool levels;      /* nodes change between two releases, and operators finalize */
    /* the data folders of a majority are replaced by older copies, which ends the run */
    bool copies;
    bool divergence; /* nodes compare their states, and some diverge; false: drawn */
    bool crash_loop; /* a command kills each node that applies it, until it is skipped */
};

/* What a seed draws, in addition to struct sim_plan. */
struct extension_plan {
    bool mixed;          /* each process draws some settings of its own */
    bool small_disks;    /* disks have a limited capacity (disk/capacity.c) */
    unsigned long_calls; /* permille of the calls of the machine */
    bool long_queries;   /* those calls are mostly queries at the leader, and never commands */
    uint64_t slow_nodes, slow_apply_us; /* as in the options */
    uint64_t settings_us; /* the longest pause between changes of settings; 0: there are none */
    uint64_t deploys_us;  /* the longest pause between deploys; 0: there are none */
    enum sim_policy policy;
};

/* All that the extension knows of a run. module.c allocates it, and reads the counts after the run.
 */
struct extension_state {
    struct extension_options options;
    struct extension_plan drawn;
    struct extension_counts counts;
    struct extension_node nodes[SIM_NODES_MAX];

    /* The checks. */
    struct sim_ledger ledger;
    struct sim_stamps stamps;
    struct sim_rows *rows; /* the model of the SQL tables */

    /* Operators. */
    struct sim_operators operators;
    struct sim_settings settings;
    struct sim_deploys deploys;
    struct sim_levels levels;
    bool moved; /* some node has changed its address */

    /* The phases. */
    uint64_t settled_us;    /* in the majority phase: when the leader is checked next */
    bool was_stable;        /* the stable phase is over */
    bool repair_waited;     /* an abandoned restore has delayed a repair after all was healed */
    unsigned stable_leader; /* the node that must stay leader in stable_term */
    raft_term stable_term;
    bool stable_moving; /* the leader transfers leadership because of its slow disk */

    /* The workload and its faults. */
    struct buffer body; /* of the request that is being made */
    struct workload_history history[EXTENSION_KEYS];
    struct workload_era *eras;
    size_t era_count;
    struct sim_once once;
    struct sim_once_plan plan;
    struct sim_retrying_client retrying_clients[SIM_CLIENTS_MAX];
    struct sim_restores restores;
    struct sim_crash_loop crash_loop;
    struct sim_copies copies;
    struct sim_divergence divergence;
    struct workload_note *notes; /* by request number */
    size_t note_count, note_capacity;
    struct app_version versions[EXTENSION_VERSIONS + 1]; /* by the numbers of versions_add */
    struct sim_deploy last_deploy;                       /* the last one that was asked for */
    struct host_ports ports;                             /* the functions that divergence.c wraps */
    struct machine machine;
};

#endif
