/*
 * Where a command in a session or under an idempotency key comes from: who sent it, and from which HTTP request a
 * handler made it. This travels with the request to the leader, and is stored in the log entry. Nothing that a client
 * sends can set the owner. host/sessions/sessions.h has the rules that use it.
 */
#ifndef MOONCLAVE_BASE_TYPES_PROVENANCE_H
#define MOONCLAVE_BASE_TYPES_PROVENANCE_H

#include "base/msgpack/mp.h"

#include <stdint.h>

/* The owners that have no token. Frozen numbers: they are stored. Each token name is an owner, too (access_owner). */
enum {
    OWNER_OPERATOR = 0,  /* the holders of the cluster's secret; every client of a cluster without a secret */
    OWNER_NODE = 1,      /* the nodes themselves, for the Redis port */
    OWNER_APP = 2,       /* api.lua, for cluster.session() and the keys that it chooses */
    OWNER_ANONYMOUS = 3, /* the clients of public routes that send no token */
};

struct provenance {
    uint64_t owner; /* of the session or key */
    /* The rest is 0 unless a handler sends the command under the key of its HTTP request (script/api/retries.c). */
    uint64_t request_hash; /* of the method, the URL and the body */
    uint64_t inputs_hash;  /* of everything that the handler had received, and of the command's name; never 0 */
    uint64_t outline;      /* see below; 0: the handler had received nothing but the request */
};

/*
 * The outline recognizes a command again although the handler's queries have other results by now. Its low 40 bits hash
 * where the command comes from: the request with its headers, but no result of a query. Each of the 24 high bits marks
 * one value of the command, in their order, as copied from such a result. The last bit stands for all further values.
 */

/* Returns the outline of a command, [name, arguments]; never 0. `is_copied` is asked about each value but tables. */
uint64_t provenance_outline(uint64_t origin_hash, struct slice command,
                            bool (*is_copied)(const void *context, const struct mp_item *value), const void *context);

/* Hashes the origin in `outline`, the tables of the command with their keys, and the values that `first` marks as
 * copied. `first` is the outline or the digest of the first attempt; the result has its marks. Returns 0 if `outline`
 * is 0. The command may be malformed. */
uint64_t provenance_digest(uint64_t outline, uint64_t first, struct slice command);

#endif
