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
#include <unistd.h>

#define WAITING_MIN    16 /* independent of clients_max, because other nodes connect here too */
#define BEYOND_CLIENTS 64 /* connections besides clients_max: half of the descriptors that node.c keeps spare */

struct knock {
    struct node *node;
    struct net_stream *stream;
    struct knock *next, **back; /* back: the pointer that leads here */
};

struct door {
    struct net_listener *listener;
    struct net_listener *http, *redis, *local; /* null: there is no such port */
    struct knock *longest, **end;              /* in order of arrival */
    size_t waiting;
    struct log_gate strange;
    char local_path[4096];
};

static void say_closed(struct node *node, const struct net_stream *stream, const char *why)
{
    if (auth_required(node->server))
        events_audit(node->server, EVENT_DENIED, "", slice_text("connect"), net_stream_name(stream));
    if (net_may_log(node->net, &node->door->strange, NULL))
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
    if (language == WIRE_PROTOCOL_TLS && credential == NULL && auth_required(node->server)) {
        net_stream_secure(stream, auth_accept(node->server)); /* called again with the decrypted bytes */
        return;
    }
    knock_free(knock);
    bool is_node =
        credential != NULL && strcmp(credential->identity, "node") == 0 && auth_accepts(node->server, credential);
    if (language == WIRE_PROTOCOL_NODE && auth_required(node->server) && !is_node)
        refuse_node(node, stream);
    else if (language == WIRE_PROTOCOL_NODE)
        peers_incoming(node, stream);
    else if (language == WIRE_PROTOCOL_RPC)
        server_accept(node->server, SERVER_RPC, stream);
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
static void listener_shed(struct node *node)
{
    if (net_counters(node->net).streams <= server_clients_max(node->server) + BEYOND_CLIENTS) return;
    if (node->door->waiting > WAITING_MIN)
        close_longest(node->door);
    else
        net_shed(node->net);
}

static void accepted(void *context, struct net_stream *stream)
{
    struct node *node = context;
    struct door *door = node->door;
    if (door->waiting >= WAITING_MIN &&
        server_clients(node->server) + door->waiting >= server_clients_max(node->server))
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

static void accepted_http(void *context, struct net_stream *stream)
{
    struct node *node = context;
    listener_shed(node);
    server_accept(node->server, SERVER_HTTP, stream);
}

static void accepted_redis(void *context, struct net_stream *stream)
{
    struct node *node = context;
    listener_shed(node);
    server_accept(node->server, SERVER_REDIS, stream);
}

static void accepted_local(void *node, struct net_stream *stream)
{
    server_accept(((struct node *)node)->server, SERVER_LOCAL, stream);
}

/* Listens on "host:port", unless the address is null. An error names the flag that the address came from. */
static enum error_code listener_listen(struct node *node, const char *address, const char *flag, net_accept accept,
                                       struct net_listener **listener, struct error *error)
{
    char host[ADDRESS_MAX + 1];
    uint16_t port;
    if (address == NULL) return ERROR_OK;
    if (!raft_address_split(address, host, &port))
        return error_set(error, ERROR_USAGE, "%s %s: an address is HOST:PORT", flag, address);
    return net_listen(node->net, host, port, accept, node, listener, error);
}

enum error_code listener_open(struct node *node, struct error *error)
{
    const struct node_options *options = node->options;
    struct door *door = node->door = memory_zero(1, sizeof *door);
    door->end = &door->longest;
    if (listener_listen(node, options->address, "--addr", accepted, &door->listener, error) != ERROR_OK ||
        listener_listen(node, options->http, "--http", accepted_http, &door->http, error) != ERROR_OK ||
        listener_listen(node, options->redis, "--redis", accepted_redis, &door->redis, error) != ERROR_OK)
        return error->code;
    snprintf(door->local_path, sizeof door->local_path, "%s/control.sock", options->data);
    if (net_listen_local(node->net, door->local_path, accepted_local, node, &door->local, error) != ERROR_OK)
        log_write(LOG_LEVEL_WARN, "node", "%s: `moonclave repl` cannot run Lua on this node", error->text);
    return ERROR_OK;
}

void listener_stop_accepting(struct node *node)
{
    net_listener_close(node->door->listener);
    net_listener_close(node->door->http);
    net_listener_close(node->door->redis);
    node->door->listener = node->door->http = node->door->redis = NULL;
}

void listener_close(struct node *node)
{
    struct door *door = node->door;
    if (door == NULL) return; /* the start has failed earlier */
    listener_stop_accepting(node);
    if (door->local != NULL) (void)unlink(door->local_path);
    net_listener_close(door->local);
    while (door->longest != NULL) close_longest(door);
}
