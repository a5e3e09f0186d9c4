/* The table fsm.redis, in which an app declares the commands that it serves on the Redis port. */
#ifndef MOONCLAVE_REDIS_MACHINE_COMMANDS_H
#define MOONCLAVE_REDIS_MACHINE_COMMANDS_H

#include "script/fsm/fsm.h"

#define FSM_REDIS_NAME_MAX 32 /* with the final zero */
struct fsm_redis {
    char name[FSM_REDIS_NAME_MAX];
    int64_t arity; /* The number of words, including the name. A negative arity is a minimum. */
    bool query, blocks;
    bool dispatches; /* runs other commands or queries that the client names, as EXEC and EVAL do */
};
/* Returns the app's table fsm.redis, sorted by name. It is borrowed until the next call of the
 * machine. */
const struct fsm_redis *fsm_redis_rows(const struct fsm *fsm, size_t *count);

#endif
