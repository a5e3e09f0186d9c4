/*
 * The control VM: ordinary Lua with coroutines, for api.lua. Each HTTP request that matches a route runs as a
 * coroutine. cluster.propose and cluster.query submit a request through the ports and yield; the reply resumes the
 * coroutine.
 *
 * A coroutine that computes for more than 50 ms of processor time between two waits is interrupted. A pcall cannot
 * catch that, so a bad handler never stops the node. After an error in a handler the client gets status 500, and the
 * log the message.
 *
 * Ports must not call functions of this file, except respond: it may call control_serve, control_reply, control_cancel.
 */
#ifndef MOONCLAVE_SCRIPT_CONTROL_H
#define MOONCLAVE_SCRIPT_CONTROL_H

#include "base/access.h"
#include "base/error.h"
#include "base/log.h"
#include "base/request.h"

struct control;

struct control_ports {
    void *context;
    /* To the host, which answers later, through control_reply with this ticket. */
    void (*submit)(void *context, uint64_t ticket, const struct request *request);
    /* The one answer to an exchange that control_serve began; borrowed for the call. */
    void (*respond)(void *context, uint64_t exchange, const struct http_response *response);
    /* May the client of this exchange have that action of cluster.admin done? Null: every client may. */
    enum error_code (*may_order)(void *context, uint64_t exchange, struct slice action, struct error *error);
    void (*tell)(void *context, const char *what, struct buffer *out); /* "status", "members", "config": a value */
    /* From JSON text to one msgpack value. BAD_REQUEST with the position. */
    enum error_code (*json_decode)(struct slice json, struct buffer *out, struct error *error);
    void (*log)(void *context, enum log_level level, const char *text);
};

struct control *control_new(const struct control_ports *ports); /* copies */
/* Cancels all exchanges, calls api.stop(). Null is allowed. */
void control_free(struct control *control);

/* Loads api.lua from the bundle into a new Lua state and calls its start(config), then stop() of the app before it. An
 * app without api.lua has no routes. config is one msgpack value. Handlers finish in the state that they began in.
 * SCRIPT with file, line and reason: the earlier routes stay. */
enum error_code control_load(struct control *control, struct slice bundle, struct slice config, struct error *error);

/* Runs the handler of the route that matches, and answers through ports.respond, possibly before it returns. false: no
 * route matches; *path_known: one does with another method (405). `exchange` is the caller's number, unique until the
 * answer. The first `literals` segments of the path must be literals of the route: so a route for any path does not
 * hide /metrics, which the node answers itself. */
bool control_serve(struct control *control, uint64_t exchange, const struct http_request *request, size_t literals,
                   bool *path_known);
/* The host's answer to a ticket; ignored if the exchange was cancelled. */
void control_reply(struct control *control, uint64_t ticket, const struct reply *reply);
/* The client has disconnected: ends the handler without an answer. */
void control_cancel(struct control *control, uint64_t exchange);

/* The role that the app asks for, for a command or query that a client calls by its name; UNSET: none. */
enum role control_access(const struct control *control, struct slice name);
bool control_public(const struct control *control); /* its handlers decide for themselves who may call them */

/* Calls api.on_event(event), if the app has it, with one msgpack value. It has a handler's budget and cannot wait. Its
 * errors are logged. */
bool control_hears_events(const struct control *control);
void control_event(struct control *control, struct slice event);

#endif
