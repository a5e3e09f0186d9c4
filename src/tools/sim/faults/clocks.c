/*
 * Wall clocks that are wrong by a day or by years. In a quarter of the seeds somebody sets some of
 * them wrong, and right again: always those of the same minority, or any, or all at once.
 *
 * This file also follows the leader's time stamps, so that a query can be checked for seeing a time
 * that is too old.
 */
#include "tools/sim/internal.h"

#include <inttypes.h>

#define ALL   400 /* permille of the jumps: every clock by the same amount */
#define RIGHT 300 /* permille of the jumps: back to the right time */

void clocks_begin(struct sim *sim)
{
    if (sim->plan.clocks_us > 0)
        world_push(&sim->world, world_draw(sim, STREAM_CLOCKS, sim->plan.clocks_us), EVENT_CLOCKS,
                   0);
}

void clocks_on_jump(struct sim *sim, struct sim_event *event)
{
    static const int64_t jumps_ms[] = {3600000, 86400000, 631152000000, -86400000, -631152000000};
    (void)event;
    if (sim->phase != PHASE_SAFETY) return;
    bool all = world_chance(sim, STREAM_CLOCKS, ALL) && !sim->plan.clocks_of_few;
    unsigned few = (sim->plan.founders - 1) / 2;
    unsigned one =
        (unsigned)world_draw(sim, STREAM_CLOCKS, sim->plan.clocks_of_few ? few : sim->plan.nodes);
    int64_t jump_ms = jumps_ms[world_draw(sim, STREAM_CLOCKS, sizeof jumps_ms / sizeof *jumps_ms)];
    if (world_chance(sim, STREAM_CLOCKS, RIGHT)) jump_ms = 0;
    COVER(sim, clocks_set);
    FOR_EACH_NODE (node, sim) {
        if (all || node->number == one) clocks_set(node, jump_ms);
    }
    clocks_begin(sim);
}

void clocks_set(struct sim_node *node, int64_t ahead_ms)
{
    int64_t *farthest_ms = &node->sim->clocks.farthest_ms[node->number];
    TRACE(node->sim, node, "wall clock: %" PRId64 " ms ahead", ahead_ms);
    node->wall_offset_ms = ahead_ms;
    if (ahead_ms > *farthest_ms) *farthest_ms = ahead_ms;
}

uint64_t clocks_min_ms(struct sim *sim)
{
    const struct sim_clocks *clocks = &sim->clocks;
    struct sim_node *leader = &sim->nodes[clocks->leader];
    if (clocks->term == 0 || !leader->host || leader->boot_id != clocks->boot_id) return 0;
    return clocks->last_ms + (node_clock_us(leader) - clocks->last_us) / 1000 * 98 / 100;
}

/* The Raft core appends a leader's first entry by itself, with the time of the entry before it. */
void clocks_note_persist(struct sim_node *node, const struct raft_persist *persist)
{
    struct sim_clocks *clocks = &node->sim->clocks;
    if (persist->entry_count == 0 || !host_is_leader(node->host)) return;
    const struct raft_entry *entry = &persist->entries[persist->entry_count - 1];
    if (entry->type == RAFT_NOOP || entry->term != node_status(node).term) return;
    clocks->term = entry->term;
    clocks->leader = node->number;
    clocks->boot_id = node->boot_id;
    clocks->last_ms = entry->time_ms;
    clocks->last_us = node_clock_us(node);
}
