/* Parses and formats roles and identities, and derives their owners. See access.h. */
#include "replicated/request/access.h"

#include "base/hash.h"
#include "base/msgpack/mp.h"
#include "raft/types/provenance.h"
#include "replicated/codecs/digests.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static const char *const names[] = {"unset",   "anonymous", "user", "read",    "write",
                                    "operate", "admin",     "node", "internal"};

const char *role_name(enum role role)
{
    return names[role];
}

bool role_from_name(struct slice name, enum role *role)
{
    for (*role = ROLE_READ; *role <= ROLE_ADMIN; ++*role) {
        if (slice_is(name, names[*role])) return true;
    }
    return false;
}

bool access_name_valid(struct slice name)
{
    for (size_t i = 0; i < name.size; i++) {
        uint8_t at = name.data[i];
        bool letter = (at | 32) >= 'a' && (at | 32) <= 'z';
        if (!letter && !(at >= '0' && at <= '9') && at != '-' && at != '_') return false;
    }
    return name.size > 0 && name.size <= ACCESS_NAME_MAX;
}

bool access_parse(struct slice identity, struct access *access)
{
    *access = (struct access){0};
    if (slice_is(identity, "node") || slice_is(identity, "operator")) {
        access->role = identity.size == 4 ? ROLE_NODE : ROLE_ADMIN;
        memcpy(access->name, identity.data, identity.size);
        return true;
    }
    struct slice role = slice_split(&identity, '.'), name = slice_split(&identity, '.');
    int64_t until;
    if (!role_from_name(role, &access->role) || !access_name_valid(name)) return false;
    if (!slice_integer(identity, &until) || until < 0) return false;
    memcpy(access->name, name.data, name.size);
    access->until_s = (uint64_t)until;
    return true;
}

bool access_identity(const struct access *access, char identity[ACCESS_IDENTITY_MAX + 1])
{
    if (!access_name_valid(slice_text(access->name))) return false;
    snprintf(identity, ACCESS_IDENTITY_MAX + 1, "%s.%s.%" PRIu64, names[access->role], access->name,
             access->until_s);
    return true;
}

/* People may choose their ids, so the hash must be one for which they cannot find a collision. */
uint64_t access_user_owner(struct slice user)
{
    struct slice id;
    uint64_t hash[2];
    if (!mp_get_string(user, "id", &id)) return 0;
    digest_128(id, hash);
    return hash[0] >> 2 | CLIENT_USER;
}

uint64_t access_owner(const struct access *access)
{
    if (access->role == ROLE_USER) return access_user_owner(access->user);
    if (access->role <= ROLE_ANYBODY) return OWNER_ANONYMOUS;
    struct slice name = slice_text(access->name);
    bool is_reserved = slice_is(name, "operator") || slice_is(name, "node");
    bool has_secret = access->role >= ROLE_ADMIN && access->until_s == 0 && is_reserved;
    if (has_secret || name.size == 0) return OWNER_OPERATOR;
    return hash_bytes(name.data, name.size) | CLIENT_TOKEN;
}
