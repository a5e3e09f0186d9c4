/*
 * A node observes its disk, the time that applying takes, and silent servers, and reports them as events
 * (base/types/event.h). A leader whose disk is stalled, or much slower than that of another voter, transfers
 * leadership.
 *
 * The disk is measured from here, not from its thread: the time since it last completed something while it has work. So
 * a write that never ends is noticed while it is pending, and a long queue that moves is not a stall.
 *
 * Slow writes and slow applying are reported as phases: a thousand slow writes are two events.
 */
#include "host/core/core.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"

#include <inttypes.h>

#define QUICK_AGAIN_US           UINT64_C(10000000) /* a slow phase ends after this time without a slow operation */
#define SILENT_TIMEOUTS          2                  /* election timeouts until a silent server counts as lost */
#define HANDOVER_FAILED_TIMEOUTS 4                  /* election timeouts until a leader with a slow disk tries again */
#define OUTPACED_WRITES          4                  /* in a row before a leader gives up leadership */

/* ---- events ---- */

/* Sends the data that `begin` started. Within effects this is safe, because the port only notes the event. */
static void watch_tell(struct host *host, enum event_type type)
{
    if (host->ports.event == NULL) return;
    host->ports.event(host->ports.context, type, buffer_slice(&host->watch.data));
}

static struct mp_map begin(struct host *host)
{
    buffer_clear(&host->watch.data);
    return mp_map_begin(&host->watch.data);
}

/* ---- slow phases ---- */

static uint64_t limit_us(const struct host *host, enum event_type type)
{
    return 1000 * (type == EVENT_SLOW_DISK ? host->settings.slow_disk_ms : host->settings.slow_apply_ms);
}

static void tell_episode(struct host *host, const struct episode *episode, enum event_type type)
{
    bool applies = type == EVENT_SLOW_APPLY;
    struct mp_map data = begin(host);
    mp_put_u64(&data, "count", episode->count);
    if (applies) mp_put_u64(&data, "index", episode->index);
    mp_put_u64(&data, "longest_ms", episode->longest_us / 1000);
    mp_put_boolean(&data, "slow", episode->on);
    watch_tell(host, type);
}

static void slow(struct host *host, struct episode *episode, enum event_type type, uint64_t took_us, raft_index index)
{
    if (took_us < limit_us(host, type)) return;
    bool begins = !episode->on;
    if (begins) *episode = (struct episode){.on = true};
    episode->count++;
    episode->last_us = host->now_us;
    if (took_us >= episode->longest_us) {
        episode->longest_us = took_us;
        episode->index = index;
    }
    if (type == EVENT_SLOW_DISK)
        host->counters.slow_writes++;
    else
        host->counters.slow_applies++;
    if (!begins) return;
    host_log(host, LOG_LEVEL_WARN, "%s: %" PRIu64 " ms (the limit is %s)",
             type == EVENT_SLOW_DISK ? "the disk is slow" : "applying is slow", took_us / 1000,
             type == EVENT_SLOW_DISK ? "slow_disk_ms" : "slow_apply_ms");
    tell_episode(host, episode, type);
}

static void end_episode(struct host *host, struct episode *episode, enum event_type type)
{
    bool waits = type == EVENT_SLOW_DISK && host->watch.disk_counted;
    if (!episode->on || waits || host->now_us < episode->last_us + QUICK_AGAIN_US) return;
    episode->on = false;
    host_log(host, LOG_LEVEL_INFO, "%s: it was slow %" PRIu64 " times, %" PRIu64 " ms at most",
             type == EVENT_SLOW_DISK ? "the disk is fast again" : "applying is fast again", episode->count,
             episode->longest_us / 1000);
    tell_episode(host, episode, type);
}

/* ---- the disk ---- */

void watch_given(struct host *host)
{
    if (host->watch.disk_since_us == 0) host->watch.disk_since_us = host->now_us;
}

/* Writes have ended, successfully or not: the disk responds. */
void watch_completed(struct host *host)
{
    struct watch *watch = &host->watch;
    uint64_t now_us = host_now(host), took_us = now_us - watch->disk_since_us;
    bool outstanding = host->persist_done < host->persist_given;
    if (!watch->disk_counted) {
        slow(host, &watch->disk, EVENT_SLOW_DISK, took_us, 0);
    } else if (took_us > watch->disk.longest_us) {
        watch->disk.longest_us = took_us;
    }
    if (watch->disk_counted) watch->disk.last_us = now_us;
    watch->disk_counted = false;
    watch->disk_since_us = outstanding ? now_us : 0;
    watch->written = true;
    watch->write_us = took_us;
}

static uint64_t watch_disk_waits_us(const struct host *host)
{
    uint64_t since_us = host->watch.disk_since_us;
    return since_us != 0 ? host->now_us - since_us : 0;
}

bool disk_stands(const struct host *host)
{
    return host->disk_full || watch_disk_waits_us(host) >= timeouts_us(host, 1);
}

/* A write that is still pending counts as slow, too. */
static void watch_disk(struct host *host)
{
    struct watch *watch = &host->watch;
    uint64_t waits_us = watch_disk_waits_us(host);
    if (waits_us < host->settings.slow_disk_ms * 1000 || watch->disk_counted) return;
    slow(host, &watch->disk, EVENT_SLOW_DISK, waits_us, 0);
    watch->disk_counted = watch->disk_since_us != 0;
}

/* A leader answers only what is durable on its own disk, so a slow disk delays all clients. How fast the disks of the
 * others are follows from how long they took to acknowledge the same entries. */
static void compare(struct host *host)
{
    struct watch *watch = &host->watch;
    uint64_t took_us = watch->write_us, least_us = host->settings.slow_disk_ms * 1000;
    if (!watch->written) return;
    watch->written = false;
    const struct raft_peer_status *quickest = NULL;
    bool slow_leader = took_us >= least_us && host->role == RAFT_LEADER && host_runs(host);
    if (slow_leader) raft_status(host->raft, &host->status);
    for (size_t i = 0; slow_leader && i < host->status.peer_count; i++) {
        const struct raft_peer_status *peer = &host->status.peers[i];
        bool fit = peer->membership == RAFT_MEMBERSHIP_VOTER && peer->caught_up;
        if (!fit || !raft_much_slower(took_us, peer->round_us, least_us)) continue;
        if (quickest == NULL || peer->round_us < quickest->round_us) quickest = peer;
    }
    watch->outpaced = quickest != NULL ? watch->outpaced + 1 : 0;
    if (quickest != NULL) watch->quicker = quickest->id;
}

/*
 * A leader whose disk is stalled cannot apply, so it answers nobody, but its heartbeats prevent an election. It
 * therefore transfers leadership to an up-to-date voter. If there is none, it tries again later.
 */
static void hand_over(struct host *host)
{
    struct watch *watch = &host->watch;
    uint64_t timeout_us = timeouts_us(host, 1);
    if (host->role != RAFT_LEADER || host->stop.stage != STOP_NONE) return;
    bool stalled = watch_disk_waits_us(host) >= timeout_us, outpaced = watch->outpaced >= OUTPACED_WRITES;
    if ((!stalled && !outpaced) || host->now_us < watch->hand_over_us) return;
    watch->hand_over_us = retry_at(host);
    struct raft_event event = {.type = RAFT_EVENT_TRANSFER};
    if (!stalled) event.target = watch->quicker;
    enum error_code code = host_step(host, &event);
    if (code != ERROR_OK) return; /* no voter can take over, or a transfer is in progress */
    watch->hand_over_us = host->now_us + HANDOVER_FAILED_TIMEOUTS * timeout_us;
    watch->outpaced = 0;
    host->counters.transfers++;
    if (stalled) {
        host_log(host, LOG_LEVEL_WARN, "the disk has not responded for %" PRIu64 " ms: transferring leadership",
                 watch_disk_waits_us(host) / 1000);
    } else {
        host_log(host, LOG_LEVEL_WARN, "the disk is much slower than that of %s: transferring leadership to it",
                 watch->quicker.text);
    }
    struct mp_map data = begin(host);
    mp_put_text(&data, "reason", "slow_disk");
    watch_tell(host, EVENT_TRANSFER);
}

void watch_room(struct host *host, bool full)
{
    begin(host);
    watch_tell(host, full ? EVENT_DISK_FULL : EVENT_DISK_RECOVERED);
}

/* ---- applying ---- */

void watch_applied(struct host *host, raft_index index, uint64_t took_us)
{
    histogram_observe(&host->watch.timings.apply, took_us);
    slow(host, &host->watch.apply, EVENT_SLOW_APPLY, took_us, index);
}

/* ---- silent servers ---- */

static struct silence *silence_of(const struct watch *watch, const struct raft_id *id)
{
    for (size_t i = 0; i < watch->silence_count; i++) {
        if (raft_id_equal(&watch->silences[i].id, id)) return &watch->silences[i];
    }
    return NULL;
}

static void tell_silence(struct host *host, enum event_type type, const struct raft_id *id, uint64_t silent_us)
{
    bool lost = type == EVENT_PEER_SILENT;
    host_log(host, lost ? LOG_LEVEL_WARN : LOG_LEVEL_INFO, "%s %s after %" PRIu64 " ms of silence",
             lost ? "has lost" : "hears again from", id->text, silent_us / 1000);
    struct mp_map data = begin(host);
    mp_put_text(&data, "id", id->text);
    mp_put_u64(&data, "silent_ms", silent_us / 1000);
    watch_tell(host, type);
}

/* Checked four times per election timeout. */
static void watch_peers(struct host *host)
{
    struct watch *watch = &host->watch;
    uint64_t timeout_us = timeouts_us(host, 1);
    if (host->role != RAFT_LEADER || !host_runs(host)) {
        watch->silence_count = 0;
        return;
    }
    if (host->now_us < watch->look_us) return;
    watch->look_us = host->now_us + timeout_us / 4;
    raft_status(host->raft, &host->status);
    size_t count = host->status.peer_count, kept = 0;
    struct silence *silences = memory_zero(count + 1, sizeof *silences);
    for (size_t i = 0; i < count; i++) {
        const struct raft_peer_status *peer = &host->status.peers[i];
        if (peer->membership == RAFT_MEMBERSHIP_DEPARTED) continue;
        const struct silence *before = silence_of(watch, &peer->id);
        struct silence *now = &silences[kept++];
        *now = before != NULL ? *before : (struct silence){.id = peer->id, .heard_us = host->now_us};
        uint64_t silent_us = host->now_us - now->heard_us;
        bool heard = peer->contact_us > now->heard_us;
        if (heard && now->lost) tell_silence(host, EVENT_PEER_HEARD, &peer->id, peer->contact_us - now->heard_us);
        if (heard) *now = (struct silence){.id = peer->id, .heard_us = peer->contact_us};
        if (heard || now->lost || silent_us < SILENT_TIMEOUTS * timeout_us) continue;
        now->lost = true;
        tell_silence(host, EVENT_PEER_SILENT, &peer->id, silent_us);
    }
    memory_free(watch->silences);
    watch->silences = silences;
    watch->silence_count = kept;
}

/* ---- changes reported by the core ---- */

static void tell_role(struct host *host, enum event_type type)
{
    struct mp_map data = begin(host);
    mp_put_text(&data, "leader", host->leader.text);
    mp_put_text(&data, "role", raft_role_name(host->role));
    mp_put_u64(&data, "term", host->term);
    watch_tell(host, type);
}

/* Called within effects, when the host has the new values already. */
void watch_role(struct host *host, enum raft_role before, raft_term term_before, const struct raft_id *leader_before)
{
    struct watch *watch = &host->watch;
    if (before != host->role) { /* these belong to the last time as the leader */
        watch->look_us = watch->hand_over_us = 0;
        watch->outpaced = 0;
        watch->mark_count = 0;
    }
    bool none = raft_id_none(&host->leader);
    if (!none) watch->leaderless_us = 0;
    if (none && watch->leaderless_us == 0) watch->leaderless_us = host->now_us;
    if (before != host->role) tell_role(host, EVENT_ROLE);
    if (term_before != host->term) tell_role(host, EVENT_TERM);
    if (!raft_id_equal(leader_before, &host->leader)) tell_role(host, EVENT_LEADER);
}

void watch_configuration(struct host *host, const struct raft_configuration *configuration)
{
    static const struct {
        const char *key;
        bool votes;
    } rows[] = {{"learners", false}, {"voters", true}};
    struct mp_map data = begin(host);
    mp_put_u64(&data, "index", host->configuration_index);
    for (size_t row = 0; row < sizeof rows / sizeof *rows; row++) {
        uint32_t count = 0;
        for (size_t i = 0; i < configuration->server_count; i++)
            count += (configuration->servers[i].role == RAFT_VOTER) == rows[row].votes;
        struct buffer *ids = mp_put(&data, rows[row].key);
        mp_write_array(ids, count);
        for (size_t i = 0; i < configuration->server_count; i++) {
            const struct raft_server *server = &configuration->servers[i];
            if ((server->role == RAFT_VOTER) == rows[row].votes) mp_write_text(ids, server->id.text);
        }
    }
    watch_tell(host, EVENT_CONFIGURATION);
}

void watch_snapshot(struct host *host, enum event_type type, raft_index index, uint64_t size)
{
    struct mp_map data = begin(host);
    mp_put_u64(&data, "index", index);
    if (size > 0) mp_put_u64(&data, "size", size);
    watch_tell(host, type);
}

void watch_stopping(struct host *host)
{
    begin(host);
    watch_tell(host, EVENT_STOPPING);
}

/* ---- commit latency ---- */

const struct host_timings *host_timings(const struct host *host)
{
    return &host->watch.timings;
}

/* For `status`: the last seconds; nil if nothing was committed that was proposed here. */
void watch_write_commits(const struct host *host, struct buffer *out)
{
    struct histogram recent = histogram_recent_read(&host->watch.commits, host->ports.now_us(host->ports.context));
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

/* One mark per batch, while there is room. */
void watch_proposed(struct host *host, raft_index last)
{
    struct watch *watch = &host->watch;
    if (watch->mark_count == COMMIT_MARKS) return;
    size_t at = (watch->mark_first + watch->mark_count++) % COMMIT_MARKS;
    watch->marks[at] = (struct commit_mark){last, host->now_us};
}

void watch_committed(struct host *host, raft_index last)
{
    struct watch *watch = &host->watch;
    while (watch->mark_count > 0 && watch->marks[watch->mark_first].index <= last) {
        uint64_t took_us = host->now_us - watch->marks[watch->mark_first].proposed_us;
        histogram_observe(&watch->timings.commit, took_us);
        histogram_recent_observe(&watch->commits, host->now_us, took_us);
        watch->mark_first = (watch->mark_first + 1) % COMMIT_MARKS;
        watch->mark_count--;
    }
}

/* ---- at the end of a turn ---- */

void watch_turn(struct host *host)
{
    struct watch *watch = &host->watch;
    if (host->dead) return;
    watch_disk(host);
    compare(host);
    hand_over(host);
    end_episode(host, &watch->disk, EVENT_SLOW_DISK);
    end_episode(host, &watch->apply, EVENT_SLOW_APPLY);
    watch_peers(host);
    if (host_ready(host) == watch->ready) return;
    watch->ready = host_ready(host);
    struct mp_map data = begin(host);
    mp_put_boolean(&data, "ready", watch->ready);
    watch_tell(host, EVENT_READY);
}

/* When it has to check something even without events. */
uint64_t watch_wakes_us(const struct host *host)
{
    const struct watch *watch = &host->watch;
    uint64_t at_us = 0;
    if (watch->disk_since_us != 0 && !watch->disk_counted)
        at_us = watch->disk_since_us + host->settings.slow_disk_ms * 1000;
    const struct episode *episodes[] = {&watch->disk, &watch->apply};
    for (size_t i = 0; i < sizeof episodes / sizeof *episodes; i++) {
        uint64_t over_us = episodes[i]->on ? episodes[i]->last_us + QUICK_AGAIN_US : 0;
        if (over_us > host->now_us && (at_us == 0 || over_us < at_us)) at_us = over_us;
    }
    return at_us;
}

void watch_deinit(struct host *host)
{
    memory_free(host->watch.silences);
    buffer_deinit(&host->watch.data);
}
