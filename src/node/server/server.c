/* Starts and stops the parts of a server, and keeps what it knows about the app. See server.h. */
#include "node/server/server.h"

#include "base/memory.h"
#include "node/server/http/web.h"
#include "node/server/users.h"
#include "replicated/vm/bundle.h"

#include <assert.h>

#define SPARE_FILES     128 /* descriptors for the store, the other nodes, operators and the loop */
#define AUTH_TICK_MS    1000
#define ACTIONS_DOWN_MS 60000

/* ---- starting and stopping ---- */

struct server *server_new(const struct server_options *options, const struct server_ports *ports)
{
    struct server *server = memory_zero(1, sizeof *server);
    size_t files = net_descriptors();
    server->options = *options;
    server->ports = *ports;
    server->net = options->net;
    server->fsm = options->fsm;
    server->settings = options->settings;
    server->started_ms = net_loop_ms(server->net);

    /* The tests of an app must be repeatable, so their request ids are not random. */
    if (!options->app_only &&
        uv_random(NULL, NULL, &server->request_seed, sizeof server->request_seed, 0, NULL) != 0)
        server->request_seed = uv_hrtime();

    server->connections.files_max = files > 2 * SPARE_FILES ? files - SPARE_FILES : files / 4;
    server->connections.spare_max = files > 2 * SPARE_FILES ? SPARE_FILES / 2 : files / 4;

    uv_timer_init(options->loop, &server->auth_timer);
    uv_timer_init(options->loop, &server->sweep_timer);
    uv_timer_init(options->loop, &server->startup_timer);
    server->auth_timer.data = server->sweep_timer.data = server->startup_timer.data = server;

    server->events.boot_id = net_wall_ms();
    server->events.ring_size = server->settings->events_max;
    server->events.ring = memory_zero(server->events.ring_size, sizeof *server->events.ring);
    subscribers_open(server);
    client_memory_open(server);
    return server;
}

void server_set_api(struct server *server, const struct server_api *api)
{
    server->api = *api;
}

static void auth_tick(uv_timer_t *timer)
{
    struct server *server = timer->data;
    connections_recheck(server, auth_reload(server));
    expiry_check_certificate(server);
    users_forget(server, net_loop_ms(server->net));
}

/* The host may load its app before the server starts. */
static void note_app_index(struct server *server)
{
    if (server->host != NULL && !server->options.app_only)
        server->app.index = host_app_index(server->host);
}

enum error_code server_start(struct server *server, struct host *host, struct error *error)
{
    assert(server->host == NULL);
    server->host = host;
    note_app_index(server);
    startup_begin(server);
    if (server->options.secret_file != NULL || server->options.tls_cert != NULL) {
        uv_timer_start(&server->auth_timer, auth_tick, AUTH_TICK_MS, AUTH_TICK_MS);
        /* Tools send SIGHUP after they renew a file. It is ignored, because the next tick finds the
         * change. */
        signal(SIGHUP, SIG_IGN);
    }
    if (address_read_proxies(server, error) != ERROR_OK) return error->code;
    return auth_open(server, error);
}

/* A node is ready before it knows all that is committed. A new leader needs an entry of its own
 * term for that, and appends tell a follower only about the entries that it has. */
static void check_caught_up(struct server *server, uint64_t leader_commit)
{
    struct raft_status status;
    if (server->caught_up || !server->app.loaded || !host_ready(server->host)) return;
    raft_status(host_raft(server->host), &status);
    server->caught_up =
        raft_log_term(host_raft(server->host), status.applied_index) == status.term &&
        status.applied_index >= leader_commit;
    if (server->caught_up) connections_recheck(server, false);
}

static void check_awaits_app(struct server *server, uint64_t leader_commit)
{
    struct raft_status status;
    server->awaits_app = false;
    if (!host_awaits_app(server->host) || host_raft(server->host) == NULL) return;
    raft_status(host_raft(server->host), &status);
    server->awaits_app = status.applied_index >= leader_commit;
}

void server_poll(struct server *server, uint64_t leader_commit)
{
    client_memory_poll(server);
    bool lacks_actions = net_loop_ms(server->net) < server->app.actions_down_ms;
    host_set_lacks_api(server->host, server_lacks_api(server) || lacks_actions);
    check_caught_up(server, leader_commit);
    check_awaits_app(server, leader_commit);
    startup_poll(server);
}

void server_leave(struct server *server)
{
    server->leaving = true;
}

void server_stop(struct server *server)
{
    server->leaving = server->stopping = true;
}

void server_close(struct server *server)
{
    assert(!server->closed);
    server->stopping = true;
    for (struct connection *at; (at = LIST_FIRST(&server->connections.all)) != NULL;)
        at->type->close(at);

    /* Each connection has given back everything that was counted for it. */
    assert(server->metrics.clients == 0);
    assert(server->connections.reserved == 0);
    assert(server->connections.shares.total == 0);
    assert(LIST_EMPTY(&server->events.subscribers));
    assert(server->events.shares.total == 0);

    ranking_deinit(&server->connections.ranking);
    pending_cancel_all(server, &server->orphans);
    client_memory_close(server);
    net_cancel_deferred(&server->events.deferred);

    uv_close((uv_handle_t *)&server->events.timer, NULL);
    uv_close((uv_handle_t *)&server->auth_timer, NULL);
    uv_close((uv_handle_t *)&server->sweep_timer, NULL);
    uv_close((uv_handle_t *)&server->startup_timer, NULL);
    server->closed = true;
}

void server_free(struct server *server)
{
    assert(server->closed);
    tls_certificate_free(server->auth.certificate);
    for (size_t i = 0; i < server->events.ring_size; i++)
        buffer_deinit(&server->events.ring[i].data);
    memory_free(server->events.ring);

    users_close(server);
    memory_free(server->rates);
    memory_free(server->proxies);

    outline_free(server->app.outline);
    memory_free(server->public_files.all);
    buffer_deinit(&server->app.bundle);
    buffer_deinit(&server->app.config);
    buffer_deinit(&server->about);
    buffer_deinit(&server->openapi);
    buffer_deinit(&server->live_event.reply);
    buffer_deinit(&server->live_event.text);
    buffer_deinit(&server->error_body);
    buffer_deinit(&server->scratch);

    for (size_t i = 0; i < server->pending.count; i++)
        memory_free(server->pending.slots[i]);
    memory_free(server->pending.slots);
    shares_deinit(&server->connections.shares);
    shares_deinit(&server->events.shares);
    memory_free(server);
}

void server_accept(struct server *server, enum server_protocol protocol, struct net_stream *stream)
{
    assert(server->host != NULL);
    assert(protocol != SERVER_PUBLIC || auth_required(server));
    if (protocol == SERVER_HTTP || protocol == SERVER_PUBLIC)
        web_accept(server, stream, protocol, web_dispatch);
    else
        rpc_accept(server, stream, protocol);
}

const struct server_metrics *server_metrics(const struct server *server)
{
    return &server->metrics;
}

void server_write_measurements(const struct server *server, struct mp_map *map)
{
    static const char *const routes[METRICS_ROUTES] = {
        [METRICS_APP] = "app",         [METRICS_COMMAND] = "command", [METRICS_QUERY] = "query",
        [METRICS_SESSION] = "session", [METRICS_ADMIN] = "admin",     [METRICS_NODE] = "node",
    };
    const struct server_metrics *metrics = &server->metrics;

    struct mp_map events = mp_put_map(map, "events");
    for (enum event_type type = 0; type < EVENT_TYPES; type++)
        mp_put_u64(&events, event_name(type), metrics->events[type]);

    struct mp_map http = mp_put_map(map, "http");
    for (int route = 0; route < METRICS_ROUTES; route++)
        histogram_write(&metrics->http[route], mp_put(&http, routes[route]));
    mp_write_array(mp_put(map, "http_responses"), 5);
    for (int hundreds = 1; hundreds <= 5; hundreds++)
        mp_write_u64(map->out, metrics->responses[hundreds]);

    struct mp_map rpc = mp_put_map(map, "rpc");
    for (int route = METRICS_COMMAND; route <= METRICS_ADMIN; route++) /* the routes that wait */
        histogram_write(&metrics->rpc[route], mp_put(&rpc, routes[route]));
}

static void write_rejection(const struct server *server, const struct rejection *rejection,
                            struct mp_map *parent, const char *key)
{
    if (rejection->at_ms == 0) return;
    struct mp_map map = mp_put_map(parent, key);
    mp_put_u64(&map, "age_ms", net_loop_ms(server->net) - rejection->at_ms);
    mp_put_text(&map, "message", rejection->message);
    mp_put_text(&map, "name", rejection->name);
}

void server_write_rejections(const struct server *server, struct mp_map *map)
{
    write_rejection(server, &server->rejected_token, map, "rejected_token");
    write_rejection(server, &server->rejected_user, map, "rejected_user");
}

void server_limits(const struct server *server, struct limits *limits)
{
    limits->of[LIMIT_CLIENT_MEMORY] =
        (struct limit_use){client_memory_used(server), server->settings->client_memory_max};
    limits->of[LIMIT_CONNECTIONS] = (struct limit_use){
        server->metrics.clients - server->connections.reserved, server_clients_max(server)};
}

/* ---- the app ---- */

const struct server_app *server_app(const struct server *server)
{
    return &server->app;
}

void server_set_app(struct server *server, struct slice bundle, struct slice config)
{
    server->app.version = (struct app_version){fsm_version(server->fsm), bundle_hash(bundle)};
    struct server_app *app = &server->app;
    buffer_clear(&server->about);
    buffer_clear(&server->openapi);
    buffer_clear(&app->bundle);
    buffer_append_slice(&app->bundle, bundle);
    static_index_files(server);
    buffer_clear(&app->config);
    buffer_append_slice(&app->config, config);
    app->load_due = app->api_loading = true;
    note_app_index(server);
}

void server_api_loading(struct server *server)
{
    server->app.load_due = false;
    server->app.loaded = server->app.api_loading = true;
    /* The new workers read the app's secrets again. */
    server->auth.app_secret_change = (struct error){0};
}

static void end_loading(struct server *server, bool failed)
{
    server->app.api_loading = false;
    server->app.api_tried = true;
    server->app.api_failed = failed;
    if (server->app.index != 0) host_rules_loaded(server->host);
    struct connection *at;
    /* A connection's next request may be waiting for the roles. */
    LIST_FOREACH (at, &server->connections.all, link)
        connection_wake(at);
}

void server_api_loaded(struct server *server, struct outline *outline)
{
    outline_free(server->app.outline);
    server->app.outline = outline;
    server->app.outlines++;
    server->app.outline_index = server->app.index;
    server->app.api_down = false;
    server->app.actions_down_ms = 0;
    users_reset(server);
    if (outline_authenticates(outline)) {
        users_open(server);
        uv_timer_start(&server->auth_timer, auth_tick, AUTH_TICK_MS, AUTH_TICK_MS);
    }
    buffer_clear(&server->about);
    buffer_clear(&server->openapi);
    end_loading(server, false);
}

void server_set_api_down(struct server *server, bool is_down)
{
    server->app.api_down = is_down;
}

void server_actions_loaded(struct server *server, bool loaded)
{
    server->app.actions_down_ms = loaded ? 0 : net_loop_ms(server->net) + ACTIONS_DOWN_MS;
}

void server_api_failed(struct server *server)
{
    end_loading(server, true);
}
