/*
 * Passes the errors of the app's code to the node, which groups them for GET /v1/errors.
 *
 * Every node runs a command, but only the node that its caller has asked notes its error. So the
 * error is counted once, whatever a handler does with it, and not again when the log is replayed.
 * Background work has no caller, so the leader notes its bugs.
 */
#ifndef MOONCLAVE_NODE_SERVER_APP_ERRORS_H
#define MOONCLAVE_NODE_SERVER_APP_ERRORS_H

#include "node/server/server.h"

/* All slices are borrowed, and may be empty. */
struct app_error {
    /* "command", "query", "select" or a kind of background work; or "worker" for api.lua, where
     * the name shows the kind */
    const char *kind;
    struct slice name, message, traceback;
    struct slice log_id; /* the id of the HTTP request */
    struct app_version version;
    uint64_t index; /* of a command's log entry, or 0 */
};

/* Notes the error, with truncated texts from which tokens and secrets are removed. */
void app_errors_note(struct server *server, const struct app_error *error);
/* Notes the reply to a call of the command or query `name`, if the app's code has failed in it. */
void app_errors_note_reply(struct server *server, enum request_kind kind, struct slice name,
                           struct slice log_id, const struct reply *reply);
/* Notes the bugs of background work in the entry at `index` (machine.take_bugs). */
void app_errors_note_bugs(struct server *server, uint64_t index, struct slice bugs);

#endif
