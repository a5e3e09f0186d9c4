/* Fills the table of sim/extension.h. This file is linked in front of the simulator, and replaces src/sim/extension.c.
 */
#include "native/sim/extension.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"

static void prepare(struct sim *sim)
{
    sim->kept = memory_zero(1, sizeof(struct own));
    regulars_plan(sim);
    if (sim->options.copies) copies_plan(sim);
    versions_prepare(sim);
}

static void begin(struct sim *sim)
{
    poison_begin(sim);
    regulars_begin(sim);
    restores_begin(sim);
    versions_begin(sim);
    copies_begin(sim);
}

static void on_event(struct sim *sim, struct sim_event *event)
{
    switch ((enum own_event)event->number) {
    case OWN_RESTORE:
    case OWN_RESTORE_STEP: restores_on_event(sim, event); break;
    case OWN_POISON: poison_on_event(sim); break;
    case OWN_COPIES: copies_on_event(sim); break;
    case OWN_DEPLOY: versions_on_event(sim); break;
    }
}

static void end(struct sim *sim)
{
    workload_end(sim);
    regulars_end(sim);
    once_end(sim);
    restores_end(sim);
    copies_end(sim);
    memory_free(sim->kept);
}

static const struct sim_extension own = {
    .prepare = prepare,
    .begin = begin,
    .event = on_event,
    .end = end,
    .machine_new = registers_new,
    .machine_free = registers_free,
    .next = workload_next,
    .applied = workload_applied,
    .judge = workload_judge,
    .turn = regulars_turn,
    .request_id = regulars_ticket,
    .settled = regulars_settled,
    .wake = regulars_wake,
    .claim = once_claim,
    .follow = once_follow,
    .judge_session = once_judge_session,
    .judge_refusal = once_judge_refusal,
    .check_sessions = once_check_end,
    .deaths = poison_deaths,
    .applying = poison_applying,
    .buried = poison_buried,
    .deadly = poison_deadly,
    .judge_skipped = poison_judge_skipped,
    .reply = poison_reply,
    .restore_write = restores_write,
    .restore_judge = restores_judge,
    .restore_settled = restores_settled,
    .restore_watch = restores_watch,
};

const struct sim_extension *const sim_extension = &own;
