/* Tracks whether this node trusts its state, and informs clients and operators if it does not: see
 * divergence.h. */
#include "node/host/snapshot/internal.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

/* A divergence within so many election timeouts of the previous one is a relapse. Each relapse up
 * to RELAPSES_MAX doubles the pause before the repair. */
#define RELAPSE_TIMEOUTS 600
#define RELAPSES_MAX     8

void divergence_init(struct host *host, const struct host_options *options)
{
    struct divergence *divergence = host->divergence;
    assert(options->consistency != HOST_REPAIRED); /* is never stored */
    host->apply_limit = UINT64_MAX;
    divergence->redact_state = options->redact_state;
    host->trust.consistency = options->consistency;
    divergence->dispute_restored = options->consistency == HOST_DISPUTED;
    if (options->consistency == HOST_CONSISTENT) return;
    snprintf(divergence->report.cause, sizeof divergence->report.cause, "before its last start");
}

void divergence_deinit(struct divergence *divergence)
{
    buffer_deinit(&divergence->repair.ours);
    buffer_deinit(&divergence->repair.theirs);
    buffer_deinit(&divergence->repair.commands);
}

const struct host_divergence *host_divergence(const struct host *host)
{
    return &host->divergence->report;
}

void divergence_start_over(struct divergence *divergence)
{
    assert(divergence->repair.stage == REPAIR_NONE);
    divergence->round = 0; /* the open question is about the previous state */
}

/* ---- the consistency ---- */

/* DIVERGED is stored only by divergence_outvoted, because a restart repairs a damaged state. */
void divergence_set_consistency(struct host *host, enum host_consistency consistency)
{
    struct host_divergence *report = &host->divergence->report;
    if (host->trust.consistency == consistency) return;

    /* only a repair ends DIVERGED */
    assert(state_diverged(host) == (consistency == HOST_REPAIRED));
    host->trust.consistency = consistency;
    if (consistency != HOST_DIVERGED)
        host->ports.store_consistency(
            host->ports.context, consistency == HOST_DISPUTED ? HOST_DISPUTED : HOST_CONSISTENT);

    host->divergence->dispute_restored = false;
    resume_requests(host);
    host->divergence->round = 0;
    host->divergence->heartbeat_us = host->divergence->wake_us = host_now(host);

    if (consistency == HOST_DIVERGED)
        host_log(host, LOG_LEVEL_ERROR,
                 "the state diverged %s: this node stops serving for a repair", report->cause);
    else if (consistency != HOST_REPAIRED)
        host_log(host, consistency == HOST_CONSISTENT ? LOG_LEVEL_INFO : LOG_LEVEL_ERROR, "%s",
                 consistency_text(host));

    bool shows = consistency == HOST_REPAIRED && report->difference.key[0] != 0;
    struct mp_map data = scratch_map(host);
    if (consistency == HOST_DIVERGED) mp_put_text(&data, "cause", report->cause);
    mp_put_text(&data, "consistency", host_consistency_name(consistency));
    mp_put_u64(&data, "index", report->index);
    if (shows) mp_put_text(&data, "key", report->difference.key);
    if (shows) mp_put_text(&data, "ours", report->difference.ours);
    if (shows) mp_put_text(&data, "theirs", report->difference.theirs);
    event_send(host, EVENT_DIVERGENCE);
}

static void leave_service(struct host *host, raft_index index, const char *how)
{
    struct divergence *divergence = host->divergence;
    struct waiter_list *asked = &host->waiters.lists[WAITER_SNAPSHOT];
    assert(!state_diverged(host) && divergence->repair.stage == REPAIR_NONE);

    bool relapse = divergence->report.found++ > 0 &&
                   host->now_us - divergence->found_us < timeouts_us(host, RELAPSE_TIMEOUTS);
    divergence->relapses =
        relapse ? divergence->relapses + (divergence->relapses < RELAPSES_MAX) : 0;
    divergence->found_us = host->now_us;
    divergence->repair.again_us =
        host->now_us + timeouts_us(host, (UINT64_C(1) << divergence->relapses) - 1);

    divergence->report.index = index;
    divergence->report.difference.key[0] = 0;
    snprintf(divergence->report.cause, sizeof divergence->report.cause, "%s entry %" PRIu64, how,
             index);
    buffer_clear(&divergence->repair.commands);
    host_last_commands(host, NULL, 0, &divergence->repair.commands);

    if (host->snapshots->stage != SNAPSHOT_FINISHING) snapshot_abandon(host);
    divergence_set_consistency(host, HOST_DIVERGED);
    while (asked->first != NULL)
        divergence_reject(host, asked->first);
}

/* A snapshot on the disk may have this state, so the next process must know. */
void divergence_outvoted(struct host *host, raft_index index, bool exact)
{
    host->ports.store_consistency(host->ports.context, HOST_DIVERGED);
    leave_service(host, index, exact ? "at" : "at or before");
    /* Without the exact entry, every reply since the last agreement is in doubt. */
    struct host_divergence *report = &host->divergence->report;
    undone_report(host, exact ? index : report->agreed + 1, exact, &report->undone);
}

/* No snapshot has the damaged state, so a restart repairs it, too. The only voter of a cluster has
 * no leader to fetch a state from, so it stops. */
void divergence_damaged(struct host *host)
{
    bool alone = true;
    raft_status(host->raft, &host->status);
    for (size_t i = 0; i < host->status.configuration->server_count; i++) {
        const struct raft_server *server = &host->status.configuration->servers[i];
        if (server->role != RAFT_LEARNER && !is_self(host, server->id.text)) alone = false;
    }
    if (alone)
        host_fail(host, ERROR_INTERNAL,
                  "the state in memory is damaged: start this node again, and it rebuilds the "
                  "state from its disk");
    else
        leave_service(host, host->replica.applied, "by damaged memory, found after");
}
