/*
 * A state that differs from the others. members/compare.c and audit.c find it, divergence.c takes the node out of
 * service, and repair.c replaces the state. The README of the host has the rules.
 *
 * Nodes tell each other about this in notes: msgpack maps, which may be lost. Notes leave through the port
 * send_state_note, and arrive at host_receive_state_note.
 */
#ifndef MOONCLAVE_HOST_REPLICA_DIVERGENCE_H
#define MOONCLAVE_HOST_REPLICA_DIVERGENCE_H

#include "host/core/core.h"

#define HASHES_KEPT  4096 /* of the newest entries, and as many of every HASH_STRIDE-th entry */
#define HASH_STRIDE  1024
#define ANSWERS_KEPT HASHES_KEPT         /* as far back as the entry at which two states parted can be found */
#define LEND_TOKEN   (UINT64_C(7) << 61) /* marks reads of a snapshot for another node's repair */

enum repair_stage {
    REPAIR_NONE,
    REPAIR_ASKING,   /* the leader, for a snapshot */
    REPAIR_REACHING, /* applies up to the index of that snapshot */
    REPAIR_SAVING,   /* encodes its own state, as evidence */
    REPAIR_FETCHING, /* stores the leader's snapshot as its own */
};

struct divergence {
    struct host_divergence told;
    bool redact_state; /* only the log may show keys and values */
    uint64_t wake_us;  /* when there is work next; 0: never */

    /* The state's hash after the entries from `first` on. */
    uint64_t hashes[HASHES_KEPT], strides[HASHES_KEPT];
    raft_index first;

    /* undone.c: the newest commands that this node has answered, as a ring. */
    struct host_answer answers[ANSWERS_KEPT];
    uint64_t answer_count;

    /* members/compare.c */
    uint64_t beat_us;
    uint64_t round, round_us; /* the open question, and when it was asked; 0: none */
    raft_index asked;         /* it is about this index, where this node has ... */
    uint64_t hash;            /* ... this hash */
    raft_index doubted;       /* another node has another hash there: the next question */
    raft_index undisputed;    /* the newest index at which a question ended well */
    bool recalls;             /* a former process had a dispute, with a voter that is not known */
    struct raft_id chosen;    /* by an operator; passed on until chosen_us */
    uint64_t chosen_us;

    /* audit.c */
    bool auditing;
    uint64_t audit_us, audit_hash, audit_slices;

    /* repair.c */
    enum repair_stage stage;
    raft_index hold;   /* no later entry is applied; UINT64_MAX without a repair */
    raft_index mended; /* snapshots before this index may have the wrong state */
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
        raft_index least, index; /* a snapshot from `least` on is wanted; the one being read */
        uint64_t offset, until_us;
        bool reading;
    } loan;
};

/* May this node answer from its state? */
static inline bool state_trusted(const struct host *host)
{
    return host->divergence->told.consistency == HOST_CONSISTENT;
}
static inline bool state_diverged(const struct host *host)
{
    return host->divergence->told.consistency == HOST_DIVERGED;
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
bool hash_at(const struct host *host, raft_index index, uint64_t *hash); /* false: not known */
struct mp_map note_begin(struct host *host);
void note_send(struct host *host, const struct raft_id *to);
uint64_t note_number(struct slice note, const char *key); /* 0: missing */
void divergence_set_consistency(struct host *host,
                                enum host_consistency consistency); /* changes the consistency, and reports that */
void divergence_found(struct host *host, raft_index index,
                      bool exact);          /* the state differs since that entry, or earlier */
void divergence_damaged(struct host *host); /* the contents of the state do not match its hash */
void divergence_refuse(struct host *host, struct waiter *waiter);
bool divergence_allows_send(const struct host *host, raft_index snapshot); /* may another node get that snapshot? */

/* ---- undone.c ---- */
void undone_note(struct host *host, const struct raft_entry *entry, enum error_code code); /* a client got this reply */
void undone_report(struct host *host, raft_index index, bool exact);                       /* as for divergence_found */

/* ---- audit.c ---- */
bool audit_turn(struct host *host);                         /* true: more to do */
void audit_abandon(struct host *host);                      /* harmless without one */
uint64_t audit_sum(const struct host *host, uint64_t hash); /* of the snapshot just written; `hash` if not known */

/* ---- repair.c ---- */
bool repair_turn(struct host *host); /* true: more to do */
void repair_lend(struct host *host, const struct raft_id *to, struct slice note);
void repair_read(struct host *host, const struct host_snapshot_report *report); /* with LEND_TOKEN */
void repair_hear(struct host *host, const struct raft_id *from, struct slice note);
void repair_stored(struct host *host); /* the node would start from the fetched snapshot */
void repair_end(struct host *host);    /* complete or not; harmless without one */

/* ---- difference.c ---- */
/* Describes the first key at which the app's states in two snapshots differ. false: there is none. */
bool difference_find(struct slice ours, struct slice theirs, struct host_difference *difference);

#endif
