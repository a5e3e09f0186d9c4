/*
 * JSON to msgpack and back. Reading walks the tree of jansson once; writing goes straight from
 * msgpack to text. Before jansson reads a text, its depth and its number of containers are checked,
 * while they are still cheap.
 */
#include "protocol/http/json.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "secure/base64.h"

#include <jansson.h>
#include <float.h>
#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const char bytes_name[] = "$bytes", float_name[] = "$float";
/* The start of a key whose $ is escaped. */
static const char escaped_dollar[] = "\"\\u0024";
/* A key that marks an object of jansson's tree as an ordinary map. It is not UTF-8, so no text
 * contains it. */
static const char map_mark[] = "\xff";

struct reading {
    bool nulls;    /* A null in an object stays as nil, instead of being left out with its key. */
    bool plain;    /* No object is a tag. */
    bool *rounded; /* If this is not null, integers may lose digits. */
};

static enum error_code pack_value(json_t *json, const struct reading *how, struct buffer *out,
                                  struct error *error);
static bool print_value(struct mp_reader *reader, struct buffer *out, int depth);

/* ---- text to jansson's tree ---- */

/* Returns the position of the quote that ends the string which begins at `start`, or the size of
 * the text. A quote after an odd number of backslashes is escaped. */
static size_t string_end(struct slice json, size_t start)
{
    for (size_t at = start;;) {
        const uint8_t *quote = memchr(json.data + at + 1, '"', json.size - at - 1);
        if (quote == NULL) return json.size;
        at = (size_t)(quote - json.data);
        size_t backslashes = 0;
        while (json.data[at - backslashes - 1] == '\\')
            backslashes++;
        if (backslashes % 2 == 0) return at;
    }
}

/* Returns true if the float, printed with as many significant digits as the integer has, gives
 * the integer's digits again. */
static bool keeps_digits(double value, const char *integer, size_t digits)
{
    char text[DBL_MAX_10_EXP + 16];
    while (integer[digits - 1] == '0')
        digits--;
    if (snprintf(text, sizeof text, "%.*e", (int)digits - 1, value) >= (int)sizeof text)
        return false;
    return text[0] == integer[0] && memcmp(text + 2, integer + 1, digits - 1) == 0;
}

/* Rewrites integers that overflow 64 bits as floats, in place: 10000000000000000000 becomes
 * "10000000000000000e3 ". 17 digits are enough for any float, and with the exponent they are never
 * longer than the integer, so everything else keeps its line and column. Numbers that begin with 0
 * are left for jansson to reject, and so are those that would lose digits, unless `may_round`. */
static void shorten_integers(uint8_t *json, size_t size, bool may_round)
{
    for (size_t i = 0; i < size; i++) {
        if (json[i] == '"') i = string_end(slice_of(json, size), i);
        if (i == size || json[i] < '0' || json[i] > '9') continue;
        char *number = (char *)json + i, text[40];
        size_t digits = strspn(number, "0123456789"), all = strspn(number, "0123456789+-.eE");
        bool negative = i > 0 && json[i - 1] == '-';
        const char *max = negative ? "9223372036854775808" : "9223372036854775807";
        double value = strtod(number, NULL);
        i += all - 1;
        bool fits = digits < 19 || *number == '0' || (digits == 19 && memcmp(number, max, 19) <= 0);
        if (digits != all || fits || !isfinite(value)) continue;
        if (!may_round && !keeps_digits(value, number, digits)) continue;
        snprintf(text, sizeof text, "%.16e", value); /* d.dddddddddddddddde+dd */
        memset(number, ' ', digits);
        number[0] = text[0];
        memcpy(number + 1, text + 2, 16);
        int exponent = snprintf(text, sizeof text, "e%d", atoi(text + 19) - 16);
        memcpy(number + 17, text, (size_t)exponent);
    }
}

/* Parses JSON, and treats an integer of more than 64 bits as a float, because JavaScript writes
 * 1e19 with all its digits. jansson rejects such an integer, so it is rewritten as a float and the
 * text is parsed again. Other integers stay exact. */
static json_t *load(struct slice json, bool *rounded, json_error_t *failure)
{
    const size_t flags = JSON_DECODE_ANY | JSON_ALLOW_NUL | JSON_REJECT_DUPLICATES;
    json_t *tree = json_loadb(json.size ? (const char *)json.data : "", json.size, flags, failure);
    if (tree || json_error_code(failure) != json_error_numeric_overflow) return tree;
    if (rounded) *rounded = true;
    struct buffer copy = {0};
    buffer_append_slice(&copy, json);
    buffer_append_byte(&copy, 0); /* The zero byte stops strtod. */
    shorten_integers(copy.data, json.size, rounded != NULL);
    tree = json_loadb((const char *)copy.data, json.size, flags, failure);
    buffer_deinit(&copy);
    return tree;
}

/* Counts brackets outside of strings. Other mistakes are left to jansson. */
static enum error_code check_shape(struct slice json, struct error *error)
{
    unsigned line = 1, containers = 0;
    size_t line_at = 0;
    int depth = 0;
    for (size_t i = 0; i < json.size; i++) {
        uint8_t byte = json.data[i];
        if (byte == '"') {
            i = string_end(json, i);
        } else if (byte == '\n') {
            line++;
            line_at = i + 1;
        } else if (byte == '[' || byte == '{') {
            if (++depth > VALUE_DEPTH_MAX || ++containers > JSON_CONTAINERS_MAX) {
                bool deep = depth > VALUE_DEPTH_MAX;
                return error_set(error, ERROR_BAD_REQUEST, "line %u column %zu: %s: %d at most",
                                 line, i + 1 - line_at,
                                 deep ? "nested too deep" : "too many arrays and objects",
                                 deep ? VALUE_DEPTH_MAX : JSON_CONTAINERS_MAX);
            }
        } else if (byte == ']' || byte == '}') {
            depth--;
        }
    }
    return ERROR_OK;
}

struct json_cost json_decoding_cost(struct slice json)
{
    /* The bytes that jansson allocates for a value, for the key of an object, and for an empty
     * array or object. */
    static const uint8_t costs[256] = {[','] = 48, [':'] = 128, ['['] = 128, ['{'] = 240};
    struct json_cost cost = {.values = 1};
    for (size_t i = 0; i < json.size; i++) {
        cost.bytes += costs[json.data[i]];
        cost.values += costs[json.data[i]] > 0;
        if (json.data[i] == '"') i = string_end(json, i);
    }
    return cost;
}

/* jansson quotes the text at the error (" near 'abc'"), which may contain any bytes. The quotation
 * is removed, because the line and column are enough. */
static enum error_code parse_error(const json_error_t *failure, struct error *error)
{
    const char *quote = strstr(failure->text, " near ");
    int size = quote ? (int)(quote - failure->text) : (int)strlen(failure->text);
    bool overflows = json_error_code(failure) == json_error_numeric_overflow;
    return error_set(error, ERROR_BAD_REQUEST, "line %d column %d: %.*s%s", failure->line,
                     failure->column, size, failure->text,
                     overflows ? ": write it as a string" : "");
}

/* Advances valid JSON to the first token within its next object. */
static void enter_object(struct slice *json)
{
    size_t at = 0;
    for (; json->data[at] != '{'; at++) {
        if (json->data[at] == '"') at = string_end(*json, at);
    }
    while (json->data[at] != '"' && json->data[at] != '}')
        at++;
    *json = slice_of(json->data + at, json->size - at);
}

/* Adds map_mark to the objects whose first key begins with an escaped $. The tree does not show
 * escapes, but it has its objects in the order of the text, so `rest` follows along. */
static void mark_maps(json_t *tree, struct slice *rest)
{
    for (size_t i = 0; i < json_array_size(tree); i++)
        mark_maps(json_array_get(tree, i), rest);
    if (!json_is_object(tree)) return;
    enter_object(rest);
    struct slice first_key = *rest;
    for (void *at = json_object_iter(tree); at; at = json_object_iter_next(tree, at))
        mark_maps(json_object_iter_value(at), rest);
    if (slice_take_prefix(&first_key, escaped_dollar))
        json_object_set_new_nocheck(tree, map_mark, json_null());
}

static bool has_escaped_dollar(struct slice json)
{
    return memchr(json.data, '\\', json.size) &&
           memmem(json.data, json.size, escaped_dollar, sizeof escaped_dollar - 1);
}

static enum error_code read_json(struct slice json, struct reading how, struct buffer *out,
                                 struct error *error)
{
    /* a byte order mark may be ignored (RFC 8259) */
    static const char byte_order_mark[] = "\xef\xbb\xbf";
    slice_take_prefix(&json, byte_order_mark);
    enum error_code code = check_shape(json, error);
    if (code) return code;
    json_set_alloc_funcs(memory_alloc, memory_free);
    json_error_t failure;
    json_t *tree = load(json, how.rounded, &failure);
    if (!tree) return parse_error(&failure, error);
    if (has_escaped_dollar(json)) mark_maps(tree, &json);
    size_t size_before = out->size;
    code = pack_value(tree, &how, out, error);
    if (code) out->size = size_before;
    json_decref(tree);
    return code;
}

enum error_code json_to_value(struct slice json, struct buffer *out, struct error *error)
{
    return read_json(json, (struct reading){0}, out, error);
}

enum error_code json_to_data(struct slice json, struct buffer *out, struct error *error)
{
    return read_json(json, (struct reading){.nulls = true}, out, error);
}

enum error_code json_to_plain_data(struct slice json, struct buffer *out, struct error *error)
{
    return read_json(json, (struct reading){.nulls = true, .plain = true}, out, error);
}

enum error_code json_to_data_noting(struct slice json, bool *rounded, struct buffer *out,
                                    struct error *error)
{
    const struct reading how = {.nulls = true, .rounded = rounded};
    return read_json(json, how, out, error);
}

/* ---- jansson's tree to msgpack ---- */

struct member {
    struct slice key;
    json_t *value;
};

static enum error_code pack_array(const json_t *json, const struct reading *how, struct buffer *out,
                                  struct error *error)
{
    size_t count = json_array_size(json);
    mp_write_array(out, (uint32_t)count);
    for (size_t i = 0; i < count; i++) {
        enum error_code code = pack_value(json_array_get(json, i), how, out, error);
        if (code) return code;
    }
    return ERROR_OK;
}

static int compare_members(const void *a, const void *b)
{
    return slice_compare(((const struct member *)a)->key, ((const struct member *)b)->key);
}

static enum error_code pack_object(json_t *json, const struct reading *how, struct buffer *out,
                                   struct error *error)
{
    struct member *members = memory_resize(NULL, json_object_size(json), sizeof *members);
    size_t count = 0;
    const char *key;
    json_t *value;
    json_object_foreach(json, key, value)
    {
        if (key[0] != map_mark[0] && (how->nulls || !json_is_null(value)))
            members[count++] = (struct member){slice_text(key), value};
    }
    if (count > 1) qsort(members, count, sizeof *members, compare_members);
    mp_write_map(out, (uint32_t)count);
    enum error_code code = ERROR_OK;
    for (size_t i = 0; i < count && code == ERROR_OK; i++) {
        mp_write_string(out, members[i].key);
        code = pack_value(members[i].value, how, out, error);
    }
    memory_free(members);
    return code;
}

/* Returns the string in an object of the form {name: string}, or null for any other object. */
static const json_t *tagged_text(const json_t *json, const char *name)
{
    const json_t *text = json_object_size(json) == 1 ? json_object_get(json, name) : NULL;
    return json_is_string(text) ? text : NULL;
}

static enum error_code pack_float(const json_t *text, struct buffer *out, struct error *error)
{
    struct slice name = slice_of(json_string_value(text), json_string_length(text));
    if (!slice_is_listed(name, "inf, -inf, nan"))
        return error_set(error, ERROR_BAD_REQUEST, "the string of \"%s\" must be inf, -inf or nan",
                         float_name);
    mp_write_float(out, strtod(json_string_value(text), NULL));
    return ERROR_OK;
}

static enum error_code pack_bytes(const json_t *text, struct buffer *out, struct error *error)
{
    struct buffer bytes = {0};
    enum error_code code = ERROR_OK;
    if (base64_decode(slice_of(json_string_value(text), json_string_length(text)), &bytes))
        mp_write_string(out, buffer_slice(&bytes));
    else
        code =
            error_set(error, ERROR_BAD_REQUEST, "the string of \"%s\" is not base64", bytes_name);
    buffer_deinit(&bytes);
    return code;
}

static enum error_code pack_value(json_t *json, const struct reading *how, struct buffer *out,
                                  struct error *error)
{
    const json_t *text;
    switch (json_typeof(json)) {
    case JSON_OBJECT:
        if (how->plain) return pack_object(json, how, out, error);
        if ((text = tagged_text(json, bytes_name))) return pack_bytes(text, out, error);
        if ((text = tagged_text(json, float_name))) return pack_float(text, out, error);
        return pack_object(json, how, out, error);
    case JSON_ARRAY: return pack_array(json, how, out, error);
    case JSON_STRING:
        mp_write_string(out, slice_of(json_string_value(json), json_string_length(json)));
        break;
    case JSON_INTEGER: mp_write_integer(out, json_integer_value(json)); break;
    case JSON_REAL: mp_write_float(out, json_real_value(json)); break;
    case JSON_TRUE:
    case JSON_FALSE: mp_write_boolean(out, json_is_true(json)); break;
    case JSON_NULL: mp_write_nil(out); break;
    }
    return ERROR_OK;
}

/* ---- msgpack to text ---- */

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

/* Appends a quoted string. Runs of characters that need no escape are copied at once. */
static void append_string(struct buffer *out, struct slice text)
{
    static const char short_escapes[] = "btn\0fr"; /* for 8 ... 13; 11 has none */
    size_t plain = 0;
    buffer_append_byte(out, '"');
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

/* A map that only looks like a tag has its $ escaped. That is the same JSON, but a reader can tell
 * the two apart. */
static bool print_key(struct mp_reader *reader, bool is_alone, struct buffer *out)
{
    struct mp_item item;
    if (!mp_read(reader, &item)) return false;
    if (item.type == MP_INTEGER)
        buffer_append_format(out, "\"%" PRId64 "\"", item.integer);
    else if (item.type != MP_STRING)
        return false;
    else if (is_alone && slice_is_listed(item.string, "$bytes, $float") && is_at_string(*reader))
        buffer_append_format(out, "\"\\u0024%.5s\"", (const char *)item.string.data + 1);
    else if (utf8_valid(item.string))
        append_string(out, item.string);
    else
        append_bytes(out, "\"$bytes:", item.string, "\"");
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
    char text[32];
    if (!isfinite(number)) {
        buffer_append_format(out, "{\"%s\":\"%s\"}", float_name,
                             isnan(number) ? "nan"
                             : number > 0  ? "inf"
                                           : "-inf");
        return;
    }
    for (int digits = 15; digits <= 17; digits++) {
        snprintf(text, sizeof text, "%.*g", digits, number);
        if (digits == 17 || strtod(text, NULL) == number) break;
    }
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
        if (utf8_valid(item.string))
            append_string(out, item.string);
        else
            append_bytes(out, "{\"$bytes\":\"", item.string, "\"}");
        return true;
    case MP_ARRAY:
    case MP_MAP: return depth < VALUE_DEPTH_MAX && print_container(reader, &item, out, depth + 1);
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
