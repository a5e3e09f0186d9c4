/*
 * The node's address: other nodes and RPC clients connect to the same port, and their first byte tells them
 * apart. Connections that have not sent anything wait at the door. When there are too many, the oldest is closed,
 * so that idle connections of strangers cannot keep the other nodes out.
 */
#include "node/internal.h"

#include "base/memory.h"
#include "protocol/wire/wire.h"

#include <stdio.h>
#include <string.h>

#define WAITING_MIN    16 /* independent of clients_max, because other nodes connect here too */
#define BEYOND_CLIENTS 64 /* connections besides clients_max: half of the descriptors that node.c keeps spare */

struct knock {
    struct node *node;
    struct net_stream *stream;
    struct knock *next, **back; /* back: the pointer that leads here */
};

struct door {
    struct net_listener *listener;
    struct knock *longest, **end; /* in order of arrival */
    size_t waiting;
    struct log_gate strange;
};

static void say_closed(struct node *node, const struct net_stream *stream, const char *why)
{
    if (guard_asks(node))
        guard_note(node, EVENT_DENIED, "", slice_text("connect"), slice_text(net_stream_name(stream)));
    if (node_may_log(node, &node->door->strange, NULL))
        log_write(LOG_LEVEL_WARN, "net", "closed a connection from %s: %s", net_stream_name(stream), why);
}

static void turn_away(struct node *node, struct net_stream *stream, uint8_t first, enum wire_protocol language)
{
    char why[128];
    const char *what = language == WIRE_PROTOCOL_TLS  ? "TLS, and this node has no --secret-file"
                       : first >= 'A' && first <= 'Z' ? "perhaps HTTP, which has its own port (--http-port)"
                                                      : "not a protocol of this port";
    snprintf(why, sizeof why, "its first byte, 0x%02x, is %s", first, what);
    say_closed(node, stream, why);
    net_stream_close(stream);
}

/* Tells the other node why it is refused, as incoming.c does. That node logs the reason. */
static void refuse_node(struct node *node, struct net_stream *stream)
{
    static const char why[] = "the cluster has a secret: start the node with --secret-file";
    struct wire_frame frame = {.type = WIRE_HELLO_REFUSED, .refused = {ERROR_UNAUTHORIZED, slice_text(why)}};
    say_closed(node, stream, "it is a node without this cluster's secret");
    buffer_append_text(net_stream_output(stream), WIRE_MAGIC);
    wire_encode(&frame, net_stream_output(stream));
    net_stream_finish(stream);
}

static void knock_free(struct knock *knock)
{
    struct door *door = knock->node->door;
    *knock->back = knock->next;
    if (knock->next != NULL)
        knock->next->back = knock->back;
    else
        door->end = knock->back;
    door->waiting--;
    memory_free(knock);
}

static void received(void *context)
{
    struct knock *knock = context;
    struct node *node = knock->node;
    struct net_stream *stream = knock->stream;
    uint8_t first = net_stream_input(stream).data[0];
    enum wire_protocol language = wire_protocol_of(first);
    const struct credential *credential = net_stream_credential(stream);
    if (language == WIRE_PROTOCOL_TLS && credential == NULL && guard_asks(node)) {
        net_stream_secure(stream, guard_accept(node)); /* called again with the decrypted bytes */
        return;
    }
    knock_free(knock);
    bool is_node = credential != NULL && strcmp(credential->identity, "node") == 0 && guard_accepts(node, credential);
    if (language == WIRE_PROTOCOL_NODE && guard_asks(node) && !is_node)
        refuse_node(node, stream);
    else if (language == WIRE_PROTOCOL_NODE)
        peers_incoming(node, stream);
    else if (language == WIRE_PROTOCOL_RPC)
        client_begin(node, stream, false);
    else
        turn_away(node, stream, first, language);
}

static void closed(void *context, const char *why)
{
    const struct knock *knock = context;
    if (net_stream_tls_failed(knock->stream)) say_closed(knock->node, knock->stream, why);
    knock_free(context);
}

static const struct net_stream_events stream_events = {.received = received, .closed = closed};

static void close_longest(struct door *door)
{
    net_stream_close(door->longest->stream);
    knock_free(door->longest);
}

/* Connections at the door, and those that are being closed, have no place. They must not take the store's
 * descriptors. */
void listener_shed(struct node *node)
{
    if (net_counters(node->net).streams <= node->clients_max + BEYOND_CLIENTS) return;
    if (node->door->waiting > WAITING_MIN)
        close_longest(node->door);
    else
        net_shed(node->net);
}

static void accepted(void *context, struct net_stream *stream)
{
    struct node *node = context;
    struct door *door = node->door;
    if (door->waiting >= WAITING_MIN && node->places.count + door->waiting >= node->clients_max)
        close_longest(door);
    else
        listener_shed(node);
    struct knock *knock = memory_zero(1, sizeof *knock);
    knock->node = node;
    knock->stream = stream;
    knock->back = door->end;
    *door->end = knock;
    door->end = &knock->next;
    door->waiting++;
    net_stream_bind(stream, &stream_events, knock);
}

enum error_code listener_open(struct node *node, struct error *error)
{
    node->door = memory_zero(1, sizeof *node->door);
    node->door->end = &node->door->longest;
    return listener_listen(node, node->options->address, "--addr", accepted, &node->door->listener, error);
}

void listener_stop_accepting(struct node *node)
{
    net_listener_close(node->door->listener);
    node->door->listener = NULL;
}

void listener_close(struct node *node)
{
    struct door *door = node->door;
    listener_stop_accepting(node);
    while (door->longest != NULL) close_longest(door);
}

enum error_code listener_listen(struct node *node, const char *address, const char *flag, net_accept accept,
                                struct net_listener **listener, struct error *error)
{
    char host[ADDRESS_MAX + 1];
    uint16_t port;
    if (!raft_address_split(address, host, &port))
        return error_set(error, ERROR_USAGE, "%s %s: an address is HOST:PORT", flag, address);
    return net_listen(node->net, host, port, accept, node, listener, error);
}
