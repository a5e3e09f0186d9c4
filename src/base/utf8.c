/*
 * Validating UTF-8 by table 3-7 of Unicode 15: no overlong forms, no surrogates, nothing above U+10FFFF. Every written
 * string passes here, so plain ASCII is checked eight bytes at a time.
 */
#include "base/msgpack/mp.h"

#include <string.h>

#define HIGH_BITS UINT64_C(0x8080808080808080)

/* 0: no valid sequence begins here. The range of the second byte excludes overlong forms and surrogates. */
static size_t sequence_size(const uint8_t *at, size_t available)
{
    uint8_t first = at[0];
    if (first < 0x80) return 1;
    if (first < 0xc2 || first > 0xf4) return 0;
    size_t size = first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
    if (available < size) return 0;
    uint8_t least = first == 0xe0 ? 0xa0 : first == 0xf0 ? 0x90 : 0x80;
    uint8_t most = first == 0xed ? 0x9f : first == 0xf4 ? 0x8f : 0xbf;
    if (at[1] < least || at[1] > most) return 0;
    for (size_t i = 2; i < size; i++) {
        if ((at[i] & 0xc0) != 0x80) return 0;
    }
    return size;
}

/* Reads 32 bytes at a time; the last word may overlap the one before it. */
static bool is_ascii(const uint8_t *at, size_t size)
{
    uint64_t bits = 0;
    if (size < 8) {
        while (size > 0) bits |= at[--size];
        return bits < 0x80;
    }
    for (; size > 32 && (bits & HIGH_BITS) == 0; at += 32, size -= 32)
        bits = get_u64(at) | get_u64(at + 8) | get_u64(at + 16) | get_u64(at + 24);
    for (; size > 8 && (bits & HIGH_BITS) == 0; at += 8, size -= 8) bits |= get_u64(at);
    return ((bits | get_u64(at + size - 8)) & HIGH_BITS) == 0;
}

bool utf8_valid(struct slice bytes)
{
    if (is_ascii(bytes.data, bytes.size)) return true;
    const uint8_t *at = bytes.data;
    size_t left = bytes.size;
    while (left > 0) {
        uint64_t eight;
        if (left >= sizeof eight) {
            memcpy(&eight, at, sizeof eight);
            if ((eight & HIGH_BITS) == 0) {
                at += sizeof eight;
                left -= sizeof eight;
                continue;
            }
        }
        size_t size = sequence_size(at, left);
        if (size == 0) return false;
        at += size;
        left -= size;
    }
    return true;
}

size_t utf8_prefix_size(struct slice text, size_t most)
{
    if (text.size <= most) return text.size;
    while (most > 0 && (text.data[most] & 0xc0) == 0x80) most--;
    return most;
}

struct slice utf8_for_message(struct slice text, size_t most)
{
    return utf8_valid(text) ? slice_of(text.data, utf8_prefix_size(text, most)) : slice_text("?");
}
