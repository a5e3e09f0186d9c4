/* Sets the point from which the replica applies entries: at the start of the process, and whenever
 * a snapshot replaces the state. */
#include "node/host/entries/internal.h"

#include "node/host/sql/sql.h"

#include <assert.h>
#include <inttypes.h>

void entries_start(struct host *host, const struct raft_durable *durable)
{
    host->last_at_start = durable->last_index;
    /* Only durable entries are applied, so a later hash was not made from this log. */
    if (host->recorded->last.index > durable->last_index) host->recorded->last.index = 0;
    host->recorded->was_found = host->recorded->last.index != 0;
    host->clock->last_rewind = durable->last_rewind;
    skips_remember(host, durable);
}

/* A snapshot whose last entry has this term may contain the commands that were forwarded up to that
 * term, and this node will not see their entries. Later entries are applied again, and may then
 * have other results, because the snapshot may repair this node's state. */
static void stop_tracking(struct host *host, raft_term term)
{
    for (struct waiter *waiter = host->waiters.lists[WAITER_FORWARDED].first; waiter != NULL;
         waiter = waiter->next) {
        if (waiter->term <= term) waiter->tracked = false;
        waiter->own.index = 0;
    }
}

void entries_reset(struct host *host, const struct raft_snapshot_meta *meta)
{
    stop_tracking(host, meta->term);
    background_abandon(host);
    replica_load_begin(&host->replica, meta, host->platform.level_min);
    apply_effects(host);
    host->log_usage->new_bytes = host->log_usage->apply_us = 0;
    sql_start_from(host, meta);
    if (host->committed < meta->index) host->committed = meta->index;
    host->apply->ahead.token = 0; /* A pending read of the previous log will be ignored. */
    read_ahead_release(&host->apply->ahead, UINT64_MAX);
}

/* Commands that were proposed here at an index within the snapshot may have been executed, but the
 * snapshot does not have their outcome. */
static void settle_waiters(struct host *host, raft_index index)
{
    struct waiter *next;
    for (struct waiter *waiter = host->waiters.lists[WAITER_PROPOSED].first; waiter != NULL;
         waiter = next) {
        next = waiter->next;
        if (waiter->number <= index) answer_unknown(host, waiter);
    }
}

void entries_resume(struct host *host)
{
    const raft_index index = host->replica.applied;
    assert(index <= host->committed);
    host->apply->reported = index;
    resume_requests(host);
    host_log(host, LOG_LEVEL_INFO, "starts from the snapshot at index %" PRIu64, index);
    /* If this node had halted, the other nodes have applied or skipped that entry. */
    skip_passed(host, index);
    settle_waiters(host, index);
    apply_effects(host);
    sql_follow(host);
}
