/*
 * Responses that a handler of api.lua writes in pieces: raw bytes, or server-sent events.
 *
 * Each piece is a chunk (RFC 9112, section 7.1). A stream that fails is closed without the last
 * chunk, so its client can tell that the body is incomplete. HTTP/1.0 has no chunks, and therefore
 * gets only server-sent events, which report a failure with an event.
 */
#include "node/server/http/web.h"

#include "base/memory.h"
#include "node/protocol/http/http.h"
#include "node/server/users.h"

/* An empty piece is skipped, because an empty chunk ends the body. */
void web_append_chunk(struct web_connection *connection, struct slice bytes)
{
    struct buffer *out = net_stream_output(connection->base.stream);
    const bool is_chunk = bytes.size > 0 && http_accepts_chunks(connection->parser);
    if (is_chunk) buffer_append_format(out, "%zx\r\n", bytes.size);
    buffer_append_slice(out, bytes);
    if (is_chunk) buffer_append_text(out, "\r\n");
}

enum error_code web_write_stream(struct web_connection *connection,
                                 const struct http_response *piece, bool is_events,
                                 void (*wanted)(void *context), void *context, struct error *error)
{
    if (connection->streaming == STREAMING_NONE)
        connection->may_have_effect = piece->may_have_effect;
    if (web_still_valid(connection, error) != ERROR_OK) return error->code;

    if (connection->streaming == STREAMING_NONE) {
        if (!is_events && !http_accepts_chunks(connection->parser))
            return error_set(error, ERROR_BAD_REQUEST,
                             "the response is a stream, which needs HTTP/1.1: the client or a "
                             "proxy has used HTTP/1.0");
        if (users_add_streams(&connection->base, 1, error) != ERROR_OK) return error->code;
        web_send_stream_head(connection, piece);
        connection->streaming = is_events ? STREAMING_EVENTS : STREAMING_BYTES;
        connection->live = true;
    }

    connection->source = (struct web_source){.wanted = wanted, .context = context};
    web_append_chunk(connection, piece->body);
    net_stream_want_drained(connection->base.stream);
    return ERROR_OK;
}

void web_complete_stream(struct web_connection *connection)
{
    connection->streaming = STREAMING_NONE;
    if (http_accepts_chunks(connection->parser))
        web_write(connection, slice_text(HTTP_LAST_CHUNK), true);
    else
        connection_finish(&connection->base);
}

void web_fail_stream(struct web_connection *connection, const struct slice *failure)
{
    if (failure != NULL && connection->streaming == STREAMING_EVENTS) {
        struct buffer event = {0};
        web_append_event(&event, WEB_FAILED_EVENT, *failure);
        web_append_chunk(connection, buffer_slice(&event));
        buffer_deinit(&event);
    }
    connection_finish(&connection->base);
}

void web_expire_stream(struct web_connection *connection)
{
    const struct slice reconnect = slice_text("retry: 100\n\n"); /* client.js knows this line. */
    struct buffer *out = net_stream_output(connection->base.stream);
    if (connection->endless) {
        buffer_append_slice(out, reconnect);
    } else if (connection->streaming == STREAMING_EVENTS) {
        web_append_chunk(connection, reconnect);
        if (http_accepts_chunks(connection->parser)) buffer_append_text(out, HTTP_LAST_CHUNK);
    }
    connection_finish(&connection->base);
}

/* The headers join the lines of CORS, which every kind of response sends. */
void web_add_headers(struct web_connection *connection, const struct http_response *head)
{
    const struct http_response all = {
        .headers = head->headers, .header_count = head->header_count, .cors = connection->cors};
    struct buffer lines = {0};
    http_write_headers(&lines, "", &all); /* The response adds its own Date. */
    buffer_append_byte(&lines, 0);
    memory_free(connection->cors);
    connection->cors = (char *)lines.data;
    connection->may_have_effect = head->may_have_effect;
    connection->is_read = head->is_read;
}
