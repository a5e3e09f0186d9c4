/* Timers and unique ids. */
#ifndef MOONCLAVE_REPLICATED_FSM_FEATURES_TIMERS_H
#define MOONCLAVE_REPLICATED_FSM_FEATURES_TIMERS_H

#include "replicated/fsm/core/core.h"
#include "replicated/request/request.h"

/* The timer that was last taken from the queue. */
struct fired_timer {
    struct buffer stored; /* its bytes, as the queue had them */
    uint64_t queued_ms;   /* its time in the queue, which may be later than its due time */
    uint64_t state_bytes; /* the size of the state before that, if it is postponed */
    bool is_postponed;    /* Its command was too long for the foreground, and will be repeated. */
};

void timers_free(struct fired_timer *fired);

/* The functions of ctx. */
int timers_at(lua_State *L);
int timers_after(lua_State *L);
int timers_every(lua_State *L);
int timers_cancel(lua_State *L);
int timers_new_id(lua_State *L);

#define TIMER_HEAD 16 /* A stored timer begins with its due time and its period. */
/* Puts a stored timer into the queue at a stored time, in the open transaction. For a periodic
 * timer this replaces its next run, which the timer then sets again. */
void timers_put_back(struct fsm *fsm, uint64_t id, uint64_t time_ms, struct slice timer);
/* Removes a timer from the queue, in the open transaction. Returns false if it is not pending. */
bool timers_remove(struct fsm *fsm, int64_t id);
/* Moves the pending timers of dormant modules to those modules, in the open transaction. */
void timers_follow_modules(struct fsm *fsm);
/* The next two are protected calls for a deploy. A pending timer is *unfit* if the app lacks its
 * command, or rejects its arguments. This appends their ids to the call's reply, lowest first. */
int timers_list_unfit(lua_State *L);
/* Raises an error if a timer is unfit, unless the call's arguments list its id in that way. */
int timers_check_pending(lua_State *L);
/* Cancels the timers of the commands whose names begin with `prefix`. Charges a step per timer. */
void timers_cancel_prefixed(lua_State *L, struct slice prefix);

/* Returns the due time of the first timer and sets *key to its key in the queue, which is borrowed
 * from the state; or returns MACHINE_NEVER. The system root must exist. */
uint64_t timers_first(const struct fsm *fsm, struct slice *key);
/* Moves a timer from the queue to fsm->fired, from which *timer borrows, in a transaction of its
 * own. Returns false if no timer has this key. A periodic timer is set again for its first time
 * after now_ms, unless that is MACHINE_NEVER. */
bool timers_take(struct fsm *fsm, struct slice key, uint64_t now_ms, struct machine_timer *timer);
/* Decides what becomes of the timer in fsm->fired, whose command has given this reply. Sets
 * timer->is_error_expected. */
void timers_settle(struct fsm *fsm, struct machine_timer *timer, uint64_t time_ms,
                   const struct reply *reply);

#endif
