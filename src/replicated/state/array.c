/*
 * The array of a table: the keys 1..span, in a ring whose capacity is a power of two. The ring lets
 * a list lose or gain its first element without moving the others.
 *
 * Deleting an element leaves a hole. The holes are keys of a B+tree, which gives the length and the
 * ranks of keys. While more than half of the array is holes, each deletion of an integer key takes
 * a few slots from its end, and moves their elements to the tree of integers. They return when the
 * run reaches them. So each element that moves is paid for by an earlier put or deletion.
 *
 * Whether a key after the run is in the array depends on the table's history, so nothing that is
 * counted may show it.
 */
#include "replicated/state/internal.h"

#include "base/memory.h"

#define CAPACITY_FIRST 4
#define DRAINED_MAX    4 /* slots that one deletion takes from the end of a sparse array */
#define PROBED_MAX     8 /* holes that array_seek steps over before it searches */

static const struct state_slot nothing = {.type = STATE_NIL};

/* Doubles or halves the ring. An element stays in place, or moves to the same place in the other
 * half. */
static void resize(struct state_table *table, uint32_t capacity)
{
    assert((capacity & (capacity - 1)) == 0);
    assert(capacity >= table->span);
    const uint32_t before = table->capacity;
    if (capacity > before)
        table->array = memory_resize(table->array, capacity, sizeof *table->array);
    for (uint64_t at = table->origin, end = at + table->span; at != end; at++)
        table->array[at & (capacity - 1)] = table->array[at & (before - 1)];
    if (capacity < before)
        table->array = memory_resize(table->array, capacity, sizeof *table->array);
    table->capacity = capacity;
}

static void append(struct state_table *table, struct state_slot slot)
{
    if (table->span == table->capacity) {
        assert(table->capacity <= UINT32_MAX / 2);
        resize(table, table->capacity ? table->capacity * 2 : CAPACITY_FIRST);
    }
    *array_slot(table, ++table->span) = slot;
}

static void forget_hole(struct state_table *table, int64_t key)
{
    assert(table->hole_count > 0);
    item_free(btree_remove(&table->holes, state_key_integer(key)));
    table->hole_count--;
}

void array_add(struct state_table *table, int64_t key, struct state_slot slot)
{
    if (key > table->span) {
        append(table, slot);
    } else {
        assert(array_slot(table, key)->type == STATE_NIL);
        *array_slot(table, key) = slot;
        forget_hole(table, key);
    }
    while (table->integers && !table->holes) {
        struct state_key next = state_key_integer((int64_t)table->span + 1);
        if (!btree_find(table->integers, next)) break;
        struct state_item *item = btree_remove(&table->integers, next);
        append(table, item_take(item));
        item_free(item);
    }
    table->length =
        table->holes ? (uint32_t)item_key(btree_select(table->holes, 0)).integer - 1 : table->span;
}

void array_shrink(struct state_table *table)
{
    for (unsigned i = 0; i < DRAINED_MAX && table->hole_count > table->span / 2;
         i++, table->span--) {
        const struct state_slot *last = array_slot(table, table->span);
        if (last->type == STATE_NIL)
            forget_hole(table, table->span);
        else
            btree_insert(&table->integers, item_new(state_key_integer(table->span), *last));
    }

    if (table->span == 0) {
        assert(!table->holes);
        assert(table->length == 0);
        memory_free(table->array);
        table->array = NULL;
        table->capacity = 0;
    } else if (table->span < table->capacity / 4) {
        resize(table, table->capacity / 2);
    }
}

struct state_slot array_remove(struct state_table *table, int64_t key)
{
    const struct state_slot removed = *array_slot(table, key);
    assert(removed.type != STATE_NIL);
    if (key <= table->length) table->length = (uint32_t)key - 1;
    if (key == table->span) {
        table->span--;
    } else {
        *array_slot(table, key) = nothing;
        btree_insert(&table->holes, item_new(state_key_integer(key), nothing));
        table->hole_count++;
    }
    array_shrink(table);
    return removed;
}

int64_t array_seek(const struct state_table *table, int64_t key, bool reverse)
{
    for (unsigned i = 0; i < PROBED_MAX; i++, key += reverse ? -1 : 1) {
        if (!array_spans(table, state_key_integer(key)) ||
            array_slot(table, key)->type != STATE_NIL)
            return key;
    }
    const int64_t last = reverse ? key : key - 1;
    /* in 1..last */
    const int64_t values = last - btree_rank(table->holes, state_key_integer(last), true);
    return btree_absent(table->holes, reverse ? values : values + 1);
}

/* ---- reordering the run ---- */

void array_permute(struct state_table *table, const uint32_t *from, uint32_t count)
{
    assert(count <= table->length);
    struct state_slot *before = memory_alloc(count * sizeof *before);
    for (uint32_t i = 0; i < count; i++)
        before[i] = *array_slot(table, i + 1);
    for (uint32_t i = 0; i < count; i++) {
        assert(from[i] < count);
        *array_slot(table, i + 1) = before[from[i]];
    }
    memory_free(before);
}

static void reverse(struct state_table *table, uint32_t first, uint32_t count)
{
    for (uint32_t low = first + 1, high = first + count; low < high; low++, high--) {
        struct state_slot slot = *array_slot(table, low);
        *array_slot(table, low) = *array_slot(table, high);
        *array_slot(table, high) = slot;
    }
}

void array_rotate(struct state_table *table, struct state_rotation rotation)
{
    reverse(table, rotation.first, rotation.by);
    reverse(table, rotation.first + rotation.by, rotation.count - rotation.by);
    reverse(table, rotation.first, rotation.count);
}

/* Any slots between the run and `span` are holes, and must still be holes after the ring has
 * turned. */
void array_move_origin(struct state_table *table, int by)
{
    assert(by == 1 || by == -1);
    assert(table->length == table->count - table->string_keys);
    struct state_slot *from = array_slot(table, by > 0 ? 1 : table->length), moved = *from;
    *from = nothing;
    table->origin += (uint64_t)by;
    if (by > 0) *array_slot(table, table->span) = nothing;
    *array_slot(table, by > 0 ? table->length : 1) = moved;
}
