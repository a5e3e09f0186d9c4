/*
 * Snapshot files, separate from the log, so that a vote never waits for a large snapshot.
 *
 * struct store_snapshots is a separate handle: all functions here may run on another thread than
 * the store's, one thread at a time, between store_open and store_close. Once a snapshot's file is
 * complete and synced, store_adopt or store_install (store.h) makes the node start from it. Each
 * call does a bounded piece of work, with two exceptions: finishing syncs what was written since
 * the last sync (at most some megabytes), and store_incoming_begin after a restart reads what is
 * there of an unfinished snapshot.
 *
 * Errors: DISK_FULL: not done; a snapshot being taken is abandoned and its file deleted, one being
 * received keeps what was written. UNAVAILABLE: too many snapshots are kept for other nodes.
 * CORRUPT: the file is damaged. After CORRUPT or IO every call returns the same error, and the
 * process must stop.
 *
 * Only the order of calls connects the two threads:
 *
 * - To take a snapshot, call store_snapshot_begin, _write and _finish. Then, on the store's thread,
 *   call store_adopt, store_compact, and store_maintain until store_is_maintained.
 * - To receive one, call store_incoming_begin, _write and _finish, and then store_install.
 * - After either, call store_snapshots_forget to delete the older snapshots that nobody needs.
 *
 * The file is complete and synced before the database refers to it, so after a crash the node
 * starts from either the old snapshot or the new one. The next open deletes an unfinished file,
 * unless it was being received, in which case the transfer can continue.
 */
#ifndef MOONCLAVE_NODE_STORE_SNAPSHOT_SNAPSHOT_H
#define MOONCLAVE_NODE_STORE_SNAPSHOT_SNAPSHOT_H

#include "base/buffer.h"
#include "base/error.h"
#include "raft/types/types.h"

struct store;
struct store_snapshots;

/* Returns the handle for the snapshots of a store. The store owns it. */
struct store_snapshots *store_snapshots(struct store *store);

/* ---- taking a snapshot of this node ---- */

/* Begins a snapshot; one at a time. meta's hashes and size need not be known yet. Borrowed for the
 * call. */
enum error_code store_snapshot_begin(struct store_snapshots *snapshots,
                                     const struct raft_snapshot_meta *meta, struct error *error);
enum error_code store_snapshot_write(struct store_snapshots *snapshots, struct slice bytes,
                                     struct error *error);
/* Completes and syncs the file. `meta` is as at the beginning, but with the hashes; its size is set
 * here. */
enum error_code store_snapshot_finish(struct store_snapshots *snapshots,
                                      struct raft_snapshot_meta *meta, struct error *error);
void store_snapshot_abort(struct store_snapshots *snapshots); /* allowed when none is being taken */
/* Deletes a complete snapshot that store_adopt rejected (disk full). Otherwise it would stay until
 * a later one is adopted, and after some rejections there would be no free file for that one. */
enum error_code store_snapshot_discard(struct store_snapshots *snapshots, raft_index index,
                                       struct error *error);

/* ---- receiving a snapshot ---- */

/* Continues a partial file of the same snapshot (all fields of the meta are equal); otherwise
 * starts a new one, and deletes a partial file of any other. *have: the bytes already written. */
enum error_code store_incoming_begin(struct store_snapshots *snapshots,
                                     const struct raft_snapshot_meta *meta, uint64_t *have,
                                     struct error *error);
/* Bytes that do not continue what was written are dropped; *have is the size written. */
enum error_code store_incoming_write(struct store_snapshots *snapshots, uint64_t offset,
                                     struct slice bytes, uint64_t *have, struct error *error);
/* Deletes the partly received snapshot, if there is one and its index is at most `up_to`. */
enum error_code store_incoming_discard(struct store_snapshots *snapshots, raft_index up_to,
                                       struct error *error);
/* Call this after the last byte. The file is complete and synced when it returns OK. */
enum error_code store_incoming_finish(struct store_snapshots *snapshots, struct error *error);

/* ---- reading ---- */

/* Returns the oldest complete snapshot with at least this index, or null. Valid until that snapshot
 * is deleted. */
const struct raft_snapshot_meta *store_snapshot_from(struct store_snapshots *snapshots,
                                                     raft_index index);
/* Appends a complete snapshot's verified bytes from offset on, at most max_bytes. NOT_FOUND: no
 * such snapshot. */
enum error_code store_snapshot_read(struct store_snapshots *snapshots, raft_index index,
                                    uint64_t offset, size_t max_bytes, struct buffer *out,
                                    struct error *error);
/* Deletes complete snapshots with a lower index than `from`, except the `count` indexes in
 * `kept`. */
enum error_code store_snapshots_forget(struct store_snapshots *snapshots, raft_index from,
                                       const raft_index *kept, size_t count, struct error *error);

#endif
