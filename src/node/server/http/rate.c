/*
 * Rate limits. A route's rate applies to each of its callers, and a rate from api.authenticate to
 * all requests of that user. If there is neither, user_rate_max applies to clients without a token.
 *
 * A token bucket is kept as one number: the time at which it is full again. A key's hash chooses
 * WAYS slots, among which a new key replaces the fullest bucket. So memory is fixed, and the
 * clients that send most are forgotten last.
 */
#include "base/hash.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/server/http/web.h"

#define SETS           8192
#define WAYS           8
#define BURST_US       10000000 /* a full bucket holds the requests of this time */
#define REQUEST_BYTES  1024     /* a request counts once more for each multiple of this size */
#define EXTRA_MAX      64   /* up to this often, so that an upload does not lock its sender out */
#define HEADER_BYTES   4096 /* likewise for its headers, without a maximum */
#define INFLATED_BYTES (64 * 1024) /* and for a body that the node decompresses */

struct rates {
    uint64_t seed; /* keeps clients from choosing keys that evict each other */
    struct log_gate gate;
    struct bucket {
        uint64_t key, full_us;
    } sets[SETS][WAYS];
};

static struct bucket *bucket_of(struct server *server, uint64_t key)
{
    if (server->rates == NULL) {
        server->rates = memory_zero(1, sizeof *server->rates);
        server->rates->seed = uv_hrtime();
    }
    struct bucket *set = server->rates->sets[hash_pair(key, server->rates->seed) % SETS],
                  *best = set;
    for (struct bucket *at = set; at < set + WAYS; at++) {
        if (at->key == key) return at;
        if (at->full_us < best->full_us) best = at;
    }
    *best = (struct bucket){.key = key};
    return best;
}

/* Returns what a request costs under user_rate_max, or 0 if there is no limit. */
static uint64_t default_cost_us(const struct server *server, uint64_t requests)
{
    uint64_t rate = server->options.app_only ? 0 : server->settings->user_rate_max;
    return rate == 0 ? 0 : requests * 1000000 / rate;
}

/* Returns how many further requests these bytes of a URL and a body count as. */
static uint64_t extra_for(size_t bytes)
{
    return bytes / REQUEST_BYTES < EXTRA_MAX ? bytes / REQUEST_BYTES : EXTRA_MAX;
}

/* Returns how many requests this one counts as. */
static uint64_t weight_of(const struct http_request *http)
{
    return 1 + extra_for(http->path.size + http->query.size + http->body.size);
}

/* Returns how many further requests this one counts as under every limit, including the rate of a
 * route or a user. */
static uint64_t surcharge_of(const struct web_connection *connection,
                             const struct http_request *http)
{
    if (http->client == 0) return 0;
    size_t header_bytes = 0;
    for (size_t i = 0; i < http->header_count; i++)
        header_bytes += http->headers[i].name.size + http->headers[i].value.size;
    return header_bytes / HEADER_BYTES + connection->charges.inflated_bytes / INFLATED_BYTES;
}

/* Returns what each request of a surcharge costs under a rate with this interval. It is never more
 * than under user_rate_max, so that large cookies do not halve a low rate. */
static uint64_t surcharge_cost_us(const struct server *server, uint64_t interval_us)
{
    const uint64_t usual_us = default_cost_us(server, 1);
    return interval_us < usual_us ? interval_us : usual_us;
}

static void reject(struct web_connection *connection, const struct http_request *http,
                   uint64_t wait_ms, const char *limit)
{
    char message[128];
    snprintf(message, sizeof message, "too many requests from this client (%s): try again later",
             limit);

    struct server *server = connection->base.server;
    server->metrics.rate_limited++;
    if (connection_is_anonymous(&connection->base) && !server->options.app_only &&
        net_may_log(server->net, &server->rates->gate, NULL))
        log_write(LOG_LEVEL_WARN, "http",
                  "requests from %.*s exceed %s. If that is a proxy, all its clients "
                  "share one limit: list it in --trusted-proxies, and let it send X-Forwarded-For",
                  SLICE_PRINTF(http->address), limit);

    if (live_is_stream(http)) {
        web_reject(connection, http, ERROR_OVERLOADED, message);
        return;
    }

    buffer_clear(&server->error_body);
    struct mp_map map = mp_map_begin(&server->error_body);
    mp_put_text(&map, "code", error_name(ERROR_OVERLOADED));
    mp_put_text(&map, "message", message);
    mp_put_u64(&map, "retry_after_ms", wait_ms);
    web_reply(connection,
              &(struct reply){ERROR_OVERLOADED, .body = buffer_slice(&server->error_body)});
}

static void add_cost(struct bucket *bucket, uint64_t now_us, uint64_t cost_us)
{
    bucket->full_us = (bucket->full_us > now_us ? bucket->full_us : now_us) + cost_us;
}

/* A request may cost more than the bucket holds, so that none is too large ever to pass. */
static bool take(struct web_connection *connection, const struct http_request *http, uint64_t key,
                 uint64_t cost_us, const char *limit)
{
    struct server *server = connection->base.server;
    if (key == 0 || cost_us == 0) return true;
    const uint64_t now_us = 1000 * server_now_ms(server);
    struct bucket *bucket = bucket_of(server, key);
    if (bucket->full_us >= now_us + BURST_US) {
        reject(connection, http, (bucket->full_us - now_us - BURST_US) / 1000 + 1, limit);
        return false;
    }
    add_cost(bucket, now_us, cost_us);
    return true;
}

/* Like `take`, under the rate of a route or a user. */
static bool take_own_rate(struct web_connection *connection, const struct http_request *http,
                          uint64_t key, uint64_t interval_us, const char *limit)
{
    struct web_charges *charges = &connection->charges;
    charges->key = key;
    charges->unit_us = surcharge_cost_us(connection->base.server, interval_us);
    charges->counts_body = false;
    const uint64_t cost_us = interval_us + surcharge_of(connection, http) * charges->unit_us;
    return take(connection, http, key, cost_us, limit);
}

/* Returns what the request costs under user_rate_max, and notes that `key` is to pay for it. */
static uint64_t price_default(struct web_connection *connection, const struct http_request *http,
                              uint64_t key, bool counts_body)
{
    const struct server *server = connection->base.server;
    struct web_charges *charges = &connection->charges;
    charges->key = key;
    charges->unit_us = default_cost_us(server, 1);
    charges->counts_body = counts_body;
    const uint64_t weight = counts_body ? weight_of(http) : 1;
    return default_cost_us(server, weight + surcharge_of(connection, http));
}

bool rate_take(struct web_connection *connection, const struct http_request *http,
               const struct outline_route *route)
{
    const struct connection *base = &connection->base;
    const bool has_rate = route != NULL && route->interval_us != 0;
    uint64_t rate;
    if (connection->charges.is_paid) return true;
    connection->charges.is_paid = true; /* or else it is rejected below */

    if (has_rate && !take_own_rate(connection, http, hash_pair(connection_client(base), route->key),
                                   route->interval_us, "the route's rate_per_node"))
        return false;
    if (http->client == 0) return true;
    if (mp_get_u64(http->access->user, "rate_per_node", &rate) && rate > 0)
        return take_own_rate(connection, http, http->client, 1000000 / rate,
                             "the user's rate_per_node");
    /* Otherwise a closed route would let strangers guess credentials at its own rate. */
    if (has_rate && http->access->role >= route->rule.role) return true;
    const uint64_t cost_us = price_default(connection, http, http->client, true);
    return take(connection, http, http->client, cost_us, "user_rate_max");
}

/* Calls of api.authenticate have a rate limit of their own, under the complement of a client's key,
 * and a request that is then served gets the cost back. Credentials that were valid before count
 * for their user, so invented ones from the same address do not lock that user out. Their body is
 * not counted, because the user may be allowed many uploads at once. */
bool rate_deposit(struct web_connection *connection, const struct http_request *http,
                  uint64_t owner)
{
    struct web_charges *charges = &connection->charges;
    if (charges->deposit_key != 0) return true;
    charges->deposit_key = ~(owner != 0 ? owner : connection->base.address_key);
    charges->deposit_us = price_default(connection, http, charges->deposit_key, owner == 0);
    return take(connection, http, charges->deposit_key, charges->deposit_us, "user_rate_max");
}

void rate_refund(struct web_connection *connection)
{
    struct web_charges *charges = &connection->charges;
    if (charges->deposit_us == 0) return;
    struct bucket *bucket = bucket_of(connection->base.server, charges->deposit_key);
    if (bucket->full_us > charges->deposit_us) bucket->full_us -= charges->deposit_us;
    charges->deposit_key = charges->deposit_us = 0;
}

void rate_add_inflated(struct web_connection *connection, size_t bytes, bool is_complete)
{
    struct server *server = connection->base.server;
    struct web_charges *charges = &connection->charges;
    const size_t before = charges->inflated_bytes;
    charges->inflated_bytes += bytes;

    uint64_t requests = charges->inflated_bytes / INFLATED_BYTES - before / INFLATED_BYTES;
    if (is_complete && charges->counts_body) requests += extra_for(charges->inflated_bytes);
    const uint64_t cost_us = requests * charges->unit_us;
    if (charges->key == 0 || cost_us == 0) return;
    add_cost(bucket_of(server, charges->key), 1000 * server_now_ms(server), cost_us);
    if (charges->key == charges->deposit_key) charges->deposit_us += cost_us;
}
