/*
 * Produces the moments of moment.h for sim_options.moment; if that is null, each call only tests a pointer. Draws
 * nothing, changes nothing, and is not part of the trace hash.
 *
 * States, blocked connections, faults of nodes and phases are not reported by the code that changes them: record_look
 * compares the world with what it saw last.
 */
#ifndef MOONCLAVE_SIM_RECORD_H
#define MOONCLAVE_SIM_RECORD_H

#include "raft/raft.h"
#include "sim/moment.h"

enum sim_ailment { AILS_PAUSED, AILS_FULL, AILS_SLOW, AILS_BROKEN, AILS_DOOMED, AILS_WIPED, AILS_CLOCK, AILMENTS };

struct sim_recorder { /* what record_look saw last */
    struct sim_node_state nodes[SIM_NODES_MAX];
    uint64_t ailments[SIM_NODES_MAX][AILMENTS]; /* the value of each: until when, a count, a flag; 0: none */
    bool stopping[SIM_NODES_MAX];
    bool cut[SIM_NODES_MAX][SIM_NODES_MAX];
    unsigned phase;
    uint64_t messages; /* counts messages */
    bool begun;
};

void record_look(struct sim *sim);        /* after every event */
void record_state(struct sim_node *node); /* after every call of its host */

/* What happens to a packet. `message` is null unless it is a Raft message; `text` names any other packet, or says why
 * a packet is lost. */
uint64_t record_message_number(struct sim *sim);
void record_packet(struct sim *sim, enum sim_moment_kind kind, unsigned from, unsigned to, uint64_t number,
                   const struct raft_message *message, const char *text);

/* Of a node; fills in the other fields. */
void record_moment(struct sim_node *node, enum sim_moment_kind kind, struct sim_moment moment);
/* ... with a number, two values and some words; or two nodes and some words. */
void record_node(struct sim_node *node, enum sim_moment_kind kind, uint64_t number, uint64_t a, uint64_t b,
                 const char *text);
void record_pair(struct sim_node *node, enum sim_moment_kind kind, unsigned peer, const char *text);

void record_role(struct sim_node *node, enum raft_role role, raft_term term, const struct raft_id *leader);
void record_fault(struct sim *sim, const char *name);
void record_violation(struct sim *sim, const struct sim_node *node, const char *invariant, const char *detail);

#endif
