/*
 * Reading and writing msgpack.
 *
 * Values are passed between folders as msgpack bytes in canonical form: shortest integers, floats
 * always 8 bytes with one NaN, strings as `str` where they are valid UTF-8 and as `bin` otherwise,
 * map keys in order (integers ascending, then strings bytewise). Equal values give equal bytes.
 *
 * Writing uses msgpack-c. Reading is a cursor over the bytes that never allocates. Bytes from
 * outside first pass mp_check, which scans them once against limits, so that five hostile bytes
 * cannot reserve gigabytes.
 */
#ifndef MOONCLAVE_BASE_MSGPACK_MP_H
#define MOONCLAVE_BASE_MSGPACK_MP_H

#include "base/buffer.h"
#include "base/error.h"
#include "base/level.h"

#include <stdint.h>

/* The maximum nesting depth of a value at each compatibility level. Code that is not replicated,
 * and arrays with an element for each depth, use the highest. */
#define VALUE_DEPTH_1_0 24
#define VALUE_DEPTH_1_1 128
#define VALUE_DEPTH_MAX VALUE_DEPTH_1_1
static inline unsigned value_depth_at(uint64_t level)
{
    return level >= LEVEL_1_1 ? VALUE_DEPTH_1_1 : VALUE_DEPTH_1_0;
}

enum mp_type {
    MP_NIL,
    MP_BOOLEAN,
    MP_INTEGER,  /* fits int64_t */
    MP_UNSIGNED, /* above INT64_MAX: valid only as an id, not as a value */
    MP_FLOAT,
    MP_STRING, /* str or bin: Lua has one string type */
    MP_ARRAY,
    MP_MAP,
};

/* One element's head. For arrays and maps the elements (for maps: key, value, key, value ...)
 * follow in the reader. */
struct mp_item {
    enum mp_type type;
    union {
        bool boolean;
        int64_t integer;
        uint64_t unsigned_integer;
        double number;
        struct slice string; /* borrowed from the bytes read */
        uint32_t count;      /* elements of an array, pairs of a map */
    };
};

struct mp_reader {
    const uint8_t *at;
    const uint8_t *end;
};

static inline struct mp_reader mp_reader_of(struct slice bytes)
{
    if (!bytes.data) return (struct mp_reader){0};
    return (struct mp_reader){bytes.data, bytes.data + bytes.size};
}
/* Reads the head of the next value. Returns false at the end of the input, if the input is
 * malformed, or for an ext type. */
bool mp_read(struct mp_reader *reader, struct mp_item *item);
/* Like mp_read, for streams. If it returns false, nothing was read, and *malformed tells invalid
 * from incomplete input. */
bool mp_read_some(struct mp_reader *reader, struct mp_item *item, bool *malformed);
/* Skips one whole value, and sets *skipped to its bytes unless `skipped` is null. Returns false if
 * the value is malformed or incomplete. */
bool mp_skip(struct mp_reader *reader, struct slice *skipped);
bool mp_at_end(const struct mp_reader *reader);
/* Returns the bytes that have not been read yet. */
static inline struct slice mp_rest(const struct mp_reader *reader)
{
    return slice_of(reader->at, (size_t)(reader->end - reader->at));
}

/* These read a value of one type. They return false if it is malformed or has another type, and the
 * reader must not be used after that. */
bool mp_read_integer(struct mp_reader *reader, int64_t *value);
bool mp_read_u64(struct mp_reader *reader, uint64_t *value); /* 0 ... 2^64-1 */
bool mp_read_boolean(struct mp_reader *reader, bool *value);
bool mp_read_string(struct mp_reader *reader, struct slice *value);
bool mp_read_array(struct mp_reader *reader, uint32_t *count);
bool mp_read_map(struct mp_reader *reader, uint32_t *count);

struct mp_limits {
    uint32_t depth;    /* the maximum nesting depth; 0 allows no container */
    uint64_t elements; /* in total: the value itself, every element, every key */
    size_t bytes;
    /* Appended to the error for exceeding `bytes`, such as " (frame_bytes_max)". May be null. */
    const char *bytes_note;
};

/* Checks that the bytes are exactly one well-formed value within the limits. Returns BAD_REQUEST or
 * TOO_LARGE, with a message, if not. */
enum error_code mp_check(struct slice bytes, const struct mp_limits *limits, struct error *error);

/* mp_scan finds the size of the value at the start of a stream. Begin with a zeroed `scan`, and
 * call it with all bytes received so far; each call continues where the last one ended. It returns
 * OK and sets *size, which is 0 if more bytes are needed. Its errors are those of mp_check. Zero
 * `scan` again once the value is complete or has failed. limits.depth must not exceed
 * MP_SCAN_DEPTH_MAX, the size of the scan's stack. */
#define MP_SCAN_DEPTH_MAX (VALUE_DEPTH_MAX + 8)
struct mp_scan {
    size_t offset;                    /* scanned so far */
    uint64_t elements;                /* announced so far */
    uint32_t depth;                   /* containers open */
    uint64_t left[MP_SCAN_DEPTH_MAX]; /* values still missing in each open container */
};
enum error_code mp_scan(struct mp_scan *scan, struct slice bytes, const struct mp_limits *limits,
                        size_t *size, struct error *error);
/* Like mp_scan, but only finds the end of a value, which may have extension types and any depth.
 * Returns false if the value is malformed or has more than `bytes_max` bytes. */
bool mp_measure(struct mp_scan *scan, struct slice bytes, size_t bytes_max, size_t *size);

void mp_write_nil(struct buffer *out);
void mp_write_boolean(struct buffer *out, bool value);
void mp_write_integer(struct buffer *out, int64_t value);
void mp_write_u64(struct buffer *out, uint64_t value);
void mp_write_float(struct buffer *out, double value);
void mp_write_string(struct buffer *out, struct slice value); /* str where valid UTF-8, else bin */
void mp_write_text(struct buffer *out, const char *value);
/* Writes the head of a string that the caller appends in pieces. `text` says whether the whole
 * string is valid UTF-8. */
void mp_write_string_head(struct buffer *out, uint32_t size, bool text);
void mp_write_array(struct buffer *out, uint32_t count);
void mp_write_map(struct buffer *out, uint32_t count);
void mp_write_raw(struct buffer *out, struct slice value); /* bytes that are already one value */

/*
 * A map that counts its own pairs: after each mp_put its bytes are a complete map. Pairs are
 * appended to `out`, so finish an inner map before the next pair of the outer one. The caller puts
 * keys in order.
 */
struct mp_map {
    struct buffer *out;
    size_t at; /* position of its head */
    uint32_t count;
};

struct mp_map mp_map_begin(struct buffer *out);
struct buffer *mp_put_pair(struct mp_map *map); /* the caller writes a key and a value to it */
struct buffer *mp_put(struct mp_map *map, const char *key); /* the caller writes one value to it */
struct mp_map mp_put_map(struct mp_map *map, const char *key);
void mp_put_boolean(struct mp_map *map, const char *key, bool value);
void mp_put_u64(struct mp_map *map, const char *key, uint64_t value);
/* Writes nil instead of `value` unless `known` is true. */
void mp_put_optional(struct mp_map *map, const char *key, bool known, uint64_t value);
void mp_put_text(struct mp_map *map, const char *key, const char *value);
/* Writes nil if `value` is null. */
void mp_put_optional_text(struct mp_map *map, const char *key, const char *value);
/* Writes the value as 16 hexadecimal digits, which is how hashes are shown. */
void mp_put_hex(struct mp_map *map, const char *key, uint64_t value);

/* Finds a string key in the map at the start of `map`. Returns false if it is not a map, or has no
 * such key. */
bool mp_map_get(struct slice map, const char *key, struct slice *value);
/* Like mp_map_get, but also false for a value of another type. *value is set only on success. */
bool mp_get_u64(struct slice map, const char *key, uint64_t *value);
bool mp_get_string(struct slice map, const char *key, struct slice *value);
/* Copies the string under `key` as slice_to_text does. Returns false if there is none, or if it
 * cannot be copied. */
bool mp_get_text(struct slice map, const char *key, char *out, size_t size);
/* Returns the length of the array under `key`, and a reader of its elements. A missing array counts
 * as empty. */
uint32_t mp_get_array(struct slice map, const char *key, struct mp_reader *elements);
/* Returns a reader of the keys and values of the map under `key`. A missing map counts as empty. */
struct mp_reader mp_get_pairs(struct slice map, const char *key);
/* Returns whether the map has `true` under `key`. */
bool mp_is_true(struct slice map, const char *key);
/* Copies a valid map, with `text` in place of the values of `keys`, a list such as "address,
 * name". */
void mp_write_masked(struct buffer *out, struct slice map, const char *keys, const char *text);

/* UTF-8 (base/utf8.c), which decides whether a string is a `str` or a `bin`. */
bool utf8_valid(struct slice bytes);
/* Returns the number of bytes before the first invalid character, or the size. */
size_t utf8_valid_size(struct slice bytes);
/* Returns the largest size up to `max` that does not split a character. */
size_t utf8_prefix_size(struct slice text, size_t max);
/* Returns the prefix of at most `max` bytes that splits no character, or "?" if the text is not
 * valid UTF-8. */
struct slice utf8_for_message(struct slice text, size_t max);

#endif
