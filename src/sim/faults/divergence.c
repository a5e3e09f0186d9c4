/*
 * Replicas that diverge, one at a time, and what must follow.
 *
 * The watched machine (machine.c) shows its host a wrong state, while the checks still see the right one. A state that
 * was computed differently has another hash, which its snapshots keep across restarts. A damaged state has the right
 * hash, and contents that do not match it. Once a node knows of a difference, every reply of its machine is wrong, so
 * judge.c catches each one that reaches a client.
 */
#include "sim/internal.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"

#define COMPARING      5 /* one seed in so many */
#define STRIKES_MAX    4
#define FOUND_TIMEOUTS 8 /* election timeouts, in a cluster that is otherwise in order */

void divergence_draw(struct sim *sim)
{
    const struct sim_options *options = &sim->options;
    bool drawn = (options->seed + 1) % COMPARING == 0 && !options->workload && !options->copies && !options->manual;
    sim->plan.settings.compare_states = drawn || options->divergence;
    sim->divergence.strikes = (unsigned)draw(sim, STREAM_DIVERGENCE, STRIKES_MAX + 1);
}

void divergence_begin(struct sim *sim)
{
    if (sim->plan.settings.compare_states) world_push(&sim->world, sim->plan.election_us, EVENT_STRAY, 0);
}

/* ---- wrong states ---- */

bool divergence_taints(const struct sim *sim, uint64_t state_hash)
{
    for (size_t i = 0; i < sim->divergence.taint_count; i++) {
        if (sim->divergence.taints[i] == state_hash) return true;
    }
    return false;
}

void divergence_see_snapshot(struct sim_node *node, uint64_t state_hash)
{
    struct sim_divergence *divergence = &node->sim->divergence;
    node->machine.sum = state_hash ^ node->machine.damaged;
    if (!node->machine.skew || divergence_taints(node->sim, state_hash)) return;
    divergence->taints = memory_grow(divergence->taints, divergence->taint_count, &divergence->taint_capacity,
                                     sizeof *divergence->taints);
    divergence->taints[divergence->taint_count++] = state_hash;
}

bool divergence_is_wrong(const struct sim_node *node)
{
    return node->machine.skew || node->machine.damaged;
}

static bool is_known(const struct sim_node *node)
{
    return (node->disk.convicted && node->machine.skew) || host_divergence(node->host)->consistency != HOST_CONSISTENT;
}

void divergence_spoil(struct sim_node *node, struct buffer *reply)
{
    if (divergence_is_wrong(node) && is_known(node)) reply->data[reply->size - 1] ^= 1;
}

/* The node whose state is wrong in memory or on its disk, or that is not back in service; null: none. */
static struct sim_node *afflicted(struct sim *sim)
{
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        struct sim_node *node = &sim->nodes[n];
        bool stored =
            node->disk.consistency == HOST_DIVERGED || divergence_taints(sim, node->disk.snapshots.meta.state_hash);
        bool out = node->host && host_divergence(node->host)->consistency > HOST_DISPUTED;
        if (!node->wiped && (stored || out || divergence_is_wrong(node))) return node;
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

void divergence_see_event(void *context, enum event_type type, struct slice data)
{
    struct sim_node *node = context;
    struct sim *sim = node->sim;
    (void)data;
    if (type != EVENT_DIVERGENCE || node->dying) return;
    enum host_consistency consistency = host_divergence(node->host)->consistency;
    if (consistency == HOST_DISPUTED) COVER(sim, divergences_disputed);
    if (consistency == HOST_REPAIRED) COVER(sim, divergences_repaired);
    if (consistency == HOST_DIVERGED) COVER(sim, divergences_found);
    if (consistency == HOST_DIVERGED && node->machine.skew) node->disk.convicted = true;
    /* A restart may put the chosen node right before the others hear of it. They follow the operator all the same. */
    bool ordered = sim->result->coverage.divergences_chosen > 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) ordered = ordered && !divergence_is_wrong(&sim->nodes[n]);
    if (consistency == HOST_DIVERGED ? !divergence_is_wrong(node) && !ordered : sim->result->coverage.divergences == 0)
        violate(sim, node, "divergence_true", "is %s, and its state is right", host_consistency_name(consistency));
}

/* A leader that has nobody to compare with cannot know that its snapshot is wrong. Such a snapshot is lost on the way,
 * because the checks know only one history. */
bool divergence_may_send(struct sim_node *node, const struct raft_message *message)
{
    const struct raft_install_snapshot *install = &message->install_snapshot;
    if (message->type != RAFT_INSTALL_SNAPSHOT || !divergence_taints(node->sim, install->meta.state_hash)) return true;
    if (install->chunk.bytes.size > 0 && is_known(node))
        violate(node->sim, node, "divergence_contained", "sends a snapshot of a state that it knows to differ");
    return false;
}

bool divergence_settled(struct sim_node *node)
{
    struct sim *sim = node->sim;
    bool unseen = divergence_is_wrong(node) && !is_known(node);
    if (!unseen) return !is_known(node);
    if (node->machine.unseen_us == 0) node->machine.unseen_us = sim->world.now_us;
    if (sim->world.now_us - node->machine.unseen_us > FOUND_TIMEOUTS * sim->plan.slowest_us)
        violate(sim, node, "divergence_found", "has applied everything, and still serves from a wrong state");
    return false;
}

/* ---- the fault, and the operator ---- */

static bool may_diverge(const struct sim_node *node)
{
    return node_up(node) && node->machine.loaded && host_ready(node->host);
}

static void strike(struct sim *sim)
{
    bool leader = chance(sim, STREAM_DIVERGENCE, 300);
    struct sim_node *node = leader ? node_leading(sim) : node_draw(sim, STREAM_DIVERGENCE, may_diverge);
    if (!node || !may_diverge(node)) return;
    sim->divergence.strikes--;
    node->machine.damaged = chance(sim, STREAM_DIVERGENCE, 300);
    node->machine.skew = node->machine.damaged ? 0 : SIM_SKEW;
    node->machine.audits = host_divergence(node->host)->audits;
    COVER(sim, divergences);
    TRACE(sim, node, "its state %s", node->machine.damaged ? "is damaged" : "diverges");
    divergence_see_node(node);
}

/* A voter of this node's configuration whose state is right, and that needs no snapshot from it; null: none. */
static const struct sim_node *right_voter(struct sim_node *node)
{
    struct sim *sim = node->sim;
    unsigned first = (unsigned)draw(sim, STREAM_DIVERGENCE, sim->plan.nodes);
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *other = &sim->nodes[(first + n) % sim->plan.nodes];
        const struct raft_server *server = configuration_names(node_status(node).configuration, other);
        bool follows = !other->wiped && other->disk.log.count >= node->disk.snapshots.base;
        if (server && server->role == RAFT_VOTER && follows && other != afflicted(sim)) return other;
    }
    return NULL;
}

/* If operators have removed every other voter that had the data, only the wrong state is left. The run ends. */
void divergence_see_node(struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (node->machine.damaged && !is_known(node) && host_divergence(node->host)->audits > node->machine.audits + 1)
        violate(sim, node, "divergence_found", "has audited a damaged state, and still serves from it");
    if (sim->result->coverage.divergences == 0 || node != afflicted(sim) || right_voter(node)) return;
    sim->result->cut = sim->over = true;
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
    host_submit(leader->host, SIM_CHOICES + COVER(leader->sim, divergences_chosen),
                &(struct request){.kind = REQUEST_ADMIN, .body = buffer_slice(&body)});
    node_leave(leader);
    buffer_deinit(&body);
}

void divergence_on_event(struct sim *sim, struct sim_event *event)
{
    struct sim_node *leader = node_leading(sim);
    bool disputed = leader && !node_paused(leader) && host_divergence(leader->host)->consistency == HOST_DISPUTED;
    (void)event;
    if (divergence_is_open(sim)) sim->divergence.open_us = sim->world.now_us;
    /* Notes about the last divergence must have arrived, or they would speak for the next one, which has the same
     * hashes. */
    bool past = sim->world.now_us > sim->divergence.open_us + sim->plan.late_most_us + 2 * sim->plan.slowest_us;
    bool acts = chance(sim, STREAM_DIVERGENCE, 200);
    if (acts && disputed)
        choose(leader);
    else if (acts && past && sim->phase == PHASE_SAFETY && sim->divergence.strikes > 0)
        strike(sim);
    divergence_begin(sim);
}
