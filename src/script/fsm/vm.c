/*
 * Creates, resets and frees a machine, and replaces its VM by that of another machine.
 */
#include "script/fsm/internal.h"

#include "base/memory.h"

#include <assert.h>
#include <locale.h>
#include <string.h>

static int open_vm(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    fsm_open_environment(L);
    fsm_handles_open(fsm);
    fsm_open_context(L);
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
    fsm->staged = before.staged;
    fsm->staged_bytes_max = before.staged_bytes_max;
    fsm->replaced_state = before.replaced_state;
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
