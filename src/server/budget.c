/*
 * See budget.h.
 *
 * A large request is read only with a reservation for all of it. So every upload that the node
 * reads can finish, and one that does not go on is the client's fault. The others wait in the
 * buffers of their senders.
 */
#include "protocol/http/json.h"
#include "server/connections.h"

#define TICK_MS       50
#define STALL_MS      500   /* without progress, while another client needs the memory */
#define LONG_STALL_MS 5000  /* without progress, while more than half of the budget is used */
#define WAIT_MS_MAX   30000 /* for a reservation */
#define REMEMBER_MS   1000  /* for how long a large answer is remembered */
#define TRIM_MS       1000
#define MESSAGE_HEAD  4096 /* what a request has besides its command */

#define BYTES_PER_JSON_VALUE 8 /* a body may have one value for so many bytes of entry_bytes_max \
                                */

/* The budget in eighths. */
enum {
    CONNECTION_EIGHTHS = 1, /* for one connection */
    REQUESTS_EIGHTHS = 2,   /* for requests, from their first byte until their answer */
    PARKED_EIGHTHS = 2,     /* for the first bytes of the requests that wait for a reservation */
    JSON_EIGHTHS = 4,       /* for decoding one body, which is over within a call */
    SHORT_EIGHTHS = 4,      /* above this, memory is short */
    FULL_EIGHTHS = 7,       /* above this, large requests and large results wait */
};

static size_t eighths(const struct server *server, unsigned count)
{
    return server->settings->client_memory_max / 8 * count;
}

static size_t above(size_t bytes, size_t limit)
{
    return bytes > limit ? bytes - limit : 0;
}

/* ---- what is used ---- */

/* Returns the bytes of the complete requests that wait for the host or for a worker. */
static size_t submitted_bytes(const struct server *server)
{
    return host_memory(server->host).request_bytes + server->api.held_bytes(server->api.context);
}

size_t server_memory_used(const struct server *server)
{
    return net_usage(server->net).held + server->budget.answer_bytes + submitted_bytes(server) +
           host_memory(server->host).other_bytes;
}

size_t server_memory_free(const struct server *server)
{
    return above(eighths(server, FULL_EIGHTHS), server_memory_used(server));
}

/* Returns by how much the budget is exceeded. One result may always be sent, whatever its size. */
static size_t excess_bytes(const struct server *server)
{
    return above(server_memory_used(server),
                 server->settings->client_memory_max + server->settings->block_bytes_max);
}

size_t budget_unsent_max(const struct server *server)
{
    return server->budget.is_full ? HOST_LARGE_RESULT_BYTES : eighths(server, CONNECTION_EIGHTHS);
}

bool budget_has_enough_requests(const struct connection *connection)
{
    const struct server *server = connection->server;
    size_t bytes = connection->pending.bytes;
    return bytes > SMALL_REQUEST_BYTES &&
           (bytes > eighths(server, CONNECTION_EIGHTHS) ||
            host_memory(server->host).request_bytes > eighths(server, REQUESTS_EIGHTHS));
}

bool budget_drops_subscriber(struct server *server, size_t unsent)
{
    return unsent > eighths(server, CONNECTION_EIGHTHS) ||
           (unsent > HOST_LARGE_RESULT_BYTES && excess_bytes(server) > 0);
}

enum error_code budget_check_json(const struct server *server, struct slice json,
                                  struct error *error)
{
    if (json.size <= SMALL_REQUEST_BYTES) return ERROR_OK;
    struct json_cost cost = json_decoding_cost(json);
    if (cost.bytes > eighths(server, JSON_EIGHTHS))
        return error_set(error, ERROR_TOO_LARGE,
                         "the body has too many JSON values for this node's memory. %s",
                         limit_way_out(LIMIT_CLIENT_MEMORY));
    /* A body is decoded in one turn of the event loop, and the time for that grows with its
     * values. */
    size_t max = server->settings->entry_bytes_max / BYTES_PER_JSON_VALUE;
    if (max < SMALL_REQUEST_BYTES) max = SMALL_REQUEST_BYTES;
    if (cost.values <= max) return ERROR_OK;
    return error_set(error, ERROR_TOO_LARGE,
                     "the body has more than %zu JSON values and keys. Split it" OR_RAISE_ON_NODE(
                         entry_bytes_max),
                     max);
}

size_t budget_for_request(const struct server *server, size_t arrived, size_t bytes_max)
{
    size_t command = server->settings->entry_bytes_max + MESSAGE_HEAD;
    if (arrived <= SMALL_REQUEST_BYTES) return 0;
    return arrived <= command && command < bytes_max ? command : bytes_max;
}

/* ---- reservations ---- */

static void set_short(struct server *server, bool is_short)
{
    server->budget.is_short = is_short;
    net_set_frugal(server->net, is_short);
}

static void charge(struct connection *connection, bool excused)
{
    const struct claim *claim = &connection->claim;
    if (connection->stream == NULL) return;
    net_stream_charge(connection->stream, claim->granted + claim->kept + claim->live,
                      excused || claim->wanted > 0);
}

static void set_granted(struct connection *connection, size_t bytes)
{
    connection->server->budget.grants += (size_t)((bytes > 0) - (connection->claim.granted > 0));
    connection->claim.granted = bytes;
}

static void stop_waiting(struct connection *connection)
{
    struct budget *budget = &connection->server->budget;
    if (connection->claim.wanted == 0) return;
    TAILQ_REMOVE(&budget->waiting, connection, claim.link);
    budget->parked -= connection->claim.parked;
    connection->claim.wanted = 0;
}

/* A connection that waits has no reservation, so that two of them never wait for each other. */
static void begin_waiting(struct connection *connection, size_t needed)
{
    struct server *server = connection->server;
    struct claim *claim = &connection->claim;
    if (claim->wanted == 0) {
        claim->since_ms = net_turn_ms(server->net);
        claim->parked = claim->granted + claim->kept + net_stream_input(connection->stream).size;
        server->budget.parked += claim->parked;
        TAILQ_INSERT_TAIL(&server->budget.waiting, connection, claim.link);
    }
    claim->wanted = needed;
    set_granted(connection, 0);
    set_short(server, true);
}

/* Returns how many bytes of requests must end before so many more fit. */
static size_t requests_excess(const struct server *server, size_t more)
{
    return above(net_usage(server->net).charged + submitted_bytes(server) + more,
                 eighths(server, REQUESTS_EIGHTHS));
}

/* One reservation is always possible, whatever its size, unless the node is behind or the budget is
 * exceeded. */
static bool fits(const struct server *server, size_t bytes)
{
    if (requests_excess(server, bytes) == 0 && bytes <= server_memory_free(server)) return true;
    return server->budget.grants == 0 &&
           submitted_bytes(server) <= eighths(server, REQUESTS_EIGHTHS) &&
           server_memory_used(server) <= server->settings->client_memory_max;
}

bool budget_claim(struct connection *connection, size_t kept, size_t needed, bool excused)
{
    struct server *server = connection->server;
    struct claim *claim = &connection->claim;
    claim->kept = kept;
    bool granted = needed <= claim->granted || connection->principal.local ||
                   (TAILQ_EMPTY(&server->budget.waiting) && fits(server, needed - claim->granted));
    if (granted) {
        stop_waiting(connection);
        set_granted(connection, needed);
    } else {
        begin_waiting(connection, needed);
    }
    charge(connection, excused);
    return granted;
}

void budget_release(struct connection *connection)
{
    if (connection->claim.granted == 0 && connection->claim.wanted == 0) return;
    stop_waiting(connection);
    set_granted(connection, 0);
    charge(connection, false);
}

void budget_add_live(struct connection *connection, int64_t bytes)
{
    connection->claim.live += (size_t)bytes;
    charge(connection, false);
}

/* Returns the waiting connection to serve next: one with the highest role. The oldest of them takes
 * turns with the smallest and newest, so that no request starves, and none has to wait for a whole
 * flood that came before it. */
static struct connection *next_in_turn(const struct budget *budget)
{
    struct connection *best = TAILQ_FIRST(&budget->waiting), *at;
    TAILQ_FOREACH (at, &budget->waiting, claim.link) {
        enum role role = at->principal.access.role, best_role = best->principal.access.role;
        if (role > best_role ||
            (role == best_role && !budget->oldest_next && at->claim.wanted <= best->claim.wanted))
            best = at;
    }
    return best;
}

static void grant_waiting(struct server *server)
{
    struct budget *budget = &server->budget;
    for (struct connection *next;
         (next = next_in_turn(budget)) != NULL && fits(server, next->claim.wanted);) {
        set_granted(next, next->claim.wanted);
        stop_waiting(next);
        charge(next, false);
        connection_wake(next);
        budget->oldest_next = !budget->oldest_next;
    }
}

/* Returns the waiting connection to refuse first: of those with the lowest role, the one that wants
 * most. */
static struct connection *last_in_turn(const struct budget *budget)
{
    struct connection *worst = TAILQ_FIRST(&budget->waiting), *at;
    TAILQ_FOREACH (at, &budget->waiting, claim.link) {
        enum role role = at->principal.access.role, worst_role = worst->principal.access.role;
        if (role < worst_role || (role == worst_role && at->claim.wanted > worst->claim.wanted))
            worst = at;
    }
    return worst;
}

static void refuse_waiting(struct server *server)
{
    struct budget *budget = &server->budget;
    for (struct connection *oldest; (oldest = TAILQ_FIRST(&budget->waiting)) != NULL;) {
        bool overdue = net_turn_ms(server->net) - oldest->claim.since_ms > WAIT_MS_MAX;
        bool crowded = budget->parked > eighths(server, PARKED_EIGHTHS) &&
                       TAILQ_NEXT(oldest, claim.link) != NULL;
        if (!overdue && !crowded) return;
        struct connection *refused = overdue ? oldest : last_in_turn(budget);
        struct error error;
        error_set(&error, ERROR_OVERLOADED, "this node has no memory for another large request. %s",
                  limit_way_out(LIMIT_CLIENT_MEMORY));
        stop_waiting(refused);
        refused->type->refuse(refused, &error);
    }
}

/* ---- closing stalled connections ---- */

static void reclaim(struct server *server, struct net_reclaim rule)
{
    size_t closed = rule.bytes > 0 ? net_reclaim(server->net, &rule) : 0;
    if (closed == 0) return;
    server->metrics.clients_closed += closed;
    net_request_turn(server->net); /* results that wait in the host may fit now */
    if (net_may_log(server->net, &server->budget.log_gate, NULL))
        log_write(
            LOG_LEVEL_WARN, "net",
            "closed %zu of the clients that held memory and made no progress (client_memory_max)",
            closed);
}

static void trim_connections(struct server *server)
{
    struct connection *at;
    server->budget.trimmed_ms = net_turn_ms(server->net);
    LIST_FOREACH (at, &server->connections.all, link)
        net_stream_trim(at->stream);
}

static void close_stalled(struct server *server)
{
    struct budget *budget = &server->budget;
    const struct connection *next = next_in_turn(budget);
    budget->checked_ms = net_turn_ms(server->net);
    if (budget->checked_ms - budget->trimmed_ms >= TRIM_MS) trim_connections(server);
    size_t wanted = next != NULL ? next->claim.wanted : 0;
    bool needed = server_memory_free(server) <= wanted;
    /* A subscriber that is merely idle also holds a little memory without progress. Closing it
     * would not help. */
    size_t spared = wanted <= eighths(server, 1) ? eighths(server, 1) / 2 : 0;
    if (wanted > 0 && requests_excess(server, wanted) > 0)
        reclaim(server, (struct net_reclaim){eighths(server, REQUESTS_EIGHTHS), STALL_MS,
                                             .only_charged = true, spared});
    size_t excess = above(server_memory_used(server), eighths(server, SHORT_EIGHTHS));
    reclaim(server, (struct net_reclaim){excess, needed ? STALL_MS : LONG_STALL_MS,
                                         .only_charged = false, spared});
}

/* ---- a turn ---- */

static void tick(uv_timer_t *timer)
{
    (void)timer; /* every turn ends with budget_turn */
}

void budget_turn(struct server *server)
{
    struct budget *budget = &server->budget;
    uint64_t now_ms = net_turn_ms(server->net);
    budget->turn_bytes = 0;
    bool remembers =
        answers_forget(server, above(now_ms, budget->is_short ? TICK_MS : REMEMBER_MS));
    set_short(server, !TAILQ_EMPTY(&budget->waiting) ||
                          server_memory_used(server) > eighths(server, SHORT_EIGHTHS));
    budget->is_full = budget->is_short && server_memory_free(server) == 0;
    if (budget->is_short) {
        if (now_ms - budget->checked_ms >= TICK_MS) close_stalled(server);
        reclaim(server, (struct net_reclaim){.bytes = excess_bytes(server)});
        grant_waiting(server);
        refuse_waiting(server);
    }
    if ((budget->is_short || remembers) && !uv_is_active((uv_handle_t *)&budget->timer))
        uv_timer_start(&budget->timer, tick, TICK_MS, 0);
}

void budget_open(struct server *server)
{
    TAILQ_INIT(&server->budget.waiting);
    uv_timer_init(server->options.loop, &server->budget.timer);
}

void budget_close(struct server *server)
{
    answers_forget(server, UINT64_MAX);
    uv_close((uv_handle_t *)&server->budget.timer, NULL);
}
