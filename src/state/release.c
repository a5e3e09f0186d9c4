/*
 * Packs a record before its transaction ends, so that a command which iterates over many records
 * needs little memory for those that it has finished with.
 *
 * Packing frees the table, so the undo log must not keep a pointer to it. All undo records of its
 * fields are therefore replaced by one that puts the old packed record back at its key. The moment
 * of packing depends on the caller's garbage collector, so it must not change any counted size. The
 * item of the key stays in place, because cursors and the undo log borrow its key.
 */
#include "state/internal.h"

#include "base/memory.h"

/* Returns true if the table's `packed` has its content from before the transaction, and none of its
 * undo records holds another table. */
static bool has_plain_history(const struct state *state, const struct state_table *table)
{
    for (const struct undo_record *record = &state->undo_log[table->last_undo - 1];;
         record = &state->undo_log[record->earlier - 1]) {
        if (record->old.type == STATE_TABLE || record->old.type == SLOT_PACKED) return false;
        if (record->earlier == 0) return record->of_proxy;
    }
}

/* Deletes the table's undo records, and restores its `packed` to the content from before the
 * transaction. */
static void drop_history(struct state *state, const struct state_table *table)
{
    for (uint32_t number = table->last_undo; number > 0;) {
        struct undo_record *record = &state->undo_log[number - 1];
        assert(record->table == table);
        assert(record->earlier < number);
        number = record->earlier;
        if (record->in_place) {
            struct state_field old = {record->key, slot_value(&record->old)}, undone;
            packed_overwrite(table->packed, &old, &undone);
        }
        slot_deinit(&record->old);
        item_free(record->item);
        if (record->kind == UNDO_PERMUTE) memory_free(record->from);
        *record = (struct undo_record){.kind = UNDO_NONE};
    }
}

/* The new undo record takes the place of the last old one, unless the table may have moved to
 * another key since. */
static void release_changed(struct state *state, struct state_table *table)
{
    assert(state->open);
    assert(table->last_undo <= state->undo_count);
    bool is_observed = state->observer && state->observer->exact;
    if (state->savepoints > 0) return; /* A savepoint needs each change as its own undo record. */
    if (is_observed || table->object != state_is_object(table) || !has_plain_history(state, table))
        return;
    struct packed *packed = table->is_proxy ? packed_copy(table->packed) : proxy_pack(table);
    if (!packed) return;
    struct state_table *parent = (struct state_table *)table->parent;
    drop_history(state, table);
    struct undo_record *record = table->last_undo > state->reordered
                                     ? &state->undo_log[table->last_undo - 1]
                                     : undo_add(state, UNDO_NONE, NULL);
    *record = (struct undo_record){.kind = UNDO_PUT,
                                   .table = parent,
                                   .key = table_key(table),
                                   .old = {.type = SLOT_PACKED, .packed = table->packed}};
    parent->last_undo = UNDO_PINNED;
    table->packed = NULL;
    struct state_item *item = proxy_replace(table, packed);
    record->unfit = item && !item_fits(item);
}

void state_table_release(struct state_table *table)
{
    if (table->references > 0 || !table->queued || !table->packed ||
        table->last_undo == UNDO_PINNED)
        return;
    struct state *state = table->pack_queue->state;
    if (state->snapshot && snapshot_refers(state->snapshot, table)) return;
    if (table->last_undo > 0) {
        release_changed(state, table);
        return;
    }
    struct packed *packed = table->is_proxy ? table->packed : proxy_pack(table);
    if (packed) proxy_replace(table, packed);
}
