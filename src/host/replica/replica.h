/*
 * The second room: the replicated machine. apply.c applies committed entries, which change the system tree, sessions,
 * settings, the app and its state. Snapshots and backups go out and come back in. propose.c writes to the log.
 */
#ifndef MOONCLAVE_HOST_REPLICA_REPLICA_H
#define MOONCLAVE_HOST_REPLICA_REPLICA_H

#include "host/replica/divergence.h"
#include "host/replica/system.h"
#include "host/core/core.h"

/* ---- timers.c ---- */
struct timers {
    uint64_t due_ms;            /* of the first timer or expiry; MACHINE_NEVER: none */
    bool firing;                /* some have fired before the next entry, which is not applied yet */
    uint64_t hash;              /* of the state before they fired */
    uint64_t told, told_second; /* failures in that second */
};

void timers_fire(struct host *host, const struct raft_entry *entry); /* the first one, which is due at this entry */
void timers_end(struct host *host); /* that entry is applied, or a snapshot replaces the state */
struct machine_pending timers_pending(const struct host *host);
uint64_t timers_turn(struct host *host); /* returns when to wake for the next turn; 0: no need */
/* The index of an entry on its way with at least this time, which has come. Proposes a clock entry if there is none.
 * 0: this node cannot propose now. */
raft_index propose_time(struct host *host, uint64_t least_ms);

/* ---- apply.c ---- */
struct apply {
    raft_index applied;      /* by the machine */
    raft_index reported;     /* to the core */
    raft_index committed;    /* the last index that the core gave out to apply */
    raft_index found;        /* the last index of the log when this process started */
    raft_term term;          /* of the last applied entry */
    uint64_t log_chain;      /* the log's chain at that entry */
    struct raft_entry *held; /* entries read from the disk, from held_at on */
    size_t held_at, held_count, held_capacity;
    size_t held_bytes;      /* not yet applied */
    uint64_t token;         /* of the pending read; 0: none */
    raft_index asked_first; /* where that read begins */
    uint64_t tokens;
    uint64_t epoch;      /* changes when the app, its settings or the whole state is replaced */
    bool app_loaded;     /* the machine runs the app */
    bool sweeps;         /* state that a restore has replaced is being freed */
    struct buffer reply; /* to the current entry or query */
    struct timers timers;
};
#define APPLY_TOKEN (UINT64_C(1) << 63) /* marks log reads of the host, to tell them from those of the core */

bool apply_run(struct host *host, uint64_t until_us);                           /* true: more to do */
enum error_code apply_whole(struct host *host, const struct raft_entry *entry); /* for a replay, without a core */
void apply_log_read(struct host *host, const struct raft_entry *entries, size_t count);
void apply_forget(struct host *host); /* entries that were read ahead */
void apply_deinit(struct host *host);
void say_applying(const struct host *host, raft_index index);        /* 0: it has been applied */
enum error_code machine_failed(struct host *host, raft_index index); /* ends the node: the machine has no memory */
/* The reply to an entry, the same on every node: {key: number}, or why nothing was done. Each returns the code. */
enum error_code apply_done(struct host *host, const char *key, uint64_t number);
enum error_code apply_refuse(struct host *host, enum error_code code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
enum error_code refuse_skipped(struct host *host);
enum error_code apply_unknown(struct host *host, const struct raft_entry *entry); /* ends the node: a newer program's */
void app_runs(struct host *host); /* after the app of the system tree has loaded */
struct machine_entry stamps_of(const struct host *host, const struct raft_entry *entry);

/* ---- propose.c ---- */
struct batch { /* the entries of one PROPOSE */
    struct raft_entry *entries;
    size_t capacity;
    raft_index last; /* the last entry that the core accepted, with its term and time */
    raft_term term;
    uint64_t time_ms;
};

void propose_turn(struct host *host);
enum error_code propose_one(struct host *host, enum raft_entry_type type, struct slice payload); /* of any type */
/* Proposes the entry of an operator's request. The waiter is answered when the entry is applied. */
void propose_for(struct host *host, struct waiter *waiter, enum raft_entry_type type, struct slice payload);

/* ---- clock.c ---- */
/* The replicated time was time_ms and part_us at since_us. */
struct clock {
    uint64_t time_ms, part_us, since_us;
    int64_t apart_us; /* correction to apply since then; negative: the time is ahead */

    /* Only on a leader: */
    bool set;   /* commands may be stamped */
    bool asked; /* the clocks of a majority are known, and give these bounds */
    int64_t least_us, most_us;
    uint64_t far_since_us; /* since then the time has been far behind them; 0: it is not */
    uint64_t look_us;      /* when to check the clocks next */
};

uint64_t clock_ms(const struct host *host);      /* the time now, for the next entry */
uint64_t clock_sure_ms(const struct host *host); /* the same on a leader that knows the clocks of a majority; else 0 */
void clock_correct(struct host *host);           /* towards the bounds of the clocks of a majority */
/* A time relative to this node's monotonic clock: constant while both run at the same speed. */
int64_t clock_beside_us(const struct host *host, uint64_t time_ms);
void clock_follow(struct host *host);                  /* to the newest applied stamp */
void clock_note(struct host *host, uint64_t stamp_ms); /* the time is at least this stamp */

/* ---- settings.c: what changes while running ---- */
void settings_begin(struct host *host, const struct setting_sources *sources);
void settings_change_own(struct host *host, const struct settings_change *change); /* this node's */
enum error_code settings_applied(struct host *host, const struct raft_entry *entry);
/* Changes replicated settings from the entry after `index` on. The caller has checked the change. */
void settings_change_replicated(struct host *host, const struct settings_change *change, raft_index index);
void settings_adopt(struct host *host, const struct settings *cluster); /* the replicated settings of INIT or of a
                                                                           snapshot */
void settings_compare(struct host *host); /* warns once about flags of this node that have no effect */

/* ---- deploy.c ---- */
/* The DEPLOY that is being applied. */
struct deploy {
    raft_index index; /* 0: none */
    uint64_t steps;   /* completed */
    struct machine_versions versions;
};

void deploy_propose(struct host *host, struct waiter *waiter, struct slice arguments);
enum error_code apply_deploy(struct host *host, const struct raft_entry *entry);
static inline bool deploying(const struct host *host) /* the next entry is a DEPLOY that takes many turns */
{
    return host->deploy->index != 0;
}
enum error_code deploy_step(struct host *host, const struct raft_entry *entry); /* continues it */
void deploy_abandon(struct host *host); /* goes back to the state before it; harmless without one */

/* The next entry is half applied: no query or snapshot may see the state. */
static inline bool midway(const struct host *host)
{
    return deploying(host) || host->apply->timers.firing;
}

/* After the state or the time has changed. */
static inline void timers_look(struct host *host)
{
    if (host->machine.advance == NULL || !host->apply->app_loaded) return;
    host->apply->timers.due_ms = host->machine.advance(host->machine.context, host->system->clock_ms);
}

/* ---- skip.c ---- */
struct skip {
    raft_index at;    /* index of the SKIP entry */
    raft_index index; /* index of the entry to skip */
};
struct skips {
    struct skip *list; /* of the log, ascending by `at` */
    size_t count, capacity;
    raft_index deadly;   /* the node died of this entry before, and has not applied it since; 0: none */
    bool halted;         /* that entry is next, so nothing is applied */
    bool deadly_timers;  /* timers are due at that entry */
    uint8_t deadly_type; /* set when halted */
};

void skips_init(struct host *host, const struct host_crash_marker *deaths);
void skips_deinit(struct host *host);
void skips_remember(struct host *host, const struct raft_durable *durable);  /* at the start */
void skips_persisted(struct host *host, const struct raft_persist *persist); /* when entries go to the disk */
void skips_forget(struct host *host);                                        /* the log has become empty */
bool skip_due(const struct host *host, raft_index index);                    /* is this entry to be skipped? */
bool skip_lets_apply(struct host *host, const struct raft_entry *entry);     /* false: wait */
void skip_refuse(struct host *host, struct waiter *waiter);                  /* because this node has halted */
void skip_passed(struct host *host, raft_index index);
void skip_ask(struct host *host, struct waiter *waiter, raft_index index);
enum error_code apply_skip(struct host *host, const struct raft_entry *entry);

/* ---- snapshot.c ---- */
#define TRAIL_MARKS 32

/* The number of bytes applied up to and with an entry. */
struct trail_mark {
    raft_index index;
    uint64_t bytes;
};

enum snapshot_stage { SNAPSHOT_NONE, SNAPSHOT_WRITING, SNAPSHOT_FINISHING };
struct snapshots {
    raft_index index; /* of the newest snapshot, taken here or installed; 0: none */
    uint64_t size;
    uint64_t log_bytes;                   /* of the entries applied since then */
    raft_index long_deploy;               /* the last DEPLOY that took long; 0: none */
    uint64_t bytes;                       /* of all entries applied since the start */
    struct trail_mark trail[TRAIL_MARKS]; /* a ring whose oldest mark is at trail_at; index 0: unused */
    size_t trail_at;
    uint64_t taken;                 /* snapshots taken since the start */
    struct buffer newest;           /* encoded meta of the snapshot at `index`, with */
    uint64_t newest_app, newest_ms; /* the hash of its app and its replicated time */
    uint64_t again_us;              /* after a refusal: when to try again */
    uint64_t look_us;               /* when to look whether the node has been idle; 0: no need */
    raft_index looked;              /* the applied index at the last look */

    enum snapshot_stage stage;      /* of the snapshot being taken */
    struct raft_snapshot_meta meta; /* its configuration is stored in `configuration` */
    struct buffer configuration;
    struct state_snapshot *sessions; /* not yet written; null: written */
    bool machine_open;               /* machine.snapshot_begin was called */
    struct buffer piece;             /* the bytes of the next write */
    uint64_t token;
    size_t given;         /* pending writes */
    uint64_t begun_bytes; /* log_bytes at its beginning */
    uint64_t begun_app, begun_ms;

    uint64_t installing; /* the core's token of the snapshot being installed; 0: none */
    struct raft_snapshot_meta incoming;
    struct buffer incoming_configuration;
};

bool snapshot_turn(struct host *host);                                 /* true: more to do */
void snapshot_note(struct host *host, const struct raft_entry *entry); /* after it was applied */
void snapshot_abandon(struct host *host);     /* ends an unfinished snapshot, audit or repair; harmless without one */
bool snapshots_rest(const struct host *host); /* none is being taken, installed or restored */
/* For a repair, in this order. open begins a snapshot at the applied index. encode makes a slice of its bytes; false:
 * all are in `out`, and none in the file. store writes another node's bytes there, the last ones with their meta. */
void snapshot_open(struct host *host);
bool snapshot_encode(struct host *host, struct buffer *out);
bool snapshot_has_room(const struct host *host); /* for another write */
void snapshot_store(struct host *host, struct slice bytes, const struct raft_snapshot_meta *last);
void snapshot_deinit(struct host *host);
void host_snapshot_reported(struct host *host, const struct host_snapshot_report *report);
void snapshot_chunk(struct host *host, const struct raft_effect *effect);
void snapshot_install(struct host *host, const struct raft_effect *effect);
void snapshot_compact(struct host *host, const struct raft_effect *effect);
void snapshot_ask(struct host *host, struct waiter *waiter);

/* ---- backup.c ---- */
/* Is it `snapshot` or `backup`, which the asked node does itself? */
bool snapshot_is_asked(const struct waiter *waiter);
bool backup_is_asked(const struct waiter *waiter);
void snapshot_route(struct host *host, struct waiter *waiter);
void backup_noted(struct host *host, const struct raft_snapshot_meta *meta);
void backup_answer(struct host *host, struct waiter *waiter);

/* ---- restore.c ---- */
enum restore_stage { RESTORE_NONE, RESTORE_SYSTEM, RESTORE_STATE };
struct restore {
    enum restore_stage stage;
    uint64_t token;
    raft_index index;
    raft_term term;
    uint64_t chain, state_hash, size;
    uint64_t offset; /* bytes read so far */
    struct system_intake intake;
    bool no_app;
};

static inline bool restoring(const struct host *host) /* meanwhile nothing is applied and no query runs */
{
    return host->restore->stage != RESTORE_NONE;
}
void restore_begin(struct host *host, const struct raft_snapshot_meta *meta);
void restore_read(struct host *host, const struct host_snapshot_report *report);
void restore_deinit(struct host *host);

/* ---- restore_log.c ---- */

/* A backup that is being restored through the log, as far as its entries are applied: the same on every node. */
struct staged {
    uint64_t id; /* index of the entry that began it; 0: no restore */
    uint64_t nonce;
    uint64_t active_ms;            /* replicated time of its newest entry */
    uint64_t cluster;              /* the cluster that the backup comes from */
    raft_index index;              /* the backup's index in the log of that cluster */
    raft_term term;                /* of that entry */
    struct settings_change change; /* of the replicated settings, made by the commit */
    uint64_t state_hash, size;
    uint64_t offset;             /* bytes received */
    struct system_intake intake; /* after its two trees the machine takes the bytes */
    struct system system;
};

static inline bool restore_is_staged(const struct host *host) /* a restore is in progress, so no snapshots are taken */
{
    return host->staged->id != 0;
}
void restore_propose(struct host *host, struct waiter *waiter, struct slice arguments);
enum error_code restore_apply(struct host *host, const struct raft_entry *entry);
void restore_expire(struct host *host); /* while one is staged */
bool restore_sweep(struct host *host);  /* true: more to do */
void restore_drop(struct host *host);   /* deletes an unfinished restore; harmless without one */

/* ---- when this room has work in a turn ---- */

static inline bool propose_due(const struct host *host)
{
    return host->waiters.lists[WAITER_COMMAND].count > 0 || host->skips->halted;
}
static inline bool timers_due(const struct host *host)
{
    return host->apply->timers.due_ms != MACHINE_NEVER && host->role == RAFT_LEADER;
}
static inline bool apply_due(const struct host *host)
{
    return host->apply->reported < host->apply->committed;
}
/* A snapshot is under way, or may be wanted: snapshot.c decides. */
static inline bool snapshot_due(const struct host *host)
{
    const struct snapshots *snapshots = host->snapshots;
    return snapshots->stage != SNAPSHOT_NONE || host->waiters.lists[WAITER_SNAPSHOT].count > 0 ||
           snapshots->long_deploy > snapshots->index || snapshots->log_bytes >= host->settings.snapshot_log_bytes ||
           host->divergence->loan.least > snapshots->index || snapshots->look_us != 0 ||
           host->apply->applied >= snapshots->index + host->settings.snapshot_idle_entries;
}

#endif
