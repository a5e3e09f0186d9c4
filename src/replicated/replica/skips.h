/*
 * The SKIP entries in the log. An operator skips an entry that kills the process
 * (node/host/entries/skip.c). The payload of a SKIP is {"index": the entry to skip}.
 *
 * A SKIP comes later in the log than the entry that it names, so the owner of a replica must
 * announce it before that entry is applied. All nodes then reject a command, DEPLOY or LEVEL with
 * the same reply, and leave the state unchanged. An entry of another type keeps its own effect. The
 * timers that are due at a skipped entry end without running, because one of them may be the cause.
 *
 * The system tree lists the skipped entries, so a snapshot tells whether an entry was skipped.
 */
#ifndef MOONCLAVE_REPLICATED_REPLICA_SKIPS_H
#define MOONCLAVE_REPLICATED_REPLICA_SKIPS_H

#include "raft/types/types.h"

struct skip {
    raft_index at;    /* the index of the SKIP entry */
    raft_index index; /* the index of the entry to skip */
};

/* Zero-initialise it. */
struct skips {
    struct skip *list; /* ascending by `at` */
    size_t count, capacity;
};

void skips_deinit(struct skips *skips);
/* Announces a SKIP entry. A malformed one is ignored here, and reported when it is applied. */
void skips_add(struct skips *skips, const struct raft_entry *entry);
/* Forgets the SKIP entries from this index on, because the log no longer has them. */
void skips_truncate(struct skips *skips, raft_index from);
/* Returns the first SKIP that names this entry, or null. */
const struct skip *skips_find(const struct skips *skips, raft_index index);
/* Returns true if an entry up to `index` was skipped only after that index. A hash that was
 * recorded for the index is then obsolete. */
bool skips_invalidate(const struct skips *skips, raft_index index);

void skip_payload_encode(raft_index index, struct buffer *out);
bool skip_payload_decode(struct slice payload, raft_index *index);

#endif
