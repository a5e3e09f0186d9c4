/*
 * Paces the indexes and references that a deploy has added to large SQL tables, and the fills of
 * columns. The machine takes one step for each NOOP_BUILD entry (replicated/replica/commands.c).
 * requests/validation.c checks the existing rows, which takes no steps.
 *
 * The leader proposes a step only when its own file has that app's indexes, so that no command has
 * to wait for one. The step does nothing if another deploy has come first. After each step the
 * leader rests for as long as the step took, which leaves at least half of the time to commands.
 */
#include "node/host/entries/internal.h"

#include "node/host/sql/sql.h"

#define BUILD_CYCLE ((struct duty_cycle){.work = 1, .rest = 1})
#define RECHECK_US  2000000 /* the rest before offending rows are checked again */

void builds_on_step(struct host *host, uint64_t took_us)
{
    host->apply->builds.ended_us = host->now_us;
    host->apply->builds.took_us = took_us;
}

raft_index builds_propose_verdict(struct host *host, raft_index app_index,
                                  struct machine_verdict verdict)
{
    if (!host_runs(host) || propose_is_stuck(host)) return 0;
    struct buffer payload = {0};
    noop_encode_verdict(app_index, verdict, &payload);
    const enum error_code code = propose_one(host, RAFT_NOOP, buffer_slice(&payload));
    buffer_deinit(&payload);
    return code == ERROR_OK ? host->batch->last : 0;
}

uint64_t builds_poll(struct host *host)
{
    struct builds *builds = &host->apply->builds;
    if (host->role != RAFT_LEADER || !host->replica.has_sql || host->replica.is_loading ||
        host->stop.stage != STOP_NONE || !state_trusted(host))
        return 0;
    if (builds->term == host->term && builds->proposed > host->replica.applied) return 0;

    const struct machine_builds left = machine_figures(host).pending.builds;
    /* A fill writes rows, so it waits while the disk is almost full. */
    struct machine_fills fills = {0};
    if (!host->space.below) fills = machine_figures(host).pending.fills;
    const bool is_active = left.building > 0 || fills.running > 0;
    if (!is_active && !fills.may_be_repaired) return 0;

    const uint64_t due_us = builds->ended_us + duty_cycle_rest(BUILD_CYCLE, builds->took_us) +
                            (is_active ? 0 : RECHECK_US);
    if (host->now_us < due_us) return due_us;

    /* The file must have this app's indexes first, so that no command has to wait for one. */
    if (host_sql(host).reached < host->replica.system.app_index ||
        host->replica.applied_term != host->term || !sql_let_propose(host) ||
        propose_is_stuck(host))
        return retry_at(host);

    noop_encode(NOOP_BUILD, host->replica.system.app_index, scratch_clear(host));
    if (skip_was_recent(host, buffer_slice(&host->scratch))) return retry_at(host);

    builds->term = host->term;
    builds->proposed = propose_noop(host, NOOP_BUILD, host->replica.system.app_index);
    return builds->proposed != 0 ? 0 : retry_at(host);
}
