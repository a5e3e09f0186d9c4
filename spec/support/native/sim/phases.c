/*
 * The phases of a run in which membership changes and disks are lost. This replaces the handler of
 * EVENT_PHASE in src/tools/sim/phases.c.
 *
 * The healed majority is a majority of every configuration that may still decide something. After
 * it has made progress, its leader must stay leader. Once all nodes agree, a stable phase follows
 * in which clients send requests again and the leader must stay leader too. Writes may be slow even
 * then, so a leader whose disk has stalled is allowed to transfer leadership.
 */
#include "native/sim/extension.h"

#include "node/host/members/internal.h"
#include "node/host/snapshot/divergence.h"

#include <inttypes.h>

#define RESTORE_EXPIRES_US 120000000

/* Draws the nodes to heal: a majority of every configuration that may still decide something, and
 * perhaps more. If none of those knows of a cluster yet, all are healed, because founding one needs
 * every founder. */
static uint32_t draw_healthy(struct sim *sim)
{
    unsigned shuffled[SIM_NODES_MAX] = {0}, count = 0, min = 0;
    struct sim_electorates electorates;
    uint32_t healthy = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (!sim->nodes[n].wiped && !sim->nodes[n].idle) shuffled[count++] = n;
    }
    for (unsigned i = count - 1; i > 0; i--) {
        unsigned j = (unsigned)world_draw(sim, STREAM_FAULTS, i + 1), held = shuffled[i];
        shuffled[i] = shuffled[j];
        shuffled[j] = held;
    }
    electorates_draw_up(sim, NULL, &electorates);
    while (min < count && !electorates_have(&electorates, healthy))
        healthy |= 1u << shuffled[min++];
    unsigned size = (unsigned)world_draw_between(sim, STREAM_FAULTS, min, count);
    bool founded = false;
    for (unsigned i = 0; i < size; i++)
        founded |= sim->nodes[shuffled[i]].disk.configuration != NULL;
    for (unsigned i = min; i < (founded ? size : count); i++)
        healthy |= 1u << shuffled[i];
    return healthy;
}

static void resume_clients(struct sim *sim)
{
    sim->clients.quiet = false;
    for (unsigned client = 0; client < sim->plan.clients; client++)
        clients_schedule(sim, client, 0);
}

static void note_leader(struct sim *sim, const struct sim_node *leader)
{
    sim->extra->stable_leader = leader->number;
    sim->extra->stable_term = leader->term;
    TRACE(sim, leader, "--- leads, and must stay leader");
}

static void begin_majority(struct sim *sim)
{
    levels_heal(sim);
    phases_begin_majority(sim, draw_healthy(sim));
    retrying_wake(sim);
}

/* A server that is still joining is restarted, so that it learns the present members. */
static void begin_convergence(struct sim *sim)
{
    sim->phase = PHASE_CONVERGENCE;
    sim->clients.quiet = true;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        struct sim_node *node = &sim->nodes[n];
        bool joins = node->extra->spare && !node->disk.configuration && !node->wiped;
        if (joins) node_crash(node);
    }
    phases_begin_convergence(sim);
}

/* Do the healed nodes still include a majority of every possible set of voters? */
static bool healthy_decide(struct sim *sim)
{
    struct sim_electorates electorates;
    electorates_draw_up(sim, NULL, &electorates);
    return electorates_have(&electorates, sim->healthy);
}

static void check_stable(struct sim *sim)
{
    const struct sim_node *leader = node_leading(sim);
    if (leader && leader->number == sim->extra->stable_leader &&
        leader->term == sim->extra->stable_term)
        return;
    /* Writes may be slow even in a stable phase, so a leader may transfer leadership. A drained
     * leader does so as soon as another voter can lead. */
    const struct sim_node *stable = &sim->nodes[sim->extra->stable_leader];
    const struct raft_server *server = configuration_names(&configuration_now(sim)->parsed, stable);
    if (disk_has_stalled(stable) || (server && server_is_drained(server)))
        sim->extra->stable_moving = true;
    if (sim->extra->stable_moving) {
        if (!leader || !agreement_stays_leader(leader, sim->phase == PHASE_MAJORITY)) return;
        note_leader(sim, leader);
        sim->extra->stable_moving = false;
        return;
    }
    if (sim->phase == PHASE_MAJORITY &&
        !healthy_decide(sim)) { /* a node outside the majority has become a necessary voter */
        begin_convergence(sim);
        return;
    }
    violation_report(sim, leader, "leader_stays",
                     "among healthy nodes, %s no longer leads as in term %" PRIu64,
                     sim->nodes[sim->extra->stable_leader].id.text, sim->extra->stable_term);
}

/* Do these nodes lack a majority without those whose disks have dropped entries? Then only all
 * voters together may be able to elect a leader (raft/election.c). */
static bool need_all_voters(struct sim *sim, bool only_healthy)
{
    struct sim_electorates electorates;
    uint32_t sure = 0, unsure = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *node = &sim->nodes[n];
        if ((only_healthy && !(sim->healthy >> n & 1)) || !node_up(node) || !host_raft(node->host))
            continue;
        *(node_status(node).dropped.index == 0 ? &sure : &unsure) |= 1u << n;
    }
    electorates_draw_up(sim, NULL, &electorates);
    return unsure != 0 && !electorates_have(&electorates, sure);
}

/* No leader can be elected safely: all voters are needed, and the node with the best log knows one
 * that is lost. */
static bool is_blocked(struct sim *sim)
{
    struct raft_position best = {0};
    const struct raft_configuration *configuration = NULL;
    if (node_leading(sim) || !need_all_voters(sim, false)) return false;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (!node_up(&sim->nodes[n]) || !host_raft(sim->nodes[n].host)) continue;
        struct raft_status status = node_status(&sim->nodes[n]);
        const struct raft_position end = {status.last_term, status.last_index};
        if (!raft_position_reaches(end, best)) continue;
        best = end;
        configuration = status.configuration;
    }
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *node = &sim->nodes[n];
        bool lost = node->wiped || node->idle || !configuration_names(configuration, node);
        if (lost && raft_configuration_is_voter(configuration, &node->id)) return true;
    }
    return false;
}

/* The healed majority must first make progress. Once late messages have arrived, its leader must
 * stay leader, whatever the other nodes do. */
static void poll_majority(struct sim *sim, bool late)
{
    uint64_t now_us = sim->world.now_us;
    /* The majority may not agree, or may lack its rows, and its leader may have to go. */
    if (divergence_is_open(sim) || rows_are_lacking(sim)) {
        bool settled = now_us >= sim->clients.phase_us + 12 * sim->plan.slowest_us;
        if (settled && now_us >= sim->extra->operators.settled_us) begin_convergence(sim);
    } else if (sim->clients.ok_since_phase == 0 || crash_loop_may_kill_leader(sim)) {
        if (late && need_all_voters(sim, true))
            begin_convergence(sim);
        else
            phases_await_progress(sim, late);
        return;
    } else if (sim->extra->settled_us == 0) {
        sim->result.recovery_us = now_us - sim->clients.phase_us;
        sim->extra->settled_us = now_us + 4 * sim->plan.slowest_us + sim->plan.late_max_us;
    } else if (now_us < sim->extra->operators.settled_us && sim->extra->stable_term == 0) {
        sim->extra->settled_us = now_us; /* admin requests may still take effect */
    } else if (now_us >= sim->extra->settled_us && sim->extra->stable_term == 0) {
        const struct sim_node *leader = node_leading(sim);
        if (leader && (sim->healthy >> leader->number & 1) && agreement_stays_leader(leader, true))
            note_leader(sim, leader);
        else
            begin_convergence(sim);
        sim->extra->settled_us = now_us + 8 * sim->plan.slowest_us;
    } else if (now_us >= sim->extra->settled_us) {
        begin_convergence(sim);
    } else if (sim->extra->stable_term > 0) {
        check_stable(sim);
    }
    if (sim->phase == PHASE_MAJORITY) phases_poll_again(sim);
}

/* One node that the majority does not need is led to believe that the leader has ended. */
static void mislead_one(struct sim *sim, const struct sim_node *leader)
{
    struct sim_electorates electorates;
    unsigned misled = (unsigned)world_draw(sim, STREAM_FAULTS, sim->plan.nodes);
    uint32_t rest = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (n != misled && node_up(&sim->nodes[n]) && !sim->nodes[n].wiped) rest |= 1u << n;
    }
    electorates_draw_up(sim, NULL, &electorates);
    if (misled != leader->number && electorates_have(&electorates, rest))
        network_refuse(sim, leader->number, misled, sim->plan.election_us / 4);
}

/* All nodes are healthy, and clients ask again: the leader must stay leader, whatever a wiped or
 * misled node does. */
static void begin_stable(struct sim *sim)
{
    const struct sim_node *leader = node_leading(sim);
    sim->phase = PHASE_STABLE;
    sim->extra->was_stable = true;
    TRACE(sim, leader, "--- stable phase");
    note_leader(sim, leader);
    if (sim->plan.weight[FAULT_refuse] > 0) mislead_one(sim, leader);
    resume_clients(sim);
    sim->phase_deadline_us = sim->world.now_us + 8 * sim->plan.slowest_us;
    phases_poll_again(sim);
}

/* An abandoned restore prevents snapshots until it expires (replicated/replica/restore.c), and a
 * repair needs one. Returns the time that this adds to the convergence phase, if a node has had to
 * wait for that reason. */
static uint64_t repair_waits_us(struct sim *sim)
{
    const struct sim_node *leader = node_leading(sim);
    if (sim->phase != PHASE_CONVERGENCE) return 0;
    for (unsigned n = 0; leader && restore_is_staged(leader->host) && n < sim->plan.nodes; n++) {
        if (sim->nodes[n].host && needs_repair(sim->nodes[n].host))
            sim->extra->repair_waited = true;
    }
    return sim->extra->repair_waited ? RESTORE_EXPIRES_US : 0;
}

/* Checks whether the phase is over, or has taken too long. */
void phases_check(struct sim *sim)
{
    if (sim->extra->options.copies) return; /* such a run ends by itself */
    trace_event(sim, TRACE_PHASE, 0, sim->phase, 0);
    bool late = sim->world.now_us >= sim->phase_deadline_us + repair_waits_us(sim);
    switch (sim->phase) {
    case PHASE_SAFETY: begin_majority(sim); break;
    case PHASE_MAJORITY: poll_majority(sim, late); break;
    case PHASE_CONVERGENCE:
        if (members_agree(sim) && !sim->extra->was_stable) {
            begin_stable(sim);
        } else if (members_agree(sim) && levels_finish(sim)) {
            begin_convergence(sim);
        } else if (members_agree(sim)) {
            members_check_end(sim);
            sim->over = true;
        } else if (late && rows_are_lost(sim)) {
            COUNT(sim, sql_lost);
            sim->over = true;
        } else if (late && is_blocked(sim)) {
            COUNT(sim, store_runs_blocked);
            sim->over = true;
        } else {
            phases_await_agreement(sim, late);
        }
        break;
    case PHASE_STABLE:
        check_stable(sim);
        if (late)
            begin_convergence(sim);
        else
            phases_poll_again(sim);
        break;
    case PHASE_OVER: break;
    }
}
