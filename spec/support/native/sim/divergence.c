/*
 * Replicas that diverge, one at a time, and what must follow.
 *
 * The checked machine (checks/machine.c) shows its host a wrong state, while the checks still
 * see the right one. A state that was computed differently has another hash, which its snapshots
 * keep across restarts. A damaged state has the right hash, and contents that do not match it. Once
 * a node knows of a difference, every reply of its machine is wrong, so replies.c catches each one
 * that reaches a client.
 *
 * Nodes compare their states in a fifth of the seeds, and up to four times one of them goes wrong.
 * No other node may be blamed (`divergence_true`). A healed cluster must find it within eight
 * election timeouts (`divergence_found`), and from then on no reply and no snapshot of that state
 * may leave the node (`divergence_contained`). An operator settles disputes.
 */
#include "native/sim/extension.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"

#define COMPARING      5 /* one seed in so many */
#define SKEW           UINT64_C(0x6472696674656421)
#define STRIKES_MAX    4
#define FOUND_TIMEOUTS 8 /* election timeouts, in a cluster that is otherwise in order */

void divergence_draw(struct sim *sim)
{
    const struct sim_options *options = &sim->options;
    bool drawn = (options->seed + 1) % COMPARING == 0 && !options->workload &&
                 !sim->extra->options.copies && !options->manual;
    sim->plan.settings.compare_states = drawn || sim->extra->options.divergence;
    sim->extra->divergence.strikes = (unsigned)world_draw(sim, STREAM_DIVERGENCE, STRIKES_MAX + 1);
}

void divergence_begin(struct sim *sim)
{
    if (sim->plan.settings.compare_states)
        world_push(&sim->world, sim->plan.election_us, EVENT_EXTENSION, 0)->number =
            EXTENSION_DIVERGENCE;
}

/* ---- wrong states ---- */

bool divergence_taints(const struct sim *sim, uint64_t state_hash)
{
    for (size_t i = 0; i < sim->extra->divergence.taint_count; i++) {
        if (sim->extra->divergence.taints[i] == state_hash) return true;
    }
    return false;
}

static void divergence_see_snapshot(struct sim_node *node, uint64_t state_hash)
{
    struct sim_divergence *divergence = &node->sim->extra->divergence;
    if (!node->extra->machine.skew || divergence_taints(node->sim, state_hash)) return;
    divergence->taints = memory_grow(divergence->taints, divergence->taint_count,
                                     &divergence->taint_capacity, sizeof *divergence->taints);
    divergence->taints[divergence->taint_count++] = state_hash;
}

static bool is_known(const struct sim_node *node)
{
    return (node->disk.extra->knows_divergence && node->extra->machine.skew) ||
           host_consistency(node->host) != HOST_CONSISTENT;
}

static void divergence_spoil(struct sim_node *node, struct buffer *reply)
{
    if (machine_is_wrong(node) && is_known(node)) reply->data[reply->size - 1] ^= 1;
}

/* Returns the node whose state is wrong in memory or on its disk, or that is not back in service;
 * null: none. */
static struct sim_node *afflicted(struct sim *sim)
{
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        struct sim_node *node = &sim->nodes[n];
        bool stored = node->disk.consistency == HOST_DIVERGED ||
                      divergence_taints(sim, node->disk.snapshots.meta.state_hash);
        bool out = node->host && host_consistency(node->host) > HOST_DISPUTED;
        if (!node->wiped && (stored || out || machine_is_wrong(node))) return node;
    }
    return NULL;
}

bool divergence_is_open(struct sim *sim)
{
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (sim->nodes[n].host && is_known(&sim->nodes[n])) return true;
    }
    return afflicted(sim) != NULL;
}

/* ---- checks ---- */

/* A node that has not received its promotion yet rightly believes the only voter that it knows. */
static bool knows_only_wrong_voters(struct sim_node *node)
{
    const struct raft_configuration *configuration = node_status(node).configuration;
    for (size_t i = 0; i < configuration->server_count; i++) {
        const struct raft_server *server = &configuration->servers[i];
        if (server->role == RAFT_VOTER && !machine_is_wrong(node_find(node->sim, &server->id)))
            return false;
    }
    return true;
}

static void divergence_see_event(void *context, enum event_type type, struct slice data)
{
    struct sim_node *node = context;
    struct sim *sim = node->sim;
    (void)data;
    if (type != EVENT_DIVERGENCE || node->dying) return;
    enum host_consistency consistency = host_consistency(node->host);
    if (consistency == HOST_DISPUTED) COUNT(sim, divergences_disputed);
    if (consistency == HOST_REPAIRED) COUNT(sim, divergences_repaired);
    if (consistency == HOST_DIVERGED) COUNT(sim, divergences_found);
    if (consistency == HOST_DIVERGED && node->extra->machine.skew)
        node->disk.extra->knows_divergence = true;
    if (consistency == HOST_DIVERGED && !machine_is_wrong(node) && knows_only_wrong_voters(node)) {
        sim->result.cut = sim->over = true; /* as in divergence_see_node */
        return;
    }
    /* A restart may put the chosen node right before the others hear of it. They follow the
     * operator all the same. */
    bool ordered = sim->extra->counts.divergences_chosen > 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++)
        ordered = ordered && !machine_is_wrong(&sim->nodes[n]);
    if (consistency == HOST_DIVERGED ? !machine_is_wrong(node) && !ordered
                                     : sim->extra->counts.divergences == 0)
        violation_report(sim, node, "divergence_true", "is %s, and its state is right",
                         host_consistency_name(consistency));
}

bool divergence_settled(struct sim_node *node)
{
    struct sim *sim = node->sim;
    bool unseen = machine_is_wrong(node) && !is_known(node);
    if (!unseen) return !is_known(node);
    if (node->extra->machine.unseen_us == 0) node->extra->machine.unseen_us = sim->world.now_us;
    if (sim->world.now_us - node->extra->machine.unseen_us > FOUND_TIMEOUTS * sim->plan.slowest_us)
        violation_report(sim, node, "divergence_found",
                         "has applied everything, and still serves from a wrong state");
    return false;
}

/* ---- the fault, and the operator ---- */

static bool may_diverge(const struct sim_node *node)
{
    return node_up(node) && node->machine.loaded && host_ready(node->host);
}

static void strike(struct sim *sim)
{
    bool leader = world_chance(sim, STREAM_DIVERGENCE, 300);
    struct sim_node *node =
        leader ? node_leading(sim) : node_draw(sim, STREAM_DIVERGENCE, may_diverge);
    if (!node || !may_diverge(node)) return;
    sim->extra->divergence.strikes--;
    node->extra->machine.damaged = world_chance(sim, STREAM_DIVERGENCE, 300);
    node->extra->machine.skew = node->extra->machine.damaged ? 0 : SKEW;
    node->extra->machine.audits = host_divergence(node->host)->audits;
    COUNT(sim, divergences);
    TRACE(sim, node, "its state %s", node->extra->machine.damaged ? "is damaged" : "diverges");
    divergence_see_node(node);
}

/* Draws a voter of this node's configuration whose state is right, and that needs no snapshot from
 * it; null: none. */
static const struct sim_node *right_voter(struct sim_node *node)
{
    struct sim *sim = node->sim;
    unsigned first = (unsigned)world_draw(sim, STREAM_DIVERGENCE, sim->plan.nodes);
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *other = &sim->nodes[(first + n) % sim->plan.nodes];
        const struct raft_server *server =
            configuration_names(node_status(node).configuration, other);
        bool follows = !other->wiped && other->disk.log.count >= node->disk.snapshots.base;
        if (server && server->role == RAFT_VOTER && follows && other != afflicted(sim))
            return other;
    }
    return NULL;
}

/* If operators have removed every other voter that had the data, only the wrong state is left. The
 * run ends. */
void divergence_see_node(struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (node->extra->machine.damaged && !is_known(node) &&
        host_divergence(node->host)->audits > node->extra->machine.audits + 1)
        violation_report(sim, node, "divergence_found",
                         "has audited a damaged state, and still serves from it");
    if (sim->extra->counts.divergences == 0 || node != afflicted(sim) || right_voter(node)) return;
    sim->result.cut = sim->over = true;
}

static void choose(struct sim_node *leader)
{
    const struct sim_node *chosen = right_voter(leader);
    struct buffer body = {0};
    if (!chosen) return;
    mp_write_array(&body, 2);
    mp_write_text(&body, "choose");
    struct mp_map arguments = mp_map_begin(&body);
    mp_put_text(&arguments, "id", chosen->id.text);
    node_enter(leader);
    host_submit(leader->host, SIM_CHOICES + COUNT(leader->sim, divergences_chosen),
                &(struct request){.kind = REQUEST_ADMIN, .body = buffer_slice(&body)});
    node_leave(leader);
    buffer_deinit(&body);
}

void divergence_on_event(struct sim *sim)
{
    struct sim_node *leader = node_leading(sim);
    bool disputed =
        leader && !node_paused(leader) && host_consistency(leader->host) == HOST_DISPUTED;
    if (divergence_is_open(sim)) sim->extra->divergence.open_us = sim->world.now_us;
    /* Notes about the last divergence must have arrived, or they would speak for the next one,
     * which has the same hashes. */
    bool past = sim->world.now_us >
                sim->extra->divergence.open_us + sim->plan.late_max_us + 2 * sim->plan.slowest_us;
    bool acts = world_chance(sim, STREAM_DIVERGENCE, 200);
    if (acts && disputed)
        choose(leader);
    else if (acts && past && sim->phase == PHASE_SAFETY && sim->extra->divergence.strikes > 0)
        strike(sim);
    divergence_begin(sim);
}

/* ---- between a host and its ports and machine ---- */

static struct extension_state *extension_of_machine(void *context)
{
    return ((struct sim_machine *)context)->node->sim->extra;
}

static enum error_code spoil_apply(void *context, const struct machine_entry *entry,
                                   struct slice body, struct buffer *reply)
{
    enum error_code code =
        extension_of_machine(context)->machine.apply(context, entry, body, reply);
    if (code != ERROR_INTERNAL && code != ERROR_TIMEOUT)
        divergence_spoil(((struct sim_machine *)context)->node, reply);
    return code;
}

static enum error_code spoil_query(void *context, struct slice body, struct buffer *reply)
{
    enum error_code code = extension_of_machine(context)->machine.query(context, body, reply);
    if (code != ERROR_TIMEOUT) divergence_spoil(((struct sim_machine *)context)->node, reply);
    return code;
}

static uint64_t note_snapshot(void *context)
{
    uint64_t hash = extension_of_machine(context)->machine.snapshot_begin(context);
    divergence_see_snapshot(((struct sim_machine *)context)->node, hash);
    return hash;
}

/* A restored state is as right or wrong as its snapshot. */
static enum error_code inherit_skew(void *context, const struct machine_entry *entry, uint64_t hash,
                                    struct error *error)
{
    struct sim_machine *machine = context;
    machine->node->extra->machine.skew = divergence_taints(machine->node->sim, hash) ? SKEW : 0;
    machine->node->extra->machine.damaged = false;
    if (!machine->node->extra->machine.skew) machine->node->disk.extra->knows_divergence = false;
    return extension_of_machine(context)->machine.restore_finish(context, entry, hash, error);
}

/* A leader that has nobody to compare with cannot know that its snapshot is wrong. Such a snapshot
 * is lost on the way, because the checks know only one history. */
static void filter_send(void *context, const struct raft_message *message)
{
    struct sim_node *node = context;
    bool wrong = message->type == RAFT_INSTALL_SNAPSHOT &&
                 divergence_taints(node->sim, message->install_snapshot.meta.state_hash);
    if (!wrong)
        node->sim->extra->ports.send(node, message);
    else if (node_port(node) && message->install_snapshot.chunk.bytes.size > 0 && is_known(node))
        violation_report(node->sim, node, "divergence_contained",
                         "sends a snapshot of a state that it knows to differ");
}

void divergence_boot(struct host_ports *ports, struct machine *machine)
{
    ports->send = filter_send;
    ports->event = divergence_see_event;
    machine->apply = spoil_apply;
    machine->query = spoil_query;
    machine->snapshot_begin = note_snapshot;
    machine->restore_finish = inherit_skew;
}
