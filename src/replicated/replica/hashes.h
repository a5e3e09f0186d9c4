/*
 * The hashes of the state after the recent entries. Nodes compare them with each other, and a
 * replay compares them with the hashes that the first run has recorded
 * (node/host/entries/recorded.c). They decide no outcome.
 */
#ifndef MOONCLAVE_REPLICATED_REPLICA_HASHES_H
#define MOONCLAVE_REPLICATED_REPLICA_HASHES_H

#include "base/error.h"
#include "raft/types/types.h"

/* The replica keeps the hashes of the last HASHES_KEPT entries, and of the last HASHES_KEPT entries
 * whose index is a multiple of HASH_STRIDE. */
#define HASHES_KEPT 4096
#define HASH_STRIDE 1024

struct hashes {
    raft_index first;       /* no hash is known before this entry */
    uint64_t before_timers; /* the hash before the timers of the next entry fired */
    uint64_t newest[HASHES_KEPT], strides[HASHES_KEPT];
};

/* Records the state's hash after the entry at `index`. */
static inline void hashes_add(struct hashes *hashes, raft_index index, uint64_t hash)
{
    hashes->newest[index % HASHES_KEPT] = hash;
    if (index % HASH_STRIDE == 0) hashes->strides[index / HASH_STRIDE % HASHES_KEPT] = hash;
}

/* Gets the hash that was recorded for `index`, where `applied` is the last index that has one.
 * Returns false if the hash is not known. */
bool hashes_find(const struct hashes *hashes, raft_index applied, raft_index index, uint64_t *hash);

/* Sets the error for a replay whose hash after `index` is not the recorded one. Returns VERSION. */
enum error_code hashes_differ(raft_index index, uint64_t hash, uint64_t recorded,
                              struct error *error);

#endif
