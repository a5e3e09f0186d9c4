/*
 * The hash index: a hash table of a table's string items, in addition to the tree that orders them,
 * once the tree has more than one leaf. A lookup then reads one bucket and one item instead of
 * descending.
 *
 * A bucket is a cache line with seven items and seven bits of each one's hash. An item whose bucket
 * is full goes to the next one with a free slot. Each bucket counts the items that went past it, so
 * a search knows where to end.
 *
 * The table grows in small steps with every change, because growing at once would stall the node.
 * First the new buckets are cleared, which touches their pages one after the other. Then the items
 * move.
 *
 * Nothing here is visible outside: neither the order nor the seed (two addresses, against prepared
 * collisions).
 */
#include "replicated/state/internal.h"

#include "base/hash.h"
#include "base/memory.h"

#define SLOTS         7
#define BUCKETS_FIRST 8
#define MOVED         4  /* old buckets emptied with each change */
#define GROWTH_MAX    32 /* for announced items the table grows by at most this factor at once */
#define EACH_SLOT     UINT64_C(0x01010101010101)
#define ONE_PASSED    (UINT64_C(1) << 56)
#define MANY_PASSED   (255 * ONE_PASSED) /* a count that has reached this never changes */

struct bucket {
    /* a byte for each slot, 0: free. The highest byte counts the items that went past */
    uint64_t tags;
    struct state_item *items[SLOTS];
};

struct buckets {
    struct bucket *at; /* null: none */
    size_t count;
};

struct hash_index {
    struct buckets current;
    struct buckets previous; /* being emptied */
    struct buckets next;     /* being cleared */
    size_t done;             /* buckets emptied or cleared */
    size_t count;
    /* It is stored because each Lua module has its own copy of this code, at another address, and a
     * tree may pass from one module to another. */
    uint64_t seed;
};

/* ---- buckets ---- */

static struct buckets buckets_new(size_t count)
{
    size_t size = count * sizeof(struct bucket);
    return (struct buckets){size < MEMORY_HUGE_PAGE ? pool_alloc(size) : memory_map(size, true),
                            count};
}

static void buckets_free(struct buckets *buckets)
{
    size_t size = buckets->count * sizeof(struct bucket);
    if (buckets->at) (size < MEMORY_HUGE_PAGE ? pool_free : memory_unmap)(buckets->at, size);
    *buckets = (struct buckets){0};
}

static uint64_t hash_of(const struct hash_index *index, struct slice key)
{
    return hash_seeded(key.data, key.size, index->seed);
}

static uint64_t tag_of(uint64_t hash)
{
    return (hash & 0x7f) | 0x80;
}

static struct bucket *home(const struct buckets *in, uint64_t hash)
{
    return &in->at[(hash >> 32) * in->count >> 32];
}

static struct bucket *after(const struct buckets *in, struct bucket *bucket)
{
    return bucket + 1 < in->at + in->count ? bucket + 1 : in->at;
}

/* Returns a set of slots: the highest bit of each byte that equals `tag`. */
static uint64_t slots_with(const struct bucket *bucket, uint64_t tag)
{
    uint64_t differs = bucket->tags ^ tag * EACH_SLOT, low = 0x7f * EACH_SLOT;
    return ~(((differs & low) + low) | differs) & 0x80 * EACH_SLOT;
}

static unsigned first_of(uint64_t slots)
{
    return (unsigned)__builtin_ctzll(slots) / 8;
}

/* Returns the slot that points to the key's item, or null if there is none. */
static inline struct state_item **find(const struct buckets *in, uint64_t hash, struct slice key)
{
    if (!in->at) return NULL;
    struct bucket *bucket = home(in, hash);
    for (size_t left = in->count; left > 0; left--, bucket = after(in, bucket)) {
        for (uint64_t slots = slots_with(bucket, tag_of(hash)); slots; slots &= slots - 1) {
            struct state_item **slot = &bucket->items[first_of(slots)];
            if (slice_equal(item_bytes(*slot), key)) return slot;
        }
        if (bucket->tags < ONE_PASSED) break;
    }
    return NULL;
}

static void put(struct buckets *in, uint64_t hash, struct state_item *item)
{
    struct bucket *bucket = home(in, hash);
    for (; !slots_with(bucket, 0); bucket = after(in, bucket)) {
        if (bucket->tags < MANY_PASSED) bucket->tags += ONE_PASSED;
    }
    unsigned slot = first_of(slots_with(bucket, 0));
    bucket->tags |= tag_of(hash) << 8 * slot;
    bucket->items[slot] = item;
}

static bool take(struct buckets *in, uint64_t hash, struct slice key)
{
    struct state_item **slot = find(in, hash, key);
    if (!slot) return false;
    struct bucket *found = &in->at[((uintptr_t)slot - (uintptr_t)in->at) / sizeof *found];
    found->tags &= ~(UINT64_C(0xff) << 8 * (slot - found->items));
    for (struct bucket *bucket = home(in, hash); bucket != found; bucket = after(in, bucket)) {
        if (bucket->tags < MANY_PASSED) bucket->tags -= ONE_PASSED;
    }
    return true;
}

/* ---- growing ---- */

/* Doubles the buckets, or approaches the size for the announced items, so that few of them ever
 * move. */
static void grow(struct hash_index *index, uint32_t announced)
{
    size_t count = announced / 9 * 2, current = index->current.count;
    while (count > current * GROWTH_MAX)
        count /= GROWTH_MAX / 2;
    assert(!index->previous.at);
    index->next = buckets_new(count > current * 2 ? count : current * 2);
    index->done = 0;
}

/* Clears a part of the new buckets. The parts are large enough that clearing ends before the
 * current buckets have gained an eighth of an item on average. */
static void clear_some(struct hash_index *index)
{
    assert(!index->previous.at);
    assert(index->done < index->next.count);
    size_t count = index->next.count * 8 / index->current.count,
           left = index->next.count - index->done;
    memset(index->next.at + index->done, 0, (count < left ? count : left) * sizeof(struct bucket));
    index->done += count;
    if (count < left) return;
    index->previous = index->current;
    index->current = index->next;
    index->next = (struct buckets){0};
    index->done = 0;
}

/* An emptied bucket keeps its count, so that searching past it still works. */
static void move_some(struct hash_index *index)
{
    assert(index->done < index->previous.count);
    struct state_item *items[MOVED * SLOTS];
    unsigned count = 0;
    for (unsigned i = 0; i < MOVED && index->done < index->previous.count; i++) {
        struct bucket *bucket = &index->previous.at[index->done++];
        for (uint64_t slots = bucket->tags & 0x80 * EACH_SLOT; slots; slots &= slots - 1) {
            items[count] = bucket->items[first_of(slots)];
            __builtin_prefetch(items[count++]);
        }
        bucket->tags &= MANY_PASSED;
    }
    for (unsigned i = 0; i < count; i++)
        put(&index->current, hash_of(index, item_bytes(items[i])), items[i]);
    if (index->done == index->previous.count) buckets_free(&index->previous);
}

static void continue_growing(struct hash_index *index)
{
    if (index->previous.at) move_some(index);
    if (index->next.at) clear_some(index);
}

/* ---- items ---- */

struct hash_index *hash_index_new(const struct state_node *root)
{
    struct hash_index *index = pool_alloc(sizeof *index);
    *index =
        (struct hash_index){.current = buckets_new(BUCKETS_FIRST),
                            .seed = (uintptr_t)index ^ (uint64_t)(uintptr_t)hash_index_new << 24};
    memset(index->current.at, 0, BUCKETS_FIRST * sizeof(struct bucket));
    struct btree_position at = btree_seek(root, NULL, false, false);
    for (; at.leaf; at = btree_step(at, false))
        hash_index_insert(index, btree_item(at), 0);
    return index;
}

void hash_index_free(struct hash_index *index)
{
    if (!index) return;
    buckets_free(&index->current);
    buckets_free(&index->previous);
    buckets_free(&index->next);
    pool_free(index, sizeof *index);
}

struct state_item **hash_index_find(const struct hash_index *index, struct slice key)
{
    uint64_t hash = hash_of(index, key);
    struct state_item **slot = find(&index->current, hash, key);
    return slot ? slot : find(&index->previous, hash, key);
}

void hash_index_prefetch(const struct hash_index *index, struct slice key)
{
    __builtin_prefetch(home(&index->current, hash_of(index, key)));
}

void hash_index_insert(struct hash_index *index, struct state_item *item, uint32_t announced)
{
    if (++index->count > index->current.count * 11 / 2 && !index->next.at) grow(index, announced);
    put(&index->current, hash_of(index, item_bytes(item)), item);
    continue_growing(index);
}

void hash_index_remove(struct hash_index *index, const struct state_item *item)
{
    struct slice key = item_bytes(item);
    uint64_t hash = hash_of(index, key);
    bool found = take(&index->current, hash, key) || take(&index->previous, hash, key);
    assert(found);
    assert(index->count > 0);
    index->count--;
    continue_growing(index);
}
