/*
 * Tells a coverage tool which lines run in the three kinds of VM. Only the test kit uses this.
 *
 * Lua has one hook for each thread, and every VM needs it for its limits. So those hooks are set
 * with lines_hook_mask, and pass line events on to lines_report. This does not change step counts.
 */
#ifndef MOONCLAVE_REPLICATED_VM_LINES_H
#define MOONCLAVE_REPLICATED_VM_LINES_H

#include "base/buffer.h"

#include <lua.h>

/* LUA_MASKCOUNT, and after lines_watch also LUA_MASKLINE. */
extern int lines_hook_mask;

/* The Lua function watch_lines(on_load, on_line), for programs with one thread. From now on, it
 * calls on_load(vm, bundle) before a VM loads an app, and on_line(vm, chunk name, line) for each
 * line. `vm` is a light userdata. An error in either function aborts the program. After a call
 * without arguments, new VMs report no lines. */
int lines_watch(lua_State *L);

/* Reports that the VM is about to load this app. Does nothing before lines_watch. */
void lines_report_load(lua_State *L, struct slice bundle);

/* Reports the line event that a hook has received. */
void lines_report(lua_State *L, lua_Debug *where);

#endif
