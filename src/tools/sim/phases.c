/*
 * The phases of a run. In the safety phase, the faults that the seed has drawn strike. In the
 * majority phase, a random majority is healed and must commit something new in bounded virtual
 * time. In the convergence phase, everything is healed and every node must reach the same state.
 */
#include "tools/sim/internal.h"

#include <inttypes.h>
#include <string.h>

/* Returns how long a phase may take: time for several elections, and for every entry to travel
 * alone. */
static uint64_t patience_us(struct sim *sim)
{
    const struct sim_plan *plan = &sim->plan;
    uint64_t trip = 2 * plan->latency_max_us + plan->write_max_us + plan->report_max_us +
                    4 * plan->iteration_max_us + 100;

    raft_index longest = sim->history.applied;
    FOR_EACH_NODE (node, sim) {
        if (node->disk.intended.count > longest) longest = node->disk.intended.count;
    }

    uint64_t state = sim->snapshot_bytes; /* a snapshot may have to be sent in chunks */
    uint64_t pieces = state / plan->settings.snapshot_chunk_bytes + (state > 0 ? 10 : 0);
    /* and a copy of the SQL tables */
    if (sim->sql_bytes > 0) pieces += 20 + sim->sql_bytes / 4096;
    uint64_t transit_us = links_slowest_us(sim, 2 * state + longest * (plan->padding_max + 100));

    /* A healed disk still has its share of slow operations, which take half an election timeout
     * on average (disk_takes_us). Each piece is read once and written once. */
    uint64_t slow_us = pieces * plan->slow_write * plan->election_us / 1000;
    return 60 * plan->slowest_us + 2 * plan->late_max_us + transit_us + slow_us +
           2 * trip * (longest + 20 + 2 * pieces);
}

void phases_poll_again(struct sim *sim)
{
    world_push(&sim->world, sim->plan.election_us / 2, EVENT_PHASE, 0);
}

/* The nodes outside the majority stay cut off, partly cut off,
 * or down. */
void phases_begin_majority(struct sim *sim, uint32_t healthy_bits)
{
    unsigned nodes = sim->plan.nodes;
    bool *healthy = sim->network.reliable;
    sim->healthy = healthy_bits;
    for (unsigned n = 0; n < nodes; n++)
        healthy[n] = sim->healthy >> n & 1;

    sim->phase = PHASE_MAJORITY;
    memset(sim->network.refused_until_us, 0, sizeof sim->network.refused_until_us);
    sim->network.stranded = SIM_NOBODY;
    for (unsigned n = 0; n < nodes; n++) {
        struct sim_node *node = &sim->nodes[n];
        /* 0: down; 1: cut off; 2: cannot send; 3: cannot receive; 4: left as it is */
        uint64_t isolation = world_draw(sim, STREAM_FAULTS, 5);
        if (!healthy[n] && isolation == 0) {
            node->held = true;
            node_crash(node);
        } else {
            sim->extension->heal(node);
        }
        for (unsigned other = 0; other < nodes; other++) {
            if (healthy[n] && healthy[other]) network_heal(sim, n, other);
            if (healthy[n] || !healthy[other]) continue;
            sim->network.blocked[n][other] = isolation == 1 || isolation == 2;
            sim->network.blocked[other][n] = isolation == 1 || isolation == 3;
        }
        TRACE(sim, node, "--- majority phase: %s %u", healthy[n] ? "healthy" : "isolation",
              (unsigned)isolation);
    }
    sim->clients.phase_us = sim->world.now_us;
    sim->clients.ok_since_phase = 0;
    sim->phase_deadline_us = sim->world.now_us + patience_us(sim);
    phases_poll_again(sim);
}

void phases_begin_convergence(struct sim *sim)
{
    sim->phase = PHASE_CONVERGENCE;
    sim->clients.quiet = true;
    memset(sim->network.blocked, 0, sizeof sim->network.blocked);
    FOR_EACH_NODE (node, sim) {
        sim->network.reliable[node->number] = true;
        sim->extension->heal(node);
    }
    TRACE(sim, NULL, "--- convergence phase");
    sim->clients.phase_us = sim->world.now_us;
    sim->phase_deadline_us = sim->world.now_us + patience_us(sim);
    phases_poll_again(sim);
}

/* Returns true if the nodes have applied more since the last deadline, which is then extended. This
 * happens at most twice. */
static bool still_progresses(struct sim *sim)
{
    raft_index applied = 0;
    FOR_EACH_NODE (node, sim) {
        if (node->host) applied += host_applied(node->host).index;
    }
    bool more = applied > sim->late_applied && sim->late_times < 2;
    sim->late_applied = applied;
    sim->late_times++;
    return more;
}

void phases_await_progress(struct sim *sim, bool late)
{
    if (late)
        violation_report(sim, NULL, "progress",
                         "a healed majority has committed nothing new in %" PRIu64 " us",
                         sim->world.now_us - sim->clients.phase_us);
    phases_poll_again(sim);
}

void phases_await_agreement(struct sim *sim, bool late)
{
    if (late && still_progresses(sim))
        sim->phase_deadline_us += patience_us(sim) / 2;
    else if (late)
        violation_report(sim, NULL, "convergence",
                         "all has been healed for %" PRIu64
                         " us, and the nodes do not agree yet: %s",
                         sim->world.now_us - sim->clients.phase_us, sim->waits_for);
    phases_poll_again(sim);
}

/* Draws a majority of the nodes, or more, as bits. Founding a cluster needs every node, so all are
 * healed if one has not joined it yet. */
static uint32_t draw_healthy(struct sim *sim)
{
    unsigned nodes = sim->plan.nodes;
    uint32_t healthy = (1u << nodes) - 1;
    FOR_EACH_NODE (node, sim) {
        if (!node->disk.configuration) return healthy;
    }
    for (uint64_t left_out = world_draw(sim, STREAM_FAULTS, (nodes + 1) / 2); left_out > 0;
         left_out--)
        healthy &= ~(1u << world_draw(sim, STREAM_FAULTS, nodes));
    return healthy;
}

/* Checks whether the phase is over, or has taken too long. */
void phases_on_event(struct sim *sim, struct sim_event *event)
{
    (void)event;
    trace_event(sim, TRACE_PHASE, 0, sim->phase, 0);
    bool late = sim->world.now_us >= sim->phase_deadline_us;
    if (sim->phase == PHASE_SAFETY) {
        phases_begin_majority(sim, draw_healthy(sim));
    } else if (sim->phase == PHASE_MAJORITY && sim->clients.ok_since_phase == 0) {
        phases_await_progress(sim, late);
    } else if (sim->phase == PHASE_MAJORITY) {
        sim->result.recovery_us = sim->world.now_us - sim->clients.phase_us;
        phases_begin_convergence(sim);
    } else if (!agreement_reached(sim, true)) {
        phases_await_agreement(sim, late);
    } else {
        agreement_check_end(sim, UINT32_MAX);
        sim->over = true;
    }
}
