/* Tracks whether this node trusts its state, and informs clients and operators if it does not: see
 * divergence.h. */
#include "host/divergence/internal.h"

#include "host/replica/snapshot.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

/* A divergence within so many election timeouts of the previous one is a relapse. Each relapse up
 * to RELAPSES_MAX doubles the pause before the repair. */
#define RELAPSE_TIMEOUTS 600
#define RELAPSES_MAX     8
#define LOGGED_MAX       20 /* the most undone answers that get their own line in the log */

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

void divergence_init(struct divergence *divergence, const struct host_options *options)
{
    assert(options->consistency != HOST_REPAIRED); /* is never stored */
    divergence->repair.apply_limit = UINT64_MAX;
    divergence->first = 1;
    divergence->redact_state = options->redact_state;
    divergence->report.consistency = options->consistency;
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

const char *host_consistency_name(enum host_consistency consistency)
{
    return consistencies[consistency].name;
}

/* ---- the hashes of the state ---- */

void divergence_start_from(struct divergence *divergence, const struct raft_snapshot_meta *meta)
{
    assert(divergence->repair.stage == REPAIR_NONE);
    divergence->round = 0; /* the open question is about the previous state */
    divergence->first = meta->index;
    hash_keep(divergence, meta->index, meta->state_hash);
}

bool hash_at(const struct host *host, raft_index index, uint64_t *hash)
{
    const struct divergence *divergence = host->divergence;
    raft_index applied = host->applied;
    if (host->restoring || index < divergence->first || index > applied) return false;
    if (index == applied)
        *hash = host_applied(host).state_hash;
    else if (applied - index < HASHES_KEPT)
        *hash = divergence->hashes[index % HASHES_KEPT];
    else if (index % HASH_STRIDE == 0 && (applied - index) / HASH_STRIDE < HASHES_KEPT)
        *hash = divergence->strides[index / HASH_STRIDE % HASHES_KEPT];
    else
        return false;
    return true;
}

/* ---- the consistency ---- */

/* DIVERGED is stored only by divergence_outvoted, because a restart repairs a damaged state. */
void divergence_set_consistency(struct host *host, enum host_consistency consistency)
{
    struct host_divergence *report = &host->divergence->report;
    if (report->consistency == consistency) return;
    /* only a repair ends DIVERGED */
    assert(state_diverged(host) == (consistency == HOST_REPAIRED));
    report->consistency = consistency;
    if (consistency != HOST_DIVERGED)
        host->ports.store_consistency(
            host->ports.context, consistency == HOST_DISPUTED ? HOST_DISPUTED : HOST_CONSISTENT);
    host->divergence->dispute_restored = false;
    host->route_again = true;
    host->divergence->round = 0;
    host->divergence->heartbeat_us = host->divergence->wake_us = host_now(host);
    if (consistency == HOST_DIVERGED)
        host_log(host, LOG_LEVEL_ERROR,
                 "the state diverged %s: this node stops serving for a repair", report->cause);
    else if (consistency != HOST_REPAIRED)
        host_log(host, consistency == HOST_CONSISTENT ? LOG_LEVEL_INFO : LOG_LEVEL_ERROR, "%s",
                 consistencies[consistency].text);
    bool shows = consistency == HOST_REPAIRED && report->difference.key[0] != 0;
    struct mp_map data = scratch_map(host);
    if (consistency == HOST_DIVERGED) mp_put_text(&data, "cause", report->cause);
    mp_put_text(&data, "consistency", consistencies[consistency].name);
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

/* Logs the responses that came from the wrong state. The ring is then emptied, so that a relapse
 * does not report the same responses again. */
static void log_undone(struct host *host, uint64_t first)
{
    struct divergence *divergence = host->divergence;
    char text[HOST_UNDONE_TEXT_MAX];
    host_undone_text(&divergence->report.undone, text);
    if (first < divergence->answer_count) host_log(host, LOG_LEVEL_ERROR, "this node %s", text);
    for (uint64_t i = first + 1; i < divergence->answer_count && i <= first + LOGGED_MAX; i++) {
        const struct host_answer *answer = &divergence->answers[i % ANSWERS_KEPT];
        host_log(host, LOG_LEVEL_WARN,
                 "this node also answered '%s' at entry %" PRIu64 " with %s from the wrong state",
                 answer->command, answer->index, error_name(answer->code));
    }
    divergence->answer_count = 0;
}

/* A snapshot on the disk may have this state, so the next process must know. */
void divergence_outvoted(struct host *host, raft_index index, bool exact)
{
    host->ports.store_consistency(host->ports.context, HOST_DIVERGED);
    leave_service(host, index, exact ? "at" : "at or before");
    log_undone(host, undone_find(host->divergence, index, exact));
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
        leave_service(host, host->applied, "by damaged memory, found after");
}

void divergence_reject(struct host *host, struct waiter *waiter)
{
    answer_later(host, waiter, ERROR_UNAVAILABLE,
                 consistencies[host->divergence->report.consistency].text);
}

/* A node that installs a wrong state would count as a second voter for it. So a snapshot leaves
 * only after a comparison at its index or a later one. */
bool divergence_allows_send(const struct host *host, raft_index index)
{
    const struct divergence *divergence = host->divergence;
    return state_trusted(host) && index >= divergence->repaired_index &&
           (!comparing(host) || index <= divergence->undisputed);
}
