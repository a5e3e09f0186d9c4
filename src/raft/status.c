/* The core's state, for status pages, metrics and the simulator's invariants. */
#include "raft/core.h"

static enum raft_membership membership_of(const struct raft *raft, const struct raft_peer *peer)
{
    const struct raft_server *server = raft_configuration_find(raft_effective(raft), &peer->id);
    if (peer->departed) return RAFT_MEMBERSHIP_DEPARTED;
    if (!server || server->role == RAFT_LEAVING) return RAFT_MEMBERSHIP_LEAVING;
    return server->role == RAFT_VOTER ? RAFT_MEMBERSHIP_VOTER : RAFT_MEMBERSHIP_LEARNER;
}

static void fill_peer(const struct raft *raft, const struct raft_peer *peer,
                      struct raft_peer_status *status)
{
    static const char *const progresses[] = {
        [RAFT_PROBE] = "probe", [RAFT_REPLICATE] = "replicate", [RAFT_SNAPSHOT] = "snapshot"};

    *status = (struct raft_peer_status){
        .id = peer->id,
        .membership = membership_of(raft, peer),
        .progress = progresses[peer->progress],
        .match = peer->match,
        .next = peer->next,
        .in_flight = peer->flight_count,
        .contact_us = peer->contact_us,
        .rounds = peer->catch_up.rounds,
        .round_us = peer->catch_up.round_us,
        .caught_up = raft_caught_up(raft, peer),
        .stuck = raft_stuck(raft, peer),
        .forgot = peer->forgot,
        .fitness = raft_peer_fitness(raft, peer),
        .eligible = raft_eligible(raft, peer),
    };

    if (peer->progress != RAFT_SNAPSHOT) return;
    status->snapshot_index = peer->sending.index;
    status->snapshot_offset = peer->sending.acked;
    status->snapshot_size = raft_snapshots_find(raft, peer->sending.index)->size;
}

void raft_status(const struct raft *raft, struct raft_status *status)
{
    bool leads = raft->role == RAFT_LEADER;
    *status = (struct raft_status){
        .id = raft->id,
        .role = raft->role,
        .term = raft->hard_state.term,
        .vote = raft->hard_state.vote,
        .leader = raft->leader,
        .installing_index = raft->incoming.meta.index,
        .first_index = raft->log.base.index + 1,
        .last_index = raft->log.last_index,
        .last_term = raft_log_last_term(&raft->log),
        .commit_index = raft->commit_index,
        .stored_commit_index = raft->stored_commit_index,
        .dropped = raft->dropped,
        .applied_index = raft->applied_index,
        .durable_index = raft->gate.durable.index,
        .persist_sequence = raft->gate.sequence,
        .uncommitted_bytes = raft->uncommitted_bytes,
        .tail_bytes = raft->log.tail_bytes,
        .disk_full = raft->gate.rejected,
        .configuration_pending = raft_configuration_pending(raft),
        .transfer_target = raft->transfer.target,
        .lease_until_us = raft_lease_until(raft),
        .peers = raft->peers.status,
        .peer_count = leads ? raft->peers.count : 0,
    };

    const struct raft_snapshot_meta *snapshot = raft_snapshots_newest(raft);
    if (snapshot) {
        status->snapshot_index = snapshot->index;
        status->snapshot_term = snapshot->term;
    }

    status->configuration = raft_log_configuration(&raft->log, &status->configuration_index);
    for (size_t i = 0; i < status->peer_count; i++)
        fill_peer(raft, &raft->peers.peers[i], &raft->peers.status[i]);
}

size_t raft_uncommitted_bytes(const struct raft *raft)
{
    return raft->uncommitted_bytes;
}

const struct raft_entry *raft_entry_at(const struct raft *raft, raft_index index)
{
    return raft_log_entry(&raft->log, index);
}

raft_term raft_log_term(const struct raft *raft, raft_index index)
{
    return raft_log_term_at(&raft->log, index);
}

uint64_t raft_log_chain(const struct raft *raft, raft_index index)
{
    uint64_t chain;
    if (raft_log_chain_at(&raft->log, index, &chain)) return chain;
    for (size_t i = raft->log.run_count; i > 0; i--) {
        if (raft->log.runs[i - 1].first == index) return raft->log.runs[i - 1].chain;
    }
    return 0;
}

size_t raft_log_terms(const struct raft *raft, struct raft_term_run *runs, size_t count_max)
{
    const struct raft_log *log = &raft->log;
    size_t count = log->run_count < count_max ? log->run_count : count_max;
    for (size_t i = 0; i < count; i++) {
        const struct raft_log_run *run = &log->runs[log->run_count - count + i];
        runs[i] = (struct raft_term_run){run->first, run->term};
    }
    return count;
}
