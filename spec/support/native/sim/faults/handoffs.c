/*
 * Follows the long queries that leaders hand to other members (node/host/requests/handoff.c), and
 * counts what happens to them. The usual checks judge their replies.
 *
 * A query is slow by chance, so it would seldom be slow on two nodes. Therefore the last query that
 * a member has been handed is mostly slow there too, and faults have time to strike while it runs.
 */
#include "native/sim/extension.h"

#include "base/hash.h"
#include "raft/types/configuration.h"

#define SLOW_AGAIN 750 /* permille of the handed queries */

static uint64_t hash_of(struct slice body)
{
    return hash_bytes(body.data, body.size);
}

static void count_receiver(struct sim_node *leader, const struct raft_id *to)
{
    const struct raft_configuration *configuration = node_status(leader).configuration;
    size_t voters = 0;
    for (size_t i = 0; i < configuration->server_count; i++)
        voters += raft_configuration_is_voter(configuration, &configuration->servers[i].id);

    COUNT(leader->sim, handed);
    if (!raft_configuration_is_voter(configuration, to))
        COUNT(leader->sim, handed_to_replicas);
    else if (voters >= 5)
        COUNT(leader->sim, handed_among_five);
}

/* Only a query that is handed over has a term. */
void handoffs_see_request(struct sim_node *leader, const struct raft_id *to, uint64_t request_id,
                          const struct request *request)
{
    struct sim_node *member = node_find(leader->sim, to);
    if (request->kind != REQUEST_QUERY || request->term == 0 || !member) return;

    struct extension_handed *handed = &member->extra->handed;
    if (handed->leader == leader && handed->request_id == request_id) {
        COUNT(leader->sim, handed_again);
        return;
    }
    *handed = (struct extension_handed){
        .leader = leader, .request_id = request_id, .body_hash = hash_of(request->body)};
    count_receiver(leader, to);
}

void handoffs_see_reply(struct sim_node *member, const struct raft_id *to, uint64_t request_id,
                        const struct reply *reply)
{
    struct extension_handed *handed = &member->extra->handed;
    if (!handed->leader || handed->leader != node_find(member->sim, to) ||
        handed->request_id != request_id)
        return;

    if (reply->code == ERROR_OK) COUNT(member->sim, handed_answered);
    if (reply->code == ERROR_OK && handed->is_answered) COUNT(member->sim, handed_answered_again);
    if (reply->code == ERROR_NOT_LEADER) COUNT(member->sim, handed_refused);
    handed->is_answered = true;
    handed->is_slow = false;
}

bool handoffs_is_slow(struct sim_node *member, struct slice query)
{
    struct extension_handed *handed = &member->extra->handed;
    const bool in_foreground = member->extra->machine.run_limits.steps_max > 0;
    if (!handed->leader || !in_foreground || handed->body_hash != hash_of(query)) return false;
    handed->is_slow = world_chance(member->sim, STREAM_LONG_CALLS, SLOW_AGAIN);
    return handed->is_slow;
}

void handoffs_process_ended(struct sim_node *node)
{
    struct sim *sim = node->sim;
    for (unsigned i = 0; i < sim->plan.nodes; i++) {
        struct sim_node *member = &sim->nodes[i];
        struct extension_handed *handed = &member->extra->handed;
        if (member != node && handed->leader != node) continue;

        if (handed->is_slow && member == node) COUNT(sim, handed_member_lost);
        if (handed->is_slow && member != node) COUNT(sim, handed_leader_lost);
        *handed = (struct extension_handed){0};
    }
}
