/* Allocation that aborts when there is no memory (see memory.h). This is the only file that calls
 * malloc. */
#include "base/memory.h"

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#ifdef __GLIBC__
#include <malloc.h>
#endif

_Noreturn void memory_fail(size_t size)
{
    fprintf(stderr, "moonclave: out of memory: %zu bytes could not be allocated\n", size);
    abort();
}

/* Size 0 allocates a byte, so that null always means failure. */
void *memory_alloc(size_t size)
{
    void *memory = malloc(size ? size : 1);
    if (!memory) memory_fail(size);
    return memory;
}

static size_t product(size_t count, size_t size)
{
    if (size && count > SIZE_MAX / size) memory_fail(SIZE_MAX);
    return count * size;
}

void *memory_zero(size_t count, size_t size)
{
    size_t bytes = product(count, size);
    void *memory = calloc(1, bytes ? bytes : 1);
    if (!memory) memory_fail(bytes);
    return memory;
}

void *memory_resize(void *memory, size_t count, size_t size)
{
    size_t bytes = product(count, size);
    void *resized = realloc(memory, bytes ? bytes : 1);
    if (!resized) memory_fail(bytes);
    return resized;
}

void *memory_grow(void *items, size_t count, size_t *capacity, size_t size)
{
    if (count < *capacity) return items;
    *capacity = *capacity == 0 ? 16 : *capacity * 2;
    return memory_resize(items, *capacity, size);
}

/* Returns a copy of the string, which the caller frees with memory_free. */
char *memory_copy_text(const char *text)
{
    size_t size = strlen(text) + 1;
    return memcpy(memory_alloc(size), text, size);
}

void memory_free(void *memory)
{
    free(memory);
}

static size_t whole_pages(size_t size)
{
    return (size + MEMORY_HUGE_PAGE - 1) / MEMORY_HUGE_PAGE * MEMORY_HUGE_PAGE;
}

/* Maps more than needed and keeps the highest aligned part. That part usually adjoins the previous
 * mapping, so the kernel merges the two. That matters because the number of mappings is limited. */
void *memory_map(size_t size, bool huge)
{
    size_t kept = whole_pages(size);
    char *mapped = mmap(NULL, kept + MEMORY_HUGE_PAGE, PROT_READ | PROT_WRITE,
                        MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (mapped == MAP_FAILED) memory_fail(size);
    size_t after = (uintptr_t)mapped % MEMORY_HUGE_PAGE, before = MEMORY_HUGE_PAGE - after;
    munmap(mapped, before);
    if (after > 0) munmap(mapped + before + kept, after);
    memory_advise_huge(mapped + before, kept, huge);
    return mapped + before;
}

void memory_advise_huge(void *memory, size_t size, bool huge)
{
#ifdef MADV_HUGEPAGE
    madvise(memory, size, huge ? MADV_HUGEPAGE : MADV_NOHUGEPAGE);
#else
    (void)memory, (void)size, (void)huge;
#endif
}

/* The system rounds the size up to whole pages, so a range that shares a page with others is left
 * alone. */
void memory_release(void *memory, size_t size)
{
    size_t page = (size_t)sysconf(_SC_PAGESIZE);
    if ((uintptr_t)memory % page == 0 && size % page == 0) madvise(memory, size, MADV_DONTNEED);
}

void memory_unmap(void *memory, size_t size)
{
    munmap(memory, whole_pages(size));
}

void memory_keep_freed(void)
{
#ifdef __GLIBC__
    mallopt(M_MMAP_THRESHOLD, 16 << 20);
    mallopt(M_TRIM_THRESHOLD, 32 << 20);
#endif
}

/* ---- the limit of the process ---- */

#define AMPLE_BYTES       (UINT64_C(2) << 30)
#define RESERVE_BYTES_MIN (UINT64_C(16) << 20)
#define RESERVE_BYTES_MAX (UINT64_C(64) << 20)

static uint64_t limit_bytes;
static uint64_t (*measure_free_bytes)(void);

/* Once it has seen large blocks, glibc keeps up to 64 MiB of freed memory for each thread. That
 * saves page faults, but a process with little memory cannot afford it. */
void memory_set_limit(uint64_t bytes, uint64_t (*free_bytes)(void))
{
    limit_bytes = bytes;
    measure_free_bytes = free_bytes;
#ifdef __GLIBC__
    if (bytes == 0 || bytes >= AMPLE_BYTES) return;
    mallopt(M_MMAP_THRESHOLD, (int)(bytes / 512));
    mallopt(M_TRIM_THRESHOLD, (int)(bytes / 256));
#endif
}

uint64_t memory_fraction(unsigned divisor, uint64_t max)
{
    return limit_bytes > 0 && limit_bytes / divisor < max ? limit_bytes / divisor : max;
}

/* Tests the limits at which allocations fail: `ulimit -d`, `ulimit -v` and strict overcommit. */
static bool can_map(size_t bytes)
{
    void *mapped = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    return mapped != MAP_FAILED && munmap(mapped, bytes) == 0;
}

/* The reserve grows with the work, because freed memory may stay with its thread and count as used.
 * With a fixed reserve, one query that has come up to it would make all later ones fail. */
bool memory_is_available(size_t bytes, size_t held_bytes)
{
    const size_t reserve = RESERVE_BYTES_MIN + (held_bytes + bytes) / 2;
    const size_t needed =
        bytes + memory_fraction(16, reserve < RESERVE_BYTES_MAX ? reserve : RESERVE_BYTES_MAX);
    if (!can_map(needed)) return false;

    /* At the limit of the machine or a control group no allocation fails: the kernel kills. */
    if (measure_free_bytes == NULL || measure_free_bytes() >= needed) return true;
    memory_trim();
    return measure_free_bytes() >= needed;
}

/* ---- recycled blocks ---- */

/* AddressSanitizer must see every block with its own size, and every free. */
#if defined(__has_feature)
#define SANITIZED __has_feature(address_sanitizer)
#elif defined(__SANITIZE_ADDRESS__)
#define SANITIZED 1
#else
#define SANITIZED 0
#endif

/* List n holds blocks of 16 n + 8 bytes, which is how glibc's malloc rounds. */
#define FREE_LISTS     64
#define FREE_BYTES_MAX ((size_t)4 << 20)

/* Each free block begins with a pointer to the next block of its list. */
static thread_local struct {
    void *lists[FREE_LISTS];
    size_t bytes;
} unused;

static size_t list_of(size_t size)
{
    return SANITIZED || size > FREE_LISTS * 16 ? FREE_LISTS : (size + 7) / 16;
}

static void *take_unused(size_t list)
{
    void **block = unused.lists[list];
    unused.lists[list] = *block;
    __builtin_prefetch(*block, 1); /* The blocks of a long list are scattered. */
    unused.bytes -= list * 16 + 8;
    return block;
}

/* This is rare. It is never inlined, so that block_free saves no registers. */
static __attribute__((noinline)) void free_unused(void)
{
    for (size_t list = 0; list < FREE_LISTS; list++) {
        while (unused.lists[list])
            free(take_unused(list));
    }
}

void *block_try_resize(void *block, size_t size)
{
    size_t list = list_of(size);
    if (list < FREE_LISTS) size = list * 16 + 8;
    if (block) return realloc(block, size);
    return list < FREE_LISTS && unused.lists[list] ? take_unused(list) : malloc(size);
}

void *block_resize(void *block, size_t size)
{
    void *resized = block_try_resize(block, size);
    if (!resized) memory_fail(size);
    return resized;
}

/* Full lists are emptied, because they may hold sizes that are no longer needed. */
void block_free(void *block, size_t size)
{
    size_t list = list_of(size);
    if (!block || list == FREE_LISTS) {
        free(block);
        return;
    }
    *(void **)block = unused.lists[list];
    unused.lists[list] = block;
    unused.bytes += list * 16 + 8;
    if (unused.bytes >= FREE_BYTES_MAX) free_unused();
}

/* By itself glibc returns only the end of a heap. The allocators of musl and macOS return free
 * pages automatically. */
void memory_trim(void)
{
    free_unused();
#ifdef __GLIBC__
    malloc_trim(0);
#endif
}
