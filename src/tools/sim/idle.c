/*
 * Skips the time in which a cluster of the test kit would only exchange heartbeats.
 *
 * The skipped time passes for the app and the membership policy, but not for Raft. The wall clocks
 * and the replicated time move forward, while the nodes' monotonic clocks stand still. So no
 * heartbeat is missed, and no election starts. A skip ends before the app's next timer or expiry,
 * and before the next event that is not a part of the heartbeats, such as the end of a `sleep` in
 * api.lua.
 *
 * No real node experiences this, so the host has no interface for it: this file shifts the host's
 * readings of the time directly.
 */
#include "tools/sim/internal.h"

#include "base/memory.h"
#include "node/host/core/peers.h"
#include "node/host/entries/internal.h"
#include "node/host/members/internal.h"

#define MARGIN_US 10000 /* a skip ends this long before the next thing that is due */

/* Returns true for the events that occur even in an idle cluster. A skip postpones them. */
static bool is_routine(const struct sim_event *event)
{
    return event->kind == EVENT_TIMER || event->kind == EVENT_DELIVER ||
           event->kind == EVENT_CONNECT;
}

static bool has_fault(const struct sim_node *node)
{
    const struct sim *sim = node->sim;
    const uint64_t now_us = sim->world.now_us;
    for (unsigned other = 0; other < sim->plan.nodes; other++) {
        if (sim->network.blocked[node->number][other] ||
            sim->network.refused_until_us[node->number][other] > now_us)
            return true;
    }
    return node->wall_offset_ms != 0 || node->disk.full_until_us > now_us ||
           node->disk.stalled_until_us > now_us;
}

static bool has_only_live_queries(const struct host *host)
{
    for (size_t i = 0; i < host->waiters.count; i++) {
        if (host->waiters.heap[i]->state != WAITER_LIVE) return false;
    }
    return true;
}

/* A live query may run some time after the entry that has changed its result. So the newest entry
 * must have a minimum age. */
static bool is_idle(struct sim *sim, uint64_t quiet_us)
{
    if (sim->plan.drop > 0 || !sim_settled(sim)) return false;
    FOR_EACH_NODE (node, sim) {
        if (has_fault(node) || (node_up(node) && !has_only_live_queries(node->host))) return false;
    }
    const struct host *leader = node_leading(sim)->host;
    return clock_ms(leader) >= leader->replica.system.clock_ms + quiet_us / 1000;
}

/* Returns how long nothing is due, at most `max_us`. */
static uint64_t idle_us(struct sim *sim, uint64_t max_us)
{
    for (size_t i = 0; i < sim->world.count; i++) {
        const struct sim_event *event = &sim->world.heap[i];
        if (!is_routine(event) && event->at_us - sim->world.now_us < max_us)
            max_us = event->at_us - sim->world.now_us;
    }
    struct host *leader = node_leading(sim)->host;
    host_now(leader);
    const uint64_t now_ms = clock_ms(leader), due_ms = leader->replica.timers_due_ms;
    if (due_ms <= now_ms) return 0;
    return due_ms - now_ms < max_us / 1000 ? (due_ms - now_ms) * 1000 : max_us;
}

static void postpone_routine_events(struct sim_world *world, uint64_t ms)
{
    struct sim_world old = *world;
    world->heap = NULL;
    world->count = world->capacity = 0;
    for (struct sim_event event; world_pop(&old, UINT64_MAX, &event);) {
        if (event.kind == EVENT_DELIVER) network_packet_shift(event.data, ms);
        world_defer(world, &event, event.at_us + (is_routine(&event) ? ms * 1000 : 0));
    }
    memory_free(old.heap);
}

/* Leaves the host as if it had seen the cluster available, and all clocks running, for `ms`. */
static void shift_host(struct host *host, uint64_t ms)
{
    const int64_t us = (int64_t)ms * 1000;
    struct clock *clock = host->clock;
    clock->time_ms += ms;
    clock->wall_us += us;
    clock->min_us += us;
    clock->max_us += us;
    clock->outages.seen_ms += ms;
    clock->outages.available_ms += ms;
    for (size_t i = 0; i < host->member_count; i++) {
        host->members[i].clock.ahead_us += us;
        host->members[i].clock.next_us += us;
    }
}

/* Each member stays healthy, unhealthy or silent for `us`. The time since which it is healthy may
 * wrap around, which keeps the duration right. */
static void shift_policy(struct host *host, uint64_t us)
{
    for (size_t i = 0; i < host->member_count; i++) {
        struct member *member = &host->members[i];
        if (member->healthy_us != 0) member->healthy_us -= us;
        if (member->silent_us >= timeouts_us(host, 1)) member->silent_us += us;
        if (member->unhealthy_us >= timeouts_us(host, 1)) member->unhealthy_us += us;
    }
    struct survey *survey = &host->policy->survey;
    uint64_t *const deadlines[] = {&host->policy->transfer_us, &survey->steps_until_us,
                                   &survey->oscillations_until_us};
    for (size_t i = 0; i < sizeof deadlines / sizeof *deadlines; i++)
        *deadlines[i] = *deadlines[i] > us ? *deadlines[i] - us : 0;
    survey->witnessed_us += us;
}

void sim_skip_idle(struct sim *sim, uint64_t quiet_us, uint64_t max_us)
{
    const uint64_t free_us = is_idle(sim, quiet_us) ? idle_us(sim, max_us) : 0;
    if (free_us < 2 * MARGIN_US) return;
    const uint64_t ms = (free_us - MARGIN_US) / 1000;
    postpone_routine_events(&sim->world, ms);
    sim->world.now_us += ms * 1000;
    FOR_EACH_NODE (node, sim) {
        node->clock_born_us += ms * 1000;
        if (!node_up(node)) continue;
        shift_host(node->host, ms);
        shift_policy(node->host, ms * 1000);
        world_push_to(node, 0, EVENT_ITERATION, 0); /* The host sets its timer again. */
    }
}
