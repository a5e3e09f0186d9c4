/*
 * The memory of all trees of a process. A small block has no header: it lies in a slab with blocks
 * of the same size. An empty slab can serve any size. Slabs are cut from chunks, and an empty chunk
 * returns to the system. So do the pages of empty slabs in other chunks, when state_release_memory
 * is called. Blocks never move.
 *
 * The first chunks have ordinary pages, which are touched only when needed, so a small state takes
 * little memory. Later chunks are huge pages: a large state causes few page faults and few TLB
 * misses.
 *
 * Under a stock Lua each C module has its own pool, and may free blocks of another module's pool.
 * That is safe, because a slab leaves a list through its own `link`. It makes the counts of a pool
 * inexact, so they may only decide when memory is returned and which pages are huge.
 *
 * Under AddressSanitizer every block comes from malloc, so that every misuse is reported.
 */
#include "replicated/state/internal.h"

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
#define STEP_SLABS   128 /* released in one call, in about a millisecond */

struct slab {
    /* among the open slabs of its size, or the empty slabs; a full slab is in no list */
    struct slab *next, **link;
    void *freed; /* each freed block points to the next */
    uint32_t size, used, capacity;

    /* The first slab of a chunk has these. Its pages are never released. */
    uint16_t chunk_used; /* slabs that are neither empty nor bare */
    bool huge;           /* the chunk has huge pages, unless slabs of it were released */
    uint64_t bare;       /* a bit for each slab without pages: it was never used, or was released */
    struct slab *next_chunk, **chunk_link; /* among the chunks that have bare slabs */
};
static_assert(sizeof(struct slab) <= SLAB_HEAD && CHUNK_SLABS == 64,
              "a slab's head has one bit for each slab");

static struct {
    struct slab *open[BLOCK_MAX / POOL_STEP + 1];
    struct slab *empty;
    size_t empty_count, chunks;
    struct slab *with_bare; /* the chunks that have bare slabs */
} pool;

static const struct state_lock *lock; /* null: only one thread uses the pool */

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

static void enlist_chunk(struct slab *chunk)
{
    chunk->next_chunk = pool.with_bare;
    chunk->chunk_link = &pool.with_bare;
    if (chunk->next_chunk) chunk->next_chunk->chunk_link = &chunk->next_chunk;
    pool.with_bare = chunk;
}

static void delist_chunk(struct slab *chunk)
{
    *chunk->chunk_link = chunk->next_chunk;
    if (chunk->next_chunk) chunk->next_chunk->chunk_link = chunk->chunk_link;
}

static struct slab *slab_at(struct slab *chunk, size_t position)
{
    return (void *)((uint8_t *)chunk + position * SLAB_BYTES);
}

/* Takes a bare slab, or the first slab of a new chunk. */
static struct slab *cut_slab(void)
{
    struct slab *chunk = pool.with_bare;
    if (!chunk) {
        bool huge = ++pool.chunks > SMALL_CHUNKS;
        chunk = memory_map(MEMORY_HUGE_PAGE, huge);
        chunk->huge = huge;
        chunk->bare = ~UINT64_C(1);
        enlist_chunk(chunk);
        return chunk;
    }
    struct slab *slab = slab_at(chunk, (size_t)__builtin_ctzll(chunk->bare));
    chunk->bare &= chunk->bare - 1;
    if (chunk->bare != 0) return slab;
    delist_chunk(chunk);
    if (chunk->huge) memory_advise_huge(chunk, MEMORY_HUGE_PAGE, true);
    return slab;
}

static __attribute__((noinline)) struct slab *open_slab(size_t size)
{
    struct slab *slab = pool.empty;
    if (slab) {
        delist(slab);
        pool.empty_count--;
    } else {
        slab = cut_slab();
    }
    start_of(slab, MEMORY_HUGE_PAGE)->chunk_used++;
    slab->freed = NULL;
    slab->used = 0;
    slab->size = (uint32_t)size;
    slab->capacity = (uint32_t)((SLAB_BYTES - SLAB_HEAD) / size);
    enlist(&pool.open[size / POOL_STEP], slab);
    return slab;
}

static void unmap_chunk(struct slab *chunk)
{
    for (size_t i = 0; i < CHUNK_SLABS; i++) {
        if (chunk->bare >> i & 1) continue;
        delist(slab_at(chunk, i));
        pool.empty_count--;
    }
    if (chunk->bare != 0) delist_chunk(chunk);
    pool.chunks--;
    memory_unmap(chunk, MEMORY_HUGE_PAGE);
}

/* A chunk's worth of empty slabs stays, so that a state of constant size makes no system calls. */
static void close_slab(struct slab *slab)
{
    struct slab *chunk = start_of(slab, MEMORY_HUGE_PAGE);
    delist(slab);
    enlist(&pool.empty, slab);
    pool.empty_count++;
    if (--chunk->chunk_used == 0 && pool.empty_count >= 2 * CHUNK_SLABS) unmap_chunk(chunk);
}

/* Without the advice, the system would fill the gaps of the chunk again to make a huge page of
 * it. */
static void release_slab(struct slab *chunk, struct slab *slab)
{
    delist(slab);
    pool.empty_count--;
    if (chunk->bare == 0) enlist_chunk(chunk);
    chunk->bare |= UINT64_C(1) << (size_t)((uint8_t *)slab - (uint8_t *)chunk) / SLAB_BYTES;
    if (chunk->huge) memory_advise_huge(chunk, MEMORY_HUGE_PAGE, false);
    memory_release(slab, SLAB_BYTES);
}

/* The first slabs of the list stay, because they are used next. */
bool state_release_memory(void)
{
    struct slab **link = &pool.empty;
    for (size_t kept = 0; *link && kept < 2 * CHUNK_SLABS; kept++)
        link = &(*link)->next;
    for (size_t released = 0; *link;) {
        struct slab *slab = *link, *chunk = start_of(slab, MEMORY_HUGE_PAGE);
        if (slab == chunk) {
            link = &slab->next;
            continue;
        }
        if (released++ == STEP_SLABS) return true;
        release_slab(chunk, slab);
    }
    return false;
}

static void *take_block(size_t size)
{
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

static void return_block(void *block, size_t size)
{
    struct slab *slab = start_of(block, SLAB_BYTES),
                **open = &pool.open[pool_round(size) / POOL_STEP];
    assert(slab->size == pool_round(size) && slab->used > 0 && block != slab->freed);
    *(void **)block = slab->freed;
    slab->freed = block;
    if (slab->used-- == slab->capacity) enlist(open, slab);
    /* the last one of a size stays open */
    if (slab->used == 0 && (slab != *open || slab->next)) close_slab(slab);
}

void state_share_memory(const struct state_lock *with)
{
    lock = with;
}

void *pool_alloc(size_t size)
{
    if (SANITIZED || size > BLOCK_MAX) return memory_alloc(size);
    if (lock) lock->acquire(lock->context);
    void *block = take_block(size);
    if (lock) lock->release(lock->context);
    return block;
}

void pool_free(void *block, size_t size)
{
    if (SANITIZED || size > BLOCK_MAX) {
        memory_free(block);
        return;
    }
    if (lock) lock->acquire(lock->context);
    return_block(block, size);
    if (lock) lock->release(lock->context);
}
