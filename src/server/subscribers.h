/*
 * Subscribers to the node's events: long polls over msgpack-RPC, streams over HTTP, and api.on_event.
 *
 * Nothing is queued for a subscriber. It has a position in the ring, reads on from there when it can, and is told how
 * many events it has missed. So a slow subscriber costs no memory. Each run of the process has a boot id, from which a
 * subscriber that comes back learns whether the node was restarted.
 *
 * A subscriber's role is checked whenever it is served. Below the role operate, it gets no data about the state or
 * about other clients.
 */
#ifndef MOONCLAVE_SERVER_SUBSCRIBERS_H
#define MOONCLAVE_SERVER_SUBSCRIBERS_H

#include "server/connections.h"

void subscribers_open(struct server *server);
void subscribers_close(struct server *server); /* call it after all connections are closed */

/* Begins a long poll, which answers the message `id` in a later call. The params are [] or
 * [{"after", "boot_id", "types", "wait_ms", "max"}]. BAD_REQUEST; OVERLOADED: there are too many subscribers. */
enum error_code subscribers_poll(struct connection *connection, uint64_t id, struct slice params, struct error *error);
/* Ends the waits of the connection's polls, because its client sends no more. */
void subscribers_end_waits(const struct connection *connection);
/* Answers with server-sent events for as long as the connection lasts. The errors are those of subscribers_poll. */
enum error_code subscribers_stream(struct web_connection *connection, const struct http_request *http,
                                   struct error *error);

#endif
