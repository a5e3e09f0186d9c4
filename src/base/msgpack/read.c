/*
 * Reading msgpack: a cursor over borrowed bytes. Nothing here allocates, recurses, or trusts a
 * length before checking that the bytes are there. Only head_at, any_head_at and the readers of
 * inline.h know the first bytes; all other functions use them.
 */
#include "base/msgpack/inline.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

enum head_state { HEAD_WHOLE, HEAD_SHORT, HEAD_BAD };

/* The beginning of a value: the item, the size of its head, and of the string that follows. */
struct head {
    struct mp_item item;
    size_t size;
    size_t string_size;
};

/* ---- heads ---- */

enum family { NEVER, NIL, FALSE, TRUE, BYTES, FLOAT, UNSIGNED, SIGNED, ARRAY, MAP };

/* The meaning of the first bytes 0xc0 ... 0xdf, and how many bytes of number or length follow. No
 * ext types. */
static const struct {
    uint8_t family;
    uint8_t width;
} families[32] = {
    {NIL, 0},      {NEVER, 0},    {FALSE, 0},    {TRUE, 0},     /* c0 */
    {BYTES, 1},    {BYTES, 2},    {BYTES, 4},    {NEVER, 0},    /* c4: bin */
    {NEVER, 0},    {NEVER, 0},    {FLOAT, 4},    {FLOAT, 8},    /* c8 */
    {UNSIGNED, 1}, {UNSIGNED, 2}, {UNSIGNED, 4}, {UNSIGNED, 8}, /* cc */
    {SIGNED, 1},   {SIGNED, 2},   {SIGNED, 4},   {SIGNED, 8},   /* d0 */
    {NEVER, 0},    {NEVER, 0},    {NEVER, 0},    {NEVER, 0},    /* d4 */
    {NEVER, 0},    {BYTES, 1},    {BYTES, 2},    {BYTES, 4},    /* d8: str */
    {ARRAY, 2},    {ARRAY, 4},    {MAP, 2},      {MAP, 4},      /* dc */
};

/* Decodes a first byte that contains the value or its length. */
static void head_of_fixed(uint8_t byte, struct head *head)
{
    struct mp_item *item = &head->item;
    head->size = 1;
    if (byte < 0x80 || byte >= 0xe0) {
        item->type = MP_INTEGER;
        item->integer = (int8_t)byte;
    } else if (byte < 0xa0) {
        item->type = byte < 0x90 ? MP_MAP : MP_ARRAY;
        item->count = byte & 0x0f;
    } else {
        item->type = MP_STRING;
        head->string_size = byte & 0x1f;
    }
}

static double float_of(uint64_t number, unsigned width)
{
    if (width == 8) {
        double wide;
        memcpy(&wide, &number, sizeof wide);
        return wide;
    }
    uint32_t bits = (uint32_t)number;
    float narrow;
    memcpy(&narrow, &bits, sizeof narrow);
    return (double)narrow;
}

static int64_t sign_extend(uint64_t number, unsigned width)
{
    uint64_t sign = (uint64_t)1 << (8 * width - 1);
    return (int64_t)((number ^ sign) - sign);
}

static enum head_state head_at(const uint8_t *at, size_t available, struct head *head)
{
    if (available == 0) return HEAD_SHORT;

    uint8_t byte = at[0];
    head->string_size = 0;
    if (byte < 0xc0 || byte >= 0xe0) {
        head_of_fixed(byte, head);
        return HEAD_WHOLE;
    }

    unsigned width = families[byte - 0xc0].width;
    if (families[byte - 0xc0].family == NEVER) return HEAD_BAD;
    if (available - 1 < width) return HEAD_SHORT;
    uint64_t number = 0;
    for (unsigned i = 1; i <= width; i++)
        number = number << 8 | at[i];
    head->size = 1 + width;

    struct mp_item *item = &head->item;
    switch ((enum family)families[byte - 0xc0].family) {
    case NEVER: break;
    case NIL: item->type = MP_NIL; break;
    case FALSE:
    case TRUE:
        item->type = MP_BOOLEAN;
        item->boolean = byte == 0xc3;
        break;
    case BYTES:
        item->type = MP_STRING;
        head->string_size = (size_t)number;
        break;
    case FLOAT:
        item->type = MP_FLOAT;
        item->number = float_of(number, width);
        break;
    case UNSIGNED: /* both members of the union have the same bits */
        item->type = number <= INT64_MAX ? MP_INTEGER : MP_UNSIGNED;
        item->unsigned_integer = number;
        break;
    case SIGNED:
        item->type = MP_INTEGER;
        item->integer = sign_extend(number, width);
        break;
    case ARRAY:
    case MAP:
        item->type = byte < 0xde ? MP_ARRAY : MP_MAP;
        item->count = (uint32_t)number;
        break;
    }
    return HEAD_WHOLE;
}

static uint64_t values_within(const struct mp_item *item)
{
    if (item->type == MP_ARRAY) return item->count;
    if (item->type == MP_MAP) return (uint64_t)item->count * 2;
    return 0;
}

/* ---- the cursor ---- */

bool mp_at_end(const struct mp_reader *reader)
{
    return reader->at == reader->end;
}

INLINE_CALLS bool mp_read(struct mp_reader *reader, struct mp_item *item)
{
    if (mp_try_string(reader, &item->string)) {
        item->type = MP_STRING;
        return true;
    }
    int64_t integer;
    if (mp_try_integer(reader, &integer)) {
        *item = (struct mp_item){.type = MP_INTEGER, .integer = integer};
        return true;
    }

    struct head head = {0};
    size_t available = mp_rest(reader).size;
    if (head_at(reader->at, available, &head) != HEAD_WHOLE) return false;
    if (head.string_size > available - head.size) return false;

    /* A copy of the whole item would read the fields back in wider pieces than those in which they
     * were written, which stalls the processor. */
    item->type = head.item.type;
    item->string = (struct slice){0};
    switch (head.item.type) {
    case MP_NIL: break;
    case MP_BOOLEAN: item->boolean = head.item.boolean; break;
    case MP_INTEGER:
    case MP_UNSIGNED: item->unsigned_integer = head.item.unsigned_integer; break;
    case MP_FLOAT: item->number = head.item.number; break;
    case MP_STRING: item->string = slice_of(reader->at + head.size, head.string_size); break;
    case MP_ARRAY:
    case MP_MAP: item->count = head.item.count; break;
    }
    reader->at += head.size + head.string_size;
    return true;
}

bool mp_read_some(struct mp_reader *reader, struct mp_item *item, bool *malformed)
{
    struct head head;
    size_t available = mp_rest(reader).size;
    *malformed = available > 0 && head_at(reader->at, available, &head) == HEAD_BAD;
    return available > 0 && !*malformed && mp_read(reader, item);
}

/* Returns the size of the value at `at`, or 0 if it is malformed, incomplete, or has more than
 * `containers` arrays and maps. Counts the remaining values instead of keeping a stack. A count has
 * 32 bits and costs at least a byte, so the sum cannot overflow. */
INLINE_CALLS static size_t size_of_value(const uint8_t *at, size_t available, size_t containers)
{
    size_t left = available;
    for (uint64_t pending = 1; pending > 0; pending--) {
        struct mp_reader rest = {at, at + left};
        if (mp_try_string(&rest, &(struct slice){0}) || mp_try_integer(&rest, &(int64_t){0})) {
            left -= (size_t)(rest.at - at);
            at = rest.at;
            continue;
        }

        struct head head = {0};
        if (head_at(at, left, &head) != HEAD_WHOLE || head.string_size > left - head.size) return 0;
        if ((head.item.type == MP_ARRAY || head.item.type == MP_MAP) && containers-- == 0) return 0;
        pending += values_within(&head.item);
        at += head.size + head.string_size;
        left -= head.size + head.string_size;
    }
    return available - left;
}

bool mp_skip(struct mp_reader *reader, struct slice *skipped)
{
    size_t size = size_of_value(reader->at, mp_rest(reader).size, SIZE_MAX);
    if (size == 0) return false;
    if (skipped) *skipped = slice_of(reader->at, size);
    reader->at += size;
    return true;
}

INLINE_CALLS bool mp_read_integer(struct mp_reader *reader, int64_t *value)
{
    struct mp_item item;
    if (!mp_read(reader, &item) || item.type != MP_INTEGER) return false;
    *value = item.integer;
    return true;
}

INLINE_CALLS bool mp_read_u64(struct mp_reader *reader, uint64_t *value)
{
    struct mp_item item;
    if (!mp_read(reader, &item)) return false;
    if (item.type != MP_UNSIGNED && (item.type != MP_INTEGER || item.integer < 0)) return false;
    *value = item.unsigned_integer;
    return true;
}

bool mp_read_boolean(struct mp_reader *reader, bool *value)
{
    struct mp_item item;
    if (!mp_read(reader, &item) || item.type != MP_BOOLEAN) return false;
    *value = item.boolean;
    return true;
}

INLINE_CALLS bool mp_read_string(struct mp_reader *reader, struct slice *value)
{
    struct mp_item item;
    if (!mp_read(reader, &item) || item.type != MP_STRING) return false;
    *value = item.string;
    return true;
}

INLINE_CALLS bool mp_read_array(struct mp_reader *reader, uint32_t *count)
{
    bool is_map;
    uint32_t short_count;
    if (mp_try_container(reader, &is_map, &short_count)) {
        if (!is_map) *count = short_count;
        return !is_map;
    }
    struct mp_item item;
    if (!mp_read(reader, &item) || item.type != MP_ARRAY) return false;
    *count = item.count;
    return true;
}

INLINE_CALLS bool mp_read_map(struct mp_reader *reader, uint32_t *count)
{
    struct mp_item item;
    if (!mp_read(reader, &item) || item.type != MP_MAP) return false;
    *count = item.count;
    return true;
}

bool mp_map_get(struct slice map, const char *key, struct slice *value)
{
    struct mp_reader reader = mp_reader_of(map);
    struct slice wanted = slice_text(key);
    uint32_t count;
    if (!mp_read_map(&reader, &count)) return false;
    for (; count > 0; count--) {
        struct mp_reader at_key = reader;
        struct mp_item item;
        if (!mp_skip(&reader, NULL) || !mp_read(&at_key, &item)) return false;
        struct slice found;
        if (!mp_skip(&reader, &found)) return false;
        if (item.type == MP_STRING && slice_equal(item.string, wanted)) {
            *value = found;
            return true;
        }
    }
    return false;
}

bool mp_get_u64(struct slice map, const char *key, uint64_t *value)
{
    struct slice found;
    if (!mp_map_get(map, key, &found)) return false;
    struct mp_reader reader = mp_reader_of(found);
    return mp_read_u64(&reader, value);
}

bool mp_get_string(struct slice map, const char *key, struct slice *value)
{
    struct slice found;
    if (!mp_map_get(map, key, &found)) return false;
    struct mp_reader reader = mp_reader_of(found);
    return mp_read_string(&reader, value);
}

bool mp_get_text(struct slice map, const char *key, char *out, size_t size)
{
    struct slice text;
    return mp_get_string(map, key, &text) && slice_to_text(text, out, size);
}

uint32_t mp_get_array(struct slice map, const char *key, struct mp_reader *elements)
{
    struct slice found;
    uint32_t count;
    *elements = mp_reader_of(mp_map_get(map, key, &found) ? found : (struct slice){0});
    if (mp_read_array(elements, &count)) return count;
    *elements = (struct mp_reader){0};
    return 0;
}

struct mp_reader mp_get_pairs(struct slice map, const char *key)
{
    struct slice found = {0};
    (void)mp_map_get(map, key, &found);
    struct mp_reader pairs = mp_reader_of(found);
    return mp_read_map(&pairs, &(uint32_t){0}) ? pairs : (struct mp_reader){0};
}

bool mp_is_true(struct slice map, const char *key)
{
    struct slice value;
    return mp_map_get(map, key, &value) && value.data[0] == 0xc3;
}

/* ---- checking untrusted bytes ---- */

/* The fast path for a value that is complete and far from all limits. It relies on a value having
 * no more elements than bytes, and no more levels than containers. Returns the value's size, or 0
 * if the value needs the exact scan. */
static size_t size_of_small(struct slice bytes, const struct mp_limits *limits)
{
    size_t max = limits->elements < limits->bytes ? (size_t)limits->elements : limits->bytes;
    return size_of_value(bytes.data, bytes.size < max ? bytes.size : max, limits->depth);
}

enum error_code mp_check(struct slice bytes, const struct mp_limits *limits, struct error *error)
{
    size_t size = size_of_small(bytes, limits);
    if (size > 0 && size == bytes.size) return ERROR_OK;
    struct mp_scan scan = {0};
    enum error_code code = mp_scan(&scan, bytes, limits, &size, error);
    if (code) return code;
    if (size == 0)
        return error_set(error, ERROR_BAD_REQUEST, "msgpack: ends in the middle of a value");
    if (size < bytes.size)
        return error_set(error, ERROR_BAD_REQUEST, "msgpack: %zu bytes after the value",
                         bytes.size - size);
    return ERROR_OK;
}

/* Compares what a head announces with the limits, before waiting for any of it. */
static enum error_code check_head(const struct mp_scan *scan, const struct head *head,
                                  const struct mp_limits *limits, struct error *error)
{
    uint64_t announced = scan->offset ? scan->elements : 1;
    if (announced + values_within(&head->item) > limits->elements) {
        return error_set(error, ERROR_TOO_LARGE,
                         "msgpack: more than %" PRIu64 " elements (at byte %zu)", limits->elements,
                         scan->offset);
    }

    size_t available_bytes = limits->bytes > scan->offset ? limits->bytes - scan->offset : 0;
    if (head->size > available_bytes || head->string_size > available_bytes - head->size) {
        return error_set(error, ERROR_TOO_LARGE, "msgpack: more than %zu bytes%s", limits->bytes,
                         limits->bytes_note != NULL ? limits->bytes_note : "");
    }

    bool container = head->item.type == MP_ARRAY || head->item.type == MP_MAP;
    if (container && scan->depth >= limits->depth) {
        return error_set(error, ERROR_TOO_LARGE,
                         "msgpack: nested deeper than %" PRIu32 " (at byte %zu)", limits->depth,
                         scan->offset);
    }
    return ERROR_OK;
}

/* Skips a string's bytes, enters a container, and leaves every container that is now complete. */
static void scan_past(struct mp_scan *scan, const struct head *head)
{
    uint64_t within = values_within(&head->item);
    scan->elements = (scan->offset ? scan->elements : 1) + within;
    scan->offset += head->size + head->string_size;
    if (scan->depth > 0) scan->left[scan->depth - 1]--;
    if (within > 0) scan->left[scan->depth++] = within;
    while (scan->depth > 0 && scan->left[scan->depth - 1] == 0)
        scan->depth--;
}

enum error_code mp_scan(struct mp_scan *scan, struct slice bytes, const struct mp_limits *limits,
                        size_t *size, struct error *error)
{
    assert(limits->depth <= MP_SCAN_DEPTH_MAX);
    assert(scan->offset <= bytes.size);

    *size = scan->offset == 0 ? size_of_small(bytes, limits) : 0;
    if (*size > 0) return ERROR_OK;

    do {
        struct head head;
        size_t available = bytes.size - scan->offset;
        enum head_state state =
            available ? head_at(bytes.data + scan->offset, available, &head) : HEAD_SHORT;
        if (state == HEAD_SHORT) return ERROR_OK;
        if (state == HEAD_BAD) {
            return error_set(error, ERROR_BAD_REQUEST, "msgpack: %s 0x%02x (at byte %zu)",
                             bytes.data[scan->offset] == 0xc1
                                 ? "no value begins with"
                                 : "extension types, such as a date or `undefined`, are not "
                                   "supported: send a number, a string or nil instead of",
                             bytes.data[scan->offset], scan->offset);
        }

        enum error_code code = check_head(scan, &head, limits, error);
        if (code) return code;
        if (head.string_size > available - head.size) return ERROR_OK;
        scan_past(scan, &head);
    } while (scan->depth > 0);

    *size = scan->offset;
    return ERROR_OK;
}

/* Like head_at, but reads an extension type as a string, which includes the byte for its type. */
static enum head_state any_head_at(const uint8_t *at, size_t available, struct head *head)
{
    enum head_state state = head_at(at, available, head);
    if (state != HEAD_BAD || at[0] == 0xc1) return state;
    bool fixed = at[0] >= 0xd4;
    head->item.type = MP_STRING;
    head->size = fixed ? 1 : 1 + (1u << (at[0] - 0xc7));
    if (available < head->size) return HEAD_SHORT;
    for (size_t i = 1; i < head->size; i++)
        head->string_size = head->string_size << 8 | at[i];
    head->string_size += fixed ? 1 + (1u << (at[0] - 0xd4)) : 1;
    return HEAD_WHOLE;
}

/* scan->elements counts the values that are still missing. */
bool mp_measure(struct mp_scan *scan, struct slice bytes, size_t bytes_max, size_t *size)
{
    if (scan->offset == 0) scan->elements = 1;
    while (scan->elements > 0 && scan->offset < bytes.size) {
        struct head head = {0};
        enum head_state state =
            any_head_at(bytes.data + scan->offset, bytes.size - scan->offset, &head);
        if (state == HEAD_BAD) return false;
        if (state == HEAD_SHORT) break;
        scan->offset += head.size + head.string_size;
        scan->elements += values_within(&head.item) - 1;
    }
    if (scan->offset + scan->elements > bytes_max) return false;
    *size = scan->elements == 0 && scan->offset <= bytes.size ? scan->offset : 0;
    return true;
}
