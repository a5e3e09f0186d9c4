/*
 * The table of live results, their values, and their memory. The memory of a live result is charged
 * to one of its clients, which may grow only to its share (base/shares.h).
 */
#include "node/host/requests/live/internal.h"

#include "base/hash.h"
#include "base/memory.h"

#include <string.h>

struct live_share **live_find_share(struct live *live, uint64_t client)
{
    struct live_share **at = &live->shares[client % SLOTS];
    while (*at != NULL && (*at)->client != client)
        at = &(*at)->beside;
    return at;
}

/* Adds to a client's bytes, and returns the sum. */
static size_t add_bytes(struct live *live, uint64_t client, ptrdiff_t bytes)
{
    struct live_share **at = live_find_share(live, client);
    live->share_count += *at == NULL;
    if (*at == NULL) *at = memory_zero(1, sizeof **at);
    struct live_share *share = *at;
    share->client = client;
    share->bytes += (size_t)bytes;
    live->bytes += (size_t)bytes;
    if (share->bytes > 0) return share->bytes;
    *at = share->beside;
    live->share_count--;
    memory_free(share);
    return 0;
}

/* Sets the size of a live result and the client that pays for it. Returns that client's total. */
static size_t charge(struct live *live, struct live_result *result, uint64_t client, size_t bytes)
{
    add_bytes(live, result->client, -(ptrdiff_t)result->bytes);
    result->client = client;
    result->bytes = bytes;
    return add_bytes(live, client, (ptrdiff_t)bytes);
}

bool live_charge_request(struct host *host, struct live_result *result, struct waiter *waiter,
                         size_t bytes)
{
    struct live *live = host->requests->live;
    const uint64_t payer = result->client;
    const size_t before = result->bytes, max = live_bytes_max(host);
    if (waiter->client == payer && bytes == before) return true;
    size_t total = charge(live, result, waiter->client, bytes);
    if (waiter->client == payer && bytes < before) return true;
    if (share_is_full(waiter->client, total, (struct limit_use){live->bytes, max}))
        answer_later(host, waiter, ERROR_OVERLOADED,
                     "this client's live queries fill its share of client_memory_max: follow fewer "
                     "or smaller queries");
    else if (live->bytes > max)
        answer_at_limit(host, waiter, LIMIT_LIVE_RESULTS);
    else
        return true;
    charge(live, result, payer, before);
    return false;
}

size_t live_empty_bytes(const struct live_result *result)
{
    return sizeof *result + result->query.size;
}

static struct slice key_of(struct slice query, bool personal)
{
    return personal ? query : call_split(query, &(struct slice){0});
}

static struct live_result **find(struct host *host, struct slice query, bool personal)
{
    struct slice key = key_of(query, personal);
    struct live_result **at =
        &host->requests->live->slots[hash_seeded(key.data, key.size, host->boot_id) % SLOTS];
    while (*at != NULL && ((*at)->personal != personal || !slice_equal((*at)->key, key)))
        at = &(*at)->beside;
    return at;
}

/* Returns the live result of a query, and creates it if necessary. */
static struct live_result *result_of(struct host *host, struct slice query, bool personal)
{
    struct live_result **at = find(host, query, personal);
    if (*at != NULL) return *at;
    struct live_result *result = *at = memory_zero(1, sizeof *result + query.size);
    result->query = slice_of(memcpy(result + 1, query.data, query.size), query.size);
    result->key = key_of(result->query, personal);
    result->personal = personal;
    result->reader.readers = &host->requests->live->readers;
    result->dirty = true;
    host->requests->live->count++;
    live_move(host, result, STAGE_DUE_FIRST);
    return result;
}

struct live_result *live_choose_result(struct host *host, struct slice query)
{
    struct live_result *result = *find(host, query, true);
    if (result != NULL && result->reads_user) return result;
    result = result_of(host, query, false);
    if (result->dirty || !result->reads_user) return result;
    result = result_of(host, query, true);
    result->reads_user = true;
    return result;
}

void live_result_free(struct host *host, struct live_result *result)
{
    struct live *live = host->requests->live;
    *find(host, result->query, result->personal) = result->beside;
    live_dequeue(live, result);
    live->count--;
    charge(live, result, 0, 0);
    state_reader_forget(&result->reader);
    blob_unref(result->value);
    if (result->select != NULL) {
        selects_cancel(host, result->select->token);
        buffer_deinit(&result->select->outcome.body);
        watch_clear(live->history, &result->select->tables);
        watch_clear(live->history, &result->select->watch.rows);
        memory_free(result->select);
    }
    memory_free(result);
}

/* The live result stays without a value, so that its minimum interval also applies to the next
 * request. */
static void make_empty(struct host *host, struct live_result *result)
{
    if (result->bytes > 0)
        charge(host->requests->live, result, result->client, live_empty_bytes(result));
    result->hash = 0;
    state_reader_forget(&result->reader);
    blob_unref(result->value);
    result->value = NULL;
}

bool live_keep_value(struct host *host, struct live_result *result, enum error_code code,
                     const struct buffer *reply, bool reads_user)
{
    size_t bytes = live_empty_bytes(result) + reply->size + result->reader.count * STATE_READ_BYTES;
    result->code = code;
    while (result->waiters.last != NULL &&
           !live_charge_request(host, result, result->waiters.last, bytes))
        continue;
    if (result->waiters.count == 0) {
        make_empty(host, result);
        return false;
    }

    blob_unref(result->value);
    result->value = blob_new(reply->data, reply->size);
    result->reads_user = reads_user;

    struct slice user = {0};
    /* The user is part of the hash, so that another user's tag never matches. */
    if (result->reads_user) call_split(result->query, &user);
    result->hash =
        hash_seeded(reply->data, reply->size, result->code ^ access_user_owner(user)) | 1;

    result->dirty = false;
    result->restarts = 0;
    return true;
}

size_t live_result_count(const struct host *host)
{
    return host->requests->live != NULL ? host->requests->live->count : 0;
}

size_t live_bytes(const struct host *host)
{
    return host->requests->live != NULL ? host->requests->live->bytes : 0;
}

size_t live_bytes_max(const struct host *host)
{
    return host->settings.client_memory_max / 2;
}
