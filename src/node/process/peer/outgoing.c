/*
 * The connections that this node opens to other nodes, and the messages that it sends on them.
 * peers.h describes the protocol.
 *
 * A message is dropped if the connection is not ready, or if its queue is full. That is safe
 * because Raft sends its messages again. When a connection breaks, the host is told that messages
 * to that node may have been lost.
 */
#include "node/process/peer/peers.h"

#include "base/memory.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

/* ---- sending ---- */

static struct outgoing *peers_find(struct peers *peers, const struct raft_id *id)
{
    for (size_t i = 0; i < peers->count; i++) {
        if (raft_id_equal(&peers->outgoing[i]->id, id)) return peers->outgoing[i];
    }
    return NULL;
}

/* Returns false if the peer's queue is full. A peer that does not read must not use up this node's
 * memory. */
static bool can_queue(struct outgoing *peer)
{
    struct node *node = peer->node;
    if (net_stream_queued(peer->stream) <= node->options->settings.peer_queue_bytes_max)
        return true;
    if (net_may_log(node->net, &peer->gate, NULL))
        log_write(LOG_LEVEL_WARN, "net", "%s at %s does not read: messages to it are dropped",
                  peer->id.text, peer->address);
    net_defer(node->net, &peer->report);
    return false;
}

/* Query results may take only an eighth of the queue, so that they never cause Raft's messages to
 * be dropped. */
bool peers_is_behind(void *context, const struct raft_id *id)
{
    const struct node *node = context;
    const struct outgoing *peer = peers_find(node->peers, id);
    return peer != NULL && peer->ready &&
           net_stream_queued(peer->stream) > node->options->settings.peer_queue_bytes_max / 8;
}

bool peers_send_frame(struct node *node, const struct raft_id *to, const struct wire_frame *frame)
{
    struct outgoing *peer = peers_find(node->peers, to);
    if (peer == NULL || !peer->ready || !can_queue(peer)) return false;
    wire_encode(frame, net_stream_output(peer->stream));
    return true;
}

bool peers_connected(const struct node *node, const struct raft_id *id)
{
    const struct outgoing *peer = peers_find(node->peers, id);
    return peer != NULL && peer->ready;
}

void peers_send(void *node, const struct raft_message *message)
{
    const struct wire_frame frame = {(enum wire_type)message->type, .message = *message};
    if (message->urgent && incoming_send(node, &message->to, &frame)) return;
    (void)peers_send_frame(node, &message->to, &frame);
}

/* Tells the host that a forwarded request was not sent, and so was certainly not executed. This is
 * a deferred call, because a port must not call the host. */
static void return_forward(void *context)
{
    struct deferred_bytes *unsent = context;
    struct node *node = unsent->node;
    struct identity to = {0};
    struct buffer body = {0};
    memcpy(to.id, unsent->bytes.data, unsent->bytes.size);
    reply_write_error(&body, ERROR_UNAVAILABLE,
                      "the leader cannot be reached from this node: try again");
    const struct reply reply = {ERROR_UNAVAILABLE, .body = buffer_slice(&body)};
    if (node->peers != NULL) host_forward_reply(node->host, &to, unsent->request_id, &reply);
    buffer_deinit(&body);
    memory_free(unsent);
}

void peers_forward(void *node, const struct raft_id *to, uint64_t request_id,
                   const struct request *request)
{
    const struct wire_frame frame = {.type = WIRE_FORWARD, .forward = {request_id, *request}};
    if (!peers_send_frame(node, to, &frame))
        node_defer_bytes(node, return_forward, request_id, slice_text(to->text));
}

/* If the reply is not sent, the client will be told that the outcome is unknown. */
void peers_forward_reply(void *node, const struct raft_id *to, uint64_t request_id,
                         const struct reply *reply)
{
    (void)peers_send_frame(
        node, to, &(struct wire_frame){WIRE_FORWARD_REPLY, .forward_reply = {request_id, *reply}});
}

void peers_send_clock_request(void *node, const struct raft_id *to)
{
    (void)peers_send_frame(node, to, &(struct wire_frame){.type = WIRE_CLOCK_REQUEST});
}

void peers_send_state_note(void *node, const struct raft_id *to, struct slice note)
{
    (void)peers_send_frame(node, to, &(struct wire_frame){WIRE_STATE_NOTE, .state_note = {note}});
}

void peers_resend_hello(struct node *node)
{
    struct peers *peers = node->peers;
    for (size_t i = 0; i < peers->count; i++) {
        /* A peer that has not answered the first hello yet also gets the new hello, because the
         * first is out of date. */
        struct outgoing *peer = peers->outgoing[i];
        if (peer->stream != NULL) peers_write_hello(node, net_stream_output(peer->stream));
    }
    incoming_resend_hello(node);
}

void peers_trim(struct node *node)
{
    for (size_t i = 0; node->peers != NULL && i < node->peers->count; i++) {
        if (node->peers->outgoing[i]->stream != NULL)
            net_stream_trim(node->peers->outgoing[i]->stream);
    }
}

void peers_write_hello(struct node *node, struct buffer *out)
{
    struct wire_frame frame = {.type = WIRE_HELLO};
    host_hello(node->host, &frame.hello);
    wire_encode(&frame, out);
}

void peers_retry_now(struct node *node, const struct hello *hello, const char *ip)
{
    struct peers *peers = node->peers;
    for (size_t i = 0; i < peers->count; i++) {
        struct outgoing *peer = peers->outgoing[i];
        bool is = strcmp(peer->id.text, hello->identity.id) == 0 ||
                  strcmp(peer->address, hello->address) == 0;
        if (!is || peer->connection == NULL) continue;
        net_peer_retry_now(peer->connection);
        net_peer_seen(peer->connection, ip);
    }
}

static void report_lost(void *context)
{
    struct outgoing *peer = context;
    host_peer_lost(peer->node->host, &peer->id);
}

/* ---- one outgoing connection ---- */

static void disconnect(struct outgoing *peer)
{
    net_stream_close(peer->stream);
    frames_reset(&peer->frames);
    peer->stream = NULL;
    peer->ready = false;
    peer->silence = (struct silence){0};
}

/* Closes the connection of a hint if its address belongs to a node that is already connected,
 * because that node would replace the first connection with the second. Returns true if the
 * connection was closed. */
static bool retire(struct outgoing *peer)
{
    if (!peer->hint || peer->connection == NULL || raft_id_none(&peer->id) ||
        peers_find(peer->node->peers, &peer->id) == peer)
        return false;
    disconnect(peer);
    net_peer_close(peer->connection);
    peer->connection = NULL;
    return true;
}

static void attempt_failed(void *context, const char *why)
{
    struct outgoing *peer = context;
    if (peer->failed_before) return; /* log only the first of a series of failures */
    peer->failed_before = true;
    log_write(LOG_LEVEL_INFO, "net", "cannot reach %s%s%s: %s; still trying", peer->id.text,
              raft_id_none(&peer->id) ? "" : " at ", peer->address, why);
}

/* Closes a connection that cannot be used, and schedules another attempt. The reason is logged, but
 * not on every attempt. */
static void drop_connection(struct outgoing *peer, enum log_level level, const char *why)
{
    bool was_ready = peer->ready;
    if (level == LOG_LEVEL_DEBUG || net_may_log(peer->node->net, &peer->gate, why))
        log_write(level, "net", "no connection to %s%s%s: %s", peer->id.text,
                  raft_id_none(&peer->id) ? "" : " at ", peer->address, why);
    disconnect(peer);
    net_peer_lost(peer->connection);
    if (was_ready) host_peer_lost(peer->node->host, &peer->id);
}

static void silent(void *context)
{
    drop_connection(context, LOG_LEVEL_WARN,
                    "a program accepts connections there, but does not answer as a node");
}

/* Reports that the peer is gone, unless its own connection to this node is still open. In that case
 * it may have another address, or it may be stopping. */
static void connection_refused(void *context)
{
    struct outgoing *peer = context;
    if (!incoming_from(peer->node, &peer->id)) host_peer_gone(peer->node->host, &peer->id);
}

static void outgoing_free(struct outgoing *peer)
{
    if (peer == NULL) return;
    outgoing_free(peer->next);
    net_cancel_deferred(&peer->report);
    disconnect(peer);
    net_peer_close(peer->connection);
    memory_free(peer);
}

/* Replaces the connection that uses the old secret. The messages in its queue are still sent. */
static void replace_previous(struct outgoing *peer)
{
    struct outgoing *previous = peer->previous, **at = peer->node->peers->outgoing;
    peer->previous = previous->next = NULL;
    peer->hint = previous->hint;
    while (*at != previous)
        at++;
    *at = peer;
    if (previous->stream != NULL) net_stream_finish(previous->stream);
    previous->stream = NULL;
    outgoing_free(previous);
}

static void hello_received(struct outgoing *peer, const struct hello *hello)
{
    struct node *node = peer->node;
    struct error error = {.text = ""};
    if (strcmp(hello->identity.id, node->options->id) == 0) {
        drop_connection(peer, LOG_LEVEL_WARN,
                        "it has this node's id: either the address leads back here, or two nodes "
                        "have the same id");
        return;
    }

    enum error_code code = host_receive_hello(node->host, hello, &error);
    if (code != ERROR_OK) {
        drop_connection(peer, code == ERROR_UNAVAILABLE ? LOG_LEVEL_DEBUG : LOG_LEVEL_WARN,
                        error.text);
        return;
    }

    if (!raft_id_none(&peer->id) && strcmp(hello->identity.id, peer->id.text) != 0) {
        error_set(&error, ERROR_ID_MISMATCH, "another node answers at this address: %s",
                  hello->identity.id);
        /* the host has noted where that node is */
        drop_connection(peer, LOG_LEVEL_WARN, error.text);
        return;
    }

    if (raft_id_none(&peer->id)) peer->id = raft_id_of(hello->identity.id);
    if (retire(peer)) return;

    bool first = !peer->ready;
    if (first)
        log_write(LOG_LEVEL_INFO, "net", "connected to %s at %s", peer->id.text, peer->address);
    peer->ready = true;
    peer->from = hello->identity;
    peer->failed_before = false;
    net_peer_confirm(peer->connection);

    if (peer->previous != NULL) replace_previous(peer);
    if (!first) return;
    host_peer_reached(node->host, &peer->id);
}

static void rejected(struct outgoing *peer, const struct wire_frame *frame)
{
    struct error why, reason;
    enum error_code code = frame->rejected.code;
    int size = (int)(frame->rejected.text.size < ERROR_TEXT_MAX ? frame->rejected.text.size
                                                                : ERROR_TEXT_MAX);
    error_set(&reason, code, "%.*s", size, (const char *)frame->rejected.text.data);
    error_set(&why, code, "it rejects this node: %s", reason.text);
    drop_connection(peer, code == ERROR_UNAVAILABLE ? LOG_LEVEL_DEBUG : LOG_LEVEL_WARN, why.text);
    host_rejected(peer->node->host, &peer->id, code, reason.text);
}

/* Tries the IP address at which a third node has seen a peer, unless this node has a connection to
 * or from that peer itself. */
static void seen_received(struct node *node, const struct wire_frame *frame)
{
    for (size_t i = 0; i < node->peers->count; i++) {
        struct outgoing *peer = node->peers->outgoing[i];
        if (peer->connection == NULL || peer->ready ||
            strcmp(peer->address, frame->seen.address) != 0)
            continue;
        if (incoming_from(node, &peer->id) != NULL) continue;
        net_peer_retry_now(peer->connection);
        net_peer_seen(peer->connection, frame->seen.ip);
    }
}

static bool frame_received(void *context, const struct wire_frame *frame, struct error *error)
{
    struct outgoing *peer = context;
    if (peer->ready && wire_is_message(frame->type))
        return peers_receive(peer->node, &peer->from, frame, error);
    if (frame->type == WIRE_HELLO) {
        hello_received(context, &frame->hello);
    } else if (frame->type == WIRE_HELLO_REJECTED) {
        rejected(context, frame);
    } else if (frame->type == WIRE_SEEN && peer->ready) {
        seen_received(peer->node, frame);
    } else if (frame->type != WIRE_ALIVE || !peer->ready) {
        error_set(error, ERROR_BAD_REQUEST,
                  "it sent a message on a connection that only this node may use");
        return false;
    }
    return true;
}

static void received(void *context)
{
    struct outgoing *peer = context;
    struct error error;
    peer->silence.ms = 0;
    if (frames_read(peer->node, &peer->stream, &peer->frames, frame_received, peer, &error)) return;
    if (peer->ready) peers_note_protocol_error(peer->node, &peer->id, &error);
    drop_connection(peer, LOG_LEVEL_WARN, error.text);
}

static void closed(void *context, const char *why)
{
    struct outgoing *peer = context;
    bool was_ready = peer->ready;
    disconnect(peer);
    net_peer_lost(peer->connection);
    if (!was_ready) {
        attempt_failed(peer, why);
        return;
    }
    log_write(LOG_LEVEL_INFO, "net", "lost %s at %s: %s", peer->id.text, peer->address, why);
    host_peer_lost(peer->node->host, &peer->id);
}

static const struct net_stream_events stream_events = {.received = received, .closed = closed};

static void connected(void *context, struct net_stream *stream)
{
    struct outgoing *peer = context;
    struct node *node = peer->node;
    peer->stream = stream;
    peer->ready = false;
    net_stream_keep_buffers(stream);
    net_stream_bind(stream, &stream_events, peer);
    struct tls *tls = auth_connect(node->server);
    if (tls != NULL) net_stream_secure(stream, tls);
    buffer_append_text(net_stream_output(stream), WIRE_MAGIC);
    peers_write_hello(node, net_stream_output(stream));
    silence_write_alive(stream);
}

static const struct net_peer_events peer_events = {connected, attempt_failed, silent,
                                                   connection_refused};

static struct outgoing *outgoing_new(struct node *node, const struct host_peer *wanted)
{
    struct outgoing *peer = memory_zero(1, sizeof *peer);
    char host[ADDRESS_MAX + 1];
    uint16_t port = 0;
    bool valid = raft_address_split(wanted->address, host, &port);
    assert(valid); /* the host has checked the address */
    peer->node = node;
    peer->id = wanted->id;
    peer->report = (struct deferred){.run = report_lost, .context = peer};
    snprintf(peer->address, sizeof peer->address, "%s", wanted->address);
    uint64_t seed = hash_seeded(wanted->address, strlen(wanted->address), net_now_us());
    peer->connection = net_peer_new(node->net, host, port, seed, &peer_events, peer);
    const char *ip = incoming_from(node, &peer->id);
    if (ip != NULL) net_peer_seen(peer->connection, ip);
    return peer;
}

/* ---- silent connections ---- */

/* Lost packets are noticed sooner than other silence. After a partition has healed, a new
 * connection is faster than the retransmissions of an old one. */
static bool loses_packets(const struct outgoing *peer)
{
    uint64_t ms = 2 * peer->node->options->settings.election_timeout_ms;
    if (ms < ACK_TIMEOUT_MS_MIN) ms = ACK_TIMEOUT_MS_MIN;
    return net_stream_is_unacknowledged(peer->stream, ms);
}

void outgoing_check_silence(struct node *node)
{
    for (size_t i = 0; i < node->peers->count; i++) {
        struct outgoing *peer = node->peers->outgoing[i];
        if (!peer->ready) continue; /* net/peer.c limits the wait for the first hello */

        if (loses_packets(peer))
            closed(peer, "connection timed out");
        else if (silence_is_too_long(node, &peer->silence))
            drop_connection(peer, LOG_LEVEL_WARN, "it has stopped answering; connecting again");
        else
            silence_write_alive(peer->stream);
    }
}

/* ---- the list of peers that the host asks for ---- */

/* Finds the existing connection for a wanted peer, and removes it from the old list. */
static struct outgoing *find_kept(struct peers *peers, const struct host_peer *wanted)
{
    for (size_t i = 0; i < peers->count; i++) {
        struct outgoing *peer = peers->outgoing[i];
        if (peer == NULL || strcmp(peer->address, wanted->address) != 0) continue;
        if (peer->connection == NULL && !raft_id_none(&wanted->id)) continue;
        if (!raft_id_none(&wanted->id)) {
            if (!raft_id_none(&peer->id) && !raft_id_equal(&peer->id, &wanted->id)) continue;
            peer->id = wanted->id;
        }
        peers->outgoing[i] = NULL;
        return peer;
    }
    return NULL;
}

static bool is_this_node(struct node *node, const struct host_peer *peer)
{
    if (raft_id_none(&peer->id)) return strcmp(peer->address, node->options->advertise) == 0;
    return strcmp(peer->id.text, node->options->id) == 0;
}

static void set_peers(struct node *node, const struct host_peer *list, size_t count)
{
    struct peers *peers = node->peers;
    struct outgoing **kept = memory_zero(count + 1, sizeof *kept);
    size_t kept_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (is_this_node(node, &list[i])) continue;
        struct outgoing *peer = find_kept(peers, &list[i]);
        if (peer == NULL) peer = outgoing_new(node, &list[i]);
        peer->hint = raft_id_none(&list[i].id);
        kept[kept_count++] = peer;
    }

    for (size_t i = 0; i < peers->count; i++)
        outgoing_free(peers->outgoing[i]);
    memory_free(peers->outgoing);
    peers->outgoing = kept;
    peers->count = kept_count;

    for (size_t i = 0; i < kept_count; i++)
        retire(kept[i]);
}

/* ---- changing the secret ---- */

void peers_renew(void *context)
{
    struct node *node = context;
    struct peers *peers = node->peers;
    for (size_t i = 0; i < peers->count; i++) {
        struct outgoing *peer = peers->outgoing[i];
        if (!peer->ready || peer->next != NULL ||
            auth_prefers(node->server, net_stream_credential(peer->stream)))
            continue;
        struct host_peer same = {.id = peer->id};
        snprintf(same.address, sizeof same.address, "%s", peer->address);
        peer->next = outgoing_new(node, &same);
        peer->next->previous = peer;
    }
}

void peers_close_revoked(void *context)
{
    struct node *node = context;
    struct peers *peers = node->peers;
    for (size_t i = 0; i < peers->count; i++) {
        struct outgoing *peer = peers->outgoing[i];
        if (peer->stream != NULL &&
            !auth_accepts(node->server, net_stream_credential(peer->stream)))
            drop_connection(peer, LOG_LEVEL_WARN, "its secret is no longer accepted here");
    }
    incoming_close_revoked(node);
}

static void set_wanted(void *context)
{
    struct peers *peers = context;
    set_peers(peers->node, peers->wanted, peers->wanted_count);
    peers_resend_hello(peers->node); /* the hello has changed, too */
}

void peers_open(struct node *node)
{
    node->peers = memory_zero(1, sizeof *node->peers);
    node->peers->node = node;
    node->peers->apply_wanted = (struct deferred){.run = set_wanted, .context = node->peers};
    silence_start_checks(node->peers);
}

void peers_close(struct node *node)
{
    struct peers *peers = node->peers;
    set_peers(node, NULL, 0);
    incoming_close_all(node);
    net_cancel_deferred(&peers->apply_wanted);
    memory_free(peers->outgoing);
    memory_free(peers->wanted);
    wire_entries_deinit(&peers->entries);
    uv_close((uv_handle_t *)&peers->silence_timer, net_free_data); /* frees `peers` */
    node->peers = NULL;
}

void peers_set(void *context, const struct host_peer *list, size_t count)
{
    struct node *node = context;
    struct peers *peers = node->peers;
    peers->wanted = memory_resize(peers->wanted, count + 1, sizeof *peers->wanted);
    memcpy(peers->wanted, list, count * sizeof *list);
    peers->wanted_count = count;
    net_defer(node->net, &peers->apply_wanted);
}
