/*
 * No state outside the state: once an app has loaded, all that it has made is frozen, and rewritten code checks every
 * assignment first. The README of this folder says what that relies on in Lua.
 */
#ifndef MOONCLAVE_SCRIPT_SANDBOX_WRITE_GUARDS_WRITE_GUARDS_H
#define MOONCLAVE_SCRIPT_SANDBOX_WRITE_GUARDS_WRITE_GUARDS_H

#include <lua.h>
#include <stdbool.h>

#define NEWINDEX_CHAIN_MAX 2000 /* Lua follows no longer chain of __newindex. */

#define FROZEN_ADVICE   "a restart would lose the change. Keep the value in `state`, or in a local of the command"
#define FROZEN_VARIABLE "'%s' is outside the state and cannot be changed after loading: " FROZEN_ADVICE

void write_guards_open(lua_State *L);        /* Gives numbers the metatable that rewritten code needs. */
void write_guards_add_charges(lua_State *L); /* Adds the event for charges to another metatable of numbers, on top. */
bool write_guards_is_event(lua_CFunction function); /* Is it called by rewritten code, and so left out of tracebacks? */

/* Raises if a function assigns directly to an upvalue. `functions` is the registry's reference to a table of them. */
void frozen_refuse_writers(lua_State *L, int functions);
void frozen_close(lua_State *L); /* Pops a value, and freezes all that it can reach. Call it once. */
bool frozen_is_closed(lua_State *L);
bool frozen_has(lua_State *L, const void *address); /* Is the table, function or upvalue at this address frozen? */
void frozen_check_raw(lua_State *L, int at);        /* Raises if the value is a frozen table. */
/* Raises if an assignment into the value, which follows __newindex, would change a frozen table. Returns true if the
 * assignment may change a metatable. */
bool frozen_check(lua_State *L, int at);
/* Returns the position of the running iterator, which must be its third upvalue. Raises if the iterator is frozen. */
lua_Integer frozen_position(lua_State *L);

#endif
