/*
 * Access control: roles, and the identities that have them.
 *
 * An identity is text: "node" (the cluster's own nodes), "operator" (any holder of the cluster's
 * secret), or "ROLE.NAME.UNTIL" of a token, such as "read.grafana.1805241600". Its key is derived
 * from all of that text (secure/secret.h), so nobody can change the role, the name or the expiry of
 * a token.
 */
#ifndef MOONCLAVE_SECURE_ACCESS_H
#define MOONCLAVE_SECURE_ACCESS_H

#include "base/buffer.h"

#include <stdbool.h>
#include <stdint.h>

/* Each role includes those before it. UNSET: no role was assigned, which is a bug. */
enum role {
    ROLE_UNSET,
    ROLE_ANYBODY, /* liveness checks */
    ROLE_USER, /* a user of the app: only the commands and queries that api.access opens to users */
    ROLE_READ, /* queries, status, members, health, events, metrics */
    ROLE_WRITE,    /* commands, sessions */
    ROLE_OPERATE,  /* members, transfer, snapshot, backup, settings */
    ROLE_ADMIN,    /* deploy, restore, skip, tokens */
    ROLE_NODE,     /* messages between nodes */
    ROLE_INTERNAL, /* no client has it: api.access closes a name with it */
};

#define ACCESS_NAME_MAX     64
#define ACCESS_IDENTITY_MAX 96   /* bytes of an identity */
#define ACCESS_USER_MAX     4096 /* bytes of a user; as in lua/moonclave/api/authenticate.lua */

struct access {
    enum role role;
    char name[ACCESS_NAME_MAX + 1]; /* a token's name, "node" or "operator"; empty: anonymous */
    uint64_t until_s;               /* expiry time, since 1970; 0: never */
    /* borrowed: the msgpack map from api.authenticate; empty unless the role is USER */
    struct slice user;
    uint64_t user_until_ms; /* its `expires`; 0: never */
};

const char *role_name(enum role role); /* "read" */
/* accepts read, write, operate and admin */
bool role_from_name(struct slice name, enum role *role);
/* a token name has 1 to 64 letters, digits, '-' and '_' */
bool access_name_valid(struct slice name);
/* Parses an identity. false: the text is not one. */
bool access_parse(struct slice identity, struct access *access);
/* Writes the identity of a token. false: its name is not valid. */
bool access_identity(const struct access *access, char identity[ACCESS_IDENTITY_MAX + 1]);
/* The owner of this client's sessions and idempotency keys (raft/provenance.h). Of a token
 * only the name counts, and of a user only the id, so renewed credentials keep them. */
uint64_t access_owner(const struct access *access);
/* the same for a user, which is a msgpack map; 0 if that is empty */
uint64_t access_user_owner(struct slice user);

#endif
