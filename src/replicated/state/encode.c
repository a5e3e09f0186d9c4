/* Encoding the tree as canonical msgpack, and reading single keys and values. VALUE_DEPTH_MAX
 * bounds the recursion. */
#include "replicated/state/internal.h"

void state_encode(const struct state_table *table, struct buffer *out)
{
    state_encode_within(table, out, SIZE_MAX);
}

void encode_head(bool object, uint64_t count, struct buffer *out)
{
    assert(count <= UINT32_MAX);
    if (object)
        mp_write_map(out, (uint32_t)count);
    else
        mp_write_array(out, (uint32_t)count);
}

void encode_kind(enum table_kind kind, uint64_t count, struct buffer *out)
{
    if (kind == KIND_UNDECIDED)
        buffer_append(out, UNDECIDED_HEAD, UNDECIDED_HEAD_SIZE);
    else
        encode_head(kind == KIND_OBJECT, count, out);
}

void encode_key(struct state_key key, struct buffer *out)
{
    if (key.is_string)
        mp_write_string(out, key.string);
    else
        mp_write_integer(out, key.integer);
}

bool state_encode_within(const struct state_table *table, struct buffer *out, size_t bytes_max)
{
    if (table->is_proxy) {
        packed_encode(table->packed, out);
        return table->count == 0 || out->size <= bytes_max; /* an empty table always fits */
    }

    bool object = state_is_object(table);
    encode_head(object, table->count, out);

    struct state_cursor cursor;
    struct state_key key;
    struct state_slot slot;
    state_scan(&cursor, table, NULL);
    while ((slot = scan_next(&cursor, &key)).type != STATE_NIL) {
        if (object) encode_key(key, out);
        if (slot.type == SLOT_PACKED) {
            packed_encode(slot.packed, out);
        } else if (slot.type != STATE_TABLE) {
            state_encode_value(slot_value(&slot), out);
        } else if (!state_encode_within(slot.table, out, bytes_max)) {
            return false;
        }
        if (out->size > bytes_max) return false;
    }
    return true;
}

void state_encode_value(struct state_value value, struct buffer *out)
{
    switch (value.type) {
    case STATE_NIL:
    case STATE_NULL: mp_write_nil(out); break;
    case STATE_BOOLEAN: mp_write_boolean(out, value.boolean); break;
    case STATE_INTEGER: mp_write_integer(out, value.integer); break;
    case STATE_FLOAT: mp_write_float(out, value.number); break;
    case STATE_STRING: mp_write_string(out, value.string); break;
    case STATE_TABLE: state_encode(value.table, out); break;
    }
}

/* ---- decoding ---- */

const char *key_of_item(const struct mp_item *item, struct state_key *key)
{
    if (item->type != MP_STRING && item->type != MP_INTEGER)
        return "a key is neither a string nor an integer";
    *key =
        item->type == MP_STRING ? state_key_string(item->string) : state_key_integer(item->integer);
    return NULL;
}

const char *value_of_item(const struct mp_item *item, struct state_value *value)
{
    switch (item->type) {
    case MP_NIL: *value = state_null(); break;
    case MP_BOOLEAN: *value = state_boolean(item->boolean); break;
    case MP_INTEGER: *value = state_integer(item->integer); break;
    case MP_UNSIGNED: return "an integer above 2^63 - 1";
    case MP_FLOAT: *value = state_float(item->number); break;
    case MP_STRING: *value = state_string(item->string); break;
    case MP_ARRAY:
    case MP_MAP: *value = state_of_table(NULL); break;
    }
    return NULL;
}
