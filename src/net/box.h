/*
 * A short cut past a socket, for one direction between two processes that share memory. To wake a process takes longer
 * than to handle a small message. So a receiver that expects one within microseconds watches its box instead of
 * sleeping. Neither side trusts the box: whatever is written to it, nothing waits longer or reads beyond it.
 */
#ifndef MOONCLAVE_NET_BOX_H
#define MOONCLAVE_NET_BOX_H

#include "base/buffer.h"

#include <stdatomic.h>

#define BOX_BYTES 8192

/* Begins as zeros. */
struct box {
    _Atomic uint64_t streamed; /* bytes that the sender has left to the socket */
    _Atomic uint64_t state;    /* 0: neither watched nor full */
    uint8_t bytes[BOX_BYTES];
};

/* All that is sent passes here. true: the receiver has the bytes. false: the caller must write them to the socket,
 * because the box is not watched, they do not fit, or they would overtake others. */
bool box_put(struct box *box, struct slice bytes);

/* Appends to `in` what is put within `wait_us`. `received`: how many bytes the caller has taken from the socket so far.
 * Returns early if more are on their way there. */
void box_watch(struct box *box, uint64_t received, uint64_t wait_us, struct buffer *in);

#endif
