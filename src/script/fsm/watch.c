/*
 * Lets another Lua state watch the calls of state machines. The profiler, the debugger and coverage
 * are built on this, and a node never uses it. lua/moonclave/watch/README.md describes the three
 * functions and the events.
 *
 * A watched call has the same outcome as any other. The hook runs at every instruction, and counts
 * down to the budget's ticks in Lua's place. It only reads the VM, and the handler runs in the
 * watcher's own Lua state.
 */
#include "script/fsm/internal.h"

#include "script/sandbox/write_guards/bytecode.h"
#include "script/values.h"

#include <lualib.h>

struct fsm_watcher {
    lua_State *L;     /* A thread of the watcher, with the handler at index 1. */
    bool failed;      /* The handler has raised the error on top of L, and gets no more events. */
    struct fsm *fsm;  /* The VM whose call is being watched, or null. */
    uint64_t steps;   /* The steps that no event has reported yet. */
    uint64_t charged; /* The part of budget.charged that was counted already. */
    /* The handler knows of no running function that is deeper. The outermost has depth 1. */
    int depth;
};

struct fsm_watcher *fsm_watcher;

/* ---- events ---- */

static void count_charges(struct fsm_watcher *watcher)
{
    watcher->steps += watcher->fsm->budget.charged - watcher->charged;
    watcher->charged = watcher->fsm->budget.charged;
}

/* Calls the handler with the event, the steps, and the values that were pushed after it. Returns
 * its answer. */
static bool report(struct fsm_watcher *watcher, const char *event)
{
    lua_State *L = watcher->L;
    count_charges(watcher);
    lua_pushvalue(L, 1);
    lua_pushstring(L, event);
    lua_pushinteger(L, (lua_Integer)watcher->steps);
    lua_rotate(L, 2, 3);
    watcher->steps = 0;
    watcher->failed = lua_pcall(L, lua_gettop(L) - 2, 1, 0) != LUA_OK;
    if (watcher->failed) return false;
    const bool answer = lua_toboolean(L, -1);
    lua_pop(L, 1);
    return answer;
}

/* Returns the number of running functions. The search begins at a guess, because each look walks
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

static void count_instruction(struct fsm_watcher *watcher, lua_State *L, lua_Debug *where)
{
    struct budget *budget = budget_of(L);
    watcher->steps++;
    if (budget->until_tick > 1) {
        budget->until_tick--;
        return;
    }
    count_charges(watcher);
    if (budget->stop == BUDGET_RUNS) watcher->charged = 0; /* The tick resets budget.charged. */
    budget_tick(L, where);
}

static void hook(lua_State *L, lua_Debug *where)
{
    struct fsm_watcher *watcher = fsm_watcher;
    if (where->event == LUA_HOOKCOUNT) count_instruction(watcher, L, where);
    if (where->event == LUA_HOOKCOUNT || watcher->failed) return;
    if (where->event == LUA_HOOKLINE) {
        lua_pushinteger(watcher->L, where->currentline);
        /* Lua counts the first instruction of a line before it reports the line. */
        watcher->steps--;
        report(watcher, "line");
        watcher->steps++;
    } else if (where->event == LUA_HOOKRET) {
        /* It is a C function that has called no Lua. */
        if (lua_getstack(L, watcher->depth, &(lua_Debug){0})) return;
        watcher->depth = depth_of(L, watcher->depth) - 1;
        lua_pushinteger(watcher->L, watcher->depth + 1);
        report(watcher, "return");
    } else if (lua_getinfo(L, "S", where) && *where->what != 'C') {
        watcher->depth = depth_of(L, watcher->depth);
        lua_pushinteger(watcher->L, watcher->depth);
        lua_pushstring(watcher->L, *where->source == '@' ? where->source + 1 : where->short_src);
        lua_pushinteger(watcher->L, where->linedefined);
        report(watcher, "call");
    }
}

void fsm_watch_begin(struct fsm *fsm, const struct fsm_call *call)
{
    struct fsm_watcher *watcher = fsm_watcher;
    const char *kind = fsm->mode == FSM_QUERY ? "query"
                       : fsm->migrating       ? "migrate"
                       : fsm->timer           ? "timer"
                                              : "command";
    if (watcher->failed) return;
    *watcher = (struct fsm_watcher){.L = watcher->L, .fsm = fsm};
    lua_pushlightuserdata(watcher->L, fsm->L);
    lua_pushstring(watcher->L, fsm->mode == FSM_LOADING ? "load" : kind);
    value_push_text(watcher->L, fsm->mode == FSM_LOADING ? fsm->bundle : call->name);
    if (report(watcher, "begin")) {
        fsm->budget.until_tick = STEPS_PER_TICK;
        lua_sethook(fsm->L, hook, LUA_MASKCOUNT | LUA_MASKLINE | LUA_MASKCALL | LUA_MASKRET, 1);
    } else {
        watcher->fsm = NULL;
    }
}

void fsm_watch_error(struct fsm *fsm)
{
    char text[FSM_MESSAGE_MAX];
    if (fsm_watcher->failed) return;
    lua_pushstring(fsm_watcher->L, fsm_failure_text(fsm, text));
    lua_settop(fsm->L, 1);
    report(fsm_watcher, "error");
}

void fsm_watch_end(struct fsm *fsm)
{
    if (!fsm_watcher->failed) report(fsm_watcher, "end");
    fsm_watcher->fsm = NULL;
    fsm->budget.until_tick = 0;
}

/* ---- the watcher's functions ---- */

/* watch(handler, body) */
static int watch(lua_State *L)
{
    if (fsm_watcher) return luaL_error(L, "the state machines are being watched already");
    struct fsm_watcher watcher = {.L = lua_newthread(L)};
    lua_pushvalue(L, 1);
    lua_xmove(L, watcher.L, 1);
    lua_pushvalue(L, 2);
    fsm_watcher = &watcher;
    const int status = lua_pcall(L, 0, 1, 0);
    fsm_watcher = NULL;
    if (watcher.failed) lua_xmove(watcher.L, L, 1);
    return status == LUA_OK && !watcher.failed ? 1 : lua_error(L);
}

/* Runs in the watched VM. Replaces a request, the code and its argument as msgpack, by the code's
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
    fsm_push_table(fsm_of(L), state_root(fsm_of(L)->state));
    fsm_push_context(L);
    lua_call(L, 4, 1);
    buffer_clear(message);
    value_encode(L, lua_gettop(L), message);
    return 0;
}

/* inside(code, argument) -> value */
static int inside(lua_State *L)
{
    struct fsm *fsm = fsm_watcher ? fsm_watcher->fsm : NULL;
    struct buffer message = {0};
    if (!fsm) return luaL_error(L, "no call of a state machine is being watched");
    value_encode(L, 1, &message);
    value_encode(L, 2, &message);
    lua_sethook(fsm->L, NULL, 0, 0);
    fsm->budget.steps_left = INT64_MAX;
    fsm->budget.stop = BUDGET_RUNS;
    lua_pushcfunction(fsm->L, run_inside);
    lua_pushlightuserdata(fsm->L, &message);
    const int status = lua_pcall(fsm->L, 1, 0, 0);
    struct mp_reader reader = mp_reader_of(buffer_slice(&message));
    if (status != LUA_OK || !value_push_data(L, &reader))
        lua_pushstring(L, lua_tostring(fsm->L, -1));
    buffer_deinit(&message);
    return status == LUA_OK ? 1 : lua_error(L);
}

void fsm_watch_functions(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"watch", watch}, {"inside", inside}, {"lines", bytecode_lines}, {NULL, NULL}};
    luaL_setfuncs(L, functions, 0);
}
