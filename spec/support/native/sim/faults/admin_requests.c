/*
 * The requests of operators about the cluster itself, and whether the replies are true. Like any
 * request, they are answered at most once, and in time. If a change is reported as done, the
 * configuration at the reported index is committed and shows it.
 */
#include "native/sim/extension.h"

#include "base/hash.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/host/members/internal.h"

#include <inttypes.h>

static const char *const actions[] = {
    [ACTION_ADD] = "add",           [ACTION_REMOVE] = "remove",     [ACTION_PROMOTE] = "promote",
    [ACTION_DEMOTE] = "demote",     [ACTION_SET] = "set",           [ACTION_TRANSFER] = "transfer",
    [ACTION_UNPIN] = "unpin",       [ACTION_DRAIN] = "drain",       [ACTION_UNDRAIN] = "undrain",
    [ACTION_SNAPSHOT] = "snapshot", [ACTION_CONFIG] = "config",     [ACTION_DEPLOY] = "deploy",
    [ACTION_RESTORE] = "restore",   [ACTION_FINALIZE] = "finalize",
};

const char *action_name(enum sim_action action)
{
    return actions[action];
}

/* A node may carry out the request until its timeout, by a clock that may be slow, and once more if
 * it was forwarded and arrived late; either may be delayed. */
void sim_admin_send(struct sim *sim, const struct sim_admin_request *given)
{
    struct sim_operators *operators = &sim->extra->operators;
    operators->requests = memory_grow(operators->requests, operators->count, &operators->capacity,
                                      sizeof *operators->requests);
    struct sim_admin_request *admin = &operators->requests[operators->count++];
    *admin = *given;
    admin->outcome = OUTCOME_PENDING;
    admin->boot_id = sim->nodes[admin->node].boot_id;
    admin->floor = sim->history.applied;
    admin->sent_us = sim->world.now_us;
    uint64_t lasts_us =
        (uint64_t)admin->timeout_ms * 2500 + sim->plan.late_max_us + 12 * sim->plan.election_us;
    admin->until_us = sim->world.now_us + lasts_us;
    bool deploys = admin->action == ACTION_DEPLOY;
    bool own = admin->action == ACTION_CONFIG || deploys; /* these have their own random streams */
    if (admin->until_us > operators->settled_us && !own) operators->settled_us = admin->until_us;
    operators->pending++;
    uint64_t delay = world_draw_between(sim,
                                        deploys ? STREAM_DEPLOYS
                                        : own   ? STREAM_SETTINGS
                                                : STREAM_FAULTS,
                                        10, 500);
    world_push_to(&sim->nodes[admin->node], delay, EVENT_SUBMIT, SIM_ADMIN_IDS + operators->count);
}

bool sim_admin_send_anywhere(struct sim *sim, enum sim_stream stream,
                             struct sim_admin_request admin)
{
    uint64_t election_ms = sim->plan.election_us / 1000;
    admin.timeout_ms = (uint32_t)world_draw_between(sim, stream, election_ms, election_ms * 8);
    const struct sim_node *node = node_draw(sim, stream, node_up);
    if (!node) return false;
    admin.node = node->number;
    admin.subject = SIM_NOBODY;
    sim_admin_send(sim, &admin);
    return true;
}

void sim_admin_adopt(struct sim *sim)
{
    struct sim_admin_request admin = {ACTION_SNAPSHOT, .subject = SIM_NOBODY,
                                      .node = sim->admin.node, .timeout_ms = sim->admin.timeout_ms,
                                      .of_simulator = true};
    if (sim->admin.bundle.size > 0) {
        admin.action = ACTION_DEPLOY;
        admin.deploy = (struct sim_deploy){
            .version = versions_add(sim, buffer_slice(&sim->admin.bundle)), .any = true};
    }
    sim_admin_send(sim, &admin);
}

static struct sim_admin_request *find(struct sim *sim, uint64_t request_id)
{
    uint64_t number = request_id - SIM_ADMIN_IDS;
    return number > 0 && number <= sim->extra->operators.count
               ? &sim->extra->operators.requests[number - 1]
               : NULL;
}

/* Writes [action, arguments], with the arguments' keys sorted. */
static void write_body(const struct sim *sim, const struct sim_admin_request *admin,
                       struct buffer *out)
{
    const struct sim_node *subject =
        admin->subject == SIM_NOBODY ? NULL : &sim->nodes[admin->subject];
    if (admin->action == ACTION_RESTORE) {
        restores_write(sim, admin, out);
        return;
    }
    bool adds = admin->action == ACTION_ADD, sets = admin->action == ACTION_SET;
    bool expects = admin->expects && admin->action != ACTION_SNAPSHOT;
    mp_write_array(out, 2);
    mp_write_text(out, admin->purges ? "purge" : actions[admin->action]);
    if (admin->action == ACTION_CONFIG) {
        settings_write_request(&admin->change, out);
        return;
    }
    if (admin->action == ACTION_DEPLOY) {
        deploys_write(sim, admin, out);
        return;
    }
    struct mp_map map = mp_map_begin(out);
    if (adds) mp_put_text(&map, "address", subject->address);
    if (expects) mp_put_u64(&map, "expected", admin->expected);
    if (admin->forced) mp_put_boolean(&map, "force", true);
    if (subject) mp_put_text(&map, "id", subject->id.text);
    if (adds && admin->learner) mp_put_boolean(&map, "learner", true);
    if (!sets) return;
    mp_write_array(mp_put(&map, "voters"), (uint32_t)__builtin_popcount(admin->set));
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (admin->set >> n & 1) mp_write_text(out, sim->nodes[n].id.text);
    }
}

void sim_admin_on_submit(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    struct sim_admin_request *admin = find(sim, event->number);
    struct buffer body = {0};
    if (admin->outcome != OUTCOME_PENDING) return;
    write_body(sim, admin, &body);
    struct request request = {
        .kind = REQUEST_ADMIN, .timeout_ms = admin->timeout_ms, .body = buffer_slice(&body)};
    trace_event(sim, TRACE_SUBMIT, node->number, event->number, hash_bytes(body.data, body.size));
    TRACE(sim, node, "an operator asks %" PRIu64 ": %s %s", event->number - SIM_ADMIN_IDS,
          actions[admin->action],
          admin->subject == SIM_NOBODY ? "" : sim->nodes[admin->subject].id.text);
    admin->submitted = true;
    clients_submit(node, event->number, &request, &admin->due_us);
    node_leave(node);
    buffer_deinit(&body);
}

void sim_admin_on_overdue(struct sim *sim, struct sim_event *event)
{
    const struct sim_admin_request *admin = find(sim, event->number);
    if (admin->outcome == OUTCOME_PENDING)
        clients_check_overdue(sim, event, admin->due_us, actions[admin->action]);
}

static void settle(struct sim *sim, struct sim_admin_request *admin, enum sim_outcome outcome)
{
    admin->outcome = outcome;
    sim->extra->operators.pending--;
    if (admin->action == ACTION_RESTORE)
        restores_settled(sim, admin, outcome);
    else if (admin->action < ACTIONS)
        cover_admin_request(sim, admin);
    if (admin->action == ACTION_FINALIZE && admin->code == ERROR_CONFLICT)
        COUNT(sim, levels_rejected);
    if (admin->action == ACTION_DEPLOY && outcome == OUTCOME_UNKNOWN)
        sim->extra->deploys.unsure = true;
}

/* A dead node does not respond. */
void sim_admin_node_died(struct sim_node *node)
{
    struct sim *sim = node->sim;
    for (size_t i = 0; sim->extra->operators.pending > 0 && i < sim->extra->operators.count; i++) {
        struct sim_admin_request *admin = &sim->extra->operators.requests[i];
        if (admin->outcome == OUTCOME_PENDING && admin->node == node->number)
            settle(sim, admin, OUTCOME_UNKNOWN);
    }
}

/* Operators also ask for the impossible, so some rejections are expected. */
static void judge_error(struct sim_node *node, const struct sim_admin_request *admin,
                        const struct reply *reply)
{
    if (judge_is_passing(reply->code)) return;
    /* The node to be added may be too old for the cluster's level. */
    if (reply->code == ERROR_VERSION && admin->action == ACTION_ADD &&
        node->sim->extra->levels.is_proposed)
        return;
    switch (reply->code) {
    case ERROR_CONFLICT:
    case ERROR_NOT_FOUND:
    case ERROR_BAD_REQUEST: return;
    case ERROR_MEMBERSHIP_DENIED: /* by the policy, or because no majority would be left that
                                     answers */
        if (node->sim->extra->drawn.policy != SIM_POLICY_NONE) return;
        if (admin->action == ACTION_REMOVE || admin->action == ACTION_DEMOTE ||
            admin->action == ACTION_SET || admin->action == ACTION_DRAIN)
            return;
        /* fall through */
    default:
        violation_report(node->sim, node, "reply_sound", "an operator's %s is answered %s",
                         actions[admin->action], error_name(reply->code));
    }
}

/* The node's disk must have the reported snapshot, or a newer one. */
static void judge_snapshot(struct sim_node *node, const struct reply *reply)
{
    uint64_t index = 0, size = 0;
    bool reported =
        mp_get_u64(reply->body, "index", &index) && mp_get_u64(reply->body, "size", &size);
    if (divergence_taints(node->sim, node->disk.snapshots.meta.state_hash))
        return; /* the ledger keeps no diverged snapshots */
    const struct sim_taken *taken =
        reported ? ledger_taken(&node->sim->extra->ledger, index) : NULL;
    if (taken && taken->bytes.size == size && node->disk.snapshots.meta.index >= index) return;
    violation_report(node->sim, node, "admin_reply_true",
                     "a snapshot is reported to be taken at %" PRIu64 ", of %" PRIu64
                     " bytes; its disk has one at %" PRIu64,
                     index, size, node->disk.snapshots.meta.index);
}

/* For a learner that is to be promoted, "done" means that it is pinned as a voter. */
static bool done(const struct sim *sim, const struct sim_admin_request *admin,
                 const struct raft_configuration *configuration)
{
    const struct raft_id *id = admin->subject == SIM_NOBODY ? NULL : &sim->nodes[admin->subject].id;
    const struct raft_server *server = id ? raft_configuration_find(configuration, id) : NULL;
    uint32_t voters = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (raft_configuration_stays_voter(configuration, &sim->nodes[n].id)) voters |= 1u << n;
    }
    size_t leaving = 0;
    for (size_t i = 0; i < configuration->server_count; i++)
        leaving += configuration->servers[i].role == RAFT_LEAVING;
    switch (admin->action) {
    case ACTION_ADD: return server && server->role != RAFT_LEAVING;
    case ACTION_REMOVE: return !server || server->role == RAFT_LEAVING;
    case ACTION_PROMOTE: return server && server_pin(server) == PIN_VOTER;
    case ACTION_DEMOTE:
        return server && server->role == RAFT_LEARNER && server_pin(server) == PIN_LEARNER;
    case ACTION_SET: return voters == admin->set && leaving == 0;
    case ACTION_UNPIN:
        return server ? server_pin(server) == PIN_NONE
                      : id && !orders_has_kept_pin(configuration, id->text);
    case ACTION_DRAIN: return server && server_is_drained(server);
    case ACTION_UNDRAIN: return server && !server_is_drained(server);
    default: return false;
    }
}

static void judge_transfer(struct sim_node *node, const struct sim_admin_request *admin,
                           const struct reply *reply)
{
    const struct sim *sim = node->sim;
    struct slice text = {0};
    mp_get_string(reply->body, "leader", &text);
    for (size_t t = 0; t < sim->extra->ledger.leadership_count; t++) {
        uint32_t leader = sim->extra->ledger.leaderships[t].leader;
        if (admin->subject != SIM_NOBODY && leader != admin->subject) continue;
        if (leader != SIM_NOBODY && slice_equal(text, slice_text(sim->nodes[leader].id.text)))
            return;
    }
    violation_report(
        node->sim, node, "admin_reply_true",
        "leadership is reported to be transferred to a node that never led, or to another node "
        "than the named one");
}

static void judge_change(struct sim_node *node, struct sim_admin_request *admin,
                         const struct reply *reply)
{
    const struct sim *sim = node->sim;
    uint64_t index = 0;
    bool reported = mp_get_u64(reply->body, "index", &index);
    for (size_t i = 0; reported && i < sim->extra->ledger.configuration_count; i++) {
        const struct sim_configuration *it = &sim->extra->ledger.configurations[i];
        if (it->index != index || !done(sim, admin, &it->parsed)) continue;
        admin->reported = i + 1;
        if (it->committed) break;
    }
    if (admin->reported > 0) return;
    violation_report(node->sim, node, "admin_reply_true",
                     "%s is reported to be done at %" PRIu64 "; no configuration there says so",
                     actions[admin->action], index);
}

static void judge(struct sim_node *node, struct sim_admin_request *admin, const struct reply *reply)
{
    if (admin->action == ACTION_RESTORE)
        restores_judge(node, admin, reply);
    else if (admin->action == ACTION_DEPLOY)
        deploys_judge(node, admin, reply);
    else if (reply->code != ERROR_OK)
        judge_error(node, admin, reply);
    else if (admin->purges)
        return; /* sessions.c follows the entry */
    else if (admin->action == ACTION_SNAPSHOT)
        judge_snapshot(node, reply);
    else if (admin->action == ACTION_CONFIG)
        settings_judge(node, admin, reply);
    else if (admin->action == ACTION_FINALIZE)
        levels_judge(node, reply);
    else if (admin->action == ACTION_TRANSFER)
        judge_transfer(node, admin, reply);
    else
        judge_change(node, admin, reply);
}

void sim_admin_reply(struct sim_node *node, uint64_t request_id, const struct reply *reply)
{
    struct sim *sim = node->sim;
    struct sim_admin_request *admin = find(sim, request_id);
    if (!admin || admin->outcome != OUTCOME_PENDING || admin->node != node->number ||
        admin->boot_id != node->boot_id || !admin->submitted ||
        request_id == sim->clients.submitting) {
        violation_report(
            sim, node, "answered_once",
            "an answer to an operator's request that is not awaited here, or comes during its "
            "submission");
        return;
    }
    admin->code = reply->code;
    if (admin->of_simulator) admin_finish(sim, reply);
    judge(node, admin, reply);
    settle(sim, admin,
           reply->code == ERROR_OK          ? OUTCOME_ANSWERED
           : error_is_definite(reply->code) ? OUTCOME_DEFINITE
                                            : OUTCOME_UNKNOWN);
}

/* A change that was reported as done was committed, though the node that reported it may have died
 * in the same call. */
void sim_admin_check_end(struct sim *sim)
{
    for (size_t i = 0; i < sim->extra->operators.count; i++) {
        const struct sim_admin_request *admin = &sim->extra->operators.requests[i];
        if (admin->action == ACTION_CONFIG) settings_judge_end(sim, admin);
        if (admin->reported == 0 ||
            sim->extra->ledger.configurations[admin->reported - 1].committed)
            continue;
        violation_report(sim, NULL, "admin_reply_true",
                         "%s was reported to be done at %" PRIu64 ", and never was",
                         actions[admin->action],
                         sim->extra->ledger.configurations[admin->reported - 1].index);
    }
    deploys_judge_end(sim);
}
