/*
 * Computes the hash of the state again from its contents. The running hash follows only the changes that commands make,
 * so it does not show a byte that failing memory or a debugger has changed.
 *
 * An audit is a snapshot whose bytes are dropped. Writes cost more while a snapshot is open, so an audit runs in one
 * stretch, a slice per turn, and a long pause follows. A real snapshot makes the same check, and goes first.
 */
#include "host/replica/replica.h"

#define SLICE_WORK       32768 /* about 0.1 ms */
#define PAUSE_US         20000 /* for each slice */
#define PAUSE_HEARTBEATS 3     /* and for each audit */

uint64_t audit_sum(const struct host *host, uint64_t hash)
{
    return host->machine.snapshot_sum != NULL ? host->machine.snapshot_sum(host->machine.context) : hash;
}

void audit_abandon(struct host *host)
{
    struct drift *drift = host->drift;
    if (!drift->auditing) return;
    host->machine.snapshot_end(host->machine.context);
    drift->auditing = false;
    drift->audit_us =
        host->now_us + drift->audit_slices * PAUSE_US + PAUSE_HEARTBEATS * host->settings.heartbeat_ms * 1000;
}

bool audit_turn(struct host *host)
{
    struct drift *drift = host->drift;
    if (midway(host)) return false;
    if (!drift->auditing) {
        bool free = host->apply->app_loaded && snapshots_rest(host) && host->stop.stage == STOP_NONE;
        if (!free || !comparing(host) || host->now_us < drift->audit_us) return false;
        drift->audit_hash = host->machine.snapshot_begin(host->machine.context);
        drift->audit_slices = 0;
        drift->auditing = true;
    }
    buffer_clear(&host->scratch);
    bool more = host->machine.snapshot_step(host->machine.context, SLICE_WORK, &host->scratch);
    drift->audit_slices++;
    if (more) return true;
    bool intact = audit_sum(host, drift->audit_hash) == drift->audit_hash;
    audit_abandon(host);
    drift->told.audits++;
    if (!intact) drift_damaged(host);
    return false;
}
