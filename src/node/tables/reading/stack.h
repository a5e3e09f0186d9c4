/*
 * Threads with a stack that is large enough for any SELECT.
 *
 * SQLite compiles a statement recursively. It limits the depth of each expression and the number of
 * terms in each compound SELECT, but these depths add up when one table of a statement uses
 * another. So the usual stack of 8 MiB is not enough.
 */
#ifndef MOONCLAVE_NODE_TABLES_READING_STACK_H
#define MOONCLAVE_NODE_TABLES_READING_STACK_H

#include <pthread.h>
#include <stddef.h>
#include <stdint.h>

/* The size of the stack, unless the system limits the address space. */
#define SELECT_STACK_BYTES ((size_t)256 << 20)

/* Calls `run` in a new thread, which the caller must join. Returns the size of its stack in bytes,
 * or 0 if the system has no thread to give. */
size_t select_stack_start(pthread_t *thread, void (*run)(void *context), void *context);

/* Calls `run` in such a thread, and waits for it. If there is none, the calling thread runs it. */
void select_stack_call(void (*run)(void *context), void *context);

/* Returns the bytes that SQLite may allocate while it compiles a statement on the calling thread,
 * or INT64_MAX if the thread has the full stack. */
int64_t select_stack_compile_bytes_max(void);

/* Returns the pages that deep calls have touched to the system. Only the function that was given to
 * select_stack_start and its direct helpers may call this, since they are at the stack's top. */
void select_stack_trim(void);

#endif
