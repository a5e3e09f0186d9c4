/*
 * A replica holds the data that is equal on all nodes, and applies the entries of the log to it. An
 * entry goes in, and a reply and effects come out. The replica does no I/O, and sees no clock, no
 * role and no setting of a node, so its results depend on the log alone.
 *
 * Its owner is the host of a node, or a tool that replays a log. The owner applies an entry in
 * steps, because the state machine may run for long, and many timers may be due before the entry:
 *
 *   do {
 *       progress = replica_apply(replica, entry);
 *       if (progress == REPLICA_CALLING)
 *           progress = replica_continue(replica, replica_call(replica));
 *   } while (progress == REPLICA_FIRED);
 *
 * Each function that returns a progress, and each replica_load function, leaves a new list in
 * replica->effects. The owner must carry those effects out before the next such call.
 *
 * The owner may read all fields of `struct replica`. It announces SKIP entries in `skips`, and a
 * replay of another app may remove functions from `machine`. Only this folder changes the rest.
 */
#ifndef MOONCLAVE_REPLICATED_REPLICA_REPLICA_H
#define MOONCLAVE_REPLICATED_REPLICA_REPLICA_H

#include "base/log.h"
#include "raft/types/snapshot_meta.h"
#include "replicated/replica/hashes.h"
#include "replicated/replica/skips.h"
#include "replicated/replica/system.h"

/* ---- effects ---- */

enum replica_effect_type {
    REPLICA_EFFECT_LOG,              /* `log` is a line for the node's log */
    REPLICA_EFFECT_SETTINGS_ADOPTED, /* INIT, LEVEL, a snapshot or a backup has set the settings */
    REPLICA_EFFECT_SETTINGS_CHANGED, /* an operator has changed settings with this entry */
    REPLICA_EFFECT_APP_LOADED,       /* the machine runs the app of the system tree from now on */
    REPLICA_EFFECT_LEVEL_DECIDED,    /* a LEVEL entry has raised the level, or has failed to */
    REPLICA_EFFECT_BACKUP_RESTORED,  /* the state is now that of a backup: see `rows` */
    REPLICA_EFFECT_TIME_SET_BACK,    /* system.rewind_ms has grown */
    REPLICA_EFFECT_OUTAGE_COUNTED,   /* an outage has ended at the entry's timestamp */
    REPLICA_EFFECT_BUDGET_REFILLED,  /* the timers' budget is full again */
    REPLICA_EFFECT_TIMER_FIRED,      /* replica->timer has fired, with `code` and replica->reply */
    REPLICA_EFFECT_TIMERS_ENDED,     /* the entry before which timers have fired is applied */
    REPLICA_EFFECT_HASH_RECORDED,    /* the entry states the hash after an earlier entry */
};

struct replica_effect {
    enum replica_effect_type type;
    union {
        struct {
            enum log_level level;
            size_t offset; /* of the null-terminated text in replica_effects.texts */
        } log;
        struct sql_position rows; /* of the SQL file that goes with the backup; 0: it has none */
        enum error_code code;
        struct {
            raft_index index;
            uint64_t hash;
        } recorded;
    };
};

#define REPLICA_EFFECTS_MAX 16 /* more than one step can cause */

struct replica_effects {
    size_t count;
    struct replica_effect list[REPLICA_EFFECTS_MAX]; /* in the order in which they happened */
    struct buffer texts;
};

/* ---- the replica ---- */

/* The calls of the machine that an entry may need. */
enum replica_call {
    REPLICA_CALL_NONE,
    REPLICA_CALL_COMMAND,
    REPLICA_CALL_TIMER,   /* fires one timer or expiry */
    REPLICA_CALL_BUILD,   /* takes a step for new indexes */
    REPLICA_CALL_INIT,    /* loads the cluster's first app */
    REPLICA_CALL_DEPLOY,  /* loads another app, and migrates the state */
    REPLICA_CALL_LEVEL,   /* loads the app again at the next level */
    REPLICA_CALL_RESTORE, /* replaces the state and the sessions, so no snapshot may be open */
};

/* A call of the machine, with its arguments and its results. */
struct pending_call {
    enum replica_call kind;
    struct machine_entry stamps;
    struct slice bundle, config; /* borrowed from the entry or the system tree */
    bool skips_timer;            /* the timer fails without running */
    struct machine_versions versions;
    struct error error;
};

/* A backup that is being restored through the log, as far as its entries are applied
 * (restore.c). */
struct staged_restore {
    raft_index id; /* the entry that began the restore; 0: there is none */
    uint64_t nonce;
    uint64_t level;     /* at which the restored app will run */
    uint64_t active_ms; /* the timestamp of its newest entry */
    uint64_t cluster;   /* the cluster that the backup comes from */
    /* the backup's meta; its configuration is not kept, and must not be read */
    struct raft_snapshot_meta meta;
    struct settings_change change; /* the replicated settings that the commit changes */
    uint64_t offset;               /* bytes received */
    struct system_intake intake;   /* takes the first two trees; the machine takes the rest */
    struct system system;
};

/* A snapshot that is being loaded (snapshot.c). */
struct snapshot_load {
    struct raft_snapshot_meta meta; /* its configuration is not kept, and must not be read */
    uint64_t offset;                /* the bytes that have been fed */
    uint32_t level_min;
    struct system_intake intake;
    /* see replica_load_substitute; an empty bundle means that the snapshot's own app runs */
    struct slice bundle;
    uint32_t level;
};

struct replica {
    raft_index applied;     /* the last entry that is completely applied */
    raft_term applied_term; /* of that entry; 0 while a snapshot is being loaded */
    uint64_t log_chain;     /* of that entry */
    bool is_loading;        /* a snapshot is being loaded: nothing is applied and no query runs */
    bool app_loaded;        /* the machine runs the app */
    bool has_sql;           /* the app has or has had SQL tables */
    bool timers_firing;     /* timers have fired before the next entry, which is not applied yet */
    bool has_garbage;       /* the state that a restore has replaced is not freed yet */
    /* the timestamp at which the first expiry is due, or the first timer that has budget;
     * MACHINE_NEVER: none */
    uint64_t timers_due_ms;
    /* counts the events that may change the result of a query without a write to the state */
    uint64_t invalidations;
    struct system system;
    struct machine machine;
    struct skips skips;

    /* The entry that is being applied, or else the last one. */
    struct raft_entry entry;    /* its payload is borrowed until the entry is applied */
    enum error_code code;       /* of its reply */
    struct buffer reply;        /* the same bytes on every node */
    struct slice changes;       /* of SQL tables, as from machine.changes */
    struct machine_timer timer; /* the last timer that has fired */
    uint64_t timer_steps;       /* of all timers that have fired before this entry */
    struct pending_call call;
    struct replica_effects effects;

    struct settings settings;      /* the replicated settings and the level; all others are 0 */
    uint32_t level_min, level_max; /* the replica fails at an entry of any other level */
    struct error app_error;        /* why the app is not loaded; its code is OK before INIT */
    struct error failure;          /* why a step has returned REPLICA_FAILED */
    struct staged_restore staged;
    struct snapshot_load load;
    struct hashes hashes;
};

/* Makes a replica of an empty log, for a program that runs these levels. It copies `machine`, whose
 * context stays the property of the caller. */
void replica_init(struct replica *replica, const struct machine *machine, uint32_t level_min,
                  uint32_t level_max);
void replica_deinit(struct replica *replica);

/* ---- applying an entry (replica.c) ---- */

enum replica_progress {
    REPLICA_APPLIED, /* the entry is applied: see `code`, `reply` and `changes` */
    REPLICA_CALLING, /* pass the result of replica_call to replica_continue */
    REPLICA_FIRED,   /* a timer has fired: call replica_apply again with the same entry */
    /* Other nodes may be able to apply the entry, but this program or this machine is not. The
     * reason is in `failure`, and the replica must not be used any more. */
    REPLICA_FAILED,
};

/* Takes the next step for the entry after `applied`. Any SKIP in `skips` that names the entry must
 * be committed. */
enum replica_progress replica_apply(struct replica *replica, const struct raft_entry *entry);
/* Makes the pending call of the machine. It may run on another thread, and changes only the
 * machine, `reply`, `timer` and the results in `call`. After TIMEOUT it must be repeated or
 * cancelled (machine.set_run_limits). */
enum error_code replica_call(struct replica *replica);
/* Completes a step with the result of replica_call, which must not be TIMEOUT. */
enum replica_progress replica_continue(struct replica *replica, enum error_code code);
/* Forgets a call that was interrupted. Only a DEPLOY or LEVEL may then be applied again; after any
 * other entry the state must be replaced. */
void replica_cancel_call(struct replica *replica);

/* Returns true if a timer or an expiry must fire before the current entry is applied. */
static inline bool replica_has_due_timer(const struct replica *replica)
{
    return replica->timers_due_ms <= replica->system.clock_ms &&
           replica->timers_due_ms != MACHINE_NEVER;
}

/* Returns the state's hash after the applied entry, even between the timers of the next one. It
 * uses the machine, so no call may be running. */
static inline uint64_t replica_hash(const struct replica *replica)
{
    if (replica->timers_firing) return replica->hashes.before_timers;
    return replica->app_loaded ? replica->machine.hash(replica->machine.context) : 0;
}

/* Calls level_check (base/level.h) with the replica's range. */
enum error_code replica_check_level(const struct replica *replica, uint64_t level, const char *what,
                                    struct error *error);
/* Sets the error for a call of the machine that has returned INTERNAL, and returns that code. */
enum error_code replica_out_of_memory(raft_index index, struct error *error);

/* ---- entries that the leader proposes by itself (replica.c) ---- */

/* A NOOP without a payload only advances the time. The others are a msgpack map whose first key
 * names one of these kinds. */
enum noop_kind {
    NOOP_OUTAGE, /* {down_since_ms: timestamp}: see clock.c */
    NOOP_REFILL, /* {refill: surcharge}: see timers.c */
    NOOP_PAUSE,  /* {pause: timestamp}: see timers.c */
    NOOP_BUILD,  /* {build: the index at which the app was installed}: see commands.c */
    NOOP_HASH,   /* {hash: 16 hexadecimal digits, index}: see hashes.h */
    NOOP_KINDS,
};

/* Appends the payload of a NOOP of any kind but NOOP_HASH. */
void noop_encode(enum noop_kind kind, uint64_t number, struct buffer *out);
void noop_encode_hash(raft_index index, uint64_t hash, struct buffer *out);
/* Appends a NOOP_BUILD with a verdict for the app that was installed at this index. */
void noop_encode_verdict(raft_index app_index, struct machine_verdict verdict, struct buffer *out);

/* ---- the replicated time (clock.c) ---- */

/* Returns whether a jump between these replicated times needs an operator's confirmation. */
bool time_jump_is_held(uint64_t from_ms, uint64_t to_ms);

/* ---- deploys and levels (app.c) ---- */

struct deploy_payload {
    struct slice bundle;
    bool drop_dormant, keep_data, rollback, shorten_retention;
    struct slice dropped_names; /* as in struct machine_entry */
    bool any;                   /* it replaces any app, and `replaces` has no meaning */
    uint64_t replaces;
    bool has_inexact; /* false: the record stays as it is, and `inexact` has no meaning */
    struct slice inexact;
};

void deploy_payload_encode(const struct deploy_payload *deploy, struct buffer *out);
/* Reads the optional fields from a payload, or from the arguments of a request. */
void deploy_read_flags(struct slice map, struct deploy_payload *deploy);
/* Appends the reply to a LEVEL entry, {index, level, previous_level}. */
void level_reply_encode(const struct system *system, uint64_t previous, struct buffer *out);
#define LEVEL_APP_FAILS \
    "the app does not load at level %" PRIu64 ", so the level is unchanged: %.400s"

/* ---- restoring a backup (restore.c) ---- */

enum restore_step { RESTORE_ABORT, RESTORE_BEGIN, RESTORE_CHUNK, RESTORE_COMMIT, RESTORE_STEPS };

struct restore_payload {
    enum restore_step step;
    uint64_t id;                   /* BEGIN: the nonce */
    uint64_t number;               /* BEGIN: the cluster; CHUNK: the offset */
    struct slice bytes;            /* BEGIN: the meta; CHUNK: the data. Borrowed from the payload */
    struct settings_change change; /* BEGIN */
    uint64_t level;                /* BEGIN; 0: not stated */
};

bool restore_payload_decode(struct slice bytes, struct restore_payload *payload);
void restore_payload_encode(const struct restore_payload *payload, struct buffer *out);
/* Returns the timestamp at which the staged restore expires, or MACHINE_NEVER. */
uint64_t replica_restore_expires_ms(const struct replica *replica);
/* Frees a slice of the state that a restore has replaced. Returns true if more is left. */
bool replica_sweep(struct replica *replica);

/* ---- snapshots (snapshot.c) ---- */

/* These three replace all data with a snapshot, whose bytes may be fed in pieces of any size. A
 * snapshot of a level below `level_min` is rejected. They fail with CORRUPT, VERSION or INTERNAL,
 * and only replica_load_begin may then follow. */
void replica_load_begin(struct replica *replica, const struct raft_snapshot_meta *meta,
                        uint32_t level_min);
enum error_code replica_load_feed(struct replica *replica, struct slice bytes, struct error *error);
enum error_code replica_load_finish(struct replica *replica, struct error *error);
/* For a tool, before the first replica_load_feed: loads the state with the app in `bundle`, which
 * is borrowed until the load ends. The snapshot's own app never runs, so its level may be one that
 * this program does not run. The level is raised to `level` if it is lower. */
void replica_load_substitute(struct replica *replica, struct slice bundle, uint32_t level);

/* Returns true until the snapshot that is being loaded has given the replicated time. */
static inline bool replica_is_loading_system(const struct replica *replica)
{
    return replica->is_loading && replica->load.intake.tree != NULL;
}

/* A snapshot that is being written while entries continue to be applied. */
struct replica_snapshot {
    struct state_snapshot *sessions; /* null once the sessions are written */
    bool has_state;                  /* machine.snapshot_begin was called */
};

/* Begins a snapshot at the applied entry. Appends its first bytes, and sets the hashes of the
 * system tree and of the state in `meta`. */
void replica_snapshot_begin(struct replica *replica, struct replica_snapshot *snapshot,
                            struct raft_snapshot_meta *meta, struct buffer *out);
/* Appends about `work_max` more bytes. Returns true if more remain. */
bool replica_snapshot_step(struct replica *replica, struct replica_snapshot *snapshot,
                           size_t work_max, struct buffer *out);
/* Ends a snapshot, whether or not it is complete. Returns true if the caller must also call
 * machine.snapshot_end, which it may have to postpone until a running call has returned. */
bool replica_snapshot_end(struct replica_snapshot *snapshot);

#endif
