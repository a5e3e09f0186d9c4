/* Encodes and decodes the messages between a node and its workers. See link.h. */
#include "node/worker/link.h"

#include "base/fields.h"
#include "base/msgpack/mp.h"
#include "replicated/codecs/json.h"

#include <assert.h>
#include <stdio.h>

void link_write(struct buffer *out, struct link_head head, struct slice first, struct slice second)
{
    head.size = first.size + second.size;
    buffer_append(out, &head, sizeof head);
    buffer_append_slice(out, first);
    buffer_append_slice(out, second);
}

bool link_take(struct slice *bytes, void *to, size_t size)
{
    if (size > bytes->size) return false;
    memcpy(to, bytes->data, size);
    *bytes = slice_from(*bytes, size);
    return true;
}

bool link_next(struct slice *bytes, struct link_head *head, struct slice *body)
{
    struct slice rest = *bytes;
    *head = (struct link_head){0};
    if (!link_take(&rest, head, sizeof *head) || head->size > rest.size) return false;
    *body = slice_of(rest.data, head->size);
    *bytes = slice_from(rest, head->size);
    return true;
}

/* ---- requests for the host ---- */

/* All numbers of a request. Its other bytes are padding and the pointer to its body. */
static const struct field request_fields[] = {
    {FIELD_AT(struct request, kind)},          {FIELD_AT(struct request, consistency)},
    {FIELD_AT(struct request, session)},       {FIELD_AT(struct request, sequence)},
    {FIELD_AT(struct request, timeout_ms)},    {FIELD_AT(struct request, term)},
    {FIELD_AT(struct request, provenance)},    {FIELD_AT(struct request, immediate)},
    {FIELD_AT(struct request, interruptible)},
};

void link_write_submit(struct buffer *out, const struct request *request)
{
    for (size_t i = 0; i < sizeof request_fields / sizeof *request_fields; i++)
        buffer_append(out, (const char *)request + request_fields[i].offset,
                      request_fields[i].size);
}

bool link_read_submit(struct slice body, struct request *request, struct slice *name)
{
    const struct mp_limits limits = {
        .depth = MP_SCAN_DEPTH_MAX, .elements = body.size, .bytes = body.size};
    uint32_t count;
    *request = (struct request){0};
    for (size_t i = 0; i < sizeof request_fields / sizeof *request_fields; i++) {
        if (!link_take(&body, (char *)request + request_fields[i].offset, request_fields[i].size))
            return false;
    }

    request->immediate = *(const unsigned char *)&request->immediate != 0; /* it may be any byte */
    request->interruptible = *(const unsigned char *)&request->interruptible != 0;
    request->body = body;

    if (request->kind == REQUEST_LIVE &&
        live_body_read(&body, &(struct live_tag){0}, &(uint64_t){0}))
        return false;
    struct mp_reader reader = mp_reader_of(body);
    return request->kind <= REQUEST_LIVE && request->kind != REQUEST_SESSION &&
           request->consistency <= CONSISTENCY_STALE && mp_check(body, &limits, NULL) == ERROR_OK &&
           mp_read_array(&reader, &count) &&
           (count == 2 || (count == 3 && request->kind != REQUEST_ADMIN)) &&
           mp_read_string(&reader, name);
}

bool link_log(enum log_level level, const char *prefix, struct slice body)
{
    struct mp_reader reader = mp_reader_of(body);
    struct slice text, id;
    char request_id[LOG_ID_SIZE], line[LOG_TEXT_MAX + 1];
    if (!mp_read_string(&reader, &text) || !mp_read_string(&reader, &id) ||
        !slice_to_text(id, request_id, sizeof request_id) ||
        strspn(request_id, "0123456789abcdef") != id.size || mp_rest(&reader).size > LOG_FIELDS_MAX)
        return false;
    struct buffer fields = {0};
    if (!mp_at_end(&reader)) (void)json_from_value(mp_rest(&reader), &fields, NULL);
    buffer_append_byte(&fields, 0);
    snprintf(line, sizeof line, "%s%.*s", prefix, SLICE_PRINTF(text));
    log_write_fields(level, "app", request_id, line, (const char *)fields.data);
    buffer_deinit(&fields);
    return true;
}

/* ---- HTTP: a row of msgpack values, and then the HTTP body ---- */

static void write_headers(struct buffer *out, const struct http_header *headers, size_t count)
{
    mp_write_map(out, (uint32_t)count);
    for (size_t i = 0; i < count; i++) {
        mp_write_string(out, headers[i].name);
        mp_write_string(out, headers[i].value);
    }
}

static bool read_headers(struct mp_reader *reader, struct http_header *headers, size_t *count)
{
    uint32_t pairs;
    if (!mp_read_map(reader, &pairs) || pairs > LINK_HEADERS_MAX) return false;
    for (*count = 0; *count < pairs; ++*count) {
        if (!mp_read_string(reader, &headers[*count].name) ||
            !mp_read_string(reader, &headers[*count].value))
            return false;
    }
    return true;
}

void link_write_request(struct buffer *out, const struct http_request *http)
{
    const struct slice texts[] = {http->method,  http->path, http->query,
                                  http->address, http->id,   slice_text(http->access->name)};
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++)
        mp_write_string(out, texts[i]);
    mp_write_u64(out, http->client);
    mp_write_u64(out, http->access->role);
    mp_write_u64(out, http->access->until_s);
    mp_write_string(out, http->access->user);
    write_headers(out, http->headers, http->header_count);
}

void link_read_request(struct slice bytes, struct link_request *request)
{
    struct http_request *http = &request->http;
    struct access *access = &request->access;
    struct mp_reader reader = mp_reader_of(bytes);
    struct slice name;
    uint64_t role = ROLE_UNSET;
    *access = (struct access){0};
    *http = (struct http_request){.headers = request->headers, .access = access};

    bool whole = mp_read_string(&reader, &http->method) && mp_read_string(&reader, &http->path) &&
                 mp_read_string(&reader, &http->query) && mp_read_string(&reader, &http->address) &&
                 mp_read_string(&reader, &http->id) && mp_read_string(&reader, &name) &&
                 slice_to_text(name, access->name, sizeof access->name) &&
                 mp_read_u64(&reader, &http->client) && mp_read_u64(&reader, &role) &&
                 mp_read_u64(&reader, &access->until_s) && mp_read_string(&reader, &access->user) &&
                 read_headers(&reader, request->headers, &http->header_count);
    assert(whole); /* the node has written these bytes */

    access->role = (enum role)role;
    http->body = mp_rest(&reader);
}

void link_write_response(struct buffer *out, const struct http_response *http)
{
    mp_write_integer(out, http->status);
    mp_write_u64(out, http->kind);
    mp_write_integer(out, http->original_status);
    mp_write_u64(out, http->may_have_effect);
    mp_write_u64(out, http->is_read);
    write_headers(out, http->headers, http->header_count);
}

bool link_read_response(struct slice bytes, struct link_response *response)
{
    struct mp_reader reader = mp_reader_of(bytes);
    uint64_t status, kind, original_status, may_have_effect, is_read;
    size_t count;
    if (!mp_read_u64(&reader, &status) || !mp_read_u64(&reader, &kind) ||
        !mp_read_u64(&reader, &original_status) || !mp_read_u64(&reader, &may_have_effect) ||
        !mp_read_u64(&reader, &is_read) || !read_headers(&reader, response->headers, &count))
        return false;
    response->http = (struct http_response){(int)status, response->headers, count,
                                            (enum http_body)kind, .body = mp_rest(&reader)};
    response->http.original_status = (int)original_status;
    response->http.may_have_effect = may_have_effect != 0;
    response->http.is_read = is_read != 0;
    return status >= 200 && status <= 599 && kind <= HTTP_BODY_VALUE && original_status <= 599;
}

void link_write_app(struct buffer *out, struct slice bundle, struct slice names,
                    struct slice config)
{
    mp_write_string(out, bundle);
    mp_write_string(out, names);
    mp_write_string(out, config);
}
