/*
 * The rule for which servers are fit to lead. It is not in the paper, whose servers either work or
 * have failed. A real server may store entries and vote, and still serve clients slowly or not at
 * all.
 *
 * The owner reports its condition with every event, and followers pass theirs on to the leader.
 * The rule only compares two servers: a leader hands over to a fitter voter and never to a less fit
 * one (transfer.c), and fit servers campaign first (election.c). So a problem that all servers have
 * changes nothing, and an unfit server that alone has the newest log is still elected. Safety never
 * depends on fitness.
 *
 * A disk is slow or stalled only in comparison with the other server's disk. The comparison favours
 * the leader, so that leadership does not alternate: a follower is judged by its longest recent
 * write, and the leader by its shortest, or by a write that is still pending.
 */
#include "raft/core.h"

#define SLOWER_FACTOR 4
/* One write needs a wider margin than a series, because it may take several syncs. */
#define STALLED_FACTOR         8
#define ALLOWANCE_WRITES       4
#define ALLOWANCE_TIMEOUTS_MAX 8

static enum raft_fitness worse(enum raft_fitness a, enum raft_fitness b)
{
    return a > b ? a : b;
}

enum raft_fitness raft_own_fitness(const struct raft *raft)
{
    return worse(raft->condition.fitness, raft->gate.rejected ? RAFT_UNFIT_DISK_FULL : RAFT_FIT);
}

static bool is_much_slower(const struct raft *raft, uint64_t slow_us, uint64_t quick_us)
{
    uint64_t min_us = raft_min(raft->settings.slow_write_us, raft->settings.election_timeout_us);
    return min_us > 0 && slow_us >= min_us && slow_us / SLOWER_FACTOR >= quick_us;
}

static enum raft_fitness leader_disk(const struct raft *raft, const struct raft_peer *peer)
{
    uint64_t pending_us = raft->condition.pending_write_us;
    if (pending_us >= raft->settings.election_timeout_us &&
        pending_us / STALLED_FACTOR >= peer->longest_write_us)
        return RAFT_UNFIT_DISK_STALLED;
    bool slow = is_much_slower(raft, raft->condition.shortest_write_us, peer->longest_write_us);
    return slow ? RAFT_UNFIT_SLOW_DISK : RAFT_FIT;
}

static enum raft_fitness peer_disk(const struct raft *raft, const struct raft_peer *peer)
{
    uint64_t write_us = peer->longest_write_us;
    if (!is_much_slower(raft, write_us, raft->condition.longest_write_us)) return RAFT_FIT;
    return write_us >= raft->settings.election_timeout_us ? RAFT_UNFIT_DISK_STALLED
                                                          : RAFT_UNFIT_SLOW_DISK;
}

enum raft_fitness raft_leader_fitness(const struct raft *raft, const struct raft_peer *peer)
{
    return worse(raft_own_fitness(raft), leader_disk(raft, peer));
}

enum raft_fitness raft_peer_fitness(const struct raft *raft, const struct raft_peer *peer)
{
    return worse(peer->fitness, peer_disk(raft, peer));
}

/* The disks decide between two servers that have the same problem. */
int raft_compare_fitness(const struct raft *raft, const struct raft_peer *peer)
{
    int order = (int)raft_leader_fitness(raft, peer) - (int)raft_peer_fitness(raft, peer);
    return order != 0 ? order : (int)leader_disk(raft, peer) - (int)peer_disk(raft, peer);
}

uint64_t raft_disk_allowance_us(const struct raft *raft, uint64_t write_us)
{
    uint64_t max_us = ALLOWANCE_TIMEOUTS_MAX * raft->settings.election_timeout_us;
    if (write_us < raft->settings.election_timeout_us / ALLOWANCE_WRITES) return 0;
    return ALLOWANCE_WRITES * raft_min(write_us, max_us / ALLOWANCE_WRITES);
}

uint64_t raft_shared_allowance_us(const struct raft *raft, const struct raft_peer *peer)
{
    uint64_t write_us = raft_min(peer->longest_write_us, raft->condition.longest_write_us);
    return raft_disk_allowance_us(raft, write_us);
}
