/*
 * A node measures its disk writes and the time that applying takes, and reports slowness as events
 * (node/host/event.h). The Raft core uses the same measurements to compare the disks of the voters
 * (raft/fitness.c).
 *
 * The disk is measured here, not on its thread, as the time for which it has had work without
 * completing any. A write that never ends is therefore noticed while it is pending, and a long
 * queue that makes progress does not count as a stall. Slow writes and slow applying are reported
 * as phases, so a thousand slow writes cause two events.
 */
#include "node/host/core/core.h"

#include <inttypes.h>
#include <stdio.h>

/* a slow phase ends after this time without a slow operation */
#define FAST_AGAIN_US   UINT64_C(10000000)
#define RECENT_TIMEOUTS 8 /* election timeouts for which a write counts as recent */
#define STALLED_FACTOR  4 /* a stall is at least this many times as long as the previous write */

#define SLOW_QUERY_GAP_US 1000000 /* between two lines about slow queries */

/* ---- slow phases ---- */

static uint64_t limit_us(const struct host *host, enum event_type type)
{
    return 1000 *
           (type == EVENT_SLOW_DISK ? host->settings.slow_disk_ms : host->settings.slow_apply_ms);
}

static void report_phase(struct host *host, const struct slow_phase *phase, enum event_type type)
{
    bool applies = type == EVENT_SLOW_APPLY;
    struct mp_map data = scratch_map(host);
    if (phase->command[0] != 0) mp_put_text(&data, "command", phase->command);
    mp_put_u64(&data, "count", phase->count);
    if (applies) mp_put_u64(&data, "index", phase->index);
    mp_put_u64(&data, "longest_ms", phase->longest_us / 1000);
    mp_put_boolean(&data, "slow", phase->on);
    event_send(host, type);
}

static void note_slow(struct host *host, struct slow_phase *phase, enum event_type type,
                      uint64_t took_us, raft_index index)
{
    if (took_us < limit_us(host, type)) return;

    bool begins = !phase->on;
    if (begins) *phase = (struct slow_phase){.on = true};
    phase->count++;
    phase->last_us = host->now_us;

    const bool has_name = type == EVENT_SLOW_APPLY && host->machine.heaviest != NULL;
    struct slice name =
        has_name ? host->machine.heaviest(host->machine.context, index) : slice_text("");
    phase->command_count += name.size > 0;
    if (took_us >= phase->longest_us) {
        phase->longest_us = took_us;
        phase->index = index;
        name = utf8_for_message(name, sizeof phase->command - 1);
        snprintf(phase->command, sizeof phase->command, "%.*s", SLICE_PRINTF(name));
    }

    if (type == EVENT_SLOW_DISK)
        host->counters.slow_writes++;
    else
        host->counters.slow_applies++;

    if (!begins) return;
    host_log(host, LOG_LEVEL_WARN, "%s: %" PRIu64 " ms%s%s (the limit is %s)",
             type == EVENT_SLOW_DISK ? "the disk is slow" : "applying is slow", took_us / 1000,
             phase->command[0] != 0 ? " in the command " : "", phase->command,
             type == EVENT_SLOW_DISK ? "slow_disk_ms" : "slow_apply_ms");
    report_phase(host, phase, type);
}

static void end_phase(struct host *host, struct slow_phase *phase, enum event_type type)
{
    bool waits = type == EVENT_SLOW_DISK && host->monitor.disk_counted;
    if (!phase->on || waits || host->now_us < phase->last_us + FAST_AGAIN_US) return;
    phase->on = false;
    host_log(host, LOG_LEVEL_INFO, "%s: it was slow %" PRIu64 " times, %" PRIu64 " ms at most%s%s",
             type == EVENT_SLOW_DISK ? "the disk is fast again" : "applying is fast again",
             phase->count, phase->longest_us / 1000,
             phase->command[0] != 0 ? " in the command " : "", phase->command);
    report_phase(host, phase, type);
}

/* ---- the disk ---- */

void monitor_write_started(struct host *host)
{
    if (host->monitor.disk_since_us == 0) host->monitor.disk_since_us = host->now_us;
}

/* Returns the duration of a write, or 0 if it has not ended recently. */
static uint64_t recent_us(const struct host *host, struct timed_write write)
{
    return host->now_us - write.ended_us < timeouts_us(host, RECENT_TIMEOUTS) ? write.took_us : 0;
}

/* Called when writes have ended. Even a failed write shows that the disk responds. */
void monitor_write_ended(struct host *host)
{
    struct monitor *monitor = &host->monitor;
    uint64_t now_us = host_now(host), took_us = now_us - monitor->disk_since_us;
    bool outstanding = host->persist_done < host->persist_given;
    if (!monitor->disk_counted) {
        note_slow(host, &monitor->disk, EVENT_SLOW_DISK, took_us, 0);
    } else if (took_us > monitor->disk.longest_us) {
        monitor->disk.longest_us = took_us;
    }
    if (monitor->disk_counted) monitor->disk.last_us = now_us;
    monitor->disk_counted = false;
    monitor->disk_since_us = outstanding ? now_us : 0;
    memmove(monitor->writes + 1, monitor->writes, sizeof monitor->writes - sizeof *monitor->writes);
    monitor->writes[0] = (struct timed_write){now_us, took_us};
    if (took_us >= recent_us(host, monitor->longest)) monitor->longest = monitor->writes[0];
}

static uint64_t disk_waits_us(const struct host *host)
{
    uint64_t since_us = host->monitor.disk_since_us;
    return since_us != 0 ? host->now_us - since_us : 0;
}

struct raft_condition monitor_condition(const struct host *host)
{
    const struct monitor *monitor = &host->monitor;
    uint64_t pending_us = disk_waits_us(host), longest_us = recent_us(host, monitor->longest);
    bool is_fresh = host->now_us - monitor->writes[0].ended_us < timeouts_us(host, 1);

    uint64_t shortest_us = monitor->writes[0].took_us;
    size_t count = 0;
    for (; count < WRITES_KEPT && monitor->writes[count].ended_us != 0; count++) {
        const struct timed_write write = monitor->writes[count];
        if (recent_us(host, write) > longest_us) longest_us = write.took_us;
        if (write.took_us < shortest_us) shortest_us = write.took_us;
    }

    /* A disk that was steadily slow is assumed to stay so while it is idle. */
    if (shortest_us > longest_us) longest_us = shortest_us;

    return (struct raft_condition){
        .fitness = host->fitness,
        .pending_write_us = pending_us,
        .longest_write_us = pending_us > longest_us ? pending_us : longest_us,
        .shortest_write_us = is_fresh && count == WRITES_KEPT ? shortest_us : 0,
    };
}

bool disk_stalled(const struct host *host)
{
    uint64_t waits_us = disk_waits_us(host);
    return waits_us >= timeouts_us(host, 1) &&
           waits_us / STALLED_FACTOR >= recent_us(host, host->monitor.writes[0]);
}

bool disk_blocked(const struct host *host)
{
    return host->disk_full || lacks_rows(host) || disk_stalled(host);
}

/* A write that is still pending counts as slow, too. */
static void check_pending_write(struct host *host)
{
    struct monitor *monitor = &host->monitor;
    uint64_t waits_us = disk_waits_us(host);
    if (waits_us < host->settings.slow_disk_ms * 1000 || monitor->disk_counted) return;
    note_slow(host, &monitor->disk, EVENT_SLOW_DISK, waits_us, 0);
    monitor->disk_counted = monitor->disk_since_us != 0;
}

/* ---- applying ---- */

void monitor_query(struct host *host, const char *kind, struct slice name, uint64_t took_us)
{
    struct monitor *monitor = &host->monitor;
    if (took_us < host->settings.slow_call_ms * 1000) return;
    if (host->now_us < monitor->slow_query_next_us) {
        monitor->slow_queries_omitted++;
        return;
    }
    if (monitor->slow_queries_omitted > 0)
        host_log(host, LOG_LEVEL_WARN, "%" PRIu64 " lines like the next one were left out",
                 monitor->slow_queries_omitted);
    monitor->slow_queries_omitted = 0;
    monitor->slow_query_next_us = host->now_us + SLOW_QUERY_GAP_US;
    host_log(host, LOG_LEVEL_WARN,
             "the %s %.*s is slow: %" PRIu64 " ms (the limit is slow_call_ms)", kind,
             SLICE_PRINTF(name), took_us / 1000);
}

void monitor_long_query(struct host *host, struct slice body)
{
    struct mp_reader reader = mp_reader_of(body);
    struct slice name;
    if (mp_read_array(&reader, &(uint32_t){0}) && mp_read_string(&reader, &name))
        monitor_query(host, "query", name, host->now_us - host->background.began_us);
}

void monitor_applied(struct host *host, raft_index index, uint64_t took_us)
{
    histogram_observe(&host->monitor.timings.apply, took_us);
    note_slow(host, &host->monitor.apply, EVENT_SLOW_APPLY, took_us, index);
}

/* ---- changes reported by the core ---- */

static void report_role(struct host *host, enum event_type type)
{
    struct mp_map data = scratch_map(host);
    mp_put_text(&data, "leader", host->leader.text);
    mp_put_text(&data, "role", raft_role_name(host->role));
    mp_put_u64(&data, "term", host->term);
    event_send(host, type);
}

/* Called within effects, when the host already has the new values. */
void monitor_role(struct host *host, enum raft_role before, raft_term term_before,
                  const struct raft_id *leader_before)
{
    struct monitor *monitor = &host->monitor;
    if (before != host->role) monitor->sample_count = 0;
    bool none = raft_id_none(&host->leader);
    if (!none) monitor->leaderless_us = 0;
    if (none && monitor->leaderless_us == 0) monitor->leaderless_us = host->now_us;
    if (before != host->role) report_role(host, EVENT_ROLE);
    if (term_before != host->term) report_role(host, EVENT_TERM);
    if (!raft_id_equal(leader_before, &host->leader)) report_role(host, EVENT_LEADER);
}

void monitor_configuration(struct host *host, const struct raft_configuration *configuration)
{
    static const struct {
        const char *key;
        bool votes;
    } rows[] = {{"learners", false}, {"voters", true}};

    struct mp_map data = scratch_map(host);
    mp_put_u64(&data, "index", host->configuration_index);

    for (size_t row = 0; row < sizeof rows / sizeof *rows; row++) {
        uint32_t count = 0;
        for (size_t i = 0; i < configuration->server_count; i++)
            count += (configuration->servers[i].role == RAFT_VOTER) == rows[row].votes;

        struct buffer *ids = mp_put(&data, rows[row].key);
        mp_write_array(ids, count);
        for (size_t i = 0; i < configuration->server_count; i++) {
            const struct raft_server *server = &configuration->servers[i];
            if ((server->role == RAFT_VOTER) == rows[row].votes)
                mp_write_text(ids, server->id.text);
        }
    }

    event_send(host, EVENT_CONFIGURATION);
}

void monitor_snapshot(struct host *host, enum event_type type, raft_index index, uint64_t size)
{
    struct mp_map data = scratch_map(host);
    mp_put_u64(&data, "index", index);
    if (size > 0) mp_put_u64(&data, "size", size);
    event_send(host, type);
}

/* ---- commit latency ---- */

const struct host_timings *host_timings(const struct host *host)
{
    return &host->monitor.timings;
}

/* Writes the latency of the last seconds, or nil if nothing that was proposed here was committed in
 * that time. */
void monitor_write_commit_latency(const struct host *host, struct buffer *out)
{
    struct histogram recent =
        histogram_recent_read(&host->monitor.commits, host->ports.now_us(host->ports.context));
    uint64_t count = histogram_count(&recent);
    if (count == 0) {
        mp_write_nil(out);
        return;
    }
    struct mp_map map = mp_map_begin(out);
    mp_put_u64(&map, "count", count);
    mp_put_u64(&map, "p50_us", histogram_quantile_us(&recent, 500));
    mp_put_u64(&map, "p99_us", histogram_quantile_us(&recent, 990));
}

/* Takes one sample per batch, unless the ring is full. */
void monitor_proposed(struct host *host, raft_index last)
{
    struct monitor *monitor = &host->monitor;
    if (monitor->sample_count == COMMIT_SAMPLES) return;
    size_t at = (monitor->sample_first + monitor->sample_count++) % COMMIT_SAMPLES;
    monitor->samples[at] = (struct commit_sample){last, host->now_us};
}

void monitor_committed(struct host *host, raft_index last)
{
    struct monitor *monitor = &host->monitor;
    while (monitor->sample_count > 0 && monitor->samples[monitor->sample_first].index <= last) {
        uint64_t took_us = host->now_us - monitor->samples[monitor->sample_first].proposed_us;
        histogram_observe(&monitor->timings.commit, took_us);
        histogram_recent_observe(&monitor->commits, host->now_us, took_us);
        monitor->sample_first = (monitor->sample_first + 1) % COMMIT_SAMPLES;
        monitor->sample_count--;
    }
}

/* ---- an iteration ---- */

void monitor_poll(struct host *host)
{
    struct monitor *monitor = &host->monitor;
    if (host->dead) return;
    check_pending_write(host);
    end_phase(host, &monitor->disk, EVENT_SLOW_DISK);
    end_phase(host, &monitor->apply, EVENT_SLOW_APPLY);

    if (host_ready(host) == monitor->ready) return;
    monitor->ready = host_ready(host);
    struct mp_map data = scratch_map(host);
    mp_put_boolean(&data, "ready", monitor->ready);
    event_send(host, EVENT_READY);
}

uint64_t monitor_wakes_us(const struct host *host)
{
    const struct monitor *monitor = &host->monitor;
    uint64_t at_us = 0;
    if (monitor->disk_since_us != 0 && !monitor->disk_counted)
        at_us = monitor->disk_since_us + host->settings.slow_disk_ms * 1000;
    const struct slow_phase *phases[] = {&monitor->disk, &monitor->apply};
    for (size_t i = 0; i < sizeof phases / sizeof *phases; i++) {
        uint64_t over_us = phases[i]->on ? phases[i]->last_us + FAST_AGAIN_US : 0;
        if (over_us > host->now_us) at_us = sooner(at_us, over_us);
    }
    return at_us;
}

/* A small file needs only a small margin, so that a small snapshot can replace a long log on a disk
 * that is almost full. */
bool space_fits(const struct host *host, uint64_t bytes)
{
    uint64_t margin = host->settings.disk_reserve_bytes / 8;
    return bytes + (margin < bytes ? margin : bytes) <= host->space.free_bytes;
}
