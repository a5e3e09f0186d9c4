/*
 * The replicated time, which gives the next entry its timestamp.
 *
 * Every node advances it by its monotonic clock, from the latest stamp applied (a leader: from the
 * latest stamp in its log). So a new leader continues it, and no wall clock can stop it. Wall
 * clocks only correct it, never backwards, and only by majority. Each response to an append has the
 * wall clock of its sender. `min` is the latest time that the clocks of a majority of the voters
 * have reached, `max` the earliest time that the clocks of a majority have not passed. If the
 * clocks of a majority are right, the true time is between the two.
 *
 * - The time runs a hundredth faster or slower until a difference is gone.
 * - A new leader does not know how long there was no leader, so it moves the time forward to `min`
 *   at once. It stamps no command before it knows the clocks of a majority, unless its own clock
 *   agrees with the replicated time.
 * - Later the time jumps forward only if `min` has been far ahead for a while. A clock that jumps
 *   and is soon corrected has no effect. But the clocks may be right, as in a virtual machine that
 *   was paused. So while they are over a minute ahead, the leader does not know the time.
 * - The time stands still while the machine sleeps, because the length of a sleep comes from the
 *   machine's wall clock. A leader that wakes asks the majority, as a new leader does.
 * - No jump is made if it is longer than 30 days (time_hold.c).
 * - If the time is more than a day ahead, because the clocks once were, it runs at normal speed:
 *   slowing down would take years. An operator can set it back (rewind.c). From then on the stamps
 *   are ahead of it by a constant.
 */
#include "node/host/entries/internal.h"

#include <assert.h>
#include <stdlib.h>

#define CORRECTION 100 /* a difference is reduced by the elapsed time divided by this */
/* a time that is further ahead than this is not slowed down */
#define SLOWED_US INT64_C(86400000000)
#define PATIENCE  60 /* election timeouts until a leader accepts clocks that are far ahead */
#define OFF_US    (HOST_CLOCK_OFF_MS * 1000)
/* later times are clamped to this, so that offsets cannot overflow */
#define LATEST_MS (INT64_MAX / 4000)

int64_t clock_offset_us(const struct host *host, uint64_t time_ms)
{
    return (int64_t)(time_ms < LATEST_MS ? time_ms : LATEST_MS) * 1000 - (int64_t)host->now_us;
}

static uint64_t awake_us(const struct host *host)
{
    return host->now_us - host->slept_us;
}

/* Returns the corrected time that has passed since clock->since_us. */
static uint64_t passed_us(const struct host *host)
{
    assert(awake_us(host) >= host->clock->since_us);
    const struct clock *clock = host->clock;
    uint64_t passed = awake_us(host) - clock->since_us, max = (uint64_t)llabs(clock->correction_us);
    uint64_t correction = passed / CORRECTION < max ? passed / CORRECTION : max;
    return clock->correction_us < 0 ? passed - correction : passed + correction;
}

/* Moves since_us to now, and ends the correction. */
static void rebase(struct host *host)
{
    struct clock *clock = host->clock;
    uint64_t part_us = clock->part_us + passed_us(host);
    clock->time_ms += part_us / 1000;
    clock->part_us = part_us % 1000;
    clock->since_us = awake_us(host);
    clock->correction_us = 0;
}

uint64_t clock_ms(const struct host *host)
{
    return host->clock->time_ms + (host->clock->part_us + passed_us(host)) / 1000;
}

uint64_t clock_sure_ms(const struct host *host)
{
    const bool is_sure = host->role == RAFT_LEADER && host->clock->asked && host->time_known &&
                         host->clock->slept_us == host->slept_us;
    return is_sure ? clock_ms(host) : 0;
}

int64_t clock_replicated_us(const struct host *host)
{
    return clock_offset_us(host, system_time_ms(&host->replica.system, clock_ms(host)));
}

void clock_note_wall(struct host *host, int64_t offset_us)
{
    host->clock->wall_known = true;
    host->clock->wall_us = offset_us;
}

uint64_t clock_wall_ms(const struct host *host, uint64_t now_us)
{
    return host->clock->wall_known ? (uint64_t)((int64_t)now_us + host->clock->wall_us) / 1000 : 0;
}

uint64_t host_wall_ms(const struct host *host)
{
    const struct host_ports *ports = &host->ports;
    return host->clock->wall_known ? clock_wall_ms(host, ports->now_us(ports->context))
                                   : ports->wall_ms(ports->context);
}

void clock_follow(struct host *host)
{
    /* The time starts to run at the first call. */
    if (host->clock->since_us == 0) {
        host->clock->since_us = awake_us(host);
        host->clock->slept_us = host->slept_us;
    }
    clock_note(host, host->replica.system.clock_ms);
}

void clock_note(struct host *host, uint64_t stamp_ms)
{
    if (stamp_ms <= clock_ms(host)) return;
    rebase(host);
    host->clock->time_ms = stamp_ms;
}

/* ---- on the leader ---- */

/* A new cluster may lose all entries of its first leader, and then begin at any other time. */
void clock_end_leading(struct host *host)
{
    if (host->replica.system.clock_ms != 0) return;
    rebase(host);
    host->clock->time_ms = 0;
}

void clock_correct(struct host *host)
{
    assert(host->role == RAFT_LEADER);
    assert(host->clock->min_us <= host->clock->max_us); /* any two majorities overlap */

    struct clock *clock = host->clock;
    rebase(host);
    int64_t behind_us = clock->min_us - clock_replicated_us(host);
    int64_t ahead_us = clock_replicated_us(host) - clock->max_us;
    if (time_hold_check(host, behind_us)) behind_us = 0;

    /* The time never goes back by itself, so the clocks must stay far ahead for a while. */
    bool far = behind_us > OFF_US;
    if (!far) clock->far_since_us = 0;
    const bool begins = far && clock->far_since_us == 0;
    if (begins) clock->far_since_us = host->now_us;
    bool lasts = host->now_us - clock->far_since_us >= timeouts_us(host, PATIENCE);
    const bool is_stale = clock->asked && !lasts && behind_us > CLOCK_STALE_US;
    if (is_stale && begins)
        host_log(host, LOG_LEVEL_WARN,
                 "the clocks of a majority are %.1f s ahead of the replicated time: commands wait "
                 "until they are corrected, or for %.0f s",
                 (double)behind_us / 1e6, (double)timeouts_us(host, PATIENCE) / 1e6);

    /* A new leader jumps at once, because it cannot know how long there was no leader. */
    if (behind_us > 0 && (!clock->asked || (far && lasts))) {
        if (clock->asked)
            host_log(host, LOG_LEVEL_WARN,
                     "the replicated time jumps forward by %.1f s, to the clocks of a majority",
                     (double)behind_us / 1e6);
        clock->time_ms += (uint64_t)behind_us / 1000;
    } else if (behind_us > 0 && !far) {
        clock->correction_us = behind_us;
    } else if (ahead_us > 0 && ahead_us <= SLOWED_US) {
        clock->correction_us = -ahead_us;
    }

    clock->asked = true;
    host->time_known = !is_stale;
}
