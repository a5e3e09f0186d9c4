/*
 * Checks the time stamps that leaders give to entries. The replicated time never stands still while
 * there is a leader, and it runs faster than the leaders' monotonic clocks only up to the time that
 * a majority of the wall clocks has shown. It jumps by more than 30 days only once for each time
 * that an operator has confirmed the clocks.
 */
#include "native/sim/extension.h"

#include "node/host/entries/internal.h"

#include <inttypes.h>

/* election timeouts: a fast monotonic clock puts wall clocks ahead by as much */
#define SLACK       40
#define JUMP_MS_MAX (30 * UINT64_C(86400000))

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
    return sim->options.start_ms + sim->world.now_us / 1000 + (uint64_t)shown_ms;
}

/* A restore changes the time in two ways. A backup from the future moves the time stamps forward.
 * An old backup begins a hold, after which the stamps are ahead of the replicated time. */
static void follow_restores(const struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct sim_stamps *clocks = &sim->extra->stamps;
    const struct system *system = &node->host->replica.system;
    if (!sim->extra->options.restores) return;
    if (system->rewind_ms > clocks->rewind_ms) {
        COUNT(sim, restores_held);
        clocks->rewind_ms = system->rewind_ms;
    }
    if (system->clock_ms <= clocks->newest_ms) return;
    clocks->newest_ms = system->clock_ms;
    clocks->newest_us = sim->world.now_us;
}

/* A new cluster may lose all entries that have a time. Its next leader then has no time to continue
 * from, and takes that of the clocks. */
static bool is_first_stamp(const struct sim_ledger *ledger, const struct raft_entry *entry)
{
    const raft_index index = entry->index - 1;
    const struct sim_entry *previous =
        ledger_entry(ledger, index, ledger_leader_term_at(ledger, entry->term, index));
    return previous != NULL && previous->time_ms == 0;
}

/* Entries that the core appends by itself take the time of the entry before them: a leader's first
 * entry, which is not judged, and the configuration that completes a membership change, which may
 * lag. The next command has the right time. */
void clocks_see_entry(struct sim_node *node, const struct raft_entry *entry)
{
    struct sim *sim = node->sim;
    struct sim_stamps *clocks = &sim->extra->stamps;
    /* A NOOP may be the only entry that carries the time after a restore to the next leader. */
    follow_restores(node);
    if (entry->type == RAFT_NOOP) return;
    if (is_first_stamp(&sim->extra->ledger, entry)) clocks->newest_ms = 0;
    uint64_t own_us = node_clock_us(node), slack_ms = SLACK * sim->plan.slowest_us / 1000;
    if (clocks->term != entry->term) {
        clocks->term = entry->term;
        clocks->first_ms = entry->time_ms;
        clocks->first_us = own_us;
    }
    uint64_t min_ms = clocks->first_ms + (own_us - clocks->first_us) / 1000 * 98 / 100;
    if (entry->time_ms + slack_ms < min_ms && entry->type != RAFT_CONFIGURATION) {
        violation_report(sim, node, "time_goes_on",
                         "stamps index %" PRIu64 " with %" PRIu64
                         " ms; by its own clock it is %" PRIu64 " ms at least",
                         entry->index, entry->time_ms, min_ms);
    }
    /* clocks run at most four times as fast */
    uint64_t passed_ms = (sim->world.now_us - clocks->newest_us) / 1000 * 5;
    uint64_t max_ms = clocks->newest_ms + passed_ms + slack_ms,
             shown_ms = max_shown_ms(sim) + clocks->rewind_ms + slack_ms;
    if (entry->time_ms > max_ms && entry->time_ms > shown_ms) {
        violation_report(sim, node, "time_of_majority",
                         "stamps index %" PRIu64 " with %" PRIu64
                         " ms; a majority's clocks have shown %" PRIu64 " ms at most",
                         entry->index, entry->time_ms, shown_ms);
    }
    const bool is_long_jump = clocks->newest_ms > 0 && entry->time_ms > max_ms + JUMP_MS_MAX;
    if (is_long_jump && ++clocks->long_jumps > sim->clocks.confirmations) {
        violation_report(sim, node, "time_confirmed",
                         "stamps index %" PRIu64 " with %" PRIu64
                         " ms, more than 30 days after %" PRIu64
                         " ms, and no operator has confirmed that",
                         entry->index, entry->time_ms, clocks->newest_ms);
    }
    if (entry->time_ms < clocks->newest_ms) return;
    clocks->newest_ms = entry->time_ms;
    clocks->newest_us = sim->world.now_us;
}
