/* Encodes and decodes primary keys and index keys. keys.h describes their format. */
#include "replicated/rows/keys.h"

#include "base/case_fold.h"

#include <assert.h>

#define KEY_SIGN_BIT (UINT64_C(1) << 63)

void key_set(struct buffer *key, struct slice bytes)
{
    buffer_clear(key);
    buffer_append_slice(key, bytes);
}

void key_begin(struct buffer *key, const struct sql_table *table)
{
    key_set(key, table->name);
    buffer_append_byte(key, 0);
}

static void append_bits(struct buffer *key, uint8_t tag, uint64_t bits)
{
    uint8_t bytes[9] = {tag};
    put_u64(bytes + 1, __builtin_bswap64(bits));
    buffer_append(key, bytes, sizeof bytes);
}

void key_append(struct buffer *key, struct mp_item value)
{
    if (value.type == MP_STRING) {
        buffer_append_byte(key, KEY_STRING);
        buffer_append_slice(key, value.string);
        buffer_append_byte(key, 0);
    } else if (value.type == MP_INTEGER) {
        append_bits(key, KEY_INTEGER, (uint64_t)value.integer ^ KEY_SIGN_BIT);
    }
}

void key_of_row(struct buffer *key, const struct sql_table *table, struct slice row)
{
    struct mp_item values[ROWS_COLUMNS_MAX];
    row_values(table, row, values);
    key_begin(key, table);
    for (uint32_t i = 0; i < table->key_count; i++)
        key_append(key, values[table->key[i]]);
}

void key_rename(struct buffer *key, struct slice table)
{
    struct slice columns = buffer_slice(key);
    if (slice_equal(slice_split(&columns, 0), table)) return;
    struct buffer renamed = {0};
    buffer_append_slice(&renamed, table);
    buffer_append_byte(&renamed, 0);
    buffer_append_slice(&renamed, columns);
    buffer_deinit(key);
    *key = renamed;
}

bool key_is_between(struct slice key, struct slice low, struct slice high)
{
    return slice_compare(key, low) >= 0 && slice_compare(key, high) < 0;
}

/* ---- index keys ---- */

void key_begin_index(struct buffer *key, const struct sql_table *table,
                     const struct sql_index *index)
{
    key_set(key, table->name);
    buffer_append_byte(key, '.');
    buffer_append_slice(key, index->name);
    buffer_append_byte(key, 0);
}

/* -0.0 is encoded as 0.0. */
static void append_float(struct buffer *key, double number)
{
    uint64_t bits;
    memcpy(&bits, &number, sizeof bits);
    append_bits(key, KEY_FLOAT, number < 0 ? ~bits : bits | KEY_SIGN_BIT);
}

static void append_escaped(struct buffer *key, struct slice bytes)
{
    buffer_append_byte(key, KEY_BYTES);
    for (size_t i = 0; i < bytes.size; i++) {
        const uint8_t byte = bytes.data[i];
        if (byte <= 1) buffer_append_byte(key, 1);
        buffer_append_byte(key, (uint8_t)(byte <= 1 ? byte + 1 : byte));
    }
    buffer_append_byte(key, 0);
}

void key_append_indexed(struct buffer *key, const struct sql_table *table,
                        const struct sql_index *index, uint32_t position, struct mp_item value)
{
    assert(position < index->column_count);
    const char *type = table->columns[index->columns[position]].type->name;

    if (value.type == MP_NIL) {
        buffer_append_byte(key, KEY_NULL);
    } else if (value.type == MP_BOOLEAN) {
        key_append(key, (struct mp_item){.type = MP_INTEGER, .integer = value.boolean});
    } else if (strcmp(type, "number") == 0) {
        append_float(key, value.type == MP_FLOAT ? value.number : (double)value.integer);
    } else if (value.type == MP_FLOAT) {
        key_append(key, (struct mp_item){.type = MP_INTEGER, .integer = (int64_t)value.number});
    } else if (strcmp(type, "bytes") == 0) {
        append_escaped(key, value.string);
    } else if (value.type == MP_STRING && index->ignore_case) {
        buffer_append_byte(key, KEY_STRING);
        case_fold(key, value.string);
        buffer_append_byte(key, 0);
    } else {
        key_append(key, value);
    }
}

bool index_key_of_row(struct buffer *key, const struct sql_table *table,
                      const struct sql_index *index, struct slice row)
{
    struct mp_item values[ROWS_COLUMNS_MAX];
    row_values(table, row, values);
    if (!index_has_row(table, index, values)) return false;
    key_begin_index(key, table, index);
    for (uint32_t i = 0; i < index->column_count; i++)
        key_append_indexed(key, table, index, i, values[index->columns[i]]);
    for (uint32_t i = 0; i < table->key_count; i++)
        key_append(key, values[table->key[i]]);
    return true;
}

/* ---- decoding ---- */

/* Removes the first column from the rest of a key, and returns its value. */
static struct mp_item take_value(struct slice *key)
{
    const uint8_t tag = key->data[0];
    *key = slice_from(*key, 1);
    if (tag == KEY_NULL) return (struct mp_item){.type = MP_NIL};
    if (tag == KEY_STRING || tag == KEY_BYTES || key->size < 8)
        return (struct mp_item){.type = MP_STRING, .string = slice_split(key, 0)};
    uint64_t bits = __builtin_bswap64(get_u64(key->data));
    *key = slice_from(*key, 8);
    if (tag == KEY_INTEGER)
        return (struct mp_item){.type = MP_INTEGER, .integer = (int64_t)(bits ^ KEY_SIGN_BIT)};
    struct mp_item value = {.type = MP_FLOAT};
    bits = (bits & KEY_SIGN_BIT) ? bits ^ KEY_SIGN_BIT : ~bits;
    memcpy(&value.number, &bits, sizeof bits);
    return value;
}

void key_decode(struct slice key, struct key_parts *parts)
{
    parts->index = slice_split(&key, 0);
    parts->table = slice_split(&parts->index, '.');
    parts->count = 0;
    while (key.size > 0 && key.data[0] != KEY_ABOVE && parts->count < 2 * ROWS_KEY_MAX)
        parts->values[parts->count++] = take_value(&key);
    parts->is_above = key.size > 0;
}

void key_unescape(struct buffer *out, struct slice escaped)
{
    for (size_t i = 0; i < escaped.size; i++) {
        uint8_t byte = escaped.data[i];
        if (byte == 1 && i + 1 < escaped.size) byte = (uint8_t)(escaped.data[++i] - 1);
        buffer_append_byte(out, byte);
    }
}
