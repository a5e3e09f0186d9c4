/*
 * Makes the responses for the node's own errors. On the app's paths they are those that
 * api.format_error returned while the app loaded, so no rejection needs a worker. In an app without
 * that function, visitors get the usual form there, but no advice that is meant for operators.
 * The same applies to all other paths of the public port.
 */
#include "base/msgpack/mp.h"
#include "node/script/api/plain_message.h"
#include "node/server/http/web.h"

#include <inttypes.h>

/* Adds a header, unless the app has set it. */
static void add_header(struct error_response *out, const char *name, struct slice value)
{
    for (size_t i = 0; i < out->http.header_count; i++) {
        if (slice_is_word(out->headers[i].name, name)) return;
    }
    out->headers[out->http.header_count++] = (struct http_header){slice_text(name), value};
}

/* Returns false if `form` is not a response. The parts of an error that differ between requests
 * become headers. */
static bool use_formatted(struct slice form, struct slice error, struct error_response *out)
{
    struct http_response *http = &out->http;
    struct http_header header;
    struct mp_reader list = {0};
    struct slice id;
    uint64_t status, ms;

    if (!mp_get_u64(form, "status", &status) || status < 200 || status > 599) return false;
    http->status = (int)status;
    http->kind = mp_get_string(form, "value", &http->body)   ? HTTP_BODY_VALUE
                 : mp_get_string(form, "bytes", &http->body) ? HTTP_BODY_BYTES
                                                             : HTTP_BODY_NONE;

    mp_get_array(form, "headers", &list);
    while (http->header_count < ERROR_HEADERS_MAX && mp_read_string(&list, &header.name) &&
           mp_read_string(&list, &header.value))
        out->headers[http->header_count++] = header;

    if (mp_get_string(error, "id", &id)) add_header(out, "moonclave-error-id", id);
    if (mp_get_u64(error, "retry_after_ms", &ms)) {
        snprintf(out->retry_after, sizeof out->retry_after, "%" PRIu64, (ms + 999) / 1000);
        add_header(out, "retry-after", slice_text(out->retry_after));
    }
    return true;
}

/* Operators find the message that the client has not got in the log. */
static void log_original(const struct web_connection *connection, int status, struct slice error)
{
    struct server *server = connection->base.server;
    struct slice message;
    if (status != 401 && status != 404 && status != 405 && !server->options.app_only &&
        mp_get_string(error, "message", &message) &&
        net_may_log(server->net, &server->hidden_advice, NULL))
        log_write(LOG_LEVEL_INFO, "http", "id %s: a request got the status %d: %.*s",
                  connection->id, status, SLICE_PRINTF(message));
}

/* Returns true if the error's message may have advice for operators that this client must not get.
 * Away from the public port, a client without a token may well be a developer who needs one. A 500
 * keeps its message, which tells the client to quote an id. */
static bool hides_message(const struct web_connection *connection, int status,
                          const struct reply *error)
{
    const struct principal *principal = &connection->base.principal;
    if (principal->access.role > ROLE_USER || error->code == ERROR_REJECTED) return false;
    if (status == 401 || status == 403) return principal->is_public && !connection->denied_by_app;
    if (status != 413 && status != 429 && status <= 500) return false;
    return principal->is_public ||
           (connection->on_route && connection->base.server->app.outline != NULL);
}

/* Returns the error's body as this client may see it, which may borrow from `plain`. */
static struct slice visible_error(const struct web_connection *connection, int status,
                                  const struct reply *error, struct buffer *plain)
{
    const char *message =
        api_plain_message(error->code == ERROR_COMMIT_UNKNOWN ? 504 : status, connection->is_read);
    if (message == NULL || !hides_message(connection, status, error)) return error->body;
    log_original(connection, status, error->body);
    reply_with_message(error->body, slice_text(message), plain);
    return buffer_slice(plain);
}

void errors_append_event(const struct web_connection *connection, const char *before,
                         const struct reply *error)
{
    struct buffer plain = {0};
    web_append_event(net_stream_output(connection->base.stream), before,
                     visible_error(connection, reply_http_status(error), error, &plain));
    buffer_deinit(&plain);
}

void errors_present(const struct web_connection *connection, int status, const char *allowed,
                    const struct reply *error, struct error_response *out)
{
    struct server *server = connection->base.server;
    *out = (struct error_response){.http = {.status = status, .headers = out->headers}};
    if (connection->on_route && error->code != ERROR_REJECTED &&
        use_formatted(outline_error(server->app.outline, status, connection->is_read), error->body,
                      out)) {
        log_original(connection, status, error->body);
    } else {
        struct buffer plain = {0};
        struct mp_map map = mp_map_begin(&out->body);
        mp_write_raw(mp_put(&map, "error"), visible_error(connection, status, error, &plain));
        buffer_deinit(&plain);
        out->http.kind = HTTP_BODY_VALUE;
        out->http.body = buffer_slice(&out->body);
    }
    if (allowed != NULL) add_header(out, "allow", slice_text(allowed));
}

bool errors_are_formatted(const struct web_connection *connection)
{
    return connection->on_route &&
           outline_error(connection->base.server->app.outline, 500, false).size > 0;
}
