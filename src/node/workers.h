/* The processes that run api.lua, as the rest of the node sees them. README.md says how they live. */
#ifndef MOONCLAVE_NODE_WORKERS_H
#define MOONCLAVE_NODE_WORKERS_H

#include "node/web.h"

struct link_page;

void workers_open(struct node *node);
/* Tries node->bundle in a new worker. node->api_loading is set until node->outline or node->api_failed is. */
void workers_load(struct node *node);
void workers_stop(struct node *node); /* runs the loop until they have ended */
void workers_close(struct node *node);

/* Has a worker answer the request. If none can, or api.lua is loading, web_dispatch gets the request again later. */
void workers_serve(struct node *node, struct web_connection *connection, const struct http_request *http,
                   size_t literals);
void workers_cancel(struct node *node, const struct ticket *exchange); /* the client is gone */
void workers_reply(void *worker, uint64_t ticket, const struct reply *reply);
/* For api.on_event: one worker hears each event. Call workers_event only while workers_listen. */
bool workers_listen(const struct node *node);
void workers_event(struct node *node, struct slice event);

struct workers_report {
    uint64_t serving, wanted, faults, requests;
    const char *fault; /* of the last minute; null: none */
};
struct workers_report workers_report(const struct node *node);

/* spawn.c. Returns 0, or an errno. The worker leads a process group. */
int worker_spawn(pid_t *pid, int *socket, struct link_page **page);

#endif
