/*
 * Events of this node (base/types/event.h): numbered from 1 since its start; the newest are kept in a ring. Nothing is
 * queued for a listener: it has a position in the ring, reads on from there when it can, and is told how many
 * events it has missed. So a slow listener costs no memory.
 *
 * Each start of the process has a number (`life`, its time), so that a listener that comes back can tell whether
 * the node was restarted.
 *
 * A listener's role is checked whenever it is served. Below the role operate, it gets no data about the state or about
 * other clients.
 */
#ifndef MOONCLAVE_NODE_MONITOR_EVENTS_H
#define MOONCLAVE_NODE_MONITOR_EVENTS_H

#include "base/error.h"
#include "base/types/event.h"

struct client;
struct node;
struct place;
struct web_connection;
struct ticket_list;

/* What a listener asks for. */
struct events_ask {
    uint64_t after;   /* the number of the last one it has; UINT64_MAX: what comes from now on */
    uint64_t life;    /* which start of the node that number belongs to; 0: not given */
    uint64_t types;   /* bits, 1 << type */
    uint64_t wait_ms; /* RPC: how long to wait for an event */
    uint64_t most;    /* RPC: events in one answer */
};

void events_open(struct node *node);
void events_close(struct node *node);
/* host_ports.event: copies; listeners are served later. */
void events_note(void *node, enum event_type type, struct slice data);
void events_wake(struct node *node); /* a worker may listen now */
uint64_t events_count(const struct node *node, enum event_type type);

/* RPC: params are [] or [{"after", "life", "types", "wait_ms", "max"}]. BAD_REQUEST with a text. */
enum error_code events_read_params(struct slice params, struct events_ask *ask, struct error *error);
/* ... answered once through client_reply, never from within. OVERLOADED: too many listen. */
enum error_code events_poll(struct node *node, struct place *client, uint64_t id, struct ticket_list *tickets,
                            const struct events_ask *ask, struct error *error);
void events_hurry(struct node *node, const struct client *client); /* the client sends no more: its waits end now */
void events_forget(struct node *node, uint64_t ticket);            /* the client is gone */

/* HTTP: the query string and the value of Last-Event-ID. BAD_REQUEST with a text. */
enum error_code events_read_query(struct slice query, struct slice last_id, struct events_ask *ask,
                                  struct error *error);
/* Answers with a stream of server-sent events, for as long as the connection lasts. OVERLOADED: too many listen. */
enum error_code events_stream(struct node *node, struct web_connection *connection, const struct events_ask *ask,
                              struct error *error);

#endif
