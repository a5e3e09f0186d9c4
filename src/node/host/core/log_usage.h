/*
 * The disk space that the applied entries take, and the time that replaying them would take. These
 * figures decide when a snapshot is due, and how much of the log is kept after it.
 */
#ifndef MOONCLAVE_NODE_HOST_CORE_LOG_USAGE_H
#define MOONCLAVE_NODE_HOST_CORE_LOG_USAGE_H

#include "node/host/core/core.h"

#define LOG_PARTS   32              /* into which the samples divide trailing_bytes */
#define LOG_SAMPLES (LOG_PARTS + 1) /* one at each end of every part */

/* The number of bytes applied up to and including an entry. */
struct log_sample {
    raft_index index;
    uint64_t bytes;
};

struct log_usage {
    uint64_t total_bytes; /* the size of the entries applied since the start */
    uint64_t new_bytes;   /* the size of the entries applied since the newest snapshot */
    /* how long the entries since the beginning of the last snapshot took to apply */
    uint64_t apply_us;
    /* the last entry that a restart should not apply again: a DEPLOY that took long, or a LEVEL;
     * 0: none */
    raft_index snapshot_due;
    /* a ring whose oldest sample is at sample_at; index 0: unused */
    struct log_sample samples[LOG_SAMPLES];
    size_t sample_at;
};

/* Counts the bytes of an applied entry. */
void log_usage_note(struct host *host, const struct raft_entry *entry);
/* Counts other bytes that are kept as long as the current entry. */
void log_usage_add(struct host *host, size_t bytes);
/* Returns the index from which the entries have about trailing_bytes, or 0 if all entries together
 * have less. */
raft_index log_usage_keep_from(const struct host *host);

#endif
