/*
 * Finds idempotency keys: a hash table from the hash of a key to its position in the queue
 * (idempotency.h). The index is not replicated, and no result depends on its layout.
 *
 * It has many shards, each an array with linear probing that is rebuilt on its own. So growing or
 * shrinking takes only microseconds at a time, even with millions of keys. Nothing is ever removed.
 * Positions before `first`, the head of the queue, are ignored, and left out when their shard is
 * rebuilt.
 */
#ifndef MOONCLAVE_REPLICATED_REPLICA_SESSIONS_KEY_INDEX_H
#define MOONCLAVE_REPLICATED_REPLICA_SESSIONS_KEY_INDEX_H

#include <stddef.h>
#include <stdint.h>

/* Initialize this struct with zeros. */
struct key_index {
    struct key_shard *shards; /* null before the first key */
    size_t capacity;          /* the slots of all shards, of 8 bytes each */
    unsigned next_shrunk;     /* the shard that key_index_shrink rebuilds next */
};

void key_index_deinit(struct key_index *index);
void key_index_add(struct key_index *index, uint64_t hash, uint64_t position, uint64_t first);

/* Rebuilds one shard if the index is far too large for `count` keys. Returns true if it did. */
bool key_index_shrink(struct key_index *index, uint64_t count, uint64_t first);

/* A search yields every position from `first` on that was added with this hash, and rarely another
 * one. It is valid until the index changes. */
struct key_search {
    const struct key_shard *shard; /* null: the index has nothing for this hash */
    uint64_t first;
    uint32_t tag, at;
};
struct key_search key_index_search(const struct key_index *index, uint64_t hash, uint64_t first);
bool key_search_next(struct key_search *search, uint64_t *position);

#endif
