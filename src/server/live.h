/* Live queries of clients: one answer over HTTP or msgpack-RPC, or a stream of server-sent events. */
#ifndef MOONCLAVE_SERVER_LIVE_H
#define MOONCLAVE_SERVER_LIVE_H

#include "server/connections.h"
#include "server/options.h"

/* Copies `query`, an ordinary query that the client may call, and answers the message `id` when its result differs from
 * the one that the client has. With how->streams, the connection must be an HTTP connection. */
void live_begin(struct connection *connection, uint64_t id, const struct request *query, const struct call_live *how);
/* Does the request ask for a live query as a stream? */
bool live_is_stream(const struct http_request *http);

#endif
