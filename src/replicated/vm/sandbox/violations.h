/*
 * Violations: the errors for code that is correct in Lua, but that the sandbox cannot allow, such
 * as a write outside the state. Code that caught such an error would go on to another result than
 * in Lua. So a violation ends the call as the step limit does.
 *
 * It is an ordinary error while the app loads, when libraries test what their Lua can do. A missing
 * function or module is never a violation.
 */
#ifndef MOONCLAVE_REPLICATED_VM_SANDBOX_VIOLATIONS_H
#define MOONCLAVE_REPLICATED_VM_SANDBOX_VIOLATIONS_H

#include <lua.h>

/* These raise a violation, with the message that luaL_error or sandbox_raise would give. */
int violation_error(lua_State *L, const char *format, ...);
int violation_raise(lua_State *L, const char *text);
/* Call it after a protected call that may survive a violation, with Lua's status and before
 * budget_rethrow. The violation becomes an ordinary error. May raise, because it charges steps. */
void violation_forgive(lua_State *L, int status);

#endif
