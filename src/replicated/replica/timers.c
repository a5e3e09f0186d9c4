/* Fires the app's timers and expiries within their budget. See timers.h. */
#include "replicated/replica/timers.h"

#include "replicated/replica/internal.h"

#define ENTRY_STEPS_MAX 50000000
#define LIMIT_PAUSE_MS  50000 /* after ENTRY_STEPS_MAX, unless a refill comes first */

void timers_update(struct replica *replica)
{
    const struct system *system = &replica->system;
    if (replica->machine.advance == NULL || !replica->app_loaded) return;
    const uint64_t due_ms = replica->machine.advance(
        replica->machine.context, system_now_ms(system), system->downtime_ms,
        system_time_ms(system, system->timers_from_ms));
    replica->timers_due_ms = due_ms == MACHINE_NEVER ? due_ms : due_ms + system->rewind_ms;
}

/* ---- the budget ---- */

void refill_budget(struct replica *replica, const struct noop *noop)
{
    replica->system.timers_from_ms = 0;
    replica->system.timer_surcharge_ms = noop->number;
    effect_add(replica, REPLICA_EFFECT_BUDGET_REFILLED);
    timers_update(replica);
}

void pause_timers(struct replica *replica, const struct noop *noop)
{
    if (noop->number <= replica->system.timers_from_ms) return;
    replica->system.timers_from_ms = noop->number;
    timers_update(replica);
}

static void charge(struct replica *replica, const struct machine_timer *timer)
{
    struct system *system = &replica->system;
    const uint64_t from_ms = system->timers_from_ms; /* 0 after a refill */
    const bool has_waited = from_ms == 0 || timer->due_ms < system_time_ms(system, from_ms);
    if (!has_waited && timer_budget_is_full(from_ms, system->clock_ms))
        system->timer_surcharge_ms = 0;
    timer_budget_take(&system->timers_from_ms, system->clock_ms, 1 + system->timer_surcharge_ms);
    replica->timer_steps += timer->steps;
    if (replica->timer_steps >= ENTRY_STEPS_MAX)
        system->timers_from_ms = system->clock_ms + LIMIT_PAUSE_MS;
}

/* ---- firing ---- */

void fire_timer(struct replica *replica)
{
    assert(replica_has_due_timer(replica));
    if (!replica->timers_firing) {
        replica->hashes.before_timers = replica_hash(replica);
        replica->timer_steps = 0;
    }
    replica->timers_firing = true;
    replica->call.skips_timer = entry_is_skipped(replica);
    call_machine(replica, REPLICA_CALL_TIMER);
}

enum error_code call_timer(struct replica *replica)
{
    return replica->machine.fire(replica->machine.context, &replica->call.stamps,
                                 replica->call.skips_timer, &replica->timer, &replica->reply);
}

enum error_code timer_returned(struct replica *replica, enum error_code code)
{
    assert(replica->timers_firing);
    if (replica->timer.id != 0) charge(replica, &replica->timer);
    effect_add(replica, REPLICA_EFFECT_TIMER_FIRED)->code = code;
    timers_update(replica);
    return code;
}
