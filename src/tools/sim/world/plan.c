/*
 * What a seed draws before the run: cluster size, limits, latencies, and how often each fault
 * strikes. This is swarm testing: every seed leaves out most faults and exaggerates some, so that
 * no fault hides another. Limits are small, so that windows fill, log caches overflow and queues
 * reject requests all the time.
 */
#include "tools/sim/internal.h"

#include <assert.h>
#include <string.h>

#define APP_ELECTION_FACTOR 5
#define NEVER               (UINT64_C(1) << 40) /* bytes of log before a snapshot is taken */

#define ONE_OF(sim, ...) DRAW_ONE(sim, STREAM_PLAN, __VA_ARGS__)

#define FREQUENT_WEIGHT 100 /* the weights of a seed's other faults add up to about 40 */

/* In how many of a thousand seeds each of these happens. */
#define OPERATED          600 /* the extension's operators are at work */
#define SLUGGISH          150 /* one disk is much slower than the others */
#define SLUGGISH_TOGETHER 400 /* permille of those seeds in which it is not the only one */
#define SETTING_CLOCKS    250 /* somebody sets wall clocks to another day or year */

const char *sim_disturbance_name(unsigned disturbance)
{
    static const char *const names[] = {
#define X(name) #name,
        SIM_DISTURBANCE_TABLE(X)
#undef X
    };
    return disturbance < SIM_DISTURBANCES ? names[disturbance] : NULL;
}

/* ---- disturbances that the shrinker may turn off ---- */

/* Returns to the default limits. The timeouts stay, because all timing of the run is based on them.
 */
static void restore_limits(struct sim_plan *plan)
{
    struct settings shrunken = plan->settings;
    settings_init(&plan->settings);
    plan->settings.election_timeout_ms = shrunken.election_timeout_ms;
    plan->settings.heartbeat_ms = shrunken.heartbeat_ms;
    plan->settings.disk_retry_ms = shrunken.disk_retry_ms;
    plan->settings.request_timeout_ms = shrunken.request_timeout_ms;
    plan->settings.stop_timeout_ms = shrunken.stop_timeout_ms;
    plan->settings.lease_reads = shrunken.lease_reads;
    plan->settings.follower_reads = shrunken.follower_reads;
    plan->settings.clock_drift_ppm = shrunken.clock_drift_ppm;
    plan->apply_slice_us = 0;
}

static void disable_disturbances(struct sim_plan *plan, uint32_t disabled)
{
#define DISABLED(part) (disabled >> SIM_DISTURBANCE_##part & 1)
    if (DISABLED(drops)) plan->drop = 0;
    if (DISABLED(duplicates)) plan->duplicate = 0;
    if (DISABLED(late)) plan->late = 0;
    if (DISABLED(resets)) plan->reset_in_hello = 0;
    if (DISABLED(jitter)) plan->latency_max_us = plan->latency_min_us;
    if (DISABLED(slow_writes)) {
        plan->write_max_us = plan->write_min_us;
        plan->slow_write = 0;
        plan->sluggish_us = 0;
    }
    if (DISABLED(slow_reports)) plan->report_max_us = 0;
    if (DISABLED(slow_turns)) plan->iteration_max_us = plan->reading_clock_us = 0;
    if (DISABLED(drift)) plan->clock_drift_ppm = 0;
    if (DISABLED(cancels)) plan->cancels = 0;
    if (DISABLED(limits)) restore_limits(plan);
    if (DISABLED(clocks)) plan->clocks_us = 0;
#undef DISABLED
}

/* ---- the draw ---- */

/* Limits below what settings_check allows reach the same code sooner. */
static void draw_settings(struct sim *sim)
{
    struct settings *settings = &sim->plan.settings;
    settings_init(settings);

    uint64_t election_ms = ONE_OF(sim, 20, 50, 100, 300);
    /* Nearly all durations are drawn in election timeouts. Apps use time for leases and expiry, so
     * their runs get realistic timeouts. */
    if (sim->options.workload) election_ms *= APP_ELECTION_FACTOR;
    if (sim->options.settings.named[SETTING_INDEX_election_timeout_ms])
        election_ms = sim->options.settings.values.election_timeout_ms;
    sim->plan.election_us = election_ms * 1000;
    settings->election_timeout_ms = election_ms;
    settings->heartbeat_ms = election_ms / ONE_OF(sim, 3, 4, 5, 10);

    settings->append_bytes_max = ONE_OF(sim, 1, 300, 1024, 1048576);
    settings->append_window = ONE_OF(sim, 1, 2, 4, 128);
    settings->uncommitted_bytes_max = ONE_OF(sim, 4096, 8192, 67108864);
    settings->log_cache_bytes_max = ONE_OF(sim, 0, 400, 67108864);

    settings->disk_retry_ms = 1 + world_draw(sim, STREAM_PLAN, election_ms);
    settings->request_timeout_ms = election_ms * 5;
    settings->stop_timeout_ms = election_ms * 5;
    settings->waiting_requests_max = ONE_OF(sim, 2, 100000, 100000);
}

/* Snapshots range from one every few entries to none at all. An app's state is larger than that of
 * the extension's machine, so it is sent in larger chunks, or a transfer would outlast the run. */
static void draw_snapshots(struct sim *sim)
{
    struct settings *settings = &sim->plan.settings;
    bool app = sim->options.bundle.size > 0;
    settings->snapshot_log_bytes =
        DRAW_ONE(sim, STREAM_SNAPSHOTS, 1, 500, 2000, 2000, 10000, 50000, NEVER, NEVER);
    settings->trailing_entries = DRAW_ONE(sim, STREAM_SNAPSHOTS, 0, 0, 1, 5, 20, 1000);
    settings->trailing_bytes = DRAW_ONE(sim, STREAM_SNAPSHOTS, 0, 300, 2000, 67108864, 67108864);
    settings->snapshot_chunk_bytes =
        DRAW_ONE(sim, STREAM_SNAPSHOTS, 16, 100, 400, 262144) * (app ? 20 : 1);
    sim->plan.snapshot_block = (uint32_t)DRAW_ONE(sim, STREAM_SNAPSHOTS, 50, 300, 65536);
    sim->plan.snapshot_step = (size_t)DRAW_ONE(sim, STREAM_SNAPSHOTS, 8, 64, 64, 64, 1000);
    settings->snapshot_window = DRAW_ONE(sim, STREAM_SNAPSHOTS, 1, 2, 8);
    settings->snapshot_idle_entries = DRAW_ONE(sim, STREAM_SNAPSHOTS, 5, 10000, 10000);
}

static void draw_network(struct sim *sim)
{
    struct sim_plan *plan = &sim->plan;
    plan->latency_min_us = world_draw_between(sim, STREAM_PLAN, 20, 200);
    plan->latency_max_us =
        plan->latency_min_us + world_draw(sim, STREAM_PLAN, plan->election_us / 8);
    plan->drop = (unsigned)ONE_OF(sim, 0, 0, 10, 50, 200);
    plan->duplicate = (unsigned)ONE_OF(sim, 0, 0, 20, 200);
    plan->late = (unsigned)ONE_OF(sim, 0, 10, 50, 150);
    if (sim->options.late) plan->late = 500;
    plan->late_max_us = plan->election_us * ONE_OF(sim, 1, 3, 8);
    plan->reset_in_hello = (unsigned)ONE_OF(sim, 0, 0, 50);
    plan->cut_in_flight = world_chance(sim, STREAM_PLAN, 500);
}

/* Leases are safe only while the clocks keep the configured bound on their drift. So with leases,
 * reading a clock takes no time, and no clock runs faster or slower than the bound, which is the
 * clocks' drift or twice that. */
static void draw_leases(struct sim *sim)
{
    struct sim_plan *plan = &sim->plan;
    plan->settings.lease_reads = ONE_OF(sim, 0, 1, 1);
    plan->settings.follower_reads = ONE_OF(sim, 0, 1, 1);
    plan->settings.clock_drift_ppm = plan->clock_drift_ppm * ONE_OF(sim, 1, 2);
    if (sim->options.manual) {
        plan->settings.lease_reads = 0;
        plan->settings.follower_reads = 1;
    }
    if (plan->settings.lease_reads) plan->reading_clock_us = 0;
}

static void draw_disk_and_nodes(struct sim *sim)
{
    struct sim_plan *plan = &sim->plan;
    plan->write_min_us = world_draw_between(sim, STREAM_PLAN, 20, 200);
    plan->write_max_us = plan->write_min_us +
                         world_draw(sim, STREAM_PLAN, plan->election_us / ONE_OF(sim, 3, 8, 8, 50));
    plan->report_max_us = ONE_OF(sim, 0, 20, plan->election_us / 20);
    plan->slow_write = (unsigned)ONE_OF(sim, 0, 0, 10, 100);

    plan->store_dies = (unsigned)ONE_OF(sim, 0, 1, 5);
    plan->open_fails = (unsigned)ONE_OF(sim, 0, 0, 50, 200);
    plan->page_size = (uint32_t)ONE_OF(sim, 512, 1024, 4096);
    plan->checkpoint_pages = (uint32_t)ONE_OF(sim, 4, 16, 60);

    plan->iteration_max_us = ONE_OF(sim, 0, 0, 50, plan->election_us / 40);
    plan->reading_clock_us = ONE_OF(sim, 0, 0, 3);
    plan->apply_slice_us = ONE_OF(sim, 0, 1, 500);
    /* A drift of 3% is more than the replicated time corrects, so the test kit does not have it. */
    plan->clock_drift_ppm = (unsigned)ONE_OF(sim, 0, 200, sim->options.manual ? 200 : 30000);
    plan->restart_max_us = plan->election_us * world_draw_between(sim, STREAM_PLAN, 1, 5) + 1000;
    if (world_chance(sim, STREAM_PLAN, 300)) plan->restart_max_us = plan->election_us / 8 + 1000;
    draw_leases(sim);
}

static void draw_clients(struct sim *sim)
{
    struct sim_plan *plan = &sim->plan;
    plan->clients = (unsigned)ONE_OF(sim, 1, 3, 6, 8, 20);
    plan->think_max_us = plan->election_us / ONE_OF(sim, 1, 2, 4, 16);
    plan->queries = (unsigned)ONE_OF(sim, 200, 400, 700);
    plan->lease = (unsigned)ONE_OF(sim, 300, 700);
    plan->cancels = (unsigned)ONE_OF(sim, 0, 0, 20);
    plan->padding_max = (size_t)ONE_OF(sim, 0, 40, 200);
    plan->large = (unsigned)ONE_OF(sim, 0, 0, 30);
}

static void draw_faults(struct sim *sim)
{
    struct sim_plan *plan = &sim->plan;
    const struct sim_options *options = &sim->options;
    plan->fault_min_us = plan->election_us / 8;
    plan->fault_max_us = plan->election_us * world_draw_between(sim, STREAM_PLAN, 1, 5);

    for (unsigned i = 0; sim->extension->faults[i].name; i++) {
        const struct sim_fault_kind *kind = &sim->extension->faults[i];
        bool in = world_chance(sim, kind->stream, kind->in_seed);
        uint64_t weight = world_draw_between(sim, kind->stream, 1, kind->weight_max);
        if (in) plan->weight[i] = (unsigned)weight;
        if (options->frequent >> i & 1) plan->weight[i] = FREQUENT_WEIGHT;

        /* Nodes that learn of refused connections seldom compete for votes. So in a third of the
         * seeds they do not learn of them, and only the election timeouts decide. */
        if (strcmp(kind->name, "refuse") == 0)
            plan->hides_refusals =
                !options->manual && plan->weight[i] == 0 && options->seed % 2 == 1;
        if (strcmp(kind->name, "crash_midway") == 0)
            plan->sql_fail =
                !options->manual && plan->weight[i] > 0 && !(options->trim.kinds >> i & 1);
    }
}

/* One disk may be much slower than the others. A leader with such a disk transfers leadership. In
 * other seeds several or all disks take about an election timeout for each write, or longer. */
static void draw_sluggish(struct sim *sim)
{
    struct sim_plan *plan = &sim->plan;
    bool some = world_chance(sim, STREAM_SLUGGISH, SLUGGISH) && !sim->options.manual;
    uint64_t longer_us = plan->election_us / DRAW_ONE(sim, STREAM_SLUGGISH, 2, 3, 5);
    plan->sluggish = 1u << world_draw(sim, STREAM_SLUGGISH, plan->founders);
    if (!some) return;
    plan->sluggish_us = longer_us;
    plan->settings.slow_disk_ms = longer_us / 1000;
    if (!world_chance(sim, STREAM_SLUGGISH, SLUGGISH_TOGETHER)) return;
    bool all = world_chance(sim, STREAM_SLUGGISH, 500);
    plan->sluggish |=
        all ? UINT32_MAX : (uint32_t)world_draw(sim, STREAM_SLUGGISH, 1u << plan->nodes);
    plan->sluggish_us =
        world_draw_between(sim, STREAM_SLUGGISH, plan->election_us / 2, 2 * plan->election_us);
}

/* In half of the seeds that set wall clocks, only those of a minority of the first members are
 * wrong. */
static void draw_clocks(struct sim *sim)
{
    struct sim_plan *plan = &sim->plan;
    bool some = world_chance(sim, STREAM_CLOCKS, SETTING_CLOCKS) && !sim->options.manual;
    if (some) plan->clocks_us = plan->election_us * DRAW_ONE(sim, STREAM_CLOCKS, 10, 50, 200);
    plan->clocks_of_few = world_chance(sim, STREAM_CLOCKS, 500) && plan->founders > 2;
}

void plan_draw(struct sim *sim)
{
    struct sim_plan *plan = &sim->plan;
    plan->founders = (unsigned)ONE_OF(sim, 3, 3, 3, 5, 5);
    /* the rest of the plan is unchanged */
    if (sim->options.nodes) plan->founders = sim->options.nodes;
    assert(plan->founders <= SIM_NODES_MAX);

    plan->spares = (unsigned)ONE_OF(sim, 1, 2, 3);
    if (!world_chance(sim, STREAM_PLAN, OPERATED) || sim->options.manual || !sim->extra)
        plan->spares = 0;
    plan->nodes = plan->founders + plan->spares;
    if (plan->nodes > SIM_NODES_MAX) plan->nodes = SIM_NODES_MAX;

    draw_settings(sim);
    draw_snapshots(sim);
    draw_network(sim);
    draw_disk_and_nodes(sim);
    draw_clients(sim);
    if (sim->options.clients) plan->clients = sim->options.clients;
    assert(plan->clients <= SIM_CLIENTS_MAX);

    draw_faults(sim);
    plan->safety_us =
        plan->election_us * world_draw_between(sim, STREAM_PLAN, 20, ONE_OF(sim, 60, 150, 500));
    if (sim->options.safety_us) plan->safety_us = sim->options.safety_us;
    plan->slowest_us = plan->election_us;

    draw_sluggish(sim);
    draw_clocks(sim);
    links_draw(sim);

    disable_disturbances(plan, sim->options.trim.disabled);
    plan->settings.state_bytes_max = sim->options.state_bytes_max;
    settings_change_apply(&sim->options.settings, &plan->settings);
    /* the checks compare all states; the extension turns this on to test it */
    plan->settings.compare_states = 0;
}

bool trim_leaves_out(const uint32_t *numbers, size_t count, bool only, uint64_t number)
{
    size_t low = 0, high = count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (numbers[middle] < number)
            low = middle + 1;
        else
            high = middle;
    }
    bool listed = low < count && numbers[low] == number;
    return listed != only;
}
