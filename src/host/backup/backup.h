/* Backups. backup.c takes a backup from a snapshot, and restore_log.c restores a backup through the
 * log. */
#ifndef MOONCLAVE_HOST_BACKUP_BACKUP_H
#define MOONCLAVE_HOST_BACKUP_BACKUP_H

#include "host/core/core.h"

/* ---- backup.c ---- */
/* The actions `snapshot` and `backup` are carried out by the node that is asked, not by the leader.
 * snapshot_is_asked matches both. */
bool snapshot_is_asked(const struct waiter *waiter);
/* Returns false if the request needs a read round, after which it goes to snapshot_ask. */
bool snapshot_route(struct host *host, struct waiter *waiter);
/* Returns whether the request is for a backup that includes the SQL tables. */
bool backup_needs_rows(const struct host *host, const struct waiter *waiter);
/* Answers a backup with the newest snapshot, or lets it wait for the SQL tables. */
void backup_answer(struct host *host, struct waiter *waiter);

/* ---- restore_log.c ---- */
void restore_propose(struct host *host, struct waiter *waiter, struct slice arguments);
enum error_code apply_restore(struct host *host, const struct raft_entry *entry);
/* Returns the timestamp at which the staged restore expires, or MACHINE_NEVER. */
uint64_t restore_expires_ms(const struct host *host);
/* Drops the staged restore if it has made no progress for too long. */
void restore_expire(struct host *host);
/* Frees a slice of the replaced state. Returns true if more is left. */
bool restore_sweep(struct host *host);
void restore_drop(struct host *host); /* Deletes the staged restore, if there is one. */

#endif
