/* Puts a server together from its disk, its machine, its ports and a real host, and takes it apart
 * again. A process begins at START with what is on the disk, and only the disk survives it. */
#include "tools/sim/internal.h"

#include "base/memory.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

void node_init(struct sim *sim, unsigned number)
{
    struct sim_node *node = &sim->nodes[number];
    char id[16];
    if (sim->options.statefulset)
        snprintf(id, sizeof id, "pod-%u", number);
    else
        snprintf(id, sizeof id, "n%u", number + 1);
    *node = (struct sim_node){.sim = sim, .number = number};
    node->id = raft_id_of(id);
    snprintf(node->address, sizeof node->address, "10.0.0.%u:5001", number + 1);
    node_new_disk(node);
}

void node_new_disk(struct sim_node *node)
{
    disk_deinit(&node->disk);
    uint64_t incarnation = random_next(&node->sim->world.random[STREAM_NODES]) | 1;
    node->disk = (struct sim_disk){.incarnation = incarnation};
}

void node_deinit(struct sim_node *node)
{
    memory_free(node->peers);
    buffer_deinit(&node->labels);
    disk_deinit(&node->disk);
}

/* A process may start after a reboot, where the monotonic clock begins at another value. The
 * clock's rate belongs to the machine. */
static void begin_clock(struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (node->clock_rate_ppm == 0) {
        uint64_t drift = sim->plan.clock_drift_ppm;
        node->clock_rate_ppm = 1000000 - drift + world_draw(sim, STREAM_NODES, 2 * drift + 1);
        node->usual_rate_ppm = node->clock_rate_ppm;
    }
    node->clock_base_us = world_draw(sim, STREAM_NODES, 1000000000);
    node->clock_born_us = sim->world.now_us;
    node->clock_spent_us = 0;
}

void node_new_host(struct sim_node *node, struct host_options *options, struct settings *settings,
                   struct host_ports *ports, struct machine *machine)
{
    options->seed = random_next(&node->sim->world.random[STREAM_NODES]);
    node->host = host_new(options, settings, ports, machine);
}

/* Replaces --peers by --join with all other nodes. `addresses` has space for all nodes. */
static void set_join(const struct sim_node *node, struct host_options *options,
                     const char **addresses)
{
    options->peers = NULL;
    options->peer_count = 0;
    options->join = addresses;
    options->labels = buffer_slice(&node->labels);
    FOR_EACH_NODE (other, node->sim) {
        if (other != node) addresses[options->join_count++] = other->address;
    }
}

void node_on_start(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    if (node->host || node->held || node->abandoned || node->idle) return;
    node->boot_id++;
    begin_clock(node);
    if (!sim->extension->store->open(node)) {
        TRACE(sim, node, "does not start");
        node_restart(node);
        return;
    }
    COVER(sim, starts);
    trace_event(sim, TRACE_START, node->number, node->boot_id, node->disk.log.count);
    TRACE(sim, node, "starts (boot %u), term %" PRIu64 ", log %zu", node->boot_id,
          node->disk.hard_state.term, node->disk.log.count);
    RECORD(node->sim, node, start, .number = node->boot_id,
           .values = {node->disk.hard_state.term, node->disk.log.count});

    const char *peers[SIM_NODES_MAX];
    for (unsigned n = 0; n < sim->plan.nodes; n++)
        peers[n] = sim->nodes[n].address;
    struct host_options options = {
        .identity = {.incarnation = node->disk.incarnation, .cluster = node->disk.cluster},
        .address = node->address,
        .peers = peers,
        .peer_count = sim->plan.founders,
        .bundle = buffer_slice(&sim->bundle),
        .config = buffer_slice(&sim->config),
        .first_configuration = disk_configuration(&node->disk),
        .platform = {.lua = "5.4.4"},
        .consistency = node->disk.consistency,
        .apply_slice_us = (size_t)sim->plan.apply_slice_us,
    };
    memcpy(options.identity.id, node->id.text, sizeof options.identity.id);
    if (node->joins) set_join(node, &options, peers);
    struct host_ports ports = node_ports;
    ports.context = node;
    if (sim->options.policy) ports.policy = sim_policy_note;
    struct settings settings = sim->plan.settings;
    struct machine machine;
    machine_begin(&node->machine, node, &machine);
    sim->extension->new_host(node, &options, &settings, &ports, &machine);
    if (sim->options.front) node->front = sim->options.front->open(node);
    node_enter(node);
    sim->extension->store->start_host(node);
    node_leave(node);
}

/* The disk crashes first, because the writes under way are in the host's memory. */
void node_free_host(struct sim_node *node)
{
    disk_crash(node);
    sql_end_process(node);
    clients_node_died(node);
    admin_node_died(node);
    network_node_died(node);
    node->earlier_steps += host_counters(node->host).steps;
    if (node->front) node->sim->options.front->close(node->front);
    host_free(node->host);
    machine_end(&node->machine);
    sim_policy_reset(node, (struct slice){0});
    node->host = NULL;
    node->front = NULL;
}
