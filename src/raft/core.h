/* The state of a server, and the functions that the files of the core call in each other. Private
 * to raft/. */
#ifndef MOONCLAVE_RAFT_CORE_H
#define MOONCLAVE_RAFT_CORE_H

#include "base/random.h"
#include "raft/gate.h"
#include "raft/log.h"
#include "raft/raft.h"

/*
 * The other servers of the effective configuration: what a leader knows about its followers
 * (nextIndex and matchIndex in Figure 2), and a candidate about its votes. Volatile: reset at each
 * election.
 *
 * A leader probes a peer (one append at a time, until it knows where the logs agree), then
 * replicates to it (appends follow each other without waiting, as many as the window holds), or
 * sends it a snapshot if the log lacks what it needs.
 */
enum raft_progress { RAFT_PROBE, RAFT_REPLICATE, RAFT_SNAPSHOT };

/* An append in flight: its last index and its size. */
struct raft_flight {
    raft_index last;
    size_t bytes;
};

/* A peer catches up in rounds (Ongaro §4.2.1). A round sends what the log held when the round
 * began. */
struct raft_catch_up {
    raft_index target; /* of the round under way; 0: none is */
    uint64_t began_us;
    uint64_t moved_us; /* when the peer's match index last increased, or the round began */
    uint64_t rounds;   /* completed rounds */
    uint64_t round_us; /* how long the last one took */
};

/* A snapshot that is being sent (install.c). The fields are valid only while the progress is
 * RAFT_SNAPSHOT. */
struct raft_sending {
    raft_index index; /* of the snapshot */
    uint64_t begun_us;
    uint64_t attempt;    /* the current attempt: chunks carry it, responses echo it */
    bool offered;        /* nothing else is sent until the offer is answered or found lost */
    bool offer_due;      /* an offer is sent at the end of this step */
    bool interrupted;    /* the attempt failed for another reason than silence */
    uint64_t acked;      /* bytes that have arrived */
    uint64_t next;       /* the next byte to be read and sent */
    uint64_t read_token; /* of its outstanding CHUNK_READ; 0: none */
    uint64_t heard_us;   /* the last response, or the offer */
    uint64_t timeout_us; /* how long silence may last before a new attempt */
};

struct raft_peer {
    struct raft_id id;
    bool voter;
    bool granted;  /* its vote or pre-vote in the present campaign */
    bool unsure;   /* that vote counts only if all voters grant theirs */
    bool behind;   /* unsure, and those are the voters of the previous configuration */
    bool departed; /* removed, but still being informed of that; counts in no quorum */
    uint64_t departed_until_us;

    enum raft_progress progress;
    raft_index next;      /* nextIndex: the next entry to send, above match */
    raft_index match;     /* matchIndex: up to here its log is the leader's, and durable */
    uint64_t match_round; /* the newest heartbeat round when `match` last increased */
    bool forgot;          /* it lost entries acknowledged in this term; counts in no quorum */
    uint64_t forgot_us;   /* when the loss was detected */
    bool paused; /* probing: an append is in flight, or nothing may be sent until it answers */
    bool send_heartbeat;       /* at the end of this step */
    uint64_t round;            /* the newest heartbeat round that it has echoed */
    uint64_t answered_us;      /* when it last answered in this term; 0: never */
    uint64_t contact_us;       /* answered_us, or a later sign of life (slow_link.c) */
    enum raft_fitness fitness; /* as in its last response */
    uint64_t longest_write_us; /* as in its last response */
    uint64_t ignored_us;    /* when it last failed to take over leadership in this term; 0: never */
    raft_index commit_sent; /* the newest commit index it was told */
    bool eager;             /* it wants to hear of commits at once */
    uint64_t log_read_token; /* of its outstanding READ_LOG; 0: none */
    uint64_t lease_until_us; /* it supports no other candidate until then; 0: no promise */
    struct raft_catch_up catch_up;

    struct raft_flight *flights; /* oldest first */
    size_t flight_count, flight_capacity;
    size_t flight_bytes;
    struct raft_sending sending;
    bool returning; /* it has installed a snapshot, so the log after that must be kept for it */
};

struct raft_peers {
    struct raft_peer *peers; /* in the configuration's order; the departed come last */
    size_t count;
    uint64_t configuration_changes;  /* the log's count when the peers were last renewed */
    struct raft_peer_status *status; /* the array that raft_status returns */
};

/* A waiting read: this server's, with the owner's context, or another server's, with its request's
 * identity. */
struct raft_context {
    uint64_t number;
    struct raft_id from; /* empty for the owner's reads */
};
struct raft_contexts {
    struct raft_context *contexts;
    size_t count, capacity;
};

/* Reads at a leader (reads.c). A read is confirmed by any round that began after it. */
#define RAFT_ROUNDS_KEPT 32
struct raft_reads {
    uint64_t round; /* the newest round; numbers increase while the process runs */
    /* when the newest rounds began, by their number modulo the size */
    uint64_t began_us[RAFT_ROUNDS_KEPT];
    uint64_t asked_round;         /* the round that confirms `asked` */
    raft_index index;             /* the reads of that round are answered from this index */
    struct raft_contexts asked;   /* the reads that wait for asked_round */
    struct raft_contexts waiting; /* the reads that wait for the next round */
};

/* Reads at a follower, which asks its leader for an index. */
struct raft_asking_read {
    uint64_t context;
    uint64_t request; /* the identity of the first request that is sent after the read began */
    bool lease;       /* the leader's lease may confirm the read */
};
struct raft_asking {
    uint64_t identity;              /* of the newest request; 0 if no read is waiting */
    uint64_t since_us;              /* the leader has confirmed no read since then */
    uint64_t again_us;              /* when the next request is sent, or the newest is repeated */
    struct raft_asking_read *reads; /* oldest first */
    size_t count, capacity;
};

/* The voters among which a leader chooses the target of a transfer. */
enum raft_successors {
    RAFT_SUCCESSORS_ALL,        /* the leader must step down */
    RAFT_SUCCESSORS_ACCEPTABLE, /* the owner has asked for a transfer */
    RAFT_SUCCESSORS_FITTER,
};

/* A transfer of leadership that is under way. */
struct raft_transfer {
    struct raft_id target; /* empty if no transfer is under way */
    uint64_t resend_us;    /* when TIMEOUT_NOW is sent again, if the target has the whole log */
    uint64_t deadline_us;
    uint64_t next_us;                /* when another voter replaces the target; 0: never */
    enum raft_successors successors; /* the voters that may replace it */
};

/* An early election: the server believes that there is no leader, and does not wait for its timeout
 * (election.c). */
struct raft_early_election {
    bool just_started;    /* it has met neither a leader nor a candidate since its start */
    uint64_t campaign_us; /* when it asks for pre-votes */
    uint64_t until_us;    /* after that only the election timeout counts */
};

/* What a follower tracks about its leader, in the present term only. */
struct raft_following {
    raft_index verified;   /* the leader's log and this one agree up to here */
    bool ack_due;          /* some entries are not durable yet: the response waits for PERSISTED */
    raft_index prev_index; /* of the newest append; responses echo it */
    uint64_t round;        /* the newest heartbeat round heard; responses echo it */
    uint64_t message_us;   /* when the last complete message of the leader arrived */
};

/* The snapshots that can be read: the newest, and older ones that are being sent (snapshot.c). */
struct raft_snapshots {
    /* ascending, the newest last; their configurations are owned */
    struct raft_snapshot_meta *metas;
    size_t count;
    uint64_t token;       /* of the last CHUNK_READ, CHUNK_WRITE or SNAPSHOT_INSTALL */
    uint64_t attempt;     /* the number of the last attempt to send a snapshot */
    raft_index keep_from; /* entries before this index may be removed; 0 if not given */
};

/* A snapshot being received from the leader of a term (install.c). */
struct raft_incoming {
    struct raft_snapshot_meta meta; /* its configuration is owned; index 0: none */
    struct raft_id from;
    raft_term leader_term;
    uint64_t attempt;     /* the leader's newest attempt */
    uint64_t offer_token; /* of the CHUNK_WRITE that asked how much has been written */
    bool asking;          /* that CHUNK_WRITE has not been answered */
    uint64_t given;       /* bytes handed to the disk */
    bool complete;        /* all bytes are written, and the log is frozen */
    uint64_t token;       /* of the SNAPSHOT_INSTALL; 0: not emitted yet */
};

/* The memory that effects point into. It is valid until the next step. */
struct raft_arena {
    struct raft_effect *effects;
    size_t count, capacity;
    struct raft_entry *entries; /* from LOG_READ, on their way into an append; with references */
    size_t entry_count;
    /* a payload that a message or CHUNK_WRITE points to, with a reference */
    struct raft_entry chunk;
};

/* What the last effects reported to the owner. */
struct raft_emitted {
    bool role_emitted;
    struct raft_role_state role_state;
    uint64_t configuration_changes;
    raft_index applied;   /* APPLY was emitted up to here */
    uint64_t deadline_us; /* 0 if there is none, or it has passed */
    raft_index snapshot_from;
};

/* "State" in Figure 2, with the paper's names in the comments. */
struct raft {
    struct raft_id id;
    uint64_t incarnation; /* 0: unknown, and not checked */
    struct raft_settings settings;
    bool (*is_last_choice)(const struct raft_server *server); /* from the START event */
    uint8_t (*own_flags)(const struct raft_configuration *);  /* from the START event */
    struct random random;
    bool started;
    uint64_t now_us;
    struct raft_condition condition; /* from the last event */
    struct error *error; /* receives the message of a failure during a step; may be null */

    /* persistent on all servers, by way of the gate */
    struct raft_hard_state hard_state; /* currentTerm, votedFor */
    struct raft_log log;               /* log[] */
    struct raft_gate gate;
    struct raft_position dropped; /* see raft_durable; the store keeps it durable */

    /* volatile on all servers */
    raft_index commit_index;        /* commitIndex */
    raft_index applied_index;       /* lastApplied */
    raft_index stored_commit_index; /* the commit index that the disk remembered at the start */
    enum raft_role role;            /* assigned in election.c only */
    struct raft_id leader;          /* of this term; "" while unknown */
    struct raft_following following;
    struct raft_peers peers; /* everyone else in the effective configuration */
    struct raft_snapshots snapshots;
    struct raft_incoming incoming;
    struct raft_asking asking;
    struct raft_early_election early;
    bool own_vote;            /* its own vote counts: it is durable, or only a pre-vote */
    bool awaits_late_votes;   /* a pre-candidate whose campaign in this term has timed out */
    bool removed_granted;     /* the voter whose removal is not committed has granted its vote */
    bool by_transfer;         /* the candidate got TIMEOUT_NOW, so voters accept it at once */
    uint64_t silent_until_us; /* no voting until then, because of a promise before a restart */
    /* the leader's last message or sign of life, while `leader` is another server */
    uint64_t heard_us;
    uint64_t waiting_since_us;    /* the election timeout runs from here */
    uint64_t election_timeout_us; /* drawn at random for each wait */
    uint64_t voted_us;            /* when this server last voted */
    uint64_t vote_write_us;       /* how long that vote took to become durable */
    uint64_t slow_until_us;       /* a link counts as slow until then (slow_link.c) */
    uint64_t ask_again_us;        /* (pre-)candidate: repeats its requests then */

    /* volatile on leaders; nextIndex[] and matchIndex[] are in peers */
    raft_index term_start; /* index of this term's NOOP */
    uint64_t leader_since_us;
    uint64_t heartbeat_due_us;
    uint64_t quorum_check_us; /* when contact with a quorum is next checked */
    uint64_t commit_push_us;  /* idle followers are told of a new commit then; 0: nothing to tell */
    raft_index settled_index; /* entries up to here are committed and durable here */
    size_t uncommitted_bytes; /* of the entries in memory after settled_index */
    struct raft_reads reads;
    struct raft_transfer transfer;
    bool lease_forgone;       /* a server was told to campaign in this term */
    uint64_t fitter_since_us; /* a voter has been fitter since then; 0: none is */
    uint64_t log_read_token;  /* of the last READ_LOG */

    struct raft_arena arena;
    struct raft_emitted emitted;
};

/* Handlers change the state and may emit responses. Other effects are found at the end of the
 * step. */
typedef enum error_code raft_event_handler(struct raft *raft, const struct raft_event *event);
typedef enum error_code raft_message_handler(struct raft *raft, const struct raft_message *message);

/* All functions that return a deadline return 0 if there is none. */

/* ---- raft.c: effects ---- */
/* Adds an effect and returns it. The pointer is valid only until the next call. */
struct raft_effect *raft_emit(struct raft *raft, enum raft_effect_type type);
void raft_send(struct raft *raft, const struct raft_message *message);
struct raft_message raft_message_to(const struct raft *raft, enum raft_message_type type,
                                    const struct raft_id *to);
/* These two functions keep entries or a chunk alive for this step's messages. Each may be called
 * once in a step. */
const struct raft_entry *raft_arena_entries(struct raft_arena *arena,
                                            const struct raft_entry *entries, size_t count);
struct raft_payload raft_arena_chunk(struct raft_arena *arena, const struct raft_payload *bytes);

/* ---- election.c ---- */
raft_event_handler raft_gone, raft_reached;
raft_message_handler raft_receive_request_vote, raft_receive_vote;
/* `term` is this server's or a higher one. `leader` is null if it is unknown. */
void raft_become_follower(struct raft *raft, raft_term term, const struct raft_id *leader);
bool raft_may_campaign(const struct raft *raft); /* true for a voter whose disk accepts writes */
void raft_campaign(struct raft *raft);
void raft_campaign_at_once(struct raft *raft); /* after TIMEOUT_NOW, without a pre-vote */
void raft_count_votes(struct raft *raft);
void raft_restart_election_timeout(struct raft *raft);
void raft_election_timer(struct raft *raft);
uint64_t raft_election_deadline(const struct raft *raft);
void raft_dropped_remember(struct raft *raft, struct raft_position dropped); /* called at START */
void raft_dropped_forget(struct raft *raft); /* called after each step */
void raft_lease_remember(struct raft *raft); /* called at START */
void raft_lease_promise(struct raft *raft);  /* called on hearing the leader */
/* Returns the duration of a voter's promise in microseconds, or 0 if leases are disabled. */
uint64_t raft_lease_promised(const struct raft *raft);

/* ---- follower.c ---- */
raft_message_handler raft_receive_append;
raft_message_handler raft_hear_leader; /* for any message from the leader of this or a later term */
void raft_ack_durable(struct raft *raft);              /* called after PERSISTED */
raft_index raft_known_commit(const struct raft *raft); /* the log is committed up to this index */
/* Returns CORRUPT, which stops the node: the leader has an entry of `term` where this log has a
 * committed one. */
enum error_code raft_contradicted(const struct raft *raft, raft_index index, raft_term term);

/* ---- leader.c ---- */
raft_event_handler raft_propose, raft_log_was_read, raft_unreachable;
raft_message_handler raft_receive_append_result;
/* Returns the peer with this id, or null. */
struct raft_peer *raft_peers_find(const struct raft_peers *peers, const struct raft_id *id);
/* Finds a peer that counts in quorums. Returns null for a server that has lost acknowledged
 * entries. */
const struct raft_peer *raft_peers_counted(const struct raft_peers *peers,
                                           const struct raft_id *id);
/* Forgets the appends in flight, and resumes sending at `next` in the state `progress`. */
void raft_peer_restart(struct raft_peer *peer, enum raft_progress progress, raft_index next);
void raft_begin_leadership(struct raft *raft);
void raft_end_leadership(struct raft *raft);
uint8_t raft_own_flags(const struct raft *raft); /* for an entry that the core itself makes */
/* Appends an entry to the leader's log, and assigns its term, index and chain. */
void raft_append_own(struct raft *raft, struct raft_entry *entry);
void raft_replicate(struct raft *raft);     /* sends what every peer may be sent */
void raft_heartbeat_all(struct raft *raft); /* the heartbeats leave at the end of this step */
/* Records that the peer durably has the leader's log up to `match`. */
void raft_matched(struct raft *raft, struct raft_peer *peer, raft_index match);
void raft_advance_commit(struct raft *raft);
/* Returns the index up to which a server durably has the leader's log. `context` is the core. */
raft_index raft_durable_at(void *context, const struct raft_id *id);
void raft_leader_timer(struct raft *raft);
uint64_t raft_leader_deadline(const struct raft *raft);

/* ---- reads.c ---- */
raft_event_handler raft_read;
raft_message_handler raft_receive_read_index, raft_receive_read_index_result;
void raft_advance_reads(struct raft *raft);
void raft_fail_reads(struct raft *raft);
void raft_begin_round(struct raft *raft); /* appends carry a new round number from now on */
void raft_lease_answered(struct raft *raft, struct raft_peer *peer,
                         const struct raft_append_result *result);
uint64_t raft_lease_until(const struct raft *raft);     /* 0: the server has no lease */
void raft_asking_timer(struct raft *raft);              /* only while a READ_INDEX is outstanding */
uint64_t raft_asking_deadline(const struct raft *raft); /* only while a READ_INDEX is outstanding */
void raft_reads_deinit(struct raft *raft);

/* ---- membership.c ---- */
raft_event_handler raft_configure;
bool raft_configuration_pending(const struct raft *raft); /* it is uncommitted or joint */
/* Takes the leader's next step after a configuration is committed. */
void raft_follow_membership(struct raft *raft);
/* Updates the list of peers to match the effective configuration. */
void raft_follow_configuration(struct raft *raft);
void raft_peers_deinit(struct raft_peers *peers);
/* Returns the index of the last entry that may be sent to the peer. */
raft_index raft_last_for(const struct raft *raft, const struct raft_peer *peer);
/* Returns true if the end of the log is being withheld from the peer. */
bool raft_held_back(const struct raft *raft, const struct raft_peer *peer);
/* Begins a round of catching up that ends at `last`, if the peer lacks entries and no round is
 * under way. */
void raft_catch_up_begin(struct raft *raft, struct raft_peer *peer, raft_index last);
/* Called when the peer's match index has increased. */
void raft_catch_up_moved(struct raft *raft, struct raft_peer *peer);
bool raft_caught_up(const struct raft *raft, const struct raft_peer *peer);
bool raft_stuck(const struct raft *raft, const struct raft_peer *peer);

/* ---- transfer.c ---- */
raft_event_handler raft_request_transfer;
raft_message_handler raft_receive_timeout_now;
/* Sends TIMEOUT_NOW once the target has the whole log. */
void raft_advance_transfer(struct raft *raft);
/* Abandons a transfer that has timed out, or begins a transfer to a fitter server. */
void raft_transfer_timer(struct raft *raft);
uint64_t raft_transfer_deadline(const struct raft *raft);
/* Sends TIMEOUT_NOW to the best voter whose match index is at least `match`, if there is one. */
void raft_transfer_at_once(struct raft *raft, raft_index match);
/* Returns true if the peer is as fit as this leader, and has not recently ignored a transfer. */
bool raft_eligible(const struct raft *raft, const struct raft_peer *peer);

/* ---- fitness.c ---- */
enum raft_fitness raft_own_fitness(const struct raft *raft); /* as reported to other servers */
/* These two include the comparison of this leader's disk with the peer's. */
enum raft_fitness raft_leader_fitness(const struct raft *raft, const struct raft_peer *peer);
enum raft_fitness raft_peer_fitness(const struct raft *raft, const struct raft_peer *peer);
/* Returns a positive number if the peer is fitter than this leader, a negative one if it is less
 * fit, and otherwise 0. */
int raft_compare_fitness(const struct raft *raft, const struct raft_peer *peer);
/* Returns the time to add to a deadline that depends on a disk whose writes take `write_us`. It is
 * 0 unless that disk is slow. */
uint64_t raft_disk_allowance_us(const struct raft *raft, uint64_t write_us);
/* Returns that time for the faster of this leader's disk and the peer's. */
uint64_t raft_shared_allowance_us(const struct raft *raft, const struct raft_peer *peer);

/* ---- slow_link.c ---- */
raft_event_handler raft_arriving;
raft_message_handler raft_receive_receiving;
/* Returns true if a message of this type should currently overtake data. */
bool raft_is_urgent(const struct raft *raft, enum raft_message_type type);
/* Sends an additional heartbeat that overtakes data. Does nothing unless a link is slow. */
void raft_send_urgent_heartbeat(struct raft *raft, const struct raft_peer *peer);

/* ---- snapshot.c ---- */
raft_event_handler raft_snapshot_taken;
void raft_snapshots_deinit(struct raft_snapshots *snapshots);
/* Records a copy of `meta` as the newest snapshot. */
void raft_snapshots_add(struct raft *raft, const struct raft_snapshot_meta *meta);
const struct raft_snapshot_meta *raft_snapshots_newest(const struct raft *raft); /* null: none */
/* `index` must be that of the newest snapshot, or of one that is being sent. */
const struct raft_snapshot_meta *raft_snapshots_find(const struct raft *raft, raft_index index);
void raft_compact(struct raft *raft);

/* ---- install.c ---- */
raft_event_handler raft_chunk_was_read, raft_chunk_was_written, raft_snapshot_was_installed,
    raft_snapshot_failed;
raft_message_handler raft_receive_install_snapshot, raft_receive_snapshot_result;
/* Begins or continues sending a snapshot to the peer. */
void raft_send_snapshot(struct raft *raft, struct raft_peer *peer);
void raft_sending_interrupted(struct raft *raft, struct raft_peer *peer);
void raft_sending_done(struct raft_peer *peer); /* the peer can continue from the log */
/* Returns true if the peer has been silent for so long that nothing is kept for it any more. */
bool raft_peer_gone(const struct raft *raft, const struct raft_peer *peer);
void raft_install(struct raft *raft); /* emits SNAPSHOT_INSTALL once no write is outstanding */
void raft_incoming_forget(struct raft_incoming *incoming);

/* ---- helpers ---- */
static inline raft_index raft_min(raft_index a, raft_index b)
{
    return a < b ? a : b;
}
static inline raft_index raft_max(raft_index a, raft_index b)
{
    return a > b ? a : b;
}
static inline uint64_t raft_min_deadline(uint64_t a, uint64_t b) /* 0 stands for no deadline */
{
    return a == 0 || b == 0 ? raft_max(a, b) : raft_min(a, b);
}
static inline bool raft_is_self(const struct raft *raft, const struct raft_id *id)
{
    return raft_id_equal(&raft->id, id);
}
static inline bool raft_transferring(const struct raft *raft)
{
    return !raft_id_none(&raft->transfer.target);
}
static inline bool raft_reads_wait(const struct raft *raft)
{
    return raft->reads.asked.count > 0 || raft->reads.waiting.count > 0;
}
/* While a snapshot is about to replace the log, the log accepts no entries, and the server does not
 * campaign. So the owner's transaction and the core's memory change the same log in the same
 * way. */
static inline bool raft_log_frozen(const struct raft *raft)
{
    return raft->incoming.complete;
}

#endif
