/*
 * Inline readers for the most common short values, for loops over millions of them. Each returns
 * false and reads nothing if the next value is of another kind; use mp_read then.
 */
#ifndef MOONCLAVE_BASE_MSGPACK_INLINE_H
#define MOONCLAVE_BASE_MSGPACK_INLINE_H

#include "base/msgpack/mp.h"

#define MP_INLINE static inline __attribute__((always_inline))

MP_INLINE bool mp_try_string(struct mp_reader *reader, struct slice *string)
{
    const uint8_t *at = reader->at;
    if (at == reader->end || (at[0] & 0xe0) != 0xa0 || (at[0] & 0x1f) >= reader->end - at)
        return false;
    size_t size = at[0] & 0x1f;
    *string = slice_of(at + 1, size);
    reader->at = at + 1 + size;
    return true;
}

MP_INLINE bool mp_try_boolean(struct mp_reader *reader, bool *boolean)
{
    if (reader->at == reader->end || (*reader->at & 0xfe) != 0xc2) return false;
    *boolean = *reader->at++ & 1;
    return true;
}

MP_INLINE bool mp_try_integer(struct mp_reader *reader, int64_t *integer)
{
    const uint8_t *at = reader->at;
    if (reader->end - at >= 5 && at[0] == 0xce) {
        *integer = (uint32_t)at[1] << 24 | (uint32_t)at[2] << 16 | (uint32_t)at[3] << 8 | at[4];
        reader->at = at + 5;
    } else if (reader->end - at >= 3 && at[0] == 0xcd) {
        *integer = at[1] << 8 | at[2];
        reader->at = at + 3;
    } else if (reader->end - at >= 2 && at[0] == 0xcc) {
        *integer = at[1];
        reader->at = at + 2;
    } else if (at != reader->end && at[0] < 0x80) {
        *integer = at[0];
        reader->at = at + 1;
    }
    return reader->at != at;
}

MP_INLINE bool mp_try_float(struct mp_reader *reader, double *number)
{
    uint64_t bits;
    if (reader->end - reader->at <= (ptrdiff_t)sizeof bits || *reader->at != 0xcb) return false;
    memcpy(&bits, reader->at + 1, sizeof bits);
    bits = __builtin_bswap64(bits); /* The program runs only on little-endian processors. */
    memcpy(number, &bits, sizeof bits);
    reader->at += 1 + sizeof bits;
    return true;
}

/* Reads the head of an array or a map of at most 15 elements. */
MP_INLINE bool mp_try_container(struct mp_reader *reader, bool *map, uint32_t *count)
{
    if (reader->at == reader->end || (*reader->at & 0xe0) != 0x80) return false;
    *map = *reader->at < 0x90;
    *count = *reader->at++ & 0x0f;
    return true;
}

/* Skips one whole value. Unlike mp_skip it does not check short values, so the bytes must be ones
 * that this program has written. */
MP_INLINE void mp_skip_valid(struct mp_reader *reader)
{
    const uint8_t *at = reader->at;
    for (unsigned left = 1; left > 0; left--) {
        const unsigned head = *at++;
        if (head - 0xa0 < 32) { /* a short string, as most keys are */
            at += head - 0xa0;
        } else if (head < 0x80) {
            continue;
        } else if (head < 0xa0) {
            left += head < 0x90 ? 2 * (head & 0x0f) : head & 0x0f;
        } else if (head >= 0xca && head <= 0xd3) { /* a number of 1, 2, 4 or 8 bytes */
            at += 1u << (head & 3);
        } else if (head > 0xc3 && head < 0xe0) {
            struct mp_reader rest = {at - 1, reader->end};
            mp_skip(&rest, NULL);
            at = rest.at;
        }
    }
    reader->at = at;
}

#endif
