/*
 * The state of snapshot/, and the functions that only its own files and the top of the host call.
 */
#ifndef MOONCLAVE_NODE_HOST_SNAPSHOT_INTERNAL_H
#define MOONCLAVE_NODE_HOST_SNAPSHOT_INTERNAL_H

#include "node/host/snapshot/divergence.h"
#include "node/host/snapshot/snapshot.h"

/* ---- snapshot.c ---- */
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
    struct replica_snapshot parts;
    bool encoded;        /* all bytes have been passed to the disk */
    struct buffer piece; /* the bytes of the next write */
    uint64_t token;
    size_t given; /* the number of pending writes */
    /* log_usage.new_bytes, the app's hash and the time when it began */
    uint64_t begun_bytes, begun_app, begun_ms;

    uint64_t restore_token; /* of the reads of the snapshot that is being restored */
    uint64_t installing;    /* the core's token of the snapshot being installed; 0: none */
    struct raft_snapshot_meta incoming;
    struct buffer incoming_configuration;
};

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
bool snapshot_poll(struct host *host);
void snapshot_reported(struct host *host, const struct host_snapshot_report *report);
void snapshot_deinit(struct host *host);
/* These three carry out effects of the core. */
void snapshot_chunk(struct host *host, const struct raft_effect *effect);
void snapshot_install(struct host *host, const struct raft_effect *effect);
void snapshot_compact(struct host *host, const struct raft_effect *effect);

/* ---- restore.c ---- */
void restore_read(struct host *host, const struct host_snapshot_report *report);

/* ---- backup.c ---- */
/* Returns whether the request is for a backup that includes the SQL tables. */
bool backup_needs_rows(const struct host *host, const struct waiter *waiter);
/* Answers a backup with the newest snapshot, or lets it wait for the SQL tables. */
void backup_answer_request(struct host *host, struct waiter *waiter);

/* ---- space.c ---- */
/* Requests a measurement if one is due. space_wakes_us returns when that will be, or 0. */
void space_poll(struct host *host);
uint64_t space_wakes_us(const struct host *host);
/* Takes the result of ports.measure_disk. */
void space_measured(struct host *host, uint64_t free_bytes);

/* Returns false if the next snapshot is known to be too large for the disk. */
bool space_allows_snapshot(const struct host *host);
/* Returns true if the threshold is near, and a snapshot would free enough to be worth its cost. */
bool space_wants_snapshot(const struct host *host);
/* Call this when a snapshot of the current state begins, or has been restored. */
void space_snapshot_began(struct host *host);
/* Call this when that snapshot has ended. `bytes` is its size, or for an unfinished snapshot the
 * size that it had reached. */
void space_snapshot_ended(struct host *host, uint64_t bytes, bool finished);

/* ---- the files of divergence.h ---- */
enum repair_stage {
    REPAIR_NONE,
    REPAIR_ASKING,   /* asks the leader for a snapshot */
    REPAIR_REACHING, /* applies entries up to the index of that snapshot */
    REPAIR_SAVING,   /* encodes its own state, to find the key and to keep it as evidence */
    REPAIR_FETCHING, /* stores the leader's snapshot as its own */
};

/* The repair of this node. */
struct repair {
    enum repair_stage stage;
    struct raft_id source;          /* the member that was asked when the repair began */
    size_t turn;                    /* selects the member that a leader asks next */
    struct raft_snapshot_meta meta; /* of the source's snapshot, without the configuration */
    uint64_t offset;                /* the bytes of that snapshot that have arrived */
    uint64_t again_us;              /* when to begin, or to send the next request */
    uint64_t moved_us;              /* when the repair last made progress */
    struct buffer ours, theirs;     /* the bytes of the wrong and the right snapshot */
    struct buffer commands;         /* the last ones before the difference was found */
};

/* The source's part in the repair of another node. */
struct serving {
    raft_index min_index; /* a node has asked for a snapshot at this index or a later one */
    uint64_t until_us;    /* the newest snapshot is being fetched until then */
    bool reading;         /* the chunk that the next three fields describe is being read */
    struct raft_id to;
    raft_index index;
    uint64_t offset;
};

struct divergence {
    struct host_divergence report;
    bool redact_state; /* only the log may show keys and values */
    uint64_t wake_us;  /* when there is work next; 0: no timer is needed */
    uint64_t found_us; /* when the state was last found wrong */
    unsigned relapses; /* how often in a row that has happened soon after the time before */

    /* compare_states.c */
    uint64_t heartbeat_us;    /* when to send the next notes */
    uint64_t round, round_us; /* the open question, and when it was asked; 0: none */
    raft_index asked;         /* the index that the question is about */
    uint64_t hash;            /* this node's hash at that index */
    raft_index suspect_index; /* another node has another hash there: the next question's index */
    bool dispute_restored;    /* the previous process had a dispute with an unknown voter */
    struct raft_id chosen;    /* the node whose state an operator chose */
    uint64_t chosen_us;       /* until when the notes pass that choice on */

    /* audit.c */
    bool auditing;
    uint64_t audit_us;     /* when the next audit may begin */
    uint64_t audit_hash;   /* the hash that the contents must match */
    uint64_t audit_slices; /* done so far */

    struct repair repair;
    struct serving serving;
    bool objects; /* this node objects to being outvoted: see compare_states.c */
};

/* Returns when compare_states_poll must run next, or 0 if it needs no timer. */
static inline uint64_t compare_states_wakes_us(const struct divergence *divergence)
{
    return divergence->wake_us;
}

/* ---- divergence.c ---- */
/* Changes the consistency, and reports that in the log and as an event. */
void divergence_set_consistency(struct host *host, enum host_consistency consistency);
/* Takes an outvoted node out of service. Its state differs since the entry at `index` or, unless
 * `exact`, since that entry or an earlier one. */
void divergence_outvoted(struct host *host, raft_index index, bool exact);

/* ---- audit.c and repair.c: these return true if more work is left ---- */
bool audit_poll(struct host *host);
bool repair_poll(struct host *host);

/* ---- difference.c ---- */
/* Describes the first key at which the app's states in two snapshots differ. Returns false if there
 * is no such key. */
bool difference_find(struct slice ours, struct slice theirs, struct host_difference *difference);

#endif
