/*
 * The gate between the core and its disk: what was given out to be written, what is durable, and the messages that must
 * wait until something is durable.
 *
 * A stand is what the disk holds after a write: the hard state, and up to where its log agrees with the core's. The
 * durable stand moves with PERSISTED; the newest stand is that of the last write given out. What must be written is
 * always the difference between the core's memory and the newest stand. There is no list of changes that could become
 * inconsistent, and after a refusal (refused writes are forgotten) the difference covers everything again.
 *
 * A truncation lowers the index of every stand, so a late completion never vouches for a replaced entry.
 *
 * Writes keep copies of their entries with references to the payloads, so the log may change in the meantime.
 */
#ifndef MOONCLAVE_RAFT_GATE_H
#define MOONCLAVE_RAFT_GATE_H

#include "raft/types.h"

struct raft;

struct raft_disk_state {
    struct raft_hard_state hard_state;
    raft_index index; /* every entry up to here is the core's */
    raft_index last;  /* where the disk's log ends; after `index` it holds what was truncated since */
};

struct raft_write {
    uint64_t sequence;
    struct raft_disk_state disk;
    struct raft_entry *entries;
    size_t entry_count;
};

struct raft_held {
    struct raft_message message;
    raft_term own_term; /* the sender's when held: dropped once the term has changed */
    bool fresh;         /* held in this step: `sequence` is still to be assigned */
    uint64_t sequence;  /* leaves once this is durable */
};

struct raft_gate {
    struct raft_disk_state durable;
    struct raft_write *writes; /* the outstanding writes, oldest first */
    size_t write_count, write_capacity;
    uint64_t waiting_us;          /* while writes are outstanding: the time of the last report */
    uint64_t took_us;             /* how long the last report took */
    uint64_t stalled_us;          /* when the last stall of the disk ended; 0: never */
    uint64_t sequence;            /* last given out */
    uint64_t persisted;           /* last reported */
    uint64_t hard_state_sequence; /* of the write that holds the present hard state */

    bool refused;      /* the disk is full: only a retry is written */
    bool retry_due;    /* ... which the next flush gives out */
    bool retrying;     /* ... or which is outstanding */
    uint64_t retry_us; /* ... or which is given out then */

    struct raft_held *held;
    size_t held_count, held_capacity;
};

void raft_gate_deinit(struct raft_gate *gate);

/* Holds a message until the present term and vote are durable, which may be at the end of this step. Writes are carried
 * out in order, so a candidate's log, which is older than its term, is durable with it. One message of each kind is
 * held for each peer; a newer one replaces it. Appends are never held: a leader's term is durable before it leads. */
void raft_gate_hold(struct raft *raft, const struct raft_message *message);
/* At the end of a step: gives out the difference as one PERSIST, then sends the held messages that may leave. */
void raft_gate_flush(struct raft *raft);

void raft_gate_truncated(struct raft_gate *gate, raft_index from);
/* No write is outstanding: the disk's log equals the core's. */
bool raft_gate_idle(const struct raft *raft);
/* The disk's log, like the core's, is now the empty one after `index`. No write of entries is outstanding. */
void raft_gate_installed(struct raft_gate *gate, raft_index index);
/* PERSISTED. false: nothing new. */
bool raft_gate_persisted(struct raft_gate *gate, uint64_t sequence, uint64_t now_us);
/* PERSIST_REFUSED, likewise. Nothing else is written until a retry succeeds. */
bool raft_gate_refused(struct raft_gate *gate, uint64_t sequence, uint64_t retry_us);
/* Writes are outstanding, and none has completed for an election timeout. */
bool raft_gate_stalled(const struct raft *raft);
bool raft_gate_hard_state_durable(const struct raft *raft);

#endif
