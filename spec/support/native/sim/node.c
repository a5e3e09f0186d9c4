/*
 * What the extension puts between a node's host and the simulator. Each port here checks what the
 * host asks for, and then calls the simulator's port of the same name.
 */
#include "native/sim/extension.h"

/* Returns the node, or null if its process has crashed or will crash at this port call. The
 * simulator's port counts the call (node_port). */
static struct sim_node *acting(void *context)
{
    struct sim_node *node = context;
    return node->dying || node->crash_after == 1 ? NULL : node;
}

/* A node whose leader seems to be gone is still bound by its promise to that leader. */
static void see_rejection(struct sim_node *node)
{
    if (!node->leader_refused) return;
    const struct settings *settings = host_settings(node->host);
    node->leader_refused = false;
    if (settings->lease_reads)
        node->extra->checker.bound_us =
            node->extra->checker.heard_us + settings->election_timeout_ms * 1000;
}

static void port_persist(void *context, const struct raft_persist *persist)
{
    if (acting(context)) {
        check_persist(context, persist);
        disk_see_persist(context, persist);
    }
    node_ports.persist(context, persist);
}

static void port_bootstrap(void *context, struct slice configuration, uint64_t cluster)
{
    if (acting(context)) check_bootstrap(context, configuration);
    node_ports.bootstrap(context, configuration, cluster);
}

static void port_snapshot(void *context, const struct host_snapshot_job *job)
{
    struct sim_node *node = acting(context);
    if (node) check_snapshot_job(node, job);
    if (node && job->kind == HOST_SNAPSHOT_COMPACT && job->up_to > node->disk.extra->released)
        node->disk.extra->released = job->up_to;
    node_ports.snapshot(context, job);
}

static void port_select(void *context, const struct host_select *select)
{
    if (acting(context)) rows_selected(context, select);
    node_ports.select(context, select);
}

static void port_send(void *context, const struct raft_message *message)
{
    see_rejection(context);
    if (acting(context)) check_send(context, message);
    node_ports.send(context, message);
}

static void port_forward(void *context, const struct raft_id *to, uint64_t request_id,
                         const struct request *request)
{
    if (acting(context)) handoffs_see_request(context, to, request_id, request);
    node_ports.forward(context, to, request_id, request);
}

static void port_forward_reply(void *context, const struct raft_id *to, uint64_t request_id,
                               const struct reply *reply)
{
    if (acting(context)) handoffs_see_reply(context, to, request_id, reply);
    node_ports.forward_reply(context, to, request_id, reply);
}

/* Nobody reads the replies to an operator's choice of a state. */
static void port_reply(void *context, uint64_t request_id, const struct reply *reply)
{
    if (request_id <= SIM_ADMIN_IDS) {
        node_ports.reply(context, request_id, reply);
        return;
    }
    if (!node_port(context)) return;
    if (request_id < SIM_SKIPS)
        sim_admin_reply(context, request_id, reply);
    else if (request_id < SIM_CHOICES)
        crash_loop_reply(context, request_id, reply);
}

static void port_role(void *context, enum raft_role role, raft_term term,
                      const struct raft_id *leader)
{
    bool acts = acting(context);
    node_ports.role(context, role, term, leader);
    if (acts) check_role(context, role, term);
}

static void port_loaded(void *context, struct slice bundle, struct slice config)
{
    struct sim_node *node = acting(context);
    if (node) node->extra->app = versions_find(node->sim, bundle);
    node_ports.loaded(context, bundle, config);
}

/* A host that stops without being asked to must have been removed from the cluster. */
static void port_stopped(void *context)
{
    struct sim_node *node = acting(context);
    if (node && !node->stopping) check_removed(node);
    node_ports.stopped(context);
}

/* A host may also give up when it is rejected while joining, because its previous incarnation is
 * still a member or because of a policy. The only voter gives up if its state is damaged, and
 * any node does if its state diverges during a replay. */
static void port_fatal(void *context, const struct error *error)
{
    struct sim_node *node = context;
    if (node->dying) return;
    if (error->code == ERROR_CORRUPT) node->extra->rejected = true;
    bool joins = node->extra->spare && !node->disk.configuration;
    bool damaged = error->code == ERROR_INTERNAL && node->extra->machine.damaged;
    bool replay_differs = error->code == ERROR_VERSION && node->extra->machine.skew;
    bool still_member = error->code == ERROR_WIPED && joins && node->extra->previous_count > 0;
    bool denied = error->code == ERROR_MEMBERSHIP_DENIED && joins &&
                  node->sim->extra->drawn.policy != SIM_POLICY_NONE;
    bool is_skipped = error->code == ERROR_UNAVAILABLE &&
                      node->sim->extra->crash_loop.number != 0 &&
                      host_applied(node->host).index + 1 == node->sim->extra->crash_loop.index;
    if (damaged || replay_differs || still_member || denied || is_skipped ||
        levels_may_stop(node, error))
        node->expects_fatal = true;
    node_ports.fatal(node, error);
}

/* The hash of a wrong state would rightly stop the next process, so it is dropped here, as an
 * operator would delete it. A right state must never stop at a recorded hash. */
static void store_hash(void *context, const struct host_last_hash *record)
{
    struct sim_node *node = context;
    if (node->dying) return;
    static const struct host_last_hash none;
    node->disk.extra->last_hash = machine_is_wrong(node) ? none : *record;
}

static void wrap_ports(const struct sim *sim, struct host_ports *ports)
{
    ports->persist = port_persist;
    ports->bootstrap = port_bootstrap;
    ports->snapshot = port_snapshot;
    ports->select = port_select;
    ports->look_up = rows_look_up;
    ports->send = port_send;
    ports->forward = port_forward;
    ports->forward_reply = port_forward_reply;
    ports->reply = port_reply;
    ports->role = port_role;
    ports->loaded = port_loaded;
    ports->stopped = port_stopped;
    ports->fatal = port_fatal;
    ports->applying = crash_loop_applying;
    ports->store_halt = crash_loop_store_halt;
    ports->store_hash = store_hash;
    if (sim->extra->drawn.policy != SIM_POLICY_NONE) ports->policy = policy_note;
    if (sim->extra->drawn.long_calls > 0 || sim->extra->drawn.slow_nodes != 0)
        ports->background = long_calls_start;
    ports->background_wait = long_calls_wait;
    if (sim->extra->drawn.small_disks) ports->measure_disk = disk_note_measure;
}

/* A spare starts with --join, and a member may start without --peers. Once a node has moved,
 * members are started with the present addresses of all nodes. `join` has space for all nodes. */
static void choose_peers(struct sim_node *node, struct host_options *options, const char **join)
{
    struct sim *sim = node->sim;
    bool listed =
        !node->extra->spare && (!node->disk.configuration || world_chance(sim, STREAM_NODES, 500));
    unsigned join_count = node->extra->spare ? operators_join_addresses(node, join) : 0;
    if (sim->extra->moved && node->disk.configuration) {
        options->peer_count = sim->plan.nodes;
    } else if (!listed) {
        options->peers = NULL;
        options->peer_count = 0;
        options->join = join_count > 0 ? join : NULL;
        options->join_count = join_count;
    }
}

void extension_new_host(struct sim_node *node, struct host_options *options,
                        struct settings *settings, struct host_ports *ports,
                        struct machine *machine)
{
    struct sim *sim = node->sim;
    const char *join[SIM_NODES_MAX];
    if (!node->joins) choose_peers(node, options, join);
    options->crash_marker = crash_loop_marker(node);
    options->last_hash = node->disk.extra->last_hash;
    *settings = settings_draw_for_boot(sim);
    levels_boot(node, &options->platform);
    wrap_ports(sim, ports);
    if (!node->machine.fsm) registers_new(node, &node->machine.inner);
    machine_check(&node->machine, machine);
    if (!sim->options.workload) restores_checker(machine);
    sim->extra->ports = *ports;
    sim->extra->machine = *machine;
    if (sim->plan.settings.compare_states) divergence_boot(ports, machine);
    node_new_host(node, options, settings, ports, machine);
}

void extension_check(struct sim_node *node)
{
    see_rejection(node);
    check_node(node);
    if (node->disk.tables.store) rows_offered(node);
}

void extension_free_host(struct sim_node *node)
{
    struct sim *sim = node->sim;
    void *registers = node->machine.fsm ? NULL : node->machine.inner.context;
    ledger_follow(node); /* other clients may yet see what it applied in its last call */
    for (unsigned client = 0; client < sim->plan.clients && !sim->options.manual; client++) {
        clients_lose(node, sim->clients.waits_for[client]);
        if (sim->clients.retrying[client]) retrying_lose(node, client);
    }
    sim_admin_node_died(node);
    node_free_host(node);
    if (registers) registers_free(registers);
    if (!node->extra->is_old) node->extra->new_ended_us = sim->world.now_us;
    node->extra->app = 0;
    node->extra->checker = (struct sim_checker){0};
    node->extra->machine = (struct extension_machine){0};
    crash_loop_process_ended(node);
    handoffs_process_ended(node);
    rows_damage(node);
    bool removed = node->stopped && !node->stopping;
    if (removed && !sim->options.manual) operators_retire(node);
}
