/*
 * Parses HTTP/1.1 requests. llhttp, or its predecessor http-parser, finds where things begin and
 * end; this file decides what is acceptable, and holds one request at a time. No other file knows
 * which library is used. Both accept the same valid requests, but llhttp rejects more malformed
 * ones, such as lines that end without CR.
 *
 * The texts of the head are in one buffer, the body in another; both are reused for the next
 * request of the connection. The parser is paused after each complete message, so pipelined bytes
 * stay with the caller until the response is sent.
 *
 * A request is rejected if two readers could disagree about its end (RFC 9112, sections 6.1 and
 * 6.3): both lengths given, two lengths, an encoding that is not exactly "chunked", a chunked
 * HTTP/1.0 request. Limits do not depend on how the bytes were split.
 *
 * A gzip body is decompressed in steps, when the caller asks for it; the limit applies to both
 * sizes. Other encodings are rejected at the head.
 */
#include "node/protocol/http/http.h"

#include "base/limits.h"
#include "base/memory.h"

#include <assert.h>
#include <string.h>
#include <zlib.h>

/* For features that both libraries have, this file uses the names of http-parser. */
#ifdef MOONCLAVE_LLHTTP
#include <llhttp.h>
typedef llhttp_t http_parser;
typedef llhttp_settings_t http_parser_settings;
#define http_parser_init(parser, type) llhttp_init(parser, type, &callbacks)
#define http_method_str                llhttp_method_name
#define http_should_keep_alive         llhttp_should_keep_alive
#define F_CONTENTLENGTH                F_CONTENT_LENGTH
#define PARSER_PAUSE(parser)           HPE_PAUSED /* llhttp_pause has no effect in a callback */
#else
#include <http_parser.h>
#define PARSER_PAUSE(parser) (http_parser_pause(parser, 1), 0)
#endif

#define HEADERS_MAX      100
#define HEADER_COST      4            /* ": " and the line end */
#define BODY_RESERVE_MAX (256 * 1024) /* the most memory that a Content-Length can reserve */
#define KEEP_BYTES_MAX   (16 * 1024)  /* larger buffers are not kept for the next request */
#define UNUSED_BYTES_MAX (64 * 1024)  /* see held_by */
#define INFLATER_BYTES   (40 * 1024)  /* zlib's window and state */
/* The most consecutive bytes of a request that are not body, including white space. */
#define GAP_BYTES_MAX (4 * 1024 * 1024)
#define GZIP_INPUT    (8 * 1024)       /* the most bytes that one step reads */
#define GZIP_OUTPUT   (64 * 1024)      /* and that it writes */
#define GZIP_WINDOW   (MAX_WBITS + 16) /* accepts only the header and checksum of gzip */

#define STRAY_CR "a line has a stray carriage return: does a token come from a file with CRLF?"

/* Offsets into the head, which still moves while it grows. */
struct span {
    size_t name_at, value_at, end;
};

enum progress { PROGRESS_NONE, PROGRESS_HEAD, PROGRESS_BODY, PROGRESS_DONE };

struct http_connection {
    http_parser parser;
    struct http_parser_limits limits;
    size_t body_bytes_max; /* for the current request */
    enum progress progress;
    bool in_value; /* the name of the current header is complete */
    bool keep_alive, accepts_chunks, head_only, expects_continue;
    bool gzipped; /* the body is gzip */
    /* These are read for each response, so they stay in the cache lines of the flags. */
    struct buffer compressed; /* a complete gzip body, until all of it is decompressed to `body` */
    z_stream *inflater;       /* reads `compressed`; null before the first step */
    struct buffer body;
    int status;           /* the HTTP status of the failure; 0: the usual status of its code */
    struct error failure; /* the first error, which is final; its code is OK until then */

    struct buffer head; /* target, then name and value of each header */
    size_t target_size;
    struct span spans[HEADERS_MAX];
    size_t span_count;
    struct http_header headers[HEADERS_MAX];
    /* the bytes since the request began, or since its last byte of body, up to `mark` */
    size_t gap;
    const char *mark; /* in the bytes that are being fed */
    struct http_request request;
};

/* ---- checking a complete head, whose buffer no longer moves ---- */

/* Parses "/path?query", "http://host/path?query" or "*". A fragment is cut off. */
static bool fill_target(struct http_connection *connection)
{
    struct slice target = slice_of(connection->head.data, connection->target_size);
    if (target.size == 0) return false;
    if (target.data[0] != '/' && !(target.size == 1 && target.data[0] == '*')) {
        const uint8_t *scheme = memmem(target.data, target.size, "://", 3);
        if (!scheme) return false;
        const uint8_t *end = target.data + target.size;
        const uint8_t *path = scheme + 3;
        while (path < end && *path != '/' && *path != '?' && *path != '#')
            path++;
        target = slice_of(path, (size_t)(end - path));
    }
    struct http_request *request = &connection->request;
    request->query = slice_split(&target, '#');
    request->path = slice_split(&request->query, '?');
    if (request->path.size == 0) request->path = slice_text("/");
    return true;
}

/* Fills in the request's headers. Returns an error message if a header or the target is invalid,
 * and otherwise null. */
static const char *fill_headers(struct http_connection *connection)
{
    uint8_t *head = connection->head.data;
    for (size_t i = 0; i < connection->span_count; i++) {
        const struct span *span = &connection->spans[i];
        struct http_header *header = &connection->headers[i];
        header->name = slice_of(head + span->name_at, span->value_at - span->name_at);
        header->value = slice_of(head + span->value_at, span->end - span->value_at);

        /* The library skips spaces before a value, not after it. */
        while (header->value.size > 0 &&
               strchr(" \t", header->value.data[header->value.size - 1]) != NULL)
            header->value.size--;
        if (!http_header_is_valid(header))
            return "a header's name or value has characters that are not allowed";

        for (size_t at = span->name_at; at < span->value_at; at++) {
            if (head[at] >= 'A' && head[at] <= 'Z') head[at] |= 0x20;
        }
    }

    connection->request.headers = connection->headers;
    connection->request.header_count = connection->span_count;
    return fill_target(connection) ? NULL : "the request's target is malformed";
}

/* Returns an error message if the content encoding is not supported, and otherwise null. "identity"
 * means no encoding. */
static const char *check_encoding(struct http_connection *connection, struct slice encoding)
{
    if (slice_is_word(encoding, "identity")) return NULL;
    if (!connection->gzipped &&
        (slice_is_word(encoding, "gzip") || slice_is_word(encoding, "x-gzip"))) {
        connection->gzipped = true;
        return NULL;
    }
    connection->status = 415;
    return "a body may be compressed with gzip, once, or not at all (content-encoding)";
}

/* Checks again everything that decides where the request ends. */
static const char *check_head(struct http_connection *connection)
{
    const http_parser *parser = &connection->parser;
    if (parser->http_major != 1) return "the HTTP version is not 1.0 or 1.1";
    if (parser->method == HTTP_CONNECT) return "CONNECT: this is not a proxy";

    unsigned hosts = 0, lengths = 0, encodings = 0;
    for (size_t i = 0; i < connection->span_count; i++) {
        const struct http_header *header = &connection->headers[i];
        if (slice_is_word(header->name, "host")) {
            hosts++;
        } else if (slice_is_word(header->name, "content-length")) {
            lengths++;
        } else if (slice_is_word(header->name, "transfer-encoding")) {
            if (!slice_is_word(header->value, "chunked"))
                return "only the transfer encoding \"chunked\" is understood";
            encodings++;
        } else if (slice_is_word(header->name, "content-encoding")) {
            const char *wrong = check_encoding(connection, header->value);
            if (wrong) return wrong;
        } else if (slice_is_word(header->name, "expect") &&
                   slice_is_word(header->value, "100-continue")) {
            connection->expects_continue = parser->http_minor >= 1;
        }
    }

    if (hosts > 1) return "more than one Host header";
    if (lengths > 1) return "more than one Content-Length header";
    if (encodings > 1 || (encodings && lengths))
        return "more than one header says where the body ends";
    if (encodings && parser->http_minor == 0) return "HTTP/1.0 has no transfer encodings";
    if ((encodings == 1) != ((parser->flags & F_CHUNKED) != 0))
        return "the transfer encoding is malformed";
    return NULL;
}

/* ---- what the library reports ---- */

#define STOP (-1) /* not 1, which from on_head would mean that the request has no body */

static int reject(struct http_connection *connection, const char *why)
{
    error_set(&connection->failure, ERROR_BAD_REQUEST, "%s", why);
    return STOP;
}

static int head_too_large(struct http_connection *connection)
{
    connection->status = 431;
    error_set(&connection->failure, ERROR_TOO_LARGE,
              "the request's head has more than %zu bytes (http_header_bytes_max). "
              "Send long arguments in the body" OR_RAISE_ON_NODE(http_header_bytes_max),
              connection->limits.head_bytes_max);
    return STOP;
}

static int too_many_headers(struct http_connection *connection)
{
    connection->status = 431;
    error_set(&connection->failure, ERROR_TOO_LARGE,
              "the request has more than %d headers: send fewer", HEADERS_MAX);
    return STOP;
}

static int append_to_head(struct http_connection *connection, const char *at, size_t size)
{
    size_t cost = connection->head.size + connection->span_count * HEADER_COST;
    if (cost + size > connection->limits.head_bytes_max) return head_too_large(connection);
    buffer_append(&connection->head, at, size);
    return 0;
}

/* Limits what the library reads without reporting it: white space, the extensions of chunks, and
 * trailers. */
static int count_gap(struct http_connection *connection, const char *end)
{
    connection->gap += (size_t)(end - connection->mark);
    if (connection->gap <= GAP_BYTES_MAX) return 0;
    connection->status = 431;
    error_set(&connection->failure, ERROR_TOO_LARGE,
              "the request's head, its trailers or a line of a chunk has more than %d bytes",
              GAP_BYTES_MAX);
    return STOP;
}

static int on_begin(http_parser *parser)
{
    ((struct http_connection *)parser->data)->progress = PROGRESS_HEAD;
    return 0;
}

static int on_target(http_parser *parser, const char *at, size_t size)
{
    struct http_connection *connection = parser->data;
    if (append_to_head(connection, at, size)) return STOP;
    connection->target_size = connection->head.size;
    return 0;
}

/* After the body, names and values are trailers: the library checks their form, and they are
 * dropped. */
static int on_name(http_parser *parser, const char *at, size_t size)
{
    struct http_connection *connection = parser->data;
    if (connection->progress == PROGRESS_BODY) return 0;
    if (connection->span_count == 0 || connection->in_value) {
        if (connection->span_count == HEADERS_MAX) return too_many_headers(connection);
        connection->spans[connection->span_count++].name_at = connection->head.size;
    }
    connection->in_value = false;
    return append_to_head(connection, at, size);
}

static int on_value(http_parser *parser, const char *at, size_t size)
{
    struct http_connection *connection = parser->data;
    if (connection->progress == PROGRESS_BODY) return 0;
    struct span *span = &connection->spans[connection->span_count - 1];
    if (!connection->in_value) span->value_at = connection->head.size;
    connection->in_value = true;
    if (append_to_head(connection, at, size)) return STOP;
    span->end = connection->head.size;
    return 0;
}

static enum error_code body_too_large(const struct http_connection *connection, struct error *error)
{
    return error_set(
        error, ERROR_TOO_LARGE,
        connection->body_bytes_max < connection->limits.body_bytes_max
            ? "the request's body has more than %zu bytes, the limit without a token of the "
              "cluster. Send less" OR_RAISE_ON_NODE(user_body_bytes_max)
            : "the request's body is too large: it has more than %zu bytes "
              "(http_body_bytes_max). Send the data in several requests" OR_RAISE_ON_NODE(
                  http_body_bytes_max),
        connection->body_bytes_max);
}

static int reject_body(struct http_connection *connection)
{
    body_too_large(connection, &connection->failure);
    return STOP;
}

static int on_head(http_parser *parser)
{
    struct http_connection *connection = parser->data;
    const char *wrong = fill_headers(connection);
    if (!wrong) wrong = check_head(connection);
    if (wrong) return reject(connection, wrong);

    parser->upgrade = 0; /* an offer to switch protocols is declined by answering as usual */
    connection->request.method = slice_text(http_method_str(parser->method));
    connection->head_only = parser->method == HTTP_HEAD;
    connection->progress = PROGRESS_BODY;

    bool has_length = parser->flags & F_CONTENTLENGTH;
    size_t length = has_length ? (size_t)parser->content_length : 0, max = SIZE_MAX;
    const struct http_parser_limits *limits = &connection->limits;
    if (limits->user_bytes_max != NULL)
        max = limits->user_bytes_max(limits->context, &connection->request,
                                     connection->gzipped || parser->flags & F_CHUNKED ? SIZE_MAX
                                                                                      : length);
    connection->body_bytes_max = max < limits->body_bytes_max ? max : limits->body_bytes_max;

    if (has_length && parser->content_length > connection->body_bytes_max)
        return reject_body(connection);
    buffer_reserve(&connection->body, length < BODY_RESERVE_MAX ? length : BODY_RESERVE_MAX);
    return 0;
}

static int on_chunk(http_parser *parser)
{
    struct http_connection *connection = parser->data;
    size_t remaining = connection->body_bytes_max - connection->body.size;
    return parser->content_length > remaining ? reject_body(connection) : 0;
}

static int on_body(http_parser *parser, const char *at, size_t size)
{
    struct http_connection *connection = parser->data;
    connection->expects_continue = false;
    if (count_gap(connection, at)) return STOP;
    connection->gap = 0;
    connection->mark = at + size;
    if (size > connection->body_bytes_max - connection->body.size) return reject_body(connection);
    buffer_append(&connection->body, at, size);
    return 0;
}

static int on_complete(http_parser *parser)
{
    struct http_connection *connection = parser->data;
    connection->expects_continue = false;
    if (connection->gzipped && connection->body.size > 0) {
        connection->compressed = connection->body;
        connection->body = (struct buffer){0};
    }
    connection->request.body = buffer_slice(&connection->body);
    connection->keep_alive = http_should_keep_alive(parser);
    connection->accepts_chunks = parser->http_minor >= 1;
    connection->progress = PROGRESS_DONE;
    return PARSER_PAUSE(parser);
}

/* ---- running the library ---- */

static const http_parser_settings callbacks = {
    .on_message_begin = on_begin,
    .on_url = on_target,
    .on_header_field = on_name,
    .on_header_value = on_value,
    .on_headers_complete = on_head,
    .on_chunk_header = on_chunk,
    .on_body = on_body,
    .on_message_complete = on_complete,
};

/* `execute` parses up to the end of a request, sets *consumed, and returns the library's last error
 * as a text, or null. The pause after a request counts as an error. */
#ifdef MOONCLAVE_LLHTTP
/* curl sends UTF-8 in a target as it is, and llhttp has no setting that accepts it. So before the
 * first header, llhttp is given "<" for each byte above 127: it accepts that in a path or a query,
 * and nowhere else up to there. */
static const char *execute(struct http_connection *connection, const char *bytes, size_t size,
                           size_t *consumed)
{
    for (size_t at = 0, end = 0; at < size; *consumed = at = end) {
        if (connection->span_count > 0 || connection->progress == PROGRESS_BODY) end = size;
        while (end < size && (uint8_t)bytes[end] < 128 && bytes[end++] != '\n')
            continue;
        bool replaced = end == at;
        const char *piece = replaced ? "<" : bytes + at;
        if (replaced) end++;
        if (llhttp_execute(&connection->parser, piece, end - at) != HPE_OK) {
            if (!replaced) *consumed = (size_t)(llhttp_get_error_pos(&connection->parser) - bytes);
            if (llhttp_get_errno(&connection->parser) == HPE_LF_EXPECTED) return STRAY_CR;
            return llhttp_get_error_reason(&connection->parser);
        }
        if (replaced) connection->head.data[connection->head.size - 1] = (uint8_t)bytes[at];
    }
    return NULL;
}
#else
static const char *execute(struct http_connection *connection, const char *bytes, size_t size,
                           size_t *consumed)
{
    http_parser_set_max_header_size(2 * GAP_BYTES_MAX); /* count_gap rejects first */
    *consumed = http_parser_execute(&connection->parser, &callbacks, bytes, size);
    enum http_errno number = HTTP_PARSER_ERRNO(&connection->parser);
    if (number == HPE_LF_EXPECTED) return STRAY_CR;
    return number == HPE_OK ? NULL : http_errno_description(number);
}
#endif

/* ---- gzip ---- */

static void drop_compressed(struct http_connection *connection)
{
    if (connection->compressed.size == 0) return;
    if (connection->inflater != NULL) inflateEnd(connection->inflater);
    memory_free(connection->inflater);
    connection->inflater = NULL;
    buffer_deinit(&connection->compressed);
}

/* Decompresses a part of the body, and returns zlib's status. That is Z_STREAM_END only at the end
 * of the input. */
static int inflate_step(struct http_connection *connection)
{
    const struct buffer *in = &connection->compressed;
    struct buffer *out = &connection->body;
    z_stream *stream = connection->inflater;
    int status = Z_OK;
    if (stream == NULL) {
        stream = connection->inflater = memory_zero(1, sizeof *stream);
        stream->next_in = in->data;
        status = inflateInit2(stream, GZIP_WINDOW);
    }

    const uint8_t *end = in->data + in->size;
    const size_t left = (size_t)(end - stream->next_in);
    buffer_reserve(out, GZIP_OUTPUT);
    stream->avail_in = left < GZIP_INPUT ? (uInt)left : GZIP_INPUT;
    stream->next_out = out->data + out->size;
    stream->avail_out = GZIP_OUTPUT;
    while (status == Z_OK) {
        status = inflate(stream, Z_NO_FLUSH);
        /* A file may have several members, as after `cat a.gz b.gz`. */
        if (status == Z_STREAM_END && stream->next_in < end) status = inflateReset(stream);
        if (stream->avail_in == 0 || stream->avail_out == 0) break;
    }
    out->size += GZIP_OUTPUT - stream->avail_out;
    if (status == Z_MEM_ERROR) memory_fail(GZIP_OUTPUT);
    return status;
}

/* Removes the headers that describe the compressed bytes. */
static void drop_encoding_headers(struct http_connection *connection)
{
    size_t kept = 0;
    for (size_t i = 0; i < connection->request.header_count; i++) {
        struct slice name = connection->headers[i].name;
        if (!slice_is_word(name, "content-encoding") && !slice_is_word(name, "content-length"))
            connection->headers[kept++] = connection->headers[i];
    }
    connection->request.header_count = kept;
}

bool http_is_compressed(const struct http_connection *connection)
{
    return connection->compressed.size > 0;
}

enum error_code http_inflate(struct http_connection *connection, size_t *added,
                             const struct http_request **request, struct error *error)
{
    assert(http_is_compressed(connection));
    const size_t before = connection->body.size;
    const int status = inflate_step(connection);
    *added = connection->body.size - before;
    *request = &connection->request;

    if (connection->body.size > connection->body_bytes_max)
        return body_too_large(connection, error);
    if (status == Z_OK) return ERROR_OK;
    if (status != Z_STREAM_END)
        return error_set(error, ERROR_BAD_REQUEST,
                         "the body is not gzip, or is incomplete, though content-encoding says so");

    drop_compressed(connection);
    drop_encoding_headers(connection);
    connection->request.body = buffer_slice(&connection->body);
    return ERROR_OK;
}

/* ---- requests of a connection ---- */

struct http_connection *http_connection_new(const struct http_parser_limits *limits)
{
    struct http_connection *connection = memory_zero(1, sizeof *connection);
    connection->limits = *limits;
    connection->progress = PROGRESS_DONE; /* so the first feed begins a request */
    return connection;
}

void http_connection_free(struct http_connection *connection)
{
    if (!connection) return;
    drop_compressed(connection);
    buffer_deinit(&connection->head);
    buffer_deinit(&connection->body);
    memory_free(connection);
}

static void drop_large(struct buffer *buffer)
{
    if (buffer->capacity > KEEP_BYTES_MAX) buffer_deinit(buffer);
    buffer_clear(buffer);
}

void http_release_request(struct http_connection *connection)
{
    drop_compressed(connection);
    drop_large(&connection->head);
    drop_large(&connection->body);
}

static void begin_request(struct http_connection *connection)
{
    http_parser_init(&connection->parser, HTTP_REQUEST);
    connection->parser.data = connection;
    connection->gap = 0;
    connection->progress = PROGRESS_NONE;
    connection->in_value = false;
    connection->gzipped = false;
    connection->target_size = 0;
    connection->span_count = 0;
    http_release_request(connection);
}

enum error_code http_feed(struct http_connection *connection, struct slice bytes, size_t *consumed,
                          const struct http_request **request, struct error *error)
{
    *consumed = 0;
    *request = NULL;
    connection->expects_continue = false;
    if (connection->progress == PROGRESS_DONE) begin_request(connection);

    if (connection->failure.code == ERROR_OK && bytes.size > 0) {
        const char *text = connection->mark = (const char *)bytes.data;
        const char *wrong = execute(connection, text, bytes.size, consumed);
        if (connection->failure.code == ERROR_OK && count_gap(connection, text + *consumed) == 0) {
            if (connection->progress == PROGRESS_DONE)
                *request = &connection->request;
            else if (wrong)
                error_set(&connection->failure, ERROR_BAD_REQUEST, "not a valid HTTP request: %s",
                          wrong);
        }
    }

    if (connection->failure.code) connection->expects_continue = false;
    if (connection->failure.code && error) *error = connection->failure;
    return connection->failure.code;
}

bool http_accepts_chunks(const struct http_connection *connection)
{
    return connection->accepts_chunks;
}

bool http_keep_alive(const struct http_connection *connection)
{
    return connection->keep_alive;
}

const struct http_request *http_head(const struct http_connection *connection)
{
    return connection->progress == PROGRESS_BODY ? &connection->request : NULL;
}

size_t http_head_bytes(const struct http_connection *connection)
{
    return connection->head.size;
}

size_t http_body_bytes(const struct http_connection *connection)
{
    return connection->body.size + connection->compressed.size;
}

/* A small buffer is kept between requests, as a part of the connection. The end of a very large one
 * takes no memory until it is written. */
static size_t held_by(const struct buffer *buffer)
{
    if (buffer->capacity <= KEEP_BYTES_MAX) return buffer->size;
    const size_t used_max = buffer->size + UNUSED_BYTES_MAX;
    return buffer->capacity < used_max ? buffer->capacity : used_max;
}

size_t http_held_bytes(const struct http_connection *connection)
{
    return held_by(&connection->head) + held_by(&connection->body) +
           held_by(&connection->compressed) + (connection->inflater != NULL ? INFLATER_BYTES : 0);
}

bool http_expects_continue(const struct http_connection *connection)
{
    return connection->expects_continue;
}

bool http_head_only(const struct http_connection *connection)
{
    return connection->head_only;
}

int http_error_status(const struct http_connection *connection, enum error_code code)
{
    return connection->status ? connection->status : error_http_status(code);
}
