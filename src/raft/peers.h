/*
 * The other servers of the effective configuration: what a leader knows about its followers (nextIndex and matchIndex
 * in Figure 2), and a candidate about its votes. Volatile: reset at each election.
 *
 * A leader probes a peer (one append at a time, until it knows where the logs agree), then replicates to it (appends
 * follow each other without waiting, as many as the window holds), or sends it a snapshot if the log lacks what it
 * needs.
 */
#ifndef MOONCLAVE_RAFT_PEERS_H
#define MOONCLAVE_RAFT_PEERS_H

#include "raft/types.h"

enum raft_progress { RAFT_PROBE, RAFT_REPLICATE, RAFT_SNAPSHOT };

/* An append in flight: its last index and its size. */
struct raft_flight {
    raft_index last;
    size_t bytes;
};

/* A peer catches up in rounds (Ongaro §4.2.1). A round sends what the log held when the round began. */
struct raft_catch_up {
    raft_index target; /* of the round under way; 0: none is */
    uint64_t began_us;
    uint64_t moved_us; /* when its match last moved up, or the round began */
    uint64_t rounds;   /* completed rounds */
    uint64_t round_us; /* how long the last one took */
};

/* A snapshot that is being sent (install.c). The fields are valid only while the progress is RAFT_SNAPSHOT. */
struct raft_sending {
    raft_index index; /* of the snapshot */
    uint64_t begun_us;
    uint64_t attempt;    /* the present one: chunks carry it, answers echo it */
    bool offered;        /* nothing else is sent until the offer is answered or found lost */
    bool offer_due;      /* an offer is sent at the end of this step */
    bool interrupted;    /* the attempt failed for another reason than silence */
    uint64_t acked;      /* bytes that have arrived */
    uint64_t next;       /* the next byte to be read and sent */
    uint64_t read_token; /* of its outstanding CHUNK_READ; 0: none */
    uint64_t heard_us;   /* the last answer, or the offer */
    uint64_t timeout_us; /* how long silence may last before a new attempt */
};

struct raft_peer {
    struct raft_id id;
    bool voter;
    bool granted;  /* its vote or pre-vote in the present campaign */
    bool unsure;   /* that vote counts only if all voters grant theirs */
    bool departed; /* removed from the configuration, and told so for a while: never counts */
    uint64_t departed_until_us;

    enum raft_progress progress;
    raft_index next;         /* nextIndex: the next entry to send, above match */
    raft_index match;        /* matchIndex: up to here its log is the leader's, and durable */
    uint64_t match_round;    /* the newest heartbeat round when it last moved up */
    bool forgot;             /* it has lost entries that it acknowledged in this term: never counts */
    uint64_t forgot_us;      /* when that was found out */
    bool paused;             /* probing: an append is in flight, or nothing may be sent until it answers */
    bool send_heartbeat;     /* at the end of this step */
    uint64_t round;          /* the newest heartbeat round that it has echoed */
    uint64_t contact_us;     /* when it last answered in this term; 0: never */
    raft_index commit_sent;  /* the newest commit index it was told */
    bool eager;              /* it wants to hear of commits at once */
    uint64_t log_read_token; /* of its outstanding READ_LOG; 0: none */
    uint64_t lease_until_us; /* it helps no other candidate before this; 0: no promise */
    struct raft_catch_up catch_up;

    struct raft_flight *flights; /* oldest first */
    size_t flight_count, flight_capacity;
    size_t flight_bytes;
    struct raft_sending sending;
    bool returning; /* a snapshot has arrived, and it needs the log after it: do not compact that */
};

struct raft_peers {
    struct raft_peer *peers; /* in the configuration's order; the departed come last */
    size_t count;
    uint64_t configuration_changes;  /* the log's count when the peers were last renewed */
    struct raft_peer_status *status; /* the array that raft_status returns */
};

struct raft_peer *raft_peers_find(const struct raft_peers *peers, const struct raft_id *id); /* null: none */
/* Finds a peer that counts in quorums. Returns null for a server that has lost acknowledged entries. */
const struct raft_peer *raft_peers_counted(const struct raft_peers *peers, const struct raft_id *id);
/* Forgets what is in flight: sending begins again at `next`, in this progress. */
void raft_peer_restart(struct raft_peer *peer, enum raft_progress progress, raft_index next);

#endif
