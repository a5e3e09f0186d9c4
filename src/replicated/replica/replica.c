/*
 * The steps of applying an entry, and the tables that decode every entry. Whatever its type, an
 * entry first advances the replicated time. Then the timers that are due fire, one in each step,
 * and then the entry has its own effect.
 *
 * An entry that these tables do not have was written by a newer program. A node that ignored it
 * would diverge, so the replica fails.
 */
#include "replicated/replica/internal.h"

#include <stdlib.h>

static enum error_code apply_noop(struct replica *replica);
static void record_hash(struct replica *replica, const struct noop *noop);

static enum error_code (*const entry_rows[RAFT_ENTRY_TYPES])(struct replica *replica) = {
    [RAFT_NOOP] = apply_noop,         [RAFT_CONFIGURATION] = apply_configuration,
    [RAFT_INIT] = apply_init,         [RAFT_DEPLOY] = apply_deploy,
    [RAFT_COMMAND] = apply_command,   [RAFT_SESSION] = apply_session,
    [RAFT_SETTINGS] = apply_settings, [RAFT_SKIP] = apply_skip,
    [RAFT_RESTORE] = apply_restore,   [RAFT_REWIND] = apply_rewind,
    [RAFT_PURGE] = apply_purge,       [RAFT_LEVEL] = apply_level,
};

/* The moment at which a NOOP has its effect. */
enum noop_moment {
    BEFORE_TIME,  /* before the time advances */
    AFTER_TIMERS, /* like the other types of entries */
    /* after all other effects, because the owner may stop at this one. A node would otherwise take
     * that stop for a crash in the entry's timers. */
    AFTER_ENTRY,
};

static const struct noop_row {
    const char *key;
    enum noop_moment moment;
    void (*apply)(struct replica *replica, const struct noop *noop);
} noop_rows[NOOP_KINDS] = {
    [NOOP_OUTAGE] = {"down_since_ms", BEFORE_TIME, count_outage},
    [NOOP_REFILL] = {"refill", BEFORE_TIME, refill_budget},
    [NOOP_PAUSE] = {"pause", BEFORE_TIME, pause_timers},
    [NOOP_BUILD] = {"build", AFTER_TIMERS, ask_for_build},
    [NOOP_HASH] = {"hash", AFTER_ENTRY, record_hash},
};

static const struct call_row {
    enum error_code (*call)(struct replica *replica);
    enum error_code (*returned)(struct replica *replica, enum error_code code); /* may be null */
} call_rows[] = {
    [REPLICA_CALL_COMMAND] = {call_command, command_returned},
    [REPLICA_CALL_TIMER] = {call_timer, timer_returned},
    [REPLICA_CALL_BUILD] = {call_build, NULL},
    [REPLICA_CALL_INIT] = {call_init, init_returned},
    [REPLICA_CALL_DEPLOY] = {call_deploy, deploy_returned},
    [REPLICA_CALL_LEVEL] = {call_level, level_returned},
    [REPLICA_CALL_RESTORE] = {call_restore, restore_returned},
};

void replica_init(struct replica *replica, const struct machine *machine, uint32_t level_min,
                  uint32_t level_max)
{
    memset(replica, 0, sizeof *replica);
    replica->machine = *machine;
    replica->level_min = level_min;
    replica->level_max = level_max;
    replica->timers_due_ms = MACHINE_NEVER;
    replica->hashes.first = 1;
    system_init(&replica->system);
}

void replica_deinit(struct replica *replica)
{
    restore_drop(replica);
    state_restore_free(replica->load.intake.tree);
    system_deinit(&replica->system);
    skips_deinit(&replica->skips);
    buffer_deinit(&replica->reply);
    buffer_deinit(&replica->effects.texts);
}

/* ---- NOOP entries ---- */

void noop_encode(enum noop_kind kind, uint64_t number, struct buffer *out)
{
    assert(kind != NOOP_HASH);
    struct mp_map map = mp_map_begin(out);
    mp_put_u64(&map, noop_rows[kind].key, number);
}

void noop_encode_hash(raft_index index, uint64_t hash, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_put_hex(&map, noop_rows[NOOP_HASH].key, hash);
    mp_put_u64(&map, "index", index);
}

void noop_encode_verdict(raft_index app_index, struct machine_verdict verdict, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_put_u64(&map, noop_rows[NOOP_BUILD].key, app_index);
    mp_write_string(mp_put(&map, "offenders"), verdict.offenders);
    mp_write_string(mp_put(&map, "rule"), verdict.rule);
}

/* Returns the row of a payload that is not empty, or null if this program does not know it. */
static const struct noop_row *noop_decode(struct slice payload, struct noop *noop)
{
    char digits[17];
    if (mp_get_text(payload, noop_rows[NOOP_HASH].key, digits, sizeof digits) &&
        mp_get_u64(payload, "index", &noop->index)) {
        noop->number = strtoull(digits, NULL, 16);
        return &noop_rows[NOOP_HASH];
    }
    for (enum noop_kind kind = 0; kind < NOOP_KINDS; kind++) {
        if (kind != NOOP_HASH && mp_get_u64(payload, noop_rows[kind].key, &noop->number))
            return &noop_rows[kind];
    }
    return NULL;
}

/* Returns false if this program does not know the kind of the NOOP. */
static bool run_noop(struct replica *replica, enum noop_moment moment)
{
    struct noop noop;
    if (replica->entry.payload.bytes.size == 0) return true;
    const struct noop_row *row = noop_decode(replica->entry.payload.bytes, &noop);
    if (row != NULL && row->moment == moment) row->apply(replica, &noop);
    return row != NULL;
}

static enum error_code apply_noop(struct replica *replica)
{
    run_noop(replica, AFTER_TIMERS);
    return ERROR_OK;
}

static void record_hash(struct replica *replica, const struct noop *noop)
{
    struct replica_effect *effect = effect_add(replica, REPLICA_EFFECT_HASH_RECORDED);
    effect->recorded.index = noop->index;
    effect->recorded.hash = noop->number;
}

/* ---- the steps of an entry ---- */

/* Renews the offsets at the entry that `moonclave repair recover` wrote. */
static void recover(struct replica *replica)
{
    const uint64_t data_ms = system_now_ms(&replica->system);
    system_recover(&replica->system, &replica->entry);
    replica->invalidations++; /* ctx.epoch has changed. */
    system_advance(&replica->system, &replica->settings, replica->entry.time_ms);
    hold_time_of(replica, data_ms);
}

/* Does what comes before the entry's timers. Returns false if the entry is of an unknown kind. */
static bool begin_entry(struct replica *replica)
{
    const struct raft_entry *entry = &replica->entry;
    if (entry->type >= RAFT_ENTRY_TYPES || entry_rows[entry->type] == NULL) return false;
    if (entry->flags & RAFT_ENTRY_RECOVERY) recover(replica);
    if (entry->type == RAFT_NOOP && !run_noop(replica, BEFORE_TIME)) return false;
    system_advance(&replica->system, &replica->settings, entry->time_ms);
    if (replica->staged.id != 0) restore_expire(replica);
    if (entry_is_skipped(replica)) system_note_skipped(&replica->system, entry->index);
    return true;
}

static void finish_entry(struct replica *replica, enum error_code code)
{
    const struct raft_entry *entry = &replica->entry;
    const struct machine *machine = &replica->machine;
    const uint64_t state_hash = replica->app_loaded ? machine->hash(machine->context) : 0;
    system_chain(&replica->system, entry->index, code, buffer_slice(&replica->reply), state_hash);
    hashes_add(&replica->hashes, entry->index, state_hash);

    replica->code = code;
    replica->applied = entry->index;
    replica->applied_term = entry->term;
    replica->log_chain = entry->chain;

    if (replica->timers_firing) effect_add(replica, REPLICA_EFFECT_TIMERS_ENDED);
    replica->timers_firing = false;

    replica->changes = machine->changes != NULL && replica->app_loaded
                           ? machine->changes(machine->context, entry->index)
                           : (struct slice){0};
    if (replica->changes.size > 0) replica->has_sql = true;

    timers_update(replica);
    if (entry->type == RAFT_NOOP) run_noop(replica, AFTER_ENTRY);
}

/* Ends a step whose `apply_` or `_returned` function has returned `code`. */
static inline enum replica_progress end_step(struct replica *replica, enum error_code code)
{
    if (replica->failure.code != ERROR_OK) return REPLICA_FAILED;
    if (replica->call.kind != REPLICA_CALL_NONE) return REPLICA_CALLING;
    finish_entry(replica, code);
    return REPLICA_APPLIED;
}

enum replica_progress replica_apply(struct replica *replica, const struct raft_entry *entry)
{
    assert(entry->index == replica->applied + 1);
    assert(!replica->is_loading);
    assert(replica->failure.code == ERROR_OK);
    effects_clear(replica);
    buffer_clear(&replica->reply);
    replica->entry = *entry;
    if (!replica->timers_firing && !begin_entry(replica))
        return end_step(replica, outcome_fail_unknown(replica));
    if (!replica_has_due_timer(replica)) return end_step(replica, entry_rows[entry->type](replica));
    fire_timer(replica);
    return REPLICA_CALLING;
}

enum error_code replica_call(struct replica *replica)
{
    assert(replica->call.kind != REPLICA_CALL_NONE);
    return call_rows[replica->call.kind].call(replica);
}

enum replica_progress replica_continue(struct replica *replica, enum error_code code)
{
    const enum replica_call kind = replica->call.kind;
    assert(kind != REPLICA_CALL_NONE);
    assert(code != ERROR_TIMEOUT);
    effects_clear(replica);
    replica->call.kind = REPLICA_CALL_NONE;
    if (code == ERROR_INTERNAL)
        return end_step(replica, replica_out_of_memory(replica->entry.index, &replica->failure));
    if (call_rows[kind].returned != NULL) code = call_rows[kind].returned(replica, code);
    return kind == REPLICA_CALL_TIMER ? REPLICA_FIRED : end_step(replica, code);
}

void replica_cancel_call(struct replica *replica)
{
    assert(replica->call.kind != REPLICA_CALL_NONE);
    replica->call.kind = REPLICA_CALL_NONE;
}
