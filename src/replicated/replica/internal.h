/*
 * The functions that the files of this folder share. replica.c has the tables that list them.
 *
 * An `apply_` function applies replica->entry, and ends in one of three ways. It writes a reply and
 * returns the reply's code, or it asks for a call of the machine with call_machine, or it stops the
 * replica with replica_fail. A `call_` function makes such a call, and the `_returned` function
 * that follows it ends in the first or the last of those ways.
 */
#ifndef MOONCLAVE_REPLICATED_REPLICA_INTERNAL_H
#define MOONCLAVE_REPLICATED_REPLICA_INTERNAL_H

#include "base/msgpack/mp.h"
#include "replicated/replica/replica.h"

#include <assert.h>
#include <inttypes.h>

/* ---- outcomes.c ---- */
/* Appends an effect, and returns it so that the caller can set its data. */
struct replica_effect *effect_add(struct replica *replica, enum replica_effect_type type);
void replica_log(struct replica *replica, enum log_level level, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* These three write the reply: either {key: number}, or an error that says why the entry had no
 * effect. */
enum error_code reply_number(struct replica *replica, const char *key, uint64_t number);
enum error_code outcome_reject(struct replica *replica, enum error_code code, const char *format,
                               ...) __attribute__((format(printf, 3, 4)));
enum error_code outcome_reject_without_app(struct replica *replica, enum error_code code);
enum error_code replica_fail(struct replica *replica, enum error_code code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Fails because a newer program wrote the entry. */
enum error_code outcome_fail_unknown(struct replica *replica);

static inline void effects_clear(struct replica *replica)
{
    replica->effects.count = 0;
    buffer_clear(&replica->effects.texts);
}

static inline bool entry_is_skipped(const struct replica *replica)
{
    return replica->skips.count > 0 && skips_find(&replica->skips, replica->entry.index) != NULL;
}

/* Returns the values of the current entry that the app sees. The `session` of a keyed entry holds
 * the hash of its idempotency key, which the app must not see as a session. */
static inline struct machine_entry entry_stamps(const struct replica *replica)
{
    const struct raft_entry *entry = &replica->entry;
    const bool keyed = entry->flags & RAFT_ENTRY_KEYED;
    return (struct machine_entry){
        .index = entry->index,
        .term = entry->term,
        .fence_offset = replica->system.fence_offset,
        .time_ms = system_now_ms(&replica->system),
        .downtime_ms = replica->system.downtime_ms,
        .seed = entry->seed,
        .session = keyed ? 0 : entry->session,
        .sequence = keyed ? 0 : entry->sequence,
        .no_growth = (entry->flags & RAFT_ENTRY_NO_GROWTH) != 0,
        .holds_work = (entry->flags & RAFT_ENTRY_WORK_HELD) != 0,
    };
}

/* Asks the owner for a call with the entry's stamps. The caller sets any other arguments. */
static inline enum error_code call_machine(struct replica *replica, enum replica_call kind)
{
    assert(replica->call.kind == REPLICA_CALL_NONE);
    replica->call.kind = kind;
    replica->call.stamps = entry_stamps(replica);
    return ERROR_OK;
}

/* The decoded payload of a NOOP. */
struct noop {
    uint64_t number;  /* the value of its first key */
    raft_index index; /* NOOP_HASH */
};

/* ---- app.c ---- */
void app_runs(struct replica *replica); /* Called after the app of the system tree has loaded. */
enum error_code apply_init(struct replica *replica);
enum error_code call_init(struct replica *replica);
enum error_code init_returned(struct replica *replica, enum error_code code);
enum error_code apply_deploy(struct replica *replica);
enum error_code call_deploy(struct replica *replica);
enum error_code deploy_returned(struct replica *replica, enum error_code code);
enum error_code apply_level(struct replica *replica);
enum error_code call_level(struct replica *replica);
enum error_code level_returned(struct replica *replica, enum error_code code);

/* ---- clock.c ---- */
void count_outage(struct replica *replica, const struct noop *noop);
enum error_code apply_rewind(struct replica *replica);
/* Sets the replicated time back to `data_ms`, the time of restored or recovered data, if that data
 * is old and has overdue timers or expiries. Call it before they fire. */
void hold_time_of(struct replica *replica, uint64_t data_ms);

/* ---- cluster.c ---- */
/* Takes the replicated settings and the level from INIT, LEVEL, a snapshot or a backup. */
void adopt_settings(struct replica *replica, const struct settings *settings);
/* Makes a change that the caller has checked. It applies from the next entry on. */
void change_settings(struct replica *replica, const struct settings_change *change);
enum error_code apply_settings(struct replica *replica);
enum error_code apply_configuration(struct replica *replica);
enum error_code apply_purge(struct replica *replica);
enum error_code apply_skip(struct replica *replica);

/* ---- commands.c ---- */
enum error_code reject_skipped(struct replica *replica);
enum error_code apply_command(struct replica *replica);
enum error_code call_command(struct replica *replica);
enum error_code command_returned(struct replica *replica, enum error_code code);
enum error_code apply_session(struct replica *replica);
void ask_for_build(struct replica *replica, const struct noop *noop);
enum error_code call_build(struct replica *replica);

/* ---- import.c ---- */
/* Applies the header of an import's command. Returns OK if the command may run, which is also the
 * case for any other command. Otherwise it writes the reply. */
enum error_code import_admit(struct replica *replica);

/* ---- restore.c ---- */
enum error_code apply_restore(struct replica *replica);
enum error_code call_restore(struct replica *replica);
enum error_code restore_returned(struct replica *replica, enum error_code code);
/* Drops the staged restore if it has made no progress for too long. */
void restore_expire(struct replica *replica);
void restore_drop(struct replica *replica); /* Deletes the staged restore, if there is one. */

/* ---- timers.c ---- */
void refill_budget(struct replica *replica, const struct noop *noop);
void pause_timers(struct replica *replica, const struct noop *noop);
/* Asks for the call that fires the first timer or expiry that is due. */
void fire_timer(struct replica *replica);
enum error_code call_timer(struct replica *replica);
enum error_code timer_returned(struct replica *replica, enum error_code code);
/* Sets timers_due_ms after the state or the time has changed. */
void timers_update(struct replica *replica);

#endif
