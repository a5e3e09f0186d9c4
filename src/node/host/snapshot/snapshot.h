/*
 * Snapshots, and everything that is made of them: restoring the state, backups, the disk space that
 * they need, and the audit and repair of a wrong state (divergence.h).
 */
#ifndef MOONCLAVE_NODE_HOST_SNAPSHOT_SNAPSHOT_H
#define MOONCLAVE_NODE_HOST_SNAPSHOT_SNAPSHOT_H

#include "node/host/entries/entries.h"

/* ---- snapshot.c ---- */
/* Returns true while a snapshot is being encoded and written. */
bool snapshot_has_work(const struct host *host);
/* Answers the request as soon as a snapshot contains the current state. */
void snapshot_ask(struct host *host, struct waiter *waiter);

/* ---- restore.c ---- */
/* Begins to replace the state by a snapshot that is on the disk. */
void restore_begin(struct host *host, const struct raft_snapshot_meta *meta);

/* ---- backup.c ---- */
/* The actions `snapshot` and `backup` are carried out by the node that is asked, not by the leader.
 * snapshot_is_asked matches both. */
bool snapshot_is_asked(const struct waiter *waiter);
/* Returns false if the request needs a read round, after which it goes to snapshot_ask. */
bool snapshot_route(struct host *host, struct waiter *waiter);
/* Answers a request that still waits for a snapshot at its deadline. */
void snapshot_expire(struct host *host, struct waiter *waiter);

/* ---- space.c ---- */
/* Returns the use of the limit `disk`. It exceeds the maximum below the threshold. */
struct limit_use space_limit(const struct host *host);

#endif
