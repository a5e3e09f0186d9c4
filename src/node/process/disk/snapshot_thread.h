/*
 * The thread for snapshot files. It can write, read and sync gigabytes while the log thread keeps
 * writing the log. Jobs run in the order in which they are submitted.
 *
 * A job that also changes the log has a step on the log thread:
 *
 *   job                 on this thread       on the log thread  on this thread again
 *   take a snapshot     sync the file        store_adopt        delete the file if that failed
 *   receive a snapshot  sync the file        store_install
 *   compact the log     choose what to keep  store_compact      delete older snapshots
 *
 * That step runs after the writes that were submitted to the log thread before it, even if a full
 * disk rejects them, and the host gets the results in the same order. Neither thread waits for the
 * other.
 *
 * Reports are kept until the loop collects them. Only the loop's thread changes the reference
 * counts of blobs. Bytes that this thread reads go into a new blob, which the `done` event
 * receives.
 */
#ifndef MOONCLAVE_NODE_PROCESS_DISK_SNAPSHOT_THREAD_H
#define MOONCLAVE_NODE_PROCESS_DISK_SNAPSHOT_THREAD_H

#include "node/host/host.h"
#include "node/process/disk/log_thread.h"

struct snapshot_thread;

/* Called by snapshot_thread_report, on the loop's thread. */
struct snapshot_thread_events {
    void *context;
    void (*done)(void *context, const struct host_snapshot_report *report);
    void (*failed)(void *context, const struct error *error); /* the node must stop */
};

/* Owns the store's snapshots until snapshot_thread_stop. The thread calls `wake` when there are
 * reports to gather. `folder` is the data folder; null: no history is kept (history.h), and the
 * disk must not be measured. */
struct snapshot_thread *snapshot_thread_start(struct store *store, struct log_thread *log_thread,
                                              const char *folder,
                                              const struct snapshot_thread_events *events,
                                              void (*wake)(void *context), void *wake_context);
/* Ends the pauses between the writes of a snapshot, so that the node stops sooner. */
void snapshot_thread_unthrottle(struct snapshot_thread *thread);
/* Completes all jobs and ends the thread. Call it before log_thread_stop, which completes the steps
 * passed to the log thread. Older snapshots that would be deleted after that are left for the next
 * start. */
void snapshot_thread_stop(struct snapshot_thread *thread);
/* Frees the thread after log_thread_stop. Reports that were not delivered are dropped. */
void snapshot_thread_free(struct snapshot_thread *thread);

/* Copies the job, and takes a reference to its bytes. */
void snapshot_thread_submit(struct snapshot_thread *thread, const struct host_snapshot_job *job);

/* Deletes the files and entries that `release` names, except that the caller must unpin the
 * snapshots of backups. Then measures the disk. snapshot_thread_report calls `measured` with the
 * context of the events; `free_bytes` is UINT64_MAX if the disk cannot be measured.
 * `purged` is release->purge if that purge is complete, and 0 otherwise. */
typedef void snapshot_thread_measured(void *context, uint64_t free_bytes, raft_index purged);
void snapshot_thread_measure(struct snapshot_thread *thread, const struct host_release *release,
                             snapshot_thread_measured *measured);

/* These two are reported like a READ. The first gives the encoded meta of the history's base, or no
 * bytes if the log begins at entry 1. The second gives encoded entries, and in `offset` the index
 * after them. UNAVAILABLE means that the data has been deleted. */
void snapshot_thread_read_base(struct snapshot_thread *thread, uint64_t token);
void snapshot_thread_read_log(struct snapshot_thread *thread, uint64_t token, raft_index first,
                              raft_index last, size_t max_bytes);

/* Keeps the snapshot at this index readable, however many newer ones are taken, until every pin has
 * been removed. The next measurement then deletes it. At most SNAPSHOT_PINS_MAX pins may exist at
 * once. Call it on the loop's thread, and only for a snapshot that no job submitted so far can
 * delete. */
#define SNAPSHOT_PINS_MAX 4
void snapshot_thread_pin(struct snapshot_thread *thread, raft_index index);
void snapshot_thread_unpin(struct snapshot_thread *thread, raft_index index);
/* Keeps the entries after this index for an archiver. The hold ends after `for_ms`, when it has
 * taken half of the free disk space, or when the disk is nearly full. The next call replaces it. */
void snapshot_thread_hold(struct snapshot_thread *thread, raft_index index, uint64_t for_ms);

/* The first function takes the finished jobs, and the second calls their events. Call
 * log_thread_collect between the two, so that the host learns of a write to the log before it
 * learns of an installation that was submitted later. */
void snapshot_thread_gather(struct snapshot_thread *thread);
void snapshot_thread_report(struct snapshot_thread *thread);

/* Returns the index of the history's base (history.h), or UINT64_MAX if no history is kept. */
raft_index snapshot_thread_history_base(struct snapshot_thread *thread);

struct snapshot_thread_counters { /* since the start */
    uint64_t taken;               /* by this node */
    uint64_t installed;           /* received from a leader */
    uint64_t rejections;          /* reports of a full disk */
    uint64_t written_bytes, read_bytes;
    uint64_t waiting; /* jobs, right now */
};
struct snapshot_thread_counters snapshot_thread_counters(struct snapshot_thread *thread);

#endif
