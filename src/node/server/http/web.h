/* An HTTP connection, as the files of server/ see it. exchange.h has the functions that the rest of
 * the node uses. */
#ifndef MOONCLAVE_NODE_SERVER_HTTP_WEB_H
#define MOONCLAVE_NODE_SERVER_HTTP_WEB_H

#include "node/server/connections.h"
#include "node/server/http/exchange.h"

/* Must answer the request, now or later. The request is borrowed for the call. */
typedef void web_handler(struct web_connection *connection, const struct http_request *http);

/* The producer of a body that comes in pieces. */
struct web_source {
    void (*wanted)(void *context); /* all that was written has been sent; may be null */
    void (*gone)(void *context);   /* the connection has ended before the response; may be null */
    void *context;
};

enum web_streaming { STREAMING_NONE, STREAMING_BYTES, STREAMING_EVENTS };

/* Whether a request waits for the node's start. See startup.c. */
enum web_startup { STARTUP_UNDECIDED, STARTUP_WAITS, STARTUP_PASSED };

/* What the current request has been charged (rate.c). A request may be routed several times, for
 * example before and after its body is decompressed, and pays only once. */
struct web_charges {
    bool is_paid;         /* rate_take has admitted the request */
    uint64_t deposit_key; /* the rate limit that has paid for api.authenticate; 0: none */
    uint64_t deposit_us;  /* how much it has paid */
    /* The rate limit that was charged last, what a further request costs there, and whether it
     * counts each KiB of a body. */
    uint64_t key, unit_us;
    bool counts_body;
    size_t inflated_bytes; /* of the body, so far */
};

/* The response to a request with many calls (calls.c). */
struct web_calls {
    size_t left;             /* the calls that have no outcome yet */
    bool has_head;           /* the response has begun */
    struct buffer lines;     /* the outcomes that are not sent yet */
    struct deferred sending; /* of those lines */
};

struct web_connection {
    struct connection base;
    struct http_connection *parser;
    web_handler *handler;
    bool busy;      /* a request is being answered */
    bool live;      /* that request is a live query or a stream: see is_abandoned in web.c */
    bool endless;   /* its response is a stream of the node's events, so no other request follows */
    bool on_route;  /* the path of that request is the app's, and its response has not begun */
    bool pumping;   /* input is being served, so the connection must not be freed yet */
    bool inflating; /* the body of that request is being decompressed */
    /* the limit on its body was chosen before api.lua had loaded (body.c) */
    bool limit_is_guess;
    /* api.authenticate has rejected the request, so the message is meant for its client */
    bool denied_by_app;
    /* The handler may have had an effect, and the stream that it has returned has not begun. */
    bool may_have_effect;
    bool is_read; /* The request is known to have only read. */
    /* what a handler is writing as the response (stream.c) */
    enum web_streaming streaming;
    struct web_source source;  /* zero unless the response comes in pieces */
    uint64_t quiet_since_ms;   /* when the last whole request arrived or was answered */
    uint64_t began_us;         /* when the current request was complete */
    enum metrics_route route;  /* under which the metrics count that request */
    struct stats *stats;       /* of that request's route of api.lua; null: it has none */
    uint64_t stats_outline;    /* `stats` is valid while server_app.outlines has this value */
    enum web_startup startup;  /* of the request that is arriving */
    uint64_t startup_since_ms; /* when that request began to wait */
    char *cors;                /* owned; for http_response.cors of that request's response */
    char id[LOG_ID_SIZE];      /* of that request */
    /* when that request began to wait as a long poll; 0: it has not */
    uint64_t waits_since_us;
    /* The route to which `stats` belongs, and their name. Both are valid as long as `stats` is. */
    struct outline_route *stats_route;
    struct slice stats_name;
    struct web_charges charges;
    struct web_calls calls;
    uint64_t shared_run;        /* from web_note_shared_run for that request, or 0 */
    struct access_line *access; /* owned; null without the access log */
};

/* ---- web.c ---- */

/* Serves an HTTP connection, and takes ownership of the stream. `protocol` is HTTP or PUBLIC. */
void web_accept(struct server *server, struct net_stream *stream, enum server_protocol protocol,
                web_handler *handler);
/* Returns true if the connection is the base of a struct web_connection. */
bool web_is_http(const struct connection *connection);
void web_close(void *connection); /* closes at once: the rest of the response is not sent */
/* Sets the client's identity from the request, and records a rejection. See auth_identify_http. */
enum error_code web_identify(struct web_connection *connection, const struct http_request *http,
                             bool for_app, struct error *error);
/* If the request's body is still compressed, begins to decompress it, and returns true. The request
 * is then routed again with its body, or is rejected. */
bool web_awaits_body(struct web_connection *connection);
void web_send(struct web_connection *connection, const struct http_response *response);
/* Answers with an error and this status. `allowed` is the value of an Allow header, or null. A
 * status that denies any effect becomes 504 if the request's handler may have had one. */
void web_send_error(struct web_connection *connection, int status, const char *allowed,
                    const struct reply *error);

/* Counts a response in the metrics. `is_for_app` says that it belongs to the app's traffic. */
void web_count(struct server *server, enum metrics_route route, bool is_for_app, int status,
               uint64_t took_us);

/* Logs a `command_failed`, and returns a version of the error for clients that may not see its text
 * and traceback. */
const struct reply *web_hide_failure(const struct web_connection *connection, struct slice failure);

/* Begins a response whose body comes from connection->source. `headers` are whole lines. `size` is
 * that of the body, or WEB_ENDLESS if the body ends with the connection. */
#define WEB_ENDLESS UINT64_MAX
void web_begin_body(struct web_connection *connection, const char *headers, uint64_t size);
/* Begins an endless body of server-sent events. */
void web_begin_events(struct web_connection *connection);
/* Appends `before`, the value as JSON, and the empty line that ends a server-sent event. */
void web_append_event(struct buffer *out, const char *before, struct slice value);
#define WEB_FAILED_EVENT "event: failed\ndata: "
/* Sends the status and headers of a handler's stream. */
void web_send_stream_head(struct web_connection *connection, const struct http_response *head);
/* Appends to the body. `wanted` follows, unless these bytes are the last. */
void web_write(struct web_connection *connection, struct slice bytes, bool last);
/* Returns the buffer for appending to an endless body. Returns null if the client is behind, and
 * `wanted` is then called later. */
struct buffer *web_body(struct web_connection *connection);

/* ---- calls.c ---- */

/* Checks that the client may gather calls and open spare sessions. It may not if it could then
 * bypass the limits of users, or a route of the app. Fails with FORBIDDEN or NOT_FOUND. */
enum error_code calls_check_client(const struct web_connection *connection,
                                   const struct http_request *http, struct error *error);
/* Submits each line of the body as a call, and answers the request. `client` has the fields
 * that say who calls. After an error no call has been submitted. */
enum error_code calls_begin(struct web_connection *connection, const struct http_request *http,
                            const struct request *client, struct error *error);
/* Discards the outcomes that are not sent yet. */
void calls_clear(struct web_connection *connection);

/* ---- stream.c ---- */

/* Appends a piece of a response that web_send_stream_head has begun. */
void web_append_chunk(struct web_connection *connection, struct slice bytes);

/* Each of the following may free the connection. */

/* Ends a handler's stream as complete, so that another request may follow. */
void web_complete_stream(struct web_connection *connection);
/* Ends a handler's stream as truncated. `failure` is the error for the event `failed`, or null. */
void web_fail_stream(struct web_connection *connection, const struct slice *failure);
/* Ends any stream whose permission must be checked again. A client of server-sent events is told
 * to reconnect, and raw bytes are truncated. */
void web_expire_stream(struct web_connection *connection);

/* ---- ../live.c ---- */

/* Calls live_begin, or rejects the request if its user has too many live queries. */
void web_begin_live(struct web_connection *connection, const struct request *query,
                    const struct live_options *how);

/* ---- routes.c ---- */

/* Records a DENIED event for a request whose client has no identity. */
void web_deny(const struct web_connection *connection, const struct http_request *http);

/* ---- rate.c ---- */

/* Counts the request of an identified client against its rate limits. `route` may be null. Returns
 * false if a limit is reached. The request is then answered, and the connection may be freed. */
bool rate_take(struct web_connection *connection, const struct http_request *http,
               const struct outline_route *route);
/* Like rate_take, for a call of api.authenticate. `owner` is from users_last_owner. */
bool rate_deposit(struct web_connection *connection, const struct http_request *http,
                  uint64_t owner);
/* Reverses the request's rate_deposit, if it has made one. */
void rate_refund(struct web_connection *connection);
/* Counts newly decompressed bytes against the limit that the request was charged to last. It
 * rejects only later requests. `is_complete` says that these were the last bytes of the body. */
void rate_add_inflated(struct web_connection *connection, size_t bytes, bool is_complete);

/* ---- errors.c ---- */

#define ERROR_HEADERS_MAX 16 /* from api.format_error, as in worker/routes/errors.lua */

/* The response for an error, with the memory from which it borrows. */
struct error_response {
    struct http_response http;
    struct http_header headers[ERROR_HEADERS_MAX + 3]; /* the node adds up to three */
    struct buffer body;
    char retry_after[24];
};

/* Makes the response that this connection's client gets for an error. It also borrows from the
 * arguments and the outline. `allowed` is as for web_send_error. The caller frees `out->body`. */
void errors_present(const struct web_connection *connection, int status, const char *allowed,
                    const struct reply *error, struct error_response *out);
/* Sends an error within a stream, as web_append_event does. Visitors get no operators' advice. */
void errors_append_event(const struct web_connection *connection, const char *before,
                         const struct reply *error);
/* Returns true if api.format_error applies to the connection's request. */
bool errors_are_formatted(const struct web_connection *connection);

/* ---- body.c ---- */

/* For http_parser_limits, with the connection as its context. */
size_t body_bytes_max(void *context, const struct http_request *head, size_t size);
/* Corrects the parser's TOO_LARGE if the limit was that of a route, or is not known yet. */
void body_explain_limit(const struct web_connection *connection, const struct http_request *head,
                        struct error *error);
/* Checks that more of an incomplete request may be read. Fails with OVERLOADED. */
enum error_code body_check_memory(struct web_connection *connection, struct error *error);
/* Checks a complete body against the limit of its route, which may be null. Fails with TOO_LARGE.
 */
enum error_code body_check_size(const struct outline_route *route, size_t size,
                                struct error *error);

/* ---- startup.c ---- */

/* Begins the time in which requests wait for the node's start. */
void startup_begin(struct server *server);
/* Wakes the waiting connections once the node has started, is stopping, or has taken too long. */
void startup_poll(struct server *server);
/* Returns true if the connection's input must stay unread for now. */
bool startup_delays(struct web_connection *connection);

/* ---- address.c ---- */

/* Parses options.proxies. Fails with USAGE. */
enum error_code address_read_proxies(struct server *server, struct error *error);
/* Returns the client's address without a port, borrowed from the request or the stream. Sets
 * connection->address_key. */
struct slice address_find(struct connection *connection, const struct http_request *http);

/* ---- access_log.c: these do nothing unless the node has an access log ---- */

struct operation;

/* Begins the request's line, again each time that it is routed. `http` is null if its head is not
 * known. */
void access_log_begin(struct web_connection *connection, const struct http_request *http);
/* Adds the app's route, or else the operation and the name after its path. Both may be null. */
void access_log_route(struct web_connection *connection, const struct outline_route *route,
                      const struct operation *operation, struct slice name);
/* Adds the caller. Before a request is identified, its connection may have an earlier caller. */
void access_log_caller(struct web_connection *connection);
void access_log_write(struct web_connection *connection, int status);
/* These write a line for each of a request's `count` calls, like that of a single request. `index`
 * is that of the call's log entry, or 0. */
void access_log_expect_calls(struct web_connection *connection, size_t count);
void access_log_begin_call(struct web_connection *connection, size_t position,
                           const struct http_request *http, const struct request *call);
void access_log_end_call(struct web_connection *connection, size_t position, int status,
                         uint64_t index);
/* Writes the lines of a request that has got no response, and frees their memory. */
void access_log_close(struct web_connection *connection);

/* ---- stamp.c ---- */

/* Gives a request that has arrived its id and its time. */
void stamp_request(struct web_connection *connection);
/* Returns the lines of the headers Date and X-Request-Id, which are valid until the next call. */
const char *stamp_headers(const struct web_connection *connection);

/* ---- cors.c ---- */

/* Sets connection->cors for the response to this request, which is null if its head is not known.
 */
void cors_prepare(struct web_connection *connection, const struct http_request *http);
/* Returns true if the request names an origin whose pages may read the response. */
bool cors_allows(const struct web_connection *connection, const struct http_request *http);
bool cors_is_preflight(const struct http_request *http);

/* ---- static.c ---- */

/* Lists the files of the app's public/. Call it whenever server->app.bundle has changed. */
void static_index_files(struct server *server);
/* Answers with a file of the app's public/, of the dashboard or of the guide. Returns false if
 * the request is for something else. */
bool static_serve(struct web_connection *connection, const struct http_request *http);
/* Returns true if the app's public/ answers a GET of this path. Uses server->scratch. */
bool static_has_file(struct server *server, struct slice path);

/* ---- csv.c ---- */

/* Returns true if a query is an ad hoc SELECT whose result is wanted as CSV. */
bool csv_is_wanted(const struct request *query);
/* Works like web_wait for such a query. */
uint64_t csv_wait(struct web_connection *connection);

/* ---- download.c ---- */

/* Answers with a backup. Fails with OVERLOADED if too many backups are open. */
enum error_code download_begin(struct web_connection *connection, const struct request *options,
                               struct error *error);

#endif
