/*
 * GET /metrics: counters and measurements in the text format of Prometheus (0.0.4). Names begin with moonclave_,
 * times are in seconds, sizes in bytes, counters end in _total. README.md in this folder lists them.
 */
#ifndef MOONCLAVE_NODE_MONITOR_METRICS_H
#define MOONCLAVE_NODE_MONITOR_METRICS_H

#include "base/buffer.h"
#include "base/histogram.h"
#include "base/types/request.h"

struct mp_map;
struct node;
struct ticket;

/* Kinds of requests, each with its own series in the histogram of its protocol. */
enum metrics_route {
    METRICS_APP, /* a route of api.lua */
    METRICS_COMMAND,
    METRICS_QUERY,
    METRICS_SESSION,
    METRICS_ADMIN,
    METRICS_NODE, /* about the node itself */
    METRICS_ROUTES,
};

struct metrics {
    struct histogram http[METRICS_ROUTES], rpc[METRICS_ROUTES];
    uint64_t redis_commands;
    uint64_t responses[6]; /* HTTP: by status / 100; 0: any other */
};

enum metrics_route metrics_route_of(enum request_kind kind);
void metrics_http(struct node *node, enum metrics_route route, uint64_t began_us, int status);
void metrics_rpc(struct node *node, const struct ticket *ticket); /* its request is answered */
/* Counters of turns, disk and network, into a map of the status or as metrics. Either may be null. */
void metrics_write_io(struct node *node, struct mp_map *status, struct buffer *out);
uint64_t metrics_cpu_us(void); /* of all threads of this process */

#endif
