/*
 * The first version of the app, and upgrades: another version on the same state.
 *
 * The new code is loaded in a second VM beside the current one. In an upgrade to another version that VM borrows the
 * state, and its migrate(state, from_version) changes the state in one transaction. If everything succeeds, the new VM
 * replaces the old one, which is closed. Otherwise the transaction is rolled back; the old VM was never changed.
 *
 * The VM that ran migrate is closed too, and a third one, which has only loaded the same code, is used instead. So the
 * node continues with the same VM as a node that is restored from a snapshot.
 *
 * Both calls are rare and may be long, so they make no attempt in the foreground (pace.c).
 */
#include "script/fsm/internal.h"

#include <assert.h>
#include <inttypes.h>

/* ---- a second VM ---- */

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
    fsm->successor = NULL;
    fsm->subscriber = before.subscriber;
    *(struct fsm **)lua_getextraspace(fsm->L) = fsm;
    lua_setallocf(fsm->L, budget_allocate, &fsm->budget);
}

void fsm_take_successor(struct fsm *fsm)
{
    struct fsm *next = fsm->successor;
    if (!next) return;
    const struct fsm old = *fsm;
    take_vm(fsm, next);
    take_vm(next, &old);
    fsm_free(next);
}

static struct fsm *new_vm(const struct fsm *fsm)
{
    struct fsm *vm = fsm_new(&fsm->settings, fsm->log, fsm->log_context);
    vm->budget.fail_in = fsm->budget.fail_in;
    vm->budget.interrupt = fsm->budget.interrupt;
    return vm;
}

/* Makes `next` the successor if `code` is OK. Otherwise frees it, and keeps its traceback for fsm_traceback. */
static enum error_code conclude(struct fsm *fsm, struct fsm *next, enum error_code code)
{
    if (code == ERROR_OK) {
        fsm->successor = next;
        if (!fsm_in_background(fsm)) fsm_take_successor(fsm);
        return code;
    }
    const struct buffer traceback = fsm->traceback;
    fsm->traceback = next->traceback;
    next->traceback = traceback;
    if (code == ERROR_INTERNAL) fsm->budget.exhausted = true;
    fsm_free(next);
    return code;
}

/* ---- the first version ---- */

static enum error_code machine_load(void *context, const struct machine_entry *entry, struct slice bundle,
                                    struct slice config, struct error *error)
{
    struct fsm *fsm = context;
    assert(!fsm->loaded);
    if (fsm_in_foreground(fsm)) return ERROR_TIMEOUT;
    struct fsm *next = new_vm(fsm);
    next->budget.exhausted = fsm->budget.exhausted;
    enum error_code code = fsm_load(next, entry, bundle, &config, error);
    if (code == ERROR_OK) {
        struct state *empty = fsm->state;
        fsm->state = next->state;
        next->state = empty;
    }
    return conclude(fsm, next, code);
}

/* ---- migrate ---- */

struct migration {
    struct fsm_call call; /* the first field, so that run_migrate finds the rest */
    int64_t from_version;
};

/* migrate returns the state that it was given, or a table that replaces it. */
static int run_migrate(lua_State *L)
{
    const struct migration *migration = lua_touserdata(L, 1);
    struct fsm *fsm = migration->call.fsm;
    lua_settop(L, 0);
    lua_rawgeti(L, LUA_REGISTRYINDEX, fsm->migrate);
    fsm_push_table(fsm, state_root(fsm->state));
    lua_pushinteger(L, migration->from_version);
    fsm_push_context(L);
    lua_call(L, 3, 1);
    if (!sandbox_is_handle(L, 1) && !lua_istable(L, 1)) {
        return luaL_error(L, "it must return the state, or a table to take its place; it returned %s",
                          luaL_typename(L, 1));
    }
    fsm_replace_root(L, 1);
    fsm_resolve_links(L);
    return 0;
}

/* Runs the migrate of `next` on the state of `fsm`, and commits or rolls back what it has done. */
static enum error_code migrate(const struct fsm *fsm, struct fsm *next, struct error *error)
{
    struct migration migration = {.call = {.fsm = next}, .from_version = fsm->version};
    struct state *own = next->state;
    uint64_t bytes = state_bytes(fsm->state);
    char text[FSM_MESSAGE_MAX];
    next->state = fsm->state;
    next->migrating = true;
    next->budget.steps_max = next->settings.migrate_steps_max;
    next->budget.memory_max = next->settings.migrate_memory_max;
    next->budget.setting_prefix = "migrate";
    state_begin(next->state);
    enum error_code code = fsm_run(next, run_migrate, &migration.call, FSM_COMMAND);
    if (code == ERROR_OK && !fsm_is_full(next, bytes)) {
        state_commit(next->state);
    } else {
        const char *reason = code == ERROR_OK ? fsm_full_text(next, text) : fsm_failure_with_way_out(next, text);
        state_rollback(next->state);
        code = error_set(error, code == ERROR_INTERNAL || code == ERROR_TIMEOUT ? code : ERROR_SCRIPT,
                         "migrate from version %" PRId64 ": %s", fsm->version, reason);
    }
    next->state = own;
    return code;
}

static enum error_code machine_upgrade(void *context, const struct machine_entry *entry, struct slice bundle,
                                       struct machine_versions *versions, struct error *error)
{
    struct fsm *fsm = context;
    assert(fsm->loaded);
    if (fsm_in_foreground(fsm)) return ERROR_TIMEOUT;
    struct fsm *next = new_vm(fsm);
    enum error_code code = fsm_load(next, entry, bundle, NULL, error);
    *versions = (struct machine_versions){.from = fsm->version, .to = next->version};
    if (code == ERROR_OK && next->migrate == 0 && next->version < fsm->version) {
        code = error_set(error, ERROR_SCRIPT,
                         "version %" PRId64 " cannot follow version %" PRId64
                         ": an older version needs a migrate(state, from_version) that knows the way back",
                         next->version, fsm->version);
    }
    if (code != ERROR_OK || next->migrate == 0 || next->version == fsm->version) return conclude(fsm, next, code);

    struct fsm *fresh = new_vm(fsm);
    fresh->log = NULL; /* Only the first load may write to the log. */
    code = fsm_load(fresh, entry, bundle, NULL, error);
    fresh->log = fsm->log;
    if (code == ERROR_OK) code = migrate(fsm, next, error);
    fsm_free(code == ERROR_OK ? next : fresh);
    return conclude(fsm, code == ERROR_OK ? fresh : next, code);
}

void fsm_machine_upgrade(struct machine *machine)
{
    machine->load = machine_load;
    machine->upgrade = machine_upgrade;
}
