/* A simulated server, and the network between servers. */
#ifndef MOONCLAVE_TOOLS_SIM_WORLD_NODE_H
#define MOONCLAVE_TOOLS_SIM_WORLD_NODE_H

#include "tools/sim/checks/machine.h"
#include "tools/sim/disk/disk.h"

/* ---- node.c ---- */

/* What the operator knows of a process's hold of the replicated time (faults/time_hold.c). */
struct sim_hold {
    bool is_held;
    bool is_confirming;  /* a confirmation has no reply yet */
    raft_term term;      /* the last term in which the process has led and known the clocks */
    uint64_t generation; /* the number of the only EVENT_HOLD that is valid */
};

struct sim_node {
    struct sim *sim;
    unsigned number;
    struct raft_id id;
    char address[ADDRESS_MAX + 1];
    struct host *host;   /* null: the node is down */
    struct front *front; /* of this process, or null */
    uint32_t boot_id;    /* counts its starts */
    bool inside;         /* the host is being called */
    bool dying;          /* it has crashed during a call, so its ports do nothing any more */
    bool stopping, stopped;
    uint64_t stop_began_us; /* on its own clock */
    bool held;              /* it stays down: START does nothing */
    uint64_t crash_after;   /* port calls until it crashes; 0: no crash is due */
    uint64_t paused_until_us;
    bool expects_fatal; /* its disk or its machine has failed, so the process must end */
    /* The node's monotonic clock shows base + (now - born) * rate / 10^6 + spent. */
    uint64_t clock_base_us, clock_born_us, clock_rate_ppm, clock_spent_us;
    /* the rate that the clock returns to after a fault, and how often its rate has changed */
    uint64_t usual_rate_ppm, rate_change;
    int64_t wall_offset_ms;
    struct sim_hold hold;
    uint64_t timer_generation, timer_at_us; /* on its own clock; 0: no timer is set */
    bool iteration_scheduled;
    struct sim_machine machine;
    struct sim_disk disk;
    struct host_peer *peers; /* the addresses that its host wants to be connected with */
    size_t peer_count;
    bool wants[SIM_NODES_MAX];        /* the nodes at those addresses */
    bool dialing[SIM_NODES_MAX];      /* a CONNECT is scheduled */
    bool loss_pending[SIM_NODES_MAX]; /* a connection broke, and the node has not noticed yet */
    /* the incarnation whose hello this process has accepted; 0: none */
    uint64_t accepted[SIM_NODES_MAX];
    uint64_t heard_cluster[SIM_NODES_MAX]; /* the cluster id in that hello */
    bool leader_refused; /* its leader has refused it a connection; the extension clears this */
    enum raft_role role; /* after the last call of its host */
    raft_term term;
    raft_index checked;     /* the applied index at the last history_check_host */
    uint64_t earlier_steps; /* the raft_step calls of its earlier processes */
    bool joins;             /* sim_join has started it, so it runs with --join */
    struct buffer labels;   /* that it joins with: a msgpack map */
    struct error denied;    /* why the cluster has not let it join; its code is OK otherwise */
    struct {
        struct buffer bundle; /* the app that this process has loaded; empty: none yet */
        struct policy_vm *vm; /* for that app; null: not needed yet */
        struct buffer *log;   /* borrowed during a decision; may be null */
    } policy;

    /* Only the extension sets these. */
    struct extension_node *extra;
    unsigned moves;        /* how often its address has changed */
    bool wiped;            /* it has lost its data for good */
    bool abandoned;        /* its data is damaged, so it counts as wiped and stays down */
    bool idle;             /* it is a spare that was never started, and stays down */
    bool restarts_at_once; /* after its next crash */
};

void node_start_after(struct sim_node *node, uint64_t delay_us);
bool node_up(const struct sim_node *node);
bool node_paused(const struct sim_node *node);
uint64_t node_clock_us(const struct sim_node *node);
void node_clock_rate(struct sim_node *node, uint64_t rate_ppm); /* from now on; 0: the usual rate */
void node_arm_timer(struct sim_node *node); /* schedules the TIMER event for timer_at_us */
struct sim_node *node_find(struct sim *sim, const struct raft_id *id); /* null: none */
struct sim_node *node_leading(struct sim *sim); /* the leader of the highest term; null: none */
/* Draws one of the nodes that `suits` accepts. If there is none, returns null and draws nothing. */
struct sim_node *node_draw(struct sim *sim, enum sim_stream stream,
                           bool (*suits)(const struct sim_node *node));
/* Returns the status of the node's Raft core. The node must be up and initialized. */
struct raft_status node_status(const struct sim_node *node);
uint64_t sim_steps(struct sim *sim); /* the raft_step calls of all nodes so far */

/* ---- process.c ---- */

/* These two enclose every call of the host. node_leave runs the checks, and then ends the event
 * loop iteration, or the process if it has died. */
void node_enter(struct sim_node *node);
void node_leave(struct sim_node *node);
/* Begins a port call. Returns the node, or null once its process has crashed, which may happen at
 * this call. */
struct sim_node *node_port(void *context);
/* Crashes the node at once, outside a call of its host. Does nothing if the node is down. */
void node_crash(struct sim_node *node);
void node_end_process(struct sim_node *node); /* frees the host, and schedules a restart */
/* Starts the process again after a while, as a supervisor would, unless it must stay down. */
void node_restart(struct sim_node *node);

/* ---- ports.c ---- */

/* The ports of every host, without their context. */
extern const struct host_ports node_ports;

/* ---- setup.c ---- */

void node_init(struct sim *sim, unsigned number);
void node_deinit(struct sim_node *node);   /* its process must have ended */
void node_new_disk(struct sim_node *node); /* gives a node that is down an empty data folder */
/* Makes the host of a new process, after drawing its seed. */
void node_new_host(struct sim_node *node, struct host_options *options, struct settings *settings,
                   struct host_ports *ports, struct machine *machine);
/* Frees the host of a process that has ended. Its unsynced writes, requests and connections are
 * lost. */
void node_free_host(struct sim_node *node);

/* ---- policy.c ---- */

/* Frees the node's policy VM, and copies the app for its next one. */
void sim_policy_reset(struct sim_node *node, struct slice bundle);
void sim_policy_note(void *context, uint64_t request_id, struct slice view); /* host_ports.policy */

/* ---- selects.c ---- */

void selects_note(void *context, const struct host_select *select); /* host_ports.select */
void selects_note_cancel(void *context, uint64_t token);            /* host_ports.cancel_select */
/* Tells the checks the outcome of a SELECT, whose map (replicated/rows/select.h) is `select`. */
void selects_answered(struct sim_node *node, uint64_t tag, struct slice select,
                      const struct select_outcome *outcome);

/* ---- network.c ---- */

/* One direction between two nodes (links.c). */
struct sim_link {
    uint64_t bytes_per_timeout; /* what it carries in an election timeout; 0: any amount */
    uint64_t free_us;           /* when its last packet has arrived */
    uint64_t busy_until_us;     /* when its last packet with a payload has arrived */
    bool reporting;             /* an ARRIVING event is scheduled */
};

struct sim_network {
    struct sim_link links[SIM_NODES_MAX][SIM_NODES_MAX]; /* [from][to] */
    bool open[SIM_NODES_MAX][SIM_NODES_MAX];    /* connections between processes: [lower][higher] */
    bool blocked[SIM_NODES_MAX][SIM_NODES_MAX]; /* [from][to] */
    /* connections are refused, although both nodes run */
    uint64_t refused_until_us[SIM_NODES_MAX][SIM_NODES_MAX];
    unsigned stranded; /* the node whose incoming packets are delayed, not lost; SIM_NOBODY: none */
    uint64_t partition;           /* counts partitions, so that each heal ends its own */
    bool reliable[SIM_NODES_MAX]; /* nothing is lost, duplicated or late between two such nodes */
};

/* The ports of node/host/host.h. Their context is a struct sim_node. */
void network_send(struct sim_node *node, const struct raft_message *message);
void network_forward(void *context, const struct raft_id *to, uint64_t request_id,
                     const struct request *request);
void network_forward_reply(void *context, const struct raft_id *to, uint64_t request_id,
                           const struct reply *reply);
void network_send_state_note(void *context, const struct raft_id *to, struct slice note);
void network_send_clock_request(void *context, const struct raft_id *to);
void network_peers(void *context, const struct host_peer *peers, size_t count);

/* Moves the wall time in a packet forward. The packet must not have been duplicated. */
void network_packet_shift(void *packet, uint64_t ms);
void network_packet_drop(void *packet);                      /* the data of a DELIVER event */
void network_break(struct sim *sim, unsigned a, unsigned b); /* both notice after a while */
/* Breaks the connection, and makes both nodes refuse new ones for `length_us`. */
void network_refuse(struct sim *sim, unsigned a, unsigned b, uint64_t length_us);
void network_heal(struct sim *sim, unsigned a, unsigned b); /* unblocks both directions */
void network_node_died(struct sim_node *node);
/* Gives a message that has arrived to the node's host. */
void network_receive(struct sim_node *node, const struct identity *from,
                     const struct raft_message *message);
/* Sets node->wants from the addresses that its host has asked for. */
void network_find_wanted(struct sim_node *node);
void network_dial_soon(struct sim_node *node); /* dials every wanted node without a connection */

/* ---- links.c ---- */

void links_draw(struct sim *sim);
/* Puts a packet with that payload on a link, and adds the time that it waits and travels to its
 * latency in *delay_us. Returns false if the sender's queue is full, and the packet is lost. */
bool links_carry(struct sim *sim, unsigned from, unsigned to, size_t bytes, uint64_t *delay_us);
/* Empties the queues of both directions, as for a new connection. */
void links_reset(struct sim *sim, unsigned a, unsigned b);
/* Returns how long so many bytes take on the slowest link. */
uint64_t links_slowest_us(const struct sim *sim, size_t bytes);

#endif
