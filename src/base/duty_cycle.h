/*
 * A duty cycle limits the share of time that a background task takes. After each piece of work, the
 * task rests in proportion to the duration of that work. For example, {.work = 1, .rest = 3} allows
 * a task a quarter of the time.
 *
 * The caller reads the clock and does the waiting. It may use any unit of time, provided that
 * `extra`, `max` and the duration of the work all have that unit.
 */
#ifndef MOONCLAVE_BASE_DUTY_CYCLE_H
#define MOONCLAVE_BASE_DUTY_CYCLE_H

#include <assert.h>
#include <stdint.h>

struct duty_cycle {
    uint32_t work, rest; /* the ratio of working to resting; `work` is not 0 */
    uint64_t extra;      /* a fixed time that is added to each rest */
    uint64_t max;        /* the longest rest, including `extra`; 0: no limit */
};

/* Returns how long to rest after work that took the time `worked`. The result is rounded down. */
static inline uint64_t duty_cycle_rest(struct duty_cycle cycle, uint64_t worked)
{
    assert(cycle.work > 0);
    const uint64_t rest = worked * cycle.rest / cycle.work + cycle.extra;
    return cycle.max != 0 && rest > cycle.max ? cycle.max : rest;
}

#endif
