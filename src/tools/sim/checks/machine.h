/* The wrapper that checks the replicated state machine of one process. */
#ifndef MOONCLAVE_TOOLS_SIM_CHECKS_MACHINE_H
#define MOONCLAVE_TOOLS_SIM_CHECKS_MACHINE_H

#include "raft/types/types.h"
#include "replicated/replica/machine.h"
#include "tools/sim/moment.h"

struct sim_machine {
    struct sim_node *node;
    struct machine inner; /* the fsm VM, or the extension's machine */
    struct fsm *fsm;      /* null with the extension's machine */
    bool loaded;
    raft_index applied; /* the last index that this process has applied or restored */
    uint64_t time_ms;   /* the time stamp of that entry */
    bool rejected_busy; /* the last command was rejected for the moment, and may be sent again */
    raft_index fired;   /* the last entry before which a timer or an expiry fired */
    /* the time that queries see, and that of the first timer or expiry */
    uint64_t clock_ms, due_ms;
};

/* The functions that check the inner machine. Their context is a struct sim_machine. */
extern const struct machine machine_checker;

/* Makes the fsm VM, and fills in `table` for the host. In a run without an app, the extension makes
 * and frees the inner machine. */
void machine_begin(struct sim_machine *machine, struct sim_node *node, struct machine *table);
void machine_end(struct sim_machine *machine);
uint64_t machine_reply_hash(enum error_code code, struct slice body);

#endif
