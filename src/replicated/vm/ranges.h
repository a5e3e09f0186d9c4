/* range, count, at and rank (ranges.c), key and unkey (keys.c), for any Lua state. meta/fsm.lua
 * describes them. */
#ifndef MOONCLAVE_REPLICATED_VM_RANGES_H
#define MOONCLAVE_REPLICATED_VM_RANGES_H

#include "replicated/state/state.h"

#include <lua.h>

/* The operations that differ between Lua states. If all are null, there are only plain tables, and
 * no budget. */
struct ranges_host {
    /* Returns null unless the value is a handle. */
    const struct state_table *(*table)(lua_State *L, int at);
    lua_CFunction range; /* Returns an iterator for a handle and a copy of the options. */
    void (*make_plain)(lua_State *L, int at); /* Replaces a handle by a plain table. */
    void (*charge)(lua_State *L, uint64_t steps);
};
extern const struct ranges_host fsm_ranges; /* The state machine uses these. */

/* Adds the six functions to the table on top. Keeps the pointer. */
void ranges_functions(lua_State *L, const struct ranges_host *host);

/* Raises the error of a range with `fields` that has met a value which is not a table. The key of
 * that value is at the stack index `key`. */
int ranges_raise_no_fields(lua_State *L, int key);

/* These three expect a struct ranges_host as the upvalue of the running function. */
void ranges_charge(lua_State *L, uint64_t steps);
int ranges_key(lua_State *L);
int ranges_unkey(lua_State *L);

#endif
