/*
 * Background work that has failed: keeps the failed timers, and runs the query and the two commands
 * with which an operator lists, retries and dismisses them and the failed work of the modules.
 * lua/moonclave/sandbox/failures.lua implements the commands. lua/moonclave/node/failures.lua
 * implements the query, and is not replicated code, so it gets no function that changes anything.
 *
 * The system root (core/system_root.c) maps the name of a command to its failed timers, by id. So
 * the number of each command's failures is known without a walk over them. Each failure is the
 * msgpack array [count, time, code, message, timer], where `timer` has the bytes that the queue
 * had.
 */

/**
 * # Failed work
 *
 * `GET /v1/failures` returns the `kinds` of failed background work that `moonclave failures` lists,
 * each with its `kind`, its `count` and the first `error`. With `?kind=KIND`, it returns the kind's
 * `count` and a page of its `items`. Each has an `id`, `arguments`, an `error`, the `count` of its
 * failures, and perhaps the times at which it was `due` and has `failed`.
 *
 * To retry or dismiss work, send its `kind`, and either an `id` or `"all": true`. The response has
 * the `count` of the items that were changed, and lists those that their module has `rejected`. To
 * see the response of a dismissal without dismissing anything, add `"dry_run": true`.
 *
 * Each request handles up to `limit` items, 50 by default and at most 500, and a list has fewer if
 * they are large. If more remain, repeat the request with the `after` of the response.
 */
#include "replicated/fsm/features/failures.h"

#include "base/msgpack/mp.h"
#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/fsm/features/timers.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/fsm/sql/sql.h"
#include "replicated/request/request.h"
#include "replicated/state/readers.h"
#include "replicated/vm/values.h"

#include <assert.h>

/* Its slices are borrowed from the state. */
struct failure {
    uint64_t count, stored_ms;
    struct slice code, message, timer;
};

/* ---- the failed timers ---- */

static struct state_table *failures_of(const struct fsm *fsm, struct slice command)
{
    const struct state_table *all = system_root_table(fsm, PART_FAILURES);
    return all ? state_get_table(all, state_key_string(command)) : NULL;
}

/* Returns a failure whose count is 0 if that timer has none. */
static struct failure read_failure(const struct fsm *fsm, struct slice command, int64_t id)
{
    const struct state_table *failures = failures_of(fsm, command);
    const struct state_value value =
        failures ? state_get(failures, state_key_integer(id)) : state_nil();
    struct failure failure = {0};
    if (value.type != STATE_STRING) return failure;
    struct mp_reader reader = mp_reader_of(value.string);
    const bool is_valid =
        mp_read_array(&reader, &(uint32_t){0}) && mp_read_u64(&reader, &failure.count) &&
        mp_read_u64(&reader, &failure.stored_ms) && mp_read_string(&reader, &failure.code) &&
        mp_read_string(&reader, &failure.message) && mp_read_string(&reader, &failure.timer);
    assert(is_valid);
    return failure;
}

/* Call this within a transaction. The failure may borrow from the one that it replaces. */
static void write_failure(struct fsm *fsm, struct slice command, int64_t id, struct failure failure)
{
    struct buffer *bytes = &fsm->scratch;
    buffer_clear(bytes);
    mp_write_array(bytes, 5);
    mp_write_u64(bytes, failure.count);
    mp_write_u64(bytes, failure.stored_ms);
    mp_write_string(bytes, failure.code);
    fsm_write_portable(bytes, failure.message);
    mp_write_string(bytes, failure.timer);
    system_root_extend(fsm, PART_FAILURES);
    struct state_table *failures = state_make_table(
        fsm->state, system_root_table(fsm, PART_FAILURES), state_key_string(command));
    state_put(fsm->state, failures, state_key_integer(id), state_string(buffer_slice(bytes)));
}

/* `command` may be borrowed from the key that this removes. */
static void remove_failure(struct fsm *fsm, struct slice command, int64_t id)
{
    struct state_table *failures = failures_of(fsm, command);
    if (state_count(failures) > 1)
        state_put(fsm->state, failures, state_key_integer(id), state_nil());
    else
        state_put(fsm->state, system_root_table(fsm, PART_FAILURES), state_key_string(command),
                  state_nil());
}

void failures_keep(struct fsm *fsm, const struct machine_timer *timer, uint64_t time_ms,
                   struct slice code, struct slice message)
{
    const int64_t id = (int64_t)timer->id;
    /* Without its message, a failure takes about as much space as its timer did. */
    if (fsm_exceeds_limit(fsm)) message = slice_text("see the log");
    const struct failure failure = {.count = read_failure(fsm, timer->command, id).count + 1,
                                    .stored_ms = system_root_stored_ms(fsm, time_ms),
                                    .code = code,
                                    .message = message,
                                    .timer = buffer_slice(&fsm->fired->stored)};
    state_begin(fsm->state);
    write_failure(fsm, timer->command, id, failure);
    state_commit(fsm->state);
}

void failures_cancel(lua_State *L, int64_t id)
{
    struct fsm *fsm = fsm_of(L);
    const struct state_table *all = system_root_table(fsm, PART_FAILURES);
    for (uint64_t left = all ? state_count(all) : 0; left > 0; left--) {
        budget_charge(L, FSM_KEY_STEPS);
        const struct slice command = state_key_at(all, left - 1).string;
        if (read_failure(fsm, command, id).count > 0) remove_failure(fsm, command, id);
    }
}

void failures_cancel_prefixed(struct fsm *fsm, struct slice prefix)
{
    struct state_table *all = system_root_table(fsm, PART_FAILURES);
    for (uint64_t left = all ? state_count(all) : 0; left > 0; left--) {
        const struct state_key command = state_key_at(all, left - 1);
        if (command.string.size >= prefix.size &&
            slice_equal(slice_of(command.string.data, prefix.size), prefix))
            state_put(fsm->state, all, command, state_nil());
    }
}

void failures_end_repetition(lua_State *L, int64_t id)
{
    struct fsm *fsm = fsm_of(L);
    const struct state_table *all = system_root_table(fsm, PART_FAILURES);
    for (uint64_t i = 0; all && i < state_count(all); i++) {
        budget_charge(L, FSM_KEY_STEPS);
        const struct slice command = state_key_at(all, i).string;
        const struct failure failure = read_failure(fsm, command, id);
        if (failure.count == 0) continue;
        struct state_table *failures = failures_of(fsm, command);
        struct buffer *bytes = &fsm->scratch;
        buffer_clear(bytes);
        buffer_append_slice(bytes, state_get(failures, state_key_integer(id)).string);
        /* The timer is the last part of the failure, and its period follows its due time. */
        put_big_endian(bytes->data + bytes->size - failure.timer.size + 8, 0);
        state_put(fsm->state, failures, state_key_integer(id), state_string(buffer_slice(bytes)));
    }
}

void failures_write_counts(const struct fsm *fsm, struct mp_map counts)
{
    const struct state_table *all = system_root_table(fsm, PART_FAILURES);
    for (uint64_t i = 0; all && i < state_count(all); i++) {
        const struct state_key command = state_key_at(all, i);
        mp_write_string(mp_put_pair(&counts), command.string);
        mp_write_u64(counts.out, state_count(state_get_table(all, command)));
    }
}

void failures_write_codes(const struct fsm *fsm, struct mp_map codes)
{
    const struct state_table *all = system_root_table(fsm, PART_FAILURES);
    for (uint64_t i = 0; all && i < state_count(all); i++) {
        const struct slice command = state_key_at(all, i).string;
        const struct state_table *failures = failures_of(fsm, command);
        const int64_t newest = state_key_at(failures, state_count(failures) - 1).integer;
        const struct slice code = read_failure(fsm, command, newest).code;
        if (code.size > FSM_MESSAGE_MAX) continue;
        mp_write_string(mp_put_pair(&codes), command);
        mp_write_string(codes.out, code);
    }
}

/* ---- the table `timers` of failures.lua ---- */

/* () -> the number of failures by command */
static int timers_counts(lua_State *L)
{
    struct buffer *counts = &fsm_of(L)->scratch;
    buffer_clear(counts);
    failures_write_counts(fsm_of(L), mp_map_begin(counts));
    fsm_charge_unpacked(L, buffer_slice(counts));
    return value_push_bytes(L, buffer_slice(counts));
}

/* (command, id) -> the next higher id of a failure, or nothing */
static int timers_next(lua_State *L)
{
    const struct state_table *failures = failures_of(fsm_of(L), sandbox_check_text(L, 1));
    if (!failures) return 0;
    const uint64_t below =
        state_keys_below(failures, state_key_integer(luaL_checkinteger(L, 2)), true);
    if (below == state_count(failures)) return 0;
    lua_pushinteger(L, state_key_at(failures, below).integer);
    return 1;
}

static struct failure check_failure(lua_State *L)
{
    const struct failure failure =
        read_failure(fsm_of(L), sandbox_check_text(L, 1), luaL_checkinteger(L, 2));
    luaL_argcheck(L, failure.count > 0, 2, "the id of a failed timer expected");
    return failure;
}

/* (command, id) -> count, time, due time, code, message, arguments */
static int timers_describe(lua_State *L)
{
    const struct fsm *fsm = fsm_of(L);
    const struct failure failure = check_failure(L);
    struct fsm_call call = {0};
    fsm_read_body(slice_from(failure.timer, TIMER_HEAD), &call);
    fsm_charge_unpacked(L, call.arguments);
    lua_pushinteger(L, (lua_Integer)failure.count);
    lua_pushinteger(L, (lua_Integer)system_root_replicated_ms(fsm, failure.stored_ms));
    lua_pushinteger(
        L, (lua_Integer)system_root_replicated_ms(fsm, get_big_endian(failure.timer.data)));
    value_push_text(L, failure.code);
    value_push_text(L, failure.message);
    return 5 + fsm_push_arguments(L, call.arguments, true);
}

/* (command, id) -> the code of its error */
static int timers_code(lua_State *L)
{
    value_push_text(L, check_failure(L).code);
    return 1;
}

/* (command, id). This also ends a repeating timer whose command is gone. */
static int timers_dismiss(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    check_failure(L);
    if (!fsm_has_command(fsm, value_text(L, 1))) timers_remove(fsm, lua_tointeger(L, 2));
    remove_failure(fsm, value_text(L, 1), lua_tointeger(L, 2));
    return 0;
}

/* (command, id, code). Only the latest run of a repeating timer can be retried. Its earlier failed
 * runs remain as a failure with this code. */
static int timers_retry(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    const struct slice timer = check_failure(L).timer;
    budget_charge_bytes(L, timer.size);
    timers_put_back(fsm, (uint64_t)lua_tointeger(L, 2),
                    system_root_stored_ms(fsm, fsm->entry.time_ms), timer);
    struct failure earlier = check_failure(L);
    if (--earlier.count == 0) return timers_dismiss(L);
    earlier.code = sandbox_check_text(L, 3);
    earlier.message = slice_text("");
    write_failure(fsm, value_text(L, 1), lua_tointeger(L, 2), earlier);
    return 0;
}

/* (command) -> whether the app has it */
static int timers_has_command(lua_State *L)
{
    lua_pushboolean(L, fsm_has_command(fsm_of(L), sandbox_check_text(L, 1)));
    return 1;
}

/* ---- the operator's calls ---- */

/* (value) -> its size as a share of value_bytes_max. Raises an error if no reply can hold it. */
static int share_of(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    buffer_clear(&fsm->scratch);
    fsm_encode_plain(L, 1, &fsm->scratch);
    lua_pushnumber(L, (double)fsm->scratch.size / (double)fsm->budget.block_max);
    return 1;
}

/* Pushes the table of sandbox/failures.lua, and then the arguments with which that file was run.
 * The file is loaded again for each call, so that it leaves nothing in the VM. */
static void push_work(lua_State *L, const struct fsm_call *call, const luaL_Reg *timers,
                      const luaL_Reg *fills)
{
    struct fsm *fsm = call->fsm;
    fsm->caller = call->caller;
    fsm_push_library(L, "moonclave/sandbox/failures.lua");
    const int file = lua_gettop(L);

    fsm_charge_unpacked(L, call->arguments);
    if (!fsm_push_arguments(L, call->arguments, false)) lua_pushnil(L);
    fsm_push_state(L);
    lua_newtable(L);
    luaL_setfuncs(L, timers, 0);
    app_push(L, APP_FAILURES);
    lua_newtable(L);
    luaL_setfuncs(L, fills, 0);

    const int last = lua_gettop(L);
    for (int at = file; at <= last; at++)
        lua_pushvalue(L, at);
    lua_call(L, last - file, 1);
    lua_replace(L, file);
}

static int reply_with_top(lua_State *L, const struct fsm_call *call)
{
    fsm_resolve_links(L);
    fsm_encode_plain(L, lua_gettop(L), call->reply);
    return 0;
}

int failures_change(lua_State *L)
{
    static const luaL_Reg timers[] = {{"code", timers_code},
                                      {"counts", timers_counts},
                                      {"dismiss", timers_dismiss},
                                      {"has_command", timers_has_command},
                                      {"next", timers_next},
                                      {"retry", timers_retry},
                                      {NULL, NULL}};
    const struct fsm_call *call = lua_touserdata(L, 1);
    const int work = lua_gettop(L) + 1;
    push_work(L, call, timers, fills_changing_functions);
    lua_getfield(L, work, "run");
    value_push_text(L, call->name);
    app_push(L, APP_CONTEXT);
    lua_call(L, 2, 1);
    return reply_with_top(L, call);
}

int failures_list(lua_State *L)
{
    static const luaL_Reg timers[] = {{"counts", timers_counts},
                                      {"describe", timers_describe},
                                      {"has_command", timers_has_command},
                                      {"next", timers_next},
                                      {NULL, NULL}};

    const struct fsm_call *call = lua_touserdata(L, 1);
    struct fsm *fsm = call->fsm;
    assert(fsm->mode == FSM_QUERY);
    if (state_reading) state_read_anything(); /* Reads of the system root are not recorded. */

    fsm_push_library(L, "moonclave/node/failures.lua");
    const int file = lua_gettop(L);
    push_work(L, call, timers, fills_listing_functions);
    lua_pushcfunction(L, share_of);

    buffer_clear(&fsm->scratch);
    fsm_write_builds(fsm, &fsm->scratch);
    fsm_charge_unpacked(L, buffer_slice(&fsm->scratch));
    value_push_bytes(L, buffer_slice(&fsm->scratch));

    lua_call(L, lua_gettop(L) - file, 1);
    return reply_with_top(L, call);
}

bool failures_is_call(const struct fsm *fsm, struct slice name, bool is_query)
{
    return fsm_names_failures(name) && fsm->loaded && is_query == slice_is(name, FSM_FAILURES_NAME);
}
