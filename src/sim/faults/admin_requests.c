/*
 * Orders: requests of operators about the cluster itself (operators.c), and whether the replies are true. As any
 * request they are answered at most once, and in time. If an order is reported as done, the configuration at the
 * reported index is committed and shows it.
 */
#include "sim/internal.h"

#include "base/hash.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"

#include <inttypes.h>

static const char *const actions[ACTIONS + 1] = {
    [ACTION_ADD] = "add",           [ACTION_REMOVE] = "remove",     [ACTION_PROMOTE] = "promote",
    [ACTION_DEMOTE] = "demote",     [ACTION_SET] = "set",           [ACTION_TRANSFER] = "transfer",
    [ACTION_PRIORITY] = "priority", [ACTION_SNAPSHOT] = "snapshot", [ACTION_CONFIG] = "config",
    [ACTION_DEPLOY] = "deploy",     [ACTION_RESTORE] = "restore",
};

const char *action_name(enum sim_action action)
{
    return actions[action];
}

/* A node may carry out the order until its timeout, by a clock that may be slow, and once more if it was forwarded and
 * arrived late; either may be delayed. */
void order_give(struct sim *sim, const struct sim_order *given)
{
    struct sim_operators *operators = &sim->operators;
    operators->orders =
        memory_grow(operators->orders, operators->count, &operators->capacity, sizeof *operators->orders);
    struct sim_order *order = &operators->orders[operators->count++];
    *order = *given;
    order->outcome = OUTCOME_PENDING;
    order->lifetime = sim->nodes[order->node].lifetime;
    order->invoked_us = sim->world.now_us;
    order->floor = sim->ledger.applied;
    uint64_t lasts_us = (uint64_t)order->timeout_ms * 2500 + sim->plan.late_most_us + 12 * sim->plan.election_us;
    order->until_us = sim->world.now_us + lasts_us;
    bool deploys = order->action == ACTION_DEPLOY;
    bool own = order->action == ACTION_CONFIG || deploys; /* these have their own random streams */
    if (order->until_us > operators->settled_us && !own) operators->settled_us = order->until_us;
    operators->pending++;
    uint64_t delay = draw_between(sim, deploys ? STREAM_DEPLOYS : own ? STREAM_SETTINGS : STREAM_FAULTS, 10, 500);
    world_push_to(&sim->nodes[order->node], delay, EVENT_SUBMIT, SIM_ORDERS + operators->count);
}

static struct sim_order *find(struct sim *sim, uint64_t request_id)
{
    uint64_t number = request_id - SIM_ORDERS;
    return number > 0 && number <= sim->operators.count ? &sim->operators.orders[number - 1] : NULL;
}

/* [action, arguments], with the arguments' keys in order. */
static void write_body(const struct sim *sim, const struct sim_order *order, struct buffer *out)
{
    const struct sim_node *subject = order->subject == NOBODY ? NULL : &sim->nodes[order->subject];
    if (order->action == ACTION_RESTORE) {
        sim->own->restore_write(sim, order, out);
        return;
    }
    bool adds = order->action == ACTION_ADD, sets = order->action == ACTION_SET;
    bool prefers = order->action == ACTION_PRIORITY;
    bool expects = order->expects && order->action != ACTION_SNAPSHOT;
    mp_write_array(out, 2);
    mp_write_text(out, actions[order->action]);
    if (order->action == ACTION_CONFIG) {
        settings_write_wish(&order->wish, out);
        return;
    }
    if (order->action == ACTION_DEPLOY) {
        deploys_write(sim, order, out);
        return;
    }
    struct mp_map map = mp_map_begin(out);
    if (adds) mp_put_text(&map, "address", subject->address);
    if (expects) mp_put_u64(&map, "expected", order->expected);
    if (order->forced) mp_put_boolean(&map, "force", true);
    if (subject) mp_put_text(&map, "id", subject->id.text);
    if (adds && order->learner) mp_put_boolean(&map, "learner", true);
    if (prefers) mp_put_u64(&map, "priority", order->priority);
    if (!sets) return;
    mp_write_array(mp_put(&map, "voters"), (uint32_t)__builtin_popcount(order->set));
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (order->set >> n & 1) mp_write_text(out, sim->nodes[n].id.text);
    }
}

void order_on_submit(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    struct sim_order *order = find(sim, event->number);
    struct buffer body = {0};
    if (order->outcome != OUTCOME_PENDING) return;
    write_body(sim, order, &body);
    struct request request = {.kind = REQUEST_ADMIN, .timeout_ms = order->timeout_ms, .body = buffer_slice(&body)};
    trace_event(sim, TRACE_SUBMIT, node->number, event->number, hash_bytes(body.data, body.size));
    TRACE(sim, node, "an operator asks %" PRIu64 ": %s %s", event->number - SIM_ORDERS, actions[order->action],
          order->subject == NOBODY ? "" : sim->nodes[order->subject].id.text);
    order->submitted = true;
    clients_submit(node, event->number, &request, &order->due_us);
    node_leave(node);
    buffer_deinit(&body);
}

void order_on_overdue(struct sim *sim, struct sim_event *event)
{
    const struct sim_order *order = find(sim, event->number);
    const struct sim_node *node = &sim->nodes[event->node];
    if (order->outcome != OUTCOME_PENDING) return;
    if (overdue_waits(sim, event, order->due_us)) return;
    violate(sim, node, "answered", "%s has no answer %" PRIu64 " us after it was asked for, with a timeout of %u ms",
            actions[order->action], sim->world.now_us - order->invoked_us, order->timeout_ms);
}

static void settle(struct sim *sim, struct sim_order *order, enum sim_outcome outcome)
{
    order->outcome = outcome;
    sim->operators.pending--;
    if (order->action == ACTION_RESTORE)
        sim->own->restore_settled(sim, order, outcome);
    else
        cover_order(sim, order);
    if (order->action == ACTION_DEPLOY) deploys_settled(sim, order);
}

/* A dead node does not answer. */
void orders_node_died(struct sim_node *node)
{
    struct sim *sim = node->sim;
    for (size_t i = 0; sim->operators.pending > 0 && i < sim->operators.count; i++) {
        struct sim_order *order = &sim->operators.orders[i];
        if (order->outcome == OUTCOME_PENDING && order->node == node->number) settle(sim, order, OUTCOME_UNKNOWN);
    }
}

void orders_end(struct sim *sim)
{
    memory_free(sim->operators.orders);
    sim->operators = (struct sim_operators){0};
}

/* Codes that may answer sound orders, and orders for the impossible. */
static void judge_error(struct sim_node *node, const struct sim_order *order, const struct reply *reply)
{
    if (judge_is_passing(reply->code)) return;
    switch (reply->code) {
    case ERROR_CONFLICT:
    case ERROR_NOT_FOUND:
    case ERROR_BAD_REQUEST: return;
    case ERROR_MEMBERSHIP_DENIED: /* by the policy, or because no majority would be left that answers */
        if (node->sim->plan.policy != SIM_POLICY_NONE) return;
        if (order->action == ACTION_REMOVE || order->action == ACTION_DEMOTE || order->action == ACTION_SET) return;
        /* fall through */
    default:
        violate(node->sim, node, "reply_sound", "an operator's %s is answered %s", actions[order->action],
                error_name(reply->code));
    }
}

/* The node's own disk has that snapshot, or a newer one. */
static void judge_snapshot(struct sim_node *node, struct sim_order *order, const struct reply *reply)
{
    uint64_t index = 0, size = 0;
    bool told = mp_get_u64(reply->body, "index", &index) && mp_get_u64(reply->body, "size", &size);
    if (divergence_taints(node->sim, node->disk.snapshots.meta.state_hash)) return; /* the ledger has only right ones */
    order->taken_index = index;
    order->taken_size = size;
    const struct sim_taken *taken = told ? ledger_taken(&node->sim->ledger, index) : NULL;
    if (taken && taken->bytes.size == size && node->disk.snapshots.meta.index >= index) return;
    violate(node->sim, node, "order_true",
            "a snapshot is said to be taken at %" PRIu64 ", of %" PRIu64 " bytes; its disk has one at %" PRIu64, index,
            size, node->disk.snapshots.meta.index);
}

/* For a learner that is to be promoted, "done" means that it is marked so. */
static bool done(const struct sim *sim, const struct sim_order *order, const struct raft_configuration *configuration)
{
    const struct raft_id *id = order->subject == NOBODY ? NULL : &sim->nodes[order->subject].id;
    const struct raft_server *server = id ? raft_configuration_find(configuration, id) : NULL;
    uint32_t voters = 0;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (raft_configuration_stays_voter(configuration, &sim->nodes[n].id)) voters |= 1u << n;
    }
    switch (order->action) {
    case ACTION_ADD: return server && server->role != RAFT_LEAVING;
    case ACTION_REMOVE: return !server || server->role == RAFT_LEAVING;
    case ACTION_PROMOTE:
        return server && (server->role == RAFT_VOTER || (server->role == RAFT_LEARNER && server->label_count > 0));
    case ACTION_DEMOTE: return server && server->role == RAFT_LEARNER;
    case ACTION_SET: return voters == order->set;
    case ACTION_PRIORITY: return server && server->priority == order->priority;
    case ACTION_TRANSFER:
    case ACTION_SNAPSHOT:
    case ACTION_CONFIG:
    case ACTION_DEPLOY:
    case ACTION_RESTORE: break;
    }
    return false;
}

static void judge_transfer(struct sim_node *node, const struct reply *reply)
{
    const struct sim *sim = node->sim;
    struct slice text = {0};
    mp_get_string(reply->body, "leader", &text);
    for (size_t t = 0; t < sim->ledger.reign_count; t++) {
        uint32_t leader = sim->ledger.reigns[t].leader;
        if (leader != NOBODY && slice_equal(text, slice_text(sim->nodes[leader].id.text))) return;
    }
    violate(node->sim, node, "order_true", "leadership is said to be transferred to a node that never led");
}

static void judge_change(struct sim_node *node, struct sim_order *order, const struct reply *reply)
{
    const struct sim *sim = node->sim;
    uint64_t index = 0;
    bool told = mp_get_u64(reply->body, "index", &index);
    for (size_t i = 0; told && i < sim->ledger.configuration_count; i++) {
        const struct sim_configuration *it = &sim->ledger.configurations[i];
        if (it->index != index || !done(sim, order, &it->parsed)) continue;
        order->told = i + 1;
        if (it->committed) break;
    }
    if (order->told > 0) return;
    violate(node->sim, node, "order_true", "%s is said to be done at %" PRIu64 "; no configuration there says so",
            actions[order->action], index);
}

static void judge(struct sim_node *node, struct sim_order *order, const struct reply *reply)
{
    if (order->action == ACTION_RESTORE)
        node->sim->own->restore_judge(node, order, reply);
    else if (order->action == ACTION_DEPLOY)
        deploys_judge(node, order, reply);
    else if (reply->code != ERROR_OK)
        judge_error(node, order, reply);
    else if (order->action == ACTION_SNAPSHOT)
        judge_snapshot(node, order, reply);
    else if (order->action == ACTION_CONFIG)
        settings_judge(node, order, reply);
    else if (order->action == ACTION_TRANSFER)
        judge_transfer(node, reply);
    else
        judge_change(node, order, reply);
}

void order_reply(struct sim_node *node, uint64_t request_id, const struct reply *reply)
{
    struct sim *sim = node->sim;
    struct sim_order *order = find(sim, request_id);
    if (!order || order->outcome != OUTCOME_PENDING || order->node != node->number ||
        order->lifetime != node->lifetime || !order->submitted || request_id == sim->clients.submitting) {
        violate(sim, node, "answered_once",
                "an answer to an operator's request: not asked here, not waiting, or from within");
        return;
    }
    order->code = reply->code;
    order->replied = true;
    judge(node, order, reply);
    settle(sim, order,
           reply->code == ERROR_OK          ? OUTCOME_ANSWERED
           : error_is_definite(reply->code) ? OUTCOME_DEFINITE
                                            : OUTCOME_UNKNOWN);
}

/* ---- is it true? ---- */

/* A change that was reported as done was committed, though the node that reported it may have died in the same call. */
void orders_check_end(struct sim *sim)
{
    for (size_t i = 0; i < sim->operators.count; i++) {
        const struct sim_order *order = &sim->operators.orders[i];
        if (order->action == ACTION_CONFIG) settings_judge_end(sim, order);
        if (order->told == 0 || sim->ledger.configurations[order->told - 1].committed) continue;
        violate(sim, NULL, "order_true", "%s was said to be done at %" PRIu64 ", and never was", actions[order->action],
                sim->ledger.configurations[order->told - 1].index);
    }
    deploys_judge_end(sim);
}
