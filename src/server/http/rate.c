/*
 * Rate limits for clients without a token of the cluster.
 *
 * A token bucket is kept as one number: the time at which it is full again. A key's hash chooses
 * WAYS slots, among which a new key replaces the fullest bucket. So memory is fixed, and the
 * clients that send most are forgotten last.
 */
#include "base/hash.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "server/http/connection.h"

#define SETS          8192
#define WAYS          8
#define BURST_US      10000000 /* a full bucket holds the requests of this time */
#define REQUEST_BYTES 1024     /* a request counts once more for each multiple of this size */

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

/* Returns 0 if there is no limit. The tests of an app must not depend on real time. */
static uint64_t cost_us(const struct server *server, const struct http_request *http)
{
    uint64_t rate = server->options.app_only ? 0 : server->settings->user_rate_max;
    uint64_t bytes = http->path.size + http->query.size + http->body.size;
    return rate == 0 ? 0 : (1 + bytes / REQUEST_BYTES) * 1000000 / rate;
}

static void reject(struct web_connection *connection, const struct http_request *http,
                   uint64_t wait_ms)
{
    static const char message[] =
        "too many requests from this user or address (user_rate_max): try again later";
    struct server *server = connection->base.server;
    server->metrics.rate_limited++;
    if (connection_is_anonymous(&connection->base) &&
        net_may_log(server->net, &server->rates->gate, message))
        log_write(LOG_LEVEL_WARN, "http",
                  "requests from %.*s exceed user_rate_max. If that is a proxy, all its clients "
                  "share one limit: list it in --trusted-proxies, and let it send X-Forwarded-For",
                  SLICE_PRINTF(http->address));
    if (live_is_stream(http)) {
        web_reject(connection, http, ERROR_OVERLOADED, message);
        return;
    }
    buffer_clear(&server->error_body);
    struct mp_map map = mp_map_begin(&server->error_body);
    mp_put_text(&map, "code", error_name(ERROR_OVERLOADED));
    mp_put_text(&map, "message", message);
    mp_put_u64(&map, "retry_after_ms", wait_ms);
    web_reply(connection, &(struct reply){ERROR_OVERLOADED, buffer_slice(&server->error_body)});
}

/* A request may cost more than the bucket holds, so that none is too large ever to pass. */
bool rate_take(struct web_connection *connection, const struct http_request *http, uint64_t key)
{
    uint64_t cost = cost_us(connection->base.server, http),
             now_us = net_loop_ms(connection->base.server->net) * 1000;
    if (key == 0 || cost == 0) return true;
    struct bucket *bucket = bucket_of(connection->base.server, key);
    if (bucket->full_us >= now_us + BURST_US) {
        reject(connection, http, (bucket->full_us - now_us - BURST_US) / 1000 + 1);
        return false;
    }
    bucket->full_us = (bucket->full_us > now_us ? bucket->full_us : now_us) + cost;
    return true;
}

void rate_refund(struct server *server, const struct http_request *http, uint64_t key)
{
    struct bucket *bucket = bucket_of(server, key);
    uint64_t cost = cost_us(server, http);
    if (bucket->full_us > cost) bucket->full_us -= cost;
}
