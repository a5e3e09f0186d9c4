/*
 * A run is recorded in three ways. The trace hash is always kept, and shows whether two runs are
 * the same. Lines of text and the moments of moment.h are made only on request; they draw nothing
 * and change nothing.
 */
#ifndef MOONCLAVE_TOOLS_SIM_TRACE_H
#define MOONCLAVE_TOOLS_SIM_TRACE_H

#include "raft/types/types.h"
#include "tools/sim/moment.h"

/* ---- trace.c ---- */

enum sim_trace {
    TRACE_START,
    TRACE_TURN,
    TRACE_TIMER,
    TRACE_ROLE,
    TRACE_CRASH,
    TRACE_STOP,
    TRACE_FATAL,
    TRACE_PAUSE,
    TRACE_MESSAGE,
    TRACE_FORWARD,
    TRACE_FORWARD_REPLY,
    TRACE_HELLO,
    TRACE_PEER_LOST,
    TRACE_PERSIST,
    TRACE_DISK_REPORT,
    TRACE_DISK_CRASH,
    TRACE_BOOTSTRAP,
    TRACE_SUBMIT,
    TRACE_REPLY,
    TRACE_APPLY,
    TRACE_FAULT,
    TRACE_HEAL,
    TRACE_PHASE,
    TRACE_STORE,
    TRACE_ROT,
    TRACE_SNAPSHOT,
    TRACE_FILE_DONE,
    TRACE_RESTORED,
    TRACE_POLICY,
    TRACE_DEPLOY,
    TRACE_STATE_NOTE
};

void trace_mix(struct sim *sim, uint64_t value); /* adds a value to the hash */
void trace_event(struct sim *sim, enum sim_trace what, unsigned node, uint64_t a,
                 uint64_t b); /* adds these, and the time */
/* Adds a message to the hash, and writes its line. */
void trace_message(struct sim *sim, const struct sim_node *from, const struct sim_node *to,
                   const struct raft_message *message, bool sent);
void trace_line(struct sim *sim, const struct sim_node *node, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Writes a line, if the options ask for lines. The node may be null. */
#define TRACE(sim, ...) ((sim)->options.trace ? trace_line((sim), __VA_ARGS__) : (void)0)

/* ---- record.c ---- */

enum sim_node_fault {
    NODE_PAUSED,
    NODE_FULL,
    NODE_SLOW,
    NODE_BROKEN,
    NODE_DOOMED,
    NODE_WIPED,
    NODE_CLOCK,
    NODE_FAULTS
};

/* The world as record_changes saw it last. */
struct sim_recorder {
    struct sim_node_state nodes[SIM_NODES_MAX];
    /* a time, an offset or a flag; 0: the node does not have that fault */
    uint64_t faults[SIM_NODES_MAX][NODE_FAULTS];
    bool stopping[SIM_NODES_MAX];
    bool cut[SIM_NODES_MAX][SIM_NODES_MAX];
    unsigned phase;
    uint64_t messages; /* numbers the packets */
    bool begun;
};

/* Called after every event. Records the changes of the phase, partitions, faults and node states.
 */
void record_changes(struct sim *sim);
void record_state(struct sim_node *node); /* after every call of its host */
unsigned record_node_number(struct sim *sim, const struct raft_id *id); /* node + 1; 0: none */
void record_moment(struct sim *sim, const struct sim_node *node, struct sim_moment moment);
/* Records a moment with the given fields, if the options ask for moments. The node may be null. */
#define RECORD(sim, node, what, ...) \
    ((sim)->options.moment \
         ? record_moment((sim), (node), (struct sim_moment){MOMENT_##what, __VA_ARGS__}) \
         : (void)0)

#endif
