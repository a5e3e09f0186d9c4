/* See invariants.h. */
#include "node/host/requests/invariants.h"

#include "node/host/core/consistency.h"
#include "node/host/requests/internal.h"
#include "node/host/sql/sql.h"

static void on_selected(struct host *host, const struct select_outcome *outcome)
{
    struct invariant_run *run = &host->requests->invariant;
    run->token = 0;
    run->outcome = *outcome;
    run->outcome.body = (struct buffer){};
    buffer_append_slice(&run->outcome.body, buffer_slice(&outcome->body));
}

/* The tables that an import has locked are half replaced. */
void host_invariant_start(struct host *host, struct slice sql)
{
    struct invariant_run *run = &host->requests->invariant;
    *run = (struct invariant_run){
        .is_open = true, .invalidations = host->replica.invalidations, .began_us = host_now(host)};
    if (reads_may_run(host) && !select_needs_machine(host, &(struct select_query){.sql = sql}))
        run->token = selects_start_patient(host, sql, on_selected);
}

bool host_invariant_take(struct host *host, struct select_outcome *outcome)
{
    struct invariant_run *run = &host->requests->invariant;
    const bool is_void = run->invalidations != host->replica.invalidations || !state_trusted(host);
    if (!run->is_open || (run->token != 0 && !is_void)) return false;

    if (run->token != 0) {
        selects_cancel(host, run->token);
        run->outcome.took_us = host_now(host) - run->began_us;
    }
    if (is_void) buffer_clear(&run->outcome.body);
    *outcome = run->outcome;
    *run = (struct invariant_run){};
    return true;
}

struct host_invariant_view host_invariant_view(struct host *host)
{
    return (struct host_invariant_view){
        .applied = host->replica.applied,
        .app_index = host->replica.system.app_index,
        .changed = sql_take_changed(host),
        .can_read = host_sql(host).readable && state_trusted(host) && !host_is_held_up(host) &&
                    sql_why_behind(host) == nullptr,
    };
}
