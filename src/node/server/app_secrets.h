/*
 * The values of api.secrets, from the node's environment or from the folder of --app-secrets.
 *
 * From level 7 on, a secret that was saved on Windows equals the same secret saved with LF, and a
 * binary file keeps its last byte. Earlier levels keep the reading of 1.1.0, because nodes that
 * differ in a signing key would reject each other's signatures during an upgrade, and an app may
 * have stored hashes that depend on it. The node's status names a secret for which the readings
 * differ, and `upgrade finalize` stops at it, so no value changes under a running app. A restore
 * stops likewise before it takes an older backup to level 7.
 * The node that receives the admin action `finalize` checks its own secrets too.
 */
#ifndef MOONCLAVE_NODE_SERVER_APP_SECRETS_H
#define MOONCLAVE_NODE_SERVER_APP_SECRETS_H

#include "base/buffer.h"
#include "base/error.h"

struct server;

enum app_secret_state {
    APP_SECRET_FOUND,
    APP_SECRET_MISSING, /* also if it is empty or too large, or if the name is not allowed */
    APP_SECRET_UTF16,
};

/* Replaces the contents of `out` with the secret. Sets `*change` to a static text if
 * level 7 and the earlier levels read it differently, or else to null. Both are undefined unless
 * the secret was found. */
enum app_secret_state app_secret_read(struct server *server, struct slice name, struct buffer *out,
                                      const char **change);

/* Fails with CONFLICT if the next level would change one of this node's secrets. */
enum error_code app_secrets_check_finalize(const struct server *server, struct error *error);

#endif
