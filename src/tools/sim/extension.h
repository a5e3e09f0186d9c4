/*
 * The steps of a run that an extension can replace. Moonclave's own specs use this to add the
 * checks and faults that test Moonclave rather than an app (spec/support/native/sim). The program
 * has no extension, and always uses sim_defaults.
 *
 * Each member names its default. A replacement usually calls the default and does more before or
 * after it. Most of what an extension observes, it observes by wrapping the ports and the state
 * machine that new_host gets.
 *
 * An extension may use all of internal.h. It keeps its own data behind the `extra` pointers of the
 * run, its nodes and their disks.
 */
#ifndef MOONCLAVE_TOOLS_SIM_EXTENSION_H
#define MOONCLAVE_TOOLS_SIM_EXTENSION_H

#include "tools/sim/faults/faults.h"
#include "tools/sim/world/clients.h"

struct sim_extension {
    const struct sim_fault_kind *faults; /* faults_kinds; ends with a row without a name */
    const struct sim_store *store;       /* disk_model */

    /* The run. */
    void (*plan)(struct sim *sim);                            /* plan_draw */
    void (*begin)(struct sim *sim);                           /* sim_begin */
    void (*handle)(struct sim *sim, struct sim_event *event); /* sim_handle */
    void (*end)(struct sim *sim);                             /* sim_end */

    /* A node's process. */
    void (*new_host)(struct sim_node *node, struct host_options *options, struct settings *settings,
                     struct host_ports *ports, struct machine *machine); /* node_new_host */
    void (*receive)(struct sim_node *node, const struct identity *from,
                    const struct raft_message *message); /* network_receive */
    void (*check)(struct sim_node *node);                /* history_check_host */
    void (*check_indexes)(struct sim_node *node);        /* agreement_check_indexes */
    void (*heal)(struct sim_node *node);                 /* faults_heal_node */
    void (*free_host)(struct sim_node *node);            /* node_free_host */
    void (*new_disk)(struct sim_node *node);             /* node_new_disk, for sim_join */

    /* Requests. */
    bool (*serves)(const struct sim_node *node);                          /* clients_may_ask */
    void (*client_acts)(struct sim *sim, unsigned client, unsigned node); /* clients_act */
    enum sim_outcome (*judge)(struct sim_node *node, struct sim_op *op, uint64_t number,
                              const struct reply *reply, raft_index *shown); /* judge_reply */
    void (*send_admin)(struct sim *sim);                                     /* admin_send */
};

extern const struct sim_extension sim_defaults;

#endif
