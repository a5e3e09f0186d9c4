/*
 * Packs a record before its transaction ends, so that a command which iterates over many records
 * needs little memory for those that it has finished with.
 *
 * Packing frees the table, so the undo log must not keep a pointer to it. All undo records of its
 * fields are therefore replaced by one that puts the old packed record back at its key. The tables
 * in a record are packed first, so their changes become undo records of that record. The moment
 * of packing depends on the caller's garbage collector, so it must not change any counted size. The
 * item of the key stays in place, because cursors and the undo log borrow its key.
 */
#include "replicated/state/internal.h"

#include "base/memory.h"

/* Returns true if the table's `packed` has its content from before the transaction, and none of its
 * undo records holds a table that is not packed. */
static bool has_plain_history(const struct state *state, const struct state_table *table)
{
    for (const struct undo_record *record = &state->undo_log[table->last_undo - 1];;
         record = &state->undo_log[record->earlier - 1]) {
        if (record->old.type == STATE_TABLE) return false;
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

/* Returns the undo record that replaces those of a table. It takes the place of the last old one,
 * unless the table may have moved to another key since, or its parent may be packed next. */
static struct undo_record *add_replacement(struct state *state, const struct state_table *table)
{
    struct state_table *parent = (struct state_table *)table->parent;
    if (parent->queued || table->last_undo <= state->reordered)
        return undo_add(state, UNDO_PUT, parent);
    struct undo_record *record = &state->undo_log[table->last_undo - 1];
    *record = (struct undo_record){.kind = UNDO_PUT, .table = parent};
    parent->last_undo = UNDO_PINNED;
    return record;
}

static bool release_changed(struct state *state, struct state_table *table)
{
    assert(state->open);
    assert(table->last_undo <= state->undo_count);
    bool is_observed = state->observer && state->observer->exact;
    /* A savepoint needs each change as its own undo record. */
    if (state->savepoints > 0) return false;
    if (is_observed || table->object != state_is_object(table) || !has_plain_history(state, table))
        return false;
    struct packed *packed = table->is_proxy ? packed_copy(table->packed) : packed_of_table(table);
    drop_history(state, table);
    struct undo_record *record = add_replacement(state, table);
    record->key = table_key(table);
    record->old = (struct state_slot){.type = SLOT_PACKED, .packed = table->packed};
    table->packed = NULL;
    struct state_item *item = proxy_replace(table, packed);
    record->unfit = item && !item_fits(item);
    return true;
}

/* Returns true for a record that was packed before it was used. Others are left to state_pack. */
static bool is_releasable(const struct state_table *table)
{
    return table->packed && !table->is_settled && table->queued && is_record(table);
}

/* Returns true if the table was packed. */
static bool release(struct state_table *table)
{
    if (table->references > 0 || !is_releasable(table)) return false;
    struct state *state = table->pack_queue->state;
    if (state->snapshot && snapshot_refers(state->snapshot, table)) return false;
    if (has_nested(table)) {
        struct state_table *tables[STATE_RECORD_KEYS_MAX];
        bool are_packed = true;
        for (unsigned left = record_open_tables(table, tables); left > 0; left--)
            are_packed &= release(tables[left - 1]);
        if (!are_packed) return false;
    }
    if (table->last_undo == UNDO_PINNED) return false;
    if (table->last_undo > 0) return release_changed(state, table);
    proxy_replace(table, table->is_proxy ? table->packed : packed_of_table(table));
    return true;
}

void state_table_release(struct state_table *table)
{
    release(table);
}

bool state_record_is_used_within(const struct state_table *table)
{
    if (!has_nested(table) || !is_releasable(table)) return false;
    struct state_table *tables[STATE_RECORD_KEYS_MAX];
    for (unsigned left = record_open_tables(table, tables); left > 0; left--) {
        const struct state_table *nested = tables[left - 1];
        if (nested->references > 0 || state_record_is_used_within(nested)) return true;
    }
    return false;
}
