/* The ways in which a request ends or continues to wait. It is answered now or at the end of the
 * iteration, suspended, or routed again. */
#include "node/host/core/core.h"

#include <assert.h>
#include <stdio.h>

bool admin_request_read(const struct waiter *waiter, struct slice *action, struct slice *arguments)
{
    struct mp_reader reader = mp_reader_of(waiter->body.bytes);
    uint32_t count = 0;
    return mp_read_array(&reader, &count) && count == 2 && mp_read_string(&reader, action) &&
           mp_skip(&reader, arguments);
}

bool admin_argument(struct slice arguments, const char *key, struct slice *value)
{
    struct mp_item item = {.type = MP_NIL};
    if (!mp_map_get(arguments, key, value)) return false;
    struct mp_reader reader = mp_reader_of(*value);
    mp_read(&reader, &item);
    return item.type != MP_NIL;
}

bool admin_check_expected(struct host *host, struct waiter *waiter)
{
    struct slice action, arguments = {0};
    uint64_t expected;
    (void)admin_request_read(waiter, &action, &arguments);
    if (!mp_get_u64(arguments, "expected", &expected)) return true;

    if (host->raft != NULL) raft_status(host->raft, &host->status);
    if (expected == host->status.configuration_index) return true;
    answer_error(host, waiter, ERROR_CONFLICT,
                 "the configuration is not the expected one any more: read it again");
    return false;
}

bool is_admin_action(const struct waiter *waiter, const char *action, struct slice *arguments)
{
    struct slice name, ignored;
    return waiter->kind == REQUEST_ADMIN && !waiter->remote &&
           admin_request_read(waiter, &name, arguments != NULL ? arguments : &ignored) &&
           slice_is(name, action);
}

void answer_suspend(struct host *host, struct waiter *waiter, uint64_t wake_us)
{
    assert(waiter->state != WAITER_ANSWERED);
    waiter->code = ERROR_UNAVAILABLE;
    waiter->message = "no leader with the app was found in time: it was not applied";
    waiter_move(&host->waiters, waiter, WAITER_SUSPENDED);
    waiter_wake_at(&host->waiters, waiter, wake_us);
}

void await_entry(struct host *host, struct waiter *waiter, raft_index index, raft_term term)
{
    assert(index > host->replica.applied);
    /* propose_give_up relies on this list being ordered by term. */
    assert(host->waiters.lists[WAITER_PROPOSED].last == NULL ||
           host->waiters.lists[WAITER_PROPOSED].last->term <= term);
    waiter_move(&host->waiters, waiter, WAITER_PROPOSED);
    waiter->number = index;
    waiter->term = term;
    waiter_index_add(&host->waiters, WAITERS_BY_NUMBER, index, waiter);
}

void arrive_again(struct host *host, struct waiter *waiter)
{
    assert(waiter->state != WAITER_ANSWERED);
    waiter->term = 0;
    waiter_move(&host->waiters, waiter, WAITER_ARRIVED);
    waiter_wake_at(&host->waiters, waiter, waiter->deadline_us);
}

bool may_ask_again(const struct host *host, const struct waiter *waiter)
{
    return waiter->kind == REQUEST_QUERY || host->now_us < waiter->again_until_us;
}

void answer_later(struct host *host, struct waiter *waiter, enum error_code code,
                  const char *message)
{
    waiter->code = code;
    waiter->message = message;
    waiter->limit = LIMITS_COUNT;
    waiter_drop_body(waiter);
    waiter_move(&host->waiters, waiter, WAITER_ANSWERED);
}

/* Commands can build a row or a value that is larger than any one of them, and an import must send
 * it whole. Before level 7, the leader may be of a release that rejects such an import. */
uint64_t import_bytes_max(const struct host *host)
{
    return host->replica.system.level >= LEVEL_1_2 ? settings_entry_bytes_limit(&host->settings)
                                                   : host->settings.entry_bytes_max;
}

void answer_at_limit(struct host *host, struct waiter *waiter, enum limit limit)
{
    answer_later(host, waiter, limit == LIMIT_COMMAND_SIZE ? ERROR_TOO_LARGE : ERROR_OVERLOADED,
                 NULL);
    waiter->limit = limit;
}

/* Returns true if the reply rejects only this attempt, and says nothing about earlier attempts. It
 * may come from a host or from the app. */
static bool is_rejection(const struct reply *reply)
{
    return error_is_definite(reply->code) && !reply_is_final(reply);
}

/* If an earlier attempt may have been executed, a rejection of the last attempt is reported as an
 * unknown outcome. */
void answer_with(struct host *host, struct waiter *waiter, struct reply reply)
{
    assert(!host->stepping); /* effects must use answer_later */
    enum error_code code = reply.code;

    /* Invalid requests do not count, or `health` would advise raising entry_bytes_max for them.
     * Nor do imports that have been allowed to exceed it. */
    if (code != ERROR_BAD_REQUEST &&
        (code == ERROR_TOO_LARGE || waiter->size <= host->settings.entry_bytes_max))
        limit_peak_add(&host->monitor.request_bytes, waiter->size, host->now_us);

    if (waiter->uncertain && is_rejection(&reply)) {
        char text[128];
        snprintf(text, sizeof text,
                 "the last attempt was rejected (%s), but an earlier one may have been applied",
                 error_name(code));
        code = code == ERROR_DISK_FULL ? ERROR_COMMIT_UNKNOWN : ERROR_TIMEOUT;
        reply_write_error(scratch_clear(host), code, text);
        reply = (struct reply){code, .body = buffer_slice(&host->scratch)};
    }

    if (waiter->remote) {
        host->ports.forward_reply(host->ports.context, &waiter->peer, waiter->request_id, &reply);
    } else {
        bool command = waiter->kind == REQUEST_COMMAND || waiter->kind == REQUEST_KEYED;
        if (command && reply.code == ERROR_OK)
            histogram_observe(&host->monitor.timings.proposal, host->now_us - waiter->arrived_us);
        host->ports.reply(host->ports.context, waiter->request_id, &reply);
    }
    waiter_free(&host->waiters, waiter);
}

void answer_body(struct host *host, struct waiter *waiter, enum error_code code, struct slice body)
{
    answer_with(host, waiter, (struct reply){code, .body = body});
}

void answer_error(struct host *host, struct waiter *waiter, enum error_code code,
                  const char *message)
{
    if (code == ERROR_SCRIPT && message == NULL) message = host->replica.app_error.text;
    reply_write_error(scratch_clear(host), code, message);
    answer_body(host, waiter, code, buffer_slice(&host->scratch));
}

void answer_unknown(struct host *host, struct waiter *waiter)
{
    if (waiter_is_deduplicated(waiter)) {
        waiter->uncertain = true;
        arrive_again(host, waiter);
    } else {
        answer_error(host, waiter, ERROR_TIMEOUT, NULL);
    }
}

void answer_superseded(struct host *host, struct waiter *waiter)
{
    if (waiter->kind != REQUEST_ADMIN || waiter->fence != 0) {
        arrive_again(host, waiter); /* It goes to the new leader, or its fence rejects it. */
    } else {
        answer_error(host, waiter, ERROR_UNAVAILABLE,
                     "another leader's entry took its place: it was not applied");
    }
}

void answer_number(struct host *host, struct waiter *waiter, const char *key, uint64_t number)
{
    struct mp_map map = scratch_map(host);
    mp_put_u64(&map, key, number);
    answer_body(host, waiter, ERROR_OK, buffer_slice(&host->scratch));
}

void answer_text(struct host *host, struct waiter *waiter, const char *key, const char *text)
{
    struct mp_map map = scratch_map(host);
    mp_put_text(&map, key, text);
    answer_body(host, waiter, ERROR_OK, buffer_slice(&host->scratch));
}
