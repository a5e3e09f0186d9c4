/*
 * Upgrades: another version of the app on the same state.
 *
 * The new code is loaded, without init, in a second VM beside the current one. If its version differs, it borrows the
 * state, and its migrate(state, from_version) changes the state in one transaction. migrate runs in a coroutine that
 * yields after a number of steps, because changing a large state takes longer than a node may be silent. Commands and
 * queries wait meanwhile. If everything succeeds, the new VM replaces the old one, which is closed. Otherwise the
 * transaction is rolled back; the old VM was never changed.
 *
 * The VM that ran migrate is closed too, and a third one, which has only loaded the same code, is used instead. So the
 * node continues with the same VM as a node that is restored from a snapshot.
 */
#include "script/fsm/internal.h"

#include "base/memory.h"
#include "script/sandbox/math.h"

#include <assert.h>
#include <inttypes.h>

struct fsm_upgrade {
    struct fsm_call call; /* the first field, so that functions in `next` find the upgrade */
    struct fsm *next;
    struct fsm *fresh;           /* The VM to use after migrate; null: `next` is used. */
    lua_State *main, *coroutine; /* The threads of `next`. The coroutine is null if migrate does not run. */
    struct state *own;           /* The state of `next`, while that VM borrows the current one. */
    int64_t from_version;
    uint64_t bytes; /* The size of the state before the upgrade. */
};

/* ---- in the coroutine, whose stack begins with the upgrade and the message handler ---- */

/* migrate returns the state that it was given, or a table that replaces it. */
static int take_result(lua_State *L)
{
    if (!sandbox_is_handle(L, 1) && !lua_istable(L, 1)) {
        return luaL_error(L, "it must return the state, or a table to take its place; it returned %s",
                          luaL_typename(L, 1));
    }
    fsm_replace_root(L, 1);
    fsm_resolve_links(L);
    return 0;
}

/* The continuation of run_migrate. It returns the error, if there is one, and the status. */
static int migrate_returned(lua_State *L, int status, lua_KContext context)
{
    (void)context;
    if (status == LUA_OK || status == LUA_YIELD) {
        lua_pushcfunction(L, take_result);
        lua_insert(L, -2);
        status = lua_pcall(L, 1, 1, 2);
    }
    lua_pushinteger(L, status);
    return 2;
}

static int run_migrate(lua_State *L)
{
    struct fsm_upgrade *upgrade = lua_touserdata(L, 1);
    struct fsm *fsm = upgrade->next;
    lua_pushcfunction(L, fsm_trace);
    lua_rawgeti(L, LUA_REGISTRYINDEX, fsm->migrate);
    fsm_push_table(fsm, state_root(fsm->state));
    lua_pushinteger(L, upgrade->from_version);
    fsm_push_context(L);
    return migrate_returned(L, lua_pcallk(L, 3, 1, 2, 0, migrate_returned), 0);
}

/* ---- migrate ---- */

/* The registry keeps the coroutine until its VM is closed. */
static int make_coroutine(lua_State *L)
{
    struct fsm_upgrade *upgrade = lua_touserdata(L, 1);
    lua_State *co = lua_newthread(L);
    lua_pushcfunction(co, run_migrate);
    lua_pushlightuserdata(co, upgrade);
    luaL_ref(L, LUA_REGISTRYINDEX);
    upgrade->coroutine = co;
    return 0;
}

static enum error_code begin_migrate(struct fsm *fsm, struct error *error)
{
    struct fsm_upgrade *upgrade = fsm->upgrade;
    struct fsm *next = upgrade->next;
    struct budget *budget = &next->budget;
    if (fsm_run(next, make_coroutine, &upgrade->call, FSM_LOADING) != ERROR_OK)
        return error_set(error, budget->exhausted ? ERROR_INTERNAL : ERROR_SCRIPT, "no memory is left for migrate");
    upgrade->own = next->state;
    next->state = fsm->state;
    budget->steps_max = next->settings.migrate_steps_max;
    budget->memory_max = next->settings.migrate_memory_max;
    budget->setting_prefix = "migrate";
    budget->L = upgrade->coroutine;
    budget_begin(budget);
    state_begin(next->state);
    return ERROR_OK;
}

/* Returns the borrowed state, and gives the new code the limits of commands. */
static void return_state(struct fsm_upgrade *upgrade)
{
    struct budget *budget = &upgrade->next->budget;
    upgrade->next->state = upgrade->own;
    upgrade->own = NULL;
    budget->L = upgrade->main;
    budget->sliced = false;
    budget->setting_prefix = "command";
    fsm_set_limits(upgrade->next, &upgrade->next->settings);
}

/* Commits or rolls back what migrate has done. The error, if there is one, is on top of the coroutine's stack. */
static enum error_code end_migrate(struct fsm_upgrade *upgrade, int status, struct error *error)
{
    struct fsm *next = upgrade->next;
    char text[FSM_MESSAGE_MAX];
    lua_settop(next->L, 0);
    if (status != LUA_OK) lua_xmove(upgrade->coroutine, next->L, 1);
    enum error_code code = fsm_run_ended(next, status);
    if (code == ERROR_OK && !fsm_is_full(next, upgrade->bytes)) {
        state_commit(next->state);
    } else {
        const char *reason = code == ERROR_OK ? fsm_full_text(next, text) : fsm_failure_text(next, text);
        state_rollback(next->state);
        code = error_set(error, code == ERROR_INTERNAL ? code : ERROR_SCRIPT, "migrate from version %" PRId64 ": %s",
                         upgrade->from_version, reason);
    }
    return_state(upgrade);
    return code;
}

static enum error_code step_migrate(struct fsm_upgrade *upgrade, uint64_t work_max, bool *more, struct error *error)
{
    struct fsm *next = upgrade->next;
    lua_State *co = upgrade->coroutine;
    int results = 0;
    next->L = co;
    next->mode = FSM_COMMAND;
    budget_slice(&next->budget, work_max);
    struct budget *outer = numbers_use(&next->budget);
    int status = lua_resume(co, upgrade->main, lua_status(co) == LUA_OK ? 1 : 0, &results);
    numbers_use(outer);
    next->L = upgrade->main;
    next->mode = FSM_IDLE;
    *more = status == LUA_YIELD;
    if (*more) return ERROR_OK;
    if (status == LUA_OK) {
        status = (int)lua_tointeger(co, -1);
        lua_pop(co, 1);
    }
    return end_migrate(upgrade, status, error);
}

/* ---- swapping two VMs ---- */

/* Takes the VM of `from` with everything that belongs to it, except the state and its snapshots and restores. */
static void take_vm(struct fsm *fsm, const struct fsm *from)
{
    const struct fsm before = *fsm;
    *fsm = *from;
    fsm->state = before.state;
    fsm->snapshot = before.snapshot;
    fsm->restore = before.restore;
    fsm->stage = before.stage;
    fsm->stage_bytes_max = before.stage_bytes_max;
    fsm->replaced = before.replaced;
    fsm->upgrade = before.upgrade;
    fsm->subscriber = before.subscriber;
    *(struct fsm **)lua_getextraspace(fsm->L) = fsm;
    lua_setallocf(fsm->L, budget_allocate, &fsm->budget);
}

/* ---- an upgrade, step by step ---- */

/* Loads the new code without its init. Only the first load may write to the log. */
static enum error_code load_new_vm(const struct fsm *fsm, const struct machine_entry *entry, struct slice bundle,
                                   struct fsm **loaded, struct error *error)
{
    struct fsm *vm = *loaded = fsm_new(&fsm->settings, fsm->log, fsm->log_context);
    vm->budget.fail_in = fsm->budget.fail_in;
    bool again = loaded == &fsm->upgrade->fresh;
    if (again) vm->log = NULL;
    enum error_code code = fsm_load(vm, entry, bundle, NULL, error);
    vm->log = fsm->log;
    return code;
}

/* Abandons a failed upgrade, and keeps its traceback for fsm_traceback. */
static void fail(struct fsm *fsm, enum error_code code)
{
    struct fsm *next = fsm->upgrade->next;
    const struct buffer traceback = fsm->traceback;
    fsm->traceback = next->traceback;
    next->traceback = traceback;
    if (code == ERROR_INTERNAL) fsm->budget.exhausted = true;
    fsm_upgrade_abandon(fsm);
}

static enum error_code upgrade_begin(void *context, const struct machine_entry *entry, struct slice bundle,
                                     struct machine_versions *versions, struct error *error)
{
    struct fsm *fsm = context;
    assert(fsm->loaded && !fsm->upgrade);
    struct fsm_upgrade *upgrade = fsm->upgrade = memory_zero(1, sizeof *upgrade);
    enum error_code code = load_new_vm(fsm, entry, bundle, &upgrade->next, error);
    struct fsm *next = upgrade->next;
    upgrade->call.fsm = next;
    upgrade->main = next->L;
    upgrade->from_version = fsm->version;
    fsm->hash_before_upgrade = state_hash(fsm->state);
    upgrade->bytes = state_bytes(fsm->state);
    *versions = (struct machine_versions){.from = fsm->version, .to = next->version};
    if (code == ERROR_OK && next->migrate == 0 && next->version < fsm->version) {
        code = error_set(error, ERROR_SCRIPT,
                         "version %" PRId64 " cannot follow version %" PRId64
                         ": an older version needs a migrate(state, from_version) that knows the way back",
                         next->version, fsm->version);
    }
    if (code == ERROR_OK && next->migrate != 0 && next->version != fsm->version) {
        code = load_new_vm(fsm, entry, bundle, &upgrade->fresh, error);
        if (code == ERROR_OK) code = begin_migrate(fsm, error);
    }
    if (code != ERROR_OK) fail(fsm, code);
    return code;
}

static enum error_code upgrade_step(void *context, uint64_t work_max, bool *more, struct error *error)
{
    struct fsm *fsm = context;
    struct fsm_upgrade *upgrade = fsm->upgrade;
    enum error_code code = ERROR_OK;
    *more = false;
    if (upgrade->coroutine) code = step_migrate(upgrade, work_max, more, error);
    if (*more) return code;
    if (code != ERROR_OK) {
        fail(fsm, code);
        return code;
    }
    if (upgrade->fresh) {
        fsm_free(upgrade->next);
        upgrade->next = upgrade->fresh;
        upgrade->fresh = NULL;
    }
    const struct fsm old = *fsm;
    take_vm(fsm, upgrade->next);
    take_vm(upgrade->next, &old);
    fsm_upgrade_abandon(fsm); /* `next` is the old VM now */
    return code;
}

void fsm_upgrade_abandon(void *context)
{
    struct fsm *fsm = context;
    struct fsm_upgrade *upgrade = fsm->upgrade;
    if (!upgrade) return;
    if (upgrade->own) {
        fsm_end_handles(upgrade->next);
        state_rollback(upgrade->next->state);
        return_state(upgrade);
    }
    fsm_free(upgrade->next);
    fsm_free(upgrade->fresh);
    memory_free(upgrade);
    fsm->upgrade = NULL;
}

void fsm_machine_upgrade(struct machine *machine)
{
    machine->upgrade_begin = upgrade_begin;
    machine->upgrade_step = upgrade_step;
    machine->upgrade_end = fsm_upgrade_abandon;
}
