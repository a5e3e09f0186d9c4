/*
 * The app's SQL tables on this node. node/tables/control/rows_file.h has the rules for their file,
 * and tables.c and poll.c drive it. copies.c fetches and serves copies of the file, upload.c
 * receives the file of a backup, and reads.c serves the reads of commands. compare_rows.h compares
 * the rows between members.
 */
#ifndef MOONCLAVE_NODE_HOST_SQL_SQL_H
#define MOONCLAVE_NODE_HOST_SQL_SQL_H

#include "node/host/core/core.h"

/* ---- copies.c ---- */
void copies_on_note(struct host *host, const struct identity *from, struct slice note);

/* ---- passes.c ---- */
/* Routes the admin action `compare_rows` on the leader. The request is suspended until the members
 * have answered, and is then recognized by its `nonce`. */
void passes_route(struct host *host, struct waiter *waiter, struct slice arguments);

/* ---- poll.c ---- */
/* Adds the keys that begin with "tables" to the node's status. */
void sql_write_status(const struct host *host, struct mp_map *status);

/* ---- reads.c ---- */
/* Tells the machine how far the state and the file have come. Call it when host->replica.applied
 * has changed. */
void sql_follow(struct host *host);
/* Returns true if the file has the read records of all applied entries, and otherwise has them
 * written without delay. The commit of a restore waits for that, because it drops unwritten
 * changes, and the entries before it may yet be replayed. */
bool sql_flush_records(struct host *host);

/* ---- tables.c ---- */
/* Collects the changes of rows that the applied entry has made. */
void sql_applied(struct host *host, const struct raft_entry *entry);
/* Called before that snapshot is restored. */
void sql_start_from(struct host *host, const struct raft_snapshot_meta *meta);
/* Called when the restore of a backup is committed, with the position of the backup's file. */
void sql_take_backup(struct host *host, struct sql_position position);
void sql_discard(struct host *host, const char *why);
/* Returns the index that a readable file must have reached before this SELECT shows the effects of
 * all applied entries. */
raft_index sql_needed_index(const struct host *host, struct slice sql);
/* The file moves from the end of one batch of changes to the next, so a SELECT can see only those
 * versions of its tables. */
enum sql_versions {
    SQL_VERSIONS_NONE,    /* no batch has ended after the index */
    SQL_VERSIONS_SAME,    /* the tables have not changed after the index */
    SQL_VERSIONS_APPLIED, /* only the version of the applied index */
    SQL_VERSIONS_UNKNOWN, /* perhaps a version whose state this node no longer has */
};
/* Returns which versions after `index` this SELECT may see in a readable file. */
enum sql_versions sql_versions_after(const struct host *host, struct slice sql, raft_index index);
/* Returns why rows stay unwritten for long, and what to do about it; or null if they do not. */
const char *sql_why_behind(const struct host *host);
/* Has the rows up to `index` written without delay, because a reader waits for them. */
void sql_want(struct host *host, raft_index index);
/* Returns the sql_bit of each table that has changed since the previous call. */
uint64_t sql_take_changed(struct host *host);
/* Has the writer report to this history (node/tables/control/watch.h), which is borrowed until the
 * next call. Null ends the reports. */
struct watch_history;
void sql_report_to(struct host *host, struct watch_history *history);
/* Returns true if the file of this generation (host_sql) is still open. */
bool sql_is_open(const struct host *host, uint64_t generation);
/* Returns true if the last write of rows has found the disk full. */
bool sql_is_full(const struct host *host);
/* Returns the index at which a restore has last replaced the file, or 0. */
raft_index sql_restored_index(const struct host *host);
/* Returns the position of the file if it matches the state's history, or else index UINT64_MAX. */
struct sql_position sql_verified_position(const struct host *host);
/* Returns the size of the free pages that deleted rows have left in the file. */
uint64_t sql_unused_bytes(const struct host *host);
/* These two return false while the file is wrong, or too far behind the state. */
bool sql_let_apply(const struct host *host);
bool sql_let_propose(const struct host *host);
/* Returns false if an import of this many bytes should wait, so that other commands need not. */
bool sql_let_import(const struct host *host, size_t bytes);
/* Returns what a read is waiting for: "snapshot", "disk", "copy" or "writer"; or null. */
const char *row_reads_wait(const struct host *host);
bool sql_is_locked(const struct host *host); /* Another program has locked the file. */
/* Returns true if the file durably has the entries up to `index`, or if this node needs no file.
 * Otherwise it schedules a sync. */
bool sql_sync(struct host *host, raft_index index);
/* For a node that lacks a read record: returns true if its file is synced up to this index.
 * Otherwise a copy is fetched, as long as the calls continue. */
bool sql_fetch_up_to(struct host *host, raft_index index);
/* Returns true if no file of the SQL tables has a row that was deleted before host->purging.
 * Otherwise it starts the work, unless a copy or a queue is still in use: call it again later. */
bool sql_purge(struct host *host);
/* Returns the same for the purge at this index, but starts no work. */
bool sql_is_purged(const struct host *host, raft_index index);
/* Returns whether the file can be frozen now at the applied index. */
bool sql_may_back_up(const struct host *host);
/* Returns true if there is a frozen copy that a newer one cannot replace now. */
bool sql_is_copy_in_use(const struct host *host);
/* Returns true if the last attempt to freeze the file has failed, and then schedules another. */
bool sql_retry_freeze(struct host *host);
/* Returns the number of the copy that is frozen at exactly this index, or 0 if there is none. */
uint64_t sql_copy_at(const struct host *host, raft_index index);
/* Freezes the file at the index of sql_offer, unless it is busy or another copy is in use. */
void sql_freeze(struct host *host);

/* ---- upload.c ---- */
void upload_route(struct host *host, struct waiter *waiter, struct slice arguments);
/* Checks that this node has the rows that go with a backup's snapshot. Fails with CONFLICT. */
enum error_code upload_check(const struct host *host, const struct raft_snapshot_meta *meta,
                             struct error *error);

#endif
