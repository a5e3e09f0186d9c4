/* The options of a request, which clients give besides its arguments. The only error is
 * BAD_REQUEST, with a text. */
#ifndef MOONCLAVE_NODE_SERVER_OPTIONS_H
#define MOONCLAVE_NODE_SERVER_OPTIONS_H

#include "base/error.h"
#include "replicated/request/request.h"

/* Parses a number. Returns false unless it is from 0 to INT64_MAX. */
bool options_number(struct slice digits, uint64_t *number);
/* Rejects a map that has a key which is not in a list like "after, wait". */
enum error_code options_check_names(struct slice map, const char *known, struct error *error);

/* Reads `consistency` and `timeout` from a query string, unless `request` is null. The other
 * parameters go to the empty buffer `arguments` as one map, which stays empty without any. If
 * `arguments` is null, they are rejected. */
enum error_code options_read_query(struct slice query, struct request *request,
                                   struct buffer *arguments, struct error *error);
/* Reads the headers for exactly-once execution: Moonclave-Session and Moonclave-Sequence, or
 * Idempotency-Key. Sets the request's kind, session and sequence. */
enum error_code options_read_headers(const struct http_request *http, struct request *request,
                                     struct error *error);

struct outline;

/* Rejects a command without a key or a session if api.require_key covers it. worker/load.lua does
 * the same for routes. */
enum error_code options_check_key(const struct outline *outline, const struct request *request,
                                  struct error *error);

/* What the calls of one request share. */
struct calls_options {
    struct request request; /* their client, their session and the URL's options */
    struct slice key;       /* for the commands that have neither a key nor a sequence number */
};

/* Completes `shared` from the head of the request. */
enum error_code options_read_calls(const struct http_request *http, struct calls_options *shared,
                                   struct error *error);
/* Reads one line of its body into *request. Replaces `body` with [name, arguments]. */
enum error_code options_read_call(struct slice line, size_t position,
                                  const struct calls_options *shared, struct request *request,
                                  struct buffer *body, struct error *error);

/* The options of a live query. Initially zero. */
struct live_options {
    bool asked;        /* the query is live */
    bool streams;      /* its results are sent as server-sent events */
    bool relayed;      /* a handler has chosen the query, so api.access does not apply */
    uint32_t position; /* among the queries of its stream, from 1; 0: it is the only one */
    uint32_t wait_ms;
    uint32_t heartbeat_ms;    /* between the comments of an idle stream; 0: the default */
    char after[LIVE_TAG_MAX]; /* the tag of the result that the client has */
};
/* Sets the tag of the result that the client has, which may be empty, and the wait. */
enum error_code options_set_live(struct live_options *live, struct slice after, double seconds,
                                 struct error *error);
/* Removes the options `live`, or `wait` and `after`, from the arguments that options_read_query has
 * returned. An app may have arguments with these names, so `live` with a value, `wait` without a
 * unit and `after` without `wait` remain arguments. */
enum error_code options_take_live(const struct http_request *http, struct buffer *arguments,
                                  struct live_options *live, struct error *error);

/* Reads the params of msgpack-RPC: [], [arguments] or [arguments, {"consistency": ..., "timeout":
 * seconds, "user": ...}]. A command may also have "session" and "sequence", or "key". A live query
 * may have "after" and "wait", which go to *live. The caller sets request->kind first. *arguments
 * is one value, and [] if none is given. */
enum error_code options_read_params(struct slice params, struct slice *arguments,
                                    struct request *request, struct live_options *live,
                                    struct error *error);

#endif
