/* The two operations that were made for the node's web page. The guide's http.md has their answers. */
#ifndef MOONCLAVE_NODE_MONITOR_OVERVIEW_H
#define MOONCLAVE_NODE_MONITOR_OVERVIEW_H

#include "server/http/connection.h"

/* ---- overview.c ---- */
void overview_open(struct node *node);
void overview_close(struct node *node);
void overview_begin(struct node *node, struct web_connection *connection); /* the answer follows later */
/* Frames from the node with the id `from`. Only a leader answers a request, and only the leader's reply is used. */
void overview_receive_request(struct node *node, const char *from);
void overview_receive_reply(struct node *node, const char *from, struct slice view);

/* ---- browse.c ---- */
/* Writes one page of a table of the state. `asked` is a msgpack map, or empty. BAD_REQUEST, NOT_FOUND, UNAVAILABLE. */
enum error_code browse_state(struct node *node, struct slice asked, struct buffer *out, struct error *error);

#endif
