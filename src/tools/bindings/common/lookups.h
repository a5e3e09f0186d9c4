/*
 * Lets a Lua function answer the lookups of a state machine (replicated/rows/lookup.h).
 *
 *   read { applied, base, high, index, limit, low, reverse, table } -> index, bytes, has_more
 *
 * The field `index` is the name of the table's index that is read, or nil for the primary key.
 *
 * If it returns nothing or raises an error, the machine's call ends with TIMEOUT. It must not use
 * that machine.
 */
#ifndef MOONCLAVE_TOOLS_BINDINGS_COMMON_LOOKUPS_H
#define MOONCLAVE_TOOLS_BINDINGS_COMMON_LOOKUPS_H

#include "replicated/rows/lookup.h"
#include "tools/bindings/common/fields.h"

/* Returns a file that is read by the function at `at`. The object in argument 1 keeps that function
 * alive in its first user value, until the next call. */
struct row_source check_row_source(lua_State *L, int at, uint64_t applied, uint64_t base);

#endif
