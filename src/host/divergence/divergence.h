/*
 * A state that differs from the others. divergence/compare.c and audit.c find it, divergence.c
 * takes the node out of service, and repair.c replaces the state. The README of this folder has the
 * rules.
 *
 * Nodes tell each other about this in notes: msgpack maps, which may be lost. Notes leave through
 * the port send_state_note, and arrive at host_receive_state_note.
 */
#ifndef MOONCLAVE_HOST_DIVERGENCE_DIVERGENCE_H
#define MOONCLAVE_HOST_DIVERGENCE_DIVERGENCE_H

#include "host/core/core.h"

/* hashes of the newest entries, and as many of every HASH_STRIDE-th entry */
#define HASHES_KEPT  4096
#define HASH_STRIDE  1024
#define ANSWERS_KEPT HASHES_KEPT /* as far back as the first entry of a divergence can be found */
#define REPAIR_TOKEN \
    (UINT64_C(7) << 61) /* the token of snapshot reads for another node's repair \
                         */

enum repair_stage {
    REPAIR_NONE,
    REPAIR_ASKING,   /* asks the leader for a snapshot */
    REPAIR_REACHING, /* applies up to the index of that snapshot */
    REPAIR_SAVING,   /* encodes its own state, for the dump */
    REPAIR_FETCHING, /* stores the leader's snapshot as its own */
};

struct divergence {
    struct host_divergence report;
    bool redact_state; /* only the log may show keys and values */
    uint64_t wake_us;  /* when there is work next */

    /* The state's hash after the entries from `first` on. */
    uint64_t hashes[HASHES_KEPT], strides[HASHES_KEPT];
    raft_index first;

    /* undone.c: the newest commands that this node has answered, as a ring. */
    struct host_answer answers[ANSWERS_KEPT];
    uint64_t answer_count;

    /* divergence/compare.c */
    uint64_t heartbeat_us;    /* when to send the next notes */
    uint64_t round, round_us; /* the open question, and when it was asked; 0: none */
    raft_index asked;         /* the index that the question is about */
    uint64_t hash;            /* this node's hash at that index */
    /* another node has another hash there, so the next question is about it */
    raft_index suspect_index;
    raft_index undisputed; /* the newest index at which a question ended without a dispute */
    bool dispute_restored; /* the previous process had a dispute, with a voter that is not known */
    struct raft_id chosen; /* the state that an operator chose; it is passed on until chosen_us */
    uint64_t chosen_us;

    /* audit.c */
    bool auditing;
    uint64_t audit_us, audit_hash, audit_slices;

    /* repair.c */
    enum repair_stage stage;
    raft_index apply_limit;    /* no later entry is applied; UINT64_MAX without a repair */
    raft_index repaired_index; /* snapshots before this index may have the wrong state */
    struct raft_id source;
    struct raft_snapshot_meta meta; /* of the source's snapshot, without the configuration */
    uint64_t offset;
    uint64_t again_us, moved_us; /* when to ask next; when the repair last advanced */
    uint64_t found_us;
    unsigned relapses;
    struct buffer ours, theirs; /* the two snapshots */
    struct buffer commands;     /* the last ones before the difference was found */
    struct {
        struct raft_id to;
        raft_index min_index, index; /* the oldest snapshot that would do; the one being read */
        uint64_t offset, until_us;
        bool reading;
    } serving; /* on the leader: the snapshot that another node fetches */
};

/* Returns whether this node may answer from its state. */
static inline bool state_trusted(const struct host *host)
{
    return host->divergence->report.consistency == HOST_CONSISTENT;
}
static inline bool state_diverged(const struct host *host)
{
    return host->divergence->report.consistency == HOST_DIVERGED;
}
static inline bool depends_on_state(unsigned entry_type)
{
    return entry_type == RAFT_COMMAND || entry_type == RAFT_DEPLOY || entry_type == RAFT_RESTORE;
}
static inline bool comparing(const struct host *host)
{
    return host->settings.compare_states != 0;
}
static inline void hash_keep(struct divergence *divergence, raft_index index, uint64_t hash)
{
    divergence->hashes[index % HASHES_KEPT] = hash;
    if (index % HASH_STRIDE == 0) divergence->strides[index / HASH_STRIDE % HASHES_KEPT] = hash;
}

/* ---- divergence.c ---- */
void divergence_init(struct host *host, const struct host_options *options);
/* Returns false if it is not known. */
bool hash_at(const struct host *host, raft_index index, uint64_t *hash);
/* The note is the map in host->scratch. */
void note_send(struct host *host, const struct raft_id *to);
uint64_t note_number(struct slice note, const char *key); /* Returns 0 if the key is missing. */
/* Stores and reports it. */
void divergence_set_consistency(struct host *host, enum host_consistency consistency);
/* These two take the node out of service: its state differs since that entry (unless `exact`: or an
 * earlier one), or its contents do not match its hash. */
void divergence_found(struct host *host, raft_index index, bool exact);
void divergence_damaged(struct host *host);
void divergence_refuse(struct host *host, struct waiter *waiter);
/* Another node may get that snapshot. */
bool divergence_allows_send(const struct host *host, raft_index snapshot);

/* ---- undone.c ---- */
/* Records a sent reply. */
void undone_note(struct host *host, const struct raft_entry *entry, enum error_code code);
/* Takes the arguments of divergence_found. */
void undone_report(struct host *host, raft_index index, bool exact);

/* ---- audit.c ---- */
bool audit_turn(struct host *host);
void audit_abandon(struct host *host); /* Ends the audit, if one is running. */
/* Returns the hash of the encoded contents, or `hash`. */
uint64_t audit_sum(const struct host *host, uint64_t hash);

/* ---- repair.c ---- */
void repair_arriving(struct host *host, const char *from); /* Data from that node arrives slowly. */
bool repair_turn(struct host *host);
/* The leader reads a piece of its snapshot for the node that asks, and sends it when the disk
 * reports. */
void repair_serve(struct host *host, const struct raft_id *to, struct slice note);
void repair_read(struct host *host, const struct host_snapshot_report *report);
/* Takes such a piece. */
void repair_on_note(struct host *host, const struct raft_id *from, struct slice note);
void repair_stored(struct host *host); /* Called when the fetched snapshot is durable. */
void repair_end(struct host *host);    /* Ends the repair, complete or not, if one is running. */

/* ---- difference.c ---- */
/* Describes the first key at which the app's states in two snapshots differ. Returns false if there
 * is none. */
bool difference_find(struct slice ours, struct slice theirs, struct host_difference *difference);

#endif
