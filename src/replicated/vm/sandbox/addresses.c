/*
 * The numbers that tostring and "%p" show instead of addresses. Tables and functions are numbered
 * in the order in which they are first shown.
 *
 * A number that is given while the app loads is permanent. Each later call continues after those
 * numbers, and its own end with it. That includes `init`, which a restarted node does not run.
 *
 * A workflow's function must see the same numbers in each replay, although other workflows and its
 * own commands run in the same call. So code under moonclave._pure has numbers of its own, which
 * end with the outermost moonclave._stoppable.
 *
 * A call keeps its numbered values alive. Otherwise a table of the state would get a new handle,
 * and so a new number, whenever the collector had run. The permanent numbers have weak keys,
 * because a policy is never frozen, and so gets no others.
 */
#include "replicated/vm/sandbox/sandbox.h"

#include <inttypes.h>
#include <stdio.h>

#define ADDRESS_STEPS 8 /* The price of a new number, which covers its memory. */

/* Under these addresses, the registry has tables that map values to their numbers. */
static const char permanent_key, temporary_key, pure_key;

/* Returns the value's number in the table on top, or 0. */
static uint64_t find_number(lua_State *L, int at)
{
    lua_pushvalue(L, at);
    lua_rawget(L, -2);
    const lua_Integer number = lua_tointeger(L, -1);
    lua_pop(L, 1);
    return (uint64_t)number;
}

/* Gives the value the next number, in the table on top. */
static uint64_t add_number(lua_State *L, int at)
{
    struct budget *budget = budget_of(L);
    budget_charge(L, ADDRESS_STEPS);
    uint64_t *own = budget->is_pure ? &budget->pure_addresses : &budget->temporary_addresses;
    if (frozen_is_closed(L))
        ++*own;
    else
        budget->permanent_addresses++;
    const uint64_t number = budget->permanent_addresses + *own;
    lua_pushvalue(L, at);
    lua_pushinteger(L, (lua_Integer)number);
    lua_rawset(L, -3);
    return number;
}

void addresses_push(lua_State *L, int at)
{
    const int top = lua_gettop(L);
    sandbox_push_registered(L, &permanent_key, true);
    uint64_t number = find_number(L, at);
    if (number == 0 && frozen_is_closed(L)) {
        sandbox_push_registered(L, budget_of(L)->is_pure ? &pure_key : &temporary_key, false);
        number = find_number(L, at);
    }
    if (number == 0) number = add_number(L, at);
    lua_settop(L, top);
    char text[sizeof "0x" + 2 * sizeof number];
    lua_pushlstring(L, text, (size_t)snprintf(text, sizeof text, "0x%08" PRIx64, number));
}

bool addresses_apply_to(lua_State *L, int at)
{
    return lua_istable(L, at) || lua_isfunction(L, at) || sandbox_is_handle(L, at);
}

void addresses_end_call(lua_State *L)
{
    lua_pushnil(L);
    lua_rawsetp(L, LUA_REGISTRYINDEX, &temporary_key);
    budget_of(L)->temporary_addresses = 0;
}

void addresses_end_pure(lua_State *L)
{
    lua_pushnil(L);
    lua_rawsetp(L, LUA_REGISTRYINDEX, &pure_key);
    budget_of(L)->pure_addresses = 0;
}
