/* The part of the Redis support that a node uses. README.md describes this folder. */
#ifndef MOONCLAVE_REDIS_REDIS_H
#define MOONCLAVE_REDIS_REDIS_H

#include "server/server.h"

/* Makes the Redis protocol the server's extension, which server_close frees. A node without a Redis
 * port calls this too, because other nodes wait until it acknowledges their subscriptions. */
void redis_open(struct server *server, bool has_port);

#endif
