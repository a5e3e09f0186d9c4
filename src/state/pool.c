/*
 * The memory of all trees of a process. A small block has no header: it lies in a slab with blocks of the same size.
 * An empty slab can serve any size. Slabs are cut from chunks, and an empty chunk returns to the system.
 *
 * The first chunks have ordinary pages, which are touched only when needed, so a small state takes little memory. Later
 * chunks are huge pages: a large state causes few page faults and few TLB misses.
 *
 * Under AddressSanitizer every block comes from malloc, so that every misuse is reported.
 */
#include "state/internal.h"

#include "base/memory.h"

#if defined __SANITIZE_ADDRESS__
#define SANITIZED true
#elif defined __has_feature
#define SANITIZED __has_feature(address_sanitizer)
#else
#define SANITIZED false
#endif

#define BLOCK_MAX    1024
#define SLAB_BYTES   ((size_t)32768)
#define SLAB_HEAD    64 /* a block of 64 bytes is one cache line */
#define CHUNK_SLABS  (MEMORY_HUGE_PAGE / SLAB_BYTES)
#define SMALL_CHUNKS 2

struct slab {
    struct slab *next, **link; /* among the open slabs of its size, or the empty slabs; a full slab is in no list */
    void *freed;               /* each freed block points to the next */
    uint32_t size, used, capacity;
    uint32_t chunk_used; /* in a chunk's first slab: how many of the chunk's slabs are not among the empty ones */
};

static struct {
    struct slab *open[BLOCK_MAX / POOL_STEP + 1];
    struct slab *empty;
    size_t empty_count, chunks;
    uint8_t *newest; /* chunk */
    size_t uncut;    /* slabs at its end */
} pool;

static struct slab *start_of(void *inside, size_t bytes)
{
    return (void *)((uint8_t *)inside - (uintptr_t)inside % bytes);
}

static void enlist(struct slab **list, struct slab *slab)
{
    slab->next = *list;
    slab->link = list;
    if (slab->next) slab->next->link = &slab->next;
    *list = slab;
}

static void delist(struct slab *slab)
{
    *slab->link = slab->next;
    if (slab->next) slab->next->link = slab->link;
}

static struct slab *cut_slab(void)
{
    if (pool.uncut == 0) {
        pool.newest = memory_map(MEMORY_HUGE_PAGE, ++pool.chunks > SMALL_CHUNKS);
        pool.uncut = CHUNK_SLABS;
        start_of(pool.newest, MEMORY_HUGE_PAGE)->chunk_used = CHUNK_SLABS;
    }
    return (void *)(pool.newest + (CHUNK_SLABS - pool.uncut--) * SLAB_BYTES);
}

static __attribute__((noinline)) struct slab *open_slab(size_t size)
{
    struct slab *slab = pool.empty;
    if (slab) {
        delist(slab);
        pool.empty_count--;
        start_of(slab, MEMORY_HUGE_PAGE)->chunk_used++;
    } else {
        slab = cut_slab();
    }
    slab->freed = NULL;
    slab->size = (uint32_t)size;
    slab->capacity = (uint32_t)((SLAB_BYTES - SLAB_HEAD) / size);
    enlist(&pool.open[size / POOL_STEP], slab);
    return slab;
}

/* A chunk's worth of empty slabs stays, so that a state of constant size makes no system calls. */
static void close_slab(struct slab *slab)
{
    struct slab *chunk = start_of(slab, MEMORY_HUGE_PAGE);
    delist(slab);
    enlist(&pool.empty, slab);
    pool.empty_count++;
    if (--chunk->chunk_used > 0 || pool.empty_count < 2 * CHUNK_SLABS) return;
    for (size_t i = 0; i < CHUNK_SLABS; i++) delist((void *)((uint8_t *)chunk + i * SLAB_BYTES));
    pool.empty_count -= CHUNK_SLABS;
    pool.chunks--;
    memory_unmap(chunk, MEMORY_HUGE_PAGE);
}

void *pool_alloc(size_t size)
{
    if (SANITIZED || size > BLOCK_MAX) return memory_alloc(size);
    struct slab *slab = pool.open[pool_round(size) / POOL_STEP];
    if (!slab) slab = open_slab(pool_round(size));
    void *block = slab->freed;
    if (block) {
        slab->freed = *(void **)block;
    } else {
        block = (uint8_t *)slab + SLAB_HEAD + slab->used * slab->size;
    }
    if (++slab->used == slab->capacity) delist(slab);
    return block;
}

void pool_free(void *block, size_t size)
{
    if (SANITIZED || size > BLOCK_MAX) {
        memory_free(block);
        return;
    }
    struct slab *slab = start_of(block, SLAB_BYTES), **open = &pool.open[pool_round(size) / POOL_STEP];
    assert(slab->size == pool_round(size) && slab->used > 0 && block != slab->freed);
    *(void **)block = slab->freed;
    slab->freed = block;
    if (slab->used-- == slab->capacity) enlist(open, slab);
    if (slab->used == 0 && (slab != *open || slab->next)) close_slab(slab); /* the last one of a size stays open */
}
