/*
 * The commands of a handler whose HTTP request has an Idempotency-Key. A retry of the request runs
 * the handler again, so each command must find the reply that it got the first time, and never the
 * reply to another command.
 *
 * Each command has a number under the key, from 0. The number advances only after a reply that the
 * cluster keeps. So a command that the handler sends again after a timeout or a 429 has the same
 * number, and is applied once. If the handler sends another command instead, the two compete for
 * the number: the first to be applied takes it, and the other is rejected (`idempotency_conflict`)
 * in every attempt. No combination of attempts applies both.
 *
 * The arguments may differ between attempts, because the handler makes a salt or reads the clock.
 * The cluster accepts that if the handler's inputs were equal: the request with its headers, and
 * the replies to the handler's queries and to its commands outside the key. If these differ too,
 * the command may be meant for another user or another record, and is rejected. That includes a
 * handler that queries what its own command changes and also makes a salt: from the outside, its
 * retry looks like one whose query has found another record.
 */
#include "script/api/internal.h"

#include "base/hash.h"
#include "base/msgpack/mp.h"

#include <string.h>

/* Clients and proxies change these headers from one attempt to the next. */
static const char varying_headers[] =
    "host, connection, keep-alive, content-length, content-encoding, transfer-encoding, expect, "
    "date, user-agent, "
    "idempotency-key, via, forwarded, x-forwarded-for, x-forwarded-host, x-forwarded-port, "
    "x-forwarded-proto, "
    "x-forwarded-server, x-real-ip, x-request-id, x-correlation-id, traceparent, tracestate, "
    "baggage, b3, "
    "x-b3-traceid, x-b3-spanid, x-b3-parentspanid, x-b3-sampled, sentry-trace, x-amzn-trace-id, "
    "x-cloud-trace-context, cf-ray, x-envoy-attempt-count, x-envoy-expected-rq-timeout-ms";

static uint64_t mix(uint64_t hash, struct slice bytes)
{
    return hash_pair(hash, hash_bytes(bytes.data, bytes.size));
}

/* The order of the headers does not matter. Credentials are left out, because renewed ones have the
 * same owner. */
static uint64_t hash_headers(const struct http_request *request, struct slice report, uint64_t seed)
{
    struct slice token_header = {0};
    (void)mp_get_string(report, "token_header", &token_header);
    bool has_token = request->access != NULL && request->access->name[0] != 0;
    bool has_user = request->access != NULL && request->access->role == ROLE_USER;
    uint64_t sum = 0;
    for (size_t i = 0; i < request->header_count; i++) {
        const struct http_header *header = &request->headers[i];
        bool is_token = (has_token || has_user) && (slice_is(header->name, "authorization") ||
                                                    slice_equal(header->name, token_header));
        bool is_cookie = has_user && slice_is(header->name, "cookie");
        if (!is_token && !is_cookie && !slice_is_listed(header->name, varying_headers))
            sum += mix(mix(seed, header->name), header->value);
    }
    return sum;
}

enum error_code retries_init(struct retries *retries, const struct http_request *request,
                             struct slice report, struct error *error)
{
    struct slice key;
    retries->owner = request->access != NULL ? access_owner(request->access) : OWNER_OPERATOR;
    enum error_code code = http_idempotency_key(request, &key, error);
    if (code != ERROR_OK || key.size == 0) return code;
    memcpy(retries->key, key.data, key.size);
    retries->key_size = key.size;
    /* The hashes are stored in the log, and the body may contain a password. So they are salted
     * with the idempotency key, which the log does not store. */
    uint64_t hash = mix(mix(mix(mix(mix(0, key), request->method), request->path), request->query),
                        request->body);
    retries->request_hash = hash;
    retries->inputs_hash = hash_pair(hash, hash_headers(request, report, hash));
    return ERROR_OK;
}

void retries_number(struct retries *retries, struct slice name, struct request *command)
{
    uint64_t body_hash = hash_bytes(command->body.data, command->body.size);
    if (retries->unsettled_hash != 0 && retries->unsettled_hash != body_hash) retries->abandoned++;
    retries->unsettled_hash = body_hash;
    request_key(command, slice_of(retries->key, retries->key_size), retries->number, NULL);
    command->provenance = (struct provenance){
        .owner = retries->owner,
        .request_hash = retries->request_hash,
        .inputs_hash = mix(hash_pair(retries->inputs_hash, retries->abandoned), name) | 1,
    };
}

void retries_await(struct retries *retries, const struct request *request)
{
    if (retries->key_size == 0) return;
    retries->awaits = request->provenance.inputs_hash != 0 ? AWAITS_NUMBERED : AWAITS_INPUT;
}

void retries_reply(struct retries *retries, const struct reply *reply)
{
    enum awaits awaited = retries->awaits;
    retries->awaits = AWAITS_NOTHING;
    if (awaited == AWAITS_NOTHING || !reply_is_final(reply)) return;
    if (awaited == AWAITS_INPUT) {
        retries->inputs_hash = mix(retries->inputs_hash, reply->body);
        return;
    }
    /* Wrong arguments are usually rejected before the log, so this reply is never kept. */
    if (reply->code == ERROR_BAD_REQUEST) return;
    retries->number++;
    retries->abandoned = 0;
    retries->unsettled_hash = 0;
}
