/*
 * Writing msgpack: the only file that includes msgpack-c. Its packer chooses the shortest form of
 * every integer and length. This file adds the other rules of the canonical form (mp.h): 8-byte
 * floats with one NaN, and str or bin depending on the bytes.
 */
#include "base/msgpack/mp.h"

#include <assert.h>
#include <inttypes.h>
#include <msgpack.h>
#include <stdio.h>
#include <string.h>

/* ---- maps ---- */

static size_t head_size(uint32_t pairs)
{
    return pairs < 16 ? 1 : pairs <= UINT16_MAX ? 3 : 5;
}

struct mp_map mp_map_begin(struct buffer *out)
{
    struct mp_map map = {.out = out, .at = out->size};
    mp_write_map(out, 0);
    return map;
}

struct buffer *mp_put_pair(struct mp_map *map)
{
    struct buffer *out = map->out;
    size_t was = head_size(map->count), size = head_size(++map->count);
    if (size > was) { /* the head grows, so the pairs move */
        buffer_append(out, "\0", size - was);
        memmove(out->data + map->at + size, out->data + map->at + was, out->size - map->at - size);
    }
    uint8_t *head = out->data + map->at;
    head[0] = size == 1 ? (uint8_t)(0x80 | map->count) : size == 3 ? 0xde : 0xdf;
    for (size_t i = 1; i < size; i++)
        head[i] = (uint8_t)(map->count >> 8 * (size - 1 - i));
    return out;
}

struct buffer *mp_put(struct mp_map *map, const char *key)
{
    mp_write_text(mp_put_pair(map), key);
    return map->out;
}

struct mp_map mp_put_map(struct mp_map *map, const char *key)
{
    return mp_map_begin(mp_put(map, key));
}

void mp_put_boolean(struct mp_map *map, const char *key, bool value)
{
    mp_write_boolean(mp_put(map, key), value);
}

void mp_put_u64(struct mp_map *map, const char *key, uint64_t value)
{
    mp_write_u64(mp_put(map, key), value);
}

void mp_put_optional(struct mp_map *map, const char *key, bool known, uint64_t value)
{
    if (known)
        mp_put_u64(map, key, value);
    else
        mp_write_nil(mp_put(map, key));
}

void mp_put_text(struct mp_map *map, const char *key, const char *value)
{
    mp_write_text(mp_put(map, key), value);
}

void mp_put_optional_text(struct mp_map *map, const char *key, const char *value)
{
    if (value != NULL)
        mp_put_text(map, key, value);
    else
        mp_write_nil(mp_put(map, key));
}

void mp_put_hex(struct mp_map *map, const char *key, uint64_t value)
{
    char text[17];
    snprintf(text, sizeof text, "%016" PRIx64, value);
    mp_put_text(map, key, text);
}

/* Inlined with the packer, so that the size is a constant and the copy is a store or two. */
static inline int append(void *context, const char *bytes, size_t size)
{
    struct buffer *out = context;
    if (size > out->capacity - out->size) buffer_reserve(out, size);
    memcpy(out->data + out->size, bytes, size);
    out->size += size;
    return 0;
}

#define PACKER(out) (&(msgpack_packer){.data = (out), .callback = append})

/* ---- values ---- */

void mp_write_nil(struct buffer *out)
{
    buffer_append_byte(out, 0xc0);
}

void mp_write_boolean(struct buffer *out, bool value)
{
    buffer_append_byte(out, value ? 0xc3 : 0xc2);
}

INLINE_CALLS void mp_write_integer(struct buffer *out, int64_t value)
{
    msgpack_pack_int64(PACKER(out), value);
}

INLINE_CALLS void mp_write_u64(struct buffer *out, uint64_t value)
{
    msgpack_pack_uint64(PACKER(out), value);
}

INLINE_CALLS void mp_write_float(struct buffer *out, double value)
{
    static const uint64_t one_nan = 0x7ff8000000000000;
    if (value != value) memcpy(&value, &one_nan, sizeof value);
    msgpack_pack_double(PACKER(out), value);
}

INLINE_CALLS void mp_write_string(struct buffer *out, struct slice value)
{
    assert(value.size <= UINT32_MAX);
    mp_write_string_head(out, (uint32_t)value.size, utf8_valid(value));
    if (value.size > 0) append(out, (const char *)value.data, value.size);
}

INLINE_CALLS void mp_write_string_head(struct buffer *out, uint32_t size, bool text)
{
    if (text)
        msgpack_pack_str(PACKER(out), size);
    else
        msgpack_pack_bin(PACKER(out), size);
}

void mp_write_text(struct buffer *out, const char *value)
{
    mp_write_string(out, slice_text(value));
}

INLINE_CALLS void mp_write_array(struct buffer *out, uint32_t count)
{
    msgpack_pack_array(PACKER(out), count);
}

INLINE_CALLS void mp_write_map(struct buffer *out, uint32_t count)
{
    msgpack_pack_map(PACKER(out), count);
}

void mp_write_raw(struct buffer *out, struct slice value)
{
    buffer_append_slice(out, value);
}

void mp_write_masked(struct buffer *out, struct slice map, const char *keys, const char *text)
{
    struct mp_reader reader = mp_reader_of(map);
    struct slice key, name, value;
    uint32_t count = 0;
    if (!mp_read_map(&reader, &count)) count = 0;
    mp_write_map(out, count);
    for (; count > 0 && mp_skip(&reader, &key) && mp_skip(&reader, &value); count--) {
        struct mp_reader of_key = mp_reader_of(key);
        mp_write_raw(out, key);
        if (mp_read_string(&of_key, &name) && slice_is_listed(name, keys))
            mp_write_text(out, text);
        else
            mp_write_raw(out, value);
    }
}
