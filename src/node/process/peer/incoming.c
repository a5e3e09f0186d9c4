/*
 * The connections that other nodes open to this node. This file answers their hellos and passes
 * their messages to the host. peers.h describes the protocol.
 */
#include "node/process/monitor/monitor.h"
#include "node/process/peer/peers.h"

#include "base/memory.h"

#include <stdio.h>
#include <string.h>

#define UNIDENTIFIED_MAX 16    /* the most connections that have not sent a hello yet */
#define URGENT_BYTES_MAX 65536 /* the most bytes of unsent urgent messages to one node */
#define LARGE_BYTES      1024  /* a request or reply of this size counts as large */

struct incoming {
    struct node *node;
    struct net_stream *stream;     /* null: closed, to be freed when reading ends */
    struct identity from;          /* the identity in its last accepted hello */
    struct raft_id id;             /* from.id */
    char address[ADDRESS_MAX + 1]; /* the address that the node advertises */
    char ip[ADDRESS_MAX + 1];      /* the source address of the connection */
    bool accepted;
    struct frames frames;
    struct silence silence;
    bool reading;
    bool after_large; /* the last frame was a large request or reply */
    /* The time since which every read has ended in the middle of a transfer, or the time at which
     * that was last reported to the host. 0 if the last read ended between two transfers. */
    uint64_t busy_ms;
    LIST_ENTRY(incoming) link;
};

static struct incoming *newest_from(const struct node *node, const struct raft_id *id)
{
    struct incoming *at = LIST_FIRST(&node->peers->incoming);
    while (at != NULL && !(at->accepted && raft_id_equal(&at->id, id)))
        at = LIST_NEXT(at, link);
    return at;
}

static void incoming_close(struct incoming *incoming)
{
    net_stream_close(incoming->stream);
    frames_reset(&incoming->frames);
    LIST_REMOVE(incoming, link);
    incoming->stream = NULL;
    if (!incoming->reading) memory_free(incoming);
}

static void reject(struct incoming *incoming, enum error_code code, const char *text)
{
    struct buffer *out = net_stream_output(incoming->stream);
    struct wire_frame frame = {.type = WIRE_HELLO_REJECTED, .rejected = {code, slice_text(text)}};
    if (!incoming->accepted) buffer_append_text(out, WIRE_MAGIC);
    wire_encode(&frame, out);
    net_stream_finish(incoming->stream);
    incoming->stream = NULL;
    incoming_close(incoming);
}

/* A node that connects again has lost its previous connection, even if this node has not noticed.
 * The exception is a change of secret: then the node closes its newest previous connection itself,
 * after it has sent everything on it. */
static void replace_older(struct incoming *incoming)
{
    bool renews = auth_required(incoming->node->server);
    for (struct incoming *at = LIST_FIRST(&incoming->node->peers->incoming), *next; at != NULL;
         at = next) {
        next = LIST_NEXT(at, link);
        if (at == incoming || !at->accepted || strcmp(at->from.id, incoming->from.id) != 0)
            continue;
        if (!renews) {
            host_peer_replies_lost(at->node->host, &at->id);
            incoming_close(at);
        }
        renews = false;
    }
}

/* Sends the source addresses of the other nodes, except those that equal the advertised address. */
static void write_seen(struct incoming *to)
{
    for (const struct incoming *at = LIST_FIRST(&to->node->peers->incoming); at != NULL;
         at = LIST_NEXT(at, link)) {
        struct wire_frame frame = {.type = WIRE_SEEN};
        char host[ADDRESS_MAX + 1];
        if (at == to || at != newest_from(to->node, &at->id)) continue;
        if (!raft_address_split(at->address, host, &(uint16_t){0}) || strcmp(host, at->ip) == 0)
            continue;
        memcpy(frame.seen.address, at->address, sizeof at->address);
        memcpy(frame.seen.ip, at->ip, sizeof at->ip);
        wire_encode(&frame, net_stream_output(to->stream));
    }
}

static bool hello_received(struct incoming *incoming, const struct hello *hello)
{
    struct node *node = incoming->node;
    struct error error;
    enum error_code code = host_receive_hello(node->host, hello, &error);
    if (code != ERROR_OK) {
        bool temporary = code == ERROR_UNAVAILABLE;
        struct log_gate *gate =
            &node->peers->rejections[hash_bytes(error.text, strlen(error.text)) % 8];
        if (temporary || net_may_log(node->net, gate, error.text))
            log_write(temporary ? LOG_LEVEL_DEBUG : LOG_LEVEL_WARN, "net", "rejected %s at %s: %s",
                      hello->identity.id, hello->address, error.text);
        reject(incoming, code, error.text);
        return false;
    }

    if (hello->leads_until != 0) node->leader_commit = hello->committed;
    bool first = !incoming->accepted;
    incoming->from = hello->identity;
    incoming->id = raft_id_of(hello->identity.id);
    incoming->accepted = true;
    snprintf(incoming->address, sizeof incoming->address, "%s", hello->address);

    if (first) {
        raft_address_split(net_stream_name(incoming->stream), incoming->ip, &(uint16_t){0});
        replace_older(incoming);
        buffer_append_text(net_stream_output(incoming->stream), WIRE_MAGIC);
    }

    /* Every hello is answered, because its sender may be checking that this node still runs. */
    peers_write_hello(node, net_stream_output(incoming->stream));
    if (first) silence_write_alive(incoming->stream);
    write_seen(incoming);
    peers_retry_now(node, hello, incoming->ip);
    return true;
}

bool peers_receive(struct node *node, const struct identity *from, const struct wire_frame *frame,
                   struct error *error)
{
    if (!wire_is_message(frame->type)) {
        error_set(error, ERROR_BAD_REQUEST, "it may not send %s here", wire_type_name(frame->type));
        return false;
    }
    const struct raft_message *message = &frame->message;
    if (strcmp(message->from.text, from->id) != 0 ||
        strcmp(message->to.text, node->options->id) != 0) {
        error_set(error, ERROR_BAD_REQUEST, "its message is from %s to %s", message->from.text,
                  message->to.text);
        return false;
    }
    host_receive(node->host, from, message);
    return true;
}

static bool is_large(const struct wire_frame *frame)
{
    if (frame->type == WIRE_FORWARD) return frame->forward.request.body.size >= LARGE_BYTES;
    return frame->type == WIRE_FORWARD_REPLY && frame->forward_reply.reply.body.size >= LARGE_BYTES;
}

/* Returns false, with the reason in *error, if the other node may not send this frame. */
static bool frame_received(void *context, const struct wire_frame *frame, struct error *error)
{
    struct incoming *incoming = context;
    struct host *host = incoming->node->host;
    incoming->after_large = is_large(frame);

    if (frame->type == WIRE_HELLO) return hello_received(incoming, &frame->hello);
    if (!incoming->accepted) {
        error_set(error, ERROR_BAD_REQUEST, "it sent a message before its hello");
        return false;
    }

    switch (frame->type) {
    case WIRE_ALIVE: return true;
    case WIRE_FORWARD:
        host_forwarded(host, &incoming->from, frame->forward.request_id, &frame->forward.request);
        return true;
    case WIRE_FORWARD_REPLY:
        host_forward_reply(host, &incoming->from, frame->forward_reply.request_id,
                           &frame->forward_reply.reply);
        return true;
    case WIRE_CLOCK_REQUEST: host_receive_clock_request(host, &incoming->from); return true;
    case WIRE_STATE_NOTE:
        if (failing_receive_note(incoming->node, &incoming->id, frame->state_note.note) ||
            invariants_receive_note(incoming->node, &incoming->id, frame->state_note.note))
            return true;
        host_receive_state_note(host, &incoming->from, frame->state_note.note);
        return true;
    case WIRE_REPORT_REQUEST:
        gather_receive_request(incoming->node, &incoming->id, frame);
        return true;
    case WIRE_REPORT_REPLY: gather_receive_reply(incoming->node, &incoming->id, frame); return true;
    case WIRE_OVERVIEW_REQUEST:
        overview_receive_request(incoming->node, &incoming->id);
        return true;
    case WIRE_OVERVIEW_REPLY:
        overview_receive_reply(incoming->node, &incoming->id, frame->overview_reply.overview);
        return true;
    default: break;
    }
    return peers_receive(incoming->node, &incoming->from, frame, error);
}

/* Tells the host, twice per heartbeat interval, that data from this node keeps arriving slowly. On
 * a slow link, each read ends within a frame. With TLS a read may also end just after a large
 * frame, because only whole records are visible. Small complete frames do not count, because a node
 * that is no longer the leader still sends those. */
static void report_slow_link(struct incoming *incoming)
{
    struct node *node = incoming->node;
    uint64_t now_ms = net_loop_ms(node->net);
    bool within_data = incoming->frames.partial != NULL ||
                       net_stream_input(incoming->stream).size > 0 || incoming->after_large;
    if (!incoming->accepted || !within_data) {
        incoming->busy_ms = 0;
    } else if (incoming->busy_ms == 0) {
        incoming->busy_ms = now_ms;
    } else if (2 * (now_ms - incoming->busy_ms) >= node->options->settings.heartbeat_ms) {
        incoming->busy_ms = now_ms;
        host_peer_arriving(node->host, &incoming->from);
    }
}

static void received(void *context)
{
    struct incoming *incoming = context;
    struct node *node = incoming->node;
    struct error error;
    incoming->silence.ms = 0;
    incoming->reading = true;
    bool ok =
        frames_read(node, &incoming->stream, &incoming->frames, frame_received, incoming, &error);
    incoming->reading = false;

    if (incoming->stream == NULL) { /* the connection was closed while its frames were handled */
        memory_free(incoming);
        return;
    }
    if (ok) {
        report_slow_link(incoming);
        return;
    }

    if (incoming->accepted) peers_note_protocol_error(node, &incoming->id, &error);
    if (net_may_log(node->net, &node->peers->gate, NULL))
        log_write(LOG_LEVEL_WARN, "net", "closed the connection of a node, %s%s%s: %s",
                  incoming->from.id, incoming->accepted ? " at " : "",
                  net_stream_name(incoming->stream), error.text);
    incoming_close(incoming);
}

static void closed(void *context, const char *why)
{
    struct incoming *incoming = context;
    if (incoming->accepted) {
        log_write(LOG_LEVEL_DEBUG, "net", "the connection from %s has ended: %s", incoming->from.id,
                  why);
        host_peer_replies_lost(incoming->node->host, &incoming->id);
    }
    incoming_close(incoming);
}

static const struct net_stream_events stream_events = {.received = received, .closed = closed};

/* Closes the oldest connection that has not sent a hello if there are too many, so that such
 * connections cannot use up the file descriptors. */
static void limit_unidentified(struct node *node)
{
    struct incoming *oldest = NULL;
    size_t count = 0;
    for (struct incoming *at = LIST_FIRST(&node->peers->incoming); at != NULL;
         at = LIST_NEXT(at, link)) {
        if (at->accepted) continue;
        oldest = at;
        count++;
    }
    if (count >= UNIDENTIFIED_MAX) incoming_close(oldest);
}

void peers_incoming(struct node *node, struct net_stream *stream)
{
    limit_unidentified(node);
    net_stream_take_turns(stream, false);
    struct incoming *incoming = memory_zero(1, sizeof *incoming);
    incoming->node = node;
    incoming->stream = stream;
    LIST_INSERT_HEAD(&node->peers->incoming, incoming, link);
    net_stream_bind(stream, &stream_events, incoming);
    received(incoming);
}

const char *incoming_from(const struct node *node, const struct raft_id *id)
{
    const struct incoming *incoming = newest_from(node, id);
    return incoming != NULL ? incoming->ip : NULL;
}

bool incoming_send(struct node *node, const struct raft_id *id, const struct wire_frame *frame)
{
    struct incoming *incoming = newest_from(node, id);
    if (incoming == NULL || net_stream_queued(incoming->stream) > URGENT_BYTES_MAX) return false;
    wire_encode(frame, net_stream_output(incoming->stream));
    return true;
}

void incoming_check_silence(struct node *node)
{
    for (struct incoming *at = LIST_FIRST(&node->peers->incoming), *next; at != NULL; at = next) {
        next = LIST_NEXT(at, link);
        if (silence_is_too_long(node, &at->silence))
            closed(at, "nothing arrives on it");
        else if (at->accepted)
            silence_write_alive(at->stream);
    }
}

void incoming_close_all(struct node *node)
{
    while (!LIST_EMPTY(&node->peers->incoming))
        incoming_close(LIST_FIRST(&node->peers->incoming));
}

void incoming_resend_hello(struct node *node)
{
    for (struct incoming *at = LIST_FIRST(&node->peers->incoming); at != NULL;
         at = LIST_NEXT(at, link)) {
        if (at->accepted) peers_write_hello(node, net_stream_output(at->stream));
    }
}

void incoming_close_revoked(struct node *node)
{
    for (struct incoming *at = LIST_FIRST(&node->peers->incoming), *next; at != NULL; at = next) {
        next = LIST_NEXT(at, link);
        if (!auth_accepts(node->server, net_stream_credential(at->stream))) incoming_close(at);
    }
}
