/*
 * The state of entries/, and the functions that only its own files and the top of the host call.
 */
#ifndef MOONCLAVE_HOST_ENTRIES_INTERNAL_H
#define MOONCLAVE_HOST_ENTRIES_INTERNAL_H

#include "host/entries/entries.h"

/* ---- timers.c ---- */
/* What timers have cost by this node's count of steps. It is not replicated. */
struct timer_costs {
    uint64_t from_ms;     /* the timestamp until which these costs would empty the budget */
    uint64_t runs, steps; /* since that budget was last full */
};

struct timers {
    uint64_t wake_us;           /* when the leader must next check whether an entry is due */
    struct machine_timer fired; /* the last timer that fired */
    bool skips; /* the timer that is firing fails without running, because its entry is skipped */
    uint64_t reports, reports_second; /* the number of failures in the second `reports_second` */
    uint64_t began_us;    /* when the first timer or expiry of the current entry fired */
    uint64_t entry_steps; /* of the current entry's timers so far */

    /* The leader uses these to decide when to pause timers, or to refill their budget. */
    struct timer_costs measured;
    uint64_t rest_until_us;
    raft_index pacing; /* the last entry that it has proposed for that in its term; 0: none */
};

/* Refills or empties the timers' budget if the NOOP entry asks for that. */
void timers_apply_pacing(struct host *host, const struct raft_entry *entry);
/* Fires the first timer or expiry that is due at this entry. */
void timers_fire(struct host *host, const struct raft_entry *entry);
/* Continues after a timer has fired: the `then` of apply_call. */
enum error_code timers_fired(struct host *host, const struct raft_entry *entry,
                             enum error_code code);
/* Called when the entry of those timers is applied, or a snapshot replaces the state. */
void timers_end(struct host *host);
/* Sets timers_due_ms after the state or the time has changed. */
void timers_update(struct host *host);
/* Proposes a clock entry if one is due. Returns when to call it again, or 0. */
uint64_t timers_poll(struct host *host);

/* ---- builds.c ---- */
struct builds {
    uint64_t wake_us;           /* the last result of builds_poll */
    uint64_t ended_us, took_us; /* of the last step; a step in the foreground takes no time */
    raft_index proposed;        /* the last step that this node has proposed, in `term` */
    raft_term term;
};

/* Proposes a step if one is due. Returns when to call it again, or 0. */
uint64_t builds_poll(struct host *host);

/* ---- undone.c ---- */
#define ANSWERS_KEPT HASHES_KEPT /* as far back as the first entry of a divergence can be found */

/* The newest commands that this node has answered. */
struct answers {
    struct host_answer ring[ANSWERS_KEPT];
    uint64_t count;
};

/* Records that this node has answered the entry's command, in case its state turns out wrong. */
void undone_note(struct answers *answers, const struct raft_entry *entry, enum error_code code);

/* ---- backlog.c ---- */
/* The recent work of applying, and how long it took. */
struct apply_sample {
    uint64_t us, entries, timers;
};

struct backlog {
    struct apply_sample sample;
    /* the time and the host's counters at the last poll, and whether entries were left waiting */
    uint64_t polled_us, applied_count, timer_count;
    bool is_busy;
    uint64_t waits_since_us;   /* for the next entry, or for the SQL writer; 0: it does not wait */
    uint64_t longest_wait_us;  /* of the recent waits that have ended */
    raft_index others_applied; /* the highest applied index that another node has reported */
    raft_index awaited;        /* an earlier value of others_applied, which the log must reach */
    uint64_t awaited_since_us;
    uint64_t far_from_us;    /* when the lag makes this node far behind; 0: the lag is short */
    raft_index reported_end; /* the last entry in the window that this follower has reported */
    uint64_t burst_extra;    /* the entries by which the burst limit has grown */
    uint64_t burst_us;       /* when that limit was last used or reduced */

    /* Only a leader changes these. */
    uint64_t charged; /* the number of proposed entries that could have been held back */
    uint64_t period_began_us, busy_us; /* the time spent on applying in the current period */
    unsigned slow_periods;
    uint64_t slow_until_us; /* until then, this node applies too slowly to be fit to lead */
};

/* Called after each slice of applying, even an empty one, with the time at which it began. */
void backlog_poll(struct host *host, uint64_t began_us);
/* Estimates how long this node needs for the entries that it has and another node has applied. */
uint64_t backlog_lag_us(const struct host *host);
/* Returns this follower's apply window, which the caller must send to the leader. */
uint64_t backlog_report(struct host *host);
void backlog_on_message(struct host *host, const struct raft_message *message);
void backlog_on_note(struct host *host, const struct raft_id *from, struct slice note);
/* Returns how many of `wanted` entries this leader may propose now. The caller passes the number
 * that it has proposed to backlog_charge. */
size_t backlog_allows(const struct host *host, size_t wanted);
void backlog_charge(struct host *host, size_t count);
/* Returns true if the apply windows allow no entry, whatever the burst limit allows. */
bool backlog_is_full(const struct host *host);
/* Returns true if this node could answer no command as the leader, because its SQL file is full or
 * locked, or its writer has stalled. */
bool backlog_awaits_file(const struct host *host);

/* ---- held.c ---- */
/* Moves the `count` commands that should be proposed next to the front of the waiting commands, of
 * which there must be more. May reject some of the others. */
void held_choose(struct host *host, size_t count);

/* ---- apply.c ---- */
struct apply {
    raft_index reported;     /* the last applied index that the core knows of */
    bool replayed;           /* an entry after last_at_start has begun to be applied */
    uint64_t log_chain;      /* the log's chain at the applied entry */
    struct raft_entry *held; /* entries read ahead from the disk, from held_at on */
    size_t held_at, held_count, held_capacity, held_bytes;
    uint64_t token;         /* of the pending read; 0: none */
    raft_index asked_first; /* where that read begins */
    uint64_t tokens;        /* the last token used */
    struct timers timers;
    struct builds builds;
    struct backlog backlog;
    bool was_long; /* the last slice took APPLY_LONG_US or more */
    bool deferred; /* the last iteration has deferred its entries to this one */

    /* The arguments of a call for the current entry, which may be repeated in the background. */
    /* holds a reference to its payload while the call is in the background */
    struct raft_entry entry;
    struct machine_entry stamps;
    struct slice bundle, config;     /* for load, upgrade and reload */
    struct machine_entry app_stamps; /* for reload */
    struct machine_versions versions;
    struct error error;
    enum error_code (*then)(struct host *host, const struct raft_entry *entry,
                            enum error_code code);
    struct machine_call call;
    uint64_t long_us; /* how long the current entry has run in the background */

    struct answers answers;
};

/* Applies committed entries until `until_us` (0: no limit), and does a slice of the deferred work
 * that entries cause. Returns true if work is left. */
bool apply_poll(struct host *host, uint64_t until_us);
/* Applies one entry completely, for a replay without a Raft core. Returns the code of its reply. */
enum error_code apply_whole(struct host *host, const struct raft_entry *entry);
void apply_log_read(struct host *host, const struct raft_entry *entries, size_t count);
/* Drops the entries read ahead, up to an index. */
void apply_release(struct apply *apply, raft_index up_to);
/* Calls the machine for an entry through `run`, and passes the resulting code to `then`, which
 * returns the code of the entry's reply. If the call moves to the background, this function returns
 * at once, and the entry continues when the call has ended. */
enum error_code apply_call(struct host *host, const struct raft_entry *entry,
                           enum error_code (*run)(struct host *host),
                           enum error_code (*then)(struct host *host,
                                                   const struct raft_entry *entry,
                                                   enum error_code code));
/* A `run` for apply_call: loads apply->bundle with apply->config. */
enum error_code apply_load(struct host *host);
void apply_deinit(struct host *host);

/* ---- entry.c ---- */
void app_runs(struct host *host); /* Called after the app of the system tree has loaded. */
struct machine_entry stamps_of(const struct host *host, const struct raft_entry *entry);
/* These three write the reply to an entry: either {key: number}, or an error that says why the
 * entry had no effect. */
enum error_code apply_done(struct host *host, const char *key, uint64_t number);
enum error_code apply_reject(struct host *host, enum error_code code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
enum error_code reject_skipped(struct host *host);
/* Stops the node, because a newer program wrote the entry. */
enum error_code apply_unknown(struct host *host, const struct raft_entry *entry);
void report_applying(const struct host *host, raft_index index); /* Calls ports.applying. */

/* ---- propose.c ---- */
struct batch {
    struct raft_entry *entries; /* of the last PROPOSE event */
    size_t capacity;
    raft_index last; /* the last entry that the core accepted, with its term and time */
    raft_term term;
    uint64_t time_ms;
    uint64_t proposed_us; /* when the core accepted that entry */
    raft_index app_index; /* of the last DEPLOY, RESTORE or LEVEL that this node has proposed */
    raft_term app_term;   /* of that entry */
    bool awaits_commits;  /* the waiting commands do not fit into uncommitted_bytes_max yet */
    bool is_held;         /* the waiting commands are held back until more entries are applied */
    uint64_t held_us;     /* when a full window last held commands back; 0: never */
    uint64_t last_client; /* of the last command that held_choose has chosen */
    uint64_t sort_us;     /* when held_choose may sort the commands again */
    raft_term stuck_term; /* the term and the commit index at which propose_is_stuck became true */
    raft_index stuck_index;
};

/* Returns true from the time that this leader rejects commands at uncommitted_bytes_max until its
 * next commit. That is an outage, which is measured from the last entry. So the leader proposes no
 * command or clock entry meanwhile, even if a small one would fit. */
bool propose_is_stuck(const struct host *host);

/* Proposes a NOOP with the payload {key: number}. Returns its index, or 0 if this node cannot
 * propose now. */
raft_index propose_noop(struct host *host, const char *key, uint64_t number);
/* Answers or retries the proposed commands that this node will never apply. */
void propose_give_up(struct host *host);

/* ---- outages.c ---- */
struct outages {
    uint64_t seen_ms;      /* when this node last saw the cluster available */
    uint64_t resumed_ms;   /* when its last gap in seeing that ended */
    uint64_t available_ms; /* every outage before this time is in the log; 0: not known */
    uint64_t ended_ms;     /* the end of the last outage that this node has applied; 0: none */
    uint64_t wake_us;

    /* Only a leader uses these. */
    bool checked;      /* it has looked for an outage since its election and since the last gap */
    raft_index entry;  /* the last entry in which it has reported one */
    bool is_proposing; /* it is proposing such an entry */
};

void outages_on_append(struct host *host); /* Called for each append from the current leader. */
/* Reports an outage that is not in the log yet. A leader calls this before it timestamps an
 * entry. */
void outages_report(struct host *host);
void outages_poll(struct host *host); /* Called in each iteration. */
/* Returns the timestamp at which the log should show that the cluster is still available, or
 * MACHINE_NEVER. */
uint64_t outages_entry_due_ms(const struct host *host);
/* Counts the outage that a NOOP entry reports, if any. Call it before the time advances. */
void outages_apply(struct host *host, const struct raft_entry *entry);

/* ---- clock.c ---- */
/* The clock for the entries' timestamps. It showed time_ms plus part_us at the monotonic time
 * since_us. */
struct clock {
    uint64_t time_ms, part_us, since_us;
    /* a correction that is applied gradually from since_us on; negative if the time is ahead */
    int64_t correction_us;
    bool wall_known;
    int64_t wall_us; /* the clock_offset_us of a majority's wall clocks, from the leader */
    /* the newest REWIND entry that this node has stored; it may have been truncated since */
    raft_index last_rewind;
    struct outages outages;

    /* Only a leader uses these. */
    bool asked; /* the clocks of a majority are known, and give the bounds below */
    int64_t min_us, max_us;
    uint64_t far_since_us; /* when the time fell far behind min_us; 0: it is not far behind */
    uint64_t held_ms;      /* how far the time is held behind min_us (time_hold.c), or 0 */
    uint64_t check_us;     /* when to check the clocks next */
};

void clock_correct(struct host *host); /* Steers the time towards the clocks of a majority. */
/* Returns how far time_ms is ahead of this node's monotonic clock. The offset is constant while
 * both run at the same speed. */
int64_t clock_offset_us(const struct host *host, uint64_t time_ms);
/* Returns the clock_offset_us of the replicated time (rewind.c). */
int64_t clock_replicated_us(const struct host *host);
/* Returns the time of a majority's wall clocks at `now_us`, or 0 if it is not known. */
uint64_t clock_wall_ms(const struct host *host, uint64_t now_us);
void clock_note_wall(struct host *host, int64_t offset_us);
void clock_follow(struct host *host); /* Advances the time to the newest applied timestamp. */
/* Advances the time to this timestamp, if that is later. */
void clock_note(struct host *host, uint64_t stamp_ms);

/* ---- import.c ---- */
/* Applies the header of an import's command. Returns OK if the command may run, which is also the
 * case for any other command. Otherwise it writes the reply. */
enum error_code import_admit(struct host *host, const struct raft_entry *entry);

/* ---- time_hold.c ---- */
/* Returns whether a jump between these replicated times needs an operator's confirmation. */
bool time_hold_applies(uint64_t from_ms, uint64_t to_ms);
/* Sets the replicated time back to `data_ms`, the time of restored or recovered data, if that data
 * is old and has overdue timers or expiries. Call it before they fire. */
void time_hold_begin(struct host *host, uint64_t data_ms);
/* Decides and returns whether this leader holds a time that is `behind_us` behind the clocks. */
bool time_hold_check(struct host *host, int64_t behind_us);
/* Moves a held time forward to the clocks. Returns the distance, or 0 if the time is not held. */
uint64_t time_hold_end(struct host *host);
/* Returns the timestamp at which an idle cluster needs an entry, so that a restart does not take
 * the idle time for a jump; or MACHINE_NEVER. */
uint64_t time_hold_entry_due_ms(const struct host *host);

/* ---- purge.c ---- */
enum error_code apply_purge(struct host *host, const struct raft_entry *entry);
void purge_poll(struct host *host); /* Updates host->purging. */

/* ---- rewind.c ---- */
/* Returns whether this leader is about to apply an inherited REWIND entry, or to read a snapshot
 * that may cover one. Until then, it does not know the replicated time, and must neither correct it
 * nor timestamp a command. */
bool rewind_is_pending(const struct host *host);
enum error_code apply_rewind(struct host *host, const struct raft_entry *entry);

/* ---- settings.c ---- */
void settings_begin(struct host *host, const struct setting_sources *sources);
enum error_code apply_settings(struct host *host, const struct raft_entry *entry);
void settings_compare(struct host *host); /* Warns about flags of this node that have no effect. */

/* ---- deploy.c ---- */
enum error_code apply_deploy(struct host *host, const struct raft_entry *entry);

/* ---- restore_log.c ---- */
/* A backup that is being restored through the log, as far as its entries are applied. It is equal
 * on all nodes. Its id is host->staged_id. */
struct staged {
    bool sweeps; /* the state that the last restore has replaced is being freed */
    uint64_t nonce;
    uint64_t level;     /* at which the restored app will run */
    uint64_t active_ms; /* replicated time of its newest entry */
    uint64_t cluster;   /* the cluster that the backup comes from */
    /* the backup's meta; its configuration is not kept, and must not be read */
    struct raft_snapshot_meta meta;
    struct settings_change change; /* the replicated settings that the commit changes */
    uint64_t offset;               /* bytes received */
    struct system_intake intake;   /* takes the first two trees; the machine takes the rest */
    struct system system;
};

enum error_code apply_restore(struct host *host, const struct raft_entry *entry);
/* Returns the timestamp at which the staged restore expires, or MACHINE_NEVER. */
uint64_t restore_expires_ms(const struct host *host);
/* Drops the staged restore if it has made no progress for too long. */
void restore_expire(struct host *host);
/* Frees a slice of the replaced state. Returns true if more is left. */
bool restore_sweep(struct host *host);
void restore_drop(struct host *host); /* Deletes the staged restore, if there is one. */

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
    bool crash_timers;  /* timers are due at that entry */
    uint8_t crash_type; /* the type of that entry, once the node has halted */
};

void skips_init(struct host *host, const struct host_crash_marker *marker);
/* These two record the SKIP entries: those in the log at the start, and those in every write to
 * it. */
void skips_remember(struct host *host, const struct raft_durable *durable);
void skips_persisted(struct host *host, const struct raft_persist *persist);
/* Returns false if the entry must wait. */
bool skip_lets_apply(struct host *host, const struct raft_entry *entry);
/* Called when the state has reached this index. */
void skip_passed(struct host *host, raft_index index);
enum error_code apply_skip(struct host *host, const struct raft_entry *entry);

/* ---- clocks.c ---- */
void clocks_begin_leading(struct host *host); /* Forgets the readings of an earlier term. */
void clocks_poll(struct host *host);
void clocks_on_append(struct host *host, const struct raft_message *message);
/* Records the follower's clock from an APPEND_RESULT. */
void clocks_on_result(struct host *host, const struct raft_message *message);

/* ---- level.c ---- */
enum error_code apply_level(struct host *host, const struct raft_entry *entry);
void level_poll(struct host *host); /* Updates host->level_cut. */
/* Fails with BAD_REQUEST if a setting in `change` needs a higher level than the cluster's. */
enum error_code level_check_settings(const struct host *host, const struct settings_change *change,
                                     struct error *error);

#endif
