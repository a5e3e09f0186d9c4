/* Measures the free disk space, and compares it with the threshold. See core/space.h. */
#include "node/host/snapshot/internal.h"

#include "node/host/sql/sql.h"

#include <assert.h>
#include <inttypes.h>

/* The disk is measured every heartbeat, but a long heartbeat must not delay a purge, or the
 * discovery that space is short. */
#define INTERVAL_MS_MAX 100
/* Intervals between two measurements while the threshold is far away. */
#define SLOW_INTERVALS 10
/* the threshold is far away while this many times as much space is free */
#define FAR_THRESHOLDS 4

/* ---- the size of the next snapshot ---- */

static uint64_t memory_of_contents(const struct host *host)
{
    const struct sessions *sessions = &host->replica.system.sessions;
    uint64_t bytes = state_bytes(host->replica.system.tree) + sessions->bytes.total;
    if (host->replica.app_loaded && host->machine.bytes != NULL)
        bytes += host->machine.bytes(host->machine.context);
    return bytes + idempotency_bytes(&sessions->keys);
}

/* New data is assumed to take as many bytes in a snapshot as in memory. That is true of long
 * strings. For small records it is up to ten times too much, and the next snapshot corrects the
 * estimate. */
static uint64_t estimate(struct space_sample sample, uint64_t memory_bytes)
{
    if (memory_bytes >= sample.memory_bytes)
        return sample.snapshot_bytes + (memory_bytes - sample.memory_bytes);
    double remaining = (double)memory_bytes / (double)sample.memory_bytes;
    return (uint64_t)((double)sample.snapshot_bytes * remaining);
}

void space_snapshot_began(struct host *host)
{
    assert(host->space.written_bytes == 0);
    host->space.begun_memory_bytes = memory_of_contents(host);
}

/* If a snapshot was too large, the next one will reach at least the same size. It is therefore not
 * attempted until more space is free or data is deleted. */
void space_snapshot_ended(struct host *host, uint64_t bytes, bool finished)
{
    struct space *space = &host->space;
    if (finished || !space_fits(host, bytes)) {
        space->sample = (struct space_sample){bytes, space->begun_memory_bytes};
        space->next_bytes = bytes;
    }
    if (finished) space->incoming_failed = false;
    space->written_bytes = 0;
    space->outdated = true;
}

/* The estimate of growth may be far too high, so it does not prevent an attempt. */
bool space_allows_snapshot(const struct host *host)
{
    uint64_t last = host->space.sample.snapshot_bytes, next = host->space.next_bytes;
    return space_fits(host, next < last ? next : last);
}

/* A snapshot frees the log and the data that was deleted, and corrects the estimate of growth. */
bool space_wants_snapshot(const struct host *host)
{
    uint64_t last = host->snapshots->size, next = host->space.next_bytes;
    uint64_t gain = host->log_usage->new_bytes + (next < last ? last - next : next - last);
    return host->space.near && gain >= (last + host->settings.disk_reserve_bytes) / 16;
}

/* ---- the threshold ---- */

/* The file of the SQL tables shrinks slowly, but new rows reuse the pages of deleted rows. Those
 * pages count for up to half of the reserve, so that deleting rows ends a shortage. */
static uint64_t threshold(const struct host *host)
{
    uint64_t next = host->space.next_bytes, reserve = host->settings.disk_reserve_bytes;
    uint64_t unused = sql_unused_bytes(host);
    if (host->space.incoming_failed && host->space.incoming_bytes > next)
        next = host->space.incoming_bytes;
    return next + next / 8 + reserve - (unused < reserve / 2 ? unused : reserve / 2);
}

/* The newest snapshot and the log are added to both the use and the maximum, so a node with more
 * data is warned earlier. */
struct limit_use space_limit(const struct host *host)
{
    if (host->space.free_bytes == UINT64_MAX) return (struct limit_use){0};
    /* The 1 is added because a maximum of 0 means no limit. */
    uint64_t stored = host->snapshots->size + host->log_usage->new_bytes + 1;
    return (struct limit_use){stored + threshold(host), stored + host->space.free_bytes};
}

static void compare_with_threshold(struct host *host)
{
    struct space *space = &host->space;
    struct limit_use use = space_limit(host);
    bool near = limit_is_near(use), below = use.used > use.max;
    assert(near || !below);
    if (near == space->near && below == space->below) return;

    if (below)
        host_log(host, LOG_LEVEL_WARN,
                 "disk space is low: %" PRIu64 " MiB are free and %" PRIu64 " MiB are needed. "
                 "While this node leads, commands that add data are rejected. %s",
                 space->free_bytes >> 20, (threshold(host) >> 20) + 1, limit_way_out(LIMIT_DISK));
    else if (space->below)
        host_log(host, LOG_LEVEL_INFO, "disk space is no longer low");

    space->near = near;
    space->below = below;
    /* With its new settings, the core compacts the log at its next event. */
    core_adjust(host);
    core_persisted(host);
    if (host_runs(host)) host_step(host, &(struct raft_event){.type = RAFT_EVENT_TIMER});
}

/* ---- measuring ---- */

/* An outdated measurement is ignored, because it may have counted a snapshot file that has since
 * been deleted. */
void space_measured(struct host *host, uint64_t free_bytes)
{
    struct space *space = &host->space;
    assert(space->measuring);
    space->measuring = false;
    if (space->outdated) return;
    space->free_bytes = free_bytes == UINT64_MAX ? free_bytes : free_bytes + space->written_bytes;
    if (!host->replica.is_loading && !half_applied(host) && !machine_busy(host))
        space->next_bytes = estimate(space->sample, memory_of_contents(host));
    uint64_t interval_ms = sooner(host->settings.heartbeat_ms, INTERVAL_MS_MAX);
    uint64_t intervals = free_bytes / FAR_THRESHOLDS > threshold(host) ? SLOW_INTERVALS : 1;
    space->measure_us = host->now_us + intervals * interval_ms * 1000;
    compare_with_threshold(host);
}

uint64_t space_wakes_us(const struct host *host)
{
    bool waits = host->ports.measure_disk != NULL && host_runs(host) && !host->space.measuring;
    return waits ? host->space.measure_us : 0;
}

void space_poll(struct host *host)
{
    struct space *space = &host->space;
    if (host->now_us < space->measure_us || space->measuring) return;
    if (host->ports.measure_disk == NULL || !host_runs(host)) return;
    const struct host_release release = {
        .spare = space->near,
        .history = host->log_usage->new_bytes > host->settings.history_bytes,
        .backups_before = space->below ? host->snapshot_index : 0,
        .purge = host->purging != 0 && sql_purge(host) ? host->purging : 0,
    };
    space->measuring = true;
    space->outdated = false;
    host->ports.measure_disk(host->ports.context, &release);
}
