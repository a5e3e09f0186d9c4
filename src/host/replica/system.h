/*
 * The system tree: what is replicated beside the state of the app. It has the app's bundle and
 * config, the replicated settings, the time and the chain of results. The sessions
 * (host/sessions/sessions.h) are next to it. All of it depends only on the entries applied.
 *
 * Payload of INIT, canonical msgpack: {"bundle": bytes, "config": value, "format_level": n,
 * "settings": {name: n}} with all REPLICATED settings of host/settings.h.
 *
 * Payload of SETTINGS, canonical msgpack: {name: n}, the REPLICATED settings to change. Payload of
 * DEPLOY: host/replica/deploy.c.
 */
#ifndef MOONCLAVE_HOST_REPLICA_SYSTEM_H
#define MOONCLAVE_HOST_REPLICA_SYSTEM_H

#include "base/error.h"
#include "host/machine.h"
#include "host/settings.h"
#include "host/sessions/sessions.h"
#include "raft/types.h"
#include "state/state.h"

/* The contents of an INIT. Slices are borrowed from its bytes. */
struct init_payload {
    uint32_t format_level;
    struct slice bundle;
    struct slice config; /* one msgpack value */
    /* the replicated ones from the INIT or by default; the others are this node's */
    struct settings settings;
};

void init_payload_encode(const struct init_payload *init, struct buffer *out);
/* Decodes an INIT. `own` has the settings of this node. Fails with CORRUPT, or with VERSION for
 * another format level or an unknown setting. */
enum error_code init_payload_decode(struct slice bytes, const struct settings *own,
                                    struct init_payload *init, struct error *error);

/* Encodes a change that names only replicated settings. */
void settings_payload_encode(const struct settings_change *change, struct buffer *out);
/* Fails with CORRUPT, or with VERSION for a setting or a value that only a newer program knows. */
enum error_code settings_payload_decode(struct slice bytes, struct settings_change *change,
                                        struct error *error);

struct system {
    /* The tree has app {bundle, config, hash, index, error?, entry}, settings, changed? (the index
     * of the last SETTINGS entry of each setting), format_level, learners?, revoked?, rewind_ms?,
     * skipped? and restored?. system_seal adds the rest. */
    struct state *tree;
    bool initialised;   /* an INIT has been applied */
    uint64_t clock_ms;  /* the latest stamp applied */
    uint64_t rewind_ms; /* the replicated time is so far behind the stamps (rewind.c) */
    uint64_t chain;     /* hash(chain before, index, result, state hash, sessions' hash) */
    uint64_t fence_offset, session_offset; /* host/backup/offsets.h */
    uint64_t app_hash;
    /* the entry that brought the app: INIT, DEPLOY or the commit of a restore */
    raft_index app_index;
    uint64_t restored_id;       /* id of the last restore through the log; 0: none */
    raft_index restored_index;  /* index of its commit */
    struct machine_entry entry; /* the last entry passed to the machine */
    struct sessions sessions;   /* beside the tree, with bytes and a hash of their own */
};

void system_init(struct system *system);
void system_deinit(struct system *system);

/* Applies the first INIT, with the stamps in `entry`. Returns false and does nothing for any later
 * INIT. */
bool system_apply_init(struct system *system, const struct machine_entry *entry,
                       const struct init_payload *init);
/* Replaces the bundle, after an INIT. `entry`: the stamps by which it was loaded. */
void system_deploy(struct system *system, const struct machine_entry *entry, struct slice bundle);
/* Applies SETTINGS, after an INIT. */
void system_apply_settings(struct system *system, const struct settings_change *change,
                           raft_index index);
/* Returns the index of the SETTINGS entry that changed the setting last, or 0 if the value is from
 * INIT. */
raft_index system_setting_index(const struct system *system, const char *name);
/* Returns whether the tokens of this name have been revoked. */
bool system_revoked(const struct system *system, const char *name);
/* Records why the app does not load. */
void system_note_app_error(struct system *system, const char *text);
/* These two record and look up entries that were skipped (skip.c). */
void system_note_skipped(struct system *system, raft_index index);
bool system_has_skipped(const struct system *system, raft_index index);
/* These two record and look up the servers that are or were learners, so that a removed one cannot
 * join again. */
void system_note_learner(struct system *system, const char *id, uint64_t incarnation);
bool system_has_learner(const struct system *system, const char *id, uint64_t incarnation);
struct slice system_bundle(const struct system *system); /* borrowed; empty before INIT */
struct slice system_config(const struct system *system);

/* Moves the time forward, never back, and removes expired sessions and keys. `settings`: the
 * cluster's. */
void system_advance(struct system *system, const struct settings *settings, uint64_t time_ms);
/* Returns the replicated time of a stamp. */
static inline uint64_t system_time_ms(const struct system *system, uint64_t stamp_ms)
{
    return stamp_ms > system->rewind_ms ? stamp_ms - system->rewind_ms : 0;
}
static inline uint64_t system_now_ms(const struct system *system) /* of the latest stamp applied */
{
    return system_time_ms(system, system->clock_ms);
}
void system_rewind(struct system *system, uint64_t rewind_ms);
/* Renews both offsets at the entry that `moonclave repair recover` wrote. Call it before
 * system_advance. */
void system_recover(struct system *system, const struct raft_entry *entry);
void system_chain(struct system *system, raft_index index, enum error_code code, struct slice reply,
                  uint64_t state_hash);
/* Completes the tree with the time, the chain, the offsets, the last entry and the hash of the
 * sessions' bytes (`sessions`), and returns its hash. */
uint64_t system_seal(struct system *system, uint64_t sessions);

/* Takes over the app with its config and the idempotency keys of a backup, and its settings if
 * there are none yet. What belongs to the log and the cluster stays (host/backup/restore_log.c).
 * `other` was filled by system_restored and keeps the rest. `entry`: the stamps of the commit, with
 * the new fence offset. Names that either of them has revoked stay revoked. */
void system_replace(struct system *system, struct system *other, const struct machine_entry *entry,
                    uint64_t id);

/* What a sealed tree holds beside the fields of `system`. Borrowed from it. */
struct system_restored {
    struct settings settings;
    struct machine_entry init; /* the stamps by which the app was loaded */
    uint64_t sessions;         /* hash of their bytes */
    struct slice app_error;    /* empty: the app has loaded */
};
/* Reads `system` from its tree, which state_restore_finish has filled. `own` as above; null: ignore
 * the settings, which may then be unknown here. VERSION: written by a newer program. CORRUPT. */
enum error_code system_restored(struct system *system, const struct settings *own,
                                struct system_restored *restored, struct error *error);

/* Reads the first two trees of a snapshot or backup, the system tree and the sessions, from bytes
 * that arrive in pieces. Begin with the hash of the first tree and a new state_restore; free `tree`
 * afterwards. */
struct system_intake {
    uint64_t hash;
    struct state_restore *tree; /* null: both trees are complete */
    bool sessions;              /* the first tree is complete */
    struct system_restored restored;
};
/* Takes *used of these bytes, at most up to the end of a tree, into a freshly initialised `system`.
 * CORRUPT, VERSION. */
enum error_code system_feed(struct system *system, struct system_intake *intake,
                            const struct settings *own, struct slice bytes, size_t *used,
                            struct error *error);

/* Returns the hash that a bundle states (script/bundle.h), or else the hash of its bytes. */
uint64_t bundle_name(struct slice bundle);

#endif
