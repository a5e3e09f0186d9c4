/*
 * The users of an app: the recent verdicts of api.authenticate, and the number of streams of each
 * user and anonymous address.
 *
 * api.authenticate runs in a worker (lua/moonclave/worker/authenticate.lua), and its verdict is a
 * msgpack map:
 *   {"code", "message"}    the request is rejected
 *   {"user", "headers"}    `user` is a string with a msgpack map, or is missing for an anonymous
 *                          client. `headers` is a list like "authorization, cookie" with all that
 *                          the function has read of the request; it is missing if the function has
 *                          read more than headers
 * A verdict is remembered for requests in which those headers are equal, for the time in its
 * field "cache_ms".
 */
#ifndef MOONCLAVE_NODE_SERVER_USERS_H
#define MOONCLAVE_NODE_SERVER_USERS_H

#include "node/server/auth.h"

struct connection;

void users_open(struct server *server); /* may be called again */
/* These three do nothing unless users_open was called. */
void users_close(struct server *server);
/* Drops what is known about the verdicts of the previous api.lua. */
void users_reset(struct server *server);
/* Drops the remembered verdicts that expire by `until_ms`, on the clock of net_loop_ms. */
void users_forget(struct server *server, uint64_t until_ms);

/* Sets the anonymous client's user from a remembered verdict. Returns false if there is none. */
bool users_recall(struct server *server, struct principal *principal,
                  const struct http_request *http);
/* Returns the owner of the user for whom these credentials were last accepted, or 0. That is only a
 * hint for the rate limit, and is erased if they have now been `rejected`. */
uint64_t users_last_owner(struct server *server, const struct http_request *http, bool rejected);
/* Returns a number that is equal for requests that are likely to share a remembered verdict, or 0
 * if their verdicts are not reused. That is only a hint for waiting: users_recall decides. */
uint64_t users_sharing_key(struct server *server, const struct http_request *http);
/* Sets the anonymous client's user from a new verdict, which is remembered only if `current`.
 * Fails with UNAUTHORIZED, UNAVAILABLE or INTERNAL. */
enum error_code users_take(struct server *server, struct principal *principal,
                           const struct http_request *http, struct slice verdict, bool current,
                           struct error *error);

/* Counts streams or live queries, unless the client has a token. Fails with OVERLOADED if that
 * would exceed user_streams_max. */
enum error_code users_add_streams(struct connection *connection, size_t count, struct error *error);
/* Releases all streams that were counted for this client. */
void users_end_streams(struct principal *principal);

#endif
