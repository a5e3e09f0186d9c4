/*
 * Loads the first version of the app, and replaces it by another version on the same state.
 *
 * The new code is loaded in a second VM beside the current one. The state is then converted in one
 * transaction. If everything succeeds, the new VM replaces the old one, which is closed. Otherwise
 * the transaction is rolled back, and the old VM continues.
 *
 * The app's `version` names the form of its data, and only the code of the higher version knows
 * both forms. So that code converts the state, in both directions:
 *
 *   to a higher version   the new VM runs its migrate(state, from_version, ctx)
 *   to a lower version    the old VM runs its rollback[v](state, ctx) for each version v that is
 *                         left, from the highest down. If one of them is missing, the deploy is
 *                         rejected
 *
 * The data therefore always has the version of the code that runs, and a migration runs again only
 * after it has been undone. lua/moonclave/modules/fsm.lua applies the same rule to each module.
 *
 * The last step checks that the new app accepts the call of every timer that is still pending. It
 * runs at the deploy's own index, so it also sees the timers that were set after a dry run. It is
 * left out if the names and the declared arguments have not changed.
 *
 * Dormant modules (features/dormant.c) return before migrate runs. Modules also become
 * dormant before it, because it may replace the whole state.
 *
 * Loading and replacing an app are rare and may be long, so they make no attempt in the foreground
 * (core/background.c).
 */
#include "replicated/fsm/internal.h"

#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/fsm/features/dormant.h"
#include "replicated/fsm/features/import.h"
#include "replicated/fsm/features/timers.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/fsm/sql/sql.h"

#include <assert.h>
#include <inttypes.h>

/* ---- a second VM ---- */

/* The rows that the current entry has changed stay with the state. */
static void swap_states(struct fsm *a, struct fsm *b)
{
    struct state *state = a->state;
    struct fsm_rows *rows = a->rows;
    a->state = b->state;
    a->rows = b->rows;
    b->state = state;
    b->rows = rows;
}

static struct fsm *new_vm(const struct fsm *fsm, uint64_t level)
{
    struct settings settings = fsm->settings;
    settings.level = level;
    struct fsm *vm = fsm_new(&settings, fsm->log, fsm->log_context);
    vm->budget.fail_in = fsm->budget.fail_in;
    vm->budget.fail_call_in = fsm->budget.fail_call_in;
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
    buffer_append_slice(&fsm->traceback, buffer_slice(&next->traceback));
    if (code == ERROR_INTERNAL) fsm->budget.exhausted = true;
    fsm_free(next);
    return code;
}

enum error_code fsm_declarations_of(const struct fsm *fsm, struct slice bundle, uint64_t level,
                                    struct buffer *sql, struct buffer *names, struct error *error)
{
    struct fsm *vm = new_vm(fsm, level);
    vm->log = NULL;
    enum error_code code =
        fsm_load(vm, &(struct machine_entry){.index = 1, .term = 1}, bundle, NULL, error);
    if (code == ERROR_OK) buffer_append_slice(sql, fsm_sql(vm));
    if (code == ERROR_OK) buffer_append_slice(names, fsm_names(vm));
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
    buffer_clear(&fsm->traceback);
    struct fsm *next = new_vm(fsm, fsm->settings.level);
    next->budget.exhausted = fsm->budget.exhausted;
    enum error_code code = fsm_load(next, entry, bundle, &config, error);
    if (code == ERROR_OK) swap_states(fsm, next);
    return conclude(fsm, next, code);
}

/* ---- migrate and rollback ---- */

struct conversion {
    struct fsm_call call; /* the first field, so that the protected function finds the rest */
    int64_t from_version;
};

/* Calls a function with the state and the `count` values on top of the stack, which follow that
 * function. It returns the state that it was given, or a table that replaces it. */
static int replace_state(lua_State *L, int count)
{
    fsm_push_state(L);
    lua_insert(L, -1 - count);
    lua_call(L, 1 + count, 1);
    if (!sandbox_is_handle(L, -1) && !lua_istable(L, -1)) {
        return luaL_error(L,
                          "it must return the state, or a table to take its place; it returned %s",
                          luaL_typename(L, -1));
    }
    fsm_replace_root(L, lua_gettop(L));
    fsm_resolve_links(L);
    return 0;
}

static int run_migrate(lua_State *L)
{
    const struct conversion *conversion = lua_touserdata(L, 1);
    app_push(L, APP_MIGRATE);
    lua_pushinteger(L, conversion->from_version);
    app_push(L, APP_CONTEXT);
    return replace_state(L, 2);
}

static int run_on_deploy(lua_State *L)
{
    app_push(L, APP_ON_DEPLOY);
    lua_pushboolean(L, fsm_of(L)->entry.skips_on_deploy);
    return replace_state(L, 1);
}

static int run_rollback(lua_State *L)
{
    const lua_Integer version = ((const struct conversion *)lua_touserdata(L, 1))->from_version;
    if (app_push(L, APP_ROLLBACK) != LUA_TTABLE || lua_geti(L, -1, version) == LUA_TNIL)
        return luaL_error(L,
                          "the newer app has no fsm.rollback[%I], and older code may misread "
                          "its data. Add that function to the newer app, and deploy it: "
                          "see `moonclave help roll-back`",
                          version);
    app_push(L, APP_CONTEXT);
    return replace_state(L, 1);
}

/* The call's arguments are the fsm_names of the next app, which include its modules' versions. */
static int run_module_rollbacks(lua_State *L)
{
    const struct fsm_call *call = lua_touserdata(L, 1);
    app_push(L, APP_ROLLBACK);
    lua_getfield(L, -1, "modules");
    fsm_push_arguments(L, call->arguments, false);
    return replace_state(L, 1);
}

/* Returns true if a full state or a low disk rejects a step that adds data. That applies only to
 * the app's own functions, and not in the deploys with which an operator ends a shortage. */
static bool needs_space(const struct fsm *vm, lua_CFunction step)
{
    if (vm->entry.is_rollback || vm->entry.drops_dormant) return false;
    return step == run_migrate || step == run_on_deploy || step == run_rollback ||
           step == run_module_rollbacks;
}

/* Runs one step of a deploy in the open transaction, with the budget of a migration. If `name` is
 * not null, an error begins with it and with the version. */
static enum error_code run_step(struct conversion step, lua_CFunction function, const char *name,
                                struct error *error)
{
    struct fsm *vm = step.call.fsm;
    uint64_t bytes = state_bytes(vm->state);
    char text[FSM_MESSAGE_MAX];

    vm->purpose = function == run_migrate ? FSM_MIGRATION : FSM_DEPLOY;
    vm->budget.steps_max = vm->settings.migrate_steps_max;
    vm->budget.setting_prefix = "migrate";
    enum error_code code = fsm_run(vm, function, &step.call, FSM_COMMAND);
    const bool is_full = needs_space(vm, function) && fsm_is_full(vm, bytes);
    const char *reason = code != ERROR_OK ? fsm_add_advice(fsm_failure_text(vm, text))
                         : is_full        ? fsm_add_advice(fsm_full_text(vm, text))
                                          : NULL;

    vm->purpose = FSM_ORDINARY;
    vm->budget.steps_max = vm->settings.command_steps_max;
    vm->budget.setting_prefix = "command";
    fsm_collect(vm); /* Otherwise the next command would have to, in the foreground. */

    if (!reason) return code;
    if (code != ERROR_INTERNAL && code != ERROR_TIMEOUT) code = ERROR_SCRIPT;
    if (!name) return error_set(error, code, "%s", reason);
    return error_set(error, code, "%s from version %" PRId64 ": %s", name, step.from_version,
                     reason);
}

/* Makes the running VM undo the versions of the app, and then of its modules, that are higher than
 * those of `next`. */
static enum error_code roll_back(struct fsm *fsm, const struct fsm *next, struct error *error)
{
    const struct machine_entry last = fsm->entry; /* Queries need it if the deploy fails. */
    struct conversion step = {{.fsm = fsm, .arguments = fsm_names(next)}, fsm->app->version};
    enum error_code code = ERROR_OK;
    fsm->entry = next->entry;
    fsm->random = next->random;
    for (; code == ERROR_OK && step.from_version > next->app->version; step.from_version--)
        code = run_step(step, run_rollback, "rollback", error);
    if (code == ERROR_OK && fsm->app->has_modules)
        code = run_step(step, run_module_rollbacks, NULL, error);
    fsm->entry = last;
    return code;
}

/* Under a plain app the timers of modules would fail and be lost, while their data stays and looks
 * valid to a later version that uses them again. lua/moonclave/modules/fsm.lua lists the modules in
 * state._modules. */
static enum error_code reject_left_modules(const struct state *state, struct error *error)
{
    const struct state_table *modules =
        state_get_table(state_root(state), state_key_text("_modules"));
    if (!modules || state_count(modules) == 0) return ERROR_OK;
    return error_set(error, ERROR_SCRIPT,
                     "the app no longer uses moonclave.fsm, but the data of its modules is still "
                     "there: use them "
                     "again, or change the app's version, and delete state._modules and that data "
                     "in its migrate or rollback");
}

static bool accepts_same_calls(const struct fsm *a, const struct fsm *b)
{
    return slice_equal(fsm_names(a), fsm_names(b));
}

/* Lists the timers that the running app cannot run either. They must not hold up a correction. */
static enum error_code list_unfit_timers(struct fsm *fsm, const struct fsm *next,
                                         struct buffer *ids, struct error *error)
{
    if (next->entry.keeps_data || accepts_same_calls(fsm, next)) return ERROR_OK;
    const struct conversion step = {.call = {.fsm = fsm, .reply = ids}};
    const enum error_code code = run_step(step, timers_list_unfit, NULL, error);
    return code == ERROR_SCRIPT ? ERROR_OK : code;
}

/* With keeps_data, neither unfit timers nor a lack of steps for counting them reject a deploy. */
static enum error_code check_timers(struct fsm *next, struct slice exempt_ids, struct error *error)
{
    const struct conversion step = {.call = {.fsm = next, .arguments = exempt_ids}};
    if (next->entry.keeps_data) timers_follow_modules(next);
    const enum error_code code = run_step(step, timers_check_pending, NULL, error);
    if (code != ERROR_SCRIPT) return code;
    const struct error found = *error;
    if (!next->entry.keeps_data)
        return error_set(error, code,
                         "%.280s. Keep a command that accepts them, or deploy with --keep-data",
                         found.text);
    error_set(error, code,
              "warning: %.280s. All timers stay pending, and `moonclave failures` lists those "
              "that cannot run when they are due",
              found.text);
    fsm_log(next, error->text);
    return ERROR_OK;
}

/* Lets the dry run of a later deploy say that the migration to this version has run before. */
static void note_undone_version(struct fsm *next, int64_t version)
{
    if (version <= system_root_integer(next, PART_UNDONE_VERSION)) return;
    system_root_extend(next, PART_UNDONE_VERSION);
    system_root_put(next, PART_UNDONE_VERSION, state_integer(version));
}

/* Converts the state in one transaction. Rollbacks write to the old SQL tables, and migrate writes
 * to the new ones. */
static enum error_code convert(struct fsm *fsm, struct fsm *next, struct error *error)
{
    const struct conversion step = {{.fsm = next}, fsm->app->version};
    state_begin(fsm->state);
    struct buffer unfit_ids = {0};
    enum error_code code = list_unfit_timers(fsm, next, &unfit_ids, error);
    if (code == ERROR_OK) code = roll_back(fsm, next, error);

    swap_states(fsm, next);
    /* Declaring the schema also gives the rows of a rollback their marks for keep_ms. */
    if (rows_schema_differs(fsm, next) || rows_are_pending(next)) rows_change_schema(next, fsm);
    next->old_tables = &fsm->app->tables;

    if (code == ERROR_OK) code = fills_follow_schema(next, error);
    const bool builds = code == ERROR_OK && builds_follow_schema(next);
    if (builds) code = run_step(step, builds_begin_deploy, NULL, error);

    /* Modules return or become dormant before migrate, because it may replace the whole state. */
    const struct conversion with_old_names = {.call = {.fsm = next, .arguments = fsm_names(fsm)}};
    if (code == ERROR_OK && (next->entry.keeps_data || system_root_table(next, PART_DORMANT)))
        code = run_step(with_old_names, dormant_begin_deploy, NULL, error);

    if (code == ERROR_OK && app_has(next, APP_MIGRATE) &&
        (next->app->has_modules || next->app->version > fsm->app->version))
        code = run_step(step, run_migrate, next->app->has_modules ? NULL : "migrate", error);
    if (code == ERROR_OK && app_has(next, APP_ON_DEPLOY))
        code = run_step(step, run_on_deploy, NULL, error);

    if (code == ERROR_OK && builds) code = run_step(step, builds_end_deploy, NULL, error);
    if (code == ERROR_OK && fsm->app->has_modules && !app_has(next, APP_ON_DEPLOY))
        code = reject_left_modules(next->state, error);
    if (code == ERROR_OK && state_system_root(next->state) && !accepts_same_calls(fsm, next))
        code = check_timers(next, buffer_slice(&unfit_ids), error);
    buffer_deinit(&unfit_ids);

    if (code == ERROR_OK) dormant_end_deploy(next);
    if (code == ERROR_OK && next->app->version < fsm->app->version)
        note_undone_version(next, fsm->app->version);

    next->old_tables = NULL;
    next->moved_bytes = 0;
    fsm_end_transaction(next, code == ERROR_OK);
    swap_states(fsm, next);
    record_end_call(&fsm->rows->record, code == ERROR_TIMEOUT);
    rows_end(fsm, false); /* The old VM forgets to which tables a rollback has written. */
    return code;
}

static enum error_code machine_upgrade(void *context, const struct machine_entry *entry,
                                       struct slice bundle, struct machine_versions *versions,
                                       struct error *error)
{
    struct fsm *fsm = context;
    assert(fsm->loaded);
    if (fsm_in_foreground(fsm)) return ERROR_TIMEOUT;
    buffer_clear(&fsm->traceback);
    struct fsm *next = new_vm(fsm, fsm->settings.level);
    enum error_code code = fsm_load(next, entry, bundle, NULL, error);
    *versions = (struct machine_versions){.from = fsm->app->version, .to = next->app->version};
    if (code == ERROR_OK) code = dormant_extend_schema(fsm, next, error);
    if (code == ERROR_OK && !entry->is_substitute) code = unfinished_admit_deploy(fsm, error);
    if (code == ERROR_OK && rows_schema_differs(fsm, next))
        code = rows_admit_schema(fsm, next, error);
    if (code == ERROR_OK) code = convert(fsm, next, error);
    return conclude(fsm, next, code);
}

/* ---- another compatibility level ---- */

static enum error_code machine_reload(void *context, const struct machine_entry *entry,
                                      struct slice bundle, uint64_t level, struct error *error)
{
    struct fsm *fsm = context;
    assert(fsm->loaded);
    if (fsm_in_foreground(fsm)) return ERROR_TIMEOUT;
    buffer_clear(&fsm->traceback);
    struct fsm *next = new_vm(fsm, level);
    enum error_code code = fsm_load(next, entry, bundle, NULL, error);
    if (code == ERROR_OK) dormant_adopt(next, fsm);
    if (code == ERROR_OK &&
        (next->app->version != fsm->app->version || rows_schema_differs(fsm, next)))
        code = error_set(error, ERROR_SCRIPT, "it would have another version or other SQL tables");
    buffer_append_slice(&next->app->dormant, fsm_dormant(fsm));
    next->entry = fsm->entry;
    return conclude(fsm, next, code);
}

static int64_t machine_version(void *context)
{
    return fsm_version(context);
}

void fsm_machine_upgrade(struct machine *machine)
{
    machine->version = machine_version;
    machine->reload = machine_reload;
    machine->load = machine_load;
    machine->upgrade = machine_upgrade;
}
