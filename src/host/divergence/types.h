/* The state of this topic (divergence.h). Only the files of this folder use these fields. */
#ifndef MOONCLAVE_HOST_DIVERGENCE_TYPES_H
#define MOONCLAVE_HOST_DIVERGENCE_TYPES_H

#include "host/host.h"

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

    /* compare.c */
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
};

#endif
