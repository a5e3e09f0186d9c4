/*
 * A record has three forms, which callers cannot tell apart:
 *
 *   packed    bytes in a slot (packed.c). Nobody has a pointer to the record.
 *   a view    a table that holds those bytes. It replaces them in the slot when a caller asks for the value.
 *   expanded  an ordinary table. A view is expanded before its first change.
 *
 * Each table of the tree that may be a record has a note of its place. state_pack works through the notes.
 */
#include "state/internal.h"

#include <assert.h>

#define WAITING_PACKED 16 /* per call, after a snapshot */

struct note {
    struct note *next, **link;
    struct state_table *table, *parent;
    struct state_key key; /* a string is borrowed from the parent's item */
    bool waiting;
};

/* ---- notes ---- */

static void enlist(struct note *note, bool waiting)
{
    struct notes *notes = note->parent->notes;
    note->waiting = waiting;
    note->link = waiting ? &notes->waiting : &notes->fresh;
    note->next = *note->link;
    if (note->next) note->next->link = &note->next;
    *note->link = note;
    notes->fresh_count += !waiting;
}

static void delist(struct note *note)
{
    *note->link = note->next;
    if (note->next) note->next->link = note->link;
    note->table->notes->fresh_count -= !note->waiting;
}

static bool may_be_record(const struct state_table *table)
{
    return table->count <= STATE_FIELDS_MAX && table->nested == 0 && !table->integers &&
           table->texts <= 2 * PACKED_STRINGS_MAX;
}

void note_add(struct state_table *parent, struct state_key key, struct state_table *table)
{
    assert(!table->note && table->status == TABLE_ATTACHED);
    if (!may_be_record(table)) return;
    table->note = pool_alloc(sizeof *table->note);
    *table->note = (struct note){.table = table, .parent = parent, .key = key};
    enlist(table->note, false);
}

void note_remove(struct state_table *table)
{
    if (!table->note) return;
    delist(table->note);
    pool_free(table->note, sizeof *table->note);
    table->note = NULL;
}

/* ---- from bytes to a table ---- */

struct state_table *view_new(struct packed *packed)
{
    struct packed_reader reader = packed_read(packed);
    struct state_table *view = state_build(reader.object);
    view->packed = packed;
    view->is_view = true;
    view->count = reader.count;
    *(reader.object ? &view->string_keys : &view->length) = reader.count;
    return view;
}

struct state_table *view_open(const struct state_table *of, struct state_key key, struct state_item *item)
{
    struct state_table *parent = (struct state_table *)of; /* its content stays the same */
    struct state_table *view = view_new((item ? item_take(item) : parent->array[key.integer - 1]).packed);
    table_set(parent, key, item, (struct state_slot){.type = STATE_TABLE, .table = view});
    view->status = parent->status == TABLE_LOOSE ? TABLE_HELD : parent->status;
    if (view->status == TABLE_HELD) return view;
    view->depth = (uint8_t)(parent->depth + 1u);
    view->notes = parent->notes;
    view->parent = parent;
    view->key = item ? item_key(item) : key;
    struct state_snapshot *snapshot = parent->notes->state->snapshot;
    if (snapshot && !snapshot_needs(snapshot, parent, key)) snapshot_joins(snapshot, view);
    if (view->status != TABLE_ATTACHED) return view;
    view->path = path_of(parent, key);
    note_add(parent, view->key, view);
    return view;
}

/* The bytes stay, because callers may have borrowed strings from them. */
void view_expand(struct state_table *view)
{
    struct state_field field;
    view->is_view = false;
    view->sum = view->count = view->length = view->string_keys = 0;
    for (struct packed_reader reader = packed_read(view->packed); packed_next(&reader, &field);) {
        if (view->status == TABLE_ATTACHED) view->sum += field_hash(view->path, &field);
        table_append(view, field.key, slot_of(field.value), 0);
    }
}

/* ---- and back ---- */

struct state_slot view_close(struct state_table *view)
{
    struct state_slot slot = {.type = SLOT_PACKED, .packed = view->packed};
    assert(view->is_view && view->references == 0 && !view->note && !view->overlay);
    pool_free(view, sizeof *view);
    return slot;
}

static void visit_field(struct state_key key, struct state_slot *slot, void *context)
{
    struct state_field **next = context;
    *(*next)++ = (struct state_field){key, slot_value(slot)};
}

/* Returns the packed record, and frees the table; or the table, if it has to stay one. */
static struct state_slot pack_table(struct state_table *table)
{
    const struct state_slot same = {.type = STATE_TABLE, .table = table};
    if (table->references > 0) return same;
    if (table->is_view) return view_close(table);
    packed_free(table->packed);
    table->packed = NULL;
    if (!may_be_record(table) || table->undecided) return same;
    struct state_field fields[STATE_FIELDS_MAX], *next = fields;
    table_each(table, visit_field, &next);
    struct packed *packed = packed_new(fields, table->count, state_is_object(table));
    if (!packed) return same;
    table_free(table);
    return (struct state_slot){.type = SLOT_PACKED, .packed = packed};
}

static void pack(struct state *state, struct note *note)
{
    struct state_table *table = note->table, *parent = note->parent;
    struct state_key key = note->key;
    if (state->snapshot && snapshot_refers(state->snapshot, table)) {
        delist(note);
        enlist(note, true);
        return;
    }
    note_remove(table);
    struct state_item *item;
    struct state_slot there = table_find(parent, key, &item);
    assert(there.type == STATE_TABLE && there.table == table);
    table_set(parent, key, item, pack_table(there.table));
    if (item && !item_fits(item)) item_free(table_refit(parent, item));
}

void state_pack(struct state *state, size_t spared)
{
    struct notes *notes = state->notes;
    if (state->open) return;
    for (unsigned i = 0; i < WAITING_PACKED && notes->waiting && !state->snapshot; i++) pack(state, notes->waiting);
    if (notes->fresh_count <= spared) return;
    while (notes->fresh) pack(state, notes->fresh);
}
