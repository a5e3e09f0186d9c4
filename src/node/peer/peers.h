/* Declarations that outgoing.c, incoming.c and frames.c share. */
#ifndef MOONCLAVE_NODE_PEER_PEERS_H
#define MOONCLAVE_NODE_PEER_PEERS_H

#include "base/hash.h"
#include "node/internal.h"
#include "protocol/wire/wire.h"

/* Messages that a node does not acknowledge for this long are sent on a new connection. */
#define ACK_TIMEOUT_MS_MIN 1000

/* The state of reading frames from one connection. Initially zero. */
struct frames {
    bool magic_seen;
    struct blob *partial; /* has the size of the frame that is arriving; null: none is */
    size_t arrived;       /* bytes of that frame */
};

struct outgoing {
    struct node *node;
    struct raft_id id; /* "" until its hello has come */
    char address[ADDRESS_MAX + 1];
    bool hint;                   /* only an address is known, not which node is there */
    struct net_peer *connection; /* null: the hint has led to a node that is already connected */
    struct net_stream *stream;   /* null: not connected */
    struct identity from;        /* of its last accepted hello */
    struct frames frames;
    bool ready; /* its hello was accepted: messages may be sent */
    bool failed_before;
    /* after a change of secret, `next` replaces this connection once it is ready */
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
    /* the list that the host has set; it is applied after the host has returned */
    struct host_peer *wanted;
    size_t wanted_count;
    struct deferred apply_wanted;
    struct wire_entries entries; /* reused for every frame decoded */
    struct log_gate gate;
    struct log_gate refusals[8]; /* chosen by the hash of the text */
};

void peers_write_hello(struct node *node, struct buffer *out);
/* The hello has arrived from `ip`. So its sender is up, and probably there. */
void peers_retry_now(struct node *node, const struct hello *hello, const char *ip);

/* Returns the IP address of the newest connection that node `id` has opened to this one, or null if
 * there is none. */
const char *incoming_from(const struct node *node, const struct raft_id *id);
/* Sends a frame on the connection that node `id` has opened. False: there is none, or that node
 * does not read it. */
bool incoming_send(struct node *node, const struct raft_id *id, const struct wire_frame *frame);
/* Passes a Raft message to the host. False: the frame is none, or is not from that node to this
 * one. */
bool peers_receive(struct node *node, const struct identity *from, const struct wire_frame *frame,
                   struct error *error);
void incoming_close_all(struct node *node);
void incoming_resend_hello(struct node *node);
void incoming_close_revoked(struct node *node);

/* ---- frames.c: a stream as a sequence of frames ---- */

/* Handles one frame. False: close the connection, *error says why. */
typedef bool frames_take(void *context, const struct wire_frame *frame, struct error *error);

/* Passes all complete frames to `take`, which may close the stream: then *stream is null, and no
 * frame follows. The connection begins with WIRE_MAGIC. False: close the connection, *error is for
 * the log. */
bool frames_read(struct node *node, struct net_stream **stream, struct frames *frames,
                 frames_take *take, void *context, struct error *error);
/* The connection has ended: frees the frame that was arriving. */
void frames_reset(struct frames *frames);

#endif
