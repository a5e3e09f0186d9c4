/*
 * The problems that an app reports about itself: the results of fsm.health and of the modules'
 * health functions, and the commands whose timers have failed. lua/moonclave/node/monitor/app.lua
 * checks these results, and makes the problems of the health report from them.
 *
 * A health function runs like a query, but only when somebody asks for a report, and always on the
 * event loop. It therefore has a small budget of its own. Each function has a separate protected
 * call, so that a failure cannot hide the problems that the other functions find.
 */
#include "replicated/fsm/features/health.h"

#include "base/msgpack/mp.h"
#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/fsm/features/failures.h"
#include "replicated/fsm/features/import.h"
#include "replicated/fsm/handles/handles.h"

#include <inttypes.h>
#include <stdio.h>

#define HEALTH_STEPS 100000

/* The result is nested in the node's status, which must remain readable whatever the app returns.
 * The depth leaves space for wrong results that app.lua can describe better than mp_check. */
static const struct mp_limits result_limits = {.depth = 8, .elements = 1 << 14, .bytes = 1 << 16};

/* ---- health functions ---- */

void fsm_take_health(lua_State *L, int module, int assembly)
{
    if (lua_getfield(L, assembly, "health") == LUA_TNIL) lua_newtable(L);
    const int list = lua_gettop(L);
    lua_pushliteral(L, "");
    lua_rawseti(L, list, 1);
    lua_getfield(L, module, "health");
    lua_rawseti(L, list, 2);
    app_keep(L, APP_HEALTH);
}

/* Empties the stack, pushes an element of the list APP_HEALTH, and returns its type. This
 * allocates nothing, so it needs no protected call. */
static int push_listed(const struct fsm *fsm, lua_Integer position)
{
    lua_settop(fsm->L, 0);
    app_push(fsm->L, APP_HEALTH);
    return lua_rawgeti(fsm->L, -1, position);
}

struct health_call {
    struct fsm_call call; /* the first field, so that the protected function finds the rest */
    lua_Integer position; /* of the function in APP_HEALTH */
    struct buffer result;
};

static int call_function(lua_State *L)
{
    struct health_call *health = lua_touserdata(L, 1);
    struct fsm *fsm = fsm_of(L);
    push_listed(fsm, health->position);
    fsm_push_state(L);
    app_push(L, APP_CONTEXT);
    lua_call(L, 2, 2);
    if (!lua_toboolean(L, -2) && !lua_isnil(L, -1)) return lua_error(L); /* return nil, err */
    fsm_encode_plain(L, lua_gettop(L) - 1, &health->result);
    return 0;
}

/* A `reason` marks the failures that are not errors in the function's code. */
static void put_failure(struct fsm *fsm, struct mp_map *map)
{
    char text[FSM_MESSAGE_MAX];
    mp_put_text(map, "error", fsm_add_advice(fsm_failure_text(fsm, text)));
    if (fsm->budget.stop == BUDGET_INTERRUPTED) mp_put_text(map, "reason", "interrupted");
    if (fsm->budget.stop == BUDGET_EXHAUSTED) mp_put_text(map, "reason", "no_memory");
}

/* Runs one function, and adds its `result` or its `error` to the map. The limit on work stops walks
 * in C over large tables. There is no time limit, so a busy machine causes no false reports. */
static void run_function(struct fsm *fsm, lua_Integer position, struct mp_map *map)
{
    struct health_call health = {.call = {.fsm = fsm, .name = slice_text("health")},
                                 .position = position};
    struct budget *budget = &fsm->budget;
    const struct budget before = *budget;
    struct error error;

    budget->steps_max = budget->share = HEALTH_STEPS;
    budget->work_max = 2 * HEALTH_STEPS;
    budget->work_us_max = 0;
    budget_begin_work(budget);

    if (fsm_run(fsm, call_function, &health.call, FSM_QUERY) != ERROR_OK)
        put_failure(fsm, map);
    else if (mp_check(buffer_slice(&health.result), &result_limits, &error) != ERROR_OK)
        mp_put_text(map, "error", error.text);
    else
        mp_write_raw(mp_put(map, "result"), buffer_slice(&health.result));

    budget->steps_max = before.steps_max;
    budget->share = 0;
    budget->work_max = before.work_max;
    budget->work_us_max = before.work_us_max;
    buffer_deinit(&health.result);
    state_pack(fsm->state);
}

static void write_functions(struct fsm *fsm, struct mp_map functions)
{
    for (lua_Integer at = 1; push_listed(fsm, at) != LUA_TNIL; at += 2) {
        struct mp_map map = mp_put_map(&functions, lua_tostring(fsm->L, -1));
        if (push_listed(fsm, at + 1) != LUA_TNIL) run_function(fsm, at + 1, &map);
    }
}

/* ---- failed timers ---- */

static bool is_pending(const struct fsm *fsm, uint64_t timer_id)
{
    const struct state_key key = state_key_integer(-(int64_t)timer_id);
    return state_get(system_root_table(fsm, PART_TIMERS), key).type != STATE_NIL;
}

void fsm_note_timer(struct fsm *fsm, const struct machine_timer *timer, uint64_t time_ms,
                    bool waits)
{
    struct fsm_function *command = fsm_find(&fsm->app->commands, timer->command);
    if (!command) return;
    struct fsm_failed_timers *failed = &command->failed_timers;
    if (!waits) {
        if (failed->last_id == timer->id) failed->count = 0;
        return;
    }
    failed->count++;
    failed->last_id = timer->id;
    failed->last_ms = time_ms;
    failed->last_due_ms = timer->due_ms;
}

static void write_failed_timers(const struct fsm *fsm, struct mp_map commands)
{
    for (size_t i = 0; i < fsm->app->commands.count; i++) {
        const struct fsm_failed_timers *failed = &fsm->app->commands.all[i].failed_timers;
        if (failed->count == 0) continue;
        mp_write_string(mp_put_pair(&commands), fsm->app->commands.all[i].name);
        struct mp_map map = mp_map_begin(commands.out);
        mp_put_u64(&map, "count", failed->count);
        mp_put_u64(&map, "due_ms", failed->last_due_ms);
        mp_put_u64(&map, "failed_ms", failed->last_ms);
        mp_put_boolean(&map, "pending", is_pending(fsm, failed->last_id));
    }
}

/* ---- the report ---- */

/* Leaves out the cursors, which may be large, and may contain the data of users. */
static void write_unfinished_runs(const struct state_table *runs, struct mp_map times)
{
    for (uint64_t i = 0; i < state_count(runs); i++) {
        const struct state_value run = state_get(runs, state_key_at(runs, i));
        if (run.type != STATE_TABLE) continue;
        if (state_get(run.table, state_key_text("cursor")).type == STATE_NIL) continue;
        char id[24];
        snprintf(id, sizeof id, "%" PRId64, state_get(run.table, state_key_text("id")).integer);
        mp_write_text(mp_put_pair(&times), id);
        mp_write_u64(times.out, (uint64_t)state_get(run.table, state_key_text("time_ms")).integer);
    }
}

void fsm_health(struct fsm *fsm, uint64_t time_ms, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    const uint64_t applied_ms = fsm->entry.time_ms;
    if (!fsm->loaded || fsm->successor) return;

    if (system_root_table(fsm, PART_BUILDS)) fsm_write_builds(fsm, mp_put(&map, "builds"));
    write_failed_timers(fsm, mp_put_map(&map, "failed_timers"));
    if (system_root_table(fsm, PART_FILLS)) fsm_write_fills(fsm, mp_put(&map, "fills"));

    fsm->entry.time_ms = time_ms;
    fsm->purpose = FSM_HEALTH;
    write_functions(fsm, mp_put_map(&map, "functions"));
    fsm->purpose = FSM_ORDINARY;
    fsm->entry.time_ms = applied_ms;

    if (system_root_table(fsm, PART_IMPORTS)) unfinished_write(fsm, mp_put(&map, "imports"));
    failures_write_codes(fsm, mp_put_map(&map, "kept_codes"));
    failures_write_counts(fsm, mp_put_map(&map, "kept_timers"));
    const struct state_table *runs = system_root_table(fsm, PART_RUNS);
    if (runs) write_unfinished_runs(runs, mp_put_map(&map, "runs"));
    mp_put_u64(&map, "time_ms", time_ms);
}
