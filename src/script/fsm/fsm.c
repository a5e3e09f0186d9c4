/*
 * The fsm VM as a machine (replica/machine.h): loads an app, applies commands, answers queries.
 *
 * A command runs in one protected call, from its bytes to the bytes of its result. Its transaction
 * on the state tree is committed only if all of that succeeds. A command that raises an error,
 * exceeds its budget, returns something that is not plain data, or is rejected (nil or false and an
 * error, or error{ code = ... }) changes nothing.
 */
#include "script/fsm/internal.h"

#include "protocol/import.h"
#include "base/log.h"
#include "base/memory.h"
#include "protocol/request.h"
#include "script/bundle.h"
#include "script/sandbox/math.h"
#include "script/values.h"
#include "state/readers.h"

#include <assert.h>
#include <locale.h>
#include <string.h>

/* ---- ctx: one object for all commands, which reads the entry being applied ---- */

static int push_of_entry(lua_State *L, uint64_t value)
{
    if (state_reading) state_read_anything(); /* The value changes with each entry. */
    lua_pushinteger(L, (lua_Integer)value);
    return 1;
}

/* Each access makes a copy, so a script cannot change who its caller is. */
static int push_user(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    fsm->seen |= MACHINE_USER;
    const struct slice user = caller_user(fsm->caller);
    if (user.size == 0) return 0;
    budget_charge(L, user.size);
    return fsm_push_arguments(L, user, false)
               ? 1
               : sandbox_raise(L, "the user of this call is not valid");
}

static int push_caller(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    struct slice name, role = caller_role(fsm->caller, &name);
    fsm->seen |= MACHINE_USER;
    budget_charge(L, FSM_ITEM_STEPS + fsm->caller.size);
    lua_createtable(L, 0, 2);
    value_push_text(L, role);
    lua_setfield(L, -2, "role");
    value_push_text(L, name);
    lua_setfield(L, -2, "name");
    return 1;
}

/* Pushes ctx.denied and returns 1, or returns 0 if nothing is denied. */
static int push_denied(lua_State *L)
{
    struct slice denied = fsm_of(L)->denied;
    if (denied.size == 0) return 0;
    budget_charge(L, denied.size);
    return value_push_bytes(L, denied)
               ? 1
               : sandbox_raise(L, "the denied names of this call are not valid");
}

static int context_index(lua_State *L)
{
    const struct machine_entry *entry = &fsm_of(L)->entry;
    const char *name = lua_type(L, 2) == LUA_TSTRING ? lua_tostring(L, 2) : "";
    if (strcmp(name, "index") == 0) return push_of_entry(L, entry->index + entry->fence_offset);
    if (strcmp(name, "time") == 0) {
        fsm_of(L)->seen |= MACHINE_TIME;
        return push_of_entry(L, entry->time_ms);
    }
    if (strcmp(name, "term") == 0) return push_of_entry(L, entry->term + entry->fence_offset);
    if (strcmp(name, "session") == 0) return push_of_entry(L, entry->session);
    if (strcmp(name, "downtime") == 0) {
        const bool is_module = !lua_isnone(L, lua_upvalueindex(2));
        const uint64_t dormant_ms =
            is_module ? dormant_downtime_ms(fsm_of(L), value_text(L, lua_upvalueindex(2))) : 0;
        lua_pushinteger(L, (lua_Integer)(entry->downtime_ms + dormant_ms));
        return 1;
    }
    if (strcmp(name, "epoch") == 0) {
        lua_pushinteger(L, (lua_Integer)entry->fence_offset);
        return 1;
    }
    if (strcmp(name, "user") == 0) return push_user(L);
    if (strcmp(name, "sql") == 0) {
        lua_pushvalue(L, lua_upvalueindex(1));
        return 1;
    }
    if (strcmp(name, "caller") == 0) return push_caller(L);
    if (strcmp(name, "denied") == 0) return push_denied(L);
    if (strcmp(name, "publish") == 0) {
        lua_pushcfunction(L, fsm_publish);
        return 1;
    }
    if (strcmp(name, "overdraw") == 0) {
        lua_pushcfunction(L, fsm_overdraw);
        return 1;
    }
    return timers_context_field(L, name);
}

static int context_newindex(lua_State *L)
{
    return luaL_error(L, "ctx cannot be changed");
}

void fsm_push_context(lua_State *L)
{
    lua_rawgeti(L, LUA_REGISTRYINDEX, fsm_of(L)->context);
}

/* ---- creation and limits ---- */

/* Replaces the value on top with a read-only table that has the value as its __index. */
static void make_read_only(lua_State *L)
{
    lua_newtable(L);
    lua_newtable(L);
    lua_rotate(L, -3, -1);
    lua_setfield(L, -2, "__index");
    lua_pushcfunction(L, context_newindex);
    lua_setfield(L, -2, "__newindex");
    sandbox_seal(L);
    lua_setmetatable(L, -2);
}

int fsm_module_context(lua_State *L)
{
    fsm_push_context(L);
    lua_getfield(L, -1, "sql");
    value_push_text(L, sandbox_check_text(L, 1));
    lua_pushcclosure(L, context_index, 2);
    make_read_only(L);
    return 1;
}

static int open_vm(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    fsm_open_environment(L);
    fsm_handles_open(fsm);
    lua_newtable(L);
    luaL_setfuncs(L, rows_functions, 0);
    make_read_only(L); /* ctx.sql */
    lua_pushcclosure(L, context_index, 1);
    make_read_only(L);
    fsm->context = luaL_ref(L, LUA_REGISTRYINDEX);
    return 0;
}

/* The VM's first blocks have no limits: no script runs yet. */
static void open_fsm(struct fsm *fsm)
{
    fsm_clear_names(fsm);
    fsm->state = state_new();
    fsm->L = budget_new_state(&fsm->budget);
    fsm->budget.handles = &fsm_handle_operations;
    lua_pushcfunction(fsm->L, open_vm);
    int status = lua_pcall(fsm->L, 0, 0, 0);
    assert(status == LUA_OK);
}

struct fsm *fsm_new(const struct settings *settings, void (*log)(void *context, const char *text),
                    void *log_context)
{
    /* The results of scripts depend on these categories of the locale. */
    static const int categories[] = {LC_COLLATE, LC_CTYPE, LC_NUMERIC, LC_TIME};
    for (size_t i = 0; i < 4; i++)
        assert(strcmp(setlocale(categories[i], NULL), "C") == 0);
    struct fsm *fsm = memory_zero(1, sizeof *fsm);
    fsm->log = log;
    fsm->log_context = log_context;
    open_fsm(fsm);
    fsm_set_limits(fsm, settings);
    return fsm;
}

static void close_fsm(struct fsm *fsm)
{
    state_restore_free(fsm->restore);
    fsm->restore = NULL;
    if (fsm->snapshot) state_snapshot_end(fsm->snapshot);
    fsm->snapshot = NULL;
    rows_deinit(&fsm->rows);
    lua_close(fsm->L);
    state_free(fsm->state);
}

void fsm_collect(struct fsm *fsm)
{
    if (!fsm->L || fsm->budget.running) return;
    lua_settop(fsm->L, 0);
    budget_collect(&fsm->budget);
}

void fsm_free(struct fsm *fsm)
{
    if (!fsm) return;
    fsm_free(fsm->successor);
    fsm_free(fsm->checker);
    state_restore_free(fsm->staged);
    state_free(fsm->replaced_state);
    close_fsm(fsm);
    buffer_deinit(&fsm->scratch);
    buffer_deinit(&fsm->traceback);
    buffer_deinit(&fsm->names);
    buffer_deinit(&fsm->types);
    buffer_deinit(&fsm->sql);
    buffer_deinit(&fsm->tables);
    buffer_deinit(&fsm->dormant);
    buffer_deinit(&fsm->extension);
    buffer_deinit(&fsm->dispatching);
    buffer_deinit(&fsm->published);
    buffer_deinit(&fsm->unsent);
    buffer_deinit(&fsm->places);
    buffer_deinit(&fsm->fired);
    buffer_deinit(&fsm->path);
    buffer_deinit(&fsm->carried);
    buffer_deinit(&fsm->arguments);
    memory_free(fsm->commands.all);
    memory_free(fsm->queries.all);
    memory_free(fsm->handles);
    memory_free(fsm);
}

void fsm_reset(struct fsm *fsm)
{
    const struct budget before = fsm->budget;
    close_fsm(fsm);
    open_fsm(fsm);
    fsm_set_limits(fsm, &fsm->settings);
    fsm->budget.exhausted = before.exhausted;
    fsm->budget.fail_in = before.fail_in;
    fsm->budget.work_max = before.work_max;
    fsm->budget.work_us_max = before.work_us_max;
    fsm->postponed = (struct fsm_postponed){0};
    fsm->handle_count = 0;
    fsm->loaded = false;
}

void fsm_fail_allocation(struct fsm *fsm, uint64_t nth)
{
    fsm->budget.fail_in = nth;
}

bool fsm_exhausted(const struct fsm *fsm)
{
    return fsm->budget.exhausted;
}

void fsm_set_limits(struct fsm *fsm, const struct settings *settings)
{
    fsm->settings = *settings;
    fsm->budget.steps_max = settings->command_steps_max;
    fsm->budget.block_max = settings->value_bytes_max;
}

/* ---- one protected call ---- */

static bool is_plain(lua_State *L, int at)
{
    budget_charge(L, fsm_class_steps(L, at));
    return value_is_plain(L, at);
}

void fsm_encode_plain(lua_State *L, int at, struct buffer *out)
{
    struct fsm *fsm = fsm_of(L);
    size_t before = out->size;
    struct value_rules rules = {
        .foreign = fsm_encode_handle,
        .bytes_max = before + fsm->budget.block_max,
        .accepts = is_plain,
    };
    value_encode_with(L, at, out, &rules);
    budget_charge_bytes(L, out->size - before);
}

/* Makes the value at `at` the reply, if it is a table with a code or an HTTP status. Returns false
 * for any other value. */
static bool encode_rejection(lua_State *L, int at, struct fsm_call *call)
{
    fsm_make_plain(L, at);
    if (!value_is_rejection(L, at)) return false;
    call->code = ERROR_REJECTED;
    value_push_rejection(L, at, error_help(ERROR_REJECTED));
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

enum error_code fsm_run(struct fsm *fsm, lua_CFunction function, struct fsm_call *call,
                        enum fsm_mode mode)
{
    lua_State *L = fsm->L;
    lua_settop(L, 0);
    buffer_clear(&fsm->traceback);
    budget_begin(&fsm->budget);
    fsm->mode = mode;
    if (fsm_observer && mode != FSM_IDLE) fsm_observe_begin(fsm, call);
    lua_pushcfunction(L, fsm_trace);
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
    fsm->mode = FSM_IDLE;
    fsm->denied = fsm->caller = (struct slice){0};
    fsm_end_handles(fsm);
    if (fsm->budget.has_lazy_fields) frozen_end_lazy_fields(L);
    if (fsm->logged.size > 0) fsm_end_log(fsm, fsm->budget.stop != BUDGET_INTERRUPTED);
    if (fsm->budget.exhausted) return ERROR_INTERNAL;
    if (fsm->budget.stop == BUDGET_INTERRUPTED) return ERROR_TIMEOUT;
    return status != LUA_OK || fsm->budget.stop != BUDGET_RUNS ? ERROR_COMMAND_FAILED : call->code;
}

/* Ends a call without running the command or query. */
static int reject(struct fsm_call *call, enum error_code code, const char *message)
{
    call->code = code;
    reply_write_error(call->reply, code, message);
    return 0;
}

static int run_named(lua_State *L)
{
    struct fsm_call *call = lua_touserdata(L, 1);
    struct fsm *fsm = call->fsm;
    bool query = fsm->mode == FSM_QUERY;
    fsm->denied = call->denied;
    fsm->caller = call->caller;
    const struct fsm_function *function = call->function =
        fsm_find(query ? &fsm->queries : &fsm->commands, call->name);
    if (!fsm->loaded || !function) {
        if (query && !call->has_database && slice_is(call->name, SELECT_NAME))
            return reject(
                call, ERROR_BAD_REQUEST,
                "the app has no SQL tables: `moonclave help guide/sql` says how to declare them");
        lua_pushfstring(L, "the app has no %s '%s'", query ? "query" : "command",
                        value_push_text(L, call->name));
        return reject(call, ERROR_NO_SUCH_COMMAND, lua_tostring(L, -1));
    }
    lua_rawgeti(L, LUA_REGISTRYINDEX, function->reference);
    fsm_push_table(fsm, state_root(fsm->state));
    fsm_charge_unpacked(L, call->arguments);
    const char *objection = fsm_push_declared_arguments(L, function, call->arguments);
    if (objection) return reject(call, ERROR_BAD_REQUEST, objection);
    fsm_push_context(L);
    if (call->has_database) lua_pushinteger(L, call->database);
    lua_call(L, 3 + call->has_database, 2);
    if (!lua_toboolean(L, -2) && !lua_isnil(L, -1)) {
        /* `return queue.push {...}` passes on the rejection of a nested call as nil and a table. */
        const int err = lua_gettop(L);
        if (lua_isnil(L, err - 1) && encode_rejection(L, err, call)) return 0;
        return luaL_error(L, "%s returned %s and a %s, which is not a rejection",
                          value_push_text(L, call->name), lua_isnil(L, err - 1) ? "nil" : "false",
                          luaL_typename(L, err));
    }
    if (function->is_check) fsm_end_check(L, lua_gettop(L) - 1, call);
    fsm_resolve_links(L);
    fsm_encode_plain(L, lua_gettop(L) - 1, call->reply);
    return 0;
}

/* ---- the machine ---- */

static void begin_entry(struct fsm *fsm, const struct machine_entry *entry)
{
    fsm->entry = *entry;
    random_init(&fsm->random, entry->seed);
}

void fsm_end_transaction(struct fsm *fsm, bool commits)
{
    if (rows_are_pending(fsm)) rows_end(fsm, commits);
    if (commits)
        state_commit(fsm->state);
    else
        state_rollback(fsm->state);
}

static void machine_configure(void *context, const struct settings *settings)
{
    fsm_set_limits(context, settings);
}

/* Returns a hint for one of Lua's own errors, if it occurs while the app loads. */
static const char *load_hint(const char *message)
{
    return strstr(message, "attempt to call a nil value (field 'use')")
               ? ". For fsm.use, begin with: local fsm = require \"moonclave.app\" { version = 1 }"
               : "";
}

enum error_code fsm_load(struct fsm *fsm, const struct machine_entry *entry, struct slice bundle,
                         const struct slice *config, struct error *error)
{
    enum error_code code = write_guards_verify(error);
    if (code == ERROR_OK) code = bundle_verify(bundle, error);
    if (code) return code;
    begin_entry(fsm, entry);
    fsm->bundle = bundle;
    fsm->budget.required = &(struct buffer){0};
    struct fsm_call call = {.fsm = fsm, .config = config};
    const uint64_t work_max = fsm->budget.work_max;
    /* Restoring a snapshot loads the code in the foreground, and cannot be repeated in the
     * background, so loading must not be interrupted. */
    fsm->budget.work_max = 0;
    state_begin(fsm->state);
    code = fsm_run(fsm, fsm_load_app, &call, FSM_LOADING);
    fsm->budget.work_max = work_max;
    fsm->bundle = (struct slice){0};
    buffer_deinit(fsm->budget.required);
    fsm->budget.required = NULL;
    fsm_end_transaction(fsm, code == ERROR_OK);
    if (code) {
        char text[FSM_MESSAGE_MAX];
        fsm_add_advice(fsm_failure_text(fsm, text));
        return error_set(error, code == ERROR_COMMAND_FAILED ? ERROR_SCRIPT : code, "%s%s", text,
                         load_hint(text));
    }
    fsm->loaded = true;
    return ERROR_OK;
}

/* Reads the msgpack array [name, arguments] with its caller, or returns false. fsm_push_arguments
 * checks the values' bytes. */
bool fsm_read_body(struct slice body, struct fsm_call *call)
{
    struct mp_reader reader = mp_reader_of(body);
    uint32_t count;
    if (!mp_read_array(&reader, &count) || !mp_read_string(&reader, &call->name)) return false;
    call_split(body, &call->caller);
    call->arguments = slice_of(reader.at, mp_rest(&reader).size - call->caller.size);
    return call->caller.size > 0 || count == 1u + (call->arguments.size > 0);
}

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
    record_end_call(&call->fsm->rows.record, code == ERROR_TIMEOUT);
    const bool rejected = code == ERROR_REJECTED || code == ERROR_BAD_REQUEST;
    if (call->function && code == ERROR_TIMEOUT)
        stats_add(&call->function->stats, STAT_TIME_NS,
                  budget_clock_ns(CLOCK_MONOTONIC) - began_ns);
    else if (call->function)
        stats_count(&call->function->stats, budget_clock_ns(CLOCK_MONOTONIC) - began_ns,
                    code != ERROR_OK && !rejected, rejected);
    state_pack(call->fsm->state, RECORDS_UNPACKED);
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
        if (fsm->budget.stop == BUDGET_REFUSED) {
            fsm_write_refusal(fsm, call->reply);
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
    size_t reply_start = call->reply->size;
    state_begin(fsm->state);
    fsm->obeys_locks = system_root_table(fsm, PART_IMPORTS) && !fsm->rows.is_importing &&
                       unfinished_has_locks(fsm);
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
    fsm->overdraft_percent = 0;
    if (fsm->published.size > 0) fsm_end_published(fsm, commits);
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
        fsm->budget.steps_left = steps_left; /* Timers and batches are charged for the command. */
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
    return end_call(call, began_ns, run_call(call, FSM_QUERY));
}

static enum error_code call_by_name(struct fsm_call *call, const uint64_t *before)
{
    if (fsm_names_repair(call->name)) {
        if (before && exec_is_call(call->fsm, call->name)) return exec_call(call, *before);
        if (failures_is_call(call->fsm, call->name, before == NULL)) call->run = failures_run;
    }
    return before ? fsm_call_command(call, *before) : fsm_call_query(call);
}

/* Runs a command, or a query if `before` is null. */
static enum error_code call_body(struct fsm *fsm, struct slice body, const uint64_t *before,
                                 struct buffer *reply)
{
    struct fsm_call call = {.fsm = fsm, .reply = reply};
    enum error_code code = ERROR_BAD_REQUEST;
    budget_begin_work(&fsm->budget);
    if (fsm_extension.is_request(body))
        code = fsm_extension.run_request(fsm, body, before != NULL, reply);
    else if (fsm_read_body(body, &call))
        code = call_by_name(&call, before);
    else if (before && import_is(body))
        code = fsm_import(fsm, body, *before, reply);
    else if (!before && mp_map_get(body, FSM_CONSOLE_NAME, &(struct slice){0}))
        code = fsm_console(fsm, body, reply);
    else
        reply_write_error(reply, code, "a request is the msgpack array [name, arguments]");
    /* Collect garbage now, or the next call would have to, in the foreground. */
    if (fsm_in_background(fsm)) budget_collect(&fsm->budget);
    return code;
}

enum error_code fsm_apply(struct fsm *fsm, const struct machine_entry *entry, struct slice body,
                          uint64_t before, struct buffer *reply)
{
    begin_entry(fsm, entry);
    return call_body(fsm, body, &before, reply);
}

static enum error_code machine_apply(void *context, const struct machine_entry *entry,
                                     struct slice body, struct buffer *reply)
{
    struct fsm *fsm = context;
    return fsm_apply(fsm, entry, body, state_bytes(fsm->state), reply);
}

static int check_arguments(lua_State *L)
{
    struct fsm_call *call = lua_touserdata(L, 1);
    const char *objection = fsm_push_declared_arguments(L, call->function, call->arguments);
    return objection ? reject(call, ERROR_BAD_REQUEST, objection) : 0;
}

/* The app's VM may be busy on another thread, so the check has its own, which borrows the rules. */
static bool machine_rejects(void *context, struct slice body, struct buffer *reply)
{
    struct fsm *fsm = context;
    struct fsm_call call = {.reply = reply};
    if (fsm_read_body(body, &call)) call.function = fsm_find(&fsm->commands, call.name);
    if (!call.function || !call.function->rule) return false;
    if (!fsm->checker) fsm->checker = fsm_new(&fsm->settings, NULL, NULL);
    fsm_set_limits(fsm->checker, &fsm->settings);
    fsm->checker->arguments = fsm->arguments;
    bool rejects = fsm_run(fsm->checker, check_arguments, &call, FSM_IDLE) == ERROR_BAD_REQUEST;
    fsm->checker->arguments = (struct buffer){0};
    fsm_collect(fsm->checker);
    if (rejects) stats_count(&call.function->stats, 0, false, true);
    return rejects;
}

/* query_memory_max belongs to the cluster, and may be too high for this node. It also leaves out
 * the handles, which take several times as much as their Lua values. So the values and the handles
 * together must also fit into a quarter of this node's memory. A limit of 0 would mean none. */
void fsm_limit_query_memory(struct fsm *fsm)
{
    const uint64_t handles = fsm->handle_count * (sizeof(struct fsm_handle) + state_proxy_bytes());
    const uint64_t both = memory_fraction(4, handles + fsm->settings.query_memory_max);
    fsm->budget.memory_max = both > handles ? both - handles : 1;
}

/* Random numbers in a query have the seed of the last applied entry: the same query gives the same
 * answer.
 *
 * Only here do the limits of queries apply. A query within a batch that is in the log has the
 * limits of a command, because its outcome is replicated. */
static enum error_code machine_query(void *context, struct slice body, struct buffer *reply)
{
    struct fsm *fsm = context;
    random_init(&fsm->random, fsm->entry.seed);
    fsm->seen = 0;
    struct budget *budget = &fsm->budget;
    budget->steps_max = fsm->settings.query_steps_max;
    fsm_limit_query_memory(fsm);
    budget->setting_prefix = "query";
    enum error_code code = call_body(fsm, body, NULL, reply);
    budget->steps_max = fsm->settings.command_steps_max;
    budget->memory_max = 0;
    budget->setting_prefix = "command";
    return code;
}

static bool machine_saw(void *context, enum machine_seen field)
{
    const struct fsm *fsm = context;
    return fsm->seen & field;
}

static uint64_t machine_hash(void *context)
{
    return state_hash(((const struct fsm *)context)->state);
}

const struct state *fsm_state(const struct fsm *fsm)
{
    return fsm->state;
}

static uint64_t machine_bytes(void *context)
{
    return state_bytes(((const struct fsm *)context)->state);
}

static struct machine_peaks machine_take_peaks(void *context)
{
    struct fsm *fsm = context;
    struct machine_peaks peaks = fsm->peaks;
    fsm->peaks = (struct machine_peaks){0};
    return peaks;
}

static struct slice machine_heaviest(void *context, uint64_t index)
{
    const struct fsm *fsm = context;
    return fsm->heaviest.index == index ? fsm->heaviest.name : slice_text("");
}

static const struct state *machine_state(void *context)
{
    return fsm_state(context);
}

static void machine_encode(void *context, struct buffer *out)
{
    state_encode(state_root(((struct fsm *)context)->state), out);
}

void fsm_machine(struct fsm *fsm, struct machine *machine)
{
    *machine = (struct machine){
        .context = fsm,
        .configure = machine_configure,
        .set_run_limits = fsm_set_run_limits,
        .apply = machine_apply,
        .rejects = machine_rejects,
        .query = machine_query,
        .saw = machine_saw,
        .hash = machine_hash,
        .encode = machine_encode,
        .bytes = machine_bytes,
        .take_peaks = machine_take_peaks,
        .heaviest = machine_heaviest,
        .state = machine_state,
    };
    fsm_machine_snapshots(machine);
    fsm_machine_upgrade(machine);
    fsm_machine_timers(machine);
    fsm_machine_rows(machine);
    fsm_machine_selects(machine);
}

enum error_code fsm_check(struct slice bundle, struct slice config, const struct settings *settings,
                          struct error *error)
{
    struct fsm *fsm = fsm_new(settings, NULL, NULL);
    const struct machine_entry entry = {.index = 1, .term = 1};
    enum error_code code = fsm_load(fsm, &entry, bundle, &config, error);
    fsm_free(fsm);
    return code;
}
