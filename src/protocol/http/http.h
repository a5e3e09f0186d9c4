/*
 * HTTP/1.1: bytes to requests, responses to bytes. Keep-alive, pipelining, chunked request bodies.
 * No sockets. URLs are decoded by base/uri.h.
 */
#ifndef MOONCLAVE_PROTOCOL_HTTP_HTTP_H
#define MOONCLAVE_PROTOCOL_HTTP_HTTP_H

#include "base/buffer.h"
#include "base/error.h"
#include "protocol/request.h"

struct http_parser_limits {
    size_t head_bytes_max;
    size_t body_bytes_max;
};

struct http_connection; /* the parser's state for one connection */

struct http_connection *http_connection_new(const struct http_parser_limits *limits);
void http_connection_free(struct http_connection *connection);

/*
 * Takes received bytes, up to the end of the next complete request; *consumed says how many. OK
 * with *request null: more bytes are needed. OK with *request: valid until the next call, which
 * follows when that request is answered (so pipelined requests keep their order). A body is already
 * decompressed.
 *
 * BAD_REQUEST (415 for a body compressed other than with gzip), TOO_LARGE (413 for the body, 431
 * for the head: see http_error_status), with a text: answer with the status and close the
 * connection.
 */
enum error_code http_feed(struct http_connection *connection, struct slice bytes, size_t *consumed,
                          const struct http_request **request, struct error *error);
/* May the connection stay open after the last request? Was that request a HEAD? */
bool http_keep_alive(const struct http_connection *connection);
bool http_head_only(const struct http_connection *connection);
/* Returns the head of a request whose body is still incomplete, or null. */
const struct http_request *http_head(const struct http_connection *connection);
/* Returns the bytes of the head, and of the body, of the incomplete request. */
size_t http_head_bytes(const struct http_connection *connection);
size_t http_body_bytes(const struct http_connection *connection);
/* Frees the large buffers of the last complete request, which is no longer valid then. */
void http_release_request(struct http_connection *connection);
/* Has the last feed completed a head that waits for HTTP_CONTINUE? Write it now. */
bool http_expects_continue(const struct http_connection *connection);
/* Returns the status for an error of http_feed. */
int http_error_status(const struct http_connection *connection, enum error_code code);

#define HTTP_CONTINUE "HTTP/1.1 100 Continue\r\n\r\n"

/* Appends the whole response. A VALUE body becomes JSON; content-type is added unless given
 * (application/json for values; for bytes text/plain or application/octet-stream, by their
 * content), content-length always, connection: close when !keep_alive. Header values with control
 * characters are dropped with the header. */
void http_write_response(struct buffer *out, const struct http_response *response, bool keep_alive,
                         bool head_only);
/* Appends only the head of such a response, whose encoded body has `body_bytes`. Returns whether
 * the body follows. */
bool http_write_head(struct buffer *out, const struct http_response *response, size_t body_bytes,
                     bool keep_alive, bool head_only);
/* Appends a response with the body {"error": {"code", "message"}}. `cors` is as in
 * http_response. */
void http_write_error(struct buffer *out, enum error_code code, int status, const char *message,
                      const char *cors, bool keep_alive, bool head_only);

#endif
