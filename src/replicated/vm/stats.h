/*
 * Statistics about the calls of one command, query or route on this node. They are for monitoring
 * only, and differ between nodes. One thread at a time updates them, while others may read.
 */
#ifndef MOONCLAVE_REPLICATED_VM_STATS_H
#define MOONCLAVE_REPLICATED_VM_STATS_H

#include "base/buffer.h"

#include <stdatomic.h>

enum stat_field {
    STAT_BUGS, /* the errors that the app has caused, as opposed to an outage or a full state */
    STAT_CALLS,
    STAT_ERRORS,
    STAT_LONGEST_NS,
    STAT_REJECTIONS,
    STAT_TIME_NS,
    STAT_FIELDS
};

/* Zero-initialise. */
struct stats {
    _Atomic uint64_t of[STAT_FIELDS];
};

/* Receives the stats of one "command", "query" or "route". All arguments are borrowed for the
 * call. */
typedef void stats_visit(void *context, const char *kind, struct slice name,
                         const struct stats *stats);

static inline void stats_add(struct stats *stats, enum stat_field field, uint64_t amount)
{
    uint64_t before = atomic_load_explicit(&stats->of[field], memory_order_relaxed);
    atomic_store_explicit(&stats->of[field], before + amount, memory_order_relaxed);
}

/* Adds the time and the outcome of a call that is counted already. */
static inline void stats_end(struct stats *stats, uint64_t took_ns, bool failed, bool rejected)
{
    stats_add(stats, STAT_TIME_NS, took_ns);
    if (failed || rejected) stats_add(stats, failed ? STAT_ERRORS : STAT_REJECTIONS, 1);
    if (took_ns > stats->of[STAT_LONGEST_NS]) stats->of[STAT_LONGEST_NS] = took_ns;
}

static inline void stats_count(struct stats *stats, uint64_t took_ns, bool failed, bool rejected)
{
    stats_add(stats, STAT_CALLS, 1);
    stats_end(stats, took_ns, failed, rejected);
}

#endif
