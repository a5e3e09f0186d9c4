/*
 * The link between a node (pool.c) and its worker (main.c): messages over a socket pair, and one
 * shared memory page. Both sides are the same program, so numbers are sent in their native
 * representation. A struct is sent that way only if it has no padding, which would be
 * uninitialized. The node trusts neither the messages nor the page.
 */
#ifndef MOONCLAVE_NODE_WORKER_LINK_H
#define MOONCLAVE_NODE_WORKER_LINK_H

#include "base/log.h"
#include "replicated/request/request.h"

#include <signal.h>
#include <stdatomic.h>

enum { LINK_SOCKET = 3, LINK_PAGE, LINK_PROGRAM }; /* the descriptors that a worker starts with */
#define LINK_INTERRUPT   SIGUSR2                   /* the signal for a stalled worker */
#define LINK_HEADERS_MAX 100                       /* as in node/protocol/http/parser.c */

enum link_type {
    /* to the worker    number       body */
    /*              struct link_setup; then the bundle, its fsm_names and the config as msgpack
     *              strings */
    LINK_LOAD,
    LINK_TRY,          /*              the same, for a trial: the worker only answers LINK_LOADED */
    LINK_SERVE,        /* literals     an HTTP request */
    LINK_AUTHENTICATE, /*       the same, for api.authenticate */
    LINK_CANCEL,
    LINK_REPLY, /* request id   the enum error_code of the reply, then its body */
    LINK_EVENT, /*              one value */
    LINK_GOT,   /*              one value: the response to LINK_GET */
    /* term         none. Starts the tasks; term 0 cancels them, and is sent back when that is
     *              done */
    LINK_LEAD,
    LINK_STOP,
    /* to the node */
    LINK_LOADED,  /* error code   the outline of the api, or the error's text */
    LINK_RESPOND, /*              an HTTP response */
    LINK_SUBMIT,  /* request id   the numbers of the request, then its body */
    LINK_RELAY,   /*              an HTTP response whose body is a live query, as in LINK_SUBMIT */
    /* request id   a byte that is 1 for server-sent events, then a piece of a stream as an HTTP
     *              response. The reply comes when the client has taken it */
    LINK_WRITE,
    LINK_GET,   /*              "status", "members", "config" or "secret/NAME" */
    LINK_ERROR, /*              one value: see api_ports.app_error */
    LINK_LOG,   /* level        text and request id as msgpack strings; perhaps a map of fields */
    LINK_ALERT, /* level        the same, for a warning or error that a tokenless client caused */
    LINK_OPERATION, /* 1: long poll the name of the exchange's operation, or nothing */
    LINK_FETCH,     /*              none. The exchange has begun a request of moonclave.http */
    LINK_TASKS,     /*              one value: `tasks` of the status */
    /*              what has happened, with a traceback. The node then kills the worker */
    LINK_FAULT,
    /* process      one value. Goes in both directions, and `exchange` is an attempt (isolated.c).
     *              To the node, the type is LINK_POST plus an enum api_post */
    LINK_POST,
};

struct link_head {
    uint64_t type;
    uint64_t size;     /* of the body */
    uint64_t exchange; /* the request id of the HTTP request that the message is about; 0: none */
    uint64_t number;   /* its meaning depends on the type */
};

struct link_setup {
    uint64_t memory_max, files_max;
    uint64_t user, group; /* user 0: the node's */
    uint64_t logs_json;   /* 1: the node's log lines can have fields */
};

/* The shared memory page. The node can read it even when the worker has stalled or died, and the
 * worker writes it without a system call. */
#define LINK_CLOSED (UINT64_C(1) << 63)
struct link_page {
    /* Counts the jobs that the worker has begun. Once the node has added LINK_CLOSED, the worker
     * begins no more. In an isolated worker, it is the last attempt that was begun or recalled. */
    _Atomic uint64_t begun;
    _Atomic uint64_t taken;     /* counts the messages that the worker has read */
    _Atomic uint64_t heartbeat; /* changes whenever the worker begins some work; 0: it is idle */
    _Atomic uint64_t running;   /* the exchange whose handler runs; 0: none */
    _Atomic uint64_t stalled;   /* from the node: the heartbeat that LINK_INTERRUPT is meant for */
    _Atomic uint64_t memory_used; /* the bytes of Lua values when the worker last became idle */
    char script[64]; /* the route or task that runs, such as "GET /kv/:key"; empty: none */
};

#define NOTHING ((struct slice){0})
/* Appends a message whose body is `first` and `second`. */
void link_write(struct buffer *out, struct link_head head, struct slice first, struct slice second);
/* Takes a message from the front of the bytes. Returns false if the message is incomplete. *head is
 * then zero if the head is incomplete too. */
bool link_next(struct slice *bytes, struct link_head *head, struct slice *body);
/* Removes `size` bytes from the front, and copies them to `to`. Returns false if there are too
 * few. */
bool link_take(struct slice *bytes, void *to, size_t size);
/* Writes the part of LOAD or TRY that follows the struct link_setup. */
void link_write_app(struct buffer *out, struct slice bundle, struct slice names,
                    struct slice config);
/* Writes the fields of a request for SUBMIT or RELAY. The caller appends the request's body. */
void link_write_submit(struct buffer *out, const struct request *request);
/* Reads the body of SUBMIT or RELAY. The request borrows from it; *name is that of its command,
 * query or action. Returns false if the body is not valid. */
bool link_read_submit(struct slice body, struct request *request, struct slice *name);
/* Writes the body of LOG or ALERT to the log, with `prefix` before its text. Returns false if the
 * body is not valid. */
bool link_log(enum log_level level, const char *prefix, struct slice body);

struct link_request {
    struct http_request http;
    struct access access;
    struct http_header headers[LINK_HEADERS_MAX];
};
struct link_response {
    struct http_response http;
    struct http_header headers[LINK_HEADERS_MAX];
};
/* These write and read the body of a message. The caller appends the HTTP body. The structs that
 * are read point into `bytes`. */
void link_write_request(struct buffer *out, const struct http_request *http);
void link_read_request(struct slice bytes, struct link_request *request);
void link_write_response(struct buffer *out, const struct http_response *http);
bool link_read_response(struct slice bytes, struct link_response *response); /* false: not valid */

#endif
