/* The state as scripts see it: reading and assigning its tables through handles. */
#ifndef MOONCLAVE_REPLICATED_FSM_HANDLES_HANDLES_H
#define MOONCLAVE_REPLICATED_FSM_HANDLES_HANDLES_H

#include "replicated/fsm/core/core.h"

/* ---- handles.c ---- */
/* Pushes the table's handle. This may end other handles, and so invalidate pointers to records that
 * have none. */
void fsm_push_table(struct fsm *fsm, struct state_table *table);
void fsm_push_state(lua_State *L);             /* Pushes the handle of the state's root. */
void fsm_end_handles(struct fsm *fsm);         /* Ends all handles, after a command or query. */
struct fsm_handles *handles_new(lua_State *L); /* Call it in protected mode. */
void handles_free(struct fsm_handles *handles);
/* Sets the limit for the Lua values of the running query. */
void fsm_limit_query_memory(struct fsm *fsm);

/* ---- links.c ---- */
/* Replaces all links in the state by tables, when the script has returned. Raises if a table is
 * within itself. */
void fsm_resolve_links(lua_State *L);
/* Makes the Lua table or handle at `at` the whole state. Raises. Call fsm_resolve_links
 * afterwards. */
void fsm_replace_root(lua_State *L, int at);

/* ---- sharing.c ---- */
/* Warns if the result of init contains a table twice. The result is on top of the stack, and
 * fsm_build has accepted it. */
void fsm_warn_of_repeated_tables(lua_State *L);

/* ---- state.c ---- */
extern const struct sandbox_handles fsm_handle_operations;
/* These three return the table of a handle, and raise for other values. fsm_check_table also
 * records that a live query reads all of the table. fsm_check_writable also raises in a query. */
struct state_table *fsm_table_of(lua_State *L, int at);
struct state_table *fsm_check_table(lua_State *L, int at);
struct state_table *fsm_check_writable(lua_State *L, int at);
/* Replaces a handle by a plain copy, and leaves other values alone. */
void fsm_make_plain(lua_State *L, int at);
int fsm_copy(lua_State *L); /* copy(value) */

/* ---- assign.c ---- */
/* Assigns the Lua value at `at` to table[key]. Raises if the value is not plain data. */
void fsm_assign(lua_State *L, struct state_table *table, struct state_key key, int at);
/* Like fsm_assign, for a record in msgpack, which needs no Lua table and no handle. Returns false,
 * and changes nothing, if state_decode_record does not accept the bytes or the record is too deep.
 */
bool fsm_assign_record(lua_State *L, struct state_table *table, struct state_key key,
                       struct mp_reader bytes);
/* Charges for the bytes written since state_written returned `before`. May raise an error. */
void fsm_charge_written(lua_State *L, uint64_t before);
/* Copies the table at `at` to a new table of the state that is not in the tree yet, and that will
 * be put at `depth`. Raises an error if it cannot be stored. A handle is not copied: it yields an
 * empty table, which fsm_adopt turns into a link. */
struct state_table *fsm_build(lua_State *L, int at, unsigned depth);

/* ---- extent.c ---- */
/* Charges for unpacking one msgpack value into Lua. Raises. */
void fsm_charge_unpacked(lua_State *L, struct slice bytes);
/* Works like fsm_encode_plain, but a failure is charged, because the script can catch it. */
void fsm_encode_charged(lua_State *L, int at, struct buffer *out);
/* Raises unless the value is plain data. */
void fsm_encode_plain(lua_State *L, int at, struct buffer *out);

#endif
