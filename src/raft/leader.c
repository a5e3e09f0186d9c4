/*
 * The leader: proposals, AppendEntries and commit (§5.3, §5.4.2; "Rules for Servers, Leaders" in
 * Figure 2).
 *
 * The paper's rules:
 * - Upon election, and whenever nothing else is sent, send heartbeats, so that nobody campaigns.
 * - Append a client's command to the log, and answer once it is applied.
 * - Send each follower the entries that it lacks, from nextIndex (`next`) on. Once it has them,
 *   nextIndex and matchIndex (`match`) increase. If its log disagrees before nextIndex, nextIndex
 *   decreases, and the leader tries again.
 * - An entry *of the present term* that is on a majority is committed, and everything before it is,
 *   too.
 *
 * Where this differs from the paper:
 * - The leader begins its term with an empty entry. In the paper that is for reads (§8); it also
 *   commits the entries of earlier terms without waiting for a client.
 * - The leader's disk writes entries while they are sent to the followers (Ongaro §10.2.1). The
 *   leader counts itself like any other server: up to what is durable.
 * - While the logs are not known to agree, a follower is probed: one append at a time. Then appends
 *   follow each other without waiting, while the window (messages and bytes) is open. Entries
 *   proposed while it is full are then sent as one append. A follower that needs entries that the
 *   log no longer holds is sent a snapshot (install.c).
 * - A heartbeat is an append without entries, whose prev_index is the last entry sent. A follower
 *   that lacks any of the sent entries rejects the heartbeat, and says where to continue. So a lost
 *   append is noticed even if it was the last.
 * - A leader that has not heard from a quorum for an election timeout steps down (Ongaro §6.2).
 */
#include "raft/core.h"
#include "raft/types/entry.h"

#include "base/memory.h"

#include <assert.h>

#define WINDOW_FULL_APPENDS 16 /* the window in bytes, as appends of append_bytes_max */
/* An idle follower is told of a commit within heartbeat_us divided by this. */
#define COMMIT_PUSH_FRACTION 8
/* With more uncommitted entries than this, eager followers get no extra heartbeat, because the next
 * append or commit will come soon. */
#define EAGER_UNDER_WAY_MAX 8

/* ---- what a leader knows about its followers ---- */

struct raft_peer *raft_peers_find(const struct raft_peers *peers, const struct raft_id *id)
{
    for (size_t i = 0; i < peers->count; i++) {
        if (raft_id_equal(&peers->peers[i].id, id)) return &peers->peers[i];
    }
    return NULL;
}

const struct raft_peer *raft_peers_counted(const struct raft_peers *peers, const struct raft_id *id)
{
    const struct raft_peer *peer = raft_peers_find(peers, id);
    return peer && !peer->forgot ? peer : NULL;
}

/* Forgets the appends in flight, so that sending begins again at `next`. */
void raft_peer_restart(struct raft_peer *peer, enum raft_progress progress, raft_index next)
{
    assert(next > peer->match);
    peer->progress = progress;
    peer->next = next;
    peer->paused = false;
    peer->flight_count = 0;
    peer->flight_bytes = 0;
}

static void flight_push(struct raft_peer *peer, struct raft_flight flight)
{
    peer->flights = memory_grow(peer->flights, peer->flight_count, &peer->flight_capacity,
                                sizeof *peer->flights);
    peer->flights[peer->flight_count++] = flight;
    peer->flight_bytes += flight.bytes;
}

static void flights_acknowledged(struct raft_peer *peer, raft_index match)
{
    size_t done = 0;
    while (done < peer->flight_count && peer->flights[done].last <= match)
        peer->flight_bytes -= peer->flights[done++].bytes;
    peer->flight_count -= done;
    if (done > 0)
        memmove(peer->flights, peer->flights + done, peer->flight_count * sizeof *peer->flights);
}

/* ---- proposals ---- */

uint8_t raft_own_flags(const struct raft *raft)
{
    return raft->own_flags ? raft->own_flags(raft_effective(raft)) : 0;
}

/* The leader only ever appends to its own log (Leader Append-Only, Figure 3). */
void raft_append_own(struct raft *raft, struct raft_entry *entry)
{
    struct raft_log *log = &raft->log;
    assert(raft->role == RAFT_LEADER);
    assert(log->last_known); /* an append follows every truncation, and a leader never truncates */
    entry->term = raft->hard_state.term;
    entry->index = log->last_index + 1;
    if (entry->time_ms < log->last_time_ms) entry->time_ms = log->last_time_ms;
    raft_entry_link(entry, log->last_chain);
    enum error_code code = raft_log_append(log, entry, NULL);
    assert(code == ERROR_OK);
    raft->uncommitted_bytes += raft_entry_size(entry);
}

static size_t bytes_of(const struct raft_entry *entries, size_t count)
{
    size_t bytes = 0;
    for (size_t i = 0; i < count; i++)
        bytes += raft_entry_size(&entries[i]);
    return bytes;
}

/* A batch is appended as a whole or not at all. An overloaded leader rejects it, to limit its
 * memory. */
enum error_code raft_propose(struct raft *raft, const struct raft_event *event)
{
    struct raft_entry *entries = event->propose.entries;
    size_t count = event->propose.entry_count;
    if (raft->gate.rejected)
        return error_set(raft->error, ERROR_DISK_FULL, "%s", error_help(ERROR_DISK_FULL));
    if (raft->role != RAFT_LEADER) {
        bool known = !raft_id_none(&raft->leader);
        return error_set(raft->error, ERROR_NOT_LEADER, known ? "%s leads" : "%sno leader is known",
                         raft->leader.text);
    }
    if (raft_transferring(raft)) {
        return error_set(raft->error, ERROR_UNAVAILABLE,
                         "leadership is being transferred to %s: try again",
                         raft->transfer.target.text);
    }

    /* A single entry always fits when nothing is waiting: a limit smaller than one entry must not
     * block it forever. An operator's admin requests are small, and must not wait for many
     * commands. */
    bool admin = entries[0].type == RAFT_SETTINGS || entries[0].type == RAFT_SKIP;
    bool alone = count == 1 && (raft->uncommitted_bytes == 0 || admin);
    if (!alone &&
        raft->uncommitted_bytes + bytes_of(entries, count) > raft->settings.uncommitted_bytes_max) {
        return error_set(raft->error, ERROR_OVERLOADED,
                         "%zu bytes wait to be committed: uncommitted_bytes_max is %zu",
                         raft->uncommitted_bytes, raft->settings.uncommitted_bytes_max);
    }

    for (size_t i = 0; i < count; i++) {
        assert(entries[i].type < RAFT_ENTRY_TYPES && entries[i].type != RAFT_CONFIGURATION);
        raft_append_own(raft, &entries[i]);
    }
    return ERROR_OK;
}

/* ---- commit ---- */

/* Returns the index up to which a server has the leader's log on its disk. `context` is the
 * core. */
raft_index raft_durable_at(void *context, const struct raft_id *id)
{
    const struct raft *raft = context;
    if (raft_is_self(raft, id)) return raft->gate.durable.index;
    const struct raft_peer *peer = raft_peers_counted(&raft->peers, id);
    return peer ? peer->match : 0;
}

/* Proposals count against the limit until they are committed *and* durable here: until then they
 * are kept in memory, and this disk may be slower than a quorum of others. */
static void release_settled_bytes(struct raft *raft)
{
    raft_index settled = raft_min(raft->commit_index, raft->gate.durable.index);
    raft_index on_disk_only = raft_min(settled, raft_log_tail_first(&raft->log) - 1);
    raft->settled_index = raft_max(raft->settled_index, on_disk_only);
    while (raft->settled_index < settled) {
        const struct raft_entry *entry = raft_log_entry(&raft->log, ++raft->settled_index);
        assert(raft->uncommitted_bytes >= raft_entry_size(entry));
        raft->uncommitted_bytes -= raft_entry_size(entry);
    }
}

/* Tells eager followers of a commit without the delay of push_commit. Under load a later append
 * does that. */
static void notify_eager(struct raft *raft)
{
    if (raft->log.last_index - raft->commit_index > EAGER_UNDER_WAY_MAX) return;
    for (size_t i = 0; i < raft->peers.count; i++) {
        struct raft_peer *peer = &raft->peers.peers[i];
        if (peer->eager && peer->progress == RAFT_REPLICATE) peer->send_heartbeat = true;
    }
}

/* An entry of an earlier term may be on a majority and still be replaced (Figure 8). So the leader
 * commits only entries of its own term by counting; that commits everything before them
 * (§5.4.2). */
void raft_advance_commit(struct raft *raft)
{
    if (raft->role != RAFT_LEADER) return;
    raft_index index = raft_quorum_index(raft_effective(raft), raft_durable_at, raft);
    if (index > raft->commit_index &&
        raft_log_term_at(&raft->log, index) == raft->hard_state.term) {
        assert(index <= raft->log.last_index);
        raft->commit_index = index;
        notify_eager(raft);
        if (raft->commit_push_us == 0)
            raft->commit_push_us =
                raft->now_us + raft->settings.heartbeat_us / COMMIT_PUSH_FRACTION;
        if (raft_reads_wait(raft)) raft_advance_reads(raft);
    }
    release_settled_bytes(raft);
}

/* ---- sending, at the end of a step ---- */

/* The commit index in a message never goes past what the follower can verify by that message. */
static void send_append(struct raft *raft, struct raft_peer *peer, const struct raft_entry *entries,
                        size_t count)
{
    struct raft_message message = raft_message_to(raft, RAFT_APPEND, &peer->id);
    raft_index prev = raft_max(peer->next - 1, raft->log.base.index);
    message.append = (struct raft_append){
        .prev_index = prev,
        .prev_term = raft_log_term_at(&raft->log, prev),
        .commit = raft_min(raft->commit_index, prev + count),
        .round = raft->reads.round,
        .entries = entries,
        .entry_count = count,
    };
    peer->commit_sent = raft_max(peer->commit_sent, message.append.commit);
    raft_send(raft, &message);
}

static void send_run(struct raft *raft, struct raft_peer *peer, const struct raft_entry *entries,
                     size_t count)
{
    assert(count > 0 && entries[0].index == peer->next);
    send_append(raft, peer, entries, count);
    if (peer->progress == RAFT_PROBE) {
        peer->paused = true;
        return;
    }
    flight_push(peer, (struct raft_flight){entries[count - 1].index, bytes_of(entries, count)});
    peer->next += count;
}

/* A probed follower is paused until it answers, a replicating one while its window is full. Both
 * are also paused while they need an entry that is no longer on this disk. */
static bool sendable(const struct raft *raft, const struct raft_peer *peer, raft_index last)
{
    if (peer->paused || peer->next > last) return false;
    if (peer->progress == RAFT_PROBE) return true;
    if (peer->progress == RAFT_SNAPSHOT) return false;
    return peer->flight_count < raft->settings.append_window &&
           (peer->flight_count == 0 ||
            peer->flight_bytes < WINDOW_FULL_APPENDS * raft->settings.append_bytes_max);
}

/* Asks the disk for entries that are no longer in memory. Each follower has one such request at a
 * time. */
static void request_log_read(struct raft *raft, struct raft_peer *peer, raft_index last)
{
    peer->log_read_token = ++raft->log_read_token;
    struct raft_effect *effect = raft_emit(raft, RAFT_EFFECT_READ_LOG);
    effect->read_log.token = peer->log_read_token;
    effect->read_log.first = peer->next;
    effect->read_log.last = raft_min(raft_log_tail_first(&raft->log) - 1, last);
    effect->read_log.max_bytes = raft->settings.append_bytes_max;
}

/* Sends the entries that the follower lacks, from nextIndex to `last` (§5.3). */
static void send_entries(struct raft *raft, struct raft_peer *peer, raft_index last)
{
    while (peer->log_read_token == 0 && sendable(raft, peer, last)) {
        /* A peer that needs an earlier entry is being sent a snapshot, or is paused. */
        assert(peer->next > raft->log.base.index);
        if (peer->next < raft_log_tail_first(&raft->log)) {
            request_log_read(raft, peer, last);
            return;
        }
        size_t count;
        const struct raft_entry *entries =
            raft_log_slice(&raft->log, peer->next, last, raft->settings.append_bytes_max, &count);
        send_run(raft, peer, entries, count);
    }
}

void raft_replicate(struct raft *raft)
{
    for (size_t i = 0; i < raft->peers.count; i++) {
        struct raft_peer *peer = &raft->peers.peers[i];
        raft_index last = raft_last_for(raft, peer);
        raft_catch_up_begin(raft, peer, last);
        bool only_snapshot_helps = !peer->paused && peer->next <= raft->log.base.index;
        if (only_snapshot_helps || peer->progress == RAFT_SNAPSHOT) raft_send_snapshot(raft, peer);
        send_entries(raft, peer, last);
        if (peer->send_heartbeat) send_append(raft, peer, NULL, 0);
        if (peer->send_heartbeat) raft_send_urgent_heartbeat(raft, peer);
        peer->send_heartbeat = false;
    }
}

static struct raft_peer *reader_of(struct raft *raft, uint64_t token)
{
    if (raft->role != RAFT_LEADER || token == 0) return NULL;
    for (size_t i = 0; i < raft->peers.count; i++) {
        if (raft->peers.peers[i].log_read_token == token) return &raft->peers.peers[i];
    }
    return NULL;
}

/* Handles LOG_READ. Much may have changed since the request, so the entries are sent only if they
 * are still the next ones. No entries mean that a snapshot has replaced them, and the follower is
 * paused until it answers. */
enum error_code raft_log_was_read(struct raft *raft, const struct raft_event *event)
{
    const struct raft_entry *entries = event->log_read.entries;
    size_t count = event->log_read.entry_count;
    struct raft_peer *peer = reader_of(raft, event->log_read.token);
    if (!peer) return ERROR_OK;
    peer->log_read_token = 0;

    if (count == 0) {
        peer->paused = true;
        return ERROR_OK;
    }
    if (entries[0].index != peer->next || !sendable(raft, peer, raft_last_for(raft, peer)))
        return ERROR_OK;

    for (size_t i = 0; i < count; i++) {
        raft_index index = peer->next + i;
        raft_term term = raft_log_term_at(&raft->log, index);
        if (entries[i].index == index && term == entries[i].term) continue;
        return error_set(raft->error, ERROR_CORRUPT,
                         "the disk gave entry %llu of term %llu where %llu of term %llu is stored",
                         (unsigned long long)entries[i].index, (unsigned long long)entries[i].term,
                         (unsigned long long)index, (unsigned long long)term);
    }

    send_run(raft, peer, raft_arena_entries(&raft->arena, entries, count), count);
    return ERROR_OK;
}

/* Messages in flight may be lost. Until the follower answers, it is sent heartbeats only. */
enum error_code raft_unreachable(struct raft *raft, const struct raft_event *event)
{
    struct raft_peer *peer = raft_peers_find(&raft->peers, &event->peer);
    if (!peer || raft->role != RAFT_LEADER) return ERROR_OK;
    if (peer->progress == RAFT_SNAPSHOT) {
        raft_sending_interrupted(raft, peer);
        return ERROR_OK;
    }
    raft_peer_restart(peer, RAFT_PROBE, peer->match + 1);
    peer->paused = true;
    return ERROR_OK;
}

/* ---- followers that lose acknowledged entries ---- */

/* A follower that has lost entries has also forgotten its later promises: maybe a vote in a later
 * term, for a log that contradicts what it acknowledges now. So for the rest of this term it counts
 * in no quorum, whether for entries, rounds, leases or contact. It is sent the log again, because
 * others rely on its having it. A leader without a quorum steps down an election timeout later
 * (which leaves time to send), and the next term begins with the entries that are really on the
 * disks. */
static void record_loss(struct raft *raft, struct raft_peer *peer, raft_index last)
{
    if (!peer->forgot) {
        struct raft_effect *effect = raft_emit(raft, RAFT_EFFECT_FORGOT);
        effect->forgot.peer = peer->id;
        effect->forgot.acknowledged = peer->match;
        effect->forgot.last = last;
        peer->forgot_us = raft->now_us;
    }
    peer->forgot = true;
    /* Its later acknowledgements are recorded but do not count, because it may lose more. */
    peer->match = 0;
    peer->catch_up = (struct raft_catch_up){0};
    peer->returning = false;
    raft_peer_restart(peer, RAFT_PROBE, last + 1);
}

/* The paper trusts disks. Here a leader notices when a follower's disk has lost the end of its log
 * without reporting an error (bug 39). Within a term, a follower's log never ends before what it
 * acknowledged to that term's leader. A response that reports a shorter log may simply be old,
 * unless it echoes a heartbeat round that began after the acknowledgement arrived. So if a response
 * suggests a loss, the leader begins such a round, and the response to that round proves or
 * disproves the loss. */
static void notice_loss(struct raft *raft, struct raft_peer *peer,
                        const struct raft_append_result *result)
{
    if (peer->departed || result->last_index >= peer->match) return;
    if (result->round > peer->match_round) {
        record_loss(raft, peer, result->last_index);
    } else if (raft->reads.round == peer->match_round) {
        raft_begin_round(raft);
        peer->send_heartbeat = true;
    }
}

/* ---- responses from followers ---- */

/* matchIndex never decreases, because responses can be late, duplicated and out of order. */
void raft_matched(struct raft *raft, struct raft_peer *peer, raft_index match)
{
    if (match <= peer->match) return;
    peer->match = match;
    peer->match_round = raft->reads.round;
    raft_catch_up_moved(raft, peer);
}

/* Probing ends once an entry that was sent is durable at the follower, or there is nothing to send.
 * A follower that accepts no entries (its disk is full) gets one append per heartbeat that it
 * responses, not a window of them. */
static void on_append_accepted(struct raft *raft, struct raft_peer *peer,
                               const struct raft_append_result *result)
{
    raft_matched(raft, peer, result->match);
    peer->eager = result->eager;
    if (peer->progress == RAFT_SNAPSHOT) {
        /* The follower no longer needs the snapshot: it has those entries, maybe from another
         * leader. */
        if (peer->match >= raft->log.base.index) raft_sending_done(peer);
    } else if (peer->progress == RAFT_REPLICATE) {
        flights_acknowledged(peer, peer->match);
        peer->paused = false;
        if (peer->next <= peer->match) peer->next = peer->match + 1;
    } else if (peer->match >= peer->next || peer->match == raft->log.last_index) {
        raft_peer_restart(peer, RAFT_REPLICATE, peer->match + 1);
    } else if (result->prev_index == peer->next - 1) {
        peer->paused = false;
    }
}

/* nextIndex moves back to where the logs may agree. The hint says that the follower has nothing of
 * the leader's log from conflict_index on, and no term above conflict_term before it. A rejection
 * counts only if it refers to the last append sent (when probing), or to entries that are not
 * matched yet (when replicating).
 *
 * A probe that makes no progress waits for the next heartbeat. Otherwise a follower that asks again
 * for what it has acknowledged would be answered in an endless loop. If the leader's log begins
 * after the new nextIndex, the follower needs a snapshot. */
static void on_append_rejected(struct raft *raft, struct raft_peer *peer,
                               const struct raft_append_result *result)
{
    if (peer->progress == RAFT_SNAPSHOT) return;
    bool probing = peer->progress == RAFT_PROBE;
    bool stray = probing ? result->prev_index != peer->next - 1 : result->prev_index <= peer->match;
    if (stray || result->conflict_index == 0) return;
    raft_index maybe =
        raft_log_last_at_most(&raft->log, result->conflict_index - 1, result->conflict_term);
    if (result->conflict_index <= raft->log.base.index) maybe = result->conflict_index - 1;
    raft_index next = raft_max(raft_min(maybe + 1, result->prev_index), peer->match + 1);
    bool further = !probing || next < peer->next;
    raft_peer_restart(peer, RAFT_PROBE, next);
    peer->paused = !further;
}

enum error_code raft_receive_append_result(struct raft *raft, const struct raft_message *message)
{
    const struct raft_append_result *result = &message->append_result;
    if (raft->role != RAFT_LEADER) return ERROR_OK;
    if (message->term != raft->hard_state.term) return ERROR_OK;
    struct raft_peer *peer = raft_peers_find(&raft->peers, &message->from);
    if (!peer || result->match > raft->log.last_index || result->round > raft->reads.round)
        return ERROR_OK;

    notice_loss(raft, peer, result);
    peer->contact_us = peer->answered_us = raft->now_us;
    peer->fitness = result->fitness;
    peer->longest_write_us = result->longest_write_us;
    peer->round = raft_max(peer->round, result->round);
    if (result->promise_us != 0) raft_lease_answered(raft, peer, result);

    if (result->success) {
        on_append_accepted(raft, peer, result);
        raft_advance_commit(raft);
    } else {
        on_append_rejected(raft, peer, result);
    }

    /* A follower that needs a snapshot can be sent one, now that it has responded. */
    if (peer->next <= raft->log.base.index) peer->paused = false;
    if (raft_reads_wait(raft)) raft_advance_reads(raft);
    return ERROR_OK;
}

/* ---- a term of leadership ---- */

/* Upon election nothing is known of the followers: nextIndex is the end of the log, matchIndex 0
 * (Figure 2). */
static void forget_progress(struct raft *raft)
{
    for (size_t i = 0; i < raft->peers.count; i++) {
        struct raft_peer *peer = &raft->peers.peers[i];
        peer->match = 0;
        peer->send_heartbeat = false;
        peer->round = 0;
        peer->contact_us = peer->answered_us = peer->ignored_us = 0;
        peer->fitness = RAFT_FIT;
        peer->longest_write_us = 0;
        peer->commit_sent = 0;
        peer->log_read_token = 0;
        peer->lease_until_us = 0;
        peer->catch_up = (struct raft_catch_up){0};
        peer->returning = false;
        peer->forgot = false;
        raft_peer_restart(peer, RAFT_PROBE, raft->log.last_index + 1);
    }
}

void raft_begin_leadership(struct raft *raft)
{
    raft->leader_since_us = raft->now_us;
    raft->heartbeat_due_us = raft->now_us + raft->settings.heartbeat_us;
    /* Followers may have to store a promise before their first response. */
    raft->quorum_check_us = raft->now_us + raft->settings.election_timeout_us +
                            raft_disk_allowance_us(raft, raft->condition.longest_write_us);
    raft->commit_push_us = 0;
    raft->lease_forgone = false;
    raft->fitter_since_us = 0;
    forget_progress(raft);

    raft->settled_index = raft_min(raft->commit_index, raft->gate.durable.index);
    raft->uncommitted_bytes = 0;
    raft_index first = raft_max(raft->settled_index + 1, raft_log_tail_first(&raft->log));
    for (raft_index index = first; index <= raft->log.last_index; index++)
        raft->uncommitted_bytes += raft_entry_size(raft_log_entry(&raft->log, index));

    /* The first entry of the term commits those of earlier terms (§5.4.2, §8). It is also the first
     * heartbeat; followers that may not have it yet get a heartbeat without entries. */
    struct raft_entry noop = {.type = RAFT_NOOP, .flags = raft_own_flags(raft)};
    raft_append_own(raft, &noop);
    raft->term_start = raft->log.last_index;
    for (size_t i = 0; i < raft->peers.count; i++) {
        struct raft_peer *peer = &raft->peers.peers[i];
        if (raft_held_back(raft, peer)) peer->send_heartbeat = true;
    }
}

void raft_end_leadership(struct raft *raft)
{
    raft->transfer = (struct raft_transfer){0};
    for (size_t i = 0; i < raft->peers.count; i++) {
        struct raft_peer *peer = &raft->peers.peers[i];
        if (peer->progress == RAFT_SNAPSHOT) raft_peer_restart(peer, RAFT_PROBE, peer->match + 1);
        peer->returning = false;
    }
    raft->uncommitted_bytes = 0;
}

void raft_heartbeat_all(struct raft *raft)
{
    for (size_t i = 0; i < raft->peers.count; i++)
        raft->peers.peers[i].send_heartbeat = true;
}

/* Under load the next append carries the commit index. An idle follower is told soon, not a whole
 * heartbeat later, so that acknowledged writes can soon be read on every server. */
static void push_commit(struct raft *raft)
{
    raft->commit_push_us = 0;
    for (size_t i = 0; i < raft->peers.count; i++) {
        struct raft_peer *peer = &raft->peers.peers[i];
        if (peer->progress == RAFT_REPLICATE && peer->commit_sent < raft->commit_index)
            peer->send_heartbeat = true;
    }
}

static uint64_t contact_with(void *context, const struct raft_id *id)
{
    const struct raft *raft = context;
    if (raft_is_self(raft, id)) return raft->now_us;
    const struct raft_peer *peer = raft_peers_find(&raft->peers, id);
    if (!peer) return raft->leader_since_us;
    return raft_max(peer->forgot ? peer->forgot_us : peer->contact_us, raft->leader_since_us);
}

void raft_leader_timer(struct raft *raft)
{
    if (raft->peers.count == 0) return;

    /* A leader that cannot reach a quorum may have been replaced. It steps down, so that clients
     * look elsewhere. */
    if (raft->now_us >= raft->quorum_check_us) {
        raft_index contact_us = raft_quorum_index(raft_effective(raft), contact_with, raft);
        raft->quorum_check_us = contact_us + raft->settings.election_timeout_us;
        if (raft->now_us >= raft->quorum_check_us) {
            raft_become_follower(raft, raft->hard_state.term, NULL);
            return;
        }
    }
    raft_transfer_timer(raft);
    if (raft->commit_push_us != 0 && raft->now_us >= raft->commit_push_us) push_commit(raft);

    /* Heartbeats keep the others from campaigning (§5.2). With leases each one is a round of its
     * own, so a response shows when the heartbeat that it answers was sent. */
    if (raft->now_us < raft->heartbeat_due_us) return;
    raft->heartbeat_due_us = raft->now_us + raft->settings.heartbeat_us;
    if (raft->settings.leases) raft_begin_round(raft);
    raft_heartbeat_all(raft);
}

uint64_t raft_leader_deadline(const struct raft *raft)
{
    if (raft->peers.count == 0) return 0;
    uint64_t deadline_us = raft_min(raft->heartbeat_due_us, raft->quorum_check_us);
    if (raft_transferring(raft)) deadline_us = raft_min(deadline_us, raft_transfer_deadline(raft));
    return raft_min_deadline(deadline_us, raft->commit_push_us);
}
