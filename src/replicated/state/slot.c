/* Stored values: a slot owns what it refers to. An item is a key and its slot in one allocation.
 * See internal.h. */
#include "replicated/state/internal.h"

/* The largest packed record that is stored inside its item, in bytes. Larger records vary too much
 * in size. */
#define INSIDE_MAX 384
#define UNUSED_MAX 128 /* unused bytes that an item may have beside its record */

struct state_slot slot_of(struct state_value value)
{
    struct state_slot slot = {.type = (uint8_t)value.type, .integer = value.integer};
    if (value.type == STATE_FLOAT) {
        slot.integer = (int64_t)float_bits(value.number);
    } else if (value.type == STATE_STRING) {
        assert(value.string.size <= UINT32_MAX);
        slot.text = pool_alloc(sizeof *slot.text + value.string.size);
        slot.text->size = (uint32_t)value.string.size;
        if (value.string.size) memcpy(slot.text->bytes, value.string.data, value.string.size);
    } else if (value.type == STATE_TABLE && value.table->is_proxy &&
               value.table->status < TABLE_ATTACHED) {
        /* A proxy from state_build_record is stored in its packed form. */
        if (value.table->references == 0) return proxy_close(value.table);
    }
    return slot;
}

void slot_deinit(struct state_slot *slot)
{
    if (slot->type == STATE_STRING) text_free(slot->text);
    if (slot->type == SLOT_PACKED) packed_free(slot->packed);
    if (slot->type == STATE_TABLE) table_free(slot->table);
    slot->type = STATE_NIL;
}

uint64_t slot_bytes(const struct state_slot *slot)
{
    if (slot->type == SLOT_PACKED) return slot->packed->written;
    if (slot->type == STATE_TABLE) return table_bytes(slot->table);
    return slot->type == STATE_STRING ? slot->text->size : 0;
}

struct state_slot slot_copy(const struct state_slot *slot)
{
    if (slot->type == SLOT_PACKED)
        return (struct state_slot){.type = SLOT_PACKED, .packed = packed_copy(slot->packed)};
    return slot->type == STATE_STRING ? slot_of(slot_value(slot)) : *slot;
}

void text_free(struct state_text *text)
{
    pool_free(text, sizeof *text + text->size);
}

/* ---- items ---- */

/* A proxy gets the space of its record, which will soon replace it. */
static size_t value_size_for(struct state_slot slot, bool is_string)
{
    if (slot.type == STATE_TABLE && slot.table->is_proxy)
        slot = (struct state_slot){SLOT_PACKED, .packed = slot.table->packed};
    size_t size = slot.type == SLOT_PACKED && is_string ? packed_size(slot.packed) : 0;
    return size > sizeof slot.integer && size <= INSIDE_MAX ? size : sizeof slot.integer;
}

struct state_item *item_new(struct state_key key, struct state_slot slot)
{
    size_t size = key.is_string ? key.string.size : sizeof(uint64_t);
    assert(size <= UINT32_MAX);
    size_t value_size = pool_round(value_size_for(slot, key.is_string) + size) - size;
    struct state_item *item = pool_alloc(sizeof *item + value_size + size);
    item->size = (uint32_t)size;
    item->value_size = (uint16_t)value_size;
    item->is_string = key.is_string;
    if (!key.is_string) {
        integer_key_write(item->bytes + value_size, key.integer);
    } else if (size) {
        memcpy(item->bytes + value_size, key.string.data, size);
    }
    item_set(item, slot);
    return item;
}

void item_free(struct state_item *item)
{
    if (!item) return;
    struct state_slot slot = item_slot(item);
    if (item->type != ITEM_PACKED) slot_deinit(&slot);
    pool_free(item, sizeof *item + item->value_size + item->size);
}

struct state_slot item_take(struct state_item *item)
{
    struct state_slot slot = item_slot(item);
    if (item->type == ITEM_PACKED) slot.packed = packed_copy(slot.packed);
    item->type = STATE_NIL;
    return slot;
}

void item_set(struct state_item *item, struct state_slot slot)
{
    if (slot.type == SLOT_PACKED && item->is_string &&
        packed_size(slot.packed) <= item->value_size) {
        item->type = ITEM_PACKED;
        memcpy(item->bytes, slot.packed, packed_size(slot.packed));
        packed_free(slot.packed);
    } else {
        item->type = slot.type;
        memcpy(item->bytes, &slot.integer, sizeof slot.integer);
    }
}

/* A queued table borrows its key from the item, so that item must stay until state_pack. */
bool item_fits(const struct state_item *item)
{
    struct state_slot slot = item_slot(item);
    if (item->type == ITEM_PACKED) return item->value_size <= packed_size(slot.packed) + UNUSED_MAX;
    if (slot.type == STATE_TABLE && slot.table->queued) return true;
    size_t value_size = value_size_for(slot, item->is_string);
    return item->value_size >= value_size && item->value_size < value_size + POOL_STEP;
}
