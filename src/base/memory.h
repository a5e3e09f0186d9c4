/*
 * Allocation that succeeds or stops the program. A node without memory cannot keep its promises, so it reports that and
 * aborts, rather than continue with wrong answers. Callers need no null checks. Sizes are in bytes.
 */
#ifndef MOONCLAVE_BASE_MEMORY_H
#define MOONCLAVE_BASE_MEMORY_H

#include <stdbool.h>
#include <stddef.h>

void *memory_alloc(size_t size);                              /* uninitialised */
void *memory_zero(size_t count, size_t size);                 /* zeroed; overflow-checked */
void *memory_resize(void *memory, size_t count, size_t size); /* realloc of count * size, overflow-checked */
/* Returns the array with capacity for one more item after `count`; a full array doubles. `size` is that of an item. */
void *memory_grow(void *items, size_t count, size_t *capacity, size_t size);
void *memory_try_resize(void *memory, size_t size); /* may fail: null, and `memory` is unchanged */
char *memory_copy_text(const char *text);
void memory_free(void *memory);

/* Zeroed pages from the system, at a multiple of MEMORY_HUGE_PAGE. `huge` asks for huge pages, or for small ones. */
#define MEMORY_HUGE_PAGE ((size_t)2 << 20)
void *memory_map(size_t size, bool huge);
void memory_unmap(void *memory, size_t size);

/* Reports that `size` bytes could not be allocated, and aborts. For libraries that allocate by themselves. */
_Noreturn void memory_fail(size_t size);

#endif
