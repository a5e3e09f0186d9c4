/*
 * Serves many commands and queries that arrive in one request (guide/http.md).
 *
 * Each line of the body is a call, which is checked, submitted, logged and answered as if it had
 * come alone. So the host and the log know nothing of this request. Each outcome is a line of the
 * response. The lines of one event loop iteration are sent together, so a slow call delays no
 * other.
 *
 * The path begins with /v1/command/ because a node without this file then rejects the request,
 * instead of passing it to an app's catch-all route.
 */
#include "base/msgpack/mp.h"
#include "node/server/http/web.h"
#include "node/server/operations.h"
#include "node/server/options.h"
#include "replicated/codecs/json.h"

#include <assert.h>

/** The commands and queries in [one request](http.md#many-calls-in-one-request). */
#define GATHERED_CALLS_MAX 1024

static void submit(struct web_connection *connection, const struct http_request *http,
                   size_t position, struct slice line, const struct calls_options *shared,
                   struct buffer *body);
static void answered(const struct pending *pending, const struct reply *reply);
static void send_lines(void *context);

enum error_code calls_check_client(const struct web_connection *connection,
                                   const struct http_request *http, struct error *error)
{
    const struct server *server = connection->base.server;
    if (http->access->role <= ROLE_USER || auth_may_be_user(server, http))
        return error_set(error, ERROR_FORBIDDEN,
                         "this needs a token of the cluster: send each call in a request of its "
                         "own, with an idempotency key");
    if (outline_replaces_calls(server->app.outline))
        return error_set(error, ERROR_NOT_FOUND,
                         "the app has routes under /v1/command/ or /v1/query/: send each call in a "
                         "request of its own, with an idempotency key");
    return ERROR_OK;
}

enum error_code calls_begin(struct web_connection *connection, const struct http_request *http,
                            const struct request *client, struct error *error)
{
    struct calls_options shared = {.request = *client};
    if (calls_check_client(connection, http, error) != ERROR_OK ||
        options_read_calls(http, &shared, error) != ERROR_OK)
        return error->code;

    size_t count = 0;
    for (struct slice rest = http->body; rest.size > 0 && count <= GATHERED_CALLS_MAX; count++)
        slice_split(&rest, '\n');
    if (count == 0 || count > GATHERED_CALLS_MAX)
        return error_set(error, count == 0 ? ERROR_BAD_REQUEST : ERROR_TOO_LARGE,
                         "the body must have 1 to %d lines, each with one call",
                         GATHERED_CALLS_MAX);

    connection->calls =
        (struct web_calls){.left = count, .sending = {.run = send_lines, .context = connection}};
    access_log_expect_calls(connection, count);

    struct buffer body = {};
    struct slice rest = http->body;
    for (size_t position = 0; position < count; position++)
        submit(connection, http, position, slice_split(&rest, '\n'), &shared, &body);
    buffer_deinit(&body);
    return ERROR_OK;
}

void calls_clear(struct web_connection *connection)
{
    net_cancel_deferred(&connection->calls.sending);
    buffer_deinit(&connection->calls.lines);
}

static void submit(struct web_connection *connection, const struct http_request *http,
                   size_t position, struct slice line, const struct calls_options *shared,
                   struct buffer *body)
{
    struct server *server = connection->base.server;
    struct request request;
    struct error error;
    enum error_code code = options_read_call(line, position, shared, &request, body, &error);
    access_log_begin_call(connection, position, http, &request);
    if (code == ERROR_OK) code = connection_prepare_call(&connection->base, &request, body, &error);
    if (code == ERROR_OK) code = options_check_key(server->app.outline, &request, &error);

    const struct pending pending = {.reply = answered,
                                    .owner = connection,
                                    .id = position,
                                    .route = metrics_route_of(request.kind),
                                    .readmit = connection_readmit};
    if (code == ERROR_OK)
        pending_pass(server, web_hold(connection, pending), &request);
    else
        answered(&pending, server_error(server, error.code, error.text));
}

static void answered(const struct pending *pending, const struct reply *reply)
{
    struct web_connection *connection = pending->owner;
    struct server *server = connection->base.server;
    struct web_calls *calls = &connection->calls;
    const uint64_t index = reply->index;
    const bool is_query = pending->route == METRICS_QUERY;
    if (is_query) reply = client_memory_check_result(&connection->base, reply);
    if (json_has_too_many_floats(reply->body))
        reply = server_error(server, is_query ? ERROR_TOO_LARGE : ERROR_INTERNAL, JSON_FLOATS_TEXT);

    const int status = reply->code == ERROR_OK ? 200 : reply_http_status(reply);
    if (reply->code != ERROR_OK) connection_note_error(&connection->base, reply->body);
    web_count(server, pending->route, true, status, net_now_us() - connection->began_us);
    access_log_end_call(connection, pending->id, status, index);

    buffer_append_byte(&calls->lines, '[');
    buffer_append_integer(&calls->lines, (int64_t)pending->id);
    buffer_append_byte(&calls->lines, ',');
    buffer_append_integer(&calls->lines, status);
    buffer_append_byte(&calls->lines, ',');
    const enum error_code encoded = json_from_value(reply->body, &calls->lines, nullptr);
    assert(encoded == ERROR_OK); /* A reply is one value. */
    buffer_append_text(&calls->lines, "]\n");

    /* Only the stream's own output counts against the limits of memory. */
    if (--calls->left == 0 || calls->lines.size >= LARGE_RESULT_BYTES)
        send_lines(connection);
    else
        net_defer(server->net, &calls->sending);
}

/* This may free the connection after the last outcome. */
static void send_lines(void *context)
{
    struct web_connection *connection = context;
    struct web_calls *calls = &connection->calls;
    struct buffer lines = calls->lines;
    calls->lines = (struct buffer){};
    calls_clear(connection);

    const struct http_header headers[] = {
        {slice_text("content-type"), slice_text("application/x-ndjson")},
        /* nginx would hold lines back until it has some kilobytes. */
        {slice_text("x-accel-buffering"), slice_text("no")},
    };
    const struct http_response response = {200, headers, 2, HTTP_BODY_BYTES,
                                           .body = buffer_slice(&lines)};
    if (!calls->has_head && calls->left == 0) {
        web_send(connection, &response);
    } else {
        if (!calls->has_head) web_send_stream_head(connection, &response);
        calls->has_head = true;
        web_append_chunk(connection, response.body);
        if (calls->left == 0) web_complete_stream(connection);
    }
    buffer_deinit(&lines);
}
