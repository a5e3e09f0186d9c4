/*
 * The hash of the tree: the sum, modulo 2^64, of one term per plain value, and one per table (which includes its
 * kind). A term depends only on the path from the root, the key and the value. So a change costs only the terms
 * that it affects, and equal trees have equal hashes.
 */
#include "state/internal.h"

#include "base/hash.h"

#include <assert.h>

/* Arbitrary odd numbers that separate the types. */
#define INTEGER_KEY 0x9e3779b97f4a7c15u
#define TABLE_PATH  0xc2b2ae3d27d4eb4fu
static const uint64_t type_marks[] = {
    [STATE_NIL] = 0,
    [STATE_BOOLEAN] = 0x165667b19e3779f9u,
    [STATE_INTEGER] = 0x27d4eb2f165667c5u,
    [STATE_FLOAT] = 0x85ebca77c2b2ae63u,
    [STATE_STRING] = 0x9fb21c651e98df25u,
    [STATE_TABLE] = 0xd6e8feb86659fd93u,
    [STATE_NULL] = 0xff51afd7ed558ccdu,
};

static uint64_t place_of(uint64_t path, const struct state_key *key)
{
    if (key->is_string) return hash_seeded(key->string.data, key->string.size, path);
    return hash_pair(path ^ INTEGER_KEY, (uint64_t)key->integer);
}

uint64_t term_of(uint64_t path, const struct state_field *field)
{
    const struct state_value *value = &field->value;
    assert(value->type != STATE_NIL && value->type != STATE_TABLE);
    uint64_t mark = place_of(path, &field->key) ^ type_marks[value->type];
    uint64_t bits = 0;
    switch (value->type) {
    case STATE_BOOLEAN: bits = value->boolean; break;
    case STATE_INTEGER: bits = (uint64_t)value->integer; break;
    case STATE_FLOAT:
        bits = (uint64_t)slot_of(*value).integer; /* as stored: with the one NaN */
        break;
    case STATE_STRING: return hash_seeded(value->string.data, value->string.size, mark);
    case STATE_NIL:
    case STATE_TABLE:
    case STATE_NULL: break;
    }
    return hash_pair(mark, bits);
}

uint64_t term_of_kind(uint64_t path, enum table_kind kind)
{
    return hash_pair(path ^ type_marks[STATE_TABLE], kind);
}

uint64_t term_of_table(const struct state_table *table)
{
    return term_of_kind(table->path, table_kind(table));
}

uint64_t path_below(uint64_t path, struct state_key key)
{
    return place_of(path, &key) * TABLE_PATH;
}

uint64_t path_of(const struct state_table *table, struct state_key key)
{
    return path_below(table->path, key);
}

__attribute__((flatten)) uint64_t terms_of_record(uint64_t path, const struct state_field *fields, unsigned count,
                                                  bool object)
{
    uint64_t sum = term_of_kind(path, object ? KIND_OBJECT : KIND_ARRAY);
    for (unsigned i = 0; i < count; i++) sum += term_of(path, &fields[i]);
    return sum;
}

__attribute__((flatten)) uint64_t terms_of_packed(uint64_t path, const struct packed *packed)
{
    struct state_field field;
    struct packed_reader reader = packed_read(packed);
    uint64_t sum = term_of_kind(path, reader.object ? KIND_OBJECT : KIND_ARRAY);
    while (packed_next(&reader, &field)) sum += term_of(path, &field);
    return sum;
}

/* ---- values of any type ---- */

void terms_add(struct state *state, struct state_table *table, struct state_key key, const struct state_slot *slot)
{
    if (slot->type == SLOT_PACKED) {
        state->hash += terms_of_packed(path_of(table, key), slot->packed);
        state->bytes += slot->packed->weight;
        state->grown += slot->packed->weight;
    } else if (slot->type == STATE_TABLE) {
        terms_attach(state, slot->table, path_of(table, key), table->depth + 1u);
        slot->table->parent = table;
        slot->table->key = key;
        note_add(table, key, slot->table);
    } else {
        uint64_t term = term_of(table->path, &(struct state_field){key, slot_value(slot)});
        table->sum += term;
        state->hash += term;
    }
}

void terms_subtract(struct state *state, struct state_table *table, struct state_key key, const struct state_slot *slot,
                    enum table_place place)
{
    if (slot->type == SLOT_PACKED) {
        state->hash -= terms_of_packed(path_of(table, key), slot->packed);
        state->bytes -= slot->packed->weight;
    } else if (slot->type == STATE_TABLE) {
        terms_detach(state, slot->table, place);
    } else {
        uint64_t term = term_of(table->path, &(struct state_field){key, slot_value(slot)});
        table->sum -= term;
        state->hash -= term;
    }
}

/* ---- whole subtrees ---- */

static void visit_attach(struct state_key key, struct state_slot *slot, void *context)
{
    struct state_table *table = context;
    terms_add(table->notes->state, table, key, slot);
}

void terms_attach(struct state *state, struct state_table *table, uint64_t path, unsigned depth)
{
    assert(depth <= VALUE_DEPTH_MAX);
    table->path = path;
    table->depth = (uint8_t)depth;
    table->place = TABLE_ATTACHED;
    table->notes = state->notes;
    table->sum = 0;
    if (!table->is_view) table_each(table, visit_attach, table);
    state->hash += table->is_view ? terms_of_packed(path, table->packed) : term_of_table(table);
    state->bytes += state_weight(table);
    state->grown += state_weight(table);
}

static void visit_detach(struct state_key key, struct state_slot *slot, void *context)
{
    struct state_table *table = context;
    if (slot->type != STATE_TABLE && slot->type != SLOT_PACKED) return;
    terms_subtract(table->notes->state, table, key, slot, (enum table_place)table->place);
}

/* Visits only tables and packed records: a table stores the sum of its other terms. */
void terms_detach(struct state *state, struct state_table *table, enum table_place place)
{
    assert(table->place == TABLE_ATTACHED);
    state->hash -= table->is_view ? terms_of_packed(table->path, table->packed) : table->sum + term_of_table(table);
    state->bytes -= state_weight(table);
    table->place = (uint8_t)place;
    note_remove(table);
    if (table->nested > 0) table_each(table, visit_detach, table);
    table->path = 0;
}

static void visit_follow(struct state_key key, struct state_slot *slot, void *context)
{
    if (slot->type == STATE_TABLE) terms_follow(slot->table, context, key);
}

void terms_follow(struct state_table *table, const struct state_table *parent, struct state_key key)
{
    assert(parent->depth < VALUE_DEPTH_MAX);
    table->place = TABLE_DELETED;
    table->parent = parent;
    table->key = key;
    table->path = 0;
    table->depth = (uint8_t)(parent->depth + 1u);
    table->notes = parent->notes;
    if (table->nested > 0) table_each(table, visit_follow, table);
}
