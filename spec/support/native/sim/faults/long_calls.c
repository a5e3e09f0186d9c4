/*
 * Slow commands and queries, and the thread on which a node runs them (host_ports.background).
 *
 * A call is slow by chance, or because the fsm VM has used up the few steps that it gets in the
 * foreground here. It then takes up to several election timeouts of virtual time, and is really
 * made at their end. The same entry is slow on some nodes and not on others, so a first attempt
 * that left a trace would make their states differ.
 *
 * In other runs some nodes are slow: each of their commands and timers takes the same short time.
 */
#include "native/sim/extension.h"

#include "base/hash.h"

#define POLLS_PER_TIMEOUT 8   /* how often a call looks whether it is interrupted */
#define LEADER_SLOW       300 /* permille of the leader's queries, in runs with long queries */

static bool is_slow_node(const struct sim_node *node)
{
    return node->sim->extra->drawn.slow_nodes >> node->number & 1;
}

static uint64_t draw_duration_us(const struct sim_node *node)
{
    struct sim *sim = node->sim;
    uint64_t election_us = sim->plan.election_us;
    if (sim->phase != PHASE_SAFETY) return 1; /* the later phases have deadlines */
    if (is_slow_node(node) && node->machine.loaded) return sim->extra->drawn.slow_apply_us;
    if (sim->extra->drawn.long_calls == 0) return 1;
    return 1 + world_draw(sim, STREAM_LONG_CALLS,
                          DRAW_ONE(sim, STREAM_LONG_CALLS, 1, 1, 1, 10, 30, 80) * election_us / 10);
}

/* A slow command is slow on all nodes, and so is every second deploy. A host that sets no step
 * limit (machine_run_limits) makes the call on its event loop, which then stands still. */
bool long_calls_postpone(struct sim_node *node, const struct machine_entry *entry, bool deploys)
{
    struct sim *sim = node->sim;
    const struct machine_run_limits *limits = &node->extra->machine.run_limits;
    if (node->extra->abandons) return true;
    if (limits->interrupt)
        return atomic_load(limits->interrupt) && world_chance(sim, STREAM_LONG_CALLS, 900);
    if (sim->extra->drawn.long_calls == 0 || sim->phase != PHASE_SAFETY) return false;
    if (entry && sim->extra->drawn.long_queries) return false;
    unsigned permille = deploys ? 500 : sim->extra->drawn.long_calls;
    if (sim->extra->drawn.long_queries && node->role == RAFT_LEADER) permille += LEADER_SLOW;
    bool slow = entry ? hash_pair(entry->index, sim->options.seed) % 1000 < permille
                      : world_chance(sim, STREAM_LONG_CALLS, permille);
    if (slow && limits->steps_max == 0)
        node->paused_until_us = sim->world.now_us + draw_duration_us(node);
    return slow && limits->steps_max > 0;
}

bool long_calls_is_slow(const struct sim_node *node)
{
    return is_slow_node(node) && node->sim->phase == PHASE_SAFETY &&
           node->extra->machine.run_limits.steps_max > 0;
}

static void schedule(struct sim_node *node)
{
    uint64_t left_us = node->extra->job_ends_us - node->sim->world.now_us;
    uint64_t poll_us = node->sim->plan.election_us / POLLS_PER_TIMEOUT;
    world_push_to(node, left_us < poll_us ? left_us : poll_us, EVENT_LONG_CALL,
                  node->extra->job_number);
}

void long_calls_start(void *context, void (*run)(void *job), void *job)
{
    struct sim_node *node = context;
    node->extra->run = run;
    node->extra->job = job;
    node->extra->job_number++;
    node->extra->job_ends_us = node->sim->world.now_us + draw_duration_us(node);
    TRACE(node->sim, node, "begins a long call");
    schedule(node);
}

static void run_job(struct sim_node *node)
{
    void (*run)(void *job) = node->extra->run;
    node->extra->run = NULL;
    node->extra->job_number++;
    run(node->extra->job);
}

/* The host has given up the call, so the checks must not see it complete. */
void long_calls_wait(void *context)
{
    struct sim_node *node = context;
    COUNT(node->sim, long_abandoned);
    node->extra->abandons = true;
    run_job(node);
    node->extra->abandons = false;
}

void long_calls_on_event(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    if (event->number != node->extra->job_number) return;
    bool interrupted = atomic_load(node->extra->machine.run_limits.interrupt);
    if (!interrupted && sim->world.now_us < node->extra->job_ends_us &&
        sim->phase == PHASE_SAFETY) {
        schedule(node);
        return;
    }
    if (interrupted) COUNT(sim, long_interrupted);
    TRACE(sim, node, "ends a long call%s", interrupted ? ", which was interrupted" : "");
    node_enter(node);
    run_job(node);
    host_background_done(node->host);
    node_leave(node);
}
