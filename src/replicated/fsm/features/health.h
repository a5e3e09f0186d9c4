/* The app's health functions, and the statistics of failed timers. */
#ifndef MOONCLAVE_REPLICATED_FSM_FEATURES_HEALTH_H
#define MOONCLAVE_REPLICATED_FSM_FEATURES_HEALTH_H

#include "replicated/fsm/core/core.h"

/* Collects the health functions of the app's checked fields and of its assembly. Raises. */
void fsm_take_health(lua_State *L, int module, int assembly);
/* Records whether a timer's command, which has run at `time_ms`, has met a temporary error. */
void fsm_note_timer(struct fsm *fsm, const struct machine_timer *timer, uint64_t time_ms,
                    bool waits);

#endif
