/*
 * The idempotency keys with their replies: a queue, oldest first. Everything here except the index
 * depends only on the entries applied and the replicated settings.
 *
 * A key is kept for at least idempotency_min_ms. After that it is forgotten when the keys fill
 * idempotency_bytes_max, or when it is older than idempotency_max_ms. A new key is rejected only if
 * the keys that are younger than the minimum fill idempotency_bytes_max.
 *
 * Each token, user and group of anonymous addresses is limited to its share (base/shares.h) of the
 * capacity that young keys leave free. Anonymous clients together may take as much as then remains
 * free. A key does not record its client. Instead, time is divided into periods of the minimum, and
 * two tables have the bytes that each client has stored in this period and in the previous one.
 * Their sum includes all young keys of the client.
 *
 * Keys age by a clock of their own, on which a gap between two entries counts as at most a
 * sixteenth of the minimum. So a leader whose clock is far ahead cannot make all keys expire at
 * once. One entry forgets only about KEYS_SLICE_BYTES. Keys may therefore be forgotten late, but
 * never early.
 *
 * Retries that are under way rely on the minimum. So a lowered minimum takes effect only after the
 * old one has passed, or after KEYS_GRACE_MS if that is shorter. Nodes and clients retry by
 * themselves for at most half of that.
 *
 * The keys are packed into blocks. A full block is a string in a table of the sessions' tree, under
 * the position of its first key. Only a purge changes it. So the tree hashes, saves, restores and
 * frees hundreds of keys at a time. The newest block and the numbers below are the head, which is
 * in the tree only while a snapshot begins.
 *
 * No step takes longer as the number of keys grows. If more keys are due than an entry forgets, the
 * leader proposes clock entries until they are gone. After a restore the index is filled in slices,
 * and committed entries wait until it is complete.
 */
#ifndef MOONCLAVE_REPLICATED_REPLICA_SESSIONS_IDEMPOTENCY_H
#define MOONCLAVE_REPLICATED_REPLICA_SESSIONS_IDEMPOTENCY_H

#include "base/buffer.h"
#include "base/error.h"
#include "base/settings/settings.h"
#include "replicated/replica/sessions/key_index.h"
#include "replicated/state/state.h"

#define KEY_NAME_SIZE 16
/* bytes of the index that count for each key, in addition to its record */
#define KEY_INDEX_COST   16
#define KEYS_SLICE_BYTES 262144
#define KEYS_GRACE_MS    300000
/* The key of a period's table of shares in the root of the tree. An empty table is left out. */
#define KEYS_SHARES(period) state_key_text((period) % 2 == 0 ? "shares_even" : "shares_odd")
#define KEYS_NEVER          UINT64_MAX

/* The code of a kept reply whose bytes were erased. No command's own reply is kept with it. */
#define KEPT_ERASED ERROR_SEQUENCE_TOO_OLD

/* The outcome of a command, which is kept for its retries. */
struct kept {
    uint64_t command_hash; /* of the command's bytes, and of the request that it came from */
    uint64_t call_hash;    /* from its provenance */
    enum error_code code;
    struct slice reply;
};

/* A place in the queue: the bytes and the number of all keys that were ever stored before it. */
struct key_mark {
    uint64_t position, number;
};

struct idempotency_keys {
    struct state *tree;         /* borrowed */
    struct state_table *blocks; /* in that tree */
    struct buffer newest;       /* the block that is being filled; empty: none is begun */
    struct key_mark first, end;
    uint64_t age_ms;     /* the clock by which keys age */
    uint64_t min_ms;     /* the minimum lifetime that is in effect */
    uint64_t setting_ms; /* idempotency_min_ms at the last entry */
    uint64_t lower_ms;   /* the age_ms at which a lowered setting takes effect */
    uint64_t seed;  /* the index's hash seed, so that a client cannot choose keys that collide */
    uint64_t chain; /* the hash of all keys that were ever stored */

    struct key_index index;
    /* the index has the keys before this position; after a restore it lags behind `end` */
    uint64_t indexed;
    /* the keys before this mark are known to be older than the minimum; it only saves searches */
    struct key_mark aged;
    uint64_t oldest_ms; /* no key was stored at an earlier age_ms; this too only saves searches */
};

/* Initializes an empty queue. `blocks` must be an empty table in `tree`. */
void idempotency_init(struct idempotency_keys *keys, struct state *tree,
                      struct state_table *blocks);
void idempotency_deinit(struct idempotency_keys *keys);

/* These two change the tree, which must not be in a transaction.
 *
 * idempotency_advance is called before each entry, with the replicated time since the previous
 * entry. idempotency_add stores a new key with a copy of its reply. `seed` must be random. The key
 * counts against the share of `sharer`, which is a token, a user, a group of addresses,
 * OWNER_ANONYMOUS, or 0 for none. */
void idempotency_advance(struct idempotency_keys *keys, const struct settings *settings,
                         uint64_t passed_ms);
void idempotency_add(struct idempotency_keys *keys, const struct settings *settings,
                     const uint8_t name[KEY_NAME_SIZE], const struct kept *kept, uint64_t seed,
                     uint64_t sharer);

/* Overwrites a few megabytes of replies with zeros, and gives them the code KEPT_ERASED. The keys
 * stay. Returns true if no reply is left. The tree must not be in a transaction. */
bool idempotency_erase(struct idempotency_keys *keys);

/* Returns whether the key is kept. Its reply is borrowed until the keys change. Completes the index
 * first. */
bool idempotency_find(struct idempotency_keys *keys, const uint8_t name[KEY_NAME_SIZE],
                      struct kept *kept);
/* Returns true if a new key must be rejected, because young keys fill idempotency_bytes_max. */
bool idempotency_full(const struct idempotency_keys *keys, const struct settings *settings);
/* Returns true if a new key must be rejected, because `sharer` has used up its share. */
bool idempotency_share_is_full(struct idempotency_keys *keys, const struct settings *settings,
                               uint64_t sharer);
/* Returns whether keys are due to be forgotten, which only another entry can do. */
bool idempotency_overdue(const struct idempotency_keys *keys, const struct settings *settings);
/* Returns how long after the last entry the keys need another entry, or KEYS_NEVER. They need it at
 * once if some are overdue. While the young keys are near the limit, they need regular entries,
 * because only entries make them age. `passed_ms` is the replicated time since the last entry. Call
 * this again when the returned time has come. */
uint64_t idempotency_entry_due_ms(const struct idempotency_keys *keys,
                                  const struct settings *settings, uint64_t passed_ms);

/* Does a slice of the work on the index: filling it after a restore, or shrinking it. Returns false
 * if there was none. */
bool idempotency_index_slice(struct idempotency_keys *keys);
/* Returns true if the index is complete, so that idempotency_find is quick. */
static inline bool idempotency_indexed(const struct idempotency_keys *keys)
{
    return keys->indexed >= keys->end.position;
}

uint64_t idempotency_count(const struct idempotency_keys *keys);
/* Returns the size of all keys, as counted against idempotency_bytes_max. */
uint64_t idempotency_bytes(const struct idempotency_keys *keys);
/* Returns the size of the keys that are younger than the minimum. */
uint64_t idempotency_promised_bytes(const struct idempotency_keys *keys);
/* Returns the age of the oldest key, or 0 if there is none. */
uint64_t idempotency_reach_ms(const struct idempotency_keys *keys);

/* Returns a hash of the head. This is cheap. */
uint64_t idempotency_hash(const struct idempotency_keys *keys);
void idempotency_write_head(const struct idempotency_keys *keys, struct buffer *out);
/* Loads the head and the blocks of a restored tree into fresh `keys`. Returns false if they are
 * inconsistent. */
bool idempotency_restored(struct idempotency_keys *keys, struct slice head,
                          struct state_table *blocks);

#endif
