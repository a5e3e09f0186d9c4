/*
 * Runs the SELECTs with which the host's owner checks the app's invariants, one at a time. They see
 * all entries that were applied when they were started. Call these functions only from outside the
 * host, and let host_iterate follow.
 */
#ifndef MOONCLAVE_NODE_HOST_REQUESTS_INVARIANTS_H
#define MOONCLAVE_NODE_HOST_REQUESTS_INVARIANTS_H

#include "node/host/host.h"

/* Copies the statement, which may run for SELECT_MS_MAX. The previous outcome must be taken. */
void host_invariant_start(struct host *host, struct slice sql);
/* Returns true once when that SELECT has ended. The caller then frees outcome->body. The body is
 * empty if the SELECT could not run, or if a deploy, a restore or an import has made it void. */
bool host_invariant_take(struct host *host, struct select_outcome *outcome);

struct host_invariant_view {
    raft_index applied, app_index;
    uint64_t changed; /* the sql_bit of each table that has changed since the previous call */
    bool can_read;    /* this node's rows are readable, and follow the log */
};
struct host_invariant_view host_invariant_view(struct host *host);

#endif
