/*
 * A running process: the calls of its host, the iterations of its event loop, and its end in a
 * crash, a stop or a fatal error.
 *
 * A crash can happen between any two port calls. It is armed with a count; from that call on the
 * ports do nothing, as if the process had ended while carrying out its effects. What the host
 * computes after that is ignored.
 */
#include "tools/sim/internal.h"

#include <assert.h>

#define RESTART_MIN_US 1000

void node_restart(struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (node->held || node->abandoned || sim->phase == PHASE_OVER) return;
    uint64_t max = node->restarts_at_once ? RESTART_MIN_US : sim->plan.restart_max_us;
    node->restarts_at_once = false;
    node_start_after(node, world_draw_between(sim, STREAM_NODES, RESTART_MIN_US, max));
}

void node_end_process(struct sim_node *node)
{
    struct sim *sim = node->sim;
    trace_event(sim, TRACE_CRASH, node->number, node->boot_id, node->stopped);
    TRACE(sim, node, "%s", node->stopped ? "has stopped" : "has died");
    if (node->stopped)
        RECORD(sim, node, stopped, .number = node->boot_id);
    else
        RECORD(sim, node, crash, .number = node->boot_id,
               .text = node->dying && !node->expects_fatal ? "in the middle of its effects" : NULL);

    sim->extension->free_host(node);
    node->role = RAFT_FOLLOWER;
    node->term = node->checked = 0;
    node->leader_refused = false;
    node->dying = node->stopping = node->stopped = node->iteration_scheduled = node->expects_fatal =
        false;
    node->crash_after = 0;
    node->hold = (struct sim_hold){0};
    node->paused_until_us = 0;
    node->timer_generation++;
    node->timer_at_us = 0;

    if (sim->options.manual) node->held = true;
    node_restart(node);
}

void node_crash(struct sim_node *node)
{
    if (!node->host) return;
    COVER(node->sim, crashes);
    node_end_process(node);
}

struct sim_node *node_port(void *context)
{
    struct sim_node *node = context;
    if (node->dying) return NULL;
    if (node->crash_after > 0 && --node->crash_after == 0) {
        COVER(node->sim, crashes);
        COVER(node->sim, crashes_midway);
        TRACE(node->sim, node, "crashes in the middle of its effects");
        node->dying = true;
        return NULL;
    }
    return node;
}

static void end_of_call(struct sim_node *node)
{
    node->inside = false;
    if (node->dying || node->stopped) {
        node_end_process(node);
        return;
    }
    node->sim->extension->check(node);
    if (host_raft(node->host)) {
        struct raft_status status = node_status(node);
        node->role = status.role;
        node->term = status.term;
        time_hold_see_host(node);
    }
    record_state(node);
}

static void end_iteration(struct sim_node *node)
{
    node->inside = true;
    bool more = host_iterate(node->host);
    if (node->front && !node->dying) more |= node->sim->options.front->poll(node->front);
    end_of_call(node);
    if (!more || !node->host || node->iteration_scheduled || node->sim->over) return;
    node->iteration_scheduled = true;
    world_push_to(node, 20, EVENT_ITERATION, 0);
}

void node_enter(struct sim_node *node)
{
    assert(node->host && !node->inside && !node->dying);
    node->inside = true;
}

/* The event loop iteration ends at once or a little later, so that several events may share one, as
 * on a real loop. */
void node_leave(struct sim_node *node)
{
    struct sim *sim = node->sim;
    end_of_call(node);
    if (!node->host || node->iteration_scheduled || sim->over) return;
    if (sim->plan.iteration_max_us == 0) {
        end_iteration(node);
        return;
    }
    node->iteration_scheduled = true;
    uint64_t delay = world_draw(sim, STREAM_NODES, sim->plan.iteration_max_us + 1);
    world_push_to(node, delay, EVENT_ITERATION, 0);
}

void node_on_iteration(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    node->iteration_scheduled = false;
    trace_event(sim, TRACE_TURN, node->number, 0, 0);
    end_iteration(node);
}

void node_on_timer(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    if (event->number != node->timer_generation) return; /* the timer was set again since */
    trace_event(sim, TRACE_TIMER, node->number, node_clock_us(node), 0);
    node->timer_at_us = 0;
    node_enter(node);
    host_timer(node->host);
    node_leave(node);
}

void node_on_front(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    node_enter(node);
    sim->options.front->resume(node->front, event->number, event->data);
    blob_unref(event->data);
    node_leave(node);
}

void node_on_kill(struct sim *sim, struct sim_event *event)
{
    node_crash(&sim->nodes[event->node]);
}
