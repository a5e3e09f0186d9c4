/*
 * The hash of the tree is a sum, modulo 2^64, of one hash per plain value and one per table (which includes its kind).
 * Each of them depends only on the path from the root, the key and the value. So a change costs only the hashes that
 * it affects, and equal trees have equal hashes.
 */
#include "state/internal.h"

#include "base/hash.h"

/* Arbitrary odd numbers that separate the types. */
#define INTEGER_KEY 0x9e3779b97f4a7c15u
#define TABLE_PATH  0xc2b2ae3d27d4eb4fu
static const uint64_t type_salts[] = {
    [STATE_NIL] = 0,
    [STATE_BOOLEAN] = 0x165667b19e3779f9u,
    [STATE_INTEGER] = 0x27d4eb2f165667c5u,
    [STATE_FLOAT] = 0x85ebca77c2b2ae63u,
    [STATE_STRING] = 0x9fb21c651e98df25u,
    [STATE_TABLE] = 0xd6e8feb86659fd93u,
    [STATE_NULL] = 0xff51afd7ed558ccdu,
};

static uint64_t key_hash(uint64_t path, const struct state_key *key)
{
    if (key->is_string) return hash_seeded(key->string.data, key->string.size, path);
    return hash_pair(path ^ INTEGER_KEY, (uint64_t)key->integer);
}

uint64_t field_hash(uint64_t path, const struct state_field *field)
{
    const struct state_value *value = &field->value;
    assert(value->type != STATE_NIL && value->type != STATE_TABLE);
    uint64_t seed = key_hash(path, &field->key) ^ type_salts[value->type];
    uint64_t bits = 0;
    switch (value->type) {
    case STATE_BOOLEAN: bits = value->boolean; break;
    case STATE_INTEGER: bits = (uint64_t)value->integer; break;
    case STATE_FLOAT:
        bits = (uint64_t)slot_of(*value).integer; /* as stored: with the one NaN */
        break;
    case STATE_STRING: return hash_seeded(value->string.data, value->string.size, seed);
    case STATE_NIL:
    case STATE_TABLE:
    case STATE_NULL: break;
    }
    return hash_pair(seed, bits);
}

uint64_t kind_hash(uint64_t path, enum table_kind kind)
{
    return hash_pair(path ^ type_salts[STATE_TABLE], kind);
}

uint64_t table_kind_hash(const struct state_table *table)
{
    return kind_hash(table->path, table_kind(table));
}

uint64_t path_below(uint64_t path, struct state_key key)
{
    return key_hash(path, &key) * TABLE_PATH;
}

uint64_t path_of(const struct state_table *table, struct state_key key)
{
    return path_below(table->path, key);
}

INLINE_CALLS uint64_t packed_hash(uint64_t path, const struct packed *packed)
{
    struct state_field field;
    struct packed_reader reader = packed_read(packed);
    uint64_t sum = kind_hash(path, reader.object ? KIND_OBJECT : KIND_ARRAY);
    while (packed_next(&reader, &field)) sum += field_hash(path, &field);
    return sum;
}

/* ---- values of any type ---- */

void value_attach(struct state *state, struct state_table *table, struct state_key key, const struct state_slot *slot)
{
    if (slot->type == SLOT_PACKED) {
        state->hash += packed_hash(path_of(table, key), slot->packed);
        state->bytes += slot->packed->weight;
        state->grown += slot->packed->weight;
    } else if (slot->type == STATE_TABLE) {
        subtree_attach(state, slot->table, path_of(table, key), table->depth + 1u);
        slot->table->parent = table;
        slot->table->key = key;
        pack_queue_add(table, key, slot->table);
    } else {
        uint64_t hash = field_hash(table->path, &(struct state_field){key, slot_value(slot)});
        table->sum += hash;
        state->hash += hash;
    }
}

void value_detach(struct state *state, struct state_table *table, struct state_key key, const struct state_slot *slot,
                  enum table_status status)
{
    if (slot->type == SLOT_PACKED) {
        state->hash -= packed_hash(path_of(table, key), slot->packed);
        state->bytes -= slot->packed->weight;
    } else if (slot->type == STATE_TABLE) {
        subtree_detach(state, slot->table, status);
    } else {
        uint64_t hash = field_hash(table->path, &(struct state_field){key, slot_value(slot)});
        table->sum -= hash;
        state->hash -= hash;
    }
}

/* ---- whole subtrees ---- */

static void visit_attach(struct state_key key, struct state_slot *slot, void *context)
{
    struct state_table *table = context;
    value_attach(table->pack_queue->state, table, key, slot);
}

void subtree_attach(struct state *state, struct state_table *table, uint64_t path, unsigned depth)
{
    assert(depth <= VALUE_DEPTH_MAX);
    table->path = path;
    table->depth = (uint8_t)depth;
    table->status = TABLE_ATTACHED;
    table->pack_queue = state->pack_queue;
    table->sum = 0;
    if (!table->is_view) table_each(table, visit_attach, table);
    state->hash += table->is_view ? packed_hash(path, table->packed) : table_kind_hash(table);
    state->bytes += state_weight(table);
    state->grown += state_weight(table);
}

static void visit_detach(struct state_key key, struct state_slot *slot, void *context)
{
    struct state_table *table = context;
    if (slot->type != STATE_TABLE && slot->type != SLOT_PACKED) return;
    value_detach(table->pack_queue->state, table, key, slot, (enum table_status)table->status);
}

/* Visits only tables and packed records: a table stores the sum of its plain values' hashes. */
void subtree_detach(struct state *state, struct state_table *table, enum table_status status)
{
    assert(table->status == TABLE_ATTACHED);
    state->hash -= table->is_view ? packed_hash(table->path, table->packed) : table->sum + table_kind_hash(table);
    state->bytes -= state_weight(table);
    table->status = (uint8_t)status;
    pack_queue_remove(table);
    if (table->nested > 0) table_each(table, visit_detach, table);
    table->path = 0;
}

static void visit_mark_deleted(struct state_key key, struct state_slot *slot, void *context)
{
    if (slot->type == STATE_TABLE) subtree_mark_deleted(slot->table, context, key);
}

void subtree_mark_deleted(struct state_table *table, const struct state_table *parent, struct state_key key)
{
    assert(parent->depth < VALUE_DEPTH_MAX);
    table->status = TABLE_DELETED;
    table->parent = parent;
    table->key = key;
    table->path = 0;
    table->depth = (uint8_t)(parent->depth + 1u);
    table->pack_queue = parent->pack_queue;
    if (table->nested > 0) table_each(table, visit_mark_deleted, table);
}
