/*
 * The disk thread around the synchronous store. The loop hands jobs over in order and never waits. The thread
 * takes the whole queue at once and commits all its writes together: group commit without timers. Completions are
 * kept until the loop collects them, with one wake-up for many. While the queue is empty, the thread deletes in
 * small slices what snapshots have made obsolete in the log; a new write waits for one slice at most. Twice a
 * second the thread syncs the mark (store_sync_watermark), and checks that its files are still in place
 * (store_check_files).
 *
 * When a write is refused (disk full), every later write that was handed over before the loop learned of it is
 * void. References to blobs are counted on the loop's thread only: the disk thread reads their bytes, and never
 * takes or drops one.
 */
#ifndef MOONCLAVE_NODE_DISK_LOG_THREAD_H
#define MOONCLAVE_NODE_DISK_LOG_THREAD_H

#include "base/histogram.h"
#include "store/store.h"

struct disk;

/* Called by disk_collect, on the loop's thread. */
struct disk_events {
    void *context;
    void (*persisted)(void *context, uint64_t sequence, enum error_code code, const struct error *error);
    void (*bootstrapped)(void *context, enum error_code code, const struct error *error);
    /* The entries are borrowed for the call. */
    void (*log_read)(void *context, uint64_t token, const struct raft_entry *entries, size_t count,
                     enum error_code code, const struct error *error);
    void (*failed)(void *context, const struct error *error); /* between writes: the node must stop */
};

/* Owns the store until disk_stop. The disk thread calls `wake` when there are completions to collect. */
struct disk *disk_start(struct store *store, const struct disk_events *events, void (*wake)(void *context),
                        void *wake_context);
/* Completes all jobs and ends the thread; collect afterwards. Obsolete rows of the log are left for the next start. */
void disk_stop(struct disk *disk);
void disk_free(struct disk *disk); /* after disk_stop; drops completions that were not collected */

/* Copied, except for the entries. */
void disk_persist(struct disk *disk, const struct raft_persist *persist);
void disk_bootstrap(struct disk *disk, struct slice configuration, uint64_t cluster);
void disk_read(struct disk *disk, uint64_t token, raft_index first, raft_index last, size_t max_bytes);
/* Wakes the thread for the jobs handed over so far. Call it at the end of every turn. */
void disk_flush(struct disk *disk);
void disk_collect(struct disk *disk);
/* The log is committed up to this index: durable within a second, and at the stop. */
void disk_committed(struct disk *disk, raft_index index);

/*
 * Other work on the store, in order with the jobs above but never void after a refusal. The disk thread calls
 * `run`, which reports its result itself. Any thread may call disk_run, before disk_stop. The task belongs to the
 * caller and must last until it has run.
 */
struct disk_task {
    void (*run)(struct disk_task *task, struct store *store);
};
void disk_run(struct disk *disk, struct disk_task *task);

struct disk_counters {
    struct store_counters store;
    uint64_t batches;         /* queues taken */
    uint64_t entries_max;     /* the most entries in one commit */
    struct histogram persist; /* how long commits take */
};
struct disk_counters disk_counters(struct disk *disk);
uint64_t disk_refusals(struct disk *disk); /* one of them, for any thread */

#endif
