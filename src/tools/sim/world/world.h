/* Virtual time: the queue of events, the random streams, and the plan that a seed draws before
 * anything happens. */
#ifndef MOONCLAVE_TOOLS_SIM_WORLD_WORLD_H
#define MOONCLAVE_TOOLS_SIM_WORLD_WORLD_H

#include "base/random.h"
#include "base/settings/settings.h"
#include "tools/sim/sim.h"

/* ---- world.c ---- */

/* For each kind of event: its handler, and whether the event waits while its node is paused. */
/* clang-format off */
#define SIM_EVENT_TABLE(X) \
    X(START, node_on_start, false)          /* a node's process begins */ \
    X(ITERATION, node_on_iteration, true)             /* the end of an event loop iteration */ \
    X(TIMER, node_on_timer, true) \
    X(DELIVER, network_on_deliver, true)    /* a packet arrives */ \
    X(ARRIVING, links_on_arriving, true)    /* a part of a packet arrives on a slow link */ \
    X(CONNECT, network_on_connect, false)   /* a node dials another */ \
    X(HELLO, network_on_hello, false)       /* a node repeats its hello on an open connection */ \
    X(PEER_LOST, network_on_peer_lost, true) /* a node notices a broken connection */ \
    X(DISK_DONE, disk_on_done, false)       /* the disk has done some writes, or a read */ \
    X(DISK_REPORT, disk_on_report, true)    /* the node learns of that */ \
    X(FILE_DONE, disk_on_file_done, false)  /* work on a snapshot's file is done */ \
    X(CLIENT, clients_on_client, false)     /* a client's turn */ \
    X(SUBMIT, clients_on_submit, true)      /* a request arrives at its node */ \
    X(OVERDUE, clients_on_overdue, true)    /* a request's deadline */ \
    X(FAULT, faults_on_fault, false)        /* the next fault */ \
    X(HEAL, faults_on_heal, false)          /* a partition ends */ \
    X(KILL, node_on_kill, false)            /* a stop takes too long */ \
    X(PHASE, phases_on_event, false)        /* checks whether the phase is over */ \
    X(DEPLOY, admin_on_deploy, false)       /* an app's next version is deployed */ \
    X(ADMIN, admin_on_submit, true)         /* an operator's request arrives at its node */ \
    X(CLOCKS, clocks_on_jump, false)        /* somebody sets wall clocks */ \
    X(HOLD, time_hold_on_event, true)       /* an operator acts on a hold of the time */ \
    X(FRONT, node_on_front, true)           /* for the test kit's front (struct sim_front) */ \
    X(TABLES, sql_on_event, true)        /* a job on the SQL tables is done, or reported */ \
    X(SELECTED, selects_on_event, true)     /* a SELECT is reported */ \
    X(VIEW, sim_policy_on_view, true)       /* the membership policy gets a view */
/* clang-format on */

enum sim_event_kind {
#define X(kind, handle, waits) EVENT_##kind,
    SIM_EVENT_TABLE(X)
#undef X
    /* This kind and all higher ones are the extension's. The higher ones wait during a pause. */
    EVENT_EXTENSION
};

struct sim_event {
    uint64_t at_us;
    uint64_t sequence; /* ties are broken by the order of pushing */
    void *data;        /* owned by the event; how it is freed depends on its kind */
    uint64_t number;
    /* the event is dropped if its node has restarted since; 0: it is always valid */
    uint32_t boot_id;
    uint16_t kind;
    uint16_t node;
};

#define X(kind, handle, waits) void handle(struct sim *sim, struct sim_event *event);
SIM_EVENT_TABLE(X)
#undef X

/* A stream is seeded by its number, so new ones go at the end. Some are used only by the extension.
 * A seed plays the same run only while the draws of each stream keep their order, so give a new
 * kind of draw a new stream. */
enum sim_stream {
    STREAM_PLAN,
    STREAM_NODES,
    STREAM_NETWORK,
    STREAM_DISK,
    STREAM_CLIENTS,
    STREAM_FAULTS,
    STREAM_SNAPSHOTS,
    STREAM_RETRYING,
    STREAM_SETTINGS,
    STREAM_POLICY,
    STREAM_CRASH_LOOP,
    STREAM_RESTORES,
    STREAM_DEPLOYS,
    STREAM_MOVES,
    STREAM_SLUGGISH,
    STREAM_CLOCKS,
    STREAM_BOOT_SETTINGS,
    STREAM_COPIES,
    STREAM_DIVERGENCE,
    STREAM_BLACKOUTS,
    STREAM_LINKS,
    STREAM_LONG_CALLS,
    STREAM_CAPACITY,
    STREAM_SQL,
    STREAM_SELECTS,
    STREAM_SLOW_APPLY,
    STREAM_LEVELS,
    STREAM_HOLDS,
    STREAMS
};

struct sim_world {
    uint64_t now_us;
    struct sim_event *heap;
    size_t count, capacity;
    uint64_t sequence;
    struct random random[STREAMS];
    uint64_t trace_hash;
};

void world_init(struct sim_world *world, uint64_t seed);
/* Schedules an event. The caller may fill in its number and data before it pushes another one. */
struct sim_event *world_push(struct sim_world *world, uint64_t delay_us, unsigned kind,
                             unsigned node);
/* Schedules an event for the node's present process. It is dropped if that process ends first. */
struct sim_event *world_push_to(struct sim_node *node, uint64_t delay_us, unsigned kind,
                                uint64_t number);
/* Takes the next event and advances the clock to it. Returns false if none is due by `until_us`;
 * the clock then advances to that time, unless it is UINT64_MAX. */
bool world_pop(struct sim_world *world, uint64_t until_us, struct sim_event *event);
/* Repeats an event at `until_us`, after all events that are already scheduled for that time. */
void world_defer(struct sim_world *world, const struct sim_event *event, uint64_t until_us);

/* Returns a random number from 0 to limit - 1, or 0 if the limit is 0. */
uint64_t world_draw(struct sim *sim, enum sim_stream stream, uint64_t limit);
/* Returns a random number from min to max, both included. */
uint64_t world_draw_between(struct sim *sim, enum sim_stream stream, uint64_t min, uint64_t max);
bool world_chance(struct sim *sim, enum sim_stream stream, unsigned permille);
/* Draws one of the given numbers. */
#define DRAW_ONE(sim, stream, ...) \
    ((const uint64_t[]){__VA_ARGS__}[world_draw( \
        (sim), (stream), sizeof((const uint64_t[]){__VA_ARGS__}) / sizeof(uint64_t))])

/* ---- plan.c ---- */

#define SIM_FAULTS_MAX 64 /* kinds of faults; sets of them are the bits of a uint64_t */

struct sim_plan {
    unsigned founders; /* the first members, which are the first nodes */
    unsigned nodes;    /* with the nodes of sim_join, or the extension's spares */
    unsigned clients;
    uint64_t safety_us;
    struct settings settings;
    uint64_t election_us;
    uint64_t slowest_us; /* the longest election timeout of any process */
    /* network */
    uint64_t latency_min_us, latency_max_us;
    unsigned drop, duplicate, late; /* permille */
    uint64_t late_max_us;           /* includes backlog_max_us */
    /* how long a packet may wait and travel on a slow link; 0: no link is slow */
    uint64_t backlog_max_us;
    unsigned reset_in_hello; /* permille */
    bool cut_in_flight;      /* a partition also stops packets under way */
    /* disk */
    uint64_t write_min_us, write_max_us, report_max_us;
    unsigned slow_write;  /* permille */
    uint32_t sluggish;    /* a bit for each node whose writes take longer in the safety phase */
    uint64_t sluggish_us; /* how much longer they take; may be 0 */
    /* nodes */
    uint64_t iteration_max_us; /* from a call of the host to the end of that loop iteration */
    uint64_t reading_clock_us; /* how long reading the clock may take, so that time slices end */
    uint64_t apply_slice_us;
    unsigned clock_drift_ppm;
    uint64_t restart_max_us;
    /* clients */
    uint64_t think_max_us;
    unsigned cancels; /* permille */

    /* wall clocks */
    uint64_t clocks_us; /* the longest pause between changes of wall clocks; 0: there are none */
    bool clocks_of_few; /* only the clocks of one minority are changed */
    /* faults */
    uint64_t fault_min_us, fault_max_us;
    unsigned weight[SIM_FAULTS_MAX]; /* by row of sim_extension.faults; 0: not in this seed */
    bool hides_refusals;             /* nodes do not learn that a connection was refused */
    bool sql_fail;                   /* the files of SQL tables meet crashes and I/O errors */
    /* Only the extension uses these. They share their random streams with the fields above.
     */
    unsigned spares;     /* nodes that operators may add; 0: there are no operators */
    unsigned store_dies; /* permille of writes that meet a crash */
    unsigned open_fails; /* permille of opens that meet a crash or an I/O error */
    uint32_t page_size, checkpoint_pages, snapshot_block;
    size_t snapshot_step;    /* the bytes of state that its state machine writes at a time */
    unsigned queries, lease; /* permille of its requests, and of its queries */
    size_t padding_max;      /* of its commands, in bytes */
    unsigned large;          /* permille of its commands with a large padding */
};

void plan_draw(struct sim *sim);
/* Returns whether the fault or request with this number is left out of the run. The ascending list
 * has the numbers to leave out, or with `only` the numbers to keep. */
bool trim_leaves_out(const uint32_t *numbers, size_t count, bool only, uint64_t number);

#endif
