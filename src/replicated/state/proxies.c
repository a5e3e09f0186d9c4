/*
 * A record has three forms, which callers cannot tell apart:
 *
 *   packed    bytes in a slot (packed.c). Nobody has a pointer to the record.
 *   a proxy   a table that holds those bytes. It replaces them in the slot when a caller asks for
 *             the value.
 *   expanded  an ordinary table. A proxy is expanded before any change that packed_overwrite cannot
 *             make.
 *
 * A table that a caller reads out of a proxy becomes an inner proxy, with a copy of its bytes.
 * Before an inner proxy changes, the proxies around it are expanded. So the bytes of a proxy are
 * always its whole content, and reading it hashes and encodes nothing.
 *
 * Each record of the tree that is not packed is in the pack queue, from which state_pack takes
 * them. release.c packs a single record earlier. The tables in a record are packed before it is.
 */
#include "replicated/state/internal.h"

/* Records may soon be used again, so state_pack leaves up to this many bytes of them as they are. A
 * proxy is much cheaper to make again than an expanded record. */
#define PROXIES_KEPT_BYTES  (1024 * sizeof(struct state_table))
#define EXPANDED_KEPT_BYTES (2u << 20)
#define WAITING_PACKED      16 /* waiting tables that are tried in one call */

/* ---- the pack queue ---- */

void pack_queue_init(struct pack_queue *queue, struct state *state)
{
    *queue = (struct pack_queue){.state = state};
    for (int i = 0; i < PACK_LISTS; i++)
        queue->lists[i].end = &queue->lists[i].first;
}

static void enlist(struct state_table *table, enum pack_list_name name)
{
    struct pack_list *list = &table->pack_queue->lists[name];
    table->list = (uint8_t)name;
    table->queued_bytes = sizeof *table;
    if (name == PACK_EXPANDED)
        table->queued_bytes =
            (uint16_t)(state_weight(table) + (table->packed ? table->packed->size : 0));
    table->next_queued = NULL;
    table->queued = list->end;
    *list->end = table;
    list->end = &table->next_queued;
    list->bytes += table->queued_bytes;
}

void pack_queue_add(struct state_table *table)
{
    assert(table->status == TABLE_ATTACHED);
    if (!is_record(table) || !table->parent) return;
    if (table->queued)
        pack_queue_remove(table);
    else
        table->item = NULL;
    enlist(table, table->is_proxy ? PACK_PROXIES : PACK_EXPANDED);
}

void pack_queue_remove(struct state_table *table)
{
    if (!table->queued) return;
    struct pack_list *list = &table->pack_queue->lists[table->list];
    *table->queued = table->next_queued;
    *(table->next_queued ? &table->next_queued->queued : &list->end) = table->queued;
    list->bytes -= table->queued_bytes;
    table->queued = NULL;
}

/* ---- from bytes to a table ---- */

size_t state_proxy_bytes(void)
{
    return sizeof(struct state_table);
}

struct state_table *proxy_new(struct packed *packed)
{
    const struct packed_reader reader = packed_read(packed_bytes(packed));
    const struct packed_keys keys = packed_count_keys(reader);
    struct state_table *proxy = state_build(reader.object);
    proxy->packed = packed;
    proxy->is_proxy = true;
    proxy->undecided = reader.undecided;
    proxy->count = reader.count;
    proxy->length = keys.length;
    proxy->string_keys = keys.strings;
    return proxy;
}

/* Gives a new proxy its place under a parent. A string key must last as long as that place. */
static void settle_in(struct state_table *proxy, const struct state_table *parent,
                      struct state_key key)
{
    table_set_parent(proxy, parent, key);
    proxy->status = parent->status == TABLE_LOOSE ? TABLE_HELD : parent->status;
    if (proxy->status == TABLE_HELD) return;
    proxy->depth = (uint8_t)(parent->depth + 1u);
    proxy->size = proxy->packed->counted;
    proxy->pack_queue = parent->pack_queue;
    struct state_snapshot *snapshot = parent->pack_queue->state->snapshot;
    if (snapshot && !snapshot_needs(snapshot, parent, key)) snapshot_joins(snapshot, proxy);
    if (proxy->status != TABLE_ATTACHED) return;
    if (key.is_string) proxy->factor = key_factor(key, parent->depth);
    enlist(proxy, PACK_PROXIES);
}

struct state_table *proxy_open(const struct state_table *of, struct state_key key,
                               struct state_item *item)
{
    struct state_table *parent = (struct state_table *)of; /* its content stays the same */
    struct state_table *proxy =
        proxy_new((item ? item_take(item) : *array_slot(parent, key.integer)).packed);
    table_set(parent, key, item, (struct state_slot){.type = STATE_TABLE, .table = proxy});
    settle_in(proxy, parent, item ? item_key(item) : key);
    if (key.is_string) proxy->item = item;
    return proxy;
}

static struct state_table *find_inner(struct state_table *first, struct state_key key)
{
    while (first && state_key_compare(table_key(first), key) != 0)
        first = first->next_inner;
    return first;
}

struct state_table *proxy_open_inner(const struct state_table *of, const struct state_field *field)
{
    struct state_table *outer = (struct state_table *)of; /* its content stays the same */
    struct state_table *proxy = find_inner(outer->first_inner, field->key);
    if (proxy) return proxy;
    proxy = proxy_new(packed_of_bytes(field->value.string));
    proxy->is_inner = true;
    proxy->next_inner = outer->first_inner;
    outer->first_inner = proxy;
    settle_in(proxy, outer, field->key);
    return proxy;
}

static struct state_slot slot_of_field(struct state_table *inner, const struct state_field *field)
{
    if (field->value.type != STATE_TABLE) return slot_of(field->value);
    inner = find_inner(inner, field->key);
    if (inner) return (struct state_slot){.type = STATE_TABLE, .table = inner};
    return (struct state_slot){.type = SLOT_PACKED, .packed = packed_of_bytes(field->value.string)};
}

/* The bytes stay, because callers may have borrowed strings from them. This function is never
 * inlined, so that the cursor's functions with INLINE_CALLS stay small. */
__attribute__((noinline)) void proxy_expand(struct state_table *proxy)
{
    struct state_field field;
    assert(proxy->is_proxy);
    if (proxy->is_inner) proxy_expand((struct state_table *)proxy->parent);

    struct state_table *inner = proxy->first_inner;
    proxy->first_inner = NULL;
    proxy->is_proxy = false;
    proxy->sums[0] = proxy->sums[1] = proxy->count = proxy->length = proxy->string_keys = 0;

    struct packed_reader reader = packed_read(packed_bytes(proxy->packed));
    while (packed_next(&reader, &field)) {
        const struct state_slot slot = slot_of_field(inner, &field);
        if (proxy->status == TABLE_ATTACHED) term_add(proxy, field.key, &slot);
        struct state_item *item = table_append(proxy, field.key, slot, 0);
        if (slot.type == STATE_TABLE && item) slot.table->key = item_key(item);
    }

    for (struct state_table *next; inner; inner = next) {
        next = inner->next_inner;
        inner->next_inner = NULL;
        inner->is_inner = false;
    }

    proxy->digest = digest_of_sums(proxy);
    if (proxy->status == TABLE_ATTACHED) pack_queue_add(proxy);
}

/* ---- from a table to bytes ---- */

struct state_slot proxy_close(struct state_table *proxy)
{
    struct state_slot slot = {.type = SLOT_PACKED, .packed = proxy->packed};
    assert(proxy->is_proxy && proxy->references == 0 && !proxy->queued && !proxy->overlay);
    assert(!proxy->first_inner);
    pool_free(proxy, sizeof *proxy);
    return slot;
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

static void free_inner(struct state_table *proxy)
{
    struct state_table **link = &((struct state_table *)proxy->parent)->first_inner;
    while (*link != proxy)
        link = &(*link)->next_inner;
    *link = proxy->next_inner;
    table_free(proxy);
}

struct state_item *proxy_replace(struct state_table *table, struct packed *packed)
{
    if (table->is_inner) {
        assert(packed == table->packed);
        free_inner(table);
        return NULL;
    }
    struct state_item *item = item_of(table);
    struct state_table *parent = (struct state_table *)table->parent;
    const struct state_key key = table_key(table);
    assert(table->size == packed->counted);
    if (table->packed == packed) table->packed = NULL;
    table_free(table);
    table_set(parent, key, item, (struct state_slot){.type = SLOT_PACKED, .packed = packed});
    return key.is_string ? item : NULL;
}

struct search {
    struct state_table **tables;
    unsigned count;
};

static void visit_open(struct state_key key, struct state_slot *slot, void *context)
{
    struct search *search = context;
    (void)key;
    if (slot->type == STATE_TABLE) search->tables[search->count++] = slot->table;
}

unsigned record_open_tables(const struct state_table *record,
                            struct state_table *tables[STATE_RECORD_KEYS_MAX])
{
    struct search search = {.tables = tables};
    assert(record->count <= STATE_RECORD_KEYS_MAX);
    table_each_nested(record, visit_open, &search);
    return search.count;
}

/* Packs a record with the tables in it, and sets *item like the result of proxy_replace. Returns
 * false if a reference or the snapshot needs one of them. */
static bool pack_record(struct state *state, struct state_table *record, struct state_item **item)
{
    if (record->references > 0) return false;
    if (state->snapshot && snapshot_refers(state->snapshot, record)) return false;
    if (has_nested(record)) {
        struct state_table *tables[STATE_RECORD_KEYS_MAX];
        for (unsigned left = record_open_tables(record, tables); left > 0; left--) {
            if (!pack_record(state, tables[left - 1], item)) return false;
        }
    }
    *item = proxy_replace(record, record->is_proxy ? record->packed : packed_of_table(record));
    return true;
}

/* Takes the first table off a list. It may have grown too large for a record since it was added. */
static void pack_first(struct state *state, enum pack_list_name name)
{
    struct state_table *table = state->pack_queue->lists[name].first;
    struct state_table *parent = (struct state_table *)table->parent;
    struct state_item *item;
    if (!is_record(table) || !pack_record(state, table, &item)) {
        pack_queue_remove(table);
        if (is_record(table) || table->references > 0 || state->snapshot) {
            enlist(table, PACK_WAITING);
            return;
        }
        packed_free(table->packed);
        table->packed = NULL;
        item = item_of(table);
    }
    if (item && item->is_string && !item_fits(item)) item_free(table_refit(parent, item));
}

static void pack_down_to(struct state *state, enum pack_list_name name, uint64_t bytes)
{
    while (state->pack_queue->lists[name].bytes > bytes)
        pack_first(state, name);
}

static void retry_waiting(struct state *state, uint64_t tries)
{
    for (; tries > 0 && state->pack_queue->lists[PACK_WAITING].first; tries--)
        pack_first(state, PACK_WAITING);
}

void state_pack(struct state *state)
{
    if (state->open) return;
    if (!state->snapshot) retry_waiting(state, WAITING_PACKED);
    if (state->pack_queue->lists[PACK_PROXIES].bytes > PROXIES_KEPT_BYTES)
        pack_down_to(state, PACK_PROXIES, 0);
    pack_down_to(state, PACK_EXPANDED, EXPANDED_KEPT_BYTES);
}

void state_pack_all(struct state *state)
{
    assert(!state->open);
    retry_waiting(state, state->pack_queue->lists[PACK_WAITING].bytes / sizeof(struct state_table));
    pack_down_to(state, PACK_PROXIES, 0);
    pack_down_to(state, PACK_EXPANDED, 0);
}
