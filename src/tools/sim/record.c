/*
 * Produces the moments of moment.h. Most are reported by the code that causes them. Phases,
 * partitions, and the faults and states of nodes are found by comparing the world with what was
 * seen last.
 */
#include "tools/sim/internal.h"

#include <string.h>

const char *sim_moment_name(enum sim_moment_kind kind)
{
    static const char *const names[MOMENT_KINDS] = {
#define X(name) #name,
        SIM_MOMENT_TABLE(X)
#undef X
    };
    return names[kind];
}

/* The clean-up at the end is not part of the run. */
static bool recording(const struct sim *sim)
{
    return sim->options.moment && sim->phase != PHASE_OVER;
}

/* A stop is noticed before any other moment of its node, because it may end within the call that
 * asks for it. */
static void observe_stop(const struct sim_node *node)
{
    bool *seen = &node->sim->recorder.stopping[node->number], begins = node->stopping && !*seen;
    *seen = node->stopping;
    if (begins) RECORD(node->sim, node, stop, .number = node->boot_id);
}

/* A violation is recorded even after the run, because the clean-up can go wrong, too. */
void record_moment(struct sim *sim, const struct sim_node *node, struct sim_moment moment)
{
    if (!recording(sim) && moment.kind != MOMENT_violation) return;
    if (node) observe_stop(node);
    moment.node = node ? node->number : SIM_NOBODY;
    moment.at_us = sim->world.now_us;
    moment.step = sim->phase == PHASE_OVER ? sim->result.steps : sim_steps(sim);
    sim->options.moment(sim->options.context, &moment);
}

static void observe_phase(struct sim *sim)
{
    static const char *const names[] = {
        [PHASE_SAFETY] = "safety",
        [PHASE_MAJORITY] = "healed majority",
        [PHASE_CONVERGENCE] = "convergence",
        [PHASE_STABLE] = "stable",
        [PHASE_OVER] = "over",
    };
    struct sim_recorder *recorder = &sim->recorder;
    if (recorder->begun && recorder->phase == sim->phase) return;
    recorder->phase = sim->phase;
    uint64_t healthy = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++)
        healthy |= (uint64_t)sim->network.reliable[n] << n;
    RECORD(sim, NULL, phase, .values = {healthy}, .text = names[sim->phase]);
}

/* Returns when the present partition ends by itself; 0: that is not known. */
static uint64_t heal_due(const struct sim *sim)
{
    const struct sim_world *world = &sim->world;
    for (size_t i = 0; i < world->count; i++) {
        const struct sim_event *event = &world->heap[i];
        if (event->kind == EVENT_HEAL && event->number == sim->network.partition &&
            sim->phase == PHASE_SAFETY)
            return event->at_us;
    }
    return 0;
}

static void observe_cuts(struct sim *sim)
{
    struct sim_recorder *recorder = &sim->recorder;
    if (memcmp(recorder->cut, sim->network.blocked, sizeof recorder->cut) == 0) return;
    memcpy(recorder->cut, sim->network.blocked, sizeof recorder->cut);
    RECORD(sim, NULL, cut, .until_us = heal_due(sim),
           .cut = (const bool(*)[SIM_NODES_MAX])recorder->cut);
}

static void observe_faults(struct sim_node *node)
{
    static const struct {
        const char *text;
        bool ends, lasts; /* ends: its value is an end time; lasts: it is a state, not an event */
    } rows[NODE_FAULTS] = {
        [NODE_PAUSED] = {"paused", true, true},
        [NODE_FULL] = {"disk full", true, true},
        [NODE_SLOW] = {"disk slow", true, true},
        [NODE_BROKEN] = {"disk fails next", false, true},
        [NODE_DOOMED] = {"crash due", false, true},
        [NODE_WIPED] = {"disk wiped", false, true},
        [NODE_CLOCK] = {"wall clock jumped", false, false},
    };

    struct sim *sim = node->sim;
    uint64_t now = sim->world.now_us, *seen = sim->recorder.faults[node->number];
    const uint64_t is[NODE_FAULTS] = {
        [NODE_PAUSED] = node->paused_until_us,         [NODE_FULL] = node->disk.full_until_us,
        [NODE_SLOW] = node->disk.slow_until_us,        [NODE_BROKEN] = node->disk.fail_next,
        [NODE_DOOMED] = node->crash_after > 0,         [NODE_WIPED] = node->wiped,
        [NODE_CLOCK] = (uint64_t)node->wall_offset_ms,
    };

    for (unsigned i = 0; i < NODE_FAULTS; i++) {
        /* a fault with an end time is over by itself */
        uint64_t value = rows[i].ends && is[i] <= now ? 0 : is[i];
        if (value == seen[i]) continue;
        seen[i] = value;
        if (value != 0)
            RECORD(sim, node, impaired, .until_us = rows[i].ends ? value : 0,
                   .values = {!rows[i].lasts}, .text = rows[i].text);
        else if (rows[i].lasts)
            RECORD(sim, node, recovered, .text = rows[i].text);
    }

    observe_stop(node);
}

void record_changes(struct sim *sim)
{
    if (!recording(sim)) return;
    observe_phase(sim);
    observe_cuts(sim);
    FOR_EACH_NODE (node, sim) {
        observe_faults(node);
        record_state(node);
    }
    sim->recorder.begun = true;
}

unsigned record_node_number(struct sim *sim, const struct raft_id *id)
{
    const struct sim_node *node = raft_id_none(id) ? NULL : node_find(sim, id);
    return node ? node->number + 1 : 0;
}

static void read_state(const struct sim_node *node, struct sim_node_state *state)
{
    memset(state, 0, sizeof *state); /* padding too: states are compared as bytes */
    state->disk_term = node->disk.hard_state.term;
    state->disk_last = node->disk.log.count;
    state->disk_queue = node->disk.count;
    state->up = node_up(node);
    if (!state->up || !host_raft(node->host)) return;
    struct raft_status status = node_status(node);
    state->role = status.role;
    state->term = status.term;
    state->vote = record_node_number(node->sim, &status.vote);
    state->leader = record_node_number(node->sim, &status.leader);
    state->commit = status.commit_index;
    state->last = status.last_index;
    state->durable = status.durable_index;
    state->applied = host_applied(node->host).index;
}

void record_state(struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (!recording(sim)) return;
    struct sim_node_state *before = &sim->recorder.nodes[node->number], state;
    read_state(node, &state);
    if (memcmp(before, &state, sizeof state) == 0) return;
    RECORD(sim, node, state, .state = &state, .before = before);
    *before = state;
}
