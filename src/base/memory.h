/*
 * Allocation that succeeds or stops the program. A node that is out of memory cannot work
 * correctly, so it reports that and aborts, rather than continue with wrong results. Callers need
 * no null checks. Sizes are in bytes.
 */
#ifndef MOONCLAVE_BASE_MEMORY_H
#define MOONCLAVE_BASE_MEMORY_H

#include <stddef.h>
#include <stdint.h>

void *memory_alloc(size_t size);              /* uninitialised */
void *memory_zero(size_t count, size_t size); /* zeroed; overflow-checked */
/* Reallocates to count * size bytes, with a check for overflow. */
void *memory_resize(void *memory, size_t count, size_t size);
/* Returns the array with capacity for one more item after `count`; a full array doubles. `size` is
 * that of an item. */
void *memory_grow(void *items, size_t count, size_t *capacity, size_t size);
char *memory_copy_text(const char *text);
void memory_free(void *memory);

/* Blocks are for the objects that every request allocates: Lua's values, waiters, blobs, jobs. Each
 * thread keeps up to 4 MiB of small freed blocks for reuse, because they are freed in bursts that
 * overflow the cache of malloc. Resizing null allocates. `size` is above 0, and block_free must get
 * the size that the block was last given. */
void *block_resize(void *block, size_t size);
/* Like block_resize, but returns null if there is no memory, and leaves `block` unchanged. */
void *block_try_resize(void *block, size_t size);
void block_free(void *block, size_t size);

/* memory_map returns zeroed pages from the system, aligned to MEMORY_HUGE_PAGE. `huge` chooses
 * between huge and small pages. */
#define MEMORY_HUGE_PAGE ((size_t)2 << 20)
void *memory_map(size_t size, bool huge);
void memory_unmap(void *memory, size_t size);
/* Changes the choice between huge and small pages for a whole mapping. */
void memory_advise_huge(void *memory, size_t size, bool huge);
/* Returns whole pages of a mapping to the system. They can be used again, with an unknown
 * content. */
void memory_release(void *memory, size_t size);

/* Frees this thread's cached blocks, and returns malloc's free pages to the system. The time grows
 * with the number of free areas, and other threads cannot allocate meanwhile. */
void memory_trim(void);

/* Has malloc reuse freed blocks of up to 16 MiB, instead of returning their pages to the system. */
void memory_keep_freed(void);

/* Records how much memory this process may use; 0: not known. `free_bytes` returns how much of it
 * is free at the moment. Call it before threads start. */
void memory_set_limit(uint64_t bytes, uint64_t (*free_bytes)(void));
/* Returns the size for a cache or a local limit: that memory divided by `divisor`, but at most
 * `max`. It differs between nodes, so no outcome of a command may depend on it. */
uint64_t memory_fraction(unsigned divisor, uint64_t max);

/* Returns true if the system can give `bytes` more to work that has `held_bytes`, and still has a
 * reserve for the allocations that must succeed. Work that may fail, such as a query, asks whenever
 * it has grown by MEMORY_CHECK_BYTES. A call takes tens of microseconds, and far longer when memory
 * is short. */
#define MEMORY_CHECK_BYTES ((size_t)2 << 20)
bool memory_is_available(size_t bytes, size_t held_bytes);

/* Reports that `size` bytes could not be allocated, and aborts. For libraries that allocate by
 * themselves. */
_Noreturn void memory_fail(size_t size);

#endif
