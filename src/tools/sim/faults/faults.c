/*
 * The faults of the safety phase. They strike one after another, with drawn pauses, until the phase
 * is over. Most effects end by themselves after a while (nodes restart, partitions heal, disks have
 * space again); the following phases end all of them.
 */
#include "tools/sim/internal.h"

#include "base/hash.h"
#include "replicated/fsm/fsm.h"

#include <inttypes.h>
#include <string.h>

/* a HEAL event with a number from here on restores a node's clock rate */
#define CLOCK_HEALS (1ULL << 32)

void faults_stop(struct sim_node *node)
{
    struct sim *sim = node->sim;
    node->stopping = true;
    node->stop_began_us = node_clock_us(node);
    world_push_to(node, sim->plan.election_us * 12, EVENT_KILL, 0);
    node_enter(node);
    host_stop(node->host);
    node_leave(node);
}

/* A pause ends by itself: the events that wait for the node have been rescheduled after it. */
void faults_heal_node(struct sim_node *node)
{
    disk_heal(node);
    node_clock_rate(node, 0);
    if (node->machine.fsm) fsm_fail_call(node->machine.fsm, 0);
    node->crash_after = 0;
    node->held = false;
    if (!node->host)
        node_start_after(node, world_draw_between(node->sim, STREAM_FAULTS, 100, 5000));
}

/* ---- nodes ---- */

static bool is_started(const struct sim_node *node)
{
    return !node->idle;
}

/* Draws any node that was started. */
struct sim_node *faults_any_node(struct sim *sim)
{
    struct sim_node *node = node_draw(sim, STREAM_FAULTS, is_started);
    return node ? node : &sim->nodes[0];
}

void strike_crash(struct sim *sim)
{
    struct sim_node *node = faults_any_node(sim);
    buffer_append_format(&sim->struck, "%s", node->id.text);
    node_crash(node);
}

/* Crashes the node between two of its next `max` effects. */
static void crash_within(struct sim_node *node, uint64_t max)
{
    uint64_t calls = 1 + world_draw(node->sim, STREAM_FAULTS, max);
    buffer_append_format(&node->sim->struck, "%s, %" PRIu64 " effects from now", node->id.text,
                         calls);
    if (node->host) node->crash_after = calls;
}

void strike_crash_midway(struct sim *sim)
{
    crash_within(faults_any_node(sim), 40);
}

struct sim_node *faults_leader_or_any(struct sim *sim)
{
    struct sim_node *any = faults_any_node(sim), *leader = node_leading(sim);
    return leader && world_chance(sim, STREAM_FAULTS, 600) ? leader : any;
}

void strike_crash_leader(struct sim *sim)
{
    crash_within(faults_leader_or_any(sim), 8);
}

void strike_crash_all(struct sim *sim)
{
    COVER(sim, crashes_all);
    bool midway = world_chance(sim, STREAM_FAULTS, 500);
    FOR_EACH_NODE (node, sim) {
        uint64_t calls = 1 + world_draw(sim, STREAM_FAULTS, 12);
        if (midway && node->host) node->crash_after = calls;
        if (!midway) node_crash(node);
    }
}

void strike_stop(struct sim *sim)
{
    struct sim_node *node = faults_leader_or_any(sim);
    if (!node_up(node) || node->stopping || node_paused(node)) return;
    COVER(sim, stops);
    buffer_append_format(&sim->struck, "%s", node->id.text);
    faults_stop(node);
}

/* Draws a duration of up to so many election timeouts. */
uint64_t faults_elections(struct sim *sim, uint64_t max)
{
    return 1 + world_draw(sim, STREAM_FAULTS, sim->plan.election_us * max);
}

void strike_pause(struct sim *sim)
{
    struct sim_node *node = faults_leader_or_any(sim);
    uint64_t length = faults_elections(sim, 4);
    if (!node->host || node_paused(node)) return;
    COVER(sim, pauses);
    buffer_append_format(&sim->struck, "%s for %.3f s", node->id.text, (double)length / 1e6);
    node->paused_until_us = sim->world.now_us + length;
}

/* Wall clocks are set by people and time servers, forward and backward. */
void strike_clock_jump(struct sim *sim)
{
    COVER(sim, clock_jumps);
    /* drawn first: C does not define in which order arguments are evaluated */
    struct sim_node *node = faults_any_node(sim);
    clocks_set(node, (int64_t)world_draw(sim, STREAM_FAULTS, 7200000) - 3600000);
    buffer_append_format(&sim->struck, "%s by %.3f s", node->id.text,
                         (double)node->wall_offset_ms / 1e3);
}

/* A monotonic clock never goes backward, but it may run at a quarter to four times its rate; with
 * leases, only within the bound that they are computed by. */
void strike_clock_rate(struct sim *sim)
{
    struct sim_node *node = faults_any_node(sim);
    uint64_t rate = world_draw_between(sim, STREAM_FAULTS, 250000, 1000000);
    if (world_chance(sim, STREAM_FAULTS, 500)) rate = 1000000000000 / rate;
    if (sim->plan.settings.lease_reads) {
        uint64_t drift = sim->plan.settings.clock_drift_ppm;
        rate = 1000000 - drift + world_draw(sim, STREAM_FAULTS, 2 * drift + 1);
    }
    uint64_t length = faults_elections(sim, 10);
    COVER(sim, clock_rates);
    buffer_append_format(&sim->struck, "%s goes %.2f times as fast for %.3f s", node->id.text,
                         (double)rate / 1e6, (double)length / 1e6);
    node_clock_rate(node, rate);
    world_push(&sim->world, length, EVENT_HEAL, node->number)->number =
        CLOCK_HEALS + node->rate_change;
}

/*
 * The state machine's VM gets no more memory from some call on. The node must then stop, and
 * must not have diverged. The rest of the program aborts if it gets no memory (base/memory.c). From
 * outside that is a crash between two port calls, which strike_crash_midway covers.
 */
void strike_no_memory(struct sim *sim)
{
    struct sim_node *node = faults_leader_or_any(sim);
    uint64_t calls = 1 + world_draw(sim, STREAM_FAULTS, 20);
    if (!node->host || !node->machine.fsm) return;
    buffer_append_format(&sim->struck, "%s, %" PRIu64 " calls from now", node->id.text, calls);
    fsm_fail_call(node->machine.fsm, calls);
}

/* ---- network ---- */

void faults_begin_partition(struct sim *sim)
{
    memset(sim->network.blocked, 0, sizeof sim->network.blocked);
    sim->network.stranded = SIM_NOBODY;
    world_push(&sim->world, faults_elections(sim, 6), EVENT_HEAL, 0)->number =
        ++sim->network.partition;
}

/* The connection may survive, as with TCP when the partition is short. */
static void cut(struct sim *sim, unsigned from, unsigned to)
{
    sim->network.blocked[from][to] = true;
    if (world_chance(sim, STREAM_FAULTS, 300)) network_break(sim, from, to);
}

/* Cuts between the nodes of `side` and the others, except for a node that both sides see
 * (SIM_NOBODY: none). */
void faults_split(struct sim *sim, uint64_t side, unsigned bridge)
{
    for (unsigned a = 0; a < sim->plan.nodes; a++) {
        for (unsigned b = 0; b < sim->plan.nodes; b++) {
            if (a != bridge && b != bridge && (side >> a & 1) != (side >> b & 1)) cut(sim, a, b);
        }
    }
}

/* Describes the partition: "n1 not heard by n2 n3; n2 not heard by n1". */
static void describe_cuts(struct sim *sim)
{
    struct buffer *text = &sim->struck;
    for (unsigned from = 0; from < sim->plan.nodes; from++) {
        size_t begun = text->size;
        for (unsigned to = 0; to < sim->plan.nodes; to++) {
            if (!sim->network.blocked[from][to]) continue;
            if (text->size == begun)
                buffer_append_format(text, "%s%s not heard by", begun > 0 ? "; " : "",
                                     sim->nodes[from].id.text);
            buffer_append_format(text, " %s", sim->nodes[to].id.text);
        }
    }
}

void strike_partition(struct sim *sim)
{
    if (sim->plan.nodes < 2) return;
    COVER(sim, partitions);
    faults_begin_partition(sim);
    faults_split(sim, world_draw_between(sim, STREAM_FAULTS, 1, (1u << sim->plan.nodes) - 2),
                 SIM_NOBODY);
    describe_cuts(sim);
}

/* One node does not hear some of the others, or they do not hear it. */
void strike_one_way(struct sim *sim)
{
    COVER(sim, one_way_partitions);
    faults_begin_partition(sim);
    unsigned node = faults_leader_or_any(sim)->number;
    bool deaf = world_chance(sim, STREAM_FAULTS, 500);
    bool all = world_chance(sim, STREAM_FAULTS, 500);
    for (unsigned other = 0; other < sim->plan.nodes; other++) {
        bool hit = all || world_chance(sim, STREAM_FAULTS, 500);
        if (other == node || !hit) continue;
        if (deaf)
            cut(sim, other, node);
        else
            cut(sim, node, other);
    }
    describe_cuts(sim);
}

/* The nodes are split into two groups, and one node sees both. */
void strike_bridge(struct sim *sim)
{
    COVER(sim, bridges);
    faults_begin_partition(sim);
    unsigned bridge = faults_any_node(sim)->number;
    faults_split(sim, world_draw(sim, STREAM_FAULTS, 1u << sim->plan.nodes), bridge);
    describe_cuts(sim);
}

void strike_isolate_leader(struct sim *sim)
{
    COVER(sim, partitions);
    faults_begin_partition(sim);
    unsigned leader = faults_leader_or_any(sim)->number;
    /* if this is the leader itself, it is isolated from all */
    unsigned friend = faults_any_node(sim)->number;
    for (unsigned other = 0; other < sim->plan.nodes; other++) {
        if (other == leader || (other == friend && sim->plan.nodes > 3)) continue;
        cut(sim, leader, other);
        cut(sim, other, leader);
    }
    describe_cuts(sim);
}

/* The leader is cut off, but receives delayed packets: old acknowledgements, while others elect
 * another leader and clients still ask this one. */
void strike_strand_leader(struct sim *sim)
{
    COVER(sim, stranded);
    faults_begin_partition(sim);
    unsigned leader = faults_leader_or_any(sim)->number;
    for (unsigned other = 0; other < sim->plan.nodes; other++) {
        if (other != leader)
            sim->network.blocked[leader][other] = sim->network.blocked[other][leader] = true;
    }
    sim->network.stranded = leader;
    clients_prefer(sim, leader);
    describe_cuts(sim);
}

void strike_reset(struct sim *sim)
{
    unsigned a = faults_any_node(sim)->number;
    unsigned b = faults_any_node(sim)->number;
    if (a == b) return;
    buffer_append_format(&sim->struck, "between %s and %s", sim->nodes[a].id.text,
                         sim->nodes[b].id.text);
    network_break(sim, a, b);
}

/* A running node refuses the connections of some or all other nodes, as if a firewall rejected
 * them, so it seems to have ended. Clients still reach it. */
void strike_refuse(struct sim *sim)
{
    struct sim_node *node = faults_leader_or_any(sim);
    uint64_t length_us = faults_elections(sim, 3);
    bool all = world_chance(sim, STREAM_FAULTS, 500);
    buffer_append_format(&sim->struck, "%s to %s for %.3f s", node->id.text, all ? "all" : "some",
                         (double)length_us / 1e6);
    for (unsigned other = 0; other < sim->plan.nodes; other++) {
        if (other != node->number && (all || world_chance(sim, STREAM_FAULTS, 500)))
            network_refuse(sim, node->number, other, length_us);
    }
}

/* ---- disks ---- */

static uint64_t lasts(struct sim_node *node, uint64_t max)
{
    uint64_t length_us = faults_elections(node->sim, max);
    buffer_append_format(&node->sim->struck, "%s for %.3f s", node->id.text,
                         (double)length_us / 1e6);
    return length_us;
}

void strike_disk_full(struct sim *sim)
{
    COVER(sim, full_disks);
    struct sim_node *node = faults_leader_or_any(sim);
    node->disk.full_until_us = sim->world.now_us + lasts(node, 3);
}

void strike_disk_slow(struct sim *sim)
{
    COVER(sim, slow_disks);
    struct sim_node *node = faults_leader_or_any(sim);
    node->disk.slow_until_us = sim->world.now_us + lasts(node, 4);
}

void strike_disk_error(struct sim *sim)
{
    struct sim_node *node = faults_any_node(sim);
    buffer_append_format(&sim->struck, "%s", node->id.text);
    if (node->host) node->disk.fail_next = true;
}

const struct sim_fault_kind faults_kinds[] = {
#define X(name, in_seed, weight_max) {#name, strike_##name, in_seed, weight_max, STREAM_PLAN},
    SIM_FAULT_TABLE(X)
#undef X
        {0},
};

/* ---- when they strike ---- */

static void schedule(struct sim *sim)
{
    uint64_t delay =
        world_draw_between(sim, STREAM_FAULTS, sim->plan.fault_min_us, sim->plan.fault_max_us);
    world_push(&sim->world, delay, EVENT_FAULT, 0);
}

static unsigned total_weight(const struct sim *sim)
{
    unsigned total = 0;
    for (unsigned i = 0; i < SIM_FAULTS_MAX; i++)
        total += sim->plan.weight[i];
    return total;
}

void faults_begin(struct sim *sim)
{
    if (total_weight(sim) > 0) schedule(sim);
}

void faults_on_fault(struct sim *sim, struct sim_event *event)
{
    (void)event;
    if (sim->phase != PHASE_SAFETY || sim->checks_off) return;

    /* Each fault has its own random stream, so that leaving one out does not change the next. */
    random_init(&sim->world.random[STREAM_FAULTS],
                hash_pair(hash_pair(sim->options.seed, STREAM_FAULTS), ++sim->strikes));
    uint64_t at = world_draw(sim, STREAM_FAULTS, total_weight(sim));
    unsigned fault = 0;
    while (at >= sim->plan.weight[fault])
        at -= sim->plan.weight[fault++];
    const struct sim_fault_kind *kind = &sim->extension->faults[fault];

    const struct sim_trim *trim = &sim->options.trim;
    bool left_out =
        (trim->kinds >> fault & 1) != 0 ||
        trim_leaves_out(trim->faults, trim->fault_count, trim->only_faults, sim->strikes);
    trace_event(sim, TRACE_FAULT, 0, fault, left_out);

    if (!left_out) {
        TRACE(sim, NULL, "--- fault %" PRIu64 ": %s", sim->strikes, kind->name);
        RECORD(sim, NULL, fault, .text = kind->name);
        buffer_clear(&sim->struck);
        kind->strike(sim);
        buffer_append_byte(&sim->struck, 0);
        const struct sim_options *options = &sim->options;
        if (options->struck)
            options->struck(options->context, sim->strikes, kind->name, sim->world.now_us,
                            (char *)sim->struck.data);
    }

    schedule(sim);
}

/* A HEAL event ends only its own partition or change of a clock's rate, not a later one. */
void faults_on_heal(struct sim *sim, struct sim_event *event)
{
    if (event->number >= CLOCK_HEALS) {
        struct sim_node *node = &sim->nodes[event->node];
        if (event->number - CLOCK_HEALS == node->rate_change) node_clock_rate(node, 0);
        return;
    }
    if (sim->phase != PHASE_SAFETY || event->number != sim->network.partition) return;
    trace_event(sim, TRACE_HEAL, 0, event->number, 0);
    TRACE(sim, NULL, "--- the partition heals");
    sim->network.stranded = SIM_NOBODY;
    memset(sim->network.blocked, 0, sizeof sim->network.blocked);
}
