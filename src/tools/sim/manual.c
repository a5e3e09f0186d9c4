/*
 * A cluster driven by hand: the calls of the test kit between two sim_advance. There are only the
 * faults and requests that a spec asks for, but all checks are made.
 */
#include "tools/sim/internal.h"

#include "replicated/fsm/fsm.h"

#include <assert.h>
#include <string.h>

#define ADMIN_TIMEOUT_MS 30000

uint64_t sim_now_us(const struct sim *sim)
{
    return sim->world.now_us;
}

unsigned sim_nodes(const struct sim *sim)
{
    return sim->plan.nodes;
}

static struct sim_node *node_at(struct sim *sim, unsigned node)
{
    assert(node < sim->plan.nodes);
    return &sim->nodes[node];
}

uint64_t sim_ask(struct sim *sim, unsigned node, const struct sim_ask *ask)
{
    if (!node_up(node_at(sim, node))) return 0;
    uint64_t number = clients_send(sim, ask, 0, node, 0);
    world_push_to(&sim->nodes[node], 0, EVENT_SUBMIT, number);
    return number;
}

bool sim_live(struct sim *sim, unsigned number, struct slice body)
{
    struct sim_node *node = node_at(sim, number);
    if (!node_up(node) || node_paused(node)) return false;
    buffer_clear(&sim->clients.live.reply);
    node_enter(node);
    host_submit(node->host, SIM_LIVE + ++sim->clients.live.count,
                &(struct request){REQUEST_LIVE, .body = body});
    node_leave(node);
    return true;
}

struct reply sim_live_reply(const struct sim *sim)
{
    return (struct reply){sim->clients.live.code, .body = buffer_slice(&sim->clients.live.reply)};
}

bool sim_admin(struct sim *sim, unsigned node, struct slice bundle, bool shortens_retention,
               bool keeps_data)
{
    if (!node_up(node_at(sim, node))) return false;
    sim->admin.shortens_retention = shortens_retention;
    sim->admin.keeps_data = keeps_data;
    admin_ask(sim, node, bundle, ADMIN_TIMEOUT_MS);
    return true;
}

bool sim_operate(struct sim *sim, unsigned node, struct slice body)
{
    if (!node_up(node_at(sim, node))) return false;
    admin_operate(sim, node, body, ADMIN_TIMEOUT_MS);
    return true;
}

bool sim_admin_done(const struct sim *sim, struct reply *reply)
{
    *reply = (struct reply){sim->admin.code, .body = buffer_slice(&sim->admin.reply)};
    return !sim->admin.pending;
}

void sim_join(struct sim *sim, unsigned number, struct slice labels)
{
    assert(number < SIM_NODES_MAX);
    if (number == sim->plan.nodes) node_init(sim, sim->plan.nodes++);
    struct sim_node *node = node_at(sim, number);
    assert(!node->host);
    sim->extension->new_disk(node);
    node->joins = true;
    node->denied.code = ERROR_OK;
    buffer_clear(&node->labels);
    buffer_append_slice(&node->labels, labels);
    sim_inject(sim, SIM_INJECT_start, number, 0);
}

const struct error *sim_join_error(const struct sim *sim, unsigned node)
{
    assert(node < sim->plan.nodes);
    const struct error *error = &sim->nodes[node].denied;
    return error->code != ERROR_OK ? error : NULL;
}

void sim_inject(struct sim *sim, enum sim_injection what, unsigned number, int64_t amount)
{
    struct sim_node *node = node_at(sim, number);
    uint64_t until_us = sim->world.now_us + (uint64_t)amount;
    unsigned other = what >= SIM_INJECT_cut ? node_at(sim, (unsigned)amount)->number : number;

    switch (what) {
    case SIM_INJECT_crash:
        node_crash(node);
        node->held = true;
        break;
    case SIM_INJECT_stop:
        if (!node->host) node->held = true;
        if (node_up(node) && !node->stopping) faults_stop(node);
        break;
    case SIM_INJECT_start:
        if (node->host) break;
        node->held = false;
        node_start_after(node, 0);
        break;
    case SIM_INJECT_leave:
        if (!node_up(node)) break;
        node_enter(node);
        host_leave(node->host, (uint64_t)amount / 1000);
        node_leave(node);
        break;
    case SIM_INJECT_heal:
        memset(sim->network.blocked, 0, sizeof sim->network.blocked);
        memset(sim->network.refused_until_us, 0, sizeof sim->network.refused_until_us);
        sim->plan.drop = 0;
        break;
    case SIM_INJECT_loss: sim->plan.drop = (unsigned)amount; break;
    case SIM_INJECT_clock_jump: clocks_set(node, node->wall_offset_ms + amount); break;
    case SIM_INJECT_pause: node->paused_until_us = until_us; break;
    case SIM_INJECT_disk_full: node->disk.full_until_us = until_us; break;
    case SIM_INJECT_disk_slow: node->disk.slow_until_us = until_us; break;
    case SIM_INJECT_disk_stall: node->disk.stalled_until_us = until_us; break;
    case SIM_INJECT_disk_latency: node->disk.latency_us = (uint64_t)amount; break;
    case SIM_INJECT_disk_fail: node->disk.fail_next = true; break;
    case SIM_INJECT_cut: sim->network.blocked[number][other] = other != number; break;
    case SIM_INJECT_mend: sim->network.blocked[number][other] = false; break;
    case SIM_INJECT_refuse:
        if (other != number) network_refuse(sim, number, other, UINT64_MAX - sim->world.now_us);
        break;
    }
}

/* ---- the cluster's state ---- */

bool sim_up(const struct sim *sim, unsigned node)
{
    assert(node < sim->plan.nodes);
    return node_up(&sim->nodes[node]);
}

int sim_leader(struct sim *sim)
{
    const struct sim_node *leader = node_leading(sim);
    return leader ? (int)leader->number : -1;
}

bool sim_settled(struct sim *sim)
{
    return agreement_reached(sim, false);
}

bool sim_status(struct sim *sim, unsigned number, bool with_app, struct buffer *out)
{
    const struct sim_node *node = node_at(sim, number);
    if (!node_up(node)) return false;
    struct mp_map map = host_status(node->host, out);
    if (with_app && node->machine.loaded && fsm_dormant(node->machine.fsm).size > 0)
        mp_write_raw(mp_put(&map, "dormant"), fsm_dormant(node->machine.fsm));
    const uint64_t time_ms = host_readable_time_ms(node->host);
    if (with_app && time_ms != 0)
        fsm_health(node->machine.fsm, time_ms, mp_put(&map, "app_health"));
    return true;
}

bool sim_state(struct sim *sim, unsigned number, struct buffer *out)
{
    const struct sim_node *node = node_at(sim, number);
    if (!node_up(node) || !node->machine.loaded) return false;
    node->machine.inner.encode(node->machine.inner.context, out);
    return true;
}
