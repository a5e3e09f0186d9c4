/* Connections that other nodes opened: their hellos are answered, their messages go to the host. See peers.c. */
#include "node/monitor/overview.h"
#include "node/peer/outgoing.h"

#include "base/memory.h"

#include <string.h>

#define STRANGERS_MAX 16 /* connections without a hello */

struct incoming {
    struct node *node;
    struct net_stream *stream; /* null: closed, to be freed when reading ends */
    struct identity from;      /* of its last accepted hello */
    bool accepted;
    bool magic_seen;
    bool reading;
    struct incoming *next, **back; /* back: the pointer that leads here */
};

static void incoming_close(struct incoming *incoming)
{
    net_stream_close(incoming->stream);
    *incoming->back = incoming->next;
    if (incoming->next != NULL) incoming->next->back = incoming->back;
    incoming->stream = NULL;
    const struct raft_id id = raft_id_of(incoming->accepted ? incoming->from.id : "");
    if (incoming->accepted && !incoming_from(incoming->node, &id)) server_peer_closed(incoming->node->server, &id);
    if (!incoming->reading) memory_free(incoming);
}

static void refuse(struct incoming *incoming, enum error_code code, const char *text)
{
    struct buffer *out = net_stream_output(incoming->stream);
    struct wire_frame frame = {.type = WIRE_HELLO_REFUSED, .refused = {code, slice_text(text)}};
    if (!incoming->accepted) buffer_append_text(out, WIRE_MAGIC);
    wire_encode(&frame, out);
    net_stream_finish(incoming->stream);
    incoming->stream = NULL;
    incoming_close(incoming);
}

/* A node that connects again has lost its former connection, even if this node has not noticed. Or it has a new secret:
 * then it closes the newest of the former ones itself, once that has brought everything. */
static void replace_older(struct incoming *incoming)
{
    struct incoming *next;
    bool renews = auth_required(incoming->node->server);
    for (struct incoming *at = incoming->node->peers->incoming; at != NULL; at = next) {
        next = at->next;
        if (at == incoming || !at->accepted || strcmp(at->from.id, incoming->from.id) != 0) continue;
        if (!renews) incoming_close(at);
        renews = false;
    }
}

static bool greeted(struct incoming *incoming, const struct hello *hello)
{
    struct node *node = incoming->node;
    struct error error;
    enum error_code code = host_receive_hello(node->host, hello, &error);
    if (code != ERROR_OK) {
        bool for_now = code == ERROR_UNAVAILABLE;
        struct log_gate *gate = &node->peers->refusals[hash_bytes(error.text, strlen(error.text)) % 8];
        if (for_now || net_may_log(node->net, gate, error.text))
            log_write(for_now ? LOG_LEVEL_DEBUG : LOG_LEVEL_WARN, "net", "refused %s at %s: %s", hello->identity.id,
                      hello->address, error.text);
        refuse(incoming, code, error.text);
        return false;
    }
    if (hello->leads_until != 0) node->leader_commit = hello->committed;
    bool first = !incoming->accepted;
    incoming->from = hello->identity;
    incoming->accepted = true;
    if (first) {
        replace_older(incoming);
        buffer_append_text(net_stream_output(incoming->stream), WIRE_MAGIC);
    }
    /* Every hello is answered: it may ask whether this node is still there. */
    peers_write_hello(node, net_stream_output(incoming->stream));
    peers_hurry(node, hello);
    return true;
}

/* False: the node may not send this; *error says why. */
static bool frame_received(void *context, const struct wire_frame *frame, struct error *error)
{
    struct incoming *incoming = context;
    struct host *host = incoming->node->host;
    if (frame->type == WIRE_HELLO) return greeted(incoming, &frame->hello);
    if (!incoming->accepted) {
        error_set(error, ERROR_BAD_REQUEST, "it sent a message before its hello");
        return false;
    }
    switch (frame->type) {
    case WIRE_FORWARD:
        host_forwarded(host, &incoming->from, frame->forward.request_id, &frame->forward.request);
        return true;
    case WIRE_FORWARD_REPLY:
        host_forward_reply(host, &incoming->from, frame->forward_reply.request_id, &frame->forward_reply.reply);
        return true;
    case WIRE_CLOCK_REQUEST: host_receive_clock_request(host, &incoming->from); return true;
    case WIRE_STATE_NOTE: host_receive_state_note(host, &incoming->from, frame->state_note.note); return true;
    case WIRE_OVERVIEW_REQUEST: overview_receive_request(incoming->node, incoming->from.id); return true;
    case WIRE_OVERVIEW_REPLY:
        overview_receive_reply(incoming->node, incoming->from.id, frame->overview_reply.view);
        return true;
    case WIRE_SUBSCRIPTIONS:
    case WIRE_SUBSCRIPTIONS_ACK: {
        const struct raft_id from = raft_id_of(incoming->from.id);
        server_peer_frame(incoming->node->server, &from, frame);
        return true;
    }
    default: break;
    }
    if (!wire_is_message(frame->type)) {
        error_set(error, ERROR_BAD_REQUEST, "it may not send %s here", wire_type_name(frame->type));
        return false;
    }
    const struct raft_message *message = &frame->message;
    if (strcmp(message->from.text, incoming->from.id) != 0 ||
        strcmp(message->to.text, incoming->node->options->id) != 0) {
        error_set(error, ERROR_BAD_REQUEST, "its message is from %s to %s", message->from.text, message->to.text);
        return false;
    }
    host_receive(host, &incoming->from, message);
    return true;
}

static void received(void *context)
{
    struct incoming *incoming = context;
    struct node *node = incoming->node;
    struct error error;
    incoming->reading = true;
    bool fine = frames_read(node, &incoming->stream, &incoming->magic_seen, frame_received, incoming, &error);
    incoming->reading = false;
    if (incoming->stream == NULL) { /* refused, or replaced from within */
        memory_free(incoming);
        return;
    }
    if (fine) return;
    if (net_may_log(node->net, &node->peers->gate, NULL))
        log_write(LOG_LEVEL_WARN, "net", "closed the connection of a node, %s%s%s: %s", incoming->from.id,
                  incoming->accepted ? " at " : "", net_stream_name(incoming->stream), error.text);
    incoming_close(incoming);
}

static void closed(void *context, const char *why)
{
    struct incoming *incoming = context;
    if (incoming->accepted)
        log_write(LOG_LEVEL_DEBUG, "net", "%s has closed its connection to this node: %s", incoming->from.id, why);
    incoming_close(incoming);
}

static const struct net_stream_events stream_events = {.received = received, .closed = closed};

/* Closes the oldest connection without a hello when there are too many: they must not use up the descriptors. */
static void drop_strangers(struct node *node)
{
    struct incoming *oldest = NULL;
    size_t count = 0;
    for (struct incoming *at = node->peers->incoming; at != NULL; at = at->next) {
        if (at->accepted) continue;
        oldest = at;
        count++;
    }
    if (count < STRANGERS_MAX) return;
    incoming_close(oldest);
}

void peers_incoming(struct node *node, struct net_stream *stream)
{
    drop_strangers(node);
    struct incoming *incoming = memory_zero(1, sizeof *incoming);
    incoming->node = node;
    incoming->stream = stream;
    incoming->next = node->peers->incoming;
    incoming->back = &node->peers->incoming;
    if (incoming->next != NULL) incoming->next->back = &incoming->next;
    node->peers->incoming = incoming;
    net_stream_bind(stream, &stream_events, incoming);
    received(incoming);
}

bool incoming_from(const struct node *node, const struct raft_id *id)
{
    for (const struct incoming *at = node->peers->incoming; at != NULL; at = at->next) {
        if (at->accepted && strcmp(at->from.id, id->text) == 0) return true;
    }
    return false;
}

void incoming_close_all(struct node *node)
{
    while (node->peers->incoming != NULL) incoming_close(node->peers->incoming);
}

void incoming_hello_again(struct node *node)
{
    for (struct incoming *at = node->peers->incoming; at != NULL; at = at->next) {
        if (at->accepted) peers_write_hello(node, net_stream_output(at->stream));
    }
}

void incoming_dismiss(struct node *node)
{
    struct incoming *next;
    for (struct incoming *at = node->peers->incoming; at != NULL; at = next) {
        next = at->next;
        if (!auth_accepts(node->server, net_stream_credential(at->stream))) incoming_close(at);
    }
}
