/* The features that serve an operator's tools, and keep nothing between calls. */
#ifndef MOONCLAVE_REPLICATED_FSM_FEATURES_TOOLS_H
#define MOONCLAVE_REPLICATED_FSM_FEATURES_TOOLS_H

#include "replicated/fsm/core/core.h"

/* ---- console.c ---- */
/* Runs a body that begins with FSM_CONSOLE_HEAD as a query. Works like fsm_call_query. */
enum error_code fsm_console(struct fsm *fsm, struct slice body, struct buffer *reply);

/* ---- exec.c ---- */
bool exec_is_call(const struct fsm *fsm, struct slice name);
/* Runs a command with such a name as a one-off transaction. Works like fsm_call_command. */
enum error_code exec_call(const struct fsm_call *call, uint64_t before);

/* ---- describe.c ---- */
/* Records where the VM's functions are defined, for fsm_about. The table at `wrapped` maps wrappers
 * to the functions that they wrap. */
void fsm_note_places(lua_State *L, int wrapped);

#endif
