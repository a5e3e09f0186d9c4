/*
 * Snapshots and log compaction (§7; Ongaro §5): which snapshots exist, and which entries they
 * replace.
 *
 * The paper's rule: once a snapshot of the applied state is complete, the log up to its last entry
 * may be removed, and older snapshots too. A snapshot keeps that entry's index and term, because
 * the next append is checked against them, and the configuration as of that entry.
 *
 * Here the owner writes the snapshot and says when it is complete and synced. Then all that it
 * covers may be removed, except:
 * - a few entries, so that a follower that is a little slow needs no snapshot;
 * - a snapshot that is being sent, however many newer ones are taken, so that sending completes
 *   under load (bug 32);
 * - the log after such a snapshot, until its receiver has caught up by appends or is gone.
 *   Otherwise the receiver would need the next snapshot too.
 *
 * A disk that is short of space cannot afford these exceptions (raft_settings.keeps_nothing).
 */
#include "raft/core.h"
#include "raft/types/snapshot_meta.h"

#include "base/memory.h"

#include <assert.h>

static bool is_being_sent(const struct raft *raft, raft_index index)
{
    for (size_t i = 0; i < raft->peers.count; i++) {
        const struct raft_peer *peer = &raft->peers.peers[i];
        if (peer->progress == RAFT_SNAPSHOT && peer->sending.index == index) return true;
    }
    return false;
}

/* Adds the newest snapshot, and forgets others that are not being sent. Effects of the last step
 * may point to the forgotten metadata. */
void raft_snapshots_add(struct raft *raft, const struct raft_snapshot_meta *meta)
{
    struct raft_snapshots *snapshots = &raft->snapshots;
    size_t kept = 0;
    for (size_t i = 0; i < snapshots->count; i++) {
        struct raft_snapshot_meta *old = &snapshots->metas[i];
        if (is_being_sent(raft, old->index)) {
            snapshots->metas[kept++] = *old;
        } else {
            memory_free((void *)(uintptr_t)old->configuration.data);
        }
    }
    snapshots->metas = memory_resize(snapshots->metas, kept + 1, sizeof *snapshots->metas);
    snapshots->metas[kept] = raft_snapshot_meta_copy(meta);
    snapshots->count = kept + 1;
}

void raft_snapshots_deinit(struct raft_snapshots *snapshots)
{
    for (size_t i = 0; i < snapshots->count; i++)
        memory_free((void *)(uintptr_t)snapshots->metas[i].configuration.data);
    memory_free(snapshots->metas);
}

const struct raft_snapshot_meta *raft_snapshots_newest(const struct raft *raft)
{
    const struct raft_snapshots *snapshots = &raft->snapshots;
    return snapshots->count > 0 ? &snapshots->metas[snapshots->count - 1] : NULL;
}

const struct raft_snapshot_meta *raft_snapshots_find(const struct raft *raft, raft_index index)
{
    const struct raft_snapshots *snapshots = &raft->snapshots;
    size_t i = snapshots->count;
    do {
        assert(i > 0);
    } while (snapshots->metas[--i].index != index);
    return &snapshots->metas[i];
}

void raft_snapshot_prepare(const struct raft *raft, raft_index index,
                           struct raft_snapshot_meta *meta, struct buffer *configuration)
{
    const struct raft_log *log = &raft->log;
    assert(index > 0 && index >= log->base.index && index <= raft->emitted.applied);
    *meta = (struct raft_snapshot_meta){.index = index, .term = raft_log_term_at(log, index)};
    uint64_t chain;
    if (raft_log_chain_at(log, index, &chain)) meta->chain = chain;
    buffer_clear(configuration);
    raft_configuration_encode(raft_log_configuration_at(log, index, &meta->configuration_index),
                              configuration);
    meta->configuration = buffer_slice(configuration);
}

const struct raft_configuration *raft_configuration_at(const struct raft *raft, raft_index index)
{
    assert(index >= raft->log.base.index);
    return raft_log_configuration_at(&raft->log, index, &(raft_index){0});
}

/* A snapshot older than one installed meanwhile changes nothing. */
enum error_code raft_snapshot_taken(struct raft *raft, const struct raft_event *event)
{
    const struct raft_snapshot_meta *meta = event->snapshot;
    const struct raft_snapshot_meta *newest = raft_snapshots_newest(raft);
    if (newest && meta->index <= newest->index) return ERROR_OK;
    assert(meta->index > 0 && meta->index <= raft->emitted.applied);
    assert(meta->term == raft_log_term_at(&raft->log, meta->index));
    /* The host may have fetched this snapshot instead of applying its entries. */
    raft->applied_index = raft_max(raft->applied_index, meta->index);
    raft_log_snapshot(&raft->log, meta);
    raft_snapshots_add(raft, meta);
    raft->snapshots.keep_from = event->keep_from;
    return ERROR_OK;
}

/* Once the follower answers a probe, it is offered the newest snapshot. */
static void keep_nothing_for(struct raft_peer *peer, raft_index newest)
{
    peer->returning = false;
    if (peer->progress != RAFT_SNAPSHOT || peer->sending.index == newest) return;
    raft_peer_restart(peer, RAFT_PROBE, peer->match + 1);
    peer->paused = true;
}

/* Returns the index up to which the log must be removed for a purge, or 0. Waiting for a slow
 * follower is cheaper than sending it a snapshot. */
static raft_index purged_up_to(const struct raft *raft, raft_index newest)
{
    raft_index index = raft->settings.purge_index;
    for (size_t i = 0; raft->role == RAFT_LEADER && i < raft->peers.count; i++) {
        const struct raft_peer *peer = &raft->peers.peers[i];
        if (peer->match < index && !raft_peer_gone(raft, peer)) return 0;
    }
    return index <= newest ? index : 0;
}

/* Emits COMPACT when something is no longer needed. Applied entries are durable, so none of the
 * removed entries is being written. */
void raft_compact(struct raft *raft)
{
    const struct raft_snapshot_meta *newest = raft_snapshots_newest(raft);
    raft_index trailing = raft->settings.trailing_entries;
    raft_index keep_from = raft->snapshots.keep_from;
    raft_index up_to = newest->index > trailing ? newest->index - trailing : 0;
    if (keep_from > up_to + 1) up_to = raft_min(keep_from - 1, newest->index);
    up_to = raft_max(up_to, purged_up_to(raft, newest->index));

    /* A follower that receives a snapshot also needs the log after it, until it has caught up. */
    raft_index from = newest->index;
    for (size_t i = 0; i < raft->peers.count; i++) {
        struct raft_peer *peer = &raft->peers.peers[i];
        if (raft->settings.keeps_nothing) keep_nothing_for(peer, newest->index);
        if (peer->progress == RAFT_SNAPSHOT) {
            up_to = raft_min(up_to, peer->sending.index);
            from = raft_min(from, peer->sending.index);
        }
        if (peer->match >= newest->index || raft_peer_gone(raft, peer)) peer->returning = false;
        if (peer->returning) up_to = raft_min(up_to, peer->match);
    }

    bool shorter = up_to > raft->log.base.index;
    if (shorter) raft_log_compact(&raft->log, up_to);
    if (!shorter && from <= raft->emitted.snapshot_from) return;

    raft->emitted.snapshot_from = raft_max(raft->emitted.snapshot_from, from);
    struct raft_effect *effect = raft_emit(raft, RAFT_EFFECT_COMPACT);
    effect->compact.up_to = raft->log.base.index;
    effect->compact.snapshot_from = raft->emitted.snapshot_from;
}
