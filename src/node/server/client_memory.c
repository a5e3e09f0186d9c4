/* The limits on the memory of clients. client_memory.h has their rules. */
#include "base/memory.h"
#include "replicated/codecs/json.h"
#include "node/server/connections.h"

#include <assert.h>

#define TICK_MS     100
#define STALL_MS    1000 /* a client that makes no progress for this long has stalled */
#define REMEMBER_MS 1000 /* for how long a large body is remembered */
/* The limit on values in a JSON body is entry_bytes_max divided by this. */
/** The bytes of `entry_bytes_max` that each key or value in the JSON body of a command or query
 * needs. By default, that allows 262,144 keys and values. */
#define BYTES_PER_JSON_VALUE 8

/* ---- what is used ---- */

size_t client_memory_used(const struct server *server)
{
    return net_held_bytes(server->net) + server->client_memory.body_bytes +
           host_client_bytes(server->host) + server->api.held_bytes(server->api.context);
}

static size_t connection_bytes_max(const struct server *server)
{
    return server->settings->client_memory_max / 8;
}

size_t client_memory_pause_bytes(const struct server *server)
{
    return server->client_memory.is_near ? SMALL_REQUEST_BYTES : connection_bytes_max(server);
}

void client_memory_keep(struct connection *connection, size_t bytes, bool awaits_input)
{
    assert(connection->stream != NULL);
    net_stream_charge(connection->stream, (int64_t)(bytes - connection->kept_bytes));
    net_stream_await_input(connection->stream, awaits_input);
    connection->kept_bytes = bytes;
}

void client_memory_log_pause(const struct connection *connection)
{
    struct server *server = connection->server;
    if (net_stream_queued(connection->stream) <= connection_bytes_max(server)) return;
    const char *name = net_stream_name(connection->stream);
    if (net_may_log(server->net, &server->client_memory.pause_gate, name))
        log_write(LOG_LEVEL_WARN, "net",
                  "the client %s does not read its answers, so its further requests wait. %s", name,
                  limit_way_out(LIMIT_CLIENT_MEMORY));
}

/* ---- the three limits ---- */

/* `what` is a clause that says which limit is exceeded. */
static enum error_code reject(const char *what, struct error *error)
{
    return error_set(error, ERROR_OVERLOADED, "%s. %s", what, limit_way_out(LIMIT_CLIENT_MEMORY));
}

/* The `own` bytes of the request that is checked do not count against it. */
static enum error_code check_total(struct server *server, size_t own, struct error *error)
{
    size_t max = server->settings->client_memory_max + own;
    if (client_memory_used(server) > max) bodies_forget(server, UINT64_MAX);
    if (client_memory_used(server) <= max) return ERROR_OK;
    return reject("the clients of this node hold all of client_memory_max, so it accepts no large "
                  "request and sends no large result now",
                  error);
}

/* Checks the total and a token's share of it, whose sum is only taken if it could matter. */
static enum error_code check_share(struct connection *connection, size_t own, struct error *error)
{
    struct server *server = connection->server;
    const uint64_t client = connection->client;
    if (check_total(server, own, error) != ERROR_OK) return error->code;
    const struct limit_use use = {client_memory_used(server),
                                  server->settings->client_memory_max + own};
    if (!(client & CLIENT_TOKEN) || !share_is_full(client, use.used, use)) return ERROR_OK;
    const size_t held = net_account_bytes(server->net, client);
    if (held <= own || !share_is_full(client, held - own, use)) return ERROR_OK;
    return reject("the connections of this token fill its share of client_memory_max", error);
}

/* The total is compared first, because it is much cheaper to get than the sum of one user. */
enum error_code client_memory_check_user(struct connection *connection, struct error *error)
{
    const struct server *server = connection->server;
    uint64_t user = connection_user(connection);
    size_t max = server->settings->client_memory_max / 4;
    if (user == 0 || net_held_bytes(server->net) <= max ||
        net_account_bytes(server->net, user) <= max)
        return ERROR_OK;
    return reject(
        "the connections of this user or address hold more than a quarter of client_memory_max",
        error);
}

enum error_code client_memory_check_request(struct connection *connection, size_t arrived,
                                            struct error *error)
{
    if (arrived <= SMALL_REQUEST_BYTES || connection->principal.local) return ERROR_OK;
    return check_share(connection, arrived, error);
}

static enum error_code check_connection(const struct connection *connection, struct error *error)
{
    if (net_stream_queued(connection->stream) <= connection_bytes_max(connection->server))
        return ERROR_OK;
    return reject("the answers that this connection has not read take more than an eighth of "
                  "client_memory_max",
                  error);
}

/* A result is copied once, and written as JSON. */
enum error_code client_memory_check_free(struct slice result, struct error *error)
{
    if (result.size < MEMORY_CHECK_BYTES / 4 ||
        memory_is_available(result.size + json_encoding_bytes(result), 0))
        return ERROR_OK;
    return error_set(error, ERROR_OVERLOADED,
                     "sending the result needs more memory than this node has free: read less at a "
                     "time, or give the node more memory");
}

const struct reply *client_memory_check_result(struct connection *connection,
                                               const struct reply *reply)
{
    struct error error;
    if (reply->body.size < LARGE_RESULT_BYTES ||
        (check_connection(connection, &error) == ERROR_OK &&
         client_memory_check_user(connection, &error) == ERROR_OK &&
         check_share(connection, 0, &error) == ERROR_OK &&
         client_memory_check_free(reply->body, &error) == ERROR_OK))
        return reply;
    return server_error(connection->server, error.code, error.text);
}

enum error_code client_memory_check_json(const struct server *server, struct slice json,
                                         struct error *error)
{
    if (json.size <= SMALL_REQUEST_BYTES) return ERROR_OK;
    struct json_cost cost = json_decoding_cost(json);
    if (cost.bytes > server->settings->client_memory_max / 2)
        return error_set(error, ERROR_TOO_LARGE,
                         "the body has too many JSON values for this node's memory. %s",
                         limit_way_out(LIMIT_CLIENT_MEMORY));
    /* A body is decoded in one event loop iteration, and the time for that grows with its
     * values. */
    size_t max = server->settings->entry_bytes_max / BYTES_PER_JSON_VALUE;
    if (max < SMALL_REQUEST_BYTES) max = SMALL_REQUEST_BYTES;
    if (cost.values <= max) return ERROR_OK;
    return error_set(error, ERROR_TOO_LARGE,
                     "the body has more than %zu JSON values and keys. Split it" OR_RAISE_ON_NODE(
                         entry_bytes_max),
                     max);
}

/* ---- closing clients ---- */

static void report_closed(struct server *server, size_t closed)
{
    server->metrics.clients_closed += closed;
    if (closed > 0 && net_may_log(server->net, &server->client_memory.log_gate, NULL))
        log_write(LOG_LEVEL_WARN, "net",
                  "memory for clients is short: closed %zu connections that had stopped reading or "
                  "sending, or held the most. %s",
                  closed, limit_way_out(LIMIT_CLIENT_MEMORY));
}

/* Closes the clients that have stalled, and those that hold more than `bytes_max`. */
static void close_clients(struct server *server, size_t bytes_max)
{
    report_closed(server, net_reclaim(server->net, STALL_MS, bytes_max));
}

static void tick(uv_timer_t *timer)
{
    (void)timer; /* every iteration of the event loop ends with client_memory_poll */
}

void client_memory_poll(struct server *server)
{
    struct client_memory *memory = &server->client_memory;
    const struct settings *settings = server->settings;
    uint64_t now_ms = net_loop_ms(server->net);
    bool remembers = bodies_forget(server, now_ms - (memory->is_near ? TICK_MS : REMEMBER_MS));
    memory->iteration_bytes = 0;

    if (now_ms - memory->measured_ms >= TICK_MS) {
        memory->measures = net_measure_kernel(server->net);
        memory->measured_ms = now_ms;
    }

    memory->is_near =
        limit_is_near((struct limit_use){client_memory_used(server), settings->client_memory_max});
    if ((memory->is_near || remembers || memory->measures) &&
        !uv_is_active((uv_handle_t *)&memory->timer))
        uv_timer_start(&memory->timer, tick, TICK_MS, 0);
    if (!memory->is_near) return;

    /* A handshake costs its client only a few bytes, and belongs to nobody's share yet. */
    report_closed(server, net_reclaim_handshakes(server->net, settings->client_memory_max / 4));

    if (now_ms - memory->checked_ms >= TICK_MS) {
        struct connection *at;
        LIST_FOREACH (at, &server->connections.all, link)
            net_stream_trim(at->stream);
        close_clients(server, SIZE_MAX);
        memory->checked_ms = now_ms;
    }

    /* The margin is for the one result that may exceed the limit, which is larger as JSON. */
    size_t held_max = settings->client_memory_max + 2 * settings->value_bytes_max;
    for (size_t each = held_max; each >= NET_HOLDER_BYTES && net_held_bytes(server->net) > held_max;
         each /= 2)
        close_clients(server, each);
}

void client_memory_open(struct server *server)
{
    uv_timer_init(server->options.loop, &server->client_memory.timer);
}

void client_memory_close(struct server *server)
{
    bodies_forget(server, UINT64_MAX);
    assert(server->client_memory.body_bytes == 0);
    uv_close((uv_handle_t *)&server->client_memory.timer, NULL);
}
