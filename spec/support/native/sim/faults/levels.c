/*
 * Rolling upgrades, with the option `levels`. Each process runs the old release, which supports
 * only level N, or the new one, which also supports N + 1. N is this program's oldest level, so a
 * program with two levels runs the real code of both. The host takes its range from its platform,
 * so a program with one level runs N + 1 too. The machine of registers.c has another outcome there.
 *
 * While faults strike, operators move nodes to either release, and ask for `finalize` at any time.
 * They also bring the old release back when it is too late. At the end of the run they upgrade all
 * nodes, and finalize.
 */
#include "native/sim/extension.h"

#include "base/level.h"
#include "base/msgpack/mp.h"
#include "node/host/core/core.h"
#include "replicated/replica/system.h"

#include <inttypes.h>

#define LAST_ATTEMPTS 3 /* of `finalize`, in the healed cluster */

/* ---- what operators do ---- */

static void schedule(struct sim *sim)
{
    uint64_t delay_us = world_draw(sim, STREAM_LEVELS, sim->extra->levels.pause_us);
    world_push(&sim->world, delay_us, EVENT_EXTENSION, 0)->number = EXTENSION_LEVELS;
}

void levels_begin(struct sim *sim)
{
    struct sim_levels *levels = &sim->extra->levels;
    if (!sim->extra->options.levels) return;
    levels->pause_us = sim->plan.safety_us / DRAW_ONE(sim, STREAM_LEVELS, 10, 20, 40);
    if (world_chance(sim, STREAM_LEVELS, 500))
        levels->installed = (uint32_t)world_draw(sim, STREAM_LEVELS, 1u << sim->plan.nodes);
    schedule(sim);
}

void levels_boot(struct sim_node *node, struct platform *platform)
{
    const struct extension_state *extra = node->sim->extra;
    if (!extra->options.levels) return;
    node->extra->is_old = !(extra->levels.installed >> node->number & 1);
    platform->level_min = level_oldest();
    platform->level_max = level_oldest() + !node->extra->is_old;
}

static bool runs_old(const struct sim_node *node)
{
    return node_up(node) && node->extra->is_old;
}

static bool runs_new(const struct sim_node *node)
{
    return node_up(node) && !node->extra->is_old;
}

/* Restarts a node with the other release. `node` may be null. */
static void switch_release(struct sim_node *node)
{
    if (!node) return;
    struct sim *sim = node->sim;
    TRACE(sim, node, "gets the %s release", node->extra->is_old ? "new" : "old");
    if (node->extra->is_old) {
        sim->extra->levels.installed |= 1u << node->number;
    } else {
        sim->extra->levels.installed &= ~(1u << node->number);
        COUNT(sim, levels_downgrades);
    }
    node->restarts_at_once = world_chance(sim, STREAM_LEVELS, 700);
    node_crash(node);
}

static void send_finalize(struct sim *sim)
{
    sim_admin_send_anywhere(sim, STREAM_LEVELS,
                            (struct sim_admin_request){.action = ACTION_FINALIZE});
}

void levels_downgrade(struct sim *sim)
{
    if (sim->phase == PHASE_SAFETY) switch_release(node_draw(sim, STREAM_LEVELS, runs_new));
}

void levels_on_event(struct sim *sim)
{
    if (sim->phase != PHASE_SAFETY) return;
    if (world_chance(sim, STREAM_LEVELS, 500)) {
        send_finalize(sim);
        if (world_chance(sim, STREAM_LEVELS, 300)) send_finalize(sim);
    } else if (world_chance(sim, STREAM_LEVELS, 150)) {
        levels_downgrade(sim);
    } else {
        switch_release(node_draw(sim, STREAM_LEVELS, runs_old));
    }
    schedule(sim);
}

/* Returns true if a node had to be restarted. */
static bool upgrade_all(struct sim *sim)
{
    bool restarts = false;
    sim->extra->levels.installed = UINT32_MAX;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        if (!runs_old(&sim->nodes[n])) continue;
        switch_release(&sim->nodes[n]);
        restarts = true;
    }
    return restarts;
}

void levels_heal(struct sim *sim)
{
    if (sim->extra->levels.is_proposed) upgrade_all(sim);
}

bool levels_finish(struct sim *sim)
{
    struct sim_levels *levels = &sim->extra->levels;
    if (!sim->extra->options.levels) return false;
    if (upgrade_all(sim)) return true;
    if (levels->first > level_oldest()) sim->extra->counts.levels_began_new = 1;
    if (levels->raised != 0 || levels->attempts++ == LAST_ATTEMPTS) return false;
    send_finalize(sim);
    return true;
}

bool levels_may_stop(struct sim_node *node, const struct error *error)
{
    struct sim *sim = node->sim;
    if (error->code != ERROR_VERSION || !node->extra->is_old || !sim->extra->levels.is_proposed)
        return false;
    COUNT(sim, levels_old_stopped);
    sim->extra->levels.installed |= 1u << node->number;
    return true;
}

/* ---- what must hold ---- */

/* Returns when the oldest `finalize` that may still take effect was sent. */
static uint64_t asked_us(const struct sim *sim)
{
    for (size_t i = 0; i < sim->extra->operators.count; i++) {
        const struct sim_admin_request *admin = &sim->extra->operators.requests[i];
        bool is_open = admin->outcome == OUTCOME_PENDING ||
                       (admin->outcome == OUTCOME_UNKNOWN && admin->until_us > sim->world.now_us);
        if (admin->action == ACTION_FINALIZE && is_open) return admin->sent_us;
    }
    return 0;
}

/* A member may stop just after it has responded, and its response may be late. So each member must
 * have run the new release at some time since shortly before the request. */
static void check_members(struct sim_node *leader, raft_index index)
{
    struct sim *sim = leader->sim;
    const struct raft_configuration *members =
        &configuration_before(sim, host_raft(leader->host), index)->parsed;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *node = &sim->nodes[n];
        if (!raft_configuration_find(members, &node->id) || runs_new(node)) continue;
        const uint64_t ended_us = node->extra->new_ended_us;
        if (ended_us == 0 ||
            ended_us + sim->plan.late_max_us + sim->plan.slowest_us < asked_us(sim))
            violation_report(sim, leader, "finalize_waits",
                             "raises the level at index %" PRIu64 ", although %s is %s", index,
                             node->id.text, node_up(node) ? "too old" : "down");
    }
}

void levels_entry_seen(struct sim_node *leader, const struct raft_entry *entry)
{
    struct sim *sim = leader->sim;
    uint64_t level = 0;
    mp_get_u64(entry->payload.bytes, "level", &level);
    if (level > level_oldest()) sim->extra->levels.is_proposed = true;
    if (entry->type != RAFT_LEVEL) return;
    check_members(leader, entry->index);
    if (world_chance(sim, STREAM_LEVELS, 400)) /* This is the worst moment for a downgrade. */
        world_push(&sim->world, 0, EVENT_EXTENSION, 0)->number = EXTENSION_DOWNGRADE;
}

void levels_follow(struct sim *sim, raft_index index)
{
    if (sim->extra->levels.raised != 0)
        violation_report(sim, NULL, "level_agrees", "index %" PRIu64 " raises the level again",
                         index);
    sim->extra->levels.raised = index;
    COUNT(sim, levels_raised);
    if (sim->phase == PHASE_SAFETY) COUNT(sim, levels_raised_in_faults);
}

void check_level(const struct sim_node *node, raft_index applied, uint64_t level, const char *who)
{
    struct sim_levels *levels = &node->sim->extra->levels;
    if (!node->host->replica.system.initialised) return;
    if (levels->first == 0) levels->first = level;
    const uint64_t wanted = levels->first + (levels->raised != 0 && applied >= levels->raised);
    if (level != wanted)
        violation_report(node->sim, node, "level_agrees",
                         "%s has level %" PRIu64 " after index %" PRIu64
                         ", and the cluster %" PRIu64,
                         who, level, applied, wanted);
    if (node->extra->is_old && wanted > level_oldest())
        violation_report(node->sim, node, "level_supported",
                         "has applied index %" PRIu64 ", although its release lacks level %" PRIu64,
                         applied, wanted);
}

void levels_judge(struct sim_node *node, const struct reply *reply)
{
    struct sim_levels *levels = &node->sim->extra->levels;
    uint64_t level = 0, index = 0;
    mp_get_u64(reply->body, "level", &level);
    mp_get_u64(reply->body, "index", &index);
    ledger_follow(node);
    if (levels->first == 0) levels->first = level; /* INIT was applied in this very call. */
    if (level != levels->first + (index != 0) || (index != 0 && index != levels->raised))
        violation_report(node->sim, node, "admin_reply_true",
                         "the level is reported to be %" PRIu64 " from index %" PRIu64
                         " on, and is not",
                         level, index);
}
