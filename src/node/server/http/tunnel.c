/*
 * Serves an HTTP request that has arrived over msgpack-RPC, so that the REPL can call the app's
 * routes without access to the HTTP port, and without sending a token in the clear. The request
 * goes through a socket pair to an ordinary HTTP connection. It therefore has only the rights that
 * its own headers prove. The response is complete when that connection ends.
 */
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/server/http/web.h"

#include <errno.h>
#include <sys/socket.h>
#include <unistd.h>

#define RESPONSE_BYTES_MAX (16u << 20)

struct tunnel {
    struct connection *client;
    struct net_stream *stream;
    uint64_t request_id;
    int far_end; /* until the HTTP connection has taken it; then -1 */
    struct deferred accept;
};

static void tunnel_free(void *context)
{
    struct tunnel *tunnel = context;
    net_cancel_deferred(&tunnel->accept);
    if (tunnel->far_end >= 0) close(tunnel->far_end);
    net_stream_close(tunnel->stream);
    memory_free(tunnel);
}

static void finish(struct tunnel *tunnel, const struct reply *reply)
{
    const struct pending pending = pending_remove(tunnel->client->server, tunnel->request_id);
    tunnel->client->type->reply(tunnel->client, pending.id, reply);
    tunnel_free(tunnel);
}

/* The route may have run, so the error must not be one that denies any effect. */
static void fail(struct tunnel *tunnel, const char *why)
{
    char text[ERROR_TEXT_MAX];
    snprintf(text, sizeof text, "the route may have run, but its response was not read: %s", why);
    finish(tunnel, server_error(tunnel->client->server, ERROR_INTERNAL, text));
}

static void received(void *context)
{
    struct tunnel *tunnel = context;
    if (net_stream_input(tunnel->stream).size > RESPONSE_BYTES_MAX)
        fail(tunnel, "it is too large, so use the HTTP port");
}

static void ended(void *context)
{
    struct tunnel *tunnel = context;
    struct buffer body = {0};
    mp_write_string(&body, net_stream_input(tunnel->stream));
    finish(tunnel, &(struct reply){ERROR_OK, .body = buffer_slice(&body)});
    buffer_deinit(&body);
}

static void closed(void *context, const char *why)
{
    struct tunnel *tunnel = context;
    tunnel->stream = nullptr;
    fail(tunnel, why);
}

/* On a full node, a new connection closes another, which may be the tunnel's own client. So this
 * does not run while that client is being served, and the tunnel may be gone afterwards. */
static void accept_far_end(void *context)
{
    struct tunnel *tunnel = context;
    struct server *server = tunnel->client->server;
    struct net_stream *stream = net_stream_open(server->net, tunnel->far_end);
    tunnel->far_end = -1;
    web_accept(server, stream, SERVER_TUNNEL, web_dispatch);
}

enum error_code tunnel_begin(struct connection *client, uint64_t id, struct slice request,
                             struct error *error)
{
    static const struct net_stream_events events = {received, ended, .closed = closed};
    struct server *server = client->server;
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) != 0)
        return error_set(error, ERROR_OVERLOADED, "no socket is left: %s", strerror(errno));

    struct tunnel *tunnel = memory_alloc(sizeof *tunnel);
    const struct pending pending = {.owner = tunnel, .id = id, .cancel = tunnel_free};
    *tunnel = (struct tunnel){client, net_stream_open(server->net, ends[0]),
                              pending_add(server, &client->pending, pending), ends[1],
                              .accept = {.run = accept_far_end, .context = tunnel}};
    net_stream_bind(tunnel->stream, &events, tunnel);
    net_stream_track(tunnel->stream, NET_CLIENT);
    buffer_append_slice(net_stream_output(tunnel->stream), request);
    net_defer(server->net, &tunnel->accept);
    return ERROR_OK;
}
