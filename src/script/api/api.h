/*
 * The API VM: ordinary Lua with coroutines, for api.lua. Each HTTP request that matches a route runs as a
 * coroutine. cluster.propose and cluster.query submit a request through the ports and yield; the reply resumes the
 * coroutine.
 *
 * A node runs it in a worker process (worker/main.c). After an error in a handler the client gets status 500, and the
 * log the message. A pcall cannot catch an interruption.
 *
 * Ports must not call functions of this file, except respond: it may call api_serve, api_reply, api_cancel.
 */
#ifndef MOONCLAVE_SCRIPT_API_API_H
#define MOONCLAVE_SCRIPT_API_API_H

#include "base/types/access.h"
#include "base/error.h"
#include "base/log.h"
#include "base/types/request.h"

struct api;

struct api_ports {
    void *context;
    /* To the host, which answers later, through api_reply with this request id. */
    void (*submit)(void *context, uint64_t request_id, const struct request *request);
    /* The one answer to an exchange that api_serve began; borrowed for the call. */
    void (*respond)(void *context, uint64_t exchange, const struct http_response *response);
    void (*get_report)(void *context, const char *what,
                       struct buffer *out); /* "status", "members", "config": a value */
    /* From JSON text to one msgpack value. BAD_REQUEST with the position. */
    enum error_code (*json_decode)(struct slice json, struct buffer *out, struct error *error);
    void (*log)(void *context, enum log_level level, const char *text);
    size_t memory_max;  /* of the Lua state */
    unsigned budget_ms; /* a handler is interrupted after this much processor time without a wait; 0: never */

    /* The others may be null. */
    /* In place of submit and respond, for `return cluster.relay(...)`: the reply answers the running exchange. */
    void (*relay)(void *context, const struct request *request);
    void (*sleep)(void *context, uint64_t request_id, uint64_t ms); /* answered like submit, with nil */
    /* The exchange's handler or task runs from now on; `name` is its route, or "task NAME". 0 and "": none does. */
    void (*runs)(void *context, uint64_t exchange, const char *name);
    /* Starts an HTTP request (worker/http_client.h). After OK it is answered like submit. */
    enum error_code (*fetch)(void *context, uint64_t request_id, struct slice options, struct error *error);
    void (*forget)(void *context, uint64_t request_id); /* its handler or task was cancelled */
    void (*tasks)(void *context, struct slice state);   /* one msgpack value: `tasks` of the node's status */
    /* A script was stopped by api_interrupt, or has run out of memory: "stalled | stack traceback: ...". It must
     * not return, because the script may have left its data half changed. */
    void (*fault)(void *context, const char *text);
};

struct api *api_new(const struct api_ports *ports); /* copies */
/* Cancels all exchanges, calls api.stop(). Null is allowed. */
void api_free(struct api *api);

/* Loads api.lua from the bundle into a new Lua state and calls its start(config), then stop() of the app before it. An
 * app without api.lua has no routes. config is one msgpack value. Handlers finish in the state that they began in.
 * `names` is as from fsm_names, and api.access may list only those; empty: the names are not known, and not checked.
 * SCRIPT with file, line and reason: the earlier routes stay. */
enum error_code api_load(struct api *api, struct slice bundle, struct slice config, struct slice names,
                         struct error *error);

/* Runs the handler of the route that matches, and answers through ports.respond, possibly before it returns. false: no
 * route matches; *path_known: one does with another method (405). `exchange` is the caller's number, unique until the
 * answer. The first `literals` segments of the path must be literals of the route: so a route for any path does not
 * hide /metrics, which the node answers itself. */
bool api_serve(struct api *api, uint64_t exchange, const struct http_request *request, size_t literals,
               bool *path_known);
/* The host's answer to a request id; ignored if the exchange was cancelled. */
void api_reply(struct api *api, uint64_t request_id, const struct reply *reply);
/* The client has disconnected: ends the handler without an answer. */
void api_cancel(struct api *api, uint64_t exchange);

/* Cancels the tasks that run. Unless `term` is 0, starts api.tasks with that term as the fence of their commands. They
 * are exchanges with the highest numbers. Needs ports.sleep and ports.tasks. */
void api_lead(struct api *api, uint64_t term);

/* Calls api.on_event(event), if the app has it, with one msgpack value. It has a handler's budget and cannot wait. Its
 * errors are logged. */
void api_event(struct api *api, struct slice event);

/* Runs the callbacks of luv that are due. Call it again after the returned milliseconds, or when *descriptor is
 * readable. Either may be -1: none. */
int api_turn(struct api *api, int *descriptor);

/* Calls ports.fault at the next Lua instruction of the running script. A signal handler may call this function, which
 * only sets a hook. `what` must stay valid. */
void api_interrupt(struct api *api, const char *what);

/* ---- what a node knows of an api.lua without running it; null stands for an app without one ---- */

struct outline;
void api_outline(const struct api *api, struct buffer *out); /* of a loaded api.lua */
struct outline *outline_new(struct slice bytes);             /* copies; null: they are not valid */
void outline_free(struct outline *outline);
/* Would api_serve find a route? */
bool outline_serves(const struct outline *outline, const struct http_request *request, size_t literals,
                    bool *path_known);
/* The role that the app asks for, for a command or query that a client calls by its name; UNSET: none. */
enum role outline_access(const struct outline *outline, struct slice name);
/* How many names of api.access need more than `role`. Unless `out` is null, appends a map of them: {NAME: true}. */
uint32_t outline_denied(const struct outline *outline, enum role role, struct buffer *out);
enum role outline_access_max(const struct outline *outline); /* the highest role in api.access; UNSET: there is none */
bool outline_is_public(const struct outline *outline);       /* its handlers decide for themselves who may call them */
void outline_report(const struct outline *outline, struct buffer *out); /* roles and routes: see api/load.lua */
bool outline_hears_events(const struct outline *outline);

#endif
