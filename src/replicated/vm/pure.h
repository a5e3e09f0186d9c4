/* JSON, base64, SHA-256 and dates in UTC, which fsm.lua and api.lua have under the same names
 * (meta/pure.lua). */
#ifndef MOONCLAVE_REPLICATED_VM_PURE_H
#define MOONCLAVE_REPLICATED_VM_PURE_H

#include "replicated/vm/values.h"

struct pure_host {
    struct buffer *(*scratch)(lua_State *L); /* Returns a buffer that an error cannot leak. */
    void (*encode)(lua_State *L, int at, struct buffer *out); /* Works like value_encode. */
    bool is_replicated; /* The Lua state is a sandbox, and has no clock. */
};

/* Adds the modules and `os` to the table on top, under the names that `require` takes. Keeps the
 * pointer. */
void pure_modules(lua_State *L, const struct pure_host *host);

#endif
