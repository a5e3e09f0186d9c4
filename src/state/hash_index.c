/*
 * Points: a hash table of a table's string items, in addition to the tree that orders them, once the tree has more than
 * one leaf. A lookup then reads one bucket and one item instead of descending.
 *
 * A bucket is a cache line with seven items and seven bits of each one's hash. An item whose bucket is full goes to the
 * next one with room. Each bucket counts the items that went past it, so a search knows where to end.
 *
 * The table grows in small steps with every change, because growing at once would stall the node. First the new buckets
 * are cleared, which touches their pages one after the other. Then the items move.
 *
 * Nothing here is visible outside: neither the order nor the seed (two addresses, against prepared collisions).
 */
#include "state/internal.h"

#include "base/hash.h"
#include "base/memory.h"

#include <assert.h>
#include <string.h>

#define PLACES        7
#define BUCKETS_FIRST 8
#define MOVED         4  /* old buckets emptied with each change */
#define BELIEVED      32 /* for announced items the table grows by at most this factor at once */
#define EACH_PLACE    UINT64_C(0x01010101010101)
#define ONE_PASSED    (UINT64_C(1) << 56)
#define MANY_PASSED   (255 * ONE_PASSED) /* the count stays there */

struct bucket {
    uint64_t marks; /* a byte for each place, 0: free. The highest byte counts the items that went past */
    struct state_item *items[PLACES];
};

struct buckets {
    struct bucket *at; /* null: none */
    size_t count;
};

struct state_points {
    struct buckets now;
    struct buckets before; /* being emptied */
    struct buckets next;   /* being cleared */
    size_t done;           /* buckets emptied or cleared */
    size_t count;
};

/* ---- buckets ---- */

static struct buckets buckets_new(size_t count)
{
    size_t size = count * sizeof(struct bucket);
    return (struct buckets){size < MEMORY_HUGE_PAGE ? pool_alloc(size) : memory_map(size, true), count};
}

static void buckets_free(struct buckets *buckets)
{
    size_t size = buckets->count * sizeof(struct bucket);
    if (buckets->at) (size < MEMORY_HUGE_PAGE ? pool_free : memory_unmap)(buckets->at, size);
    *buckets = (struct buckets){0};
}

static uint64_t hash_of(const struct state_points *points, struct slice key)
{
    return hash_seeded(key.data, key.size, (uintptr_t)points ^ (uint64_t)(uintptr_t)points_new << 24);
}

static uint64_t mark_of(uint64_t hash)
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

/* A set of places: the highest bit of each byte that equals `mark`. */
static uint64_t places_with(const struct bucket *bucket, uint64_t mark)
{
    uint64_t differs = bucket->marks ^ mark * EACH_PLACE, low = 0x7f * EACH_PLACE;
    return ~(((differs & low) + low) | differs) & 0x80 * EACH_PLACE;
}

static unsigned first_of(uint64_t places)
{
    return (unsigned)__builtin_ctzll(places) / 8;
}

/* Null: not found. */
static inline struct state_item **find(const struct buckets *in, uint64_t hash, struct slice key)
{
    if (!in->at) return NULL;
    struct bucket *bucket = home(in, hash);
    for (size_t left = in->count; left > 0; left--, bucket = after(in, bucket)) {
        for (uint64_t places = places_with(bucket, mark_of(hash)); places; places &= places - 1) {
            struct state_item **place = &bucket->items[first_of(places)];
            if (slice_equal(item_bytes(*place), key)) return place;
        }
        if (bucket->marks < ONE_PASSED) break;
    }
    return NULL;
}

static void put(struct buckets *in, uint64_t hash, struct state_item *item)
{
    struct bucket *bucket = home(in, hash);
    for (; !places_with(bucket, 0); bucket = after(in, bucket)) {
        if (bucket->marks < MANY_PASSED) bucket->marks += ONE_PASSED;
    }
    unsigned place = first_of(places_with(bucket, 0));
    bucket->marks |= mark_of(hash) << 8 * place;
    bucket->items[place] = item;
}

static bool take(struct buckets *in, uint64_t hash, struct slice key)
{
    struct state_item **place = find(in, hash, key);
    if (!place) return false;
    struct bucket *found = &in->at[((uintptr_t)place - (uintptr_t)in->at) / sizeof *found];
    found->marks &= ~(UINT64_C(0xff) << 8 * (place - found->items));
    for (struct bucket *bucket = home(in, hash); bucket != found; bucket = after(in, bucket)) {
        if (bucket->marks < MANY_PASSED) bucket->marks -= ONE_PASSED;
    }
    return true;
}

/* ---- growing ---- */

/* Doubles; or approaches the size for the announced items so that few of them ever move. */
static void grow(struct state_points *points, uint32_t announced)
{
    size_t count = announced / 9 * 2, now = points->now.count;
    while (count > now * BELIEVED) count /= BELIEVED / 2;
    assert(!points->before.at);
    points->next = buckets_new(count > now * 2 ? count : now * 2);
    points->done = 0;
}

/* Is complete before the current buckets have gained an eighth of an item each. */
static void clear_some(struct state_points *points)
{
    size_t count = points->next.count * 8 / points->now.count, left = points->next.count - points->done;
    memset(points->next.at + points->done, 0, (count < left ? count : left) * sizeof(struct bucket));
    points->done += count;
    if (count < left) return;
    *points = (struct state_points){.now = points->next, .before = points->now, .count = points->count};
}

/* An emptied bucket keeps its count, so that searching past it still works. */
static void move_some(struct state_points *points)
{
    struct state_item *items[MOVED * PLACES];
    unsigned count = 0;
    for (unsigned i = 0; i < MOVED && points->done < points->before.count; i++) {
        struct bucket *bucket = &points->before.at[points->done++];
        for (uint64_t places = bucket->marks & 0x80 * EACH_PLACE; places; places &= places - 1) {
            items[count] = bucket->items[first_of(places)];
            __builtin_prefetch(items[count++]);
        }
        bucket->marks &= MANY_PASSED;
    }
    for (unsigned i = 0; i < count; i++) put(&points->now, hash_of(points, item_bytes(items[i])), items[i]);
    if (points->done == points->before.count) buckets_free(&points->before);
}

static void go_on(struct state_points *points)
{
    if (points->before.at) move_some(points);
    if (points->next.at) clear_some(points);
}

/* ---- items ---- */

struct state_points *points_new(const struct state_node *root)
{
    struct state_points *points = pool_alloc(sizeof *points);
    *points = (struct state_points){.now = buckets_new(BUCKETS_FIRST)};
    memset(points->now.at, 0, BUCKETS_FIRST * sizeof(struct bucket));
    struct order_place at = order_seek(root, NULL, false, false);
    for (; at.leaf; at = order_step(at, false)) points_insert(points, order_item(at), 0);
    return points;
}

void points_free(struct state_points *points)
{
    if (!points) return;
    buckets_free(&points->now);
    buckets_free(&points->before);
    buckets_free(&points->next);
    pool_free(points, sizeof *points);
}

struct state_item **points_find(const struct state_points *points, struct slice key)
{
    uint64_t hash = hash_of(points, key);
    struct state_item **place = find(&points->now, hash, key);
    return place ? place : find(&points->before, hash, key);
}

void points_expect(const struct state_points *points, struct slice key)
{
    __builtin_prefetch(home(&points->now, hash_of(points, key)));
}

void points_expect_item(const struct state_points *points, struct slice key)
{
    uint64_t hash = hash_of(points, key);
    const struct bucket *bucket = home(&points->now, hash);
    uint64_t places = places_with(bucket, mark_of(hash));
    const char *next = places ? (const char *)bucket->items[first_of(places)] : (const char *)bucket;
    __builtin_prefetch(next);
    __builtin_prefetch(next + 64); /* the rest of the item, or the next bucket */
}

void points_insert(struct state_points *points, struct state_item *item, uint32_t announced)
{
    if (++points->count > points->now.count * 11 / 2 && !points->next.at) grow(points, announced);
    put(&points->now, hash_of(points, item_bytes(item)), item);
    go_on(points);
}

void points_remove(struct state_points *points, const struct state_item *item)
{
    struct slice key = item_bytes(item);
    uint64_t hash = hash_of(points, key);
    bool found = take(&points->now, hash, key) || take(&points->before, hash, key);
    assert(found);
    (void)found;
    points->count--;
    go_on(points);
}
