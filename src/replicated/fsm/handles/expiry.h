/* Keys that expire. */
#ifndef MOONCLAVE_REPLICATED_FSM_HANDLES_EXPIRY_H
#define MOONCLAVE_REPLICATED_FSM_HANDLES_EXPIRY_H

#include "replicated/fsm/core/core.h"

struct fsm_expiries {
    struct buffer path;           /* temporary */
    struct buffer carried;        /* the expiries between expiry_copy_from and expiry_copy_to */
    struct state_table *detached; /* The expiries of tables that are outside the tree, or null. */
};

void expiries_free(struct fsm_expiries *expiries);
int fsm_expire(lua_State *L);
int fsm_expires(lua_State *L);
/* Call these before a key changes, or before the root is replaced. The key's own expiry ends.
 * Expiries within a table stay with that table. */
void expiry_detach(struct fsm *fsm, const struct state_table *table, struct state_key key);
void expiry_detach_root(struct fsm *fsm);
/* These two pass on the expiries within a table. Call expiry_copy_from before the table is moved or
 * copied, and expiry_copy_to with the table or its copy under the new key. expiry_copy_to
 * raises. */
void expiry_copy_from(struct fsm *fsm, const struct state_table *table);
void expiry_copy_to(lua_State *L, const struct state_table *table);
/* Moves the expiries of a list with its elements. `from` lists their old positions, from 0.
 * Raises. */
void expiry_permute(lua_State *L, const struct state_table *table, const uint32_t *from,
                    uint32_t count);
/* Does the same for a rotation of the list. */
void expiry_rotate(lua_State *L, const struct state_table *table, struct state_rotation rotation);
/* Returns true if any key within the table has an expiry, at any depth. */
bool expiry_is_within(struct fsm *fsm, const struct state_table *table);
/* Removes an expired key. A transaction must be open. Returns false if the key's value is too large
 * to be removed in the foreground. */
bool expiry_fire(struct fsm *fsm, struct slice path);
/* Returns the time of the first expiry and sets *path, which is borrowed from the state; or returns
 * MACHINE_NEVER. The system root must exist. */
uint64_t expiry_first(const struct fsm *fsm, struct slice *path);

#endif
