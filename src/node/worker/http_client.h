/*
 * The HTTP client of api.lua: libcurl's transfers on a worker's loop.
 * lua/moonclave/worker/http.lua checks the options and reads the responses.
 */
#ifndef MOONCLAVE_NODE_WORKER_HTTP_CLIENT_H
#define MOONCLAVE_NODE_WORKER_HTTP_CLIENT_H

#include "replicated/request/request.h"

#include <uv.h>

struct http_client_callbacks {
    /* The reply's body is a map: {body, head, status}, or {code, message?} after a failure. */
    void (*done)(uint64_t request_id, const struct reply *reply);
    /* Called whenever libcurl turns to another connection. Many handshakes can fall into one
     * iteration of the loop, and must not look like a stall. */
    void (*progress)(void);
};

/* Starts a request. All calls must pass the same `loop` and `callbacks`. `options` is a map, which
 * is copied: url, method, headers (a list of lines), timeout_ms, bytes_max, and perhaps ca_file,
 * http2, public_only, and body or json. After OK, `done` is called once from the loop, unless the
 * request is cancelled. */
enum error_code http_client_start(uv_loop_t *loop, struct http_client_callbacks callbacks,
                                  uint64_t request_id, struct slice options, struct error *error);
void http_client_cancel(uint64_t request_id); /* ignores an unknown id */

#endif
