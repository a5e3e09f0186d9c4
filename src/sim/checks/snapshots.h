/*
 * Snapshots: their files on a node's disk, what the ledger knows of them, and what must hold.
 */
#ifndef MOONCLAVE_SIM_CHECKS_SNAPSHOTS_H
#define MOONCLAVE_SIM_CHECKS_SNAPSHOTS_H

#include "host/host.h"
#include "raft/snapshot_meta.h"
#include "sim/moment.h"

/* ---- disk_snapshot.c: snapshots' files, and what the log leaves to them ---- */

enum sim_file_use { FILE_FREE, FILE_TAKING, FILE_INCOMING, FILE_COMPLETE };

struct sim_file { /* of one snapshot */
    enum sim_file_use use;
    bool came_in;
    bool looked;                    /* incoming: its size has been asked for in this lifetime */
    struct raft_snapshot_meta meta; /* its configuration is owned */
    struct buffer bytes;
};
#define SIM_FILES 8 /* as many as the store has */

struct sim_snapshots {
    /* durable */
    struct raft_snapshot_meta meta; /* the node starts from it; index 0: none. Its configuration is owned */
    raft_index base;                /* the log begins after it; earlier entries in the log array are for checks only */
    struct sim_file files[SIM_FILES];
    /* of this lifetime: a queue beside the log's */
    struct host_snapshot_job **jobs; /* owned, with what they point to: head ... head + count */
    size_t head, count, capacity;
    bool busy;
    bool switching; /* an install is done, and the node does not know that yet */
    uint64_t report_us;
    raft_index installing; /* the newest one whose install the node has asked for */
    bool received;         /* an incoming one has been asked about */
    bool taking;           /* the node is taking one */
    bool damaged;          /* the one being taken is of a damaged state */
    /* faults */
    raft_index rot_index; /* of the model: the snapshot that has a damaged byte; 0: none */
    uint64_t rot_at;
    bool lost; /* the damage has been found: the next start will find it beyond repair */
};

struct sim_taken {                  /* a snapshot as first taken: at one index it is the same on every node */
    struct raft_snapshot_meta meta; /* its configuration is owned */
    struct buffer bytes;
};

/* ---- snapshots.c: what must hold of snapshots ---- */

void check_snapshot_job(struct sim_node *node, const struct host_snapshot_job *job); /* before it is queued */
void check_finished(struct sim_node *node, const struct raft_snapshot_meta *meta, struct slice bytes);
/* What a read of the snapshot at `index` returned. */
void check_snapshot_bytes(struct sim_node *node, raft_index index, uint64_t offset, struct slice bytes);
void check_installed(struct sim_node *node, const struct raft_snapshot_meta *meta, struct slice bytes);
void check_chunk(struct sim_node *node, const struct raft_message *message);
void check_chunk_result(struct sim_node *node, const struct raft_message *message);
/* Returns the index of the last command in the restored state; 0: none. */
raft_index check_restored(struct sim_node *node, const struct machine_entry *entry, uint64_t hash);
const struct sim_taken *ledger_taken(const struct sim_ledger *ledger, raft_index index); /* null: none was taken */
void snapshots_forget_taken(struct sim_ledger *ledger);                                  /* frees the snapshots taken */
void meta_free(struct raft_snapshot_meta *meta); /* of raft_snapshot_meta_copy */

#endif
