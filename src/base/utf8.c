/*
 * Validating UTF-8 by table 3-7 of Unicode 15: no overlong forms, no surrogates, nothing above
 * U+10FFFF. Every written string passes here, so plain ASCII is checked eight bytes at a time.
 */
#include "base/msgpack/mp.h"

#define HIGH_BITS UINT64_C(0x8080808080808080)

/* Returns the size of the character at `at`, or 0 if it is not valid. The range of the second byte
 * excludes overlong forms and surrogates. */
static size_t sequence_size(const uint8_t *at, size_t available)
{
    uint8_t first = at[0];
    if (first < 0x80) return 1;
    if (first < 0xc2 || first > 0xf4) return 0;
    size_t size = first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
    if (available < size) return 0;
    uint8_t min = first == 0xe0 ? 0xa0 : first == 0xf0 ? 0x90 : 0x80;
    uint8_t max = first == 0xed ? 0x9f : first == 0xf4 ? 0x8f : 0xbf;
    if (at[1] < min || at[1] > max) return 0;
    for (size_t i = 2; i < size; i++) {
        if ((at[i] & 0xc0) != 0x80) return 0;
    }
    return size;
}

/* Reads 32 bytes at a time; the last word may overlap the one before it. */
static bool is_ascii(const uint8_t *at, size_t size)
{
    uint64_t bits = 0;
    if (size >= 4 && size < 8) return ((get_u32(at) | get_u32(at + size - 4)) & HIGH_BITS) == 0;
    if (size < 8) {
        while (size > 0)
            bits |= at[--size];
        return bits < 0x80;
    }
    for (; size > 32 && (bits & HIGH_BITS) == 0; at += 32, size -= 32)
        bits = get_u64(at) | get_u64(at + 8) | get_u64(at + 16) | get_u64(at + 24);
    for (; size > 8 && (bits & HIGH_BITS) == 0; at += 8, size -= 8)
        bits |= get_u64(at);
    return ((bits | get_u64(at + size - 8)) & HIGH_BITS) == 0;
}

bool utf8_valid(struct slice bytes)
{
    return is_ascii(bytes.data, bytes.size) || utf8_valid_size(bytes) == bytes.size;
}

size_t utf8_valid_size(struct slice bytes)
{
    for (size_t at = 0, size; at < bytes.size; at += size) {
        size_t left = bytes.size - at;
        size = left >= 8 && (get_u64(bytes.data + at) & HIGH_BITS) == 0
                   ? 8
                   : sequence_size(bytes.data + at, left);
        if (size == 0) return at;
    }
    return bytes.size;
}

size_t utf8_prefix_size(struct slice text, size_t max)
{
    if (text.size <= max) return text.size;
    while (max > 0 && (text.data[max] & 0xc0) == 0x80)
        max--;
    return max;
}

struct slice utf8_for_message(struct slice text, size_t max)
{
    return utf8_valid(text) ? slice_of(text.data, utf8_prefix_size(text, max)) : slice_text("?");
}
