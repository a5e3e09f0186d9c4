/*
 * The hooks by which Moonclave's own specs extend the simulator (spec/native/sim). The extension
 * brings a workload with a small machine in C, versions of it to deploy, clients that retry with
 * sessions and keys, backups to restore, and faults that only test the host. The program has no
 * extension.
 *
 * It takes part in runs without an app's workload, and in those with the option `divergence`. It
 * may use all of internal.h, and keeps its memory in sim->extension_state.
 */
#ifndef MOONCLAVE_SIM_EXTENSION_H
#define MOONCLAVE_SIM_EXTENSION_H

#include "host/host.h"
#include "sim/sim.h"

struct sim_op;
struct sim_entry;

struct sim_extension {
    void (*prepare)(struct sim *sim); /* completes the plan, before there are nodes */
    void (*begin)(struct sim *sim);   /* the safety phase begins */
    void (*event)(struct sim *sim, struct sim_event *event); /* handles EVENT_EXTENSION */
    void (*wake)(struct sim *sim); /* the majority phase begins: clients end their pauses */
    void (*end)(struct sim *sim);

    /* Processes. `boot` may change or wrap what a new host gets. The machine is for runs without an
     * app. */
    void (*boot)(struct sim_node *node, struct host_options *options, struct host_ports *ports,
                 struct machine *machine);
    void (*called)(struct sim_node *node); /* after every call of the host */
    void (*process_ended)(struct sim_node *node);
    void (*machine_new)(struct sim_node *node, struct machine *machine);
    void (*machine_free)(void *context);

    /* The workload: the next request, a command's first effect, and the meaning of a reply. */
    void (*next)(struct sim *sim, struct sim_ask *ask);
    void (*applied)(struct sim *sim, raft_index index, uint64_t number);
    void (*judge)(struct sim_node *node, const struct sim_op *op, uint64_t number,
                  const struct reply *reply, raft_index shown);

    /* Clients that retry: a turn, the crash of a node, and the outcome of an attempt (`reply` may
     * be null). */
    void (*turn)(struct sim *sim, unsigned client, unsigned node);
    void (*lose)(struct sim_node *node, unsigned client);
    void (*settled)(struct sim *sim, uint64_t number, enum sim_outcome outcome,
                    const struct reply *reply);

    /* Sessions and keys. `claim` is called when an entry is first seen, `follow` when it is the
     * next to be applied. */
    uint32_t (*claim)(struct sim *sim, const struct raft_entry *entry);
    void (*follow)(struct sim_node *node, raft_index index, const struct sim_entry *entry,
                   size_t reply_size);
    void (*judge_session)(struct sim_node *node, struct sim_op *op, uint64_t number,
                          const struct reply *reply);
    void (*judge_refusal)(struct sim_node *node, const struct sim_op *op,
                          const struct reply *reply);
    void (*check_sessions)(struct sim_node *node); /* of each member, at the end */

    /* A command that kills each node that applies it. May it still kill the leader? Does a reply
     * say it was skipped? */
    bool (*is_poisoned)(struct sim *sim);
    bool (*judge_skipped)(struct sim_node *node, uint64_t number, enum error_code code);

    /* Divergence. Is any node wrong or out of service? Is a snapshot wrong? Is a healed member
     * right and serving? */
    bool (*is_diverged)(struct sim *sim);
    bool (*is_diverged_snapshot)(const struct sim *sim, uint64_t state_hash);
    bool (*is_repaired)(struct sim_node *node);

    /* The SQL tables. The first five only check, so they are called in all runs: with the changes
     * of an entry, after a job, after every call of a host, before a SELECT that must see the rows
     * up to `applied`, and at the end. */
    void (*rows_changed)(struct sim_node *node, raft_index index, struct slice changes);
    void (*rows_written)(struct sim_node *node, const struct tables_job *job,
                         const struct tables_report *report);
    void (*rows_offered)(struct sim_node *node);
    void (*rows_selected)(struct sim_node *node, raft_index applied);
    void (*rows_end)(struct sim *sim);
    bool (*rows_are_lost)(struct sim *sim); /* Have faults destroyed every copy of some rows? */

    /* The parts of faults/admin_requests.c for ACTION_RESTORE. */
    void (*restore_write)(const struct sim *sim, const struct sim_admin_request *admin,
                          struct buffer *out);
    void (*restore_judge)(struct sim_node *node, struct sim_admin_request *admin,
                          const struct reply *reply);
    void (*restore_settled)(struct sim *sim, const struct sim_admin_request *admin,
                            enum sim_outcome outcome);
};

extern const struct sim_extension *const sim_extension; /* null: none is linked in */

#endif
