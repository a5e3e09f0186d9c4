/*
 * How code outside server/ answers an HTTP request that the server has passed to it.
 *
 * A connection serves one request at a time, which gets exactly one response. A response may free
 * the connection. Code that keeps the connection beyond the current call must use web_hold or
 * web_wait, because the client may leave.
 */
#ifndef MOONCLAVE_NODE_SERVER_HTTP_EXCHANGE_H
#define MOONCLAVE_NODE_SERVER_HTTP_EXCHANGE_H

#include "node/server/pending.h"

/* Adds a pending request that is cancelled if the connection ends, and returns its id. */
uint64_t web_hold(struct web_connection *connection, struct pending pending);
/* Returns a request id. pending_reply with this id answers the request, unless the client has
 * left. */
uint64_t web_wait(struct web_connection *connection);

/* Answers with the reply's value, or with its error. */
void web_reply(struct web_connection *connection, const struct reply *reply);
/* Answers with an error. `message` may be null. */
void web_fail(struct web_connection *connection, enum error_code code, const char *message);
/* Answers with an error, as web_fail does. But a live query that asks for a stream, and may succeed
 * later, gets a stream that ends at once, so that a browser tries again. */
void web_reject(struct web_connection *connection, const struct http_request *http,
                enum error_code code, const char *message);
/* Answers with the response of a route of api.lua. Below the role operate, the text and traceback
 * of a `command_failed` go to the log instead. If the client's token is no longer valid, the
 * connection is closed, because a rejection would claim that nothing was executed. */
void web_send_routed(struct web_connection *connection, const struct http_response *response);
/* Submits a request, and answers with its reply. Only operators see the text of a failure. */
void web_submit(struct web_connection *connection, const struct request *request);
/* Applies the headers of `head`, and its may_have_effect, to the response that the node will make
 * for the current request. */
void web_add_headers(struct web_connection *connection, const struct http_response *head);
/* Answers with the live query that a handler has returned. `query` is its body. */
void web_relay_live(struct web_connection *connection, const struct http_request *http,
                    struct slice query);
/* Begins or continues a handler's stream, and calls `wanted` when the piece's body has been sent.
 * The first piece gives the status and headers. A response of 200 without a body completes the
 * stream, and any other response truncates it. With `is_events`, each piece consists of whole
 * server-sent events, and an error is sent as the event `failed`. If this function fails, the
 * caller must answer with the error. It fails as web_still_valid does, with OVERLOADED if the user
 * has too many streams, or with BAD_REQUEST for raw bytes over HTTP/1.0. */
enum error_code web_write_stream(struct web_connection *connection,
                                 const struct http_response *piece, bool is_events,
                                 void (*wanted)(void *context), void *context, struct error *error);
/* Fails with UNAUTHORIZED if the request's credentials have expired or were revoked. */
enum error_code web_still_valid(struct web_connection *connection, struct error *error);
/* Continues a request for which api.authenticate has given this verdict (node/server/users.h).
 * `current` is false if the verdict may come from an earlier version of the app. */
void web_authenticated(struct web_connection *connection, const struct http_request *http,
                       struct slice verdict, bool current);
/* Returns a number that is equal for requests that one run of api.authenticate is likely to serve.
 * Returns 0 if the request needs a run of its own. */
uint64_t web_sharing_key(struct web_connection *connection, const struct http_request *http);
/* Records that the request has waited for the end of a run with this key. If that run has left no
 * verdict that the request can use, it needs its own. */
void web_note_shared_run(struct web_connection *connection, uint64_t key);
/* Checks the client's role and routes its request, from the beginning. */
void web_dispatch(struct web_connection *connection, const struct http_request *http);

/* Counts the current request under this operation, if its route declares the name. */
void web_set_operation(struct web_connection *connection, struct slice name);
/* Excludes the time from now on from the latency of the current request. */
void web_mark_long_poll(struct web_connection *connection);

/* Does the work of host_ports.readmit for a call by the handler of this request: checks that the
 * running app has a route for it that admits the client. */
enum error_code web_readmit(struct web_connection *connection, const struct http_request *http,
                            struct request *call, struct error *error);
/* Checks that the client may request this action of cluster.admin: a route must not lend a client
 * more than its token allows. Fails with UNAUTHORIZED, FORBIDDEN or UNAVAILABLE. */
enum error_code web_may_administer(struct web_connection *connection, struct slice action,
                                   struct error *error);
/* Returns the client against whose shares the current request counts (base/shares.h), or 0. */
uint64_t web_client(const struct web_connection *connection);
/* Returns the connection's stream, so that work for its request can wait for a turn. */
struct net_stream *web_stream(const struct web_connection *connection);
/* Returns the id of the current request, borrowed from the connection. */
const char *web_request_id(const struct web_connection *connection);
/* Adds the index of a log entry to the access log, if there is one, for the request with this id.
 * `connection` is null if the client has left. If the request's line is full or already written,
 * the index gets a line of its own. */
void web_log_index(const struct server *server, struct web_connection *connection, const char *id,
                   uint64_t index);

#endif
