/* Live queries of clients: one answer over HTTP or msgpack-RPC, or a stream of server-sent events. */
#ifndef MOONCLAVE_SERVER_LIVE_H
#define MOONCLAVE_SERVER_LIVE_H

#include "server/options.h"
#include "server/http/connection.h"

/* Who asks. Everything is borrowed until the ticket is answered or cancelled. */
struct live_asker {
    struct place *place; /* its context is the connection */
    struct ticket_list *tickets;
    const char *address;
    bool over_rpc;
    uint64_t id; /* of the RPC message */
};
struct live_asker web_asker(struct web_connection *connection);

/* `query` is an ordinary query that the client may call. */
void live_begin(struct node *node, struct live_asker asker, const struct request *query, const struct call_live *how);
void live_reply(void *listener, const struct reply *reply); /* for TICKET_LIVE */
void live_cancelled(void *listener);
bool live_is_stream(const struct http_request *http);
/* Refuses an HTTP request. If it asks for a stream and may succeed later, it gets a stream that ends at once. */
void live_refuse(struct web_connection *connection, bool streams, int status, enum error_code code,
                 const char *message);

#endif
