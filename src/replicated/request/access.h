/*
 * Access control: roles, and the identities that have them.
 *
 * An identity is text: "node" (the cluster's own nodes), "operator" (any holder of the cluster's
 * secret), or "ROLE.NAME.UNTIL" of a token, such as "read.grafana.1805241600". Its secret key is
 * derived from all of that text (node/secure/secret.h), so nobody can change the role, the name or
 * the expiry of a token.
 */
#ifndef MOONCLAVE_REPLICATED_REQUEST_ACCESS_H
#define MOONCLAVE_REPLICATED_REQUEST_ACCESS_H

#include "base/buffer.h"
#include "base/shares.h"

#include <stdint.h>

/* Each role includes those before it. UNSET: no role was assigned, which is a bug. */
enum role {
    ROLE_UNSET,
    ROLE_ANYBODY,  /* liveness checks, and what api.access makes public */
    ROLE_USER,     /* a user of the app: only what api.access opens to users */
    ROLE_READ,     /* queries, status, members, health, events, metrics */
    ROLE_WRITE,    /* commands, sessions */
    ROLE_OPERATE,  /* members, transfer, snapshot, backup, settings */
    ROLE_ADMIN,    /* deploy, restore, skip, tokens */
    ROLE_NODE,     /* messages between nodes */
    ROLE_INTERNAL, /* no client has it, so api.access uses it to deny a name */
};

#define ACCESS_NAME_MAX     64
#define ACCESS_IDENTITY_MAX 96   /* bytes of an identity */
#define ACCESS_USER_MAX     4096 /* bytes of a user; as in lua/moonclave/worker/authenticate.lua */

struct access {
    enum role role;
    char name[ACCESS_NAME_MAX + 1]; /* a token's name, "node" or "operator"; empty: anonymous */
    uint64_t until_s;               /* expiry time, since 1970; 0: never */
    /* borrowed: the msgpack map from api.authenticate; empty unless the role is USER, or an admin
     * calls as that user */
    struct slice user;
    uint64_t user_until_ms; /* its `expires`; 0: never */
};

const char *role_name(enum role role); /* "read" */
/* Parses the name of a role. Returns false unless it is read, write, operate or admin. */
bool role_from_name(struct slice name, enum role *role);
/* Returns true for a valid token name: 1 to 64 letters, digits, '-' and '_'. */
bool access_name_valid(struct slice name);
/* Parses an identity. Returns false if the text is not a valid identity. */
bool access_parse(struct slice identity, struct access *access);
/* Writes the identity of a token. Returns false if the token's name is not valid. */
bool access_identity(const struct access *access, char identity[ACCESS_IDENTITY_MAX + 1]);
/* Returns the owner of this client's sessions and idempotency keys (raft/types/provenance.h). It
 * depends only on a token's name or a user's id, so it stays the same when credentials are renewed.
 */
uint64_t access_owner(const struct access *access);
/* Like access_owner, for bytes that begin with the msgpack map of a user. Returns 0 for other
 * bytes. */
uint64_t access_user_owner(struct slice user);

#endif
