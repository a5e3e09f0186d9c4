/*
 * Holds the replicated time back instead of moving it forward by more than 30 days at once. Such a
 * jump deletes rows and keys and runs timers, which cannot be undone if the clocks were wrong.
 *
 * A time that is held continues from the last entry at normal speed, so commands, new timers and
 * leases work as usual. The hold has no state of its own: every leader finds the same distance
 * between the log and the clocks of a majority, and declines the jump (clock.c). It ends when the
 * clocks are corrected, or when an operator runs `moonclave repair time --forward`.
 *
 * Two kinds of entries bring old data to a new timestamp: the commit of a restore, and the entry of
 * `moonclave repair recover`. There every node raises rewind_ms (rewind.c), so that the replicated
 * time continues from the time of the data.
 */
#include "host/entries/internal.h"

#include <inttypes.h>

#define DAY_MS      UINT64_C(86400000)
#define JUMP_MS_MAX (30 * DAY_MS) /* Changing this changes the outcome of entries. */
/* A time before the year 2000 is that of an empty log, or of clocks that were never set. */
#define EARLIEST_MS UINT64_C(946684800000)

bool time_hold_applies(uint64_t from_ms, uint64_t to_ms)
{
    return from_ms >= EARLIEST_MS && to_ms > from_ms + JUMP_MS_MAX;
}

/* ---- on every node ---- */

void time_hold_begin(struct host *host, uint64_t data_ms)
{
    struct system *system = host->system;
    if (!time_hold_applies(data_ms, system_now_ms(system))) return;
    timers_update(host);
    const bool is_overdue =
        host->timers_due_ms <= system->clock_ms || timers_first_ms(host) <= system->clock_ms;
    if (!is_overdue) return;
    system_rewind(system, system->clock_ms - data_ms);
    host->clock->asked = false; /* The leader compares the new time with the clocks at once. */
    timers_update(host);
}

/* ---- on the leader ---- */

bool time_hold_check(struct host *host, int64_t behind_us)
{
    const uint64_t now_ms = system_time_ms(host->system, clock_ms(host));
    const uint64_t behind_ms = behind_us > 0 ? (uint64_t)behind_us / 1000 : 0;
    const bool is_held = time_hold_applies(now_ms, now_ms + behind_ms);
    if (is_held && time_held_ms(host) == 0)
        host_log(host, LOG_LEVEL_WARN,
                 "the replicated time is held %" PRIu64 " days behind the clocks: correct them, or "
                 "confirm them with `moonclave repair time --forward`",
                 behind_ms / DAY_MS);
    host->clock->held_ms = is_held ? behind_ms : 0;
    return is_held;
}

uint64_t time_held_ms(const struct host *host)
{
    return host_is_leader(host) && host->clock->asked ? host->clock->held_ms : 0;
}

uint64_t time_hold_end(struct host *host)
{
    const uint64_t forward_ms = time_held_ms(host);
    host->clock->time_ms += forward_ms;
    host->clock->held_ms = 0;
    return forward_ms;
}

uint64_t time_hold_entry_due_ms(const struct host *host)
{
    return host->app_loaded ? host->system->clock_ms + DAY_MS : MACHINE_NEVER;
}
