/*
 * Numbers for requests that wait on this node: they tell which connection or script an answer belongs to. No
 * number is used twice: an answer that comes too late finds nothing, not another request.
 */
#ifndef MOONCLAVE_NODE_REQUESTS_H
#define MOONCLAVE_NODE_REQUESTS_H

#include "node/monitor/metrics.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum ticket_kind {
    TICKET_RPC,         /* owner: a client; id: its message id */
    TICKET_HTTP,        /* owner: a web connection, waiting for a command or query */
    TICKET_RELAY,       /* owner: a web connection, waiting for the command of cluster.relay */
    TICKET_EXCHANGE,    /* owner: a job of workers.c */
    TICKET_CONTROL,     /* owner: a worker; id: the API VM's own number */
    TICKET_BACKUP,      /* owner: a backup that waits for its snapshot */
    TICKET_LIVE,        /* owner: a listener of live.c */
    TICKET_EVENTS,      /* owner: a client that waits for events; id: its message id */
    TICKET_REDIS_WAIT,  /* owner: a Redis client that waits for a live query */
    TICKET_REDIS_BATCH, /* owner: a batch of redis_batch.c */
};

/* All tickets of one owner. */
struct ticket_list {
    uint32_t first; /* slot + 1; 0: none */
    uint32_t count;
};

struct ticket {
    enum ticket_kind kind;
    void *owner;
    uint64_t id;
    uint64_t began_us; /* RPC: when the request came, and what it is about */
    enum metrics_route route;
};

struct tickets;

struct tickets *tickets_new(void);
void tickets_free(struct tickets *tickets);
size_t tickets_count(const struct tickets *tickets);

/* `list` may be null: the ticket has no owner that could cancel it. */
uint64_t tickets_add(struct tickets *tickets, struct ticket ticket, struct ticket_list *list);
/* Null: there is no such ticket, or not any more. Valid until the next one is added. */
const struct ticket *tickets_find(const struct tickets *tickets, uint64_t number);
/* False: there is no such ticket, or not any more. */
bool tickets_take(struct tickets *tickets, uint64_t number, struct ticket *ticket);
/* Takes any ticket of the list; false: it is empty. */
bool tickets_take_any(struct tickets *tickets, struct ticket_list *list, uint64_t *number, struct ticket *ticket);

#endif
