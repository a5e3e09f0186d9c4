/*
 * One loaded app: a Lua state with the standard libraries, within limits of time and memory.
 *
 * Time: a hook reads the thread's processor time every HOOK_STEPS instructions. When the time limit
 * is spent, the hook yields and the thread is abandoned, so that a pcall cannot catch the
 * interruption. Where a thread cannot yield (in the comparison of a sort, or while the app loads)
 * the hook raises an error instead, again at every instruction until it can yield. Processor time
 * is used because a node that was suspended must not blame the script.
 *
 * Memory: above ports.memory_max the allocations of scripts fail, and Lua raises an error.
 * Allocations of the host itself succeed or stop the node.
 */
#include "node/script/api/internal.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "base/suggest.h"
#include "node/script/api/plain_message.h"
#include "replicated/vm/bundle.h"
#include "replicated/vm/library.h"
#include "replicated/vm/lines.h"
#include "replicated/vm/pure.h"
#include "replicated/vm/ranges.h"
#include "replicated/vm/sandbox/pattern.h"
#include "replicated/vm/values.h"

#include <lauxlib.h>
#include <lualib.h>
#include <stdlib.h>
#include <string.h>

#define HOOK_STEPS 10000

static const char wait_value; /* vm_wait yields the address of this variable. */

/* ---- time limits ---- */

void vm_enter(struct vm *vm, unsigned time_limit_ms)
{
    vm->heap.limited = true;
    vm->exhausted = false;
    vm->fault = NULL;
    vm->api->entered = vm;
    vm->started_ns = 0;
    vm->time_limit_ns = (uint64_t)time_limit_ms * 1000000;
}

void vm_leave(struct vm *vm)
{
    vm->heap.limited = false;
    vm->api->entered = NULL;
}

void vm_fault(lua_State *L, const char *what)
{
    struct vm *vm = vm_of(L);
    vm->heap.limited = false;
    lua_checkstack(L, LUA_MINSTACK);
    luaL_traceback(L, L, what, 0);
    api_report_running(L, value_text(L, -1));
    vm->api->ports.fault(vm->api->ports.context, api_one_line(L));
    abort();
}

/* The first call only records the time. Most handlers end before that call, and so never read a
 * clock. */
static void check_time_limit(lua_State *L, lua_Debug *where)
{
    if (where->event == LUA_HOOKLINE) {
        lines_report(L, where);
        return;
    }
    struct vm *vm = vm_of(L);
    if (!vm->heap.limited || (vm->time_limit_ns == 0 && vm->fault == NULL)) return;
    if (vm->fault != NULL) vm_fault(L, vm->fault);
    uint64_t now_ns = budget_clock_ns(CLOCK_THREAD_CPUTIME_ID);
    if (vm->started_ns == 0) vm->started_ns = now_ns;
    if (!vm->exhausted && now_ns - vm->started_ns <= vm->time_limit_ns) return;
    vm->exhausted = true;
    lua_sethook(L, check_time_limit, LUA_MASKCOUNT, 1);
    if (lua_isyieldable(L))
        lua_yield(L, 0);
    else
        luaL_error(L, VM_INTERRUPTED, (int)(vm->time_limit_ns / 1000000));
}

void api_interrupt(struct api *api, const char *what)
{
    struct vm *vm = api->entered;
    if (vm == NULL) return;
    vm->fault = what;
    lua_sethook(api->running != NULL ? api->running->thread.L : vm->L, check_time_limit,
                LUA_MASKCOUNT, 1);
}

size_t api_memory_used(const struct api *api)
{
    return api->vm != NULL ? api->vm->heap.used : 0;
}

/* ---- threads ---- */

struct thread vm_take_thread(struct vm *vm)
{
    if (vm->idle_count > 0) return vm->idle[--vm->idle_count];
    struct thread thread = {.L = lua_newthread(vm->L)};
    /* a hook slows every instruction */
    if (vm->api->ports.time_limit_ms == 0) lua_sethook(thread.L, NULL, 0, 0);
    thread.reference = luaL_ref(vm->L, LUA_REGISTRYINDEX);
    return thread;
}

void vm_give_thread(struct vm *vm, struct thread thread)
{
    lua_settop(thread.L, 0);
    /* a late callback must not resume another request */
    if (vm->idle_count == IDLE_THREADS_MAX || vm->has_luv)
        luaL_unref(vm->L, LUA_REGISTRYINDEX, thread.reference);
    else
        vm->idle[vm->idle_count++] = thread;
}

/* Closes the thread's to-be-closed variables, which runs functions of the script. That is skipped
 * after an interruption, because an error in a hook leaves the thread without hooks, and so without
 * a time limit. */
void vm_close_thread(struct vm *vm, struct thread thread, bool interrupted)
{
    if (!interrupted) {
        vm_enter(vm, vm->api->ports.time_limit_ms);
        bool cancelled = lua_status(thread.L) == LUA_YIELD;
        int status = lua_resetthread(thread.L);
        vm_leave(vm);
        if (cancelled && status != LUA_OK) {
            vm_error_text(vm, thread.L);
            api_log_failure(vm->L, "a __close of a cancelled handler or task");
            lua_settop(vm->L, 0);
        }
    }
    luaL_unref(vm->L, LUA_REGISTRYINDEX, thread.reference);
}

bool vm_is_wait(lua_State *L, int index)
{
    return lua_touserdata(L, index) == (const void *)&wait_value;
}

int vm_wait(lua_State *L)
{
    return vm_wait_then(L, NULL, 0);
}

int vm_wait_then(lua_State *L, lua_KFunction resume, lua_KContext context)
{
    lua_pushlightuserdata(L, (void *)(uintptr_t)&wait_value);
    return lua_yieldk(L, 1, context, resume);
}

/* ---- errors as text ---- */

const char *vm_error_text(struct vm *vm, lua_State *from)
{
    lua_getfield(vm->L, LUA_REGISTRYINDEX, TO_TEXT);
    return library_error_text(vm->L, from);
}

/* ---- what the Lua files of this VM call (lua/moonclave/worker) ---- */

/* distance(a, b) -> the number of characters that differ */
static int distance(lua_State *L)
{
    lua_pushinteger(L,
                    (lua_Integer)suggest_distance(luaL_checkstring(L, 1), luaL_checkstring(L, 2)));
    return 1;
}

/* typo_rank(wrong, name) -> a number that is lower for a likelier typo, or nothing for none */
static int typo_rank(lua_State *L)
{
    size_t rank;
    if (!suggest_is_near(luaL_checkstring(L, 1), luaL_checkstring(L, 2), &rank)) return 0;
    lua_pushinteger(L, (lua_Integer)rank);
    return 1;
}

/* plain_message(status, is_read) -> text, or nil */
static int plain_message(lua_State *L)
{
    lua_pushstring(L, api_plain_message((int)lua_tointeger(L, 1), lua_toboolean(L, 2)));
    return 1;
}

/* add("routes", "tasks", "authenticate" or "format_error", pattern, handler) */
static int add(lua_State *L)
{
    static const char *const names[] = {"routes", "tasks", "authenticate", "format_error", NULL};
    struct routes *const lists[] = {&vm_of(L)->routes, &vm_of(L)->tasks, &vm_of(L)->authenticate,
                                    &vm_of(L)->format_error};
    routes_add(lists[luaL_checkoption(L, 1, NULL, names)], lua_tostring(L, 2),
               luaL_ref(L, LUA_REGISTRYINDEX));
    return 0;
}

/* limit_time(coroutine) -> coroutine. api_interrupt does not know the script's own coroutines, so
 * they keep the hook. */
static int limit_time(lua_State *L)
{
    lua_sethook(lua_tothread(L, 1), check_time_limit, lines_hook_mask, HOOK_STEPS);
    return 1;
}

/* find(module) -> the path and the text of the app's file, or nothing */
static int find(lua_State *L)
{
    struct slice text;
    if (!library_find(L, buffer_slice(&vm_of(L)->bundle), luaL_checkstring(L, 1), &text)) return 0;
    value_push_text(L, text);
    return 2;
}

static struct buffer *scratch_of(lua_State *L)
{
    return &vm_of(L)->api->scratch;
}

/* Runs prelude.lua, and pushes the function that loads the app. */
static void open_libraries(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"distance", distance},
        {"typo_rank", typo_rank},
        {"add", add},
        {"plain_message", plain_message},
        {"limit_time", limit_time},
        {"find", find},
        {"library", library_chunk},
        {"resume_handler", exchange_resume},
        {"json", request_json},
        {"declared_json", request_declared_json},
        {"key", ranges_key},
        {"unkey", ranges_unkey},
        {"checker", types_checker},
        {NULL, NULL},
    };
    static const struct ranges_host plain_tables;
    static const struct pure_host host = {.scratch = scratch_of, .encode = value_encode};

    luaL_openlibs(L);
    matching_replace_stock(L);
    lua_register(L, "pairs", pairs_in_order);
    luaL_getsubtable(L, LUA_REGISTRYINDEX, LUA_LOADED_TABLE);
    pure_modules(L, &host);
    lua_pop(L, 1);
    library_open(L);
    value_name_null(L);
    library_open_log(L);

    library_push_cached(L, "moonclave/worker/prelude.lua");
    lua_newtable(L);
    lua_pushlightuserdata(L, (void *)(uintptr_t)&plain_tables);
    luaL_setfuncs(L, functions, 1);
    value_add_constructors(L);
    cluster_add_functions(L);
    luaL_setfuncs(L, tasks_functions, 0);
    luaL_setfuncs(L, retries_functions, 0);
    luaL_setfuncs(L, modules_functions, 0);
    luaL_setfuncs(L, crypto_functions, 0);
    lua_pushboolean(L, vm_of(L)->api->ports.is_simulated);
    lua_setfield(L, -2, "is_simulated");

    lua_pushlightuserdata(L, (void *)(uintptr_t)&wait_value);
    lua_call(L, 2, 2);
    vm_of(L)->run_luv = luaL_ref(L, LUA_REGISTRYINDEX);
}

/* ---- creating, calling and freeing ---- */

struct vm *vm_new(struct api *api, struct slice bundle, struct slice config, struct slice names,
                  struct error *error)
{
    struct vm *vm = memory_zero(1, sizeof *vm);
    vm->api = api;
    vm->heap.max = api->ports.memory_max;
    buffer_append_slice(&vm->bundle, bundle);

    lua_State *L = vm->L = lua_newstate(heap_allocate, &vm->heap);
    *(struct vm **)lua_getextraspace(L) = vm;
    lines_report_load(L, bundle);
    open_libraries(L);
    lua_getfield(L, LUA_REGISTRYINDEX, TO_TEXT);
    lua_insert(L, 1);
    lua_sethook(L, check_time_limit, lines_hook_mask, HOOK_STEPS);

    value_push_bytes(L, config);
    value_push_bytes(L, names);
    vm_enter(vm, API_LOAD_TIME_LIMIT_MS);
    int status = lua_pcall(L, 2, 3, 1);
    vm_leave(vm);
    if (status != LUA_OK) {
        error_set(error, ERROR_SCRIPT, "%s", lua_tostring(L, -1));
        /* A worker is killed after it has reported the error. Until then, the state of an event
         * loop that is only half set up is left alone. */
        if (!vm->has_luv || !api->ports.fault) vm_free(vm);
        return NULL;
    }

    vm->on_event = luaL_ref(L, LUA_REGISTRYINDEX);
    vm->stop = luaL_ref(L, LUA_REGISTRYINDEX);
    value_encode(L, -1, &vm->access);
    vm->formats_errors = mp_is_true(buffer_slice(&vm->access), "formats_errors");
    lua_settop(L, 0);
    return vm;
}

void vm_call(struct vm *vm, const char *name, int function, struct slice argument,
             unsigned time_limit_ms)
{
    lua_State *L = vm->L;
    if (function == LUA_REFNIL) return;
    lua_getfield(L, LUA_REGISTRYINDEX, TO_TEXT);
    lua_rawgeti(L, LUA_REGISTRYINDEX, function);
    value_push_bytes(L, argument);
    vm_enter(vm, time_limit_ms);
    int status = lua_pcall(L, 1, 0, -3);
    vm_leave(vm);
    if (status != LUA_OK)
        api_log(L, LOG_LEVEL_ERROR,
                lua_pushfstring(L, "api.%s() failed: %s", name, lua_tostring(L, -1)));
    lua_settop(L, 0);
}

void vm_free(struct vm *vm)
{
    lua_close(vm->L);
    routes_deinit(&vm->routes);
    routes_deinit(&vm->tasks);
    routes_deinit(&vm->authenticate);
    routes_deinit(&vm->format_error);
    buffer_deinit(&vm->bundle);
    buffer_deinit(&vm->access);
    memory_free(vm);
}
