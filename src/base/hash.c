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

/* ---- BLAKE2s; the sections are those of RFC 7693 ---- */

#define BLAKE_BLOCK 64

static const uint32_t blake_iv[8] = {0x6A09E667, 0xBB67AE85, 0x3C6EF372, 0xA54FF53A,
                                     0x510E527F, 0x9B05688C, 0x1F83D9AB, 0x5BE0CD19};

/* Section 2.7: the order in which each round reads the words of a block, one hexadecimal digit per
 * word. */
static const uint64_t blake_sigma[10] = {
    0x0123456789ABCDEF, 0xEA489FD61C02B753, 0xB8C052FDAE367194, 0x7931DCBE265A40F8,
    0x905724AFE1BC683D, 0x2C6A0B834D75FE19, 0xC51FED4A0763928B, 0xDB7EC13950F4862A,
    0x6FE9B308C2D714A5, 0xA2847615FB9E3CD0,
};

static uint32_t rotate_right(uint32_t word, unsigned bits)
{
    return word >> bits | word << (32 - bits);
}

/* Section 3.1: half of the mixing function G. */
static void blake_mix(uint32_t v[16], const uint8_t at[4], uint32_t word, unsigned first_bits,
                      unsigned second_bits)
{
    v[at[0]] += v[at[1]] + word;
    v[at[3]] = rotate_right(v[at[3]] ^ v[at[0]], first_bits);
    v[at[2]] += v[at[3]];
    v[at[1]] = rotate_right(v[at[1]] ^ v[at[2]], second_bits);
}

/* Section 3.2. `count` is the number of bytes up to the end of this block. */
static void blake_compress(uint32_t h[8], const uint8_t block[BLAKE_BLOCK], uint64_t count,
                           bool last)
{
    static const uint8_t lanes[8][4] = {{0, 4, 8, 12},  {1, 5, 9, 13},  {2, 6, 10, 14},
                                        {3, 7, 11, 15}, {0, 5, 10, 15}, {1, 6, 11, 12},
                                        {2, 7, 8, 13},  {3, 4, 9, 14}};
    uint32_t v[16];
    memcpy(v, h, sizeof blake_iv);
    memcpy(v + 8, blake_iv, sizeof blake_iv);
    v[12] ^= (uint32_t)count;
    v[13] ^= (uint32_t)(count >> 32);
    if (last) v[14] = ~v[14];
    for (unsigned round = 0; round < 10; round++) {
        uint64_t order = blake_sigma[round];
        for (unsigned lane = 0; lane < 8; lane++, order <<= 8) {
            blake_mix(v, lanes[lane], get_u32(block + 4 * (order >> 60)), 16, 12);
            blake_mix(v, lanes[lane], get_u32(block + 4 * (order >> 56 & 15)), 8, 7);
        }
    }
    for (unsigned i = 0; i < 8; i++)
        h[i] ^= v[i] ^ v[i + 8];
}

/* Section 3.3. */
void hash_secure(const void *data, size_t size, uint64_t hash[2])
{
    const uint8_t *bytes = data;
    uint8_t last[BLAKE_BLOCK] = {0};
    uint32_t h[8];
    size_t at = 0;
    memcpy(h, blake_iv, sizeof h);
    h[0] ^= 0x01010010; /* no key, and a digest of 16 bytes */
    for (; size - at > BLAKE_BLOCK; at += BLAKE_BLOCK)
        blake_compress(h, bytes + at, at + BLAKE_BLOCK, false);
    if (size > at) memcpy(last, bytes + at, size - at);
    blake_compress(h, last, size, true);
    hash[0] = (uint64_t)h[1] << 32 | h[0];
    hash[1] = (uint64_t)h[3] << 32 | h[2];
}
