/*
 * Computes the hash of the state again from its contents. The running hash follows only the changes
 * that commands make, so it does not show a byte that failing memory or a debugger has changed.
 *
 * An audit is a snapshot whose bytes are dropped. Writes cost more while a snapshot is open, so an
 * audit encodes one slice in every event loop iteration until it is complete, and then pauses for
 * much longer. A real snapshot makes the same check, so it ends a running audit.
 */
#include "node/host/snapshot/internal.h"

#include <assert.h>

#define SLICE_WORK       32768 /* a slice takes about 0.1 ms */
#define PAUSE_US         20000 /* the pause grows by this for each slice */
#define PAUSE_HEARTBEATS 3     /* the shortest pause between audits */

uint64_t audit_sum(const struct host *host, uint64_t hash)
{
    return host->machine.snapshot_sum != NULL ? host->machine.snapshot_sum(host->machine.context)
                                              : hash;
}

void audit_abandon(struct host *host)
{
    struct divergence *divergence = host->divergence;
    if (!divergence->auditing) return;
    machine_end_snapshot(host);
    divergence->auditing = false;
    divergence->audit_us = host->now_us + divergence->audit_slices * PAUSE_US +
                           PAUSE_HEARTBEATS * host->settings.heartbeat_ms * 1000;
}

bool audit_poll(struct host *host)
{
    struct divergence *divergence = host->divergence;
    if (half_applied(host) || machine_busy(host)) return false;
    if (!divergence->auditing) {
        bool free =
            host->replica.app_loaded && snapshots_idle(host) && host->stop.stage == STOP_NONE;
        if (!free || !comparing(host) || host->now_us < divergence->audit_us) return false;
        divergence->audit_hash = host->machine.snapshot_begin(host->machine.context);
        divergence->audit_slices = 0;
        divergence->auditing = true;
    }

    assert(snapshots_idle(host)); /* the machine has only one snapshot open at a time */
    bool more = host->machine.snapshot_step(host->machine.context, SLICE_WORK, scratch_clear(host));
    divergence->audit_slices++;
    if (more) return true;
    bool intact = audit_sum(host, divergence->audit_hash) == divergence->audit_hash;
    audit_abandon(host);
    divergence->report.audits++;
    if (!intact) divergence_damaged(host);
    return false;
}
