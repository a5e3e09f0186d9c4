/*
 * Operators: what people do to a running cluster, drawn like faults. They start spares with --join,
 * remove, demote and promote servers, replace several voters at once, transfer leadership, release
 * pins, and drain servers. A server that lost its disk joins again as a new one.
 *
 * A request is sent only if a majority of the voters has its disks afterwards, whatever happens to
 * this request and to those before it (checks/electorate.c). Otherwise operators are careless: they
 * ask any node that is up, ask for the impossible, repeat themselves, do not wait for answers, and
 * do all that during other faults.
 *
 * Operators are at work in six of ten seeds, with one to three spares. A server that was removed
 * and has stopped gets an empty disk, and is a spare again.
 */
#include "native/sim/extension.h"

#define REQUESTS_AT_ONCE 3 /* membership requests that may still be carried out */

/* ---- starting ---- */

/* Chooses one or two addresses of nodes that are up. In the last phases these are members. */
unsigned operators_join_addresses(struct sim_node *node, const char **join)
{
    struct sim *sim = node->sim;
    const struct sim_configuration *now = configuration_now(sim);
    unsigned found[SIM_NODES_MAX], count = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *other = &sim->nodes[n];
        bool member = other->disk.configuration && !other->wiped;
        if (sim->phase >= PHASE_CONVERGENCE && now && !configuration_names(&now->parsed, other))
            continue;
        if (other != node && node_up(other) && member) found[count++] = n;
    }
    if (count == 0) found[count++] = node->number == 0 ? 1 : 0;
    unsigned wanted = 1 + (unsigned)world_draw(sim, STREAM_NODES, 2);
    for (unsigned i = 0; i < wanted && i < count; i++) {
        unsigned at = i + (unsigned)world_draw(sim, STREAM_NODES, count - i), held = found[i];
        found[i] = found[at];
        found[at] = held;
        join[i] = sim->nodes[found[i]].address;
    }
    return wanted < count ? wanted : count;
}

static void describe_strike(struct sim *sim, const char *what, const struct sim_node *node)
{
    buffer_append_format(&sim->struck, "%s%s %s", sim->struck.size > 0 ? "; " : "", what,
                         node ? node->id.text : "");
}

static bool too_many(const struct sim *sim)
{
    unsigned open = 0;
    for (size_t i = 0; i < sim->extra->operators.count; i++) {
        const struct sim_admin_request *admin = &sim->extra->operators.requests[i];
        bool of_members = admin->action != ACTION_CONFIG && admin->action != ACTION_DEPLOY;
        if (of_members && admin->until_us > sim->world.now_us) open++;
    }
    return open >= REQUESTS_AT_ONCE;
}

/* Sends a request to any node that is up, if it cannot do harm. Some requests expect the cluster's
 * configuration to be unchanged. */
static void send_if_safe(struct sim *sim, struct sim_admin_request admin)
{
    struct sim_electorates electorates;
    const struct sim_configuration *now = configuration_now(sim);
    const struct sim_node *asked =
        now && !too_many(sim) ? node_draw(sim, STREAM_FAULTS, node_up) : NULL;
    if (!asked) return;
    admin.node = asked->number;
    admin.expects = world_chance(sim, STREAM_FAULTS, 300);
    admin.expected = now->index;
    uint64_t election_ms = sim->plan.election_us / 1000;
    admin.timeout_ms =
        (uint32_t)world_draw_between(sim, STREAM_FAULTS, election_ms, election_ms * 8);
    electorates_draw_up(sim, &admin, &electorates);
    if (!electorates_have(&electorates, UINT32_MAX)) return;
    describe_strike(sim, action_name(admin.action),
                    admin.subject == SIM_NOBODY ? NULL : &sim->nodes[admin.subject]);
    sim_admin_send(sim, &admin);
}

static bool is_idle(const struct sim_node *node)
{
    return node->idle;
}

/* A spare is started; half of the time an operator adds it as a learner, too. */
void strike_join(struct sim *sim)
{
    struct sim_node *node = configuration_now(sim) ? node_draw(sim, STREAM_FAULTS, is_idle) : NULL;
    if (!node) return;
    describe_strike(sim, "starts", node);
    COUNT(sim, joins);
    node->idle = false;
    node_start_after(node, 0);
    bool added = world_chance(sim, STREAM_FAULTS, 500);
    if (added)
        send_if_safe(sim, (struct sim_admin_request){
                              .action = ACTION_ADD, .subject = node->number, .learner = true});
}

static bool is_wiped(const struct sim_node *node)
{
    return node->wiped;
}

/* A wiped node is started again with --join. The cluster admits it once its previous incarnation is
 * removed. */
void strike_rejoin(struct sim *sim)
{
    struct sim_node *node = node_draw(sim, STREAM_FAULTS, is_wiped);
    if (!node) return;
    bool too = world_chance(sim, STREAM_FAULTS, 700) && !too_many(sim);
    describe_strike(sim, too ? "is removed and joins again:" : "joins again:", node);
    COUNT(sim, rejoins);
    node->extra->spare = true;
    if (node->host) {
        node_crash(node);
    } else if (node->abandoned) { /* an empty folder replaces the damaged one */
        node->abandoned = false;
        incarnation_begin(node, random_next(&sim->world.random[STREAM_FAULTS]) | 1);
        node_start_after(node, 0);
    }
    if (too)
        send_if_safe(sim,
                     (struct sim_admin_request){.action = ACTION_REMOVE, .subject = node->number});
}

void operators_retire(struct sim_node *node)
{
    COUNT(node->sim, retirements);
    TRACE(node->sim, node, "was removed; its disk is emptied");
    incarnation_begin(node, random_next(&node->sim->world.random[STREAM_NODES]) | 1);
    node->extra->spare = node->idle = true;
}

/* A node may lose its disk only after the first members have joined, and if the others suffice. */
bool operators_may_lose_disk(struct sim *sim, const struct sim_node *node)
{
    struct sim_electorates electorates;
    for (unsigned n = 0; n < sim->plan.founders; n++) {
        const struct sim_node *other = &sim->nodes[n];
        if (!other->disk.configuration && !other->wiped && !other->extra->spare) return false;
    }
    if (node->wiped || node->idle || !node->disk.configuration) return false;
    electorates_draw_up(sim, NULL, &electorates);
    return electorates_have(&electorates, ~(1u << node->number));
}

/* ---- membership changes ---- */

static unsigned leader_or(struct sim *sim, unsigned otherwise)
{
    const struct sim_node *leader = node_leading(sim);
    return leader && world_chance(sim, STREAM_FAULTS, 250) ? leader->number : otherwise;
}

/* Draws a server of the newest committed configuration, with `voter` a voter. Sometimes it draws
 * any node. */
static unsigned a_server(struct sim *sim, bool voter)
{
    const struct sim_configuration *now = configuration_now(sim);
    unsigned any = (unsigned)world_draw(sim, STREAM_FAULTS, sim->plan.nodes);
    if (!now || now->parsed.server_count == 0 || world_chance(sim, STREAM_FAULTS, 100)) return any;
    size_t at = (size_t)world_draw(sim, STREAM_FAULTS, now->parsed.server_count);
    for (size_t i = 0; voter && i < now->parsed.server_count; i++) {
        if (now->parsed.servers[at].role == RAFT_VOTER) break;
        at = (at + 1) % now->parsed.server_count;
    }
    return node_find(sim, &now->parsed.servers[at].id)->number;
}

void strike_remove(struct sim *sim)
{
    unsigned subject = leader_or(sim, a_server(sim, false));
    send_if_safe(sim, (struct sim_admin_request){.action = ACTION_REMOVE, .subject = subject});
}

/* Only nodes with data are promoted by force. An uninitialized node cannot vote, and to join it
 * needs a leader, which may need its vote. */
static bool has_data(struct sim *sim, uint32_t nodes)
{
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if ((nodes >> n & 1) && !sim->nodes[n].disk.configuration) return false;
    }
    return true;
}

/* The subject is mostly a learner. */
void strike_promote(struct sim *sim)
{
    const struct sim_configuration *now = configuration_now(sim);
    unsigned subject = a_server(sim, false);
    for (size_t i = 0; now && i < now->parsed.server_count; i++) {
        const struct raft_server *server = &now->parsed.servers[i];
        if (server->role != RAFT_LEARNER || !world_chance(sim, STREAM_FAULTS, 700)) continue;
        subject = node_find(sim, &server->id)->number;
        break;
    }
    bool forced = world_chance(sim, STREAM_FAULTS, 300) && has_data(sim, 1u << subject);
    send_if_safe(sim, (struct sim_admin_request){
                          .action = ACTION_PROMOTE, .subject = subject, .forced = forced});
}

void strike_demote(struct sim *sim)
{
    unsigned subject = leader_or(sim, a_server(sim, true));
    send_if_safe(sim, (struct sim_admin_request){.action = ACTION_DEMOTE, .subject = subject});
}

/* Several voters are replaced at once by other servers of the configuration. */
void strike_replace(struct sim *sim)
{
    const struct sim_configuration *now = configuration_now(sim);
    uint32_t set = 0;
    for (size_t i = 0; now && i < now->parsed.server_count; i++) {
        const struct sim_node *node = node_find(sim, &now->parsed.servers[i].id);
        bool there = configuration_names(&now->parsed, node) != NULL;
        if (there && world_chance(sim, STREAM_FAULTS, 600)) set |= 1u << node->number;
    }
    bool forced = world_chance(sim, STREAM_FAULTS, 500) && has_data(sim, set);
    if (set == 0) return;
    send_if_safe(sim,
                 (struct sim_admin_request){
                     .action = ACTION_SET, .subject = SIM_NOBODY, .set = set, .forced = forced});
}

/* Sometimes further faults test whether the leader trusts its lease for too long
 * (operators_see_timeout_now). */
void strike_transfer(struct sim *sim)
{
    unsigned target = a_server(sim, false);
    if (world_chance(sim, STREAM_FAULTS, 300)) target = SIM_NOBODY;
    bool pauses_target = world_chance(sim, STREAM_FAULTS, 300);
    uint64_t throttled_us = 1 + world_draw(sim, STREAM_FAULTS, 2 * sim->plan.election_us);
    bool deafens = world_chance(sim, STREAM_FAULTS, 700);
    send_if_safe(sim, (struct sim_admin_request){.action = ACTION_TRANSFER, .subject = target});
    sim->extra->operators.target_pause_us = pauses_target ? throttled_us : 0;
    sim->extra->operators.deafens = deafens;
}

/* Releases a pin, or begins or ends a drain. */
void strike_order(struct sim *sim)
{
    unsigned subject = a_server(sim, false);
    enum sim_action action = ACTION_UNPIN + (unsigned)world_draw(sim, STREAM_FAULTS, 3);
    send_if_safe(sim, (struct sim_admin_request){.action = action, .subject = subject});
}

void strike_snapshot(struct sim *sim)
{
    send_if_safe(sim, (struct sim_admin_request){.action = ACTION_SNAPSHOT,
                                                 .subject = SIM_NOBODY,
                                                 .purges = sim->extra->options.purges});
}

/* The target of a transfer is paused, perhaps until the leader has given up the transfer and trusts
 * its lease again. */
void operators_see_timeout_now(struct sim_node *to)
{
    struct sim *sim = to->sim;
    uint64_t throttled_us = sim->extra->operators.target_pause_us;
    sim->extra->operators.target_pause_us = 0;
    if (throttled_us == 0 || sim->phase != PHASE_SAFETY || !to->host || node_paused(to)) return;
    COVER(sim, pauses);
    to->paused_until_us = sim->world.now_us + throttled_us;
}

/* When the target campaigns, the old leader no longer hears anybody, but clients still ask it. */
void operators_see_campaign(struct sim_node *candidate)
{
    struct sim *sim = candidate->sim;
    struct sim_node *leader = node_leading(sim);
    if (!sim->extra->operators.deafens || sim->phase != PHASE_SAFETY || !leader ||
        leader == candidate)
        return;
    sim->extra->operators.deafens = false;
    faults_deafen(leader);
    clients_prefer(sim, leader->number);
}

/* ---- against leases ---- */

/* A lease rests on the promise that voters make when they hear the leader. This fault prepares a
 * node to ask for votes just after the others were restarted and the leader was cut off. Its log
 * must be up to date for that, so clients send no commands meanwhile. */
void strike_forget(struct sim *sim)
{
    const struct sim_node *leader = node_leading(sim);
    unsigned challenger = (unsigned)world_draw(sim, STREAM_FAULTS, sim->plan.nodes);
    if (!sim->plan.settings.lease_reads || !leader || leader->number == challenger) return;
    describe_strike(sim, "does not hear its leader:", &sim->nodes[challenger]);
    faults_part(sim, leader->number, challenger);
    sim->extra->operators.challenger = challenger + 1;
    sim->extra->operators.queries_only_until_us = sim->world.now_us + 3 * sim->plan.election_us;
}

bool operators_want_queries(const struct sim *sim)
{
    return sim->world.now_us < sim->extra->operators.queries_only_until_us;
}

void operators_see_pre_vote(struct sim_node *candidate)
{
    struct sim *sim = candidate->sim;
    const struct sim_node *leader = node_leading(sim);
    if (sim->extra->operators.challenger != candidate->number + 1 || sim->phase != PHASE_SAFETY)
        return;
    sim->extra->operators.challenger = 0;
    sim->extra->operators.queries_only_until_us = 0;
    if (!leader || leader == candidate) return;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        struct sim_node *node = &sim->nodes[n];
        faults_part(sim, leader->number, n);
        if (node == candidate || node == leader || !node_up(node)) continue;
        node->restarts_at_once = true;
        world_push_to(node, 0, EVENT_KILL, 0);
    }
    clients_prefer(sim, leader->number);
}
