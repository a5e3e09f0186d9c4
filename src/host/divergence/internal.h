/* The functions that the files of this folder call in each other. */
#ifndef MOONCLAVE_HOST_DIVERGENCE_INTERNAL_H
#define MOONCLAVE_HOST_DIVERGENCE_INTERNAL_H

#include "host/divergence/divergence.h"

/* ---- divergence.c ---- */
/* Changes the consistency, and reports that in the log and as an event. */
void divergence_set_consistency(struct host *host, enum host_consistency consistency);
/* Takes an outvoted node out of service. Its state differs since the entry at `index` or, unless
 * `exact`, since that entry or an earlier one. */
void divergence_outvoted(struct host *host, raft_index index, bool exact);

/* ---- audit.c and repair.c: these return true if more work is left ---- */
bool audit_poll(struct host *host);
bool repair_poll(struct host *host);

/* ---- difference.c ---- */
/* Describes the first key at which the app's states in two snapshots differ. Returns false if there
 * is no such key. */
bool difference_find(struct slice ours, struct slice theirs, struct host_difference *difference);

#endif
