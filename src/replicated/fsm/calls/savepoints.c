/*
 * Calls within a call: savepoints, a stop that no pcall catches, and the functions from which
 * lua/moonclave/modules/fsm.lua builds fsm.use. Each protected call here has the arguments and the
 * results of xpcall, except that moonclave.try has those of pcall.
 *
 * The functions whose Lua names begin with an underscore are private. Only the shipped modules call
 * them, but deployed apps have copies of those, so see spec/rules/frozen_names_spec.lua.
 */
#include "replicated/fsm/calls/calls.h"

#include "base/hash.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/fsm/handles/expiry.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/vm/sandbox/warnings.h"
#include "replicated/vm/sandbox/write_guards/reset.h"
#include "replicated/vm/values.h"

#define SAVEPOINT_STEPS 20
#define HASHED_STEPS    12                      /* for each item of a value, as in json.encode */
#define ROLLBACK_HOOKS  "moonclave.on_rollback" /* the registry's list of these functions */

/* ---- changes that outlast a rollback ---- */

static int on_rollback(lua_State *L)
{
    if (warnings_are_wanted()) warnings_check_surplus(L, "moonclave.on_rollback", 1, false);
    struct fsm *fsm = fsm_of(L);
    luaL_checktype(L, 1, LUA_TFUNCTION);
    if (fsm->mode == FSM_QUERY) return sandbox_raise(L, "a query has no rollback");
    luaL_getsubtable(L, LUA_REGISTRYINDEX, ROLLBACK_HOOKS);
    lua_pushvalue(L, 1);
    lua_rawseti(L, -2, ++fsm->rollback_hooks);
    return 0;
}

void fsm_call_rollback_hooks(lua_State *L, int skipped)
{
    struct fsm *fsm = fsm_of(L);
    for (int i = skipped + 1, last = fsm->rollback_hooks; i <= last; i++) {
        budget_charge(L, SAVEPOINT_STEPS);
        lua_getfield(L, LUA_REGISTRYINDEX, ROLLBACK_HOOKS);
        lua_rawgeti(L, -1, i);
        fsm_push_state(L);
        lua_call(L, 1, 0);
        lua_pop(L, 1);
    }
}

/* ---- savepoints ---- */

/* Makes the prepared call, and rolls back its changes if it raises an error. Returns Lua's status.
 * *written is the value of state_written before the rollback. */
static int run_with_rollback(struct fsm *fsm, uint64_t *written)
{
    const size_t changes = fsm->rows->overlay.changes.size;
    const uint64_t puts = fsm->rows->puts;
    const size_t begun = state_savepoint_begin(fsm->state);
    const uint64_t excess_percent = fsm->excess_percent;
    /* fsm->expiries->detached is in no undo log, so a rollback needs a copy of it. */
    struct state_table *detached =
        fsm->expiries->detached ? state_copy(fsm->expiries->detached) : NULL;

    const int status = sandbox_xpcall_run(fsm->L);
    *written = state_written(fsm->state);
    state_savepoint_end(fsm->state, begun, status == LUA_OK);

    struct state_table *unused = status == LUA_OK ? detached : fsm->expiries->detached;
    if (unused) state_discard(unused);
    if (status == LUA_OK) return status;

    fsm->expiries->detached = detached;
    fsm->excess_percent = excess_percent;
    rows_roll_back(fsm, changes, puts);
    return status;
}

/* Passes the error on top through the prepared handler, which a violation has skipped. */
static void call_handler_late(lua_State *L)
{
    lua_pushvalue(L, 2);
    lua_insert(L, -2);
    lua_call(L, 1, 1);
}

/* With `is_deferrable`, BUDGET_NOT_READY ends only the savepoint, which then returns nil, a message
 * and a code. */
static int run_savepoint(lua_State *L, int64_t steps, bool is_deferrable)
{
    struct fsm *fsm = fsm_of(L);
    sandbox_xpcall_prepare(L);
    budget_charge(L, SAVEPOINT_STEPS);
    if (fsm->expiries->detached) /* run_with_rollback copies fsm->expiries->detached. */
        budget_charge(L, FSM_ITEM_STEPS * state_count(fsm->expiries->detached) +
                             state_weight(fsm->expiries->detached) / BYTES_PER_STEP);

    const struct budget_share share = budget_begin_share(&fsm->budget, steps);
    const bool may_write = fsm->mode != FSM_QUERY;
    const int hooks = fsm->rollback_hooks;
    const struct slice caller = fsm->caller;
    uint64_t written = 0;
    const int status = may_write ? run_with_rollback(fsm, &written) : sandbox_xpcall_run(L);
    fsm->caller = caller;
    budget_end_share(&fsm->budget, share);

    const bool is_limited = steps < INT64_MAX, is_violation = fsm->budget.stop == BUDGET_VIOLATION;
    if (is_limited) violation_forgive(L, status);
    const bool is_deferred =
        is_deferrable && status == LUA_ERRRUN && fsm->budget.stop == BUDGET_NOT_READY;
    char reason[FSM_MESSAGE_MAX];
    const char *code = NULL;
    if (is_deferred) {
        code = fsm_not_ready_code(fsm);
        fsm_failure_text(fsm, reason);
        budget_resume(L);
    }

    const bool goes_on = status != LUA_ERRMEM && fsm->budget.stop == BUDGET_RUNS;
    if (may_write && status != LUA_OK && goes_on) {
        fsm_charge_written(L, written);
        if (!is_limited) fsm_call_rollback_hooks(L, hooks); /* Its caller may repeat the work. */
    }
    if (is_violation && goes_on) call_handler_late(L);

    if (!is_deferred) return sandbox_xpcall_results(L, status);
    lua_pushnil(L);
    lua_pushstring(L, reason);
    lua_pushstring(L, code);
    return 3;
}

/* (f, handler, ...): rolls back the changes of f if it raises an error, after the handler has run.
 * That covers the state, expiry times, timers and SQL rows, but not Lua variables. */
static int savepoint(lua_State *L)
{
    return run_savepoint(L, INT64_MAX, false);
}

/* (f, handler, ...): a savepoint that also ends if f needs an index that is not ready, or a table
 * that an import has locked. It then returns nil, a message and the code of that condition. */
static int deferrable(lua_State *L)
{
    return run_savepoint(L, INT64_MAX, true);
}

/* (steps, f, handler, ...): a savepoint that returns false and a message, without running the
 * handler, if f exceeds the steps or overflows the stack. The steps also count towards the limit of
 * the command. Unlike pcall, it catches violations, such as a write outside the state. It leaves
 * the functions of moonclave.on_rollback to an enclosing rollback. */
static int limited(lua_State *L)
{
    const lua_Integer steps = luaL_checkinteger(L, 1);
    luaL_argcheck(L, steps >= STEPS_PER_TICK, 1, "at least 1000 steps expected");
    luaL_checktype(L, 3, LUA_TFUNCTION);
    lua_remove(L, 1);
    return run_savepoint(L, steps, false);
}

/* Continues the command as if a timer had run it, without a user and with the role "internal". The
 * end of the enclosing savepoint restores the caller. */
static int as_app(lua_State *L)
{
    fsm_of(L)->caller.size = 0;
    return 0;
}

/* (f, ...): returns the results of f, which finds the libraries in fsm.reset_after_each_call as
 * they were loaded. Afterwards they are as the caller had left them, so f must not return their
 * tables. */
static int with_fresh_libraries(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TFUNCTION);
    if (!reset_is_enabled(L)) {
        lua_call(L, lua_gettop(L) - 1, LUA_MULTRET);
        return lua_gettop(L);
    }
    const int status = reset_pcall(L, lua_gettop(L) - 1, LUA_MULTRET);
    budget_rethrow(L, status);
    return status == LUA_OK ? lua_gettop(L) : lua_error(L);
}

/* ---- rejections and bugs ---- */

/* Returns true for a rejection, except one of arguments that do not match their declaration. */
static bool is_caught(lua_State *L, int at)
{
    if (!value_is_rejection(L, at)) return false;
    lua_pushliteral(L, "fields");
    const bool has_fields = lua_rawget(L, at) == LUA_TTABLE;
    lua_pushliteral(L, "code");
    const bool is_mismatch = lua_rawget(L, at) == LUA_TSTRING && has_fields &&
                             slice_is(value_text(L, -1), "bad_request");
    lua_pop(L, 2);
    return !is_mismatch;
}

/* The message handler of moonclave.try. A bug is raised again after the stack has been unwound, so
 * a debugger must see it now. */
static int inspect_error(lua_State *L)
{
    const struct budget *budget = budget_of(L);
    if (budget->stop != BUDGET_RUNS || budget->stopping) return 1;
    fsm_make_plain(L, 1);
    if (budget->until_tick > 0 && !value_is_rejection(L, 1)) fsm_observe_error(fsm_of(L));
    return 1;
}

static int try_call(lua_State *L)
{
    if (!lua_isfunction(L, 1) && !lua_istable(L, 1)) /* A table may have __call. */
        return luaL_error(L, "moonclave.try takes a function, and then its arguments");
    lua_pushcfunction(L, inspect_error);
    lua_insert(L, 1);
    const int status = lua_pcall(L, lua_gettop(L) - 2, LUA_MULTRET, 1);
    budget_rethrow(L, status);
    if (status != LUA_OK && !is_caught(L, lua_gettop(L))) return lua_error(L);
    luaL_checkstack(L, 1, NULL);
    lua_pushboolean(L, status == LUA_OK);
    lua_replace(L, 1);
    return lua_gettop(L);
}

/* (kind, name, message, traceback): lists a bug that a module has caught in `moonclave errors`,
 * unless the command is rolled back. It has no effect on the state. */
static int report_bug(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    const struct slice kind = sandbox_check_text(L, 1), name = sandbox_check_text(L, 2);
    const struct slice message = sandbox_check_text(L, 3);
    const struct slice traceback =
        lua_isnoneornil(L, 4) ? slice_text("") : sandbox_check_text(L, 4);
    budget_charge(L, SAVEPOINT_STEPS);
    if (fsm->mode != FSM_QUERY) fsm_note_bug(fsm, kind, name, message, traceback);
    return 0;
}

/* ---- stopping ---- */

/* (f, handler, ...): returns nil if f calls moonclave._stop, and keeps the changes of f. A __close
 * may call this while an outer call is stopping. */
static int stoppable(lua_State *L)
{
    struct budget *budget = budget_of(L);
    const bool was_stopping = budget->stopping, was_pure = budget->is_pure;
    sandbox_xpcall_prepare(L);
    budget->stopping = false;
    budget->stoppables++;
    const int status = sandbox_xpcall_run(L);
    const bool stopped = budget->stopping;
    budget->stoppables--;
    budget->stopping = was_stopping;
    budget->is_pure = was_pure;
    if (budget->stoppables == 0 && budget->pure_addresses > 0) addresses_end_pure(L);
    if (!stopped || status != LUA_ERRRUN || budget->stop != BUDGET_RUNS)
        return sandbox_xpcall_results(L, status);
    lua_pushnil(L);
    return 1;
}

/* Leaves the innermost moonclave._stoppable. No pcall catches that, and no error handler runs, but
 * the savepoints on the way are rolled back, and to-be-closed variables are closed. */
static int stop(lua_State *L)
{
    if (budget_of(L)->stoppables == 0)
        return sandbox_raise(L, "moonclave._stop works only within moonclave._stoppable");
    budget_of(L)->stopping = true;
    lua_pushliteral(L, "stopped");
    return lua_error(L);
}

/* ([on]): sets or returns whether math.random and nested calls raise an error, as they must in a
 * workflow. The setting lasts until the innermost moonclave._stoppable returns. */
static int pure(lua_State *L)
{
    luaL_argcheck(L, lua_isnone(L, 1) || budget_of(L)->stoppables > 0, 1,
                  "it works only within moonclave._stoppable");
    if (!lua_isnone(L, 1)) budget_of(L)->is_pure = lua_toboolean(L, 1);
    lua_pushboolean(L, budget_of(L)->is_pure);
    return 1;
}

/* ---- replaying ---- */

/* (): returns the hash of the app's files, as an integer. */
static int app_hash(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)fsm_of(L)->app->hash);
    return 1;
}

/* (value): returns the XXH3 hash of the value's msgpack as an integer, and the size of that
 * msgpack. Raises an error unless the value is plain data. Long strings cost far fewer steps than
 * in json.encode. */
static int hash_value(lua_State *L)
{
    luaL_checkany(L, 1);
    struct buffer *bytes = &fsm_of(L)->scratch;
    buffer_clear(bytes);
    fsm_encode_charged(L, 1, bytes);
    uint64_t steps = SAVEPOINT_STEPS;
    struct mp_item item;
    for (struct mp_reader reader = mp_reader_of(buffer_slice(bytes)); mp_read(&reader, &item);)
        steps += HASHED_STEPS;
    lua_pushinteger(L, (lua_Integer)hash_bytes(bytes->data, bytes->size));
    lua_pushinteger(L, (lua_Integer)bytes->size);
    budget_charge(L, steps);
    return 2;
}

const luaL_Reg fsm_control_functions[] = {{"_savepoint", savepoint},
                                          {"_limited", limited},
                                          {"_as_app", as_app},
                                          {"_with_fresh_libraries", with_fresh_libraries},
                                          {"_stoppable", stoppable},
                                          {"_stop", stop},
                                          {"_pure", pure},
                                          {"on_rollback", on_rollback},
                                          {"_deferrable", deferrable},
                                          {"try", try_call},
                                          {"_report_bug", report_bug},
                                          {"_app_hash", app_hash},
                                          {"_hash", hash_value},
                                          {NULL, NULL}};

/* ---- for lua/moonclave/modules/fsm.lua ---- */

int fsm_call_read_only(lua_State *L)
{
    const enum fsm_mode mode = fsm_of(L)->mode;
    sandbox_xpcall_prepare(L);
    fsm_of(L)->mode = FSM_QUERY;
    const int status = sandbox_xpcall_run(L);
    fsm_of(L)->mode = mode;
    return sandbox_xpcall_results(L, status);
}

int fsm_prepare_call(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    const struct fsm_function *function = fsm_find(
        lua_toboolean(L, 1) ? &fsm->app->queries : &fsm->app->commands, sandbox_check_text(L, 2));
    luaL_argcheck(L, function != NULL, 2, "the name of a command or query expected");
    lua_settop(L, 3);
    buffer_clear(&fsm->scratch);
    fsm_encode_charged(L, 3, &fsm->scratch);
    fsm_push_state(L);
    fsm_charge_unpacked(L, buffer_slice(&fsm->scratch));
    const char *objection = fsm_push_declared_arguments(L, function, buffer_slice(&fsm->scratch));
    if (!objection) return 2;
    lua_pushnil(L);
    lua_pushvalue(L, -2);
    lua_pushvalue(L, -4);
    return 3;
}
