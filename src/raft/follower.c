/*
 * The follower: what a server does with AppendEntries (§5.3; "AppendEntries RPC" in Figure 2).
 *
 * The paper gives the receiver five rules. raft_receive_append applies them in this order:
 *   1. Reject a leader of an older term.
 *   2. Reject the append if this log has no entry of prev_term at prev_index. Logs that agree there
 *      also agree in all earlier entries.
 *   3. Where an entry contradicts the leader's (same index, other term), remove it and everything
 *      after it.
 *   4. Append the entries that are new.
 *   5. Move the commit index up to the leader's, but never past the last entry that this message
 *      has verified.
 *
 * Where this differs from the paper:
 * - A rejection carries a hint, so that the leader goes back term by term, not entry by entry (§5.3
 *   suggests it).
 * - The disk works in the background, and a response covers durable entries only. The response
 *   waits while entries are being written, and then covers all entries that became durable
 *   together. A heartbeat is answered at once.
 * - The paper proves that no leader contradicts a committed entry. The proof needs disks that keep
 *   what they have written, and some do not. So this node checks, and stops rather than remove such
 *   an entry.
 */
#include "raft/core.h"
#include "raft/types/entry.h"

#include <assert.h>

/* ---- hearing the leader ---- */

/* A term has one leader (Election Safety, Figure 3). Its message makes every other server in that
 * term a follower, candidates too, and restarts the election timeout (§5.2). */
enum error_code raft_hear_leader(struct raft *raft, const struct raft_message *message)
{
    bool present = message->term == raft->hard_state.term;
    bool known = raft_id_equal(&raft->leader, &message->from);
    if (present && !known && !raft_id_none(&raft->leader)) {
        return error_set(raft->error, ERROR_CORRUPT,
                         "a second leader in term %llu: %s, while %s leads",
                         (unsigned long long)message->term, message->from.text, raft->leader.text);
    }
    if (!present || !known) raft_become_follower(raft, message->term, &message->from);
    raft->heard_us = raft->waiting_since_us = raft->following.message_us = raft->now_us;
    raft->early = (struct raft_early_election){0};
    return ERROR_OK;
}

/* ---- committed entries are never removed ---- */

/* The result includes what was known to be committed before the last start. */
raft_index raft_known_commit(const struct raft *raft)
{
    return raft_max(raft->commit_index, raft->stored_commit_index);
}

enum error_code raft_contradicted(const struct raft *raft, raft_index index, raft_term term)
{
    return error_set(
        raft->error, ERROR_CORRUPT,
        "%s, the leader of term %llu, has lost committed entries: entry %llu is committed here in "
        "term "
        "%llu, and it has one of term %llu there. This node keeps what it has, up to entry %llu",
        raft->leader.text, (unsigned long long)raft->hard_state.term, (unsigned long long)index,
        (unsigned long long)raft_log_term_at(&raft->log, index), (unsigned long long)term,
        (unsigned long long)raft->log.last_index);
}

/* ---- responses ---- */

/* While entries are being written, the response names the last of them. A probing leader would
 * otherwise take the response to each heartbeat as a sign that the entries were lost, and send them
 * again. */
static void answer_success(struct raft *raft)
{
    const struct raft_following *following = &raft->following;
    struct raft_message message = raft_message_to(raft, RAFT_APPEND_RESULT, &raft->leader);
    message.append_result = (struct raft_append_result){
        .success = true,
        .prev_index = following->ack_due ? following->verified : following->prev_index,
        .match = raft_min(following->verified, raft->gate.durable.index),
        .last_index = raft->log.last_index,
        .round = following->round,
        .promise_us = raft_lease_promised(raft),
        .fitness = (uint8_t)raft_own_fitness(raft),
        .longest_write_us = raft->condition.longest_write_us,
    };
    raft_gate_hold(raft, &message);
}

/* The hint is the last entry here that the leader's log could also have: at prev_index that log has
 * prev_term, so no entry before it is of a later term.
 *
 * The response carries the current term. A round of an older term is not echoed, because its sender
 * may have restarted, become the leader again, and be counting its rounds from the beginning. */
static void answer_failure(struct raft *raft, const struct raft_message *request)
{
    const struct raft_append *append = &request->append;
    bool present = request->term == raft->hard_state.term;
    raft_index maybe = raft_log_last_at_most(&raft->log, append->prev_index, append->prev_term);
    struct raft_message message = raft_message_to(raft, RAFT_APPEND_RESULT, &request->from);
    message.append_result = (struct raft_append_result){
        .success = false,
        .prev_index = append->prev_index,
        .last_index = raft->log.last_index,
        .conflict_term = raft_log_term_at(&raft->log, maybe),
        .conflict_index = maybe + 1,
        .round = present ? append->round : 0,
        .promise_us = present ? raft_lease_promised(raft) : 0,
        .fitness = (uint8_t)raft_own_fitness(raft),
        .longest_write_us = raft->condition.longest_write_us,
    };
    raft_gate_hold(raft, &message);
}

/* ---- the five rules ---- */

/* No leader sends entries that are not contiguous, or of a later term than the message. Such a
 * message is dropped. */
static bool well_formed(const struct raft_message *message)
{
    const struct raft_append *append = &message->append;
    raft_term term = append->prev_term;
    for (size_t i = 0; i < append->entry_count; i++) {
        const struct raft_entry *entry = &append->entries[i];
        if (entry->index != append->prev_index + 1 + i || entry->term < term || entry->term == 0)
            return false;
        term = entry->term;
    }
    return term <= message->term;
}

/* Rule 2: sets *agreed if this log agrees with the leader's up to prev_index. Entries that this
 * server's snapshot covers are committed, so every later leader has them (Leader Completeness,
 * Figure 3) and they need not be compared. */
static enum error_code agree(struct raft *raft, const struct raft_append *append, bool *agreed)
{
    raft_index prev = append->prev_index;
    *agreed =
        prev < raft->log.base.index ||
        (prev <= raft->log.last_index && raft_log_term_at(&raft->log, prev) == append->prev_term);
    if (*agreed || prev > raft_known_commit(raft)) return ERROR_OK;
    return raft_contradicted(raft, prev, append->prev_term);
}

/* Rule 3: counts the entries that this log already has, up to the first contradiction. Equal terms
 * at equal indexes must mean equal entries (Log Matching, Figure 3): the hash chain verifies
 * that. */
static enum error_code skip_known(const struct raft *raft, const struct raft_append *append,
                                  size_t *known)
{
    size_t i = 0;
    for (; i < append->entry_count; i++) {
        const struct raft_entry *entry = &append->entries[i];
        if (entry->index <= raft->log.base.index) continue;
        if (entry->index > raft->log.last_index) break;

        bool conflict = raft_log_term_at(&raft->log, entry->index) != entry->term;
        bool committed = entry->index <= raft_known_commit(raft);
        if (conflict && committed) return raft_contradicted(raft, entry->index, entry->term);
        if (conflict) break;

        uint64_t chain;
        if (raft_log_chain_at(&raft->log, entry->index, &chain) && chain != entry->chain) {
            return error_set(raft->error, ERROR_CORRUPT,
                             "entry %llu of term %llu is not what the leader has there",
                             (unsigned long long)entry->index, (unsigned long long)entry->term);
        }
    }

    *known = i;
    return ERROR_OK;
}

/* Rule 4: appends the new entries. Right after a truncation only the disk may know the chain. Then
 * the first entry is accepted by its checksum alone, and the following ones are checked again. */
static enum error_code append_new(struct raft *raft, const struct raft_append *append, size_t known)
{
    struct raft_log *log = &raft->log;
    for (size_t i = known; i < append->entry_count; i++) {
        const struct raft_entry *entry = &append->entries[i];
        uint64_t chain;
        if (raft_log_chain_at(log, log->last_index, &chain) && !raft_entry_follows(entry, chain)) {
            return error_set(raft->error, ERROR_CORRUPT,
                             "entry %llu of term %llu does not continue the log that is here",
                             (unsigned long long)entry->index, (unsigned long long)entry->term);
        }
        enum error_code code = raft_log_append(log, entry, raft->error);
        if (code) return code;
    }
    return ERROR_OK;
}

/* Rules 3 and 4. `taken` counts the entries that are in the log afterwards, new or not.
 *
 * Only a contradiction removes anything. A late or repeated append may be shorter than the log. */
static enum error_code take_entries(struct raft *raft, const struct raft_append *append,
                                    size_t *taken)
{
    size_t known = 0;
    enum error_code code = skip_known(raft, append, &known);
    *taken = known;
    if (code || known == append->entry_count || raft->gate.rejected) return code;
    raft_index from = append->entries[known].index;
    if (from <= raft->log.last_index) {
        assert(raft->role == RAFT_FOLLOWER && !raft_log_frozen(raft));
        assert(from > raft->commit_index);
        raft_log_truncate(&raft->log, from);
        raft_gate_truncated(&raft->gate, from);
        raft->following.verified = raft_min(raft->following.verified, from - 1);
    }
    *taken = append->entry_count;
    return append_new(raft, append, known);
}

enum error_code raft_receive_append(struct raft *raft, const struct raft_message *message)
{
    const struct raft_append *append = &message->append;
    struct raft_following *following = &raft->following;

    /* 1. A stale leader is rejected: the response tells it the newer term. */
    if (message->term < raft->hard_state.term) {
        answer_failure(raft, message);
        return ERROR_OK;
    }
    if (!well_formed(message)) return ERROR_OK;
    enum error_code code = raft_hear_leader(raft, message);
    if (code) return code;
    raft_lease_promise(raft);
    if (raft_log_frozen(raft)) { /* a snapshot is about to replace the log */
        answer_failure(raft, message);
        return ERROR_OK;
    }
    following->prev_index = append->prev_index;
    following->round = raft_max(following->round, append->round);

    /* 2. Reject if the logs do not agree at prev_index. */
    bool agreed;
    code = agree(raft, append, &agreed);
    if (code) return code;
    if (!agreed) {
        answer_failure(raft, message);
        return ERROR_OK;
    }

    /* 3. and 4. The log becomes the leader's, up to the last entry of this message. */
    size_t taken;
    code = take_entries(raft, append, &taken);
    if (code) return code;
    raft_index verified = append->prev_index + taken;
    following->verified = raft_max(following->verified, verified);

    /* 5. Entries after `verified` may still be another leader's, so this message does not commit
     *    them. */
    raft->commit_index = raft_max(raft->commit_index, raft_min(append->commit, verified));

    if (append->entry_count > 0 && verified > raft->gate.durable.index) {
        following->ack_due = true;
    } else {
        answer_success(raft);
    }
    return ERROR_OK;
}

/* Sends the response that was waiting for entries to become durable. */
void raft_ack_durable(struct raft *raft)
{
    struct raft_following *following = &raft->following;
    if (!following->ack_due) return;
    following->ack_due = following->verified > raft->gate.durable.index;
    answer_success(raft);
}
