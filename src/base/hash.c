/* The only file that includes xxhash. Inlined, so that hashing small headers takes a few
 * nanoseconds. */
#if defined(__GNUC__) && !defined(__clang__)
/* at -O2 gcc keeps the short loops of XXH3, and its accumulators in memory */
#pragma GCC optimize("peel-loops")
#endif

#include "base/hash.h"

#define XXH_INLINE_ALL
#include <assert.h>
#include <string.h>
#include <xxhash.h>

uint64_t hash_bytes(const void *data, size_t size)
{
    return XXH3_64bits(data, size);
}

uint64_t hash_seeded(const void *data, size_t size, uint64_t seed)
{
    return XXH3_64bits_withSeed(data, size, seed);
}

uint64_t hash_header(const uint8_t *header, size_t size, uint64_t rest)
{
    uint8_t bytes[80];
    assert(size + 8 <= sizeof bytes);
    memcpy(bytes, header, size);
    put_u64(bytes + size, rest);
    return XXH3_64bits(bytes, size + 8);
}

INLINE_CALLS uint64_t hash_pair(uint64_t first, uint64_t second)
{
    uint8_t bytes[16];
    put_u64(bytes, first);
    put_u64(bytes + 8, second);
    return XXH3_64bits(bytes, sizeof bytes);
}
