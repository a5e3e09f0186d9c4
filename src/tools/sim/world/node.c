/* The state and the clock of a server, and ways to find one. The other parts of the simulator
 * build on this file, which itself needs only world.c. */
#include "tools/sim/internal.h"

void node_start_after(struct sim_node *node, uint64_t delay_us)
{
    world_push_to(node, delay_us, EVENT_START, 0);
}

/* The delay is one microsecond more than the clock's rate gives, so that rounding never makes the
 * timer early. */
void node_arm_timer(struct sim_node *node)
{
    uint64_t now = node_clock_us(node), at_us = node->timer_at_us;
    uint64_t delay = at_us <= now ? 0 : (at_us - now) * 1000000 / node->clock_rate_ppm + 1;
    world_push_to(node, delay, EVENT_TIMER, ++node->timer_generation);
}

bool node_up(const struct sim_node *node)
{
    return node->host && !node->dying;
}

bool node_paused(const struct sim_node *node)
{
    return node->paused_until_us > node->sim->world.now_us;
}

uint64_t node_clock_us(const struct sim_node *node)
{
    uint64_t lived = node->sim->world.now_us - node->clock_born_us;
    return node->clock_base_us + lived * node->clock_rate_ppm / 1000000 + node->clock_spent_us;
}

/* The clock continues from its present value; a pending timer moves with the new rate. */
void node_clock_rate(struct sim_node *node, uint64_t rate_ppm)
{
    node->rate_change++;
    if (node->clock_rate_ppm == 0) return; /* the node has never been up */
    uint64_t now = node_clock_us(node);
    node->clock_base_us = now - node->clock_spent_us;
    node->clock_born_us = node->sim->world.now_us;
    node->clock_rate_ppm = rate_ppm ? rate_ppm : node->usual_rate_ppm;
    if (node->host && node->timer_at_us) node_arm_timer(node);
}

struct sim_node *node_find(struct sim *sim, const struct raft_id *id)
{
    FOR_EACH_NODE (node, sim) {
        if (raft_id_equal(&node->id, id)) return node;
    }
    return NULL;
}

struct sim_node *node_leading(struct sim *sim)
{
    struct sim_node *leader = NULL;
    FOR_EACH_NODE (node, sim) {
        if (!node_up(node) || node->role != RAFT_LEADER) continue;
        if (!leader || node->term > leader->term) leader = node;
    }
    return leader;
}

struct sim_node *node_draw(struct sim *sim, enum sim_stream stream,
                           bool (*suits)(const struct sim_node *node))
{
    struct sim_node *found[SIM_NODES_MAX];
    size_t count = 0;
    FOR_EACH_NODE (node, sim) {
        if (suits(node)) found[count++] = node;
    }
    return count > 0 ? found[world_draw(sim, stream, count)] : NULL;
}

struct raft_status node_status(const struct sim_node *node)
{
    struct raft_status status;
    raft_status(host_raft(node->host), &status);
    return status;
}

uint64_t sim_steps(struct sim *sim)
{
    uint64_t steps = 0;
    FOR_EACH_NODE (node, sim) {
        steps += node->earlier_steps + (node->host ? host_counters(node->host).steps : 0);
    }
    return steps;
}
