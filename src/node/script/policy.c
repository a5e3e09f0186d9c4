/*
 * The policy VM. It runs in the sandbox, so that a policy's decision depends on its view alone.
 * lua/moonclave/node/policy/run.lua checks the app's policy and calls its functions.
 */
#include "node/script/policy.h"

#include "base/advice.h"
#include "base/memory.h"
#include "replicated/vm/bundle.h"
#include "replicated/vm/library.h"
#include "replicated/vm/lines.h"
#include "replicated/vm/sandbox/numbers.h"
#include "replicated/vm/sandbox/sandbox.h"
#include "replicated/vm/values.h"

/* The limit for one view, or for loading. A policy for nine servers takes 1% of it. */
#define STEPS_MAX 500000
#define BLOCK_MAX ((uint64_t)16 << 20)
#define OWN_FILE  "policy.lua"
#define DEFAULT   "moonclave.policy"

struct policy_vm {
    struct budget budget; /* must be the first field, for budget_of */
    lua_State *L;
    struct buffer bundle;   /* require reads modules from it. */
    struct buffer decision; /* The decision for the last view. */
    /* References in the registry. `load` and `decide` are from run.lua. */
    int modules, load, decide;
    struct error problem; /* Why the policy did not load. Its code is OK if it did. */
    bool is_misused;      /* See policy_vm_is_misused. */
    const char *chosen;   /* The module that replaces the default policy, or null. */
    void (*log)(void *context, const char *text);
    void *log_context;
};

static struct policy_vm *policy_vm_of(lua_State *L)
{
    return (struct policy_vm *)budget_of(L);
}

/* ---- the language ---- */

static int base_log(lua_State *L)
{
    const struct policy_vm *vm = policy_vm_of(L);
    const char *text = library_log_text(L);
    if (vm->log) vm->log(vm->log_context, text);
    return 0;
}

/* Finds the app's modules and the policies of the library. */
static int base_require(lua_State *L)
{
    const struct policy_vm *vm = policy_vm_of(L);
    return sandbox_require(L, buffer_slice(&vm->bundle), vm->modules, NULL);
}

/* Returns where a function is defined, such as "policy.lua:12", or nothing for a function in C. */
static int definition_of(lua_State *L)
{
    lua_Debug where;
    lua_settop(L, 1);
    if (lua_iscfunction(L, 1)) return 0;
    lua_getinfo(L, ">S", &where);
    lua_pushfstring(L, "%s:%d", where.short_src, where.linedefined);
    return 1;
}

static int note_misuse(lua_State *L)
{
    policy_vm_of(L)->is_misused = true;
    return 0;
}

static void run_library(lua_State *L, const char *file, int arguments, int results)
{
    if (!library_push_cached(L, file)) luaL_error(L, "%s was not found in Lua's path", file);
    lua_insert(L, -1 - arguments);
    lua_call(L, arguments, results);
}

/* A policy has the sandbox's globals, which run.lua adjusts. It is never frozen. */
static int open_vm(lua_State *L)
{
    static const luaL_Reg own[] = {
        {"log", base_log}, {"print", base_log}, {"require", base_require}, {NULL, NULL}};
    struct policy_vm *vm = policy_vm_of(L);

    sandbox_push_globals(L);
    luaL_setfuncs(L, own, 0);
    lua_rawseti(L, LUA_REGISTRYINDEX, LUA_RIDX_GLOBALS);
    library_open_log(L);

    lua_pushcfunction(L, definition_of);
    run_library(L, "moonclave/node/policy/view.lua", 0, 1);
    lua_pushcfunction(L, note_misuse);
    run_library(L, "moonclave/node/policy/run.lua", 3, 2);
    vm->decide = luaL_ref(L, LUA_REGISTRYINDEX);
    vm->load = luaL_ref(L, LUA_REGISTRYINDEX);

    lua_newtable(L);
    lua_pushvalue(L, -1);
    vm->modules = luaL_ref(L, LUA_REGISTRYINDEX);
    run_library(L, "moonclave/node/policy/init.lua", 0, 1);
    lua_setfield(L, -2, DEFAULT);
    run_library(L, "moonclave/node/policy/statefulset.lua", 0, 1);
    lua_setfield(L, -2, DEFAULT ".statefulset");
    return 0;
}

/* ---- protected calls ---- */

static int load_policy(lua_State *L)
{
    struct policy_vm *vm = policy_vm_of(L);
    struct slice source = {0};
    lines_report_load(L, buffer_slice(&vm->bundle));
    lua_rawgeti(L, LUA_REGISTRYINDEX, vm->load);
    lua_rawgeti(L, LUA_REGISTRYINDEX, vm->modules);
    lua_getfield(L, -1, vm->chosen != NULL ? vm->chosen : DEFAULT);
    lua_remove(L, -2);
    if (bundle_file(buffer_slice(&vm->bundle), OWN_FILE, &source))
        sandbox_run_file(L, "policy", OWN_FILE, source);
    else
        lua_newtable(L);
    value_push_text(L, source);
    lua_call(L, 3, 0);
    return 0;
}

static int decide(lua_State *L)
{
    struct policy_vm *vm = policy_vm_of(L);
    const struct slice *view = lua_touserdata(L, 1);
    lua_rawgeti(L, LUA_REGISTRYINDEX, vm->decide);
    if (!value_push_bytes(L, *view)) return luaL_error(L, "the view is not a value");
    lua_call(L, 1, 1);
    buffer_clear(&vm->decision);
    value_encode(L, -1, &vm->decision);
    return 0;
}

/* A VM is not used again after the system has run out of memory for it. */
static enum error_code run(struct policy_vm *vm, lua_CFunction function, const struct slice *view,
                           struct error *error)
{
    lua_State *L = vm->L;
    if (vm->budget.exhausted)
        return error_set(error, ERROR_SCRIPT, "the system had no memory for the policy");

    lua_settop(L, 0);
    lua_pushcfunction(L, function);
    lua_pushlightuserdata(L, (void *)(uintptr_t)view);

    budget_begin(&vm->budget);
    struct budget *outer = numbers_use(&vm->budget);
    int status = lua_pcall(L, 1, 0, 0);
    numbers_use(outer);
    budget_finish(&vm->budget, status);
    if (vm->budget.has_scanned_tables) order_end_call(L);
    if (status == LUA_OK) return ERROR_OK;

    enum budget_stop stop = vm->budget.stop;
    const char *text = lua_type(L, -1) == LUA_TSTRING ? lua_tostring(L, -1)
                                                      : "it raised an error that is not a string";
    if (stop == BUDGET_VIOLATION) text = vm->budget.violation;
    if (stop == BUDGET_STEPS) {
        const char *end = strstr(text, ": more than");
        error_set(error, ERROR_SCRIPT, "%.*s: more than %d steps: is there an endless loop?",
                  (int)(end ? end - text : (long)strlen(text)), text, STEPS_MAX);
    } else if (stop > BUDGET_STACK) {
        error_set(error, ERROR_SCRIPT,
                  "%s: it makes a string of more than %d MiB, or the system has no memory",
                  OWN_FILE, (int)(BLOCK_MAX >> 20));
    } else {
        error_set(error, ERROR_SCRIPT, "%s", text);
        if (error) advice_append(error->text, sizeof error->text);
    }

    lua_settop(L, 0);
    return ERROR_SCRIPT;
}

/* ---- creation and loading ---- */

struct policy_vm *policy_vm_new(void (*log)(void *context, const char *text), void *log_context)
{
    struct policy_vm *vm = memory_zero(1, sizeof *vm);
    vm->log = log;
    vm->log_context = log_context;
    policy_vm_load(vm, (struct slice){0}, NULL);
    return vm;
}

void policy_vm_free(struct policy_vm *vm)
{
    if (!vm) return;
    if (vm->L) lua_close(vm->L);
    buffer_deinit(&vm->bundle);
    buffer_deinit(&vm->decision);
    memory_free(vm);
}

void policy_vm_choose(struct policy_vm *vm, const char *module)
{
    vm->chosen = module;
}

enum error_code policy_vm_load(struct policy_vm *vm, struct slice bundle, struct error *error)
{
    if (vm->L) lua_close(vm->L);
    buffer_clear(&vm->bundle);
    buffer_append_slice(&vm->bundle, bundle);
    vm->L = budget_new_state(&vm->budget);
    vm->budget.steps_max = STEPS_MAX;
    enum error_code code = run(vm, open_vm, NULL, &vm->problem);
    vm->budget.block_max = BLOCK_MAX;
    if (code == ERROR_OK) code = run(vm, load_policy, NULL, &vm->problem);
    if (code == ERROR_OK) vm->problem.code = ERROR_OK;
    if (code != ERROR_OK && error) *error = vm->problem;
    return code;
}

enum error_code policy_check(struct slice bundle, struct error *error)
{
    struct policy_vm *vm = memory_zero(1, sizeof *vm);
    enum error_code code = policy_vm_load(vm, bundle, error);
    policy_vm_free(vm);
    return code;
}

enum error_code policy_vm_decide(struct policy_vm *vm, struct slice view, struct buffer *decision,
                                 struct error *error)
{
    if (vm->problem.code != ERROR_OK) return error_set(error, ERROR_SCRIPT, "%s", vm->problem.text);
    vm->is_misused = false;
    enum error_code code = run(vm, decide, &view, error);
    if (code == ERROR_OK) buffer_append_slice(decision, buffer_slice(&vm->decision));
    return code;
}

bool policy_vm_is_misused(const struct policy_vm *vm)
{
    return vm->is_misused;
}
