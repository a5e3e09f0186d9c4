/*
 * Histograms of durations, with fixed exponential buckets: at most 64 us, 128 us, ... 67 s, and
 * longer. Recording a duration is cheap, because it neither allocates, reads a clock nor locks. To
 * record on one thread and read on another, use a lock.
 */
#ifndef MOONCLAVE_BASE_HISTOGRAM_H
#define MOONCLAVE_BASE_HISTOGRAM_H

#include "base/buffer.h"

#include <stddef.h>
#include <stdint.h>

#define HISTOGRAM_BUCKETS 22 /* the last one counts all longer durations */

/* Zero-initialise. Counts never go down. */
struct histogram {
    uint64_t counts[HISTOGRAM_BUCKETS]; /* not cumulative */
    uint64_t sum_us;
    uint64_t max_us;
};

void histogram_observe(struct histogram *histogram, uint64_t duration_us);
/* Returns the upper bound of bucket `at` in microseconds, or UINT64_MAX for the last one. */
uint64_t histogram_bound_us(size_t at);
uint64_t histogram_count(const struct histogram *histogram);
/* Estimates a quantile: `permille` of 1000 durations were at most this long. Assumes that durations
 * are spread evenly within a bucket. Returns 0 if nothing was recorded. */
uint64_t histogram_quantile_us(const struct histogram *histogram, unsigned permille);
/* Appends the msgpack map {counts, first_bound_us, sum_us}. The bound doubles with each bucket. */
void histogram_write(const struct histogram *histogram, struct buffer *out);

/* A histogram of the last 5 to 10 seconds. Two histograms alternate, and reading adds the current
 * one and the one before. The caller provides the clock. Zero-initialise. */
#define HISTOGRAM_WINDOW_US UINT64_C(5000000)
struct histogram_recent {
    struct histogram windows[2];
    uint64_t numbers[2]; /* the time slot of each histogram */
};

void histogram_recent_observe(struct histogram_recent *recent, uint64_t now_us,
                              uint64_t duration_us);
struct histogram histogram_recent_read(const struct histogram_recent *recent, uint64_t now_us);

#endif
