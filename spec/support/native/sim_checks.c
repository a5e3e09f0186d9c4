/*
 * native.sim_checks: sets up situations in the simulator's own state, and asks one of its checks
 * about each (spec/unit/tools/kit/checks_spec.lua). A seed would meet these situations only by
 * chance.
 *
 * Every function makes its own cluster, which has no faults and no clients. Unless its comment says
 * otherwise, a function returns the name of the invariant that was reported, or nil.
 */
#include "native/sim/extension.h"

#include "base/memory.h"
#include "raft/types/entry.h"
#include "tools/bindings/common/fields.h"

#include <assert.h>

#define SETUP_US_MAX 60000000

/* The nodes have not started yet. */
static struct sim *cluster_new(unsigned nodes)
{
    return sim_new(&(struct sim_options){.nodes = nodes,
                                         .manual = true,
                                         .extension = &extension_steps,
                                         .extra = memory_zero(1, sizeof(struct extension_state))});
}

static void cluster_free(struct sim *sim)
{
    struct extension_state *extra = sim->extra;
    sim_finish(sim, NULL);
    memory_free(extra);
}

/* Frees the cluster, and returns the reported invariant to Lua. */
static int push_violation(lua_State *L, struct sim *sim)
{
    lua_pushstring(L, sim->result.ok ? NULL : sim->result.invariant);
    cluster_free(sim);
    return 1;
}

/* Handles events, one moment at a time, until the condition holds. */
static void run_until(struct sim *sim, bool (*condition)(struct sim *sim))
{
    for (uint64_t until_us = sim_now_us(sim); !condition(sim); until_us++) {
        bool runs = sim_advance(sim, until_us);
        assert(runs);
        assert(until_us < SETUP_US_MAX);
    }
}

/* ---- the end of a run ---- */

static bool all_are_ready(struct sim *sim)
{
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (!sim->nodes[n].host || !host_ready(sim->nodes[n].host)) return false;
    }
    return members_agree(sim);
}

static struct sim_node *follower_of(struct sim *sim)
{
    return &sim->nodes[(node_leading(sim)->number + 1) % sim->plan.nodes];
}

static bool follower_is_not_ready(struct sim *sim)
{
    return !host_ready(follower_of(sim)->host) && !follower_of(sim)->iteration_scheduled;
}

/* end_with_unready_node(reason): a follower has applied everything, but knows no leader. `reason`
 * says why that may be temporary. The run is ended if the simulator counts this as agreement. */
static int end_with_unready_node(lua_State *L)
{
    enum { NONE, DISK_STALLED, ITERATION_DUE };
    static const char *const reasons[] = {"none", "disk stalled", "iteration due", NULL};
    const int reason = luaL_checkoption(L, 1, NULL, reasons);
    struct sim *sim = cluster_new(3);
    run_until(sim, all_are_ready);
    struct sim_node *leader = node_leading(sim), *follower = follower_of(sim);
    sim_inject(sim, SIM_INJECT_cut, leader->number, follower->number);
    run_until(sim, follower_is_not_ready);
    if (reason == DISK_STALLED) leader->disk.extra->stalled_us = sim_now_us(sim);
    if (reason == ITERATION_DUE) follower->iteration_scheduled = true;
    if (members_agree(sim)) members_check_end(sim);
    return push_violation(L, sim);
}

/* ---- healing ---- */

/* healed_before_founding(seed): ends the faults before any of five founders has started. Returns
 * how many nodes the extension heals, and how many the simulator without the extension heals. The
 * seed only decides which nodes would be left out. */
static int healed_before_founding(lua_State *L)
{
    const uint64_t seed = (uint64_t)luaL_checkinteger(L, 1);
    for (int plain = 0; plain < 2; plain++) {
        struct sim *sim = cluster_new(5);
        random_init(&sim->world.random[STREAM_FAULTS], seed);
        if (plain)
            phases_on_event(sim, &(struct sim_event){0});
        else
            phases_check(sim);
        lua_pushinteger(L, __builtin_popcount(sim->healthy));
        cluster_free(sim);
    }
    return 2;
}

/* ---- moving nodes ---- */

static bool configuration_is_being_stored(struct sim *sim)
{
    return sim->extra->ledger.configuration_hash != 0;
}

/* moves(founded): tries the fault `move` while the first configuration is being written, or after
 * the cluster was founded. Returns whether any node has moved. */
static int moves(lua_State *L)
{
    struct sim *sim = cluster_new(3);
    run_until(sim, lua_toboolean(L, 1) ? all_are_ready : configuration_is_being_stored);
    strike_move(sim);
    lua_pushboolean(L, sim->extra->counts.moves > 0);
    cluster_free(sim);
    return 1;
}

/* ---- truncations ---- */

/* truncate_late(retried): a node replaces its entry of term 1 by one from the leader of term 2. It
 * writes that in term 3, whose leader has the entry of term 1. `retried`: a full disk has rejected
 * the write before. */
static int truncate_late(lua_State *L)
{
    struct sim *sim = cluster_new(3);
    struct sim_node *node = &sim->nodes[0];
    struct sim_ledger *ledger = &sim->extra->ledger;
    struct raft_entry old = {.index = 1, .term = 1, .type = RAFT_NOOP};
    struct raft_entry new = {.index = 1, .term = 2, .type = RAFT_NOOP};
    new.chain = raft_entry_chain(&new, 0);
    ledger_add_entry(ledger, &new);
    ledger_leadership(ledger, 2)->leader = 1;
    struct raft_term_run *runs = memory_alloc(sizeof *runs);
    *runs = (struct raft_term_run){old.index, old.term};
    *ledger_leadership(ledger, 3) =
        (struct sim_leadership){.leader = 2, .last = old.index, .runs = runs, .run_count = 1};

    const struct sim_log empty = node->disk.intended;
    node->disk.intended = (struct sim_log){.entries = &old, .count = 1};
    node->disk.extra->retries = lua_toboolean(L, 1);
    check_persist(node, &(struct raft_persist){.has_hard_state = true,
                                               .hard_state.term = 3,
                                               .truncate_from = 1,
                                               .entries = &new,
                                               .entry_count = 1});
    node->disk.intended = empty;
    return push_violation(L, sim);
}

/* ---- sessions ---- */

/* sessions_left(idle_ms, timeout_ms): a session has been idle for idle_ms when the timeout changes
 * to timeout_ms. Another entry follows with the same time. Returns the number of sessions that the
 * simulator's model then considers open. */
static int sessions_left(lua_State *L)
{
    const uint64_t idle_ms = (uint64_t)luaL_checkinteger(L, 1);
    const uint64_t timeout_ms = (uint64_t)luaL_checkinteger(L, 2);
    struct sim *sim = cluster_new(1);
    struct buffer body = {0};
    session_body_write(&body, SESSION_OPEN, 0);
    const struct raft_entry open = {.type = RAFT_SESSION, .payload.bytes = buffer_slice(&body)};
    sim->plan.settings.session_timeout_ms = idle_ms + 1;
    once_follow(&sim->nodes[0], 1, &(struct sim_entry){.claim = once_claim(sim, &open)}, 0);
    once_follow(&sim->nodes[0], 2, &(struct sim_entry){.time_ms = idle_ms}, 0);
    sim->plan.settings.session_timeout_ms = timeout_ms;
    once_follow(&sim->nodes[0], 3, &(struct sim_entry){.time_ms = idle_ms}, 0);
    lua_pushinteger(L, (lua_Integer)sim->extra->once.open_count);
    buffer_deinit(&body);
    cluster_free(sim);
    return 1;
}

/* ---- deploys ---- */

/* fail_deploy(message, no_growth): the deploy of a correct version fails with this message.
 * `no_growth`: the leader had marked its entry because a disk is short of space. */
static int fail_deploy(lua_State *L)
{
    const struct reply reply = {ERROR_SCRIPT, .body = check_slice(L, 1)};
    struct sim *sim = cluster_new(1);
    struct sim_deploys *deploys = &sim->extra->deploys;
    struct sim_admin_request request = {ACTION_DEPLOY, .deploy = {.version = 1, .any = true}};
    assert(versions_at(sim, 1)->always_loads);
    deploys->seen = memory_alloc(sizeof *deploys->seen);
    deploys->seen[deploys->seen_count++] = (struct sim_deploy_seen){
        .index = 5, .term = 1, .what = request.deploy, .no_growth = lua_toboolean(L, 2)};
    deploys_add_switch(sim, &(struct sim_switch){.index = 5, .term = 1, .code = ERROR_SCRIPT});
    deploys_judge(&sim->nodes[0], &request, &reply);
    return push_violation(L, sim);
}

/* ---- policies ---- */

/* remove_learner(working, alive): the first of three voters removes a fourth server, because its
 * policy says so. The arguments are those of policy_judge_change. */
static int remove_learner(lua_State *L)
{
    struct sim *sim = cluster_new(4);
    struct raft_configuration before, after;
    raft_configuration_init(&before);
    raft_configuration_init(&after);
    for (unsigned n = 0; n < 4; n++) {
        const struct sim_node *node = &sim->nodes[n];
        raft_configuration_add(&before, node->id.text, 1, node->address,
                               n < 3 ? RAFT_VOTER : RAFT_LEARNER, NULL);
        if (n < 3)
            raft_configuration_add(&after, node->id.text, 1, node->address, RAFT_VOTER, NULL);
    }
    policy_judge_change(&sim->nodes[0], &before, (uint64_t)lua_tointeger(L, 1),
                        (uint64_t)lua_tointeger(L, 2), &after);
    raft_configuration_deinit(&before);
    raft_configuration_deinit(&after);
    return push_violation(L, sim);
}

__attribute__((visibility("default"))) int luaopen_native_sim_checks(lua_State *L);

int luaopen_native_sim_checks(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"end_with_unready_node", end_with_unready_node},
        {"healed_before_founding", healed_before_founding},
        {"moves", moves},
        {"truncate_late", truncate_late},
        {"sessions_left", sessions_left},
        {"fail_deploy", fail_deploy},
        {"remove_learner", remove_learner},
        {NULL, NULL},
    };
    luaL_newlib(L, functions);
    return 1;
}
