/*
 * What the simulator's files share: the world, its nodes, and the memory of the checks. Everything belongs to one
 * struct sim, from sim_new to sim_finish. The headers included here are shared, too.
 *
 * Rules that keep a run replayable: every draw comes from one of the seeded streams; time is integers; nothing depends
 * on an address; every event goes through world.c and into the trace hash.
 */
#ifndef MOONCLAVE_SIM_INTERNAL_H
#define MOONCLAVE_SIM_INTERNAL_H

#include "base/random.h"
#include "host/host.h"
#include "sim/world/clients.h"
#include "sim/faults/deploys.h"
#include "sim/faults/operators.h"
#include "sim/extension.h"
#include "sim/record.h"
#include "sim/faults/settings.h"
#include "sim/checks/snapshots.h"
#include "sim/trace.h"
#include "sim/sim.h"

#define SIM_ROUNDS    512 /* echoes of older rounds cannot be dated */
#define NOBODY        UINT32_MAX
#define WALL_BEGAN_MS 1700000000000u

struct sim;
struct sim_node;
struct sim_configuration;
struct sim_ledger;
struct policy_vm;

/* ---- world.c: events in the order of virtual time, randomness, the trace ---- */

/* For each kind of event: its handler, and whether it waits while its node is paused. */
/* clang-format off */
#define SIM_EVENT_TABLE(X) \
    X(START, node_on_start, false)          /* a node's process begins */ \
    X(TURN, node_on_turn, true)             /* the end of a turn of the node's loop */ \
    X(TIMER, node_on_timer, true) \
    X(DELIVER, network_on_deliver, true)    /* a packet arrives */ \
    X(CONNECT, network_on_connect, false)   /* a node dials another */ \
    X(HELLO, network_on_hello, false)       /* a node repeats its hello on an open connection */ \
    X(PEER_LOST, network_on_peer_lost, true) /* a node notices a broken connection */ \
    X(DISK_DONE, disk_on_done, false)       /* a batch of writes, or a read, has reached the disk */ \
    X(DISK_REPORT, disk_on_report, true)    /* the node learns that */ \
    X(FILE_DONE, disk_on_file_done, false)  /* work on a snapshot's file is done */ \
    X(CLIENT, clients_on_client, false)     /* a client's turn */ \
    X(SUBMIT, clients_on_submit, true)      /* a request arrives at its node */ \
    X(OVERDUE, clients_on_overdue, true)    /* a request's deadline */ \
    X(FAULT, faults_on_fault, false)        /* the next fault */ \
    X(HEAL, faults_on_heal, false)          /* a partition ends */ \
    X(KILL, node_on_kill, false)            /* a stop takes too long */ \
    X(OWN, sim_on_own, false)               /* what the own workload has scheduled (own.h) */ \
    X(PHASE, sim_on_phase, false)           /* checks whether the phase is over */ \
    X(SETTINGS, settings_on_order, false)   /* an operator changes settings */ \
    X(POLICY, policy_on_decided, true)      /* a membership policy answers */ \
    X(DEPLOY, deploys_on_event, false)      /* an app's next version is deployed */ \
    X(STRAY, divergence_on_event, false)         /* a state diverges, or an operator chooses one */ \
    X(CLOCKS, clocks_on_jump, false)        /* somebody sets wall clocks */
/* clang-format on */

enum sim_event_kind {
#define X(kind, handle, waits) EVENT_##kind,
    SIM_EVENT_TABLE(X)
#undef X
};

#define X(kind, handle, waits) void handle(struct sim *sim, struct sim_event *event);
SIM_EVENT_TABLE(X)
#undef X

struct sim_event {
    uint64_t at_us;
    uint64_t order; /* ties are broken by the order of pushing */
    void *data;     /* owned by the event; how it is freed depends on its kind */
    uint64_t number;
    uint32_t lifetime; /* the node's; in another lifetime the event is dropped; 0: always valid */
    uint16_t kind;
    uint16_t node;
};

enum sim_stream {
    STREAM_PLAN,
    STREAM_NODES,
    STREAM_NETWORK,
    STREAM_DISK,
    STREAM_CLIENTS,
    STREAM_FAULTS,
    STREAM_SNAPSHOTS,
    STREAM_ONCE, /* regulars and what they need */
    STREAM_SETTINGS,
    STREAM_POLICY,
    STREAM_POISON,
    STREAM_RESTORES,
    STREAM_DEPLOYS,
    STREAM_MOVES,
    STREAM_SLUGGISH,
    STREAM_CLOCKS,
    STREAM_LIVES, /* settings that differ from node to node */
    STREAM_COPIES,
    STREAM_DIVERGENCE,
    STREAM_BLACKOUTS,
    STREAMS
};

struct sim_world {
    uint64_t now_us;
    struct sim_event *heap;
    size_t count, capacity;
    uint64_t order;
    struct random random[STREAMS];
    uint64_t trace_hash;
};

void world_init(struct sim_world *world, uint64_t seed);
void world_deinit(struct sim_world *world); /* the heap must be empty */
struct sim_event *world_push(struct sim_world *world, uint64_t delay_us, enum sim_event_kind kind, unsigned node);
/* The next event that is due by then; advances the clock. */
bool world_pop(struct sim_world *world, uint64_t until_us, struct sim_event *event);
/* An event for this lifetime of the node; dropped in the next one. */
struct sim_event *world_push_to(struct sim_node *node, uint64_t delay_us, enum sim_event_kind kind, uint64_t number);
void world_defer(struct sim_world *world, const struct sim_event *event, uint64_t until_us);

uint64_t draw(struct sim *sim, enum sim_stream stream, uint64_t limit); /* 0 ... limit - 1; 0 for limit 0 */
uint64_t draw_between(struct sim *sim, enum sim_stream stream, uint64_t least, uint64_t most);
bool chance(struct sim *sim, enum sim_stream stream, unsigned permille);
/* One of the given numbers. */
#define DRAW_ONE(sim, stream, ...) \
    ((const uint64_t[]){__VA_ARGS__}[draw((sim), (stream), sizeof((const uint64_t[]){__VA_ARGS__}) / sizeof(uint64_t))])

/* ---- plan.c: what a seed draws before anything happens ---- */

/* How often a fault is part of a seed (permille), and its greatest weight there. */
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
#define X(name, in_seed, weight_most) FAULT_##name,
    SIM_FAULT_TABLE(X)
#undef X
        FAULTS
};

/* faults.c, and operators.c for what people do. */
#define X(name, in_seed, weight_most) void strike_##name(struct sim *sim);
SIM_FAULT_TABLE(X)
#undef X

struct sim_plan {
    unsigned founders; /* the first members: nodes 0 ... founders - 1 */
    unsigned nodes;    /* with the spares, which are down until an operator starts them */
    unsigned clients;
    uint64_t safety_us;
    struct settings settings;
    uint64_t election_us;
    bool mixed;          /* each lifetime of a node has its own settings ... */
    uint64_t slowest_us; /* ... with this election timeout at most */
    /* network */
    uint64_t latency_least_us, latency_most_us;
    unsigned drop, duplicate, late; /* permille */
    uint64_t late_most_us;
    unsigned reset_in_hello; /* permille */
    bool cut_in_flight;      /* a partition also stops packets under way */
    /* disk */
    uint64_t write_least_us, write_most_us, report_most_us;
    unsigned slow_write;  /* permille */
    unsigned sluggish;    /* this node's writes take longer, until the faults end ... */
    uint64_t sluggish_us; /* ... by this much; 0: they do not */
    unsigned store_dies;  /* permille of writes during which the machine dies */
    unsigned open_fails;  /* permille: the machine dies, or an I/O error occurs, during an open */
    uint32_t page_size, checkpoint_pages, snapshot_block;
    size_t snapshot_step; /* bytes of the C machine's state written at a time */
    /* nodes */
    uint64_t turn_most_us;     /* from a completion to the end of the turn; 0: at once */
    uint64_t reading_clock_us; /* how long reading the clock may take: ends slices */
    uint64_t apply_slice_us;
    unsigned clock_drift_ppm;
    uint64_t restart_most_us;
    /* clients */
    uint64_t think_most_us;
    unsigned queries, stale, lease, cancels; /* permille */
    size_t padding_most;
    unsigned large;       /* permille of commands with a large padding */
    uint64_t settings_us; /* longest pause between changes of settings; 0: there are none */
    enum sim_policy policy;
    uint64_t deploys_us; /* longest pause between deploys, or the moment of the next version; 0: none */
    uint64_t clocks_us;  /* longest pause between changes of wall clocks; 0: there are none */
    bool clocks_of_few;  /* ... always those of the same minority */
    /* faults */
    uint64_t fault_least_us, fault_most_us;
    unsigned weight[FAULTS];
    unsigned weights; /* their sum */
};

void plan_draw(struct sim *sim);
/* Is this number left out? The list has the numbers that are, or (`only`) those that are not. */
bool trim_leaves_out(const uint32_t *numbers, size_t count, bool only, uint64_t number);

/* ---- disk.c: what survives a crash (its parts: disk.h) ---- */

struct sim_log { /* entry i at index i + 1; payload references are owned */
    struct raft_entry *entries;
    size_t count, capacity;
};

struct sim_mark { /* an index as it will be once the queue is done */
    raft_term term;
    uint64_t chain;
    uint64_t time_ms;
};

enum sim_disk_op_kind {
    DISK_PERSIST,
    DISK_BOOTSTRAP,
    DISK_READ,
    DISK_TIDY,  /* the store's own maintenance */
    DISK_ADOPT, /* switches to a finished snapshot: disk_switch.c */
    DISK_INSTALL,
    DISK_COMPACT,
    DISK_FILE, /* reports only: work on snapshots' files */
};

struct sim_real;

struct sim_disk_op {
    enum sim_disk_op_kind kind;
    struct raft_persist persist; /* its entries are the core's, borrowed until reported */
    uint64_t seal;               /* hash of the entries: the core must not change them meanwhile */
    struct blob *configuration;  /* BOOTSTRAP */
    uint64_t cluster;
    uint64_t token; /* READ */
    raft_index first, last;
    size_t bytes_max;
    struct host_snapshot_job *job; /* ADOPT, INSTALL, COMPACT; owned */
};

struct sim_disk {
    /* durable */
    uint64_t incarnation, cluster;
    struct blob *configuration; /* at index 0; null: blank */
    struct raft_hard_state hard_state;
    struct sim_log log;
    raft_index committed; /* as reported along with the writes */
    struct sim_snapshots snapshots;
    enum host_consistency consistency; /* the host's mark */
    bool convicted; /* for the checks: the node has learned that its state is wrong, and may still have that state */
    /* of this lifetime */
    struct sim_disk_op *ops; /* a queue: head ... head + count */
    size_t head, count, capacity;
    size_t batch;        /* operations being carried out; 0: idle */
    bool retries;        /* the next write repeats what was refused */
    bool refusing;       /* a refusal is under way to the node: writes until then are refused, too */
    uint64_t sequence;   /* of the last write queued */
    uint64_t report_us;  /* when the last report arrives: reports are in order */
    uint64_t asked_us;   /* since when writes are under way without a report; 0: none is */
    uint64_t stalled_us; /* when writes were last found to stall, or to be slow several times; 0: never */
    unsigned slow_row;   /* the last writes in a row that were slow */
    struct raft_hard_state intended_hard_state;
    struct sim_mark *intended;
    size_t intended_count, intended_capacity;
    /* faults */
    uint64_t full_until_us, slow_until_us, stands_until_us;
    bool fail_next;
    bool rotten;               /* damaged, and nobody has noticed yet */
    raft_index rot_index;      /* of the model: the damaged entry; 0: the hard state */
    struct raft_position lost; /* the log ended here before it lost reported entries to damage; index 0: it has not */
    struct sim_real *real;     /* the real store; null: there is only the model */
};

void disk_init(struct sim *sim, struct sim_disk *disk, uint64_t incarnation);
void disk_deinit(struct sim_disk *disk);
bool disk_begin(struct sim_node *node); /* a lifetime begins; false: the node cannot start now */
/* Writes have lately taken an election timeout or longer, so the leader may have transferred leadership. */
bool disk_has_stalled(const struct sim_node *node);
void disk_heal(struct sim_node *node); /* ends its faults, except for damage */
/* Damages durable data; false: there is none. */
bool disk_rot(struct sim_node *node);
/* The node is down, and the newest batch of its real store's journal is damaged; false: there is none. */
bool disk_rot_last_batch(struct sim_node *node);
void disk_lose_power(struct sim_node *node);       /* crashes the node, with the real store, by a power cut */
bool disk_lacks_lost(const struct sim_disk *disk); /* its log has not reached `lost` again */
/* The node is down and loses its last durable writes; false: there are none. */
bool disk_lose_tail(struct sim_node *node);
/* Settles whether the damage is harmless or the node is lost. */
void disk_settle(struct sim_node *node);
void disk_crash(struct sim_node *node); /* a prefix of the outstanding writes is done, the rest is lost */
void disk_note_persist(struct sim_node *node, const struct raft_persist *persist);
void disk_note_bootstrap(struct sim_node *node, struct slice configuration, uint64_t cluster);
void disk_note_read(struct sim_node *node, uint64_t token, raft_index first, raft_index last, size_t bytes_max);
void disk_note_snapshot(struct sim_node *node, const struct host_snapshot_job *job); /* copies */
void disk_report_free(void *report);
/* What the model gives to START; the caller frees runs, configurations and skips. */
void disk_durable(const struct sim_disk *disk, struct raft_durable *durable);
const struct raft_durable *disk_found(const struct sim_node *node); /* what the real store says; null: the model */
/* Durable, in the log or under the snapshot; 0: not there. */
raft_term disk_term(const struct sim_disk *disk, raft_index index);

/* ---- network.c ---- */

struct sim_packet;

struct sim_network {
    /* A connection between two processes, [lower][higher]: the death of either closes it. */
    bool open[SIM_NODES_MAX][SIM_NODES_MAX];
    bool blocked[SIM_NODES_MAX][SIM_NODES_MAX];              /* [from][to] */
    uint64_t refused_until_us[SIM_NODES_MAX][SIM_NODES_MAX]; /* connections are refused, although both nodes live */
    unsigned stranded;        /* the node whose packets under way are delayed; NOBODY: none */
    uint64_t partition;       /* counts partitions, so that each heal ends its own */
    bool calm[SIM_NODES_MAX]; /* nothing is lost, duplicated or late between two calm nodes */
};

void network_send(struct sim_node *node, const struct raft_message *message);
void network_forward(struct sim_node *node, const struct raft_id *to, uint64_t request_id,
                     const struct request *request);
void network_forward_reply(struct sim_node *node, const struct raft_id *to, uint64_t request_id,
                           const struct reply *reply);
void network_send_clock_request(struct sim_node *node, const struct raft_id *to);
void network_send_state_note(struct sim_node *node, const struct raft_id *to, struct slice note);
void network_peers(struct sim_node *node, const struct host_peer *peers, size_t count);
void network_packet_drop(void *packet);
void network_break(struct sim *sim, unsigned a, unsigned b);                      /* both notice after a while */
void network_refuse(struct sim *sim, unsigned a, unsigned b, uint64_t length_us); /* breaks, and refuses new ones */
void network_node_died(struct sim_node *node);
void network_heal(struct sim *sim, unsigned a, unsigned b); /* both ways */
void network_move(struct sim_node *node);                   /* the node is down, and gets another address */
void network_dial_soon(struct sim_node *node);              /* dials every wanted node without a connection */

/* ---- machine.c: the replicated machine of one lifetime, watched ---- */

/* A version that is being deployed; version 0: none. */
struct sim_upgrade {
    unsigned version; /* its place + 1 */
    struct machine_entry entry;
    struct machine_versions versions;
    uint64_t before; /* the state's hash */
};

struct sim_machine {
    struct sim_node *node;
    struct machine inner; /* the fsm VM, or the own workload's */
    struct fsm *fsm;      /* null: the own workload's */
    bool loaded;
    unsigned code; /* the version of the app that it runs, its place + 1 (deploys.h); 0: none */
    bool staging;  /* a backup is being received */
    struct sim_upgrade upgrade;
    raft_index applied; /* last index applied in this lifetime, or restored */
    bool restoring;
    uint64_t skew, sum;        /* divergence.c: what its hashes are off by; the hash of the open snapshot's contents */
    bool damaged;              /* its contents do not match its hash */
    uint64_t audits;           /* by its host, before the damage */
    uint64_t unseen_us;        /* since then the node could have noticed that; 0: not yet */
    size_t told_size;          /* size of the reply given there */
    bool told_busy;            /* the command was refused for the moment, and may be sent again */
    uint64_t time_ms;          /* time stamp of that entry */
    raft_index fired;          /* the last entry before which a timer or an expiry fired */
    uint64_t clock_ms, due_ms; /* the time that queries see, and that of the first timer or expiry */
    struct settings settings;  /* the last that the host gave it */
};

void machine_begin(struct sim_machine *machine, struct sim_node *node, struct machine *table);
void machine_end(struct sim_machine *machine);
uint64_t machine_reply_hash(enum error_code code, struct slice body);

/* ---- node.c: one server: its process, clock and ports ---- */

struct sim_ballot {   /* of one node in one term: candidate + 1; 0: none */
    uint8_t promised; /* sent to anyone, or durable */
    uint8_t durable;
    raft_index match; /* longest durable prefix of that term's leader's log, noted when the node left the term */
};

struct sim_ballots { /* by term */
    struct sim_ballot *items;
    size_t count, capacity;
};

struct sim_life { /* an earlier incarnation: lives.c */
    struct sim_disk disk;
    struct sim_ballots ballots;
};

struct sim_watch { /* what the checks last saw in this lifetime */
    raft_term term;
    raft_index commit, applied, durable, last;
    enum raft_role role;
    raft_index match[SIM_NODES_MAX];
    uint64_t match_of[SIM_NODES_MAX]; /* the incarnation that is believed to have it; 0: unknown */
    uint64_t led_us;                  /* when the node was first seen to lead */
    raft_index configuration;         /* index of the effective one */
    uint64_t configured_us;           /* since when it is effective */
    bool stays_voter;                 /* in that configuration */
    bool configuration_known;
    uint64_t heard_us;  /* when its leader was last heard, on its own clock */
    uint64_t bound_us;  /* its leader seems gone, but has its promise until then, on its own clock */
    raft_term pre_term; /* the latest term it was granted a pre-vote for, and by whom */
    uint32_t pre_granted;
    uint64_t round;                    /* the newest round sent */
    uint64_t round_us[SIM_ROUNDS];     /* when a round was sent, by its number modulo SIM_ROUNDS */
    uint64_t echoed_us[SIM_NODES_MAX]; /* when the newest round that each node has echoed was sent */
    bool answers_vote;                 /* during the present call */
};

struct sim_received { /* the node's state before it gets a message */
    struct raft_status status;
    struct raft_peer_status peer; /* of the sender, if the receiver leads */
    uint64_t steps, clock_us;
    bool quiet; /* all writes are reported, so that no reply has to wait */
};

struct sim_node {
    struct sim *sim;
    unsigned number;
    struct raft_id id;
    char address[ADDRESS_MAX + 1];
    unsigned moves;    /* how often its address has changed */
    struct host *host; /* null: down */
    uint32_t lifetime; /* counts starts */
    bool inside;       /* the host is being called */
    bool dying;        /* crashed during a call: its ports do nothing any more */
    bool stopping, stopped;
    uint64_t stop_began_us; /* on its own clock */
    bool refused;           /* it gave up rather than follow a leader that lacks committed entries */
    bool held;              /* stays down: START does nothing */
    bool wiped;             /* has lost its disk, for good */
    bool wrecked;           /* wiped because its disk is damaged: the store refuses to open, and the node stays down */
    bool spare;             /* starts with --join: not a first member, or no longer one */
    bool hurries;           /* restarts at once */
    bool idle;              /* a spare that was never started: START does nothing */
    uint64_t crash_after;   /* port calls until it crashes; 0: not armed */
    uint64_t paused_until_us;
    bool expects_fatal; /* its disk or its machine has failed: the process must end */
    /* the clock: local = base + (now - born) * rate / 10^6 + spent */
    uint64_t clock_base_us, clock_born_us, clock_rate_ppm, clock_spent_us;
    int64_t wall_offset_ms;
    uint64_t timer_generation, timer_at_us; /* on its own clock; 0: not set */
    uint64_t usual_rate_ppm, rate_change;   /* the rate it returns to; counts the changes */
    bool turn_scheduled;
    struct sim_machine machine;
    unsigned app; /* the version that its host reports, its place + 1; 0: none */
    struct sim_disk disk;
    struct sim_life *former; /* earlier incarnations, oldest first: what they had durable still counts */
    size_t former_count;
    struct host_peer *calls; /* the nodes that its host wants to be connected with, by address */
    size_t call_count;
    bool wants[SIM_NODES_MAX];             /* the nodes at these addresses */
    bool dialing[SIM_NODES_MAX];           /* a CONNECT is scheduled */
    bool owed[SIM_NODES_MAX];              /* a connection broke, and the node has not noticed yet */
    uint64_t accepted[SIM_NODES_MAX];      /* the incarnation whose hello was accepted in this lifetime; 0: none */
    uint64_t heard_cluster[SIM_NODES_MAX]; /* the cluster id in that hello */
    struct sim_watch watch;
    uint64_t steps_of_former_lives;
};

void node_init(struct sim *sim, unsigned number);
void node_deinit(struct sim_node *node);
void node_start_after(struct sim_node *node, uint64_t delay_us);
bool node_up(const struct sim_node *node);
bool node_paused(const struct sim_node *node);
void node_enter(struct sim_node *node); /* before every call of the host ... */
/* ... and after it: checks, the end of the turn, a crash that is due */
void node_leave(struct sim_node *node);
void node_crash(struct sim_node *node); /* at once, outside a call */
uint64_t node_clock_us(const struct sim_node *node);
void node_clock_rate(struct sim_node *node, uint64_t rate_ppm);        /* from now on; 0: the usual rate */
struct sim_node *node_find(struct sim *sim, const struct raft_id *id); /* null: none */
struct sim_node *node_leading(struct sim *sim);                        /* of the highest term; null: none */
/* One of the nodes that `suits` accepts; null: there is none, and nothing is drawn. */
struct sim_node *node_draw(struct sim *sim, enum sim_stream stream, bool (*suits)(const struct sim_node *node));
struct raft_status node_status(const struct sim_node *node); /* of its core, so not for blank nodes */

/* ---- clocks.c: wall clocks that are set wrong, and what the replicated time may do meanwhile ---- */

struct sim_clocks {
    int64_t farthest_ms[SIM_NODES_MAX]; /* how far each node's clock has ever been ahead */
    uint64_t newest_ms, newest_us;      /* the latest time stamp, and when it was given */
    raft_term term;                     /* the term whose first time stamp is below */
    uint64_t first_ms, first_us;        /* ... by its leader's own monotonic clock */
    uint64_t last_ms, last_us;          /* the same for its latest time stamp */
    unsigned leader, lifetime;
};

uint64_t clocks_least_ms(struct sim *sim); /* the leader of clocks.term has at least this time now; 0: it has ended */
void clocks_begin(struct sim *sim);
void clocks_set(struct sim_node *node, int64_t ahead_ms); /* its wall clock, relative to the right time */
void clocks_see_entry(struct sim_node *node, const struct raft_entry *entry); /* just made by this leader */

/* ---- divergence.c: replicas whose state goes wrong ---- */

#define SIM_SKEW    UINT64_C(0x6472696674656421)
#define SIM_CHOICES (UINT64_C(7) << 61) /* request ids; nobody reads their replies */

struct sim_divergence {
    unsigned strikes; /* left */
    uint64_t open_us; /* when divergence_is_open was last true */
    uint64_t *taints; /* the state hashes of wrong snapshots */
    size_t taint_count, taint_capacity;
};

void divergence_draw(struct sim *sim);
void divergence_begin(struct sim *sim);
bool divergence_taints(const struct sim *sim, uint64_t state_hash); /* is it that of a wrong snapshot? */
bool divergence_is_wrong(const struct sim_node *node);              /* the state in its memory */
bool divergence_is_open(struct sim *sim); /* a state is wrong, or a node does not serve because of one */
bool divergence_settled(
    struct sim_node *node); /* of a healed member that has applied everything: it is right and serves */
void divergence_spoil(struct sim_node *node, struct buffer *reply);
bool divergence_may_send(struct sim_node *node, const struct raft_message *message);
void divergence_see_snapshot(struct sim_node *node, uint64_t state_hash); /* at its beginning */
void divergence_see_event(void *node, enum event_type type, struct slice data);
void divergence_see_node(struct sim_node *node);

/* ---- faults.c ---- */

void faults_begin(struct sim *sim);
void faults_stop(struct sim_node *node);      /* as an operator would */
void faults_heal_node(struct sim_node *node); /* ends the node's own faults: paused, full, slow, crashed */
void faults_part(struct sim *sim, unsigned a, unsigned b);
void faults_deafen(struct sim_node *node); /* the node hears nobody, but may be heard */

/* ---- invariants.c, promises.c, ledger.c: what must hold ---- */

struct sim_version { /* an entry at an index: one per term */
    raft_term term;
    uint64_t chain;
    uint64_t time_ms;
    uint8_t type;
    uint32_t next;  /* 0: none */
    uint32_t claim; /* what the entry says of a session or key, for the own workload; 0: nothing */
};

struct sim_record {           /* all that is known of an index */
    uint32_t versions;        /* the first in the pool; 0: none */
    raft_term committed_term; /* 0: not committed yet */
    uint64_t committed_chain;
    raft_term announced_in; /* the term of the node that announced the commit first */
    raft_term applied_term; /* 0: not applied yet */
    uint64_t number;        /* the command applied there; 0: none */
    uint64_t state_hash, reply_hash, time_ms;
    uint64_t host_chain; /* host_applied's; 0: not seen */
    uint64_t host_state; /* ... and the state's hash at that moment */
    bool skipped;        /* not run: answered by its session or key, or skipped by an operator */
    bool lawful;         /* must run, by the rules of sessions and keys */
    bool restored;       /* a backup has replaced the state here */
};

struct sim_reign {   /* a term */
    uint32_t leader; /* its node; NOBODY: none seen */
    uint32_t lifetime;
    raft_index last; /* of its log when it was elected; later entries are of its term */
    bool lost_time;  /* that log was empty after its snapshot, so the leader does not know the last time stamp */
    struct raft_term_run *runs;
    size_t run_count;
};

struct sim_ledger {
    struct sim_record *records; /* by index */
    size_t record_count, record_capacity;
    struct sim_version *versions;
    size_t version_count, version_capacity;
    struct sim_reign *reigns; /* by term */
    size_t reign_count, reign_capacity;
    struct sim_ballots ballots[SIM_NODES_MAX]; /* of the present incarnations; lives.c has the earlier ones */
    raft_index committed;                      /* highest announced */
    raft_index applied;                        /* highest applied anywhere */
    raft_index followed;                       /* the consequences of the entries up to here are known */
    uint64_t configuration_hash;               /* of the first configuration; 0: none yet */
    struct sim_configuration *configurations;  /* all that were seen, the first one first */
    size_t configuration_count, configuration_capacity;
    size_t configuration_committed; /* the place of the newest committed one */
    struct sim_taken *taken;        /* by index, ascending */
    size_t taken_count, taken_capacity;
};

void ledger_deinit(struct sim_ledger *ledger);
struct sim_record *ledger_record(struct sim_ledger *ledger, raft_index index);
struct sim_reign *ledger_reign(struct sim_ledger *ledger, raft_term term);
struct sim_ballot *ledger_ballot(struct sim_ledger *ledger, unsigned node, raft_term term);
/* The entry at this index and term; null: not seen. */
const struct sim_version *ledger_version(const struct sim_ledger *ledger, raft_index index, raft_term term);
struct sim_version *ledger_add_version(struct sim_ledger *ledger,
                                       const struct raft_entry *entry); /* valid until the next one is added */
/* The term at an index of a core's log, also if it was compacted; 0: there is no entry. */
raft_term ledger_term_of(const struct sim_ledger *ledger, const struct raft *raft, raft_index index);
void ledger_set_log(const struct sim_ledger *ledger, struct sim_reign *reign, const struct raft *raft, raft_index last);
/* The term at an index in the log of a term's leader; 0: not known or not there. */
raft_term ledger_leader_term_at(const struct sim_ledger *ledger, raft_term term, raft_index index);
/* Works out the consequences of the entries that this node has applied: settings, versions, sessions and keys. */
void ledger_follow(struct sim_node *node);
/* The machine has run the command at this index for the first time, with a reply of that size. true: it was to run. */
bool ledger_run(struct sim_node *node, raft_index index, size_t reply_size);
/* The longest prefix that this disk shares with the log of the term's leader. */
raft_index ledger_match(const struct sim_ledger *ledger, raft_term term, const struct sim_disk *disk);

void check_bootstrap(struct sim_node *node, struct slice configuration);
void check_persist(struct sim_node *node, const struct raft_persist *persist); /* before it is queued */
void check_before_durable(struct sim_node *node, const struct raft_persist *persist);
void check_after_durable(struct sim_node *node, const struct raft_persist *persist);
void check_send(struct sim_node *node, const struct raft_message *message);
/* Before and after a host gets a message. */
void check_receiving(struct sim_node *node, const struct raft_message *message, struct sim_received *before);
void check_received(struct sim_node *node, const struct raft_message *message, const struct sim_received *before);
/* A leader answers a linearizable query that was sent at `asked_us`. */
void check_read(struct sim_node *node, uint64_t asked_us);
void promises_see_entry(struct sim_node *node, const struct raft_entry *entry);
void check_role(struct sim_node *node, enum raft_role role, raft_term term);
void check_node(struct sim_node *node); /* after every call of its host */
void check_apply(struct sim_node *node, const struct machine_entry *entry, uint64_t number, struct slice body,
                 uint64_t reply_hash, uint64_t state_hash);

/* The first violation counts, and ends the run. For the difference see invariants.c. */
void violate(struct sim *sim, const struct sim_node *node, const char *invariant, const char *format, ...)
    __attribute__((format(printf, 4, 5)));
void breach(struct sim *sim, const struct sim_node *node, const char *invariant, const char *format, ...)
    __attribute__((format(printf, 4, 5)));

/* ---- sim.c ---- */

enum sim_phase { PHASE_SAFETY, PHASE_MAJORITY, PHASE_CONVERGENCE, PHASE_CALM, PHASE_OVER };

struct sim {
    struct sim_options options;
    struct sim_result *result; /* points at `outcome` */
    struct sim_result outcome;
    struct sim_world world;
    struct sim_plan plan;
    struct sim_network network;
    struct sim_node nodes[SIM_NODES_MAX];
    struct sim_clients clients;
    struct sim_operators operators;
    struct sim_settings settings;
    struct sim_deploys deploys;
    struct sim_clocks clocks;
    struct sim_divergence divergence;
    bool lawless; /* disks went back to former copies: the rules of Raft are off, and so are their checks */
    const struct sim_extension *own; /* null: an app's workload is used */
    void *kept;                      /* memory of the own workload */
    struct sim_ledger ledger;
    struct sim_recorder recorder;
    struct buffer bundle;
    struct policy_vm *policy; /* shared by all nodes, as it keeps no state; null: not needed yet */
    unsigned policy_of;       /* the version of the app that it belongs to */
    uint64_t strikes;         /* faults so far, including those left out */
    bool moved;               /* some node has changed its address */
    char struck[160];         /* describes the present strike */
    enum sim_phase phase;
    uint64_t phase_deadline_us;
    uint64_t settled_us;     /* in the majority phase: when the leader is checked next */
    raft_index late_applied; /* by all nodes, at the last deadline */
    unsigned late_times;     /* how often a deadline was extended */
    bool was_calm;           /* the calm phase is over */
    unsigned calm_leader;
    raft_term calm_term;
    bool calm_moving; /* the leader transfers leadership because of its slow disk: its successor is not settled */
    bool healthy[SIM_NODES_MAX]; /* the majority that must make progress */
    char waits_for[160];         /* what sim_agrees is missing */
    bool over;
    size_t blobs_before;
};

#define COVER(sim, what) ((sim)->result->coverage.what++)

/* ---- coverage.c: the cells of what a run has met ---- */

void cover_received(struct sim_node *node, const struct raft_message *message);
void cover_node(struct sim_node *node, const struct raft_status *status);
void cover_fault(struct sim *sim, unsigned fault);
void cover_order(struct sim *sim, const struct sim_order *order);

uint64_t sim_steps(const struct sim *sim);

/* ---- policy.c ---- */

void policy_draw(struct sim *sim, bool operated);
bool policy_is_own(const struct sim *sim); /* the app's own, which may refuse servers */
void policy_end(struct sim *sim);
void policy_note(struct sim_node *node, uint64_t request_id, struct slice view); /* copies */

/* ---- agreement.c ---- */

bool sim_agrees(struct sim *sim, bool all); /* see agreement.c */
/* No other server should be offered leadership. */
bool agreement_preferred(struct sim *sim, const struct sim_node *leader, bool for_good);
void agreement_check_end(struct sim *sim);

#endif
