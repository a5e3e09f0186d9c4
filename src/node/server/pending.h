/*
 * Requests that wait for a reply on this node. Each has a request id, which leads the reply
 * back to the connection or script that asked. No id is used twice, so a reply that comes too
 * late finds nothing, and never another request.
 */
#ifndef MOONCLAVE_NODE_SERVER_PENDING_H
#define MOONCLAVE_NODE_SERVER_PENDING_H

#include "node/server/server.h"

struct pending {
    /* Gets the reply, often from within the host. Null if the request is never passed to
     * pending_reply. */
    void (*reply)(const struct pending *pending, const struct reply *reply);
    void *owner;
    uint64_t id; /* the owner's own number for the request, such as the id of an RPC message */
    void (*cancel)(void *owner); /* called by pending_cancel_all; may be null */
    uint64_t began_us;           /* for the metrics of msgpack-RPC, and for `readmit` */
    enum metrics_route route;    /* for the metrics of msgpack-RPC */
    size_t bytes;                /* of the request's body; set by pending_submit */
    uint64_t parent; /* the request id of the HTTP request whose handler has asked, if any */
    /* Does the work of host_ports.readmit. Null unless the request has an app_index. */
    enum error_code (*readmit)(const struct pending *pending, struct request *call,
                               struct error *error);
};

/* The requests that are cancelled together, such as those of one connection. Initially zero. */
struct pending_list {
    LIST_HEAD(, pending_slot) slots;
    uint32_t count;
    size_t bytes; /* of those that pending_submit has added */
    bool ended;   /* pending_client_ended was called */
};

/* Returns the id of the new request, which is never 0. */
uint64_t pending_add(struct server *server, struct pending_list *list, struct pending pending);
/* Submits to the host a request that pending_add has added. The host answers in a later call. */
void pending_pass(struct server *server, uint64_t request_id, const struct request *request);
/* Adds a request and passes it. Returns its id. */
uint64_t pending_submit(struct server *server, struct pending_list *list, struct pending pending,
                        const struct request *request);
/* These record what a waiting request calls, and the id of the HTTP request that it serves, in case
 * the app fails in it (app_errors.h). Both copy their argument; `log_id` has LOG_ID_SIZE bytes.
 * pending_pass includes the first. */
void pending_set_call(struct server *server, uint64_t request_id, const struct request *request);
void pending_set_log_id(struct server *server, uint64_t request_id, const char *log_id);
/* Records that a handler has submitted the request `delegated_id` on behalf of the waiting request
 * `request_id`. If the client of the waiting request stops sending or disconnects, the host is told
 * so for `delegated_id`. */
void pending_delegate(struct server *server, uint64_t request_id, uint64_t delegated_id);
/* Records that the handler of the waiting request `request_id` waits for the live query `wait_id`,
 * and lets pending_interrupt end that wait. If the request was interrupted before, it ends now. */
void pending_set_wait(struct server *server, uint64_t request_id, uint64_t wait_id);
/* Cancels the request's current and future waits (pending_set_wait), and replies to them with
 * {"interrupted": true}. The same happens when its client stops sending or disconnects. Does
 * nothing if the request no longer waits. Must not be called from within the host. */
void pending_interrupt(struct server *server, uint64_t request_id);
/* Lets a waiting request outlast its list. pending_cancel_all then calls its `cancel`, but the
 * request keeps waiting under its id. Only server_close removes it, and calls `cancel` again. */
void pending_keep(struct server *server, uint64_t request_id);
/* Returns null if the request no longer waits. The pointer is valid until the next request is
 * added. */
const struct pending *pending_find(const struct server *server, uint64_t request_id);
/* Removes the request and calls its `reply`. Does nothing if the request no longer waits. */
void pending_reply(struct server *server, uint64_t request_id, const struct reply *reply);
/* Removes the request without a callback, and returns it. Returns zeros if the request no longer
 * waits. */
struct pending pending_remove(struct server *server, uint64_t request_id);
/* Removes all requests of the list, also from the host, and calls their `cancel`. */
void pending_cancel_all(struct server *server, struct pending_list *list);
/* Tells the host that the client of these requests sends no more (host_client_ended), and
 * interrupts them. */
void pending_client_ended(struct server *server, struct pending_list *list);

/* Returns a reply with this error, which is valid until the next call. `message` may be null. */
const struct reply *server_error(struct server *server, enum error_code code, const char *message);

#endif
