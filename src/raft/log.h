/*
 * The core's in-memory record of the log. It knows the index and term of every entry, but holds
 * only the newest entries (the tail).
 *
 * - Terms of the whole log are kept as runs (first index, term): a log of a million entries and
 *   three terms is three runs. The base is the entry before the first: index 0, or where the log
 *   was compacted. The snapshot's index is the base or, while entries are kept for slow followers,
 *   after it.
 * - The tail is a ring of the newest entries, one slot per index (index modulo capacity), each with
 *   a reference to its payload. Everything not yet durable or not yet committed is in it. So are
 *   entries that are not applied or that a follower lacks, up to a limit (raft.c). Older
 *   entries are on the disk only.
 * - Every CONFIGURATION entry after the snapshot is kept decoded. The effective configuration is
 *   the last of them, or the snapshot's. It is always derived from the log, and never stored
 *   separately.
 *
 * The log does not know which entries are durable. gate.h tracks that.
 */
#ifndef MOONCLAVE_RAFT_LOG_H
#define MOONCLAVE_RAFT_LOG_H

#include "base/error.h"
#include "raft/types/types.h"

struct raft_log_configuration {
    raft_index index;
    struct raft_configuration configuration;
};

struct raft_log_run {
    raft_index first;
    raft_term term;
    uint64_t chain; /* of its first entry; 0: the run was loaded from the disk */
};

struct raft_log {
    struct raft_log_base base; /* the entry before the first */
    bool base_chain_known;     /* false: the log was cut at an entry that only the disk had */
    struct raft_log_configuration snapshot_configuration;

    raft_index last_index; /* base.index when empty */
    uint64_t last_chain;
    uint64_t last_time_ms;
    /* Whether last_chain and last_time_ms are valid: false from a truncation to the next append. */
    bool last_known;
    struct raft_log_run *runs; /* the first may begin before the log does */
    size_t run_count, run_capacity;
    struct raft_log_configuration *configurations;
    size_t configuration_count, configuration_capacity;
    uint64_t configuration_changes; /* counts every change of the effective configuration */

    struct raft_entry *ring;
    size_t ring_capacity; /* a power of two, or 0 */
    size_t tail_count;    /* the tail is last_index - tail_count + 1 ... last_index */
    size_t tail_bytes;
};

void raft_log_deinit(struct raft_log *log); /* drops every reference */
/* Loads the durable state into a zeroed log. Returns CORRUPT or VERSION, with a message, if the
 * state is inconsistent or cannot be decoded. */
enum error_code raft_log_load(struct raft_log *log, const struct raft_durable *durable,
                              struct error *error);

/* Returns the term of the entry at `index`, or 0 if the index is 0 or the term is unknown. */
raft_term raft_log_term_at(const struct raft_log *log, raft_index index);
raft_term raft_log_last_term(const struct raft_log *log);
/* Returns the largest index up to `index` whose term is at most `term`, and at least the base's
 * index. This is the last place where a log that has `term` at `index` could agree with this
 * log. */
raft_index raft_log_last_at_most(const struct raft_log *log, raft_index index, raft_term term);
/* Sets *chain to the chain value of the entry at `index`. Returns false if the value is not in
 * memory. */
bool raft_log_chain_at(const struct raft_log *log, raft_index index, uint64_t *chain);

/* Returns the effective configuration, and sets *index to its index unless `index` is null. */
const struct raft_configuration *raft_log_configuration(const struct raft_log *log,
                                                        raft_index *index);
/* Returns the configuration before the effective one, or the effective one if there is no other. */
const struct raft_configuration *raft_log_configuration_before(const struct raft_log *log);
/* Returns the configuration in force at `index`, which must not be before the snapshot. Sets *at to
 * the configuration's index unless `at` is null. */
const struct raft_configuration *raft_log_configuration_at(const struct raft_log *log,
                                                           raft_index index, raft_index *at);

/* Returns the first index of the tail, or last_index + 1 if the tail is empty. */
raft_index raft_log_tail_first(const struct raft_log *log);
/* Returns the entry at `index`, or null if it is not in the tail. */
const struct raft_entry *raft_log_entry(const struct raft_log *log, raft_index index);
/* Returns entries of the tail from `first` on that are contiguous in memory: up to `last` and
 * max_bytes, but at least one. Returns fewer where the ring wraps: call again for the rest. */
const struct raft_entry *raft_log_slice(const struct raft_log *log, raft_index first,
                                        raft_index last, size_t max_bytes, size_t *count);

/* Appends at last_index + 1 and takes a reference to the payload (or copies a borrowed one).
 * `entry` carries term, index and chain. Returns CORRUPT or VERSION, and changes nothing, if the
 * entry is a configuration that cannot be decoded. */
enum error_code raft_log_append(struct raft_log *log, const struct raft_entry *entry,
                                struct error *error);
/* Removes every entry from `from` on (within the log). An append must follow: until then last_chain
 * is unknown. */
void raft_log_truncate(struct raft_log *log, raft_index from);
/* Drops entries up to `limit` from the tail, oldest first, until it has no more than bytes_max. */
void raft_log_trim(struct raft_log *log, raft_index limit, size_t bytes_max);

/* Records that a snapshot was taken at an index within the log. Its configuration is in force if no
 * later entry holds one. */
void raft_log_snapshot(struct raft_log *log, const struct raft_snapshot_meta *meta);
/* Forgets the entries up to `index`, which a snapshot covers. */
void raft_log_compact(struct raft_log *log, raft_index index);
/* Replaces the log with an empty log that follows meta->index. The snapshot's configuration must be
 * valid. */
void raft_log_install(struct raft_log *log, const struct raft_snapshot_meta *meta);

/* Takes a reference to the payload, or copies a borrowed one. */
void raft_log_keep_payload(struct raft_entry *entry);

#endif
