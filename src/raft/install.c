/*
 * InstallSnapshot (§7; "InstallSnapshot RPC" in Figure 13): a snapshot for a follower that needs
 * more than the leader's log holds.
 *
 * The paper's rules: the leader sends the snapshot in chunks, in order. The follower writes them,
 * and after the last one the snapshot replaces its log. If its log already has the snapshot's last
 * entry, the entries after it stay.
 *
 * Where this differs from the paper:
 * - The leader first offers the snapshot, by a chunk without bytes. The follower answers with the
 *   offset from which it wants the rest: an earlier attempt, leader or process may have left a part
 *   on its disk.
 * - Chunks follow each other without waiting, as many as the window holds. A lost chunk shows up as
 *   a response without progress, or as silence. Then a new attempt begins, with a new offer, and
 *   responses to the old one are ignored. A slow disk or network must not be mistaken for silence,
 *   or no response would ever count. The leader therefore measures how long responses take, and
 *   waits longer after each failed attempt.
 * - A follower that has every entry that the snapshot covers says so and installs nothing. So an
 *   install always replaces a log that lacks the snapshot's last entry, or has another one there.
 *   Nothing of that log may remain: no entry, and no configuration. Where the other entry was
 *   committed, the snapshot contradicts it, and the node stops.
 */
#include "raft/core.h"
#include "raft/types/snapshot_meta.h"

#include "base/memory.h"

#include <assert.h>

#define RESPONSE_HEARTBEATS   2 /* heartbeats without a response until an attempt has failed */
#define RESPONSE_TIMEOUTS_MAX 2 /* election timeouts: the upper limit of that time */
/* election timeouts of silence after which the follower counts as gone */
#define GIVEN_UP_TIMEOUTS 10

/* ---- the leader: when sending begins and ends ---- */

/* Only offers are sent until the follower answers one. */
void raft_sending_interrupted(struct raft *raft, struct raft_peer *peer)
{
    struct raft_sending *sending = &peer->sending;
    sending->offered = sending->interrupted = true;
    sending->offer_due = false;
    sending->read_token = 0;
    sending->heard_us = raft->now_us;
}

/* Ends the sending once the follower has every entry that the leader's log no longer holds. The log
 * after the snapshot is kept for the follower (snapshot.c). */
void raft_sending_done(struct raft_peer *peer)
{
    raft_peer_restart(peer, RAFT_REPLICATE, peer->match + 1);
    peer->returning = true;
}

/* Returns true if the peer has been silent for so long that no snapshot or entry is kept for it. */
bool raft_peer_gone(const struct raft *raft, const struct raft_peer *peer)
{
    uint64_t since_us = raft_max(peer->contact_us, peer->sending.begun_us);
    return raft->now_us - since_us >= GIVEN_UP_TIMEOUTS * raft->settings.election_timeout_us;
}

/* ---- the leader sends ---- */

static void send_chunk(struct raft *raft, const struct raft_peer *peer,
                       const struct raft_payload *chunk)
{
    const struct raft_sending *sending = &peer->sending;
    const struct raft_snapshot_meta *meta = raft_snapshots_find(raft, sending->index);
    uint64_t end = sending->next + chunk->bytes.size;
    assert(end <= meta->size);
    struct raft_message message = raft_message_to(raft, RAFT_INSTALL_SNAPSHOT, &peer->id);
    message.install_snapshot = (struct raft_install_snapshot){
        .meta = *meta,
        .attempt = sending->attempt,
        .offset = sending->next,
        .checksum = raft_chunk_checksum(sending->next, chunk->bytes),
        .last = end == meta->size,
    };
    if (chunk->bytes.size) message.install_snapshot.chunk = raft_arena_chunk(&raft->arena, chunk);
    raft_send(raft, &message);
}

/* Begins a new attempt: with the same snapshot if part of it has arrived or it is held, otherwise
 * with the newest. */
static void send_offer(struct raft *raft, struct raft_peer *peer)
{
    static const struct raft_payload nothing = {0};
    struct raft_sending *sending = &peer->sending;
    if (sending->acked == 0 && !raft->settings.holds_offers) {
        sending->index = raft_snapshots_newest(raft)->index;
        peer->next = sending->index + 1;
    }
    sending->attempt = ++raft->snapshots.attempt;
    sending->offered = true;
    sending->offer_due = sending->interrupted = false;
    sending->next = 0;
    sending->heard_us = raft->now_us;
    send_chunk(raft, peer, &nothing);
}

/* Chunks are read from the disk only when they may be sent. */
static void read_next(struct raft *raft, struct raft_peer *peer)
{
    struct raft_sending *sending = &peer->sending;
    const struct raft_settings *settings = &raft->settings;
    uint64_t window = (uint64_t)settings->snapshot_window * settings->snapshot_chunk_bytes;
    if (sending->next - sending->acked >= window) return;
    const struct raft_snapshot_meta *meta = raft_snapshots_find(raft, sending->index);
    sending->read_token = ++raft->snapshots.token;
    struct raft_effect *effect = raft_emit(raft, RAFT_EFFECT_CHUNK_READ);
    effect->chunk.token = sending->read_token;
    effect->chunk.snapshot = *meta;
    effect->chunk.offset = sending->next;
    effect->chunk.max_bytes =
        (size_t)raft_min(settings->snapshot_chunk_bytes, meta->size - sending->next);
}

static void begin_sending(struct raft *raft, struct raft_peer *peer)
{
    const struct raft_snapshot_meta *newest = raft_snapshots_newest(raft);
    assert(newest && newest->index >= raft->log.base.index);
    assert(raft->settings.snapshot_chunk_bytes > 0 && raft->settings.snapshot_window > 0);
    raft_peer_restart(peer, RAFT_SNAPSHOT, newest->index + 1);
    peer->returning = false;
    peer->sending = (struct raft_sending){
        .index = newest->index,
        .offer_due = true,
        .begun_us = raft->now_us,
        .heard_us = raft->now_us,
        .timeout_us = RESPONSE_HEARTBEATS * raft->settings.heartbeat_us,
    };
}

static void continue_sending(struct raft *raft, struct raft_peer *peer)
{
    struct raft_sending *sending = &peer->sending;
    const struct raft_snapshot_meta *meta = raft_snapshots_find(raft, sending->index);
    bool quiet =
        raft->now_us - sending->heard_us >= sending->timeout_us && sending->read_token == 0;
    if (quiet && !sending->interrupted) {
        uint64_t max_us = RESPONSE_TIMEOUTS_MAX * raft->settings.election_timeout_us;
        sending->timeout_us = raft_min(2 * sending->timeout_us, max_us);
    }
    if (sending->offer_due || quiet) {
        send_offer(raft, peer);
    } else if (!sending->offered && sending->read_token == 0 && sending->next < meta->size) {
        read_next(raft, peer);
    }
}

/* Runs at the end of a step for a follower that needs a snapshot, and sends what may be sent.
 * Sending ends when the follower's log reaches the leader's (by this snapshot or otherwise), when
 * leadership ends, or after a long silence. Heartbeats continue meanwhile. */
void raft_send_snapshot(struct raft *raft, struct raft_peer *peer)
{
    if (peer->progress != RAFT_SNAPSHOT) begin_sending(raft, peer);
    if (raft_peer_gone(raft, peer)) {
        raft_peer_restart(peer, RAFT_PROBE, peer->match + 1);
        peer->paused = true; /* until the follower answers (leader.c) */
        return;
    }
    continue_sending(raft, peer);
}

static struct raft_peer *reader_of(struct raft *raft, uint64_t token)
{
    for (size_t i = 0; i < raft->peers.count; i++) {
        struct raft_peer *peer = &raft->peers.peers[i];
        if (peer->progress == RAFT_SNAPSHOT && peer->sending.read_token == token) return peer;
    }
    return NULL;
}

/* Handles CHUNK_READ. No bytes mean that this snapshot cannot be read, and the next attempt uses
 * the newest. */
enum error_code raft_chunk_was_read(struct raft *raft, const struct raft_event *event)
{
    const struct raft_payload *chunk = &event->chunk.bytes;
    struct raft_peer *peer = reader_of(raft, event->chunk.token);
    if (!peer) return ERROR_OK;
    struct raft_sending *sending = &peer->sending;
    sending->read_token = 0;
    if (chunk->bytes.size == 0) {
        sending->acked = 0;
        raft_sending_interrupted(raft, peer);
        return ERROR_OK;
    }
    send_chunk(raft, peer, chunk);
    sending->next += chunk->bytes.size;
    return ERROR_OK;
}

/* ---- the follower's responses ---- */

/* The timeout becomes twice as long as the last response took, but shrinks by an eighth at most. */
static void adapt_timeout(const struct raft *raft, struct raft_sending *sending)
{
    uint64_t twice_us = 2 * (raft->now_us - sending->heard_us);
    uint64_t min_us = RESPONSE_HEARTBEATS * raft->settings.heartbeat_us;
    uint64_t max_us = RESPONSE_TIMEOUTS_MAX * raft->settings.election_timeout_us;
    uint64_t less_us = sending->timeout_us - sending->timeout_us / 8;
    sending->timeout_us = raft_min(raft_max(raft_max(twice_us, min_us), less_us), max_us);
}

/* Each chunk moves the offset forward. Any other response means a gap or a duplicate, and needs a
 * new offer. */
static void on_bytes_wanted(struct raft_sending *sending, uint64_t offset)
{
    if (sending->offered) {
        sending->offered = false;
        sending->acked = sending->next = offset;
    } else if (offset > sending->acked && offset <= sending->next) {
        sending->acked = offset;
    } else {
        sending->offer_due = true;
        sending->read_token = 0;
    }
}

static void on_peer_installed(struct raft *raft, struct raft_peer *peer, raft_index match)
{
    if (peer->progress != RAFT_SNAPSHOT) return;
    raft_matched(raft, peer, match);
    if (peer->match < raft->log.base.index) return;
    raft_sending_done(peer);
    raft_advance_commit(raft);
    raft_advance_reads(raft);
}

enum error_code raft_receive_snapshot_result(struct raft *raft, const struct raft_message *message)
{
    const struct raft_snapshot_result *result = &message->snapshot_result;
    if (raft->role != RAFT_LEADER || message->term != raft->hard_state.term) return ERROR_OK;
    struct raft_peer *peer = raft_peers_find(&raft->peers, &message->from);
    if (!peer || result->match > raft->log.last_index) return ERROR_OK;

    peer->contact_us = peer->answered_us = raft->now_us;
    if (result->status == RAFT_SNAPSHOT_INSTALLED) {
        on_peer_installed(raft, peer, result->match);
        return ERROR_OK;
    }

    struct raft_sending *sending = &peer->sending;
    if (peer->progress != RAFT_SNAPSHOT || result->index != sending->index ||
        result->attempt != sending->attempt ||
        result->offset > raft_snapshots_find(raft, sending->index)->size) {
        return ERROR_OK;
    }

    if (result->status == RAFT_SNAPSHOT_REJECTED) {
        raft_sending_interrupted(raft, peer);
    } else {
        adapt_timeout(raft, sending);
        sending->heard_us = raft->now_us;
        on_bytes_wanted(sending, result->offset);
    }
    return ERROR_OK;
}

/* ---- the follower's state and responses ---- */

void raft_incoming_forget(struct raft_incoming *incoming)
{
    memory_free((void *)(uintptr_t)incoming->meta.configuration.data);
    *incoming = (struct raft_incoming){0};
}

/* Sends `result`, with the snapshot's index and term filled in. */
static void respond(struct raft *raft, const struct raft_id *to,
                    const struct raft_snapshot_meta *meta, struct raft_snapshot_result result)
{
    struct raft_message message = raft_message_to(raft, RAFT_SNAPSHOT_RESULT, to);
    result.index = meta->index;
    result.term = meta->term;
    message.snapshot_result = result;
    raft_gate_hold(raft, &message);
}

static void answer_progress(struct raft *raft, enum raft_snapshot_status status, uint64_t offset)
{
    const struct raft_incoming *incoming = &raft->incoming;
    if (incoming->leader_term != raft->hard_state.term) return; /* the sender was deposed */
    respond(raft, &incoming->from, &incoming->meta,
            (struct raft_snapshot_result){
                .attempt = incoming->attempt, .status = status, .offset = offset});
}

/* The log covers the snapshot if its index is committed, or if the log has the snapshot's last
 * entry: then everything before that is the leader's too (Log Matching). An index past the log's
 * end has no term. */
static bool log_covers(const struct raft *raft, const struct raft_snapshot_meta *meta)
{
    if (meta->index <= raft->commit_index) return true;
    return raft_log_term_at(&raft->log, meta->index) == meta->term;
}

/* The entries that a snapshot covers are committed. No response is sent until all of them are
 * durable; the leader will ask again. */
static void answer_installed(struct raft *raft, const struct raft_id *to,
                             const struct raft_snapshot_meta *meta)
{
    struct raft_following *following = &raft->following;
    following->verified = raft_max(following->verified, meta->index);
    raft->commit_index = raft_max(raft->commit_index, meta->index);
    raft_index match = raft_min(following->verified, raft->gate.durable.index);
    if (match < meta->index) return;
    respond(raft, to, meta,
            (struct raft_snapshot_result){.status = RAFT_SNAPSHOT_INSTALLED, .match = match});
}

/* ---- the follower receives ---- */

static bool well_formed(const struct raft_message *message)
{
    const struct raft_install_snapshot *install = &message->install_snapshot;
    const struct raft_snapshot_meta *meta = &install->meta;
    struct slice bytes = install->chunk.bytes;
    if (meta->index == 0 || meta->term == 0 || meta->term > message->term) return false;
    if (install->offset > meta->size || bytes.size > meta->size - install->offset) return false;
    if (bytes.size == 0 && install->offset != 0) return false;
    return raft_chunk_checksum(install->offset, bytes) == install->checksum;
}

/* Checks the snapshot's configuration first, so that nothing is discarded for an invalid
 * snapshot. */
static enum error_code begin_incoming(struct raft *raft, const struct raft_message *message)
{
    struct raft_incoming *incoming = &raft->incoming;
    struct raft_configuration configuration = {0};
    enum error_code code = raft_configuration_decode(message->install_snapshot.meta.configuration,
                                                     &configuration, raft->error);
    raft_configuration_deinit(&configuration);
    if (code) return code;
    raft_incoming_forget(incoming);
    incoming->meta = raft_snapshot_meta_copy(&message->install_snapshot.meta);
    incoming->from = message->from;
    incoming->leader_term = message->term;
    incoming->asking = true; /* chunks are ignored until an offer has been answered */
    incoming->offer_token = raft->snapshots.token + 1;
    return ERROR_OK;
}

static void write_chunk(struct raft *raft, const struct raft_install_snapshot *install)
{
    struct raft_effect *effect = raft_emit(raft, RAFT_EFFECT_CHUNK_WRITE);
    effect->chunk.token = ++raft->snapshots.token;
    effect->chunk.snapshot = raft->incoming.meta;
    effect->chunk.offset = install->offset;
    effect->chunk.last = install->last;
    effect->chunk.bytes = (struct raft_payload){0};
    if (install->chunk.bytes.size)
        effect->chunk.bytes = raft_arena_chunk(&raft->arena, &install->chunk);
}

/* Asks the disk how much has been written. A repeated offer is answered once. */
static void take_offer(struct raft *raft, const struct raft_install_snapshot *install)
{
    struct raft_incoming *incoming = &raft->incoming;
    if (install->attempt <= incoming->attempt) return;
    incoming->attempt = install->attempt;
    write_chunk(raft, install);
    incoming->offer_token = raft->snapshots.token;
    incoming->asking = true;
}

/* A chunk after a gap is dropped, and the leader is told. A repeated chunk is ignored. */
static void take_chunk(struct raft *raft, const struct raft_install_snapshot *install)
{
    struct raft_incoming *incoming = &raft->incoming;
    if (incoming->asking || install->attempt != incoming->attempt) return;
    if (install->offset > incoming->given) {
        answer_progress(raft, RAFT_SNAPSHOT_WANTED, incoming->given);
    } else if (install->offset == incoming->given) {
        incoming->given += install->chunk.bytes.size;
        write_chunk(raft, install);
    }
}

enum error_code raft_receive_install_snapshot(struct raft *raft, const struct raft_message *message)
{
    const struct raft_install_snapshot *install = &message->install_snapshot;
    const struct raft_snapshot_meta *meta = &install->meta;
    struct raft_incoming *incoming = &raft->incoming;

    /* A stale leader is rejected: the response tells it the newer term. */
    if (message->term < raft->hard_state.term) {
        respond(raft, &message->from, meta,
                (struct raft_snapshot_result){.attempt = install->attempt,
                                              .status = RAFT_SNAPSHOT_REJECTED});
        return ERROR_OK;
    }
    if (!well_formed(message)) return ERROR_OK;
    enum error_code code = raft_hear_leader(raft, message);
    if (code) return code;
    if (raft_log_frozen(raft)) return ERROR_OK; /* answered after the install, or on a new offer */

    /* A log that covers the snapshot needs no install, and the entries after it stay. */
    if (log_covers(raft, meta)) {
        raft_incoming_forget(incoming);
        answer_installed(raft, &message->from, meta);
        return ERROR_OK;
    }
    if (meta->index <= raft_known_commit(raft))
        return raft_contradicted(raft, meta->index, meta->term);

    /* Another term means another leader, or the same one after a restart. */
    if (incoming->leader_term != message->term ||
        !raft_snapshot_meta_equal(&incoming->meta, meta)) {
        code = begin_incoming(raft, message);
        if (code) return code;
    }
    if (install->chunk.bytes.size == 0) {
        take_offer(raft, install);
    } else {
        take_chunk(raft, install);
    }
    return ERROR_OK;
}

/* ---- the follower installs ---- */

/* Called when all bytes are written. A server that has begun to campaign in the meantime must not
 * lose its log; a leader, if there is one, will offer the snapshot again. A delayed append may also
 * have brought the snapshot's last entry. */
static void on_all_chunks_written(struct raft *raft)
{
    struct raft_incoming *incoming = &raft->incoming;
    if (raft->role != RAFT_FOLLOWER) {
        raft_incoming_forget(incoming);
    } else if (log_covers(raft, &incoming->meta)) {
        bool present = incoming->leader_term == raft->hard_state.term;
        if (present) answer_installed(raft, &incoming->from, &incoming->meta);
        raft_incoming_forget(incoming);
    } else {
        incoming->complete = true;
    }
}

/* Handles CHUNK_WRITTEN, which says how much has been written; chunks continue from there. Reports
 * from before the newest offer are ignored, and so are all reports once everything is written. */
enum error_code raft_chunk_was_written(struct raft *raft, const struct raft_event *event)
{
    struct raft_incoming *incoming = &raft->incoming;
    uint64_t token = event->chunk.token, offset = event->chunk.offset;
    if (incoming->meta.index == 0 || incoming->complete || token < incoming->offer_token)
        return ERROR_OK;
    assert(offset <= incoming->meta.size);
    if (token == incoming->offer_token) incoming->asking = false;
    if (token == raft->snapshots.token) incoming->given = offset;
    if (offset < incoming->meta.size) {
        answer_progress(raft, RAFT_SNAPSHOT_WANTED, offset);
    } else {
        on_all_chunks_written(raft);
    }
    return ERROR_OK;
}

/* Runs at the end of a step. The snapshot replaces the log only once all writes to that log have
 * completed. */
void raft_install(struct raft *raft)
{
    struct raft_incoming *incoming = &raft->incoming;
    if (incoming->token != 0) return;
    if (!raft_gate_idle(raft)) return;
    assert(raft->emitted.applied == raft->commit_index);
    incoming->token = ++raft->snapshots.token;
    struct raft_effect *effect = raft_emit(raft, RAFT_EFFECT_SNAPSHOT_INSTALL);
    effect->chunk.token = incoming->token;
    effect->chunk.snapshot = incoming->meta;
}

/* Handles SNAPSHOT_INSTALLED. The log is now empty and follows the snapshot, and later entries are
 * applied from there. */
enum error_code raft_snapshot_was_installed(struct raft *raft, const struct raft_event *event)
{
    struct raft_incoming *incoming = &raft->incoming;
    const struct raft_snapshot_meta *meta = &incoming->meta;
    assert(incoming->token != 0 && incoming->token == event->chunk.token);
    raft_log_install(&raft->log, meta);
    raft_gate_installed(&raft->gate, meta->index);
    raft->commit_index = raft->applied_index = raft->emitted.applied = meta->index;
    raft->following.verified = meta->index;
    raft->following.ack_due = false;
    raft_snapshots_add(raft, meta);
    if (!raft_id_none(&raft->leader)) answer_installed(raft, &raft->leader, meta);
    raft_incoming_forget(incoming);
    return ERROR_OK;
}

/* Handles SNAPSHOT_FAILED. The log is unchanged. The written part of the snapshot may still exist,
 * and the next offer finds out how much of it does. */
enum error_code raft_snapshot_failed(struct raft *raft, const struct raft_event *event)
{
    struct raft_incoming *incoming = &raft->incoming;
    if (event->chunk.token < incoming->offer_token) return ERROR_OK;
    if (incoming->complete && event->chunk.token != incoming->token) return ERROR_OK;
    answer_progress(raft, RAFT_SNAPSHOT_REJECTED, 0);
    raft_incoming_forget(incoming);
    return ERROR_OK;
}
