/* msgpack to JSON (see json.h). json_read.c has the other direction. */
#include "replicated/codecs/json.h"

#include "base/msgpack/mp.h"
#include "replicated/codecs/base64.h"
#include "replicated/codecs/float_text.h"

#include <inttypes.h>
#include <math.h>
#include <string.h>

static bool print_value(struct mp_reader *reader, struct buffer *out, int depth);

/* Returns the position of the first byte from `at` on that needs an escape, or the size. Eight
 * bytes are tested at a time: subtracting n from each sets a high bit that was clear only if some
 * byte is below n. */
static size_t next_escape(struct slice text, size_t at)
{
    const uint64_t each = UINT64_C(0x0101010101010101);
    for (; text.size - at >= 8; at += 8) {
        uint64_t word = get_u64(text.data + at);
        uint64_t below =
            (word - each * ' ') | ((word ^ each * '"') - each) | ((word ^ each * '\\') - each);
        if (below & ~word & each * 0x80) break;
    }
    while (at < text.size && text.data[at] >= ' ' && text.data[at] != '"' && text.data[at] != '\\')
        at++;
    return at;
}

/* Appends a string and its closing quote. Runs of characters that need no escape are copied at
 * once. */
static void finish_string(struct buffer *out, struct slice text)
{
    static const char short_escapes[] = "btn\0fr"; /* for 8 ... 13; 11 has none */
    size_t plain = 0;
    for (size_t i; (i = next_escape(text, plain)) < text.size;) {
        uint8_t byte = text.data[i];
        if (i > plain) buffer_append(out, text.data + plain, i - plain);
        plain = i + 1;

        char letter = byte >= 0x20              ? (char)byte
                      : byte >= 8 && byte <= 13 ? short_escapes[byte - 8]
                                                : '\0';
        if (letter) {
            buffer_append_byte(out, '\\');
            buffer_append_byte(out, (uint8_t)letter);
        } else {
            if (out->capacity - out->size < 6) buffer_reserve(out, 6);
            uint8_t *escape = out->data + out->size;
            out->size += 6;
            memcpy(escape, "\\u00", 4);
            escape[4] = (uint8_t)('0' + byte / 16);
            escape[5] = (uint8_t) "0123456789abcdef"[byte % 16];
        }
    }

    buffer_append(out, text.data + plain, text.size - plain);
    buffer_append_byte(out, '"');
}

void json_append_string(struct buffer *out, struct slice text)
{
    buffer_append_byte(out, '"');
    finish_string(out, text);
}

/* Appends a short string of ASCII that needs no escape, as most keys and many values are, in one
 * pass. Returns false, and appends nothing, for any other string, and for one with a $. */
static bool append_if_simple(struct buffer *out, struct slice text)
{
    if (text.size >= 2 * sizeof(uint64_t)) return false; /* Then whole words are faster. */
    if (out->capacity - out->size < text.size + 2) buffer_reserve(out, text.size + 2);
    uint8_t *to = out->data + out->size;
    *to++ = '"';
    for (size_t i = 0; i < text.size; i++) {
        const uint8_t byte = text.data[i];
        if (byte < ' ' || byte >= 0x80 || byte == '"' || byte == '\\' || byte == '$') return false;
        *to++ = byte;
    }
    *to = '"';
    out->size += text.size + 2;
    return true;
}

static void append_bytes(struct buffer *out, const char *before, struct slice bytes,
                         const char *after)
{
    buffer_append_text(out, before);
    base64_encode(bytes, out);
    buffer_append_text(out, after);
}

static bool is_at_string(struct mp_reader reader)
{
    return mp_read_string(&reader, &(struct slice){0});
}

/* `value` is at the key's value. */
static bool looks_like_tag(struct slice key, bool is_alone, struct mp_reader value)
{
    if (key.size == 0 || key.data[0] != '$') return false;
    return (is_alone && slice_is_listed(key, "$bytes, $float") && is_at_string(value)) ||
           slice_take_prefix(&key, JSON_BYTES_KEY);
}

/* A key that only looks like a tag has its $ escaped. That is the same JSON, but a reader can tell
 * the two apart. */
static bool print_key(struct mp_reader *reader, bool is_alone, struct buffer *out)
{
    struct mp_item item;
    if (!mp_read(reader, &item)) return false;
    if (item.type == MP_INTEGER) {
        buffer_append_format(out, "\"%" PRId64 "\"", item.integer);
    } else if (item.type != MP_STRING) {
        return false;
    } else if (append_if_simple(out, item.string)) {
        /* Such a key is valid text, and looks like no tag. */
    } else if (!utf8_valid(item.string)) {
        append_bytes(out, "\"" JSON_BYTES_KEY, item.string, "\"");
    } else if (looks_like_tag(item.string, is_alone, *reader)) {
        buffer_append_text(out, "\"\\u0024");
        finish_string(out, slice_from(item.string, 1));
    } else {
        json_append_string(out, item.string);
    }
    buffer_append_byte(out, ':');
    return true;
}

static bool print_container(struct mp_reader *reader, const struct mp_item *head,
                            struct buffer *out, int depth)
{
    bool map = head->type == MP_MAP;
    buffer_append_byte(out, map ? '{' : '[');
    for (uint32_t i = 0; i < head->count; i++) {
        if (i > 0) buffer_append_byte(out, ',');
        if ((map && !print_key(reader, head->count == 1, out)) || !print_value(reader, out, depth))
            return false;
    }
    buffer_append_byte(out, map ? '}' : ']');
    return true;
}

/* Appends the fewest digits that give the same number when read, always recognisable as a float:
 * 1.0, not 1. */
static void append_number(struct buffer *out, double number)
{
    if (!isfinite(number)) {
        buffer_append_format(out, "{\"$float\":\"%s\"}",
                             isnan(number) ? "nan"
                             : number > 0  ? "inf"
                                           : "-inf");
        return;
    }

    char text[32];
    float_text_write(text, sizeof text, number);
    buffer_append_text(out, text);
    if (!strpbrk(text, ".e")) buffer_append_text(out, ".0");
}

static bool print_value(struct mp_reader *reader, struct buffer *out, int depth)
{
    struct mp_item item;
    if (!mp_read(reader, &item)) return false;

    switch (item.type) {
    case MP_NIL: buffer_append_text(out, "null"); return true;
    case MP_BOOLEAN: buffer_append_text(out, item.boolean ? "true" : "false"); return true;
    case MP_INTEGER: buffer_append_integer(out, item.integer); return true;
    case MP_UNSIGNED: buffer_append_format(out, "%" PRIu64, item.unsigned_integer); return true;
    case MP_FLOAT: append_number(out, item.number); return true;
    case MP_STRING:
        if (append_if_simple(out, item.string)) return true;
        if (utf8_valid(item.string))
            json_append_string(out, item.string);
        else
            append_bytes(out, "{\"$bytes\":\"", item.string, "\"}");
        return true;
    case MP_ARRAY:
    case MP_MAP: /* A response may have an envelope around a value of the greatest depth. */
        return depth < MP_SCAN_DEPTH_MAX && print_container(reader, &item, out, depth + 1);
    }
    return false;
}

bool json_has_too_many_floats(struct slice value)
{
    struct mp_reader reader = mp_reader_of(value);
    struct mp_item item;
    size_t floats = 0;
    if (value.size <= JSON_FLOATS_MAX) return false;
    while (floats <= JSON_FLOATS_MAX && mp_read(&reader, &item))
        floats += item.type == MP_FLOAT;
    return floats > JSON_FLOATS_MAX;
}

enum error_code json_from_value(struct slice value, struct buffer *out, struct error *error)
{
    struct mp_reader reader = mp_reader_of(value);
    size_t size_before = out->size;
    buffer_reserve(out, value.size); /* The text is rarely shorter. */
    if (print_value(&reader, out, 0) && mp_at_end(&reader)) return ERROR_OK;
    out->size = size_before;
    return error_set(error, ERROR_BAD_REQUEST, "these bytes are not one msgpack value");
}

enum error_code json_from_plain_value(struct slice value, struct buffer *out, struct error *error)
{
    struct mp_item item;
    for (struct mp_reader reader = mp_reader_of(value); mp_read(&reader, &item);) {
        if (item.type == MP_STRING && !utf8_valid(item.string))
            return error_set(error, ERROR_BAD_REQUEST,
                             "plain JSON cannot hold a string that is not UTF-8: use base64");
        if (item.type == MP_FLOAT && !isfinite(item.number))
            return error_set(error, ERROR_BAD_REQUEST,
                             "plain JSON cannot hold an infinity or NaN: use null or a string");
    }
    return json_from_value(value, out, error);
}

/* The escape of a control character takes six bytes. A buffer may be twice as large as its text. */
size_t json_encoding_bytes(struct slice value)
{
    size_t size = value.size;
    for (size_t i = 0; i < value.size; i++)
        size += value.data[i] < ' ' ? 5 : value.data[i] == '"' || value.data[i] == '\\';
    return 2 * size;
}
