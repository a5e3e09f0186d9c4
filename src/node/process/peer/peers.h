/*
 * The connections between nodes. node/protocol/wire/wire.h defines the bytes that they carry.
 *
 * Each pair of nodes has two connections, and each node sends its messages on the connection that
 * it opened (outgoing.c). Only HELLO, SEEN and ALIVE frames and urgent messages travel the other
 * way (incoming.c). frames.c splits a stream into frames for both directions.
 *
 * A connection begins with WIRE_MAGIC and a HELLO from the node that opened it. The other node
 * answers with its own HELLO, or with HELLO_REJECTED. When a node's hello changes, for example
 * because it has become a member, the node sends it again on every open connection. Every HELLO on
 * an incoming connection is answered, which also lets a node find out whether another process is
 * still running.
 *
 * A node that gets a new IP address connects to the others at once, while their resolvers may still
 * return the old address. The others therefore also try the source address of that connection, and
 * the hello shows whether the right node is there. Two nodes that start together may both fail to
 * resolve the other's name. For that case, each response to a hello is followed by SEEN frames with
 * the source addresses of the other nodes.
 *
 * On a slow link, heartbeats wait behind large frames. incoming.c then tells the host that bytes
 * are still arriving, which counts as a sign of life (raft/slow_link.c). Raft marks its heartbeats
 * and their responses as urgent, and they overtake the data by using the idle direction of the
 * other connection.
 *
 * A proxy may acknowledge data and forward nothing, so TCP cannot tell whether a connection works.
 * Both ends therefore send an ALIVE frame after their first hello and then at regular intervals,
 * and close a connection on which nothing arrives (silence.c). A long transfer is not cut off: its
 * receiver sees the data, and its sender sees the ALIVE frames in the idle direction.
 */
#ifndef MOONCLAVE_NODE_PROCESS_PEER_PEERS_H
#define MOONCLAVE_NODE_PROCESS_PEER_PEERS_H

#include "base/hash.h"
#include "node/process/internal.h"
#include "node/protocol/wire/wire.h"

/* A connection is replaced when its data stays unacknowledged for two election timeouts, but never
 * sooner than this. */
#define ACK_TIMEOUT_MS_MIN 1000

/* The state of reading frames from one connection. Initially zero. */
struct frames {
    bool magic_seen;
    struct blob *partial; /* a blob with the full size of the frame that is arriving; null: none */
    size_t arrived;       /* the bytes of that frame that have arrived */
};

/* What one end of a connection has heard from the other end. Initially zero. */
struct silence {
    uint64_t ms; /* how long nothing has arrived, in whole intervals between checks */
};

struct outgoing {
    struct node *node;
    struct raft_id id; /* "" until its hello has come */
    char address[ADDRESS_MAX + 1];
    bool hint; /* the host knows only the address, not which node is there */
    /* null if the address of a hint belongs to a node that is already connected */
    struct net_peer *connection;
    struct net_stream *stream; /* null: not connected */
    struct identity from;      /* the identity in its last accepted hello */
    struct frames frames;
    struct silence silence;
    bool ready; /* its hello was accepted: messages may be sent */
    bool failed_before;
    /* After a change of secret, the connection `next` replaces this one as soon as it is ready. */
    struct outgoing *next, *previous;
    struct deferred report; /* tells the host that messages were dropped */
    struct log_gate gate;
};

struct incoming;

struct peers {
    struct node *node;
    struct outgoing **outgoing;
    size_t count;
    LIST_HEAD(, incoming) incoming; /* newest first */
    /* The peers that the host has asked for. The list takes effect after the host has returned. */
    struct host_peer *wanted;
    size_t wanted_count;
    struct deferred apply_wanted;
    uv_timer_t silence_timer;
    struct wire_entries entries; /* reused for every frame decoded */
    struct log_gate gate;
    /* limit the log lines about rejected hellos, by the hash of the reason */
    struct log_gate rejections[8];
    struct error protocol_error;      /* the last one; its text begins with the sender's id */
    uint64_t protocol_error_until_ms; /* the loop's time until which it is reported */
};

/* Records why a connection with node `id` is being closed. Call it only if the node's hello was
 * accepted, so that a port scanner cannot affect the health report. */
void peers_note_protocol_error(struct node *node, const struct raft_id *id,
                               const struct error *error);

void peers_write_hello(struct node *node, struct buffer *out);
/* Connects to the sender of a hello without further delay, because it is running. `ip` is the
 * source address of the hello, which is tried as well. */
void peers_retry_now(struct node *node, const struct hello *hello, const char *ip);

/* Returns the IP address of the newest connection that node `id` has opened to this one, or null if
 * there is none. */
const char *incoming_from(const struct node *node, const struct raft_id *id);
/* Sends a frame on the connection that node `id` has opened. Returns false if there is no such
 * connection, or if that node does not read from it. */
bool incoming_send(struct node *node, const struct raft_id *id, const struct wire_frame *frame);
/* Passes a Raft message to the host. Returns false if the frame is not a Raft message, or if its
 * sender or recipient is wrong. */
bool peers_receive(struct node *node, const struct identity *from, const struct wire_frame *frame,
                   struct error *error);
void incoming_close_all(struct node *node);
void incoming_resend_hello(struct node *node);
void incoming_close_revoked(struct node *node);

/* ---- silence.c: connections on which the other node has stopped answering ---- */

/* Starts the timer that calls the next two functions. */
void silence_start_checks(struct peers *peers);
/* These close the connections that have been silent for too long, and write to the others. */
void incoming_check_silence(struct node *node);
void outgoing_check_silence(struct node *node);
/* Counts one check of a connection. Returns true if nothing has arrived on it for too long. */
bool silence_is_too_long(const struct node *node, struct silence *silence);
void silence_write_alive(struct net_stream *stream);

/* ---- frames.c: a stream as a sequence of frames ---- */

/* Handles one frame. Returns false, with the reason in *error, if the connection must be closed. */
typedef bool frames_take(void *context, const struct wire_frame *frame, struct error *error);

/* Checks WIRE_MAGIC, and passes complete known frames to `take`. If `take` closes the stream, it
 * sets *stream to null and gets no further frames. Returns false, with a reason for the log in
 * *error, if the caller must close the connection. */
bool frames_read(struct node *node, struct net_stream **stream, struct frames *frames,
                 frames_take *take, void *context, struct error *error);
/* Frees the frame that was arriving. Call it when the connection has ended. */
void frames_reset(struct frames *frames);

#endif
