/*
 * Outgoing connections that reconnect. A peer resolves its name, connects, and gives the stream to
 * its owner. When the stream is lost, the peer waits and begins again.
 *
 * The wait doubles from 20 ms to 1 s and is shortened by a random amount of up to half, so that
 * nodes that lost each other at the same time do not reconnect at the same time. An address that
 * does not respond within 2 s is given up; the system would wait for minutes. After a connection
 * that has worked for a while, the first attempt is made at once, because a refused connection
 * tells the owner that the process has ended.
 *
 * A name may have several addresses, some of them dead (::1 and 127.0.0.1, an old line in the hosts
 * file). They are tried in the resolver's order, the next one after a quarter of a second (RFC 8305
 * §5) or as soon as the last one has failed; the first to connect is used. The next attempt begins
 * with the address that worked or, if that was not a node, with the one after it. The address from
 * which the peer has connected to this node is tried as well (net_peer_seen).
 */
#include "node/net/internal.h"

#include "base/memory.h"
#include "base/random.h"
#include "raft/types/identity.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#define BACKOFF_MS_MIN  20
#define BACKOFF_MS_MAX  1000
#define ATTEMPT_MS_MAX  2000
#define NEXT_ADDRESS_MS 250

enum peer_state { PEER_WAITING, PEER_RESOLVING, PEER_CONNECTING, PEER_UP, PEER_CLOSED };

struct net_peer {
    struct net *net;
    /* While waiting, the backoff. While connecting, the delay before the next address or the
     * timeout. While up, the time limit for net_peer_confirm. */
    uv_timer_t timer;
    struct net_lookup *lookup;      /* in progress, or null; it may outlast its attempt */
    bool confirmed;                 /* net_peer_confirm was called for the current connection */
    uint64_t up_ms;                 /* when that connection was made */
    bool refused;                   /* an address has refused the current attempt */
    struct net_addresses addresses; /* of the current attempt */
    /* The stream of each address that is being tried, or null. */
    struct net_stream *streams[NET_ADDRESSES_MAX];
    size_t tried;                 /* addresses tried so far, starting at `first` */
    size_t first;                 /* where the next attempt begins */
    struct sockaddr_storage seen; /* from net_peer_seen, with the peer's port; zero: none */
    enum peer_state state;
    uint64_t backoff_ms;
    struct random random;
    const struct net_peer_events *events;
    void *context;
    char host[ADDRESS_MAX + 1];
    uint16_t port;
};

static void attempt(uv_timer_t *timer);

static void wait_and_retry(struct net_peer *peer)
{
    uint64_t wait_ms = peer->backoff_ms - random_below(&peer->random, peer->backoff_ms / 2 + 1);
    peer->backoff_ms *= 2;
    if (peer->backoff_ms > BACKOFF_MS_MAX) peer->backoff_ms = BACKOFF_MS_MAX;
    peer->state = PEER_WAITING;
    uv_timer_start(&peer->timer, attempt, wait_ms, 0);
}

static void close_streams(struct net_peer *peer)
{
    for (size_t i = 0; i < NET_ADDRESSES_MAX; i++) {
        net_stream_close(peer->streams[i]);
        peer->streams[i] = NULL;
    }
}

static void attempt_failed(struct net_peer *peer, const char *why)
{
    peer->seen = (struct sockaddr_storage){0};
    wait_and_retry(peer);
    peer->events->failed(peer->context, why);
    if (peer->refused && peer->state == PEER_WAITING && peer->events->refused)
        peer->events->refused(peer->context);
}

static void attempt_timed_out(uv_timer_t *timer)
{
    struct net_peer *peer = timer->data;
    close_streams(peer);
    attempt_failed(peer, "no answer in time");
}

/* The program at that address accepts connections but does not respond, as port forwarders do. */
static void greeting_timed_out(uv_timer_t *timer)
{
    struct net_peer *peer = timer->data;
    peer->events->silent(peer->context);
}

static void connect_next(struct net_peer *peer, int status);

/* Also called for streams that were given up, with UV_ECANCELED: the peer may be gone then. */
static void connected(uv_connect_t *request, int status)
{
    struct net_stream *stream = request->data;
    if (stream->closing) return;

    struct net_peer *peer = stream->context;
    size_t index = 0;
    while (peer->streams[index] != stream)
        index++;
    assert(peer->state == PEER_CONNECTING && index < NET_ADDRESSES_MAX);
    peer->streams[index] = NULL;

    if (status == 0) status = stream_begin(stream, false);
    if (status != 0) {
        net_stream_close(stream);
        if (status == UV_ECONNREFUSED) peer->refused = true;
        connect_next(peer, status);
        return;
    }

    close_streams(peer);
    uv_timer_start(&peer->timer, greeting_timed_out, ATTEMPT_MS_MAX, 0);
    peer->state = PEER_UP;
    peer->first = index;
    peer->confirmed = false;
    peer->up_ms = uv_now(peer->net->loop);
    peer->events->connected(peer->context, stream);
}

static void try_next_address(uv_timer_t *timer)
{
    connect_next(timer->data, 0);
}

static bool is_connecting(const struct net_peer *peer)
{
    for (size_t i = 0; i < NET_ADDRESSES_MAX; i++) {
        if (peer->streams[i] != NULL) return true;
    }
    return false;
}

/* Connects to the next address. `status` says why the previous address could not be reached. */
static void connect_next(struct net_peer *peer, int status)
{
    const struct net_addresses *addresses = &peer->addresses;
    peer->state = PEER_CONNECTING;

    while (peer->tried < addresses->count) {
        size_t index = (peer->first + peer->tried++) % addresses->count;
        struct net_stream *stream = stream_new(peer->net);
        stream->context = peer;
        status = uv_tcp_connect(&stream->connect, &stream->tcp,
                                (const struct sockaddr *)&addresses->items[index], connected);
        if (status == 0) {
            bool last = peer->tried == addresses->count;
            peer->streams[index] = stream;
            uv_timer_start(&peer->timer, last ? attempt_timed_out : try_next_address,
                           last ? ATTEMPT_MS_MAX : NEXT_ADDRESS_MS, 0);
            return;
        }
        net_stream_close(stream);
    }

    if (is_connecting(peer))
        uv_timer_start(&peer->timer, attempt_timed_out, ATTEMPT_MS_MAX, 0);
    else
        attempt_failed(peer, uv_strerror(status));
}

/* Appends `seen` to the addresses of the attempt. Returns false if there is none, or it is among
 * them. */
static bool add_seen(struct net_peer *peer)
{
    struct net_addresses *addresses = &peer->addresses;
    if (peer->seen.ss_family == AF_UNSPEC || addresses->count == NET_ADDRESSES_MAX) return false;
    for (size_t i = 0; i < addresses->count; i++) {
        if (memcmp(&addresses->items[i], &peer->seen, sizeof peer->seen) == 0) return false;
    }
    addresses->items[addresses->count++] = peer->seen;
    return true;
}

/* A result is used even after its attempt has timed out, because all may be this slow. */
static void resolved(void *context, int status, const struct net_addresses *addresses)
{
    struct net_peer *peer = context;
    peer->lookup = NULL;
    peer->addresses = *addresses;
    add_seen(peer);
    connect_next(peer, status);
}

static void attempt(uv_timer_t *timer)
{
    struct net_peer *peer = timer->data;
    assert(peer->state == PEER_WAITING);
    if (peer->lookup != NULL) {
        wait_and_retry(peer);
        return;
    }

    uv_timer_start(&peer->timer, attempt_timed_out, ATTEMPT_MS_MAX, 0);
    peer->tried = 0;
    peer->refused = false;

    if (net_address_numeric(peer->host, peer->port, &peer->addresses.items[0])) {
        peer->addresses.count = 1;
        connect_next(peer, 0);
        return;
    }

    peer->state = PEER_RESOLVING;
    peer->lookup = net_lookup_start(peer->net, peer->host, peer->port, resolved, peer);
    if (peer->lookup == NULL) attempt_failed(peer, "cannot start a thread to look up the name");
}

struct net_peer *net_peer_new(struct net *net, const char *host, uint16_t port, uint64_t seed,
                              const struct net_peer_events *events, void *context)
{
    struct net_peer *peer = memory_zero(1, sizeof *peer);
    peer->net = net;
    peer->events = events;
    peer->context = context;
    peer->port = port;
    peer->backoff_ms = BACKOFF_MS_MIN;
    snprintf(peer->host, sizeof peer->host, "%s", host);
    random_init(&peer->random, seed);
    uv_timer_init(net->loop, &peer->timer);
    peer->timer.data = peer;
    /* The first attempt is an event like the others: not made within this call. */
    peer->state = PEER_WAITING;
    uv_timer_start(&peer->timer, attempt, 0, 0);
    return peer;
}

void net_peer_lost(struct net_peer *peer)
{
    assert(peer->state == PEER_UP);
    if (!peer->confirmed) peer->first++;
    if (!peer->confirmed && peer->first == peer->addresses.count)
        peer->seen = (struct sockaddr_storage){0};
    wait_and_retry(peer);
    if (peer->confirmed && uv_now(peer->net->loop) - peer->up_ms >= BACKOFF_MS_MIN)
        net_peer_retry_now(peer);
}

void net_peer_confirm(struct net_peer *peer)
{
    peer->confirmed = true;
    peer->backoff_ms = BACKOFF_MS_MIN;
    if (peer->state == PEER_UP) uv_timer_stop(&peer->timer);
}

void net_peer_retry_now(struct net_peer *peer)
{
    if (peer->state != PEER_WAITING) return;
    peer->backoff_ms = BACKOFF_MS_MIN;
    uv_timer_start(&peer->timer, attempt, 0, 0);
}

void net_peer_seen(struct net_peer *peer, const char *ip)
{
    struct sockaddr_storage source = {0};
    if (net_address_numeric(peer->host, peer->port, &(struct sockaddr_storage){0})) return;
    if (!net_address_numeric(ip, peer->port, &source)) return;
    peer->seen = source;
    if (peer->state != PEER_CONNECTING || !add_seen(peer)) return;
    /* An old address may never answer, so the attempt begins again with the new address. */
    close_streams(peer);
    peer->first = peer->addresses.count - 1;
    peer->tried = 0;
    connect_next(peer, 0);
}

void net_peer_close(struct net_peer *peer)
{
    if (peer == NULL) return;
    assert(peer->state != PEER_CLOSED);
    close_streams(peer);
    if (peer->lookup != NULL) net_lookup_cancel(peer->lookup);
    peer->state = PEER_CLOSED;
    uv_close((uv_handle_t *)&peer->timer, net_free_data);
}
