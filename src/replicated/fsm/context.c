/*
 * ctx: one read-only object for all calls. Its members read the entry that is being applied.
 */
#include "replicated/fsm/internal.h"

#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/fsm/features/dormant.h"
#include "replicated/fsm/features/timers.h"
#include "replicated/fsm/sql/sql.h"
#include "replicated/request/request.h"
#include "replicated/state/readers.h"
#include "replicated/vm/values.h"

#include <string.h>

/* ---- the values: each function pushes one and returns 1, or returns 0 for nil ---- */

static int push_integer(lua_State *L, uint64_t value)
{
    lua_pushinteger(L, (lua_Integer)value);
    return 1;
}

static int push_of_entry(lua_State *L, uint64_t value)
{
    if (state_reading) state_read_anything(); /* The value changes with each entry. */
    fsm_of(L)->has_used_entry = true;
    return push_integer(L, value);
}

static int push_index(lua_State *L)
{
    return push_of_entry(L, fsm_index(fsm_of(L)));
}

static int push_term(lua_State *L)
{
    return push_of_entry(L, fsm_of(L)->entry.term + fsm_of(L)->entry.fence_offset);
}

static int push_time(lua_State *L)
{
    fsm_of(L)->seen |= MACHINE_TIME;
    return push_of_entry(L, fsm_of(L)->entry.time_ms);
}

static int push_epoch(lua_State *L)
{
    return push_integer(L, fsm_of(L)->entry.fence_offset);
}

static int push_downtime(lua_State *L)
{
    const int module = lua_upvalueindex(2);
    const uint64_t dormant_ms =
        lua_isnone(L, module) ? 0 : dormant_downtime_ms(fsm_of(L), value_text(L, module));
    return push_integer(L, fsm_of(L)->entry.downtime_ms + dormant_ms);
}

static int push_sql(lua_State *L)
{
    lua_pushvalue(L, lua_upvalueindex(1));
    return 1;
}

static int push_timer(lua_State *L)
{
    return fsm_of(L)->timer ? push_integer(L, fsm_of(L)->timer->id) : 0;
}

static int push_due(lua_State *L)
{
    return fsm_of(L)->timer ? push_integer(L, fsm_of(L)->timer->due_ms) : 0;
}

static int push_is_rollback(lua_State *L)
{
    const struct fsm *fsm = fsm_of(L);
    const bool deploys = fsm->purpose == FSM_DEPLOY || fsm->purpose == FSM_MIGRATION;
    lua_pushboolean(L, deploys && fsm->entry.is_rollback);
    return 1;
}

/* Private to the shipped modules. It is nil in queries, because snapshots do not keep the flag. */
static int push_holds_work(lua_State *L)
{
    if (!fsm_of(L)->entry.holds_work || fsm_of(L)->mode == FSM_QUERY) return 0;
    lua_pushboolean(L, true);
    return 1;
}

/* Each access makes a copy, so a script cannot change who its caller is. */
static int push_user(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    fsm->seen |= MACHINE_USER;
    const struct slice user = caller_user(fsm->caller);
    if (user.size == 0) return 0;
    budget_charge(L, user.size);
    return fsm_push_arguments(L, user, false)
               ? 1
               : sandbox_raise(L, "the user of this call is not valid");
}

static int push_caller(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    struct slice name, role = caller_role(fsm->caller, &name);
    fsm->seen |= MACHINE_USER;
    budget_charge(L, FSM_ITEM_STEPS + fsm->caller.size);
    lua_createtable(L, 0, 2);
    value_push_text(L, role);
    lua_setfield(L, -2, "role");
    value_push_text(L, name);
    lua_setfield(L, -2, "name");
    return 1;
}

/* ---- the object ---- */

/* A member is either a value, which `push` computes at each access, or a function. The most
 * frequently used members come first. */
static const struct member {
    const char *name;
    lua_CFunction push, function;
} members[] = {
    {"index", .push = push_index},
    {"time", .push = push_time},
    {"sql", .push = push_sql},
    {"user", .push = push_user},
    {"new_id", .function = timers_new_id},
    {"after", .function = timers_after},
    {"at", .function = timers_at},
    {"cancel", .function = timers_cancel},
    {"every", .function = timers_every},
    {"timer", .push = push_timer},
    {"due", .push = push_due},
    {"downtime", .push = push_downtime},
    {"term", .push = push_term},
    {"epoch", .push = push_epoch},
    {"caller", .push = push_caller},
    {"exceed_limit", .function = fsm_exceed_limit},
    {"is_rollback", .push = push_is_rollback},
    {"_holds_work", .push = push_holds_work},
};

/* Its upvalues are ctx.sql and, in the ctx of a module, the name of that module. */
static int context_index(lua_State *L)
{
    const char *name = lua_type(L, 2) == LUA_TSTRING ? lua_tostring(L, 2) : "";
    for (size_t i = 0; i < sizeof members / sizeof *members; i++) {
        if (strcmp(name, members[i].name) != 0) continue;
        if (members[i].push) return members[i].push(L);
        lua_pushcfunction(L, members[i].function);
        return 1;
    }
    return 0;
}

static int context_newindex(lua_State *L)
{
    return luaL_error(L, "ctx cannot be changed");
}

/* Replaces the value on top with a read-only table that has the value as its __index. */
static void make_read_only(lua_State *L)
{
    lua_newtable(L);
    lua_newtable(L);
    lua_rotate(L, -3, -1);
    lua_setfield(L, -2, "__index");
    lua_pushcfunction(L, context_newindex);
    lua_setfield(L, -2, "__newindex");
    sandbox_seal(L);
    lua_setmetatable(L, -2);
}

int fsm_module_context(lua_State *L)
{
    app_push(L, APP_CONTEXT);
    lua_getfield(L, -1, "sql");
    value_push_text(L, sandbox_check_text(L, 1));
    lua_pushcclosure(L, context_index, 2);
    make_read_only(L);
    return 1;
}

void fsm_open_context(lua_State *L)
{
    lua_newtable(L);
    luaL_setfuncs(L, rows_functions, 0);
    make_read_only(L); /* ctx.sql */
    lua_pushcclosure(L, context_index, 1);
    make_read_only(L);
    app_keep(L, APP_CONTEXT);
}
