/* Background work that has failed. */
#ifndef MOONCLAVE_REPLICATED_FSM_FEATURES_FAILURES_H
#define MOONCLAVE_REPLICATED_FSM_FEATURES_FAILURES_H

#include "replicated/fsm/core/core.h"

struct mp_map;

/* Keeps the timer in fsm->fired as failed, in a transaction of its own. */
void failures_keep(struct fsm *fsm, const struct machine_timer *timer, uint64_t time_ms,
                   struct slice code, struct slice message);
/* These two forget the failure of one timer, or those of all commands with a prefix. */
void failures_cancel(lua_State *L, int64_t id);
void failures_cancel_prefixed(struct fsm *fsm, struct slice prefix);
/* Keeps the failure of a repeating timer that was deleted, but a retry then runs it only once. */
void failures_end_repetition(lua_State *L, int64_t id);
/* Adds the number of failed timers of each command to a map. */
void failures_write_counts(const struct fsm *fsm, struct mp_map counts);
/* Adds the error code of each command's newest failed timer to a map. */
void failures_write_codes(const struct fsm *fsm, struct mp_map codes);
/* Returns true if a call by this name is the query for failed work, or one of its commands. */
bool failures_is_call(const struct fsm *fsm, struct slice name, bool is_query);
/* These are the `run` of an fsm_call: for the query, and for the two commands. */
int failures_list(lua_State *L);
int failures_change(lua_State *L);

#endif
