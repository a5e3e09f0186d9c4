/* Cryptographic digests, computed by OpenSSL. */
#ifndef MOONCLAVE_REPLICATED_CODECS_DIGESTS_H
#define MOONCLAVE_REPLICATED_CODECS_DIGESTS_H

#include "base/buffer.h"

/* Appends the SHA-256 of the bytes, as bytes or as lowercase hexadecimal digits. Aborts if OpenSSL
 * fails, because a state machine must get the same result on every node. */
void digest_append(struct slice bytes, bool as_text, struct buffer *out);

/* Stores the first 128 bits of the SHA-256 of the bytes in `hash`, as two little-endian numbers.
 * Use it to identify names that clients choose. Aborts if OpenSSL fails. */
void digest_128(struct slice bytes, uint64_t hash[2]);

#endif
