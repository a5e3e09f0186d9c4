/* The functions that the other topics use to admit, route and forward requests, and to run
 * queries. */
#ifndef MOONCLAVE_HOST_REQUESTS_REQUESTS_H
#define MOONCLAVE_HOST_REQUESTS_REQUESTS_H

#include "host/core/core.h"

struct live_result;

/* ---- reads.c ---- */
/* Adds a query, or a backup, to the next read round. A stale query runs without one. */
void reads_add(struct host *host, struct waiter *waiter);
/* If the query was forwarded by a node to which many messages are still queued, suspends it briefly
 * and returns true. Otherwise large results could fill the queue to that node, and Raft's messages
 * would be dropped. */
bool reads_wait_for_peer(struct host *host, struct waiter *waiter);

/* ---- live.c ---- */
void live_selected(struct host *host, struct live_result *result,
                   const struct select_outcome *outcome);

/* ---- forward.c ---- */
void forward_or_suspend(struct host *host, struct waiter *waiter);
/* Tells the leader to end a SELECT that was forwarded to it. */
void forward_withdraw(struct host *host, struct waiter *waiter);

#endif
