/* The replicated data beside the app's state. system_root.c describes its parts. */
#ifndef MOONCLAVE_REPLICATED_FSM_CORE_SYSTEM_ROOT_H
#define MOONCLAVE_REPLICATED_FSM_CORE_SYSTEM_ROOT_H

#include "replicated/fsm/core/core.h"

enum system_root_part {
    PART_QUEUE = 1,
    PART_TIMERS,
    PART_EXPIRIES,
    PART_LAST_ID,
    PART_SHIFT,
    PART_ROWS_HASH,
    PART_MARKS,
    PART_BUILDS,
    PART_FAILURES,
    PART_DORMANT,
    PART_FILLS,
    PART_IMPORTS,
    PART_RUNS,
    PART_UNDONE_VERSION
};
void system_root_prepare(struct fsm *fsm); /* Makes the system root, if there is none. */
/* Works like system_root_prepare, and also adds the missing parts up to `last`. */
void system_root_extend(struct fsm *fsm, enum system_root_part last);
/* These two return a part, or null and 0 if that part or the whole system root is missing. */
struct state_table *system_root_table(const struct fsm *fsm, enum system_root_part part);
int64_t system_root_integer(const struct fsm *fsm, enum system_root_part part);
/* Replaces a part in the open transaction, as state_put does. The system root must exist. */
void system_root_put(struct fsm *fsm, enum system_root_part part, struct state_value value);
void system_root_remove(struct fsm *fsm, enum system_root_part part); /* likewise */
/* Removes the unused parts that system_root_extend has left at the end. */
void system_root_trim(struct fsm *fsm);
/* These two convert between the replicated time and the times in the system root. */
uint64_t system_root_stored_ms(const struct fsm *fsm, uint64_t time_ms);
uint64_t system_root_replicated_ms(const struct fsm *fsm, uint64_t stored_ms);
/* These two return an argument in ms, rounded up and at least 0. They raise an error that names the
 * function `name` if the argument appears to be of the other kind, or a time in seconds. */
uint64_t fsm_check_time_ms(lua_State *L, int at, const char *name);
uint64_t fsm_check_duration_ms(lua_State *L, int at, const char *name);

#endif
