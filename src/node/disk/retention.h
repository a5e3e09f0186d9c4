/*
 * The history, for `inspect replay` and `at`: an older snapshot, the base, and the log after it. When Raft lets go of
 * the log up to some index, the store cuts it only at the last snapshot up to there. Raft does not know of that.
 * All of this runs on the snapshots' thread.
 */
#ifndef MOONCLAVE_NODE_DISK_RETENTION_H
#define MOONCLAVE_NODE_DISK_RETENTION_H

#include "store/snapshot/snapshot.h"

#define HISTORY_KEPT 2 /* snapshots: the base, and the one that will be the next base */

struct history {
    struct store_snapshots *snapshots;
    const char *folder;  /* null: no history is kept */
    raft_index released; /* Raft needs no entry up to here */
    raft_index cut;      /* the store has no entry up to here */
    uint64_t refusals;   /* as last seen */
    bool room;
};

/* Sets `room`. `refusals`: a count of all writes that have found no room. true: the history must be given up now. */
bool history_look(struct history *history, raft_index newest, uint64_t refusals);
raft_index history_cut(struct history *history, raft_index released);    /* up to where the log is removed */
size_t history_kept(const struct history *history, raft_index *indexes); /* the snapshots to keep; returns how many */

#endif
