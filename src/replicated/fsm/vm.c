/*
 * Creates, resets and frees a machine, and replaces its VM by that of another machine.
 */
#include "replicated/fsm/internal.h"

#include "base/memory.h"
#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/fsm/features/timers.h"
#include "replicated/fsm/handles/expiry.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/fsm/sql/sql.h"
#include "replicated/vm/values.h"

#include <assert.h>
#include <locale.h>
#include <string.h>

static int open_vm(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    value_follow_level(L);
    fsm_open_environment(L);
    fsm->handles = handles_new(L);
    fsm_open_context(L);
    return 0;
}

/* The VM's first blocks have no limits: no script runs yet. Its environment depends on the level.
 */
static void open_fsm(struct fsm *fsm)
{
    fsm->app = app_new();
    fsm->rows = memory_zero(1, sizeof *fsm->rows);
    fsm->expiries = memory_zero(1, sizeof *fsm->expiries);
    fsm->sql = sql_buffers_new();
    fsm->fired = memory_zero(1, sizeof *fsm->fired);
    fsm->heaviest = (struct fsm_heaviest){.name = slice_text("")};
    fsm->state = state_new();
    fsm->L = budget_new_state(&fsm->budget);
    fsm->budget.level = (uint32_t)fsm->settings.level;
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
    fsm->snapshots = snapshots_new();
    fsm->settings = *settings;
    open_fsm(fsm);
    fsm_set_limits(fsm, settings);
    return fsm;
}

static void close_fsm(struct fsm *fsm)
{
    snapshots_cancel(fsm->snapshots);
    fsm_rows_free(fsm->rows);
    lua_close(fsm->L);
    state_free(fsm->state);
    app_free(fsm->app);
    handles_free(fsm->handles);
    expiries_free(fsm->expiries);
    sql_buffers_free(fsm->sql);
    timers_free(fsm->fired);
}

void fsm_free(struct fsm *fsm)
{
    if (!fsm) return;
    fsm_free(fsm->successor);
    fsm_free(fsm->checker);
    close_fsm(fsm);
    snapshots_free(fsm->snapshots);
    buffer_deinit(&fsm->scratch);
    buffer_deinit(&fsm->traceback);
    buffer_deinit(&fsm->bugs);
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
    fsm->budget.fail_call_in = before.fail_call_in;
    fsm->budget.work_max = before.work_max;
    fsm->budget.work_us_max = before.work_us_max;
    fsm->loaded = false;
}

void fsm_fail_allocation(struct fsm *fsm, uint64_t nth)
{
    fsm->budget.fail_in = nth;
}

void fsm_fail_call(struct fsm *fsm, uint64_t nth)
{
    fsm->budget.fail_call_in = nth;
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
    fsm->snapshots = before.snapshots;
    fsm->successor = NULL;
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
    buffer_append_slice(&fsm->bugs, buffer_slice(&next->bugs));
    fsm_free(next);
}
