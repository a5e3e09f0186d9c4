/*
 * The system tree: the replicated data besides the state of the app. It holds the app's bundle and
 * config, the replicated settings, the time and the chain of results. The sessions
 * (replicated/replica/sessions/sessions.h) are next to it. All of it depends only on the entries
 * applied.
 *
 * Payload of INIT, canonical msgpack: {"bundle": bytes, "config": value, "level": n,
 * "requested"?: true, "settings": {name: n}} with the REPLICATED settings that differ from their
 * defaults.
 *
 * Payload of SETTINGS, canonical msgpack: {name: n}, the REPLICATED settings to change. Payload of
 * DEPLOY: app.c.
 */
#ifndef MOONCLAVE_REPLICATED_REPLICA_SYSTEM_H
#define MOONCLAVE_REPLICATED_REPLICA_SYSTEM_H

#include "base/error.h"
#include "base/settings/settings.h"
#include "raft/types/types.h"
#include "replicated/replica/machine.h"
#include "replicated/replica/sessions/sessions.h"
#include "replicated/state/state.h"

/* The host's own trees hold no tables of the app, so their limit is the same at every level. */
#define SYSTEM_DEPTH_MAX VALUE_DEPTH_1_0

/* The contents of an INIT. Slices are borrowed from its bytes. */
struct init_payload {
    struct slice bundle;
    struct slice config; /* one msgpack value */
    /* the level, and the replicated settings from the INIT or their defaults */
    struct settings settings;
    bool is_requested; /* by an operator, rather than proposed at the nodes' start (app.c) */
};

void init_payload_encode(const struct init_payload *init, struct buffer *out);
/* Fails with CORRUPT, or with VERSION for a level outside the range, or an unknown setting. */
enum error_code init_payload_decode(struct slice bytes, uint32_t level_min, uint32_t level_max,
                                    struct init_payload *init, struct error *error);

/* Encodes a change that names only replicated settings. */
void settings_payload_encode(const struct settings_change *change, struct buffer *out);
/* Fails with CORRUPT, or with VERSION for a setting or a value that only a newer program knows. */
enum error_code settings_payload_decode(struct slice bytes, struct settings_change *change,
                                        struct error *error);

struct system {
    /* The tree has app {bundle, config, hash, index, failed?, entry, inexact?, previous?,
     * version?}, settings, changed? (the index of the last SETTINGS entry of each setting), level,
     * level_index, learners?, purge_index?, revoked?, rewind_ms?, import_index?, skipped? and
     * restored?. system_seal adds the rest. */
    struct state *tree;
    bool initialised; /* an INIT has been applied */
    uint64_t level;   /* the compatibility level; 0 before INIT */
    raft_index
        level_index;    /* the LEVEL entry that has set it; 0: the cluster began at that level */
    uint64_t clock_ms;  /* the latest timestamp applied */
    uint64_t rewind_ms; /* how far the replicated time is behind the timestamps (clock.c) */
    uint64_t chain;     /* hash(chain before, index, result, state hash, sessions' hash) */
    uint64_t fence_offset, session_offset; /* replicated/replica/offsets.h */
    /* the timestamp before which no timer runs, because timers have used their budget (timers.h) */
    uint64_t timers_from_ms;
    uint64_t timer_surcharge_ms; /* what each timer takes from that budget beyond 1 ms */
    uint64_t downtime_ms;        /* the total length of all outages (clock.c) */
    uint64_t app_hash;
    /* the entry that installed the app: INIT, DEPLOY or the commit of a restore */
    raft_index app_index;
    uint64_t restored_id;       /* id of the last restore through the log; 0: none */
    raft_index restored_index;  /* the index of that restore's commit */
    raft_index import_index;    /* where the newest import began (import.c); 0: none */
    raft_index purge_index;     /* the PURGE entry that completed the last purge; 0: none */
    struct machine_entry entry; /* the last entry passed to the machine */
    /* stored separately from the tree, with their own encoding and hash */
    struct sessions sessions;
};

void system_init(struct system *system);
void system_deinit(struct system *system);

/* Applies the first INIT, whose stamps are in `entry`. Returns false and does nothing for any later
 * INIT. */
bool system_apply_init(struct system *system, const struct machine_entry *entry,
                       const struct init_payload *init);
/* Replaces the bundle, after an INIT. `entry` has the stamps with which the new app was loaded. */
void system_deploy(struct system *system, const struct machine_entry *entry, struct slice bundle);
/* Makes the present bundle the previous one, or with `keeps` false forgets the previous one. */
void system_set_previous(struct system *system, bool keeps);
/* These two store and return (borrowed) the record of inexact rollbacks (app.c). Empty: none. */
void system_set_inexact(struct system *system, struct slice record);
struct slice system_inexact(const struct system *system);
/* These two record and return the app's `version`, so that a tool can tell the form of a backup's
 * data without running its app. 0: the app has none. */
void system_set_version(struct system *system, int64_t version);
int64_t system_version(const struct system *system);
/* Puts another bundle in the place of the app's, and forgets the previous one. */
void system_substitute_app(struct system *system, struct slice bundle);
/* Stores the first replicated settings of a cluster. */
void system_set_settings(struct system *system, const struct settings *settings);
/* Sets level and level_index. */
void system_set_level(struct system *system, uint64_t level, raft_index index);
/* Returns the stamps with which the app was loaded, after an INIT. */
struct machine_entry system_app_entry(const struct system *system);
/* Applies SETTINGS, after an INIT. */
void system_apply_settings(struct system *system, const struct settings_change *change,
                           raft_index index);
/* Returns the index of the SETTINGS entry that changed the setting last, or 0 if the value is from
 * INIT. */
raft_index system_setting_index(const struct system *system, const char *name);
/* Returns whether the tokens of this name have been revoked. */
bool system_revoked(const struct system *system, const char *name);
/* Records that the app does not load. The reason is not stored, since releases may reword it. */
void system_note_app_failure(struct system *system);
/* These two record and look up entries that were skipped (skips.h). */
void system_note_skipped(struct system *system, raft_index index);
bool system_has_skipped(const struct system *system, raft_index index);
/* These two record and look up the nodes that are or were learners, so that a removed one cannot
 * join again. */
void system_note_learner(struct system *system, const char *id, uint64_t incarnation);
bool system_has_learner(const struct system *system, const char *id, uint64_t incarnation);
struct slice system_bundle(const struct system *system);   /* borrowed; empty before INIT */
struct slice system_previous(const struct system *system); /* borrowed; empty: none */
struct slice system_config(const struct system *system);

/* Moves the time forward, never back, and removes expired sessions and idempotency keys. `settings`
 * must have the cluster's replicated settings. */
void system_advance(struct system *system, const struct settings *settings, uint64_t time_ms);
/* Converts an entry's timestamp to the replicated time. */
static inline uint64_t system_time_ms(const struct system *system, uint64_t stamp_ms)
{
    return stamp_ms > system->rewind_ms ? stamp_ms - system->rewind_ms : 0;
}
/* Returns the replicated time of the latest applied timestamp. */
static inline uint64_t system_now_ms(const struct system *system)
{
    return system_time_ms(system, system->clock_ms);
}
/* Returns the first log index after the last restore, or 1 if there was none. It identifies the
 * epoch for the commands of api.lua. Unlike ctx.epoch it stays the same in an import, which undoes
 * nothing. A recovery need not change it either: the recovered node is stopped for that, and then
 * ignores the other nodes, so no code that began earlier can reach the log. */
static inline raft_index system_epoch_index(const struct system *system)
{
    return system->restored_index + 1;
}
/* Returns true if a restore has ended the epoch that a command carries. 0 stands for no epoch. */
static inline bool system_epoch_has_ended(const struct system *system, raft_index epoch_index)
{
    return epoch_index != 0 && epoch_index < system_epoch_index(system);
}
void system_rewind(struct system *system, uint64_t rewind_ms);
void system_purge(struct system *system, raft_index index);      /* Sets purge_index. */
void system_set_import(struct system *system, raft_index index); /* Sets import_index. */
/* Renews both offsets and ends any import, at the entry that `moonclave repair recover` wrote. Call
 * it before system_advance. */
void system_recover(struct system *system, const struct raft_entry *entry);
/* Raises the fence offset above the numbers of the cluster that made an export at the ctx.index
 * `fence`. That cluster may have gone on since. */
void system_pass_fence(struct system *system, uint64_t fence);
void system_chain(struct system *system, raft_index index, enum error_code code, struct slice reply,
                  uint64_t state_hash);
/* Completes the tree with the time, the chain, the offsets, the last entry and the hash of the
 * sessions' bytes (`sessions`), and returns its hash. */
uint64_t system_seal(struct system *system, uint64_t sessions);

/* Adopts the app, its config and the idempotency keys from a backup. The data that belongs to the
 * log and the cluster is kept (restore.c), and names that either system has revoked stay revoked.
 *
 * `other` was filled by system_restored, and keeps whatever is not adopted. `entry` has the stamps
 * of the restore's commit, with the new fence offset. */
void system_replace(struct system *system, struct system *other, const struct machine_entry *entry,
                    uint64_t id);

/* The contents of a sealed tree that have no field in `struct system`. Slices are borrowed from the
 * tree. */
struct system_restored {
    struct settings settings;  /* only the replicated settings and the level */
    struct machine_entry init; /* the stamps with which the app was loaded */
    uint64_t sessions;         /* the hash of the encoded sessions */
    struct slice app_error;    /* empty: the app has loaded */
};
/* Fills in `system` from its tree, which state_restore_finish has completed. Without
 * `reads_settings`, the tree's settings are ignored, and may include some that this program does
 * not know. Fails with CORRUPT, or with VERSION for an unknown setting, or a level that is above
 * `level_max` or below LEVEL_1_0. system->level is set even then. */
enum error_code system_restored(struct system *system, bool reads_settings, uint32_t level_max,
                                struct system_restored *restored, struct error *error);

/* Reads the first two trees of a snapshot or backup, the system tree and the sessions, from bytes
 * that arrive in pieces. Begin with the hash of the first tree, `level_max` and a new
 * state_restore; free `tree` afterwards. */
struct system_intake {
    uint64_t hash;
    uint32_t level_max;         /* as in system_restored */
    bool reads_settings;        /* as in system_restored */
    struct state_restore *tree; /* null: both trees are complete */
    bool sessions;              /* the first tree is complete */
    struct system_restored restored;
};
/* Reads bytes into a freshly initialized `system`, at most up to the end of a tree, and sets *used
 * to their number. Fails with CORRUPT or VERSION. */
enum error_code system_feed(struct system *system, struct system_intake *intake, struct slice bytes,
                            size_t *used, struct error *error);

/* Returns the hash that a bundle states (replicated/vm/bundle.h), or else the hash of its bytes. */
uint64_t bundle_name(struct slice bundle);

#endif
