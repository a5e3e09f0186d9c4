/*
 * A record has three forms, which callers cannot tell apart:
 *
 *   packed    bytes in a slot (packed.c). Nobody has a pointer to the record.
 *   a proxy    a table that holds those bytes. It replaces them in the slot when a caller asks for
 *             the value.
 *   expanded  an ordinary table. A proxy is expanded before any change that packed_overwrite cannot
 *             make.
 *
 * Each table of the tree that may be a record is in the pack queue. state_pack empties it.
 * release.c packs a single table earlier.
 */
#include "state/internal.h"

#define WAITING_PACKED 16 /* tables that waited for a snapshot and are packed in one call */

/* ---- the pack queue ---- */

static void enlist(struct state_table *table, bool waiting)
{
    struct pack_queue *queue = table->pack_queue;
    table->waiting = waiting;
    table->queued = waiting ? &queue->waiting : &queue->fresh;
    table->next_queued = *table->queued;
    if (table->next_queued) table->next_queued->queued = &table->next_queued;
    *table->queued = table;
    queue->fresh_count += !waiting;
}

void pack_queue_add(struct state_table *table)
{
    assert(!table->queued && table->status == TABLE_ATTACHED);
    table->item = NULL;
    if (may_be_record(table) && !table->integers) enlist(table, false);
}

void pack_queue_remove(struct state_table *table)
{
    if (!table->queued) return;
    *table->queued = table->next_queued;
    if (table->next_queued) table->next_queued->queued = table->queued;
    table->pack_queue->fresh_count -= !table->waiting;
    table->queued = NULL;
}

/* ---- from bytes to a table ---- */

size_t state_proxy_bytes(void)
{
    return sizeof(struct state_table);
}

struct state_table *proxy_new(struct packed *packed)
{
    struct packed_reader reader = packed_read(packed);
    struct state_table *proxy = state_build(reader.object);
    proxy->packed = packed;
    proxy->is_proxy = true;
    proxy->count = reader.count;
    *(reader.object ? &proxy->string_keys : &proxy->length) = reader.count;
    return proxy;
}

struct state_table *proxy_open(const struct state_table *of, struct state_key key,
                               struct state_item *item)
{
    struct state_table *parent = (struct state_table *)of; /* its content stays the same */
    struct state_table *proxy =
        proxy_new((item ? item_take(item) : *array_slot(parent, key.integer)).packed);
    table_set(parent, key, item, (struct state_slot){.type = STATE_TABLE, .table = proxy});
    proxy->status = parent->status == TABLE_LOOSE ? TABLE_HELD : parent->status;
    if (proxy->status == TABLE_HELD) return proxy;
    proxy->depth = (uint8_t)(parent->depth + 1u);
    proxy->size = state_size(proxy);
    proxy->pack_queue = parent->pack_queue;
    table_set_parent(proxy, parent, item ? item_key(item) : key);
    struct state_snapshot *snapshot = parent->pack_queue->state->snapshot;
    if (snapshot && !snapshot_needs(snapshot, parent, key)) snapshot_joins(snapshot, proxy);
    if (proxy->status != TABLE_ATTACHED) return proxy;
    if (key.is_string) proxy->factor = key_factor(key, parent->depth);
    pack_queue_add(proxy);
    if (key.is_string) proxy->item = item;
    return proxy;
}

/* The bytes stay, because callers may have borrowed strings from them. */
void proxy_expand(struct state_table *proxy)
{
    struct state_field field;
    assert(proxy->is_proxy);
    proxy->is_proxy = false;
    proxy->sums[0] = proxy->sums[1] = proxy->count = proxy->length = proxy->string_keys = 0;
    for (struct packed_reader reader = packed_read(proxy->packed); packed_next(&reader, &field);) {
        const struct state_slot slot = slot_of(field.value);
        if (proxy->status == TABLE_ATTACHED) term_add(proxy, field.key, &slot);
        table_append(proxy, field.key, slot, 0);
    }
    proxy->digest = digest_of_sums(proxy);
}

/* ---- from a table to bytes ---- */

struct state_slot proxy_close(struct state_table *proxy)
{
    struct state_slot slot = {.type = SLOT_PACKED, .packed = proxy->packed};
    assert(proxy->is_proxy && proxy->references == 0 && !proxy->queued && !proxy->overlay);
    pool_free(proxy, sizeof *proxy);
    return slot;
}

static void visit_field(struct state_key key, struct state_slot *slot, void *context)
{
    struct state_field **next = context;
    *(*next)++ = (struct state_field){key, slot_value(slot)};
}

struct packed *proxy_pack(const struct state_table *table)
{
    if (!may_be_record(table) || table->undecided) return NULL;
    struct state_field fields[STATE_FIELDS_MAX], *next = fields;
    table_each(table, visit_field, &next);
    return packed_new(fields, table->count, state_is_object(table));
}

/* Returns the item that holds a table of the queue, or null in the array. */
static struct state_item *item_of(const struct state_table *table)
{
    struct state_item *item = table->item;
    struct state_slot there =
        item ? item_slot(item) : table_find(table->parent, table_key(table), &item);
    assert(there.type == STATE_TABLE && there.table == table);
    return item;
}

struct state_item *proxy_replace(struct state_table *table, struct packed *packed)
{
    struct state_item *item = item_of(table);
    struct state_table *parent = (struct state_table *)table->parent;
    const struct state_key key = table_key(table);
    assert(table->size == packed_state_size(packed));
    if (table->packed == packed) table->packed = NULL;
    table_free(table);
    table_set(parent, key, item, (struct state_slot){.type = SLOT_PACKED, .packed = packed});
    return key.is_string ? item : NULL;
}

static void pack(struct state *state, struct state_table *table)
{
    struct state_table *parent = (struct state_table *)table->parent;
    if (state->snapshot && snapshot_refers(state->snapshot, table)) {
        pack_queue_remove(table);
        enlist(table, true);
        return;
    }
    struct packed *packed = table->references > 0 ? NULL
                            : table->is_proxy     ? table->packed
                                                  : proxy_pack(table);
    struct state_item *item = packed ? proxy_replace(table, packed) : item_of(table);
    if (!packed) pack_queue_remove(table);
    if (!packed && table->references == 0) {
        packed_free(table->packed);
        table->packed = NULL;
    }
    if (item && !item_fits(item)) item_free(table_refit(parent, item));
}

void state_pack(struct state *state, size_t spared)
{
    struct pack_queue *queue = state->pack_queue;
    if (state->open) return;
    for (unsigned i = 0; i < WAITING_PACKED && queue->waiting && !state->snapshot; i++)
        pack(state, queue->waiting);
    if (queue->fresh_count <= spared) return;
    while (queue->fresh)
        pack(state, queue->fresh);
}
