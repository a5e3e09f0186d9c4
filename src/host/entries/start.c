/* Sets the point from which the replica applies entries: at the start of the process, and whenever
 * a snapshot replaces the state. */
#include "host/entries/internal.h"

#include "host/sql/sql.h"

#include <assert.h>
#include <inttypes.h>

void replica_start(struct host *host, const struct raft_durable *durable)
{
    host->last_at_start = durable->last_index;
    /* Only durable entries are applied, so a later hash was not made from this log. */
    if (host->hashes->last.index > durable->last_index) host->hashes->last.index = 0;
    host->clock->last_rewind = durable->last_rewind;
    skips_remember(host, durable);
}

void replica_reset(struct host *host, const struct raft_snapshot_meta *meta)
{
    background_abandon(host);
    timers_end(host);
    host->timers_due_ms = MACHINE_NEVER;
    restore_drop(host); /* A staged restore lies entirely in the log after the snapshot. */
    host->restoring = true;
    host->log_usage->new_bytes = host->log_usage->apply_us = 0;
    host->hashes->first = meta->index;
    hash_keep(host->hashes, meta->index, meta->state_hash);
    sql_start_from(host, meta);
    host->app_loaded = false;
    host->app_error.code = ERROR_OK;
    host->applied_term = 0;
    host->apply->token = 0; /* A pending read of the previous log will be ignored. */
    if (host->committed < meta->index) host->committed = meta->index;
    apply_release(host->apply, UINT64_MAX);
    system_deinit(host->system);
    system_init(host->system);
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

void replica_resume(struct host *host, const struct raft_snapshot_meta *meta, bool has_app)
{
    assert(meta->index <= host->committed);
    host->restoring = false;
    host->applied = host->apply->reported = meta->index;
    host->applied_term = meta->term;
    host->apply->log_chain = meta->chain;
    resume_requests(host);
    host_log(host, LOG_LEVEL_INFO, "starts from the snapshot at index %" PRIu64, meta->index);
    /* If this node had halted, the other nodes have applied or skipped that entry. */
    skip_passed(host, meta->index);
    settle_waiters(host, meta->index);
    if (has_app) app_runs(host);
    sql_follow(host);
    timers_update(host);
}
