/*
 * Copies a whole tree, for tools that try two apps on the same state.
 *
 * Hashes and sizes depend only on the content, so they are copied instead of computed. Keys are
 * appended in order, and records are copied as bytes.
 */
#include "replicated/state/internal.h"

/* Fills an empty table of `state` with the content of `source`. VALUE_DEPTH_MAX bounds the
 * recursion. */
static void clone_table(struct state *state, struct state_table *table,
                        const struct state_table *source)
{
    assert(!source->is_proxy);
    table->status = TABLE_ATTACHED;
    table->pack_queue = state->pack_queue;
    table->depth = source->depth;
    table->object = source->object;
    table->undecided = source->undecided;
    table->size = source->size;
    table->factor = source->factor;
    table->digest = source->digest;
    memcpy(table->sums, source->sums, sizeof table->sums);

    struct state_cursor cursor;
    struct state_key key;
    struct state_slot slot;
    state_scan(&cursor, source, NULL);
    while ((slot = scan_next(&cursor, &key)).type != STATE_NIL) {
        if (key.is_string && table->index) hash_index_prefetch(table->index, key.string);
        if (slot.type == STATE_TABLE && slot.table->is_proxy)
            slot = (struct state_slot){.type = SLOT_PACKED, .packed = slot.table->packed};
        if (slot.type != STATE_TABLE) {
            table_append(table, key, slot_copy(&slot), source->count);
            continue;
        }
        struct state_table *inner = state_build(true);
        const struct state_item *item =
            table_append(table, key, slot_of(state_of_table(inner)), source->count);
        /* The inner table borrows a string key from the new item. */
        table_set_parent(inner, table, item ? item_key(item) : key);
        clone_table(state, inner, slot.table);
        pack_queue_add(inner);
    }
}

struct state *state_clone(const struct state *source)
{
    assert(!source->open);
    struct state *state = state_new();
    clone_table(state, state->root, source->root);
    if (source->system_root) {
        state->system_root = state_build(true);
        clone_table(state, state->system_root, source->system_root);
    }
    state->hash = source->hash;
    return state;
}
