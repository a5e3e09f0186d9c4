/* One call of a script: its arguments, its budget, its transaction and its savepoints. */
#ifndef MOONCLAVE_REPLICATED_FSM_CALLS_CALLS_H
#define MOONCLAVE_REPLICATED_FSM_CALLS_CALLS_H

#include "replicated/fsm/core/core.h"
#include "replicated/vm/type_rules.h"

/* ---- call.c ---- */
/* Makes a protected call, and returns call->code if the function returns. Otherwise returns
 * COMMAND_FAILED, or INTERNAL if the system has no memory, and leaves the error on top of the Lua
 * stack for fsm_failure_text. Returns TIMEOUT if the call was interrupted. */
enum error_code fsm_run(struct fsm *fsm, lua_CFunction function, struct fsm_call *call,
                        enum fsm_mode mode);
/* Sets the budget of commands. */
void fsm_set_limits(struct fsm *fsm, const struct settings *settings);
/* Reads the body of a call by name into `call`. Returns false if the body is not such a call. */
bool fsm_read_body(struct slice body, struct fsm_call *call);
/* Makes `entry` the current entry, and seeds the random numbers. */
void fsm_begin_entry(struct fsm *fsm, const struct machine_entry *entry);
/* Runs a command in its own transaction. `before` is the state's size, for fsm_is_full. */
enum error_code fsm_call_command(struct fsm_call *call, uint64_t before);
enum error_code fsm_call_query(struct fsm_call *call);
/* A function for fsm_run, which ends with BAD_REQUEST if call->function rejects the arguments. */
int fsm_check_arguments(lua_State *L);
/* Returns the entry's random number generator, for a draw. Raises while moonclave._pure is on. */
struct random *fsm_generator(lua_State *L);

/* ---- arguments.c ---- */
/* Validates and stores module.declare, and adds it to the map of fsm_names. fsm_assign_rules then
 * gives the listed commands and queries their rules. Both raise an error for a mistake. */
void fsm_take_declarations(lua_State *L, int module, struct mp_map *names);
void fsm_assign_rules(lua_State *L);
/* Pushes one msgpack value as arguments. Empty bytes and nil become an empty table. Returns false
 * if the bytes are not exactly one value, or if Lua cannot represent it. */
bool fsm_push_arguments(lua_State *L, struct slice bytes, bool keep_nulls);
/* Pushes the arguments of a command or query, converted as its declaration requires. Returns null
 * if they are valid. Otherwise pushes the error's `fields` or nil, and a message, and returns it.
 */
const char *fsm_push_declared_arguments(lua_State *L, const struct fsm_function *function,
                                        struct slice bytes);
/* Appends the declared part of the value at `at`, for a function that declares its result. Raises
 * if the value has another shape. `out` may be null, but not fsm->scratch. */
void fsm_encode_result(lua_State *L, const struct fsm_function *function, int at,
                       struct buffer *out);
/* For nested calls: (is_query, name, result) -> the whole result. Raises as that function does. */
int fsm_check_result(lua_State *L);

/* ---- abridge.c ---- */
/* Returns arguments for which a check against `rule` has the same result, but takes less time. They
 * are either the given ones, or a copy in fsm->scratch. */
struct slice fsm_abridge_arguments(struct fsm *fsm, const struct type_rule *rule,
                                   struct slice arguments);

/* ---- mistakes.c ---- */
/* If the call's arguments have caused the error on top of the Lua stack, appends a rejection to its
 * reply and returns true. */
bool fsm_reject_mistake(struct fsm_call *call);

/* ---- savepoints.c ---- */
/* Calls the functions that moonclave.on_rollback has registered, except the first `skipped`. */
void fsm_call_rollback_hooks(lua_State *L, int skipped);
/* savepoint, limited, as_app, on_rollback, stoppable, stop, pure and deferrable of `moonclave` */
extern const luaL_Reg fsm_control_functions[];
/* Works like xpcall, but the function can only do what a query can. */
int fsm_call_read_only(lua_State *L);
/* (is_query, name, arguments) -> the state, and the arguments as if a client had sent them; or nil,
 * what is wrong with them, and the error's `fields` */
int fsm_prepare_call(lua_State *L);

/* ---- observer.c: a call is being observed while budget.until_tick is not 0 ---- */
extern struct fsm_observer *fsm_observer; /* null, except in tools, which have one thread */
void fsm_observe_begin(struct fsm *fsm, const struct fsm_call *call);
/* The message handler calls this, with only the error on its stack. */
void fsm_observe_error(struct fsm *fsm);
void fsm_observe_end(struct fsm *fsm);

#endif
