/* GET /v1/overview, the data of the node's web page. The guide's http.md describes its answer. */
#ifndef MOONCLAVE_NODE_MONITOR_OVERVIEW_H
#define MOONCLAVE_NODE_MONITOR_OVERVIEW_H

#include "node/internal.h"

void overview_open(struct node *node);
void overview_close(struct node *node);
void overview_begin(void *node, struct web_connection *connection); /* the answer follows later */
/* Frames from the node with the id `from`. Only a leader answers a request, and only the leader's reply is used. */
void overview_receive_request(struct node *node, const char *from);
void overview_receive_reply(struct node *node, const char *from, struct slice view);

#endif
