/*
 * The Raft core: the protocol as a pure function of its events. It uses no I/O, clock, threads or
 * global variables, and its only randomness comes from the seed that it is started with. The same
 * code runs in production and in the simulator. The code that calls the core and carries out its
 * effects is called its owner.
 *
 * The contract:
 * - Every effect may be carried out at once, in the order given. The core holds back the messages
 *   that must wait until something is durable (votes, vote requests, append results) and releases
 *   them on PERSISTED, so the owner cannot send them early.
 * - Writes are numbered. PERSISTED n reports that every write up to n is durable. After a
 *   truncation, the completion of an earlier write does not make the replaced indexes durable. The
 *   leader sends entries while its own disk writes them (Ongaro §10.2.1), and counts itself only as
 *   far as they are durable.
 * - An event is borrowed for the call, but the core takes its own reference to each payload that it
 *   keeps. Effects point into the core's arena and are valid until the next call of raft_step.
 * - The term, the vote and the log are durable. The role, the leader, the commit index and the
 *   followers' progress are volatile, and are rebuilt after a start.
 * - Snapshots are the owner's files. The core says what to read, write, install and delete, and
 *   never holds more than a chunk. This folder's README.md lists what the owner does for each
 *   effect.
 */
#ifndef MOONCLAVE_RAFT_RAFT_H
#define MOONCLAVE_RAFT_RAFT_H

#include "base/error.h"
#include "raft/types/configuration.h"
#include "raft/types/types.h"

struct raft; /* one server's core */

struct raft_settings {
    uint64_t election_timeout_us; /* each timeout is random, from 1 to 2 times this */
    uint64_t heartbeat_us;
    uint64_t disk_retry_us;
    size_t append_bytes_max;
    size_t append_window; /* messages in flight per follower while replicating; one while probing */
    size_t uncommitted_bytes_max;
    size_t log_cache_bytes_max;
    /* Allows the leader to answer reads under its lease. Voters then keep their promise to a leader
     * even across a new term or a restart, because that leader's lease relies on it. */
    bool leases;
    /* The maximum error of any server's clock rate, in parts per million. It shortens the lease. */
    uint32_t clock_drift_ppm;
    size_t snapshot_chunk_bytes; /* of a snapshot in one message */
    size_t snapshot_window;      /* chunks in flight per follower */
    size_t trailing_entries;     /* kept in the log before a snapshot's end, for slow followers */
    /* The owner is short of disk space, so no older snapshot and no log is kept for a follower that
     * is catching up. Such a follower gets the newest snapshot instead. */
    bool keeps_nothing;
    /* The log up to this index is removed despite trailing_entries, as soon as a snapshot covers it
     * and every follower that still answers has it. 0: none. */
    raft_index purge_index;
    /* Keep offering the same snapshot even if a newer one exists, because a follower is preparing
     * to receive it. */
    bool holds_offers;
    /* A server whose writes take this long may be too slow to be the leader. 0 disables the
     * check. */
    uint64_t slow_write_us;
};

/* ---- events ---- */

enum raft_event_type {
    RAFT_EVENT_START, /* must be the first event, and occurs once */
    RAFT_EVENT_TIMER, /* the last DEADLINE has passed; harmless when early */
    RAFT_EVENT_RECEIVE,
    RAFT_EVENT_PROPOSE,
    RAFT_EVENT_READ,
    RAFT_EVENT_PERSISTED,
    /* The disk is full: this write and every later outstanding write were rolled back. */
    RAFT_EVENT_PERSIST_REJECTED,
    RAFT_EVENT_LOG_READ,    /* answers READ_LOG */
    RAFT_EVENT_APPLIED,     /* the machine has applied up to index */
    RAFT_EVENT_UNREACHABLE, /* the connection to a peer broke: messages may be lost */
    /* A peer has closed its connections and refuses new ones. It may still be alive. */
    RAFT_EVENT_GONE,
    RAFT_EVENT_REACHED, /* a new connection to a peer is ready for messages */
    /* A message from a peer is arriving slowly, and delays that peer's later messages. */
    RAFT_EVENT_ARRIVING,
    RAFT_EVENT_CONFIGURE, /* a change of membership, at the leader */
    RAFT_EVENT_TRANSFER,  /* a transfer of leadership, at the leader */
    /* The owner's snapshot at an applied index is complete and synced, and the node would start
     * from it, so the log before it may be removed. Ignored unless it is the newest snapshot. */
    RAFT_EVENT_SNAPSHOT_TAKEN,
    RAFT_EVENT_CHUNK_READ,         /* answers CHUNK_READ */
    RAFT_EVENT_CHUNK_WRITTEN,      /* answers CHUNK_WRITE */
    RAFT_EVENT_SNAPSHOT_INSTALLED, /* answers SNAPSHOT_INSTALL: durable */
    /* CHUNK_WRITE or SNAPSHOT_INSTALL failed, because the disk is full or the data is damaged. */
    RAFT_EVENT_SNAPSHOT_FAILED,
};

/* How a read is confirmed. Both modes are linearizable. Without a valid lease, LEASE works like
 * ROUND. */
enum raft_read_mode {
    RAFT_READ_ROUND, /* by a quorum that answers a round begun after the read (Ongaro §6.4) */
    RAFT_READ_LEASE, /* at once, while the leader's lease holds (§6.4.1) */
};

/* Why a change of membership was rejected. Nothing was appended. */
enum raft_rejection {
    RAFT_REJECTION_NONE,
    RAFT_REJECTION_NOT_LEADER,
    RAFT_REJECTION_DISK_FULL,
    RAFT_REJECTION_PENDING, /* another change is not committed yet, or still needs two majorities */
    /* The leader has not committed an entry of its term yet (Ongaro 2015). Try again soon. */
    RAFT_REJECTION_TOO_EARLY,
    RAFT_REJECTION_TRANSFER, /* leadership is being transferred */
    RAFT_REJECTION_STALE,    /* the configuration has changed since: read it again */
    /* An id is invalid, duplicated or out of order, a server lacks an address or an incarnation, or
     * a server has the role LEAVING. */
    RAFT_REJECTION_MALFORMED,
    RAFT_REJECTION_NO_VOTERS, /* no voter would be left */
    RAFT_REJECTION_NO_CHANGE,
    RAFT_REJECTION_INCARNATION, /* a known id with another incarnation: remove it, then add it */
    /* a new voter is not a learner that has caught up (`forced` skips this check) */
    RAFT_REJECTION_NOT_CAUGHT_UP,
};

/*
 * CONFIGURE. `wanted` is the whole new configuration: servers that are voters or learners, sorted
 * by id; its `previous` and `outgoing` are ignored. Adding or removing one voter takes one step
 * (Ongaro §4.1). If several voters change at once, the core goes through a joint configuration
 * (§4.3), and the leader at that time appends the final one automatically.
 *
 * After OK the change is entry `index` of `term`. As with a proposal, it is committed once that
 * index is applied with that term, and has failed if that index is applied with another term. Until
 * then the outcome is unknown. A joint change is decided when its joint entry is committed, and
 * complete when the next configuration is.
 */
struct raft_configure {
    raft_index expected; /* in: the index of the configuration it replaces (compare-and-set) */
    const struct raft_configuration *wanted;
    bool forced;                   /* in: new voters need not have caught up */
    uint64_t time_ms;              /* in: the entry's time */
    raft_index index;              /* out */
    raft_term term;                /* out */
    enum raft_rejection rejection; /* out: the reason, when the step does not return OK */
};

/* What the owner knows about this server's fitness to lead (fitness.c). All zero means fit. */
struct raft_condition {
    enum raft_fitness fitness;  /* without regard to the speed of the disk */
    uint64_t pending_write_us;  /* how long the disk has had work without completing any */
    uint64_t longest_write_us;  /* of the recent writes, including a pending one */
    uint64_t shortest_write_us; /* of the last few writes; 0 unless one has just ended */
};

struct raft_event {
    enum raft_event_type type;
    uint64_t now_us; /* never less than in the previous event */
    struct raft_condition condition;
    /* SNAPSHOT_TAKEN: entries before this index may be removed despite trailing_entries; or 0. */
    raft_index keep_from;
    union {
        struct {
            const struct raft_durable *durable;
            uint64_t seed;
            /* This server's incarnation. A configuration that lists its id with another incarnation
             * refers to an earlier server. 0 disables the check. */
            uint64_t incarnation;
            /* Returns true for a server that should take over only if no other is as fit. It may
             * look only at its argument. May be null. */
            bool (*is_last_choice)(const struct raft_server *server);
            /* Returns the flags of an entry that the core itself makes under this configuration:
             * the first entry of a term, or the next configuration. It may look only at its
             * argument. May be null. */
            uint8_t (*own_flags)(const struct raft_configuration *configuration);
        } start;
        const struct raft_message *message; /* RECEIVE; message->to is this server */
        /* PROPOSE: the caller sets type, flags, time_ms, seed, session, sequence and payload; the
         * core assigns term, index and chain, and may raise time_ms so that timestamps never
         * decrease */
        struct {
            /* Accepted or rejected as a whole. The core writes the assigned fields back. */
            struct raft_entry *entries;
            size_t entry_count;
        } propose;
        struct { /* READ: answered by READ_READY or READ_FAILED with context, once */
            uint64_t context;
            enum raft_read_mode mode;
            /* a follower may ask its leader for an index; otherwise the read fails at once */
            bool ask;
        } read;
        uint64_t persisted; /* PERSISTED, PERSIST_REJECTED: the write's sequence number */
        struct {
            uint64_t token;
            /* The entries from `first` on, as many as fit. None if they have left the log. */
            const struct raft_entry *entries;
            size_t entry_count;
        } log_read;
        raft_index applied;
        struct raft_id peer;              /* UNREACHABLE, GONE, REACHED, ARRIVING */
        struct raft_configure *configure; /* CONFIGURE: written back */
        struct raft_id target;            /* TRANSFER: a voter, or "" to let the core choose */
        /* SNAPSHOT_TAKEN: the metadata that raft_snapshot_prepare began. */
        const struct raft_snapshot_meta *snapshot;
        struct {
            uint64_t token; /* copied from the effect; a late event is harmless */
            /* CHUNK_READ: the bytes from the requested offset on; empty if they cannot be read. */
            struct raft_payload bytes;
            uint64_t offset; /* CHUNK_WRITTEN: all bytes before it have been written */
        } chunk;             /* CHUNK_READ, CHUNK_WRITTEN, SNAPSHOT_INSTALLED, SNAPSHOT_FAILED */
    };
};

/* ---- effects ---- */

enum raft_role { RAFT_FOLLOWER, RAFT_PRE_CANDIDATE, RAFT_CANDIDATE, RAFT_LEADER };
/* "follower", "pre-candidate", "candidate", "leader" */
const char *raft_role_name(enum raft_role role);

enum raft_effect_type {
    /* Write to the disk, and later report PERSISTED or PERSIST_REJECTED with the sequence number.
     * After any other failure of a write or a sync the process must stop, without asking the
     * core. */
    RAFT_EFFECT_PERSIST,
    RAFT_EFFECT_SEND, /* best effort: may be lost */
    /* Apply the entries from `first` to `last`, which are committed and durable on this server.
     * Each entry is emitted once, in order. */
    RAFT_EFFECT_APPLY,
    /* Read entries from `first` on, up to `last` and max_bytes but at least one entry, and answer
     * with LOG_READ. */
    RAFT_EFFECT_READ_LOG,
    RAFT_EFFECT_READ_READY,    /* the state at `index` or later answers the read linearizably */
    RAFT_EFFECT_READ_FAILED,   /* this server cannot confirm the read: ask another */
    RAFT_EFFECT_ROLE,          /* role, term or known leader changed */
    RAFT_EFFECT_CONFIGURATION, /* the effective configuration changed (on append, on truncation) */
    /* Raise TIMER at this time, replacing any earlier DEADLINE. The effect is emitted only if the
     * new time is earlier than the pending one, so a TIMER may find nothing to do and only set the
     * next deadline. */
    RAFT_EFFECT_DEADLINE,
    /* This leader has begun a transfer to a fitter voter: tell the operator. */
    RAFT_EFFECT_HAND_OVER,
    /* The target did not take over in time, and this server remains the leader. */
    RAFT_EFFECT_TRANSFER_FAILED,
    /* a follower has lost entries that it acknowledged in this term: tell the operator */
    RAFT_EFFECT_FORGOT,
    RAFT_EFFECT_CHUNK_READ, /* answer with CHUNK_READ: at least one byte, at most max_bytes */
    /* Write a chunk, and answer with CHUNK_WRITTEN or SNAPSHOT_FAILED. If the chunk is empty, keep
     * the part of this snapshot that has been written, delete any other partial snapshot, and
     * report the size. Otherwise append the bytes if they continue the written part, discard them
     * if not, and report the offset. */
    RAFT_EFFECT_CHUNK_WRITE,
    /* The whole snapshot has been written. Sync it. Then, in one transaction, make it the snapshot
     * that this node starts from, and replace the log with an empty log that follows it. Answer
     * with SNAPSHOT_INSTALLED or SNAPSHOT_FAILED. Restore the machine from it before any later
     * APPLY */
    RAFT_EFFECT_SNAPSHOT_INSTALL,
    /* the log up to up_to, and snapshots before snapshot_from, may be removed at any time */
    RAFT_EFFECT_COMPACT,
};

/* A server's role, its term, and the leader that it knows. */
struct raft_role_state {
    enum raft_role role;
    raft_term term;
    struct raft_id leader; /* "": unknown */
};

struct raft_effect {
    enum raft_effect_type type;
    union {
        /* Valid until its completion is reported: the core keeps the entries and payloads alive. */
        struct raft_persist persist;
        /* SEND: to message.to; append entries valid until the next step only */
        struct raft_message message;
        struct {
            raft_index first, last;
        } apply;
        struct {
            uint64_t token;
            raft_index first, last;
            size_t max_bytes;
        } read_log;
        struct {
            uint64_t context;
            raft_index index;
        } read;
        struct raft_role_state role;
        struct {
            raft_index index;
            /* the core's; valid until the next step */
            const struct raft_configuration *configuration;
        } configuration;
        uint64_t deadline_us;
        struct raft_id target; /* TRANSFER_FAILED */
        struct {
            struct raft_id target;
            enum raft_fitness reason;
        } hand_over;
        struct {
            struct raft_id peer;
            raft_index acknowledged; /* it had acknowledged entries up to here */
            raft_index last;         /* and now says that its log ends here */
        } forgot;
        struct {
            uint64_t token;
            /* Its configuration, like `bytes` below, is valid until the next step. */
            struct raft_snapshot_meta snapshot;
            uint64_t offset;
            size_t max_bytes;          /* CHUNK_READ */
            struct raft_payload bytes; /* CHUNK_WRITE */
            bool last;                 /* CHUNK_WRITE: they end the snapshot */
        } chunk; /* CHUNK_READ, CHUNK_WRITE, SNAPSHOT_INSTALL (token and snapshot) */
        struct {
            raft_index up_to, snapshot_from;
        } compact;
    };
};

struct raft_effects {
    const struct raft_effect *effects;
    size_t count;
};

/* ---- calls ---- */

/* Makes a core, which the caller frees with raft_free. `id` must be valid. The first event must be
 * START. */
struct raft *raft_new(const char *id, const struct raft_settings *settings);
void raft_free(struct raft *raft); /* drops every payload reference */
/* Changes the settings between two steps. New limits and sizes apply from the next step on.
 * Timeouts, append_bytes_max, leases and clock drift cannot change: pass the same values. */
void raft_adjust(struct raft *raft, const struct raft_settings *settings);

/*
 * Processes one event, and fills in the effects that the owner must carry out. Returns:
 * - OK, if the event was handled.
 * - For PROPOSE: NOT_LEADER, OVERLOADED (too many uncommitted bytes), DISK_FULL, or UNAVAILABLE
 *   (leadership is being transferred; try again, here or on another server, after ROLE or
 *   TRANSFER_FAILED). Nothing was appended.
 * - For CONFIGURE: NOT_LEADER, DISK_FULL, UNAVAILABLE (try again soon), CONFLICT (`expected` is
 *   stale) or BAD_REQUEST. Nothing was appended, and configure->rejection gives the reason.
 * - For TRANSFER: NOT_LEADER, UNAVAILABLE (the target is less fit than this leader, no voter is
 *   suitable, or a transfer is under way) or NOT_FOUND (the target is not another voter).
 * - CORRUPT, if the input contradicts committed entries or the hash chain. The node must stop.
 *
 * Even after an error there may be effects that must be carried out, such as a DEADLINE.
 */
enum error_code raft_step(struct raft *raft, const struct raft_event *event,
                          struct raft_effects *effects, struct error *error);

/* Returns the entry at an index while it is in memory (the tail), or null if it must be read from
 * the disk. An unapplied entry is in memory unless it was received before the start, or the
 * backlog is long. Borrowed until the next step. */
const struct raft_entry *raft_entry_at(const struct raft *raft, raft_index index);

/* What a peer is in the effective configuration. */
enum raft_membership {
    RAFT_MEMBERSHIP_VOTER,
    RAFT_MEMBERSHIP_LEARNER,
    RAFT_MEMBERSHIP_LEAVING,  /* an outgoing voter: the next configuration drops it */
    RAFT_MEMBERSHIP_DEPARTED, /* removed, but the leader still sends it that entry */
};
struct raft_peer_status {
    struct raft_id id;
    enum raft_membership membership;
    const char *progress; /* "probe", "replicate", "snapshot" */
    raft_index match, next;
    size_t in_flight;
    uint64_t contact_us; /* its last response or sign of life; 0: never in this term */
    /* Catching up in rounds (Ongaro §4.2.1), in this leader's term. */
    uint64_t rounds;   /* completed rounds */
    uint64_t round_us; /* how long the last one took */
    /* the last round took less than an election timeout, and the peer still answers */
    bool caught_up;
    bool stuck;  /* it lacks entries, but has accepted none for several election timeouts */
    bool forgot; /* it has lost entries that it acknowledged in this term: it counts in no quorum */
    enum raft_fitness fitness; /* as it has reported, or by its disk compared with the leader's */
    bool eligible; /* it is as fit as the leader, and has not recently ignored a transfer */
    raft_index snapshot_index; /* of the snapshot being sent to it; 0: none */
    uint64_t snapshot_offset;  /* bytes that have arrived */
    uint64_t snapshot_size;
};
struct raft_status {
    struct raft_id id;
    enum raft_role role;
    raft_term term;
    struct raft_id vote;
    struct raft_id leader;
    raft_index snapshot_index; /* of the newest; 0: none */
    raft_term snapshot_term;
    /* of the leader's snapshot that is being received or installed; 0: none */
    raft_index installing_index;
    raft_index first_index; /* of the log: at most snapshot index + 1 */
    raft_index last_index;
    raft_term last_term;
    raft_index commit_index;
    raft_index stored_commit_index; /* the commit index that the disk remembered at the start */
    /* as in raft_durable, until the log has reached that position again */
    struct raft_position dropped;
    raft_index applied_index; /* as reported by APPLIED */
    raft_index durable_index;
    uint64_t persist_sequence; /* of the last PERSIST */
    size_t uncommitted_bytes;
    size_t tail_bytes;
    bool disk_full;
    raft_index configuration_index;
    const struct raft_configuration *configuration;
    bool configuration_pending;     /* not committed here, or joint: no other change is accepted */
    struct raft_id transfer_target; /* "": no transfer is under way */
    uint64_t lease_until_us;        /* of a leader; 0: none */
    /* of a leader: all other servers, in the configuration's order */
    const struct raft_peer_status *peers;
    size_t peer_count;
};
/* Fills in the core's current state, for status reports, metrics and the simulator. Pointers are
 * valid until the next step. */
void raft_status(const struct raft *raft, struct raft_status *status);
size_t raft_uncommitted_bytes(const struct raft *raft); /* of a leader's proposals */

/* Begins the metadata of a snapshot at an applied index, not before the newest snapshot. Sets
 * index, term, chain (0 when only the disk knows it: take it from the entry applied) and
 * configuration_index. The configuration's bytes go into *configuration, and meta->configuration
 * points to them. The owner sets hashes and size. */
void raft_snapshot_prepare(const struct raft *raft, raft_index index,
                           struct raft_snapshot_meta *meta, struct buffer *configuration);

/* Returns the effective configuration: the newest in the log, which determines every quorum. */
const struct raft_configuration *raft_effective(const struct raft *raft);

/* Returns the configuration that was in effect at an applied index, not before the newest snapshot.
 * It is valid until the next step. */
const struct raft_configuration *raft_configuration_at(const struct raft *raft, raft_index index);

/* Copies the newest runs of the log's terms, ascending, at most count_max of them. Returns their
 * number. */
size_t raft_log_terms(const struct raft *raft, struct raft_term_run *runs, size_t count_max);

/* Returns the log's chain at an index, or 0 if only the disk knows it. The chain of a term's first
 * entry stays known if this process has appended that entry. */
uint64_t raft_log_chain(const struct raft *raft, raft_index index);

/* Returns the log's term at an index, or 0 if it is not in the log (before the snapshot, past the
 * end). */
raft_term raft_log_term(const struct raft *raft, raft_index index);

#endif
