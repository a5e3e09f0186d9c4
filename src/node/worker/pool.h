/*
 * The processes that run api.lua, as the node sees them. The pool registers with the server, which
 * then passes it the requests for the app's routes and the events for api.on_event. README.md says
 * how workers start and end.
 */
#ifndef MOONCLAVE_NODE_WORKER_POOL_H
#define MOONCLAVE_NODE_WORKER_POOL_H

#include "node/server/server.h"

struct mp_map;
struct workers;

/* All pointers are borrowed until workers_free. */
struct workers_options {
    uv_loop_t *loop;
    struct net *net;
    struct server *server;
    const struct settings *settings; /* the node changes them in place */
    uint64_t user, group;            /* the ids that workers run as; user 0 means the node's */
    /* Reports the outcome of workers_try. `objection` is empty if the app loads. `api` is as
     * from outline_report, or empty if no worker has loaded an API. Both are borrowed. */
    void (*tried)(void *context, uint64_t id, struct slice objection, struct slice api);
    void *context;
};

struct workers *workers_new(const struct workers_options *options);
/* Loads the api.lua of server_app in a new worker, and tells the server the outcome. `names` is
 * from fsm_names, and `epoch_index` from host_epoch_index. */
void workers_load(struct workers *pool, struct slice names, uint64_t epoch_index);
/* Loads the api.lua of an app that is not deployed in a temporary worker, and calls options.tried,
 * perhaps before it returns. The next call and workers_stop cancel the trial without a report. The
 * arguments are copied. */
void workers_try(struct workers *pool, uint64_t id, struct slice bundle, struct slice names,
                 struct slice config);
/* Starts or cancels api.tasks. Call it after each event loop iteration. `term` is the term in which
 * this node is the leader and is ready, or 0 if the tasks must not run. */
void workers_poll(struct workers *pool, uint64_t term);
/* Gives the running attempts `ms` to finish, after which the workers hand them back. The host must
 * continue answering while workers_hold returns true, and the tasks must not run again. */
void workers_drain(struct workers *pool, uint64_t ms);
/* Returns true if a worker may have attempts, or answers that it has not sent, or if a
 * handler that has sent a command is still running. */
bool workers_hold(const struct workers *pool);
/* Call it when the host has stopped answering requests. The workers get a second to finish their
 * handlers, and are then stopped. */
void workers_stop(struct workers *pool);
/* Runs the loop until all workers have ended. Call it after workers_stop. */
void workers_wait(struct workers *pool);
void workers_free(struct workers *pool);

struct workers_report {
    uint64_t serving;  /* processes */
    uint64_t requests; /* requests that wait for a handler's response */
};
struct workers_report workers_report(const struct workers *pool);
/* Fills in the use of LIMIT_WORKER_MEMORY. */
void workers_limits(const struct workers *pool, struct limits *limits);
/* Adds the keys `tasks` and `workers` to the node's status. */
void workers_write_status(const struct workers *pool, struct mp_map *status);

/* The main function of `moonclave worker`. A node starts its own program with that one argument, so
 * every program that runs a node must then call this function. Returns only if no node has started
 * the process, after it has said so on stderr. */
void worker_run(void);

#endif
