/*
 * The thread for the files of snapshots: one of gigabytes is written, read and synced while the disk thread keeps
 * writing the log. Jobs are done in the order given. The step that makes a snapshot the node's own belongs to the
 * log: it is handed to the disk thread, after the writes given to it before.
 *
 * Reports are kept until the loop collects them. References to blobs are taken and dropped on the loop's thread
 * only; bytes that were read are a new blob, which this thread hands over.
 */
#ifndef MOONCLAVE_NODE_DISK_SNAPSHOT_THREAD_H
#define MOONCLAVE_NODE_DISK_SNAPSHOT_THREAD_H

#include "host/host.h"
#include "node/disk/log_thread.h"

struct files;

/* Called by files_report, on the loop's thread. */
struct files_events {
    void *context;
    void (*done)(void *context, const struct host_snapshot_report *report);
    void (*failed)(void *context, const struct error *error); /* the node must stop */
};

/* Owns the store's snapshots until files_stop. The thread calls `wake` when there are reports to gather.
 * `folder`: where the room for a history is measured (history.h); null: none is kept. */
struct files *files_start(struct store *store, struct disk *disk, const char *folder, const struct files_events *events,
                          void (*wake)(void *context), void *wake_context);
void files_hurry(struct files *files); /* the node stops: writes no longer pause for the sake of the log */
/* Completes all jobs and ends the thread. Call it before disk_stop, which completes the steps handed to the disk
 * thread. Older snapshots that would be deleted after that are left for the next start. */
void files_stop(struct files *files);
void files_free(struct files *files); /* after disk_stop; drops what was not reported */

/* Copied; takes a reference to the bytes. */
void files_give(struct files *files, const struct host_snapshot_job *job);

/* These two are reported like a READ. The first gives the encoded meta of the history's base, or no bytes if the log
 * begins at entry 1. The second gives encoded entries, and in `offset` the index after them; UNAVAILABLE: gone. */
void files_read_base(struct files *files, uint64_t token);
void files_read_log(struct files *files, uint64_t token, raft_index first, raft_index last, size_t max_bytes);

/* Keeps the snapshot at this index readable, however many newer ones are taken, until it is unpinned as often; the
 * next compaction then deletes it. At most FILES_PINS_MAX at once. Call it on the loop's thread, for a snapshot that
 * exists: jobs that could delete it were given before. */
#define FILES_PINS_MAX 4
void files_pin(struct files *files, raft_index index);
void files_unpin(struct files *files, raft_index index);

/* Call disk_collect between the two: so the owner learns of a write before it learns of an install that was given
 * later. */
void files_gather(struct files *files);
void files_report(struct files *files);

struct files_counters { /* since the start */
    uint64_t taken;     /* by this node */
    uint64_t installed; /* received */
    uint64_t refusals;  /* reports of a full disk */
    uint64_t written_bytes, read_bytes;
    uint64_t waiting; /* jobs, right now */
};
struct files_counters files_counters(struct files *files);

#endif
