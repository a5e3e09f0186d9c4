/* The wrapper that watches the replicated state machine of one process. */
#ifndef MOONCLAVE_SIM_CHECKS_MACHINE_H
#define MOONCLAVE_SIM_CHECKS_MACHINE_H

#include "host/machine.h"
#include "host/settings.h"
#include "raft/types.h"
#include "sim/moment.h"

struct sim_machine {
    struct sim_node *node;
    struct machine inner; /* the fsm VM, or the extension's machine */
    struct fsm *fsm;      /* null with the extension's machine */
    bool loaded;
    unsigned code;            /* the version of the app that it runs (versions_add); 0: none */
    bool staging;             /* a backup is being received */
    struct machine_pace pace; /* as the host has set it */
    raft_index applied;       /* the last index that this process has applied or restored */
    uint64_t time_ms;         /* the time stamp of that entry */
    size_t reply_size;        /* of the last command */
    bool refused_busy; /* the last command was refused for the moment, and may be sent again */
    raft_index fired;  /* the last entry before which a timer or an expiry fired */
    /* the time that queries see, and that of the first timer or expiry */
    uint64_t clock_ms, due_ms;
    struct settings settings; /* the last that the host gave it */
    uint64_t sum; /* the checksum of the open snapshot's contents, as the host is to see it */
    /* A divergence that the extension has injected. */
    uint64_t skew;      /* what the hashes that the host sees are off by */
    bool damaged;       /* the contents do not match the hash */
    uint64_t audits;    /* the host's audits before the damage */
    uint64_t unseen_us; /* since when the node could have noticed it; 0: not yet */
};

/* Makes the inner machine, and fills `table` with the functions that watch it. */
void machine_begin(struct sim_machine *machine, struct sim_node *node, struct machine *table);
void machine_end(struct sim_machine *machine);
/* Has the extension made its state diverge? */
bool machine_is_wrong(const struct sim_machine *machine);
uint64_t machine_reply_hash(enum error_code code, struct slice body);

#endif
