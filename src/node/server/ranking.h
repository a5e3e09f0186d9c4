/*
 * Orders the connections that have an ordinary place, so that a full node finds the one to evict
 * without searching them all. connections.c has the rules of eviction.
 *
 * There is one heap for each rank, whose root is the connection that has been silent longest. A
 * connection is not moved when it is active or becomes busy, because that happens all the time.
 * Those changes only make it less likely to be evicted, so it is moved when it is found at a root.
 */
#ifndef MOONCLAVE_NODE_SERVER_RANKING_H
#define MOONCLAVE_NODE_SERVER_RANKING_H

#include "replicated/request/access.h"

struct connection;

enum activity {
    ACTIVITY_IDLE_COUNTED, /* idle, and counted against a client's share */
    ACTIVITY_IDLE,
    ACTIVITY_BUSY,
    ACTIVITIES
};

struct rank {
    struct connection **heap;
    size_t count, capacity;
};

struct ranking {
    struct rank ranks[2][ROLE_INTERNAL][ACTIVITIES]; /* the first index is principal.is_public */
    uint64_t arrivals;
};

/* A connection's position in the ranking. */
struct ranked {
    struct rank *rank; /* null: it has none */
    enum role role;    /* of that rank */
    size_t index;
    uint64_t active_ms; /* as it was when the connection was moved */
    uint64_t arrival;   /* of two equally silent connections, the older one is evicted first */
};

/* Selects ranks. The limits are inclusive. */
struct rank_range {
    bool public_port, other_ports;
    enum role role_min, role_max;
    enum activity activity_min, activity_max;
};

/* Moves the connection to its rank. Reserved, local and closed connections have none. Call it when
 * a connection becomes idle, or when its role, its place or its share changes. */
void ranking_update(struct connection *connection);
/* Returns the connection of these ranks that has been silent longest, or null. */
struct connection *ranking_first(struct ranking *ranking, struct rank_range range);
void ranking_deinit(struct ranking *ranking);

#endif
