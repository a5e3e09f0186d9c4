/* Reads and writes the changes of rows. changes.h describes their format. */
#include "replicated/rows/changes.h"

#include "replicated/rows/keys.h"

#include <assert.h>

bool change_read(struct mp_reader *changes, struct row_change *change)
{
    struct slice bytes;
    uint32_t count;
    uint64_t kind;
    if (!mp_skip(changes, &bytes)) return false;
    struct mp_reader elements = mp_reader_of(bytes);
    if (!mp_read_array(&elements, &count) || !mp_read_u64(&elements, &kind) ||
        kind >= ROWS_CHANGE_KINDS)
        return false;
    const bool has_table = kind != ROWS_SCHEMA;
    *change = (struct row_change){.kind = (enum rows_change)kind, .count = count - 1 - has_table};
    if (has_table && !mp_read_string(&elements, &change->table)) return false;
    change->values = mp_rest(&elements);
    return true;
}

void change_bounds(const struct sql_table *table, const struct row_change *change,
                   struct buffer *low, struct buffer *high)
{
    struct mp_reader values = mp_reader_of(change->values);
    struct mp_item from = {.type = MP_NIL}, to = from;
    key_begin(low, table);
    if (change->kind == ROWS_DELETE) {
        mp_read(&values, &from);
        mp_read(&values, &to);
        for (struct mp_item value; mp_read(&values, &value);)
            key_append(low, value);
    } else if (change->kind != ROWS_EXPIRE) {
        key_of_row(low, table, change->values);
    }
    key_set(high, buffer_slice(low));
    key_append(low, from);
    key_append(high, to);
    buffer_append_byte(high, KEY_ABOVE);
}

/* Appends the head of a change that has `count` elements after the name of its table. */
static void begin(struct buffer *out, enum rows_change kind, struct slice table, uint32_t count)
{
    mp_write_array(out, 2 + count);
    mp_write_u64(out, kind);
    mp_write_string(out, table);
}

void change_write_schema(struct buffer *out, struct slice schema)
{
    mp_write_array(out, 2);
    mp_write_u64(out, ROWS_SCHEMA);
    mp_write_raw(out, schema);
}

void change_write_expire(struct buffer *out, struct slice table, uint64_t index)
{
    begin(out, ROWS_EXPIRE, table, 1);
    mp_write_u64(out, index);
}

void change_write_set_expired(struct buffer *out, struct slice table, uint64_t index,
                              uint64_t number)
{
    begin(out, ROWS_SET_EXPIRED, table, 2);
    mp_write_u64(out, index);
    mp_write_u64(out, number);
}

void change_write_record(struct buffer *out, uint64_t index, struct slice record)
{
    begin(out, ROWS_RECORD, slice_text(ROWS_RECORDS), 2);
    mp_write_u64(out, index);
    mp_write_string_head(out, (uint32_t)record.size, false);
    buffer_append_slice(out, record);
}

void change_begin_row(struct buffer *out, enum rows_change kind, struct slice table,
                      uint32_t column_count)
{
    assert(kind == ROWS_PUT || kind == ROWS_ADD);
    begin(out, kind, table, 2 + column_count);
}

void change_begin_delete(struct buffer *out, struct slice table, uint32_t key_count)
{
    begin(out, ROWS_DELETE, table, 2 + key_count);
}
