/*
 * One server: a real host between virtual ports. A process begins at START with what is on the
 * disk, and ends in a crash, a stop or a fatal error; only the disk survives.
 *
 * A crash can happen between any two port calls. It is armed with a count; from that call on the
 * ports do nothing, as if the process had ended while carrying out its effects. What the host
 * computes after that is ignored.
 */
#include "sim/internal.h"

#include "base/memory.h"
#include "script/fsm/fsm.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define RESTART_MIN_US 1000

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

/* A supervisor restarts the process after a while, unless its data is damaged. */
static void restart(struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (node->held || node->abandoned || sim->phase == PHASE_OVER) return;
    uint64_t max = node->restarts_at_once ? RESTART_MIN_US : sim->plan.restart_max_us;
    node->restarts_at_once = false;
    node_start_after(node, draw_between(sim, STREAM_NODES, RESTART_MIN_US, max));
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

void node_end_process(struct sim_node *node)
{
    struct sim *sim = node->sim;
    trace_event(sim, TRACE_CRASH, node->number, node->boot_id, node->stopped);
    TRACE(sim, node, "%s", node->stopped ? "has stopped" : "has died");
    if (node->stopped)
        RECORD(sim, node, stopped, .number = node->boot_id);
    else
        RECORD(sim, node, crash, .number = node->boot_id,
               .text = node->dying && !node->expects_fatal ? "in the middle of its effects" : NULL);
    sim->extension->free_host(node);
    node->role = RAFT_FOLLOWER;
    node->term = node->checked = 0;
    node->leader_refused = false;
    node->dying = node->stopping = node->stopped = node->iteration_scheduled = node->expects_fatal =
        false;
    node->crash_after = 0;
    node->hold = (struct sim_hold){0};
    node->paused_until_us = 0;
    node->timer_generation++;
    node->timer_at_us = 0;
    if (sim->options.manual) node->held = true;
    restart(node);
}

void node_deinit(struct sim_node *node)
{
    memory_free(node->peers);
    buffer_deinit(&node->labels);
    disk_deinit(&node->disk);
}

void node_start_after(struct sim_node *node, uint64_t delay_us)
{
    world_push_to(node, delay_us, EVENT_START, 0);
}

/* A process may start after a reboot, where the monotonic clock begins at another value. The
 * clock's rate belongs to the machine. */
static void begin_clock(struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (node->clock_rate_ppm == 0) {
        uint64_t drift = sim->plan.clock_drift_ppm;
        node->clock_rate_ppm = 1000000 - drift + draw(sim, STREAM_NODES, 2 * drift + 1);
        node->usual_rate_ppm = node->clock_rate_ppm;
    }
    node->clock_base_us = draw(sim, STREAM_NODES, 1000000000);
    node->clock_born_us = sim->world.now_us;
    node->clock_spent_us = 0;
}

static uint64_t port_now_us(void *context)
{
    struct sim_node *node = context;
    struct sim *sim = node->sim;
    if (sim->plan.reading_clock_us > 0)
        node->clock_spent_us += draw(sim, STREAM_NODES, sim->plan.reading_clock_us + 1);
    return node_clock_us(node);
}

static uint64_t port_wall_ms(void *context)
{
    const struct sim_node *node = context;
    return node->sim->options.start_ms + node->sim->world.now_us / 1000 +
           (uint64_t)node->wall_offset_ms;
}

struct sim_node *node_port(void *context)
{
    struct sim_node *node = context;
    if (node->dying) return NULL;
    if (node->crash_after > 0 && --node->crash_after == 0) {
        COVER(node->sim, crashes);
        COVER(node->sim, crashes_midway);
        TRACE(node->sim, node, "crashes in the middle of its effects");
        node->dying = true;
        return NULL;
    }
    return node;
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

/* The delay is one microsecond more than the clock's rate gives, so that rounding never makes the
 * timer early. */
static void set_timer(struct sim_node *node)
{
    uint64_t now = node_clock_us(node), at_us = node->timer_at_us;
    uint64_t delay = at_us <= now ? 0 : (at_us - now) * 1000000 / node->clock_rate_ppm + 1;
    world_push_to(node, delay, EVENT_TIMER, ++node->timer_generation);
}

static void port_timer(void *context, uint64_t at_us)
{
    struct sim_node *node = context;
    if (node->dying) return;
    node->timer_at_us = at_us;
    node->timer_generation++;
    if (at_us != 0) set_timer(node);
}

static void port_reply(void *context, uint64_t request_id, const struct reply *reply)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    if (request_id >= SIM_ADMIN_IDS)
        admin_finish(node->sim, reply);
    else if (request_id == SIM_CONFIRMATION_ID)
        holds_reply(node, reply);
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
        violate(node->sim, node, "stop_drains", "stopped with %zu writes under way", writes);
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
        violate(node->sim, node, "fatal", "%s: %s", error_name(error->code), error->text);
    node->dying = true;
}

/* A host must not report a divergence. The extension replaces this port in runs that cause one. */
static void port_event(void *context, enum event_type type, struct slice data)
{
    struct sim_node *node = context;
    if (node->front) node->sim->options.front->event(node->front, type, data);
    if (type == EVENT_DIVERGENCE && !node->dying)
        violate(node->sim, node, "divergence_true",
                "reports a divergence, although its state is right");
}

static void port_log(void *context, enum log_level level, const char *text)
{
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
        restart(node);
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

static void end_of_call(struct sim_node *node)
{
    node->inside = false;
    if (node->dying || node->stopped) {
        node_end_process(node);
        return;
    }
    node->sim->extension->check(node);
    if (host_raft(node->host)) {
        struct raft_status status = node_status(node);
        node->role = status.role;
        node->term = status.term;
        holds_see_host(node);
    }
    record_state(node);
}

static void end_iteration(struct sim_node *node)
{
    node->inside = true;
    bool more = host_iterate(node->host);
    if (node->front && !node->dying) more |= node->sim->options.front->poll(node->front);
    end_of_call(node);
    if (!more || !node->host || node->iteration_scheduled || node->sim->over) return;
    node->iteration_scheduled = true;
    world_push_to(node, 20, EVENT_ITERATION, 0);
}

void node_on_iteration(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    node->iteration_scheduled = false;
    trace_event(sim, TRACE_TURN, node->number, 0, 0);
    end_iteration(node);
}

void node_on_timer(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    if (event->number != node->timer_generation) return; /* the timer was set again since */
    trace_event(sim, TRACE_TIMER, node->number, node_clock_us(node), 0);
    node->timer_at_us = 0;
    node_enter(node);
    host_timer(node->host);
    node_leave(node);
}

void node_on_front(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    node_enter(node);
    sim->options.front->resume(node->front, event->number, event->data);
    blob_unref(event->data);
    node_leave(node);
}

void node_on_kill(struct sim *sim, struct sim_event *event)
{
    node_crash(&sim->nodes[event->node]);
}

bool node_up(const struct sim_node *node)
{
    return node->host && !node->dying;
}

bool node_paused(const struct sim_node *node)
{
    return node->paused_until_us > node->sim->world.now_us;
}

void node_enter(struct sim_node *node)
{
    assert(node->host && !node->inside && !node->dying);
    node->inside = true;
}

/* The event loop iteration ends at once or a little later, so that several events may share one, as
 * on a real loop. */
void node_leave(struct sim_node *node)
{
    struct sim *sim = node->sim;
    end_of_call(node);
    if (!node->host || node->iteration_scheduled || sim->over) return;
    if (sim->plan.iteration_max_us == 0) {
        end_iteration(node);
        return;
    }
    node->iteration_scheduled = true;
    uint64_t delay = draw(sim, STREAM_NODES, sim->plan.iteration_max_us + 1);
    world_push_to(node, delay, EVENT_ITERATION, 0);
}

void node_crash(struct sim_node *node)
{
    if (!node->host) return;
    COVER(node->sim, crashes);
    node_end_process(node);
}

uint64_t node_clock_us(const struct sim_node *node)
{
    uint64_t lived = node->sim->world.now_us - node->clock_born_us;
    return node->clock_base_us + lived * node->clock_rate_ppm / 1000000 + node->clock_spent_us;
}

/* The clock continues from its present value; a pending timer moves with the new rate. */
void node_clock_rate(struct sim_node *node, uint64_t rate_ppm)
{
    node->rate_change++;
    if (node->clock_rate_ppm == 0) return; /* the node has never been up */
    uint64_t now = node_clock_us(node);
    node->clock_base_us = now - node->clock_spent_us;
    node->clock_born_us = node->sim->world.now_us;
    node->clock_rate_ppm = rate_ppm ? rate_ppm : node->usual_rate_ppm;
    if (node->host && node->timer_at_us) set_timer(node);
}

struct sim_node *node_find(struct sim *sim, const struct raft_id *id)
{
    FOR_EACH_NODE (node, sim) {
        if (raft_id_equal(&node->id, id)) return node;
    }
    return NULL;
}

struct sim_node *node_leading(struct sim *sim)
{
    struct sim_node *leader = NULL;
    FOR_EACH_NODE (node, sim) {
        if (!node_up(node) || node->role != RAFT_LEADER) continue;
        if (!leader || node->term > leader->term) leader = node;
    }
    return leader;
}

struct sim_node *node_draw(struct sim *sim, enum sim_stream stream,
                           bool (*suits)(const struct sim_node *node))
{
    struct sim_node *found[SIM_NODES_MAX];
    size_t count = 0;
    FOR_EACH_NODE (node, sim) {
        if (suits(node)) found[count++] = node;
    }
    return count > 0 ? found[draw(sim, stream, count)] : NULL;
}

struct raft_status node_status(const struct sim_node *node)
{
    struct raft_status status;
    raft_status(host_raft(node->host), &status);
    return status;
}
