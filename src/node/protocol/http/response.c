/*
 * Formats HTTP responses. Scripts may set any header except those that say where the body ends: so
 * no script can confuse a client about where the next response begins. Bytes without a content type
 * are sent as text/plain or application/octet-stream, depending on what they contain.
 */
#include "node/protocol/http/http.h"

#include "base/msgpack/mp.h"
#include "replicated/codecs/json.h"

#include <string.h>

#include <strings.h>

void http_write_error(struct buffer *out, const char *defaults, enum error_code code, int status,
                      const char *message, const char *cors, bool keep_alive, bool head_only)
{
    struct buffer value = {0};
    struct mp_map map = mp_map_begin(&value);
    reply_write_error(mp_put(&map, "error"), code, message);
    /* A 415 names the encodings that are accepted (RFC 9110, section 12.5.3) */
    const struct http_header accepted = {slice_text("accept-encoding"), slice_text("gzip")};
    const struct http_response response = {
        status, &accepted, status == 415, HTTP_BODY_VALUE, buffer_slice(&value), .cors = cors};
    http_write_response(out, defaults, &response, keep_alive, head_only);
    buffer_deinit(&value);
}

/* Other statuses are sent with an empty reason, which RFC 9112 allows (section 4). */
static const char *const reasons[] = {
    [200] = "OK",
    [201] = "Created",
    [202] = "Accepted",
    [204] = "No Content",
    [206] = "Partial Content",
    [301] = "Moved Permanently",
    [302] = "Found",
    [303] = "See Other",
    [304] = "Not Modified",
    [307] = "Temporary Redirect",
    [308] = "Permanent Redirect",
    [400] = "Bad Request",
    [401] = "Unauthorized",
    [403] = "Forbidden",
    [404] = "Not Found",
    [405] = "Method Not Allowed",
    [408] = "Request Timeout",
    [409] = "Conflict",
    [410] = "Gone",
    [412] = "Precondition Failed",
    [413] = "Content Too Large",
    [415] = "Unsupported Media Type",
    [429] = "Too Many Requests",
    [431] = "Request Header Fields Too Large",
    [500] = "Internal Server Error",
    [501] = "Not Implemented",
    [502] = "Bad Gateway",
    [503] = "Service Unavailable",
    [504] = "Gateway Timeout",
    [507] = "Insufficient Storage",
};

static void write_status(struct buffer *out, int status)
{
    buffer_append_text(out, "HTTP/1.1 ");
    buffer_append_integer(out, status);
    buffer_append_byte(out, ' ');
    if ((size_t)status < sizeof reasons / sizeof *reasons && reasons[status])
        buffer_append_text(out, reasons[status]);
    buffer_append_text(out, "\r\n");
}

/* The type is never HTML: a client may have written the body, and a browser would run its scripts
 * with the rights of the reader. */
const char *http_guess_type(struct slice body)
{
    for (size_t i = 0; i < body.size; i++) {
        uint8_t byte = body.data[i];
        if ((byte < ' ' && !(byte >= '\t' && byte <= '\r')) || byte == 0x7f)
            return "application/octet-stream";
    }
    return utf8_valid(body) ? "text/plain; charset=utf-8" : "application/octet-stream";
}

static bool is_framing_header(struct slice name)
{
    return slice_is_word(name, "content-length") || slice_is_word(name, "transfer-encoding") ||
           slice_is_word(name, "connection");
}

/* Writes the `retry_after_ms` of {"error": ...} in seconds (RFC 9110, section 10.2.3). */
static void write_retry_after(struct buffer *out, struct slice body)
{
    struct slice error;
    uint64_t ms;
    if (!mp_map_get(body, "error", &error) || !mp_get_u64(error, "retry_after_ms", &ms)) return;
    buffer_append_text(out, "retry-after: ");
    buffer_append_integer(out, (int64_t)(ms / 1000 + (ms % 1000 > 0)));
    buffer_append_text(out, "\r\n");
}

/* Returns true if this header of a response replaces the Cache-Control that `caching` implies. */
static bool overrides_caching(enum http_caching caching, const struct http_header *header)
{
    if (!slice_is_word(header->name, "cache-control")) return false;
    if (caching == HTTP_CACHE_USER) return true;
    for (struct slice rest = header->value; rest.size > 0;) {
        struct slice directive = slice_split(&rest, ',');
        while (directive.size > 0 && directive.data[0] == ' ')
            directive = slice_from(directive, 1);
        if (slice_is_listed(slice_split(&directive, '='), "public, s-maxage")) return true;
    }
    return false;
}

static bool has_header(const struct http_response *response, struct slice name)
{
    for (size_t i = 0; i < response->header_count; i++) {
        const struct slice own = response->headers[i].name;
        if (own.size == name.size &&
            strncasecmp((const char *)own.data, (const char *)name.data, name.size) == 0)
            return true;
    }
    return false;
}

static void write_defaults(struct buffer *out, struct slice lines,
                           const struct http_response *response)
{
    if (response->header_count == 0) {
        buffer_append_slice(out, lines);
        return;
    }
    while (lines.size > 0) {
        struct slice line = slice_split(&lines, '\n'), rest = line;
        if (has_header(response, slice_split(&rest, ':'))) continue;
        buffer_append_slice(out, line);
        buffer_append_byte(out, '\n');
    }
}

void http_write_headers(struct buffer *out, const char *defaults,
                        const struct http_response *response)
{
    bool has_type = response->kind == HTTP_BODY_NONE, adds_cors = response->cors != NULL;
    bool is_private = response->caching != HTTP_CACHE_ANY;
    bool adds_retry = response->status >= 400 && response->kind == HTTP_BODY_VALUE;

    for (size_t i = 0; i < response->header_count; i++) {
        const struct http_header *header = &response->headers[i];
        if (!http_header_is_valid(header) || is_framing_header(header->name)) continue;

        has_type = has_type || slice_is_word(header->name, "content-type");
        /* A second access-control-allow-origin header would make the response invalid. */
        adds_cors = adds_cors && !slice_is_word(header->name, "access-control-allow-origin");
        is_private = is_private && !overrides_caching(response->caching, header);
        adds_retry = adds_retry && !slice_is_word(header->name, "retry-after");

        buffer_append_slice(out, header->name);
        buffer_append_text(out, ": ");
        buffer_append_slice(out, header->value);
        buffer_append_text(out, "\r\n");
    }

    write_defaults(out, slice_text(defaults), response);
    if (adds_retry) write_retry_after(out, response->body);
    if (adds_cors) buffer_append_text(out, response->cors);
    if (is_private)
        buffer_append_text(out, response->caching == HTTP_CACHE_USER
                                    ? "cache-control: private, no-cache\r\n"
                                    : "cache-control: private\r\n");

    if (has_type) return;
    buffer_append_text(out, "content-type: ");
    buffer_append_text(out, response->kind == HTTP_BODY_VALUE ? "application/json"
                                                              : http_guess_type(response->body));
    buffer_append_text(out, "\r\n");
}

/* These statuses never have a body (RFC 9110, section 6.4.1). */
static bool may_have_body(int status)
{
    return status >= 200 && status != 204 && status != 304;
}

bool http_write_head(struct buffer *out, const char *defaults, const struct http_response *response,
                     size_t body_bytes, bool keep_alive, bool head_only)
{
    write_status(out, response->status);
    http_write_headers(out, defaults, response);
    if (!keep_alive) buffer_append_text(out, "connection: close\r\n");
    /* A 205 has a length, which must be 0 (RFC 9110, section 15.3.6). */
    const bool is_reset = response->status == 205;
    /* A response to HEAD may state only the length that GET would have (RFC 9110, section 8.6),
     * which is unknown if no body was produced, as for a stream. */
    const bool has_length = !head_only || response->kind != HTTP_BODY_NONE;
    if (has_length && may_have_body(response->status)) {
        buffer_append_text(out, "content-length: ");
        buffer_append_integer(out, is_reset ? 0 : (int64_t)body_bytes);
        buffer_append_text(out, "\r\n");
    }
    buffer_append_text(out, "\r\n");
    return !head_only && !is_reset && may_have_body(response->status);
}

/* A chunked response never announces the end of its connection, because some clients, such as
 * fetch in Node.js 20.20.2, would then accept a body that lacks its last chunk. */
void http_write_stream_head(struct buffer *out, const char *defaults,
                            const struct http_response *response, bool chunked)
{
    write_status(out, response->status);
    http_write_headers(out, defaults, response);
    buffer_append_text(out, chunked ? "transfer-encoding: chunked\r\n\r\n"
                                    : "connection: close\r\n\r\n");
}

void http_write_response(struct buffer *out, const char *defaults,
                         const struct http_response *response, bool keep_alive, bool head_only)
{
    struct buffer json = {0};
    struct slice body = response->kind == HTTP_BODY_BYTES ? response->body : (struct slice){0};
    struct error error;
    if (response->kind == HTTP_BODY_VALUE) {
        if (json_from_value(response->body, &json, &error)) {
            buffer_deinit(&json);
            http_write_error(out, defaults, ERROR_INTERNAL, 500, error.text, response->cors,
                             keep_alive, head_only);
            return;
        }
        body = buffer_slice(&json);
    }
    if (http_write_head(out, defaults, response, body.size, keep_alive, head_only))
        buffer_append_slice(out, body);
    buffer_deinit(&json);
}
