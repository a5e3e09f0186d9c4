/* One HTTP exchange as routes.c sees it. */
#ifndef MOONCLAVE_SERVER_HTTP_CONNECTION_H
#define MOONCLAVE_SERVER_HTTP_CONNECTION_H

#include "node/monitor/events.h"
#include "node/internal.h"
#include "server/operations.h"

struct web_connection;

/* ---- pages.c ---- */
/* Answers with a file of the node's page or of the guide. False: the request is for something else. */
bool pages_serve(struct node *node, struct web_connection *connection, const struct http_request *http);

/* ---- download.c ---- */
/* A backup as the answer to this request. OVERLOADED: too many are being made already. */
enum error_code download_begin(struct node *node, struct web_connection *connection, const struct request *options,
                               struct error *error);

/* Answers one request: exactly one of the calls below follows, now or later. `operation` and `rest` are what
 * operation_of_path returned for its path. */
void route_request(struct node *node, struct web_connection *connection, const struct http_request *http,
                   const struct operation *operation, struct slice rest);

void web_send(struct web_connection *connection, const struct http_response *response);
/* The answer of a route of api.lua. Below the role operate, the text and traceback of a `command_failed` go to the log
 * instead. If the client's token is no longer valid, the connection is closed: a refusal would claim that nothing was
 * done. */
void web_send_routed(struct web_connection *connection, const struct http_response *response);
/* `status` 0: that of the code. `allowed`: the verbs for a 405, or null. */
void web_fail(struct web_connection *connection, int status, const char *allowed, enum error_code code,
              const char *message);
/* An answer whose body comes in pieces. `wanted` is called each time everything given so far was sent; `gone`, the
 * last call, if the connection ends before the answer does. */
struct web_source {
    void (*wanted)(void *context);
    void (*gone)(void *context);
};
void web_feed(struct web_connection *connection, const struct web_source *source, void *context); /* null: no more */
/* `headers` are whole lines, `size` is the body's, or WEB_ENDLESS: the body ends with the connection. */
#define WEB_ENDLESS UINT64_MAX
void web_begin_body(struct web_connection *connection, const char *headers, uint64_t size);
void web_begin_events(struct web_connection *connection); /* an endless body of server-sent events */
void web_give(struct web_connection *connection, struct slice bytes, bool last);
/* Where to append to an endless body; null: the client is behind, and `wanted` follows. */
struct buffer *web_body(struct web_connection *connection);
void web_finish(struct web_connection *connection); /* closes it after what was given */
void web_break(void *connection);                   /* closes it: the rest of the answer does not come */
struct place *web_place(struct web_connection *connection);
/* A ticket for the answer. */
uint64_t web_wait(struct web_connection *connection, enum ticket_kind kind);
uint64_t web_wait_for(struct web_connection *connection, enum ticket_kind kind, void *owner);
/* Checks the client's role, and routes its request. */
void web_dispatch(struct web_connection *connection, const struct http_request *request);
/* May the client have this action of cluster.admin done? */
enum error_code web_may_order(struct web_connection *connection, struct slice action, struct error *error);

#endif
