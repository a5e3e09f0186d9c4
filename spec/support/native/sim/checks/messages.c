/*
 * Checks Raft's messages. When a message is sent, everything that it promises must be durable on
 * the sender's disk: a vote, a candidacy, or acknowledged entries. When it is received, it must
 * have the effect that Raft prescribes.
 */
#include "native/sim/extension.h"

#include <inttypes.h>
#include <string.h>

/* Rounds start again with each process of a leader. An echo of an earlier process would confirm
 * rounds that have not begun yet. */
static void check_echo(struct sim_node *node, const struct raft_message *message)
{
    const struct sim_node *leader = node_find(node->sim, &message->to);
    const struct sim_checker *checker = &leader->extra->checker;
    if (!node_up(leader) || leader->role != RAFT_LEADER || leader->term != message->term) return;
    if (message->append_result.round > checker->round) {
        breach(node->sim, node, "echo_heard",
               "echoes round %" PRIu64 " to %s, which has begun %" PRIu64,
               message->append_result.round, leader->id.text, checker->round);
    }
}

/* Before it asks for votes, a majority has told a candidate that it could win (Ongaro 9.6).
 * Otherwise it would disturb a cluster that has a leader. */
static void check_pre_voted(struct sim_node *node, raft_term term, bool by_transfer)
{
    struct sim_checker *checker = &node->extra->checker;
    /* Only the first request of a term is checked, because a campaign may be resumed. */
    bool is_first = checker->asked_term != term;
    checker->asked_term = term;
    if (!is_first || by_transfer) return;
    uint32_t granted = checker->pre_term == term ? checker->pre_granted : 0;
    if (check_is_quorum(node, granted | 1u << node->number)) return;
    breach(node->sim, node, "pre_voted",
           "asks for votes in term %" PRIu64 ", with pre-votes from the nodes %x (bits) only", term,
           granted);
}

static void promise(struct sim_node *node, raft_term term, const struct sim_node *candidate)
{
    struct sim_ballot *ballot = ledger_ballot(&node->sim->extra->ledger, node->number, term);
    uint8_t vote = (uint8_t)(candidate->number + 1);
    if (ballot->promised && ballot->promised != vote) {
        violation_report(node->sim, node, "one_vote",
                         "votes for %s in term %" PRIu64 " and has voted for %s",
                         candidate->id.text, term, node->sim->nodes[ballot->promised - 1].id.text);
    }
    ballot->promised = vote;
}

static void check_request_vote(struct sim_node *node, const struct raft_message *message)
{
    struct sim *sim = node->sim;
    struct raft_status status = node_status(node);
    if (status.disk_full)
        breach(sim, node, "full_disk_waits", "asks for votes in term %" PRIu64 " with a full disk",
               message->term);
    /* the leader has given up its lease */
    if (message->request_vote.transfer) node->extra->checker.bound_us = 0;
    if (!message->request_vote.pre && status.role == RAFT_CANDIDATE &&
        node_clock_us(node) < node->extra->checker.bound_us)
        breach(sim, node, "promise_kept",
               "campaigns in term %" PRIu64 " while a lease may rely on it", message->term);
    if (message->request_vote.pre) {
        COUNT(sim, pre_votes);
        operators_see_pre_vote(node);
        return;
    }
    COUNT(sim, request_votes);
    if (message->request_vote.transfer) operators_see_campaign(node);
    check_pre_voted(node, message->term, message->request_vote.transfer);
    promise(node, message->term, node);
    if (ledger_ballot(&sim->extra->ledger, node->number, message->term)->durable !=
        node->number + 1) {
        breach(sim, node, "vote_request_durable",
               "asks for votes in term %" PRIu64 "; its disk has term %" PRIu64, message->term,
               node->disk.hard_state.term);
    }
    const struct raft_request_vote *request = &message->request_vote;
    if (node->disk.hard_state.term == message->term &&
        disk_term(&node->disk, request->last_index) != request->last_term) {
        breach(sim, node, "vote_request_durable",
               "claims index %" PRIu64 " of term %" PRIu64 "; its disk has term %" PRIu64 " there",
               request->last_index, request->last_term,
               disk_term(&node->disk, request->last_index));
    }
}

static void check_vote(struct sim_node *node, const struct raft_message *message)
{
    struct sim *sim = node->sim;
    const struct sim_node *candidate = node_find(sim, &message->to);
    node->extra->checker.answers_vote = true;
    if (!message->vote.granted) {
        COUNT(sim, votes_rejected);
        return;
    }
    COUNT(sim, votes_granted);
    if (message->vote.pre) return;
    promise(node, message->term, candidate);
    if (ledger_ballot(&sim->extra->ledger, node->number, message->term)->durable !=
        candidate->number + 1) {
        breach(sim, node, "vote_durable",
               "votes for %s in term %" PRIu64 "; its disk has term %" PRIu64 " and '%s'",
               candidate->id.text, message->term, node->disk.hard_state.term,
               node->disk.hard_state.vote.text);
    }
}

static void check_append(struct sim_node *node, const struct raft_message *message)
{
    struct sim *sim = node->sim;
    const struct raft_append *append = &message->append;
    if (append->entry_count > 0)
        COUNT(sim, appends);
    else
        COUNT(sim, heartbeats);
    check_role(node, RAFT_LEADER, message->term);
    if (append->round > node->extra->checker.round) {
        node->extra->checker.round = append->round;
        node->extra->checker.round_us[append->round % SIM_ROUNDS] = sim->world.now_us;
    }
    if (append->commit > append->prev_index + append->entry_count) {
        breach(sim, node, "commit_verified",
               "announces commit %" PRIu64 " in an append that ends at %" PRIu64, append->commit,
               append->prev_index + append->entry_count);
    }
    raft_term own = ledger_leader_term_at(&sim->extra->ledger, message->term, append->prev_index);
    if (own != append->prev_term) {
        violation_report(sim, node, "append_own_log",
                         "says term %" PRIu64 " at index %" PRIu64 ", where its log has %" PRIu64,
                         append->prev_term, append->prev_index, own);
    }
    for (size_t i = 0; i < append->entry_count; i++) {
        const struct raft_entry *entry = &append->entries[i];
        raft_index index = append->prev_index + 1 + i;
        if (entry->index != index ||
            entry->term != ledger_leader_term_at(&sim->extra->ledger, message->term, index)) {
            violation_report(sim, node, "append_own_log",
                             "sends index %" PRIu64 " of term %" PRIu64
                             " in place of index %" PRIu64,
                             entry->index, entry->term, index);
            return;
        }
        check_entry_seen(node, entry);
    }
}

static void check_append_result(struct sim_node *node, const struct raft_message *message)
{
    struct sim *sim = node->sim;
    const struct raft_append_result *result = &message->append_result;
    check_echo(node, message);
    if (!result->success) {
        COUNT(sim, append_conflicts);
        return;
    }
    COUNT(sim, append_ok);
    if (node->disk.hard_state.term < message->term) {
        breach(sim, node, "ack_durable",
               "acknowledges in term %" PRIu64 "; its disk has term %" PRIu64, message->term,
               node->disk.hard_state.term);
    }
    raft_index held = incarnation_match(node, node->disk.incarnation, message->term);
    if (result->match > held) {
        breach(sim, node, "ack_durable",
               "acknowledges %" PRIu64 " of term %" PRIu64 "'s log; its disk has %" PRIu64,
               result->match, message->term, held);
    }
}

void check_send(struct sim_node *node, const struct raft_message *message)
{
    struct sim *sim = node->sim;
    if (!raft_id_equal(&message->from, &node->id) || !node_find(sim, &message->to)) {
        violation_report(sim, node, "message_address", "a message from '%s' to '%s'",
                         message->from.text, message->to.text);
        return;
    }
    if (node->wiped) violation_report(sim, node, "wiped_stays_out", "a wiped node takes part");
    switch (message->type) {
    case RAFT_REQUEST_VOTE: check_request_vote(node, message); break;
    case RAFT_VOTE: check_vote(node, message); break;
    case RAFT_APPEND: check_append(node, message); break;
    case RAFT_APPEND_RESULT: check_append_result(node, message); break;
    case RAFT_TIMEOUT_NOW:
        check_timeout_now(node, message);
        operators_see_timeout_now(node_find(sim, &message->to));
        /* fall through */
    case RAFT_READ_INDEX_RESULT:
        if (message->type == RAFT_TIMEOUT_NOW || message->read_index_result.success)
            check_role(node, RAFT_LEADER, message->term);
        break;
    case RAFT_INSTALL_SNAPSHOT:
        check_role(node, RAFT_LEADER, message->term);
        check_chunk(node, message);
        break;
    case RAFT_SNAPSHOT_RESULT: check_chunk_result(node, message); break;
    case RAFT_READ_INDEX:
    case RAFT_RECEIVING: break;
    }
}

/* An entry is the same wherever it is seen, and was made by its term's leader. */
void check_entry_seen(struct sim_node *node, const struct raft_entry *entry)
{
    struct sim *sim = node->sim;
    const struct sim_entry *known = ledger_entry(&sim->extra->ledger, entry->index, entry->term);
    if (!known) {
        check_role(node, RAFT_LEADER, entry->term);
        struct sim_entry *added = ledger_add_entry(&sim->extra->ledger, entry);
        if (!sim->options.workload) added->claim = once_claim(sim, entry);
        clocks_see_entry(node, entry);
        if (entry->type == RAFT_CONFIGURATION) configuration_seen(sim, entry);
        if (entry->type == RAFT_SETTINGS) settings_entry_seen(sim, entry);
        if (entry->type == RAFT_INIT || entry->type == RAFT_LEVEL) levels_entry_seen(node, entry);
        if (entry->type == RAFT_DEPLOY) deploys_entry_seen(sim, entry);
        return;
    }
    if (known->chain != entry->chain || known->type != entry->type) {
        violation_report(sim, node, "log_matching",
                         "another entry of term %" PRIu64 " at index %" PRIu64 " than seen before",
                         entry->term, entry->index);
    }
}

/* ---- what a message does to its receiver ---- */

/* The node's state before it gets a message. */
struct sim_received {
    struct raft_status status;
    struct raft_peer_status peer; /* of the sender, if the receiver leads */
    uint64_t steps, clock_us;
    bool quiet; /* all writes are reported, so that no reply has to wait */
};

static const struct raft_peer_status *peer_of(const struct raft_status *status,
                                              const struct raft_id *id)
{
    for (size_t i = 0; i < status->peer_count; i++) {
        if (raft_id_equal(&status->peers[i].id, id)) return &status->peers[i];
    }
    return NULL;
}

static void capture_before(struct sim_node *node, const struct raft_message *message,
                           struct sim_received *before)
{
    const struct raft *raft = host_raft(node->host);
    memset(before, 0, sizeof *before);
    node->extra->checker.answers_vote = false;
    before->steps = host_counters(node->host).steps;
    before->clock_us = node_clock_us(node);
    uint64_t now_us = node->sim->world.now_us;
    before->quiet = node->disk.count == 0 && node->disk.report_us < now_us &&
                    node->disk.snapshots.count == 0 && node->disk.snapshots.report_us < now_us &&
                    node->paused_until_us < now_us && /* or a report may wait behind this message */
                    !node->iteration_scheduled;
    if (!raft) return;
    raft_status(raft, &before->status);
    const struct raft_peer_status *peer = peer_of(&before->status, &message->from);
    if (peer) before->peer = *peer;
    struct sim_checker *checker = &node->extra->checker;
    if (message->type == RAFT_VOTE && message->vote.pre && message->vote.granted) {
        if (message->term < checker->pre_term) return; /* a late pre-vote */
        if (message->term > checker->pre_term) checker->pre_granted = 0;
        checker->pre_term = message->term;
        checker->pre_granted |= 1u << node_find(node->sim, &message->from)->number;
    }
}

static void check_append_effect(struct sim_node *node, const struct raft_message *message,
                                const struct raft_status *after, const struct sim_received *before)
{
    const struct raft_append *append = &message->append;
    bool follows = after->role == RAFT_FOLLOWER && after->term == message->term &&
                   raft_id_equal(&after->leader, &message->from);
    if (follows) node->extra->checker.heard_us = before->clock_us;
    raft_index last = append->prev_index + append->entry_count;
    if (after->commit_index > before->status.commit_index && after->commit_index > last) {
        breach(node->sim, node, "commit_bound",
               "commits %" PRIu64 " by an append that ends at %" PRIu64, after->commit_index, last);
    }
}

/*
 * A leader, or a node that has heard its leader within an election timeout, ignores vote requests
 * of others, term and all (Ongaro 4.2.3). Any other node answers, so that candidates do not ask for
 * ever. Once a node knows the leader of a term, it gives no vote in that term.
 */
static void check_asked(struct sim_node *node, const struct raft_message *message,
                        const struct raft_status *after, const struct sim_received *before)
{
    struct sim *sim = node->sim;
    const struct raft_status *was = &before->status;
    bool leads = was->role == RAFT_LEADER, knows = !raft_id_none(&was->leader);
    bool asks_own = raft_id_equal(&was->leader, &message->from);
    uint64_t silent_us = node_clock_us(node) - node->extra->checker.heard_us;
    bool loyal = leads || (knows && !asks_own && silent_us < sim->plan.election_us);
    if (message->request_vote.transfer) loyal = false; /* a transfer: the leader has agreed */
    bool changed = after->term != was->term || !raft_id_equal(&after->vote, &was->vote);
    if (message->term >= was->term && loyal && (changed || node->extra->checker.answers_vote)) {
        breach(sim, node, "leader_stickiness",
               "responds to %s, which asks for votes in term %" PRIu64 ", %" PRIu64
               " us after it heard its leader",
               message->from.text, message->term, leads ? 0 : silent_us);
    }
    if (knows && after->term == was->term && changed)
        breach(sim, node, "no_vote_with_leader", "votes in term %" PRIu64 ", which %s leads",
               was->term, was->leader.text);
    bool free_to_vote = message->term < was->term || (!leads && (!knows || asks_own));
    /* an earlier promise to a leader may bind the node */
    if (sim->plan.settings.lease_reads) free_to_vote = false;
    if (free_to_vote && !changed && before->quiet && !was->disk_full &&
        !node->extra->checker.answers_vote) {
        breach(sim, node, "asked_answers",
               "does not answer %s, which asks for votes in term %" PRIu64, message->from.text,
               message->term);
    }
}

/* An acknowledgement takes effect; a rejection takes effect only if it is not stale. */
static void check_result(struct sim_node *node, const struct raft_message *message,
                         const struct raft_status *after, const struct sim_received *before)
{
    struct sim *sim = node->sim;
    const struct raft_append_result *result = &message->append_result;
    const struct raft_peer_status *was = &before->peer, *is = peer_of(after, &message->from);
    if (!is || raft_id_none(&was->id) || after->term != before->status.term ||
        message->term != after->term)
        return;
    struct sim_checker *checker = &node->extra->checker;
    unsigned from = node_find(sim, &message->from)->number;
    if (result->round + SIM_ROUNDS > checker->round && result->round <= checker->round) {
        uint64_t sent_us = checker->round_us[result->round % SIM_ROUNDS];
        if (sent_us > checker->echoed_us[from]) checker->echoed_us[from] = sent_us;
    }
    if (result->success && is->match < result->match) {
        breach(sim, node, "ack_counts",
               "%s acknowledges %" PRIu64 ", and is thought to have %" PRIu64, message->from.text,
               result->match, is->match);
    }
    bool replicated = strcmp(was->progress, "replicate") == 0;
    bool stray =
        replicated ? result->prev_index <= was->match : result->prev_index != was->next - 1;
    /* offered to a follower that lacks compacted entries */
    bool offered = strcmp(is->progress, "snapshot") == 0;
    bool moved = (strcmp(was->progress, is->progress) != 0 && !offered) || is->next < was->next;
    if (!result->success && stray && moved) {
        breach(sim, node, "stray_rejection",
               "a rejection of what follows %" PRIu64 " is stale: %s has %" PRIu64
               ", and is sent %" PRIu64 " next",
               result->prev_index, message->from.text, was->match, was->next);
    }
}

void check_delivery(struct sim_node *node, const struct identity *from,
                    const struct raft_message *message)
{
    struct sim_received before;
    raft_term term = node->term;
    bool stranger = check_is_stranger(node, message);
    cover_received(node, message);
    capture_before(node, message, &before);
    host_receive(node->host, from, message);
    check_term_change(node, message, term, stranger);
    /* the core did not get it */
    if (node->dying || host_counters(node->host).steps == before.steps) return;
    struct raft_status after = node_status(node);
    if (message->type == RAFT_APPEND) check_append_effect(node, message, &after, &before);
    if (message->type == RAFT_REQUEST_VOTE) check_asked(node, message, &after, &before);
    if (message->type == RAFT_APPEND_RESULT) check_result(node, message, &after, &before);
}

/* A majority, the leader included, has echoed a round that began after the query was made (Ongaro
 * 6.4). Queries from before this node led, or before its configuration changed, may have been
 * confirmed otherwise and are not judged. */
void check_read(struct sim_node *node, uint64_t asked_us)
{
    const struct sim_checker *checker = &node->extra->checker;
    if (node->role != RAFT_LEADER || !host_is_leader(node->host)) return;
    if (asked_us < checker->led_us || asked_us <= checker->configured_us) return;
    struct raft_status status = node_status(node);
    /* it is changing in this event loop iteration */
    if (status.configuration_index != checker->configuration) return;
    uint32_t confirmed = 1u << node->number;
    for (unsigned n = 0; n < node->sim->plan.nodes; n++) {
        if (checker->echoed_us[n] >= asked_us) confirmed |= 1u << n;
    }
    if (check_is_quorum(node, confirmed)) return;
    breach(node->sim, node, "read_confirmed",
           "answers a query that only the nodes %x (bits) have confirmed", confirmed);
}
