/*
 * Raft's data types, shared by the core, the store, the wire protocol and the host. They are plain
 * data. Of the headers in this folder, `store` and `protocol` may include only this one and those
 * that define encodings: entry.h, configuration.h and snapshot_meta.h.
 *
 * Times are in microseconds on this node's monotonic clock (`_us`), or milliseconds on the
 * replicated one (`time_ms`).
 */
#ifndef MOONCLAVE_RAFT_TYPES_TYPES_H
#define MOONCLAVE_RAFT_TYPES_TYPES_H

#include "base/buffer.h"
#include "base/error.h"
#include "base/fields.h"
#include "raft/types/identity.h"
#include "raft/types/provenance.h"

#include <stdint.h>
#include <string.h>

typedef uint64_t raft_term;
typedef uint64_t raft_index; /* the first entry has index 1; 0 is before the log */

struct raft_id {
    char text[ID_MAX + 1]; /* the empty string means no server */
};

static inline bool raft_id_equal(const struct raft_id *a, const struct raft_id *b)
{
    size_t i = 0; /* ids are short: a call of strcmp costs more than this loop */
    while (a->text[i] == b->text[i] && a->text[i] != '\0')
        i++;
    return a->text[i] == b->text[i];
}
struct raft_id raft_id_of(const char *text); /* asserts id_valid or "" */
static inline bool raft_id_none(const struct raft_id *id)
{
    return id->text[0] == 0;
}

/* ---- entries ---- */

/* The numbers of all enums in this file are stored or sent, and must not change. */
enum raft_entry_type {
    RAFT_NOOP = 0,          /* payload: none, or a noop_kind of replicated/replica/replica.h */
    RAFT_CONFIGURATION = 1, /* payload: raft/types/configuration.h */
    RAFT_INIT = 2, /* payload: replicated/replica/system.h: level, settings, bundle, config */
    RAFT_DEPLOY = 3,
    RAFT_COMMAND = 4, /* payload: [name, arguments] */
    /* payload: session_body_write (replicated/request/request.h); `session`: its id */
    RAFT_SESSION = 5,
    /* payload: replicated/replica/system.h: {name: value} of the changed settings */
    RAFT_SETTINGS = 6,
    RAFT_SKIP = 7,
    RAFT_RESTORE = 8, /* payload: replicated/replica/restore.c: a part of a backup being restored */
    RAFT_REWIND = 9,  /* payload: replicated/replica/clock.c: the replicated time is set back */
    /* no payload; node/host/entries/purge.c: deleted data is removed from the disks */
    RAFT_PURGE = 10,
    RAFT_LEVEL = 11, /* payload: replicated/replica/app.c: the compatibility level is raised */
};
#define RAFT_ENTRY_TYPES 12

/* Flags of an entry (the bit values are stored, and must not change). */
#define RAFT_ENTRY_KEYED 1 /* COMMAND: (session, sequence) is the hash of an idempotency key */
/* COMMAND, SESSION: `provenance` is stored. Without this flag it is all zero */
#define RAFT_ENTRY_PROVENANCE 2
/* CONFIGURATION: `moonclave repair recover` wrote it; entries may be lost here */
#define RAFT_ENTRY_RECOVERY 4
/* disk space is short: neither this entry nor its timers may make the state larger */
#define RAFT_ENTRY_NO_GROWTH 8
/* COMMAND: `epoch_index` is stored. Without this flag it is 0 */
#define RAFT_ENTRY_EPOCH 16
/* from level 7 on: neither this entry nor its timers may hand out work, which is held */
#define RAFT_ENTRY_WORK_HELD 32

/* A payload: bytes within a blob that keeps them alive. Copying the struct does not take a
 * reference. */
struct raft_payload {
    struct blob *blob; /* null only when bytes.size is 0, or when the bytes are merely borrowed */
    struct slice bytes;
};

struct raft_entry {
    uint8_t type;   /* enum raft_entry_type */
    uint16_t flags; /* RAFT_ENTRY_* */
    raft_term term;
    raft_index index;
    /* The leader's timestamp. It is never less than the previous entry's, except possibly in the
     * first entry after a snapshot. The replicated clock is therefore defined as the greatest
     * timestamp applied so far. */
    uint64_t time_ms;
    uint64_t seed;    /* for the script's random numbers; drawn by the leader */
    uint64_t session; /* 0: none */
    /* without a session: 0, or the id of a request (node/host/requests/forward.c) */
    uint64_t sequence;
    struct provenance provenance;
    raft_index epoch_index; /* as in struct request (replicated/request/request.h) */
    uint64_t chain;         /* hash(previous entry's chain, this): entry.h */
    struct raft_payload payload;
    uint64_t digest; /* the hash of all that follows the header, cached by entry.c; 0 if unknown */
};

/* Takes a reference to the entry's payload. raft_entry_drop releases it. */
static inline void raft_entry_take(const struct raft_entry *entry)
{
    blob_ref(entry->payload.blob);
}
static inline void raft_entry_drop(const struct raft_entry *entry)
{
    blob_unref(entry->payload.blob);
}

/* ---- configurations ---- */

enum raft_server_role {
    RAFT_VOTER = 0,
    RAFT_LEARNER = 1,
    /* Occurs only in a joint configuration: an outgoing voter that the next configuration removes.
     * Its addresses and incarnation are needed until then. */
    RAFT_LEAVING = 2,
};

struct raft_address {
    char *kind; /* "node": the address of node protocol and RPC; "http" */
    char *host;
    uint16_t port;
};
struct raft_label {
    char *name;
    char *value;
};
struct raft_server {
    struct raft_id id;
    uint64_t incarnation;
    enum raft_server_role role;
    struct raft_address *addresses;
    size_t address_count;
    struct raft_label *labels; /* ascending by name, bytewise; no name twice */
    size_t label_count;
};

/* Servers sorted by id. `outgoing` holds the voters of the previous configuration while two
 * majorities are needed (joint consensus); empty otherwise. Owned: raft_configuration_deinit frees
 * all of it. */
struct raft_configuration {
    raft_index previous; /* index of the previous configuration: for compare-and-set */
    struct raft_server *servers;
    size_t server_count;
    struct raft_id *outgoing;
    size_t outgoing_count;
};

/* ---- durable state ---- */

struct raft_hard_state {
    raft_term term;
    struct raft_id vote; /* the candidate this node voted for in `term`, or "" */
    /* After a restart, the server must neither vote nor campaign for this long, because a leader's
     * lease may rely on it (election.c). 0 if the server has made no such promise. */
    uint64_t promise_us;
};

/* A snapshot's metadata (snapshot_meta.h defines its encoding). The snapshot at index 0 holds the
 * first configuration of a bootstrapped cluster, and no data. */
struct raft_snapshot_meta {
    raft_index index;
    raft_term term;
    uint64_t chain;       /* the log's chain at index */
    uint64_t system_hash; /* of the host's system tree at index */
    uint64_t state_hash;  /* of the user's state tree at index */
    uint64_t size;        /* bytes of data; 0 at index 0 */
    raft_index configuration_index;
    struct slice configuration; /* encoded, as of index; empty in an uninitialized node */
    bool has_sql_tables;        /* the state has SQL tables, whose rows are not in the snapshot */
};

/* A run of entries of one term. */
struct raft_term_run {
    raft_index first;
    raft_term term;
};

/* The entry before the first one in the log. It was compacted away, but the next entry is checked
 * against it. A log may begin some entries before its snapshot's end (they are kept for slow
 * followers), never after it. */
struct raft_log_base {
    raft_index index;
    raft_term term;
    uint64_t chain;
};

/* Where a log ends: the term and the index of its last entry. */
struct raft_position {
    raft_term term;
    raft_index index;
};
#define RAFT_INDEX_UNKNOWN UINT64_MAX

/* Returns true if a log that ends at `end` is at least as up-to-date as a log that ends at `other`
 * (§5.4.1). */
static inline bool raft_position_reaches(struct raft_position end, struct raft_position other)
{
    return end.term != other.term ? end.term > other.term : end.index >= other.index;
}

/* What the core needs to know about the disk, at START. Borrowed for the call. The log begins after
 * base.index. */
struct raft_durable {
    struct raft_hard_state hard_state;
    struct raft_snapshot_meta snapshot;
    struct raft_log_base base;        /* the log begins after it */
    raft_index last_index;            /* never before snapshot.index; base.index for an empty log */
    uint64_t last_chain;              /* of the entry at last_index; base.chain for an empty log */
    uint64_t last_time_ms;            /* timestamp of the last entry; 0 for an empty log */
    const struct raft_term_run *runs; /* ascending by first; empty for an empty log */
    size_t run_count;
    /* every CONFIGURATION entry in the log, ascending, with payload */
    const struct raft_entry *configurations;
    size_t configuration_count;
    /* every SKIP entry in the log, ascending, with payload; the core ignores them */
    const struct raft_entry *skips;
    size_t skip_count;
    raft_index last_rewind; /* the last REWIND entry in the log, or 0; the core ignores it */
    raft_index committed;   /* the log up to here was known to be committed: a lower bound */
    /* If the disk has dropped entries that this server may have acknowledged, this is the position
     * of the last dropped entry, until the log reaches that position again. Index 0 means that
     * nothing was dropped. RAFT_INDEX_UNKNOWN means that the disk cannot tell whether or how much
     * it has dropped; the term is then the server's term at the time when the damage was found. */
    struct raft_position dropped;
};

/* One atomic write to the disk. Its parts take effect in this order: the hard state (if
 * has_hard_state), the truncation (remove every entry from truncate_from on; 0 means no
 * truncation), and the entries, which are contiguous. Sequence numbers increase by one, and writes
 * are carried out in that order. The data is borrowed until the completion is reported. */
struct raft_persist {
    uint64_t sequence;
    bool has_hard_state;
    struct raft_hard_state hard_state;
    raft_index truncate_from;
    const struct raft_entry *entries;
    size_t entry_count;
    /* An index that is committed and already durable. The store records it, but needs no sync. */
    raft_index committed;
};

/* ---- fitness to lead (fitness.c) ---- */

/* The reasons why a server is unfit to lead, from the mildest to the most serious: name, number on
 * the wire, text. The numbers are compared, and the gaps between them are for new reasons. A halted
 * server comes before the other broken ones, because only a halted leader can skip an entry. */
/* clang-format off */
#define RAFT_FITNESS_TABLE(X) \
    X(LONG_QUERY,          5, "long_query") \
    X(SLOW_DISK,          10, "slow_disk") \
    X(SLOW_APPLY,         20, "slow_apply") \
    X(NO_API,             30, "no_api") \
    X(LOW_SPACE,          40, "low_space") \
    X(BEHIND,             45, "behind") \
    X(TABLES_UNWRITABLE,  50, "tables_unwritable") \
    X(LEAVING,            60, "leaving") \
    X(DISK_STALLED,       70, "disk_stalled") \
    X(HALTED,             80, "halted") \
    X(TABLES_LACKING,     90, "tables_lacking") \
    X(DIVERGED,          100, "diverged") \
    X(DISK_FULL,         110, "disk_full") \
    X(STOPPING,          120, "stopping")
/* clang-format on */

enum raft_fitness {
    RAFT_FIT = 0,
#define X(name, number, text) RAFT_UNFIT_##name = number,
    RAFT_FITNESS_TABLE(X)
#undef X
};

/* Returns "fit", a text of the table, or "unfit" for an unknown number. */
const char *raft_fitness_name(enum raft_fitness fitness);
/* Returns true if a leader in this condition still answers commands. */
static inline bool raft_fitness_serves(enum raft_fitness fitness)
{
    return fitness < RAFT_UNFIT_DISK_STALLED;
}

/* ---- messages between cores ---- */

/* One row per message: name, number on the wire, text. */
/* clang-format off */
#define RAFT_MESSAGE_TABLE(X) \
    X(REQUEST_VOTE,  1, "request_vote") \
    X(VOTE,          2, "vote") \
    X(APPEND,        3, "append") \
    X(APPEND_RESULT, 4, "append_result") \
    X(TIMEOUT_NOW,   8, "timeout_now") \
    X(INSTALL_SNAPSHOT, 9,  "install_snapshot") \
    X(SNAPSHOT_RESULT,  10, "snapshot_result") \
    X(READ_INDEX,    11, "read_index") \
    X(READ_INDEX_RESULT, 12, "read_index_result") \
    X(RECEIVING,     13, "receiving")
/* clang-format on */

enum raft_message_type {
#define X(name, number, text) RAFT_##name = number,
    RAFT_MESSAGE_TABLE(X)
#undef X
};

/* RequestVote (§5.2; pre-vote: Ongaro §9.6). For a pre-vote, message.term is the sender's next
 * term, and changes no server's term. */
struct raft_request_vote {
    bool pre;
    bool transfer; /* a leadership transfer: accepted even by servers that hear a leader */
    raft_index last_index;
    raft_term last_term;
    uint8_t fitness; /* the candidate's enum raft_fitness */
};

/* The response to RequestVote. A granted pre-vote carries the requested term as message.term; a
 * rejection carries the voter's term. */
struct raft_vote {
    bool pre;
    bool granted;
    /* granted, but the candidate may lack entries that the voter's disk has dropped (election.c) */
    bool unsure;
    raft_index configuration_index; /* of the voter's newest configuration, if the vote is unsure */
};

/* AppendEntries (§5.3). An append without entries is a heartbeat. */
struct raft_append {
    raft_index prev_index;
    raft_term prev_term;
    raft_index commit; /* never past the last entry that this message verifies */
    /* The newest heartbeat round. Its echo confirms leadership for reads (§6.4). */
    uint64_t round;
    uint64_t state_index; /* the leader's applied index, set and read by the core's owner */
    uint64_t state_chain;
    /* the time by the wall clocks of a majority, set and read by the core's owner; 0: unknown */
    uint64_t clock_ms;
    /* Their chain values are set. The payload references belong to the holder of the message. */
    const struct raft_entry *entries;
    size_t entry_count;
};

/* The response to AppendEntries. If `success` is true, every entry up to `match` equals the
 * leader's and is durable at the follower. Otherwise the follower lacks prev_index or has another
 * term there, and the conflict fields tell the leader where to try next. */
struct raft_append_result {
    bool success;
    /* The prev_index of the answered append, or the index of the last entry being written. The
     * leader uses it to recognize stale responses. */
    raft_index prev_index;
    raft_index match;
    raft_index last_index; /* of the follower's log */
    /* a hint: the follower's term at conflict_index - 1, the last entry that may agree */
    raft_term conflict_term;
    raft_index conflict_index; /* the first index known to differ from the leader's */
    uint64_t round;            /* echo */
    uint64_t state_index;      /* the follower's applied index, set and read by the core's owner */
    uint64_t state_chain;      /* the follower's, as in raft_append */
    /* how many entries after state_index it can apply soon; set and read by the core's owner */
    uint64_t apply_window;
    /* For this long after that round, the follower supports no other candidate. 0: no promise. */
    uint64_t promise_us;
    uint64_t clock_ms; /* the follower's wall clock, set and read by the core's owner; 0: unknown */
    bool eager;        /* the follower wants to hear of commits at once; set by the core's owner */
    uint8_t fitness;   /* the follower's enum raft_fitness */
    uint64_t longest_write_us; /* the follower's, as in raft_condition */
};

/* TimeoutNow (Ongaro §3.10) has no fields of its own. The leader of message.term asks the receiver
 * to campaign at once. */

/* RECEIVING has no fields of its own. It tells a server that one of its messages is still arriving
 * over a slow link (slow_link.c). */

/* A follower asks for an index to read at (Ongaro §6.4). */
struct raft_read_index {
    uint64_t identity;     /* only the copies of this request have the same one */
    bool lease;            /* the leader may answer by its lease, if it has one */
    raft_index last_index; /* of the follower's log, so that the leader can notice a loss */
};

/* The response to READ_INDEX. If `success` is true, the state at `index` or later answers
 * linearizably every read that began before the request was sent. Otherwise the responding server
 * is not the leader. */
struct raft_read_index_result {
    uint64_t identity; /* echo */
    bool success;
    raft_index index;
    /* the leader's replicated time, set and read by the core's owner; 0: unknown */
    uint64_t time_ms;
};

/* InstallSnapshot (§7): one chunk of a snapshot. A chunk without bytes is an offer: the receiver
 * answers with the offset from which it wants the data. Chunks follow that response, in order.
 * After a loss the leader makes a new offer. */
struct raft_install_snapshot {
    /* Identifies the snapshot, and is the same in every chunk. Borrowed, like an append's
     * entries. */
    struct raft_snapshot_meta meta;
    uint64_t attempt; /* increases within the sender's term; the response echoes it */
    uint64_t offset;  /* of the chunk within the snapshot's bytes */
    struct raft_payload chunk;
    /* raft_chunk_checksum of the offset and the chunk. It protects them in transit. */
    uint64_t checksum;
    bool last; /* the chunk ends the snapshot */
};

enum raft_snapshot_status {
    RAFT_SNAPSHOT_WANTED = 0,    /* send the bytes from `offset` on */
    RAFT_SNAPSHOT_INSTALLED = 1, /* the receiver durably has the log up to `match` */
    RAFT_SNAPSHOT_REJECTED = 2,  /* the receiver's disk is full, or the term is stale */
};

struct raft_snapshot_result {
    raft_index index; /* of the snapshot answered */
    raft_term term;
    uint64_t attempt; /* echo */
    enum raft_snapshot_status status;
    uint64_t offset;  /* WANTED: the receiver has written everything before it */
    raft_index match; /* INSTALLED: as in an append's result */
};

struct raft_message {
    enum raft_message_type type;
    struct raft_id from, to;
    raft_term term;
    /* A hint to the transport, which is not sent: this message should overtake earlier messages
     * (slow_link.c). */
    bool urgent;
    union {
        struct raft_request_vote request_vote;
        struct raft_vote vote;
        struct raft_append append;
        struct raft_append_result append_result;
        struct raft_read_index read_index;
        struct raft_read_index_result read_index_result;
        struct raft_install_snapshot install_snapshot;
        struct raft_snapshot_result snapshot_result;
    };
};

const char *raft_message_name(unsigned type); /* "append"; null if unknown */
/* Returns a message's fields in the order of the wire, or null for an unknown type. Offsets count
 * from the struct raft_message. */
const struct field *raft_message_fields(unsigned type);

#endif
