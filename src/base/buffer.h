/*
 * Three containers for bytes: a slice borrows them, a buffer owns them and can grow, and a blob is
 * immutable and reference-counted. A blob's reference count is not atomic: only the event loop's
 * thread takes and drops references.
 */
#ifndef MOONCLAVE_BASE_BUFFER_H
#define MOONCLAVE_BASE_BUFFER_H

#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <strings.h>

/* For the few functions that run many times per request: inlines all that they call within their
 * file, and with link-time optimisation in all files. So it must not reach much code. */
#define INLINE_CALLS __attribute__((flatten))

/* Borrowed bytes. data may be null when size is 0. */
struct slice {
    const uint8_t *data;
    size_t size;
};

/* The two arguments with which "%.*s" prints a slice. It evaluates `text` twice. */
#define SLICE_PRINTF(text) (int)(text).size, (const char *)(text).data

static inline struct slice slice_of(const void *data, size_t size)
{
    return (struct slice){data, size};
}
static inline struct slice slice_text(const char *text) /* without the final zero */
{
    return slice_of(text, strlen(text));
}
static inline bool slice_equal(struct slice a, struct slice b)
{
    return a.size == b.size && (a.size == 0 || memcmp(a.data, b.data, a.size) == 0);
}
/* Returns true if the bytes equal a C string. */
static inline bool slice_is(struct slice bytes, const char *text)
{
    return slice_equal(bytes, slice_text(text));
}
/* Returns the bytes from `offset` on, which must not exceed the size. */
static inline struct slice slice_from(struct slice bytes, size_t offset)
{
    return slice_of(bytes.data + offset, bytes.size - offset);
}
/* If *text begins with `prefix`, advances it past that and returns true. */
static inline bool slice_take_prefix(struct slice *text, const char *prefix)
{
    size_t size = strlen(prefix);
    if (text->size < size || memcmp(text->data, prefix, size) != 0) return false;
    *text = slice_from(*text, size);
    return true;
}
/* Returns true if `text` equals `word`, ignoring case. */
static inline bool slice_is_word(struct slice text, const char *word)
{
    return text.size == strlen(word) &&
           (text.size == 0 || strncasecmp((const char *)text.data, word, text.size) == 0);
}
/* Copies the bytes to `out` as a C string. Returns false and leaves `out` alone if they do not fit
 * or contain a zero. */
static inline bool slice_to_text(struct slice text, char *out, size_t size)
{
    if (text.size >= size || (text.size > 0 && memchr(text.data, 0, text.size))) return false;
    if (text.size > 0) memcpy(out, text.data, text.size);
    out[text.size] = 0;
    return true;
}
/* Compares bytewise, with a prefix before the longer slice. Returns -1, 0 or 1. */
int slice_compare(struct slice a, struct slice b);
/* Returns true if `word` is an element of a list such as "GET, HEAD". */
bool slice_is_listed(struct slice word, const char *list);
/* Returns the part of *text before the first separator, or all of it, and advances *text past that
 * separator. */
struct slice slice_split(struct slice *text, char separator);
/* Parses a 64-bit integer in canonical decimal form, such as "10" or "-3". Returns false for
 * anything else, including "010", "+10", "1.0" and text with spaces. */
bool slice_integer(struct slice text, int64_t *integer);

/* Owned bytes that grow. Zero-initialise ({0}); free with buffer_deinit. */
struct buffer {
    uint8_t *data;
    size_t size;
    size_t capacity;
};

void buffer_deinit(struct buffer *buffer); /* frees the memory, and leaves an empty buffer */
/* Ensures that `more` bytes can be appended without another allocation. */
void buffer_reserve(struct buffer *buffer, size_t more);
void buffer_append(struct buffer *buffer, const void *data, size_t size);
void buffer_append_integer(struct buffer *buffer, int64_t number); /* in decimal */
void buffer_append_format(struct buffer *buffer, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void buffer_consume(struct buffer *buffer, size_t size); /* removes the first `size` bytes */
static inline void buffer_append_slice(struct buffer *buffer, struct slice slice)
{
    buffer_append(buffer, slice.data, slice.size);
}
static inline void buffer_append_text(struct buffer *buffer, const char *text)
{
    buffer_append(buffer, text, strlen(text));
}
static inline void buffer_append_byte(struct buffer *buffer, uint8_t byte)
{
    if (buffer->size == buffer->capacity) buffer_reserve(buffer, 1);
    buffer->data[buffer->size++] = byte;
}
/* Empties the buffer, but keeps its memory. */
static inline void buffer_clear(struct buffer *buffer)
{
    buffer->size = 0;
}
/* Returns the buffer's content. The slice is valid until the buffer is changed. */
static inline struct slice buffer_slice(const struct buffer *buffer)
{
    return slice_of(buffer->data, buffer->size);
}
/* Like buffer_slice, for the content from `offset` on. */
static inline struct slice buffer_from(const struct buffer *buffer, size_t offset)
{
    return slice_from(buffer_slice(buffer), offset);
}

/* Immutable bytes shared by reference count. */
struct blob {
    size_t references;
    size_t size;
    uint8_t data[];
};

struct blob *blob_new(const void *data, size_t size); /* copies; the caller gets one reference */
struct blob *blob_new_empty(size_t size);             /* the caller fills it before sharing it */
struct blob *blob_ref(struct blob *blob);             /* adds a reference; null is allowed */
void blob_unref(struct blob *blob); /* drops a reference, frees at 0; null is allowed */
size_t blob_count(void);            /* the number of live blobs, for leak checks */

static inline struct slice blob_slice(const struct blob *blob)
{
    return slice_of(blob->data, blob->size);
}

/* Little-endian integers at unaligned addresses. Each is one load or store. */
#if __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__
#define LITTLE_ENDIAN_OF(bits, value) (value)
#else
#define LITTLE_ENDIAN_OF(bits, value) __builtin_bswap##bits(value)
#endif
static inline void put_u16(uint8_t *at, uint16_t value)
{
    memcpy(at, &(uint16_t){LITTLE_ENDIAN_OF(16, value)}, sizeof value);
}
static inline void put_u32(uint8_t *at, uint32_t value)
{
    memcpy(at, &(uint32_t){LITTLE_ENDIAN_OF(32, value)}, sizeof value);
}
static inline void put_u64(uint8_t *at, uint64_t value)
{
    memcpy(at, &(uint64_t){LITTLE_ENDIAN_OF(64, value)}, sizeof value);
}
static inline uint16_t get_u16(const uint8_t *at)
{
    uint16_t value;
    memcpy(&value, at, sizeof value);
    return LITTLE_ENDIAN_OF(16, value);
}
static inline uint32_t get_u32(const uint8_t *at)
{
    uint32_t value;
    memcpy(&value, at, sizeof value);
    return LITTLE_ENDIAN_OF(32, value);
}
static inline uint64_t get_u64(const uint8_t *at)
{
    uint64_t value;
    memcpy(&value, at, sizeof value);
    return LITTLE_ENDIAN_OF(64, value);
}
static inline uint32_t get_u32_big(const uint8_t *at) /* big-endian, as in SQLite's files */
{
    return __builtin_bswap32(get_u32(at));
}

#endif
