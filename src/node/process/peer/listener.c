/*
 * The node's listening sockets. Other nodes and RPC clients connect to the same port, and their
 * first byte tells them apart. Until that byte arrives, a connection is unidentified. When there
 * are too many of those, the oldest is closed, so that idle connections cannot keep the other nodes
 * out.
 *
 * A TLS handshake counts as the memory of clients, and has a deadline. Once its hello has shown a
 * key of the cluster, it is not closed to make space for strangers.
 */
#include "node/process/internal.h"

#include "base/memory.h"
#include "node/protocol/wire/wire.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define WAITING_MIN  16 /* independent of clients_max, because other nodes connect here too */
#define HANDSHAKE_MS 20000
#define SWEEP_MS     1000

struct unidentified {
    struct node *node;
    struct net_stream *stream;
    uint64_t deadline_ms; /* for its handshake, if it has begun one */
    TAILQ_ENTRY(unidentified) link;
};

struct listeners {
    struct net_listener *listener;
    struct net_listener *http, *public_http, *local; /* null: there is no such port */
    TAILQ_HEAD(, unidentified) unidentified;         /* in order of arrival */
    size_t waiting;                                  /* how many are unidentified */
    uv_timer_t sweep_timer;                          /* runs while there are handshakes */
    struct log_gate log_gate;
    char local_path[4096];
};

static void report_closed(struct node *node, const struct net_stream *stream, const char *why)
{
    if (auth_required(node->server))
        events_audit(node->server, EVENT_DENIED, "", (struct slice){0}, slice_text("connect"),
                     net_stream_name(stream));
    if (net_may_log(node->net, &node->listeners->log_gate, NULL))
        log_write(LOG_LEVEL_WARN, "net", "closed a connection from %s: %s", net_stream_name(stream),
                  why);
}

static void reject_protocol(struct node *node, struct net_stream *stream, uint8_t first,
                            enum wire_protocol protocol)
{
    char why[128];
    const char *what = protocol == WIRE_PROTOCOL_TLS ? "TLS, and this node has no --secret-file"
                       : first >= 'A' && first <= 'Z'
                           ? "perhaps HTTP, which has its own port (--http-port)"
                           : "not a protocol of this port";
    snprintf(why, sizeof why, "its first byte, 0x%02x, is %s", first, what);
    report_closed(node, stream, why);
    net_stream_close(stream);
}

/* Tells a node without the secret why it is rejected, so that it can log the reason. */
static void reject_node(struct node *node, struct net_stream *stream)
{
    static const char why[] = "the cluster has a secret: start the node with --secret-file";
    struct wire_frame frame = {.type = WIRE_HELLO_REJECTED,
                               .rejected = {ERROR_UNAUTHORIZED, slice_text(why)}};
    report_closed(node, stream, "it is a node without this cluster's secret");
    buffer_append_text(net_stream_output(stream), WIRE_MAGIC);
    wire_encode(&frame, net_stream_output(stream));
    net_stream_finish(stream);
}

static void unidentified_free(struct unidentified *connection)
{
    TAILQ_REMOVE(&connection->node->listeners->unidentified, connection, link);
    connection->node->listeners->waiting--;
    memory_free(connection);
}

static void unidentified_close(struct unidentified *connection)
{
    net_stream_close(connection->stream);
    unidentified_free(connection);
}

static void close_late_handshakes(uv_timer_t *timer)
{
    struct node *node = timer->data;
    bool any = false;
    for (struct unidentified *at = TAILQ_FIRST(&node->listeners->unidentified), *next; at != NULL;
         at = next) {
        next = TAILQ_NEXT(at, link);
        const struct tls *tls = net_stream_tls(at->stream);
        if (tls == NULL || !tls_awaits_handshake(tls)) continue;
        any = true;
        if (net_loop_ms(node->net) < at->deadline_ms) continue;
        report_closed(node, at->stream, "it did not finish its TLS handshake in time");
        unidentified_close(at);
    }
    if (!any) uv_timer_stop(timer);
}

/* Calls `received` again when there are decrypted bytes. */
static void begin_handshake(struct unidentified *connection)
{
    struct node *node = connection->node;
    uv_timer_t *timer = &node->listeners->sweep_timer;
    connection->deadline_ms = net_loop_ms(node->net) + HANDSHAKE_MS;
    if (!uv_is_active((uv_handle_t *)timer))
        uv_timer_start(timer, close_late_handshakes, SWEEP_MS, SWEEP_MS);

    net_stream_track(connection->stream, NET_CLIENT);
    net_stream_await_input(connection->stream, true);
    net_stream_secure(connection->stream, auth_accept(node->server));
}

static void received(void *context)
{
    struct unidentified *connection = context;
    struct node *node = connection->node;
    struct net_stream *stream = connection->stream;
    uint8_t first = net_stream_input(stream).data[0];
    enum wire_protocol protocol = wire_protocol_of(first);
    const struct credential *credential = net_stream_credential(stream);

    if (protocol == WIRE_PROTOCOL_TLS && credential == NULL && auth_required(node->server)) {
        begin_handshake(connection);
        return;
    }

    unidentified_free(connection);
    net_stream_track(stream, NET_UNTRACKED); /* its next owner decides */
    bool is_node = credential != NULL && strcmp(credential->identity, "node") == 0 &&
                   auth_accepts(node->server, credential);
    if (protocol == WIRE_PROTOCOL_NODE && auth_required(node->server) && !is_node)
        reject_node(node, stream);
    else if (protocol == WIRE_PROTOCOL_NODE)
        peers_incoming(node, stream);
    else if (protocol == WIRE_PROTOCOL_RPC)
        server_accept(node->server, SERVER_RPC, stream);
    else
        reject_protocol(node, stream, first, protocol);
}

static void closed(void *context, const char *why)
{
    const struct unidentified *connection = context;
    if (net_stream_tls_failed(connection->stream))
        report_closed(connection->node, connection->stream, why);
    unidentified_free(context);
}

static const struct net_stream_events stream_events = {.received = received, .closed = closed};

/* Closes the oldest connection that is not proving a key. Only the first few are considered, which
 * bounds the search. */
static void close_oldest(struct listeners *listeners)
{
    struct unidentified *at = TAILQ_FIRST(&listeners->unidentified);
    for (int i = 0; i < WAITING_MIN && TAILQ_NEXT(at, link) != NULL; i++) {
        const struct tls *tls = net_stream_tls(at->stream);
        if (tls == NULL || !tls_is_proving_key(tls)) break;
        at = TAILQ_NEXT(at, link);
    }
    unidentified_close(at);
}

/* Unidentified connections, and those that are being closed, do not count as clients. Closes one of
 * them if there are too many, because they must not use up the descriptors that the store needs. */
static void shed_connection(struct node *node)
{
    if (net_counters(node->net).streams <= server_sockets_max(node->server)) return;
    if (node->listeners->waiting > WAITING_MIN)
        close_oldest(node->listeners);
    else
        net_shed(node->net);
}

static void accepted(void *context, struct net_stream *stream)
{
    struct node *node = context;
    struct listeners *listeners = node->listeners;
    if (listeners->waiting >= WAITING_MIN &&
        server_metrics(node->server)->clients + listeners->waiting >=
            server_clients_max(node->server))
        close_oldest(listeners);
    else
        shed_connection(node);
    struct unidentified *connection = memory_zero(1, sizeof *connection);
    connection->node = node;
    connection->stream = stream;
    TAILQ_INSERT_TAIL(&listeners->unidentified, connection, link);
    listeners->waiting++;
    net_stream_bind(stream, &stream_events, connection);
}

static void accepted_http(void *context, struct net_stream *stream)
{
    struct node *node = context;
    shed_connection(node);
    server_accept(node->server, SERVER_HTTP, stream);
}

static void accepted_public(void *context, struct net_stream *stream)
{
    struct node *node = context;
    shed_connection(node);
    server_accept(node->server, SERVER_PUBLIC, stream);
}

static void accepted_local(void *node, struct net_stream *stream)
{
    shed_connection(node);
    server_accept(((struct node *)node)->server, SERVER_LOCAL, stream);
}

/* Listens on "host:port", unless the address is null. An error names the flag that the address came
 * from. */
static enum error_code listen_on(struct node *node, const char *address, const char *flag,
                                 net_accept accept, struct net_listener **listener,
                                 struct error *error)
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
    struct listeners *listeners = node->listeners = memory_zero(1, sizeof *listeners);
    TAILQ_INIT(&listeners->unidentified);
    uv_timer_init(&node->loop, &listeners->sweep_timer);
    listeners->sweep_timer.data = node;

    if (listen_on(node, options->address, "--addr", accepted, &listeners->listener, error) !=
            ERROR_OK ||
        listen_on(node, options->http, "--http", accepted_http, &listeners->http, error) !=
            ERROR_OK ||
        listen_on(node, options->public_http, "--public-http", accepted_public,
                  &listeners->public_http, error) != ERROR_OK)
        return error->code;
    if (options->public_http != NULL)
        log_write(LOG_LEVEL_INFO, "node", "the app's public port is %s", options->public_http);

    snprintf(listeners->local_path, sizeof listeners->local_path, "%s/control.sock", options->data);
    if (net_listen_local(node->net, listeners->local_path, accepted_local, node, &listeners->local,
                         error) != ERROR_OK)
        log_write(LOG_LEVEL_WARN, "node", "%s: `moonclave repl` cannot run Lua on this node",
                  error->text);
    return ERROR_OK;
}

void listener_stop_accepting(struct node *node)
{
    struct listeners *listeners = node->listeners;
    net_listener_close(listeners->listener);
    net_listener_close(listeners->http);
    net_listener_close(listeners->public_http);
    listeners->listener = listeners->http = listeners->public_http = NULL;
}

void listener_close(struct node *node)
{
    struct listeners *listeners = node->listeners;
    if (listeners == NULL) return; /* the start has failed earlier */
    listener_stop_accepting(node);
    if (listeners->local != NULL) (void)unlink(listeners->local_path);
    net_listener_close(listeners->local);
    while (listeners->waiting > 0)
        close_oldest(listeners);
    uv_close((uv_handle_t *)&listeners->sweep_timer, NULL);
}
