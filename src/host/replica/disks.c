/*
 * Carries out the disk plan (core/space.h), and collects what the members say about their disks.
 *
 * After each measurement a member sends the others a note, {disk, reserve?}, with the space that it
 * has or can get. From these the leader knows the largest snapshot that the voters allow. It marks
 * entries that could make the state larger than that (replica/propose.c), so that all nodes refuse
 * the same commands, whatever their own disks are like.
 *
 * An idle node gives back what it takes beyond three snapshots and history_bytes. A busy node
 * deletes its older snapshot once the log after the newest one is a history of that length.
 */
#include "host/members/members.h"

/* between two measurements, unless space is short or much is written */
#define MEASURE_HEARTBEATS 10
#define NOTE_HEARTBEATS    50 /* a member's note counts for so long */
/* election timeouts without a message after which a snapshot is no longer offered */
#define OFFER_TIMEOUTS 5
/* election timeouts that backups and followers get after the room is used up */
#define EVICT_TIMEOUTS 1
#define WAIT_TIMEOUTS  2 /* election timeouts that entries wait for anything but a snapshot */
/* an idle node may take the space of so many snapshots, and history_bytes */
#define REST_SNAPSHOTS 3
/* so many of the store's overheads stay free for the WAL of the SQL tables */
#define TABLES_OVERHEADS 3
/* an entry that is written alone may take this much more than its size */
#define BATCH_BYTES 4096

static uint64_t heartbeats_us(const struct host *host, uint64_t count)
{
    return count * host->settings.heartbeat_ms * 1000;
}

/* ---- the members' disks ---- */

/* Returns the space that a member has or can get, or UINT64_MAX if that is not known. */
static uint64_t total_of(const struct host *host, const struct member *member)
{
    if (is_self(host, member->id.text)) return space_total(&host->space);
    bool fresh = member->disk_us != 0 &&
                 host->now_us - member->disk_us < heartbeats_us(host, NOTE_HEARTBEATS);
    return fresh ? member->disk_bytes : UINT64_MAX;
}

/* Returns the space that must stay free for the WAL of the SQL tables, so that deletes can be
 * written when new rows are refused. Their file does not shrink, but new rows take the pages of
 * deleted ones, and need no such margin. */
static uint64_t tables_reserve(const struct host *host)
{
    uint64_t bytes =
        host->tables->declared ? TABLES_OVERHEADS * host->space.disk.overhead_bytes : 0;
    return bytes > host->tables->unused_bytes ? bytes - host->tables->unused_bytes : 0;
}

/* A voter that cannot hold the next snapshot any more is like one that is down: refusing growth
 * would not help it. So a minority of such voters does not limit the others.
 *
 * After an election, a follower may have to store the leader's whole log since its snapshot before
 * it learns that any of it is committed. So a node with a large disk takes snapshots as early as
 * the smallest disk demands. */
static void compare_voters(struct host *host)
{
    struct space *space = &host->space;
    uint64_t smallest = UINT64_MAX, growing = UINT64_MAX;
    size_t voters = 0, holding = 0, fitting = 0;
    for (size_t i = 0; i < host->roster->member_count; i++) {
        const struct member *member = &host->roster->members[i];
        uint64_t total = total_of(host, member);
        voters += member->votes;
        if (!member->votes || !space_holds(space, total)) continue;
        holding++;
        fitting += space_holds_log(space, total, host->snapshots->log_bytes);
        if (total < smallest) smallest = total;
        uint64_t reserve =
            is_self(host, member->id.text) ? tables_reserve(host) : member->disk_reserve;
        uint64_t rest = total > reserve ? total - reserve : 0;
        if (rest < growing) growing = rest;
    }
    bool majority = holding > voters / 2;
    space->size_max = majority ? space_size_max(space, growing) : 0;
    uint64_t own = space_total(space); /* A leader that is being removed is not among the voters. */
    space->pending_max = space_pending_max(space, majority && smallest < own ? smallest : own);
    space->log_max = majority ? space_log_max(space, smallest) : UINT64_MAX;
    space->log_fits = fitting > voters / 2;
    space->stuck = !majority && !space_fits(space, space->low, space_older(space));
}

void disks_on_note(struct host *host, struct member *member, struct slice note)
{
    member->disk_bytes = note_number(note, "disk");
    member->disk_reserve = note_number(note, "reserve");
    member->disk_us = host->now_us;
}

/* Adds entries that were stored, and forgets those that are applied by now. */
static void count_unapplied(struct host *host, uint64_t stored_bytes)
{
    struct space_unapplied *unapplied = &host->space.unapplied;
    unapplied->newer += stored_bytes;
    if (!host_runs(host)) return;
    raft_status(host->raft, &host->status);
    if (host->apply->applied >= host->status.last_index)
        *unapplied = (struct space_unapplied){0};
    else if (host->apply->applied >= unapplied->index)
        *unapplied =
            (struct space_unapplied){.older = unapplied->newer, .index = host->status.last_index};
}

void disks_measured(struct host *host, const struct host_disk *disk)
{
    struct space *space = &host->space;
    /* At the first measurement, the node has yet to apply the log that it started with. */
    count_unapplied(host, disk != NULL && !space->measured ? disk->log_bytes : space->asked.log);
    space->measuring = false;
    space->unmeasured.log -= space->asked.log;
    space->unmeasured.snapshots -= space->asked.snapshots;
    space->measured = true;
    space->measured_us = space->asked_us;
    space->known = disk != NULL;
    if (disk == NULL) return;
    space->disk = *disk;
    if (!host_runs(host) || !host->roster->is_member) return;
    struct mp_map note = scratch_map(host);
    mp_put_u64(&note, "disk", space_total(space));
    if (host->tables->declared) mp_put_u64(&note, "reserve", tables_reserve(host));
    for (size_t i = 0; i < host->roster->member_count; i++) {
        const struct member *member = &host->roster->members[i];
        if (!is_self(host, member->id.text)) note_send(host, &member->id);
    }
}

/* ---- what a follower takes from its leader ---- */

/* The leader offers its snapshot again until this node has space for it. */
static bool takes_chunk(struct host *host, const struct raft_install_snapshot *install)
{
    struct space *space = &host->space;
    if (!space->known || install->meta.index <= host->apply->committed) return true;
    uint64_t size = install->meta.size, rest = size > install->offset ? size - install->offset : 0;
    if (space->taking)
        space->receiving = space_fits(space, rest + space->begun.size, 0);
    else
        space->receiving = space_fits(space, rest, install->offset == 0 ? space_older(space) : 0);
    space->wanted = space->receiving ? 0 : UINT64_MAX;
    space->offered = size;
    space->offered_index = install->meta.index;
    space->offered_us = host->now_us;
    return space->receiving;
}

/* Entries that must wait are cut off, as if the network had lost them, and the leader sends them
 * again. An append that keeps none is passed on at most twice per heartbeat, so that the leader and
 * this node still hear of each other. */
bool disks_admit(struct host *host, const struct raft_message **message,
                 struct raft_message *shortened)
{
    struct space *space = &host->space;
    const struct raft_append *append = &(*message)->append;
    if (host->ports.measure_disk == NULL) return true;
    if ((*message)->type == RAFT_INSTALL_SNAPSHOT)
        return takes_chunk(host, &(*message)->install_snapshot);
    if ((*message)->type != RAFT_APPEND || append->entry_count == 0) return true;
    bool writing = host->persist_done < host->persist_given && !host->disk_full;
    uint64_t pending = writing ? space_log_min(space) : 0;
    size_t count =
        space->measured ? space_admit(space, append->entries, append->entry_count, pending) : 0;
    if (count == append->entry_count) return true;
    if (count == 0 && host_now(host) < space->probe_us) return false;
    space->probe_us = host->now_us + heartbeats_us(host, 1) / 2;
    *shortened = **message;
    shortened->append.entry_count = count;
    if (append->commit > append->prev_index + count)
        shortened->append.commit = append->prev_index + count;
    *message = shortened;
    return true;
}

/* ---- this node's disk ---- */

static bool exceeds_rest(const struct host *host)
{
    const struct space *space = &host->space;
    uint64_t used = space->disk.log_bytes + space->disk.snapshot_bytes;
    return space->idle && used > REST_SNAPSHOTS * space->low + host->settings.history_bytes;
}

/* A snapshot at rest must free more than the store's overhead, or every entry would cause one. */
static bool snapshot_frees(const struct host *host)
{
    const struct space *space = &host->space;
    uint64_t entries = host->apply->applied - host->snapshots->index;
    uint64_t log = host->snapshots->log_bytes + entries * BATCH_BYTES;
    return log + REST_SNAPSHOTS * space->newest >=
           REST_SNAPSHOTS * space->low + space->disk.overhead_bytes;
}

/* Near the limit the high estimate must not refuse growth for which there is space. A snapshot
 * shows the true size. */
static bool estimate_is_vague(const struct space *space)
{
    uint64_t doubt = space->high - space->low;
    return doubt >= space_log_min(space) && space->high + doubt > space->size_max &&
           space->low < space_overdraft_max(space);
}

/* Entries wait only for what ends by itself: a snapshot, the entries that are being applied, or a
 * timeout. */
static void plan_waiting(struct host *host, bool exhausted)
{
    struct space *space = &host->space;
    if (!exhausted || space->taking)
        space->exhausted_us = 0;
    else if (space->exhausted_us == 0)
        space->exhausted_us = host->now_us;
    bool hopeful = space_holds(space, space_total(space)) && state_trusted(host) &&
                   !host->skips->halted && !restore_is_staged(host);
    bool applying = restoring(host) || (host->apply->applied < host->apply->committed &&
                                        host->skips->crash_index == 0);
    bool patient = space->exhausted_us == 0 ||
                   host->now_us - space->exhausted_us < timeouts_us(host, WAIT_TIMEOUTS);
    space->waits = hopeful && (patient || applying);
}

static void plan(struct host *host)
{
    struct space *space = &host->space;
    if (host->now_us - space->offered_us >= timeouts_us(host, OFFER_TIMEOUTS)) space->offered = 0;
    if (space->offered == 0) space->receiving = false;
    space->taking = host->snapshots->stage != SNAPSHOT_NONE;
    space->newest = host->snapshots->size;
    if (restoring(host))
        space->low = space->high = space->newest;
    else if (!half_applied(host) && !machine_busy(host))
        space_estimate(space, snapshot_weight(host));
    space->tables_reserve = tables_reserve(host);
    compare_voters(host);

    uint64_t room = space_room(space), log_min = space_log_min(space),
             log_bytes = host->snapshots->log_bytes;
    if (room >= space->wanted) space->wanted = 0;
    bool exhausted = room < log_min || space->wanted > 0;
    bool pressed =
        exhausted || room + space->disk.overhead_bytes < space->disk.log_bytes + space_older(space);
    bool resting = exceeds_rest(host);
    plan_waiting(host, exhausted);
    bool long_log =
        log_bytes >= log_min && (exhausted || log_bytes >= room || log_bytes >= space->log_max);
    space->wants_snapshot =
        long_log || estimate_is_vague(space) || (resting && snapshot_frees(host));
    space->may_snapshot =
        space_fits(space, space->low + (space->receiving ? space->offered : 0), 0);

    enum raft_keep keep =
        pressed || resting || log_bytes >= room ? RAFT_KEEP_NEEDED : RAFT_KEEP_TRAILING;
    if (space->exhausted_us != 0 &&
        host->now_us - space->exhausted_us >= timeouts_us(host, EVICT_TIMEOUTS))
        keep = RAFT_KEEP_NOTHING;
    if (keep == space->keep) return;
    space->keep = keep;
    core_adjust(host);
    core_persisted(host);
    /* it compacts the log */
    if (host_runs(host)) host_step(host, &(struct raft_event){.type = RAFT_EVENT_TIMER});
}

/* An interrupted transfer resumes. So a snapshot that this node still needs is deleted only when
 * the room is used up. */
static bool releases_incoming(const struct host *host)
{
    const struct space *space = &host->space;
    if (space->keep == RAFT_KEEP_TRAILING || space->receiving || host->snapshots->installing != 0)
        return false;
    return space->keep == RAFT_KEEP_NOTHING || space->offered_index <= host->apply->committed;
}

static void measure(struct host *host)
{
    struct space *space = &host->space;
    bool short_of_space = space->keep != RAFT_KEEP_TRAILING && !space->idle;
    bool written =
        space->known && space->unmeasured.log > (space_room(space) + space_log_min(space)) / 8;
    space->measure_us = 0;
    if (space->measuring) return;
    if (space->asked_us != 0)
        space->measure_us =
            space->asked_us + heartbeats_us(host, short_of_space ? 1 : MEASURE_HEARTBEATS);
    if (host->now_us < space->measure_us && !written) return;
    struct host_release release = {
        .spare = space->keep != RAFT_KEEP_TRAILING,
        .history = host->snapshots->log_bytes > host->settings.history_bytes,
        .incoming = releases_incoming(host),
        .backups_before = space->keep == RAFT_KEEP_NOTHING ? host->snapshots->index : 0,
    };
    space->measuring = true;
    space->measure_us = 0;
    space->asked_us = host->now_us;
    space->asked = space->unmeasured;
    host->ports.measure_disk(host->ports.context, &release);
}

void disks_turn(struct host *host)
{
    if (host->ports.measure_disk == NULL) return;
    if (host->space.known && host_runs(host)) plan(host);
    /* the first one before a join */
    if (host_runs(host) || (host->space.asked_us == 0 && !host->dead)) measure(host);
}

uint64_t disks_wakes_us(const struct host *host)
{
    return host_runs(host) ? host->space.measure_us : 0;
}
