/*
 * The entries that concern the replicated time. The leader chooses the timestamps
 * (node/host/entries/clock.c), and they never go back. The replicated time is a timestamp minus
 * system.rewind_ms.
 *
 * Outages. A NOOP_OUTAGE says that the cluster could accept no command since a timestamp. The
 * outage lasted from then, or from the previous entry if that is later, until the time of the NOOP,
 * so no time is counted twice. The app reads the total as ctx.downtime, and sessions are extended.
 *
 * Setting the time back. A REWIND entry has the payload {total_ms}, which is the new rewind_ms.
 * Because it is a total, an entry that is proposed twice sets the time back only once. Everything
 * that is measured in timestamps is unaffected: sessions, idempotency keys, and reads that wait for
 * a clock entry. The machine gets the replicated time, and moves its timers and expiries back by
 * the same amount, so that each fires at the moment at which it would have fired anyway.
 *
 * Holding the time. A jump of more than 30 days deletes rows and keys and runs timers, which cannot
 * be undone if the clocks were wrong. Leaders decline such a jump (node/host/entries/time_hold.c).
 * But two kinds of entries bring old data to a new timestamp: the commit of a restore, and the
 * entry of `moonclave repair recover`. They raise rewind_ms, so that the replicated time continues
 * from the time of the data.
 *
 * The REWIND entry that ends a hold has {forward_ms, total_ms}, with an unchanged total. Its
 * timestamp moves the time. Its type tells new leaders and archives that rewind_ms may have changed
 * when the hold began.
 */
#include "replicated/replica/internal.h"

#define JUMP_MS_MAX (30 * UINT64_C(86400000))
/* A time before the year 2000 is that of an empty log, or of clocks that were never set. */
#define EARLIEST_MS UINT64_C(946684800000)

void count_outage(struct replica *replica, const struct noop *noop)
{
    struct system *system = &replica->system;
    const struct raft_entry *entry = &replica->entry;
    const uint64_t since_ms = noop->number > system->clock_ms ? noop->number : system->clock_ms;
    if (!system->initialised || entry->time_ms <= since_ms) return;
    const uint64_t down_ms = entry->time_ms - since_ms;
    system->downtime_ms += down_ms;
    sessions_extend(&system->sessions, down_ms);
    replica->invalidations++; /* ctx.downtime has changed. */
    effect_add(replica, REPLICA_EFFECT_OUTAGE_COUNTED);
    replica_log(replica, LOG_LEVEL_INFO,
                "the cluster was unavailable for up to %.1f s before index %" PRIu64,
                (double)down_ms / 1000, entry->index);
}

static void set_time_back(struct replica *replica, uint64_t rewind_ms)
{
    assert(rewind_ms > replica->system.rewind_ms);
    assert(rewind_ms <= replica->system.clock_ms);
    system_rewind(&replica->system, rewind_ms);
    effect_add(replica, REPLICA_EFFECT_TIME_SET_BACK);
}

enum error_code apply_rewind(struct replica *replica)
{
    const struct system *system = &replica->system;
    const struct slice payload = replica->entry.payload.bytes;
    uint64_t total_ms, forward_ms;
    if (mp_get_u64(payload, "forward_ms", &forward_ms))
        return reply_number(replica, "forward_ms", forward_ms);

    /* The entry has a total, so it sets the time back only once if it is proposed twice. */
    if (!mp_get_u64(payload, "total_ms", &total_ms)) return outcome_fail_unknown(replica);
    if (total_ms <= system->rewind_ms || total_ms > system->clock_ms)
        return reply_number(replica, "back_ms", 0);

    const uint64_t back_ms = total_ms - system->rewind_ms;
    set_time_back(replica, total_ms);
    if (replica->app_loaded && replica->machine.rewind != NULL)
        replica->machine.rewind(replica->machine.context, back_ms);
    replica->invalidations++; /* ctx.time has changed. */

    replica_log(replica, LOG_LEVEL_WARN,
                "the replicated time is set back by %.1f s, at index %" PRIu64,
                (double)back_ms / 1000, replica->entry.index);
    return reply_number(replica, "back_ms", back_ms);
}

bool time_jump_is_held(uint64_t from_ms, uint64_t to_ms)
{
    return from_ms >= EARLIEST_MS && to_ms > from_ms + JUMP_MS_MAX;
}

/* Returns true if a timer is due, even if it waits for the budget, or if an expiry is. */
static bool is_overdue(const struct replica *replica)
{
    const struct machine *machine = &replica->machine;
    if (replica_has_due_timer(replica)) return true;
    if (!replica->app_loaded || machine->pending == NULL) return false;
    const struct machine_pending pending = machine->pending(machine->context);
    return pending.timers > 0 && pending.first_ms <= system_now_ms(&replica->system);
}

void hold_time_of(struct replica *replica, uint64_t data_ms)
{
    if (!time_jump_is_held(data_ms, system_now_ms(&replica->system))) return;
    timers_update(replica);
    if (!is_overdue(replica)) return;
    set_time_back(replica, replica->system.clock_ms - data_ms);
    timers_update(replica);
}
