/*
 * Each node has a copy of the subscriptions of all others, so that PUBSUB and PUBLISH count over
 * the whole cluster. Socket.IO, for example, takes that count as the number of servers whose
 * answers it must wait for.
 *
 * Subscriptions are not in the log, because they end with their connection or their node. A node
 * sends its whole list on each new connection to a peer, and then the changes. Each frame names the
 * one before it, and a peer that finds a gap asks for the whole list again.
 *
 * The reply to SUBSCRIBE or UNSUBSCRIBE is held until the peers have acknowledged the change. So
 * whatever the client does next, every node already counts correctly. A peer that does not respond
 * delays the reply by about a second, and is not waited for again until it has answered.
 *
 * A peer's subscriptions are dropped when its connection ends, or when it has been silent for five
 * seconds. These times are counted in ticks, so that a node which was stalled itself does not
 * conclude that its peers have failed.
 */
#include "redis/port/redis.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "protocol/wire/wire.h"

#include <assert.h>

#define TICK_MS      500
#define LATE_TICKS   3
#define SILENT_TICKS 10

struct peer {
    struct peer *next;
    struct raft_id id;
    uint64_t number; /* stands for the peer in the list of subscriptions */
    /* the last sequences that this node has sent to the peer, and that the peer has acknowledged;
     * sent 0: the next frame restarts the list */
    uint64_t sent, acknowledged;
    unsigned unanswered_ticks;
    uint64_t received; /* the peer's last sequence; 0: this node does not have its list */
    unsigned silent_ticks;
};

struct redis_remote {
    struct redis *redis;
    struct peer *peers;
    /* `changes` is a part of the whole list, for this peer; null: it is for all */
    struct peer *only;
    struct buffer changes;
    uint64_t sequence, last_number;
    struct deferred deferred;
    uv_timer_t timer;
};

static struct peer *peer_of(struct redis_remote *remote, const struct raft_id *id)
{
    struct peer **at = &remote->peers;
    while (*at != NULL && !raft_id_equal(&(*at)->id, id))
        at = &(*at)->next;
    if (*at == NULL) {
        *at = memory_zero(1, sizeof **at);
        **at = (struct peer){.id = *id, .number = ++remote->last_number};
    }
    return *at;
}

static bool is_connected(const struct redis_remote *remote, const struct peer *peer)
{
    const struct server_ports *ports = &remote->redis->server->ports;
    return ports->is_connected(ports->context, &peer->id);
}

/* ---- clients that wait for acknowledgements ---- */

/* Returns the sequence up to which all peers that answer have acknowledged. */
static uint64_t acknowledged_up_to(const struct redis_remote *remote)
{
    uint64_t sequence = remote->sequence;
    for (const struct peer *peer = remote->peers; peer != NULL; peer = peer->next) {
        bool awaited = peer->acknowledged < peer->sent && peer->unanswered_ticks < LATE_TICKS &&
                       is_connected(remote, peer);
        if (awaited && peer->acknowledged < sequence) sequence = peer->acknowledged;
    }
    return sequence;
}

static void release_clients(struct redis_remote *remote)
{
    uint64_t sequence = acknowledged_up_to(remote);
    for (struct redis_client *client = LIST_FIRST(&remote->redis->held), *next; client != NULL;
         client = next) {
        next = LIST_NEXT(client, held_link);
        if (client->announced > sequence) continue;
        LIST_REMOVE(client, held_link);
        client->announced = 0;
        buffer_append_slice(net_stream_output(client->base.stream), buffer_slice(&client->held));
        buffer_deinit(&client->held);
        connection_wake(client);
    }
}

/* ---- sending ---- */

/* A frame that cannot be sent leaves a gap, which the peer finds with the next one. */
static void send_changes(struct redis_remote *remote)
{
    const struct server_ports *ports = &remote->redis->server->ports;
    struct wire_frame frame = {WIRE_SUBSCRIPTIONS,
                               .subscriptions.changes = buffer_slice(&remote->changes)};
    remote->sequence++;
    for (struct peer *peer = remote->peers; peer != NULL; peer = peer->next) {
        if (remote->only != NULL && peer != remote->only) continue;
        frame.subscriptions.previous = peer->sent;
        frame.subscriptions.sequence = peer->sent = remote->sequence;
        ports->send_frame(ports->context, &peer->id, &frame);
    }
    buffer_deinit(&remote->changes);
}

static void send_list(struct redis_remote *remote, struct peer *peer)
{
    if (remote->changes.size > 0) send_changes(remote);
    remote->only = peer;
    peer->sent = 0;
    pubsub_announce_all(remote->redis);
    send_changes(remote);
    remote->only = NULL;
}

static void send_ack(struct server *server, const struct raft_id *to, uint64_t sequence)
{
    const struct wire_frame frame = {WIRE_SUBSCRIPTIONS_ACK, .subscriptions_ack = {sequence}};
    server->ports.send_frame(server->ports.context, to, &frame);
}

static void end_iteration(void *context)
{
    struct redis_remote *remote = context;
    if (remote->changes.size > 0) send_changes(remote);
    release_clients(remote);
}

/* Every change fits into a frame, because a name is shorter than entry_bytes_max. */
uint64_t remote_announce(struct redis *redis, bool added, bool pattern, struct slice name)
{
    struct redis_remote *remote = redis->remote;
    if (remote->peers == NULL) return 0;
    size_t max = redis->server->settings->entry_bytes_max / 2;
    if (remote->changes.size > 0 && remote->changes.size + name.size > max) send_changes(remote);
    mp_write_boolean(&remote->changes, added);
    mp_write_boolean(&remote->changes, pattern);
    mp_write_string(&remote->changes, name);
    net_defer(redis->server->net, &remote->deferred);
    return remote->sequence + 1;
}

void remote_connected(void *context, const struct raft_id *id)
{
    struct redis *redis = context;
    if (redis->remote == NULL) return;
    struct peer *peer = peer_of(redis->remote, id);
    peer->unanswered_ticks = 0;
    send_list(redis->remote, peer);
    /* An earlier acknowledgement could not be sent, because there was no connection. */
    if (peer->received != 0) send_ack(redis->server, id, peer->received);
}

/* ---- receiving ---- */

static void forget_list(struct redis_remote *remote, struct peer *peer)
{
    if (peer->received != 0) pubsub_forget_peer(remote->redis, peer->number);
    peer->received = 0;
}

static void take_changes(struct redis_remote *remote, struct peer *peer,
                         const struct wire_subscriptions *frame)
{
    struct mp_reader reader = mp_reader_of(frame->changes);
    struct slice name;
    bool added, pattern;
    if (frame->previous == 0) forget_list(remote, peer);
    if (frame->previous != peer->received || frame->sequence == 0) {
        send_ack(remote->redis->server, &peer->id, 0);
        return;
    }
    while (mp_read_boolean(&reader, &added) && mp_read_boolean(&reader, &pattern) &&
           mp_read_string(&reader, &name))
        pubsub_change_remote(remote->redis, peer->number, added, pattern, name);
    peer->received = frame->sequence;
    send_ack(remote->redis->server, &peer->id, peer->received);
}

static void take_ack(struct redis_remote *remote, struct peer *peer, uint64_t sequence)
{
    peer->unanswered_ticks = 0;
    if (sequence == 0) send_list(remote, peer);
    /* A higher sequence was meant for an earlier process of this node. */
    else if (sequence <= peer->sent)
        peer->acknowledged = sequence;
    net_defer(remote->redis->server->net, &remote->deferred);
}

void remote_frame(void *context, const struct raft_id *from, const struct wire_frame *frame)
{
    struct redis *redis = context;
    if (redis->remote == NULL) {
        if (frame->type == WIRE_SUBSCRIPTIONS)
            send_ack(redis->server, from, frame->subscriptions.sequence);
        return;
    }
    struct redis_remote *remote = redis->remote;
    struct peer *peer = peer_of(remote, from);
    peer->silent_ticks = 0;
    if (frame->type == WIRE_SUBSCRIPTIONS)
        take_changes(remote, peer, &frame->subscriptions);
    else
        take_ack(remote, peer, frame->subscriptions_ack.sequence);
}

void remote_closed(void *context, const struct raft_id *id)
{
    struct redis *redis = context;
    if (redis->remote == NULL) return;
    struct peer *peer = peer_of(redis->remote, id);
    forget_list(redis->remote, peer);
    peer->unanswered_ticks = LATE_TICKS;
    net_defer(redis->server->net, &redis->remote->deferred);
}

/* ---- time ---- */

/* The frame of each tick shows that this node is alive, and lets a peer find a gap. */
static void tick(uv_timer_t *timer)
{
    struct redis_remote *remote = timer->data;
    for (struct peer **at = &remote->peers, *peer; (peer = *at) != NULL;) {
        if (peer->acknowledged < peer->sent && peer->unanswered_ticks < LATE_TICKS)
            peer->unanswered_ticks++;
        if (++peer->silent_ticks >= SILENT_TICKS) forget_list(remote, peer);
        if (peer->received != 0 || is_connected(remote, peer)) {
            at = &peer->next;
        } else {
            *at = peer->next;
            memory_free(peer);
        }
    }
    send_changes(remote);
    net_defer(remote->redis->server->net, &remote->deferred);
}

void remote_open(struct redis *redis)
{
    struct redis_remote *remote = redis->remote = memory_zero(1, sizeof *remote);
    remote->redis = redis;
    remote->deferred = (struct deferred){.run = end_iteration, .context = remote};
    uv_timer_init(redis->server->options.loop, &remote->timer);
    remote->timer.data = remote;
    uv_timer_start(&remote->timer, tick, TICK_MS, TICK_MS);
}

void remote_close(struct redis *redis)
{
    struct redis_remote *remote = redis->remote;
    assert(LIST_EMPTY(&redis->held));
    for (struct peer *peer; (peer = remote->peers) != NULL; memory_free(peer)) {
        remote->peers = peer->next;
        forget_list(remote, peer);
    }
    net_cancel_deferred(redis->server->net, &remote->deferred);
    buffer_deinit(&remote->changes);
    uv_close((uv_handle_t *)&remote->timer, net_free_data);
}
