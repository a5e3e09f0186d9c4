/*
 * Reports the time in which the cluster could accept no command. The app reads the total as
 * ctx.downtime, and extends the leases of its locks and jobs by it, since nobody could renew them.
 * The replica does the same for sessions.
 *
 * Every node remembers until when it knows the cluster to have been available: a follower while it
 * gets appends, a leader while its event loop runs and its log has room, and both only while their
 * disks work. A leader that finds a gap, as after an election or a pause of its process, proposes a
 * NOOP_OUTAGE before any other entry, and replicated/replica/clock.c counts it. A lease thus grows
 * by the length of the outage instead of starting again: frequent elections cannot keep it alive.
 *
 * A leader that is stuck behind its SQL file answers no commands, but can still append to its log.
 * It proposes no entries for timers, and reports the outage so far before each other entry. A
 * leader whose clients' commands wait for a long deploy reports that wait in the same way.
 *
 * A node that has restarted knows only the time of the last entry. If all nodes restart, the idle
 * time before that therefore counts as downtime too. To let leases end even if this happens again
 * and again, a leader proposes clock entries after an outage, at intervals that double. At least
 * half of the time between two outages is then known to have been available.
 *
 * All times in this file are timestamps (replicated/replica/clock.c).
 */
#include "node/host/entries/internal.h"

#define LATE_MS 400 /* a heartbeat that is later than this marks an outage */

static uint64_t gap_ms(const struct host *host)
{
    return host->settings.heartbeat_ms + LATE_MS;
}

/* The beginning of a gap is remembered for a while after the gap, because the leader may fail
 * before its entry is committed. The next leader then reports the whole outage. */
static void note_available(struct host *host, uint64_t now_ms, bool is_reported)
{
    struct outages *outages = &host->clock->outages;
    if (now_ms > outages->seen_ms + gap_ms(host)) {
        outages->resumed_ms = now_ms;
        outages->checked = false;
    }
    if (outages->resumed_ms > now_ms) outages->resumed_ms = now_ms; /* The estimate was ahead. */
    outages->seen_ms = now_ms;
    if (is_reported && now_ms >= outages->resumed_ms + gap_ms(host)) outages->available_ms = now_ms;
}

/* A follower's replicated time lags if the last entry was old when it arrived, as after a restart.
 * The leader's wall time is then the better estimate, unless the time is held. */
void outages_on_append(struct host *host)
{
    /* A leader that cannot commit or has halted still sends appends, so they prove nothing to a
     * node that has the same problem. */
    if (disk_blocked(host) || host->halted || backlog_awaits_file(host)) return;
    uint64_t wall_ms = clock_wall_ms(host, host->now_us) + host->replica.system.rewind_ms;
    if (time_jump_is_held(clock_ms(host), wall_ms)) wall_ms = 0;
    note_available(host, clock_ms(host) > wall_ms ? clock_ms(host) : wall_ms, true);
}

/* ---- on the leader ---- */

/* Returns true if commands are held back behind a deploy, a restore, or a burst that has overfilled
 * the log. Other backpressure is not an outage, because a steady overload would then keep the
 * leases of dead clients alive. Renewals overtake such an overload instead (fair_queue.c). */
static bool awaits_backlog(const struct host *host)
{
    return (host->replica.applied < host->batch->app_index || backlog_is_overfull(host)) &&
           backlog_allows(host, 1) == 0;
}

void outages_poll(struct host *host)
{
    struct outages *outages = &host->clock->outages;
    if (host->machine.advance == NULL) return;
    /* A leader without followers sends no heartbeats, which would wake it. */
    if (outages->wake_us <= host->now_us)
        outages->wake_us = host->member_count == 1 ? retry_at(host) : 0;
    /* A leader that answers no commands reports that gap before its next entry. */
    if (!host->halted && !backlog_awaits_file(host) && !host->waiters.await_app)
        outages_report(host);
}

static void propose_report(struct host *host)
{
    struct outages *outages = &host->clock->outages;
    outages->is_proposing = true; /* propose_one calls outages_report again */
    outages->entry = propose_noop(host, NOOP_OUTAGE, outages->available_ms);
    outages->is_proposing = false;
    outages->checked = outages->entry != 0;
}

void outages_report(struct host *host)
{
    struct outages *outages = &host->clock->outages;
    if (host->machine.advance == NULL || outages->is_proposing) return;
    if (!host_is_leader(host) || !host->time_known || disk_blocked(host)) return;
    if (propose_is_stuck(host) || awaits_backlog(host)) return;

    /* A leader that is stuck behind its SQL file reports the outage so far before each entry. */
    if (backlog_awaits_file(host)) {
        propose_report(host);
        return;
    }

    const uint64_t now_ms = clock_ms(host);
    if (host->waiters.await_app) {
        if (now_ms > outages->available_ms + gap_ms(host)) propose_report(host);
        return;
    }

    note_available(host, now_ms, outages->checked && host->committed >= outages->entry);
    if (outages->checked) return;

    outages->checked = true;
    bool is_new_cluster = host->last_at_start == 0 && !host->replica.system.initialised;
    if (is_new_cluster || now_ms <= outages->available_ms + gap_ms(host) ||
        now_ms <= host->replica.system.clock_ms + gap_ms(host))
        return;
    propose_report(host);
}

uint64_t outages_entry_due_ms(const struct host *host)
{
    const uint64_t last_ms = host->replica.system.clock_ms,
                   ended_ms = host->clock->outages.ended_ms;
    if (ended_ms == 0 || host->replica.timers_due_ms == MACHINE_NEVER) return MACHINE_NEVER;
    return last_ms + (last_ms - ended_ms) + gap_ms(host);
}
