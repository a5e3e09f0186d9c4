/*
 * Sorts more values than fit in memory, by the bytes of their keys. Runs of 16 MiB are sorted in
 * memory and written to a temporary file, and are then merged in one pass.
 */
#ifndef MOONCLAVE_TOOLS_BINDINGS_IMPORT_SORTER_H
#define MOONCLAVE_TOOLS_BINDINGS_IMPORT_SORTER_H

#include "base/buffer.h"

#include <stdio.h>

/* A struct of zeros has no values. */
struct sorter {
    FILE *file;
    int failure;                  /* the first errno. The values are incomplete after it */
    struct buffer items, entries; /* of the run that is still in memory */
    struct buffer runs;           /* a heap, once the first value has been taken */
    bool is_merging;
};

void sorter_add(struct sorter *sorter, struct slice key, struct slice value); /* Copies both. */
/* Returns the next value, which is valid until the next call. Returns no bytes after the last value
 * or a failure. No value may be added after the first call. */
struct slice sorter_next(struct sorter *sorter);
void sorter_deinit(struct sorter *sorter); /* Also makes it empty again. */

#endif
