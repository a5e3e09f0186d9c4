/* Compiles the files of an app, through the cache of the tools (replicated/vm/cache.h) if that is
 * open. */
#ifndef MOONCLAVE_REPLICATED_VM_SANDBOX_FILES_H
#define MOONCLAVE_REPLICATED_VM_SANDBOX_FILES_H

#include "base/buffer.h"

#include <lua.h>

/* Works like bytecode_load, with the same function, steps and errors. */
int sandbox_load_file(lua_State *L, struct slice text, const char *name);

#endif
