/*
 * ctx: one read-only object for all calls. Its members read the entry that is being applied.
 */
#include "script/fsm/internal.h"

#include "protocol/request.h"
#include "script/values.h"
#include "state/readers.h"

#include <string.h>

static int push_of_entry(lua_State *L, uint64_t value)
{
    if (state_reading) state_read_anything(); /* The value changes with each entry. */
    lua_pushinteger(L, (lua_Integer)value);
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

/* Pushes ctx.denied and returns 1, or returns 0 if nothing is denied. */
static int push_denied(lua_State *L)
{
    struct slice denied = fsm_of(L)->denied;
    if (denied.size == 0) return 0;
    budget_charge(L, denied.size);
    return value_push_bytes(L, denied)
               ? 1
               : sandbox_raise(L, "the denied names of this call are not valid");
}

static int context_index(lua_State *L)
{
    const struct machine_entry *entry = &fsm_of(L)->entry;
    const char *name = lua_type(L, 2) == LUA_TSTRING ? lua_tostring(L, 2) : "";
    if (strcmp(name, "index") == 0) return push_of_entry(L, entry->index + entry->fence_offset);
    if (strcmp(name, "time") == 0) {
        fsm_of(L)->seen |= MACHINE_TIME;
        return push_of_entry(L, entry->time_ms);
    }
    if (strcmp(name, "term") == 0) return push_of_entry(L, entry->term + entry->fence_offset);
    if (strcmp(name, "session") == 0) return push_of_entry(L, entry->session);
    if (strcmp(name, "downtime") == 0) {
        const bool is_module = !lua_isnone(L, lua_upvalueindex(2));
        const uint64_t dormant_ms =
            is_module ? dormant_downtime_ms(fsm_of(L), value_text(L, lua_upvalueindex(2))) : 0;
        lua_pushinteger(L, (lua_Integer)(entry->downtime_ms + dormant_ms));
        return 1;
    }
    if (strcmp(name, "epoch") == 0) {
        lua_pushinteger(L, (lua_Integer)entry->fence_offset);
        return 1;
    }
    if (strcmp(name, "user") == 0) return push_user(L);
    if (strcmp(name, "sql") == 0) {
        lua_pushvalue(L, lua_upvalueindex(1));
        return 1;
    }
    if (strcmp(name, "caller") == 0) return push_caller(L);
    if (strcmp(name, "denied") == 0) return push_denied(L);
    if (strcmp(name, "publish") == 0) {
        lua_pushcfunction(L, fsm_publish);
        return 1;
    }
    if (strcmp(name, "overdraw") == 0) {
        lua_pushcfunction(L, fsm_overdraw);
        return 1;
    }
    return timers_context_field(L, name);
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
    fsm_push_context(L);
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
    fsm_of(L)->context = luaL_ref(L, LUA_REGISTRYINDEX);
}
