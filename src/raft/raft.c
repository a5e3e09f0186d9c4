/*
 * The core's entry point: takes one event, lets one handler change the state, and emits the
 * consequences.
 *
 * Figure 2's rules for all servers are here:
 * - A higher term, in a request or in a response, makes a server a follower (§5.1): see raises_term
 *   and follow_term.
 * - Committed entries are applied, in order: see emit_apply.
 *
 * Continue with election.c, leader.c and follower.c (AppendEntries), reads.c, membership.c,
 * fitness.c, transfer.c, snapshot.c and install.c, slow_link.c, gate.h (messages that wait for the
 * disk) and log.h.
 */
#include "raft/core.h"

#include "base/memory.h"

#include <assert.h>

static raft_event_handler on_start, on_timer, on_receive, on_persisted, on_persist_rejected,
    on_applied;
static void finish(struct raft *raft);
static void arena_reset(struct raft_arena *arena);

struct raft *raft_new(const char *id, const struct raft_settings *settings)
{
    assert(id_valid(id));
    assert(settings->election_timeout_us > 0 && settings->heartbeat_us > 0);
    assert(settings->append_window > 0);
    struct raft *raft = memory_zero(1, sizeof *raft);
    raft->id = raft_id_of(id);
    raft->settings = *settings;
    return raft;
}

void raft_adjust(struct raft *raft, const struct raft_settings *settings)
{
    const struct raft_settings *now = &raft->settings;
    assert(settings->election_timeout_us == now->election_timeout_us);
    assert(settings->heartbeat_us == now->heartbeat_us &&
           settings->append_bytes_max == now->append_bytes_max);
    assert(settings->leases == now->leases && settings->clock_drift_ppm == now->clock_drift_ppm);
    assert(settings->append_window > 0);
    assert(settings->snapshot_chunk_bytes > 0 && settings->snapshot_window > 0);
    raft->settings = *settings;
}

void raft_free(struct raft *raft)
{
    arena_reset(&raft->arena);
    memory_free(raft->arena.effects);
    memory_free(raft->arena.entries);
    raft_reads_deinit(raft);
    raft_peers_deinit(&raft->peers);
    raft_gate_deinit(&raft->gate);
    raft_snapshots_deinit(&raft->snapshots);
    raft_incoming_forget(&raft->incoming);
    raft_log_deinit(&raft->log);
    memory_free(raft);
}

enum error_code raft_step(struct raft *raft, const struct raft_event *event,
                          struct raft_effects *effects, struct error *error)
{
    static raft_event_handler *const handlers[] = {
        [RAFT_EVENT_START] = on_start,
        [RAFT_EVENT_TIMER] = on_timer,
        [RAFT_EVENT_RECEIVE] = on_receive,
        [RAFT_EVENT_PROPOSE] = raft_propose,
        [RAFT_EVENT_READ] = raft_read,
        [RAFT_EVENT_PERSISTED] = on_persisted,
        [RAFT_EVENT_PERSIST_REJECTED] = on_persist_rejected,
        [RAFT_EVENT_LOG_READ] = raft_log_was_read,
        [RAFT_EVENT_APPLIED] = on_applied,
        [RAFT_EVENT_UNREACHABLE] = raft_unreachable,
        [RAFT_EVENT_GONE] = raft_gone,
        [RAFT_EVENT_REACHED] = raft_reached,
        [RAFT_EVENT_ARRIVING] = raft_arriving,
        [RAFT_EVENT_CONFIGURE] = raft_configure,
        [RAFT_EVENT_TRANSFER] = raft_request_transfer,
        [RAFT_EVENT_SNAPSHOT_TAKEN] = raft_snapshot_taken,
        [RAFT_EVENT_CHUNK_READ] = raft_chunk_was_read,
        [RAFT_EVENT_CHUNK_WRITTEN] = raft_chunk_was_written,
        [RAFT_EVENT_SNAPSHOT_INSTALLED] = raft_snapshot_was_installed,
        [RAFT_EVENT_SNAPSHOT_FAILED] = raft_snapshot_failed,
    };

    assert((size_t)event->type < sizeof handlers / sizeof *handlers);
    assert(raft->started == (event->type != RAFT_EVENT_START));
    assert(event->now_us >= raft->now_us);

    raft->now_us = event->now_us;
    raft->condition = event->condition;
    raft->error = error;
    arena_reset(&raft->arena);
    enum error_code code = handlers[event->type](raft, event);
    raft->error = NULL;

    /* After CORRUPT or VERSION the node stops, so no further effects are emitted. */
    if (code != ERROR_CORRUPT && code != ERROR_VERSION) finish(raft);
    *effects = (struct raft_effects){raft->arena.effects, raft->arena.count};
    return code;
}

/* ---- events that belong to no topic ---- */

static enum error_code on_start(struct raft *raft, const struct raft_event *event)
{
    const struct raft_durable *durable = event->start.durable;
    enum error_code code = raft_log_load(&raft->log, durable, raft->error);
    if (code) return code;
    raft->started = raft->early.just_started = true;
    raft->incarnation = event->start.incarnation;
    raft->is_last_choice = event->start.is_last_choice;
    raft->own_flags = event->start.own_flags;
    random_init(&raft->random, event->start.seed);
    raft->hard_state = durable->hard_state;
    raft->gate.durable =
        (struct raft_disk_state){raft->hard_state, raft->log.last_index, raft->log.last_index};
    raft->commit_index = raft->applied_index = raft->emitted.applied = durable->snapshot.index;
    raft->stored_commit_index = durable->committed;
    if (durable->snapshot.index > 0) raft_snapshots_add(raft, &durable->snapshot);
    /* The store deletes older snapshots when it opens. */
    raft->emitted.snapshot_from = durable->snapshot.index;
    raft->settled_index = raft->commit_index;
    raft_lease_remember(raft);
    raft_dropped_remember(raft, durable->dropped);
    raft_restart_election_timeout(raft);
    raft_follow_configuration(raft);

    /* A single voter need not wait for a leader: it campaigns at once, unless a promise may still
     * bind it. */
    if (!raft_may_campaign(raft) || raft->peers.count > 0) return ERROR_OK;
    raft->election_timeout_us = raft->silent_until_us - raft->now_us;
    raft_election_timer(raft);
    return ERROR_OK;
}

static enum error_code on_timer(struct raft *raft, const struct raft_event *event)
{
    (void)event;
    raft->emitted.deadline_us = 0;
    struct raft_gate *gate = &raft->gate;
    if (gate->rejected && !gate->retrying && raft->now_us >= gate->retry_us) gate->retry_due = true;
    if (raft->role == RAFT_LEADER) {
        raft_leader_timer(raft);
    } else {
        if (raft->asking.identity != 0) raft_asking_timer(raft);
        raft_election_timer(raft);
    }
    return ERROR_OK;
}

static enum error_code on_persisted(struct raft *raft, const struct raft_event *event)
{
    assert(event->persisted <= raft->gate.sequence);
    bool was_rejected = raft->gate.rejected;
    bool was_voting = raft_gate_vote_pending(raft);
    if (!raft_gate_persisted(&raft->gate, event->persisted, raft->now_us)) return ERROR_OK;
    if (was_rejected && !raft->gate.rejected) raft_restart_election_timeout(raft);
    if (was_voting) {
        raft->waiting_since_us = raft->now_us;
        raft->vote_write_us = raft->now_us - raft->voted_us;
    }

    /* A candidate's own vote counts once it is durable; so do a leader's own entries. */
    if (raft->role == RAFT_CANDIDATE && !raft->own_vote && raft_gate_hard_state_durable(raft)) {
        raft->own_vote = true;
        raft_count_votes(raft);
    }
    if (raft->role == RAFT_LEADER) {
        raft_advance_commit(raft);
    } else {
        raft_ack_durable(raft);
    }
    return ERROR_OK;
}

/* A server that cannot write must not remain the leader, because it would delay the others. It
 * tells the best follower to campaign, so that the cluster need not wait for an election
 * timeout. */
static enum error_code on_persist_rejected(struct raft *raft, const struct raft_event *event)
{
    uint64_t retry_us = raft->now_us + raft->settings.disk_retry_us;
    if (!raft_gate_rejected(&raft->gate, event->persisted, retry_us)) return ERROR_OK;
    if (raft->role == RAFT_LEADER) raft_transfer_at_once(raft, raft->commit_index);
    if (raft->role != RAFT_FOLLOWER) raft_become_follower(raft, raft->hard_state.term, NULL);
    return ERROR_OK;
}

static enum error_code on_applied(struct raft *raft, const struct raft_event *event)
{
    assert(event->applied <= raft->emitted.applied);
    raft->applied_index = raft_max(raft->applied_index, event->applied);
    return ERROR_OK;
}

/* ---- messages: term checks and dispatch ---- */

struct message_row {
    /* If true, a higher term makes this server a follower before the handler runs. Otherwise the
     * handler decides. */
    bool raises;
    raft_message_handler *handle;
};

/* Returns true if the message raises this server's term. A granted pre-vote does not, because it
 * carries a term that no server has entered. */
static bool raises_term(const struct raft *raft, const struct message_row *row,
                        const struct raft_message *message)
{
    if (message->term <= raft->hard_state.term || !row->raises) return false;
    return message->type != RAFT_VOTE || !(message->vote.pre && message->vote.granted);
}

/* Responses from outside the configuration are ignored, whatever their term: such servers were
 * removed. */
static bool from_nonmember(const struct raft *raft, const struct raft_message *message)
{
    return !raft_configuration_find(raft_effective(raft), &message->from) &&
           !raft_configuration_is_voter(raft_effective(raft), &message->from);
}

/* Becomes a follower in the message's term. A non-voter may be in a later term than its leader,
 * because it campaigned before it was demoted, and it accepts only a leader of a term at least that
 * late. A leader that is deposed by a non-voter therefore campaigns again at once, before the other
 * servers time out (bug 20). */
static void follow_term(struct raft *raft, const struct raft_message *message)
{
    bool led = raft->role == RAFT_LEADER;
    bool voter = raft_configuration_is_voter(raft_effective(raft), &message->from);
    raft_become_follower(raft, message->term, NULL);
    if (led && !voter && raft_may_campaign(raft)) raft_campaign(raft);
}

static enum error_code on_receive(struct raft *raft, const struct raft_event *event)
{
    static const struct message_row rows[] = {
        [RAFT_REQUEST_VOTE] = {false, raft_receive_request_vote},
        [RAFT_VOTE] = {true, raft_receive_vote},
        [RAFT_APPEND] = {false, raft_receive_append},
        [RAFT_APPEND_RESULT] = {true, raft_receive_append_result},
        [RAFT_TIMEOUT_NOW] = {true, raft_receive_timeout_now},
        [RAFT_READ_INDEX] = {true, raft_receive_read_index},
        [RAFT_READ_INDEX_RESULT] = {true, raft_receive_read_index_result},
        [RAFT_INSTALL_SNAPSHOT] = {false, raft_receive_install_snapshot},
        [RAFT_SNAPSHOT_RESULT] = {true, raft_receive_snapshot_result},
        [RAFT_RECEIVING] = {false, raft_receive_receiving},
    };

    const struct raft_message *message = event->message;
    if ((size_t)message->type >= sizeof rows / sizeof *rows || !rows[message->type].handle)
        return ERROR_OK;
    if (!raft_is_self(raft, &message->to) || raft_is_self(raft, &message->from)) return ERROR_OK;

    const struct message_row *row = &rows[message->type];
    if (raises_term(raft, row, message)) {
        if (from_nonmember(raft, message)) return ERROR_OK;
        follow_term(raft, message);
    }
    return row->handle(raft, message);
}

/* ---- effects that follow from the state ---- */

static void emit_role(struct raft *raft)
{
    struct raft_emitted *emitted = &raft->emitted;
    if (emitted->configuration_changes != raft->log.configuration_changes) {
        emitted->configuration_changes = raft->log.configuration_changes;
        struct raft_effect *effect = raft_emit(raft, RAFT_EFFECT_CONFIGURATION);
        effect->configuration.configuration =
            raft_log_configuration(&raft->log, &effect->configuration.index);
    }
    const struct raft_role_state role_state = {raft->role, raft->hard_state.term, raft->leader},
                                 *last = &emitted->role_state;
    bool same = last->role == role_state.role && last->term == role_state.term &&
                raft_id_equal(&last->leader, &role_state.leader);
    if (emitted->role_emitted && same) return;
    emitted->role_emitted = true;
    emitted->role_state = role_state;
    raft_emit(raft, RAFT_EFFECT_ROLE)->role = role_state;
}

/* A committed entry is applied once it is durable here as well, so that a restart finds it (the
 * paper's servers write before they acknowledge; here a majority of others may be faster than this
 * disk). */
static void emit_apply(struct raft *raft)
{
    raft_index last = raft_min(raft->commit_index, raft->gate.durable.index);
    if (last <= raft->emitted.applied) return;
    struct raft_effect *effect = raft_emit(raft, RAFT_EFFECT_APPLY);
    effect->apply.first = raft->emitted.applied + 1;
    effect->apply.last = last;
    raft->emitted.applied = last;
}

/* DEADLINE says when the core must run next. It is emitted only if it is earlier than the last one.
 * So a follower that hears its leader ten times a second wakes once per election timeout, and sets
 * the next deadline. */
static void emit_deadline(struct raft *raft)
{
    const struct raft_gate *gate = &raft->gate;
    bool leads = raft->role == RAFT_LEADER;
    uint64_t deadline_us = leads ? raft_leader_deadline(raft) : raft_election_deadline(raft);
    if (raft->asking.identity != 0)
        deadline_us = raft_min_deadline(deadline_us, raft_asking_deadline(raft));
    if (gate->rejected && !gate->retrying)
        deadline_us = raft_min_deadline(deadline_us, gate->retry_us);
    uint64_t emitted_us = raft->emitted.deadline_us;
    if (deadline_us == 0 || (emitted_us != 0 && emitted_us <= deadline_us)) return;
    raft->emitted.deadline_us = deadline_us;
    raft_emit(raft, RAFT_EFFECT_DEADLINE)->deadline_us = deadline_us;
}

/* Asserts the invariants after every step. */
static void check_invariants(const struct raft *raft)
{
    assert(raft->commit_index >= raft->log.base.index);
    assert(raft->commit_index <= raft->log.last_index);
    assert(raft->gate.durable.index <= raft->log.last_index);
    /* Every entry that is not durable is in memory. */
    assert(raft_log_tail_first(&raft->log) <= raft->gate.durable.index + 1);
    assert(raft_log_last_term(&raft->log) <= raft->hard_state.term);

    assert(raft->emitted.applied <= raft->commit_index);
    assert(raft->emitted.applied <= raft->gate.durable.index);
    assert(raft->applied_index <= raft->emitted.applied);

    assert((raft->role == RAFT_LEADER) == raft_is_self(raft, &raft->leader));
    if (raft->role != RAFT_LEADER) return;
    assert(raft->asking.identity == 0);
    assert(raft_gate_hard_state_durable(raft));
    assert(!raft->gate.rejected);
    for (size_t i = 0; i < raft->peers.count; i++) {
        assert(raft->peers.peers[i].match < raft->peers.peers[i].next);
        assert(raft->peers.peers[i].match <= raft->log.last_index);
    }
}

/* Drops from memory the applied entries that no follower lacks, so that new entries reuse memory
 * that is still in the processor's caches. The newest of these entries are kept, in case this
 * server becomes the leader and a follower is slightly behind. */
static void trim_unneeded(struct raft *raft)
{
    enum { SPARE_ENTRIES = 1024, SPARE_BYTES = 8 << 20 };
    raft_index unneeded = raft->applied_index;
    for (size_t i = 0; raft->role == RAFT_LEADER && i < raft->peers.count; i++)
        unneeded = raft_min(unneeded, raft->peers.peers[i].match);
    if (unneeded > SPARE_ENTRIES) raft_log_trim(&raft->log, unneeded - SPARE_ENTRIES, 0);
    raft_log_trim(&raft->log, unneeded, SPARE_BYTES);
}

/* Handlers only change the state. Its consequences are found here, by comparing it with what was
 * emitted before. */
static void finish(struct raft *raft)
{
    /* The tail is trimmed first, because messages will point into it. Applied entries are durable,
     * so they may be dropped from memory. */
    raft_log_trim(&raft->log, raft->applied_index, raft->settings.log_cache_bytes_max);
    /* The backlog of a server that applies slowly has no limit, so it must not stay in memory. */
    raft_log_trim(
        &raft->log, raft->emitted.applied,
        raft_max(raft->settings.log_cache_bytes_max, raft->settings.uncommitted_bytes_max));
    trim_unneeded(raft);
    raft_dropped_forget(raft);

    if (raft->role == RAFT_LEADER) raft_follow_membership(raft);
    if (raft->snapshots.count > 0) raft_compact(raft);
    raft_follow_configuration(raft);
    if (raft_transferring(raft)) raft_advance_transfer(raft);

    emit_role(raft);
    raft_gate_flush(raft);
    if (raft->role == RAFT_LEADER) raft_replicate(raft);
    emit_apply(raft);
    if (raft->incoming.complete) raft_install(raft);
    emit_deadline(raft);

    check_invariants(raft);
}

/* ---- effects, and what they point to: arrays that are emptied, not freed, after each step ---- */

static void arena_reset(struct raft_arena *arena)
{
    for (size_t i = 0; i < arena->entry_count; i++)
        raft_entry_drop(&arena->entries[i]);
    arena->entry_count = 0;
    arena->count = 0;
    raft_entry_drop(&arena->chunk);
    arena->chunk.payload = (struct raft_payload){0};
}

struct raft_effect *raft_emit(struct raft *raft, enum raft_effect_type type)
{
    struct raft_arena *arena = &raft->arena;
    arena->effects =
        memory_grow(arena->effects, arena->count, &arena->capacity, sizeof *arena->effects);
    struct raft_effect *effect = &arena->effects[arena->count++];
    effect->type = type;
    return effect;
}

void raft_send(struct raft *raft, const struct raft_message *message)
{
    assert(!raft_is_self(raft, &message->to));
    raft_emit(raft, RAFT_EFFECT_SEND)->message = *message;
}

struct raft_message raft_message_to(const struct raft *raft, enum raft_message_type type,
                                    const struct raft_id *to)
{
    return (struct raft_message){.type = type,
                                 .from = raft->id,
                                 .to = *to,
                                 .term = raft->hard_state.term,
                                 .urgent = raft_is_urgent(raft, type)};
}

const struct raft_entry *raft_arena_entries(struct raft_arena *arena,
                                            const struct raft_entry *entries, size_t count)
{
    assert(arena->entry_count == 0); /* growing would move what a message already points to */
    arena->entries = memory_resize(arena->entries, count, sizeof *arena->entries);
    for (size_t i = 0; i < count; i++) {
        arena->entries[i] = entries[i];
        raft_log_keep_payload(&arena->entries[i]);
    }
    arena->entry_count = count;
    return arena->entries;
}

struct raft_payload raft_arena_chunk(struct raft_arena *arena, const struct raft_payload *bytes)
{
    assert(!arena->chunk.payload.blob);
    arena->chunk.payload = *bytes;
    raft_log_keep_payload(&arena->chunk);
    return arena->chunk.payload;
}
