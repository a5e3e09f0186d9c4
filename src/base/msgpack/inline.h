/*
 * Shortcuts for loops over millions of values: the most common short values are read and written inline.
 * All other values go to the functions of mp.h, and the results are the same as theirs.
 */
#ifndef MOONCLAVE_BASE_MSGPACK_INLINE_H
#define MOONCLAVE_BASE_MSGPACK_INLINE_H

#include "base/msgpack/mp.h"

#include <string.h>

#define MP_INLINE static inline __attribute__((always_inline))

/* ---- reading. false: nothing was read; use mp_read ---- */

MP_INLINE bool mp_try_string(struct mp_reader *reader, struct slice *string)
{
    const uint8_t *at = reader->at;
    if (at == reader->end || (at[0] & 0xe0) != 0xa0 || (at[0] & 0x1f) >= reader->end - at) return false;
    size_t size = at[0] & 0x1f;
    *string = slice_of(at + 1, size);
    reader->at = at + 1 + size;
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
    } else if (at != reader->end && at[0] < 0x80) {
        *integer = at[0];
        reader->at = at + 1;
    }
    return reader->at != at;
}

/* An array or a map of at most 15. */
MP_INLINE bool mp_try_container(struct mp_reader *reader, bool *map, uint32_t *count)
{
    if (reader->at == reader->end || (*reader->at & 0xe0) != 0x80) return false;
    *map = *reader->at < 0x90;
    *count = *reader->at++ & 0x0f;
    return true;
}

/* ---- writing ---- */

/* Copies the first and the last `width` bytes, at most 8, and returns their bits. */
MP_INLINE uint64_t mp_copy_ends(uint8_t *to, const uint8_t *from, size_t size, size_t width)
{
    uint64_t first = 0, last = 0;
    memcpy(&first, from, width);
    memcpy(&last, from + size - width, width);
    memcpy(to, &first, width);
    memcpy(to + size - width, &last, width);
    return first | last;
}

MP_INLINE void mp_write_string_inline(struct buffer *out, struct slice value)
{
    size_t size = value.size;
    if (size >= 4 && size < 32 && size < out->capacity - out->size) {
        uint8_t *to = out->data + out->size + 1;
        uint64_t bits = size < 8 ? mp_copy_ends(to, value.data, size, 4) : mp_copy_ends(to, value.data, size, 8);
        if (size > 16) bits |= mp_copy_ends(to + 4, value.data + 4, size - 8, 8);
        if (size > 24) bits |= mp_copy_ends(to + 8, value.data + 8, size - 16, 8);
        if ((bits & UINT64_C(0x8080808080808080)) == 0) {
            to[-1] = (uint8_t)(0xa0 | size);
            out->size += 1 + size;
            return;
        }
    }
    mp_write_string(out, value);
}

#endif
