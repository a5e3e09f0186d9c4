/*
 * A live request from its arrival until it joins a live result, and at its deadline.
 *
 * A request first takes part in a read round, so its result is not older than any result that a
 * node has given before. Comparing indexes could not guarantee that, because the tag may come from
 * another cluster. The round is skipped only for a tag that this process has issued.
 */
#include "node/host/requests/live/internal.h"

static uint64_t timeout_us(const struct host *host, const struct waiter *waiter)
{
    const uint64_t own_ms = waiter->live_timeout_ms;
    return (own_ms != 0 ? own_ms : host->settings.request_timeout_ms) * 1000;
}

void live_dismiss_requests(struct host *host)
{
    for (int stage = 0; stage < STAGE_COUNT; stage++) {
        for (struct live_result *result = host->requests->live->queues[stage].first; result != NULL;
             result = result->next) {
            for (struct waiter *waiter; (waiter = result->waiters.first) != NULL;
                 arrive_again(host, waiter))
                waiter->deadline_us = host->now_us + timeout_us(host, waiter);
        }
    }
}

/* A client can move to another node, so its consistency and timeout apply only to finding a result,
 * and it is dismissed when this node is cut off. api.lua cannot move, so its options apply to the
 * whole wait. With a timeout, each of its requests takes part in a read round: the time until it
 * notices a partition then does not depend on the election timeout. */
void live_admit(struct host *host, struct waiter *waiter, const struct request *request)
{
    struct live_tag after;
    uint64_t wait_ms;
    const char *wrong = live_body_read(&waiter->body.bytes, &after, &wait_ms);
    waiter->kind = REQUEST_QUERY;
    if (wrong != NULL) {
        answer_later(host, waiter, ERROR_BAD_REQUEST, wrong);
        return;
    }

    waiter->live = true;
    waiter->live_hash = after.hash;
    waiter->live_index = after.index;
    waiter->live_until_us = waiter->arrived_us + wait_ms * 1000;

    if (request->provenance.owner == OWNER_APP) {
        waiter->live_accepts_stale = request->consistency == CONSISTENCY_STALE;
        waiter->live_timeout_ms = request->timeout_ms;
        if (waiter->live_accepts_stale || waiter->live_timeout_ms != 0) return;
    }

    /* Only a tag that this process has issued spares the read round. Any other may come from
     * another cluster. */
    bool own = after.origin == live_origin_of(host) && after.index <= live_shown_index(host);
    if (after.hash != 0) waiter->consistency = own ? CONSISTENCY_STALE : CONSISTENCY_LINEARIZABLE;
}

void live_route(struct host *host, struct waiter *waiter)
{
    if (host->replica.app_error.code != ERROR_OK) {
        answer_later(host, waiter, ERROR_SCRIPT, NULL);
    } else if (live_can_serve(host, waiter->live_accepts_stale)) {
        reads_add(host, waiter);
    } else {
        /* A repair briefly takes the state back to an earlier index, so the request needs a read
         * round. */
        if (!waiter->live_accepts_stale) waiter->consistency = CONSISTENCY_LINEARIZABLE;
        answer_suspend(host, waiter, retry_at(host));
    }
}

void live_join(struct host *host, struct waiter *waiter, uint64_t min_ms)
{
    if (!live_can_serve(host, waiter->live_accepts_stale)) {
        arrive_again(host, waiter);
        return;
    }

    live_catch_up(host);
    if (host->requests->live == NULL) live_open(host, !live_follows_cluster(host));
    struct live_result *result = live_choose_result(host, waiter->body.bytes);

    /* The newest request pays, so that nobody can keep a result at the cost of a client that left.
     */
    if (!live_charge_request(host, result, waiter,
                             result->bytes > 0 ? result->bytes : live_empty_bytes(result))) {
        if (result->stage == STAGE_DUE_FIRST && result->waiters.count == 0)
            live_result_free(host, result);
        return;
    }

    waiter->live_min_ms = min_ms < MACHINE_NEVER - 1 ? min_ms : host->replica.system.clock_ms + 1;
    waiter->in_select = false;
    result->immediate |= waiter->immediate;
    waiter_move_to(&host->waiters, waiter, WAITER_LIVE, &result->waiters);

    bool goes_on = waiter->consistency == CONSISTENCY_STALE && waiter->live_hash == result->hash &&
                   result->hash != 0;
    if (goes_on && waiter->live_until_us > waiter->deadline_us)
        live_set_deadline(host, waiter, waiter->live_until_us);
    else if (waiter->deadline_us > host->now_us)
        waiter_wake_at(&host->waiters, waiter,
                       host->now_us + (waiter->deadline_us - host->now_us) / 2);
    live_serve(host, result, waiter);
}

/* Returns the time until which a request stays after its wait has ended, or 0. A run is interrupted
 * when its last request leaves, so a query that is slower than its client's long polls would never
 * finish. */
static uint64_t stays_until_us(const struct host *host, const struct live_result *result,
                               const struct waiter *waiter)
{
    bool runs = result->stage == STAGE_LONG || live_awaits_tables(result);
    if (!runs || result->waiters.count > 1 || waiter->live_until_us == waiter->arrived_us) return 0;
    return waiter->arrived_us + timeout_us(host, waiter);
}

/* Returns true if a request leaves a run that has taken long, and so interrupts it. The next run
 * would probably end in the same way, so the client must not be told that nothing has changed. */
static bool gives_up_run(const struct host *host, const struct live_result *result,
                         const struct waiter *waiter)
{
    uint64_t until_us = stays_until_us(host, result, waiter);
    return until_us != 0 && host->now_us >= until_us &&
           host->now_us - result->since_us >= timeout_us(host, waiter) / 2;
}

/* Handles the deadline of a request whose query waits for an import. */
static void await_import(struct host *host, const struct live_result *result, struct waiter *waiter)
{
    const uint64_t index = waiter->live_index <= live_shown_index(host) ? waiter->live_index : 0;
    if (waiter->live_hash == 0)
        answer_error(host, waiter, ERROR_UNAVAILABLE,
                     "an import is replacing a table that this query needs: try again later");
    else if (host->now_us < waiter->live_until_us)
        live_set_deadline(host, waiter, waiter->live_until_us);
    else
        live_send_tagged(host, result, waiter,
                         (struct live_tag){index, waiter->live_hash, live_origin_of(host)});
}

void live_leave(struct host *host, struct waiter *waiter, bool must_reply)
{
    struct live_result *result =
        (struct live_result *)(void *)((char *)waiter->list -
                                       offsetof(struct live_result, waiters));

    if (!must_reply) {
        waiter_free(&host->waiters, waiter);
    } else if (host->now_us < waiter->deadline_us) { /* Half of the request's timeout has passed. */
        result->needed = true;
        live_set_deadline(host, waiter, waiter->deadline_us);
    } else if (result->is_locked_out) {
        await_import(host, result, waiter);
    } else if (result->value != NULL && waiter->live_hash == result->hash &&
               !gives_up_run(host, result, waiter)) {
        uint64_t until_us = stays_until_us(host, result, waiter);
        if (host->now_us < until_us)
            live_set_deadline(host, waiter, until_us);
        else
            live_send_result(host, result, waiter);
    } else if (live_awaits_tables(result)) {
        answer_error(host, waiter, ERROR_UNAVAILABLE,
                     selects_why_late(host, result->select->token, &(struct error){0}));
    } else {
        answer_error(host, waiter, ERROR_UNAVAILABLE,
                     "this node was too busy to run the query in time, or the query is too slow: "
                     "try again, or read less");
    }

    live_settle(host, result);
}
