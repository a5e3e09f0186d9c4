/*
 * Slices, growing buffers and reference-counted blobs; buffer.h describes their ownership. A buffer
 * doubles when it grows, so that appending n bytes one at a time costs n moves, not n squared.
 */
#include "base/buffer.h"

#include "base/memory.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>

#define CAPACITY_MIN 64

static _Atomic size_t blobs_alive; /* atomic, because other threads create blobs too */

/* ---- slices ---- */

int slice_compare(struct slice a, struct slice b)
{
    size_t common = a.size < b.size ? a.size : b.size;
    int order = common ? memcmp(a.data, b.data, common) : 0;
    if (order) return order < 0 ? -1 : 1;
    return (a.size > b.size) - (a.size < b.size);
}

bool slice_is_listed(struct slice word, const char *list)
{
    for (;; list += 2) { /* a comma and a space */
        size_t size = strcspn(list, ",");
        if (slice_equal(word, slice_of(list, size))) return true;
        list += size;
        if (*list == 0) return false;
    }
}

struct slice slice_split(struct slice *text, char separator)
{
    struct slice part = *text;
    if (text->size == 0) return part;
    const uint8_t *found = memchr(text->data, separator, text->size);
    if (found != NULL) part.size = (size_t)(found - text->data);
    size_t taken = part.size + (found != NULL);
    *text = slice_from(*text, taken);
    return part;
}

bool slice_integer(struct slice text, int64_t *integer)
{
    bool negative = text.size > 0 && text.data[0] == '-';
    uint64_t value = 0, max = (uint64_t)INT64_MAX + negative;
    size_t at = negative;
    if (at == text.size || text.size > 20) return false;
    if (text.data[at] == '0' && text.size > 1) return false;
    for (; at < text.size; at++) {
        if (text.data[at] < '0' || text.data[at] > '9') return false;
        uint64_t digit = text.data[at] - '0';
        if (value > (max - digit) / 10) return false;
        value = value * 10 + digit;
    }
    *integer = (int64_t)(negative ? 0 - value : value);
    return true;
}

/* ---- buffers ---- */

void buffer_deinit(struct buffer *buffer)
{
    memory_free(buffer->data);
    *buffer = (struct buffer){0};
}

/* Growing is rare. It is never inlined, so that the many callers of buffer_reserve stay small. */
static __attribute__((noinline)) void grow(struct buffer *buffer, size_t more)
{
    assert(more <= SIZE_MAX / 2 - buffer->size);
    size_t needed = buffer->size + more;
    size_t capacity = buffer->capacity ? buffer->capacity : CAPACITY_MIN;
    while (capacity < needed)
        capacity *= 2;
    buffer->data = memory_resize(buffer->data, capacity, 1);
    buffer->capacity = capacity;
}

void buffer_reserve(struct buffer *buffer, size_t more)
{
    if (more > buffer->capacity - buffer->size) grow(buffer, more);
}

void buffer_append(struct buffer *buffer, const void *data, size_t size)
{
    if (size == 0) return;
    if (size > buffer->capacity - buffer->size) buffer_reserve(buffer, size);
    uint8_t *end = buffer->data + buffer->size;
    buffer->size += size;
    memcpy(end, data, size);
}

void buffer_append_integer(struct buffer *buffer, int64_t number)
{
    char text[20], *end = text + sizeof text, *at = end;
    uint64_t rest = number < 0 ? 0 - (uint64_t)number : (uint64_t)number;
    do
        *--at = (char)('0' + rest % 10);
    while ((rest /= 10) > 0);
    if (number < 0) *--at = '-';
    buffer_append(buffer, at, (size_t)(end - at));
}

void buffer_append_format(struct buffer *buffer, const char *format, ...)
{
    va_list arguments, again;
    va_start(arguments, format);
    va_copy(again, arguments);
    size_t available = buffer->capacity - buffer->size;
    int size = vsnprintf(available > 0 ? (char *)buffer->data + buffer->size : NULL, available,
                         format, arguments);
    va_end(arguments);
    assert(size >= 0);
    /* vsnprintf also writes a terminating zero, which is not part of the buffer's size. */
    buffer_reserve(buffer, (size_t)size + 1);
    if ((size_t)size >= available)
        vsnprintf((char *)buffer->data + buffer->size, (size_t)size + 1, format, again);
    va_end(again);
    buffer->size += (size_t)size;
}

void buffer_consume(struct buffer *buffer, size_t size)
{
    assert(size <= buffer->size);
    buffer->size -= size;
    if (size && buffer->size) memmove(buffer->data, buffer->data + size, buffer->size);
}

/* ---- blobs ---- */

struct blob *blob_new(const void *data, size_t size)
{
    struct blob *blob = blob_new_empty(size);
    if (size) memcpy(blob->data, data, size);
    return blob;
}

struct blob *blob_new_empty(size_t size)
{
    assert(size <= SIZE_MAX - sizeof(struct blob));
    struct blob *blob = block_resize(NULL, sizeof *blob + size);
    blob->references = 1;
    blob->size = size;
    blobs_alive++;
    return blob;
}

struct blob *blob_ref(struct blob *blob)
{
    if (!blob) return NULL;
    assert(blob->references > 0);
    blob->references++;
    return blob;
}

void blob_unref(struct blob *blob)
{
    if (!blob) return;
    assert(blob->references > 0);
    if (--blob->references) return;
    blobs_alive--;
    block_free(blob, sizeof *blob + blob->size);
}

size_t blob_count(void)
{
    return blobs_alive;
}
