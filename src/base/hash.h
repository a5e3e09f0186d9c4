/* Fast hashes: XXH3 with 64 bits. They detect accidental damage, but not forgery. For input that an
 * attacker may choose, use replicated/codecs/digests.h. */
#ifndef MOONCLAVE_BASE_HASH_H
#define MOONCLAVE_BASE_HASH_H

#include "base/buffer.h"

#include <stdint.h>

uint64_t hash_bytes(const void *data, size_t size);
uint64_t hash_seeded(const void *data, size_t size, uint64_t seed);
/* Hashes a header's first `size` bytes (72 at most) together with `rest`, the hash of what follows
 * the header. */
uint64_t hash_header(const uint8_t *header, size_t size, uint64_t rest);
/* Hashes the two numbers as 16 little-endian bytes. */
uint64_t hash_pair(uint64_t first, uint64_t second);

#endif
