/*
 * The gate between the core and its disk (gate.h). Term, vote and log are "updated on stable
 * storage before responding to RPCs" (Figure 2). Here the disk works in the background, so the
 * messages wait for it, not the server.
 *
 * A step emits at most one PERSIST. Sequence numbers increase by one and are never reused.
 */
#include "raft/gate.h"

#include "base/memory.h"
#include "raft/core.h"

#include <assert.h>

static bool hard_state_equal(const struct raft_hard_state *a, const struct raft_hard_state *b)
{
    return a->term == b->term && raft_id_equal(&a->vote, &b->vote) &&
           a->promise_us == b->promise_us;
}

static struct raft_disk_state *newest_disk_state(struct raft_gate *gate)
{
    return gate->write_count > 0 ? &gate->writes[gate->write_count - 1].disk : &gate->durable;
}

bool raft_gate_hard_state_durable(const struct raft *raft)
{
    return hard_state_equal(&raft->gate.durable.hard_state, &raft->hard_state);
}

bool raft_gate_vote_pending(const struct raft *raft)
{
    const struct raft_hard_state *now = &raft->hard_state,
                                 *durable = &raft->gate.durable.hard_state;
    return !raft_id_none(&now->vote) &&
           (durable->term != now->term || raft_id_none(&durable->vote));
}

bool raft_gate_stalled(const struct raft *raft)
{
    const struct raft_gate *gate = &raft->gate;
    return gate->write_count > 0 &&
           raft->now_us - gate->waiting_us >= raft->settings.election_timeout_us;
}

bool raft_gate_idle(const struct raft *raft)
{
    const struct raft_gate *gate = &raft->gate;
    /* The last flush has emitted everything that was unwritten. */
    return gate->write_count == 0 && !gate->rejected;
}

/* ---- writing: the difference between the core's memory and what was emitted before ---- */

static void drop_entries(struct raft_write *write)
{
    for (size_t i = 0; i < write->entry_count; i++)
        raft_entry_drop(&write->entries[i]);
    memory_free(write->entries);
}

static void fill_entries(struct raft_write *write, const struct raft_log *log, raft_index first)
{
    write->entry_count = (size_t)(log->last_index + 1 - first);
    write->entries = memory_alloc(write->entry_count * sizeof *write->entries);
    for (size_t i = 0; i < write->entry_count; i++) {
        const struct raft_entry *entry = raft_log_entry(log, first + i);
        assert(entry); /* what is not durable is in the tail */
        write->entries[i] = *entry;
        raft_entry_take(entry);
    }
}

/* Returns true if the core has changes that no write covers yet. */
static bool has_unwritten(struct raft *raft)
{
    const struct raft_disk_state *given = newest_disk_state(&raft->gate);
    return !hard_state_equal(&given->hard_state, &raft->hard_state) ||
           given->index < raft->log.last_index || given->last > given->index;
}

static void emit_persist(struct raft *raft)
{
    struct raft_gate *gate = &raft->gate;
    struct raft_disk_state given = *newest_disk_state(gate);
    if (gate->write_count == 0) gate->waiting_us = raft->now_us;
    gate->writes =
        memory_grow(gate->writes, gate->write_count, &gate->write_capacity, sizeof *gate->writes);
    struct raft_write *write = &gate->writes[gate->write_count++];
    write->sequence = ++gate->sequence;
    write->disk =
        (struct raft_disk_state){raft->hard_state, raft->log.last_index, raft->log.last_index};
    fill_entries(write, &raft->log, given.index + 1);
    gate->retrying = gate->retry_due;
    gate->retry_due = false;

    bool has_hard_state = !hard_state_equal(&given.hard_state, &raft->hard_state);
    if (has_hard_state) gate->hard_state_sequence = gate->sequence;
    raft_emit(raft, RAFT_EFFECT_PERSIST)->persist = (struct raft_persist){
        .sequence = write->sequence,
        .has_hard_state = has_hard_state,
        .hard_state = raft->hard_state,
        .truncate_from = given.last > given.index ? given.index + 1 : 0,
        .entries = write->entries,
        .entry_count = write->entry_count,
        .committed = raft_min(raft->commit_index, gate->durable.index),
    };
}

/* ---- messages that wait for the disk ---- */

void raft_gate_hold(struct raft *raft, const struct raft_message *message)
{
    struct raft_gate *gate = &raft->gate;
    assert(message->type != RAFT_APPEND);
    size_t position = 0;
    for (; position < gate->held_count; position++) {
        const struct raft_message *other = &gate->held[position].message;
        if (other->type == message->type && raft_id_equal(&other->to, &message->to)) break;
    }
    gate->held = memory_grow(gate->held, position, &gate->held_capacity, sizeof *gate->held);
    if (position == gate->held_count) gate->held_count++;
    gate->held[position] = (struct raft_held){*message, raft->hard_state.term, true, 0};
}

/* Assigns to each message held in this step the write that it must wait for. On a full disk that is
 * the next write. */
static void number_fresh(struct raft *raft)
{
    struct raft_gate *gate = &raft->gate;
    bool given = hard_state_equal(&newest_disk_state(gate)->hard_state, &raft->hard_state);
    uint64_t sequence = given ? gate->hard_state_sequence : gate->sequence + 1;
    for (size_t i = 0; i < gate->held_count; i++) {
        if (gate->held[i].fresh) gate->held[i].sequence = sequence;
        gate->held[i].fresh = false;
    }
}

/* A message of an older term is obsolete, and so is a vote request of a finished campaign. */
static bool is_obsolete(const struct raft *raft, const struct raft_held *held)
{
    if (held->own_term != raft->hard_state.term) return true;
    if (held->message.type != RAFT_REQUEST_VOTE) return false;
    return raft->role != (held->message.request_vote.pre ? RAFT_PRE_CANDIDATE : RAFT_CANDIDATE);
}

static void release(struct raft *raft)
{
    struct raft_gate *gate = &raft->gate;
    size_t kept = 0;
    for (size_t i = 0; i < gate->held_count; i++) {
        const struct raft_held *held = &gate->held[i];
        if (is_obsolete(raft, held)) continue;
        if (held->sequence <= gate->persisted) {
            raft_send(raft, &held->message);
        } else {
            gate->held[kept++] = *held;
        }
    }
    gate->held_count = kept;
}

void raft_gate_flush(struct raft *raft)
{
    struct raft_gate *gate = &raft->gate;
    assert(!gate->retry_due || has_unwritten(raft)); /* a rejected write is still unwritten */
    if (has_unwritten(raft) && (!gate->rejected || gate->retry_due)) emit_persist(raft);
    number_fresh(raft);
    release(raft);
}

/* ---- reports from the disk, and changes during its writes ---- */

bool raft_gate_persisted(struct raft_gate *gate, uint64_t sequence, uint64_t now_us)
{
    size_t done = 0;
    for (; done < gate->write_count && gate->writes[done].sequence <= sequence; done++) {
        struct raft_write *write = &gate->writes[done];
        assert(write->sequence > gate->persisted);
        assert(write->disk.index >= gate->durable.index);
        assert(write->disk.hard_state.term >= gate->durable.hard_state.term);
        gate->durable = write->disk;
        gate->persisted = write->sequence;
        drop_entries(write);
    }
    if (done == 0) return false;
    gate->write_count -= done;
    memmove(gate->writes, gate->writes + done, gate->write_count * sizeof *gate->writes);
    gate->waiting_us = now_us;
    if (gate->retrying && gate->write_count == 0) gate->rejected = gate->retrying = false;
    return true;
}

bool raft_gate_rejected(struct raft_gate *gate, uint64_t sequence, uint64_t retry_us)
{
    size_t before = gate->write_count;
    while (gate->write_count > 0 && gate->writes[gate->write_count - 1].sequence >= sequence)
        drop_entries(&gate->writes[--gate->write_count]);
    if (gate->write_count == before) return false;
    gate->rejected = true;
    gate->retrying = false;
    gate->retry_us = retry_us;
    return true;
}

void raft_gate_truncated(struct raft_gate *gate, raft_index from)
{
    if (gate->durable.index >= from) gate->durable.index = from - 1;
    for (size_t i = 0; i < gate->write_count; i++) {
        struct raft_disk_state *disk = &gate->writes[i].disk;
        if (disk->index >= from) disk->index = from - 1;
    }
}

/* Outstanding writes have no entries, so they leave the log as the snapshot made it. */
void raft_gate_installed(struct raft_gate *gate, raft_index index)
{
    gate->durable.index = gate->durable.last = index;
    for (size_t i = 0; i < gate->write_count; i++) {
        struct raft_write *write = &gate->writes[i];
        assert(write->entry_count == 0);
        write->disk.index = write->disk.last = index;
    }
}

void raft_gate_deinit(struct raft_gate *gate)
{
    for (size_t i = 0; i < gate->write_count; i++)
        drop_entries(&gate->writes[i]);
    memory_free(gate->writes);
    memory_free(gate->held);
}
