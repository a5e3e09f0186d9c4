/* Admitting, routing and forwarding requests, and running queries: what the other topics use. */
#ifndef MOONCLAVE_HOST_REQUESTS_REQUESTS_H
#define MOONCLAVE_HOST_REQUESTS_REQUESTS_H

#include "host/core/core.h"

struct live_result;

/* ---- reads.c ---- */
/* Adds a query, or a backup, to the next read round. A stale query runs without one. */
void reads_add(struct host *host, struct waiter *waiter);
/* If the query was forwarded by a node that has yet to receive many earlier messages, makes it wait
 * for a moment and returns true. Otherwise large results could fill the queue to that node, which
 * would then drop the messages of Raft. */
bool reads_wait_for_peer(struct host *host, struct waiter *waiter);

/* ---- live.c ---- */
void live_selected(struct host *host, struct live_result *result,
                   const struct select_outcome *outcome);

/* ---- forward.c ---- */
void forward_or_suspend(struct host *host, struct waiter *waiter);
/* Lets the leader end a FORWARDED SELECT. */
void forward_withdraw(struct host *host, struct waiter *waiter);

#endif
