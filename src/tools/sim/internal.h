/*
 * One run of the simulator. Everything belongs to one struct sim, from sim_new to sim_finish. Each
 * subfolder declares its own part; the C files include this header to see all of them.
 *
 * These rules keep a run replayable: every draw comes from one of the seeded streams, times are
 * integers, nothing depends on an address, and every event goes through world/world.c and into the
 * trace hash.
 */
#ifndef MOONCLAVE_TOOLS_SIM_INTERNAL_H
#define MOONCLAVE_TOOLS_SIM_INTERNAL_H

#include "tools/sim/checks/checks.h"
#include "tools/sim/extension.h"
#include "tools/sim/faults/faults.h"
#include "tools/sim/trace.h"
#include "tools/sim/world/clients.h"

/* Only an extension enters PHASE_STABLE. */
enum sim_phase { PHASE_SAFETY, PHASE_MAJORITY, PHASE_CONVERGENCE, PHASE_STABLE, PHASE_OVER };

struct sim {
    struct sim_options options;
    struct sim_result result;
    struct sim_world world;
    struct sim_plan plan;
    struct sim_network network;
    struct sim_node nodes[SIM_NODES_MAX];
    struct sim_clients clients;
    struct sim_admin admin;
    struct sim_clocks clocks;
    struct sim_history history;
    struct sim_sql rows; /* the copy of sim_select */
    uint64_t sql_bytes;  /* the largest size of one node's SQL files; 0: the app has no tables */
    uint64_t snapshot_bytes; /* the size of the largest snapshot */
    struct sim_recorder recorder;
    const struct sim_extension *extension; /* never null */
    struct extension_state *extra;         /* the extension's data */
    struct buffer bundle;                  /* the app that nodes are started with */
    struct buffer config;                  /* that app's config */
    uint64_t strikes;                      /* faults so far, including those left out */
    struct buffer struck;                  /* describes the present fault */
    bool checks_off;     /* the extension has broken the assumptions of the checks on purpose */
    size_t blobs_before; /* blob_count at the start */

    /* The phases: phases.c. */
    enum sim_phase phase;
    uint64_t phase_deadline_us;
    uint32_t healthy;        /* the majority that must make progress, as bits by node */
    raft_index late_applied; /* the sum of all nodes' applied indexes at the last deadline */
    unsigned late_times;     /* how often a deadline was extended */
    char waits_for[160];     /* why the nodes do not agree yet */
    bool over;
};

/* Loops over all nodes of the run, whether they are up or down, in the order of their numbers.
 * Declares `node` as a pointer. */
#define FOR_EACH_NODE(node, sim) \
    for (struct sim_node *node = (sim)->nodes; node < (sim)->nodes + (sim)->plan.nodes; node++)

/* Counts a situation of SIM_COVERAGE_TABLE. */
#define COVER(sim, what) ((sim)->result.coverage.what++)

/* ---- sim.c ---- */

void sim_begin(struct sim *sim);                           /* starts the clients and the faults */
void sim_handle(struct sim *sim, struct sim_event *event); /* calls the handler of its kind */
void sim_end(struct sim *sim); /* ends all processes, and frees the nodes */

/* ---- phases.c ---- */

/* Heals and connects the nodes in `healthy`, which has a bit for each node. */
void phases_begin_majority(struct sim *sim, uint32_t healthy);
void phases_begin_convergence(struct sim *sim);
void phases_poll_again(struct sim *sim); /* schedules the next EVENT_PHASE */
/* Waits for a healed majority to commit, or for all nodes to agree. If the phase is `late`, these
 * report a violation instead. */
void phases_await_progress(struct sim *sim, bool late);
void phases_await_agreement(struct sim *sim, bool late);

#endif
