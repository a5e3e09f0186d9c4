/* Virtual time: the queue of events, the random streams, and the plan that a seed draws before
 * anything happens. */
#ifndef MOONCLAVE_SIM_WORLD_WORLD_H
#define MOONCLAVE_SIM_WORLD_WORLD_H

#include "base/random.h"
#include "host/settings.h"
#include "sim/sim.h"

/* ---- world.c ---- */

/* For each kind of event: its handler, and whether the event waits while its node is paused. */
/* clang-format off */
#define SIM_EVENT_TABLE(X) \
    X(START, node_on_start, false)          /* a node's process begins */ \
    X(TURN, node_on_turn, true)             /* the end of a turn of the node's loop */ \
    X(TIMER, node_on_timer, true) \
    X(DELIVER, network_on_deliver, true)    /* a packet arrives */ \
    X(ARRIVING, links_on_arriving, true)    /* a part of a packet arrives on a slow link */ \
    X(CONNECT, network_on_connect, false)   /* a node dials another */ \
    X(HELLO, network_on_hello, false)       /* a node repeats its hello on an open connection */ \
    X(PEER_LOST, network_on_peer_lost, true) /* a node notices a broken connection */ \
    X(DISK_DONE, disk_on_done, false)       /* a batch of writes, or a read, has reached the disk */ \
    X(DISK_REPORT, disk_on_report, true)    /* the node learns of that */ \
    X(FILE_DONE, disk_on_file_done, false)  /* work on a snapshot's file is done */ \
    X(MEASURED, disk_on_measured, true)     /* the node learns how full its disk is */ \
    X(CLIENT, clients_on_client, false)     /* a client's turn */ \
    X(SUBMIT, clients_on_submit, true)      /* a request arrives at its node */ \
    X(OVERDUE, clients_on_overdue, true)    /* a request's deadline */ \
    X(FAULT, faults_on_fault, false)        /* the next fault */ \
    X(HEAL, faults_on_heal, false)          /* a partition ends */ \
    X(KILL, node_on_kill, false)            /* a stop takes too long */ \
    X(EXTENSION, sim_on_extension, false)   /* the extension has scheduled it */ \
    X(PHASE, sim_on_phase, false)           /* checks whether the phase is over */ \
    X(SETTINGS, settings_on_event, false)   /* an operator changes settings */ \
    X(POLICY, policy_on_decided, true)      /* a membership policy answers */ \
    X(DEPLOY, deploys_on_event, false)      /* an app's next version is deployed */ \
    X(CLOCKS, clocks_on_jump, false)        /* somebody sets wall clocks */ \
    X(LONG_CALL, long_calls_on_event, true) /* a call in the background goes on, or ends */ \
    X(FRONT, node_on_front, true)           /* for the test kit's front (struct sim_front) */ \
    X(TABLES, tables_on_event, true)        /* a job on the SQL tables is done, or reported */ \
    X(SELECTED, selects_on_event, true)     /* a SELECT is reported */
/* clang-format on */

enum sim_event_kind {
#define X(kind, handle, waits) EVENT_##kind,
    SIM_EVENT_TABLE(X)
#undef X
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

/* A stream is seeded by its number, so new ones go at the end. */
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
    STREAM_POISON,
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
    STREAM_TABLES,
    STREAM_SELECTS,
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
struct sim_event *world_push(struct sim_world *world, uint64_t delay_us, enum sim_event_kind kind,
                             unsigned node);
/* Schedules an event for the node's present process. It is dropped if that process ends first. */
struct sim_event *world_push_to(struct sim_node *node, uint64_t delay_us, enum sim_event_kind kind,
                                uint64_t number);
/* Takes the next event and advances the clock to it. Returns false if none is due by `until_us`;
 * the clock then advances to that time, unless it is UINT64_MAX. */
bool world_pop(struct sim_world *world, uint64_t until_us, struct sim_event *event);
/* Repeats an event at `until_us`, after all events that are already scheduled for that time. */
void world_defer(struct sim_world *world, const struct sim_event *event, uint64_t until_us);

/* 0 to limit - 1; 0 if the limit is 0 */
uint64_t draw(struct sim *sim, enum sim_stream stream, uint64_t limit);
/* both included */
uint64_t draw_between(struct sim *sim, enum sim_stream stream, uint64_t min, uint64_t max);
bool chance(struct sim *sim, enum sim_stream stream, unsigned permille);
/* Draws one of the given numbers. */
#define DRAW_ONE(sim, stream, ...) \
    ((const uint64_t[]){__VA_ARGS__}[draw( \
        (sim), (stream), sizeof((const uint64_t[]){__VA_ARGS__}) / sizeof(uint64_t))])

/* ---- plan.c ---- */

/* For each fault: in how many of a thousand seeds it occurs, and its greatest weight there. The
 * order matters: plan.c and faults/faults.c name ranges of rows. */
/* clang-format off */
#define SIM_FAULT_TABLE(X) \
    X(crash, 500, 8) X(crash_midway, 600, 10) X(crash_all, 300, 3) X(crash_leader, 500, 8) X(stop, 200, 3) \
    X(pause, 400, 6) X(partition, 400, 6) X(one_way, 400, 6) X(bridge, 250, 4) X(isolate_leader, 500, 8) \
    X(strand_leader, 400, 8) X(reset, 300, 6) X(disk_full, 250, 4) X(disk_slow, 350, 5) \
    X(disk_error, 150, 2) X(clock_jump, 200, 3) X(wipe, 80, 1) X(bit_rot, 200, 3) X(lost_tail, 100, 2) \
    X(clock_rate, 250, 4) X(no_memory, 200, 3) X(join, 800, 5) X(rejoin, 700, 3) X(remove, 600, 4) \
    X(promote, 500, 5) X(demote, 500, 5) X(replace, 500, 5) X(transfer, 800, 10) X(priority, 200, 3) \
    X(forget, 400, 4) X(snapshot, 400, 6) X(move, 150, 4) X(refuse, 300, 8) X(blackout, 500, 8)
/* clang-format on */

enum sim_fault {
#define X(name, in_seed, weight_max) FAULT_##name,
    SIM_FAULT_TABLE(X)
#undef X
        FAULTS
};

struct sim_plan {
    unsigned founders; /* the first members, which are the first nodes */
    unsigned nodes;    /* with the spares, which are down until an operator starts them */
    unsigned clients;
    uint64_t safety_us;
    struct settings settings;
    uint64_t election_us;
    bool mixed;          /* each process draws some settings of its own */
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
    unsigned slow_write; /* permille */
    /* the scale of small disks, in bytes (disk/capacity.c); 0: disks have no limit */
    uint64_t disk_overhead;
    unsigned sluggish;    /* the node whose writes take longer in the safety phase */
    uint64_t sluggish_us; /* how much longer they take; may be 0 */
    unsigned store_dies;  /* permille of writes during which the machine dies */
    /* permille of opens during which the machine dies or an I/O error occurs */
    unsigned open_fails;
    uint32_t page_size, checkpoint_pages, snapshot_block;
    size_t snapshot_step; /* the bytes of state that the extension's machine writes at a time */
    /* nodes */
    uint64_t turn_max_us;      /* from a completion to the end of the turn; 0: at once */
    uint64_t reading_clock_us; /* how long reading the clock may take, so that time slices end */
    uint64_t apply_slice_us;
    /* permille of the calls of the machine; 0: nodes have no thread for them */
    unsigned long_calls;
    unsigned clock_drift_ppm;
    uint64_t restart_max_us;
    /* clients */
    uint64_t think_max_us;
    unsigned queries, lease, cancels; /* permille */
    size_t padding_max;
    unsigned large; /* permille of commands with a large padding */
    /* operators */
    uint64_t settings_us; /* the longest pause between changes of settings; 0: there are none */
    enum sim_policy policy;
    /* the longest pause between deploys, or the time of an app's next version; 0: none */
    uint64_t deploys_us;
    uint64_t clocks_us; /* the longest pause between changes of wall clocks; 0: there are none */
    bool clocks_of_few; /* only the clocks of one minority are changed */
    /* faults */
    uint64_t fault_min_us, fault_max_us;
    unsigned weight[FAULTS];
    unsigned weights; /* their sum */
};

void plan_draw(struct sim *sim);
/* Is this number left out of the run? The ascending list has the numbers that are, or with `only`
 * those that are not. */
bool trim_leaves_out(const uint32_t *numbers, size_t count, bool only, uint64_t number);

#endif
