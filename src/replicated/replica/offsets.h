/*
 * Offsets that keep the numbers of a cluster apart from those of other clusters.
 *
 * Apps hand out ctx.new_id(), ctx.index, ctx.term and task.term as ids, revisions and fencing
 * tokens, and clients hold session ids. These numbers outlive the log that they come from. A backup
 * may be restored into a cluster with a much shorter log, and `moonclave repair recover` continues
 * from a log that lacks its newest entries. So an offset is added to each of them.
 *
 * The fence offset is added to indexes and terms, and new ids are above it. It is 0 in a new
 * cluster, and grows with each restore and recovery, and when an export is imported. It must then
 * exceed numbers that are not known here: those that the previous cluster gave out after the
 * backup, and those of other clusters that were made from its backups. The replicated time bounds
 * them, because no cluster appends more than a million entries a second for long, or gives out that
 * many ids.
 *
 * The session offset is added to the index of the entry that opens a session. It is drawn at random
 * when a cluster gets its first app, and again when it is recovered. So ids never repeat within a
 * cluster, and two clusters use ranges that are far apart, even if they run at the same time.
 *
 * JSON clients read all these numbers as doubles, so they stay below 2^53. The fence offset grows
 * by 3.2 * 10^13 a year from 2026 on, up to 2^52, and by 2^32 for each restore or recovery, which
 * leaves space for a million of them.
 */
#ifndef MOONCLAVE_REPLICATED_REPLICA_OFFSETS_H
#define MOONCLAVE_REPLICATED_REPLICA_OFFSETS_H

#include "raft/types/types.h"

/* The last known entry of a history that may have continued elsewhere: the end of a backup, or of a
 * recovered log. */
struct history_end {
    uint64_t fence_offset;
    raft_index index;
    raft_term term;
    uint64_t time_ms; /* replicated */
};

/* Returns the fence offset for a cluster that continues that history at the replicated time
 * `now_ms`. */
uint64_t fence_offset_after(const struct history_end *end, uint64_t now_ms);

/* Returns the fence offset for one entry that a tool appends to that history. Its numbers are above
 * those that the history may have reached elsewhere, and below those of a later restore. */
uint64_t fence_offset_between(const struct history_end *end, uint64_t now_ms);

/* Returns the session offset for the random `seed` of an entry. It is less than 2^50. */
uint64_t session_offset_of(uint64_t seed);

#endif
