/*
 * HTTP connections: one request at a time each, so that pipelined answers stay in order.
 *
 * What bounds a client: the next request is read only when at most ANSWERS_AHEAD bytes of answers wait, and
 * reading stops while more than INPUT_AHEAD bytes of requests wait. A connection that completes no request, or
 * takes no answer, for http_idle_ms is closed by a sweep over all connections.
 */
#include "server/http/connection.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "protocol/http/http.h"
#include "server/live.h"
#include "worker/pool.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

#define INPUT_AHEAD   (64 * 1024)
#define ANSWERS_AHEAD (64 * 1024)
#define BODY_AHEAD    (256 * 1024) /* written ahead of the client to an endless body */
#define RESERVED_MS   1000         /* a connection beyond clients_max that sends nothing for this long is closed */
#define SWEEP_MS_MIN  20
#define SWEEP_MS_MAX  1000

struct web_connection {
    struct node *node;
    struct place place;
    struct net_stream *stream; /* null: gone, to be freed when it is no longer pumped */
    struct http_connection *parser;
    struct later later;
    struct ticket_list tickets;
    bool busy;    /* a request is being answered */
    bool live;    /* ... a live query, which ends when the client sends no more */
    bool endless; /* ... with a stream, so no other request follows and the parser can go */
    bool pumping;
    bool ended;                      /* the client sends no more */
    const struct web_source *source; /* of an answer that comes in pieces; null: there is none */
    void *source_context;
    uint64_t quiet_since_ms; /* no whole request since then */
    uint64_t began_us;       /* the request being answered, and what it is about */
    enum metrics_route route;
    const char *origin; /* of the page that asks and may read the answer; null: none */
};

/* ---- the end of a connection ---- */

static uint64_t idle_since_ms(const void *context)
{
    const struct web_connection *connection = context;
    return connection->busy ? 0 : net_stream_active_ms(connection->stream);
}

/* Also cancels everything that would have been answered on the connection. */
void web_break(void *context)
{
    struct web_connection *connection = context;
    struct node *node = connection->node;
    const struct web_source *source = connection->source;
    net_stream_close(connection->stream);
    cancel_all(node, &connection->tickets);
    node_forget_later(node, &connection->later);
    connection->source = NULL;
    if (source != NULL) source->gone(connection->source_context);
    place_leave(node, &connection->place);
    connection->stream = NULL;
    if (connection->pumping) return; /* pump frees it */
    http_connection_free(connection->parser);
    memory_free(connection);
}

/* Queued bytes are still sent. */
void web_finish(struct web_connection *connection)
{
    net_stream_finish(connection->stream);
    connection->stream = NULL;
    web_break(connection);
}

static bool overdue(const struct web_connection *connection, uint64_t now_ms)
{
    uint64_t idle_ms = connection->node->options->settings.http_idle_ms;
    bool hurries = connection->place.reserved && !connection->busy;
    if (hurries && now_ms - net_stream_active_ms(connection->stream) > RESERVED_MS) return true;
    if (net_stream_queued(connection->stream) > 0) return now_ms - net_stream_active_ms(connection->stream) > idle_ms;
    return !connection->busy && now_ms - connection->quiet_since_ms > idle_ms;
}

static void sweep(uv_timer_t *timer)
{
    struct node *node = timer->data;
    uint64_t now_ms = net_turn_ms(node->net);
    bool any = false;
    struct place *next;
    for (struct place *at = node->places.newest; at != NULL; at = next) {
        next = at->next;
        if (at->vacate != web_break) continue; /* of msgpack-RPC */
        if (overdue(at->context, now_ms))
            web_break(at->context);
        else
            any = true;
    }
    if (any) return;
    uv_timer_stop(timer);
}

/* ---- bytes in ---- */

/* Without port and brackets; an IPv4 client of an IPv6 socket ("::ffff:127.0.0.1") as IPv4. */
static struct slice address_of(const struct web_connection *connection)
{
    static const char mapped[] = "::ffff:";
    const char *name = net_stream_name(connection->stream), *port = strrchr(name, ':');
    size_t size = port != NULL ? (size_t)(port - name) : strlen(name);
    if (name[0] == '[') {
        name++;
        size -= 2;
    }
    size_t skipped = strncmp(name, mapped, sizeof mapped - 1) == 0 && strchr(name, '.') != NULL ? sizeof mapped - 1 : 0;
    return slice_of(name + skipped, size - skipped);
}

/* After bytes that are not valid HTTP, nothing on this connection can be understood. */
static void refuse(struct web_connection *connection, enum error_code code, const struct error *error)
{
    int status = http_error_status(connection->parser, code);
    log_write(LOG_LEVEL_DEBUG, "http", "refused a request from %s: %s", net_stream_name(connection->stream),
              error->text);
    http_write_error(net_stream_output(connection->stream), code, status, error->text, false, false);
    web_finish(connection);
}

static enum error_code let_in(struct web_connection *connection, const struct http_request *http,
                              const struct operation *operation, struct error *error)
{
    struct node *node = connection->node;
    const struct operation *asked = operation_with_verb(operation, http->method);
    struct slice from = slice_text(net_stream_name(connection->stream));
    /* The app's own routes need what their verb suggests. */
    enum role needed = asked != NULL                                           ? asked->role
                       : operation == NULL && outline_is_public(node->outline) ? ROLE_ANYBODY
                       : slice_is_listed(http->method, "GET, HEAD")            ? ROLE_READ
                                                                               : ROLE_WRITE;
    if (guard_identify(node, &connection->place, http, from, error) != ERROR_OK) return error->code;
    return place_admits(node, &connection->place, operation, needed, http->path, from, error);
}

/* What a browser asks before it sends a request of another origin (Fetch standard, CORS-preflight). */
static bool answer_preflight(struct web_connection *connection, const struct http_request *http)
{
    struct slice method;
    if (connection->origin == NULL || !slice_equal(http->method, slice_text("OPTIONS")) ||
        http_single_header(http, "access-control-request-method", &method, NULL) != ERROR_OK || method.size == 0)
        return false;
    const struct http_header headers[] = {
        {slice_text("access-control-allow-methods"), slice_text("GET, HEAD, POST, PUT, PATCH, DELETE")},
        {slice_text("access-control-allow-headers"),
         slice_text("authorization, content-type, idempotency-key, moonclave-session, moonclave-sequence, "
                    "last-event-id")},
        {slice_text("access-control-max-age"), slice_text("600")},
    };
    web_send(connection, &(struct http_response){.status = 204, .headers = headers, .header_count = 3});
    return true;
}

/* A body is kept in memory until it is complete: not for strangers. */
static bool may_go_on(struct web_connection *connection, struct error *error)
{
    const struct http_request *head = http_head(connection->parser);
    struct slice from = slice_text(net_stream_name(connection->stream));
    if (head == NULL || outline_is_public(connection->node->outline)) return true;
    if (guard_identify(connection->node, &connection->place, head, from, error) != ERROR_OK) return false;
    if (connection->place.access.role > ROLE_ANYBODY) return true;
    guard_note(connection->node, EVENT_DENIED, "", head->path, from);
    error_set(error, ERROR_UNAUTHORIZED, "this needs a token: `moonclave token` makes one");
    return false;
}

void web_dispatch(struct web_connection *connection, const struct http_request *request)
{
    struct node *node = connection->node;
    struct slice rest;
    struct error error;
    const struct operation *operation = operation_of_path(request->path, &rest);
    connection->route = operation_route(operation);
    struct http_request asked = *request;
    asked.address = address_of(connection);
    asked.access = &connection->place.access;
    connection->origin = guard_origin(node, request);
    if (answer_preflight(connection, request)) return;
    if (operation == NULL && pages_serve(node, connection, request)) return;
    if (operation == NULL && node->api_loading)
        workers_serve(node, connection, &asked, 0); /* waits for the new routes */
    else if (let_in(connection, &asked, operation, &error) == ERROR_OK)
        route_request(node, connection, &asked, operation, rest);
    else
        live_refuse(connection, live_is_stream(&asked), error.code == ERROR_OVERLOADED ? 503 : 0, error.code,
                    error.text);
}

/* Reads one request, or as much of it as has arrived. True: call again. */
static bool take_request(struct web_connection *connection)
{
    struct net_stream *stream = connection->stream;
    if (stream == NULL || connection->busy) return false;
    if (net_stream_queued(stream) > ANSWERS_AHEAD) {
        net_stream_want_drained(stream);
        return false;
    }
    struct slice input = net_stream_input(stream);
    if (input.size == 0) {
        if (connection->ended) web_finish(connection);
        return false;
    }
    size_t consumed;
    const struct http_request *request;
    struct error error;
    enum error_code code = http_feed(connection->parser, input, &consumed, &request, &error);
    if (code != ERROR_OK) {
        refuse(connection, code, &error);
        return false;
    }
    if (request != NULL) {
        connection->busy = true;
        connection->began_us = net_now_us();
        web_dispatch(connection, request);
    } else if (!may_go_on(connection, &error)) {
        refuse(connection, error.code, &error);
        return false;
    } else if (http_expects_continue(connection->parser)) {
        buffer_append_text(net_stream_output(stream), HTTP_CONTINUE);
    }
    /* The request may point into the input, which is therefore consumed last. */
    if (connection->stream != NULL) net_stream_consume(stream, consumed);
    return consumed > 0;
}

/* The parser is most of a connection's memory. While the connection is pumped, its request is in use. */
static void drop_parser(struct web_connection *connection)
{
    if (!connection->endless || connection->pumping) return;
    http_connection_free(connection->parser);
    connection->parser = NULL;
}

static void pump(void *context)
{
    struct web_connection *connection = context;
    if (connection->pumping) return;
    connection->pumping = true;
    while (take_request(connection)) continue;
    connection->pumping = false;
    if (connection->stream == NULL) {
        http_connection_free(connection->parser);
        memory_free(connection);
        return;
    }
    drop_parser(connection);
    if (net_stream_input(connection->stream).size > INPUT_AHEAD)
        net_stream_pause(connection->stream);
    else
        net_stream_resume(connection->stream);
}

static void ended(void *context)
{
    struct web_connection *connection = context;
    connection->ended = true;
    if (!connection->busy || connection->live) web_finish(connection);
}

static void drained(void *context)
{
    struct web_connection *connection = context;
    if (connection->source != NULL)
        connection->source->wanted(connection->source_context);
    else
        node_later(connection->node, &connection->later);
}

static void closed(void *context, const char *why)
{
    struct web_connection *connection = context;
    log_write(LOG_LEVEL_DEBUG, "http", "a client left: %s", why);
    web_break(connection);
}

static const struct net_stream_events stream_events = {pump, ended, drained, closed};

static void accepted(void *context, struct net_stream *stream)
{
    struct node *node = context;
    listener_shed(node);
    struct web_connection *connection = memory_zero(1, sizeof *connection);
    connection->place = (struct place){.idle_since_ms = idle_since_ms, .vacate = web_break, .context = connection};
    if (!place_take(node, &connection->place)) {
        net_stream_close(stream);
        memory_free(connection);
        return;
    }
    struct http_parser_limits limits = {
        .head_bytes_max = node->options->settings.http_head_bytes_max,
        .body_bytes_max = node->options->settings.http_body_bytes_max,
    };
    connection->node = node;
    connection->stream = stream;
    connection->parser = http_connection_new(&limits);
    connection->later = (struct later){.run = pump, .context = connection};
    connection->quiet_since_ms = net_turn_ms(node->net);
    net_stream_bind(stream, &stream_events, connection);
    struct tls *tls = guard_serve(node);
    if (tls != NULL) net_stream_secure(stream, tls);
    if (uv_is_active((uv_handle_t *)&node->sweep)) return;
    uint64_t every_ms = node->options->settings.http_idle_ms / 8;
    if (every_ms < SWEEP_MS_MIN) every_ms = SWEEP_MS_MIN;
    if (every_ms > SWEEP_MS_MAX) every_ms = SWEEP_MS_MAX;
    uv_timer_start(&node->sweep, sweep, every_ms, every_ms);
}

/* ---- the port ---- */

enum error_code web_open(struct node *node, struct error *error)
{
    if (node->options->http == NULL) return ERROR_OK;
    return listener_listen(node, node->options->http, "--http", accepted, &node->http, error);
}

void web_shut(struct node *node)
{
    net_listener_close(node->http);
    node->http = NULL;
}

/* ---- answers out ---- */

/* Can another request follow this answer? */
static bool goes_on(const struct web_connection *connection)
{
    return http_keep_alive(connection->parser) && !connection->node->stopping && !connection->place.reserved;
}

/* The request is answered: the next one may follow. */
static void answered(struct web_connection *connection)
{
    struct node *node = connection->node;
    bool keep_alive = goes_on(connection);
    connection->busy = connection->live = false;
    connection->quiet_since_ms = net_turn_ms(node->net);
    if (!keep_alive) {
        web_finish(connection);
    } else if (!connection->pumping && (connection->ended || net_stream_input(connection->stream).size > 0)) {
        node_later(node, &connection->later); /* this may be called from within the host */
    }
}

void web_send(struct web_connection *connection, const struct http_response *response)
{
    assert(connection->busy && connection->stream != NULL);
    struct node *node = connection->node;
    bool keep_alive = goes_on(connection);
    connection->source = NULL;
    struct http_response sent = *response;
    sent.origin = connection->origin;
    http_write_response(net_stream_output(connection->stream), &sent, keep_alive, http_head_only(connection->parser));
    metrics_http(node, connection->route, connection->began_us, response->status);
    answered(connection);
}

/* `error`: as in a reply. */
static void send_error(struct web_connection *connection, int status, const char *allowed, struct slice error)
{
    struct buffer body = {0};
    struct mp_map map = mp_map_begin(&body);
    mp_write_raw(mp_put(&map, "error"), error);
    const struct http_header header = {slice_text("allow"), slice_text(allowed != NULL ? allowed : "")};
    const struct http_response response = {status, &header, allowed != NULL, HTTP_BODY_VALUE, buffer_slice(&body),
                                           NULL};
    web_send(connection, &response);
    buffer_deinit(&body);
}

void web_reply(void *connection, const struct reply *reply)
{
    if (reply->code == ERROR_OK)
        web_send(connection, &(struct http_response){.status = 200, .kind = HTTP_BODY_VALUE, .body = reply->body});
    else
        send_error(connection, reply_http_status(reply), NULL, reply->body);
}

/* Is the value a `command_failed`, alone or as {"error": ...}? */
static bool is_failure(struct slice value, struct slice *failure)
{
    struct slice code;
    if (!mp_map_get(value, "error", failure)) *failure = value;
    return mp_get_string(*failure, "code", &code) && slice_equal(code, slice_text(error_name(ERROR_COMMAND_FAILED)));
}

static void send_failure_to_log(struct web_connection *connection, int status, struct slice failure)
{
    struct slice message = slice_text(""), traceback = message;
    (void)mp_get_string(failure, "message", &message);
    (void)mp_get_string(failure, "traceback", &traceback);
    log_write(LOG_LEVEL_ERROR, "app", "a command or query for %s failed: %.*s | %.*s",
              net_stream_name(connection->stream), (int)message.size, (const char *)message.data, (int)traceback.size,
              (const char *)traceback.data);
    web_fail(connection, status, NULL, ERROR_COMMAND_FAILED,
             "a command or query of the app failed, and changed nothing: the node's log says where and why");
}

void web_send_routed(struct web_connection *connection, const struct http_response *response)
{
    struct slice failure;
    if (!guard_review(connection->node, &connection->place))
        web_break(connection);
    else if (response->status >= 400 && response->kind == HTTP_BODY_VALUE &&
             connection->place.access.role < ROLE_OPERATE && is_failure(response->body, &failure))
        send_failure_to_log(connection, response->status, failure);
    else
        web_send(connection, response);
}

void web_reply_routed(void *context, const struct reply *reply)
{
    struct web_connection *connection = context;
    if (reply->code == ERROR_COMMAND_FAILED && connection->place.access.role < ROLE_OPERATE)
        send_failure_to_log(connection, reply_http_status(reply), reply->body);
    else
        web_reply(connection, reply);
}

void web_fail(struct web_connection *connection, int status, const char *allowed, enum error_code code,
              const char *message)
{
    struct buffer error = {0};
    reply_write_error(&error, code, message);
    send_error(connection, status != 0 ? status : error_http_status(code), allowed, buffer_slice(&error));
    buffer_deinit(&error);
}

struct place *web_place(struct web_connection *connection)
{
    return &connection->place;
}

uint64_t web_wait(struct web_connection *connection, enum ticket_kind kind)
{
    return web_wait_for(connection, kind, connection);
}

struct live_asker web_asker(struct web_connection *connection)
{
    connection->live = true;
    return (struct live_asker){&connection->place, &connection->tickets, net_stream_name(connection->stream), false, 0};
}

uint64_t web_wait_for(struct web_connection *connection, enum ticket_kind kind, void *owner)
{
    return tickets_add(connection->node->tickets, (struct ticket){.kind = kind, .owner = owner}, &connection->tickets);
}

/* A route of the app must not lend a client more than its token allows. */
enum error_code web_may_order(struct web_connection *connection, struct slice action, struct error *error)
{
    struct node *node = connection->node;
    char method[64];
    struct slice rest;
    snprintf(method, sizeof method, "admin/%.*s", (int)(action.size < 50 ? action.size : 50), action.data);
    const struct operation *operation = operation_of_method(slice_text(method), &rest);
    return place_admits(node, &connection->place, operation, operation != NULL ? operation->role : ROLE_OPERATE,
                        slice_text(method), slice_text(net_stream_name(connection->stream)), error);
}

/* ---- an answer in pieces ---- */

void web_feed(struct web_connection *connection, const struct web_source *source, void *context)
{
    connection->source = source;
    connection->source_context = context;
}

void web_begin_body(struct web_connection *connection, const char *headers, uint64_t size)
{
    struct buffer *out = net_stream_output(connection->stream);
    assert(connection->busy && connection->source != NULL);
    buffer_append_format(out, "HTTP/1.1 200 OK\r\n%s", headers);
    http_write_origin(out, connection->origin);
    if (size == WEB_ENDLESS || !goes_on(connection)) buffer_append_text(out, "connection: close\r\n");
    if (size != WEB_ENDLESS) buffer_append_format(out, "content-length: %" PRIu64 "\r\n", size);
    buffer_append_text(out, "\r\n");
    net_stream_want_drained(connection->stream);
    metrics_http(connection->node, connection->route, connection->began_us, 200);
}

void web_begin_events(struct web_connection *connection)
{
    web_begin_body(connection,
                   "content-type: text/event-stream\r\ncache-control: no-store\r\n"
                   "x-accel-buffering: no\r\n" /* nginx would hold events back until it has some kilobytes */,
                   WEB_ENDLESS);
    buffer_append_text(net_stream_output(connection->stream), "retry: 1000\n\n");
    connection->endless = true;
    drop_parser(connection);
}

void web_give(struct web_connection *connection, struct slice bytes, bool last)
{
    assert(connection->busy && connection->source != NULL);
    buffer_append_slice(net_stream_output(connection->stream), bytes);
    if (last) {
        connection->source = NULL;
        answered(connection);
    } else {
        net_stream_want_drained(connection->stream);
    }
}

struct buffer *web_body(struct web_connection *connection)
{
    struct net_stream *stream = connection->stream;
    if (net_stream_queued(stream) <= BODY_AHEAD) return net_stream_output(stream);
    net_stream_want_drained(stream);
    return NULL;
}
