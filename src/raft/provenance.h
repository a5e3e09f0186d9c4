/*
 * Where a command in a session or under an idempotency key comes from: who sent it, and from which
 * HTTP request a handler made it. This travels with the request to the leader, and is stored in the
 * log entry. Nothing that a client sends can set the owner. host/sessions/sessions.h has the rules
 * that use it.
 */
#ifndef MOONCLAVE_RAFT_PROVENANCE_H
#define MOONCLAVE_RAFT_PROVENANCE_H

#include <stdint.h>

/* The owners that have no token. Frozen numbers: they are stored. Each token name and each user is
 * an owner, too (access_owner). */
enum {
    /* the holders of the cluster's secret; every client of a cluster without a secret */
    OWNER_OPERATOR = 0,
    OWNER_NODE = 1,      /* a node itself, which acts for many of its clients */
    OWNER_APP = 2,       /* api.lua, for cluster.session() and the keys that it chooses */
    OWNER_ANONYMOUS = 3, /* the clients of public routes that send no token */
};

struct provenance {
    uint64_t owner; /* of the session or key */
    /* Both are 0 unless a handler sends the command under the key of its HTTP request
     * (script/api/retries.c). */
    uint64_t request_hash; /* of the method, the URL and the body */
    /* of everything that the handler had received, and of the command's name; never 0 */
    uint64_t inputs_hash;
};

#endif
