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

/* These bits of call_hash are copied from request_hash. They tell a client that has used its key
 * for another request from a handler that has sent another command. Only the error depends on it.
 */
#define CALL_HASH_REQUEST (UINT64_C(0xFFFF) << 48)

struct provenance {
    uint64_t owner; /* of the session or idempotency key */
    /* The hash of the method, the URL and the body, if a handler sends the command under the
     * idempotency key of its HTTP request (script/api/retries.c); otherwise 0. */
    uint64_t request_hash;
    /* The hash of that request, and of the command's user, name and arguments, without those that
     * may differ between attempts. It is 0 if a retry must simply have the same bytes. */
    uint64_t call_hash;
};

/* This bit of call_hash is set if the handler has caught the rejection of wrong arguments, and
 * sends this command in their place. A retry must get that rejection again, although the key is
 * used. */
#define CALL_HASH_AFTER_INVALID UINT64_C(2)

#endif
