/*
 * Sets back a replicated time that is ahead, for `moonclave repair time`.
 *
 * The timestamps in the log never go back. The replicated time is a timestamp minus
 * system->rewind_ms, and a REWIND entry raises that number. Everything that the host measures in
 * timestamps is therefore unaffected: sessions, idempotency keys, and reads that wait for a clock
 * entry. The machine gets the replicated time, and moves its timers and expiries back by the same
 * amount, so that each fires at the moment at which it would have fired anyway.
 *
 * The payload is the map {total_ms}, which is the new rewind_ms. Because it is a total, an entry
 * that is proposed twice sets the time back only once.
 *
 * The entry that ends a hold (time_hold.c) has {forward_ms, total_ms}, with an unchanged total. Its
 * timestamp moves the time. Its type tells new leaders and archives that rewind_ms may have changed
 * when the hold began.
 */
#include "host/entries/internal.h"

#include <inttypes.h>

bool rewind_is_pending(const struct host *host)
{
    bool catching_up = host->applied_term != host->term && !host->halted && state_trusted(host);
    return catching_up && (host->restoring_system || host->applied < host->clock->last_rewind);
}

static void propose_forward(struct host *host, struct waiter *waiter)
{
    const uint64_t forward_ms = time_hold_end(host);
    if (forward_ms == 0) {
        answer_number(host, waiter, "forward_ms", 0);
        return;
    }
    struct mp_map payload = scratch_map(host);
    mp_put_u64(&payload, "forward_ms", forward_ms);
    mp_put_u64(&payload, "total_ms", host->system->rewind_ms);
    propose_for(host, waiter, RAFT_REWIND, buffer_slice(&host->scratch));
}

void rewind_propose(struct host *host, struct waiter *waiter, struct slice arguments)
{
    int64_t ahead_ms;
    if (!host_clock_off(host, NULL, &ahead_ms)) {
        /* This leader is new, and does not know the clocks yet. */
        suspend(host, waiter, retry_at(host));
    } else if (mp_is_true(arguments, "forward")) {
        propose_forward(host, waiter);
    } else if (ahead_ms <= HOST_CLOCK_OFF_MS) {
        answer_number(host, waiter, "back_ms", 0);
    } else {
        struct mp_map payload = scratch_map(host);
        mp_put_u64(&payload, "total_ms", host->system->rewind_ms + (uint64_t)ahead_ms);
        propose_for(host, waiter, RAFT_REWIND, buffer_slice(&host->scratch));
    }
}

enum error_code apply_rewind(struct host *host, const struct raft_entry *entry)
{
    struct system *system = host->system;
    uint64_t total_ms, forward_ms;
    if (mp_get_u64(entry->payload.bytes, "forward_ms", &forward_ms))
        return apply_done(host, "forward_ms", forward_ms);
    if (!mp_get_u64(entry->payload.bytes, "total_ms", &total_ms)) return apply_unknown(host, entry);
    if (total_ms <= system->rewind_ms || total_ms > system->clock_ms)
        return apply_done(host, "back_ms", 0);
    uint64_t back_ms = total_ms - system->rewind_ms;
    system_rewind(system, total_ms);
    host->clock->asked = false; /* The leader compares the new time with the clocks at once. */
    if (host->app_loaded && host->machine.rewind != NULL)
        host->machine.rewind(host->machine.context, back_ms);
    host->epoch++; /* Live queries may have read the time, so they must run again. */
    host_log(host, LOG_LEVEL_WARN, "the replicated time is set back by %.1f s, at index %" PRIu64,
             (double)back_ms / 1000, entry->index);
    return apply_done(host, "back_ms", back_ms);
}
