/*
 * Iterating in key order: integers below 1 (tree), 1..span (array), integers after it (tree),
 * strings (tree).
 *
 * A step continues where the last one ended. Only if the set of keys has changed since, or between
 * tree and array, it searches for the last key again.
 */
#include "replicated/state/internal.h"

#include "base/memory.h"

/* A key is an item of a tree, or an index of the array. With neither, there is no such key. */
struct found {
    struct state_item *item;
    struct btree_position position; /* of the item */
    int64_t index;
};

/* ---- where to continue ---- */

static struct found in_array(int64_t index)
{
    return (struct found){.index = index};
}

static struct found in_tree(struct btree_position position)
{
    return (struct found){.item = btree_item(position), .position = position};
}

/* Finds the nearer of the next key in the tree and the next in the array. */
static struct found seek_integer(const struct state_table *table, const struct state_key *key,
                                 bool beyond, bool reverse)
{
    struct found tree = in_tree(btree_seek(table->integers, key, beyond, reverse));
    int64_t span = table->span, at = reverse ? span : 1;
    if (key && !reverse && key->integer >= 1)
        at = key->integer > span ? span + 1 : key->integer + beyond;
    if (key && reverse && key->integer <= span) at = key->integer < 1 ? 0 : key->integer - beyond;
    at = array_seek(table, at, reverse);
    if (at < 1 || at > span) return tree;
    if (tree.item && (item_key(tree.item).integer < at) != reverse) return tree;
    return in_array(at);
}

/* Finds the first key at or beyond `key` in the cursor's direction; null: from the beginning. */
static struct found seek(const struct state_table *table, const struct state_key *key, bool beyond,
                         bool reverse)
{
    if (!reverse) {
        struct found found = {0};
        if (!key || !key->is_string) {
            found = seek_integer(table, key, beyond, false);
            key = NULL;
        }
        return found.item || found.index ? found
                                         : in_tree(btree_seek(table->strings, key, beyond, false));
    }
    if (!key || key->is_string) {
        struct found found = in_tree(btree_seek(table->strings, key, beyond, true));
        if (found.item) return found;
        key = NULL;
    }
    return seek_integer(table, key, beyond, true);
}

static struct found step(const struct state_cursor *cursor)
{
    const struct state_table *table = cursor->table;
    bool reverse = cursor->range.reverse;
    struct state_key last = cursor->last;
    if (array_spans(table, last)) {
        int64_t next = last.integer + (reverse ? -1 : 1);
        if (next < 1 || next > table->length) next = array_seek(table, next, reverse);
        if (next >= 1 && next <= table->span) return in_array(next);
    } else if (cursor->leaf && cursor->revision == table->revision) {
        struct found found =
            in_tree(btree_step((struct btree_position){cursor->leaf, cursor->at}, reverse));
        if (found.item &&
            (last.is_string || (item_key(found.item).integer < 1) == (last.integer < 1)))
            return found;
    }
    return seek(table, &cursor->last, true, reverse);
}

/* ---- where to begin ---- */

/* In reverse, the cursor begins before the smallest string above all strings with the prefix: that
 * is the prefix with its last byte below 255 increased by one, and cut there. */
static struct found first_with_prefix(const struct state_table *table,
                                      const struct state_range *range)
{
    struct state_key begin = state_key_string(range->prefix);
    if (!range->reverse) {
        if (range->from && state_key_compare(*range->from, begin) > 0) begin = *range->from;
        return seek(table, &begin, false, false);
    }

    size_t size = range->prefix.size;
    while (size > 0 && range->prefix.data[size - 1] == 0xff)
        size--;
    if (size == 0) return seek(table, range->to, false, true);

    uint8_t *above = memory_alloc(size);
    memcpy(above, range->prefix.data, size);
    above[size - 1]++;
    begin = state_key_string(slice_of(above, size));
    bool lower = range->to && state_key_compare(*range->to, begin) < 0;
    struct found found =
        lower ? seek(table, range->to, false, true) : seek(table, &begin, true, true);
    memory_free(above);
    return found;
}

static struct found first(const struct state_table *table, const struct state_range *range)
{
    if (range->prefix.size > 0) return first_with_prefix(table, range);
    return seek(table, range->reverse ? range->to : range->from, false, range->reverse);
}

static bool in_range(const struct state_range *range, struct state_key key)
{
    size_t prefix = range->prefix.size;
    if (prefix > 0) {
        if (!key.is_string || key.string.size < prefix) return false;
        if (memcmp(key.string.data, range->prefix.data, prefix) != 0) return false;
    }
    if (range->from && state_key_compare(key, *range->from) < 0) return false;
    return !range->to || state_key_compare(key, *range->to) <= 0;
}

/* ---- iterating ---- */

void state_scan(struct state_cursor *cursor, const struct state_table *table,
                const struct state_range *range)
{
    *cursor = (struct state_cursor){.table = table};
    if (range) cursor->range = *range;
}

struct state_slot scan_next(struct state_cursor *cursor, struct state_key *key)
{
    if (cursor->ended) return (struct state_slot){.type = STATE_NIL};
    struct found found = cursor->begun ? step(cursor) : first(cursor->table, &cursor->range);
    const struct state_key next =
        found.item ? item_key(found.item) : state_key_integer(found.index);
    cursor->ended = (!found.item && found.index == 0) || !in_range(&cursor->range, next);
    if (cursor->ended) return (struct state_slot){.type = STATE_NIL};
    cursor->begun = true;
    cursor->last = next;
    cursor->leaf = found.position.leaf;
    cursor->at = found.position.at;
    cursor->revision = cursor->table->revision;
    *key = next;
    return found.item ? item_slot(found.item) : *array_slot(cursor->table, found.index);
}

/* Steps forward in a proxy; `at` is the offset of the next field. After the proxy was expanded,
 * step searches for the last key. */
static bool next_in_proxy(struct state_cursor *cursor, struct state_key *key,
                          struct state_value *value)
{
    const struct packed *packed = cursor->table->packed;
    struct packed_reader reader = packed_read(packed_bytes(packed));
    struct state_field field;
    if (cursor->begun) reader.bytes.at = packed->bytes + cursor->at;
    if (cursor->begun && !reader.object) reader.done = (uint32_t)cursor->last.integer;

    while (packed_next(&reader, &field)) {
        if (!in_range(&cursor->range, field.key)) continue;
        cursor->begun = true;
        cursor->at = (uint32_t)(reader.bytes.at - packed->bytes);
        *key = cursor->last = field.key;
        *value = field.value;
        if (value->type == STATE_TABLE)
            *value = state_of_table(proxy_open_inner(cursor->table, &field));
        return true;
    }

    cursor->ended = true;
    return false;
}

INLINE_CALLS bool state_scan_packed(struct state_cursor *cursor, struct state_key *key,
                                    struct state_value *value, const struct packed **record)
{
    const struct state_table *table = cursor->table;
    *record = NULL;
    if (table->is_proxy && !cursor->range.reverse) return next_in_proxy(cursor, key, value);
    if (table->is_proxy) proxy_expand((struct state_table *)table); /* its content stays the same */
    struct state_slot slot = scan_next(cursor, key);
    if (slot.type == SLOT_PACKED) {
        *record = slot.packed;
    } else if (slot.type != STATE_NIL) {
        *value = slot_value(&slot);
    }
    return slot.type != STATE_NIL;
}

INLINE_CALLS bool state_scan_next(struct state_cursor *cursor, struct state_key *key,
                                  struct state_value *value)
{
    const struct packed *record;
    const bool found = state_scan_packed(cursor, key, value, &record);
    if (record)
        *value = state_of_table(proxy_open(
            cursor->table, *key, btree_item((struct btree_position){cursor->leaf, cursor->at})));
    return found;
}

/* ---- positions ---- */

uint64_t state_keys_below(const struct state_table *table, struct state_key key, bool including)
{
    if (table->is_proxy) proxy_expand((struct state_table *)table);
    if (key.is_string)
        return table->count - table->string_keys + btree_rank(table->strings, key, including);
    uint64_t slots = key.integer < 1 ? 0 : (uint64_t)key.integer - !including;
    if (slots > table->span) slots = table->span;
    return slots - btree_rank(table->holes, key, including) +
           btree_rank(table->integers, key, including);
}

struct state_key state_key_at(const struct state_table *table, uint64_t below)
{
    assert(below < table->count);
    if (table->is_proxy) proxy_expand((struct state_table *)table);
    uint32_t at = (uint32_t)below, integers = table->count - table->string_keys;
    if (at >= integers) return item_key(btree_select(table->strings, at - integers));
    uint32_t before = btree_rank(table->integers, state_key_integer(1), false),
             values = table->span - table->hole_count;
    if (at >= before && at - before < values)
        return state_key_integer(btree_absent(table->holes, at - before + 1));
    return item_key(btree_select(table->integers, at < before ? at : at - values));
}
