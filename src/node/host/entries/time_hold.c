/*
 * Holds the replicated time back instead of moving it forward by more than 30 days at once. Such a
 * jump deletes rows and keys and runs timers, which cannot be undone if the clocks were wrong.
 *
 * A time that is held continues from the last entry at normal speed. Commands are rejected, because
 * they would get an old date, and the jump would expire their keys. Deploys are not, so that the
 * app can be changed before the jump.
 *
 * The hold has no state of its own: every leader finds the same distance between the log and the
 * clocks of a majority, and declines the jump (clock.c). It ends when the clocks are corrected, or
 * when an operator runs `moonclave repair time --forward`.
 * A restore or a recovery of old data can also begin a hold (replicated/replica/clock.c).
 */
#include "node/host/entries/internal.h"

#include <inttypes.h>

#define DAY_MS UINT64_C(86400000)
#define REJECTION \
    "the cluster's time is held more than 30 days behind the clocks: correct the clocks, or if " \
    "they are right, run `moonclave repair time --forward`"

bool time_hold_check(struct host *host, int64_t behind_us)
{
    const uint64_t now_ms = system_time_ms(&host->replica.system, clock_ms(host));
    const uint64_t behind_ms = behind_us > 0 ? (uint64_t)behind_us / 1000 : 0;
    const bool is_held = time_jump_is_held(now_ms, now_ms + behind_ms);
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

/* The entries of sessions are measured in timestamps, so the date does not concern them. */
void time_hold_reject_commands(struct host *host)
{
    if (time_held_ms(host) == 0) return;
    struct waiter *next;
    for (struct waiter *waiter = host->waiters.lists[WAITER_COMMAND].first; waiter != NULL;
         waiter = next) {
        next = waiter->next;
        if (waiter->kind != REQUEST_SESSION)
            answer_later(host, waiter, ERROR_UNAVAILABLE, REJECTION);
    }
}

bool time_hold_is_rejection(const struct reply *reply)
{
    struct slice message;
    return reply->code == ERROR_UNAVAILABLE && mp_get_string(reply->body, "message", &message) &&
           slice_equal(message, slice_text(REJECTION));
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
    return host->replica.app_loaded ? host->replica.system.clock_ms + DAY_MS : MACHINE_NEVER;
}
