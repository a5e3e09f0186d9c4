/* The arithmetic of the fence offset and the session offset: see offsets.h. */
#include "replicated/replica/offsets.h"

#include <assert.h>

#define ORIGIN_MS     UINT64_C(1767225600000) /* 1 January 2026, UTC */
#define FENCES_PER_MS 1000
/* This cap limits the effect of clocks that are centuries ahead. */
#define CLOCK_FENCE_MAX (UINT64_C(1) << 52)
/* This margin covers entries that the time does not account for, if a clock is wrong. */
#define MARGIN       (UINT64_C(1) << 32)
#define SESSION_BITS 50

/* Returns the highest fence that a cluster can have reached at this time, apart from margins. */
static uint64_t clock_fence(uint64_t time_ms)
{
    uint64_t passed_ms = time_ms > ORIGIN_MS ? time_ms - ORIGIN_MS : 0;
    return passed_ms < CLOCK_FENCE_MAX / FENCES_PER_MS ? passed_ms * FENCES_PER_MS
                                                       : CLOCK_FENCE_MAX;
}

/* A history that is ahead of the clock keeps its lead, so a later restore of one backup gets a
 * higher offset. */
uint64_t fence_offset_after(const struct history_end *end, uint64_t now_ms)
{
    assert(now_ms >= end->time_ms);
    uint64_t reached =
        end->fence_offset + (end->index > end->term ? end->index : end->term) + MARGIN;
    uint64_t then = clock_fence(end->time_ms);
    return clock_fence(now_ms) + (reached > then ? reached - then : 0);
}

uint64_t fence_offset_between(const struct history_end *end, uint64_t now_ms)
{
    return fence_offset_after(end, now_ms) - MARGIN / 2 - end->index;
}

uint64_t session_offset_of(uint64_t seed)
{
    return seed >> (64 - SESSION_BITS);
}
