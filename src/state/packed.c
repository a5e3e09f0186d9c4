/*
 * Packed records. A record is a small table without tables in it, whose keys are all strings, or
 * 1..n. Its packed form is its canonical msgpack, so a snapshot or a reply only copies the bytes.
 * proxies.c makes tables of them.
 */
#include "state/internal.h"

#define HEAD_MAX 9 /* bytes of msgpack for a number, or before a string */

_Static_assert(STATE_FIELDS_MAX <= 15, "packed_read expects a head of one byte");

struct packed *packed_new(const struct state_field *fields, unsigned count, bool object)
{
    uint64_t strings = 0;
    assert(count <= STATE_FIELDS_MAX);
    for (unsigned i = 0; i < count; i++) {
        const struct state_field *field = &fields[i];
        if (field->key.is_string != object || field->value.type == STATE_TABLE) return NULL;
        if (object) {
            strings += field->key.string.size;
        } else if (field->key.integer != i + 1) {
            return NULL;
        }
        if (field->value.type == STATE_STRING) strings += field->value.string.size;
    }
    if (strings > PACKED_STRINGS_MAX) return NULL;
    uint8_t bytes[PACKED_STRINGS_MAX + (2 * STATE_FIELDS_MAX + 8) * HEAD_MAX];
    /* so large that it never grows */
    struct buffer out = {.data = bytes, .capacity = sizeof bytes};
    encode_head(object, count, &out);
    for (unsigned i = 0; i < count; i++) {
        const struct state_value *value = &fields[i].value;
        if (object) mp_write_string(&out, fields[i].key.string);
        if (value->type == STATE_STRING) {
            mp_write_string(&out, value->string);
        } else if (value->type == STATE_INTEGER) {
            mp_write_integer(&out, value->integer);
        } else {
            state_encode_value(*value, &out);
        }
    }
    struct packed *packed = pool_alloc(sizeof *packed + out.size);
    packed->size = (uint16_t)out.size;
    packed->weight =
        (uint16_t)(strings + (object ? keys_weight(0, count, count) : keys_weight(count, 0, 0)));
    packed->written = (uint16_t)(strings + count * ITEM_BYTES);
    memcpy(packed->bytes, out.data, out.size);
    return packed;
}

/* The record is encoded anew, because its packed form must be canonical. */
struct packed *packed_decode(struct mp_reader *bytes)
{
    struct packed_reader reader = {.bytes = *bytes};
    if (!mp_try_container(&reader.bytes, &reader.object, &reader.count) ||
        reader.count > STATE_FIELDS_MAX)
        return NULL;
    struct state_field fields[STATE_FIELDS_MAX];
    for (unsigned i = 0; i < reader.count; i++) {
        if (!packed_next(&reader, &fields[i])) return NULL;
        if (i > 0 && state_key_compare(fields[i - 1].key, fields[i].key) >= 0) return NULL;
    }
    struct packed *packed = packed_new(fields, reader.count, reader.object);
    if (packed) *bytes = reader.bytes;
    return packed;
}

struct packed *packed_copy(const struct packed *packed)
{
    return memcpy(pool_alloc(packed_size(packed)), packed, packed_size(packed));
}

void packed_free(struct packed *packed)
{
    if (packed) pool_free(packed, packed_size(packed));
}

/* Finds the field of a key. Returns the bytes of its value, or no bytes. */
MP_INLINE struct slice find(const struct packed *packed, const struct state_key *key,
                            struct state_field *field)
{
    struct packed_reader reader = packed_read(packed);
    const uint8_t *at = reader.bytes.at;
    for (; reader.object == key->is_string && packed_next(&reader, field); at = reader.bytes.at) {
        if (reader.object ? !slice_equal(field->key.string, key->string)
                          : reader.done != key->integer)
            continue;
        if (reader.object) at = field->key.string.data + field->key.string.size;
        return slice_of(at, (size_t)(reader.bytes.at - at));
    }
    return (struct slice){0};
}

struct state_value packed_get(const struct packed *packed, struct state_key key)
{
    struct state_field field;
    return find(packed, &key, &field).size > 0 ? field.value : state_nil();
}

bool packed_overwrite(struct packed *packed, const struct state_field *field,
                      struct state_field *old)
{
    const enum state_type type = field->value.type;
    if (type == STATE_NIL || type == STATE_STRING || type == STATE_TABLE) return false;
    const struct slice place = find(packed, &field->key, old);
    if (place.size == 0 || old->value.type == STATE_STRING) return false;
    uint8_t bytes[HEAD_MAX];
    struct buffer out = {.data = bytes, .capacity = sizeof bytes};
    state_encode_value(field->value, &out);
    if (out.size != place.size) return false;
    memcpy(packed->bytes + (place.data - packed->bytes), out.data, out.size);
    return true;
}

bool packed_read_value(struct mp_reader *bytes, struct state_value *value)
{
    struct mp_item item;
    return mp_read(bytes, &item) && !value_of_item(&item, value) && value->type != STATE_TABLE;
}
