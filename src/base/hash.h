/* Hashes. All but hash_secure are XXH3 with 64 bits, which detects accidental damage, not forgery:
 * not for secrets. */
#ifndef MOONCLAVE_BASE_HASH_H
#define MOONCLAVE_BASE_HASH_H

#include "base/buffer.h"

#include <stdint.h>

uint64_t hash_bytes(const void *data, size_t size);
uint64_t hash_seeded(const void *data, size_t size, uint64_t seed);
/* Hashes a header's first `size` bytes (72 at most) together with `rest`, the hash of what follows
 * the header. */
uint64_t hash_header(const uint8_t *header, size_t size, uint64_t rest);
/* hashes both numbers as 16 little-endian bytes */
uint64_t hash_pair(uint64_t first, uint64_t second);

/* BLAKE2s (RFC 7693) with a digest of 128 bits, as two little-endian numbers. It is not feasible to
 * find other bytes with the same digest as given ones. Unlike the digests of OpenSSL, it needs no
 * allocation and no lock. */
void hash_secure(const void *data, size_t size, uint64_t hash[2]);

#endif
