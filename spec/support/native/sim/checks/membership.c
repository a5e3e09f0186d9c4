/*
 * What must hold of leaders and configurations while servers join and leave: whose votes and whose
 * disks count.
 */
#include "native/sim/extension.h"

#include <inttypes.h>

/* A question to each voter of a configuration, meaning the incarnation that it names. */
struct question {
    struct sim *sim;
    const struct raft_configuration *configuration;
    const struct sim_node *leader;
    raft_index index;
    raft_term term;
    uint32_t nodes; /* bits by node */
};

typedef bool is_held(const struct question *question, const struct sim_node *node,
                     uint64_t incarnation);

static bool one_holds(const struct question *question, const struct raft_id *id, is_held *condition)
{
    const struct raft_server *server = raft_configuration_find(question->configuration, id);
    const struct sim_node *node = node_find(question->sim, id);
    return server && condition(question, node, server->incarnation);
}

/* Does it hold for a majority of the voters, and of the outgoing ones if there are any? This counts
 * by itself, because the core's counting is being tested. */
static bool majority(const struct question *question, is_held *condition)
{
    const struct raft_configuration *configuration = question->configuration;
    size_t voters = 0, holding = 0, outgoing = 0;
    for (size_t i = 0; i < configuration->server_count; i++) {
        const struct raft_server *server = &configuration->servers[i];
        if (server->role != RAFT_VOTER) continue;
        voters++;
        if (one_holds(question, &server->id, condition)) holding++;
    }
    for (size_t i = 0; i < configuration->outgoing_count; i++) {
        if (one_holds(question, &configuration->outgoing[i], condition)) outgoing++;
    }
    return holding * 2 > voters &&
           (configuration->outgoing_count == 0 || outgoing * 2 > configuration->outgoing_count);
}

static bool durable_there(const struct question *question, const struct sim_node *node,
                          uint64_t incarnation)
{
    const struct sim_disk *disk = incarnation_disk(node, incarnation);
    return disk && disk_term(disk, question->index) == question->term;
}

static bool voted_durably(const struct question *question, const struct sim_node *node,
                          uint64_t incarnation)
{
    return incarnation_vote(node, incarnation, question->term) == question->leader->number + 1;
}

static bool is_among(const struct question *question, const struct sim_node *node,
                     uint64_t incarnation)
{
    (void)incarnation;
    return question->nodes >> node->number & 1;
}

bool check_is_quorum(struct sim_node *node, uint32_t nodes)
{
    const struct question question = {node->sim, node_status(node).configuration, .nodes = nodes};
    return majority(&question, is_among);
}

/* Does the server vote in the incoming half, or with `either` in any half? */
static bool votes(const struct raft_configuration *configuration, const struct raft_id *id,
                  bool either)
{
    const struct raft_server *server = raft_configuration_find(configuration, id);
    for (size_t i = 0; either && i < configuration->outgoing_count; i++) {
        if (raft_id_equal(&configuration->outgoing[i], id)) return true;
    }
    return server && server->role == RAFT_VOTER;
}

bool check_stays_voter(const struct raft_configuration *configuration, const struct sim_node *node)
{
    return votes(configuration, &node->id, false);
}

static bool durable_by(struct sim *sim, const struct raft *raft, raft_index index,
                       const struct raft_configuration *configuration)
{
    const struct question question = {.sim = sim,
                                      .configuration = configuration,
                                      .index = index,
                                      .term = ledger_term_of(&sim->extra->ledger, raft, index)};
    return majority(&question, durable_there);
}

/*
 * The leader may have appended another configuration after it counted, within the call that is
 * checked; then the one before decided. Another node may be the first to announce a commit, if the
 * leader died while sending it. That node may lack the leader's configuration, or be past it, so
 * any configuration from the one before its own on may have decided.
 */
bool check_is_durable(struct sim_node *node, const struct raft *raft,
                      const struct raft_status *status, raft_index index)
{
    struct sim *sim = node->sim;
    if (durable_by(sim, raft, index, status->configuration)) return true;
    bool changed = !node->extra->checker.configuration_known ||
                   node->extra->checker.configuration != status->configuration_index;
    if (status->role == RAFT_LEADER && !changed) return false;
    const struct sim_configuration *before =
        configuration_before(sim, raft, status->configuration_index);
    if (status->role == RAFT_LEADER) return before && durable_by(sim, raft, index, &before->parsed);
    for (size_t i = 0; i < sim->extra->ledger.configuration_count; i++) {
        const struct sim_configuration *it = &sim->extra->ledger.configurations[i];
        if (before && it->index < before->index) continue;
        if (durable_by(sim, raft, index, &it->parsed)) return true;
    }
    return false;
}

/* The leader that counted may have died before it announced the commit. */
bool check_may_be_committed(struct sim *sim, raft_index index, raft_term term)
{
    const struct sim_configuration *it = configuration_at(sim, index, term);
    if (!it) return false;
    const struct question question = {
        .sim = sim, .configuration = &it->parsed, .index = index, .term = term};
    return majority(&question, durable_there);
}

/*
 * A leader has durable votes of a majority of its own configuration, and of both halves if that is
 * joint. It is a voter there, or in the configuration before, if the change that takes its vote is
 * not committed yet (Ongaro 4.2.2).
 */
void check_elected(struct sim_node *node, const struct raft *raft, const struct raft_status *status)
{
    struct sim *sim = node->sim;
    const struct question question = {
        .sim = sim, .configuration = status->configuration, .leader = node, .term = status->term};
    if (!majority(&question, voted_durably)) {
        breach(sim, node, "elected_by_quorum",
               "leads term %" PRIu64 " without a majority of the configuration at %" PRIu64,
               status->term, status->configuration_index);
    }
    if (votes(status->configuration, &node->id, true)) return;
    const struct sim_configuration *before =
        configuration_before(sim, raft, status->configuration_index);
    if (status->configuration_index > status->commit_index && before &&
        votes(&before->parsed, &node->id, true))
        return;
    breach(sim, node, "voters_lead",
           "leads term %" PRIu64 ", and is not a voter of the configuration at %" PRIu64,
           status->term, status->configuration_index);
}

/* A leader steps down once the configuration that takes its vote is committed, and leaves a joint
 * configuration once that is committed. It need not know of either before it has committed an entry
 * of its own term. */
void check_leader_is_voter(struct sim_node *node, const struct raft *raft,
                           const struct raft_status *status)
{
    if (status->role != RAFT_LEADER || status->configuration_index > status->commit_index ||
        (node->extra->checker.stays_voter && status->configuration->outgoing_count == 0) ||
        raft_log_term(raft, status->commit_index) != status->term)
        return;
    breach(node->sim, node, "removed_leader_steps_down",
           "%s at %" PRIu64 " is committed, and it still leads",
           status->configuration->outgoing_count > 0 ? "the joint configuration"
                                                     : "the configuration without it",
           status->configuration_index);
}

/* Only a leader transfers leadership. */
void check_transfer(struct sim_node *node, const struct raft_status *status)
{
    if (status->role == RAFT_LEADER || raft_id_none(&status->transfer_target)) return;
    breach(node->sim, node, "transfer_ends", "transfers leadership to %s, and does not lead",
           status->transfer_target.text);
}

/*
 * A leader appends no configuration before it has committed an entry of its term (Ongaro 2015), and
 * no command during a leadership transfer.
 */
void check_changes(struct sim_node *node, const struct raft_entry *entry)
{
    bool asked = entry->type == RAFT_COMMAND || entry->type == RAFT_SETTINGS;
    if (entry->type != RAFT_CONFIGURATION && !asked) return;
    const struct raft *raft = host_raft(node->host);
    struct raft_status status = node_status(node);
    if (status.role != RAFT_LEADER || entry->term != status.term) return;
    if (entry->type == RAFT_CONFIGURATION &&
        raft_log_term(raft, status.commit_index) != status.term) {
        breach(node->sim, node, "changed_early",
               "changes the configuration at %" PRIu64
               " before it has committed an entry of its term %" PRIu64,
               entry->index, status.term);
    }
    if (asked && !raft_id_none(&status.transfer_target)) {
        breach(node->sim, node, "transfer_blocks_commands",
               "appends a command at %" PRIu64 " while %s is to take over", entry->index,
               status.transfer_target.text);
    }
}

/* Only a voter is told to campaign, as far as the leader knows. */
void check_timeout_now(struct sim_node *node, const struct raft_message *message)
{
    struct raft_status status = node_status(node);
    const struct sim_node *to = node_find(node->sim, &message->to);
    if (check_stays_voter(status.configuration, to)) return;
    breach(node->sim, node, "transfer_to_voter", "tells %s to campaign, which has no vote",
           to->id.text);
}

/* An answer of a later term by a server that is not in the receiver's configuration must be
 * ignored, or a removed server could depose a leader. (Vote requests and appends may come from a
 * configuration that has not arrived yet.) */
bool check_is_stranger(const struct sim_node *node, const struct raft_message *message)
{
    bool asks = message->type == RAFT_REQUEST_VOTE || message->type == RAFT_APPEND;
    bool pre_vote = message->type == RAFT_VOTE && message->vote.pre && message->vote.granted;
    if (asks || pre_vote || message->term <= node->term || !host_raft(node->host)) return false;
    struct raft_status status = node_status(node);
    return !raft_configuration_find(status.configuration, &message->from);
}

/* Neither a stranger's answer nor the TIMEOUT_NOW of an older term may change the node's term. */
void check_term_change(struct sim_node *node, const struct raft_message *message, raft_term before,
                       bool stranger)
{
    bool old_timeout = message->type == RAFT_TIMEOUT_NOW && message->term < before;
    if (!node_up(node) || !(old_timeout || stranger)) return;
    struct raft_status status = node_status(node);
    if (status.term == before) return;
    if (stranger) {
        breach(node->sim, node, "stranger_ignored",
               "goes from term %" PRIu64 " to %" PRIu64
               " because of %s, which is not in its configuration",
               before, status.term, message->from.text);
    } else {
        breach(node->sim, node, "old_timeout_now",
               "campaigns in term %" PRIu64 " because the leader of term %" PRIu64
               " told it to, in term %" PRIu64,
               status.term, message->term, before);
    }
}

/* A node may stop by itself only if a committed configuration no longer names it, and an earlier
 * one did. */
void check_removed(struct sim_node *node)
{
    struct sim *sim = node->sim;
    raft_index first_named = UINT64_MAX, last_unnamed = 0;
    for (size_t i = 0; i < sim->extra->ledger.configuration_count; i++) {
        const struct sim_configuration *it = &sim->extra->ledger.configurations[i];
        bool named = configuration_names(&it->parsed, node) != NULL;
        if (it->committed && named && it->index < first_named) first_named = it->index;
        if (it->committed && !named && it->index > last_unnamed) last_unnamed = it->index;
    }
    if (first_named < last_unnamed) return;
    violation_report(sim, node, "removed", "stops as if it had been removed");
}
