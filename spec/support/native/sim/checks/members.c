/*
 * The membership that a healed cluster converges to, and what must hold then: every member has the
 * same state, no other node takes part, and no acknowledged command is missing.
 */
#include "native/sim/extension.h"

#include "base/msgpack/mp.h"
#include "node/host/members/internal.h"

#include <string.h>

/* Returns whether this node, which is not a member, will stay out for good. It does if it is idle
 * or wiped, or if its previous incarnation is still a member. So does a node that was down while
 * all the members that it knows were removed: nobody tells it of its own removal. */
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

/* Returns whether every member that has kept its disk has applied the whole log, and no change is
 * left to make: the leader is a member, every server has its intended role and address, and no
 * other server takes part. */
bool members_agree(struct sim *sim)
{
    const struct sim_node *leader = agreement_leader(sim, true);
    if (!leader) return false;
    if (sim->extra->operators.pending > 0)
        return agreement_missing(sim, NULL, "a request is not answered");
    struct raft_status status = node_status(leader);
    const struct raft_configuration *now = status.configuration;
    if (status.last_index < sim->extra->ledger.committed)
        return agreement_missing(sim, leader, "leads, and lacks entries");
    if (status.configuration_pending)
        return agreement_missing(sim, leader, "has a configuration under way");
    if (!agreement_stays_leader(leader, false))
        return agreement_missing(sim, leader, "leads, and is not a member");
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *node = &sim->nodes[n];
        const struct raft_server *server = configuration_names(now, node);
        if (!server || node->wiped) {
            if (!stays_out(node, now))
                return agreement_missing(sim, node, "is not a member, and still runs");
            continue;
        }
        if (!agreement_caught_up(node, leader, true)) return false;
        /* a node becomes ready at the end of an event loop iteration */
        bool unsettled = agreement_ticks(leader) || node->iteration_scheduled;
        if (unsettled && !host_ready(node->host))
            return agreement_missing(sim, node, "is not ready");
        if (!divergence_settled(&sim->nodes[n]))
            return agreement_missing(sim, node, "has a wrong or disputed state");
        char address[ADDRESS_MAX + 1] = "";
        raft_server_address(server, "node", address);
        if (strcmp(address, node->address) != 0)
            return agreement_missing(sim, node, "is not where the configuration says");
        /* leadership is being transferred */
        if (disk_has_stalled(leader) && !host_ready(node->host))
            return agreement_missing(sim, node, "is not ready");
        if (server->role == RAFT_LEARNER && server_pin(server) != PIN_LEARNER &&
            !server_is_drained(server) && !policy_is_own(sim))
            return agreement_missing(sim, node, "is not promoted yet");
    }
    return true;
}

/* The status that the dashboard shows is well-formed, and the node is ready exactly if it is a
 * member. */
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
        violation_report(sim, node, "status_sound", "its status is malformed: %s", error.text);
    }
    if (host_ready(node->host) != member)
        violation_report(sim, node, "ready", "is %s in a healthy cluster",
                         member ? "not ready" : "ready and not a member");
    buffer_deinit(&status);
    buffer_deinit(&members);
}

/* Once the cluster is quiet, every member must be ready, and have the same state and the right
 * sessions. */
void members_check_end(struct sim *sim)
{
    const struct raft_configuration *now = node_status(node_leading(sim)).configuration;
    uint32_t members = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        struct sim_node *node = &sim->nodes[n];
        bool member = !node->wiped && configuration_names(now, node);
        if (node->host) check_status(node, member);
        if (member) members |= 1u << n;
        if (member && !sim->options.workload) once_check_end(node);
    }
    agreement_check_end(sim, members);
    sim_admin_check_end(sim);
}

/* Returns whether the leader is in its own configuration. With `for_good`, no membership change may
 * be pending either, because it may remove this leader. */
bool agreement_stays_leader(const struct sim_node *leader, bool for_good)
{
    struct raft_status status = node_status(leader);
    if (for_good && status.configuration_pending) return false;
    return raft_configuration_find(status.configuration, &leader->id) != NULL;
}
