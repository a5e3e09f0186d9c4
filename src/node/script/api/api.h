/*
 * The API VM: ordinary Lua with coroutines, for api.lua. Each HTTP request that matches a route
 * runs as a coroutine. cluster.command and cluster.query submit a request through the ports and
 * yield; the reply resumes the coroutine.
 *
 * A node runs it in a worker process (node/worker/main.c). If a handler raises an error, the client
 * gets status 500, and the message goes to the log. A pcall cannot catch an interruption.
 *
 * Ports must not call functions of this file, except that `respond` may call api_serve, api_reply
 * and api_cancel.
 */
#ifndef MOONCLAVE_NODE_SCRIPT_API_API_H
#define MOONCLAVE_NODE_SCRIPT_API_API_H

#include "base/error.h"
#include "base/log.h"
#include "replicated/request/access.h"
#include "replicated/request/request.h"
#include "replicated/vm/stats.h"

struct api;
struct fsm;

/* A slow computation. It appends one msgpack value, and may run on any thread. */
typedef void api_work(struct slice input, struct buffer *out);

/* What api.lua's runner asks of its node. node/worker/isolated.c explains the arguments. */
enum api_post { API_SEND, API_PROBE, API_KILL, API_DISMISS, API_HOLD };

struct api_ports {
    void *context;
    /* Passes a request to the host, which answers later through api_reply with this request id. */
    void (*submit)(void *context, uint64_t request_id, const struct request *request);
    /* Delivers the one response of an exchange that api_serve began. It is borrowed for the
     * call. */
    void (*respond)(void *context, uint64_t exchange, const struct http_response *response);
    /* Appends the node's "status", "members" or "config" as one msgpack value. For "secret/NAME" it
     * appends a string, or false if the node lacks that secret. If it appends nothing, api.lua gets
     * a placeholder for the secret. */
    void (*get_report)(void *context, const char *what, struct buffer *out);
    void (*log)(void *context, enum log_level level, const char *text);
    size_t memory_max; /* the limit of the Lua state's memory, in bytes */
    /* A handler is interrupted after this much processor time without a wait; 0: never. */
    unsigned time_limit_ms;

    /* The other ports may be null. */

    /* Like log, with a msgpack map of fields. Without this port, fields are part of the text. */
    void (*log_fields)(void *context, enum log_level level, const char *text, struct slice fields);
    /* Replaces respond for a handler that returns a live query: the node runs the query, and
     * answers the running exchange with a stream that has the headers of `head`. */
    void (*relay)(void *context, const struct request *request, const struct http_response *head);
    /* Appends a piece to the running exchange's stream, as web_write_stream does, and calls
     * api_reply with the exchange's number when it has been sent. The piece is borrowed for the
     * call. */
    void (*write)(void *context, uint64_t request_id, const struct http_response *piece,
                  bool is_events);
    /* Tells the statistics about the running exchange: see web_set_operation and
     * web_mark_long_poll. */
    void (*set_operation)(void *context, struct slice name, bool is_long_poll);
    /* Calls api_reply with nil after this time. */
    void (*sleep)(void *context, uint64_t request_id, uint64_t ms);
    /* Reports which handler or task runs from now on. `name` is its route, or "task NAME". 0 and ""
     * mean none. */
    void (*runs)(void *context, uint64_t exchange, const char *name);
    /* Starts an HTTP request (node/worker/http_client.h). If it returns OK, the reply comes
     * through api_reply. */
    enum error_code (*fetch)(void *context, uint64_t request_id, struct slice options,
                             struct error *error);
    /* Copies the input, and runs the work on another thread. Its value comes through api_reply. */
    void (*compute)(void *context, uint64_t request_id, api_work *work, struct slice input);
    /* Reports that the handler or task that waited for this request id was cancelled. */
    void (*forget)(void *context, uint64_t request_id);
    /* Reports an error of the app's code, as a msgpack map of the strings "id", "message", "name"
     * and "traceback". */
    void (*app_error)(void *context, struct slice error);
    /* Reports the field `tasks` of the node's status, as one msgpack value. */
    void (*tasks)(void *context, struct slice state);
    /* Passes one msgpack value to another worker, or controls that worker. */
    void (*post)(void *context, enum api_post kind, uint64_t process, uint64_t attempt,
                 struct slice value);
    /* Reports that a script was stopped by api_interrupt, or has run out of memory: "stalled |
     * stack traceback: ...". This port must not return, because the script may have left its data
     * half changed. */
    void (*fault)(void *context, const char *text);
    /* The time is virtual: get_report also knows "clock" (lua/moonclave/worker/simulated.lua). */
    bool is_simulated;
};

struct api *api_new(const struct api_ports *ports); /* Copies the ports. */
/* Cancels all exchanges and calls api.stop(). Null is allowed. */
void api_free(struct api *api);
/* Calls api.stop() if an app is loaded, and frees nothing. The process must then end without
 * another call on `api`. */
void api_stop(struct api *api);
/* Returns the bytes that count against ports.memory_max. */
size_t api_memory_used(const struct api *api);

/* Returns true if the app has an api.lua, uses a module, or declares access. Otherwise the
 * comments in this file call it an app "without api.lua". */
bool api_is_needed(struct slice bundle, struct slice names);
/* Loads api.lua from the bundle into a new Lua state, calls its start(config), and then calls
 * stop() of the previous app. Handlers finish in the state that they began in. An app without
 * api.lua has no routes. `config` is one msgpack value. `names` comes from fsm_names, and
 * api.access may list only those names; if it is empty, they are not checked. Fails with SCRIPT and
 * the file, line and reason. The previous routes then stay. */
enum error_code api_load(struct api *api, struct slice bundle, struct slice config,
                         struct slice names, struct error *error);

/* Runs the handler of the route that matches, and answers through ports.respond, possibly before it
 * returns. Returns false if no route matches; *path_known is then true if one matches with another
 * method (405). `exchange` is the caller's number, unique until the response. The first `literals`
 * segments of the path must be literals of the route, so that a route for any path does not hide
 * /metrics, which the node answers itself. */
bool api_serve(struct api *api, uint64_t exchange, const struct http_request *request,
               size_t literals, bool *path_known);
/* Runs api.authenticate like a handler. node/server/users.h describes its verdict. Returns false
 * if the app has none. */
bool api_authenticate(struct api *api, uint64_t exchange, const struct http_request *request);
/* Resumes the handler that waits for this request id. Does nothing if its exchange was
 * cancelled. */
void api_reply(struct api *api, uint64_t request_id, const struct reply *reply);
/* Returns true while the request of a user or anonymous client runs. The port `log` may call it. */
bool api_runs_for_user(const struct api *api);
/* Returns the id of the request whose handler is running, or "". It is valid during that run. */
const char *api_request_id(const struct api *api);
/* Ends a handler without a response, because its client has disconnected. */
void api_cancel(struct api *api, uint64_t exchange);
/* Returns true if the id is that of api_serve or api_authenticate, and not of a task or a spawned
 * function. */
bool api_is_request(uint64_t exchange);
/* Returns true if the id is that of a spawned function, such as the one that sends the runner's
 * commands. */
bool api_is_spawned(uint64_t exchange);
/* Returns true for a command, with or without an idempotency key. */
bool api_is_command(const struct request *request);

/* Cancels the running tasks. Unless `term` is 0, then starts api.tasks with that term as the fence
 * of their commands. Tasks are the exchanges with the highest numbers. Needs ports.sleep and
 * ports.tasks. */
void api_lead(struct api *api, uint64_t term);

/* Passes a message to lua/moonclave/worker/attempts.lua, in an exchange with the number `attempt`.
 * `value` is one msgpack value, or empty. Needs ports.sleep. */
void api_receive(struct api *api, uint64_t process, uint64_t attempt, struct slice value);

/* Calls api.on_event(event), if the app has it, with one msgpack value. It has a handler's time
 * limit and cannot wait. Its errors are logged. */
void api_event(struct api *api, struct slice event);

/* Runs the callbacks of luv that are due. Call it again after the returned milliseconds, or when
 * *descriptor is readable. Either may be -1, which means none. */
int api_poll(struct api *api, int *descriptor);

/* Calls ports.fault at the next Lua instruction of the running script. A signal handler may call
 * this function, which only sets a hook. `what` must stay valid. */
void api_interrupt(struct api *api, const char *what);

/* ---- outlines: what a node knows of an api.lua without running it; null stands for an app without
 * one ---- */

struct outline;
/* Appends the outline of the loaded api.lua, which must exist. */
void api_outline(const struct api *api, struct buffer *out);
/* Copies the bytes from api_outline. Returns null if they are not valid. */
struct outline *outline_new(struct slice bytes);
void outline_free(struct outline *outline);
/* An access rule. A client needs the role, and must pass outline_rule_lists. */
struct outline_rule {
    enum role role;         /* ANYBODY stands for "public"; UNSET: there is no rule */
    struct slice callers;   /* a msgpack array of patterns, within the outline; empty: any name */
    bool is_module_default; /* nobody has declared the role: all modules need it by default */
};
/* Returns true if the rule names no callers, if the client is an admin, or if the name of its token
 * matches a pattern: a whole name, or a prefix followed by '*'. */
bool outline_rule_lists(struct outline_rule rule, const struct access *access);
/* One of the `operations` that a route declares. The texts are within the outline. */
struct outline_operation {
    struct slice name;  /* "Send" */
    struct slice label; /* "POST / Send" */
    struct stats stats;
};
struct outline_route {
    const char *pattern; /* "GET /kv/:key", owned by the outline */
    struct outline_rule rule;
    uint64_t key; /* a hash of the pattern, so a deploy does not change it */
    /* The route's limits (worker/routes/limits.lua). The interval is the inverse of its rate. */
    uint64_t body_bytes_max; /* UINT64_MAX: not declared */
    uint64_t interval_us;    /* 0: not declared */
    uint64_t stream_ms;      /* 0: not declared */
    struct stats stats;      /* of the requests that have no operation */
    struct outline_operation *operations;
    size_t operation_count, operation_capacity;
};
/* Returns the route that api_serve would run, which the outline owns, or null if none matches. */
struct outline_route *outline_serves(const struct outline *outline,
                                     const struct http_request *request, size_t literals,
                                     bool *path_known);
/* Returns true if a route takes precedence over the path of some command or query. */
bool outline_replaces_calls(const struct outline *outline);
/* Adds the methods of the routes that match `path` to a list such as "GET, HEAD". */
void outline_add_methods(const struct outline *outline, struct slice path, size_t literals,
                         struct buffer *list);
/* Returns the name and the statistics of api.authenticate in the form of a route, which the outline
 * owns, or null if the app has no such function. */
struct outline_route *outline_authenticator(struct outline *outline);
/* Visits each route, each of its operations, and api.authenticate with the kind "authenticate". */
void outline_each_stats(const struct outline *outline, stats_visit *visit, void *context);
/* Returns the access rule of a command or query. */
struct outline_rule outline_access(const struct outline *outline, struct slice name);
/* Returns true if api.require_key covers this command. */
bool outline_requires_key(const struct outline *outline, struct slice name);
/* Returns true if an access rule opens anything to anonymous clients. */
bool outline_is_public(const struct outline *outline);
/* Returns true if the app has api.authenticate. */
bool outline_authenticates(const struct outline *outline);
/* Returns true if the app has tasks, or modules that hand out work. */
bool outline_has_tasks(const struct outline *outline);
/* Returns true if the app has api.on_event. */
bool outline_hears_events(const struct outline *outline);
/* Returns api.token_header in lower case, which the outline owns, or null if there is none. */
const char *outline_token_header(const struct outline *outline);
/* Returns the response of api.format_error for an error of the node with this HTTP status, as a
 * msgpack map within the outline, or no bytes if there is none. The map has "status", "headers" as
 * a flat list, and perhaps a body, which is either in the string "bytes", or encoded as msgpack in
 * the string "value". `is_read` is as in api_plain_message. */
struct slice outline_error(const struct outline *outline, int status, bool is_read);
/* Returns the map from worker/cors.lua, or no bytes. */
struct slice outline_cors(const struct outline *outline);
/* Returns what worker/load.lua has reported, as one msgpack value: nil for an app without api.lua.
 */
struct slice outline_report(const struct outline *outline);
/* Appends the OpenAPI description of an app as one msgpack value. Fails with SCRIPT, and then
 * appends nothing. */
enum error_code openapi_write(struct fsm *fsm, struct slice bundle, const struct outline *outline,
                              struct buffer *out, struct error *error);

#endif
