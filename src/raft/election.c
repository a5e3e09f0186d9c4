/*
 * Elections: roles, terms and votes (§5.1, §5.2, §5.4.1; "RequestVote RPC" and "Rules for Servers"
 * in Figure 2).
 *
 *   follower ──timeout──▶ pre-candidate ──quorum──▶ candidate ──quorum──▶ leader
 *      ▲                        │  ▲                   │  │                 │
 *      └────────────────────────┘  └──────timeout──────┘  │                 │
 *      └─ a higher term, a leader's message, ─────────────┴─────────────────┘
 *            a quorum out of reach, a full disk, a configuration without it
 *
 * The paper's rules:
 * - A follower campaigns if, for an election timeout, it neither hears from a leader nor grants a
 *   vote.
 * - A candidate enters the next term, votes for itself and asks all others. A majority makes it the
 *   leader, a message from a leader makes it a follower, and another timeout begins another
 *   election.
 * - A server votes once in a term, first come, first served, and only for a log that is at least as
 *   up-to-date as its own.
 *
 * Where this differs from the paper:
 * - Pre-vote (Ongaro §9.6): a server first asks whether it could win. A server that was cut off
 *   thus raises no term.
 * - A server that hears a leader ignores other candidates (Ongaro §4.2.3), unless the leader has
 *   told them to campaign (§3.10). A server that was removed, and does not know it, must not depose
 *   the leader of the others.
 * - With leases, a voter keeps its promise to a leader even after hearing of a later term, or after
 *   a restart (§6.4.1).
 * - A server holds an early election when its leader's process seems to have ended, and after its
 *   own start: it asks for pre-votes before its timeout. If it is wrong, the servers that hear the
 *   leader ignore it. An early election raises one term at most.
 * - A vote request, like a vote, waits until term, vote *and log* are durable. A candidate that
 *   asks earlier can crash, come back with a shorter log, campaign in the same term, and use a vote
 *   that was granted because of entries that it has lost.
 * - A server whose disk has dropped the end of its log gives only an unsure vote to a log that may
 *   lack those entries.
 * - Storing a vote may take longer than an election timeout. So a server's timeout begins when its
 *   vote is durable, and it ignores pre-votes until then. A candidate that has timed out resumes
 *   its campaign if a vote arrives before a majority of pre-votes.
 * - A server that is unfit to lead (fitness.c) campaigns later than the others.
 */
#include "raft/core.h"

#include <assert.h>
#include <string.h>

/* The number of steps of an early election per heartbeat interval. A step should be long enough for
 * a pre-vote and a write. */
#define EARLY_STEPS 5

const char *raft_role_name(enum raft_role role)
{
    static const char *const names[] = {
        [RAFT_FOLLOWER] = "follower",
        [RAFT_PRE_CANDIDATE] = "pre-candidate",
        [RAFT_CANDIDATE] = "candidate",
        [RAFT_LEADER] = "leader",
    };
    return names[role];
}

/* No other function assigns a role. */
static void assign_role(struct raft *raft, enum raft_role role)
{
    static const bool legal[4][4] = {
        [RAFT_FOLLOWER] =
            {[RAFT_FOLLOWER] = true, [RAFT_PRE_CANDIDATE] = true, [RAFT_CANDIDATE] = true},
        [RAFT_PRE_CANDIDATE] =
            {[RAFT_FOLLOWER] = true, [RAFT_PRE_CANDIDATE] = true, [RAFT_CANDIDATE] = true},
        [RAFT_CANDIDATE] =
            {[RAFT_FOLLOWER] = true, [RAFT_PRE_CANDIDATE] = true, [RAFT_LEADER] = true},
        [RAFT_LEADER] = {[RAFT_FOLLOWER] = true},
    };
    assert(legal[raft->role][role]);
    raft->awaits_late_votes =
        role == RAFT_PRE_CANDIDATE && (raft->role == RAFT_CANDIDATE || raft->awaits_late_votes);
    raft->role = role;
}

/* Enters a new term, with no vote or with a vote for this server. The term and the vote change
 * together, so they are stored by one write. */
static void enter_term(struct raft *raft, raft_term term, const struct raft_id *vote)
{
    assert(term > raft->hard_state.term);
    raft->hard_state.term = term;
    raft->hard_state.vote = vote ? *vote : (struct raft_id){{0}};
    if (vote) raft->voted_us = raft->now_us;
}

/* ---- the election timeout ---- */

/* The timeout is drawn between the setting and twice that, so that few servers campaign at once
 * (§5.2). */
void raft_restart_election_timeout(struct raft *raft)
{
    uint64_t min_us = raft->settings.election_timeout_us;
    raft->waiting_since_us = raft->now_us;
    raft->election_timeout_us = min_us + random_below(&raft->random, min_us);
}

/* ---- a voter's promise to its leader ---- */

/* Returns how long after hearing its leader this server supports no other candidate, or 0 if it
 * makes no such promise. */
uint64_t raft_lease_promised(const struct raft *raft)
{
    return raft->settings.leases ? raft->settings.election_timeout_us : 0;
}

/* Records the promise when the server hears its leader. The promise is durable before the server
 * answers. A longer promise made before a restart is kept while it may still be in force. */
void raft_lease_promise(struct raft *raft)
{
    uint64_t promise_us = raft_lease_promised(raft);
    bool bound = raft->now_us < raft->silent_until_us;
    if (bound) promise_us = raft_max(promise_us, raft->hard_state.promise_us);
    raft->hard_state.promise_us = promise_us;
}

/* A restarted server does not know which leader it heard, nor when. So it neither votes nor
 * campaigns for as long as it had promised. This holds for a single voter too: other voters may
 * have been removed just before. */
void raft_lease_remember(struct raft *raft)
{
    raft->silent_until_us = raft->now_us + raft->hard_state.promise_us;
}

/* ---- entries that the disk has dropped ---- */

/*
 * After a power loss a disk cannot always tell a torn write, which nobody has acknowledged, from an
 * acknowledged write that was damaged. It drops the write, and reports where the log would end with
 * it (raft_durable.dropped).
 *
 * The server then votes as if it still had those entries: its vote for a log that does not reach
 * that position, its own included, is unsure. A majority of sure votes elects a leader as usual.
 * Unsure votes count only if all voters grant theirs. No voter has a better log then, so nothing
 * that still exists is lost. That lets a cluster continue after a power loss that has torn the last
 * write on every server.
 *
 * "All voters" are those that could have committed the dropped entries. A disk never drops a
 * configuration. So if the server lacks the candidate's newest configuration, and that is not
 * committed, they are the voters of the configuration before it. A voter that is being removed may
 * have the only copy, and must be asked. A learner that is being promoted must not have a veto,
 * because it cannot campaign itself.
 *
 * Hearing a leader is not enough to end this state, because the leader may fail before it has sent
 * the entries again. It ends when the log reaches the position: with the same entries, or with an
 * entry of a later term.
 */

static struct raft_position log_end(const struct raft *raft)
{
    return (struct raft_position){raft_log_last_term(&raft->log), raft->log.last_index};
}

static bool may_lack_dropped(const struct raft *raft, struct raft_position end)
{
    return raft->dropped.index == RAFT_INDEX_UNKNOWN || !raft_position_reaches(end, raft->dropped);
}

/* Only an entry of a later term reaches an unknown position. The server enters the next term, so
 * that there is an election, and such an entry, even under a stable leader. It gives its vote in
 * that term to nobody else. */
void raft_dropped_remember(struct raft *raft, struct raft_position dropped)
{
    raft->dropped = dropped;
    if (dropped.index == RAFT_INDEX_UNKNOWN && raft->hard_state.term == dropped.term)
        enter_term(raft, dropped.term + 1, &raft->id);
}

void raft_dropped_forget(struct raft *raft)
{
    if (raft->dropped.index != 0 && raft_position_reaches(log_end(raft), raft->dropped))
        raft->dropped = (struct raft_position){0};
}

/* ---- becoming a follower ---- */

/* A higher term makes any server a follower (§5.1). That alone does not restart the election
 * timeout: only a leader's message or a granted vote does (§5.2). Otherwise a server that can never
 * win could block the others. */
void raft_become_follower(struct raft *raft, raft_term term, const struct raft_id *leader)
{
    assert(term >= raft->hard_state.term);
    if (term > raft->hard_state.term) enter_term(raft, term, NULL);
    if (raft->role == RAFT_LEADER) raft_end_leadership(raft);
    raft_fail_reads(raft);
    if (raft->role != RAFT_FOLLOWER) raft_restart_election_timeout(raft);
    assign_role(raft, RAFT_FOLLOWER);
    raft->leader = leader ? *leader : (struct raft_id){{0}};
    raft->following = (struct raft_following){.verified = raft->commit_index};
}

/* ---- early elections ---- */

static bool is_early(const struct raft *raft)
{
    return raft->now_us < raft->early.until_us;
}

static uint64_t early_step_us(const struct raft *raft)
{
    return (raft->settings.heartbeat_us + EARLY_STEPS - 1) / EARLY_STEPS;
}

/* Servers begin an early election together. To avoid a split vote they campaign one after another,
 * ordered by id. */
static bool goes_before(const struct raft *raft, const struct raft_id *one,
                        const struct raft_id *other)
{
    const struct raft_server *a = raft_configuration_find(raft_effective(raft), one);
    const struct raft_server *b = raft_configuration_find(raft_effective(raft), other);
    if (!a || !b || a->role != RAFT_VOTER) return false;
    return strcmp(one->text, other->text) < 0;
}

/* Counts the voters that go before this server. */
static size_t rank(const struct raft *raft)
{
    size_t count = 0;
    for (size_t i = 0; i < raft->peers.count; i++)
        count += goes_before(raft, &raft->peers.peers[i].id, &raft->id);
    return count;
}

/* Schedules this server's campaign for `steps` steps after its promises have ended. Until then the
 * leader may be alive, and may answer reads by its lease. */
static void schedule_early(struct raft *raft, size_t steps)
{
    uint64_t free_us = raft_max(raft->silent_until_us, raft->heard_us + raft_lease_promised(raft));
    raft->early.campaign_us = raft_max(raft->now_us, free_us) + steps * early_step_us(raft);
    raft->early.until_us = raft->early.campaign_us + raft->settings.election_timeout_us;
}

/* A follower forgets a leader that is gone, and so answers other candidates, until it hears that
 * leader again. */
enum error_code raft_gone(struct raft *raft, const struct raft_event *event)
{
    if (raft->role != RAFT_FOLLOWER || !raft_id_equal(&raft->leader, &event->peer)) return ERROR_OK;
    raft_become_follower(raft, raft->hard_state.term, NULL);
    schedule_early(raft, rank(raft) - goes_before(raft, &event->peer, &raft->id));
    raft_election_timer(raft);
    return ERROR_OK;
}

/* Handles a new connection to a peer. A leader sends a heartbeat at once. A server that has just
 * started therefore waits one extra step for such a heartbeat before it campaigns. */
enum error_code raft_reached(struct raft *raft, const struct raft_event *event)
{
    struct raft_peer *peer = raft_peers_find(&raft->peers, &event->peer);
    if (peer && raft->role == RAFT_LEADER) peer->send_heartbeat = true;
    if (raft->early.just_started && !is_early(raft)) schedule_early(raft, rank(raft) + 1);
    return ERROR_OK;
}

/* ---- requesting votes ---- */

static bool votes_in(const struct raft *raft, const struct raft_configuration *configuration)
{
    if (!raft_configuration_is_voter(configuration, &raft->id)) return false;
    const struct raft_server *server = raft_configuration_find(configuration, &raft->id);
    return !server || raft->incarnation == 0 || server->incarnation == raft->incarnation;
}

/* Only voters campaign, and only while their disk accepts writes. Two cases need care:
 * - A configuration that takes this server's vote away may not be committed. The server then
 *   campaigns as a voter of the one before it, since it may be the only one that has that entry
 *   (membership.c); its own vote does not count.
 * - A server that has joined again under its old id finds its earlier incarnation in the log, and
 *   must not use that vote. */
bool raft_may_campaign(const struct raft *raft)
{
    if (raft_log_frozen(raft) || raft->gate.rejected) return false;
    if (votes_in(raft, raft_effective(raft))) return true;
    raft_index index;
    raft_log_configuration(&raft->log, &index);
    return index > raft->commit_index && votes_in(raft, raft_log_configuration_before(&raft->log));
}

/* Returns true if a voter whose newest configuration has this index may have helped to commit
 * entries without a majority of the effective configuration. */
static bool is_behind(const struct raft *raft, raft_index configuration_index)
{
    raft_index index;
    raft_log_configuration(&raft->log, &index);
    /* A server that has just joined may not know the previous configuration. */
    const struct raft_configuration *before = raft_log_configuration_before(&raft->log);
    return index > raft_max(configuration_index, raft_known_commit(raft)) &&
           before->server_count > 0 && !raft_configuration_joint(before);
}

/* Returns the voter that the effective configuration has removed or demoted, or null. */
static const struct raft_id *removed_voter(const struct raft *raft)
{
    const struct raft_configuration *before = raft_log_configuration_before(&raft->log);
    for (size_t i = 0; i < before->server_count; i++) {
        const struct raft_server *server = &before->servers[i];
        if (server->role == RAFT_VOTER &&
            !raft_configuration_is_voter(raft_effective(raft), &server->id))
            return &server->id;
    }
    return NULL;
}

static void send_vote_request(struct raft *raft, const struct raft_id *to)
{
    bool pre = raft->role == RAFT_PRE_CANDIDATE;
    struct raft_message message = raft_message_to(raft, RAFT_REQUEST_VOTE, to);
    if (pre) message.term++;
    message.request_vote.pre = pre;
    message.request_vote.transfer = raft->by_transfer;
    message.request_vote.last_index = raft->log.last_index;
    message.request_vote.last_term = raft_log_last_term(&raft->log);
    message.request_vote.fitness = (uint8_t)raft_own_fitness(raft);
    raft_gate_hold(raft, &message);
}

/* Requests are repeated until they are answered (§5.1): one may be lost, or may arrive while a
 * voter is still bound by its promise to the old leader. A voter grants its vote again to the same
 * candidate. In an early election all voters are asked again, so that they keep deferring their own
 * campaigns. */
static void ask_for_votes(struct raft *raft)
{
    raft->ask_again_us =
        raft->now_us + (is_early(raft) ? early_step_us(raft) : raft->settings.heartbeat_us);
    for (size_t i = 0; i < raft->peers.count; i++) {
        const struct raft_peer *peer = &raft->peers.peers[i];
        if (peer->voter && (!peer->granted || is_early(raft))) send_vote_request(raft, &peer->id);
        const struct raft_id *removed = peer->granted && peer->behind ? removed_voter(raft) : NULL;
        if (removed && !raft_is_self(raft, removed)) send_vote_request(raft, removed);
    }
}

/* Asks all voters, and forgets their earlier responses. */
static void begin_asking(struct raft *raft)
{
    raft->removed_granted = false;
    for (size_t i = 0; i < raft->peers.count; i++)
        raft->peers.peers[i].granted = false;
    raft_restart_election_timeout(raft);
    ask_for_votes(raft);
}

/* A candidate enters the next term and votes for itself; that vote counts once it is durable. A
 * pre-candidate does neither, so its own pre-vote counts at once. */
static void campaign(struct raft *raft, enum raft_role role, bool by_transfer)
{
    assign_role(raft, role);
    if (role == RAFT_CANDIDATE) enter_term(raft, raft->hard_state.term + 1, &raft->id);
    if (role == RAFT_CANDIDATE) raft->early = (struct raft_early_election){0};
    raft->own_vote = role == RAFT_PRE_CANDIDATE;
    raft->by_transfer = by_transfer;
    raft->leader = (struct raft_id){{0}};
    raft_fail_reads(raft);
    raft->following = (struct raft_following){.verified = raft->commit_index};
    begin_asking(raft);
}

/* The server has only asked for pre-votes since it was a candidate, so its term, vote and log are
 * unchanged. Resuming is therefore as safe as a longer timeout would have been. */
static void resume_campaign(struct raft *raft)
{
    assert(raft_is_self(raft, &raft->hard_state.vote));
    assert(raft_gate_hard_state_durable(raft));
    assign_role(raft, RAFT_CANDIDATE);
    begin_asking(raft);
}

static void become_leader(struct raft *raft)
{
    assert(raft_gate_hard_state_durable(raft));
    assign_role(raft, RAFT_LEADER);
    raft->leader = raft->id;
    raft_begin_leadership(raft);
}

static bool has_granted(const struct raft *raft, const struct raft_id *id)
{
    if (raft_is_self(raft, id)) return raft->own_vote;
    const struct raft_peer *peer = raft_peers_find(&raft->peers, id);
    return peer ? peer->granted : raft->removed_granted;
}

static bool is_sure(const struct raft *raft, const struct raft_id *id)
{
    if (raft_is_self(raft, id)) return !may_lack_dropped(raft, log_end(raft));
    return !raft_peers_find(&raft->peers, id)->unsure;
}

static bool all_have_granted(const struct raft *raft,
                             const struct raft_configuration *configuration)
{
    assert(configuration->server_count > 0);
    for (size_t i = 0; i < configuration->server_count; i++) {
        const struct raft_server *server = &configuration->servers[i];
        if (server->role == RAFT_VOTER && !has_granted(raft, &server->id)) return false;
    }
    for (size_t i = 0; i < configuration->outgoing_count; i++) {
        if (!has_granted(raft, &configuration->outgoing[i])) return false;
    }
    return true;
}

static bool vote_counts(void *context, const struct raft_id *id)
{
    const struct raft *raft = context;
    if (!has_granted(raft, id)) return false;
    const struct raft_peer *peer = raft_peers_find(&raft->peers, id);
    const bool is_previous = peer && peer->behind;
    return is_sure(raft, id) ||
           all_have_granted(raft, is_previous ? raft_log_configuration_before(&raft->log)
                                              : raft_effective(raft));
}

/* A majority of votes makes a leader (§5.2); a majority of pre-votes makes a candidate. */
void raft_count_votes(struct raft *raft)
{
    if (!raft_quorum_has(raft_effective(raft), vote_counts, raft)) return;
    if (raft->role == RAFT_CANDIDATE) {
        become_leader(raft);
    } else if (raft->role == RAFT_PRE_CANDIDATE) {
        campaign(raft, RAFT_CANDIDATE, false);
    }
}

void raft_campaign(struct raft *raft)
{
    campaign(raft, RAFT_PRE_CANDIDATE, false);
    raft_count_votes(raft);
}

void raft_campaign_at_once(struct raft *raft)
{
    campaign(raft, RAFT_CANDIDATE, true);
}

/* A granted pre-vote carries the requested term, which no server has entered yet. A rejection
 * carries the voter's own term. If that term is higher, raft.c has already made this server a
 * follower. */
enum error_code raft_receive_vote(struct raft *raft, const struct raft_message *message)
{
    const struct raft_vote *vote = &message->vote;
    raft_term asked = raft->hard_state.term + (vote->pre ? 1 : 0);
    enum raft_role asking = vote->pre ? RAFT_PRE_CANDIDATE : RAFT_CANDIDATE;
    if (!vote->granted) return ERROR_OK;
    if (message->term != asked) return ERROR_OK;

    /* Storing a vote may take longer than an election timeout, so a late vote still counts. */
    if (!vote->pre && raft->awaits_late_votes) resume_campaign(raft);
    if (raft->role != asking) return ERROR_OK;

    struct raft_peer *peer = raft_peers_find(&raft->peers, &message->from);
    const struct raft_id *removed = removed_voter(raft);
    if (peer) {
        peer->granted = true;
        peer->unsure = vote->unsure;
        peer->behind = vote->unsure && is_behind(raft, vote->configuration_index);
    } else if (removed && raft_id_equal(removed, &message->from)) {
        raft->removed_granted = true;
    }

    raft_count_votes(raft);
    return ERROR_OK;
}

/* Returns how long an unfit server lets the others go first. A server that could still serve waits
 * less, because all servers may have its problem. */
static uint64_t unfit_delay_us(const struct raft *raft)
{
    enum raft_fitness fitness = raft_own_fitness(raft);
    if (fitness == RAFT_FIT || raft->peers.count == 0) return 0;
    if (is_early(raft)) return (raft->peers.count + 1) * early_step_us(raft);
    return raft->settings.election_timeout_us / (raft_fitness_serves(fitness) ? 2 : 1);
}

/* Returns how long the other voters may need to store their votes, judging by this server's vote.
 * Without this delay, two candidates could give each other pre-votes for term after term, while the
 * deciding vote is being written. Other long writes do not count, because the pause that made one
 * of them long may be the very cause of the election. */
static uint64_t slow_votes_delay_us(const struct raft *raft)
{
    uint64_t write_us = raft_min(raft->vote_write_us, raft->condition.longest_write_us);
    if (raft->role == RAFT_PRE_CANDIDATE || !raft_id_none(&raft->leader)) return 0;
    return raft_min(2 * write_us, raft_disk_allowance_us(raft, write_us));
}

/* A campaign is a vote for oneself: it too must wait while a promise to a leader may hold. */
static uint64_t campaign_due(const struct raft *raft)
{
    uint64_t delay_us = unfit_delay_us(raft);
    if (raft->role == RAFT_FOLLOWER && is_early(raft)) return raft->early.campaign_us + delay_us;
    delay_us += slow_votes_delay_us(raft);
    return raft_max(raft->waiting_since_us + raft->election_timeout_us + delay_us,
                    raft->silent_until_us);
}

/* Begins a new campaign if no leader was heard, or no candidate has won, for an election
 * timeout. */
void raft_election_timer(struct raft *raft)
{
    if (!raft_may_campaign(raft) || raft_gate_vote_pending(raft)) return;
    if (raft->now_us >= campaign_due(raft)) {
        raft_campaign(raft);
    } else if (raft->role != RAFT_FOLLOWER && raft->now_us >= raft->ask_again_us) {
        ask_for_votes(raft);
    }
}

uint64_t raft_election_deadline(const struct raft *raft)
{
    if (!raft_may_campaign(raft) || raft_gate_vote_pending(raft)) return 0;
    uint64_t due_us = campaign_due(raft);
    return raft->role == RAFT_FOLLOWER ? due_us : raft_min(due_us, raft->ask_again_us);
}

/* ---- granting votes ---- */

/* A server that hears a leader ignores a vote request, including its term. Otherwise a server that
 * was cut off or removed could depose that leader. If the request comes from the leader itself,
 * that server is no longer the leader.
 *
 * With leases the voter's promise counts, even if the voter no longer knows to whom it was given:
 * it may have heard of a higher term since, or have restarted. */
static bool ignores_candidate(const struct raft *raft, const struct raft_message *message)
{
    if (message->request_vote.transfer) return false;
    /* A leader either has a quorum, or will step down within an election timeout. */
    if (raft->role == RAFT_LEADER) return true;
    if (raft->now_us < raft->silent_until_us) return true;
    if (raft_id_none(&raft->leader) && !raft->settings.leases) return false;
    if (raft_id_equal(&raft->leader, &message->from)) return false;
    return raft->now_us - raft->heard_us < raft->settings.election_timeout_us;
}

/* The log with the later last term is better; with equal terms the longer log is (§5.4.1). So a new
 * leader has every committed entry: a majority has it, and at least one of them voted for this
 * leader. */
static bool up_to_date(const struct raft *raft, const struct raft_request_vote *request)
{
    return raft_position_reaches((struct raft_position){request->last_term, request->last_index},
                                 log_end(raft));
}

/* One vote per term, which the same candidate may be given again (§5.2). A server that knows the
 * term's leader gives none: that leader already has a majority, so another vote would only cost a
 * write. */
static bool free_to_vote(const struct raft *raft, const struct raft_id *candidate)
{
    const struct raft_id *vote = &raft->hard_state.vote;
    if (raft_id_equal(vote, candidate)) return true;
    return raft_id_none(vote) && raft_id_none(&raft->leader);
}

/* Of two servers with equal logs in an early election, only one gets the other's pre-vote: the
 * fitter one, or else the first in the order of goes_before. */
static bool goes_first(const struct raft *raft, const struct raft_message *message)
{
    const struct raft_request_vote *request = &message->request_vote;
    bool equal = request->last_index == raft->log.last_index &&
                 request->last_term == raft_log_last_term(&raft->log);
    if (!equal || !is_early(raft) || !raft_may_campaign(raft)) return false;
    enum raft_fitness fitness = raft_own_fitness(raft);
    return fitness != request->fitness ? fitness < request->fitness
                                       : goes_before(raft, &raft->id, &message->from);
}

/* In an early election a server defers its own campaign after it has granted a pre-vote. */
static void yield_to_candidate(struct raft *raft)
{
    if (raft->role != RAFT_FOLLOWER) raft_become_follower(raft, raft->hard_state.term, NULL);
    uint64_t deferred_us = raft->now_us + (rank(raft) + 2) * early_step_us(raft);
    raft->early.campaign_us = raft_max(raft->early.campaign_us, deferred_us);
}

static void grant_vote(struct raft *raft, const struct raft_message *message)
{
    if (raft->role != RAFT_FOLLOWER) raft_become_follower(raft, message->term, NULL);
    assert(message->term == raft->hard_state.term);
    assert(raft_id_none(&raft->hard_state.vote) ||
           raft_id_equal(&raft->hard_state.vote, &message->from));
    if (raft_id_none(&raft->hard_state.vote)) raft->voted_us = raft->now_us;
    raft->hard_state.vote = message->from;
    raft_restart_election_timeout(raft);
}

static void send_vote(struct raft *raft, const struct raft_message *request, bool granted)
{
    struct raft_message message = raft_message_to(raft, RAFT_VOTE, &request->from);
    const struct raft_position end = {request->request_vote.last_term,
                                      request->request_vote.last_index};
    message.vote.pre = request->request_vote.pre;
    message.vote.granted = granted;
    message.vote.unsure = granted && may_lack_dropped(raft, end);
    if (message.vote.unsure) raft_log_configuration(&raft->log, &message.vote.configuration_index);
    if (granted) message.term = request->term;
    raft_gate_hold(raft, &message);
}

/* The candidate need not be in this server's configuration (Ongaro §4.1): it may be in a later one
 * that needs this server's vote. A learner votes for the same reason: the candidate decides whose
 * votes count. */
enum error_code raft_receive_request_vote(struct raft *raft, const struct raft_message *message)
{
    const struct raft_request_vote *request = &message->request_vote;

    /* 1. A candidate of an older term is rejected. A pre-candidate must learn the newer term. */
    if (message->term < raft->hard_state.term) {
        send_vote(raft, message, false);
        return ERROR_OK;
    }
    if (ignores_candidate(raft, message)) return ERROR_OK;

    /* A pre-vote changes neither term nor vote, and delays only an early election. */
    if (request->pre) {
        if (raft_gate_vote_pending(raft)) return ERROR_OK;
        bool free = message->term > raft->hard_state.term || free_to_vote(raft, &message->from);
        bool could_win = free && up_to_date(raft, request) && !goes_first(raft, message);
        if (could_win && is_early(raft)) yield_to_candidate(raft);
        send_vote(raft, message, could_win);
        return ERROR_OK;
    }

    /* 2. A candidate gets the vote if its log is up-to-date and no other has this term's vote. */
    if (message->term > raft->hard_state.term) raft_become_follower(raft, message->term, NULL);
    raft->early = (struct raft_early_election){0}; /* an election is under way */
    bool granted = free_to_vote(raft, &message->from) && up_to_date(raft, request);
    if (granted) grant_vote(raft, message);
    send_vote(raft, message, granted);
    return ERROR_OK;
}
