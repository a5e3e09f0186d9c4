/*
 * The origin of a command that belongs to a session or has an idempotency key: its sender, and the
 * HTTP request from which a handler made it. The provenance travels with the request to the leader,
 * and is stored in the log entry. Nothing that a client sends can set the owner.
 * replica/sessions/sessions.h has the rules that use it.
 */
#ifndef MOONCLAVE_RAFT_PROVENANCE_H
#define MOONCLAVE_RAFT_PROVENANCE_H

#include <stdint.h>

/* The owners that have no token. The numbers are stored, and must not change. Each token name and
 * each user is an owner, too (access_owner). */
enum {
    /* the holders of the cluster's secret; every client of a cluster without a secret */
    OWNER_OPERATOR = 0,
    /* Nobody has the number 1, but a backup of 0.6.0 may contain sessions with it. */
    OWNER_APP = 2,       /* api.lua, for its own idempotency keys */
    OWNER_ANONYMOUS = 3, /* the clients of public routes that send no token */
    /* The first of as many groups of anonymous addresses. A key with such an owner belongs to
     * OWNER_ANONYMOUS, and also counts against the share of its group. The groups are too few for
     * the log to reveal an address. */
    OWNER_ADDRESSES = 4096,
};

#define OWNER_IS_ADDRESS(owner) ((owner) / OWNER_ADDRESSES == 1)

struct provenance {
    uint64_t owner; /* of the session or idempotency key */
    /* Both are 0 unless a handler sends the command under the idempotency key of its HTTP request
     * (script/api/retries.c). */
    uint64_t request_hash; /* of the method, the URL and the body */
    /* The hash of everything that the handler had received, and of the command's name; never 0 */
    uint64_t inputs_hash;
};

#endif
