/* See stack.h. */
#include "node/tables/reading/stack.h"

#include "base/memory.h"

#include <stdio.h>
#include <sys/mman.h>
#include <sys/resource.h>

#define MIB             ((size_t)1 << 20)
#define STACK_BYTES_MIN (8 * MIB)
/* The top of a stack, which select_stack_trim leaves alone. It also has thread-local variables. */
#define KEPT_BYTES    (2 * MIB)
#define SPACE_DIVISOR 64 /* a stack takes at most this fraction of a limited address space */
/* Each level of SQLite's recursion visits a node of the parse tree, and its frames take less than
 * this multiple of the node's size. */
#define STACK_PER_TREE_BYTE 8

struct start {
    void (*run)(void *context);
    void *context;
    size_t stack_bytes;
};

/* of this thread, if select_stack_start has started it */
static thread_local size_t stack_bytes = STACK_BYTES_MIN;

/* Returns true if Linux charges all of a stack to the machine's memory, even if it is not used. */
static bool is_overcommit_strict(void)
{
    FILE *file = fopen("/proc/sys/vm/overcommit_memory", "re");
    if (file == NULL) return false;
    const bool is_strict = fgetc(file) == '2';
    fclose(file);
    return is_strict;
}

static size_t fit_limit(size_t bytes, rlim_t limit)
{
    return limit / SPACE_DIVISOR < bytes ? limit / SPACE_DIVISOR : bytes;
}

/* Stacks that merely fit into a limit could leave too little of it for the heap. */
static size_t affordable_bytes(void)
{
    size_t bytes = SELECT_STACK_BYTES;
    struct rlimit limit;
    if (getrlimit(RLIMIT_AS, &limit) == 0) bytes = fit_limit(bytes, limit.rlim_cur);
    if (getrlimit(RLIMIT_DATA, &limit) == 0) bytes = fit_limit(bytes, limit.rlim_cur);
    if (is_overcommit_strict()) bytes = memory_fraction(SPACE_DIVISOR, bytes);
    return bytes > STACK_BYTES_MIN ? bytes / MIB * MIB : STACK_BYTES_MIN;
}

static void *thread_main(void *context)
{
    const struct start start = *(struct start *)context;
    memory_free(context);
    stack_bytes = start.stack_bytes;
    start.run(start.context);
    return NULL;
}

static bool try_start(pthread_t *thread, struct start start)
{
    pthread_attr_t attributes;
    if (pthread_attr_init(&attributes) != 0) return false;
    struct start *copy = memory_alloc(sizeof *copy);
    *copy = start;
    const bool started = pthread_attr_setstacksize(&attributes, start.stack_bytes) == 0 &&
                         pthread_create(thread, &attributes, thread_main, copy) == 0;
    if (!started) memory_free(copy);
    pthread_attr_destroy(&attributes);
    return started;
}

size_t select_stack_start(pthread_t *thread, void (*run)(void *context), void *context)
{
    const size_t bytes = affordable_bytes();
    if (try_start(thread, (struct start){run, context, bytes})) return bytes;
    return try_start(thread, (struct start){run, context, STACK_BYTES_MIN}) ? STACK_BYTES_MIN : 0;
}

void select_stack_call(void (*run)(void *context), void *context)
{
    pthread_t thread;
    if (select_stack_start(&thread, run, context) > 0)
        pthread_join(thread, NULL);
    else
        run(context);
}

int64_t select_stack_compile_bytes_max(void)
{
    return stack_bytes == SELECT_STACK_BYTES ? INT64_MAX
                                             : (int64_t)(stack_bytes / STACK_PER_TREE_BYTE);
}

void select_stack_trim(void)
{
    pthread_attr_t attributes;
    void *bottom;
    size_t size;
    if (pthread_getattr_np(pthread_self(), &attributes) != 0) return;
    if (pthread_attr_getstack(&attributes, &bottom, &size) == 0)
        (void)madvise(bottom, size - KEPT_BYTES, MADV_DONTNEED);
    pthread_attr_destroy(&attributes);
}
