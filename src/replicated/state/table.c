/*
 * One table: the keys 1..span in an array (array.c), the other keys as items in two trees. This
 * file knows nothing about transactions or hashes. See internal.h.
 */
#include "replicated/state/internal.h"

#include "base/memory.h"

static const struct state_slot nothing = {.type = STATE_NIL};

/* ---- weights and sizes ---- */

static void count_key(struct state_table *table, const struct state_item *item)
{
    if (!item->is_string) return;
    table->string_bytes += item->size;
    table->string_keys++;
}

uint64_t state_weight(const struct state_table *table)
{
    return table->is_proxy ? packed_weight(table->packed, false) : size_as_table(table);
}

static void visit_height(struct state_key key, struct state_slot *slot, void *context)
{
    (void)key;
    unsigned *max = context, below = 0;
    if (slot->type == STATE_TABLE) below = state_height(slot->table);
    if (slot->type == SLOT_PACKED) below = slot->packed->height;
    if (below > *max) *max = below;
}

unsigned state_height(const struct state_table *table)
{
    unsigned max = 0;
    if (table->is_proxy) return table->packed->height;
    if (table->nested > 0) table_each(table, visit_height, &max);
    return max + 1;
}

void table_each(const struct state_table *table, table_visit *visit, void *context)
{
    assert(!table->is_proxy);
    for (int64_t key = 1; key <= table->span; key++) {
        if (array_slot(table, key)->type != STATE_NIL)
            visit(state_key_integer(key), array_slot(table, key), context);
    }
    const struct state_node *trees[] = {table->integers, table->strings};
    for (int t = 0; t < 2; t++) {
        struct btree_position position = btree_seek(trees[t], NULL, false, false);
        for (; position.leaf; position = btree_step(position, false)) {
            struct state_item *item = btree_item(position);
            struct state_slot slot = item_slot(item);
            visit(item_key(item), &slot, context);
            if (slot.type == STATE_NIL) item->type = STATE_NIL;
        }
    }
}

void table_each_nested(const struct state_table *table, table_visit *visit, void *context)
{
    if (!table->is_proxy) {
        table_each(table, visit, context);
        return;
    }
    for (struct state_table *inner = table->first_inner; inner; inner = inner->next_inner)
        visit(table_key(inner), &(struct state_slot){.type = STATE_TABLE, .table = inner}, context);
}

/* Returns true if a new key is stored in the array, and not as an item. */
static bool joins_array(const struct state_table *table, struct state_key key)
{
    return !key.is_string && key.integer >= 1 && key.integer <= (int64_t)table->span + 1;
}

/* Adds an item that is already in the B+tree to the hash index. A tree with one leaf needs no
 * index. */
static void index_item(struct state_table *table, struct state_item *item, uint32_t announced)
{
    if (table->index) {
        hash_index_insert(table->index, item, announced);
    } else if (table->strings->height > 0) {
        table->index = hash_index_new(table->strings);
    }
}

static void insert_string(struct state_table *table, struct state_item *item)
{
    btree_insert(&table->strings, item);
    count_key(table, item);
    index_item(table, item, 0);
}

static void unindex_item(struct state_table *table, const struct state_item *item)
{
    if (!table->index) return;
    hash_index_remove(table->index, item);
    if (table->strings && table->strings->height > 0) return;
    hash_index_free(table->index);
    table->index = NULL;
}

static void count_values(struct state_table *table, const struct state_slot *gone,
                         const struct state_slot *come)
{
    if (gone->type == STATE_TABLE || gone->type == SLOT_PACKED) table->nested--;
    if (come->type == STATE_TABLE || come->type == SLOT_PACKED) table->nested++;
    if (gone->type == STATE_STRING) table->string_bytes -= gone->text->size;
    if (come->type == STATE_STRING) table->string_bytes += come->text->size;
}

/* ---- keys ---- */

struct state_table *state_build(bool object)
{
    struct state_table *table = pool_alloc(sizeof *table);
    *table = (struct state_table){.status = TABLE_LOOSE, .object = object};
    return table;
}

static void free_keys(struct state_table *table)
{
    for (int64_t key = 1; key <= table->span; key++)
        slot_deinit(array_slot(table, key));
    memory_free(table->array);
    btree_free(table->holes, item_free);
    btree_free(table->integers, item_free);
    btree_free(table->strings, item_free);
    hash_index_free(table->index);
}

static void free_inner_proxies(struct state_table *proxy)
{
    for (struct state_table *inner = proxy->first_inner, *next; inner; inner = next) {
        next = inner->next_inner;
        table_free(inner);
    }
}

/* Recursion is bounded by VALUE_DEPTH_MAX. */
void table_free(struct state_table *table)
{
    pack_queue_remove(table);
    packed_free(table->packed);
    if (table->is_proxy)
        free_inner_proxies(table);
    else
        free_keys(table);
    if (table->references > 0) {
        *table = (struct state_table){
            .references = table->references, .tag = table->tag, .status = TABLE_GONE};
    } else {
        pool_free(table, sizeof *table);
    }
}

struct state_slot table_find(const struct state_table *table, struct state_key key,
                             struct state_item **item)
{
    assert(!table->is_proxy);
    *item = NULL;
    if (array_spans(table, key)) return *array_slot(table, key.integer);
    if (table->index && key.is_string) {
        struct state_item **found = hash_index_find(table->index, key.string);
        if (found) *item = *found;
    } else {
        *item = btree_find(key.is_string ? table->strings : table->integers, key);
    }
    return *item ? item_slot(*item) : nothing;
}

void table_set(struct state_table *table, struct state_key key, struct state_item *item,
               struct state_slot slot)
{
    if (item) {
        item_set(item, slot);
    } else {
        *array_slot(table, key.integer) = slot;
    }
}

struct state_item *table_refit(struct state_table *table, struct state_item *item)
{
    assert(item->is_string);
    struct state_item *fitting = item_new(item_key(item), item_take(item));
    if (fitting->type == STATE_TABLE) item_slot(fitting).table->key = item_key(fitting);
    btree_replace(table->strings, fitting);
    if (table->index) *hash_index_find(table->index, item_bytes(item)) = fitting;
    return item;
}

INLINE_CALLS
struct state_item *table_put(struct state_table *table, struct state_key key,
                             struct state_slot slot, struct state_slot *old)
{
    assert(slot.type != STATE_NIL);
    struct state_item *item;
    *old = table_find(table, key, &item);
    count_values(table, old, &slot);

    if (old->type != STATE_NIL) {
        if (item) *old = item_take(item);
        table_set(table, key, item, slot);
        return key.is_string ? item : NULL;
    }

    table->count++;
    table->wide_keys += is_wide_key(key);
    table->revision++;
    if (joins_array(table, key)) {
        array_add(table, key.integer, slot);
        return NULL;
    }

    item = item_new(key, slot);
    if (key.is_string) {
        insert_string(table, item);
        return item;
    }
    btree_insert(&table->integers, item);
    return NULL;
}

struct state_item *table_remove(struct state_table *table, struct state_key key,
                                struct state_slot *old)
{
    struct state_item *item = NULL;
    assert(!table->is_proxy);
    assert(table->count > 0);
    table->count--;
    table->wide_keys -= is_wide_key(key);
    table->revision++;

    if (array_spans(table, key)) {
        *old = array_remove(table, key.integer);
    } else {
        item = btree_remove(key.is_string ? &table->strings : &table->integers, key);
        *old = item_take(item);
        if (key.is_string) {
            table->string_bytes -= item->size;
            table->string_keys--;
            unindex_item(table, item);
        } else {
            item_free(item);
            item = NULL;
            array_shrink(table);
        }
    }

    count_values(table, old, &nothing);
    return item;
}

void table_restore_item(struct state_table *table, struct state_item *item, struct state_slot slot)
{
    assert(item->is_string);
    assert(item->type == STATE_NIL); /* the value was taken out when the key was removed */
    insert_string(table, item);
    table->count++;
    table->revision++;
    count_values(table, &nothing, &slot);
    item_set(item, slot);
}

struct state_item *table_append(struct state_table *table, struct state_key key,
                                struct state_slot slot, uint32_t announced)
{
    count_values(table, &nothing, &slot);
    table->count++;
    table->wide_keys += is_wide_key(key);
    table->revision++;
    if (joins_array(table, key)) {
        array_add(table, key.integer, slot);
        return NULL;
    }
    struct state_item *item = item_new(key, slot);
    btree_append(key.is_string ? &table->strings : &table->integers, item);
    count_key(table, item);
    if (!key.is_string) return NULL;
    index_item(table, item, announced);
    return item;
}

static void visit_bytes(struct state_key key, struct state_slot *slot, void *context)
{
    uint64_t *bytes = context;
    *bytes += ITEM_BYTES + (key.is_string ? key.string.size : 0) + slot_bytes(slot);
}

uint64_t table_bytes(const struct state_table *table)
{
    if (table->is_proxy) return table->packed->written;
    uint64_t bytes = 0;
    table_each(table, visit_bytes, &bytes);
    return bytes;
}
