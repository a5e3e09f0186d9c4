/*
 * The hash of the tree, which depends on the content alone. Every value has a digest. That of a
 * table is a sum modulo the prime 2^61 - 1: a constant for its kind, and a term for each key, which
 * is the key's factor times the value's digest. So a change costs one multiplication for each table
 * from there up to the root.
 *
 * Each depth has a base, and the factor of the index i is base^i. So when all elements of a list
 * move by one place, one multiplication updates their sum. The factor of any other key is a hash of
 * the key and the depth.
 *
 * The root's digest is thus a polynomial in those bases and hashes, with one monomial for each
 * path. Two different trees collide with a chance of at most its degree in 2^61 (the
 * Schwartz-Zippel lemma), which is 2^-41 for a list of a million. Modulo 2^64, some lists would
 * collide for every base. Like XXH3, this detects accidents, not forgery.
 */
#include "replicated/state/internal.h"

#include "base/hash.h"

#define PRIME ((UINT64_C(1) << 61) - 1)

/* Arbitrary odd numbers that separate the types. */
#define INTEGER_KEY 0x9e3779b97f4a7c15u
#define STRING_KEY  0xc2b2ae3d27d4eb4fu
static const uint64_t type_salts[] = {
    [STATE_NIL] = 0,
    [STATE_BOOLEAN] = 0x165667b19e3779f9u,
    [STATE_INTEGER] = 0x27d4eb2f165667c5u,
    [STATE_FLOAT] = 0x85ebca77c2b2ae63u,
    [STATE_STRING] = 0x9fb21c651e98df25u,
    [STATE_TABLE] = 0xd6e8feb86659fd93u,
    [STATE_NULL] = 0xff51afd7ed558ccdu,
};

/* For each depth from 1 on: powers[i][j] is base^(j * 64^i), and inverse is 1 / base. Larger
 * digits would save a multiplication, but every start fills these tables. */
static struct {
    uint64_t powers[6][64], inverse;
} bases[VALUE_DEPTH_MAX];

/* ---- numbers modulo PRIME; an operand may also be PRIME itself ---- */

static uint64_t add(uint64_t a, uint64_t b)
{
    return a + b >= PRIME ? a + b - PRIME : a + b;
}

/* The high bits of the product are added to the low ones, because 2^61 is 1 modulo PRIME. */
static uint64_t multiply(uint64_t a, uint64_t b)
{
    __extension__ const unsigned __int128 product = (unsigned __int128)a * b;
    return add((uint64_t)(product >> 61), (uint64_t)product & PRIME);
}

/* The inverse is base^(PRIME - 2), by Fermat's little theorem. */
__attribute__((constructor)) static void fill_bases(void)
{
    for (unsigned depth = 0; depth < VALUE_DEPTH_MAX; depth++) {
        uint64_t base = hash_pair(PRIME, depth) & PRIME, step = base, inverse = 1;
        for (unsigned i = 0; i < 6; i++) {
            uint64_t *powers = bases[depth].powers[i], power = 1;
            for (unsigned j = 0; j < 64; j++, power = multiply(power, step))
                powers[j] = power;
            step = power;
        }
        for (uint64_t bits = PRIME - 2; bits > 0; bits >>= 1, base = multiply(base, base))
            inverse = multiply(inverse, bits & 1 ? base : 1);
        bases[depth].inverse = inverse;
    }
}

uint64_t sum_add(uint64_t sum, uint64_t factor, uint64_t digest)
{
    return add(sum, multiply(factor, digest));
}

/* ---- factors and digests ---- */

static uint64_t index_factor(int64_t index, unsigned depth)
{
    if (index < 1 || index > UINT32_MAX)
        return hash_pair(INTEGER_KEY + depth, (uint64_t)index) & PRIME;
    uint64_t factor = bases[depth - 1].powers[0][index & 63];
    for (unsigned i = 1; (index >>= 6) > 0; i++)
        factor = multiply(factor, bases[depth - 1].powers[i][index & 63]);
    return factor;
}

/* The seeds of two depths must be far apart. XXH3 of xxHash 0.8.1 combines a seed with the bytes
 * before it mixes them, so "k10" with one seed has the same hash as "k11" with the next, and two
 * paths would share a monomial. */
uint64_t key_factor(struct state_key key, unsigned depth)
{
    if (key.is_string)
        return hash_seeded(key.string.data, key.string.size, STRING_KEY * depth) & PRIME;
    return index_factor(key.integer, depth);
}

static uint64_t plain_digest(const struct state_value *value)
{
    assert(value->type != STATE_NIL && value->type != STATE_TABLE);
    uint64_t salt = type_salts[value->type], bits = 0;
    switch (value->type) {
    case STATE_BOOLEAN: bits = value->boolean; break;
    case STATE_INTEGER: bits = (uint64_t)value->integer; break;
    case STATE_FLOAT: bits = float_bits(value->number); break;
    case STATE_STRING: /* With a seed, XXH3 would first derive a secret for each long string. */
        return (hash_bytes(value->string.data, value->string.size) ^ salt) & PRIME;
    case STATE_NIL:
    case STATE_TABLE:
    case STATE_NULL: break;
    }
    return hash_pair(salt, bits) & PRIME;
}

uint64_t kind_digest(enum table_kind kind)
{
    return (type_salts[STATE_TABLE] * (kind + 1)) & PRIME;
}

uint64_t digest_of_sums(const struct state_table *table)
{
    return add(add(table->sums[0], table->sums[1]), kind_digest(table_kind(table)));
}

INLINE_CALLS static uint64_t packed_digest(struct slice bytes, unsigned depth)
{
    struct state_field field;
    struct packed_reader reader = packed_read(bytes);
    uint64_t sum = kind_digest(packed_kind(&reader));
    while (packed_next(&reader, &field)) {
        const uint64_t digest = field.value.type == STATE_TABLE
                                    ? packed_digest(field.value.string, depth + 1)
                                    : plain_digest(&field.value);
        sum = sum_add(sum, key_factor(field.key, depth), digest);
    }
    return sum;
}

uint64_t slot_digest(const struct state_slot *slot, unsigned depth)
{
    if (slot->type == SLOT_PACKED) return packed_digest(packed_bytes(slot->packed), depth + 1);
    if (slot->type == STATE_TABLE)
        return slot->table->is_proxy ? packed_digest(packed_bytes(slot->table->packed), depth + 1)
                                     : slot->table->digest;
    const struct state_value value = slot_value(slot);
    return plain_digest(&value);
}

uint64_t state_table_hash(const struct state_table *table)
{
    return table->is_proxy ? packed_digest(packed_bytes(table->packed), table->depth)
                           : table->digest;
}

/* ---- changes ---- */

INLINE_CALLS void term_add(struct state_table *table, struct state_key key,
                           const struct state_slot *slot)
{
    uint64_t factor = key_factor(key, table->depth), *sum = &table->sums[key.is_string];
    if (slot->type == STATE_TABLE) slot->table->factor = factor;
    *sum = sum_add(*sum, factor, slot_digest(slot, table->depth));
}

INLINE_CALLS void term_subtract(struct state_table *table, struct state_key key,
                                const struct state_slot *slot)
{
    uint64_t factor = key_factor(key, table->depth), *sum = &table->sums[key.is_string];
    *sum = sum_add(*sum, factor, PRIME - slot_digest(slot, table->depth));
}

INLINE_CALLS void term_replace(struct state_table *table, struct state_key key,
                               const struct state_value *old, const struct state_value *value)
{
    const uint64_t change = add(plain_digest(value), PRIME - plain_digest(old));
    uint64_t *sum = &table->sums[key.is_string];
    *sum = sum_add(*sum, key_factor(key, table->depth), change);
}

void terms_move_origin(struct state_table *table, int by)
{
    const unsigned at = table->depth - 1u;
    table->sums[0] = multiply(table->sums[0], by > 0 ? bases[at].inverse : bases[at].powers[0][1]);
}

INLINE_CALLS void table_rehash(struct state *state, struct state_table *table)
{
    if (table->status != TABLE_ATTACHED) return;
    uint64_t change = add(digest_of_sums(table), PRIME - table->digest);
    for (struct state_table *parent; (parent = (struct state_table *)table->parent);
         table = parent) {
        const bool is_string = table->key.is_string;
        table->digest = add(table->digest, change);
        change =
            multiply(change, is_string ? table->factor
                                       : index_factor(table_key(table).integer, parent->depth));
        parent->sums[is_string] = add(parent->sums[is_string], change);
    }
    state->hash -= table->factor * table->digest;
    table->digest = add(table->digest, change);
    state->hash += table->factor * table->digest;
}

/* ---- paths, which name tables and keys for observers ---- */

/* A path is a hash with the depth in its highest bits. A string key enters by its factor, which a
 * table stores. In deep tables those bits wrap around, and the stored factor no longer applies. */
static uint64_t path_join(uint64_t path, uint64_t key)
{
    return ((path >> PATH_BITS) + 1) << PATH_BITS | hash_pair(path, key) >> (64 - PATH_BITS);
}

uint64_t path_below(uint64_t path, struct state_key key)
{
    return path_join(path, key.is_string ? key_factor(key, (unsigned)(path >> PATH_BITS))
                                         : (uint64_t)key.integer);
}

uint64_t state_table_path(const struct state_table *table)
{
    if (!table->parent) return table->factor;
    const struct state_key key = table_key(table);
    const uint64_t outer = state_table_path(table->parent);
    if (outer >> PATH_BITS != table->parent->depth) return path_below(outer, key);
    return path_join(outer, key.is_string ? table->factor : (uint64_t)key.integer);
}

/* ---- attaching and detaching ---- */

static void visit_attach(struct state_key key, struct state_slot *slot, void *context)
{
    struct state_table *table = context;
    value_attach(table->pack_queue->state, table, key, slot);
    table->size += slot_size(slot);
}

static void subtree_attach(struct state *state, struct state_table *table, unsigned depth);

static void attach_inner_proxies(struct state *state, const struct state_table *proxy)
{
    for (struct state_table *inner = proxy->first_inner; inner; inner = inner->next_inner) {
        subtree_attach(state, inner, proxy->depth + 1u);
        inner->factor = key_factor(table_key(inner), proxy->depth);
        pack_queue_add(inner);
    }
}

static void subtree_attach(struct state *state, struct state_table *table, unsigned depth)
{
    assert(depth <= VALUE_DEPTH_MAX);
    table->depth = (uint8_t)depth;
    table->status = TABLE_ATTACHED;
    table->pack_queue = state->pack_queue;
    table->sums[0] = table->sums[1] = 0;
    if (table->is_proxy) {
        table->size = table->packed->counted;
        attach_inner_proxies(state, table);
        return;
    }
    table->size = 0;
    table_each(table, visit_attach, table);
    table->size = size_around(table, table->size);
    table->digest = digest_of_sums(table);
    state->gap_growth += gap_size(table);
}

void root_attach(struct state *state, struct state_table *root, uint64_t path)
{
    subtree_attach(state, root, 1);
    state->grown += root->size;
    root->factor = path;
    state->hash += root->factor * root->digest;
}

void value_attach(struct state *state, struct state_table *table, struct state_key key,
                  const struct state_slot *slot)
{
    if (slot->type == STATE_TABLE) {
        subtree_attach(state, slot->table, table->depth + 1u);
        table_set_parent(slot->table, table, key);
        pack_queue_add(slot->table);
    }
    term_add(table, key, slot);
}

static void visit_detach(struct state_key key, struct state_slot *slot, void *context)
{
    struct state *state = context;
    (void)key;
    if (slot->type != STATE_TABLE) return;
    struct state_table *table = slot->table;
    assert(table->status == TABLE_ATTACHED);
    state->gap_growth -= gap_size(table);
    table->status = TABLE_DELETED;
    table->owner = 0;
    pack_queue_remove(table);
    if (has_nested(table)) table_each_nested(table, visit_detach, state);
}

void root_detach(struct state *state, struct state_table *root)
{
    state->hash -= root->factor * root->digest;
    visit_detach(root->key, &(struct state_slot){.type = STATE_TABLE, .table = root}, state);
}

void value_detach(struct state *state, struct state_table *table, struct state_key key,
                  const struct state_slot *slot)
{
    term_subtract(table, key, slot);
    visit_detach(key, (struct state_slot *)slot, state);
}

static void visit_mark_deleted(struct state_key key, struct state_slot *slot, void *context)
{
    if (slot->type == STATE_TABLE) subtree_mark_deleted(slot->table, context, key);
}

void subtree_mark_deleted(struct state_table *table, const struct state_table *parent,
                          struct state_key key)
{
    assert(parent->depth < VALUE_DEPTH_MAX);
    table->status = TABLE_DELETED;
    table_set_parent(table, parent, key);
    table->owner = 0;
    table->depth = (uint8_t)(parent->depth + 1u);
    table->pack_queue = parent->pack_queue;
    if (has_nested(table)) table_each_nested(table, visit_mark_deleted, table);
}
