/*
 * Reports credentials before they expire: the node's TLS certificate, and the tokens of its
 * clients. They appear in the node's status, from which health and the metrics take them, and in
 * the log.
 *
 * The cluster stores no tokens, so a node learns of a token only when a client uses it. A token
 * that expires within two weeks stays listed for a little over a day after its last use, which
 * covers nightly jobs. The list has one token for each name, which leaves it as soon as a later
 * token of that name is used. If some client uses the old token even after that, it is listed
 * again, and later tokens do not remove it until it has been unused for ten minutes.
 */
#ifndef MOONCLAVE_NODE_SERVER_EXPIRY_H
#define MOONCLAVE_NODE_SERVER_EXPIRY_H

#include "node/server/server.h"
#include "replicated/request/access.h"

#define EXPIRING_TOKENS_MAX 32 /* if there are more, those that expire first are listed */

/* Times are seconds since 1970. */
struct expiring_token {
    char name[ACCESS_NAME_MAX + 1];
    uint64_t until_s, used_s;
    uint64_t listed_until_s; /* after this time, another token may take the place */
    uint64_t kept_until_s;   /* until this time, a later token of the name does not remove it */
    uint64_t latest_s;       /* the latest expiry among the used tokens of the name */
    uint64_t logged_s;       /* when the log last warned about the name */
};

struct expiry {
    struct expiring_token tokens[EXPIRING_TOKENS_MAX];
    size_t token_count;
    uint64_t certificate_logged_s; /* when the log last warned about the certificate; 0: never */
};

/* Notes that a client uses this access, or tries to after it has expired. Its key must have been
 * verified. Does nothing unless the access is that of a token. */
void expiry_note_use(struct server *server, const struct access *access);
/* Logs a daily warning while the certificate expires within two weeks. Call it once a second. */
void expiry_check_certificate(struct server *server);

#endif
