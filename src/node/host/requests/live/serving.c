/* Decides whether this node may serve live queries. A node that has fallen out of step with the
 * cluster would let its clients wait for changes that it never learns of. */
#include "node/host/requests/live/internal.h"

#include "node/host/core/consistency.h"

uint64_t live_cut_off_us(const struct host *host)
{
    return host->role == RAFT_LEADER ? 0 : host->heard_us + timeouts_us(host, 2);
}

static bool has_readable_state(const struct host *host)
{
    return host->stop.stage == STOP_NONE && state_trusted(host) && !host->replica.is_loading;
}

bool live_follows_cluster(const struct host *host)
{
    return host->ready && has_readable_state(host) &&
           (host->role == RAFT_LEADER ||
            (host->now_us < live_cut_off_us(host) && !disk_blocked(host)));
}

bool live_can_serve(const struct host *host, bool accepts_stale)
{
    return accepts_stale ? host->replica.app_loaded && has_readable_state(host)
                         : live_follows_cluster(host);
}
