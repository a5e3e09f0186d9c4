/*
 * What must hold of elections, logs and commits, checked after every call of a host and at every
 * write. Each check looks only at what has changed on the node since the last one.
 *
 * violation_report() reports what a client or a disk could notice: lost, changed, diverged or stale
 * data. breach() reports a broken rule that could lead to that, such as a vote that is not durable.
 * The option outcome_only leaves the rules out, to show that a mutant does harm.
 */
#include "native/sim/extension.h"

#include "base/hash.h"
#include "raft/types/entry.h"

#include <inttypes.h>
#include <stdarg.h>
#include <string.h>

void breach(struct sim *sim, const struct sim_node *node, const char *invariant, const char *format,
            ...)
{
    if (sim->extra->options.outcome_only) return;
    va_list arguments;
    va_start(arguments, format);
    violate_with(sim, node, invariant, format, arguments);
    va_end(arguments);
}

/* ---- writes ---- */

void check_bootstrap(struct sim_node *node, struct slice configuration)
{
    struct sim *sim = node->sim;
    uint64_t hash = hash_bytes(configuration.data, configuration.size);
    if (sim->extra->ledger.configuration_hash == 0) sim->extra->ledger.configuration_hash = hash;
    if (hash != sim->extra->ledger.configuration_hash)
        violation_report(sim, node, "one_cluster",
                         "bootstraps a configuration that differs from the first node's");
    configuration_first(sim, configuration);
    /* A wiped node is a member again once the cluster has removed it and let it in with its new
     * incarnation. */
    for (size_t i = 0; node->extra->spare && i < sim->extra->ledger.configuration_count; i++) {
        const struct sim_configuration *it = &sim->extra->ledger.configurations[i];
        if (it->committed && configuration_names(&it->parsed, node)) node->wiped = false;
    }
    if (node->wiped)
        violation_report(sim, node, "wiped_stays_out", "a wiped node bootstraps itself");
}

/*
 * A log is truncated only where it conflicts with the log of the term's leader, never by a leader,
 * and never below a committed index. A write that is repeated after a full disk may combine
 * decisions of several terms: there the term of the new entry counts, because the leader who sent
 * it was of that term or a later one.
 */
static void check_truncation(struct sim_node *node, const struct raft_persist *persist,
                             raft_term term)
{
    struct sim *sim = node->sim;
    const struct sim_disk *disk = &node->disk;
    raft_index from = persist->truncate_from;
    if (from == 0 || from > disk->intended.count) return;
    const struct sim_leadership *leadership = ledger_leadership(&sim->extra->ledger, term);
    if (leadership->leader == node->number && leadership->boot_id == node->boot_id) {
        violation_report(sim, node, "leader_append_only",
                         "truncates its log from %" PRIu64 " as the leader of term %" PRIu64, from,
                         term);
    }
    if (disk->extra->retries && persist->entry_count > 0) term = persist->entries[0].term;
    if (ledger_leader_term_at(&sim->extra->ledger, term, from) ==
        disk->intended.entries[from - 1].term) {
        breach(sim, node, "truncates_conflict",
               "cuts off index %" PRIu64 " of term %" PRIu64 ", which the leader of term %" PRIu64
               " has too",
               from, disk->intended.entries[from - 1].term, term);
    }
    for (raft_index index = from; index <= disk->intended.count; index++) {
        const struct sim_index_record *record = ledger_record(&sim->extra->ledger, index);
        if (record->committed_term == 0 || record->announced_in > term) continue;
        if (record->committed_chain != disk->intended.entries[index - 1].chain) continue;
        breach(sim, node, "keeps_committed",
               "cuts off index %" PRIu64 ", committed in term %" PRIu64, index,
               record->announced_in);
        return;
    }
}

/* When a CONFIGURATION entry is written, no earlier one may be uncommitted. A leader appends the
 * configuration that ends a joint one in the same step that commits the joint one; its commit index
 * is judged after the call. */
static void check_one_configuration(struct sim_node *node, const struct raft_persist *persist,
                                    const struct raft_entry *entry)
{
    struct sim *sim = node->sim;
    struct raft_status status = node_status(node);
    for (raft_index index = entry->index - 1; index > status.commit_index; index--) {
        /* this write replaces the log from there on */
        raft_index first = persist->entries[0].index;
        raft_term term = index >= first ? persist->entries[index - first].term
                                        : node->disk.intended.entries[index - 1].term;
        const struct sim_entry *known = ledger_entry(&sim->extra->ledger, index, term);
        if (!known || known->type != RAFT_CONFIGURATION) continue;
        /* committed, but this node does not know it yet */
        if (index <= sim->extra->ledger.committed) return;
        if (check_may_be_committed(sim, index, term)) return;
        breach(sim, node, "one_configuration",
               "configurations at %" PRIu64 " and %" PRIu64 " are both uncommitted", index,
               entry->index);
        return;
    }
}

static void check_entries(struct sim_node *node, const struct raft_persist *persist, raft_term term)
{
    struct sim *sim = node->sim;
    const struct sim_disk *disk = &node->disk;
    raft_index last = disk->intended.count;
    if (persist->truncate_from > 0 && persist->truncate_from <= last)
        last = persist->truncate_from - 1;
    const struct raft_entry *previous =
        last > 0 ? &disk->intended.entries[last - 1] : &(struct raft_entry){0};
    for (size_t i = 0; i < persist->entry_count; i++) {
        const struct raft_entry *entry = &persist->entries[i];
        if (entry->index != ++last) {
            violation_report(sim, node, "log_contiguous",
                             "writes index %" PRIu64 " where %" PRIu64 " is next", entry->index,
                             last);
            return;
        }
        bool begins = entry->term > previous->term &&
                      ledger_leadership(&sim->extra->ledger, entry->term)->lost_time;
        if (entry->term < previous->term || entry->term > term ||
            (entry->time_ms < previous->time_ms && !begins)) {
            violation_report(sim, node, "log_ascends",
                             "index %" PRIu64 ": term %" PRIu64 " time %" PRIu64
                             " after term %" PRIu64 " time %" PRIu64 ", in term %" PRIu64,
                             last, entry->term, entry->time_ms, previous->term, previous->time_ms,
                             term);
        }
        if (entry->chain != raft_entry_chain(entry, previous->chain)) {
            violation_report(sim, node, "log_chain",
                             "index %" PRIu64 " of term %" PRIu64
                             " is not chained to the entry before it",
                             last, entry->term);
        }
        check_entry_seen(node, entry);
        check_changes(node, entry);
        if (entry->type == RAFT_CONFIGURATION) check_one_configuration(node, persist, entry);
        previous = entry;
    }
}

void check_persist(struct sim_node *node, const struct raft_persist *persist)
{
    struct sim *sim = node->sim;
    const struct sim_disk *disk = &node->disk;
    if (disk->extra->sequence > 0 && persist->sequence != disk->extra->sequence + 1)
        breach(sim, node, "persist_order", "persist %" PRIu64 " follows %" PRIu64,
               persist->sequence, disk->extra->sequence);
    if (disk->rejecting) return; /* the write is not done, whatever it says */
    const struct raft_hard_state *before = &disk->intended_hard_state;
    const struct raft_hard_state *after = persist->has_hard_state ? &persist->hard_state : before;
    if (after->term < before->term)
        violation_report(sim, node, "term_monotonic", "writes term %" PRIu64 " over %" PRIu64,
                         after->term, before->term);
    if (after->term == before->term && !raft_id_none(&before->vote) &&
        !raft_id_equal(&before->vote, &after->vote)) {
        violation_report(sim, node, "one_vote", "writes vote '%s' over '%s' in term %" PRIu64,
                         after->vote.text, before->vote.text, after->term);
    }
    check_truncation(node, persist, after->term);
    check_entries(node, persist, after->term);
}

/* A node never cuts off entries that its own disk marks as committed. This holds even after the
 * other checks are switched off. */
static void check_committed_kept(struct sim_node *node, const struct raft_persist *persist)
{
    raft_index committed = node->disk.committed, from = persist->truncate_from;
    if (from == 0 || from > committed || from > node->disk.log.count) return;
    node->sim->checks_off = false;
    violation_report(node->sim, node, "committed_kept",
                     "cuts its log from %" PRIu64
                     " on; its disk says that it is committed up to %" PRIu64,
                     from, committed);
}

/* When a node leaves a term, this notes how much of that term's leader's log it had, because late
 * messages may still acknowledge that much. */
void check_before_durable(struct sim_node *node, const struct raft_persist *persist)
{
    struct sim_disk *disk = &node->disk;
    check_committed_kept(node, persist);
    raft_term term = disk->hard_state.term;
    if (!persist->has_hard_state || persist->hard_state.term == term || term == 0) return;
    ledger_ballot(&node->sim->extra->ledger, node->number, term)->match =
        ledger_match(&node->sim->extra->ledger, term, disk);
}

void check_after_durable(struct sim_node *node, const struct raft_persist *persist)
{
    struct sim *sim = node->sim;
    if (!persist->has_hard_state || raft_id_none(&persist->hard_state.vote)) return;
    const struct sim_node *candidate = node_find(sim, &persist->hard_state.vote);
    struct sim_ballot *ballot =
        ledger_ballot(&sim->extra->ledger, node->number, persist->hard_state.term);
    uint8_t vote = (uint8_t)(candidate->number + 1);
    if ((ballot->durable && ballot->durable != vote) ||
        (ballot->promised && ballot->promised != vote)) {
        violation_report(sim, node, "one_vote",
                         "a second vote in term %" PRIu64 ", for %s, becomes durable",
                         persist->hard_state.term, candidate->id.text);
    }
    ballot->durable = ballot->promised = vote;
}

/* ---- roles ---- */

/* A new leader's log has every index committed in an earlier term. By log matching it is enough to
 * check the newest one. */
static void check_complete(struct sim_node *node, const struct raft *raft, raft_term term)
{
    struct sim *sim = node->sim;
    raft_index index = sim->extra->ledger.committed;
    while (index > 0 && sim->extra->ledger.records[index].announced_in >= term)
        index--;
    if (index == 0) return;
    raft_term held = ledger_term_of(&sim->extra->ledger, raft, index);
    if (held == sim->extra->ledger.records[index].committed_term) return;
    violation_report(sim, node, "leader_complete",
                     "leads term %" PRIu64 " with term %" PRIu64 " at index %" PRIu64
                     ", where term %" PRIu64 " was committed in term %" PRIu64,
                     term, held, index, sim->extra->ledger.records[index].committed_term,
                     sim->extra->ledger.records[index].announced_in);
}

/* While a leader has a lease, no other node is elected (Ongaro 6.4.1), even if nobody reads by the
 * lease. */
static void check_leases(struct sim_node *elected, raft_term term)
{
    struct sim *sim = elected->sim;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *node = &sim->nodes[n];
        if (node == elected || !node_up(node) || host_raft(node->host) == NULL) continue;
        struct raft_status status = node_status(node);
        uint64_t now_us = node_clock_us(node);
        /* elected by late votes for an old term */
        if (status.term > term || status.lease_until_us <= now_us) continue;
        breach(sim, elected, "lease_holds",
               "leads term %" PRIu64 " while %s, which leads term %" PRIu64
               ", has a lease for %" PRIu64 " us more",
               term, node->id.text, status.term, status.lease_until_us - now_us);
    }
}

void check_role(struct sim_node *node, enum raft_role role, raft_term term)
{
    struct sim *sim = node->sim;
    if (role != RAFT_LEADER) return;
    struct sim_leadership *leadership = ledger_leadership(&sim->extra->ledger, term);
    if (leadership->leader != SIM_NOBODY) {
        if (leadership->leader != node->number || leadership->boot_id != node->boot_id) {
            violation_report(sim, node, "one_leader", "term %" PRIu64 " had leader %s already",
                             term, sim->nodes[leadership->leader].id.text);
        }
        return;
    }
    COUNT(sim, elections);
    const struct raft *raft = host_raft(node->host);
    struct raft_status status = node_status(node);
    raft_index last = status.last_index;
    while (last > 0 && ledger_term_of(&sim->extra->ledger, raft, last) == term)
        last--;
    leadership->leader = node->number;
    leadership->boot_id = node->boot_id;
    leadership->lost_time = last > 0 && last < status.first_index;
    ledger_set_log(&sim->extra->ledger, leadership, raft, last);
    if (ledger_ballot(&sim->extra->ledger, node->number, term)->durable != node->number + 1)
        breach(sim, node, "leader_voted",
               "leads term %" PRIu64 " without a durable vote for itself", term);
    check_complete(node, raft, term);
    check_elected(node, raft, &status);
    check_leases(node, term);
}

/* ---- after every call ---- */

static void check_commit(struct sim_node *node, const struct raft *raft,
                         const struct raft_status *status)
{
    struct sim *sim = node->sim;
    struct sim_ledger *ledger = &sim->extra->ledger;
    if (status->commit_index > status->last_index) {
        violation_report(sim, node, "commit_in_log",
                         "commit %" PRIu64 " past its last index %" PRIu64, status->commit_index,
                         status->last_index);
        return;
    }
    raft_index newest = 0;
    for (raft_index index = node->extra->checker.commit + 1; index <= status->commit_index;
         index++) {
        raft_term term = ledger_term_of(ledger, raft, index);
        const struct sim_entry *known = ledger_entry(ledger, index, term);
        struct sim_index_record *record = ledger_record(ledger, index);
        if (!known) {
            violation_report(sim, node, "commit_known",
                             "commits index %" PRIu64 " of term %" PRIu64
                             ", which nobody has written",
                             index, term);
            return;
        }
        if (record->committed_term == 0) {
            record->committed_term = term;
            record->committed_chain = known->chain;
            record->announced_in = status->term;
            newest = index;
            COUNT(sim, commits);
            if (index > ledger->committed) ledger->committed = index;
            if (known->type == RAFT_CONFIGURATION) configuration_decided(sim, index, term);
        }
        raft_term applied_term = history_at(sim, index)->term;
        if (record->committed_chain != known->chain || (applied_term && applied_term != term)) {
            violation_report(sim, node, "commit_changed",
                             "commits term %" PRIu64 " at index %" PRIu64 ", where term %" PRIu64
                             " was committed",
                             term, index, record->committed_term);
            return;
        }
    }
    if (status->role == RAFT_LEADER && raft_log_term(raft, status->commit_index) != status->term) {
        breach(sim, node, "commit_own_term",
               "leader of term %" PRIu64 " commits index %" PRIu64 " of term %" PRIu64
               " by counting (5.4.2)",
               status->term, status->commit_index, raft_log_term(raft, status->commit_index));
    }
    if (newest > 0 && !check_is_durable(node, raft, status, newest)) {
        breach(sim, node, "commit_durable",
               "index %" PRIu64 " is announced committed, and not durable on a quorum", newest);
    }
}

static void check_durable_index(struct sim_node *node, const struct raft *raft,
                                const struct raft_status *status)
{
    raft_index index = status->durable_index;
    if (index == 0 ||
        (index == node->extra->checker.durable && status->last_index == node->extra->checker.last))
        return;
    /* the node does not know yet that its log was replaced */
    if (node->disk.extra->switching) return;
    if (disk_term(&node->disk, index) != raft_log_term(raft, index)) {
        breach(node->sim, node, "durable_index",
               "believes %" PRIu64 " of term %" PRIu64 " durable; the disk has term %" PRIu64
               " there",
               index, raft_log_term(raft, index), disk_term(&node->disk, index));
    }
}

/* What a leader believes the others to have is on their disks, and never shrinks within a term. For
 * a server that has left the configuration, the incarnation is not known; if it returns, it starts
 * from nothing. */
static void check_peers(struct sim_node *node, const struct raft_status *status)
{
    struct sim *sim = node->sim;
    struct sim_checker *checker = &node->extra->checker;
    for (size_t i = 0; i < status->peer_count; i++) {
        const struct raft_peer_status *peer = &status->peers[i];
        unsigned number = node_find(sim, &peer->id)->number;
        bool departed = peer->membership == RAFT_MEMBERSHIP_DEPARTED;
        if (departed) checker->match_of[number] = 0;
        if (peer->match == checker->match[number] && (departed || checker->match_of[number]))
            continue;
        const struct raft_server *server =
            raft_configuration_find(status->configuration, &peer->id);
        uint64_t incarnation = server && !departed ? server->incarnation : 0;
        raft_index before = checker->match_of[number] == incarnation ? checker->match[number] : 0;
        checker->match[number] = peer->match;
        checker->match_of[number] = incarnation;
        if (peer->match < before) {
            breach(sim, node, "match_monotonic", "match of %s is %" PRIu64 " after %" PRIu64,
                   peer->id.text, peer->match, before);
        }
        raft_index held = incarnation_match(&sim->nodes[number], incarnation, status->term);
        if (peer->match > held) {
            breach(sim, node, "match_durable",
                   "believes %s to hold %" PRIu64 " of term %" PRIu64 "'s log; it has %" PRIu64,
                   peer->id.text, peer->match, status->term, held);
        }
    }
}

static void check_applied(struct sim_node *node, const struct raft_status *status)
{
    struct sim *sim = node->sim;
    struct host_applied applied = host_applied(node->host);
    if (applied.index < status->snapshot_index) return; /* the snapshot is yet to be restored */
    if (status->applied_index != applied.index && !node->stopping) {
        breach(sim, node, "applied_reported",
               "has applied %" PRIu64 "; its core was told of %" PRIu64, applied.index,
               status->applied_index);
    }
    if (applied.index == node->extra->checker.applied) return;
    if (applied.index < node->extra->checker.applied)
        violation_report(sim, node, "apply_once", "applied %" PRIu64 " after %" PRIu64,
                         applied.index, node->extra->checker.applied);
    if (applied.index > status->commit_index || applied.index > node->disk.log.count) {
        violation_report(sim, node, "apply_committed",
                         "applied %" PRIu64 ", commit %" PRIu64 ", durable %zu", applied.index,
                         status->commit_index, node->disk.log.count);
    }
    node->extra->checker.applied = applied.index;
    ledger_follow(node);
    check_settings(node, applied.index);
    check_level(node, applied.index, host_settings(node->host)->level, "its host");
    check_running(node, applied.index);
    if (machine_is_wrong(node)) return;
    history_check_host(node);
}

static bool is_configuration(const struct sim *sim, const struct raft *raft, raft_index index)
{
    const struct sim_entry *known =
        ledger_entry(&sim->extra->ledger, index, ledger_term_of(&sim->extra->ledger, raft, index));
    return known && known->type == RAFT_CONFIGURATION;
}

/* The effective configuration is a pure function of the log: its newest CONFIGURATION entry, or the
 * one at the log's beginning. It is compared when it has changed, or when the log may have been
 * truncated. If a full disk rejects an entry that was not sent either, the ledger has not seen it;
 * then the comparison is repeated later. */
static void check_configuration(struct sim_node *node, const struct raft *raft,
                                const struct raft_status *status)
{
    struct sim *sim = node->sim;
    struct sim_checker *checker = &node->extra->checker;
    bool same = checker->configuration_known && status->last_index >= checker->last &&
                status->configuration_index == checker->configuration;
    if (same) return;
    checker->configuration_known = true;
    if (checker->configuration != status->configuration_index)
        checker->configured_us = sim->world.now_us;
    checker->configuration = status->configuration_index;
    checker->stays_voter = check_stays_voter(status->configuration, node);
    raft_index index = status->last_index;
    while (index > 0 && !is_configuration(sim, raft, index)) {
        bool seen = ledger_entry(&sim->extra->ledger, index,
                                 ledger_term_of(&sim->extra->ledger, raft, index)) != NULL;
        if (!seen) checker->configuration_known = false;
        if (!seen) return;
        index--;
    }
    if (index != status->configuration_index) {
        violation_report(sim, node, "configuration_recomputed",
                         "uses the configuration of index %" PRIu64
                         "; its log's newest is at %" PRIu64,
                         status->configuration_index, index);
        return;
    }
    struct slice stored = index == 0 ? disk_configuration(&node->disk) : (struct slice){0};
    if (index > 0 &&
        disk_term(&node->disk, index) == ledger_term_of(&sim->extra->ledger, raft, index))
        stored = node->disk.log.entries[index - 1].payload.bytes;
    if (index > 0 && index == node->disk.snapshots.meta.configuration_index)
        stored = node->disk.snapshots.meta.configuration; /* the entry may be gone */
    if (stored.size == 0) return;                         /* not durable yet */
    struct buffer encoded = {0};
    raft_configuration_encode(status->configuration, &encoded);
    if (!slice_equal(buffer_slice(&encoded), stored)) {
        violation_report(sim, node, "configuration_recomputed",
                         "uses a configuration that differs from the entry at index %" PRIu64,
                         index);
    }
    buffer_deinit(&encoded);
}

void check_node(struct sim_node *node)
{
    struct sim *sim = node->sim;
    const struct raft *raft = host_raft(node->host);
    if (!raft) return; /* the node is uninitialized */
    struct sim_checker *checker = &node->extra->checker;
    struct raft_status status = node_status(node);
    if (status.term < node->term)
        violation_report(sim, node, "term_monotonic", "term %" PRIu64 " after %" PRIu64,
                         status.term, node->term);
    bool still_leads =
        status.role == RAFT_LEADER && node->role == RAFT_LEADER && status.term == node->term;
    if (status.role == RAFT_LEADER && !still_leads) {
        checker->led_us = sim->world.now_us;
        check_role(node, RAFT_LEADER, status.term);
        memset(checker->match, 0, sizeof checker->match);
        memset(checker->match_of, 0, sizeof checker->match_of);
    }
    if (still_leads && status.last_index < checker->last) {
        violation_report(sim, node, "leader_append_only",
                         "its log ends at %" PRIu64 " after %" PRIu64, status.last_index,
                         checker->last);
    }
    if (status.commit_index < checker->commit)
        violation_report(sim, node, "commit_monotonic", "commit %" PRIu64 " after %" PRIu64,
                         status.commit_index, checker->commit);
    if (status.commit_index > checker->commit) check_commit(node, raft, &status);
    check_durable_index(node, raft, &status);
    if (status.role == RAFT_LEADER) check_peers(node, &status);
    if (status.role == RAFT_LEADER && status.disk_full)
        breach(sim, node, "full_disk_steps_down", "leads term %" PRIu64 " with a full disk",
               status.term);
    check_applied(node, &status);
    check_configuration(node, raft, &status);
    check_leader_is_voter(node, raft, &status);
    check_transfer(node, &status);
    divergence_see_node(node);
    cover_node(node, &status);

    checker->commit = status.commit_index;
    checker->last = status.last_index;
    checker->durable = status.durable_index;
}

void check_apply(struct sim_node *node, const struct machine_entry *entry, raft_index previous,
                 uint64_t previous_ms)
{
    struct sim *sim = node->sim;
    const struct raft *raft = host_raft(node->host);
    if (entry->index <= previous || entry->time_ms < previous_ms) {
        violation_report(sim, node, "apply_once",
                         "applies index %" PRIu64 " at %" PRIu64 " ms after %" PRIu64 " at %" PRIu64
                         " ms",
                         entry->index, entry->time_ms, previous, previous_ms);
    }
    ledger_follow(node); /* marks entries that must not run */
    check_budget(node, entry->index);
    check_level(node, entry->index - 1, node->extra->machine.settings.level, "its machine");
    check_code(node, entry->index);
    for (raft_index index = previous + 1; index <= entry->index; index++) {
        const struct sim_entry *known = ledger_entry(
            &sim->extra->ledger, index, ledger_term_of(&sim->extra->ledger, raft, index));
        bool command =
            known && known->type == RAFT_COMMAND && !sim->extra->ledger.records[index].skipped;
        if (!known || command != (index == entry->index)) {
            violation_report(sim, node, "apply_gapless",
                             "applies %" PRIu64 " after %" PRIu64 "; index %" PRIu64
                             " is %sa command",
                             entry->index, previous, index, command ? "" : "not ");
            break;
        }
    }
    if (entry->term != raft_log_term(raft, entry->index) || entry->index > node->disk.log.count) {
        violation_report(sim, node, "apply_durable",
                         "applies index %" PRIu64 " of term %" PRIu64 "; durable are %zu",
                         entry->index, entry->term, node->disk.log.count);
    }
}
