/*
 * Carries out the effects of a step of the Raft core, with one function per type of effect. The
 * effects are in the core's memory, which the next step reuses, so all of them are carried out
 * before that step.
 */
#include "node/host/internal.h"

#include <assert.h>
#include <inttypes.h>

/* ---- one function per effect ---- */

static void on_persist(struct host *host, const struct raft_effect *effect)
{
    assert(effect->persist.sequence > host->persist_given);
    /* A new leader continues from the last timestamp in its log. */
    if (host->role == RAFT_LEADER && effect->persist.entry_count > 0)
        clock_note(host, effect->persist.entries[effect->persist.entry_count - 1].time_ms);
    host->persist_given = effect->persist.sequence;
    skips_persisted(host, &effect->persist);
    for (size_t i = 0; i < effect->persist.entry_count; i++) {
        const struct raft_entry *entry = &effect->persist.entries[i];
        if (entry->type == RAFT_REWIND) host->clock->last_rewind = entry->index;
    }
    monitor_write_started(host);
    host->ports.persist(host->ports.context, &effect->persist);
}

/* The core knows no wall clock, no replicated time and no live queries, so the host fills in these
 * fields. */
static void on_send(struct host *host, const struct raft_effect *effect)
{
    struct raft_message message = effect->message;
    if (message.type == RAFT_APPEND) {
        message.append.clock_ms = host->clock->asked ? clock_wall_ms(host, host->now_us) : 0;
        message.append.state_index = host->replica.applied;
        host->counters.append_messages++;
        host->counters.append_entries += message.append.entry_count;
    } else if (message.type == RAFT_APPEND_RESULT) {
        message.append_result.clock_ms = host->ports.wall_ms(host->ports.context);
        message.append_result.state_index = host->replica.applied;
        message.append_result.apply_window = backlog_report(host);
        /* The leader sends nothing beyond a full window, so no append would carry the commit. */
        bool is_full = message.append_result.match >=
                       host->replica.applied + message.append_result.apply_window;
        message.append_result.eager = is_full || host->requests->live != NULL;
    } else if (message.type == RAFT_READ_INDEX_RESULT) {
        message.read_index_result.time_ms = clock_sure_ms(host);
    }

    host->ports.send(host->ports.context, &message);
}

/* The entries are committed and durable here. apply_poll applies them in slices. */
static void on_apply(struct host *host, const struct raft_effect *effect)
{
    assert(effect->apply.first == host->committed + 1 && effect->apply.last >= effect->apply.first);
    host->committed = effect->apply.last;
    monitor_committed(host, effect->apply.last);
}

static void on_read_log(struct host *host, const struct raft_effect *effect)
{
    assert((effect->read_log.token & APPLY_TOKEN) == 0);
    host->ports.log_read(host->ports.context, effect->read_log.token, effect->read_log.first,
                         effect->read_log.last, effect->read_log.max_bytes);
}

static void on_role(struct host *host, const struct raft_effect *effect)
{
    assert(effect->role.term >= host->term);
    assert(effect->role.role != RAFT_LEADER || is_self(host, effect->role.leader.text));
    bool was_leader = host->role == RAFT_LEADER;
    bool new_leader =
        !raft_id_equal(&host->leader, &effect->role.leader) || host->term != effect->role.term;
    enum raft_role role_before = host->role;
    raft_term term_before = host->term;
    struct raft_id leader_before = host->leader;
    host->role = effect->role.role;
    host->term = effect->role.term;
    host->leader = effect->role.leader;
    resume_requests(host);
    if (new_leader && host->now_us >= host->heard_us + timeouts_us(host, 1))
        forward_doubt(host, &leader_before);
    if (host->role == RAFT_LEADER && !was_leader) {
        host_log(host, LOG_LEVEL_INFO, "leads in term %" PRIu64, host->term);
        wall_clocks_begin_leading(host);
        members_begin_leading(host);
    } else if (was_leader && host->role != RAFT_LEADER) {
        host_log(host, LOG_LEVEL_INFO, "no longer leads; term %" PRIu64, host->term);
        clock_end_leading(host);
    } else if (host->role == RAFT_FOLLOWER && new_leader && !raft_id_none(&host->leader)) {
        host_log(host, LOG_LEVEL_INFO, "follows %s in term %" PRIu64, host->leader.text,
                 host->term);
    }

    host->ports.role(host->ports.context, host->role, host->term, &host->leader);
    monitor_role(host, role_before, term_before, &leader_before);
}

static void on_configuration(struct host *host, const struct raft_effect *effect)
{
    host->configuration_index = effect->configuration.index;
    members_set(host, effect->configuration.configuration);

    monitor_configuration(host, effect->configuration.configuration);
}

static void on_deadline(struct host *host, const struct raft_effect *effect)
{
    host->raft_deadline_us = effect->deadline_us;
}

static void on_hand_over(struct host *host, const struct raft_effect *effect)
{
    const char *reason = raft_fitness_name(effect->hand_over.reason);
    bool is_planned =
        effect->hand_over.reason == RAFT_UNFIT_LEAVING || host->stop.stage != STOP_NONE;
    host_log(host, is_planned ? LOG_LEVEL_INFO : LOG_LEVEL_WARN,
             "is not fit to lead (%s): transferring leadership to %s", reason,
             effect->hand_over.target.text);
    if (is_planned) return;
    host->counters.transfers++;
    struct mp_map data = scratch_map(host);
    mp_put_text(&data, "reason", reason);
    event_send(host, EVENT_TRANSFER);
}

static void on_transfer_failed(struct host *host, const struct raft_effect *effect)
{
    host_log(host, LOG_LEVEL_INFO, "still leads: %s did not take over", effect->target.text);
    resume_requests(host);
}

static void on_forgot(struct host *host, const struct raft_effect *effect)
{
    host_log(host, LOG_LEVEL_ERROR,
             "%s has lost acknowledged entries: its log ends at %" PRIu64
             ", but it had acknowledged %" PRIu64 ". It counts for nothing in term %" PRIu64
             "; remove it, and let it join again with an empty folder",
             effect->forgot.peer.text, effect->forgot.last, effect->forgot.acknowledged,
             host->term);
}

/* ---- the table ---- */

static void (*const effect_rows[])(struct host *host, const struct raft_effect *effect) = {
    [RAFT_EFFECT_PERSIST] = on_persist,
    [RAFT_EFFECT_SEND] = on_send,
    [RAFT_EFFECT_APPLY] = on_apply,
    [RAFT_EFFECT_READ_LOG] = on_read_log,
    [RAFT_EFFECT_READ_READY] = reads_ready,
    [RAFT_EFFECT_READ_FAILED] = reads_failed,
    [RAFT_EFFECT_ROLE] = on_role,
    [RAFT_EFFECT_CONFIGURATION] = on_configuration,
    [RAFT_EFFECT_DEADLINE] = on_deadline,
    [RAFT_EFFECT_HAND_OVER] = on_hand_over,
    [RAFT_EFFECT_TRANSFER_FAILED] = on_transfer_failed,
    [RAFT_EFFECT_FORGOT] = on_forgot,
    [RAFT_EFFECT_CHUNK_READ] = snapshot_chunk,
    [RAFT_EFFECT_CHUNK_WRITE] = snapshot_chunk,
    [RAFT_EFFECT_SNAPSHOT_INSTALL] = snapshot_install,
    [RAFT_EFFECT_COMPACT] = snapshot_compact,
};

void effects_carry_out(struct host *host, const struct raft_effects *effects)
{
    for (size_t i = 0; i < effects->count && !host->dead; i++) {
        const struct raft_effect *effect = &effects->effects[i];
        assert(effect->type < sizeof effect_rows / sizeof *effect_rows);
        effect_rows[effect->type](host, effect);
    }
}
