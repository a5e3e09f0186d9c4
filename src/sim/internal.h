/*
 * One run of the simulator. Everything belongs to one struct sim, from sim_new to sim_finish. Each
 * subfolder declares its own part; the C files include this header to see all of them.
 *
 * These rules keep a run replayable: every draw comes from one of the seeded streams, times are
 * integers, nothing depends on an address, and every event goes through world/world.c and into the
 * trace hash.
 */
#ifndef MOONCLAVE_SIM_INTERNAL_H
#define MOONCLAVE_SIM_INTERNAL_H

#include "sim/checks/checks.h"
#include "sim/extension.h"
#include "sim/faults/faults.h"
#include "sim/trace.h"
#include "sim/world/clients.h"

enum sim_phase { PHASE_SAFETY, PHASE_MAJORITY, PHASE_CONVERGENCE, PHASE_CALM, PHASE_OVER };

struct sim {
    struct sim_options options;
    struct sim_result result;
    struct sim_world world;
    struct sim_plan plan;
    struct sim_network network;
    struct sim_node nodes[SIM_NODES_MAX];
    struct sim_clients clients;
    struct sim_operators operators;
    struct sim_settings settings;
    struct sim_deploys deploys;
    struct sim_clocks clocks;
    struct sim_ledger ledger;
    struct sim_rows *rows; /* the model of the SQL tables, which belongs to sim_extension */
    /* the most that one node's files of SQL tables have had; 0: the app has none */
    uint64_t tables_bytes;
    struct sim_recorder recorder;
    const struct sim_extension *extension; /* null: this run does not use it */
    void *extension_state;
    struct buffer bundle;     /* the app that nodes are started with */
    struct buffer config;     /* that app's config */
    struct policy_vm *policy; /* shared by all nodes, as it keeps no state; null: not needed yet */
    unsigned policy_of;       /* the version of the app that the policy belongs to */
    uint64_t strikes;         /* faults so far, including those left out */
    struct buffer struck;     /* describes the present fault */
    bool moved;               /* some node has changed its address */
    bool checks_off;     /* disks went back to older copies, so the rules of Raft no longer hold */
    size_t blobs_before; /* blob_count at the start */

    /* The phases: sim.c. */
    enum sim_phase phase;
    uint64_t phase_deadline_us;
    uint32_t healthy;        /* the majority that must make progress, as bits by node */
    uint64_t settled_us;     /* in the majority phase: when the leader is checked next */
    raft_index late_applied; /* the sum of all nodes' applied indexes at the last deadline */
    unsigned late_times;     /* how often a deadline was extended */
    bool was_calm;           /* the calm phase is over */
    unsigned calm_leader;    /* the node that must stay leader in calm_term */
    raft_term calm_term;
    bool calm_moving;    /* the leader transfers leadership because of its slow disk */
    char waits_for[160]; /* what sim_agrees is missing */
    bool over;
};

/* Counts a situation of SIM_COVERAGE_TABLE. */
#define COVER(sim, what) ((sim)->result.coverage.what++)

uint64_t sim_steps(const struct sim *sim); /* the raft_step calls of all nodes so far */

#endif
