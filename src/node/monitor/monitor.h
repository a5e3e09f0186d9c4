/* The reports that a node gives about itself. The guide's http.md and monitoring.md describe their
 * contents. */
#ifndef MOONCLAVE_NODE_MONITOR_MONITOR_H
#define MOONCLAVE_NODE_MONITOR_MONITOR_H

#include "node/internal.h"

struct mp_map;

/* For server_ports. Each appends its report: a msgpack map, or text for the metrics. */
bool status_write(void *node, struct buffer *out);
bool health_write(void *node, struct buffer *out); /* false: the cluster is unavailable */
bool stats_write(void *node, struct buffer *out);
bool metrics_write(void *node, struct buffer *out);

struct limits node_limits(const struct node *node); /* Returns the use of every limit. */

/* Writes the counters of turns, disk and network into a map of the status, or as metrics. Either
 * may be null. */
void metrics_write_io(struct node *node, struct mp_map *status, struct buffer *out);
uint64_t metrics_cpu_us(void); /* of all threads of this process */

/* GET /v1/overview, the data of the node's web page. Free node->overview after the loop has closed
 * its timers. */
void overview_open(struct node *node);
void overview_close(struct node *node);
void overview_begin(void *node, uint64_t request_id); /* the answer follows later */
/* Frames from another node. Only a leader answers a request, and only the leader's reply is
 * used. */
void overview_receive_request(struct node *node, const struct raft_id *from);
void overview_receive_reply(struct node *node, const struct raft_id *from, struct slice view);

#endif
