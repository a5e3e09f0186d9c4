/* The processes that run api.lua, as the rest of the node sees them. README.md says how they live. */
#ifndef MOONCLAVE_WORKER_POOL_H
#define MOONCLAVE_WORKER_POOL_H

#include "server/http/connection.h"

struct link_page;
struct health_report;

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

struct worker *workers_first(const struct node *node);   /* the oldest that serves; null: none does */
void worker_lead(struct worker *worker, raft_term term); /* sends LINK_LEAD */

/* tasks.c. Those with a worker do nothing, and return false, unless that worker has the tasks. */
void tasks_turn(struct node *node);
void tasks_cancel(struct node *node, struct worker *worker);
bool tasks_ended(struct node *node, const struct worker *worker); /* after tasks_cancel */
bool tasks_told(struct node *node, const struct worker *worker, struct slice state);
void tasks_status(const struct node *node, struct buffer *out);
void tasks_health(const struct node *node, struct health_report *report);

void client_resume_all(struct node *node); /* clients.c: api.lua is no longer loading */

/* spawn.c. Returns 0, or an errno. The worker leads a process group. */
int worker_spawn(pid_t *pid, int *socket, struct link_page **page);
/* Has the process ended? Does not wait. Logs the signal of a crash under the id `fault`, unless that is empty. */
bool worker_reap(pid_t pid, const char *fault);

#endif
