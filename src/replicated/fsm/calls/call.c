/*
 * One call of the app, with its budget, its transaction and its statistics.
 *
 * A command runs in one protected call, from its bytes to the bytes of its result. Its transaction
 * on the state tree is committed only if all of that succeeds. A command that raises an error,
 * exceeds its budget, returns something that is not plain data, or is rejected (nil or false and an
 * error, or error{ code = ... }) changes nothing.
 */
#include "replicated/fsm/calls/calls.h"

#include "base/log.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/locks.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/request/request.h"
#include "replicated/state/readers.h"
#include "replicated/vm/lines.h"
#include "replicated/vm/sandbox/numbers.h"
#include "replicated/vm/values.h"

#include <assert.h>

void fsm_set_limits(struct fsm *fsm, const struct settings *settings)
{
    fsm->settings = *settings;
    fsm->budget.level = (uint32_t)settings->level;
    fsm->budget.steps_max = settings->command_steps_max;
    fsm->budget.block_max = settings->value_bytes_max;
}

void fsm_begin_entry(struct fsm *fsm, const struct machine_entry *entry)
{
    fsm->entry = *entry;
    random_init(&fsm->random, entry->seed);
}

struct random *fsm_generator(lua_State *L)
{
    if (budget_of(L)->is_pure)
        violation_raise(L, "math.random would differ in each replay: use flow:random");
    /* Each entry has a different seed, so a live query depends on all of them. */
    if (state_reading) state_read_anything();
    fsm_of(L)->has_used_entry = true;
    return &fsm_of(L)->random;
}

void fsm_collect(struct fsm *fsm)
{
    if (!fsm->L || fsm->budget.running) return;
    lua_settop(fsm->L, 0);
    budget_collect(&fsm->budget);
}

/* ---- one protected call ---- */

/* Asks for the kind of the error table on top, which a timer's command has raised. */
static void judge_timer_error(lua_State *L, const struct fsm_call *call)
{
    struct fsm *fsm = call->fsm;
    const int err = lua_gettop(L);

    fsm_push_library(L, "moonclave/sandbox/error_kinds.lua");
    lua_call(L, 0, 1);
    lua_getfield(L, -1, "kind_of_timer_error");
    lua_pushvalue(L, err);
    value_push_text(L, call->name);
    fsm_push_state(L);

    lua_newtable(L);
    struct mp_reader names = mp_reader_of(buffer_slice(&fsm->app->expected_errors));
    for (struct slice name; mp_read_string(&names, &name);) {
        value_push_text(L, name);
        lua_pushboolean(L, true);
        lua_rawset(L, -3);
    }

    lua_call(L, 4, 2);
    const struct slice kind = value_text(L, -2);
    if (slice_is(kind, "rejection"))
        fsm->timer_error = lua_toboolean(L, -1) ? TIMER_EXPECTED : TIMER_REJECTED;
    else
        fsm->timer_error = slice_is(kind, "temporary") ? TIMER_TEMPORARY : TIMER_BUG;
    lua_settop(L, err);
}

/* Makes the value at `at` the reply, if it is a table with a code or an HTTP status. Returns false
 * for any other value. */
static bool encode_rejection(lua_State *L, int at, struct fsm_call *call)
{
    fsm_make_plain(L, at);
    if (!value_is_rejection(L, at)) return false;
    call->code = ERROR_REJECTED;
    value_push_rejection(L, at, error_help(ERROR_REJECTED));
    if (call->fsm->timer) judge_timer_error(L, call);
    fsm_encode_plain(L, lua_gettop(L), call->reply);
    return true;
}

/* Runs in protected mode, with a raised error and the call as its arguments. Raises the error again
 * unless it is a rejection. */
static int reject_raised(lua_State *L)
{
    struct fsm_call *call = lua_touserdata(L, 2);
    lua_settop(L, 1);
    return encode_rejection(L, 1, call) ? 0 : lua_error(L);
}

/* The message handler. It returns the error unchanged. */
static int handle_error(lua_State *L)
{
    fsm_trace(L);
    if (budget_of(L)->until_tick > 0) fsm_observe_error(fsm_of(L));
    return 1;
}

enum error_code fsm_run(struct fsm *fsm, lua_CFunction function, struct fsm_call *call,
                        enum fsm_mode mode)
{
    lua_State *L = fsm->L;
    lua_settop(L, 0);
    buffer_clear(&fsm->traceback);
    budget_begin(&fsm->budget);
    fsm->call = call;
    fsm->mode = mode;
    if (mode == FSM_LOADING) lines_report_load(L, call->bundle);
    if (fsm_observer && mode != FSM_IDLE) fsm_observe_begin(fsm, call);

    lua_pushcfunction(L, handle_error);
    lua_pushcfunction(L, function);
    lua_pushlightuserdata(L, call);
    struct budget *outer = numbers_use(&fsm->budget);
    int status = lua_pcall(L, 1, 0, 1);
    if (status == LUA_ERRRUN && call->reply && fsm->budget.stop == BUDGET_RUNS &&
        (lua_istable(L, -1) || sandbox_is_handle(L, -1))) {
        lua_pushcfunction(L, reject_raised);
        lua_insert(L, -2);
        lua_pushlightuserdata(L, call);
        /* The message handler would replace the script's traceback. */
        status = lua_pcall(L, 2, 0, 0);
    }
    numbers_use(outer);

    if (fsm->budget.until_tick > 0) fsm_observe_end(fsm);
    budget_finish(&fsm->budget, status);
    if (fsm->budget.has_scanned_tables) order_end_call(L);
    if (fsm->budget.temporary_addresses > 0) addresses_end_call(L);
    fsm->mode = FSM_IDLE;
    fsm->call = NULL;
    fsm->caller = (struct slice){0};
    fsm_end_handles(fsm);
    if (fsm->budget.has_frozen_writes) frozen_undo_writes(L);
    if (fsm->logged.size > 0) fsm_end_log(fsm, fsm->budget.stop != BUDGET_INTERRUPTED);

    if (fsm->budget.exhausted) return ERROR_INTERNAL;
    if (fsm->budget.stop == BUDGET_INTERRUPTED) return ERROR_TIMEOUT;
    return status != LUA_OK || fsm->budget.stop != BUDGET_RUNS ? ERROR_COMMAND_FAILED : call->code;
}

/* ---- calls by name ---- */

/* Ends a call without running the command or query. */
static int reject(struct fsm_call *call, enum error_code code, const char *message)
{
    call->code = code;
    reply_write_error(call->reply, code, message);
    return 0;
}

/* Ends a call whose arguments fsm_push_declared_arguments has just rejected. */
static int reject_arguments(lua_State *L, struct fsm_call *call)
{
    const int message = lua_gettop(L), fields = message - 1;
    call->code = ERROR_BAD_REQUEST;
    struct mp_map map = mp_map_begin(call->reply);
    mp_put_text(&map, "code", error_name(ERROR_BAD_REQUEST));
    if (!lua_isnil(L, fields)) value_encode(L, fields, mp_put(&map, "fields"));
    mp_write_string(mp_put(&map, "message"), value_text(L, message));
    return 0;
}

/* Raises unless the value at `at`, which a check has returned, is true. Then replaces it by the
 * arguments for the SELECT. */
static void end_check(lua_State *L, int at, const struct fsm_call *call)
{
    assert(fsm_of(L)->mode == FSM_QUERY);
    assert(call->function->rule != NULL); /* fsm_mark_checks requires declared arguments. */

    if (!lua_toboolean(L, at)) {
        const char *name = value_push_text(L, call->name);
        lua_createtable(L, 0, 3);
        lua_pushinteger(L, 403);
        lua_setfield(L, -2, "status");
        lua_pushliteral(L, "not_allowed");
        lua_setfield(L, -2, "code");
        lua_pushfstring(L, "the check of %s has not allowed this call", name);
        lua_setfield(L, -2, "message");
        lua_error(L);
    }
    if (!lua_isboolean(L, at))
        luaL_error(L, "the check of %s returned a %s: return true to allow the SELECT",
                   value_push_text(L, call->name), luaL_typename(L, at));

    /* The check may have changed its own copy of the arguments. */
    const char *objection = fsm_push_declared_arguments(L, call->function, call->arguments);
    if (objection) luaL_error(L, "%s", objection);
    lua_replace(L, at);
    lua_settop(L, at + 1);
}

static int run_named(lua_State *L)
{
    struct fsm_call *call = lua_touserdata(L, 1);
    struct fsm *fsm = call->fsm;
    bool query = fsm->mode == FSM_QUERY;
    fsm->caller = call->caller;

    const struct fsm_function *function = call->function =
        fsm_find(query ? &fsm->app->queries : &fsm->app->commands, call->name);
    if (!fsm->loaded || !function) {
        if (query && slice_is(call->name, SELECT_NAME))
            return reject(
                call, ERROR_BAD_REQUEST,
                "the app has no SQL tables: `moonclave help guide/sql` says how to declare them");
        lua_pushfstring(L, "the app has no %s '%s'", query ? "query" : "command",
                        value_push_text(L, call->name));
        return reject(call, ERROR_NO_SUCH_COMMAND, lua_tostring(L, -1));
    }

    lua_rawgeti(L, LUA_REGISTRYINDEX, function->reference);
    fsm_push_state(L);
    fsm_charge_unpacked(L, call->arguments);
    if (fsm_push_declared_arguments(L, function, call->arguments)) return reject_arguments(L, call);
    app_push(L, APP_CONTEXT);
    lua_call(L, 3, 2);

    if (!lua_toboolean(L, -2) && !lua_isnil(L, -1)) {
        /* A command may pass on the results of a parser, which are nil and an error table. */
        const int err = lua_gettop(L);
        if (lua_isnil(L, err - 1) && encode_rejection(L, err, call)) return 0;
        return luaL_error(L, "%s returned %s and a %s, which is not a rejection",
                          value_push_text(L, call->name), lua_isnil(L, err - 1) ? "nil" : "false",
                          luaL_typename(L, err));
    }

    if (function->is_check) end_check(L, lua_gettop(L) - 1, call);
    fsm_resolve_links(L);
    if (function->result && !function->is_select)
        fsm_encode_result(L, function, lua_gettop(L) - 1, call->reply);
    else
        fsm_encode_plain(L, lua_gettop(L) - 1, call->reply);
    return 0;
}

bool fsm_read_body(struct slice body, struct fsm_call *call)
{
    struct mp_reader reader = mp_reader_of(body);
    uint32_t count;
    if (!mp_read_array(&reader, &count) || !mp_read_string(&reader, &call->name)) return false;
    call_split(body, &call->caller);
    call->arguments = slice_of(reader.at, mp_rest(&reader).size - call->caller.size);
    return call->caller.size > 0 || count == 1u + (call->arguments.size > 0);
}

int fsm_check_arguments(lua_State *L)
{
    struct fsm_call *call = lua_touserdata(L, 1);
    const struct slice arguments =
        fsm_abridge_arguments(fsm_of(L), call->function->rule, call->arguments);
    const char *objection = fsm_push_declared_arguments(L, call->function, arguments);
    return objection ? reject_arguments(L, call) : 0;
}

/* ---- commands and queries ---- */

/* Logs one line, in the same form as a handler's failure, because `moonclave dev` reads both. */
static void log_failure(struct fsm *fsm, struct slice name)
{
    char text[FSM_MESSAGE_MAX];
    struct buffer line = {0};
    buffer_append_slice(&line, name);
    buffer_append_format(&line, " failed: %s", fsm_add_advice(fsm_failure_text(fsm, text)));
    for (size_t i = 0; i < fsm->traceback.size; i++) {
        if (fsm->traceback.data[i] == '\n')
            buffer_append_text(&line, " | ");
        else
            buffer_append_byte(&line, fsm->traceback.data[i]);
    }
    log_write(LOG_LEVEL_DEBUG, "fsm", "%.*s", SLICE_PRINTF(line));
    buffer_deinit(&line);
}

static void record_peaks(struct fsm *fsm, uint64_t result_bytes)
{
    const struct budget *budget = &fsm->budget;
    struct machine_peaks *peaks = &fsm->peaks;
    uint64_t steps = budget->steps_max - (uint64_t)budget->steps_left;
    if (fsm_has_query_limits(fsm)) {
        if (steps > peaks->query_steps) peaks->query_steps = steps;
        if (budget->memory_used > budget->memory_before + peaks->memory_bytes)
            peaks->memory_bytes = budget->memory_used - budget->memory_before;
    } else if (steps > peaks->steps) {
        peaks->steps = steps;
    }
    if (result_bytes > peaks->result_bytes) peaks->result_bytes = result_bytes;
}

/* Ends and counts a call, and returns `code`. An interrupted call has taken time, but has no
 * outcome. It is counted when its repetition ends. */
static enum error_code end_call(const struct fsm_call *call, uint64_t began_ns,
                                enum error_code code)
{
    record_end_call(&call->fsm->rows->record, code == ERROR_TIMEOUT);
    const bool rejected = code == ERROR_REJECTED || code == ERROR_BAD_REQUEST;
    if (call->function && code == ERROR_TIMEOUT)
        stats_add(&call->function->stats, STAT_TIME_NS,
                  budget_clock_ns(CLOCK_MONOTONIC) - began_ns);
    else if (call->function)
        stats_count(&call->function->stats, budget_clock_ns(CLOCK_MONOTONIC) - began_ns,
                    code != ERROR_OK && !rejected, rejected);
    /* A timer's failure has its own problem in the health report, which an operator can dismiss. */
    if (code == ERROR_COMMAND_FAILED && call->function && !call->fsm->timer)
        stats_add(&call->function->stats, STAT_BUGS, 1);
    state_pack(call->fsm->state);
    return code;
}

static enum error_code run_call(struct fsm_call *call, enum fsm_mode mode)
{
    struct fsm *fsm = call->fsm;
    size_t before = call->reply->size;
    enum error_code code = fsm_run(fsm, call->run ? call->run : run_named, call, mode);
    if (code == ERROR_OK) record_peaks(fsm, call->reply->size - before);
    if (code == ERROR_TIMEOUT) call->reply->size = before;
    if (code == ERROR_COMMAND_FAILED || code == ERROR_INTERNAL) {
        call->reply->size = before;
        if (code == ERROR_COMMAND_FAILED && fsm_reject_mistake(call)) return ERROR_REJECTED;
        if (fsm->budget.stop == BUDGET_NOT_READY) {
            fsm_write_not_ready(fsm, call->reply);
            return ERROR_REJECTED;
        }
        fsm_write_failure(fsm, call->reply);
        if (log_threshold == LOG_LEVEL_DEBUG) log_failure(fsm, call->name);
    }
    return code;
}

static enum error_code run_transaction(struct fsm_call *call, uint64_t before)
{
    struct fsm *fsm = call->fsm;
    const size_t reply_start = call->reply->size, bugs_start = fsm->bugs.size;

    state_begin(fsm->state);
    fsm->obeys_locks =
        system_root_table(fsm, PART_IMPORTS) && fsm->purpose != FSM_IMPORT && locks_exist(fsm);
    enum error_code code = run_call(call, FSM_COMMAND);
    fsm->obeys_locks = false;

    const uint64_t steps = fsm->budget.steps_max - (uint64_t)fsm->budget.steps_left;
    if (call->function && (fsm->heaviest.index != fsm->entry.index || steps > fsm->heaviest.steps))
        fsm->heaviest = (struct fsm_heaviest){fsm->entry.index, steps, call->function->name};

    bool stopped = code == ERROR_COMMAND_FAILED && fsm->budget.stop == BUDGET_STATE;
    if (stopped || (code == ERROR_OK && fsm_is_full(fsm, before))) {
        char text[FSM_MESSAGE_MAX];
        code = ERROR_STATE_FULL;
        call->reply->size = reply_start;
        reply_write_error(call->reply, code, fsm_full_text(fsm, text));
    }

    const bool commits = code == ERROR_OK && !call->is_dry_run;
    fsm_end_transaction(fsm, commits);
    if (!commits) fsm->bugs.size = bugs_start;
    fsm->excess_percent = 0;
    return code;
}

static int run_rollback_hooks(lua_State *L)
{
    fsm_call_rollback_hooks(L, 0);
    fsm_resolve_links(L);
    return 0;
}

/* The functions of moonclave.on_rollback run in a second transaction. If that does not commit, its
 * error replaces the command's, so that a client learns nothing from an uncounted attempt. */
enum error_code fsm_call_command(struct fsm_call *call, uint64_t before)
{
    struct fsm *fsm = call->fsm;
    const size_t reply_start = call->reply->size;
    const uint64_t began_ns = budget_clock_ns(CLOCK_MONOTONIC);
    fsm->rollback_hooks = 0;
    enum error_code code = run_transaction(call, before);

    if (fsm->rollback_hooks > 0 && !call->skips_rollback_hooks &&
        (code == ERROR_REJECTED || code == ERROR_COMMAND_FAILED || code == ERROR_STATE_FULL)) {
        const enum budget_stop stop = fsm->budget.stop;
        const int64_t steps_left = fsm->budget.steps_left;
        struct buffer error = {0};
        struct fsm_call hooks = {fsm, call->name, .run = run_rollback_hooks, .caller = call->caller,
                                 .reply = &error};
        const enum error_code failure = run_transaction(&hooks, before);
        fsm->budget.steps_left = steps_left; /* A timer is charged for the command. */

        if (failure == ERROR_OK) {
            fsm->budget.stop = stop;
        } else {
            code = failure;
            call->reply->size = reply_start;
            buffer_append_slice(call->reply, buffer_slice(&error));
        }
        buffer_deinit(&error);
    }

    return end_call(call, began_ns, code);
}

enum error_code fsm_call_query(struct fsm_call *call)
{
    const uint64_t began_ns = budget_clock_ns(CLOCK_MONOTONIC);
    call->fsm->obeys_locks = !call->run && call->has_locks;
    const enum error_code code = run_call(call, FSM_QUERY);
    call->fsm->obeys_locks = false;
    return end_call(call, began_ns, code);
}
