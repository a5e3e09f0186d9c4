/*
 * GET /metrics: counters and measurements in the text format of Prometheus (0.0.4). Names begin with moonclave_,
 * times are in seconds, sizes in bytes, counters end in _total. README.md in this folder lists them.
 */
#ifndef MOONCLAVE_NODE_MONITOR_METRICS_H
#define MOONCLAVE_NODE_MONITOR_METRICS_H

#include "base/buffer.h"

struct mp_map;
struct node;

/* Counters of turns, disk and network, into a map of the status or as metrics. Either may be null. */
void metrics_write_io(struct node *node, struct mp_map *status, struct buffer *out);
uint64_t metrics_cpu_us(void); /* of all threads of this process */

#endif
