/*
 * The budget of the app's timers. The machine keeps timers and expiries in its state, and timers.c
 * decides when they fire.
 *
 * Timers and expiries fire before an entry whose time has reached theirs, whatever its type. So the
 * outcome depends on the log alone.
 *
 * Expiries always fire on time. Each one was paid for by the command that set it, and cannot cause
 * another. Timers can cause any amount of work, so they share a budget, which is a token bucket
 * counted in milliseconds of the replicated time. The bucket holds BUDGET_MS. While it is empty,
 * due timers wait, and commands and queries overtake them. It is stored as system.timers_from_ms.
 *
 * Releases may count steps differently, so the bucket charges every timer the same: 1 ms plus a
 * surcharge that the log sets. The leader measures the real costs (node/host/entries/timers.c), and
 * steers the bucket with two kinds of NOOP:
 *
 *   {pause: timestamp}   empties the bucket until then, as timers cost more than they were charged.
 *   {refill: surcharge}  fills the bucket at once. The surcharge decides how many timers run, and
 *                        holds until the timers have caught up and the bucket is full again.
 *
 * The leader learns a cost only after timers have run. ENTRY_STEPS_MAX therefore ends a batch that
 * is a hundred times as expensive as expected. Only at that limit do steps change an outcome.
 */
#ifndef MOONCLAVE_REPLICATED_REPLICA_TIMERS_H
#define MOONCLAVE_REPLICATED_REPLICA_TIMERS_H

#include <stdint.h>

#define BUDGET_MS 500

/* A bucket is described by `from_ms`, the timestamp until which it is empty. */
static inline bool timer_budget_is_full(uint64_t from_ms, uint64_t now_ms)
{
    return from_ms + BUDGET_MS < now_ms;
}

static inline void timer_budget_take(uint64_t *from_ms, uint64_t now_ms, uint64_t cost_ms)
{
    if (timer_budget_is_full(*from_ms, now_ms)) *from_ms = now_ms - BUDGET_MS;
    *from_ms += cost_ms;
}

#endif
