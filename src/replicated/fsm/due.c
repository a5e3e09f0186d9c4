/*
 * Runs the work that becomes due as the replicated time passes. Expired rows are deleted first, and
 * then expired keys, so a timer never sees either.
 */
#include "replicated/fsm/internal.h"

#include "base/hash.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/fsm/features/failures.h"
#include "replicated/fsm/features/timers.h"
#include "replicated/fsm/handles/expiry.h"
#include "replicated/fsm/sql/sql.h"
#include "replicated/request/request.h"

/* Runs the command of a timer that was taken from the queue. `bytes` is the size of the state
 * before that. */
static enum error_code run_timer(struct fsm *fsm, const struct machine_entry *entry,
                                 struct machine_timer *timer, uint64_t bytes, struct buffer *reply)
{
    /* Queries must see the entry that snapshots keep. */
    const struct machine_entry last = fsm->entry;
    const struct machine_entry own = {.index = entry->index,
                                      .term = entry->term,
                                      .time_ms = entry->time_ms,
                                      .downtime_ms = entry->downtime_ms,
                                      .fence_offset = entry->fence_offset,
                                      .no_growth = entry->no_growth,
                                      .holds_work = entry->holds_work,
                                      .seed = hash_pair(entry->seed ^ entry->index, timer->id)};

    fsm->timer = timer;
    fsm->timer_error = TIMER_UNJUDGED;
    const size_t reply_start = reply->size;
    enum error_code code = fsm_apply(fsm, &own, timer->body, bytes, reply);

    /* The host limits the sum of these. A command that a limit has stopped may have been in a
     * walk over a Lua table, whose order differs between nodes, so it is charged all steps. */
    timer->steps = fsm->budget.steps_max;
    if (fsm->budget.stop == BUDGET_RUNS || fsm->budget.stop == BUDGET_VIOLATION ||
        fsm->budget.stop == BUDGET_NOT_READY)
        timer->steps -= (uint64_t)fsm->budget.steps_left;
    fsm->timer = NULL;
    fsm->entry = last;

    /* An interrupted command runs again, and a node without memory stops. */
    if (code != ERROR_TIMEOUT && code != ERROR_INTERNAL)
        timers_settle(fsm, timer, entry->time_ms,
                      &(struct reply){code, .body = buffer_from(reply, reply_start)});
    fsm->fired->is_postponed = code == ERROR_TIMEOUT;
    fsm->fired->state_bytes = bytes;
    return code;
}

/* This makes two transactions, so that the timer is removed even if its command fails. */
static enum error_code machine_fire(void *context, const struct machine_entry *entry, bool skip,
                                    struct machine_timer *timer, struct buffer *reply)
{
    struct fsm *fsm = context;
    uint64_t bytes = state_bytes(fsm->state);
    if (fsm->fired->is_postponed)
        return run_timer(fsm, entry, timer, fsm->fired->state_bytes, reply);

    /* Expired rows and keys are deleted first, so that no timer sees them. */
    if (rows_due_ms(fsm) <= entry->time_ms) {
        rows_expire(fsm, entry->index, timer);
        return ERROR_OK;
    }

    struct slice key;
    *timer = (struct machine_timer){.due_ms = expiry_first(fsm, &key)};
    if (timer->due_ms <= entry->time_ms) {
        state_begin(fsm->state);
        bool done = expiry_fire(fsm, key);
        state_commit(fsm->state);
        state_pack(fsm->state);
        return done ? ERROR_OK : ERROR_TIMEOUT;
    }

    if (timers_first(fsm, &key) == MACHINE_NEVER) return ERROR_OK;
    timers_take(fsm, key, skip ? MACHINE_NEVER : entry->time_ms, timer);
    if (skip) {
        failures_keep(fsm, timer, entry->time_ms, slice_text(error_name(ERROR_COMMAND_FAILED)),
                      slice_text("an operator skipped the entry in which this timer was due"));
        reply_write_error(reply, ERROR_COMMAND_FAILED,
                          "an operator skipped the entry, which ends this timer");
        return ERROR_COMMAND_FAILED;
    }

    return run_timer(fsm, entry, timer, bytes, reply);
}

enum error_code fsm_try_timer(struct fsm *fsm, const struct machine_entry *entry, struct slice key,
                              struct buffer *reply)
{
    struct machine_timer timer;
    if (!timers_take(fsm, key, entry->time_ms, &timer)) return ERROR_NOT_FOUND;
    return run_timer(fsm, entry, &timer, state_bytes(fsm->state), reply);
}

static uint64_t machine_advance(void *context, uint64_t time_ms, uint64_t downtime_ms,
                                uint64_t timers_from_ms)
{
    struct fsm *fsm = context;
    fsm->entry.time_ms = time_ms;
    fsm->entry.downtime_ms = downtime_ms;
    if (!state_system_root(fsm->state)) return MACHINE_NEVER;
    const uint64_t rows_ms = rows_due_ms(fsm), keys_ms = expiry_first(fsm, &(struct slice){0});
    uint64_t due_ms = timers_first(fsm, &(struct slice){0});
    if (due_ms < timers_from_ms) due_ms = timers_from_ms;
    if (due_ms > keys_ms) due_ms = keys_ms;
    return due_ms < rows_ms ? due_ms : rows_ms;
}

static void machine_rewind(void *context, uint64_t back_ms)
{
    struct fsm *fsm = context;
    if (!state_system_root(fsm->state)) return;
    const uint64_t shift_ms = (uint64_t)system_root_integer(fsm, PART_SHIFT) + back_ms;
    state_begin(fsm->state);
    system_root_put(fsm, PART_SHIFT, state_integer((int64_t)shift_ms));
    state_commit(fsm->state);
}

static struct machine_pending machine_pending(void *context)
{
    const struct fsm *fsm = context;
    if (!state_system_root(fsm->state)) return (struct machine_pending){0};
    return (struct machine_pending){state_count(system_root_table(fsm, PART_TIMERS)),
                                    state_count(system_root_table(fsm, PART_EXPIRIES)),
                                    (uint64_t)system_root_integer(fsm, PART_LAST_ID),
                                    timers_first(fsm, &(struct slice){0}),
                                    builds_count(fsm),
                                    fills_count(fsm)};
}

void fsm_machine_timers(struct machine *machine)
{
    machine->advance = machine_advance;
    machine->fire = machine_fire;
    machine->rewind = machine_rewind;
    machine->pending = machine_pending;
}
