/*
 * The recent hashes of the state, and whether this node trusts that state. The replica records the
 * hashes, snapshot/divergence.h compares them and sets host->trust, and every topic checks the
 * result before it lets a reply, a snapshot or rows leave the node.
 */
#ifndef MOONCLAVE_NODE_HOST_CORE_CONSISTENCY_H
#define MOONCLAVE_NODE_HOST_CORE_CONSISTENCY_H

#include "node/host/core/core.h"

/* The hashes that a replay must reproduce (entries/recorded.c). */
struct recorded {
    /* The last entry whose client this node has answered from its own state; 0 once a majority has
     * confirmed that state. */
    raft_index unconfirmed;
    struct host_last_hash last; /* as stored by this process, or else by an earlier one */
    bool was_found;             /* an earlier process has left such a record */
    uint64_t in_log;            /* the last hash in the applied log */
    uint64_t record_us;         /* when the leader records the next one; 0: not planned */
};

/* Returns the state's hash after the applied entry, even while the next one is half applied. */
uint64_t applied_hash(const struct host *host);
/* Gets the state's hash after the entry at `index`. Returns false if it is not known. */
bool hash_at(const struct host *host, raft_index index, uint64_t *hash);

/* Returns whether the replay has yet to reach the last hash of the previous process. */
static inline bool replay_is_unchecked(const struct host *host)
{
    return host->replica.applied < host->recorded->last.index;
}

static inline bool comparing(const struct host *host)
{
    return host->settings.compare_states != 0;
}
/* Returns whether this node may answer from its state. */
static inline bool state_trusted(const struct host *host)
{
    return host->trust.consistency == HOST_CONSISTENT;
}
static inline bool state_diverged(const struct host *host)
{
    return host->trust.consistency == HOST_DIVERGED;
}
/* Returns whether the reply to an entry of this type comes from the app's state. */
static inline bool depends_on_state(unsigned entry_type)
{
    return entry_type == RAFT_COMMAND || entry_type == RAFT_DEPLOY || entry_type == RAFT_RESTORE;
}
/* Rejects the request with UNAVAILABLE, and the reason why the node does not trust its state. */
void divergence_reject(struct host *host, struct waiter *waiter);
/* Returns whether a snapshot or a copy of the SQL tables at this index may go to another node. */
bool divergence_allows_send(const struct host *host, raft_index index);
/* Returns a sentence that explains host->trust.consistency to clients and operators. */
const char *consistency_text(const struct host *host);

#endif
