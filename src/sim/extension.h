/*
 * The port for the simulator's own workload. The program has none, and runs an app's workload. The specs bring one
 * (spec/native/sim): a small machine in C, versions of it to deploy, clients that retry with sessions and keys,
 * backups to restore, and faults that only specs need.
 *
 * It serves runs without an app's workload, and may use all of internal.h. Its memory of a run is sim->kept.
 */
#ifndef MOONCLAVE_SIM_EXTENSION_H
#define MOONCLAVE_SIM_EXTENSION_H

#include "base/types/machine.h"
#include "raft/types.h"
#include "sim/sim.h"

struct host_crash_marker;
struct sim_op;
struct sim_version;

struct sim_extension {
    void (*prepare)(struct sim *sim); /* before there are nodes: the rest of the plan, and the bundles */
    void (*begin)(struct sim *sim);   /* the safety phase begins */
    void (*event)(struct sim *sim, struct sim_event *event); /* EVENT_OWN */
    void (*end)(struct sim *sim);

    /* The machine of one lifetime, for runs without an app. */
    void (*machine_new)(struct sim_node *node, struct machine *machine);
    void (*machine_free)(void *context);

    /* What a client asks next; a command takes effect for the first time; judges an answer. */
    void (*next)(struct sim *sim, struct sim_ask *ask);
    void (*applied)(struct sim *sim, raft_index index, uint64_t number, uint64_t key);
    void (*judge)(struct sim_node *node, const struct sim_op *op, uint64_t number, const struct reply *reply,
                  raft_index shown);

    /* Clients that retry until they get an answer. A client's turn at a node that is up: returns an extra pause; its
     * attempts under way, by place up to SIM_TICKETS (0: none there); the outcome of an attempt (`reply` null: there
     * is none). */
    uint64_t (*turn)(struct sim *sim, unsigned client, unsigned node);
    uint64_t (*request_id)(const struct sim *sim, unsigned client, unsigned place);
    void (*settled)(struct sim *sim, uint64_t number, enum sim_outcome outcome, const struct reply *reply);

    void (*wake)(struct sim *sim); /* ends the pauses, because there must be progress */

    /* Sessions and keys. What an entry says of one (0: nothing), when it is first seen; the entry is applied next,
     * with a reply of that size; judges a session request, and a refusal that only sessions and keys give; checks a
     * member's sessions at the end. */
    uint32_t (*claim)(struct sim *sim, const struct raft_entry *entry);
    void (*follow)(struct sim_node *node, raft_index index, const struct sim_version *version, size_t reply_size);
    void (*judge_session)(struct sim_node *node, struct sim_op *op, uint64_t number, const struct reply *reply);
    void (*judge_refusal)(struct sim_node *node, const struct sim_op *op, const struct reply *reply);
    void (*check_sessions)(struct sim_node *node);

    /* With the option `poison`: a command that kills each node that applies it, until an operator has it skipped. What
     * a node knows of former crashes when it starts; the entry that it is about to apply (0: done); its process has
     * ended. */
    struct host_crash_marker (*deaths)(struct sim_node *node);
    void (*applying)(struct sim_node *node, raft_index index);
    void (*buried)(struct sim_node *node);
    bool (*deadly)(struct sim *sim); /* the leader may still die of it */
    /* true: that command was skipped, and a reply with this code says so. */
    bool (*judge_skipped)(struct sim_node *node, uint64_t number, enum error_code code);
    void (*reply)(struct sim_node *node, uint64_t request_id,
                  const struct reply *reply); /* request ids from SIM_SKIPS on */

    /* Backups restored through the log: orders with ACTION_RESTORE. */
    void (*restore_write)(const struct sim *sim, const struct sim_order *order, struct buffer *out);
    void (*restore_judge)(struct sim_node *node, struct sim_order *order, const struct reply *reply);
    void (*restore_settled)(struct sim *sim, const struct sim_order *order, enum sim_outcome outcome);
    void (*restore_watch)(struct machine *table); /* adds the stage functions, whose context is a sim_machine */
};

#define SIM_SKIPS ((uint64_t)3 << 62)

extern const struct sim_extension *const sim_extension; /* null: none is linked in */

#endif
