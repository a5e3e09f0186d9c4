/*
 * Shared by the files of the API VM:
 *
 *   api.c           serving: an exchange's life from api_serve to its one answer
 *   vm.c        one loaded app: its Lua state, budgets, require, threads
 *   modules.c   modules in C
 *   routes.c    which route matches a request; outlines
 *   request.c   the request as a handler sees it, and what it returns
 *   cluster.c   moonclave.cluster
 *   retries.c   the commands of a handler under the Idempotency-Key of its request
 *   tasks.c     api.tasks and moonclave.http
 *
 * Each api_load makes a new Lua state, so that nothing of an older version is left in a newer one. Handlers finish
 * in the state that they began in; it is closed after the last of them.
 */
#ifndef MOONCLAVE_SCRIPT_API_INTERNAL_H
#define MOONCLAVE_SCRIPT_API_INTERNAL_H

#include "script/sandbox/budget.h"
#include "script/api/api.h"

#include <lua.h>

#include <stdint.h>

#define API_LOAD_BUDGET_MS 2000 /* for loading an app with its start(), and for its stop() */
#define API_HEADERS_MAX    64   /* in a response */
#define IDLE_THREADS_MAX   64
#define EXCHANGE_BUCKETS   1024
#define PARKED             "moonclave.parked" /* in the registry: thread -> exchange, of handlers that ever were */
#define RESULT_METATABLE   "result of cluster.relay" /* a userdata: one msgpack value */
#define VM_INTERRUPTED     "interrupted: it computed for more than %d ms without waiting"

/*
 * The routes of an api.lua: "GET /kv/:key", "PUT /files/:owner/:name". A last segment that begins with an asterisk
 * stands for the rest of the path. If several routes match, the first segment that differs decides: a literal wins over
 * a parameter, a parameter over the rest. The order in api.lua does not matter.
 */
#define ROUTE_SEGMENTS_MAX 16 /* as in lua/moonclave/api/load.lua */

enum segment_kind { SEGMENT_LITERAL, SEGMENT_PARAMETER, SEGMENT_REST };

struct segment {
    enum segment_kind kind;
    struct slice text; /* the literal, or the parameter's name; within the route's pattern */
};

struct route {
    char *pattern; /* "GET /kv/:key", owned */
    struct slice method;
    struct segment segments[ROUTE_SEGMENTS_MAX];
    size_t segment_count;
    int handler; /* a reference in the registry */
};

struct routes {
    struct route *list;
    size_t count, capacity;
};

/* A coroutine, and the reference that keeps it from the garbage collector. */
struct thread {
    lua_State *L;
    int reference;
};

struct vm {
    struct api *api;
    lua_State *L;
    struct routes routes;
    struct routes tasks;  /* each has only a pattern, "task NAME", and a handler */
    struct buffer bundle; /* where require looks first */
    struct buffer access; /* {"commands": {NAME: ROLE}, "public": boolean}, from api/load.lua */
    int stop, on_event;   /* references to the api's functions; LUA_REFNIL: it has none */
    size_t exchanges;     /* handlers under way */
    bool has_luv;
    bool retired; /* a newer app is loaded: to be freed after the last handler */
    struct thread idle[IDLE_THREADS_MAX];
    size_t idle_count;

    /* the budget of the running script */
    bool exhausted;             /* its time is up */
    uint64_t started_ns;        /* CPU time at the first look; 0: not looked yet */
    uint64_t budget_ns;         /* 0: no limit */
    const char *volatile fault; /* why it is interrupted from outside; null: it is not */
    struct heap heap;           /* limited while scripts run */
};

/* What makes the commands of a handler safe to retry: see retries.c. */
struct retries {
    uint64_t owner;            /* of the client's sessions and keys */
    char key[REQUEST_KEY_MAX]; /* the request's Idempotency-Key */
    size_t key_size;           /* 0: there is none, and the fields below are not used */
    uint64_t request_hash, inputs_hash;
    uint64_t number;         /* of the next command under the key */
    uint64_t unsettled_hash; /* of the last command with that number, which has no final reply; 0: there was none */
    uint64_t abandoned;      /* how often the handler has gone on to another command with that number */
    enum awaits { AWAITS_NOTHING, AWAITS_NUMBERED, AWAITS_INPUT } awaits; /* what the next reply answers */
};

struct exchange {
    uint64_t id;         /* the caller's */
    uint64_t request_id; /* it waits for this reply; 0: it runs, or is free */
    struct vm *vm;
    struct thread thread;
    const struct route *route;
    struct retries retries;
    bool relays;   /* it waits in cluster.relay */
    bool relayed;  /* the node answers it */
    bool parked;   /* it has yielded, for a callback of luv to resume it */
    uint64_t term; /* a task: the fence of its commands; 0: a handler */
    uint32_t slot;
    struct exchange *next; /* in its bucket, or in the list of free exchanges */
};

struct exchanges {
    struct exchange **slots; /* all exchanges, free ones included */
    size_t capacity;
    uint32_t count;
    struct exchange *buckets[EXCHANGE_BUCKETS]; /* by id */
    struct exchange *free;
    uint64_t waits;
};

struct api {
    struct api_ports ports;
    struct vm *vm; /* null: no api.lua */
    struct exchanges exchanges;
    struct vm *entered; /* in which a script runs; null: none */
    struct exchange *running;
    struct buffer scratch; /* for one call */
};

/* New threads copy the extra space of their state, so this works within any coroutine. */
static inline struct vm *vm_of(lua_State *L)
{
    return *(struct vm **)lua_getextraspace(L);
}

/* ---- api.c ---- */
uint64_t exchange_wait(struct exchanges *exchanges, struct exchange *exchange); /* gives it a new request id */
/* unpark(thread, ...) -> resumes a parked handler, like coroutine.resume */
int exchange_unpark(lua_State *L);
void api_log(struct api *api, enum log_level level, const char *text);
/* Logs all values on the stack in one line, as print would show them. */
void api_log_values(lua_State *L, enum log_level level);
/* Logs "WHAT failed: " and the traceback on top in one line. Leaves values on the stack. */
void api_log_failure(lua_State *L, const char *what);

/* ---- vm.c ---- */
/* Loads api.lua and calls its start(config). Null: SCRIPT. */
struct vm *vm_new(struct api *api, struct slice bundle, struct slice config, struct slice names, struct error *error);
void vm_stop(struct vm *vm);                      /* calls api.stop(); logs its errors */
void vm_event(struct vm *vm, struct slice event); /* the same for api.on_event(event) */
void vm_free(struct vm *vm);
void vm_enter(struct vm *vm, unsigned budget_ms); /* before scripts run */
void vm_leave(struct vm *vm);
void vm_fault(lua_State *L, const char *what); /* calls ports.fault with this thread's traceback; never returns */
struct thread vm_take_thread(struct vm *vm);
/* Gives back a thread that has returned, to be used again; or closes one that has failed or was cancelled. */
void vm_give_thread(struct vm *vm, struct thread thread);
void vm_close_thread(struct vm *vm, struct thread thread, bool interrupted);
int vm_wait(lua_State *L);                /* yields to the host, through the script's own coroutines */
bool vm_is_wait(lua_State *L, int index); /* is it the value that vm_wait yields? */
/* Takes the error from the top of `from` and pushes it on the VM's stack as text. */
const char *vm_error_text(struct vm *vm, lua_State *from);

/* ---- modules.c ---- */
/* Changes package.searchers at `searchers`: modules in C are opened on the main thread, and stay loaded. */
void modules_open(lua_State *L, int searchers);

/* ---- routes.c ---- */
void routes_deinit(struct routes *routes);
void routes_add(struct routes *routes, const char *pattern, int handler); /* copies the pattern, which is valid */
void routes_sort(struct routes *routes);                                  /* into the order of matching */

/* The route for a request, or null. GET routes also serve HEAD, unless a HEAD route matches. params[i] is the part of
 * the path for the route's i-th parameter (or rest), not decoded. *path_known, `literals`: see api_serve. */
const struct route *routes_match(const struct routes *routes, struct slice method, struct slice path, size_t literals,
                                 struct slice params[ROUTE_SEGMENTS_MAX], bool *path_known);

/* ---- retries.c ---- */
/* `retries` is zero. BAD_REQUEST: the request's Idempotency-Key is not valid. */
enum error_code retries_init(struct retries *retries, const struct http_request *request, struct error *error);
/* Puts a command, whose body is set, under the request's key. There must be one. */
void retries_number(struct retries *retries, struct slice name, struct request *command);
/* The handler begins to wait for the cluster's reply to this request. */
void retries_await(struct retries *retries, const struct request *request);
/* The handler is resumed with this reply, from the cluster or from elsewhere. */
void retries_reply(struct retries *retries, const struct reply *reply);

/* ---- tasks.c ---- */
void tasks_open(lua_State *L);      /* pushes the function that takes api.tasks */
int http_client_open(lua_State *L); /* pushes the module */

/* ---- request.c ---- */
int request_json(lua_State *L);  /* request:json() */
void request_open(lua_State *L); /* once for each Lua state */
/* Pushes a function and its two arguments for a thread to run. BAD_REQUEST: a broken escape. */
enum error_code request_push(struct vm *vm, lua_State *L, const struct route *route, const struct http_request *request,
                             const struct slice *params);
/* Makes a response of the error on top of a thread, if it is an error for the client: a table with a code. The
 * response's body is in `body`. false: it is another error, and the stack is unchanged. */
bool refusal_read(struct vm *vm, lua_State *from, struct buffer *body, struct http_response *response);
/* Reads the values that a handler returned; the response borrows from the thread and from `body`. */
struct response_headers {
    struct http_header list[API_HEADERS_MAX];
};
void response_read(lua_State *L, const struct buffer *body, struct response_headers *headers,
                   struct http_response *response);

/* ---- cluster.c ---- */
int cluster_sleep(lua_State *L); /* sleep(ms) */
int cluster_open(lua_State *L);  /* pushes the module */
/* Pushes the values that propose, query or relay return for this reply; returns how many. */
int cluster_push_reply(lua_State *L, const struct reply *reply, bool relays);
void cluster_push_error(lua_State *L, enum error_code code, const char *message);
int cluster_error_status(lua_State *L, int index); /* the HTTP status for an error */
int cluster_error_text(lua_State *L);              /* tostring of an error table */

#endif
