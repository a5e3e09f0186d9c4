/*
 * The disk: the Raft log, the hard state, the identity and the snapshot meta in one SQLite file.
 * All calls are synchronous. One thread at a time uses a store; the node has a thread for it. Each
 * file has exactly one connection. Snapshots are separate files (snapshot/). Under load, plain
 * appends go to a journal beside the database (journal/).
 *
 * Durability: store_persist returns OK only after the batch or transaction that holds everything
 * given is synced (WAL, synchronous=FULL, EXTRA where the first use creates the file). After
 * DISK_FULL nothing was done, and the store is still usable. After any other error every further
 * call returns the same error, and the process must stop: a failed write or sync is never tried
 * again.
 */
#ifndef MOONCLAVE_NODE_STORE_STORE_H
#define MOONCLAVE_NODE_STORE_STORE_H

#include "base/error.h"
#include "raft/types/identity.h"
#include "raft/types/types.h"

struct store;

struct store_options {
    const char *folder; /* the data folder; created if missing, like its parent */
    const char *vfs;    /* SQLite VFS name; null: the real disk */
    /* ID_MISMATCH if the folder has another id; null: any */
    const char *id;
    uint64_t incarnation; /* drawn by the caller; used only for a new folder */
    /* The page size of a new database; 0: 4096. The specs make this and the following sizes
     * small. */
    uint32_t page_size;
    uint32_t checkpoint_pages; /* the WAL's length at which store_maintain checkpoints; 0: 1000 */
    uint32_t snapshot_block;   /* bytes under one checksum in a new snapshot's file; 0: 65536 */
    uint32_t segment_bytes;    /* of the journal's largest file; 0: 16 MiB */
    /* The journal is created after this many bytes of plain appends, counted in whole blocks; 0:
     * 128 KiB. */
    uint32_t journal_after_bytes;
    bool history; /* older snapshots that the log continues are kept at open */
    /* With `history`, only this many entries before the snapshot are loaded and verified at
     * open. */
    raft_index trailing_entries;
};

/*
 * Opens or creates a store, and locks its folder against other processes. The WAL is scanned before
 * SQLite reads it (walscan.h), and the checksum and the chain of every entry are verified.
 *
 * Errors, whose texts say what to do: ID_MISMATCH (the folder is another node's), VERSION, CORRUPT,
 * IO, DISK_FULL, UNAVAILABLE (the folder is in use), and NOT_FOUND (there is no data, and `id` is
 * null).
 */
enum error_code store_open(const struct store_options *options, struct store **store,
                           struct error *error);
/* Closes the store; null is allowed. Call it on the thread that uses what store_durable returned:
 * blobs are not counted atomically. */
void store_close(struct store *store);
/* Returns OK, or the failure that broke the store earlier. */
enum error_code store_check(const struct store *store, struct error *error);
/* Returns true if other users of this machine can read the database in this folder. The group does
 * not count if the folder has the setgid bit, which shares it on purpose, as Kubernetes does for
 * fsGroup. This looks at the real file system, not at a VFS. */
bool store_is_exposed(const char *folder);
/* If the file system of the folder does not keep data permanently, returns a static text such as
 * "tmpfs, which loses it at a reboot". Returns null otherwise, and on other systems than Linux. */
const char *store_why_volatile(const char *folder);

/* Returns the free bytes of the folder's file system, or UINT64_MAX if it does not report them. */
uint64_t store_free_bytes(const char *folder);

/* Returns the hard state, the snapshot meta and the shape of the log, as they were found at open.
 * The store owns the result, which is valid until the first store_persist. */
const struct raft_durable *store_durable(const struct store *store);
/* Returns the index of the entry before the first one that store_read can return. With the option
 * `history`, this may be lower than the base in store_durable. */
raft_index store_base(const struct store *store);
const struct identity *store_identity(const struct store *store); /* kept current */
/* Returns the configuration that was given to store_bootstrap, as found at open, or an empty slice
 * if there was none. The cluster's id is the hash of this configuration. */
struct slice store_first_configuration(const struct store *store);

/* Makes an uninitialized node a member: the first configuration at index 0 and the cluster's id, in
 * one transaction. */
enum error_code store_bootstrap(struct store *store, struct slice configuration, uint64_t cluster,
                                struct error *error);

/* Carries out the writes in order and atomically: after a crash, either all of them are there or
 * none is. */
enum error_code store_persist(struct store *store, const struct raft_persist *const *writes,
                              size_t count, struct error *error);

/*
 * Does one bounded step of deferred work. Call it after the results of each store_persist have been
 * reported, and when idle until store_is_maintained returns true. A step may:
 *
 * - delete a few hundred rows that store_compact or store_install has left;
 * - return a few hundred free pages of the database to the file system;
 * - rewrite the database for store_purge;
 * - prepare a part of the journal's next file, or move some of its entries into the database;
 * - make a checkpoint, about once per thousand pages, which takes milliseconds and two syncs. If
 *   this function is not called, store_persist makes the checkpoint itself, later.
 *
 * Returns OK, or the failure that has broken the store. After a failed checkpoint, everything that
 * store_persist has reported is still durable, but the process must stop. A full disk is not an
 * error here: the work is tried again by a later call.
 */
enum error_code store_maintain(struct store *store, struct error *error);

/* Returns true if store_maintain has nothing to delete, prepare or move. */
bool store_is_maintained(const struct store *store);

/* Checks that the names of the files still refer to the open files, and that the file system is
 * still writable. Call it about twice a second. Returns IO, and breaks the store, if the folder was
 * deleted, moved, replaced or unmounted, or a file of the journal was truncated, because further
 * writes would be lost. */
enum error_code store_check_files(struct store *store, struct error *error);
/* Records durably where the log ends, and that it is committed up to `committed` (raft_durable).
 * From then on, damage to the journal's newest batches is detected even after a power loss. Call it
 * twice a second, also when idle. It writes only if something has changed. Returns OK, or the
 * failure that has broken the store. */
enum error_code store_sync_watermark(struct store *store, raft_index committed,
                                     struct error *error);

/*
 * Makes this node start from a snapshot whose file is complete and synced (snapshot.h). Both
 * functions are one transaction, durable when they return OK.
 *
 * store_adopt: a snapshot taken here, at an index within the log; the log stays as it is.
 * store_install: a received snapshot; the log is then the empty one after it.
 */
enum error_code store_adopt(struct store *store, const struct raft_snapshot_meta *meta,
                            struct error *error);
enum error_code store_install(struct store *store, const struct raft_snapshot_meta *meta,
                              struct error *error);
/* Removes the log up to `index`, which the snapshot covers: immediately for readers, row by row in
 * store_maintain. */
enum error_code store_compact(struct store *store, raft_index index, struct error *error);
/* Makes store_maintain remove every trace of the entries up to `index` from the files of the log,
 * provided that the log has been compacted that far. Call it repeatedly: it returns true once that
 * work is complete. `index` must not be 0. */
bool store_purge(struct store *store, raft_index index);

/* Reads entries from `first` on, at most to `last`, at most max_bytes of encoded size but at least
 * one, with checksums verified. The caller owns *entries (store_entries_free). Fewer entries, or
 * none, if the log does not hold them. */
struct store_entries {
    struct raft_entry *entries;
    size_t count, capacity;
};
enum error_code store_read(struct store *store, raft_index first, raft_index last, size_t max_bytes,
                           struct store_entries *entries, struct error *error);
void store_entries_free(struct store_entries *entries); /* drops each payload and frees the array */

/* Turns the store of a lost cluster into the beginning of a new one. Open it as usual before, and
 * close it afterwards. */
struct store_recovery {
    uint64_t cluster;                 /* the new cluster's id */
    struct slice first_configuration; /* the cluster's id is its hash */
    struct raft_hard_state hard_state;
    const struct raft_entry *entry; /* continues the log: the configuration from now on */
};

/* Makes all changes of a recovery in one transaction, which is durable when this returns OK. The
 * incarnation stays the same. The errors are those of store_persist. */
enum error_code store_recover(struct store *store, const struct store_recovery *recovery,
                              struct error *error);

/* Copies the files of a stopped node's `folder` durably into FOLDER.before-recovery, with a number
 * appended if that exists. The caller owns *path (memory_free). Errors: IO, DISK_FULL. */
enum error_code store_copy_folder(const char *folder, char **path, struct error *error);
/* Writes the path of one such copy, even an unfinished one. Returns false if there is none. */
bool store_find_copy(const char *folder, char *path, size_t size);
/* A node that joins again after its removal keeps its old folder under this suffix. */
#define STORE_ASIDE ".removed"
/* Makes a file's name durable by syncing its folder, if that folder may be read. Returns false with
 * errno set. */
bool store_sync_parent(const char *path);
/* Deletes everything inside a folder, without following links or entering other file systems. Does
 * nothing if `path` is missing or is not a folder. Returns false and sets errno if it fails. */
bool store_empty_folder(const char *path);

/* Counters since open, for specs and metrics. */
struct store_counters {
    uint64_t commits;    /* transactions and batches that were synced */
    uint64_t writes;     /* raft_persist done */
    uint64_t entries;    /* entries appended */
    uint64_t bytes;      /* entry bytes appended */
    uint64_t rejections; /* transactions that a full disk rejected */
    uint64_t checkpoints;
    uint64_t trimmed;  /* entries deleted after a snapshot */
    uint64_t inserted; /* entries that became rows of the database */
};
struct store_counters store_counters(const struct store *store);

#endif
