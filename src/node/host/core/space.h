/*
 * The free-space threshold of a node's disk.
 *
 * Only a snapshot makes the log shorter, and a new snapshot is written before the old one is
 * deleted. So a node needs free space for its next snapshot at all times. The threshold is the
 * estimated size of that snapshot, an eighth more, and the setting disk_reserve_bytes. It is the
 * limit `disk`, so `health` warns when it is near. If a follower's disk was too full for the
 * leader's snapshot, then that is its next snapshot, however small its own state is.
 *
 * Near the threshold, the node frees what it can: it takes snapshots early, and keeps neither a
 * history nor trailing entries.
 *
 * Below the threshold, a leader rejects growth (entries/propose.c), and no node keeps an older
 * snapshot for a backup or a follower. All of this ends with the first measurement that finds
 * enough space.
 *
 * The threshold does not guarantee that a disk never fills. Only the leader's disk limits growth,
 * and other programs may take space at any time. A write that then fails loses nothing: it is
 * reported and retried (host_persisted, host_snapshot_done) until an operator has freed space.
 */
#ifndef MOONCLAVE_NODE_HOST_CORE_SPACE_H
#define MOONCLAVE_NODE_HOST_CORE_SPACE_H

#include "node/host/host.h"

/* The size of a snapshot, and the memory that its contents took. A node knows that memory at all
 * times, and a snapshot is never larger. */
struct space_sample {
    uint64_t snapshot_bytes, memory_bytes;
};

struct space {
    /* As last measured, or UINT64_MAX if that is not known. It includes the space of the snapshot
     * that this node is writing, so that taking a snapshot does not cross the threshold. */
    uint64_t free_bytes;
    bool near, below; /* whether the last measurement was near or below the threshold */

    uint64_t measure_us; /* when the next measurement is due */
    bool measuring;
    bool outdated; /* a snapshot has ended since the pending measurement was requested */

    struct space_sample sample;  /* of the last snapshot that was taken, restored or too large */
    uint64_t next_bytes;         /* the estimated size of the next snapshot */
    uint64_t begun_memory_bytes; /* for the sample of the snapshot that is being written */
    uint64_t written_bytes;      /* of that snapshot; 0 if there is none */

    uint64_t incoming_bytes;   /* the size of the last snapshot that a leader has sent */
    raft_index incoming_index; /* the index of that snapshot */
    bool incoming_failed; /* the disk was too full for that snapshot, and no other has followed */
};

#endif
