/*
 * Loads the first version of the app, and upgrades to another version on the same state.
 *
 * The new code is loaded in a second VM beside the current one. In an upgrade to another version
 * that VM borrows the state, and its migrate(state, from_version) changes the state in one
 * transaction. If everything succeeds, the new VM replaces the old one, which is closed. Otherwise
 * the transaction is rolled back; the old VM was never changed.
 *
 * The VM that ran migrate is closed too, and a third one, which has only loaded the same code, is
 * used instead. So the node continues with the same VM as a node that is restored from a snapshot.
 *
 * Both calls are rare and may be long, so they make no attempt in the foreground (background.c).
 */
#include "script/fsm/internal.h"

#include <assert.h>
#include <inttypes.h>

/* ---- a second VM ---- */

/* Takes the VM of `from` with everything that belongs to it, except the state, its snapshots and
 * restores, and the changes of rows. */
static void take_vm(struct fsm *fsm, const struct fsm *from)
{
    const struct fsm before = *fsm;
    *fsm = *from;
    fsm->state = before.state;
    fsm->rows = before.rows;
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

/* The rows that the current entry has changed stay with the state. */
static void swap_states(struct fsm *a, struct fsm *b)
{
    struct state *state = a->state;
    const struct fsm_rows rows = a->rows;
    a->state = b->state;
    a->rows = b->rows;
    b->state = state;
    b->rows = rows;
}

static struct fsm *new_vm(const struct fsm *fsm)
{
    struct fsm *vm = fsm_new(&fsm->settings, fsm->log, fsm->log_context);
    vm->budget.fail_in = fsm->budget.fail_in;
    vm->budget.interrupt = fsm->budget.interrupt;
    return vm;
}

/* Makes `next` the successor if `code` is OK. Otherwise frees it, and keeps its traceback for
 * fsm_traceback. */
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

enum error_code fsm_sql_of(const struct fsm *fsm, struct slice bundle, struct buffer *out)
{
    struct fsm *vm = new_vm(fsm);
    vm->log = NULL;
    enum error_code code = fsm_load(vm, &(struct machine_entry){.index = 1, .term = 1}, bundle,
                                    NULL, &(struct error){0});
    if (code == ERROR_OK) buffer_append_slice(out, fsm_sql(vm));
    fsm_free(vm);
    return code;
}

/* ---- the first version ---- */

static enum error_code machine_load(void *context, const struct machine_entry *entry,
                                    struct slice bundle, struct slice config, struct error *error)
{
    struct fsm *fsm = context;
    assert(!fsm->loaded);
    if (fsm_in_foreground(fsm)) return ERROR_TIMEOUT;
    struct fsm *next = new_vm(fsm);
    next->budget.exhausted = fsm->budget.exhausted;
    enum error_code code = fsm_load(next, entry, bundle, &config, error);
    if (code == ERROR_OK) swap_states(fsm, next);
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
        return luaL_error(L,
                          "it must return the state, or a table to take its place; it returned %s",
                          luaL_typename(L, 1));
    }
    fsm_replace_root(L, 1);
    fsm_resolve_links(L);
    return 0;
}

/* Runs the migrate of `next` in the open transaction. */
static enum error_code migrate(struct fsm *next, int64_t from_version, struct error *error)
{
    struct migration migration = {.call = {.fsm = next}, .from_version = from_version};
    uint64_t bytes = state_bytes(next->state);
    char text[FSM_MESSAGE_MAX];
    next->migrating = true;
    next->budget.steps_max = next->settings.migrate_steps_max;
    next->budget.setting_prefix = "migrate";
    enum error_code code = fsm_run(next, run_migrate, &migration.call, FSM_COMMAND);
    if (code == ERROR_OK && !fsm_is_full(next, bytes)) return code;
    const char *reason =
        code == ERROR_OK ? fsm_full_text(next, text) : fsm_failure_with_remedy(next, text);
    if (code != ERROR_INTERNAL && code != ERROR_TIMEOUT) code = ERROR_SCRIPT;
    if (next->is_assembled) return error_set(error, code, "%s", reason);
    return error_set(error, code, "migrate from version %" PRId64 ": %s", from_version, reason);
}

/* Under a plain app the timers of modules would fail and be lost, while their data stays and looks
 * valid to a later version that uses them again. lua/moonclave/app.lua lists the modules in
 * state._modules. */
static enum error_code reject_left_modules(const struct state *state, struct error *error)
{
    const struct state_table *modules =
        state_get_table(state_root(state), state_key_text("_modules"));
    if (!modules || state_count(modules) == 0) return ERROR_OK;
    return error_set(error, ERROR_SCRIPT,
                     "the app no longer uses moonclave.app, but the data of its modules is still "
                     "there: use them "
                     "again, or raise the app's version, and delete state._modules and that data "
                     "in its migrate");
}

/* Lends the state to `next` for one transaction, in which the schema changes and then migrate
 * runs. */
static enum error_code convert(struct fsm *fsm, struct fsm *next, bool migrates,
                               struct error *error)
{
    swap_states(fsm, next);
    state_begin(next->state);
    if (rows_schema_differs(fsm, next)) rows_change_schema(next, fsm);
    enum error_code code = migrates ? migrate(next, fsm->version, error) : ERROR_OK;
    if (code == ERROR_OK && fsm->is_assembled && !next->is_assembled)
        code = reject_left_modules(next->state, error);
    fsm_end_transaction(next, code == ERROR_OK);
    swap_states(fsm, next);
    return code;
}

static enum error_code machine_upgrade(void *context, const struct machine_entry *entry,
                                       struct slice bundle, struct machine_versions *versions,
                                       struct error *error)
{
    struct fsm *fsm = context;
    assert(fsm->loaded);
    if (fsm_in_foreground(fsm)) return ERROR_TIMEOUT;
    struct fsm *next = new_vm(fsm);
    enum error_code code = fsm_load(next, entry, bundle, NULL, error);
    *versions = (struct machine_versions){.from = fsm->version, .to = next->version};
    if (code == ERROR_OK && next->migrate == 0 && next->version < fsm->version) {
        code = error_set(
            error, ERROR_SCRIPT,
            "version %" PRId64 " cannot follow version %" PRId64
            ": an older version needs a migrate(state, from_version) that knows the way back",
            next->version, fsm->version);
    }
    if (code == ERROR_OK && rows_schema_differs(fsm, next))
        code = rows_admit_schema(fsm, next, error);
    if (code != ERROR_OK) return conclude(fsm, next, code);
    if (next->migrate == 0 || (next->version == fsm->version && !next->is_assembled))
        return conclude(fsm, next, convert(fsm, next, false, error));

    struct fsm *fresh = new_vm(fsm);
    fresh->log = NULL; /* Only the first load may write to the log. */
    code = fsm_load(fresh, entry, bundle, NULL, error);
    fresh->log = fsm->log;
    if (code == ERROR_OK) code = convert(fsm, next, true, error);
    fsm_free(code == ERROR_OK ? next : fresh);
    return conclude(fsm, code == ERROR_OK ? fresh : next, code);
}

void fsm_machine_upgrade(struct machine *machine)
{
    machine->load = machine_load;
    machine->upgrade = machine_upgrade;
}
