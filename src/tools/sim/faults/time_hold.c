/*
 * The operator who ends a hold of the replicated time. A leader holds the time back if the clocks
 * of a majority are more than 30 days ahead of it.
 *
 * In a seeded run, the operator notices a hold after a drawn delay, and then either corrects all
 * clocks or confirms them, as `moonclave repair time --forward` does.
 *
 * A test that drives a cluster by hand moves the clocks on purpose, so there the operator always
 * confirms them. It does so when the time would have followed a shorter jump: at once for a new
 * leader, and otherwise after 60 election timeouts.
 */
#include "tools/sim/internal.h"

#include "base/msgpack/mp.h"
#include "node/host/entries/internal.h"

#define CORRECTS        400 /* permille of the operator's actions, if a clock is wrong */
#define MANUAL_TIMEOUTS 60
#define REQUEST_MS      5000

static void schedule(struct sim_node *node, bool is_new_leader)
{
    struct sim *sim = node->sim;
    uint64_t delay_us = 0;
    if (!sim->options.manual) {
        const uint64_t timeouts_max = DRAW_ONE(sim, STREAM_HOLDS, 2, 20, 100);
        delay_us = world_draw(sim, STREAM_HOLDS, timeouts_max * sim->plan.election_us);
    } else if (!is_new_leader) {
        delay_us = MANUAL_TIMEOUTS * host_settings(node->host)->election_timeout_ms * 1000;
    }
    world_push_to(node, delay_us, EVENT_HOLD, ++node->hold.generation);
}

void time_hold_see_host(struct sim_node *node)
{
    struct sim_hold *hold = &node->hold;
    int64_t off_ms;
    const bool knows_clocks = host_clock_off(node->host, NULL, &off_ms);
    const bool is_held = time_held_ms(node->host) > 0;
    const bool is_new_leader = hold->term != node->term;
    if (is_held && !hold->is_held) {
        COVER(node->sim, time_holds);
        if (is_new_leader) COVER(node->sim, time_holds_of_new_leaders);
        schedule(node, is_new_leader);
    } else if (!is_held && hold->is_held && knows_clocks && !hold->is_confirming) {
        COVER(node->sim, time_holds_corrected);
    }
    hold->is_held = is_held;
    if (knows_clocks) hold->term = node->term;
}

uint64_t time_hold_rewind_ms(const struct sim_node *node)
{
    return node->host->replica.system.rewind_ms;
}

static bool has_clock_ahead(struct sim *sim)
{
    FOR_EACH_NODE (node, sim) {
        if (node->wall_offset_ms > 0) return true;
    }
    return false;
}

static void correct(struct sim *sim)
{
    TRACE(sim, NULL, "an operator corrects the clocks");
    FOR_EACH_NODE (node, sim)
        clocks_set(node, 0);
}

static void confirm(struct sim_node *node)
{
    struct buffer body = {0};
    mp_write_array(&body, 2);
    mp_write_text(&body, "rewind");
    struct mp_map arguments = mp_map_begin(&body);
    mp_put_boolean(&arguments, "forward", true);
    TRACE(node->sim, node, "an operator confirms the clocks");
    node->hold.is_confirming = true;
    node->sim->clocks.confirmations++;
    node_enter(node);
    host_submit(
        node->host, SIM_CONFIRMATION_ID,
        &(struct request){REQUEST_ADMIN, .timeout_ms = REQUEST_MS, .body = buffer_slice(&body)});
    node_leave(node);
    buffer_deinit(&body);
}

/* The operator returns until the hold has ended, because a request can fail. */
void time_hold_on_event(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    if (event->number != node->hold.generation || !node->hold.is_held) return;
    schedule(node, false);
    if (node->hold.is_confirming) return;
    if (!sim->options.manual && has_clock_ahead(sim) && world_chance(sim, STREAM_HOLDS, CORRECTS))
        correct(sim);
    else
        confirm(node);
}

void time_hold_reply(struct sim_node *node, const struct reply *reply)
{
    uint64_t forward_ms;
    node->hold.is_confirming = false;
    if (reply->code == ERROR_OK && mp_get_u64(reply->body, "forward_ms", &forward_ms) &&
        forward_ms > 0)
        COVER(node->sim, time_holds_confirmed);
}
