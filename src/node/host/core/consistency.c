/* The recent hashes of the state, and the names of its consistency. See consistency.h. */
#include "node/host/core/consistency.h"

static const struct {
    const char *name, *text;
} consistencies[] = {
    [HOST_CONSISTENT] = {"consistent",
                         "no majority disputes this node's state: the node serves again"},
    [HOST_DISPUTED] =
        {"disputed",
         "the nodes have different states, and no majority agrees: start the voters that are "
         "down, or pick a state with `moonclave repair choose ID`"},
    [HOST_DIVERGED] = {"diverged",
                       "this node's state is wrong and will be replaced: ask another node"},
    [HOST_REPAIRED] =
        {"repaired",
         "this node's state was replaced and is being compared again: ask another node"},
};

enum host_consistency host_consistency(const struct host *host)
{
    return host->trust.consistency;
}

const char *host_consistency_name(enum host_consistency consistency)
{
    return consistencies[consistency].name;
}

const char *consistency_text(const struct host *host)
{
    return consistencies[host->trust.consistency].text;
}

void divergence_reject(struct host *host, struct waiter *waiter)
{
    answer_later(host, waiter, ERROR_UNAVAILABLE, consistency_text(host));
}

/* A node that installs a wrong state would count as a second voter for it. So a snapshot leaves
 * only after a comparison at its index or a later one. */
bool divergence_allows_send(const struct host *host, raft_index index)
{
    return state_trusted(host) && index >= host->trust.repaired_index &&
           (!comparing(host) || index <= host->trust.undisputed);
}

uint64_t applied_hash(const struct host *host)
{
    if (machine_busy(host) && !host->replica.timers_firing) return host->background.figures.hash;
    return replica_hash(&host->replica);
}

bool hash_at(const struct host *host, raft_index index, uint64_t *hash)
{
    if (host->replica.is_loading ||
        !hashes_find(&host->replica.hashes, host->replica.applied, index, hash))
        return false;
    if (index == host->replica.applied)
        *hash = applied_hash(host); /* Memory may have been damaged since. */
    return true;
}
