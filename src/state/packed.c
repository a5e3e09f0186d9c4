/*
 * Packed records. A record is a small table without tables in it, whose keys are all strings, or 1..n. Its packed form
 * is its canonical msgpack, so a snapshot or a reply only copies the bytes. views.c makes tables of them.
 */
#include "state/internal.h"

#define HEAD_MAX 9 /* bytes of msgpack for a number, or before a string */

_Static_assert(STATE_FIELDS_MAX <= 15, "packed_read expects a head of one byte");

struct packed *packed_new(const struct state_field *fields, unsigned count, bool object)
{
    uint64_t strings = 0, texts = 0;
    assert(count <= STATE_FIELDS_MAX);
    for (unsigned i = 0; i < count; i++) {
        const struct state_field *field = &fields[i];
        if (field->key.is_string != object || field->value.type == STATE_TABLE) return NULL;
        if (object) {
            strings += field->key.string.size;
            texts += key_weight(field->key.string.size);
        } else if (field->key.integer != i + 1) {
            return NULL;
        }
        if (field->value.type != STATE_STRING) continue;
        strings += field->value.string.size;
        texts += text_weight(field->value.string.size);
    }
    if (strings > PACKED_STRINGS_MAX) return NULL;
    uint8_t bytes[PACKED_STRINGS_MAX + (2 * STATE_FIELDS_MAX + 8) * HEAD_MAX];
    struct buffer out = {.data = bytes, .capacity = sizeof bytes}; /* so large that it never grows */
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
    packed->weight = (uint16_t)(texts + (object ? keys_weight(0, count, count) : keys_weight(count, 0, 0)));
    packed->written = (uint16_t)(strings + count * ITEM_BYTES);
    memcpy(packed->bytes, out.data, out.size);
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

struct state_value packed_get(const struct packed *packed, struct state_key key)
{
    struct state_field field;
    for (struct packed_reader reader = packed_read(packed); packed_next(&reader, &field);) {
        if (field.key.is_string != key.is_string) break;
        if (key.is_string ? slice_equal(field.key.string, key.string) : field.key.integer == key.integer)
            return field.value;
    }
    return state_nil();
}

bool packed_read_value(struct mp_reader *bytes, struct state_value *value)
{
    struct mp_item item;
    return mp_read(bytes, &item) && !value_of_item(&item, value) && value->type != STATE_TABLE;
}
