/*
 * One run: its phases, the loop that dispatches events, and the clean-up, after which nothing may
 * be left.
 */
#include "sim/sim.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "script/policy.h"
#include "sim/internal.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

#define RESTORE_EXPIRES_US 120000000

/* A cluster driven by hand is healthy, except for the faults that are asked for. */
#define MANUAL_CALM (~(1u << SIM_CALM_jitter | 1u << SIM_CALM_drift))

struct sim *sim_new(const struct sim_options *options)
{
    struct sim *sim = memory_zero(1, sizeof *sim);
    sim->options = *options;
    if (options->manual) sim->options.trim.calm |= MANUAL_CALM;
    sim->result.ok = true;
    sim->blobs_before = blob_count();
    sim->extension = options->workload && !options->divergence ? NULL : sim_extension;
    assert(sim->extension || options->workload);
    world_init(&sim->world, options->seed);
    plan_draw(sim);
    buffer_append_slice(&sim->bundle, options->bundle);
    buffer_append_slice(&sim->config, options->config);
    if (sim->config.size == 0) mp_write_map(&sim->config, 0);
    if (sim->extension) sim->extension->prepare(sim);
    versions_add(sim, buffer_slice(&sim->bundle));
    if (options->next.size > 0) versions_add(sim, options->next);
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        node_init(sim, n);
        if (n < sim->plan.founders)
            node_start_after(&sim->nodes[n], draw(sim, STREAM_NODES, sim->plan.election_us));
    }
    sim->network.stranded = SIM_NOBODY;
    if (options->manual) return sim;
    if (sim->plan.backlog_max_us > 0) COVER(sim, with_slow_links);
    if (sim->plan.long_calls > 0) COVER(sim, with_long_calls);
    if (sim->plan.disk_overhead > 0) COVER(sim, with_small_disks);
    clients_begin(sim);
    faults_begin(sim);
    settings_schedule(sim);
    if (sim->extension) sim->extension->begin(sim);
    deploys_begin(sim);
    clocks_begin(sim);
    world_push(&sim->world, sim->plan.safety_us, EVENT_PHASE, 0);
    return sim;
}

void sim_on_extension(struct sim *sim, struct sim_event *event)
{
    sim->extension->event(sim, event);
}

static void discard(const struct sim_event *event)
{
    if (event->kind == EVENT_DELIVER) network_packet_drop(event->data);
    if (event->kind == EVENT_DISK_REPORT) disk_report_free(event->data);
    if (event->kind == EVENT_POLICY || event->kind == EVENT_FRONT || event->kind == EVENT_SELECTED)
        blob_unref(event->data);
}

static void dispatch(struct sim *sim, struct sim_event *event)
{
    static const struct {
        void (*handle)(struct sim *sim, struct sim_event *event);
        bool waits;
    } rows[] = {
#define X(kind, handle, waits) [EVENT_##kind] = {handle, waits},
        SIM_EVENT_TABLE(X)
#undef X
    };
    const struct sim_node *node = &sim->nodes[event->node];
    bool dead = !node->host && event->kind != EVENT_START;
    if (event->boot_id != 0 && (event->boot_id != node->boot_id || dead)) {
        discard(event);
        return;
    }
    if (rows[event->kind].waits && node->host && node_paused(node)) {
        world_defer(&sim->world, event, node->paused_until_us);
        return;
    }
    rows[event->kind].handle(sim, event);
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

void sim_finish(struct sim *sim, struct sim_result *result)
{
    sim->over = true;
    record_changes(sim);
    clients_end(sim);
    sim_so_far(sim);
    sim->phase = PHASE_OVER;
    for (unsigned n = 0; n < sim->plan.nodes; n++)
        node_deinit(&sim->nodes[n]);
    struct sim_event event;
    while (world_pop(&sim->world, UINT64_MAX, &event))
        discard(&event);
    sim->result.trace_hash = sim->world.trace_hash;
    memory_free(sim->world.heap);
    clients_deinit(sim);
    memory_free(sim->operators.requests);
    buffer_deinit(&sim->operators.reply);
    memory_free(sim->settings.seen);
    memory_free(sim->settings.moments);
    policy_vm_free(sim->policy);
    if (sim->extension) sim->extension->end(sim);
    deploys_end(sim);
    buffer_deinit(&sim->struck);
    ledger_deinit(&sim->ledger);
    if (sim_extension) sim_extension->rows_end(sim);
    buffer_deinit(&sim->bundle);
    buffer_deinit(&sim->config);
    /* Another cluster may exist beside this one, and hold payloads. */
    if (!sim->options.manual && blob_count() != sim->blobs_before)
        violate(sim, NULL, "payload_left", "%zu payloads are left at shutdown",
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

uint64_t sim_steps(const struct sim *sim)
{
    uint64_t steps = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *node = &sim->nodes[n];
        steps += node->earlier_steps + (node->host ? host_counters(node->host).steps : 0);
    }
    return steps;
}

/* Draws the nodes to heal: a majority of every configuration that may still decide something, and
 * perhaps more. If none of those knows of a cluster yet, all are healed, because founding one needs
 * every founder. */
static uint32_t draw_healthy(struct sim *sim)
{
    unsigned shuffled[SIM_NODES_MAX] = {0}, count = 0, min = 0;
    struct sim_electorates electorates;
    uint32_t healthy = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (!sim->nodes[n].wiped && !sim->nodes[n].idle) shuffled[count++] = n;
    }
    for (unsigned i = count - 1; i > 0; i--) {
        unsigned j = (unsigned)draw(sim, STREAM_FAULTS, i + 1), held = shuffled[i];
        shuffled[i] = shuffled[j];
        shuffled[j] = held;
    }
    electorates_draw_up(sim, NULL, &electorates);
    while (min < count && !electorates_have(&electorates, healthy))
        healthy |= 1u << shuffled[min++];
    unsigned size = (unsigned)draw_between(sim, STREAM_FAULTS, min, count);
    bool founded = false;
    for (unsigned i = 0; i < size; i++)
        founded |= sim->nodes[shuffled[i]].disk.configuration != NULL;
    for (unsigned i = min; i < (founded ? size : count); i++)
        healthy |= 1u << shuffled[i];
    return healthy;
}

/* Returns how long a phase may take: time for several elections, and for every entry to travel
 * alone. */
static uint64_t patience_us(const struct sim *sim)
{
    const struct sim_plan *plan = &sim->plan;
    uint64_t trip = 2 * plan->latency_max_us + plan->write_max_us + plan->report_max_us +
                    4 * plan->turn_max_us + 100;
    raft_index longest = sim->ledger.committed;
    for (unsigned n = 0; n < plan->nodes; n++) {
        if (sim->nodes[n].disk.intended.count > longest)
            longest = sim->nodes[n].disk.intended.count;
    }
    uint64_t state = 0; /* a snapshot may have to be sent in chunks */
    for (size_t i = 0; i < sim->ledger.taken_count; i++) {
        if (sim->ledger.taken[i].bytes.size > state) state = sim->ledger.taken[i].bytes.size;
    }
    uint64_t pieces = state / plan->settings.snapshot_chunk_bytes + (state > 0 ? 10 : 0);
    /* and a copy of the SQL tables */
    if (sim->tables_bytes > 0) pieces += 20 + sim->tables_bytes / 4096;
    uint64_t transit_us = links_slowest_us(sim, 2 * state + longest * (plan->padding_max + 100));
    return 60 * plan->slowest_us + 2 * plan->late_max_us + transit_us +
           2 * trip * (longest + 20 + 2 * pieces);
}

static void poll_again(struct sim *sim)
{
    world_push(&sim->world, sim->plan.election_us / 2, EVENT_PHASE, 0);
}

/* A majority of the nodes with disks is connected again; the others stay cut off, partly cut off,
 * or down. */
static void begin_majority(struct sim *sim)
{
    unsigned nodes = sim->plan.nodes;
    bool *healthy = sim->network.calm;
    sim->healthy = draw_healthy(sim);
    for (unsigned n = 0; n < nodes; n++)
        healthy[n] = sim->healthy >> n & 1;

    sim->phase = PHASE_MAJORITY;
    memset(sim->network.refused_until_us, 0, sizeof sim->network.refused_until_us);
    sim->network.stranded = SIM_NOBODY;
    for (unsigned n = 0; n < nodes; n++) {
        struct sim_node *node = &sim->nodes[n];
        uint64_t fate = draw(sim, STREAM_FAULTS, 5);
        if (!healthy[n] && fate == 0) {
            node->held = true;
            node_crash(node);
        } else {
            faults_heal_node(node);
        }
        for (unsigned other = 0; other < nodes; other++) {
            if (healthy[n] && healthy[other]) network_heal(sim, n, other);
            if (healthy[n] || !healthy[other]) continue;
            sim->network.blocked[n][other] = fate == 1 || fate == 2;
            sim->network.blocked[other][n] = fate == 1 || fate == 3;
        }
        TRACE(sim, node, "--- majority phase: %s %u", healthy[n] ? "healthy" : "fate",
              (unsigned)fate);
    }
    sim->clients.phase_us = sim->world.now_us;
    sim->clients.ok_since_phase = 0;
    if (sim->extension) sim->extension->wake(sim);
    sim->phase_deadline_us = sim->world.now_us + patience_us(sim);
    poll_again(sim);
}

static void note_leader(struct sim *sim, const struct sim_node *leader)
{
    sim->calm_leader = leader->number;
    sim->calm_term = leader->watch.term;
    TRACE(sim, leader, "--- leads, and must stay leader");
}

static void begin_convergence(struct sim *sim)
{
    sim->phase = PHASE_CONVERGENCE;
    sim->clients.quiet = true;
    memset(sim->network.blocked, 0, sizeof sim->network.blocked);
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        struct sim_node *node = &sim->nodes[n];
        bool joins = node->spare && !node->disk.configuration && !node->wiped;
        sim->network.calm[n] = true;
        if (joins) node_crash(node); /* after a restart it knows the present members */
        faults_heal_node(node);
    }
    TRACE(sim, NULL, "--- convergence phase");
    sim->clients.phase_us = sim->world.now_us;
    sim->phase_deadline_us = sim->world.now_us + patience_us(sim);
    poll_again(sim);
}

/* Do the healed nodes still include a majority of every possible set of voters? */
static bool healthy_decide(struct sim *sim)
{
    struct sim_electorates electorates;
    electorates_draw_up(sim, NULL, &electorates);
    return electorates_have(&electorates, sim->healthy);
}

static void check_calm(struct sim *sim)
{
    const struct sim_node *leader = node_leading(sim);
    if (leader && leader->number == sim->calm_leader && leader->watch.term == sim->calm_term)
        return;
    /* Writes may be slow even in a calm phase, so a leader may transfer leadership. The preferred
     * server takes over again before the leader counts as settled. */
    if (disk_has_stalled(&sim->nodes[sim->calm_leader])) sim->calm_moving = true;
    if (sim->calm_moving) {
        if (!leader || !agreement_preferred(sim, leader, sim->phase == PHASE_MAJORITY)) return;
        note_leader(sim, leader);
        sim->calm_moving = false;
        return;
    }
    if (sim->phase == PHASE_MAJORITY &&
        !healthy_decide(sim)) { /* a node outside the majority has become a necessary voter */
        begin_convergence(sim);
        return;
    }
    violate(sim, leader, "leader_stays",
            "among healthy nodes, %s no longer leads as in term %" PRIu64,
            sim->nodes[sim->calm_leader].id.text, sim->calm_term);
}

/* Do these nodes lack a majority without those whose disks have dropped entries? Then only all
 * voters together may be able to elect a leader (raft/election.c). */
static bool need_all_voters(struct sim *sim, bool only_healthy)
{
    struct sim_electorates electorates;
    uint32_t sure = 0, unsure = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *node = &sim->nodes[n];
        if ((only_healthy && !(sim->healthy >> n & 1)) || !node_up(node) || !host_raft(node->host))
            continue;
        *(node_status(node).dropped.index == 0 ? &sure : &unsure) |= 1u << n;
    }
    electorates_draw_up(sim, NULL, &electorates);
    return unsure != 0 && !electorates_have(&electorates, sure);
}

/* No leader can be elected safely: all voters are needed, and the node with the best log knows one
 * that is lost. */
static bool is_blocked(struct sim *sim)
{
    struct raft_position best = {0};
    const struct raft_configuration *configuration = NULL;
    if (node_leading(sim) || !need_all_voters(sim, false)) return false;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (!node_up(&sim->nodes[n]) || !host_raft(sim->nodes[n].host)) continue;
        struct raft_status status = node_status(&sim->nodes[n]);
        const struct raft_position end = {status.last_term, status.last_index};
        if (!raft_position_reaches(end, best)) continue;
        best = end;
        configuration = status.configuration;
    }
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *node = &sim->nodes[n];
        bool lost = node->wiped || node->idle || !configuration_names(configuration, node);
        if (lost && raft_configuration_is_voter(configuration, &node->id)) return true;
    }
    return false;
}

/* The healed majority must first make progress. Once late messages have arrived, its leader must
 * stay leader, whatever the other nodes do. */
static void poll_majority(struct sim *sim, bool late)
{
    uint64_t now_us = sim->world.now_us;
    /* The majority may not agree, or may lack its rows, and its leader may have to go. */
    if (sim->extension && sim->extension->is_diverged(sim)) {
        bool settled = now_us >= sim->clients.phase_us + 12 * sim->plan.slowest_us;
        if (settled && now_us >= sim->operators.settled_us) begin_convergence(sim);
    } else if (sim->clients.ok_since_phase == 0 ||
               (sim->extension && sim->extension->is_poisoned(sim))) {
        if (late && need_all_voters(sim, true)) {
            begin_convergence(sim);
        } else if (late) {
            violate(sim, NULL, "progress",
                    "a healed majority has committed nothing new in %" PRIu64 " us",
                    now_us - sim->clients.phase_us);
        }
    } else if (sim->settled_us == 0) {
        sim->result.recovery_us = now_us - sim->clients.phase_us;
        sim->settled_us = now_us + 4 * sim->plan.slowest_us + sim->plan.late_max_us;
    } else if (now_us < sim->operators.settled_us && sim->calm_term == 0) {
        sim->settled_us = now_us; /* admin requests may still take effect */
    } else if (now_us >= sim->settled_us && sim->calm_term == 0) {
        const struct sim_node *leader = node_leading(sim);
        if (leader && (sim->healthy >> leader->number & 1) &&
            agreement_preferred(sim, leader, true))
            note_leader(sim, leader);
        else
            begin_convergence(sim);
        sim->settled_us = now_us + 8 * sim->plan.slowest_us;
    } else if (now_us >= sim->settled_us) {
        begin_convergence(sim);
    } else if (sim->calm_term > 0) {
        check_calm(sim);
    }
    if (sim->phase == PHASE_MAJORITY) poll_again(sim);
}

/* One node that the majority does not need is led to believe that the leader has ended. */
static void mislead_one(struct sim *sim, const struct sim_node *leader)
{
    struct sim_electorates electorates;
    unsigned misled = (unsigned)draw(sim, STREAM_FAULTS, sim->plan.nodes);
    uint32_t rest = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (n != misled && node_up(&sim->nodes[n]) && !sim->nodes[n].wiped) rest |= 1u << n;
    }
    electorates_draw_up(sim, NULL, &electorates);
    if (misled != leader->number && electorates_have(&electorates, rest))
        network_refuse(sim, leader->number, misled, sim->plan.election_us / 4);
}

/* All nodes are healthy, and clients ask again: the leader must stay leader, whatever a wiped or
 * misled node does. */
static void begin_calm(struct sim *sim)
{
    const struct sim_node *leader = node_leading(sim);
    sim->phase = PHASE_CALM;
    sim->was_calm = true;
    TRACE(sim, leader, "--- calm phase");
    note_leader(sim, leader);
    if (sim->plan.weight[FAULT_refuse] > 0) mislead_one(sim, leader);
    clients_resume(sim);
    sim->phase_deadline_us = sim->world.now_us + 8 * sim->plan.slowest_us;
    poll_again(sim);
}

/* Has more been applied since the last deadline, for example by a server that could only join late?
 * The deadline is extended for that at most twice. */
static bool still_progresses(struct sim *sim)
{
    raft_index applied = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (sim->nodes[n].host) applied += host_applied(sim->nodes[n].host).index;
    }
    bool more = applied > sim->late_applied && sim->late_times < 2;
    sim->late_applied = applied;
    sim->late_times++;
    return more;
}

/* An abandoned restore prevents snapshots until it expires (host/backup/restore_log.c), and a
 * repair needs one. */
static uint64_t repair_waits_us(const struct sim *sim)
{
    const struct sim_coverage *met = &sim->result.coverage;
    bool may_wait =
        sim->phase == PHASE_CONVERGENCE && met->restores_left > 0 && met->divergences_found > 0;
    return may_wait ? RESTORE_EXPIRES_US : 0;
}

/* Checks whether the phase is over, or has taken too long. */
void sim_on_phase(struct sim *sim, struct sim_event *event)
{
    (void)event;
    if (sim->options.copies) return; /* such a run ends by itself */
    trace_event(sim, TRACE_PHASE, 0, sim->phase, 0);
    bool late = sim->world.now_us >= sim->phase_deadline_us + repair_waits_us(sim);
    switch (sim->phase) {
    case PHASE_SAFETY: begin_majority(sim); break;
    case PHASE_MAJORITY: poll_majority(sim, late); break;
    case PHASE_CONVERGENCE:
        if (sim_agrees(sim, true) && !sim->was_calm) {
            begin_calm(sim);
        } else if (sim_agrees(sim, true)) {
            agreement_check_end(sim);
            sim->over = true;
        } else if (late && sim->extension && sim->extension->rows_are_lost(sim)) {
            COVER(sim, tables_lost);
            sim->over = true;
        } else if (late && is_blocked(sim)) {
            COVER(sim, store_runs_blocked);
            sim->over = true;
        } else if (late && still_progresses(sim)) {
            sim->phase_deadline_us += patience_us(sim) / 2;
            poll_again(sim);
        } else if (late) {
            violate(sim, NULL, "convergence",
                    "all has been healed for %" PRIu64 " us, and the nodes do not agree yet: %s",
                    sim->world.now_us - sim->clients.phase_us, sim->waits_for);
        } else {
            poll_again(sim);
        }
        break;
    case PHASE_CALM:
        check_calm(sim);
        if (late)
            begin_convergence(sim);
        else
            poll_again(sim);
        break;
    case PHASE_OVER: break;
    }
}
