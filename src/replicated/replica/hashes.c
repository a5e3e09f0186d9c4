/* The recent hashes of the state. See hashes.h. */
#include "replicated/replica/hashes.h"

#include <inttypes.h>

bool hashes_find(const struct hashes *hashes, raft_index applied, raft_index index, uint64_t *hash)
{
    if (index < hashes->first || index > applied) return false;
    if (applied - index < HASHES_KEPT)
        *hash = hashes->newest[index % HASHES_KEPT];
    else if (index % HASH_STRIDE == 0 && (applied - index) / HASH_STRIDE < HASHES_KEPT)
        *hash = hashes->strides[index / HASH_STRIDE % HASHES_KEPT];
    else
        return false;
    return true;
}

enum error_code hashes_differ(raft_index index, uint64_t hash, uint64_t recorded,
                              struct error *error)
{
    return error_set(error, ERROR_VERSION,
                     "the replay gives a different state: its hash after entry %" PRIu64
                     " is %016" PRIx64 ", but %016" PRIx64
                     " was recorded. Use the program that wrote this log, or see "
                     "\"A replay gives a different state\" in the guide",
                     index, hash, recorded);
}
