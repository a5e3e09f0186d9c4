/*
 * The HTTP client of api.lua: libcurl's transfers on a worker's loop.
 * lua/moonclave/api/http.lua checks the options and reads the answers.
 */
#ifndef MOONCLAVE_WORKER_HTTP_CLIENT_H
#define MOONCLAVE_WORKER_HTTP_CLIENT_H

#include "base/types/request.h"

#include <uv.h>

struct fetcher;

/* The reply's body is a map: {body, head, status}, or {code, message} after a failure. */
typedef void fetch_done(void *context, uint64_t ticket, const struct reply *reply);

/* The fetcher lasts until the process ends. Null, with an error: libcurl has failed to start, or the program
 * was built without it. */
struct fetcher *fetcher_new(uv_loop_t *loop, fetch_done *done, void *context, struct error *error);
/* `options` is a map, which is copied: url, method, headers (a list of lines), timeout_ms, bytes_max, and perhaps
 * ca_file and body or json. After OK, `done` is called once from the loop, unless the ticket is cancelled. */
enum error_code fetch_start(struct fetcher *fetcher, uint64_t ticket, struct slice options, struct error *error);
void fetch_cancel(struct fetcher *fetcher, uint64_t ticket); /* ignores an unknown ticket */

#endif
