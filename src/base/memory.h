/*
 * Allocation that succeeds or stops the program. A node without memory cannot keep its promises, so
 * it reports that and aborts, rather than continue with wrong answers. Callers need no null checks.
 * Sizes are in bytes.
 */
#ifndef MOONCLAVE_BASE_MEMORY_H
#define MOONCLAVE_BASE_MEMORY_H

#include <stdbool.h>
#include <stddef.h>

void *memory_alloc(size_t size);              /* uninitialised */
void *memory_zero(size_t count, size_t size); /* zeroed; overflow-checked */
/* realloc of count * size, overflow-checked */
void *memory_resize(void *memory, size_t count, size_t size);
/* Returns the array with capacity for one more item after `count`; a full array doubles. `size` is
 * that of an item. */
void *memory_grow(void *items, size_t count, size_t *capacity, size_t size);
char *memory_copy_text(const char *text);
void memory_free(void *memory);

/* Blocks are for what every request allocates: Lua's values, waiters, blobs, jobs. Each thread
 * keeps up to 4 MiB of small freed blocks for reuse, because they are freed in bursts that overflow
 * the cache of malloc. Resizing null allocates. `size` is above 0, and block_free must get the size
 * that the block was last given. */
void *block_resize(void *block, size_t size);
/* Returns null if memory is out, and leaves `block` unchanged. */
void *block_try_resize(void *block, size_t size);
void block_free(void *block, size_t size);

/* Zeroed pages from the system, at a multiple of MEMORY_HUGE_PAGE. `huge` asks for huge pages, or
 * for small ones. */
#define MEMORY_HUGE_PAGE ((size_t)2 << 20)
void *memory_map(size_t size, bool huge);
void memory_unmap(void *memory, size_t size);
/* Changes that choice for a whole mapping. */
void memory_advise_huge(void *memory, size_t size, bool huge);
/* Returns whole pages of a mapping to the system. They can be used again, with an unknown
 * content. */
void memory_release(void *memory, size_t size);

/* Returns to the system the pages that malloc holds free, and this thread's unused blocks before
 * that. The time grows with the number of free areas, and other threads cannot allocate
 * meanwhile. */
void memory_trim(void);

/* Reports that `size` bytes could not be allocated, and aborts. For libraries that allocate by
 * themselves. */
_Noreturn void memory_fail(size_t size);

#endif
