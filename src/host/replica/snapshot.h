/*
 * This node's snapshots (snapshot.c). Backups and repairs are made of snapshots, so they may read
 * this state, but only replica/ changes it.
 */
#ifndef MOONCLAVE_HOST_REPLICA_SNAPSHOT_H
#define MOONCLAVE_HOST_REPLICA_SNAPSHOT_H

#include "host/replica/replica.h"

enum snapshot_stage { SNAPSHOT_NONE, SNAPSHOT_WRITING, SNAPSHOT_FINISHING };

struct snapshots {
    /* The newest snapshot, which was taken here or installed. Its index is host->snapshot_index. */
    uint64_t size;
    struct buffer newest;           /* its encoded meta */
    uint64_t newest_app, newest_ms; /* the hash of its app, and its replicated time */

    uint64_t taken; /* the number of snapshots taken since the start */
    /* The disk has rejected the last snapshot, and another is due. The threshold may not show this,
     * because the measured free space leaves out quotas and inodes. */
    bool lacks_space;
    uint64_t again_us;        /* when to try again after a snapshot has failed */
    uint64_t asked_us;        /* when requests began to wait for the next snapshot */
    uint64_t check_us;        /* when to check whether the node has been idle */
    raft_index checked_index; /* the applied index at the last such check */
    uint64_t checked_bytes;   /* log_usage.total_bytes at that check */

    /* The snapshot that is being taken. */
    enum snapshot_stage stage;
    struct raft_snapshot_meta meta; /* its configuration is stored in `configuration` */
    struct buffer configuration;
    struct state_snapshot *sessions; /* null once the sessions are written */
    bool machine_open;               /* machine.snapshot_begin was called */
    bool encoded;                    /* all bytes have been passed to the disk */
    struct buffer piece;             /* the bytes of the next write */
    uint64_t token;
    size_t given; /* the number of pending writes */
    /* log_usage.new_bytes, the app's hash and the time when it began */
    uint64_t begun_bytes, begun_app, begun_ms;

    uint64_t installing; /* the core's token of the snapshot being installed; 0: none */
    struct raft_snapshot_meta incoming;
    struct buffer incoming_configuration;
};

/* Answers the request as soon as a snapshot contains the current state. */
void snapshot_ask(struct host *host, struct waiter *waiter);
/* Abandons an unfinished snapshot, audit or repair, if there is one. */
void snapshot_abandon(struct host *host);
/* Returns true if no snapshot is being taken, installed or restored. */
bool snapshots_idle(const struct host *host);
/* A repair calls these in order. snapshot_open begins a snapshot at the applied index, and
 * snapshot_open_ahead an empty one at the committed index of `meta`. snapshot_encode appends a
 * slice of the snapshot's bytes to `out` instead of the file, and returns false at the end.
 * snapshot_store writes another node's bytes to the file. With the final bytes, `last` is that
 * node's meta, and before that it is null. */
void snapshot_open(struct host *host);
void snapshot_open_ahead(struct host *host, const struct raft_snapshot_meta *meta);
bool snapshot_encode(struct host *host, struct buffer *out);
/* Returns true if the disk can take another write. */
bool snapshot_may_write(const struct host *host);
void snapshot_store(struct host *host, struct slice bytes, const struct raft_snapshot_meta *last);

/* ---- restore.c ---- */
/* Begins to replace the state by a snapshot that is on the disk. */
void restore_begin(struct host *host, const struct raft_snapshot_meta *meta);

#endif
