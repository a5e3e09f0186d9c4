/*
 * Frames: the messages between nodes, as bytes. No sockets here.
 *
 * In both directions a connection begins with WIRE_MAGIC and a HELLO frame. A node that rejects the
 * other's hello answers HELLO_REJECTED and closes. After an accepted hello other frames follow, in
 * any order.
 *
 * A frame, little-endian:
 *
 *    0  u32  size of the body
 *    4  u8   type (WIRE_TABLE)
 *    5  u8   0
 *    6  u16  covered: how much of the body the checksum covers; 0: all of it
 *    8  u64  checksum = XXH3(bytes 0..7, XXH3(covered part of the body))
 *   16  body: a msgpack array, then raw bytes
 *
 * The array's elements are the fields of wire_fields, in their order: raft/types/types.c has them
 * for Raft's messages, wire.c for the others. Raw bytes are HELLO's encoded configuration, the body
 * of a FORWARD or a FORWARD_REPLY, the entries of an APPEND (raft/types/entry.h), whose last
 * element is their count, and the chunk of an INSTALL_SNAPSHOT.
 *
 * A later release may add elements at the end of an array: readers skip the elements that they do
 * not know, and take missing ones as 0, false or empty. It may also add types, with `covered` at 0:
 * a node skips a frame of an unknown type once it has verified the checksum. A HELLO keeps its
 * first elements in every release, so that a node without a common level can be rejected by name.
 *
 * An APPEND's checksum covers its array only (`covered`). Its entries each carry a checksum over
 * all their bytes, which decoding verifies: so exactly one checksum covers every byte on the wire
 * and is checked on arrival, and a payload is hashed once, not three times. The entries' count,
 * their indexes (contiguous from prev_index + 1) and the log's chain tie them to each other and to
 * the array.
 */
#ifndef MOONCLAVE_NODE_PROTOCOL_WIRE_WIRE_H
#define MOONCLAVE_NODE_PROTOCOL_WIRE_WIRE_H

#include "base/buffer.h"
#include "base/error.h"
#include "raft/types/identity.h"
#include "raft/types/types.h"
#include "replicated/request/request.h"

#define WIRE_MAGIC       "MCN1" /* begins with neither msgpack-RPC's 0x93/0x94 nor TLS's 0x16 */
#define WIRE_MAGIC_SIZE  4
#define WIRE_HEADER_SIZE 16
#define WIRE_REPORT_MAX  (1u << 20) /* bytes of the part in a REPORT_REPLY */

/* The protocol of a connection to the node's address, by its first byte. */
enum wire_protocol {
    WIRE_PROTOCOL_UNKNOWN,
    WIRE_PROTOCOL_NODE,
    WIRE_PROTOCOL_RPC,
    WIRE_PROTOCOL_TLS,
};
enum wire_protocol wire_protocol_of(uint8_t first);

/* One row per frame that is not a Raft message: name, number (frozen), text. Raft's messages use
 * the numbers of RAFT_MESSAGE_TABLE; 1 to 31 are reserved for them. */
/* clang-format off */
#define WIRE_TABLE(X) \
    X(HELLO,             64, "hello") \
    X(HELLO_REJECTED,     65, "hello_rejected") \
    X(FORWARD,           66, "forward") \
    X(FORWARD_REPLY,     67, "forward_reply") \
    X(STATE_NOTE,        70, "state_note") \
    X(OVERVIEW_REQUEST,  71, "overview_request") \
    X(OVERVIEW_REPLY,    72, "overview_reply") \
    X(CLOCK_REQUEST,     73, "clock_request") \
    X(SEEN,              74, "seen") \
    X(REPORT_REQUEST,    75, "report_request") \
    X(REPORT_REPLY,      76, "report_reply") \
    X(ALIVE,             77, "alive")
/* clang-format on */

enum wire_type {
#define X(name, number, text) WIRE_##name = number,
    RAFT_MESSAGE_TABLE(X) WIRE_TABLE(X)
#undef X
};

/* A frame in memory. Everything pointed to is borrowed: from the caller when encoding; from the
 * frame's bytes after decoding (an APPEND's entries from the given struct wire_entries). */
struct wire_frame {
    enum wire_type type;
    union {
        struct hello hello;
        struct {
            enum error_code code; /* INTERNAL if the peer's number is unknown here */
            struct slice text;
        } rejected;
        struct {
            uint64_t request_id;
            struct request request; /* body: one msgpack value, checked to be one */
        } forward;
        struct {
            uint64_t request_id;
            struct reply reply; /* body: one msgpack value, checked to be one, or empty */
        } forward_reply;
        /* Compares or repairs the states of two nodes (node/host/snapshot/divergence.h). */
        struct {
            struct slice note; /* one msgpack value, checked to be one */
        } state_note;
        /* The leader's response to an OVERVIEW_REQUEST, which has no fields
         * (node/process/monitor/overview.c). */
        struct {
            struct slice overview; /* one msgpack value, checked to be one */
        } overview_reply;
        /* A third node that is connected to the sender (node/process/peer/peers.h). */
        struct {
            char address[ADDRESS_MAX + 1]; /* the address that it advertises */
            char ip[ADDRESS_MAX + 1];      /* the address that it has connected from */
        } seen;
        /* REPORT_REQUEST and REPORT_REPLY (node/process/monitor/gather.c). */
        struct {
            struct slice method;
            uint64_t round;
            struct slice part; /* only in a reply: one msgpack value, checked to be one */
        } report;
        struct raft_message message; /* the types of RAFT_MESSAGE_TABLE; decoding sets its type */
    };
};

const char *wire_type_name(unsigned type); /* "append"; "?" if unknown */
bool wire_is_message(unsigned type);       /* one of RAFT_MESSAGE_TABLE */
/* Returns a frame's fields in the order of its array, or null if the type is unknown. Offsets count
 * from the union in struct wire_frame. */
const struct field *wire_fields(unsigned type);

/* Appends the whole frame. For a Raft message `type` and message.type must be equal. Copies the
 * entries once. */
void wire_encode(const struct wire_frame *frame, struct buffer *out);

/* Sets *size to the size of the frame at the start of `bytes`, including its header, or to 0 if the
 * header is incomplete. Fails with TOO_LARGE above frame_bytes_max. After an error the caller must
 * close the connection. */
enum error_code wire_frame_size(struct slice bytes, size_t frame_bytes_max, size_t *size,
                                struct error *error);

/* Memory for decoded entries, which is reused for every frame. Initialize it with zeros, pass it to
 * every wire_decode, and finally call wire_entries_deinit. */
struct wire_entries {
    struct raft_entry *entries;
    size_t capacity;
};
void wire_entries_deinit(struct wire_entries *entries);

/*
 * Decodes one frame; `bytes` must be exactly the frame (wire_frame_size). `blob` contains the bytes
 * (at any offset) and keeps them alive. The entries' payloads point to it WITHOUT taking a
 * reference: hold the blob until the frame is processed, and take a reference for an entry that is
 * kept longer (raft_entry_take). With a null blob payloads are only borrowed. A payload without
 * bytes never points to a blob.
 *
 * Fails with CORRUPT if a checksum does not match, with VERSION if an entry's version or type is
 * not known, and with BAD_REQUEST if the frame is malformed or a field is out of range. The text
 * names the frame. Allocates only *entries, limited by the bytes received.
 *
 * Fails with NOT_FOUND for an intact frame of an unknown type, which the caller should skip.
 */
enum error_code wire_decode(struct blob *blob, struct slice bytes, struct wire_entries *entries,
                            struct wire_frame *frame, struct error *error);

#endif
