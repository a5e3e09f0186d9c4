/*
 * The rule by which the owners of sessions and idempotency keys share their limits. It decides
 * which commands are rejected, so it may change only with a level. base/shares.h explains the rule,
 * and has the version that a node uses for its own resources, such as connections.
 */
#ifndef MOONCLAVE_REPLICATED_REPLICA_SESSIONS_SHARES_H
#define MOONCLAVE_REPLICATED_REPLICA_SESSIONS_SHARES_H

#include "base/shares.h"

#define OWNER_TOKEN_FACTOR 8
#define OWNER_TOKEN_SPARE  2 /* A token needs one unit to take and one to leave. */
#define OWNER_USER_DIVISOR 16

/* Returns true if an owner that holds `held` of use.used may take no more. It is false for an owner
 * that holds nothing, so the caller must also check the capacity itself. */
static inline bool owner_share_is_full(uint64_t owner, uint64_t held, struct limit_use use)
{
    if (owner == 0 || held == 0) return false;
    const uint64_t free_min = owner & CLIENT_TOKEN ? held / OWNER_TOKEN_FACTOR + OWNER_TOKEN_SPARE
                                                   : held * OWNER_USER_DIVISOR;
    return use.used + free_min > use.max;
}

#endif
