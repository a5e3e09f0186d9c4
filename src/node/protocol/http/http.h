/*
 * HTTP/1.1: parses requests and formats responses, with keep-alive, pipelining and chunked request
 * bodies. It does no I/O. URLs are decoded by base/uri.h.
 */
#ifndef MOONCLAVE_NODE_PROTOCOL_HTTP_HTTP_H
#define MOONCLAVE_NODE_PROTOCOL_HTTP_HTTP_H

#include "base/buffer.h"
#include "base/error.h"
#include "replicated/request/request.h"

struct http_parser_limits {
    size_t head_bytes_max;
    size_t body_bytes_max;
    /* Returns a lower limit for this client or this route, or else SIZE_MAX. It is called before
     * the body is read, whose `size` is SIZE_MAX if the head does not tell it. May be null. */
    size_t (*user_bytes_max)(void *context, const struct http_request *head, size_t size);
    void *context;
};

struct http_connection; /* the parser's state for one connection */

struct http_connection *http_connection_new(const struct http_parser_limits *limits);
void http_connection_free(struct http_connection *connection);

/*
 * Parses received bytes, up to the end of the next complete request, and sets *consumed to their
 * number.
 *
 * On OK, *request is null if more bytes are needed. Otherwise it is the request, which is
 * valid until the next call. Make that call only when the request has been answered, so that
 * pipelined requests keep their order. While http_is_compressed, the request's body is empty.
 *
 * Fails with BAD_REQUEST or TOO_LARGE, and a text. The caller must then answer with the status from
 * http_error_status and close the connection. That status is 415 for a body compressed other than
 * with gzip, 413 for a body that is too large, and 431 for a head that is too large.
 */
enum error_code http_feed(struct http_connection *connection, struct slice bytes, size_t *consumed,
                          const struct http_request **request, struct error *error);
/* Returns true if the last complete request has a gzip body that http_inflate has not finished. */
bool http_is_compressed(const struct http_connection *connection);
/* Decompresses the next part of that body, which takes less than a millisecond. Always sets *added
 * to the number of new bytes, at most 64 KiB, and *request to the request. After the last part, the
 * request has its body, and no headers about its encoding and length. Fails with TOO_LARGE or
 * BAD_REQUEST, after which the connection can still take its next request. */
enum error_code http_inflate(struct http_connection *connection, size_t *added,
                             const struct http_request **request, struct error *error);
/* These return whether the connection may stay open after the last request, and whether that
 * request was a HEAD. */
bool http_keep_alive(const struct http_connection *connection);
bool http_head_only(const struct http_connection *connection);
/* Returns false if the last request was of HTTP/1.0, whose responses cannot be chunked. */
bool http_accepts_chunks(const struct http_connection *connection);
/* Returns the head of a request whose body is still incomplete, or null. */
const struct http_request *http_head(const struct http_connection *connection);
/* Returns the bytes of the head, and of the body, of the incomplete request. */
size_t http_head_bytes(const struct http_connection *connection);
size_t http_body_bytes(const struct http_connection *connection);
/* Returns the memory that the current request takes. */
size_t http_held_bytes(const struct http_connection *connection);
/* Frees the large buffers of the last complete request, which is no longer valid then. */
void http_release_request(struct http_connection *connection);
/* Returns true if the last feed has completed a head whose client waits for HTTP_CONTINUE. The
 * caller must then write it. */
bool http_expects_continue(const struct http_connection *connection);
/* Returns the status for an error of http_feed. */
int http_error_status(const struct http_connection *connection, enum error_code code);

#define HTTP_LAST_CHUNK "0\r\n\r\n"
#define HTTP_CONTINUE   "HTTP/1.1 100 Continue\r\n\r\n"

/* Returns text/plain or application/octet-stream, as a constant, for a body without a type. */
const char *http_guess_type(struct slice body);

/* Below, `defaults` has whole header lines, each of which is omitted if the response has its own
 * header of that name. */

/* Appends the whole response. A VALUE body becomes JSON. It always adds content-length, and adds
 * "connection: close" unless `keep_alive` is set. If the response has no content-type, it adds
 * application/json for a value, and text/plain or application/octet-stream for bytes, depending on
 * their content. Headers whose values have control characters are dropped. */
void http_write_response(struct buffer *out, const char *defaults,
                         const struct http_response *response, bool keep_alive, bool head_only);
/* Appends only the head of such a response, whose encoded body has `body_bytes`. Returns whether
 * the body follows. */
bool http_write_head(struct buffer *out, const char *defaults, const struct http_response *response,
                     size_t body_bytes, bool keep_alive, bool head_only);
/* Appends only the lines of a response's headers, without those that say where the body ends. */
void http_write_headers(struct buffer *out, const char *defaults,
                        const struct http_response *response);
/* Appends the head of a response of unknown length, which is chunked or ends with the connection.
 */
void http_write_stream_head(struct buffer *out, const char *defaults,
                            const struct http_response *response, bool chunked);
/* Appends a response with the body {"error": {"code", "message"}}. `cors` is as in
 * http_response. */
void http_write_error(struct buffer *out, const char *defaults, enum error_code code, int status,
                      const char *message, const char *cors, bool keep_alive, bool head_only);

#endif
