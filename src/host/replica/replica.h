/*
 * The replicated machine. apply.c applies committed entries, which change the system tree, the
 * sessions, the settings, the app and its state. Other files here write to the log, and take and
 * restore snapshots and backups.
 *
 * A function that applies an entry writes its reply, which is the same on every node, to
 * host->apply->reply and returns the reply's code.
 */
#ifndef MOONCLAVE_HOST_REPLICA_REPLICA_H
#define MOONCLAVE_HOST_REPLICA_REPLICA_H

#include "host/core/core.h"
#include "host/divergence/divergence.h"
#include "host/replica/system.h"
#include "host/sql/tables.h"
#include "raft/snapshot_meta.h"

/* ---- timers.c ---- */
struct timers {
    uint64_t wake_us; /* when the leader must next check whether an entry is due */
    uint64_t due_ms;  /* of the first timer or expiry; MACHINE_NEVER: none */
    bool firing;      /* timers have fired before the next entry, which is not applied yet */
    uint64_t hash;    /* of the state before they fired */
    struct machine_timer fired;       /* the last one */
    bool skips;                       /* it ends without running */
    uint64_t reports, reports_second; /* how many failures were reported in which second */
};

/* Fires the first timer due at this entry. */
void timers_fire(struct host *host, const struct raft_entry *entry);
/* its `then` */
enum error_code timers_fired(struct host *host, const struct raft_entry *entry,
                             enum error_code code);
/* Called when that entry is applied, or a snapshot replaces the state. */
void timers_end(struct host *host);
void timers_update(struct host *host);   /* Sets due_ms after the state or the time has changed. */
uint64_t timers_turn(struct host *host); /* Returns when the timers need their next turn. */
/* Returns the index of a pending entry whose time is at least min_ms, which must not be in the
 * future. Proposes a clock entry if there is none. Returns 0 if this node cannot propose now. */
raft_index propose_time(struct host *host, uint64_t min_ms);

/* ---- apply.c ---- */
struct apply {
    raft_index applied;      /* the last index applied to the machine */
    raft_index reported;     /* the last applied index that the core knows of */
    raft_index committed;    /* the last index that the core gave out to apply */
    raft_index found;        /* the last index of the log when this process started */
    bool replayed;           /* an entry after `found` has begun to be applied */
    raft_term term;          /* of the last applied entry */
    uint64_t log_chain;      /* the log's chain at that entry */
    struct raft_entry *held; /* entries read ahead from the disk, from held_at on */
    size_t held_at, held_count, held_capacity, held_bytes;
    uint64_t token;         /* of the pending read; 0: none */
    raft_index asked_first; /* where that read begins */
    uint64_t tokens;        /* the last token used */
    uint64_t epoch;         /* changes when the app, its settings or the whole state is replaced */
    bool app_loaded;        /* the machine runs the app */
    bool sweeps;            /* state that a restore has replaced is being freed */
    struct buffer reply;    /* to the current entry or query */
    struct timers timers;
    bool was_long; /* the last slice took APPLY_LONG_US or more */
    bool deferred; /* the last iteration has left its entries to this one */

    /* The arguments of a call for the current entry, which may be repeated in the background. */
    /* has a reference to its payload while the call is in the background */
    struct raft_entry entry;
    struct machine_entry stamps;
    struct slice bundle, config; /* for load and upgrade */
    struct machine_versions versions;
    struct error error;
    enum error_code (*then)(struct host *host, const struct raft_entry *entry,
                            enum error_code code);
    struct machine_call call;
    uint64_t long_us; /* how long the current entry has run in the background */
    /* after a long call, other work may delay the next entry until then; 0: it does not */
    uint64_t rest_until_us;
};
#define REST_DIVISOR 4 /* after a long call, other work gets this part of its duration */
/* set in the tokens of the host's reads, and not in those of the core */
#define APPLY_TOKEN (UINT64_C(1) << 63)

/* Applies committed entries until `until_us` (0: no limit), and does a slice of the work that
 * entries leave behind. Returns true if work is left. */
bool apply_turn(struct host *host, uint64_t until_us);
/* Replays an entry without a core. */
enum error_code apply_whole(struct host *host, const struct raft_entry *entry);
void apply_log_read(struct host *host, const struct raft_entry *entries, size_t count);
/* Drops the entries read ahead, up to an index. */
void apply_release(struct apply *apply, raft_index up_to);
/* Calls the machine for an entry, and passes the code to `then`, which returns that of the entry's
 * reply. If the call goes to the background, this returns at once, and the entry continues when the
 * call has ended. */
enum error_code apply_call(struct host *host, const struct raft_entry *entry,
                           enum error_code (*run)(struct host *host),
                           enum error_code (*then)(struct host *host,
                                                   const struct raft_entry *entry,
                                                   enum error_code code));
/* A `run` for apply_call: loads apply->bundle with apply->config. */
enum error_code apply_load(struct host *host);
struct machine_figures machine_figures(const struct host *host); /* All zero without an app. */
void apply_deinit(struct host *host);
void report_applying(const struct host *host, raft_index index); /* Calls ports.applying. */
void app_runs(struct host *host); /* Called after the app of the system tree has loaded. */
struct machine_entry stamps_of(const struct host *host, const struct raft_entry *entry);
/* These three write the reply to an entry: {key: number}, or why nothing was done. */
enum error_code apply_done(struct host *host, const char *key, uint64_t number);
enum error_code apply_refuse(struct host *host, enum error_code code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
enum error_code refuse_skipped(struct host *host);
/* These two end the node, because the machine has no memory, or because a newer program wrote the
 * entry. */
enum error_code machine_failed(struct host *host, raft_index index);
enum error_code apply_unknown(struct host *host, const struct raft_entry *entry);

/* ---- propose.c ---- */
struct batch {
    struct raft_entry *entries; /* of the last PROPOSE event */
    size_t capacity;
    raft_index last; /* the last entry that the core accepted, with its term and time */
    raft_term term;
    uint64_t time_ms;
    uint64_t proposed_us; /* when the core accepted that entry */
    bool awaits_commits;  /* the waiting commands do not fit into uncommitted_bytes_max yet */
};

void propose_turn(struct host *host);
void propose_give_up(struct host *host); /* Ends the proposals that this node will never apply. */
/* Copies `payload`. */
enum error_code propose_one(struct host *host, enum raft_entry_type type, struct slice payload);
/* Proposes the entry of an admin request. The waiter is answered when the entry is applied or
 * refused. */
void propose_for(struct host *host, struct waiter *waiter, enum raft_entry_type type,
                 struct slice payload);

/* ---- clock.c ---- */
/* The clock of the stamps showed time_ms plus part_us at the monotonic time since_us. */
struct clock {
    uint64_t time_ms, part_us, since_us;
    /* to be applied gradually from since_us on; negative: the time is ahead */
    int64_t correction_us;
    bool wall_known;
    int64_t wall_us; /* the clock_offset_us of a majority's wall clocks, from the leader */
    /* the newest REWIND entry that this node has stored; it may have been truncated since */
    raft_index last_rewind;

    /* Only a leader uses these. */
    bool set;   /* commands may be stamped */
    bool asked; /* the clocks of a majority are known, and give the bounds below */
    int64_t min_us, max_us;
    uint64_t far_since_us; /* since when the time has been far behind min_us; 0: it is not */
    uint64_t check_us;     /* when to check the clocks next */
};

uint64_t clock_ms(const struct host *host); /* Returns the stamp for the next entry. */
/* Returns it only on a leader that knows a majority's clocks, or 0. */
uint64_t clock_sure_ms(const struct host *host);
void clock_correct(struct host *host); /* Steers the time towards the clocks of a majority. */
/* Returns how far time_ms is ahead of this node's monotonic clock. That is constant while both run
 * at one speed. */
int64_t clock_offset_us(const struct host *host, uint64_t time_ms);
/* Returns that offset of the replicated time (rewind.c). */
int64_t clock_replicated_us(const struct host *host);
/* Returns a majority's time then; 0: not known. */
uint64_t clock_wall_ms(const struct host *host, uint64_t now_us);
void clock_note_wall(struct host *host, int64_t offset_us);
void clock_follow(struct host *host); /* Advances the time to the newest applied stamp. */
/* Advances the time to this stamp, if it is later. */
void clock_note(struct host *host, uint64_t stamp_ms);

/* ---- rewind.c ---- */
/* Returns whether this leader is about to apply an inherited REWIND entry, or to read a snapshot
 * that may cover one. Until then, it does not know the replicated time, and must neither correct it
 * nor stamp a command. */
bool rewind_is_pending(const struct host *host);
void rewind_propose(struct host *host, struct waiter *waiter, struct slice arguments);
enum error_code apply_rewind(struct host *host, const struct raft_entry *entry);

/* ---- settings.c ---- */
void settings_begin(struct host *host, const struct setting_sources *sources);
enum error_code apply_settings(struct host *host, const struct raft_entry *entry);
/* These two make a change that the caller has checked: at once, or from the entry after `index`
 * on. */
void settings_change_own(struct host *host, const struct settings_change *change);
void settings_change_replicated(struct host *host, const struct settings_change *change,
                                raft_index index);
/* Takes those of INIT or of a snapshot. */
void settings_adopt(struct host *host, const struct settings *cluster);
void settings_compare(struct host *host); /* Warns about flags of this node that have no effect. */

/* ---- deploy.c ---- */
void deploy_propose(struct host *host, struct waiter *waiter, struct slice arguments);
enum error_code apply_deploy(struct host *host, const struct raft_entry *entry);

/* Returns whether the next entry is being applied in the background. */
static inline bool applying_long(const struct host *host)
{
    return machine_busy(host) && !host->background.call->query;
}

static inline bool deploying(const struct host *host)
{
    return applying_long(host) && host->apply->entry.type == RAFT_DEPLOY &&
           host->apply->bundle.size > 0;
}

/* While the next entry is half applied, no query or snapshot may see the state. */
static inline bool half_applied(const struct host *host)
{
    return applying_long(host) || host->apply->timers.firing;
}

/* ---- skip.c ---- */
struct skip {
    raft_index at;    /* index of the SKIP entry */
    raft_index index; /* index of the entry to skip */
};
struct skips {
    struct skip *list; /* the SKIP entries in the log, ascending by `at` */
    size_t count, capacity;
    /* the entry that has crashed this node, and is not applied yet; 0: none */
    raft_index crash_index;
    bool halted;        /* that entry is next, so nothing is applied */
    bool crash_timers;  /* timers are due at that entry */
    uint8_t crash_type; /* the type of that entry, once halted */
};

void skips_init(struct host *host, const struct host_crash_marker *marker);
/* These two find the SKIP entries: in the log at the start, and in every write to it. */
void skips_remember(struct host *host, const struct raft_durable *durable);
void skips_persisted(struct host *host, const struct raft_persist *persist);
/* Returns whether a committed SKIP names this entry. */
bool skip_due(const struct host *host, raft_index index);
/* Returns false if the entry must wait. */
bool skip_lets_apply(struct host *host, const struct raft_entry *entry);
/* Refuses a request because this node has halted. */
void skip_refuse(struct host *host, struct waiter *waiter);
/* Called when the state has reached this index. */
void skip_passed(struct host *host, raft_index index);
/* Runs the action `skip` on the leader. */
void skip_ask(struct host *host, struct waiter *waiter, raft_index index);
enum error_code apply_skip(struct host *host, const struct raft_entry *entry);

/* ---- snapshot.c ---- */
#define LOG_SAMPLES 32

/* The number of bytes applied up to and including an entry. */
struct log_sample {
    raft_index index;
    uint64_t bytes;
};

enum snapshot_stage { SNAPSHOT_NONE, SNAPSHOT_WRITING, SNAPSHOT_FINISHING };
struct snapshots {
    /* The newest snapshot, which was taken here or installed. */
    raft_index index; /* 0: none */
    uint64_t size;
    struct buffer newest;           /* its encoded meta */
    uint64_t newest_app, newest_ms; /* the hash of its app, and its replicated time */
    uint64_t log_bytes;             /* the entries applied since */
    /* how long the entries since the beginning of the last snapshot took to apply */
    uint64_t apply_us;

    raft_index long_deploy; /* the last DEPLOY that took long; 0: none */
    uint64_t bytes, taken;  /* bytes applied and snapshots taken since the start */
    /* a ring whose oldest sample is at sample_at; index 0: unused */
    struct log_sample samples[LOG_SAMPLES];
    size_t sample_at;
    uint64_t again_us;        /* when to try again after a refusal */
    uint64_t asked_us;        /* since when requests are waiting for the next snapshot to begin */
    uint64_t check_us;        /* when to check whether the node has been idle */
    raft_index checked_index; /* the applied index at the last such check */
    uint64_t checked_bytes;   /* `bytes` at that check */

    /* The snapshot that is being taken. */
    enum snapshot_stage stage;
    struct raft_snapshot_meta meta; /* its configuration is stored in `configuration` */
    struct buffer configuration;
    struct state_snapshot *sessions; /* null once the sessions are written */
    bool machine_open;               /* machine.snapshot_begin was called */
    bool encoded;                    /* all bytes are given to the disk */
    struct buffer piece;             /* the bytes of the next write */
    uint64_t token;
    size_t given; /* pending writes */
    /* log_bytes, the app's hash and the time when it began */
    uint64_t begun_bytes, begun_app, begun_ms;

    uint64_t installing; /* the core's token of the snapshot being installed; 0: none */
    struct raft_snapshot_meta incoming;
    struct buffer incoming_configuration;
};

bool snapshot_turn(struct host *host);
/* Counts the bytes of an applied entry. */
void snapshot_note(struct host *host, const struct raft_entry *entry);
/* Answers once a snapshot has the present state. */
void snapshot_ask(struct host *host, struct waiter *waiter);
/* Ends an unfinished snapshot, audit or repair, if there is one. */
void snapshot_abandon(struct host *host);
/* No snapshot is being taken, installed or restored. */
bool snapshots_idle(const struct host *host);
void snapshot_reported(struct host *host, const struct host_snapshot_report *report);
void snapshot_deinit(struct host *host);
/* A repair calls these in order. snapshot_open begins a snapshot at the applied index.
 * snapshot_encode appends a slice of its bytes to `out` instead of the file, and returns false at
 * the end. snapshot_store writes another node's bytes to the file, and takes their meta with the
 * last ones. */
void snapshot_open(struct host *host);
/* This is like snapshot_open, without a core or a file. It sets the hashes of the meta. */
void snapshot_begin_parts(struct host *host);
bool snapshot_encode(struct host *host, struct buffer *out);
bool snapshot_may_write(const struct host *host); /* The disk can take another write. */
void snapshot_store(struct host *host, struct slice bytes, const struct raft_snapshot_meta *last);
/* These three carry out effects of the core. */
void snapshot_chunk(struct host *host, const struct raft_effect *effect);
void snapshot_install(struct host *host, const struct raft_effect *effect);
void snapshot_compact(struct host *host, const struct raft_effect *effect);

/* ---- backup.c: the actions `snapshot` and `backup`, which the node that is asked does itself
 * ---- */
bool snapshot_is_asked(const struct waiter *waiter); /* Matches both actions. */
void snapshot_route(struct host *host, struct waiter *waiter);
bool backup_needs_rows(const struct host *host, const struct waiter *waiter);
void backup_answer(struct host *host, struct waiter *waiter);

/* ---- restore.c ---- */
enum restore_stage { RESTORE_NONE, RESTORE_SYSTEM, RESTORE_STATE };
struct restore {
    enum restore_stage stage;
    uint64_t token;
    struct raft_snapshot_meta meta; /* its configuration is not kept, and must not be read */
    uint64_t offset;                /* bytes read so far */
    struct system_intake intake;
    bool no_app; /* the snapshot's app did not load, so it has no state */
};

/* While a snapshot is being restored, nothing is applied and no query runs. */
static inline bool restoring(const struct host *host)
{
    return host->restore->stage != RESTORE_NONE;
}
void restore_begin(struct host *host, const struct raft_snapshot_meta *meta);
void restore_read(struct host *host, const struct host_snapshot_report *report);

/* ---- restore_log.c ---- */
/* A backup that is being restored through the log, as far as its entries are applied. It is equal
 * on all nodes. */
struct staged {
    uint64_t id; /* index of the entry that began it; 0: no restore */
    uint64_t nonce;
    uint64_t active_ms; /* replicated time of its newest entry */
    uint64_t cluster;   /* the cluster that the backup comes from */
    /* the backup's; its configuration is not kept, and must not be read */
    struct raft_snapshot_meta meta;
    struct settings_change change; /* the replicated settings that the commit changes */
    uint64_t offset;               /* bytes received */
    struct system_intake intake;   /* takes the first two trees; the machine takes the rest */
    struct system system;
};

static inline bool restore_is_staged(const struct host *host)
{
    return host->staged->id != 0;
}
void restore_propose(struct host *host, struct waiter *waiter, struct slice arguments);
enum error_code apply_restore(struct host *host, const struct raft_entry *entry);
/* Returns the stamp that ends the restore, or MACHINE_NEVER. */
uint64_t restore_expires_ms(const struct host *host);

/* Drops the staged restore if it has made no progress for too long. */
void restore_expire(struct host *host);
/* Frees a slice of the replaced state. Returns true if more is left. */
bool restore_sweep(struct host *host);
void restore_drop(struct host *host); /* Deletes the staged restore, if there is one. */

#endif
