/*
 * msgpack-RPC as specified, so that standard clients in any language can connect:
 *
 *   request       [0, msgid, method, params]
 *   response      [1, msgid, error, result]
 *   notification  [2, method, params]
 *
 * Messages form a stream without frames; the parser finds their ends. Nothing is copied or
 * allocated.
 */
#ifndef MOONCLAVE_NODE_PROTOCOL_WIRE_RPC_H
#define MOONCLAVE_NODE_PROTOCOL_WIRE_RPC_H

#include "base/buffer.h"
#include "base/error.h"
#include "base/msgpack/mp.h"

enum rpc_type { RPC_REQUEST = 0, RPC_RESPONSE = 1, RPC_NOTIFICATION = 2 };

/* Slices point into the bytes parsed; params, error and result are each one well-formed msgpack
 * value. */
struct rpc_message {
    enum rpc_type type;
    uint32_t id;         /* request, response */
    struct slice method; /* request, notification: its text */
    struct slice params; /* request, notification: an array */
    struct slice error;  /* response: nil where it succeeded */
    struct slice result; /* response: nil where it failed */
};

/* Records how much of an incomplete message was scanned, so that no byte is scanned twice.
 * Initialize it with zeros. */
struct rpc_parser {
    struct mp_scan scan;
    bool rejects; /* the message is unacceptable, and `scan` only looks for its end */
};

/* Returns the limits for untrusted messages of at most `bytes_max` bytes. */
struct mp_limits rpc_limits(size_t bytes_max);

/* Reads the message at the start of `bytes`, which must be all unconsumed bytes of the stream. On
 * OK, *size is the number of bytes to consume, or 0 if more bytes are needed. Fails with
 * BAD_REQUEST if the bytes are not msgpack-RPC, and with TOO_LARGE if they exceed the limits. If
 * *size is then not 0, the message is well-formed msgpack, and the stream continues after it.
 * Otherwise the caller must log the text and close the connection. */
enum error_code rpc_next(struct rpc_parser *parser, struct slice bytes,
                         const struct mp_limits *limits, struct rpc_message *message, size_t *size,
                         struct error *error);

/* Each appends one message. params (an array), result and error (reply_write_error) are one msgpack
 * value each. */
void rpc_write_request(struct buffer *out, uint32_t id, const char *method, struct slice params);
void rpc_write_result(struct buffer *out, uint32_t id, struct slice result);
void rpc_write_error(struct buffer *out, uint32_t id, struct slice error);

#endif
