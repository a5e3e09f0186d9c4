/*
 * Finds duplicates among more keys than fit in memory, for imports. The keys are in a temporary
 * database of SQLite, which is in $TMPDIR, and is deleted even if the process is killed. Up to
 * 32 MiB of it are in memory.
 */
#ifndef MOONCLAVE_NODE_STORE_SEEN_KEYS_H
#define MOONCLAVE_NODE_STORE_SEEN_KEYS_H

#include "base/buffer.h"
#include "base/error.h"

/* A struct of zeros has no keys. */
struct seen_keys {
    struct sqlite3 *db;
    struct sqlite3_stmt *insert, *select, *update;
};

/* Adds a key, which is not empty, with the number of its line. Sets *earlier to the number that it
 * replaces, or to 0. Fails with IO, after which only seen_keys_deinit may be called. */
enum error_code seen_keys_add(struct seen_keys *keys, struct slice key, int64_t line,
                              int64_t *earlier, struct error *error);
/* Sets *line to the number with which the key was last added, or to 0. Fails in the same way. */
enum error_code seen_keys_find(struct seen_keys *keys, struct slice key, int64_t *line,
                               struct error *error);
void seen_keys_deinit(struct seen_keys *keys);

#endif
