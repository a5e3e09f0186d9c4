/* See protocol.h. */
#include "worker/protocol.h"

#include "base/msgpack/mp.h"

#include <assert.h>

void link_write(struct buffer *out, struct link_head head, struct slice first, struct slice second)
{
    head.size = first.size + second.size;
    buffer_append(out, &head, sizeof head);
    buffer_append_slice(out, first);
    buffer_append_slice(out, second);
}

static bool cut(struct slice *bytes, uint64_t size, struct slice *part)
{
    if (size > bytes->size) return false;
    *part = slice_of(bytes->data, size);
    *bytes = slice_of(bytes->data + size, bytes->size - size);
    return true;
}

bool link_take(struct slice *bytes, void *to, size_t size)
{
    struct slice part;
    if (!cut(bytes, size, &part)) return false;
    memcpy(to, part.data, size);
    return true;
}

bool link_next(struct slice *bytes, struct link_head *head, struct slice *body)
{
    struct slice rest = *bytes;
    *head = (struct link_head){0};
    if (!link_take(&rest, head, sizeof *head) || !cut(&rest, head->size, body)) return false;
    *bytes = rest;
    return true;
}

bool link_read_submit(struct slice body, struct request *request, struct slice *name)
{
    const struct mp_limits limits = {.depth = MP_SCAN_DEPTH_MAX, .elements = body.size, .bytes = body.size};
    uint32_t count;
    if (!link_take(&body, request, sizeof *request)) return false;
    request->body = body;
    if (request->kind == REQUEST_LIVE && live_body_read(&body, &(struct live_tag){0}, &(uint64_t){0})) return false;
    struct mp_reader reader = mp_reader_of(body);
    return request->kind <= REQUEST_LIVE && request->consistency <= CONSISTENCY_STALE &&
           mp_check(body, &limits, NULL) == ERROR_OK && mp_read_array(&reader, &count) &&
           (count == 2 || request->kind == REQUEST_SESSION) && mp_read_string(&reader, name);
}

/* ---- HTTP ---- */

static void write_text(struct buffer *out, struct slice text)
{
    buffer_append(out, &(uint32_t){(uint32_t)text.size}, sizeof(uint32_t));
    buffer_append_slice(out, text);
}

static bool read_text(struct slice *bytes, struct slice *text)
{
    uint32_t size;
    return link_take(bytes, &size, sizeof size) && cut(bytes, size, text);
}

static void write_headers(struct buffer *out, const struct http_header *headers, size_t count)
{
    buffer_append(out, &count, sizeof count);
    for (size_t i = 0; i < count; i++) {
        write_text(out, headers[i].name);
        write_text(out, headers[i].value);
    }
}

static bool read_headers(struct slice *bytes, struct http_header *headers, size_t *count)
{
    if (!link_take(bytes, count, sizeof *count) || *count > LINK_HEADERS_MAX) return false;
    for (size_t i = 0; i < *count; i++) {
        if (!read_text(bytes, &headers[i].name) || !read_text(bytes, &headers[i].value)) return false;
    }
    return true;
}

void link_write_request(struct buffer *out, const struct http_request *http)
{
    buffer_append(out, http->access, sizeof *http->access);
    write_text(out, http->method);
    write_text(out, http->path);
    write_text(out, http->query);
    write_text(out, http->address);
    write_headers(out, http->headers, http->header_count);
}

void link_read_request(struct slice bytes, struct link_request *request)
{
    struct http_request *http = &request->http;
    *http = (struct http_request){.headers = request->headers, .access = &request->access};
    bool whole = link_take(&bytes, &request->access, sizeof request->access) && read_text(&bytes, &http->method) &&
                 read_text(&bytes, &http->path) && read_text(&bytes, &http->query) &&
                 read_text(&bytes, &http->address) && read_headers(&bytes, request->headers, &http->header_count);
    assert(whole); /* the node has written it */
    http->body = bytes;
}

void link_write_response(struct buffer *out, const struct http_response *http)
{
    buffer_append(out, &http->status, sizeof http->status);
    buffer_append_byte(out, (uint8_t)http->kind);
    write_headers(out, http->headers, http->header_count);
}

bool link_read_response(struct slice bytes, struct link_response *response)
{
    struct http_response *http = &response->http;
    uint8_t kind;
    *http = (struct http_response){.headers = response->headers};
    if (!link_take(&bytes, &http->status, sizeof http->status) || !link_take(&bytes, &kind, 1) ||
        !read_headers(&bytes, response->headers, &http->header_count))
        return false;
    http->kind = (enum http_body)kind;
    http->body = bytes;
    return http->status >= 200 && http->status <= 599 && kind <= HTTP_BODY_VALUE;
}
