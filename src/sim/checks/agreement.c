/*
 * What a healed cluster converges to, and what must hold then: every member has the same state, no
 * other server takes part, no acknowledged command is missing, and the preferred server leads.
 */
#include "sim/internal.h"

#include "base/msgpack/mp.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static bool missing(struct sim *sim, const struct sim_node *node, const char *what)
{
    snprintf(sim->waits_for, sizeof sim->waits_for, "%s %s", node ? node->id.text : "", what);
    return false;
}

/* Will this node, which is not a member, stay out for good? It does if it is idle or wiped, or if
 * its previous incarnation is still a member. So does a node that was down while all the members
 * that it knows were removed: nobody tells it of its own removal. */
static bool stays_out(const struct sim_node *node, const struct raft_configuration *now)
{
    struct sim *sim = node->sim;
    if (node->wiped || node->idle) return true;
    if (!node->disk.configuration)
        return policy_is_own(sim) || raft_configuration_find(now, &node->id) != NULL;
    if (!node_up(node) || !host_raft(node->host)) return false;
    struct raft_status status = node_status(node);
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *other = &sim->nodes[n];
        if (configuration_names(status.configuration, other) && configuration_names(now, other))
            return false;
    }
    return true;
}

/* Do the app's timers keep appending entries, so that the cluster never becomes quiet? In a cluster
 * driven by hand only timers that are due within an election timeout count. */
static bool ticks(const struct sim_node *leader)
{
    const struct sim_machine *machine = &leader->machine;
    bool soon = machine->fired > 0 &&
                machine->due_ms < machine->clock_ms + leader->sim->plan.election_us / 1000;
    return leader->sim->options.manual ? soon : machine->due_ms != MACHINE_NEVER;
}

/* Returns the end of the leader's log without the entries that only advance the clock. */
static raft_index before_ticks(const struct sim_node *leader, raft_index last)
{
    const struct sim_ledger *ledger = &leader->sim->ledger;
    raft_term term = leader->watch.term;
    for (; last > 1 && ledger_entry(ledger, last - 1, term); last--) {
        const struct sim_entry *known = ledger_entry(ledger, last, term);
        if (known && known->type != RAFT_NOOP) break;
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

/* Is there a leader, has every member that is up applied the whole log, and are all requests
 * answered? With `all`, every member that kept its disk must be up, and no change may be left to
 * make: the preferred server leads, every server has its intended role and address, and no other
 * server takes part. */
bool sim_agrees(struct sim *sim, bool all)
{
    const struct sim_node *leader = node_leading(sim);
    if (!leader) return missing(sim, NULL, "nobody leads");
    if (sim->clients.pending > 0 || sim->operators.pending > 0)
        return missing(sim, NULL, "a request is not answered");
    if (all && deploys_wanting(sim))
        return missing(sim, NULL, "the next version of the app is not deployed");
    struct raft_status status = node_status(leader);
    const struct raft_configuration *now = status.configuration;
    raft_index last = status.last_index;
    if (last == 0 || last < sim->ledger.committed)
        return missing(sim, leader, "leads, and lacks entries");
    if (all && status.configuration_pending)
        return missing(sim, leader, "has a configuration under way");
    if (all && !agreement_preferred(sim, leader, false))
        return missing(sim, leader, "leads, and another one is preferred");
    if (ticks(leader)) last = before_ticks(leader, last);
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *node = &sim->nodes[n];
        const struct raft_server *server = configuration_names(now, node);
        if (!server || node->wiped) {
            if (all && !stays_out(node, now))
                return missing(sim, node, "is not a member, and still runs");
            continue;
        }
        if (!all && !node_up(node)) continue;
        if (!has_all(node, last, ticks(leader)))
            return missing(sim, node, "has not applied everything");
        struct host_tables tables = host_tables(node->host);
        if (all && tables.declared && (ticks(leader) ? !tables.readable : tables.reached < last))
            return missing(sim, node, "has not written all rows");
        /* a node becomes ready at the end of a turn */
        bool unsettled = ticks(leader) || node->turn_scheduled;
        if (all && unsettled && !host_ready(node->host)) return missing(sim, node, "is not ready");
        if (all && sim->extension && !sim->extension->is_repaired(&sim->nodes[n]))
            return missing(sim, node, "has a wrong or disputed state");
        char address[ADDRESS_MAX + 1] = "";
        raft_server_address(server, "node", address);
        if (all && strcmp(address, node->address) != 0)
            return missing(sim, node, "is not where the configuration says");
        /* leadership is being transferred */
        if (all && disk_has_stalled(leader) && !host_ready(node->host))
            return missing(sim, node, "is not ready");
        if (all && server->role == RAFT_LEARNER && server->label_count > 0 && !policy_is_own(sim))
            return missing(sim, node, "is not promoted yet");
    }
    return true;
}

/* The status that pages show is well-formed, and the node is ready exactly if it should be. */
static void check_status(struct sim_node *node, bool member)
{
    static const struct mp_limits limits = {
        .depth = VALUE_DEPTH_MAX, .elements = 100000, .bytes = 1 << 20};
    struct sim *sim = node->sim;
    struct buffer status = {0}, members = {0};
    struct error error;
    host_status(node->host, &status);
    host_members(node->host, &members);
    if (mp_check(buffer_slice(&status), &limits, &error) != ERROR_OK ||
        mp_check(buffer_slice(&members), &limits, &error) != ERROR_OK) {
        violate(sim, node, "status_sound", "its status is malformed: %s", error.text);
    }
    if (host_ready(node->host) != member)
        violate(sim, node, "ready", "is %s in a healthy cluster",
                member ? "not ready" : "ready and not a member");
    buffer_deinit(&status);
    buffer_deinit(&members);
}

/* Once the cluster is quiet, every member must be ready and have the same state, with every
 * acknowledged command. */
void agreement_check_end(struct sim *sim)
{
    struct buffer first = {0}, other = {0};
    const struct sim_node *reference = NULL;
    const struct raft_configuration *now = node_status(node_leading(sim)).configuration;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        struct sim_node *node = &sim->nodes[n];
        bool member = !node->wiped && configuration_names(now, node);
        if (node->host) check_status(node, member);
        if (!member) continue;
        if (sim->extension) sim->extension->check_sessions(node);
        struct buffer *out = reference ? &other : &first;
        buffer_clear(out);
        node->machine.inner.encode(node->machine.inner.context, out);
        uint64_t hash = node->machine.inner.hash(node->machine.inner.context);
        if (!reference) {
            reference = node;
            sim->result.state_hash = hash;
        }
        bool same = reference == node || slice_equal(buffer_slice(&first), buffer_slice(&other));
        /* Beside timers the nodes may be at different indexes. invariants.c has compared their
         * hashes at each. */
        if (!ticks(node_leading(sim)) && (!same || hash != sim->result.state_hash))
            violate(sim, node, "state_agrees", "its state differs from %s's at the end",
                    reference->id.text);
        if (node->machine.applied < sim->ledger.applied) {
            violate(sim, node, "nothing_lost",
                    "its last command is %" PRIu64 "; %" PRIu64 " was applied once",
                    node->machine.applied, sim->ledger.applied);
        }
    }
    clients_check_end(sim);
    sim_admin_check_end(sim);
    buffer_deinit(&first);
    buffer_deinit(&other);
}

/* Is this leader the preferred server, so that no other should be offered leadership? With
 * `for_good` that must also hold after learners are promoted and a pending membership change, which
 * may remove this leader, is done. */
bool agreement_preferred(struct sim *sim, const struct sim_node *leader, bool for_good)
{
    struct raft_status status = node_status(leader);
    const struct raft_configuration *now = status.configuration;
    const struct raft_server *own = raft_configuration_find(now, &leader->id);
    if (for_good && status.configuration_pending) return false;
    for (size_t i = 0; own && i < now->server_count; i++) {
        const struct raft_server *server = &now->servers[i];
        const struct sim_node *node = node_find(sim, &server->id);
        bool there = configuration_names(now, node) != NULL && !node->abandoned;
        bool votes = server->role == RAFT_VOTER || (for_good && server->role == RAFT_LEARNER);
        if (there && votes && server->priority > own->priority) return false;
    }
    return own != NULL;
}
