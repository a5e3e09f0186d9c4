/*
 * The commands of a handler whose HTTP request has an Idempotency-Key. A retry of the request runs the handler again,
 * so each command must find the reply that it got the first time, and never the reply to another command.
 *
 * Each command has a number under the key, from 0. The number advances only after a reply that the cluster keeps. So a
 * command that the handler sends again after a timeout or a 429 has the same number, and is done once. If the handler
 * sends another command instead, the two compete for the number: the first to be done takes it, and the other is
 * refused (`idempotency_conflict`) in every attempt. No combination of attempts does both.
 *
 * The arguments may differ between attempts, because the handler makes a salt or reads the clock. The cluster accepts
 * that if the handler's inputs were equal: the request with its headers, and the replies to the handler's queries and
 * to its commands outside the key.
 *
 * These replies differ if the handler queries what its own command changes. The command may then be meant for another
 * record, as in a loop over what is left to do, and must not get the first one's reply. So the values that the first
 * attempt copied from such replies into its command must be the same in the retry, and so must the request, its
 * headers and the shape of the arguments (the outline, base/types/provenance.h). Any other value counts as a salt.
 */
#include "script/api/internal.h"

#include "base/hash.h"
#include "base/memory.h"

#include <string.h>

/* Clients without a token share their keys, so a key that they could choose by accident is refused. */
#define ANONYMOUS_KEY_MIN 16

/* Clients and proxies change these headers from one attempt to the next. */
static const char varying_headers[] =
    "host, connection, keep-alive, content-length, content-encoding, transfer-encoding, expect, date, user-agent, "
    "idempotency-key, via, forwarded, x-forwarded-for, x-forwarded-host, x-forwarded-port, x-forwarded-proto, "
    "x-forwarded-server, x-real-ip, x-request-id, x-correlation-id, traceparent, tracestate, baggage, b3, "
    "x-b3-traceid, x-b3-spanid, x-b3-parentspanid, x-b3-sampled, sentry-trace, x-amzn-trace-id, "
    "x-cloud-trace-context, cf-ray, x-envoy-attempt-count, x-envoy-expected-rq-timeout-ms";

static uint64_t mix(uint64_t hash, struct slice bytes)
{
    return hash_pair(hash, hash_bytes(bytes.data, bytes.size));
}

/* The order of the headers does not matter. A token is left out, because a renewed token has the same owner. */
static uint64_t hash_headers(const struct http_request *request, uint64_t seed)
{
    bool has_token = request->access != NULL && request->access->name[0] != 0;
    uint64_t sum = 0;
    for (size_t i = 0; i < request->header_count; i++) {
        const struct http_header *header = &request->headers[i];
        bool is_token = has_token && slice_equal(header->name, slice_text("authorization"));
        if (!is_token && !slice_is_listed(header->name, varying_headers))
            sum += mix(mix(seed, header->name), header->value);
    }
    return sum;
}

/* ---- the values that the handler has received ---- */

/* A number and its decimal text have the same hash. Returns 0 for a value that cannot name a record. */
static uint64_t hash_value(const struct mp_item *value)
{
    int64_t integer = 0;
    if (value->type == MP_INTEGER) return hash_pair((uint64_t)value->integer, 0) | 1;
    if (value->type == MP_FLOAT) return hash_bytes(&value->number, sizeof value->number) | 1;
    if (value->type != MP_STRING) return 0;
    if (slice_integer(value->string, &integer)) return hash_pair((uint64_t)integer, 0) | 1;
    return hash_bytes(value->string.data, value->string.size) | 1;
}

/* Returns the slot that has this hash, or the free one where it belongs. The capacity is a power of two. */
static uint64_t *seen_slot(uint64_t *slots, size_t capacity, uint64_t hash)
{
    size_t at = (size_t)(hash >> 1) & (capacity - 1);
    while (slots[at] != 0 && slots[at] != hash) at = (at + 1) & (capacity - 1);
    return &slots[at];
}

static void seen_grow(struct retries *retries)
{
    size_t capacity = retries->seen_capacity > 0 ? retries->seen_capacity * 2 : 32;
    uint64_t *slots = memory_zero(capacity, sizeof *slots);
    for (size_t i = 0; i < retries->seen_capacity; i++) {
        if (retries->seen[i] != 0) *seen_slot(slots, capacity, retries->seen[i]) = retries->seen[i];
    }
    memory_free(retries->seen);
    retries->seen = slots;
    retries->seen_capacity = capacity;
}

/* Notes all values of a reply, and the keys of its tables. */
static void seen_add(struct retries *retries, struct slice reply)
{
    struct mp_reader reader = mp_reader_of(reply);
    struct mp_item value;
    while (mp_read(&reader, &value)) {
        if (retries->seen_count * 2 >= retries->seen_capacity) seen_grow(retries);
        uint64_t hash = hash_value(&value), *slot = seen_slot(retries->seen, retries->seen_capacity, hash);
        retries->seen_count += *slot != hash;
        *slot = hash;
    }
}

static bool was_seen(const struct retries *retries, const struct mp_item *value)
{
    return *seen_slot(retries->seen, retries->seen_capacity, hash_value(value)) != 0;
}

/* A name such as "user:17" or "jobs/17" is also copied if its last part is. */
static bool is_copied(const void *retries, const struct mp_item *value)
{
    if (was_seen(retries, value)) return true;
    if (value->type != MP_STRING) return false;
    struct slice text = value->string;
    size_t at = text.size;
    while (at > 0 && text.data[at - 1] != ':' && text.data[at - 1] != '/') at--;
    if (at == 0 || at == text.size) return false;
    return was_seen(retries, &(struct mp_item){.type = MP_STRING, .string = slice_of(text.data + at, text.size - at)});
}

/* ---- a request and its commands ---- */

enum error_code retries_init(struct retries *retries, const struct http_request *request, struct error *error)
{
    struct slice key;
    retries->owner = request->access != NULL ? access_owner(request->access) : OWNER_OPERATOR;
    enum error_code code = http_idempotency_key(request, &key, error);
    if (code != ERROR_OK || key.size == 0) return code;
    if (retries->owner == OWNER_ANONYMOUS && key.size < ANONYMOUS_KEY_MIN)
        return error_set(error, ERROR_BAD_REQUEST,
                         "clients without a token share their idempotency keys: send a "
                         "random key of at least %d bytes, such as a UUID",
                         ANONYMOUS_KEY_MIN);
    memcpy(retries->key, key.data, key.size);
    retries->key_size = key.size;
    /* The log gets the hashes, and the body may have a password. The key, which the log does not get, salts them. */
    uint64_t hash = mix(mix(mix(mix(mix(0, key), request->method), request->path), request->query), request->body);
    retries->request_hash = hash;
    retries->inputs_hash = retries->origin_hash = hash_pair(hash, hash_headers(request, hash));
    return ERROR_OK;
}

void retries_deinit(struct retries *retries)
{
    memory_free(retries->seen);
    retries->seen = NULL;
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
    if (retries->seen == NULL) return;
    uint64_t origin_hash = mix(hash_pair(retries->origin_hash, retries->abandoned), name);
    command->provenance.outline = provenance_outline(origin_hash, command->body, is_copied, retries);
}

void retries_await(struct retries *retries, const struct request *request)
{
    if (retries->key_size == 0 || request->kind == REQUEST_SESSION) return;
    retries->awaits = request->provenance.inputs_hash != 0 ? AWAITS_NUMBERED : AWAITS_INPUT;
}

void retries_reply(struct retries *retries, const struct reply *reply)
{
    enum awaits awaited = retries->awaits;
    retries->awaits = AWAITS_NOTHING;
    if (awaited == AWAITS_NOTHING || !reply_is_final(reply)) return;
    if (awaited == AWAITS_INPUT) {
        retries->inputs_hash = mix(retries->inputs_hash, reply->body);
        seen_add(retries, reply->body);
        return;
    }
    retries->number++;
    retries->abandoned = 0;
    retries->unsettled_hash = 0;
}
