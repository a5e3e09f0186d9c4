/* Proposes the REWIND entries of `moonclave repair time`, which set back a replicated time that is
 * ahead, or confirm a time that is held. replicated/replica/clock.c describes them. */
#include "node/host/entries/internal.h"

bool rewind_is_pending(const struct host *host)
{
    bool catching_up =
        host->replica.applied_term != host->term && !host->halted && state_trusted(host);
    return catching_up && (replica_is_loading_system(&host->replica) ||
                           host->replica.applied < host->clock->last_rewind);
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
    mp_put_u64(&payload, "total_ms", host->replica.system.rewind_ms);
    propose_for(host, waiter, RAFT_REWIND, buffer_slice(&host->scratch));
}

void rewind_propose(struct host *host, struct waiter *waiter, struct slice arguments)
{
    int64_t ahead_ms;
    if (!host_clock_off(host, NULL, &ahead_ms)) {
        /* This leader is new, and does not know the clocks yet. */
        answer_suspend(host, waiter, retry_at(host));
    } else if (mp_is_true(arguments, "forward")) {
        propose_forward(host, waiter);
    } else if (ahead_ms <= HOST_CLOCK_OFF_MS) {
        answer_number(host, waiter, "back_ms", 0);
    } else {
        struct mp_map payload = scratch_map(host);
        mp_put_u64(&payload, "total_ms", host->replica.system.rewind_ms + (uint64_t)ahead_ms);
        propose_for(host, waiter, RAFT_REWIND, buffer_slice(&host->scratch));
    }
}
