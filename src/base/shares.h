/*
 * The rule by which clients share a resource, and a map that counts what each of them holds.
 *
 * A client's share is a multiple of the capacity that is still free: eight times for a token, and a
 * sixteenth for a user or an anonymous address. So a single token can use eight ninths of a
 * resource, a greedy client always leaves some to the others, and the shares of greedy clients
 * become equal as they release what they hold. The number of clients need not be known. This is the
 * dynamic threshold of Choudhury and Hahne (IEEE/ACM Transactions on Networking, 1998).
 *
 * A client is identified by a number, which is a hash of its token's name, its user's id or its
 * address. 0 stands for all who have no share, and may use the whole capacity: the nodes, the app's
 * tasks, and the holders of the cluster's secret, which is everybody if there is none.
 *
 * Any release may tune this rule. Sessions and idempotency keys are replicated, so they have their
 * own copy, which may not change (replicated/replica/sessions/shares.h).
 */
#ifndef MOONCLAVE_BASE_SHARES_H
#define MOONCLAVE_BASE_SHARES_H

#include "base/limits.h"

/* The highest bit that is set in a client's number tells its kind. */
#define CLIENT_TOKEN   (UINT64_C(1) << 63)
#define CLIENT_USER    (UINT64_C(1) << 62)
#define CLIENT_ADDRESS (UINT64_C(1) << 61)

/* Returns true if a client that holds `held` of use.used may take no more. It is false for a client
 * that holds nothing, so the caller must also check the capacity itself. */
bool share_is_full(uint64_t client, uint64_t held, struct limit_use use);

/* The amount that each client holds, including client 0. Zero-initialise it. */
struct shares {
    uint64_t total;
    size_t client_count; /* of those that hold something */
    size_t slot_count;   /* 0 or a power of two */
    struct share *slots;
};

void shares_deinit(struct shares *shares); /* Leaves the map empty, and ready for use. */
void shares_add(struct shares *shares, uint64_t client, uint64_t amount);
/* The client must hold at least this amount. */
void shares_remove(struct shares *shares, uint64_t client, uint64_t amount);
uint64_t shares_of(const struct shares *shares, uint64_t client);
/* Applies share_is_full to a resource of capacity `max`, whose whole use is in the map. */
bool shares_rejects(const struct shares *shares, uint64_t client, uint64_t max);

#endif
