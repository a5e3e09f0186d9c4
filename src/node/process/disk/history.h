/*
 * The history that `inspect replay` needs: an older snapshot, called the base, and the log after
 * it. When Raft releases the log up to some index, the store deletes it only up to the last
 * snapshot at or before that index. Raft does not know about the extra entries. All of this runs on
 * the snapshot thread, but other threads may read the atomic fields.
 *
 * A purge (node/host/entries/purge.c) ends the history. When it is complete, the file `purged` in
 * the data folder gets its index, so that the next process does not repeat it.
 */
#ifndef MOONCLAVE_NODE_PROCESS_DISK_HISTORY_H
#define MOONCLAVE_NODE_PROCESS_DISK_HISTORY_H

#include "node/store/snapshot/snapshot.h"

#define HISTORY_KEPT 2 /* snapshots: the base, and the one that will be the next base */

struct history {
    struct store_snapshots *snapshots;
    const char *folder;     /* null: no history is kept */
    raft_index released;    /* Raft needs no entry up to here */
    _Atomic raft_index cut; /* the history has no entry up to here */
    uint64_t rejections; /* the number of writes that a full disk had rejected at the last check */
    raft_index stuck_purge; /* the last purge for which FOLDER.removed could not be emptied */
    _Atomic bool has_space; /* there is enough disk space for the history */
};

/* Updates `has_space`. `rejections` counts all writes that a full disk has rejected. */
void history_check_space(struct history *history, raft_index newest, uint64_t rejections,
                         uint64_t free_bytes);
/* Drops from the history the entries that Raft has released, and their snapshots. */
void history_shorten(struct history *history);
/* Notes that Raft no longer needs the log up to `released`. Returns the last index to delete. */
raft_index history_cut(struct history *history, raft_index released);
/* Writes the indexes of at most HISTORY_KEPT snapshots to keep, and returns their number. */
size_t history_kept(const struct history *history, raft_index *indexes);

/* Ends a purge: deletes the dumps of divergences, the SQL files that a repair has replaced and the
 * files in FOLDER.removed, makes all deletions durable, and writes the file `purged`. Returns
 * false if a file cannot be deleted or a folder cannot be synced. */
bool history_purge_finish(struct history *history, raft_index index);
/* Deletes the file `purged`, so that the next process repeats the purge. Any thread may call it. */
void history_purge_forget(const char *folder);
/* Returns the index in the file `purged`, or 0. Any thread may call this function. */
raft_index history_purge_finished(const char *folder);

#endif
