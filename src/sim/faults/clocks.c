/*
 * Wall clocks that are wrong by a day or by years. In a quarter of the seeds somebody sets some of
 * them wrong, and right again: always those of the same minority, or any, or all at once.
 *
 * The leaders' time stamps are judged by the entries alone. The replicated time never stands still
 * while there is a leader, and it runs faster than the leaders' monotonic clocks only up to what a
 * majority of the wall clocks has shown.
 */
#include "sim/internal.h"

#include <inttypes.h>

#define ALL   400 /* permille of the jumps: every clock by the same amount */
#define RIGHT 300 /* permille of the jumps: back to the right time */
#define SLACK 40  /* election timeouts: a fast monotonic clock puts wall clocks ahead by as much */

void clocks_begin(struct sim *sim)
{
    if (sim->plan.clocks_us > 0)
        world_push(&sim->world, draw(sim, STREAM_CLOCKS, sim->plan.clocks_us), EVENT_CLOCKS, 0);
}

void clocks_on_jump(struct sim *sim, struct sim_event *event)
{
    static const int64_t jumps_ms[] = {3600000, 86400000, 631152000000, -86400000, -631152000000};
    (void)event;
    if (sim->phase != PHASE_SAFETY) return;
    bool all = chance(sim, STREAM_CLOCKS, ALL) && !sim->plan.clocks_of_few;
    unsigned few = (sim->plan.founders - 1) / 2;
    unsigned one =
        (unsigned)draw(sim, STREAM_CLOCKS, sim->plan.clocks_of_few ? few : sim->plan.nodes);
    int64_t jump_ms = jumps_ms[draw(sim, STREAM_CLOCKS, sizeof jumps_ms / sizeof *jumps_ms)];
    if (chance(sim, STREAM_CLOCKS, RIGHT)) jump_ms = 0;
    COVER(sim, clocks_set);
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (all || n == one) clocks_set(&sim->nodes[n], jump_ms);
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

/* Returns the latest time that a majority of the wall clocks has shown. Where servers join and
 * leave, a single server may be a majority. */
static uint64_t max_shown_ms(const struct sim *sim)
{
    const int64_t *farthest_ms = sim->clocks.farthest_ms;
    unsigned majority = sim->plan.nodes > sim->plan.founders ? 1 : sim->plan.founders / 2 + 1;
    int64_t shown_ms = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        unsigned reached = 0;
        for (unsigned other = 0; other < sim->plan.nodes; other++)
            reached += farthest_ms[other] >= farthest_ms[n];
        if (reached >= majority && farthest_ms[n] > shown_ms) shown_ms = farthest_ms[n];
    }
    return WALL_BEGAN_MS + sim->world.now_us / 1000 + (uint64_t)shown_ms;
}

uint64_t clocks_min_ms(struct sim *sim)
{
    const struct sim_clocks *clocks = &sim->clocks;
    struct sim_node *leader = &sim->nodes[clocks->leader];
    if (clocks->term == 0 || !leader->host || leader->boot_id != clocks->boot_id) return 0;
    return clocks->last_ms + (node_clock_us(leader) - clocks->last_us) / 1000 * 98 / 100;
}

/* Entries that the core appends by itself take the time of the entry before them: a leader's first
 * entry, which is not judged, and the configuration that completes a membership change, which may
 * lag. The next command has the right time. */
void clocks_see_entry(struct sim_node *node, const struct raft_entry *entry)
{
    struct sim *sim = node->sim;
    struct sim_clocks *clocks = &sim->clocks;
    if (entry->type == RAFT_NOOP) return;
    uint64_t own_us = node_clock_us(node), slack_ms = SLACK * sim->plan.slowest_us / 1000;
    if (clocks->term != entry->term) {
        clocks->term = entry->term;
        clocks->first_ms = entry->time_ms;
        clocks->first_us = own_us;
    }
    clocks->last_ms = entry->time_ms;
    clocks->last_us = own_us;
    clocks->leader = node->number;
    clocks->boot_id = node->boot_id;
    uint64_t min_ms = clocks->first_ms + (own_us - clocks->first_us) / 1000 * 98 / 100;
    if (entry->time_ms + slack_ms < min_ms && entry->type != RAFT_CONFIGURATION) {
        violate(sim, node, "time_goes_on",
                "stamps index %" PRIu64 " with %" PRIu64 " ms; by its own clock it is %" PRIu64
                " ms at least",
                entry->index, entry->time_ms, min_ms);
    }
    /* clocks run at most four times as fast */
    uint64_t passed_ms = (sim->world.now_us - clocks->newest_us) / 1000 * 5;
    uint64_t max_ms = clocks->newest_ms + passed_ms + slack_ms,
             shown_ms = max_shown_ms(sim) + slack_ms;
    if (entry->time_ms > max_ms && entry->time_ms > shown_ms) {
        violate(sim, node, "time_of_majority",
                "stamps index %" PRIu64 " with %" PRIu64
                " ms; a majority's clocks have shown %" PRIu64 " ms at most",
                entry->index, entry->time_ms, shown_ms);
    }
    if (entry->time_ms < clocks->newest_ms) return;
    clocks->newest_ms = entry->time_ms;
    clocks->newest_us = sim->world.now_us;
}
