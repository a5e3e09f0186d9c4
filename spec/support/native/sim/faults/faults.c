/*
 * The faults that test Moonclave rather than an app: lost and damaged disks, and nodes that move to
 * other addresses. The faults of operators are in operators.c, and all others in src/tools/sim.
 *
 * A disk may be lost only while the other nodes suffice (checks/electorate.c). A node that has lost
 * its disk, or whose store no longer opens, counts as lost until an operator lets it join again.
 */
#include "native/sim/extension.h"

#include <assert.h>
#include <stdio.h>

/* Uninitialized nodes that are all started with the same --peers found another cluster, by design.
 * After all first members have lost their data, an operator must use --join instead. */
static bool founder_remains(const struct sim *sim)
{
    for (unsigned n = 0; n < sim->plan.founders; n++) {
        const struct sim_node *node = &sim->nodes[n];
        if (node->extra->spare || node->disk.configuration) return true;
    }
    return false;
}

/* A disk may be lost only while the remaining nodes suffice, because otherwise Raft promises
 * nothing. */
static bool may_lose(struct sim *sim, const struct sim_node *node)
{
    return !node->disk.extra->rotten && operators_may_lose_disk(sim, node);
}

/* A node loses its disk and starts again under its old id. */
void strike_wipe(struct sim *sim)
{
    struct sim_node *node = faults_any_node(sim);
    if (!may_lose(sim, node)) return;
    COUNT(sim, wipes);
    buffer_append_format(&sim->struck, "%s", node->id.text);
    node_crash(node);
    incarnation_begin(node, random_next(&sim->world.random[STREAM_FAULTS]) | 1);
    node->wiped = true;
    if (!founder_remains(sim)) node->extra->spare = true;
}

void faults_deafen(struct sim_node *node)
{
    struct sim *sim = node->sim;
    COVER(sim, one_way_partitions);
    faults_begin_partition(sim);
    for (unsigned other = 0; other < sim->plan.nodes; other++) {
        if (other != node->number) sim->network.blocked[other][node->number] = true;
    }
}

void faults_part(struct sim *sim, unsigned a, unsigned b)
{
    if (a == b) return;
    sim->network.blocked[a][b] = sim->network.blocked[b][a] = true;
    world_push(&sim->world, faults_elections(sim, 6), EVENT_HEAL, 0)->number =
        ++sim->network.partition;
}

static void move(struct sim_node *node)
{
    struct sim *sim = node->sim;
    assert(!node->host);
    sim->extra->moved = true;
    node->moves++;
    snprintf(node->address, sizeof node->address, "10.0.%u.%u:5001", node->moves % 256,
             node->number + 1);
    for (unsigned n = 0; n < sim->plan.nodes; n++)
        network_find_wanted(&sim->nodes[n]);
}

/*
 * One node gets another address, or all of them do. Not before there is a cluster, because
 * operators would have to give all first members a new list. Nodes that are joining or leaving are
 * started again with the present addresses, because no member calls them.
 */
void strike_move(struct sim *sim)
{
    struct sim_node *one = faults_leader_or_any(sim);
    bool all = world_chance(sim, STREAM_FAULTS, 400);
    bool founded = false;
    for (unsigned n = 0; n < sim->plan.nodes; n++)
        founded |= sim->nodes[n].disk.configuration != NULL;
    if (!founded) return;
    COUNT(sim, moves);
    if (all) COUNT(sim, moves_all);
    buffer_append_format(&sim->struck, "%s", all ? "all" : one->id.text);
    uint32_t unknown = 0;
    for (unsigned n = 0; n < sim->plan.nodes && node_up(one) && host_raft(one->host); n++)
        unknown |=
            configuration_names(node_status(one).configuration, &sim->nodes[n]) ? 0 : 1u << n;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        struct sim_node *node = &sim->nodes[n];
        bool moves = all || node == one;
        if (moves || !node->disk.configuration || unknown >> n & 1) node_crash(node);
        if (moves) move(node);
    }
}

/* A node with a rotten disk counts as lost, like a wiped one, until the damage turns out to be
 * harmless. */
void strike_bit_rot(struct sim *sim)
{
    struct sim_node *node = faults_any_node(sim);
    if (!may_lose(sim, node)) return;
    /* damage and crash often come together */
    if (node->host && world_chance(sim, STREAM_FAULTS, 500)) node_crash(node);
    if (!disk_rot(node)) return;
    COUNT(sim, rots);
    buffer_append_format(&sim->struck, "%s", node->id.text);
}

/* After a crash the disk lacks data that it reported as synced. */
void strike_lost_tail(struct sim *sim)
{
    struct sim_node *node = faults_any_node(sim);
    if (!may_lose(sim, node)) return;
    node_crash(node);
    if (!disk_lose_tail(node)) return;
    COUNT(sim, lost_tails);
    buffer_append_format(&sim->struck, "%s", node->id.text);
}

static bool ends_with_last_commit(const struct sim_node *node)
{
    return node->disk.log.count == node->sim->extra->ledger.committed;
}

/* All nodes lose power, and the last batch on one disk rots. The other nodes that have this batch
 * are cut off for a while, so that the rest may elect a leader without it. */
static void black_out(struct sim *sim)
{
    TRACE(sim, NULL, "--- all nodes lose power");
    for (unsigned n = 0; n < sim->plan.nodes; n++)
        disk_lose_power(&sim->nodes[n]);
    struct sim_node *node = node_draw(sim, STREAM_FAULTS, ends_with_last_commit);
    if (!node) node = faults_any_node(sim);
    if (!may_lose(sim, node) || !disk_rot_last_batch(node)) return;
    COUNT(sim, rots);
    uint64_t holders = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++)
        holders |=
            (uint64_t)(n != node->number && sim->nodes[n].disk.log.count >= node->disk.log.count)
            << n;
    faults_begin_partition(sim);
    faults_split(sim, holders, SIM_NOBODY);
}

static void black_out_after(struct sim *sim, raft_index committed)
{
    if (sim->extra->ledger.committed > committed)
        black_out(sim);
    else
        world_push(&sim->world, sim->plan.election_us / 64, EVENT_EXTENSION, 0)->number =
            EXTENSION_BLACKOUT + committed;
}

/* One node is cut off, and the power fails just after the next commit, which that node lacks. */
void strike_blackout(struct sim *sim)
{
    struct sim_node *node = faults_any_node(sim);
    buffer_append_format(&sim->struck, "after a commit without %s", node->id.text);
    faults_begin_partition(sim);
    faults_split(sim, 1u << node->number, SIM_NOBODY);
    black_out_after(sim, sim->extra->ledger.committed);
}

void faults_on_blackout(struct sim *sim, const struct sim_event *event)
{
    if (sim->phase == PHASE_SAFETY && !sim->checks_off)
        black_out_after(sim, event->number - EXTENSION_BLACKOUT);
}

/* Just before the safety phase ends, this finds out which damaged disks are lost, because the next
 * phase must choose a majority. */
void faults_on_settle(struct sim *sim)
{
    for (unsigned n = 0; n < sim->plan.nodes && !sim->checks_off; n++)
        disk_settle(&sim->nodes[n]);
}

/* ---- the table of all faults ---- */

#define X(name, in_seed, weight_max, stream) \
    static void counted_##name(struct sim *sim) \
    { \
        cover_fault(sim, FAULT_##name); \
        strike_##name(sim); \
    }
EXTENSION_FAULT_TABLE(X)
#undef X

const struct sim_fault_kind extension_faults[] = {
#define X(name, in_seed, weight_max, stream) \
    {#name, counted_##name, in_seed, weight_max, STREAM_##stream},
    EXTENSION_FAULT_TABLE(X)
#undef X
        {0},
};
