/* os.date and os.time for fsm.lua and api.lua (meta/pure.lua). They work in UTC, with the names of
 * the locale "C", for the years 1000 to 9999. */
#ifndef MOONCLAVE_REPLICATED_VM_DATES_H
#define MOONCLAVE_REPLICATED_VM_DATES_H

#include <lua.h>
#include <stdint.h>

/* Sets `date` and `time` in the field `name` of the table on top, and creates that field if it is
 * missing. If `is_replicated`, the Lua state is a sandbox: the functions cost steps, and have no
 * clock. */
void dates_add_module(lua_State *L, const char *name, bool is_replicated);

/* Returns the days from 1970 to a date. The month and the day may be outside their usual range. */
int64_t dates_days_since_1970(int64_t year, int64_t month, int64_t day);

#endif
