/*
 * Exactly-once commands: the sessions of clients and the idempotency keys of requests, with the
 * replies that a retry gets. Everything here depends only on the entries applied and the replicated
 * settings.
 *
 * A SESSION entry opens a session, whose id is the entry's index plus a random offset of the
 * cluster (offsets.h). A command with (session, sequence) is run once: the same sequence again gets
 * the first reply and code. The replies of the newest `session_window` sequences are kept, so a
 * client may have that many commands in flight, in any order. An older sequence is rejected
 * (SEQUENCE_TOO_OLD), because nobody knows whether it was executed. A session that is not used for
 * session_timeout_ms of the replicated time expires. Its id is never used again, so later commands
 * with it are rejected (SESSION_EXPIRED). While no entry is applied, no time passes and nothing
 * expires. The time of an outage does not count either (replicated/replica/clock.c).
 *
 * Sessions and keys belong to the owner in the entry's provenance (raft/types/provenance.h). For
 * any other owner a session does not exist, and an equal key counts as a different key.
 *
 * Only final replies are kept (reply_is_final). After a rejection that means "try again", the
 * sequence or key can be used again.
 *
 * A command gets a kept reply if it comes from the same request, and has the same bytes or the same
 * call_hash, which leaves out the arguments that may differ (node/script/api/retries.c). Any other
 * command is rejected (IDEMPOTENCY_CONFLICT).
 *
 * A command with RAFT_ENTRY_KEYED has the 128-bit digest of a client's key in (session, sequence).
 * idempotency.h says how long its reply is kept.
 *
 * The limits are checked before a command is run or a session is opened, so the last reply may
 * exceed a limit of bytes by its own size. At sessions_max or session_bytes_max the least recently
 * used sessions are evicted, which ends them as if they had expired. A session that was used within
 * SESSION_IDLE_MS is never evicted, so that too many busy clients do not evict each other for ever.
 * A spare session, which a client library uses in place of keys, is safe for as long as a key is.
 * The new command or session is then rejected (OVERLOADED). A token that has filled its share
 * (shares.h) of either limit evicts only sessions of owners that hold at least as much.
 *
 * The replicated part is a state tree {keys = {position -> block}, open = {id -> {active, floor,
 * owner, rank, replies, spare}}, shares_even, shares_odd}, with an incremental hash and canonical
 * bytes. Only a spare session has `spare`. The list of sessions is rebuilt from the tree.
 */
#ifndef MOONCLAVE_REPLICATED_REPLICA_SESSIONS_SESSIONS_H
#define MOONCLAVE_REPLICATED_REPLICA_SESSIONS_SESSIONS_H

#include "base/buffer.h"
#include "base/error.h"
#include "base/settings/settings.h"
#include "base/shares.h"
#include "raft/types/types.h"
#include "replicated/replica/sessions/idempotency.h"
#include "replicated/state/state.h"

/* Counted against session_bytes_max, in addition to the replies' own size. */
#define SESSION_COST 256
#define REPLY_COST   64

#define SESSION_IDLE_MS 1000

struct session {
    uint64_t id; /* 0: a free slot */
    uint64_t owner;
    uint64_t active_ms;
    uint64_t rank;    /* orders the sessions with the same active_ms */
    uint64_t floor;   /* sequences up to this one are forgotten and never run */
    uint64_t highest; /* the highest sequence run; at least `floor` */
    uint64_t lowest;  /* no kept reply has a lower sequence; this only saves searches */
    size_t bytes;
    bool is_spare;
    struct state_table *table, *replies;
    uint32_t previous, next; /* slot + 1, ordered by last use; `next` also links free slots */
};

/* A session that has ended, and the highest sequence that it has run. */
struct ended_session {
    uint64_t id, highest;
};
#define ENDED_SESSIONS_KEPT 4096

struct sessions {
    struct state *tree;
    struct state_table *open;
    struct idempotency_keys keys;
    uint64_t clock_ms; /* of the last entry */
    /* how far the replicated time is behind clock_ms; set by the owner, and not saved */
    uint64_t rewind_ms;

    struct session *slots; /* the tag of a session's table is its slot + 1 */
    uint32_t slot_count, free, oldest, newest;
    size_t slot_capacity;
    struct shares count, bytes; /* of open sessions, by owner */

    /* A ring of the sessions that have ended last. It is neither saved nor hashed, so it differs
     * between nodes, and must not affect an entry's outcome. */
    struct ended_session *ended;
    size_t ended_count; /* of all that were ever added */
};

void sessions_init(struct sessions *sessions);
void sessions_deinit(struct sessions *sessions);

/* Moves the time forward before an entry is applied, and removes what has expired. */
void sessions_advance(struct sessions *sessions, const struct settings *settings,
                      uint64_t clock_ms);

/* Gives every session more time, after an outage. The next sessions_advance must move the time
 * forward by at least `by_ms`. */
void sessions_extend(struct sessions *sessions, uint64_t by_ms);

/* Returns true if the COMMAND may run: run it, then pass its reply to sessions_keep at once.
 * Otherwise *code and what was appended to `reply` are the outcome. A command without a session or
 * a key may always run. */
bool sessions_admit(struct sessions *sessions, const struct settings *settings,
                    const struct raft_entry *entry, enum error_code *code, struct buffer *reply);
void sessions_keep(struct sessions *sessions, const struct settings *settings,
                   const struct raft_entry *entry, enum error_code code, struct slice reply);
/* Returns true if a COMMAND with wrong arguments must not be rejected for them, because its key or
 * sequence has a kept reply, or is too old to tell. Changes no replicated data. */
bool sessions_is_used(struct sessions *sessions, const struct raft_entry *entry);
/* A route that rejects its input sends this command first, to learn whether an earlier attempt has
 * used the key (lua/moonclave/worker/retries.lua). The command never runs, and is never kept. Its
 * reply is IDEMPOTENCY_CONFLICT if the key is used, and otherwise BAD_REQUEST. */
#define KEY_CHECK_NAME "$key"
bool sessions_is_key_check(const struct raft_entry *entry);

/* Applies a SESSION entry, which opens, renews or closes a session (replicated/request/request.h),
 * and appends the reply. Returns VERSION, and changes nothing, for an action that only a newer
 * program knows. */
enum error_code sessions_apply(struct sessions *sessions, const struct settings *settings,
                               const struct raft_entry *entry, uint64_t id_offset,
                               struct buffer *reply);

/* Closes all sessions of a backup, which replace the sessions `before`. Keeps its keys. */
void sessions_end_all(struct sessions *sessions, const struct sessions *before);
/* Returns true if this node remembers that the session has ended before it ran this sequence. */
bool sessions_ended_before(const struct sessions *sessions, uint64_t id, uint64_t sequence);

/* Returns the number and the bytes of the sessions that were used within idempotency_min_ms. */
struct sessions_use {
    uint64_t count, bytes;
} sessions_recent(const struct sessions *sessions);

/* Erases kept replies for a purge, some milliseconds' worth at a time. Returns true if none is
 * left. A retry of such a command is rejected with SEQUENCE_TOO_OLD, so it is never run again. */
bool sessions_erase(struct sessions *sessions);

/* Returns a hash of all replicated data here. This is cheap. */
uint64_t sessions_hash(const struct sessions *sessions);

/* Begins a snapshot of all sessions and keys, which state_snapshot_step writes while entries are
 * applied. End it with state_snapshot_end. */
struct state_snapshot *sessions_snapshot(struct sessions *sessions);

/* Rebuilds the sessions after state_restore_finish has filled the tree of a fresh `sessions`. Fails
 * with VERSION or CORRUPT, and then `sessions` is fresh again. */
enum error_code sessions_restored(struct sessions *sessions, struct error *error);

#endif
