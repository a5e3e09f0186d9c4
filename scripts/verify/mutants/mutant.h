/*
 * What the copy with the named mutants asks (named.lua): MUTANT("stale_read") holds in a process
 * that was started with MOONCLAVE_MUTANT=stale_read. The compiler includes this by itself (the
 * Makefile's MUTANTS=1).
 */
#ifndef MOONCLAVE_MUTANT_H
#define MOONCLAVE_MUTANT_H

#include <stdlib.h>
#include <string.h>

/* Each use reads the environment once. */
#define MUTANT(name) \
    __extension__({ \
        static int on = -1; \
        if (on < 0) on = mutant_is_on(name); \
        on != 0; \
    })

static inline bool mutant_is_on(const char *name)
{
    const char *wanted = getenv("MOONCLAVE_MUTANT");
    return wanted != NULL && strcmp(wanted, name) == 0;
}

#endif
