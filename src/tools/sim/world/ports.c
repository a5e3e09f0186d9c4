/* The ports of a simulated host. They trace each call, and pass it on to the disk, the network or
 * the clients. */
#include "tools/sim/internal.h"

#include "replicated/fsm/fsm.h"

#include <inttypes.h>

static uint64_t port_now_us(void *context)
{
    struct sim_node *node = context;
    struct sim *sim = node->sim;
    if (sim->plan.reading_clock_us > 0)
        node->clock_spent_us += world_draw(sim, STREAM_NODES, sim->plan.reading_clock_us + 1);
    return node_clock_us(node);
}

static uint64_t port_wall_ms(void *context)
{
    const struct sim_node *node = context;
    return node->sim->options.start_ms + node->sim->world.now_us / 1000 +
           (uint64_t)node->wall_offset_ms;
}

static void port_persist(void *context, const struct raft_persist *persist)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    trace_event(node->sim, TRACE_PERSIST, node->number, persist->sequence, persist->truncate_from);
    trace_mix(node->sim, persist->entry_count);
    TRACE(node->sim, node, "persist %" PRIu64 ": %s%s truncate %" PRIu64 " +%zu", persist->sequence,
          persist->has_hard_state ? "term and vote " : "",
          persist->has_hard_state ? persist->hard_state.vote.text : "", persist->truncate_from,
          persist->entry_count);
    RECORD(node->sim, node, persist, .number = persist->sequence,
           .values = {persist->truncate_from, persist->entry_count, persist->has_hard_state});
    clocks_note_persist(node, persist);
    disk_note_persist(node, persist);
}

static void port_bootstrap(void *context, struct slice configuration, uint64_t cluster)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    trace_event(node->sim, TRACE_BOOTSTRAP, node->number, cluster, configuration.size);
    TRACE(node->sim, node, "bootstraps cluster %" PRIx64, cluster);
    RECORD(node->sim, node, bootstrap, .number = 0);
    disk_note_bootstrap(node, configuration, cluster);
}

static void port_snapshot(void *context, const struct host_snapshot_job *job)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    trace_event(node->sim, TRACE_SNAPSHOT, node->number, (uint64_t)job->kind << 32 | job->token,
                job->meta.index);
    trace_mix(node->sim, job->offset ^ job->up_to << 20);
    disk_note_snapshot(node, job);
}

static void port_send(void *context, const struct raft_message *message)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    network_send(node, message);
}

static void port_consistency(void *context, enum host_consistency consistency)
{
    struct sim_node *node = node_port(context);
    if (node) node->disk.consistency = consistency;
}

static void port_timer(void *context, uint64_t at_us)
{
    struct sim_node *node = context;
    if (node->dying) return;
    node->timer_at_us = at_us;
    node->timer_generation++;
    if (at_us != 0) node_arm_timer(node);
}

static void port_reply(void *context, uint64_t request_id, const struct reply *reply)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    if (request_id >= SIM_ADMIN_IDS)
        admin_finish(node->sim, reply);
    else if (request_id == SIM_CONFIRMATION_ID)
        time_hold_reply(node, reply);
    else if (request_id >= SIM_FRONT_IDS && request_id < SIM_LIVE)
        node->sim->options.front->reply(node->front, request_id, reply);
    else
        clients_reply(node, request_id, reply);
}

static void port_role(void *context, enum raft_role role, raft_term term,
                      const struct raft_id *leader)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    trace_event(node->sim, TRACE_ROLE, node->number, (uint64_t)role, term);
    TRACE(node->sim, node, "is %s of term %" PRIu64 ", leader %s", raft_role_name(role), term,
          leader->text);
    RECORD(node->sim, node, role, .peer = record_node_number(node->sim, leader) - 1, .number = term,
           .values = {role});
}

static void port_loaded(void *context, struct slice bundle, struct slice config)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    sim_policy_reset(node, bundle);
    if (node->front) node->sim->options.front->loaded(node->front, bundle, config);
}

/* A host stops when all its writes are done, unless that takes longer than the stop timeout. */
static void port_stopped(void *context)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    size_t writes = 0;
    for (size_t i = 0; i < node->disk.count; i++) {
        enum sim_disk_op_kind kind = node->disk.ops[i].kind;
        if (kind == DISK_PERSIST || kind == DISK_BOOTSTRAP) writes++;
    }
    trace_event(node->sim, TRACE_STOP, node->number, writes, 0);
    uint64_t took_us = node_clock_us(node) - node->stop_began_us;
    if (node->stopping && writes > 0 && took_us < node->sim->plan.settings.stop_timeout_ms * 1000)
        violation_report(node->sim, node, "stop_drains", "stopped with %zu writes under way",
                         writes);
    node->stopped = true;
}

/* A host may give up after its disk has failed, its VM has run out of memory, or the cluster has
 * not let it join. Any other fatal error is a bug. */
static void port_fatal(void *context, const struct error *error)
{
    struct sim_node *node = context;
    if (node->dying) return;
    trace_event(node->sim, TRACE_FATAL, node->number, error->code, 0);
    TRACE(node->sim, node, "gives up: %s", error->text);
    RECORD(node->sim, node, fatal, .number = (uint64_t)error->code, .text = error->text);
    bool exhausted = node->machine.fsm && fsm_exhausted(node->machine.fsm);
    if (exhausted) COVER(node->sim, fsm_exhausted);
    bool denied = node->joins && !node->disk.configuration &&
                  (error->code == ERROR_MEMBERSHIP_DENIED || error->code == ERROR_WIPED ||
                   error->code == ERROR_BAD_REQUEST);
    if (denied) node->denied = *error;
    if (!node->expects_fatal && !exhausted && !denied)
        violation_report(node->sim, node, "fatal", "%s: %s", error_name(error->code), error->text);
    node->dying = true;
}

/* A host must not report a divergence. The extension replaces this port in runs that cause one. */
static void port_event(void *context, enum event_type type, struct slice data)
{
    struct sim_node *node = context;
    if (node->front) node->sim->options.front->event(node->front, type, data);
    if (type == EVENT_DIVERGENCE && !node->dying)
        violation_report(node->sim, node, "divergence_true",
                         "reports a divergence, although its state is right");
}

static void port_log(void *context, enum log_level level, const char *component, const char *text)
{
    (void)component;
    struct sim_node *node = context;
    TRACE(node->sim, node, "log %s: %s", log_level_name(level), text);
    RECORD(node->sim, node, log, .values = {(uint64_t)level}, .text = text);
}

const struct host_ports node_ports = {
    .now_us = port_now_us,
    .wall_ms = port_wall_ms,
    .persist = port_persist,
    .bootstrap = port_bootstrap,
    .log_read = disk_note_read,
    .snapshot = port_snapshot,
    .tables = sql_note,
    .look_up = sql_read_rows,
    .select = selects_note,
    .cancel_select = selects_note_cancel,
    .send = port_send,
    .forward = network_forward,
    .forward_reply = network_forward_reply,
    .send_state_note = network_send_state_note,
    .send_clock_request = network_send_clock_request,
    .peers = network_peers,
    .store_consistency = port_consistency,
    .event = port_event,
    .timer = port_timer,
    .reply = port_reply,
    .role = port_role,
    .loaded = port_loaded,
    .stopped = port_stopped,
    .fatal = port_fatal,
    .log = port_log,
};
