/*
 * The history of a run: what was computed at each log index. The first node to apply an entry fills
 * in its record. Every other node, and every node that applies it again after a restart, must
 * compute the same reply and the same state. An app that is not deterministic violates
 * `state_agrees`.
 */
#include "tools/sim/internal.h"

#include "base/hash.h"
#include "base/memory.h"

#include <inttypes.h>

struct sim_record *history_at(struct sim *sim, raft_index index)
{
    struct sim_history *history = &sim->history;
    while (history->count <= index) {
        history->records = memory_grow(history->records, history->count, &history->capacity,
                                       sizeof *history->records);
        history->records[history->count++] = (struct sim_record){0};
    }
    return &history->records[index];
}

bool history_add(struct sim *sim, const struct machine_entry *entry, uint64_t state_hash)
{
    struct sim_record *record = history_at(sim, entry->index);
    if (record->term != 0) return false;
    record->term = entry->term;
    record->state_hash = state_hash;
    record->time_ms = entry->time_ms;
    if (entry->index > sim->history.applied) sim->history.applied = entry->index;
    return true;
}

void history_check_command(struct sim_node *node, const struct machine_entry *entry,
                           uint64_t number, struct slice body, uint64_t reply_hash,
                           uint64_t state_hash)
{
    struct sim *sim = node->sim;
    trace_event(sim, TRACE_APPLY, node->number, entry->index, state_hash);
    TRACE(sim, node, "applies %" PRIu64 ", state %016" PRIx64, entry->index, state_hash);
    RECORD(sim, node, apply, .number = entry->index, .values = {state_hash}, .body = body);

    struct sim_record *record = history_at(sim, entry->index);
    if (history_add(sim, entry, state_hash)) {
        record->number = number;
        record->reply_hash = reply_hash;
        clients_applied(node, entry->index, number, body);
    } else if (record->term != entry->term || record->number != number ||
               record->state_hash != state_hash || record->reply_hash != reply_hash ||
               record->time_ms != entry->time_ms) {
        if (sim->result.ok && !sim->checks_off) sim->result.violation_index = entry->index;
        violation_report(sim, node, "state_agrees",
                         "index %" PRIu64 " of term %" PRIu64
                         " gives another command, time, reply or state than elsewhere",
                         entry->index, entry->term);
    }
}

void history_check_load(struct sim_node *node, raft_index index, enum error_code code,
                        uint64_t state_hash)
{
    struct sim_record *record = history_at(node->sim, index);
    uint64_t hash = hash_pair(code, state_hash);
    if (record->load_hash == 0) record->load_hash = hash;
    if (record->load_hash != hash)
        violation_report(node->sim, node, "state_agrees",
                         "loading the app at index %" PRIu64
                         " gives another result or state than elsewhere",
                         index);
}

/* This also covers what changes the state without a command: timers and expiry. */
void history_check_host(struct sim_node *node)
{
    if (!host_raft(node->host)) return;
    struct host_applied applied = host_applied(node->host);
    /* A node has not applied anything before it has restored its snapshot. */
    if (applied.index == node->checked || applied.index < node_status(node).snapshot_index) return;
    node->checked = applied.index;
    struct sim_record *record = history_at(node->sim, applied.index);
    if (record->host_chain == 0) {
        record->host_chain = applied.chain;
        record->host_state = applied.state_hash;
    }
    if (record->host_chain != applied.chain || record->host_state != applied.state_hash)
        violation_report(node->sim, node, "state_agrees",
                         "the chain of results and states differs at index %" PRIu64,
                         applied.index);
}
