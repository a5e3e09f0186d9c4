/* Dormant data: what the running app does not know, and a later version may use again. */
#ifndef MOONCLAVE_REPLICATED_FSM_FEATURES_DORMANT_H
#define MOONCLAVE_REPLICATED_FSM_FEATURES_DORMANT_H

#include "replicated/fsm/core/core.h"

/* Adds the dormant tables and columns to the schema of `next`, which has loaded and is to follow
 * `fsm`. Fails with SCRIPT and the reason. */
enum error_code dormant_extend_schema(struct fsm *fsm, struct fsm *next, struct error *error);
/* A protected call of a deploy, before its migration. Brings back the modules and timers that the
 * app knows, or drops them. With entry.keeps_data, the modules that it does not use become
 * dormant. The call's arguments are the fsm_names of the running app. */
int dormant_begin_deploy(lua_State *L);
void dormant_end_deploy(struct fsm *fsm); /* Stores the schema, in the open transaction. */
/* Gives a VM that has loaded the running app the stored schema from the state of `owner`. */
void dormant_adopt(struct fsm *fsm, const struct fsm *owner);
void dormant_summarize(struct fsm *fsm); /* Updates the result of fsm_dormant. */
/* Returns true if the app lacks this command because its module is dormant. */
bool dormant_owns_command(const struct fsm *fsm, struct slice command);
/* Keeps a timer, as the queue has it at the stored time `time_ms`. */
void dormant_add_timer(struct fsm *fsm, struct slice command, uint64_t id, uint64_t time_ms,
                       struct slice timer);
bool dormant_cancel_timer(lua_State *L, int64_t id); /* Returns false if it is not dormant. */
uint64_t dormant_downtime_ms(const struct fsm *fsm, struct slice module);

#endif
