/*
 * The network: packets between hosts, and the connections they need.
 *
 * A connection joins two processes after a hello in each direction; if a hello is rejected there is
 * none. Raft's messages are treated worse than TCP would: they may be lost, duplicated, reordered,
 * and outlive the process that sent them or the one they were sent to, as long as the receiver has
 * accepted a hello of the sender's incarnation. Forwarded requests, their replies and state notes
 * are treated as by TCP: delivered at most once, and only to the process at the other end.
 *
 * The address of a process that has ended refuses connections, unless its machine has gone down
 * with it.
 *
 * A packet is a deep copy, except that payloads, which are immutable, are shared.
 */
#include "tools/sim/internal.h"

#include "base/hash.h"
#include "base/memory.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum packet_kind {
    PACKET_MESSAGE,
    PACKET_FORWARD,
    PACKET_REPLY,
    PACKET_STATE_NOTE,
    PACKET_CLOCK_REQUEST
};
static const char *const packet_names[] = {[PACKET_FORWARD] = "forward",
                                           [PACKET_REPLY] = "forward_reply",
                                           [PACKET_STATE_NOTE] = "state_note",
                                           [PACKET_CLOCK_REQUEST] = "clock_request"};

struct sim_packet {
    unsigned references;
    enum packet_kind kind;
    unsigned from, to;
    uint32_t from_boot_id, to_boot_id;
    uint64_t incarnation; /* of the sender */
    bool trickles;        /* delayed on the way to a stranded node: partitions no longer stop it */
    uint64_t request_id;
    uint64_t number; /* links the moments of this packet */
    struct request request;
    struct reply reply;
    struct buffer body;
    struct raft_message message;
    struct raft_entry entries[];
};

/* ---- the host's ports ---- */

static bool *connection(struct sim *sim, unsigned a, unsigned b)
{
    assert(a != b);
    return a < b ? &sim->network.open[a][b] : &sim->network.open[b][a];
}

/* A node sends on the connection that it opened itself. So a node that has moved hears only those
 * that know its address. */
static bool reaches(struct sim_node *node, unsigned to)
{
    struct sim *sim = node->sim;
    return *connection(sim, node->number, to) && (sim->nodes[to].moves == 0 || node->wants[to]);
}

static struct slice keep(struct sim_packet *packet, struct slice bytes)
{
    buffer_append_slice(&packet->body, bytes);
    return buffer_slice(&packet->body);
}

static void trace_packet(struct sim *sim, const struct sim_packet *packet, bool sent)
{
    const struct sim_node *from = &sim->nodes[packet->from], *to = &sim->nodes[packet->to];
    if (packet->kind == PACKET_MESSAGE) {
        trace_message(sim, from, to, &packet->message, sent);
        return;
    }

    unsigned route = from->number << 8 | to->number;
    uint64_t hash = hash_bytes(packet->body.data, packet->body.size);
    if (packet->kind == PACKET_STATE_NOTE || packet->kind == PACKET_CLOCK_REQUEST) {
        trace_event(sim, TRACE_STATE_NOTE, route, hash, sent);
    } else {
        trace_event(sim, packet->kind == PACKET_FORWARD ? TRACE_FORWARD : TRACE_FORWARD_REPLY,
                    route, packet->request_id, sent);
        trace_mix(sim, hash);
    }

    TRACE(sim, sent ? from : to, "%s %s %s %" PRIu64 " %s", sent ? "sends to" : "receives from",
          sent ? to->id.text : from->id.text, packet_names[packet->kind], packet->request_id,
          packet->kind == PACKET_REPLY ? error_name(packet->reply.code) : "");
}

/* Takes the caller's reference. */
static void lose(struct sim *sim, struct sim_packet *packet, const char *why)
{
    COVER(sim, dropped);
    if (packet->message.type == RAFT_INSTALL_SNAPSHOT &&
        packet->message.install_snapshot.chunk.bytes.size > 0)
        COVER(sim, chunks_lost);
    RECORD(sim, &sim->nodes[packet->from], lost, .peer = packet->to, .number = packet->number,
           .text = why);
    network_packet_drop(packet);
}

static size_t payload_size(const struct sim_packet *packet)
{
    const struct raft_message *message = &packet->message;
    /* notes are sent at each heartbeat, and would fill a link */
    if (packet->kind == PACKET_STATE_NOTE) return 0;
    if (message->type == RAFT_INSTALL_SNAPSHOT) return message->install_snapshot.chunk.bytes.size;
    size_t size = packet->body.size,
           count = message->type == RAFT_APPEND ? message->append.entry_count : 0;
    for (size_t i = 0; i < count; i++)
        size += packet->entries[i].payload.bytes.size;
    return size;
}

static void push_packet(struct sim *sim, struct sim_packet *packet, bool reliable)
{
    uint64_t delay =
        world_draw_between(sim, STREAM_NETWORK, sim->plan.latency_min_us, sim->plan.latency_max_us);
    if (!packet->message.urgent &&
        !links_carry(sim, packet->from, packet->to, payload_size(packet), &delay)) {
        lose(sim, packet, "queue full");
        return;
    }
    if (!reliable && world_chance(sim, STREAM_NETWORK, sim->plan.late))
        delay += world_draw(sim, STREAM_NETWORK, sim->plan.late_max_us - sim->plan.backlog_max_us);
    if (delay > sim->plan.election_us) COVER(sim, late);
    world_push(&sim->world, delay, EVENT_DELIVER, packet->to)->data = packet;
}

/* Takes the caller's reference. */
static void dispatch(struct sim *sim, struct sim_packet *packet)
{
    bool reliable = sim->network.reliable[packet->from] && sim->network.reliable[packet->to];
    trace_packet(sim, packet, true);
    RECORD(sim, &sim->nodes[packet->from], send, .peer = packet->to, .number = packet->number,
           .message = packet->kind == PACKET_MESSAGE ? &packet->message : NULL,
           .text = packet_names[packet->kind]);

    if (sim->network.blocked[packet->from][packet->to] ||
        (!reliable && world_chance(sim, STREAM_NETWORK, sim->plan.drop))) {
        lose(sim, packet, sim->network.blocked[packet->from][packet->to] ? "cut off" : "dropped");
        return;
    }

    if (!reliable && packet->kind == PACKET_MESSAGE &&
        world_chance(sim, STREAM_NETWORK, sim->plan.duplicate)) {
        COVER(sim, duplicated);
        RECORD(sim, &sim->nodes[packet->from], duplicate, .peer = packet->to,
               .number = packet->number);
        packet->references++;
        push_packet(sim, packet, reliable);
    }
    push_packet(sim, packet, reliable);
}

static struct sim_packet *packet_new(struct sim_node *from, const struct raft_id *id,
                                     enum packet_kind kind, size_t entries,
                                     const struct raft_message *message)
{
    const struct sim_node *to = node_find(from->sim, id);
    assert(to && to != from);

    uint64_t number = ++from->sim->recorder.messages;
    if (!reaches(from, to->number)) {
        RECORD(from->sim, from, send, .peer = to->number, .number = number, .message = message,
               .text = packet_names[kind]);
        RECORD(from->sim, from, lost, .peer = to->number, .number = number,
               .text = "no connection");
        return NULL;
    }

    struct sim_packet *packet = memory_alloc(sizeof *packet + entries * sizeof(struct raft_entry));
    *packet = (struct sim_packet){
        .references = 1,
        .kind = kind,
        .from = from->number,
        .to = to->number,
        .from_boot_id = from->boot_id,
        .to_boot_id = to->boot_id,
        .incarnation = from->disk.incarnation,
        .number = number,
    };
    return packet;
}

void network_send(struct sim_node *node, const struct raft_message *message)
{
    struct sim *sim = node->sim;
    COVER(sim, messages);
    size_t count = message->type == RAFT_APPEND ? message->append.entry_count : 0;
    sim->result.coverage.message_entries += count;

    struct sim_packet *packet = packet_new(node, &message->to, PACKET_MESSAGE, count, message);
    if (!packet) {
        COVER(sim, dropped);
        return;
    }

    packet->message = *message;
    for (size_t i = 0; i < count; i++) {
        packet->entries[i] = message->append.entries[i];
        raft_entry_take(&packet->entries[i]);
    }
    if (message->type == RAFT_APPEND) packet->message.append.entries = packet->entries;
    if (message->type == RAFT_INSTALL_SNAPSHOT) {
        struct raft_install_snapshot *install = &packet->message.install_snapshot;
        install->meta.configuration = keep(packet, install->meta.configuration);
        install->chunk = payload_keep(install->chunk);
    }

    dispatch(sim, packet);
}

void network_forward(void *context, const struct raft_id *to, uint64_t request_id,
                     const struct request *request)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    COVER(node->sim, forwards);
    struct sim_packet *packet = packet_new(node, to, PACKET_FORWARD, 0, NULL);
    if (!packet) return;
    packet->request_id = request_id;
    packet->request = *request;
    packet->request.body = keep(packet, request->body);
    dispatch(node->sim, packet);
}

void network_forward_reply(void *context, const struct raft_id *to, uint64_t request_id,
                           const struct reply *reply)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    COVER(node->sim, forward_replies);
    struct sim_packet *packet = packet_new(node, to, PACKET_REPLY, 0, NULL);
    if (!packet) return;
    packet->request_id = request_id;
    packet->reply = *reply;
    packet->reply.body = keep(packet, reply->body);
    dispatch(node->sim, packet);
}

void network_send_state_note(void *context, const struct raft_id *to, struct slice note)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    COVER(node->sim, state_notes);
    struct sim_packet *packet = packet_new(node, to, PACKET_STATE_NOTE, 0, NULL);
    if (!packet) return;
    keep(packet, note);
    dispatch(node->sim, packet);
}

void network_send_clock_request(void *context, const struct raft_id *to)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    COVER(node->sim, clock_requests);
    struct sim_packet *packet = packet_new(node, to, PACKET_CLOCK_REQUEST, 0, NULL);
    if (packet) dispatch(node->sim, packet);
}

/* Finds the nodes that are now at the addresses that the host wants. */
void network_find_wanted(struct sim_node *node)
{
    for (unsigned n = 0; n < node->sim->plan.nodes; n++) {
        node->wants[n] = false;
        for (size_t i = 0; i < node->peer_count && n != node->number; i++) {
            if (strcmp(node->peers[i].address, node->sim->nodes[n].address) == 0)
                node->wants[n] = true;
        }
    }
}

static void hello_later(struct sim_node *node, unsigned to)
{
    uint64_t delay = world_draw_between(node->sim, STREAM_NETWORK, 100, 5000);
    world_push_to(node, delay, EVENT_HELLO, to);
}

/* An uninitialized host knows only addresses; ids come with the hellos. When this is called again,
 * the host's hello has changed, and is repeated on open connections. */
void network_peers(void *context, const struct host_peer *peers, size_t count)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    struct sim *sim = node->sim;
    node->peers = memory_resize(node->peers, count + 1, sizeof *node->peers);
    memcpy(node->peers, peers, count * sizeof *peers);
    node->peer_count = count;
    network_find_wanted(node);
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (n != node->number && *connection(sim, node->number, n)) hello_later(node, n);
    }
    network_dial_soon(node);
}

/* ---- events ---- */

static bool strands(const struct sim *sim, const struct sim_packet *packet)
{
    return sim->network.stranded == packet->to && !packet->trickles &&
           packet->kind == PACKET_MESSAGE && sim->network.blocked[packet->from][packet->to];
}

static bool receivable(struct sim *sim, const struct sim_packet *packet)
{
    const struct sim_node *node = &sim->nodes[packet->to];
    if (!node_up(node) || node->accepted[packet->from] != packet->incarnation) return false;
    if (sim->plan.cut_in_flight && !packet->trickles &&
        sim->network.blocked[packet->from][packet->to])
        return false;
    return packet->kind == PACKET_MESSAGE || packet->to_boot_id == node->boot_id;
}

void network_receive(struct sim_node *node, const struct identity *from,
                     const struct raft_message *message)
{
    host_receive(node->host, from, message);
}

void network_on_deliver(struct sim *sim, struct sim_event *event)
{
    struct sim_packet *packet = event->data;
    struct sim_node *node = &sim->nodes[packet->to];
    if (strands(sim, packet)) {
        packet->trickles = true;
        uint64_t delay = world_draw(sim, STREAM_NETWORK, 3 * sim->plan.election_us);
        world_push(&sim->world, delay, EVENT_DELIVER, packet->to)->data = packet;
        return;
    }

    if (!receivable(sim, packet)) {
        lose(sim, packet, "not accepted");
        return;
    }

    trace_packet(sim, packet, false);
    RECORD(sim, &sim->nodes[packet->from], receive, .peer = packet->to, .number = packet->number);
    if (packet->to_boot_id != node->boot_id ||
        packet->from_boot_id != sim->nodes[packet->from].boot_id)
        COVER(sim, across_restarts);

    struct identity from = {.incarnation = packet->incarnation,
                            .cluster = node->heard_cluster[packet->from]};
    memcpy(from.id, sim->nodes[packet->from].id.text, sizeof from.id);
    node_enter(node);
    switch (packet->kind) {
    case PACKET_MESSAGE: sim->extension->receive(node, &from, &packet->message); break;
    case PACKET_FORWARD:
        host_forwarded(node->host, &from, packet->request_id, &packet->request);
        break;
    case PACKET_REPLY:
        host_forward_reply(node->host, &from, packet->request_id, &packet->reply);
        break;
    case PACKET_CLOCK_REQUEST: host_receive_clock_request(node->host, &from); break;
    case PACKET_STATE_NOTE:
        host_receive_state_note(node->host, &from, buffer_slice(&packet->body));
        break;
    }

    node_leave(node);
    network_packet_drop(packet);
}

static void notify_lost(struct sim_node *node, unsigned other)
{
    struct sim *sim = node->sim;
    if (!node->loss_pending[other] || !node_up(node)) return;
    node->loss_pending[other] = false;
    trace_event(sim, TRACE_PEER_LOST, node->number, other, 0);
    TRACE(sim, node, "loses the connection to %s", sim->nodes[other].id.text);
    RECORD(sim, node, hangup, .peer = other);
    node_enter(node);
    host_peer_lost(node->host, &sim->nodes[other].id);
    node_leave(node);
}

static void notify_gone(struct sim_node *node, const struct sim_node *peer)
{
    struct sim *sim = node->sim;
    notify_lost(node, peer->number);
    if (!node_up(node) || !host_raft(node->host)) return;
    struct raft_status status = node_status(node);
    if (!raft_id_equal(&status.leader, &peer->id)) return; /* the host would ignore it */
    if (node_up(peer))
        COVER(sim, leaders_thought_gone);
    else
        COVER(sim, leaders_gone);
    node->leader_refused = true;
    TRACE(sim, node, "is refused a connection by %s", peer->id.text);
    node_enter(node);
    host_peer_gone(node->host, &peer->id);
    node_leave(node);
}

static void notify_reached(struct sim_node *node, const struct sim_node *peer)
{
    if (!node_up(node) || node->sim->plan.hides_refusals) return;
    node_enter(node);
    host_peer_reached(node->host, &peer->id);
    node_leave(node);
}

/* Returns whether the hello was accepted. */
static bool say_hello(struct sim_node *from, struct sim_node *to)
{
    struct sim *sim = from->sim;
    struct hello hello = {0};
    struct error error = {0};
    struct buffer configuration = {0};
    host_hello(from->host, &hello);
    buffer_append_slice(&configuration, hello.configuration);
    hello.configuration = buffer_slice(&configuration);

    COVER(sim, hellos);
    node_enter(to);
    enum error_code code = host_receive_hello(to->host, &hello, &error);
    if (code == ERROR_OK) {
        to->accepted[from->number] = hello.identity.incarnation;
        to->heard_cluster[from->number] = hello.identity.cluster;
    }
    node_leave(to);
    buffer_deinit(&configuration);

    trace_event(sim, TRACE_HELLO, from->number << 8 | to->number, hello.identity.cluster, code);
    TRACE(sim, to, "hears hello of %s cluster %" PRIx64 ": %s %s", from->id.text,
          hello.identity.cluster, error_name(code), code == ERROR_OK ? "" : error.text);
    RECORD(sim, to, hello, .peer = from->number,
           .text = code == ERROR_OK ? "accepted" : error.text);
    if (code == ERROR_OK) return true;

    COVER(sim, hellos_rejected);
    if (node_up(from)) {
        node_enter(from);
        host_rejected(from->host, &to->id, code, error.text);
        node_leave(from);
    }
    return false;
}

static void notice_loss_later(struct sim *sim, unsigned number, unsigned other)
{
    struct sim_node *node = &sim->nodes[number];
    if (!node_up(node)) return;
    node->loss_pending[other] = true;
    world_push_to(node, world_draw_between(sim, STREAM_NETWORK, 100, 5000), EVENT_PEER_LOST, other);
}

/* Both nodes send a hello. If the second one is rejected, or the connection is cut in between, the
 * first is void, too. */
static bool handshake(struct sim *sim, struct sim_node *a, struct sim_node *b)
{
    notify_lost(a, b->number);
    notify_lost(b, a->number);
    if (!node_up(a) || !node_up(b) || !say_hello(a, b)) return false;
    if (!node_up(a) || !node_up(b)) return false;
    bool reliable = sim->network.reliable[a->number] && sim->network.reliable[b->number];
    bool cut = !reliable && world_chance(sim, STREAM_NETWORK, sim->plan.reset_in_hello);
    if (cut || !say_hello(b, a)) {
        notice_loss_later(sim, b->number, a->number);
        return false;
    }
    if (!node_up(a) || !node_up(b)) return false;
    *connection(sim, a->number, b->number) = true;
    notify_reached(a, b);
    notify_reached(b, a);
    return true;
}

static void dial(struct sim_node *node, unsigned to, uint64_t delay_us)
{
    if (node->dialing[to]) return;
    node->dialing[to] = true;
    world_push_to(node, delay_us, EVENT_CONNECT, to);
}

/* The address of a dead process refuses connections. In every third crash the whole machine is
 * down, and answers nothing. */
static bool refuses(const struct sim *sim, const struct sim_node *peer, unsigned caller)
{
    if (sim->world.now_us < sim->network.refused_until_us[peer->number][caller]) return true;
    if (peer->host) return peer->stopping;
    return sim->options.manual || (sim->options.seed + peer->number + peer->boot_id) % 3 != 0;
}

/* Tries to connect once, and schedules another attempt if the other node cannot be reached now. */
void network_on_connect(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    unsigned to = (unsigned)event->number;
    struct sim_node *peer = &sim->nodes[to];
    node->dialing[to] = false;
    if (!node->wants[to] || *connection(sim, node->number, to)) return;
    uint64_t again =
        world_draw_between(sim, STREAM_NETWORK, 3000, 3000 + sim->plan.election_us / 2);
    bool way = !node_paused(node) && !sim->network.blocked[node->number][to] &&
               !sim->network.blocked[to][node->number];
    bool refused = way && refuses(sim, peer, node->number);
    bool reachable = way && !refused && node_up(peer) && !node_paused(peer);
    if (refused && !sim->plan.hides_refusals) notify_gone(node, peer);
    if (reachable && handshake(sim, node, peer)) return;
    if (node_up(node) && node->boot_id == event->boot_id)
        dial(node, to, reachable ? again * 4 : again);
}

/* A repeated hello has no order relative to other packets. It waits while the connection is
 * blocked, and is dropped once the connection breaks. */
void network_on_hello(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    unsigned to = (unsigned)event->number;
    if (!*connection(sim, node->number, to)) return;
    if (sim->network.blocked[node->number][to] || node_paused(node) ||
        node_paused(&sim->nodes[to])) {
        hello_later(node, to);
        return;
    }
    if (!say_hello(node, &sim->nodes[to])) network_break(sim, node->number, to);
}

void network_on_peer_lost(struct sim *sim, struct sim_event *event)
{
    notify_lost(&sim->nodes[event->node], (unsigned)event->number);
}

void network_packet_shift(void *memory, uint64_t ms)
{
    struct sim_packet *packet = memory;
    struct raft_message *message = &packet->message;
    assert(packet->references == 1);
    if (message->type == RAFT_APPEND && message->append.clock_ms != 0)
        message->append.clock_ms += ms;
    if (message->type == RAFT_APPEND_RESULT) message->append_result.clock_ms += ms;
}

void network_packet_drop(void *memory)
{
    struct sim_packet *packet = memory;
    if (--packet->references > 0) return;
    size_t count = packet->message.type == RAFT_APPEND ? packet->message.append.entry_count : 0;
    for (size_t i = 0; i < count; i++)
        raft_entry_drop(&packet->entries[i]);
    if (packet->message.type == RAFT_INSTALL_SNAPSHOT)
        blob_unref(packet->message.install_snapshot.chunk.blob);
    buffer_deinit(&packet->body);
    memory_free(packet);
}

/* ---- connections ---- */

void network_break(struct sim *sim, unsigned a, unsigned b)
{
    if (!*connection(sim, a, b)) return;
    COVER(sim, resets);
    *connection(sim, a, b) = false;
    links_reset(sim, a, b);
    notice_loss_later(sim, a, b);
    notice_loss_later(sim, b, a);
    network_dial_soon(&sim->nodes[a]);
    network_dial_soon(&sim->nodes[b]);
}

void network_refuse(struct sim *sim, unsigned a, unsigned b, uint64_t length_us)
{
    sim->network.refused_until_us[a][b] = sim->network.refused_until_us[b][a] =
        sim->world.now_us + length_us;
    network_break(sim, a, b);
}

void network_node_died(struct sim_node *node)
{
    struct sim *sim = node->sim;
    node->peer_count = 0;
    memset(node->wants, 0, sizeof node->wants);
    memset(node->dialing, 0, sizeof node->dialing);
    memset(node->accepted, 0, sizeof node->accepted);
    memset(node->loss_pending, 0, sizeof node->loss_pending);
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (n == node->number || !*connection(sim, n, node->number)) continue;
        *connection(sim, n, node->number) = false;
        links_reset(sim, n, node->number);
        notice_loss_later(sim, n, node->number);
        network_dial_soon(&sim->nodes[n]);
    }
}

void network_heal(struct sim *sim, unsigned a, unsigned b)
{
    sim->network.blocked[a][b] = false;
    sim->network.blocked[b][a] = false;
}

void network_dial_soon(struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (!node_up(node)) return;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (n == node->number || !node->wants[n] || *connection(sim, node->number, n)) continue;
        dial(node, n, world_draw_between(sim, STREAM_NETWORK, 100, 2000));
    }
}
