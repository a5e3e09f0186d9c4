/* The rule by which clients share the resources of one node. See shares.h. */
#include "base/shares.h"

#define TOKEN_FACTOR 8
#define USER_DIVISOR 16

bool share_is_full(uint64_t client, uint64_t held, struct limit_use use)
{
    if (client == 0 || held == 0) return false;
    /* A token needs one unit to take and one to leave, however small the capacity is. */
    uint64_t free_min = client & CLIENT_TOKEN ? held / TOKEN_FACTOR + 2 : held * USER_DIVISOR;
    return use.used + free_min > use.max;
}

bool shares_rejects(const struct shares *shares, uint64_t client, uint64_t max)
{
    return share_is_full(client, shares_of(shares, client), (struct limit_use){shares->total, max});
}
