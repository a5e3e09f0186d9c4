/*
 * Membership policies, which a leader's host asks about its servers. A seed has none, the script
 * (the app's policy.lua, or the default one), or "random": a policy that returns random and hostile
 * plans, rejects servers at random, raises errors, and returns nonsense. Answers are late, or never
 * come.
 *
 * Whatever the policy answers, the host's steps are judged here: one vote at a time, never the
 * leader's vote, only with a majority of voters that keeps up before and after, no removal of a
 * live server, and no step of its own if the policy failed. While a healed majority must make
 * progress, policies only admit learners, because clients may be asking those. No disks are lost in
 * runs with policies, since the policy decides which are needed. In the end the default policy and
 * the random one admit and promote every server. An app's own policy may reject servers, and is not
 * asked about members any more, so that membership comes to rest.
 */
#include "native/sim/extension.h"

#include "base/hash.h"
#include "base/msgpack/mp.h"
#include "node/host/members/internal.h"
#include "replicated/vm/bundle.h"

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
    uint64_t alive;   /* likewise, within policy_dead_ms */
    uint64_t working; /* those of `heard` that keep up */
    struct host_counters counters;
    struct raft_id target;
};

void policy_draw(struct sim *sim, bool operated)
{
    struct sim_plan *plan = &sim->plan;
    struct settings *settings = &plan->settings;
    uint64_t election_ms = plan->election_us / 1000;
    bool some = world_chance(sim, STREAM_POLICY, WITH_POLICY) && operated;
    bool script = world_chance(sim, STREAM_POLICY, BY_SCRIPT);
    sim->extra->drawn.policy = !some    ? SIM_POLICY_NONE
                               : script ? SIM_POLICY_SCRIPT
                                        : SIM_POLICY_RANDOM;
    if (sim->extra->options.policy != SIM_POLICY_DRAWN && operated)
        sim->extra->drawn.policy = sim->extra->options.policy;
    uint64_t interval_ms = election_ms * DRAW_ONE(sim, STREAM_POLICY, 1, 2, 6) / 2;
    uint64_t dead = DRAW_ONE(sim, STREAM_POLICY, 1, 3, 20),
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
    uint64_t max = world_chance(sim, STREAM_POLICY, 100) ? 8 * sim->plan.election_us
                                                         : sim->plan.election_us / 8;
    world_push_to(node, world_draw(sim, STREAM_POLICY, max + 1), EVENT_POLICY, request_id)->data =
        blob_new(view.data, view.size);
}

static void write_ids(const struct sim *sim, uint64_t nodes, struct buffer *out)
{
    mp_write_array(out, (uint32_t)__builtin_popcountll(nodes));
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (nodes >> n & 1) mp_write_text(out, sim->nodes[n].id.text);
    }
}

/* Sets are bits by node. `leader` may be SIM_NOBODY. */
static void write_plan(const struct sim *sim, uint64_t voters, unsigned leader, uint64_t remove,
                       struct buffer *out)
{
    struct mp_map plan = mp_map_begin(out);
    if (leader != SIM_NOBODY) mp_put_text(&plan, "leader", sim->nodes[leader].id.text);
    write_ids(sim, remove, mp_put(&plan, "remove"));
    write_ids(sim, voters, mp_put(&plan, "voters"));
}

/* Sets of the view's members, as bits by node. */
struct seen {
    uint64_t members, voters, healthy, leader;
};

static struct seen read_view(struct sim *sim, struct slice view)
{
    struct seen seen = {0};
    struct mp_reader reader;
    struct slice member, role = {0};
    for (uint32_t left = mp_get_array(view, "members", &reader);
         left > 0 && mp_skip(&reader, &member); left--) {
        struct raft_id id = {0};
        mp_get_text(member, "id", id.text, sizeof id.text);
        mp_get_string(member, "role", &role);
        const uint64_t node = 1u << node_find(sim, &id)->number;
        seen.members |= node;
        if (slice_is(role, "voter")) seen.voters |= node;
        if (mp_is_true(member, "healthy")) seen.healthy |= node;
        if (mp_is_true(member, "leader")) seen.leader |= node;
    }
    return seen;
}

/* Every plan wants a random leader, and removes most members to which it gives no vote. */
static void plan_at_random(struct sim *sim, struct slice view, struct buffer *answer)
{
    const struct seen seen = read_view(sim, view);
    const uint64_t sets = (uint64_t)1 << sim->plan.nodes, kind = world_draw(sim, STREAM_POLICY, 10);
    uint64_t voters = world_draw(sim, STREAM_POLICY, sets); /* These may not even be members. */
    if (kind < 3)
        voters &= seen.members;
    else if (kind < 5)
        voters = (seen.members & ~seen.healthy) | seen.leader; /* the worst choice */
    else if (kind < 9)
        voters = seen.voters & (seen.healthy | seen.leader); /* which soon needs no other step */
    uint64_t remove = seen.members & ~voters;
    if (world_chance(sim, STREAM_POLICY, 200)) remove &= world_draw(sim, STREAM_POLICY, sets);
    const unsigned leader = (unsigned)world_draw(sim, STREAM_POLICY, sim->plan.nodes);
    write_plan(sim, voters, voters >> leader & 1 ? leader : SIM_NOBODY, remove, answer);
}

static bool answer_at_random(struct sim *sim, struct slice view, bool admission,
                             struct buffer *answer, struct error *problem)
{
    static const uint8_t nonsense[] = {0x93, 0x01, 0xc1};
    uint64_t kind = world_draw(sim, STREAM_POLICY, 10);
    if (kind == 0)
        error_set(problem, ERROR_SCRIPT, "policy.lua:%" PRIu64 ": a random error",
                  world_draw(sim, STREAM_POLICY, 100));
    else if (kind == 1)
        buffer_append_slice(answer, slice_of(nonsense, sizeof nonsense));
    else if (!admission)
        plan_at_random(sim, view, answer);
    else if (world_chance(sim, STREAM_POLICY, 200))
        mp_write_text(answer, "not today");
    else
        mp_write_boolean(answer, true);
    return kind > 1;
}

/* Writes the policy's answer. Returns false if the policy has failed or returned nonsense. */
static bool decide(struct sim_node *node, struct slice view, bool admission, struct buffer *answer,
                   struct error *problem)
{
    struct sim *sim = node->sim;
    if (sim->extra->drawn.policy == SIM_POLICY_RANDOM && sim->phase == PHASE_SAFETY)
        return answer_at_random(sim, view, admission, answer, problem);
    if (sim->extra->drawn.policy == SIM_POLICY_RANDOM) {
        if (admission)
            mp_write_boolean(answer, true);
        else
            write_plan(sim, read_view(sim, view).members, SIM_NOBODY, 0, answer);
        return true;
    }
    if (sim_policy_decide(sim, node->number, view, answer, NULL, problem) == ERROR_OK) return true;
    violation_report(sim, node, "policy_runs", "the policy fails: %s", problem->text);
    return false;
}

static void capture_before(struct sim_node *node, struct before *before)
{
    uint64_t now_us = node_clock_us(node),
             election_us = host_settings(node->host)->election_timeout_ms * 1000;
    const uint64_t dead_us = node->sim->plan.settings.policy_dead_ms * 1000;
    struct raft_status status = node_status(node);
    raft_configuration_copy(&before->configuration, status.configuration);
    before->index = status.configuration_index;
    before->target = status.transfer_target;
    before->counters = host_counters(node->host);
    before->heard = before->working = 1u << node->number;
    for (size_t i = 0; i < status.peer_count; i++) {
        const struct raft_peer_status *peer = &status.peers[i];
        const struct sim_node *other = node_find(node->sim, &peer->id);
        bool heard =
            peer->contact_us != 0 && !peer->forgot && now_us < peer->contact_us + election_us;
        if (heard) before->heard |= 1u << other->number;
        if (heard && peer->caught_up) before->working |= 1u << other->number;
        /* A server whose disk was replaced is gone, whenever it answered last. */
        if (peer->contact_us != 0 && now_us < peer->contact_us + dead_us &&
            configuration_names(status.configuration, other))
            before->alive |= 1u << other->number;
    }
    before->alive |= before->heard;
}

/* Returns the servers of a configuration as bits by node: all, or only those that keep a vote. */
static uint64_t servers_of(const struct sim *sim, const struct raft_configuration *configuration,
                           bool only_voters)
{
    uint64_t nodes = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct raft_server *server =
            raft_configuration_find(configuration, &sim->nodes[n].id);
        if (server && (!only_voters || server->role == RAFT_VOTER)) nodes |= 1u << n;
    }
    return nodes;
}

static int count_of(uint64_t nodes)
{
    return __builtin_popcountll(nodes);
}

/* A step promotes one server, demotes one, does both, or removes one learner. */
void policy_judge_change(struct sim_node *node, const struct raft_configuration *before,
                         uint64_t working, uint64_t alive, const struct raft_configuration *now)
{
    struct sim *sim = node->sim;
    const uint64_t voted = servers_of(sim, before, true), vote = servers_of(sim, now, true);
    const uint64_t promoted = vote & ~voted, demoted = voted & ~vote;
    const uint64_t removed = servers_of(sim, before, false) & ~servers_of(sim, now, false);
    if (promoted) COUNT(sim, policy_promotions);
    if (demoted) COUNT(sim, policy_demotions);
    if (removed) COUNT(sim, policy_removals);
    if (count_of(promoted) > 1 || count_of(demoted) > 1 || count_of(removed) > 1 ||
        (removed && (promoted || demoted)))
        breach(sim, node, "policy_safe", "takes several steps for one plan");
    if (count_of(voted & working) * 2 <= count_of(voted))
        breach(sim, node, "policy_safe", "takes a step while only %d of %d voters keep up",
               count_of(voted & working), count_of(voted));
    if (count_of(vote & working) * 2 <= count_of(vote))
        breach(sim, node, "policy_safe", "a policy leaves %d voters, of which only %d keep up",
               count_of(vote), count_of(vote & working));
    if (promoted & ~working)
        breach(sim, node, "policy_safe", "a policy promotes a server that does not keep up");
    if (removed & alive) breach(sim, node, "policy_safe", "a policy removes a live server");
    if (demoted && !promoted && (uint64_t)count_of(vote) < sim->plan.settings.policy_voters_min)
        breach(sim, node, "policy_safe", "a policy leaves %d voters", count_of(vote));
    if (!check_stays_voter(now, node))
        breach(sim, node, "policy_safe", "a policy takes the vote from its leader");
}

/* Returns true if a pin or a drain still needs a step, which is taken even if the policy fails. */
static bool has_open_order(const struct raft_configuration *configuration)
{
    for (size_t i = 0; i < configuration->server_count; i++) {
        const struct raft_server *server = &configuration->servers[i];
        if (server_pin(server) == (server->role == RAFT_VOTER ? PIN_LEARNER : PIN_VOTER) ||
            server_is_drained(server))
            return true;
    }
    return false;
}

static void judge(struct sim_node *node, const struct before *before, bool failed)
{
    struct sim *sim = node->sim;
    if (node->dying || !node->host) return;
    struct raft_status status = node_status(node);
    struct host_counters now = host_counters(node->host);
    sim->extra->counts.policy_done += now.policy_done - before->counters.policy_done;
    sim->extra->counts.policy_failed += now.policy_failed - before->counters.policy_failed;
    failed = failed || now.policy_failed != before->counters.policy_failed;
    bool changed = status.configuration_index != before->index;
    bool moves = !raft_id_equal(&status.transfer_target, &before->target) &&
                 !raft_id_none(&status.transfer_target);
    if (failed && (changed || moves) && !has_open_order(&before->configuration))
        breach(sim, node, "policy_failed", "a policy that failed has changed something");
    if (moves && (!raft_configuration_stays_voter(status.configuration, &status.transfer_target) ||
                  !(before->heard >> node_find(sim, &status.transfer_target)->number & 1)))
        breach(sim, node, "policy_safe",
               "transfers leadership to %s, which is silent or has no vote",
               status.transfer_target.text);
    if (moves) COUNT(sim, policy_transfers);
    if (changed)
        policy_judge_change(node, &before->configuration, before->working, before->alive,
                            status.configuration);
}

void policy_on_decided(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    struct blob *view = event->data;
    struct buffer answer = {0};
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
    bool sound = decide(node, slice_of(view->data, view->size), admission, &answer, &problem);
    trace_event(sim, TRACE_POLICY, node->number, event->number,
                hash_bytes(answer.data, answer.size));
    capture_before(node, &before);
    node_enter(node);
    host_policy_decided(node->host, event->number, buffer_slice(&answer),
                        problem.code != ERROR_OK ? &problem : NULL);
    judge(node, &before, !sound);
    node_leave(node);
    raft_configuration_deinit(&before.configuration);
    buffer_deinit(&answer);
    blob_unref(view);
}
