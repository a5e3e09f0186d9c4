/*
 * The system root holds the replicated data that the machine keeps beside the app's state. It is a
 * list, and each element is one part. Snapshots contain it, so its format must not change:
 *
 *   1  queue      time, 'T', id -> due, period, [command, argument] (features/timers.c);
 *                 'K', time, path -> true (handles/expiry.c)
 *   2  timers     -id -> time
 *   3  expiries   path -> time
 *   4  the last id, of a timer or from ctx.new_id
 *   5  the shift, if the time was ever set back: all times here are this much later than the
 *      replicated time
 *   6  the hash of all changes of SQL tables, if the app has ever had any (sql/tables.c)
 *   7  marks      table -> time -> index, with 6
 *   8  builds     the indexes and references that are not ready, if there are any (sql/builds.c)
 *   9  failures   command -> id -> a timer that has failed, if one ever has (features/failures.c)
 *  10  dormant    the data that the running app does not know, if there ever was any
 *                 (features/dormant.c)
 *  11  fills      the filled columns in which rows may lack a value, if there are any (sql/fills.c)
 *  12  imports    the imports that have not ended, if there are any (features/unfinished.c)
 *  13  runs       the progress of the latest run of `exec --each`, if any (features/exec.c)
 *  14  the highest version of the app that was rolled back, if any (upgrade.c)
 *
 * A part that is missing before a later one is 0. Numbers in strings have 8 bytes, big-endian. A
 * state has no system root until a part is needed.
 */
#include "replicated/fsm/core/system_root.h"
#include "replicated/vm/sandbox/warnings.h"

#include <math.h>

#define TIME_MAX ((UINT64_C(1) << 53) - 1) /* JSON keeps these numbers exact */

void system_root_prepare(struct fsm *fsm)
{
    if (state_system_root(fsm->state)) return;
    struct state_table *root = state_build(false);
    for (int part = PART_QUEUE; part < PART_LAST_ID; part++)
        state_put(NULL, root, state_key_integer(part), state_of_table(state_build(true)));
    state_put(NULL, root, state_key_integer(PART_LAST_ID), state_integer(0));
    state_put_system_root(fsm->state, root);
}

void system_root_extend(struct fsm *fsm, enum system_root_part last)
{
    system_root_prepare(fsm);
    struct state_table *root = state_system_root(fsm->state);
    for (int64_t part = state_length(root) + 1; part <= last; part++) {
        const bool is_table = part == PART_MARKS || part == PART_FAILURES;
        state_put(fsm->state, root, state_key_integer(part),
                  is_table ? state_of_table(state_build(true)) : state_integer(0));
    }
}

struct state_table *system_root_table(const struct fsm *fsm, enum system_root_part part)
{
    const struct state_table *root = state_system_root(fsm->state);
    return root ? state_get_table(root, state_key_integer(part)) : NULL;
}

int64_t system_root_integer(const struct fsm *fsm, enum system_root_part part)
{
    const struct state_table *root = state_system_root(fsm->state);
    const struct state_value value = root ? state_get(root, state_key_integer(part)) : state_nil();
    return value.type == STATE_INTEGER ? value.integer : 0;
}

void system_root_put(struct fsm *fsm, enum system_root_part part, struct state_value value)
{
    state_put(fsm->state, state_system_root(fsm->state), state_key_integer(part), value);
}

void system_root_remove(struct fsm *fsm, enum system_root_part part)
{
    const bool is_last = state_length(state_system_root(fsm->state)) <= part;
    system_root_put(fsm, part, is_last ? state_nil() : state_integer(0));
}

static bool is_filler(const struct fsm *fsm, enum system_root_part part)
{
    const struct state_table *table = system_root_table(fsm, part);
    if (part == PART_MARKS) return system_root_integer(fsm, PART_ROWS_HASH) == 0;
    if (part == PART_FAILURES) return state_count(table) == 0;
    return !table && system_root_integer(fsm, part) == 0;
}

void system_root_trim(struct fsm *fsm)
{
    enum system_root_part last = (enum system_root_part)state_length(state_system_root(fsm->state));
    for (; last > PART_LAST_ID && is_filler(fsm, last); last--)
        system_root_put(fsm, last, state_nil());
}

uint64_t system_root_stored_ms(const struct fsm *fsm, uint64_t time_ms)
{
    return time_ms + (uint64_t)system_root_integer(fsm, PART_SHIFT);
}

uint64_t system_root_replicated_ms(const struct fsm *fsm, uint64_t stored_ms)
{
    const uint64_t shift_ms = (uint64_t)system_root_integer(fsm, PART_SHIFT);
    return stored_ms > shift_ms ? stored_ms - shift_ms : 0;
}

/* ---- the times that scripts give ---- */

/* Every usual duration, and every time in seconds, is a time before 1973. */
#define YEAR_1973_MS    UINT64_C(94694400000)
#define DURATION_MS_MAX (UINT64_C(40) * 365 * 86400000)

static uint64_t check_ms(lua_State *L, int at)
{
    luaL_argexpected(L, lua_type(L, at) == LUA_TNUMBER, at, "milliseconds");
    double ms = ceil(lua_tonumber(L, at));
    luaL_argcheck(L, ms <= (double)TIME_MAX, at, "milliseconds below 2^53 expected");
    return ms > 0 ? (uint64_t)ms : 0;
}

/* A clock can itself be in 1970, and a timer that was set then computes from its ctx.due. An import
 * deletes keys with the time 0. */
static bool expects_early_times(const struct fsm *fsm)
{
    return fsm->entry.time_ms < YEAR_1973_MS || fsm->purpose == FSM_IMPORT ||
           (fsm->timer && fsm->timer->due_ms < YEAR_1973_MS);
}

uint64_t fsm_check_time_ms(lua_State *L, int at, const char *name)
{
    const uint64_t time_ms = check_ms(L, at);
    if (time_ms < YEAR_1973_MS && !expects_early_times(fsm_of(L)))
        luaL_error(L, "%s takes milliseconds since 1970, and this time is before 1973", name);
    if (warnings_are_wanted()) warnings_check_time(L, name, time_ms);
    return time_ms;
}

uint64_t fsm_check_duration_ms(lua_State *L, int at, const char *name)
{
    const uint64_t duration_ms = check_ms(L, at);
    if (duration_ms > DURATION_MS_MAX && fsm_of(L)->entry.time_ms >= YEAR_1973_MS)
        luaL_error(L, "%s takes a duration, and this one is longer than 40 years", name);
    return duration_ms;
}
