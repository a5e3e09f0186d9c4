/*
 * The state machine as the replica sees it (replicated/replica/machine.h). This file finds out what
 * kind of request a body is, and passes it to the app or to a feature.
 */
#include "replicated/fsm/internal.h"

#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/locks.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/fsm/features/failures.h"
#include "replicated/fsm/features/import.h"
#include "replicated/fsm/features/tools.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/fsm/sql/sql.h"
#include "replicated/request/import.h"
#include "replicated/request/request.h"

static void machine_set_run_limits(void *context, struct machine_run_limits limits)
{
    struct fsm *fsm = context;
    fsm_take_successor(fsm);
    fsm->budget.work_max = limits.steps_max;
    fsm->budget.work_us_max = limits.us_max;
    fsm->budget.interrupt = limits.interrupt;
}

static void machine_configure(void *context, const struct settings *settings)
{
    fsm_set_limits(context, settings);
}

static enum error_code call_by_name(struct fsm_call *call, struct slice body,
                                    const uint64_t *before)
{
    call->has_locks = !before && locks_exist(call->fsm);
    if (call->has_locks) fsm_lock_out_select(call, body);
    if (fsm_names_repair(call->name)) {
        if (before && exec_is_call(call->fsm, call->name)) return exec_call(call, *before);
        if (failures_is_call(call->fsm, call->name, before == NULL))
            call->run = before ? failures_change : failures_list;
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
    if (fsm_read_body(body, &call))
        code = call_by_name(&call, body, before);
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
    fsm_begin_entry(fsm, entry);
    return call_body(fsm, body, &before, reply);
}

static enum error_code machine_apply(void *context, const struct machine_entry *entry,
                                     struct slice body, struct buffer *reply)
{
    struct fsm *fsm = context;
    return fsm_apply(fsm, entry, body, state_bytes(fsm->state), reply);
}

/* The app's VM may be busy on another thread, so the check has its own, which borrows the rules. */
static bool machine_rejects(void *context, struct slice body, struct buffer *reply)
{
    struct fsm *fsm = context;
    struct fsm_call call = {.reply = reply};
    if (fsm_read_body(body, &call)) call.function = fsm_find(&fsm->app->commands, call.name);
    if (!call.function || !call.function->rule) return false;
    if (!fsm->checker) fsm->checker = fsm_new(&fsm->settings, NULL, NULL);
    fsm_set_limits(fsm->checker, &fsm->settings);
    bool rejects = fsm_run(fsm->checker, fsm_check_arguments, &call, FSM_IDLE) == ERROR_BAD_REQUEST;
    fsm_collect(fsm->checker);
    if (rejects) stats_count(&call.function->stats, 0, false, true);
    return rejects;
}

static bool machine_has_function(void *context, struct slice name)
{
    const struct fsm_app *app = ((const struct fsm *)context)->app;
    return fsm_find(&app->commands, name) != NULL || fsm_find(&app->queries, name) != NULL;
}

/* Random numbers in a query have the seed of the last applied entry: the same query gives the same
 * answer. Only here do the limits of queries apply. */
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

static struct buffer machine_take_bugs(void *context)
{
    struct fsm *fsm = context;
    const struct buffer bugs = fsm->bugs;
    fsm->bugs = (struct buffer){0};
    return bugs;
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
        .set_run_limits = machine_set_run_limits,
        .apply = machine_apply,
        .rejects = machine_rejects,
        .has_function = machine_has_function,
        .query = machine_query,
        .saw = machine_saw,
        .hash = machine_hash,
        .encode = machine_encode,
        .bytes = machine_bytes,
        .take_peaks = machine_take_peaks,
        .take_bugs = machine_take_bugs,
        .heaviest = machine_heaviest,
        .state = machine_state,
    };

    fsm_machine_snapshots(machine);
    fsm_machine_upgrade(machine);
    fsm_machine_timers(machine);
    fsm_machine_rows(machine);
    fsm_machine_selects(machine);
}
