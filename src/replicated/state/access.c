/* Reading, building and referencing tables: state.h. */
#include "replicated/state/internal.h"

#include <inttypes.h>
#include <stdio.h>

static struct state_value get_in_proxy(const struct state_table *proxy, const struct state_key *key)
{
    struct state_field field;
    if (!packed_find(proxy->packed, key, &field)) return state_nil();
    return field.value.type == STATE_TABLE ? state_of_table(proxy_open_inner(proxy, &field))
                                           : field.value;
}

struct state_value state_get(const struct state_table *table, struct state_key key)
{
    if (table->is_proxy) return get_in_proxy(table, &key);
    struct state_item *item;
    struct state_slot slot = table_find(table, key, &item);
    return slot.type == SLOT_PACKED ? state_of_table(proxy_open(table, key, item))
                                    : slot_value(&slot);
}

INLINE_CALLS struct state_table *state_get_table(const struct state_table *table,
                                                 struct state_key key)
{
    struct state_value value = state_get(table, key);
    return value.type == STATE_TABLE ? value.table : NULL;
}

uint64_t state_count(const struct state_table *table)
{
    return table->count;
}

int64_t state_length(const struct state_table *table)
{
    return table->length;
}

bool state_is_object(const struct state_table *table)
{
    return table->object || table->count > table->length;
}

bool state_is_undecided(const struct state_table *table)
{
    return table->undecided;
}

unsigned state_depth(const struct state_table *table)
{
    return table->depth;
}

bool state_has_json_duplicate(const struct state_table *table, struct state_key key)
{
    char text[24];
    int64_t integer;
    if (key.is_string) {
        if (table->count == table->string_keys) return false;
        return slice_integer(key.string, &integer) &&
               state_get(table, state_key_integer(integer)).type != STATE_NIL;
    }
    if (table->string_keys == 0) return false;
    int size = snprintf(text, sizeof text, "%" PRId64, key.integer);
    return state_get(table, state_key_string(slice_of(text, (size_t)size))).type != STATE_NIL;
}

static void visit_weight(struct state_key key, struct state_slot *slot, void *context)
{
    (void)key;
    if (slot->type == STATE_TABLE) *(uint64_t *)context += state_weight_deep(slot->table);
    if (slot->type == SLOT_PACKED) *(uint64_t *)context += packed_weight(slot->packed, true);
}

uint64_t state_weight_deep(const struct state_table *table)
{
    if (table->is_proxy) return packed_weight(table->packed, true);
    uint64_t weight = state_weight(table);
    if (table->nested > 0) table_each(table, visit_weight, &weight);
    return weight;
}

uint64_t slot_size(const struct state_slot *slot)
{
    if (slot->type == SLOT_PACKED) return slot->packed->counted;
    return slot->type == STATE_TABLE ? state_size_deep(slot->table) : 0;
}

static void visit_size(struct state_key key, struct state_slot *slot, void *context)
{
    (void)key;
    *(uint64_t *)context += slot_size(slot);
}

uint64_t state_size_deep(const struct state_table *table)
{
    if (table->status == TABLE_ATTACHED) return table->size;
    if (table->is_proxy) return table->packed->counted;
    uint64_t nested_size = 0;
    if (table->nested > 0) table_each(table, visit_size, &nested_size);
    return size_around(table, nested_size);
}

/* ---- building ---- */

struct state_table *state_build_undecided(void)
{
    struct state_table *table = state_build(true);
    table->undecided = true;
    return table;
}

struct state_table *state_build_record(struct state_field *fields, unsigned count, bool object)
{
    for (unsigned i = 1; i < count; i++) {
        struct state_field field = fields[i];
        unsigned at = i;
        for (; at > 0 && state_key_compare(fields[at - 1].key, field.key) > 0; at--)
            fields[at] = fields[at - 1];
        fields[at] = field;
    }
    struct packed *packed =
        packed_new(fields, count, object || (count > 0 && fields[0].key.is_string));
    return packed ? proxy_new(packed) : NULL;
}

struct state_table *state_decode_record(struct mp_reader *bytes)
{
    struct mp_reader rest = *bytes;
    struct packed *packed = packed_decode(&rest, 1);
    if (!packed) return NULL;
    struct state_table *record = proxy_new(packed);
    if (record->undecided || (record->object && record->string_keys < record->count)) {
        state_discard(record);
        return NULL;
    }
    *bytes = rest;
    return record;
}

/* A record is copied in its packed form, so that the copy takes no more memory than it counts. */
static struct state_slot copy_nested(const struct state_table *table)
{
    if (table->is_proxy)
        return (struct state_slot){.type = SLOT_PACKED, .packed = packed_copy(table->packed)};
    struct state_table *copy = state_copy(table);
    if (copy->count > STATE_RECORD_KEYS_MAX || state_size_deep(table) > RECORD_SIZE_MAX) {
        copy->status = TABLE_HELD;
        return (struct state_slot){.type = STATE_TABLE, .table = copy};
    }
    const struct state_slot slot = {.type = SLOT_PACKED, .packed = packed_of_table(copy)};
    table_free(copy);
    return slot;
}

static void visit_copy(struct state_key key, struct state_slot *slot, void *copy)
{
    struct state_slot old;
    table_put(copy, key, slot->type == STATE_TABLE ? copy_nested(slot->table) : slot_copy(slot),
              &old);
}

struct state_table *state_copy(const struct state_table *table)
{
    if (table->is_proxy) {
        struct state_table *record = proxy_new(packed_copy(table->packed));
        proxy_expand(record); /* The pointer to a proxy would be invalid after state_put. */
        return record;
    }
    struct state_table *copy = state_build(state_is_object(table));
    copy->undecided = table->undecided;
    table_each(table, visit_copy, copy);
    return copy;
}

void state_discard(struct state_table *built)
{
    assert(built->status == TABLE_LOOSE);
    table_free(built);
}

/* ---- references ---- */

struct state_table *state_table_take(struct state_table *table)
{
    table->references++;
    return table;
}

void state_table_drop(struct state_table *table)
{
    assert(table->references > 0);
    table->references--;
    if (table->references == 0 && table->status == TABLE_GONE) pool_free(table, sizeof *table);
}

bool state_table_alive(const struct state_table *table)
{
    return table->status == TABLE_ATTACHED;
}

uint32_t state_table_tag(const struct state_table *table)
{
    return table->tag;
}

void state_table_set_tag(struct state_table *table, uint32_t tag)
{
    table->tag = tag;
}

/* ---- counting ---- */

struct key_count {
    uint64_t keys, max;
};

static void visit_count(struct state_key key, struct state_slot *slot, void *context)
{
    struct key_count *count = context;
    (void)key;
    if (slot->type == STATE_TABLE && count->keys <= count->max)
        count->keys += state_count_deep(slot->table, count->max - count->keys);
}

uint64_t state_count_deep(const struct state_table *table, uint64_t max)
{
    struct key_count count = {table->count, max};
    if (table->nested > 0 && count.keys <= max) table_each(table, visit_count, &count);
    return count.keys;
}

uint64_t state_count_below(const struct state_table *table, struct state_key key, uint64_t max)
{
    struct state_item *item;
    if (table->nested == 0) return 0;
    struct state_slot slot = table_find(table, key, &item);
    return slot.type == STATE_TABLE ? state_count_deep(slot.table, max) : 0;
}

static uint64_t count_packed_values(const struct packed *packed)
{
    struct mp_reader bytes = mp_reader_of(slice_of(packed->bytes, packed->size));
    struct mp_item item;
    uint64_t scalars = 0, keys = 0;
    while (mp_read(&bytes, &item)) {
        if (item.type == MP_MAP) keys += item.count;
        if (item.type != MP_MAP && item.type != MP_ARRAY) scalars++;
    }
    return scalars - keys;
}

static void visit_count_values(struct state_key key, struct state_slot *slot, void *context)
{
    (void)key;
    *(uint64_t *)context += slot->type == STATE_TABLE   ? state_count_values(slot->table)
                            : slot->type == SLOT_PACKED ? count_packed_values(slot->packed)
                                                        : 1;
}

uint64_t state_count_values(const struct state_table *table)
{
    if (table->is_proxy) return count_packed_values(table->packed);
    uint64_t count = 0;
    table_each(table, visit_count_values, &count);
    return count;
}
