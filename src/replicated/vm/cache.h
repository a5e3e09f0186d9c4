/*
 * Keeps the results of compiling files and of checking declarations, for tools that load one app
 * many times. Keys and values are bytes, so no two VMs share a Lua value.
 *
 * Each thread has its own cache, which is closed unless a binding opens it. A node never does: it
 * starts after the Lua state of the command line is closed.
 *
 * Values are computed in a separate Lua state, so that a VM does the same work whether or not a
 * value was found. Otherwise a simulated run could depend on the seeds that ran before.
 */
#ifndef MOONCLAVE_REPLICATED_VM_CACHE_H
#define MOONCLAVE_REPLICATED_VM_CACHE_H

#include "base/buffer.h"

struct lua_State;

/* Keeps this thread's cache open until L is closed, which the same thread must do. */
void cache_open(struct lua_State *L);
bool cache_is_open(void);

/* Replaces the contents of `value` by the key's value. Returns false, and changes nothing, if the
 * key is not known. A key must begin with a word for the kind of its value, and contain all inputs
 * from which the value is computed. */
bool cache_get(struct slice key, struct buffer *value);
/* Copies a new key and its value, if the cache is open. A full cache is emptied first. */
void cache_put(struct slice key, struct slice value);

#endif
