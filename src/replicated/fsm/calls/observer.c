/*
 * Lets another Lua state observe the calls of state machines. The profiler, the debugger and
 * coverage are built on this, and a node never uses it. lua/moonclave/kit/observe/README.md
 * describes the three functions and the events.
 *
 * An observed call has the same outcome as any other. The hook runs at every instruction, and
 * counts down to the budget's ticks in Lua's place. It only reads the VM, and the handler runs in
 * the observer's own Lua state.
 */
#include "replicated/fsm/calls/calls.h"

#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/vm/sandbox/write_guards/bytecode.h"
#include "replicated/vm/values.h"

#include <lualib.h>

struct fsm_observer {
    lua_State *L;     /* A thread of the observer, with the handler at index 1. */
    bool failed;      /* The handler has raised the error on top of L, and gets no more events. */
    struct fsm *fsm;  /* The VM whose call is being observed, or null. */
    uint64_t steps;   /* The steps that no event has reported yet. */
    uint64_t charged; /* The part of budget.charged that was counted already. */
    uint64_t free;    /* The same for budget.free_instructions. */
    /* The depth of the deepest running function that the handler knows of. The outermost has depth
     * 1. */
    int depth;
};

struct fsm_observer *fsm_observer;

/* ---- events ---- */

static void count_charges(struct fsm_observer *observer)
{
    const struct budget *budget = &observer->fsm->budget;
    observer->steps += budget->charged - observer->charged;
    observer->steps -= budget->free_instructions - observer->free;
    observer->charged = budget->charged;
    observer->free = budget->free_instructions;
}

/* Calls the handler with the event, the steps, and the values that were pushed after it. Returns
 * its result. */
static bool report(struct fsm_observer *observer, const char *event)
{
    lua_State *L = observer->L;
    count_charges(observer);
    lua_pushvalue(L, 1);
    lua_pushstring(L, event);
    lua_pushinteger(L, (lua_Integer)observer->steps);
    lua_rotate(L, 2, 3);
    observer->steps = 0;
    observer->failed = lua_pcall(L, lua_gettop(L) - 2, 1, 0) != LUA_OK;
    if (observer->failed) return false;
    const bool result = lua_toboolean(L, -1);
    lua_pop(L, 1);
    return result;
}

/* Returns the number of running functions. The search begins at a guess, because each probe walks
 * the stack. */
static int depth_of(lua_State *L, int depth)
{
    lua_Debug frame;
    while (lua_getstack(L, depth, &frame))
        depth++;
    while (!lua_getstack(L, depth - 1, &frame))
        depth--;
    return depth;
}

static void count_instruction(struct fsm_observer *observer, lua_State *L, lua_Debug *where)
{
    struct budget *budget = budget_of(L);
    observer->steps++;
    if (budget->until_tick > 1) {
        budget->until_tick--;
        return;
    }
    count_charges(observer);
    if (budget->stop == BUDGET_RUNS) observer->charged = 0; /* The tick resets budget.charged. */
    budget_tick(L, where);
}

static void hook(lua_State *L, lua_Debug *where)
{
    struct fsm_observer *observer = fsm_observer;
    if (where->event == LUA_HOOKCOUNT) count_instruction(observer, L, where);
    if (where->event == LUA_HOOKCOUNT || observer->failed) return;

    if (where->event == LUA_HOOKLINE) {
        lua_pushinteger(observer->L, where->currentline);
        /* Lua counts the first instruction of a line before it reports the line. */
        observer->steps--;
        report(observer, "line");
        observer->steps++;
    } else if (where->event == LUA_HOOKRET) {
        /* The function that returns is a C function that has called no Lua. */
        if (lua_getstack(L, observer->depth, &(lua_Debug){0})) return;
        observer->depth = depth_of(L, observer->depth) - 1;
        lua_pushinteger(observer->L, observer->depth + 1);
        report(observer, "return");
    } else if (lua_getinfo(L, "S", where) && *where->what != 'C') {
        observer->depth = depth_of(L, observer->depth);
        lua_pushinteger(observer->L, observer->depth);
        lua_pushstring(observer->L, *where->source == '@' ? where->source + 1 : where->short_src);
        lua_pushinteger(observer->L, where->linedefined);
        report(observer, "call");
    }
}

void fsm_observe_begin(struct fsm *fsm, const struct fsm_call *call)
{
    struct fsm_observer *observer = fsm_observer;
    const char *kind = fsm->mode == FSM_QUERY  ? "query"
                       : fsm_is_deploying(fsm) ? "migrate"
                       : fsm->timer            ? "timer"
                                               : "command";
    if (observer->failed) return;
    *observer = (struct fsm_observer){.L = observer->L, .fsm = fsm};
    lua_pushlightuserdata(observer->L, fsm->L);
    lua_pushstring(observer->L, fsm->mode == FSM_LOADING ? "load" : kind);
    value_push_text(observer->L, fsm->mode == FSM_LOADING ? call->bundle : call->name);
    if (report(observer, "begin")) {
        fsm->budget.until_tick = STEPS_PER_TICK;
        lua_sethook(fsm->L, hook, LUA_MASKCOUNT | LUA_MASKLINE | LUA_MASKCALL | LUA_MASKRET, 1);
    } else {
        observer->fsm = NULL;
    }
}

void fsm_observe_error(struct fsm *fsm)
{
    char text[FSM_MESSAGE_MAX];
    if (fsm_observer->failed) return;
    lua_pushstring(fsm_observer->L, fsm_add_advice(fsm_failure_text(fsm, text)));
    lua_settop(fsm->L, 1);
    report(fsm_observer, "error");
}

void fsm_observe_end(struct fsm *fsm)
{
    if (!fsm_observer->failed) report(fsm_observer, "end");
    fsm_observer->fsm = NULL;
    fsm->budget.until_tick = 0;
}

/* ---- the observer's functions ---- */

/* observe(handler, body) */
static int observe(lua_State *L)
{
    if (fsm_observer) return luaL_error(L, "the state machines are being observed already");
    struct fsm_observer observer = {.L = lua_newthread(L)};
    lua_pushvalue(L, 1);
    lua_xmove(L, observer.L, 1);
    lua_pushvalue(L, 2);
    fsm_observer = &observer;
    const int status = lua_pcall(L, 0, 1, 0);
    fsm_observer = NULL;
    if (observer.failed) lua_xmove(observer.L, L, 1);
    return status == LUA_OK && !observer.failed ? 1 : lua_error(L);
}

/* Runs in the observed VM. Replaces a request, the code and its argument as msgpack, by the code's
 * result. */
static int run_inside(lua_State *L)
{
    struct buffer *message = lua_touserdata(L, 1);
    struct mp_reader reader = mp_reader_of(buffer_slice(message));
    struct slice code;
    mp_read_string(&reader, &code);
    if (luaL_loadbufferx(L, (const char *)code.data, code.size, "=inside", "b") != LUA_OK)
        return lua_error(L);
    value_push_data(L, &reader);
    luaopen_debug(L);
    fsm_push_state(L);
    app_push(L, APP_CONTEXT);
    lua_call(L, 4, 1);
    buffer_clear(message);
    value_encode(L, lua_gettop(L), message);
    return 0;
}

/* inside(code, argument) -> value, or nothing if the code reads a row that is not available */
static int inside(lua_State *L)
{
    struct fsm *fsm = fsm_observer ? fsm_observer->fsm : NULL;
    struct buffer message = {0};
    if (!fsm) return luaL_error(L, "no call of a state machine is being observed");

    value_encode(L, 1, &message);
    value_encode(L, 2, &message);

    lua_sethook(fsm->L, NULL, 0, 0);
    fsm->budget.steps_left = INT64_MAX;
    fsm->budget.stop = BUDGET_RUNS;
    fsm->rows->record.is_replayed = false; /* The record has only the entry's own reads. */

    lua_pushcfunction(fsm->L, run_inside);
    lua_pushlightuserdata(fsm->L, &message);
    const int status = lua_pcall(fsm->L, 1, 0, 0);

    struct mp_reader reader = mp_reader_of(buffer_slice(&message));
    if (status != LUA_OK || !value_push_data(L, &reader))
        lua_pushstring(L, lua_tostring(fsm->L, -1));
    buffer_deinit(&message);
    if (fsm->budget.stop == BUDGET_INTERRUPTED) return 0;
    return status == LUA_OK ? 1 : lua_error(L);
}

void fsm_observe_functions(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"observe", observe}, {"inside", inside}, {"lines", bytecode_lines}, {NULL, NULL}};
    luaL_setfuncs(L, functions, 0);
}
