/* One run: its start, the loop that dispatches events, and the clean-up, after which no payload may
 * be left. */
#include "tools/sim/sim.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/tables/tables.h"
#include "tools/sim/internal.h"

#include <assert.h>

/* A cluster driven by hand is healthy, except for the faults that are asked for. */
#define MANUAL_DISABLED  (~(1u << SIM_DISTURBANCE_jitter | 1u << SIM_DISTURBANCE_drift))
#define DEFAULT_START_MS 1700000000000u

struct sim *sim_new(const struct sim_options *options)
{
    struct sim *sim = memory_zero(1, sizeof *sim);
    sim->options = *options;
    if (options->manual) sim->options.trim.disabled |= MANUAL_DISABLED;
    if (options->start_ms == 0) sim->options.start_ms = DEFAULT_START_MS;
    sim->result.ok = true;
    sim->blobs_before = blob_count();
    sim->extension = options->extension;
    sim->extra = options->extra;

    world_init(&sim->world, options->seed);
    buffer_append_slice(&sim->bundle, options->bundle);
    buffer_append_slice(&sim->config, options->config);
    if (sim->config.size == 0) mp_write_map(&sim->config, 0);

    sim->extension->plan(sim);
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        node_init(sim, n);
        if (n < sim->plan.founders)
            node_start_after(&sim->nodes[n], world_draw(sim, STREAM_NODES, sim->plan.election_us));
    }

    sim->network.stranded = SIM_NOBODY;
    sim->extension->begin(sim);
    if (!options->manual) world_push(&sim->world, sim->plan.safety_us, EVENT_PHASE, 0);
    return sim;
}

void sim_begin(struct sim *sim)
{
    if (sim->options.manual) return;
    if (sim->plan.backlog_max_us > 0) COVER(sim, with_slow_links);
    clients_begin(sim);
    faults_begin(sim);
    admin_begin(sim);
    clocks_begin(sim);
}

/* Frees the data of an event that is not handled. */
static void discard(const struct sim_event *event)
{
    if (event->kind == EVENT_DELIVER)
        network_packet_drop(event->data);
    else if (event->kind == EVENT_DISK_REPORT)
        disk_report_free(event->data);
    else
        blob_unref(event->data);
}

static const struct {
    void (*handle)(struct sim *sim, struct sim_event *event);
    bool waits;
} event_kinds[EVENT_EXTENSION + 1] = {
#define X(kind, handle, waits) [EVENT_##kind] = {handle, waits},
    SIM_EVENT_TABLE(X)
#undef X
};

void sim_handle(struct sim *sim, struct sim_event *event)
{
    assert(event->kind < EVENT_EXTENSION);
    event_kinds[event->kind].handle(sim, event);
}

static void dispatch(struct sim *sim, struct sim_event *event)
{
    const struct sim_node *node = &sim->nodes[event->node];
    bool dead = !node->host && event->kind != EVENT_START;
    bool waits = event->kind > EVENT_EXTENSION || event_kinds[event->kind].waits;
    if (event->boot_id != 0 && (event->boot_id != node->boot_id || dead))
        discard(event);
    else if (waits && node->host && node_paused(node))
        world_defer(&sim->world, event, node->paused_until_us);
    else
        sim->extension->handle(sim, event);
}

bool sim_advance(struct sim *sim, uint64_t until_us)
{
    record_changes(sim); /* the test kit may have changed something */
    struct sim_event event;
    while (!sim->over && world_pop(&sim->world, until_us, &event)) {
        sim->result.events++;
        dispatch(sim, &event);
        record_changes(sim);
        if (sim->options.steps_max && (sim->result.events & 63) == 0 &&
            sim_steps(sim) >= sim->options.steps_max) {
            sim->result.cut = true;
            sim->over = true;
        }
    }
    assert(sim->over || until_us != UINT64_MAX);
    return !sim->over;
}

void sim_end(struct sim *sim)
{
    FOR_EACH_NODE (node, sim) {
        if (node->host) node_end_process(node);
    }
    FOR_EACH_NODE (node, sim)
        node_deinit(node);
}

void sim_finish(struct sim *sim, struct sim_result *result)
{
    if (sim->options.changed && sim->result.ok)
        sim->options.changed(sim->options.context, 0, (struct slice){0}, (struct slice){0});
    sim->over = true;
    record_changes(sim);
    clients_end(sim);
    sim_so_far(sim);

    sim->phase = PHASE_OVER;
    sim->extension->end(sim);
    struct sim_event event;
    while (world_pop(&sim->world, UINT64_MAX, &event))
        discard(&event);
    sim->result.trace_hash = sim->world.trace_hash;

    memory_free(sim->world.heap);
    clients_deinit(sim);
    tables_writer_free(sim->rows.store);
    sql_deinit(&sim->rows);
    buffer_deinit(&sim->admin.bundle);
    buffer_deinit(&sim->admin.body);
    buffer_deinit(&sim->admin.reply);
    buffer_deinit(&sim->struck);
    memory_free(sim->history.records);
    buffer_deinit(&sim->bundle);
    buffer_deinit(&sim->config);

    /* Another cluster may exist beside this one, and hold payloads. */
    if (!sim->options.manual && blob_count() != sim->blobs_before)
        violation_report(sim, NULL, "payload_left", "%zu payloads are left at shutdown",
                         blob_count() - sim->blobs_before);

    if (result) *result = sim->result;
    memory_free(sim);
}

const struct sim_result *sim_so_far(struct sim *sim)
{
    struct sim_result *result = &sim->result;
    result->nodes = sim->plan.founders;
    result->steps = sim_steps(sim);
    result->virtual_us = sim->world.now_us;
    result->election_us = sim->plan.election_us;
    result->safety_us = sim->plan.safety_us;
    result->trace_hash = sim->world.trace_hash;
    return result;
}
