/*
 * What a healed cluster converges to, and what must hold then: every node has the same state, and
 * no acknowledged command is missing.
 */
#include "tools/sim/internal.h"

#include "node/tables/tables.h"

#include <inttypes.h>
#include <stdio.h>

bool agreement_missing(struct sim *sim, const struct sim_node *node, const char *what)
{
    snprintf(sim->waits_for, sizeof sim->waits_for, "%s %s", node ? node->id.text : "", what);
    return false;
}

/* In a cluster that is driven by hand, only timers that are due within an election timeout count.
 */
bool agreement_ticks(const struct sim_node *leader)
{
    const struct sim_machine *machine = &leader->machine;
    bool soon = machine->fired > 0 &&
                machine->due_ms < machine->clock_ms + leader->sim->plan.election_us / 1000;
    return leader->sim->options.manual ? soon : machine->due_ms != MACHINE_NEVER;
}

/* Returns the end of the leader's log without the entries that only advance the clock. */
static raft_index before_ticks(const struct sim_node *leader, raft_index last)
{
    const struct sim_log *log = &leader->disk.intended;
    for (; last > 1 && last - 1 <= log->count && log->entries[last - 2].term == leader->term;
         last--) {
        if (last <= log->count && log->entries[last - 1].type != RAFT_NOOP) break;
    }
    return last;
}

static bool has_all(const struct sim_node *node, raft_index last, bool or_more)
{
    if (!node_up(node) || !host_raft(node->host) || node_paused(node)) return false;
    if (or_more) return node->machine.loaded && host_applied(node->host).index >= last;
    struct raft_status status = node_status(node);
    return host_applied(node->host).index == last && status.commit_index == last &&
           status.last_index == last;
}

const struct sim_node *agreement_leader(struct sim *sim, bool at_end)
{
    const struct sim_node *leader = node_leading(sim);
    raft_index last = leader ? node_status(leader).last_index : 0;
    if (!leader)
        agreement_missing(sim, NULL, "nobody leads");
    else if (sim->clients.pending > 0 || sim->admin.pending)
        agreement_missing(sim, NULL, "a request is not answered");
    else if (at_end && sim->admin.wants_next)
        agreement_missing(sim, NULL, "the next version of the app is not deployed");
    else if (last == 0 || last < sim->history.applied)
        agreement_missing(sim, leader, "leads, and lacks entries");
    else
        return leader;
    return NULL;
}

bool agreement_caught_up(const struct sim_node *node, const struct sim_node *leader, bool at_end)
{
    raft_index last = node_status(leader).last_index;
    if (agreement_ticks(leader)) last = before_ticks(leader, last);
    if (!has_all(node, last, agreement_ticks(leader)))
        return agreement_missing(node->sim, node, "has not applied everything");
    struct host_sql tables = host_sql(node->host);
    if (at_end && tables.declared &&
        (agreement_ticks(leader) ? !tables.readable : tables.reached < last))
        return agreement_missing(node->sim, node, "has not written all rows");
    return true;
}

static bool is_member(const struct sim_node *node, const struct sim_node *leader)
{
    const struct raft_server *server =
        raft_configuration_find(node_status(leader).configuration, &node->id);
    return server && server->incarnation == node->disk.incarnation;
}

bool agreement_reached(struct sim *sim, bool at_end)
{
    const struct sim_node *leader = agreement_leader(sim, at_end);
    for (unsigned n = 0; leader && n < sim->plan.nodes; n++) {
        const struct sim_node *node = &sim->nodes[n];
        bool counts = at_end || (node_up(node) && is_member(node, leader));
        if (counts && !agreement_caught_up(node, leader, at_end)) return false;
    }
    return leader != NULL;
}

void agreement_check_indexes(struct sim_node *node)
{
    struct tables_writer *store = node->disk.tables.store;
    struct sqlite3 *db = store != NULL ? tables_writer_connection(store) : NULL;
    if (db != NULL && !tables_writer_indexes_agree(db))
        violation_report(node->sim, node, "indexes_agree",
                         "an index disagrees with its table at the end");
}

void agreement_check_end(struct sim *sim, uint32_t members)
{
    struct buffer first = {0}, other = {0};
    const struct sim_node *reference = NULL;
    FOR_EACH_NODE (node, sim) {
        if (!(members >> node->number & 1)) continue;
        sim->extension->check_indexes(node);

        struct buffer *out = reference ? &other : &first;
        buffer_clear(out);
        node->machine.inner.encode(node->machine.inner.context, out);
        uint64_t hash = node->machine.inner.hash(node->machine.inner.context);
        if (!reference) {
            reference = node;
            sim->result.state_hash = hash;
        }

        bool same = reference == node || slice_equal(buffer_slice(&first), buffer_slice(&other));
        /* While timers keep firing, the nodes may be at different indexes. history.c has compared
         * their hashes at each index. */
        if (!agreement_ticks(node_leading(sim)) && (!same || hash != sim->result.state_hash))
            violation_report(sim, node, "state_agrees", "its state differs from %s's at the end",
                             reference->id.text);

        if (node->machine.applied < sim->history.applied) {
            violation_report(sim, node, "nothing_lost",
                             "its last command is %" PRIu64 "; %" PRIu64 " was applied once",
                             node->machine.applied, sim->history.applied);
        }
    }

    clients_check_end(sim);
    buffer_deinit(&first);
    buffer_deinit(&other);
}
