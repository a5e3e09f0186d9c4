/* The differences between two states, for the report of a deploy. */
#ifndef MOONCLAVE_BINDINGS_COMMON_CHANGES_H
#define MOONCLAVE_BINDINGS_COMMON_CHANGES_H

#include "state/state.h"

#include <lua.h>

/* Pushes { added, removed, changed = numbers of items, first = list of { change, path = keys, before, after }, more }.
 * A new or removed table is one element of the list. Neither state may be in a transaction. */
int push_changes(lua_State *L, const struct state *before, const struct state *after);

#endif
