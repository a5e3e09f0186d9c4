/*
 * The thread that owns the synchronous store. The event loop submits jobs in order and never waits.
 * The thread takes the whole queue at once, up to 4 MiB, and commits those writes together, which
 * gives group commit without timers. Results are kept until the loop collects them, with one
 * wake-up for many.
 *
 * While the queue is empty, the thread deletes the entries that snapshots have made obsolete, in
 * small slices, so that a new write waits for one slice at most. Twice a second it syncs the
 * watermark and checks that its files still exist.
 *
 * When a full disk rejects a write, the thread also drops the writes that the loop has submitted
 * after it, until the loop has collected that failure. The thread reads the bytes of blobs, but
 * never changes their reference counts.
 */
#ifndef MOONCLAVE_NODE_PROCESS_DISK_LOG_THREAD_H
#define MOONCLAVE_NODE_PROCESS_DISK_LOG_THREAD_H

#include "base/histogram.h"
#include "node/store/store.h"

struct log_thread;

/* Called by log_thread_collect, on the loop's thread. */
struct log_thread_events {
    void *context;
    void (*persisted)(void *context, uint64_t sequence, enum error_code code,
                      const struct error *error);
    void (*bootstrapped)(void *context, enum error_code code, const struct error *error);
    /* The entries are borrowed for the call. */
    void (*log_read)(void *context, uint64_t token, const struct raft_entry *entries, size_t count,
                     enum error_code code, const struct error *error);
    /* maintenance has failed: the node must stop */
    void (*failed)(void *context, const struct error *error);
};

/* Starts the thread, which owns the store until log_thread_stop. It calls `wake` when there are
 * results to collect. */
struct log_thread *log_thread_start(struct store *store, const struct log_thread_events *events,
                                    void (*wake)(void *context), void *wake_context);
/* Completes all jobs and ends the thread. Call it once. Obsolete entries are left for the next
 * start. */
void log_thread_stop(struct log_thread *thread);
/* Frees the thread after log_thread_stop. Results that were not collected are dropped. */
void log_thread_free(struct log_thread *thread);

/* These submit a job each. Arguments are copied, except for the entries, which must last until
 * `persisted`. */
void log_thread_persist(struct log_thread *thread, const struct raft_persist *persist);
void log_thread_bootstrap(struct log_thread *thread, struct slice configuration, uint64_t cluster);
void log_thread_read(struct log_thread *thread, uint64_t token, raft_index first, raft_index last,
                     size_t max_bytes);
/* Wakes the thread for the jobs submitted so far. Call it at the end of every iteration of the
 * event loop. */
void log_thread_flush(struct log_thread *thread);
/* Calls the events for all finished jobs. */
void log_thread_collect(struct log_thread *thread);
/* Records that the log is committed up to this index. That becomes durable within a second, and at
 * the stop. */
void log_thread_set_committed(struct log_thread *thread, raft_index index);

/* Makes the thread call `run` with the store, in order with the other jobs. A task runs even while
 * the disk is full, and must report its result itself. Any thread may call this function before
 * log_thread_stop. */
typedef void log_thread_task(void *context, struct store *store);
void log_thread_run(struct log_thread *thread, log_thread_task *run, void *context);

struct log_thread_counters {
    struct store_counters store;
    uint64_t batches;         /* how often the thread took jobs from the queue */
    uint64_t entries_max;     /* the most entries in one commit */
    struct histogram persist; /* how long commits take */
};
/* Returns a copy of the counters. Any thread may call it. */
struct log_thread_counters log_thread_counters(struct log_thread *thread);

#endif
