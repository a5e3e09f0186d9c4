/*
 * Lets HTTP requests wait while the node starts. A load balancer does not notice a quick restart,
 * and sends requests before the node knows the app and the revoked tokens. It cannot retry after a
 * 503, because a handler may return that status after it has applied a command.
 *
 * A waiting request stays unread in its connection's input, because even the limit on its body
 * depends on the app. All waiting ends request_timeout_ms after the start, so a node that cannot
 * catch up then sends its clients elsewhere without delay. A command or query with a shorter
 * `timeout` stops waiting earlier. The client libraries do not wait that long if another node is
 * ready, because they check /readyz when a response is late.
 */
#include "node/server/http/web.h"
#include "node/server/operations.h"
#include "node/server/options.h"

void startup_begin(struct server *server)
{
    if (server->options.app_only) return; /* the tests of an app must not depend on real time */
    server->startup_until_ms = net_now_us() / 1000 + server->settings->request_timeout_ms;
}

/* Requests that must go on waiting start the timer again. */
static void wake_all(uv_timer_t *timer)
{
    struct server *server = timer->data;
    struct connection *at;
    uv_timer_stop(timer);
    LIST_FOREACH (at, &server->connections.all, link)
        connection_wake(at);
}

void startup_poll(struct server *server)
{
    if (server->startup_until_ms == 0) return;
    bool has_started = (server->caught_up && !server->app.api_loading) || server->awaits_app;
    if (!has_started && !server->stopping && net_now_us() / 1000 < server->startup_until_ms) return;
    server->startup_until_ms = 0;
    wake_all(&server->startup_timer);
}

/* Returns the `timeout` of a query string, or UINT32_MAX if it has no valid one. */
static uint32_t timeout_ms_of(struct slice query)
{
    struct request request = {.timeout_ms = UINT32_MAX};
    struct buffer arguments = {0};
    (void)options_read_query(query, &request, &arguments, &(struct error){0});
    buffer_deinit(&arguments);
    return request.timeout_ms;
}

/* Returns how long a request may wait, judging by its first line. This only decides when the parser
 * sees the request, so the line may be incomplete or malformed. Probes and operators' requests
 * never wait. */
static uint32_t wait_ms_max(const struct connection *connection)
{
    const struct server *server = connection->server;
    struct slice input = net_stream_input(connection->stream);
    struct slice line = slice_split(&input, '\n');
    slice_split(&line, ' '); /* the method */
    struct slice target = slice_split(&line, ' ');
    const struct operation *operation =
        operation_of_path(slice_split(&target, '?'), &(struct slice){0});
    if (operation == NULL) return UINT32_MAX;
    /* On the public port, only a route of the app can serve an operator's path. */
    if (connection->principal.is_public && !operation_is_public(operation)) return UINT32_MAX;
    if (operation_access(operation) != ACCESS_CLIENTS) return 0;
    /* If there are no credentials to check, the request can wait for a leader as usual. */
    if (!auth_required(server) && !outline_authenticates(server->app.outline)) return 0;
    return timeout_ms_of(target);
}

/* Returns true if the request must wait, and makes sure that it is woken when its time is over. */
static bool keep_waiting(struct web_connection *connection)
{
    struct server *server = connection->base.server;
    uint64_t now_ms = net_now_us() / 1000;
    if (connection->startup == STARTUP_UNDECIDED) connection->startup_since_ms = now_ms;
    uint64_t until_ms = connection->startup_since_ms + wait_ms_max(&connection->base);
    if (until_ms > server->startup_until_ms) until_ms = server->startup_until_ms;
    if (now_ms >= until_ms) return false;
    uv_timer_t *timer = &server->startup_timer;
    if (!uv_is_active((uv_handle_t *)timer) || until_ms - now_ms < uv_timer_get_due_in(timer))
        uv_timer_start(timer, wake_all, until_ms - now_ms, 0);
    return true;
}

bool startup_delays(struct web_connection *connection)
{
    const struct server *server = connection->base.server;
    bool waits = server->startup_until_ms != 0 && connection->startup != STARTUP_PASSED &&
                 !connection->base.reserved && keep_waiting(connection);
    /* The time of the wait does not count towards http_idle_ms. */
    if (connection->startup == STARTUP_WAITS) connection->quiet_since_ms = net_loop_ms(server->net);
    connection->startup = waits ? STARTUP_WAITS : STARTUP_PASSED;
    return waits;
}
