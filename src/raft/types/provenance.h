/*
 * The origin of a command that belongs to a session or has an idempotency key: its sender, and the
 * HTTP request from which a handler made it. The provenance travels with the request to the leader,
 * and is stored in the log entry. Nothing that a client sends can set the owner.
 * replicated/replica/sessions/sessions.h has the rules that use it.
 */
#ifndef MOONCLAVE_RAFT_TYPES_PROVENANCE_H
#define MOONCLAVE_RAFT_TYPES_PROVENANCE_H

#include <stdint.h>

/* The owners that have no token. The numbers are stored, and must not change. Each token name and
 * each user is an owner, too (access_owner). */
enum {
    /* the holders of the cluster's secret; every client of a cluster without a secret */
    OWNER_OPERATOR = 0,
    /* Nobody has the number 1, but a backup that 1.0.0-rc1 has converted may contain it. */
    OWNER_APP = 2,       /* api.lua, for its own idempotency keys */
    OWNER_ANONYMOUS = 3, /* the clients of public routes that send no token */
    /* The first of as many groups of anonymous addresses. A key with such an owner belongs to
     * OWNER_ANONYMOUS, and also counts against the share of its group. The groups are too few for
     * the log to reveal an address. */
    OWNER_ADDRESSES = 4096,
};

#define OWNER_IS_ADDRESS(owner) ((owner) / OWNER_ADDRESSES == 1)

/* These bits of call_hash are copied from request_hash. They distinguish two causes of a conflict:
 * a client has used its key for another request, or a handler has sent another command. */
#define CALL_HASH_REQUEST (UINT64_C(0xFFFF) << 48)
/* These bits count, up to their maximum, the commands with wrong arguments that the handler has
 * sent under the same number before this one. A retry must get those rejections again, although the
 * key is used. */
#define CALL_HASH_INVALID UINT64_C(0xF)

struct provenance {
    uint64_t owner; /* of the session or idempotency key */
    /* The hash of the method, the URL and the body, if a handler sends the command under the
     * idempotency key of its HTTP request (node/script/api/retries.c); otherwise 0. */
    uint64_t request_hash;
    /* The hash of that request, and of the command's user, name and arguments, without those that
     * may differ between attempts. It is 0 if a retry must simply have the same bytes. */
    uint64_t call_hash;
};

#endif
