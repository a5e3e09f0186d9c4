/* range, count, at and rank (ranges.c), key and unkey (keys.c), for any Lua state. meta/fsm.lua describes them. */
#ifndef MOONCLAVE_SCRIPT_RANGES_H
#define MOONCLAVE_SCRIPT_RANGES_H

#include "state/state.h"

#include <lua.h>

/* What differs between Lua states. All null: only plain tables, and no budget. */
struct ranges_host {
    const struct state_table *(*table)(lua_State *L, int at); /* null: the value is not a handle; may raise */
    lua_CFunction range;                      /* (a handle, what tree_take_options has left) -> an iterator */
    void (*make_plain)(lua_State *L, int at); /* replaces a handle by a plain table; may be null */
    void (*charge)(lua_State *L, uint64_t steps);
};
extern const struct ranges_host fsm_ranges; /* of commands and queries */

/* Adds the six functions to the table on top. Keeps the pointer. */
void ranges_functions(lua_State *L, const struct ranges_host *host);

/* The host is each function's upvalue. */
void ranges_charge(lua_State *L, uint64_t steps);
int ranges_key(lua_State *L);
int ranges_unkey(lua_State *L);

#endif
