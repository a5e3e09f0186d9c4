/*
 * The gate between the core and its disk tracks which writes are outstanding and what is durable.
 * It holds back the messages that must wait until something is durable.
 *
 * A disk state is what the disk holds after a write: the hard state, and the index up to which its
 * log agrees with the core's. The durable state advances with PERSISTED; the newest state is that
 * of the last write emitted. The next write is always the difference between the core's memory and
 * the newest state. There is therefore no list of changes that could become inconsistent. When the
 * disk rejects a write, the gate forgets that write, and the next difference includes its changes
 * again.
 *
 * A truncation lowers the index of every disk state, so a late completion never marks a replaced
 * entry as durable.
 *
 * Writes keep copies of their entries with references to the payloads, so the log may change in the
 * meantime.
 */
#ifndef MOONCLAVE_RAFT_GATE_H
#define MOONCLAVE_RAFT_GATE_H

#include "raft/types/types.h"

struct raft;

struct raft_disk_state {
    struct raft_hard_state hard_state;
    raft_index index; /* the disk's log equals the core's up to here */
    /* The end of the disk's log. The entries after `index` have since been truncated in the
     * core. */
    raft_index last;
};

struct raft_write {
    uint64_t sequence;
    struct raft_disk_state disk;
    struct raft_entry *entries;
    size_t entry_count;
};

struct raft_held {
    struct raft_message message;
    raft_term own_term; /* the message is dropped once the server has left this term */
    bool fresh;         /* held in this step: `sequence` is still to be assigned */
    uint64_t sequence;  /* the message leaves once this write is durable */
};

struct raft_gate {
    struct raft_disk_state durable;
    struct raft_write *writes; /* the outstanding writes, oldest first */
    size_t write_count, write_capacity;
    uint64_t waiting_us;          /* when the wait for the next completion began */
    uint64_t sequence;            /* of the last write emitted */
    uint64_t persisted;           /* the sequence of the last write reported as durable */
    uint64_t hard_state_sequence; /* of the write that holds the present hard state */

    bool rejected;     /* the disk is full: only a retry is written */
    bool retry_due;    /* the next flush emits a retry */
    bool retrying;     /* a retry is outstanding */
    uint64_t retry_us; /* when the next retry is due */

    struct raft_held *held;
    size_t held_count, held_capacity;
};

void raft_gate_deinit(struct raft_gate *gate);

/* Holds a message until the present term and vote are durable, which may be at the end of this
 * step. Writes are carried out in order, so a candidate's log, which is older than its term, is
 * durable with it. One message of each kind is held for each peer; a newer one replaces it. Appends
 * are never held: a leader's term is durable before it leads. */
void raft_gate_hold(struct raft *raft, const struct raft_message *message);
/* Ends a step: emits the difference as one PERSIST, then sends the held messages that may leave. */
void raft_gate_flush(struct raft *raft);

/* Notes that the core has removed its entries from `from` on. */
void raft_gate_truncated(struct raft_gate *gate, raft_index from);
/* Returns true if no write is outstanding or rejected, so that the disk's log equals the core's. */
bool raft_gate_idle(const struct raft *raft);
/* Notes that the disk's log is now the empty one after `index`. No write of entries is
 * outstanding. */
void raft_gate_installed(struct raft_gate *gate, raft_index index);
/* Handles PERSISTED. Returns false if the report covers no outstanding write. */
bool raft_gate_persisted(struct raft_gate *gate, uint64_t sequence, uint64_t now_us);
/* Handles PERSIST_REJECTED, with the result of raft_gate_persisted. Nothing else is written until a
 * retry succeeds. */
bool raft_gate_rejected(struct raft_gate *gate, uint64_t sequence, uint64_t retry_us);
/* Returns true if writes are outstanding, and none has completed for an election timeout. */
bool raft_gate_stalled(const struct raft *raft);
bool raft_gate_hard_state_durable(const struct raft *raft);
/* Returns true if this server has voted in the present term, and the vote is not durable yet. */
bool raft_gate_vote_pending(const struct raft *raft);

#endif
