/*
 * The names that `require` accepts under "moonclave": which are public, where their files are, and
 * which are deployed with apps. names.c has the table.
 *
 * A name without a row is private, and is the path of its file: "moonclave.base.printer" is
 * lua/moonclave/base/printer.lua. A row's place also applies to the private names below it, so
 * "moonclave.queue.health" is lua/moonclave/modules/queue/health.lua.
 */
#ifndef MOONCLAVE_REPLICATED_VM_NAMES_H
#define MOONCLAVE_REPLICATED_VM_NAMES_H

#include <stddef.h>

struct lua_State;

/* Writes the path of a module in the library, without ".lua" or "/init.lua", such as
 * "moonclave/modules/queue". The file may not exist, and a path that does not fit is truncated. */
void names_locate(const char *name, char *stem, size_t capacity);

/* Returns true if the module is copied into the bundle of each app that names it. */
bool names_is_deployed(const char *name);

/* A Lua function: () -> { [name] = "stable" or "unstable" } for each public name. The guide's page
 * on stability defines the two words. */
int names_public(struct lua_State *L);

#endif
