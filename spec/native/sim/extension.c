/* Fills the table of sim/extension.h. This file is linked in front of the simulator, and replaces
 * src/sim/extension.c. */
#include "native/sim/extension.h"

#include "base/memory.h"

static void prepare(struct sim *sim)
{
    sim->extension_state = memory_zero(1, sizeof(struct extension_state));
    divergence_draw(sim);
    if (sim->options.workload) return;
    retrying_plan(sim);
    if (sim->options.copies) copies_plan(sim);
    versions_prepare(sim);
}

static void begin(struct sim *sim)
{
    if (!sim->options.workload) {
        poison_begin(sim);
        retrying_begin(sim);
        restores_begin(sim);
        versions_begin(sim);
        copies_begin(sim);
    }
    divergence_begin(sim);
}

static void on_event(struct sim *sim, struct sim_event *event)
{
    switch ((enum extension_event)event->number) {
    case EXTENSION_RESTORE:
    case EXTENSION_RESTORE_STEP: restores_on_event(sim, event); break;
    case EXTENSION_POISON: poison_on_event(sim); break;
    case EXTENSION_COPIES: copies_on_event(sim); break;
    case EXTENSION_DIVERGENCE: divergence_on_event(sim); break;
    case EXTENSION_DEPLOY: versions_on_event(sim); break;
    }
}

static void end(struct sim *sim)
{
    workload_end(sim);
    retrying_end(sim);
    once_end(sim);
    restores_end(sim);
    copies_end(sim);
    memory_free(extension_of(sim)->divergence.taints);
    memory_free(sim->extension_state);
}

/* Nobody reads the replies to an operator's choice of a state. */
static void route_reply(void *context, uint64_t request_id, const struct reply *reply)
{
    struct sim_node *node = context;
    if (request_id < SIM_SKIPS)
        extension_of(node->sim)->ports.reply(node, request_id, reply);
    else if (node_port(node) && request_id < SIM_CHOICES)
        poison_reply(node, request_id, reply);
}

static void boot(struct sim_node *node, struct host_options *options, struct host_ports *ports,
                 struct machine *machine)
{
    extension_of(node->sim)->ports = *ports;
    extension_of(node->sim)->machine = *machine;
    options->crash_marker = poison_crashes(node);
    ports->applying = poison_applying;
    ports->reply = route_reply;
    restores_watch(machine);
    if (node->sim->plan.settings.compare_states) divergence_boot(ports, machine);
}

static void process_ended(struct sim_node *node)
{
    poison_process_ended(node);
    rows_damage(node);
}

static bool is_diverged(struct sim *sim)
{
    return divergence_is_open(sim) || rows_are_lacking(sim);
}

static const struct sim_extension extension = {
    .prepare = prepare,
    .begin = begin,
    .event = on_event,
    .end = end,
    .machine_new = registers_new,
    .machine_free = registers_free,
    .next = workload_next,
    .applied = workload_applied,
    .judge = workload_judge,
    .turn = retrying_turn,
    .lose = retrying_lose,
    .settled = retrying_settled,
    .wake = retrying_wake,
    .claim = once_claim,
    .follow = once_follow,
    .judge_session = once_judge_session,
    .judge_refusal = once_judge_refusal,
    .check_sessions = once_check_end,
    .boot = boot,
    .called = divergence_see_node,
    .is_diverged = is_diverged,
    .is_diverged_snapshot = divergence_taints,
    .is_repaired = divergence_settled,
    .process_ended = process_ended,
    .is_poisoned = poison_may_kill_leader,
    .judge_skipped = poison_judge_skipped,
    .rows_changed = rows_changed,
    .rows_written = rows_written,
    .rows_offered = rows_offered,
    .rows_selected = rows_selected,
    .rows_end = rows_free,
    .rows_are_lost = rows_are_lost,
    .restore_write = restores_write,
    .restore_judge = restores_judge,
    .restore_settled = restores_settled,
};

const struct sim_extension *const sim_extension = &extension;
