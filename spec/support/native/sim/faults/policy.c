/*
 * Membership policies, which a leader's host asks about its servers. A seed has none, the script
 * (the app's policy.lua, or the default one), or "random": a policy that asks for random changes,
 * rejects servers at random, raises errors, and returns nonsense. Answers are late, or never come.
 *
 * Whatever the policy answers, the host's changes are judged here: one vote at a time, never the
 * leader's vote, only with a majority of voters that is heard, and no change at all if the policy
 * failed. While a healed majority must make progress, policies only admit learners, because clients
 * may be asking those. No disks are lost in runs with policies, since the policy decides which are
 * needed. In the end the default policy and the random one admit and promote every server. An app's
 * own policy may reject servers, and is not asked about members any more, so that membership comes
 * to rest.
 */
#include "native/sim/extension.h"

#include "base/hash.h"
#include "base/msgpack/mp.h"
#include "script/bundle.h"

#include <inttypes.h>
#include <stdio.h>

#define WITH_POLICY 250 /* permille of the seeds with operators */
#define BY_SCRIPT   500 /* permille of the seeds with a policy: it is the script, not random */

/* What the host knew before it got the answer. */
struct before {
    struct raft_configuration configuration;
    raft_index index;
    /* bits by node: the leader itself, and all that answered within an election timeout */
    uint64_t heard;
    struct host_counters counters;
    struct raft_id target;
};

void policy_draw(struct sim *sim, bool operated)
{
    struct sim_plan *plan = &sim->plan;
    struct settings *settings = &plan->settings;
    uint64_t election_ms = plan->election_us / 1000;
    bool some = chance(sim, STREAM_POLICY, WITH_POLICY) && operated;
    bool script = chance(sim, STREAM_POLICY, BY_SCRIPT);
    sim->extra->drawn.policy = !some    ? SIM_POLICY_NONE
                               : script ? SIM_POLICY_SCRIPT
                                        : SIM_POLICY_RANDOM;
    if (sim->extra->options.policy != SIM_POLICY_DRAWN && operated)
        sim->extra->drawn.policy = sim->extra->options.policy;
    uint64_t interval_ms = election_ms * DRAW_ONE(sim, STREAM_POLICY, 1, 2, 6) / 2;
    uint64_t dead = DRAW_ONE(sim, STREAM_POLICY, 3, 10, 40),
             stable = DRAW_ONE(sim, STREAM_POLICY, 0, 2, 6);
    uint64_t min = DRAW_ONE(sim, STREAM_POLICY, 1, 2, 3);
    if (sim->extra->drawn.policy == SIM_POLICY_NONE) return;
    settings->policy_interval_ms = interval_ms > 0 ? interval_ms : 1;
    settings->policy_dead_ms = election_ms * dead;
    settings->policy_stable_ms = election_ms * stable;
    settings->policy_voters_min = min;
    static const enum sim_fault loses_disks[] = {FAULT_wipe, FAULT_bit_rot, FAULT_lost_tail,
                                                 FAULT_blackout};
    for (size_t i = 0; i < sizeof loses_disks / sizeof *loses_disks; i++)
        plan->weight[loses_disks[i]] = 0;
}

bool policy_is_own(const struct sim *sim)
{
    struct slice text;
    bool has = bundle_file(buffer_slice(&sim->bundle), "policy.lua", &text) ||
               (sim->options.next.size > 0 && bundle_file(sim->options.next, "policy.lua", &text));
    return sim->extra->drawn.policy == SIM_POLICY_SCRIPT && has;
}

/* ---- the policy is asked, and answers later ---- */

void policy_note(void *context, uint64_t request_id, struct slice view)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    struct sim *sim = node->sim;
    trace_event(sim, TRACE_POLICY, node->number, request_id, hash_bytes(view.data, view.size));
    COUNT(sim, policy_asked);
    uint64_t max =
        chance(sim, STREAM_POLICY, 100) ? 8 * sim->plan.election_us : sim->plan.election_us / 8;
    world_push_to(node, draw(sim, STREAM_POLICY, max + 1), EVENT_POLICY, request_id)->data =
        blob_new(view.data, view.size);
}

static void write_action(struct buffer *out, const char *verb, const char *text)
{
    mp_write_array(out, 2);
    mp_write_text(out, verb);
    mp_write_text(out, text);
}

/* Asks for random changes of random servers, some of which do not exist. */
static bool answer_at_random(struct sim *sim, bool admission, struct buffer *actions,
                             struct error *problem)
{
    static const char *const verbs[] = {"promote", "promote", "evict", "demote", "leader"};
    static const uint8_t nonsense[] = {0x93, 0x01, 0xc1};
    uint64_t kind = draw(sim, STREAM_POLICY, 10);
    if (kind == 0) {
        error_set(problem, ERROR_SCRIPT, "policy.lua:%" PRIu64 ": a random error",
                  draw(sim, STREAM_POLICY, 100));
        return false;
    }
    if (kind == 1) {
        buffer_append_slice(actions, slice_of(nonsense, sizeof nonsense));
        return false;
    }
    if (admission) {
        uint64_t decision = draw(sim, STREAM_POLICY, 5);
        mp_write_array(actions, 1);
        write_action(actions, decision == 0 ? "reject" : "admit",
                     decision <= 1 ? "voter" : "learner");
        return true;
    }
    uint64_t count = draw(sim, STREAM_POLICY, 4);
    mp_write_array(actions, (uint32_t)count);
    for (uint64_t i = 0; i < count; i++) {
        char id[8];
        snprintf(id, sizeof id, "n%u", 1 + (unsigned)draw(sim, STREAM_POLICY, sim->plan.nodes + 1));
        write_action(actions, verbs[draw(sim, STREAM_POLICY, sizeof verbs / sizeof *verbs)], id);
    }
    return true;
}

/* In the end every server is admitted and promoted. */
static void admit_and_promote(struct slice view, bool admission, struct buffer *actions)
{
    struct slice server, id;
    struct buffer list = {0};
    uint32_t wanted = 0;
    if (admission) {
        mp_write_array(actions, 1);
        write_action(actions, "admit", "learner");
        return;
    }
    struct mp_reader reader;
    uint32_t count = mp_get_array(view, "members", &reader);
    for (uint32_t i = 0; i < count && mp_skip(&reader, &server); i++) {
        if (!mp_is_true(server, "promotable") || !mp_map_get(server, "id", &id)) continue;
        mp_write_array(&list, 2);
        mp_write_text(&list, "promote");
        mp_write_raw(&list, id);
        wanted++;
    }
    mp_write_array(actions, wanted);
    buffer_append_slice(actions, buffer_slice(&list));
    buffer_deinit(&list);
}

/* Writes the policy's actions. Returns false if the policy has failed or returned nonsense. */
static bool decide(struct sim_node *node, struct slice view, bool admission, struct buffer *actions,
                   struct error *problem)
{
    struct sim *sim = node->sim;
    if (sim->extra->drawn.policy == SIM_POLICY_RANDOM && sim->phase == PHASE_SAFETY)
        return answer_at_random(sim, admission, actions, problem);
    if (sim->extra->drawn.policy == SIM_POLICY_RANDOM) {
        admit_and_promote(view, admission, actions);
        return true;
    }
    if (sim_policy_decide(sim, node->number, view, actions, NULL, problem) == ERROR_OK) return true;
    violate(sim, node, "policy_runs", "the policy fails: %s", problem->text);
    return false;
}

static void capture_before(struct sim_node *node, struct before *before)
{
    uint64_t now_us = node_clock_us(node),
             election_us = host_settings(node->host)->election_timeout_ms * 1000;
    struct raft_status status = node_status(node);
    raft_configuration_copy(&before->configuration, status.configuration);
    before->index = status.configuration_index;
    before->target = status.transfer_target;
    before->counters = host_counters(node->host);
    before->heard = 1u << node->number;
    for (size_t i = 0; i < status.peer_count; i++) {
        const struct raft_peer_status *peer = &status.peers[i];
        const struct sim_node *other = node_find(node->sim, &peer->id);
        bool heard =
            peer->contact_us != 0 && !peer->forgot && now_us < peer->contact_us + election_us;
        if (heard) before->heard |= 1u << other->number;
    }
}

/*
 * One server is changed at a time, and a majority of the resulting voters is heard, unless the
 * change only removes a learner. That changes no vote, so src/host/members/policy.c requires no
 * majority for it. It happens when a leader's process was paused: it has heard nobody since, still
 * considers itself the leader, and gets the policy's answer about a learner that was dead before.
 * The entry is committed by a majority of the same voters, or never.
 *
 * Two servers change only in an exchange: a learner gets the vote of a voter that is not heard,
 * that voter stays as a learner, and a majority of the previous voters is heard too.
 */
void policy_judge_change(struct sim_node *node, const struct raft_configuration *before,
                         uint64_t heard_nodes, const struct raft_configuration *now)
{
    struct sim *sim = node->sim;
    unsigned voters = 0, heard = 0, voters_before = 0, changed = 0, learners_gone = 0;
    unsigned heard_before = 0, promoted = 0, silent_demoted = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct raft_server *was = raft_configuration_find(before, &sim->nodes[n].id);
        const struct raft_server *is = raft_configuration_find(now, &sim->nodes[n].id);
        if (was && was->role == RAFT_VOTER) voters_before++;
        if (is && is->role == RAFT_VOTER) voters++;
        if (is && is->role == RAFT_VOTER && (heard_nodes >> n & 1)) heard++;
        if ((was != NULL) != (is != NULL) || (was && is && was->role != is->role)) changed++;
        if (was && was->role == RAFT_LEARNER && !is) learners_gone++;
        const bool is_heard = heard_nodes >> n & 1;
        if (was && was->role == RAFT_VOTER && is_heard) heard_before++;
        if (!was || !is || was->role == is->role) continue;
        if (is->role == RAFT_VOTER) promoted++;
        if (is->role == RAFT_LEARNER && !is_heard) silent_demoted++;
    }
    const bool is_exchange =
        changed == 2 && promoted == 1 && silent_demoted == 1 && heard_before * 2 > voters_before;
    if (voters > voters_before) COUNT(sim, policy_promotions);
    if (voters < voters_before) COUNT(sim, policy_losses);
    if (changed != 1 && !is_exchange)
        breach(sim, node, "policy_safe", "changes %u servers for one answer of a policy", changed);
    bool votes_stay = changed == 1 && learners_gone == 1;
    if (!votes_stay && heard * 2 <= voters)
        breach(sim, node, "policy_safe", "a policy leaves %u voters, of which only %u are heard",
               voters, heard);
    if (voters < voters_before && voters < sim->plan.settings.policy_voters_min)
        breach(sim, node, "policy_safe", "a policy leaves %u voters", voters);
    if (!check_stays_voter(now, node))
        breach(sim, node, "policy_safe", "a policy takes the vote from its leader");
}

static void judge(struct sim_node *node, const struct before *before, bool failed)
{
    struct sim *sim = node->sim;
    if (node->dying || !node->host) return;
    struct raft_status status = node_status(node);
    struct host_counters now = host_counters(node->host);
    sim->extra->counts.policy_done += now.policy_done - before->counters.policy_done;
    sim->extra->counts.policy_failed += now.policy_failed - before->counters.policy_failed;
    bool changed = status.configuration_index != before->index;
    bool moves = !raft_id_equal(&status.transfer_target, &before->target) &&
                 !raft_id_none(&status.transfer_target);
    if (failed && (changed || moves))
        breach(sim, node, "policy_failed", "a policy that failed has changed something");
    if (moves && !raft_configuration_stays_voter(status.configuration, &status.transfer_target))
        breach(sim, node, "policy_safe", "transfers leadership to %s, which does not vote",
               status.transfer_target.text);
    if (moves) COUNT(sim, policy_transfers);
    if (changed)
        policy_judge_change(node, &before->configuration, before->heard, status.configuration);
}

void policy_on_decided(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    struct blob *view = event->data;
    struct buffer actions = {0};
    struct error problem = {.code = ERROR_OK};
    struct before before = {0};
    struct slice server;
    bool admission = mp_map_get(slice_of(view->data, view->size), "candidate", &server);
    bool sleeps = !admission && (sim->phase == PHASE_MAJORITY ||
                                 (policy_is_own(sim) && sim->phase != PHASE_SAFETY));
    if (sleeps || !host_raft(node->host)) {
        blob_unref(view);
        return;
    }
    bool sound = decide(node, slice_of(view->data, view->size), admission, &actions, &problem);
    trace_event(sim, TRACE_POLICY, node->number, event->number,
                hash_bytes(actions.data, actions.size));
    capture_before(node, &before);
    node_enter(node);
    host_policy_decided(node->host, event->number, buffer_slice(&actions),
                        problem.code != ERROR_OK ? &problem : NULL);
    judge(node, &before, !sound);
    node_leave(node);
    raft_configuration_deinit(&before.configuration);
    buffer_deinit(&actions);
    blob_unref(view);
}
