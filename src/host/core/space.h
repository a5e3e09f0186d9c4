/*
 * The disk plan: how a node divides its disk between snapshots and the log.
 *
 * Only a snapshot makes the log shorter, and a new snapshot is written before the old one is
 * deleted. So a node whose log has taken the space of its next snapshot is stuck. The plan keeps
 * that space, the reserve, free:
 *
 *     | newest snapshot | log | room for the log | reserve for the next snapshot | floor |
 *
 * As the room shrinks, a node takes these steps (replica/disks.c):
 *
 * 1. When the log is as large as the room that is left, the node takes a snapshot and keeps no
 *    history.
 * 2. New entries wait if they would use up the room before that snapshot is written.
 * 3. If that frees too little, the node deletes the older snapshots and entries that backups and
 *    followers still read.
 *
 * The leader refuses growth of the state before a voter's disk is too small for this. This file has
 * the arithmetic.
 */
#ifndef MOONCLAVE_HOST_CORE_SPACE_H
#define MOONCLAVE_HOST_CORE_SPACE_H

#include "host/host.h"

/* The weight of a state is its size in memory, which is known at all times and is not less than its
 * snapshot's size. */
struct space_sample {
    uint64_t size, weight;
};

/* All sizes are in bytes. */
struct space {
    /* The last measurement, and what was written since it was asked for. */
    /* a measurement has ended; the last one had a result; one is pending */
    bool measured, known, measuring;
    struct host_disk disk;
    /* when the last measurement was asked for, and when the next is due */
    uint64_t asked_us, measure_us;
    uint64_t measured_us; /* when the last one that has ended was asked for */
    struct space_writes {
        uint64_t log, snapshots;
    } unmeasured, asked; /* `asked` is the part that the pending measurement includes */

    /* Measured entries that may not be applied yet: `older` are those up to `index`, and `newer`
     * those after it. */
    struct space_unapplied {
        uint64_t older, newer;
        raft_index index;
    } unapplied;

    /* Snapshots. */
    struct space_sample sample; /* of the last one that was taken, restored or did not fit */
    uint64_t newest;            /* the size of the newest one */
    uint64_t weight;            /* of the present state */
    uint64_t low, high;         /* estimates of the size of the next one */
    bool taking;                /* this node is writing one */
    struct space_sample begun;  /* the high estimate of that one, and its weight */
    uint64_t begun_room;        /* space_room when it began */
    uint64_t written;           /* how much of it is written */
    /* the size of one that a leader offers, and its last message; 0: none */
    uint64_t offered, offered_us;
    bool receiving;           /* that one fits */
    raft_index offered_index; /* of the last one that was offered */

    /* What replica/disks.c has decided. */
    bool idle; /* the node applies few entries (replica/snapshot.c) */
    bool wants_snapshot, may_snapshot;
    bool waits;      /* entries that do not fit wait, because space is being freed */
    uint64_t wanted; /* the room that such entries need; 0: none wait */
    /* since when the room is used up although no snapshot is being written; 0: it is not */
    uint64_t exhausted_us;
    enum raft_keep keep;
    uint64_t tables_reserve; /* must stay free for the SQL tables */
    uint64_t size_max;       /* the largest snapshot that the voters' disks allow */
    uint64_t pending_max;    /* the most uncommitted entries that those disks can take */
    uint64_t log_max; /* the most entries since a snapshot that those disks can take besides */
    /* the disks of a majority hold the log since the newest snapshot beside the next one */
    bool log_fits;
    bool stuck;        /* neither this disk nor those of a majority hold the next snapshot */
    uint64_t probe_us; /* when a follower without room next answers an append */
};

/* Returns the space that the node has or can get. */
uint64_t space_total(const struct space *space);
uint64_t space_free(const struct space *space);
/* Returns how much the log may grow before it takes the reserve. */
uint64_t space_room(const struct space *space);
/* Returns how much log is worth a snapshot on a short disk. */
uint64_t space_log_min(const struct space *space);
/* Returns the size of all snapshot files but the newest. */
uint64_t space_older(const struct space *space);
/* Would this snapshot fit, with `freed`? */
bool space_fits(const struct space *space, uint64_t size, uint64_t freed);
/* Returns the largest snapshot with which a disk of `total` bytes works well. It is the inverse of
 * host_disk_needed. */
uint64_t space_size_max(const struct space *space, uint64_t total);
/* Returns the size above size_max up to which commands that call ctx.overdraw may let a snapshot
 * grow. */
uint64_t space_overdraft_max(const struct space *space);
/* Returns whether a disk of `total` bytes holds two of the next snapshots at all. */
bool space_holds(const struct space *space, uint64_t total);
/* And this log beside them? */
bool space_holds_log(const struct space *space, uint64_t total, uint64_t log_bytes);
/* Returns how many bytes of entries such a disk can take while none is applied. */
uint64_t space_pending_max(const struct space *space, uint64_t total);
/* Returns half of what such a disk has for a log. */
uint64_t space_log_max(const struct space *space, uint64_t total);
/* Sets `low` and `high` for a state of this weight. */
void space_estimate(struct space *space, uint64_t weight);
/* Returns the disk with which the plan works well. */
uint64_t space_needed(const struct space *space);
/* Returns what the node needs now, and space_total. */
struct limit_use space_limit(const struct space *space);
/* Returns how many of these entries may be appended now. If none may, the plan makes room for the
 * first one. `pending` is the size of the entries that were admitted before and are still under
 * way. */
size_t space_admit(struct space *space, const struct raft_entry *entries, size_t count,
                   uint64_t pending);

#endif
