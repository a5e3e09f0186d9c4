/* Decodes URLs (uri.h). Names and values are decoded into one temporary buffer, then sorted. */
#include "base/uri.h"

#include "base/msgpack/mp.h"

#include <stdlib.h>

/* One name=value of a query. `order` preserves the order of equal names. */
struct pair {
    struct slice name, value;
    size_t order;
};

static int hex_digit(uint8_t byte)
{
    if (byte >= '0' && byte <= '9') return byte - '0';
    byte |= 0x20;
    return byte >= 'a' && byte <= 'f' ? byte - 'a' + 10 : -1;
}

enum error_code uri_percent_decode(struct slice text, bool plus, struct buffer *out)
{
    buffer_reserve(out, text.size);
    size_t size = out->size;
    for (size_t i = 0; i < text.size; i++) {
        uint8_t byte = text.data[i];
        if (byte == '%') {
            bool whole = text.size - i > 2;
            int high = whole ? hex_digit(text.data[i + 1]) : -1;
            int low = whole ? hex_digit(text.data[i + 2]) : -1;
            if (high < 0 || low < 0) return ERROR_BAD_REQUEST;
            byte = (uint8_t)(high * 16 + low);
            i += 2;
        } else if (byte == '+' && plus) {
            byte = ' ';
        }
        out->data[size++] = byte;
    }

    out->size = size;
    return ERROR_OK;
}

static enum error_code decode_piece(struct slice text, struct buffer *decoded, struct slice *piece)
{
    size_t at = decoded->size;
    enum error_code code = uri_percent_decode(text, true, decoded);
    *piece = buffer_from(decoded, at);
    return code;
}

/* Decoding never makes text longer: reserving memory for all of it at once keeps the slices
 * valid. */
static enum error_code read_pairs(struct slice query, struct pair *pairs, size_t *count,
                                  struct buffer *decoded, struct error *error)
{
    buffer_reserve(decoded, query.size + 1);
    while (query.size > 0) {
        struct slice text = slice_split(&query, '&');
        if (text.size == 0) continue;
        if (*count == URI_QUERY_MAX)
            return error_set(error, ERROR_BAD_REQUEST,
                             "the query string has more than %d parameters: send them in the body",
                             URI_QUERY_MAX);
        struct pair *pair = &pairs[*count];
        pair->order = (*count)++;
        struct slice name = slice_split(&text, '=');
        if (decode_piece(name, decoded, &pair->name) || decode_piece(text, decoded, &pair->value))
            return error_set(error, ERROR_BAD_REQUEST, "the query string %s", URI_BROKEN_ESCAPE);
    }
    return ERROR_OK;
}

static int compare_pairs(const void *a, const void *b)
{
    const struct pair *left = a, *right = b;
    int order = slice_compare(left->name, right->name);
    return order ? order : (left->order > right->order) - (left->order < right->order);
}

/* Sorts by name; of equal names only the last is kept. */
static size_t keep_last(struct pair *pairs, size_t count)
{
    if (count > 1) qsort(pairs, count, sizeof *pairs, compare_pairs);
    size_t kept = 0;
    for (size_t i = 0; i < count; i++) {
        if (i + 1 < count && slice_equal(pairs[i].name, pairs[i + 1].name)) continue;
        pairs[kept++] = pairs[i];
    }
    return kept;
}

enum error_code uri_query_to_value(struct slice query, struct buffer *out, struct error *error)
{
    struct pair pairs[URI_QUERY_MAX];
    struct buffer decoded = {0};
    size_t count = 0;
    enum error_code code = read_pairs(query, pairs, &count, &decoded, error);
    if (code == ERROR_OK) {
        count = keep_last(pairs, count);
        mp_write_map(out, (uint32_t)count);
        for (size_t i = 0; i < count; i++) {
            mp_write_string(out, pairs[i].name);
            mp_write_string(out, pairs[i].value);
        }
    }
    buffer_deinit(&decoded);
    return code;
}

enum error_code uri_query_to_lists(struct slice query, struct buffer *out)
{
    struct pair pairs[URI_QUERY_MAX];
    struct buffer decoded = {0};
    size_t count = 0;
    enum error_code code = read_pairs(query, pairs, &count, &decoded, NULL);

    if (code == ERROR_OK) {
        if (count > 1) qsort(pairs, count, sizeof *pairs, compare_pairs);
        struct mp_map map = mp_map_begin(out);
        for (size_t i = 0, end = 0; i < count;) {
            while (end < count && slice_equal(pairs[end].name, pairs[i].name))
                end++;
            mp_write_string(mp_put_pair(&map), pairs[i].name);
            mp_write_array(out, (uint32_t)(end - i));
            for (; i < end; i++)
                mp_write_string(out, pairs[i].value);
        }
    }

    buffer_deinit(&decoded);
    return code;
}
