/*
 * The simulator's API. A run is one seed: a whole cluster of real hosts on a virtual clock, network
 * and disk, under faults drawn from the seed, with the app's behaviour checked continuously. The
 * same options give the same run to the byte: the same trace hash and result on every machine and
 * with every compiler. phases.c describes the course of a run.
 */
#ifndef MOONCLAVE_TOOLS_SIM_SIM_H
#define MOONCLAVE_TOOLS_SIM_SIM_H

#include "base/buffer.h"
#include "base/error.h"
#include "base/settings/settings.h"
#include "node/host/event.h"
#include "replicated/request/request.h"
#include "tools/sim/moment.h"

#include <stdint.h>

#define SIM_CLIENTS_MAX 28

/* ---- the workload: what clients ask ---- */

/* A request of a client. `body` is [name, arguments], borrowed until the workload is called again.
 */
struct sim_ask {
    enum request_kind kind;
    enum consistency consistency; /* only for a query */
    uint32_t timeout_ms;          /* 0: drawn */
    struct slice body;
};

enum sim_outcome {
    OUTCOME_PENDING,
    OUTCOME_ANSWERED, /* by the state machine: a result, or its own error */
    OUTCOME_DEFINITE, /* an error that promises that the request was not applied */
    OUTCOME_UNKNOWN,
};

/* A request and its outcome. Slices are valid during the call. */
struct sim_operation {
    uint64_t number; /* counts requests from 1; 0: a command that api.lua has sent */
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

/* An app's workload. For any app, the simulator checks that every reply comes from the state
 * machine, that no command is applied twice, and that no read is stale. The workload checks whether
 * the replies are right for this app. It must be a pure function of the calls made so far, so that
 * the same seed sends the same requests. */
struct sim_workload {
    void *context;
    /* Makes the client's next request from `random`. Returns false if the client sends none now. */
    bool (*next)(void *context, unsigned client, uint64_t random, struct sim_ask *ask);
    /* Called once for each request, when its outcome is known or the run is over (UNKNOWN). */
    void (*ended)(void *context, const struct sim_operation *operation);
    /* Called when the first node applies a command. `ended` may come before or after. May be
     * null. */
    void (*applied)(void *context, uint64_t number, uint64_t index, uint64_t time_ms);
    /* Gets the state after `index` in canonical bytes: every `state_every` commands, and at the
     * end. `health` is the result of fsm_health for that state. May be null. */
    void (*state)(void *context, uint64_t index, struct slice state, struct slice health);
    uint64_t state_every; /* 0: at the end only */
};

/* ---- leaving things out of a seed: --faults, and the shrinker ---- */

/* The faults and requests to leave out of a run. They are still drawn, so that the rest of the run
 * is unchanged. */
struct sim_trim {
    uint64_t kinds;         /* bit f: faults of kind f do not strike (faults_kinds) */
    uint32_t disabled;      /* bit of enum sim_disturbance: that disturbance is turned off */
    const uint32_t *faults; /* the faults to leave out, by ascending numbers from 1 */
    size_t fault_count;
    /* the requests of the safety phase to leave out, by ascending numbers from 1 */
    const uint32_t *asks;
    size_t ask_count;
    bool only_faults, only_asks; /* the lists name what is kept instead */
};

/* The disturbances that the shrinker can turn off. Only the extension has the last two. */
/* clang-format off */
#define SIM_DISTURBANCE_TABLE(X) \
    X(drops) X(duplicates) X(late) /* of packets */ \
    X(resets)                      /* connections that break during their hellos */ \
    X(jitter)                      /* latencies that vary */ \
    X(slow_writes) X(slow_reports) /* of the disk */ \
    X(slow_turns)                  /* event loop iterations that take time */ \
    X(drift)                       /* monotonic clocks that run at different rates */ \
    X(cancels)                     /* clients that give up a request */ \
    X(deploys)                     /* of another version of the app */ \
    X(limits)                      /* small limits in place of the defaults */ \
    X(clocks)                      /* wall clocks that are set to another day or year */ \
    X(bandwidth)                   /* slow links */ \
    X(settings)                    /* operators who change settings */ \
    X(long_calls)                  /* commands and queries that take long */
/* clang-format on */

enum sim_disturbance {
#define X(name) SIM_DISTURBANCE_##name,
    SIM_DISTURBANCE_TABLE(X)
#undef X
        SIM_DISTURBANCES
};

const char *sim_disturbance_name(unsigned disturbance); /* null past the last */

/* A front serves HTTP clients and runs api.lua in each process of a manual run
 * (tools/bindings/sim/front.c). It submits to the host directly, with request ids from
 * SIM_FRONT_IDS on, and only within `poll` and `resume`. */
#define SIM_FRONT_IDS ((uint64_t)1 << 32)
struct sim_node;
struct sim_front {
    struct front *(*open)(struct sim_node *node);
    void (*close)(struct front *front); /* before the host is freed */
    /* Called after each iteration of the host's loop. Returns true if the host needs another. */
    bool (*poll)(struct front *front);
    /* Handles an EVENT_FRONT that the front has scheduled. */
    void (*resume)(struct front *front, uint64_t number, const struct blob *data);
    /* These are called with the arguments of the host's ports of the same names. */
    void (*reply)(struct front *front, uint64_t request_id, const struct reply *reply);
    void (*loaded)(struct front *front, struct slice bundle, struct slice config);
    void (*event)(struct front *front, enum event_type type, struct slice data);
};

struct sim_options {
    uint64_t seed;
    unsigned nodes; /* the size of the cluster, without the extension's spares; 0: drawn, 3 or 5 */
    unsigned clients;   /* 0: drawn, 1 to 20 */
    uint64_t safety_us; /* virtual length of the safety phase; 0: drawn */
    uint64_t start_ms;  /* the wall time at the beginning, since 1970; 0: a fixed day in 2023 */
    uint64_t state_bytes_max;            /* the cluster's setting; 0: no limit */
    struct settings_change settings;     /* replace the values that are drawn */
    const struct sim_workload *workload; /* null: the extension's (extension.h) */
    const struct sim_front *front;       /* may be null */
    struct sim_trim trim;                /* its arrays are borrowed until sim_finish */
    struct slice bundle;                 /* an app for the fsm VM; empty: the extension's machine */
    struct slice config;                 /* the app's, a msgpack map; empty: none */
    struct slice next; /* a bundle that is deployed at some moment of the run; empty: none */
    /* bit f: faults of kind f strike more often than all others, in every seed that can have
     * them */
    uint64_t frequent;
    /* half of the messages between nodes are late, so that elections meet many old ones */
    bool late;
    bool slow_links; /* some links have little bandwidth; false: drawn */
    bool manual; /* there are no faults, clients or phases: everything comes from the calls below */
    /* Appends the membership policy's decision for a leader's view, usually by calling
     * sim_policy_decide. Only for a manual run; null: there is no policy. */
    void (*policy)(void *context, unsigned node, struct slice view, struct buffer *decision);
    bool
        statefulset; /* the nodes have that policy as their default, and the ids pod-0, pod-1 ... */
    /* the run ends after so many calls of raft_step, without a check of progress; 0: never */
    uint64_t steps_max;
    const struct sim_extension *extension; /* see extension.h; &sim_defaults for none */
    struct extension_state *extra;         /* the extension's data, borrowed */

    /* Observers, each of which may be null. `what` describes a fault: "n2 for 0.250 s". */
    void *context;
    void (*struck)(void *context, uint64_t number, const char *kind, uint64_t at_us,
                   const char *what);
    /* Called when the first node runs a newly deployed version of the app. */
    void (*deployed)(void *context, uint64_t at_us, uint64_t index);
    /* Called when a timer's command has raised a Lua error. `reply` is the body of that error. */
    void (*timer_failed)(void *context, struct slice command, struct slice reply);
    /* Called when the first node has applied an entry of an app with SQL tables, and with the index
     * 0 at the end of the run. `changes` is as in replicated/rows/changes.h. `sql` is the app's
     * fsm_sql, or empty while a column is being filled. */
    void (*changed)(void *context, uint64_t index, struct slice changes, struct slice sql);
    void (*trace)(void *context, const char *line); /* a readable line for each event */
    void (*moment)(void *context, const struct sim_moment *moment);
};

/* The situations that a run counts, which `moonclave sim --situations` prints. */
/* clang-format off */
#define SIM_COVERAGE_TABLE(X) \
    /* requests */ \
    X(commands_ok) X(commands_failed) X(commands_unknown) X(queries_ok) X(queries_failed) \
    X(lease_reads) X(session_requests_ok) X(cancelled) X(deploys_asked) \
    /* processes and clocks */ \
    X(starts) X(crashes) X(crashes_midway) X(crashes_all) X(stops) X(pauses) X(fsm_exhausted) \
    X(clock_jumps) X(clock_rates) X(clocks_set) /* to another day or year */ \
    X(time_holds) X(time_holds_of_new_leaders) /* of the replicated time */ \
    X(time_holds_confirmed) X(time_holds_corrected) /* how they have ended */ \
    /* the network */ \
    X(messages) X(message_entries) X(forwards) X(forward_replies) X(state_notes) X(clock_requests) \
    X(dropped) X(duplicated) X(chunks_lost) X(late) /* delayed beyond an election timeout */ \
    X(across_restarts) /* messages that outlived their sender's or receiver's process */ \
    X(with_slow_links) X(slow_packets) /* took longer than an election timeout on a slow link */ \
    X(hellos) X(hellos_rejected) X(resets) X(leaders_gone) X(leaders_thought_gone) \
    X(partitions) X(one_way_partitions) X(bridges) X(stranded) \
    /* disks */ \
    X(persists) X(persisted_entries) X(truncations) X(log_reads) X(compactions) \
    X(slow_disks) X(full_disks) X(rejections) X(snapshot_rejections) X(disk_errors) \
    X(lost_writes) /* queued, and not durable when the node crashed */ \
    X(kept_writes) /* durable when the node crashed, and not reported yet */ \
    X(snapshots_taken) X(snapshots_abandoned) X(snapshots_installed) \
    X(snapshots_resumed)  /* a part of an incoming snapshot was there already */ \
    X(snapshots_restored) /* into a machine, at a start or after an install */
/* clang-format on */

struct sim_coverage {
#define X(name) uint64_t name;
    SIM_COVERAGE_TABLE(X)
#undef X
};

struct sim_result {
    bool ok;
    bool cut;           /* ended by steps_max */
    char invariant[48]; /* the first that was violated; "" when ok */
    char detail[512];
    uint64_t violation_us; /* virtual time */
    uint64_t violation_step;
    uint64_t violation_index; /* of the command on which nodes disagree; 0: another violation */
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

/* Begins a run. It copies the options, and borrows the memory that they point to. */
struct sim *sim_new(const struct sim_options *options);
/* Runs until this virtual time, or to the run's end. Returns false once the run is over. */
bool sim_advance(struct sim *sim, uint64_t until_us);
/* Ends the run and frees it. `result` may be null. */
void sim_finish(struct sim *sim, struct sim_result *result);

/* ---- for the workload and the observers, which may call these at any time ---- */

/* Ends the run with a violation. Returns false, and does nothing, if it has one already. */
bool sim_violate(struct sim *sim, const char *invariant, const char *detail);

/* Makes `changes` in a private copy of the SQL tables, which is empty at first, and then runs a
 * SELECT (replicated/rows/select.h) on that copy. No fault strikes the copy, and the run is not
 * affected. The caller frees outcome->body. */
struct select_outcome;
void sim_select(struct sim *sim, struct slice changes, struct slice select,
                struct select_outcome *outcome);

/* ---- by hand: for a manual run, between two sim_advance; nodes count from 0 ---- */

uint64_t sim_now_us(const struct sim *sim);
unsigned sim_nodes(const struct sim *sim);
const struct sim_result *sim_so_far(struct sim *sim); /* the result until now */

/* Moves the time forward by up to `max_us` without simulating it, if the cluster is healthy and has
 * had no new entry for `quiet_us` (idle.c). The nodes must have had the time to notice any fault.
 */
void sim_skip_idle(struct sim *sim, uint64_t quiet_us, uint64_t max_us);

/* Sends a request to a node. Returns the operation's number, or 0 if the node is down. The outcome
 * comes through workload->ended. */
uint64_t sim_ask(struct sim *sim, unsigned node, const struct sim_ask *ask);

/* Submits a REQUEST_LIVE, and drops the reply to an earlier one. Returns false if the node is down
 * or paused. */
bool sim_live(struct sim *sim, unsigned node, struct slice body);
struct reply sim_live_reply(const struct sim *sim); /* an empty body: not answered yet */

/* Deploys a bundle through a node, or with an empty bundle makes the node take a snapshot. Returns
 * false if the node is down. The flags are the deploy's shorten_retention and keep_data. */
bool sim_admin(struct sim *sim, unsigned node, struct slice bundle, bool shortens_retention,
               bool keeps_data);
/* Like sim_admin, for any other admin request. `body` is [action, arguments], and is copied. */
bool sim_operate(struct sim *sim, unsigned node, struct slice body);
/* Returns whether the last admin request has ended. The reply is valid until the next one. Its body
 * is empty if the node has died. */
bool sim_admin_done(const struct sim *sim, struct reply *reply);

/* Starts a node with an empty data folder and --join. The node must be down, or have the next
 * unused number. `labels` is a msgpack map, and is copied. */
void sim_join(struct sim *sim, unsigned node, struct slice labels);
/* Returns why the cluster has rejected the node's last sim_join, or null. */
const struct error *sim_join_error(const struct sim *sim, unsigned node);

/* Runs the policy of the app that a running node has loaded, and fails as policy_vm_decide does.
 * Appends the lines that the policy logs to `log`, which may be null. */
enum error_code sim_policy_decide(struct sim *sim, unsigned node, struct slice view,
                                  struct buffer *decision, struct buffer *log, struct error *error);

/* The faults that sim_inject causes, and the meaning of its `amount`. From `cut` on, the amount is
 * the number of the other node. */
/* clang-format off */
#define SIM_INJECTION_TABLE(X) \
    X(crash) X(stop) X(start) /* a node stays down until it is started */ \
    X(leave)                  /* announces a stop, with a delay of so many microseconds */ \
    X(pause) X(disk_full) X(disk_slow) X(disk_stall) /* for so many microseconds */ \
    X(disk_latency)           /* from now on every write takes so many microseconds longer */ \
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
/* Returns whether there is a leader, every running member has applied its log, and every request is
 * answered. */
bool sim_settled(struct sim *sim);
/* Appends the map of host_status. With `with_app`, the map also has the result of fsm_dormant as
 * `dormant`, and that of fsm_health as `app_health` if the node can run the app's health functions.
 * Returns false if the node is down. */
bool sim_status(struct sim *sim, unsigned node, bool with_app, struct buffer *out);
/* Appends the app's state in its canonical encoding. Returns false if the node has none. */
bool sim_state(struct sim *sim, unsigned node, struct buffer *out);

#endif
