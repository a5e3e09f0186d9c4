/* What clients say about a request besides its arguments, over HTTP and msgpack-RPC. All return BAD_REQUEST with a
 * text. */
#ifndef MOONCLAVE_SERVER_OPTIONS_H
#define MOONCLAVE_SERVER_OPTIONS_H

#include "base/error.h"
#include "base/types/request.h"

bool call_number(struct slice digits, uint64_t *number); /* 0 to INT64_MAX */

/* Reads `consistency` and `timeout` from a query string. Other parameters are appended to `arguments` as one map, or
 * refused if that is null. */
enum error_code call_read_query(struct slice query, struct request *request, struct buffer *arguments,
                                struct error *error);
/* Exactly-once execution, from the headers Moonclave-Session and Moonclave-Sequence, or Idempotency-Key: sets kind,
 * session and sequence. */
enum error_code call_read_headers(const struct http_request *http, struct request *request, struct error *error);

/* The params of msgpack-RPC: [], [arguments] or [arguments, {"consistency": ..., "timeout": seconds}]; for a command
 * also "session" and "sequence", or "key". `request->kind` is set. *arguments: one value, [] where there is none. */
enum error_code call_read_params(struct slice params, struct slice *arguments, struct request *request,
                                 struct error *error);

/* How a query is live; initially zero. */
struct call_live {
    bool asked, streams;
    uint32_t wait_ms;
    char after[LIVE_TAG_MAX];
};
/* Takes `live`, or `wait` and `after`, out of what call_read_query has left. An app may have arguments of these names:
 * `live` with a value, `wait` without a unit and `after` without `wait` stay. */
enum error_code call_take_live(const struct http_request *http, struct buffer *arguments, struct call_live *live,
                               struct error *error);
/* The options "after" and "wait" of params that call_read_params has accepted. */
enum error_code call_read_live(struct slice params, struct call_live *live, struct error *error);

#endif
