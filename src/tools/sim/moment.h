/*
 * A run as a sequence of moments, which are the events that its web page shows: sim_options.moment
 * is called for each, in order. Recording does not change the run or its hash.
 *
 * Nodes count from 0; fields with node + 1 use 0 for none. Pointers are valid during the call.
 */
#ifndef MOONCLAVE_TOOLS_SIM_MOMENT_H
#define MOONCLAVE_TOOLS_SIM_MOMENT_H

#include "base/buffer.h"
#include "replicated/request/request.h"

#include <stdint.h>

/* Only the simulator sees their fields. */
struct sim;
struct sim_event;
struct sim_node;

#define SIM_NODES_MAX 7
#define SIM_NOBODY    UINT32_MAX /* in place of a node's number */

/* One row per kind: its name, and the meaning of its fields. `node` is where it happens unless
 * stated otherwise. */
/* clang-format off */
#define SIM_MOMENT_TABLE(X) \
    X(start)      /* a process begins; number: its boot id; values: its term and last index */ \
    X(stop)       /* the process is asked to stop */ \
    X(stopped)    /* the process has stopped; number: its boot id */ \
    X(crash)      /* the process has died; number: its boot id; text: how */ \
    X(fatal)      /* the process gives up; text: why */ \
    X(kept)       /* after a crash; values: writes under way that were kept, and that were lost */ \
    X(role)       /* number: the term; values: enum raft_role; peer: the leader it knows */ \
    X(state)      /* part of the node's state has changed: state, before */ \
    X(send)       /* to peer; number: of the packet; message, or text if it is not Raft's */ \
    X(receive)    /* peer gets what node sent under that number */ \
    X(duplicate)  /* the packet will arrive twice */ \
    X(lost)       /* the packet will not arrive (or once less, if duplicated); text: why */ \
    X(hello)      /* node hears peer's hello; text: accepted, or why not */ \
    X(hangup)     /* node notices that its connection to peer is gone */ \
    X(persist)    /* a write is queued; number; values: truncate_from, entries, has_hard_state */ \
    X(bootstrap)  /* the first write of a cluster */ \
    X(written)    /* the disk is done; number; values: enum sim_disk_op_kind; text: the code */ \
    X(reported)   /* the node learns that the disk has finished; fields as for `written` */ \
    X(snapshot)   /* a new snapshot is durable; number: its index; text: taken or installed */ \
    X(compacted)  /* the log's beginning is deleted; number: the last index deleted */ \
    X(restored)   /* a snapshot is restored; number: its index; values: hash of the state */ \
    X(apply)      /* a command; number: its index; values: hash of the state after it; body */ \
    X(ask)        /* a request arrives: request, body */ \
    X(reply)      /* a request is answered; number: the request's; text: the code; body */ \
    X(settle)     /* the outcome for the client: request; number */ \
    X(fault)      /* a fault strikes; text: its name. Its effects follow */ \
    X(cut)        /* the blocked connections have changed: cut, until_us */ \
    X(impaired)   /* the node gets a fault; text: which; until_us: 0 if unknown */ \
    X(recovered)  /* a node's fault is over; text: which */ \
    X(phase)      /* a phase begins; text: its name; values: the healthy nodes, as bits */ \
    X(log)        /* a line of the host's log; text: its level and the line */ \
    X(violation)  /* the first invariant that failed; text: its name and what happened */
/* clang-format on */

enum sim_moment_kind {
#define X(name) MOMENT_##name,
    SIM_MOMENT_TABLE(X)
#undef X
        MOMENT_KINDS
};

/* The state of one node. While it is down, only the fields of its disk are set; while it is
 * uninitialized, also `up`. */
struct sim_node_state {
    bool up;
    unsigned role; /* enum raft_role */
    uint64_t term;
    unsigned vote, leader; /* node + 1 */
    uint64_t commit, applied, last, durable;
    uint64_t disk_term, disk_last; /* what the node would find if it started now */
    uint64_t disk_queue;           /* operations queued and not done */
};

struct sim_moment_request {
    unsigned client;
    enum request_kind kind;
    enum consistency consistency;
    unsigned outcome;    /* enum sim_outcome */
    uint64_t invoked_us; /* when the client sent it */
};

struct raft_message;

struct sim_moment {
    enum sim_moment_kind kind;
    uint64_t at_us, step;
    unsigned node, peer; /* SIM_NOBODY: none */
    uint64_t number;
    uint64_t values[3];
    uint64_t until_us;
    const char *text;
    struct slice body; /* msgpack */
    const struct raft_message *message;
    const struct sim_node_state *state, *before;
    struct sim_moment_request request;
    const bool (*cut)[SIM_NODES_MAX]; /* [from][to]: blocked */
};

const char *sim_moment_name(enum sim_moment_kind kind);

#endif
