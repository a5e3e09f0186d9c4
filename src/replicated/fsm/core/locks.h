/* The locks on the tables that an import is replacing. */
#ifndef MOONCLAVE_REPLICATED_FSM_CORE_LOCKS_H
#define MOONCLAVE_REPLICATED_FSM_CORE_LOCKS_H

#include "replicated/fsm/core/core.h"

bool locks_exist(const struct fsm *fsm);
void locks_defer_call(lua_State *L); /* Ends the running call with BUDGET_NOT_READY. */
bool locks_cover_rows(const struct fsm *fsm, struct slice name); /* the name of an SQL table */
/* Ends a call with BUDGET_NOT_READY if the SQL table of this name is locked. */
void locks_check_rows(lua_State *L, struct slice name);
/* Tells the imports that the open transaction has put a row into the SQL table of this name. */
void locks_note_write(struct fsm *fsm, struct slice name);
/* These two check locks on the state. Call them only if fsm->obeys_locks. The first temporarily
 * rejects a table within a locked one. The second is for changing or copying the value of a key
 * (null: of every key), and also rejects a value that contains a locked table. */
void locks_check_use(lua_State *L, const struct state_table *table);
void locks_check_whole(lua_State *L, const struct state_table *table, const struct state_key *key);

#endif
