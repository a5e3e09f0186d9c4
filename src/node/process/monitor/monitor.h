/*
 * The reports that a node gives about itself. The guide's reference and appendix describe their
 * contents.
 *
 *   status.c      the status tree, and the health report and metrics that are derived from it
 *   stats.c       the calls of each command, query and route, and the sizes of the state's tables
 *   gather.c      reports that are gathered from all members, such as the recent errors
 *   recent_log.c  the newest lines of the log
 *   failing.c     the calls that keep failing, which the members tell each other
 *   invariants.c  the checks of the app's invariants, whose results they also tell each other
 *   overview.c    the data of the dashboard: the last five minutes, and the leader's overview
 */
#ifndef MOONCLAVE_NODE_PROCESS_MONITOR_MONITOR_H
#define MOONCLAVE_NODE_PROCESS_MONITOR_MONITOR_H

#include "node/process/internal.h"

/* For server_ports. Each appends its report: a msgpack map, or text for the metrics. */
bool status_write(void *node, struct buffer *out);
/* Returns false if the cluster is unavailable. */
bool health_write(void *node, enum role role, struct buffer *out);
bool stats_write(void *node, struct buffer *out);
bool metrics_write(void *node, struct buffer *out);
/* Adds the requests since the previous call to the history of GET /v1/traffic. */
void stats_sample_traffic(struct node *node);

/* Keeps a copy of the process's newest log lines from now on. Call it before threads start. */
void recent_log_start(void);
/* Appends those lines as one msgpack string, the oldest first. */
bool recent_log_write(void *node, struct buffer *out);

/* Free node->gather after the loop has closed its timers. */
void gather_open(struct node *node);
void gather_close(struct node *node);
void gather_begin(void *node, const char *method, uint64_t request_id); /* server_ports.gather */
/* These take a REPORT_REQUEST and a REPORT_REPLY, which are borrowed. */
void gather_receive_request(struct node *node, const struct raft_id *from,
                            const struct wire_frame *request);
void gather_receive_reply(struct node *node, const struct raft_id *from,
                          const struct wire_frame *reply);

/* Adds the fields that describe one call in GET /v1/app/stats. */
void stats_put_call(struct mp_map *map, const char *kind, struct slice name,
                    const struct stats *stats);
/* Samples the failures of calls if that is due. Call it in every iteration of the event loop. */
void failing_poll(struct node *node);
/* Borrows another node's state note. Returns false if the note is not about failing calls. */
bool failing_receive_note(struct node *node, const struct raft_id *from, struct slice note);
/* Sends a state note to the other members, unless their connections are busy. */
void monitor_send_note(struct node *node, struct slice note);

/* Call the first when the app has been loaded. The others work like those of failing calls. */
void invariants_load(struct node *node);
void invariants_poll(struct node *node);
bool invariants_receive_note(struct node *node, const struct raft_id *from, struct slice note);

/* GET /v1/overview, the data of the dashboard. Free node->overview after the loop has closed its
 * timers. */
void overview_open(struct node *node);
void overview_close(struct node *node);
void overview_begin(void *node, uint64_t request_id); /* the reply follows later */
/* Frames from another node. Only a leader answers a request, and only the leader's reply is
 * used. */
void overview_receive_request(struct node *node, const struct raft_id *from);
void overview_receive_reply(struct node *node, const struct raft_id *from, struct slice overview);

#endif
