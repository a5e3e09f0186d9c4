/* os.date and os.time for fsm.lua and api.lua (meta/pure.lua). They work in UTC, with the names of
 * the locale "C", for the years 1000 to 9999. */
#ifndef MOONCLAVE_REPLICATED_VM_DATES_H
#define MOONCLAVE_REPLICATED_VM_DATES_H

#include <lua.h>
#include <stdbool.h>

/* Sets `date` and `time` in the field `name` of the table on top, and creates that field if it is
 * missing. If `is_replicated`, the Lua state is a sandbox: the functions cost steps, and have no
 * clock. */
void dates_add_module(lua_State *L, const char *name, bool is_replicated);

#endif
