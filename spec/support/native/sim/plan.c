/*
 * What a seed draws for the extension, after the simulator's own plan. Each part has its own random
 * stream, so that the rest of a run is the same with and without it.
 */
#include "native/sim/extension.h"

/* In how many of a thousand seeds each of these happens. */
#define CHANGING    250 /* somebody changes settings */
#define MIXED       300 /* nodes' own settings differ, and change with each restart */
#define DEPLOYING   250 /* somebody deploys other versions of the app */
#define LONG_CALLS  250 /* some commands and queries take long */
#define SLOW_NODES  150 /* of the seeds without those: some nodes apply everything slowly */
#define SMALL_DISKS 150 /* disks are small, and fill up */

static bool is_disabled(const struct sim *sim, enum sim_disturbance part)
{
    return sim->options.trim.disabled >> part & 1;
}

static void limit_faults(struct sim *sim)
{
    for (unsigned i = FAULT_join; i <= FAULT_order && sim->plan.spares == 0; i++)
        sim->plan.weight[i] = 0;
    if (sim->extra->options.disk != SIM_DISK_SQLITE) sim->plan.weight[FAULT_blackout] = 0;
}

static void draw_settings(struct sim *sim)
{
    bool changing = world_chance(sim, STREAM_SETTINGS, CHANGING);
    uint64_t pause_us = sim->plan.election_us * DRAW_ONE(sim, STREAM_SETTINGS, 2, 10, 40);
    bool mixed = world_chance(sim, STREAM_BOOT_SETTINGS, MIXED) && !sim->options.manual;
    if (mixed) sim->plan.slowest_us = 2 * sim->plan.election_us;
    if (is_disabled(sim, SIM_DISTURBANCE_settings)) return;
    sim->extra->drawn.mixed = mixed;
    sim->extra->drawn.settings_us = changing ? pause_us : 0;
}

static void draw_deploys(struct sim *sim)
{
    bool some = world_chance(sim, STREAM_DEPLOYS, DEPLOYING);
    uint64_t pause_us = sim->plan.election_us * DRAW_ONE(sim, STREAM_DEPLOYS, 2, 10, 40);
    if (sim->extra->options.deploys != SIM_DEPLOYS_DRAWN)
        some = sim->extra->options.deploys == SIM_DEPLOYS_ALWAYS;
    if (some && !sim->options.workload && !is_disabled(sim, SIM_DISTURBANCE_deploys))
        sim->extra->drawn.deploys_us = pause_us;
}

/* An app's own workload has long calls only on request, because its timing matters to the app. */
static void draw_long_calls(struct sim *sim)
{
    bool some = world_chance(sim, STREAM_LONG_CALLS, LONG_CALLS) && !sim->options.workload;
    const struct extension_options *options = &sim->extra->options;
    if (!some && !options->long_calls && !options->long_queries) return;
    unsigned permille = (unsigned)DRAW_ONE(sim, STREAM_LONG_CALLS, 5, 20, 100);
    if (is_disabled(sim, SIM_DISTURBANCE_long_calls)) return;
    sim->extra->drawn.long_calls = permille;

    /* Slow commands keep all nodes busy, so that a leader seldom has a query to hand over. */
    sim->extra->drawn.long_queries = options->long_queries || sim->options.seed % 3 == 0;
    if (sim->extra->drawn.long_queries) sim->plan.settings.follower_reads = 1;
}

/* One node applies slowly, all but one do, or all. */
static void draw_slow_nodes(struct sim *sim)
{
    sim->extra->drawn.slow_nodes = sim->extra->options.slow_nodes;
    sim->extra->drawn.slow_apply_us = sim->extra->options.slow_apply_us;
    if (!world_chance(sim, STREAM_SLOW_APPLY, SLOW_NODES) || sim->options.workload ||
        sim->extra->drawn.slow_nodes != 0 || sim->extra->drawn.long_calls > 0 ||
        is_disabled(sim, SIM_DISTURBANCE_long_calls))
        return;
    uint64_t one = UINT64_C(1) << world_draw(sim, STREAM_SLOW_APPLY, sim->plan.founders);
    sim->extra->drawn.slow_nodes = DRAW_ONE(sim, STREAM_SLOW_APPLY, one, ~one, UINT64_MAX);
    sim->extra->drawn.slow_apply_us =
        sim->plan.election_us / DRAW_ONE(sim, STREAM_SLOW_APPLY, 3, 10, 50);
}

/* An app's workload does not expect its commands to be rejected, so it gets small disks only on
 * request. A run that copies data folders takes no snapshots. */
static void draw_capacity(struct sim *sim)
{
    bool may = !sim->options.workload && !sim->extra->options.copies;
    bool some =
        sim->extra->options.small_disks || (may && world_chance(sim, STREAM_CAPACITY, SMALL_DISKS));
    if (some && sim->extra->options.disk == SIM_DISK_MODEL &&
        !is_disabled(sim, SIM_DISTURBANCE_limits)) {
        sim->extra->drawn.small_disks = true;
        sim->plan.settings.disk_reserve_bytes = DRAW_ONE(sim, STREAM_CAPACITY, 4096, 4096, 16384);
    }
}

static void plan_clock_jumps(struct sim *sim)
{
    if (!sim->extra->options.clock_jumps) return;
    sim->plan.clocks_us = 4 * sim->plan.election_us;
    sim->plan.clocks_of_few = false;
}

void extension_plan(struct sim *sim)
{
    plan_draw(sim);
    limit_faults(sim);
    plan_clock_jumps(sim);
    draw_settings(sim);
    policy_draw(sim, sim->plan.spares > 0);
    draw_deploys(sim);
    draw_long_calls(sim);
    draw_slow_nodes(sim);
    draw_capacity(sim);
    divergence_draw(sim);
    if (!sim->options.workload) {
        retrying_plan(sim);
        if (sim->extra->options.copies) copies_plan(sim);
        versions_prepare(sim);
    }
    versions_add(sim, buffer_slice(&sim->bundle));
}
