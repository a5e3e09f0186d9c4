/*
 * A follower forwards commands, and some queries (reads.c), to the leader, with its own request
 * ids.
 *
 * A plain command, which has no session and no idempotency key, must never commit twice. The
 * follower tracks it in the log, and so needs no reply from the leader:
 *
 * - The request names the follower's term, and the leader proposes it in that term or not at all.
 * - The request and its entry have the request id as their `sequence`. The ids of each process
 *   start at a random 64-bit number.
 * - If the follower applies that entry before the reply arrives, it keeps its own result. It uses
 *   that result only if it doubts that the reply will come, the term has changed, or the deadline
 *   has come. Its state may be wrong without its knowing, for example if its disk has lost a
 *   write.
 * - Terms never decrease along a log. So if the follower applies an entry of a later term first,
 *   the command can never commit, and is sent again with a new id.
 *
 * Tracking ends if the follower installs a snapshot that may contain the entry. It also ends if the
 * follower applies the entry, but does not trust its state or runs another release than the leader.
 *
 * An untracked plain command or an admin request is sent again only after a definite rejection, and
 * only the node that received it can report its outcome. If that node's process has exited, the
 * outcome is reported as unknown at once. If the connection breaks, or the node falls silent and
 * loses its leadership, the node has one more election timeout to answer.
 *
 * A command in a session or with an idempotency key is executed only once even if it is proposed
 * again, and a query has no effect, so these are sent again to the current leader. From then on
 * such a command is marked `uncertain`, because the rejection of one attempt says nothing about the
 * others. A request is never sent again only because a slow link delays the reply.
 */
#include "node/host/requests/internal.h"

#include "node/host/core/peers.h"
#include "node/host/entries/entries.h"

#include <assert.h>
#include <string.h>

#define ATTEMPTS_COUNTED 8

/* Returns the timeout to send with the request. An admin request may wait at the leader until its
 * deadline, so its timeout is shortened by a heartbeat. The leader's reply, which gives the
 * reason, then arrives in time. */
static uint32_t remaining_ms(const struct host *host, const struct waiter *waiter)
{
    uint64_t left_us = waiter->deadline_us > host->now_us ? waiter->deadline_us - host->now_us : 0;
    uint64_t back_us = waiter->kind == REQUEST_ADMIN ? retry_at(host) - host->now_us : 0;
    if (left_us > 2 * back_us) left_us -= back_us;
    /* rounded up, but never more than the original timeout */
    uint64_t left_ms = (left_us + 999) / 1000;
    return left_ms > 0 ? (uint32_t)left_ms : 1;
}

/* If the leader does not respond, the request is sent again after an election timeout, because
 * there may be a new leader by then. Each attempt of a command may add an entry to the log, so its
 * waiting time doubles with each attempt. */
static void send_request(struct host *host, struct waiter *waiter)
{
    assert(waiter->state == WAITER_FORWARDED);
    assert(waiter->body.blob != NULL);

    struct request request = {
        .kind = waiter->kind,
        .consistency = waiter->consistency,
        .session = waiter->session,
        .sequence = waiter->tracked ? waiter->number : waiter->sequence,
        .term = waiter->tracked ? waiter->term : 0,
        .timeout_ms = remaining_ms(host, waiter),
        .body = waiter->body.bytes,
        .epoch_index = waiter->epoch_index,
        .provenance = waiter->provenance,
        .client = waiter->client,
        .app_index = waiter->app_index,
        .api_age_ms = waiter->old_api_us != 0 ? (host->now_us - waiter->old_api_us) / 1000 + 1 : 0,
    };

    if (may_ask_again(host, waiter)) {
        unsigned doubled = waiter->kind == REQUEST_QUERY ? 0 : waiter->attempts;
        waiter_wake_at(&host->waiters, waiter, host->now_us + (timeouts_us(host, 1) << doubled));
    }
    if (waiter->attempts < ATTEMPTS_COUNTED) waiter->attempts++;

    host->counters.forwards++;
    host->ports.forward(host->ports.context, &waiter->peer, waiter->number, &request);
}

/* When the leader receives a long query or a SELECT again, it adopts the new deadline. Sending it
 * again with no time left therefore ends it. */
void forward_withdraw(struct host *host, struct waiter *waiter)
{
    waiter_end_by(&host->waiters, waiter, host->now_us);
    send_request(host, waiter);
}

static void send_forward(struct host *host, struct waiter *waiter)
{
    assert(!waiter->remote); /* a request travels at most one hop */
    assert(waiter->fence == 0 || waiter->kind == REQUEST_QUERY);
    waiter_move(&host->waiters, waiter, WAITER_FORWARDED);
    waiter->peer = host->leader;
    waiter->term = host->term;
    waiter->doubted = false;
    waiter->number = ++host->request_id;
    waiter->tracked =
        waiter->kind == REQUEST_COMMAND && waiter->session == 0 && waiter->number != 0;
    waiter->own.index = 0;
    waiter_index_add(&host->waiters, WAITERS_BY_NUMBER, waiter->number, waiter);
    send_request(host, waiter);
}

/* Forwards the request to the leader. If there is no suitable leader, suspends the request until
 * the leader changes. If the connection to the leader has just broken, suspends it briefly. */
void forward_or_suspend(struct host *host, struct waiter *waiter)
{
    const struct member *leader =
        raft_id_none(&host->leader) ? NULL : member_find(host, host->leader.text);
    bool rejected = waiter->term == host->term;
    if (!host_runs(host) || leader == NULL || rejected || is_self(host, leader->id.text)) {
        answer_suspend(host, waiter, waiter->deadline_us);
    } else if (leader->lost_until_us > host->now_us) {
        answer_suspend(host, waiter, leader->lost_until_us);
    } else if (lost_query_admit(host, waiter, leader->id.text)) {
        send_forward(host, waiter);
    }
}

/* Records that the reply may never come. forward_overdue decides after an election timeout. */
static void doubt(struct host *host, struct waiter *waiter)
{
    waiter->doubted = true;
    waiter_wake_at(&host->waiters, waiter, host->now_us + timeouts_us(host, 1));
}

/* Returns true if the reply leaves a command's outcome unknown: the leader could not tell the
 * outcome, or it had no capacity for a command that an earlier attempt may have executed. After
 * EPOCH_ENDED, every further attempt would get the same reply. */
static bool lost(const struct reply *reply, const struct waiter *waiter)
{
    if (waiter->kind == REQUEST_QUERY || reply->code == ERROR_EPOCH_ENDED) return false;
    bool full = reply->code == ERROR_OVERLOADED || reply->code == ERROR_DISK_FULL;
    return !error_is_definite(reply->code) || (waiter->uncertain && full);
}

bool forward_is_refusal(enum error_code code)
{
    return code == ERROR_NOT_LEADER || code == ERROR_SHUTTING_DOWN || code == ERROR_UNAVAILABLE ||
           code == ERROR_OVERLOADED;
}

/*
 * After NOT_LEADER or SHUTTING_DOWN, the request goes to the next leader, and waiter->term keeps it
 * from going to the same leader again. UNAVAILABLE means that the leader was unreachable or could
 * not serve it now, so it is retried soon if there is time. An unknown outcome is retried if that
 * is safe, or else awaited in the log. Any other reply is passed on to the client.
 */
void forward_answered(struct host *host, const struct identity *from, uint64_t request_id,
                      const struct reply *reply)
{
    struct waiter *waiter =
        waiter_index_find(&host->waiters, WAITERS_BY_NUMBER, request_id, WAITER_FORWARDED);
    /* A late reply, or a reply to an abandoned attempt, matches no waiter. */
    if (waiter == NULL || strcmp(waiter->peer.text, from->id) != 0) return;

    if (waiter->accepts_stale && forward_is_refusal(reply->code)) {
        occupied_keep_stale(host, waiter);
    } else if (reply->code == ERROR_NOT_LEADER || reply->code == ERROR_SHUTTING_DOWN) {
        waiter_move(&host->waiters, waiter, WAITER_ARRIVED);
    } else if (reply->code == ERROR_UNAVAILABLE && app_rules_is_outdated(host, waiter)) {
        arrive_again(host, waiter);
    } else if (reply->code == ERROR_UNAVAILABLE && retry_at(host) < waiter->deadline_us &&
               !time_hold_is_rejection(reply) && !work_hold_is_rejection(reply)) {
        waiter->term = 0;
        answer_suspend(host, waiter, retry_at(host));
    } else if (lost(reply, waiter) && may_ask_again(host, waiter)) {
        waiter->uncertain = true;
        waiter->term = 0;
        answer_suspend(host, waiter, retry_at(host));
    } else if (lost(reply, waiter) && waiter->tracked && !disk_blocked(host)) {
        doubt(host, waiter);
    } else {
        if (waiter->accepts_stale) occupied_note_upgraded_reply(host);
        answer_with(host, waiter, *reply);
    }
}

/* Sends forwarded requests again where that is safe. With `of_that` these are the requests that
 * were sent to node `id`, and without it those sent to any other node. */
static void ask_again(struct host *host, const struct raft_id *id, bool of_that)
{
    struct waiter *next;
    for (struct waiter *waiter = host->waiters.lists[WAITER_FORWARDED].first; waiter != NULL;
         waiter = next) {
        next = waiter->next;
        if (!may_ask_again(host, waiter) || raft_id_equal(&waiter->peer, id) != of_that) continue;
        if (waiter->kind != REQUEST_QUERY) waiter->uncertain = true;
        arrive_again(host, waiter);
    }
}

void forward_lost(struct host *host, const struct raft_id *id)
{
    struct member *member = member_find(host, id->text);
    if (member != NULL) member->lost_until_us = retry_at(host);
    ask_again(host, id, true);
    forward_doubt(host, id);
}

void forward_reconsider(struct host *host)
{
    ask_again(host, &host->leader, false);
}

static bool has_own_result(const struct waiter *waiter)
{
    return waiter->tracked && waiter->own.index != 0;
}

/* The list is in the order of terms. */
void forward_poll(struct host *host)
{
    struct waiter *next;
    for (struct waiter *waiter = host->waiters.lists[WAITER_FORWARDED].first;
         waiter != NULL && waiter->term < host->term; waiter = next) {
        next = waiter->next;
        if (has_own_result(waiter))
            answer_with_own_result(host, waiter);
        else if (waiter->tracked && waiter->term < host->replica.applied_term)
            waiter_move(&host->waiters, waiter, WAITER_ARRIVED);
    }
}

/* ---- missing replies ---- */

static void give_up(struct host *host, struct waiter *waiter)
{
    answer_later(host, waiter, ERROR_TIMEOUT,
                 "the leader was lost before it answered, so the request may or may not have been "
                 "done: send it again "
                 "if it has an idempotency key, otherwise check the state first");
}

void forward_gone(struct host *host, const struct raft_id *id)
{
    struct waiter *next;
    for (struct waiter *waiter = host->waiters.lists[WAITER_FORWARDED].first; waiter != NULL;
         waiter = next) {
        next = waiter->next;
        if (!raft_id_equal(&waiter->peer, id) || may_ask_again(host, waiter)) continue;
        if (waiter->tracked)
            doubt(host, waiter);
        else
            give_up(host, waiter);
    }
}

void forward_doubt(struct host *host, const struct raft_id *id)
{
    for (struct waiter *waiter = host->waiters.lists[WAITER_FORWARDED].first; waiter != NULL;
         waiter = waiter->next) {
        if (raft_id_equal(&waiter->peer, id) && !waiter->doubted && !may_ask_again(host, waiter))
            doubt(host, waiter);
    }
}

/* The node may still answer on its next connection. An untracked request would give up if it were
 * doubted, so it keeps waiting. */
void forward_replies_lost(struct host *host, const struct raft_id *id)
{
    for (struct waiter *waiter = host->waiters.lists[WAITER_FORWARDED].first; waiter != NULL;
         waiter = waiter->next) {
        if (raft_id_equal(&waiter->peer, id) && !waiter->doubted && waiter->tracked)
            doubt(host, waiter);
    }
}

bool forward_expire(struct host *host, struct waiter *waiter)
{
    return has_own_result(waiter) && answer_with_own_result(host, waiter);
}

void forward_slow(struct host *host, const char *id)
{
    struct member *member = member_find(host, id);
    if (member != NULL) member->slow_until_us = host->now_us + timeouts_us(host, 1);
}

/* Only the leader knows whether the query is long, and should therefore end. */
static void report_input_ended(struct host *host, const struct waiter *waiter)
{
    struct mp_map note = scratch_map(host);
    mp_put_u64(&note, "input_ended", waiter->number);
    note_send(host, &waiter->peer);
}

void forward_overdue(struct host *host, struct waiter *waiter)
{
    const struct member *member = member_find(host, waiter->peer.text);
    if (waiter->accepts_stale && !occupied_hears_leader(host)) {
        occupied_keep_stale(host, waiter); /* A non-voter never forgets a silent leader. */
    } else if (member != NULL && member->slow_until_us > host->now_us) {
        waiter_wake_at(&host->waiters, waiter, member->slow_until_us);
    } else if (may_ask_again(host, waiter) && host_runs(host) &&
               raft_id_equal(&waiter->peer, &host->leader)) {
        /* The request id stays the same, because the earlier attempt may still be waiting or
         * running, or its reply may be on the way. */
        if (waiter->kind != REQUEST_QUERY) waiter->uncertain = true;
        send_request(host, waiter);
        if (waiter->input_ended) report_input_ended(host, waiter);
    } else if (may_ask_again(host, waiter)) {
        if (waiter->kind != REQUEST_QUERY) waiter->uncertain = true;
        arrive_again(host, waiter);
    } else if (waiter->doubted && has_own_result(waiter)) {
        if (!answer_with_own_result(host, waiter)) give_up(host, waiter);
    } else if (waiter->doubted && waiter->tracked && host->disk_full) {
        answer_later(host, waiter, ERROR_COMMIT_UNKNOWN, NULL); /* This node's log cannot grow. */
    } else if (waiter->doubted && waiter->tracked) {
        doubt(host, waiter); /* The log will tell, unless tracking ends first. */
    } else if (waiter->doubted) {
        give_up(host, waiter);
    } else {
        waiter_wake_at(&host->waiters, waiter, waiter->deadline_us);
    }
}
