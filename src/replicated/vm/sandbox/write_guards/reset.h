/*
 * Lets the libraries in fsm.reset_after_each_call write to themselves, and undoes those writes when
 * the call ends. Every call on every node thus finds the libraries as they were loaded.
 *
 * A table or an upvalue is resettable if it was created while the file of such a library ran. It
 * stays in the frozen set, and the guards ask here before they reject a write. Only the code of
 * those libraries may write, so that an app cannot lose its own data by putting it there.
 *
 * In all prototypes, `at` is an absolute stack index.
 */
#ifndef MOONCLAVE_REPLICATED_VM_SANDBOX_WRITE_GUARDS_RESET_H
#define MOONCLAVE_REPLICATED_VM_SANDBOX_WRITE_GUARDS_RESET_H

#include <lua.h>

/* ---- origins.c: which module has created a value ---- */

/* Between these two calls, the VM records each table and upvalue that it creates. Neither raises.
 */
void origins_begin(lua_State *L);
void origins_end(lua_State *L);
/* Returns the number of records so far, or 0 if the VM is not recording. */
size_t origins_count(lua_State *L);
/* Assigns the records from number `first` on to a module that has just loaded, except for those of
 * the modules that it has required. Copies the texts. Does nothing if the VM is not recording. */
void origins_claim(lua_State *L, size_t first, const char *name, const char *path);
/* Selects the loaded module of this name, and its submodules. Returns false if there are none. */
bool origins_select(lua_State *L, const char *library);
/* Pushes a set with the paths of the selected modules, and the addresses of the frozen values that
 * they have created. The address of another module's value maps to that module's name instead of
 * true. Call it after frozen_close. */
void origins_push_selected(lua_State *L);

/* ---- reset.c ---- */

/* Makes the values of the selected modules resettable. Call it once, after frozen_close. */
void reset_enable(lua_State *L);
bool reset_is_enabled(lua_State *L);
/* Returns true if the table or upvalue at this address is resettable. */
bool reset_has(lua_State *L, const void *address);
/* Returns true if the running code may also change it. Charges steps if it is resettable. */
bool reset_allows(lua_State *L, const void *address);
/* Returns the name of the module that has created a table or upvalue, if the app resets other
 * modules but not that one. Otherwise returns null. The VM owns the name, and never frees it. */
const char *reset_unselected_module(lua_State *L, const void *address);
/* Works like lua_rawset on a resettable table, and saves the old value. Charges steps. */
void reset_rawset(lua_State *L, int at);
/* Call these two before changing the metatable of a resettable table, or a resettable upvalue of a
 * function. They charge steps. */
void reset_save_metatable(lua_State *L, int at);
void reset_save_upvalue(lua_State *L, int at, int upvalue);
/* Works like lua_pcall without a message handler, but the function finds the libraries as they were
 * loaded, and the caller afterwards finds them as it had left them. Charges steps, so it may raise
 * an error itself. */
int reset_pcall(lua_State *L, int arguments, int results);
/* Restores all saved values, after budget_finish. Never raises, but may set budget.exhausted. */
void reset_undo(lua_State *L);

#endif
