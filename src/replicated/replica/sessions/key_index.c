/* See key_index.h. A slot holds 24 bits of the hash, called the tag, above the position. The tag
 * alone decides where probing begins, so a shard is rebuilt without reading any key. */
#include "replicated/replica/sessions/key_index.h"

#include "base/memory.h"

#include <assert.h>

#define SHARDS      1024
#define TAG_BITS    24
#define OFFSET_BITS 40
#define OFFSET_MAX  ((UINT64_C(1) << OFFSET_BITS) - 1)
#define SLOTS_MIN   8

/* A shard is rebuilt when it is FULL_PERCENT full, and is then REBUILT_PERCENT full. */
#define FULL_PERCENT    80
#define REBUILT_PERCENT 55

struct key_shard {
    uint64_t *slots; /* 0: free */
    uint64_t base;   /* the positions in the slots are counted from here */
    uint32_t capacity, used;
};

static uint32_t tag_of(uint64_t hash)
{
    return (uint32_t)(hash >> OFFSET_BITS) | 1; /* a used slot is never 0 */
}

static uint32_t home_of(const struct key_shard *shard, uint32_t tag)
{
    return (uint32_t)((uint64_t)tag * shard->capacity >> TAG_BITS);
}

static uint32_t slot_after(const struct key_shard *shard, uint32_t at)
{
    return at + 1 < shard->capacity ? at + 1 : 0;
}

static uint64_t position_in(const struct key_shard *shard, uint32_t at)
{
    return shard->base + (shard->slots[at] & OFFSET_MAX);
}

static bool is_live(const struct key_shard *shard, uint32_t at, uint64_t first)
{
    return shard->slots[at] != 0 && position_in(shard, at) >= first;
}

static void insert(struct key_shard *shard, uint32_t tag, uint64_t position)
{
    assert(position - shard->base <= OFFSET_MAX);
    assert(shard->used + 1 < shard->capacity); /* a free slot ends every search */
    uint32_t at = home_of(shard, tag);
    while (shard->slots[at] != 0)
        at = slot_after(shard, at);
    shard->slots[at] = (uint64_t)tag << OFFSET_BITS | (position - shard->base);
    shard->used++;
}

static void rebuild(struct key_index *index, struct key_shard *shard, uint64_t first)
{
    const struct key_shard old = *shard;
    uint64_t live = 0;
    for (uint32_t at = 0; at < old.capacity; at++)
        live += is_live(&old, at, first);
    uint32_t capacity = (uint32_t)(live * 100 / REBUILT_PERCENT + SLOTS_MIN);
    *shard = (struct key_shard){memory_zero(capacity, sizeof *shard->slots), first, capacity, 0};
    for (uint32_t at = 0; at < old.capacity; at++) {
        if (is_live(&old, at, first))
            insert(shard, (uint32_t)(old.slots[at] >> OFFSET_BITS), position_in(&old, at));
    }
    index->capacity = index->capacity - old.capacity + capacity;
    memory_free(old.slots);
}

void key_index_deinit(struct key_index *index)
{
    for (unsigned i = 0; index->shards != NULL && i < SHARDS; i++)
        memory_free(index->shards[i].slots);
    memory_free(index->shards);
    *index = (struct key_index){0};
}

void key_index_add(struct key_index *index, uint64_t hash, uint64_t position, uint64_t first)
{
    if (index->shards == NULL) index->shards = memory_zero(SHARDS, sizeof *index->shards);
    struct key_shard *shard = &index->shards[hash % SHARDS];
    bool full = ((uint64_t)shard->used + 1) * 100 > (uint64_t)shard->capacity * FULL_PERCENT;
    if (full || position - shard->base > OFFSET_MAX) rebuild(index, shard, first);
    insert(shard, tag_of(hash), position);
}

/* Rebuilt shards have fewer than two slots per key beyond their minimum, so shrinking ends after at
 * most one pass over the shards. */
bool key_index_shrink(struct key_index *index, uint64_t count, uint64_t first)
{
    if (index->capacity <= 2 * count + 2 * SHARDS * SLOTS_MIN) return false;
    rebuild(index, &index->shards[index->next_shrunk++ % SHARDS], first);
    return true;
}

struct key_search key_index_search(const struct key_index *index, uint64_t hash, uint64_t first)
{
    const struct key_shard *shard = index->shards != NULL ? &index->shards[hash % SHARDS] : NULL;
    if (shard == NULL || shard->used == 0) return (struct key_search){0};
    return (struct key_search){shard, first, tag_of(hash), home_of(shard, tag_of(hash))};
}

bool key_search_next(struct key_search *search, uint64_t *position)
{
    const struct key_shard *shard = search->shard;
    while (shard != NULL && shard->slots[search->at] != 0) {
        uint32_t at = search->at;
        search->at = slot_after(shard, at);
        *position = position_in(shard, at);
        if (shard->slots[at] >> OFFSET_BITS == search->tag && *position >= search->first)
            return true;
    }
    return false;
}
