/*
 * Packs a record while its transaction goes on, so that a walk takes little memory for the records
 * behind it.
 *
 * The undo log must not keep a pointer to the table. So all undo records of its fields are replaced
 * by one that puts the old packed record back at its key. When this happens depends on the caller's
 * garbage collector, so it changes nothing that is counted. The key's item stays in place, because
 * cursors and the undo log borrow its key.
 */
#include "state/internal.h"

#include "base/memory.h"

/* Do the table's undo records lead back to its `packed`, and are they free of other tables? */
static bool has_plain_history(const struct state *state, const struct state_table *table)
{
    for (const struct undo_record *record = &state->undo_log[table->last_undo - 1];;
         record = &state->undo_log[record->earlier - 1]) {
        if (record->old.type == STATE_TABLE || record->old.type == SLOT_PACKED) return false;
        if (record->earlier == 0) return record->of_view;
    }
}

/* Leaves the table's `packed` as it was before the transaction. */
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
        if (record->kind == RECORD_PERMUTE) memory_free(record->from);
        *record = (struct undo_record){.kind = RECORD_NONE};
    }
}

/* The new undo record takes the place of the last old one, unless the table may have moved to
 * another key since. */
static void release_changed(struct state *state, struct state_table *table)
{
    assert(state->open);
    assert(table->last_undo <= state->undo_count);
    bool is_observed = state->observer && state->observer->exact;
    if (state->savepoints > 0) return; /* A savepoint needs each change as a record of its own. */
    if (is_observed || table->object != state_is_object(table) || !has_plain_history(state, table))
        return;
    struct packed *packed = table->is_view ? packed_copy(table->packed) : view_pack(table);
    if (!packed) return;
    struct state_table *parent = (struct state_table *)table->parent;
    drop_history(state, table);
    struct undo_record *record = table->last_undo > state->reordered
                                     ? &state->undo_log[table->last_undo - 1]
                                     : undo_add(state, RECORD_NONE, NULL);
    *record = (struct undo_record){.kind = RECORD_PUT,
                                   .table = parent,
                                   .key = table_key(table),
                                   .old = {.type = SLOT_PACKED, .packed = table->packed}};
    parent->last_undo = UNDO_PINNED;
    table->packed = NULL;
    struct state_item *item = view_replace(table, packed);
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
    struct packed *packed = table->is_view ? table->packed : view_pack(table);
    if (packed) view_replace(table, packed);
}
