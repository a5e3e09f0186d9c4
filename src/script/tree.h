/*
 * What all views of the state tree in Lua share: those of commands and queries (fsm_state.c), of the console
 * (console_state.c) and of specs. Each has its own kind of handle to a table.
 */
#ifndef MOONCLAVE_SCRIPT_TREE_H
#define MOONCLAVE_SCRIPT_TREE_H

#include "state/state.h"

#include <lua.h>

bool tree_to_key(lua_State *L, int at, struct state_key *key); /* false: not a key of the state. Borrows a string */
/* Borrows a string. Returns the type STATE_TABLE and a null table for tables and for what cannot be in the state. */
struct state_value tree_value(lua_State *L, int at);
int tree_compare_keys(const void *a, const void *b); /* Compares two struct state_key, for qsort. */
void tree_push_key(lua_State *L, struct state_key key);
void tree_write_key(struct state_key key, struct buffer *out); /* as msgpack */
bool tree_push_plain(lua_State *L, struct state_value value);  /* false: a table, and nothing is pushed */
/* The first key of the range after `last` (null: the first of all) and its value. false: there are no more. */
bool tree_next(const struct state_table *table, struct state_range range, const struct state_key *last,
               struct state_key *key, struct state_value *value);

/* Replaces the options at 2, or nil, by a private copy, which keeps their strings alive. Raises for `function`. */
void tree_take_options(lua_State *L, const char *function);

/* Points into itself, and borrows strings from that copy. */
struct tree_range {
    struct state_range range;
    const struct state_key *after; /* range.from or range.to, if that key itself is left out; else null */
    lua_Integer limit;
    struct state_key keys[3];
};
void tree_read_range(lua_State *L, int at, const char *function, struct tree_range *options); /* raises */

#endif
