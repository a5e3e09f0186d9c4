/*
 * Finds the most serious reason why this node is unfit to lead. The Raft core gets the result with
 * every event, adds the speed of the disk, and compares the nodes (raft/fitness.c). To add a
 * reason, add a row to RAFT_FITNESS_TABLE and a line here, in the reverse order of that table.
 */
#include "node/host/internal.h"
#include "node/host/sql/sql.h"

/* A leader that removes itself gets no notes, so its dispute cannot end. Meanwhile it sends no
 * snapshot, which a voter may need before the removal can be committed. */
static bool stays_disputed(const struct host *host)
{
    return host->trust.consistency == HOST_DISPUTED && member_find(host, host->identity.id) == NULL;
}

/* After its delay a leader decides about its own stop, which it cannot do during a transfer. */
static bool is_leaving(const struct host *host)
{
    return host_leaving(host) &&
           (host->role != RAFT_LEADER || host->now_us < host->roster->leaving.ask_us);
}

enum raft_fitness fitness_assess(const struct host *host)
{
    if (host->stop.stage != STOP_NONE) return RAFT_UNFIT_STOPPING;
    if (host->disk_full) return RAFT_UNFIT_DISK_FULL;
    if (state_diverged(host) || stays_disputed(host)) return RAFT_UNFIT_DIVERGED;
    if (lacks_rows(host)) return RAFT_UNFIT_TABLES_LACKING;
    /* A node knows from its start that it will halt, before it has reached the entry. */
    const struct halt *halt = &host->apply->halt;
    if (halt->crashed_index > host->replica.applied ||
        halt->requested_index > host->replica.applied)
        return RAFT_UNFIT_HALTED;
    if (is_leaving(host)) return RAFT_UNFIT_LEAVING;
    if (sql_is_full(host) || sql_is_locked(host)) return RAFT_UNFIT_TABLES_UNWRITABLE;
    if (host->replica.is_loading || host->far_behind) return RAFT_UNFIT_BEHIND;
    if (host->space.below) return RAFT_UNFIT_LOW_SPACE;
    if (host->lacks_api) return RAFT_UNFIT_NO_API;
    if (host->now_us < host->apply->backlog.slow_until_us) return RAFT_UNFIT_SLOW_APPLY;
    if (host->occupancy == OCCUPIED_FOR_LEADER && host->role != RAFT_LEADER &&
        backlog_lag_us(host) >= host->settings.heartbeat_ms * 1000)
        return RAFT_UNFIT_LONG_QUERY;
    return RAFT_FIT;
}

void host_set_lacks_api(struct host *host, bool lacks_api)
{
    host->lacks_api = lacks_api;
}
