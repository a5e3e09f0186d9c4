/*
 * Queries. All queries of a turn share one READ of the core and one confirmation by a majority. Each of them runs when
 * the state has applied the index that the core has given. A stale query runs on the state as it is. Queries that
 * accept the lease of the leader have their own round, which needs no messages while the lease holds.
 */
#include "host/front/front.h"

#include "base/memory.h"

#include <assert.h>

struct round {
    struct round *next;
    uint64_t context;
    raft_index index; /* 0: not confirmed yet */
    uint64_t asked_us;
    bool answered;
    struct waiter_list waiters;
};

static struct round *round_new(struct reads *reads)
{
    struct round *round = memory_zero(1, sizeof *round);
    round->context = ++reads->context;
    if (reads->last != NULL)
        reads->last->next = round;
    else
        reads->first = round;
    reads->last = round;
    return round;
}

/* One round for all queries of this mode. A follower asks the leader for the index. */
static void ask(struct host *host, enum raft_read_mode mode)
{
    struct waiter_list *queries = &host->waiters.lists[WAITER_QUERY];
    if (!host_runs(host)) return;
    struct round *round = NULL;
    struct waiter *next;
    for (struct waiter *waiter = queries->first; waiter != NULL; waiter = next) {
        next = waiter->next;
        bool lease = waiter->consistency == CONSISTENCY_LEASE && host->settings.leases != 0;
        if (lease != (mode == RAFT_READ_LEASE)) continue;
        if (round == NULL) round = round_new(&host->front->reads);
        host->counters.reads++;
        waiter_move_to(&host->waiters, waiter, WAITER_READING, &round->waiters);
    }
    if (round == NULL) return;
    host->counters.read_rounds++;
    round->asked_us = host->now_us;
    struct raft_event event = {.type = RAFT_EVENT_READ};
    event.read.context = round->context;
    event.read.mode = mode;
    event.read.ask = host->role != RAFT_LEADER;
    host_step(host, &event);
}

void reads_ask(struct host *host)
{
    ask(host, RAFT_READ_LEASE);
    ask(host, RAFT_READ_ROUND);
}

void reads_deinit(struct host *host)
{
    struct round *next;
    for (struct round *round = host->front->reads.first; round != NULL; round = next) {
        next = round->next;
        memory_free(round);
    }
}

/* ---- answers of the core, within effects ---- */

static struct round *round_find(struct reads *reads, uint64_t context)
{
    struct round *round = reads->first;
    while (round != NULL && round->context != context) round = round->next;
    assert(round != NULL && !round->answered); /* each context is answered once */
    return round;
}

void reads_ready(struct host *host, const struct raft_effect *effect)
{
    struct round *round = round_find(&host->front->reads, effect->read.context);
    round->answered = true;
    round->index = effect->read.index;
    histogram_observe(&host->watch.timings.read_round, host->now_us - round->asked_us);
}

/* The queries are parked; a change of role routes them again at once. */
void reads_failed(struct host *host, const struct raft_effect *effect)
{
    struct round *round = round_find(&host->front->reads, effect->read.context);
    round->answered = true;
    while (round->waiters.first != NULL) park(host, round->waiters.first, retry_at(host));
}

void reads_abandon(struct host *host)
{
    for (struct round *round = host->front->reads.first; round != NULL; round = round->next) {
        while (round->waiters.first != NULL)
            answer_later(host, round->waiters.first, ERROR_SHUTTING_DOWN, NULL);
    }
}

/* ---- running queries ---- */

static void run_query(struct host *host, struct waiter *waiter)
{
    if (snapshot_is_asked(waiter)) { /* a backup: this node has applied everything that it must contain */
        snapshot_ask(host, waiter);
        return;
    }
    if (!state_trusted(host)) { /* another node may answer it */
        arrive_again(host, waiter);
        return;
    }
    if (!host->apply->app_loaded) {
        answer_error(host, waiter, ERROR_SCRIPT, NULL);
        return;
    }
    struct buffer *reply = &host->apply->reply;
    buffer_clear(reply);
    enum error_code code = host->machine.query(host->machine.context, waiter->body.bytes, reply);
    if (code == ERROR_INTERNAL)
        machine_failed(host, host->apply->applied);
    else
        answer(host, waiter, code, buffer_slice(reply));
}

/* Runs at least one query, then more until the time is over. true: some are left. */
static bool run_list(struct host *host, struct waiter_list *list, uint64_t until_us)
{
    while (list->first != NULL) {
        run_query(host, list->first);
        if (host->dead) return false;
        if (until_us > 0 && host_now(host) >= until_us) break;
    }
    return list->first != NULL;
}

/* This node has halted, or its disk accepts nothing, so it will not reach the index of these rounds. In the latter case
 * the leader can answer the queries; but a backup must be of this node. */
static void leave_unreachable(struct host *host)
{
    for (struct round *round = host->front->reads.first; round != NULL; round = round->next) {
        if (!round->answered || round->index <= host->apply->applied) continue;
        struct waiter *next;
        for (struct waiter *waiter = round->waiters.first; waiter != NULL; waiter = next) {
            next = waiter->next;
            if (host->skips->halted) {
                skip_refuse(host, waiter);
            } else if (!snapshot_is_asked(waiter)) {
                arrive_again(host, waiter);
            }
        }
    }
}

/* Frees rounds that are answered and have no queries left. */
static void rounds_sweep(struct reads *reads)
{
    struct round **at = &reads->first;
    reads->last = NULL;
    while (*at != NULL) {
        struct round *round = *at;
        if (round->answered && round->waiters.count == 0) {
            *at = round->next;
            memory_free(round);
        } else {
            reads->last = round;
            at = &round->next;
        }
    }
}

bool reads_run(struct host *host, uint64_t until_us)
{
    /* the machine may have failed or be incomplete */
    if (host->dead || restoring(host) || deploying(host)) return false;
    bool more = run_list(host, &host->waiters.lists[WAITER_STALE], until_us);
    for (struct round *round = host->front->reads.first; round != NULL && !more && !host->dead;
         round = round->next) {
        if (round->answered && round->index <= host->apply->applied)
            more = run_list(host, &round->waiters, until_us);
    }
    bool behind = host->role != RAFT_LEADER && (disk_stands(host) || state_drifted(host));
    if (host->skips->halted || behind) leave_unreachable(host);
    rounds_sweep(&host->front->reads);
    return more;
}
