/* The lists, the hash tables and the heap of deadlines (see waiters.h). No order depends on memory
 * addresses. Lists are in the order of insertion, and equal deadlines are in the order of
 * arrival. */
#include "node/host/core/waiters.h"

#include "base/memory.h"

#include <assert.h>
#include <string.h>

#define INDEX_SLOTS_MIN 64

/* ---- lists ---- */

static void list_insert(struct waiter_list *list, struct waiter *waiter, struct waiter *previous)
{
    struct waiter **before = previous != NULL ? &previous->next : &list->first;
    struct waiter **after = *before != NULL ? &(*before)->previous : &list->last;
    waiter->list = list;
    waiter->previous = previous;
    waiter->next = *before;
    *before = *after = waiter;
    list->count++;
}

static void list_append(struct waiter_list *list, struct waiter *waiter)
{
    list_insert(list, waiter, list->last);
}

static void list_remove(struct waiter *waiter)
{
    struct waiter_list *list = waiter->list;
    assert(list->count > 0);
    if (waiter->previous != NULL) {
        waiter->previous->next = waiter->next;
    } else {
        list->first = waiter->next;
    }
    if (waiter->next != NULL) {
        waiter->next->previous = waiter->previous;
    } else {
        list->last = waiter->previous;
    }
    list->count--;
    waiter->list = NULL;
}

/* ---- the heap ---- */

static bool before(const struct waiter *a, const struct waiter *b)
{
    return a->wake_us != b->wake_us ? a->wake_us < b->wake_us : a->arrival < b->arrival;
}

static void heap_set(struct waiters *waiters, size_t index, struct waiter *waiter)
{
    waiters->heap[index] = waiter;
    waiter->heap_index = index;
}

static void heap_up(struct waiters *waiters, size_t index)
{
    struct waiter *waiter = waiters->heap[index];
    while (index > 0 && before(waiter, waiters->heap[(index - 1) / 2])) {
        heap_set(waiters, index, waiters->heap[(index - 1) / 2]);
        index = (index - 1) / 2;
    }
    heap_set(waiters, index, waiter);
}

static void heap_down(struct waiters *waiters, size_t index)
{
    struct waiter *waiter = waiters->heap[index];
    for (;;) {
        size_t child = index * 2 + 1;
        if (child >= waiters->count) break;
        if (child + 1 < waiters->count && before(waiters->heap[child + 1], waiters->heap[child]))
            child++;
        if (!before(waiters->heap[child], waiter)) break;
        heap_set(waiters, index, waiters->heap[child]);
        index = child;
    }
    heap_set(waiters, index, waiter);
}

void waiter_wake_at(struct waiters *waiters, struct waiter *waiter, uint64_t wake_us)
{
    uint64_t before_us = waiter->wake_us;
    waiter->wake_us = wake_us < waiter->deadline_us ? wake_us : waiter->deadline_us;
    if (waiter->wake_us < before_us) heap_up(waiters, waiter->heap_index);
    if (waiter->wake_us > before_us) heap_down(waiters, waiter->heap_index);
}

void waiter_end_by(struct waiters *waiters, struct waiter *waiter, uint64_t at_us)
{
    if (at_us < waiter->deadline_us) waiter->deadline_us = at_us;
    waiter_wake_at(waiters, waiter, waiter->wake_us);
}

static void heap_add(struct waiters *waiters, struct waiter *waiter)
{
    waiters->heap =
        memory_grow(waiters->heap, waiters->count, &waiters->heap_capacity, sizeof *waiters->heap);
    heap_set(waiters, waiters->count, waiter);
    heap_up(waiters, waiters->count++);
}

static void heap_remove(struct waiters *waiters, struct waiter *waiter)
{
    size_t index = waiter->heap_index;
    assert(waiters->heap[index] == waiter);
    struct waiter *last = waiters->heap[--waiters->count];
    if (last == waiter) return;
    heap_set(waiters, index, last);
    heap_up(waiters, index);
    heap_down(waiters, last->heap_index);
}

/* ---- hash tables, with chaining; keys may repeat ---- */

/* Fibonacci hashing, because request ids and log indexes mostly ascend by one. */
static size_t slot_of(const struct waiter_index *index, uint64_t key)
{
    return (size_t)((key * UINT64_C(0x9E3779B97F4A7C15)) >> 32) & (index->slot_count - 1);
}

static void index_grow(struct waiter_index *index, enum waiter_table table)
{
    struct waiter_index grown = {.slot_count = index->slot_count * 2, .count = index->count};
    grown.slots = memory_zero(grown.slot_count, sizeof *grown.slots);
    for (size_t i = 0; i < index->slot_count; i++) {
        struct waiter *next;
        for (struct waiter *waiter = index->slots[i]; waiter != NULL; waiter = next) {
            struct waiter **slot = &grown.slots[slot_of(&grown, waiter->links[table].key)];
            next = waiter->links[table].next;
            waiter->links[table].next = *slot;
            *slot = waiter;
        }
    }
    memory_free(index->slots);
    *index = grown;
}

void waiter_index_add(struct waiters *waiters, enum waiter_table table, uint64_t key,
                      struct waiter *waiter)
{
    struct waiter_index *index = &waiters->tables[table];
    assert(!waiter->in_table[table]);
    if (index->count == index->slot_count) index_grow(index, table);
    size_t slot = slot_of(index, key);
    waiter->links[table] = (struct waiter_link){key, index->slots[slot]};
    waiter->in_table[table] = true;
    index->slots[slot] = waiter;
    index->count++;
}

static void waiter_index_remove(struct waiters *waiters, enum waiter_table table,
                                struct waiter *waiter)
{
    struct waiter_index *index = &waiters->tables[table];
    struct waiter **at = &index->slots[slot_of(index, waiter->links[table].key)];
    while (*at != waiter) {
        assert(*at != NULL);
        at = &(*at)->links[table].next;
    }
    *at = waiter->links[table].next;
    waiter->in_table[table] = false;
    index->count--;
}

struct waiter *waiter_index_find(const struct waiters *waiters, enum waiter_table table,
                                 uint64_t key, enum waiter_state state)
{
    const struct waiter_index *index = &waiters->tables[table];
    struct waiter *waiter = index->slots[slot_of(index, key)];
    while (waiter != NULL) {
        bool fits = state == WAITER_STATES || waiter->state == state;
        if (waiter->links[table].key == key && fits) break;
        waiter = waiter->links[table].next;
    }
    return waiter;
}

/* ---- waiters ---- */

void waiters_init(struct waiters *waiters)
{
    memset(waiters, 0, sizeof *waiters);
    for (int i = 0; i < WAITER_TABLES; i++) {
        waiters->tables[i].slot_count = INDEX_SLOTS_MIN;
        waiters->tables[i].slots = memory_zero(INDEX_SLOTS_MIN, sizeof(struct waiter *));
    }
}

void waiters_deinit(struct waiters *waiters)
{
    for (size_t i = 0; i < waiters->count; i++) {
        waiter_drop_body(waiters->heap[i]);
        block_free(waiters->heap[i], sizeof(struct waiter));
    }
    for (int i = 0; i < WAITER_TABLES; i++)
        memory_free(waiters->tables[i].slots);
    memory_free(waiters->heap);
    shares_deinit(&waiters->accepted);
    shares_deinit(&waiters->bytes);
}

struct waiter *waiter_new(struct waiters *waiters, uint64_t deadline_us)
{
    struct waiter *waiter = block_resize(NULL, sizeof *waiter);
    *waiter = (struct waiter){.state = WAITER_ARRIVED, .arrival = ++waiters->arrivals};
    waiter->deadline_us = waiter->wake_us = deadline_us;
    list_append(&waiters->lists[WAITER_ARRIVED], waiter);
    heap_add(waiters, waiter);

    return waiter;
}

void waiter_accept(struct waiters *waiters, struct waiter *waiter)
{
    waiter->accepted = true;
    waiter->size = waiter->body.bytes.size;
    shares_add(&waiters->accepted, waiter->client, 1);
    shares_add(&waiters->bytes, waiter->client, waiter->size);
}

void waiter_free(struct waiters *waiters, struct waiter *waiter)
{

    for (int i = 0; i < WAITER_TABLES; i++) {
        if (waiter->in_table[i]) waiter_index_remove(waiters, (enum waiter_table)i, waiter);
    }
    waiter_drop_body(waiter);
    heap_remove(waiters, waiter);
    shares_remove(&waiters->accepted, waiter->client, waiter->accepted);
    shares_remove(&waiters->bytes, waiter->client, waiter->size);
    list_remove(waiter);
    block_free(waiter, sizeof *waiter);
}

void waiter_move(struct waiters *waiters, struct waiter *waiter, enum waiter_state state)
{
    waiter_move_to(waiters, waiter, state, &waiters->lists[state]);
}

/* The number is a key only in the states PROPOSED, FORWARDED, HANDED and SELECTING, so a move
 * removes the waiter from that hash table. */
void waiter_move_to(struct waiters *waiters, struct waiter *waiter, enum waiter_state state,
                    struct waiter_list *list)
{
    if (waiter->in_table[WAITERS_BY_NUMBER])
        waiter_index_remove(waiters, WAITERS_BY_NUMBER, waiter);
    list_remove(waiter);
    waiter->state = state;
    list_append(list, waiter);
}

void waiter_place_after(struct waiter *waiter, struct waiter *previous)
{
    struct waiter_list *list = waiter->list;
    assert(previous == NULL || (previous->list == list && previous != waiter));
    list_remove(waiter);
    list_insert(list, waiter, previous);
}

void waiter_drop_body(struct waiter *waiter)
{
    blob_unref(waiter->body.blob);
    waiter->body = (struct raft_payload){0};
    buffer_deinit(&waiter->own.body);
}

bool waiter_is_deduplicated(const struct waiter *waiter)
{
    return waiter->kind == REQUEST_SESSION || waiter->kind == REQUEST_KEYED ||
           (waiter->kind == REQUEST_COMMAND && waiter->session != 0);
}
