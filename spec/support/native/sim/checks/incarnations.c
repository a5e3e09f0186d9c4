/*
 * One id may have several disks in a run. A node that loses its disk, or was removed and joins
 * again, is another server under the same id: another incarnation, which has promised nothing. The
 * disk and the votes of the previous incarnation are kept here, because the cluster may still count
 * on them.
 *
 * An id may therefore vote twice in a term, once by each incarnation. This cannot elect two
 * leaders. Let A lead term T by a configuration C that names the previous incarnation, and B lead T
 * by a later one that names the new one. Between them lies a configuration D that names neither,
 * and B's log has all three. D was committed before the new incarnation was let in (a known id with
 * another incarnation is rejected), in a term S < T, because B's log ends before T when it
 * campaigns. So a majority of D had D in its log in term S. D differs from the configuration before
 * it by one voter (or both halves of a joint configuration decided), so that majority and any
 * majority of C, taken one step at a time, share a server that has D and voted for A afterwards. So
 * A's log has D, too, and C was not A's configuration.
 *
 * This requires that a vote counts only for the incarnation that gave it. The host drops messages
 * of an incarnation that its configuration does not name, and network.c drops those of an
 * incarnation whose hello was not accepted.
 */
#include "native/sim/extension.h"

#include "base/memory.h"

void incarnation_begin(struct sim_node *node, uint64_t incarnation)
{
    struct sim *sim = node->sim;
    struct sim_ballots *ballots = &sim->extra->ledger.ballots[node->number];
    node->extra->previous = memory_resize(node->extra->previous, node->extra->previous_count + 1,
                                          sizeof *node->extra->previous);
    node->extra->previous[node->extra->previous_count++] =
        (struct sim_incarnation){node->disk, *ballots};
    *ballots = (struct sim_ballots){0};
    node->disk = (struct sim_disk){.incarnation = incarnation};
    disk_extra_new(node);
}

void incarnations_deinit(struct sim_node *node)
{
    for (size_t i = 0; i < node->extra->previous_count; i++) {
        disk_deinit(&node->extra->previous[i].disk);
        disk_extra_free(node->extra->previous[i].disk.extra);
        memory_free(node->extra->previous[i].ballots.items);
    }
    memory_free(node->extra->previous);
}

const struct sim_disk *incarnation_disk(const struct sim_node *node, uint64_t incarnation)
{
    if (node->disk.incarnation == incarnation) return &node->disk;
    for (size_t i = 0; i < node->extra->previous_count; i++) {
        if (node->extra->previous[i].disk.incarnation == incarnation)
            return &node->extra->previous[i].disk;
    }
    return NULL;
}

static raft_index match_of(const struct sim *sim, const struct sim_ballots *ballots,
                           const struct sim_disk *disk, raft_term term)
{
    raft_index once = term < ballots->count ? ballots->items[term].match : 0;
    raft_index now =
        disk->hard_state.term == term ? ledger_match(&sim->extra->ledger, term, disk) : 0;
    return once > now ? once : now;
}

raft_index incarnation_match(const struct sim_node *node, uint64_t incarnation, raft_term term)
{
    const struct sim *sim = node->sim;
    raft_index longest = 0;
    if (incarnation == 0 || node->disk.incarnation == incarnation)
        longest = match_of(sim, &sim->extra->ledger.ballots[node->number], &node->disk, term);
    for (size_t i = 0; i < node->extra->previous_count; i++) {
        const struct sim_incarnation *old = &node->extra->previous[i];
        if (incarnation != 0 && old->disk.incarnation != incarnation) continue;
        raft_index match = match_of(sim, &old->ballots, &old->disk, term);
        if (match > longest) longest = match;
    }
    return longest;
}

unsigned incarnation_vote(const struct sim_node *node, uint64_t incarnation, raft_term term)
{
    const struct sim_ballots *ballots = NULL;
    if (node->disk.incarnation == incarnation)
        ballots = &node->sim->extra->ledger.ballots[node->number];
    for (size_t i = 0; i < node->extra->previous_count; i++) {
        if (node->extra->previous[i].disk.incarnation == incarnation)
            ballots = &node->extra->previous[i].ballots;
    }
    return ballots && term < ballots->count ? ballots->items[term].durable : 0;
}
