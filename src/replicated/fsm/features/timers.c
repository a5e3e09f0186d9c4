/*
 * Timers (ctx.at, ctx.after, ctx.every and ctx.cancel) and unique ids (ctx.new_id). Timers share
 * one queue with the expiries (handles/expiry.c), in the system root of the state
 * (core/system_root.c).
 *
 * In the keys of that queue, the first byte of a time is 0. So the queue has all timers, by time
 * and then by id, and after them all expiries, by time. Keys can therefore expire on time while
 * timers are late (replicated/replica/timers.h). Everything that has expired is removed before a
 * timer runs.
 *
 * A timer whose command meets a temporary error stays in the queue. A timer whose command fails
 * is kept for the operator (failures.c).
 */
#include "replicated/fsm/features/timers.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/fsm/features/dormant.h"
#include "replicated/fsm/features/failures.h"
#include "replicated/fsm/features/health.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/request/request.h"
#include "replicated/vm/sandbox/warnings.h"
#include "replicated/vm/values.h"

#define TIMER_KEY 17

/* A timer is retried after a pause between these two bounds. */
#define PAUSE_MIN_MS 1000
#define PAUSE_MAX_MS 60000

/* ---- the queue ---- */

/* Returns a timer's key in the queue, which borrows `bytes`. */
static struct state_key queue_key(uint8_t bytes[TIMER_KEY], uint64_t id, uint64_t time_ms)
{
    put_big_endian(bytes, time_ms);
    bytes[8] = 'T';
    put_big_endian(bytes + 9, id);
    return state_key_string(slice_of(bytes, TIMER_KEY));
}

/* Stores a timer in the queue and under its id. A nil value removes the timer. */
static void store(struct fsm *fsm, uint64_t id, uint64_t time_ms, struct state_value value)
{
    uint8_t key[TIMER_KEY];
    state_put(fsm->state, system_root_table(fsm, PART_QUEUE), queue_key(key, id, time_ms), value);
    state_put(fsm->state, system_root_table(fsm, PART_TIMERS), state_key_integer(-(int64_t)id),
              value.type == STATE_NIL ? value : state_integer((int64_t)time_ms));
}

uint64_t timers_first(const struct fsm *fsm, struct slice *key)
{
    if (state_count(system_root_table(fsm, PART_TIMERS)) == 0) return MACHINE_NEVER;
    *key = state_key_at(system_root_table(fsm, PART_QUEUE), 0).string;
    return system_root_replicated_ms(fsm, get_big_endian(key->data));
}

bool timers_remove(struct fsm *fsm, int64_t id)
{
    const struct state_table *timers = system_root_table(fsm, PART_TIMERS);
    const struct state_value time =
        timers && id > 0 ? state_get(timers, state_key_integer(-id)) : state_nil();
    if (time.type != STATE_NIL) store(fsm, (uint64_t)id, (uint64_t)time.integer, state_nil());
    return time.type != STATE_NIL;
}

void timers_put_back(struct fsm *fsm, uint64_t id, uint64_t time_ms, struct slice timer)
{
    buffer_clear(&fsm->scratch);
    buffer_append_slice(&fsm->scratch, timer);
    timers_remove(fsm, (int64_t)id);
    store(fsm, id, time_ms, state_string(buffer_slice(&fsm->scratch)));
}

void timers_cancel_prefixed(lua_State *L, struct slice prefix)
{
    struct fsm *fsm = fsm_of(L);
    failures_cancel_prefixed(fsm, prefix);
    const struct state_table *timers = system_root_table(fsm, PART_TIMERS);
    for (uint64_t left = timers ? state_count(timers) : 0; left > 0; left--) {
        budget_charge(L, 1);
        const struct state_table *queue = system_root_table(fsm, PART_QUEUE);
        const struct state_key key = state_key_at(queue, left - 1);
        struct mp_reader body = mp_reader_of(slice_from(state_get(queue, key).string, TIMER_HEAD));
        struct slice name;
        if (mp_read_array(&body, &(uint32_t){0}) && mp_read_string(&body, &name) &&
            name.size >= prefix.size && slice_equal(slice_of(name.data, prefix.size), prefix))
            store(fsm, get_big_endian(key.string.data + 9), get_big_endian(key.string.data),
                  state_nil());
    }
}

/* ---- for scripts ---- */

/* Returns an id above all earlier ones. A restore takes the counter back with the state, while
 * clients may still hold later ids. The fence offset is above those (replicated/replica/offsets.h).
 */
static int64_t take_id(struct fsm *fsm)
{
    system_root_prepare(fsm);
    int64_t id = system_root_integer(fsm, PART_LAST_ID) + 1;
    if (id <= (int64_t)fsm->entry.fence_offset) id = (int64_t)fsm->entry.fence_offset + 1;
    system_root_put(fsm, PART_LAST_ID, state_integer(id));
    return id;
}

int timers_new_id(lua_State *L)
{
    if (warnings_are_wanted()) warnings_check_surplus(L, "ctx.new_id", 0, false);
    struct fsm *fsm = fsm_of(L);
    if (fsm->mode == FSM_QUERY) sandbox_raise(L, "a query cannot call ctx.new_id");
    uint64_t before = state_written(fsm->state);
    lua_pushinteger(L, take_id(fsm));
    fsm_charge_written(L, before);
    return 1;
}

static struct fsm *check_changing(lua_State *L)
{
    if (fsm_of(L)->mode == FSM_QUERY) sandbox_raise(L, "a query cannot set or cancel a timer");
    return fsm_of(L);
}

/* Returns why the app would reject the call of a stored timer, or null. */
static const char *push_objection(lua_State *L, struct slice timer)
{
    struct fsm_call call = {0};
    fsm_read_body(slice_from(timer, TIMER_HEAD), &call);
    const struct fsm_function *command = fsm_find(&fsm_of(L)->app->commands, call.name);
    budget_charge(L, FSM_ITEM_STEPS);
    if (!command)
        return lua_pushfstring(L, "the app has no command '%s'", value_push_text(L, call.name));
    return command->rule ? fsm_push_declared_arguments(L, command, call.arguments) : NULL;
}

/* Raises an error if the command would reject the arguments of the timer in fsm->scratch, which may
 * be due long after this call. Returns a copy of that timer, which the stack keeps. */
static struct slice check_arguments(lua_State *L)
{
    const struct fsm *fsm = fsm_of(L);
    value_push_text(L, buffer_slice(&fsm->scratch));
    const struct slice timer = value_text(L, -1);
    fsm_charge_unpacked(L, slice_from(timer, TIMER_HEAD));
    const char *objection = push_objection(L, timer);
    if (objection)
        luaL_error(L, "the command '%s' would reject this timer: %s", lua_tostring(L, 2),
                   objection);
    return timer;
}

/* Returns the earliest time for which a new timer is queued. A timer that is set by a timer waits
 * for a later millisecond, so that every entry comes to an end. */
static uint64_t earliest_ms(const struct fsm *fsm)
{
    return fsm->entry.time_ms + (fsm->timer != NULL);
}

/* The command's name is at 2, and its argument at 3. The timer is queued for `due_ms`, or for
 * `from_ms` if that is later. */
static int set_timer(lua_State *L, uint64_t due_ms, uint64_t from_ms, uint64_t period_ms)
{
    struct fsm *fsm = check_changing(L);
    struct buffer *timer = &fsm->scratch;
    uint8_t head[TIMER_HEAD];
    luaL_argexpected(L, lua_type(L, 2) == LUA_TSTRING, 2, "the name of a command");
    luaL_argcheck(L, lua_gettop(L) <= 3, 4, "a command has one argument: use a table");
    lua_settop(L, 3);
    const struct fsm_function *command = fsm_find(&fsm->app->commands, value_text(L, 2));
    if (!command)
        return luaL_error(L, "the app has no command '%s' for this timer", lua_tostring(L, 2));
    put_big_endian(head, system_root_stored_ms(fsm, due_ms));
    put_big_endian(head + 8, period_ms);
    buffer_clear(timer);
    buffer_append(timer, head, sizeof head);
    mp_write_array(timer, 2);
    mp_write_string(timer, value_text(L, 2));
    fsm_encode_charged(L, 3, timer);
    /* A rollback function sets timers for the older app, and timers_check_pending checks those. */
    const bool is_checked = command->rule && !(fsm_is_deploying(fsm) && fsm->entry.is_rollback);
    const struct slice bytes = is_checked ? check_arguments(L) : buffer_slice(timer);

    uint64_t before = state_written(fsm->state);
    int64_t id = take_id(fsm);
    const uint64_t queued_ms = due_ms > from_ms ? due_ms : from_ms;
    store(fsm, (uint64_t)id, system_root_stored_ms(fsm, queued_ms), state_string(bytes));
    fsm_charge_written(L, before);
    lua_pushinteger(L, id);
    return 1;
}

/* A late timer may set another for a time that has passed too. That timer takes its place among the
 * overdue ones, so that they run in the order of their times. This does not apply to a time before
 * the late timer's own place: a timer that kept setting itself for the same time would advance by
 * a millisecond in each run, and starve all later ones. */
int timers_at(lua_State *L)
{
    const struct fsm *fsm = fsm_of(L);
    const uint64_t due_ms = fsm_check_time_ms(L, 1, "ctx.at");
    const bool keeps_order = fsm->timer && due_ms >= fsm->fired->queued_ms;
    return set_timer(L, due_ms, keeps_order ? fsm->fired->queued_ms + 1 : earliest_ms(fsm), 0);
}

int timers_after(lua_State *L)
{
    const struct fsm *fsm = fsm_of(L);
    const uint64_t delay_ms = fsm_check_duration_ms(L, 1, "ctx.after");
    return set_timer(L, fsm->entry.time_ms + delay_ms, earliest_ms(fsm), 0);
}

int timers_every(lua_State *L)
{
    const struct fsm *fsm = fsm_of(L);
    uint64_t period_ms = fsm_check_duration_ms(L, 1, "ctx.every");
    luaL_argcheck(L, period_ms > 0, 1, "a period is at least 1 ms");
    return set_timer(L, fsm->entry.time_ms + period_ms, earliest_ms(fsm), period_ms);
}

int timers_cancel(lua_State *L)
{
    if (warnings_are_wanted()) warnings_check_surplus(L, "ctx.cancel", 1, false);
    struct fsm *fsm = check_changing(L);
    const lua_Integer id = luaL_optinteger(L, 1, 0);
    failures_cancel(L, id);
    lua_pushboolean(L, timers_remove(fsm, id) || dormant_cancel_timer(L, id));
    return 1;
}

/* ---- for deploys ---- */

/* Its slices are borrowed from the state. */
struct pending {
    uint64_t id, time_ms;
    struct slice timer, command;
};

static uint64_t count_pending(const struct fsm *fsm)
{
    const struct state_table *timers = system_root_table(fsm, PART_TIMERS);
    return timers ? state_count(timers) : 0;
}

/* The last position has the lowest id. A removal does not move the positions before it. */
static struct pending pending_at(const struct fsm *fsm, uint64_t position)
{
    const struct state_table *timers = system_root_table(fsm, PART_TIMERS);
    const struct state_key key = state_key_at(timers, position);
    const uint64_t id = (uint64_t)-key.integer, time_ms = (uint64_t)state_get(timers, key).integer;
    uint8_t bytes[TIMER_KEY];
    const struct slice timer =
        state_get(system_root_table(fsm, PART_QUEUE), queue_key(bytes, id, time_ms)).string;
    struct fsm_call call = {0};
    fsm_read_body(slice_from(timer, TIMER_HEAD), &call);
    return (struct pending){id, time_ms, timer, call.name};
}

static void set_aside(struct fsm *fsm, struct pending pending)
{
    dormant_add_timer(fsm, pending.command, pending.id, pending.time_ms, pending.timer);
    store(fsm, pending.id, pending.time_ms, state_nil());
}

void timers_follow_modules(struct fsm *fsm)
{
    for (uint64_t left = count_pending(fsm); left > 0; left--) {
        const struct pending pending = pending_at(fsm, left - 1);
        if (dormant_owns_command(fsm, pending.command)) set_aside(fsm, pending);
    }
}

int timers_list_unfit(lua_State *L)
{
    const struct fsm_call *call = lua_touserdata(L, 1);
    for (uint64_t left = count_pending(call->fsm); left > 0; left--, lua_settop(L, 1)) {
        const struct pending pending = pending_at(call->fsm, left - 1);
        if (push_objection(L, pending.timer)) mp_write_u64(call->reply, pending.id);
    }
    return 0;
}

int timers_check_pending(lua_State *L)
{
    const struct fsm_call *call = lua_touserdata(L, 1);
    struct mp_reader exempt = mp_reader_of(call->arguments);
    uint64_t exempt_id = 0;
    lua_Integer failing = 0;
    for (uint64_t left = count_pending(call->fsm); left > 0; left--, lua_settop(L, 1)) {
        const struct pending pending = pending_at(call->fsm, left - 1);
        while (exempt_id < pending.id && !mp_at_end(&exempt))
            mp_read_u64(&exempt, &exempt_id);
        const char *objection = exempt_id == pending.id ? NULL : push_objection(L, pending.timer);
        if (!objection || failing++ > 0) continue;
        lua_pushfstring(L, "the first is timer %I: %s", (lua_Integer)pending.id, objection);
        lua_replace(L, 1);
    }
    if (failing == 0) return 0;
    return luaL_error(L, "%I of the pending timers cannot run with this version; %s", failing,
                      lua_tostring(L, 1));
}

/* ---- for due.c ---- */

static void take_timer(struct fsm *fsm, struct slice key, struct slice value, uint64_t now_ms,
                       struct machine_timer *timer)
{
    uint64_t period_ms = get_big_endian(value.data + 8);
    uint32_t count;
    buffer_clear(&fsm->fired->stored);
    buffer_append_slice(&fsm->fired->stored, value);
    fsm->fired->queued_ms = system_root_replicated_ms(fsm, get_big_endian(key.data));

    *timer = (struct machine_timer){
        .id = get_big_endian(key.data + 9),
        .due_ms = system_root_replicated_ms(fsm, get_big_endian(value.data)),
        .body = slice_of(fsm->fired->stored.data + TIMER_HEAD, value.size - TIMER_HEAD)};
    struct mp_reader reader = mp_reader_of(timer->body);
    mp_read_array(&reader, &count);
    mp_read_string(&reader, &timer->command);

    store(fsm, timer->id, get_big_endian(key.data), state_nil());
    if (period_ms == 0 || now_ms == MACHINE_NEVER) return;

    /* A periodic timer is set again for its first time after now_ms. */
    uint64_t next_ms = now_ms + period_ms - (now_ms - timer->due_ms) % period_ms;
    next_ms = system_root_stored_ms(fsm, next_ms);
    put_big_endian(fsm->fired->stored.data, next_ms);
    store(fsm, timer->id, next_ms, state_string(buffer_slice(&fsm->fired->stored)));
    put_big_endian(fsm->fired->stored.data, system_root_stored_ms(fsm, timer->due_ms));
}

bool timers_take(struct fsm *fsm, struct slice key, uint64_t now_ms, struct machine_timer *timer)
{
    const struct state_table *queue = system_root_table(fsm, PART_QUEUE);
    const struct state_value value = queue ? state_get(queue, state_key_string(key)) : state_nil();
    if (value.type != STATE_STRING) return false;
    state_begin(fsm->state);
    take_timer(fsm, key, value.string, now_ms, timer);
    state_commit(fsm->state);
    return true;
}

static bool fired_is_periodic(const struct fsm *fsm)
{
    return get_big_endian(fsm->fired->stored.data + 8) != 0;
}

/* Schedules the timer in fsm->fired again after its command met a temporary error, because no
 * client would retry it. The pause equals the timer's lateness, so successive pauses double. A
 * periodic timer is scheduled already, and the retry replaces that run, at its time or earlier. The
 * command then sees the missed runs in ctx.due. */
static void retry_later(struct fsm *fsm, const struct machine_timer *timer, uint64_t now_ms)
{
    uint64_t pause_ms = now_ms - timer->due_ms;
    if (pause_ms < PAUSE_MIN_MS) pause_ms = PAUSE_MIN_MS;
    if (pause_ms > PAUSE_MAX_MS) pause_ms = PAUSE_MAX_MS;
    uint64_t retry_ms = system_root_stored_ms(fsm, now_ms + pause_ms);
    const struct state_value next =
        state_get(system_root_table(fsm, PART_TIMERS), state_key_integer(-(int64_t)timer->id));
    if (fired_is_periodic(fsm) && next.type == STATE_NIL) return;
    if (fired_is_periodic(fsm) && (uint64_t)next.integer <= retry_ms)
        retry_ms = (uint64_t)next.integer;
    state_begin(fsm->state);
    if (fired_is_periodic(fsm)) store(fsm, timer->id, (uint64_t)next.integer, state_nil());
    store(fsm, timer->id, retry_ms, state_string(buffer_slice(&fsm->fired->stored)));
    state_commit(fsm->state);
}

/* Without an error table, the program itself has ended the command: by a Lua error or a limit,
 * which are bugs, or because the state is full or a table is not ready. */
static enum timer_error kind_of(const struct fsm *fsm, const struct reply *reply)
{
    if (reply->code == ERROR_REJECTED && fsm->timer_error != TIMER_UNJUDGED)
        return fsm->timer_error;
    return reply_is_final(reply) ? TIMER_BUG : TIMER_TEMPORARY;
}

/* The health report offers the stored code for fsm.expected_errors. So a module's rejection is
 * stored under its full name, and an error whose status makes it a bug as command_failed. */
static void keep_failed(struct fsm *fsm, const struct machine_timer *timer, uint64_t time_ms,
                        struct slice body, bool is_bug)
{
    struct slice code = slice_text(""), message = code, traceback = code, module;
    struct buffer name = {0};
    mp_get_string(body, "message", &message);
    mp_get_string(body, "code", &code);
    mp_get_string(body, "traceback", &traceback);

    uint64_t status;
    if (is_bug && mp_get_u64(body, "status", &status) && (status < 400 || status > 499)) {
        buffer_append_format(&name, "%.*s: %.*s", SLICE_PRINTF(code), SLICE_PRINTF(message));
        code = slice_text(error_name(ERROR_COMMAND_FAILED));
        message = buffer_slice(&name);
    } else if (mp_get_string(body, "from_module", &module)) {
        buffer_append_format(&name, "%.*s.%.*s", SLICE_PRINTF(module), SLICE_PRINTF(code));
        code = buffer_slice(&name);
    }

    if (is_bug) fsm_note_bug(fsm, slice_text("timer"), timer->command, message, traceback);
    failures_keep(fsm, timer, time_ms, code, message);
    buffer_deinit(&name);
}

void timers_settle(struct fsm *fsm, struct machine_timer *timer, uint64_t time_ms,
                   const struct reply *reply)
{
    const enum timer_error kind = reply->code == ERROR_OK ? TIMER_UNJUDGED : kind_of(fsm, reply);
    const bool is_deferred = fsm->budget.stop == BUDGET_NOT_READY, waits = kind == TIMER_TEMPORARY;
    if (waits) retry_later(fsm, timer, time_ms);
    if (kind == TIMER_REJECTED || kind == TIMER_BUG)
        keep_failed(fsm, timer, time_ms, reply->body, kind == TIMER_BUG);
    timer->is_error_expected = kind == TIMER_EXPECTED;
    /* The health report names the index or the import instead of the timers that wait for it. */
    if (!is_deferred) fsm_note_timer(fsm, timer, time_ms, waits);
}

void timers_free(struct fired_timer *fired)
{
    buffer_deinit(&fired->stored);
    memory_free(fired);
}
