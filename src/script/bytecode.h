/* From script_level 2 on: repairs of compiled code (bytecode.c), and no state outside the state (frozen.c). */
#ifndef MOONCLAVE_SCRIPT_BYTECODE_H
#define MOONCLAVE_SCRIPT_BYTECODE_H

#include "base/buffer.h"

#include <lua.h>

/* As luaL_loadbufferx for text, in a VM that has a budget. After frozen_open the code gets guards. */
int bytecode_load(lua_State *L, struct slice text, const char *name);
/* The first line where the function on top assigns to an upvalue, or to a field of a plain table in one; 0: none. */
int bytecode_find_write(lua_State *L, int *upvalue);

void frozen_open(lua_State *L); /* before the app loads */
/* Freezes all that the app can reach. `module` is what fsm.lua returned. Raises if a command or query writes to it. */
void frozen_close(lua_State *L, int module);
bool frozen_is_closed(lua_State *L);
void frozen_check_raw(lua_State *L, int at); /* raises if the value is a frozen table */
void frozen_check(lua_State *L, int at);     /* the same for an assignment, which follows __newindex */
/* The position of the running iterator, which must be its third upvalue. Raises if the iterator is frozen. */
lua_Integer frozen_position(lua_State *L);

#endif
