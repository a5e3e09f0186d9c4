/*
 * Finds out whether this node's state is wrong, keeps a wrong state from leaving the node, and
 * replaces it. Once per heartbeat the members compare the hashes of their states
 * (compare_states.c), and each node checks the contents of its state against its hash (audit.c).
 * The result is the node's consistency:
 *
 *   consistent  A majority of the voters has this node's hash, or no voter is known to have
 *               another one. Only a consistent node is ready, and answers from its state.
 *   disputed    A voter has another hash, and no hash has a majority. The node rejects commands and
 *               queries until a majority agrees or an operator chooses a state.
 *   diverged    A majority has one other hash (the node is *outvoted*), or the contents do not
 *               match the hash (the state is *damaged*). The node rejects stale queries and
 *               backups, forwards other requests, transfers leadership, and fetches the leader's
 *               state (repair.c).
 *   repaired    The node has stored the leader's state. It restores that state, replays its log,
 *               and compares again.
 *
 * A node that is not consistent still votes and stores entries, so a divergence costs the cluster
 * no fault tolerance. But it sends no snapshot, no copy of its SQL tables and no reply of its
 * machine. It stays disputed or outvoted across a restart. No snapshot has a damaged state, so a
 * restart repairs damage.
 *
 * These checks do not find a wrong value that is overwritten between two comparisons, a reply that
 * differs while the states agree, or damage to sessions or to the app's code in memory. A leader
 * that has no voter to compare with trusts its own state.
 */
#ifndef MOONCLAVE_NODE_HOST_SNAPSHOT_DIVERGENCE_H
#define MOONCLAVE_NODE_HOST_SNAPSHOT_DIVERGENCE_H

#include "node/host/core/peers.h"
#include "node/host/entries/entries.h"

/* ---- the consistency ---- */
void divergence_init(struct host *host, const struct host_options *options);
void divergence_deinit(struct divergence *divergence);

/* Closes the open comparison, because the state is being replaced by a snapshot. */
void divergence_start_over(struct divergence *divergence);

/* ---- comparing with the other members ---- */
/* Compares, audits or repairs in one event loop iteration. Returns true if more work is left. */
bool compare_states_poll(struct host *host);
/* Takes a member's note: its question, its response to this node's question, and a choice. */
void compare_states_on_note(struct host *host, struct member *member, struct slice note);
/* Runs the action `choose` on the leader, and answers the request. */
void compare_states_choose(struct host *host, struct waiter *waiter, const char *id);

/* ---- taking snapshots ---- */
/* Returns the hash of the contents of the machine's open snapshot, which must be completely
 * encoded. Returns `hash` if the machine cannot compute it. */
uint64_t audit_sum(const struct host *host, uint64_t hash);
void audit_abandon(struct host *host); /* Ends the audit, if one is running. */
/* Takes the node out of service, because audit_sum differs from the state's hash. */
void divergence_damaged(struct host *host);

/* ---- repairs ---- */
#define REPAIR_TOKEN (UINT64_C(7) << 61) /* marks the snapshot reads for another node's repair */
/* On the leader: a diverged node is fetching the newest snapshot, or needs a newer one. */
bool repair_holds_snapshot(const struct host *host);
bool repair_wants_snapshot(const struct host *host);
/* On the leader, takes a diverged node's request, and begins to read a chunk for it. */
void repair_serve(struct host *host, const struct raft_id *to, struct slice note);
/* On the diverged node, takes such a chunk. */
void repair_on_note(struct host *host, const struct raft_id *from, struct slice note);
/* Sends the chunk that was read with REPAIR_TOKEN. */
void repair_read(struct host *host, const struct host_snapshot_report *report);
/* A slow link is delivering data from that node. */
void repair_arriving(struct host *host, const char *from);
/* Is called when a snapshot of this node is durable. If a repair has fetched it, restores it. */
void repair_stored(struct host *host);
/* Returns true if the state must be replaced by a snapshot of the leader. */
static inline bool needs_repair(const struct host *host)
{
    return state_diverged(host) || lacks_record(host);
}
void repair_end(struct host *host); /* Ends the repair, complete or not, if one is running. */

#endif
