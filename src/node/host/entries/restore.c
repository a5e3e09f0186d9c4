/* Checks the arguments of the action `restore`, and proposes them as the payload of a RESTORE entry
 * (replicated/replica/restore.c). */
#include "node/host/entries/internal.h"

#include "node/host/sql/sql.h"

/* A restore does not change the policy's settings. A cluster without an app has not stored them
 * yet, so the entry names those of the leader, as INIT would. */
static void keep_policy_settings(const struct host *host, struct settings_change *change)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    for (unsigned i = 0; i < count; i++) {
        if (!settings_is_of_policy(&rows[i])) continue;
        const uint64_t value = settings_get(&host->settings, &rows[i]);
        change->count -= change->named[i];
        change->named[i] = false;
        if (!host->replica.system.initialised && value != rows[i].initial)
            settings_change_add(change, rows[i].name, NULL, value, NULL);
    }
}

void restore_propose_step(struct host *host, struct waiter *waiter, struct slice arguments)
{
    struct restore_payload payload;
    struct raft_snapshot_meta meta;
    struct error error;
    enum error_code code = ERROR_OK;
    if (!restore_payload_decode(arguments, &payload)) {
        code = error_set(&error, ERROR_BAD_REQUEST,
                         "a restore is asked for as [\"begin\", nonce, cluster, meta, replicated "
                         "settings or nothing], "
                         "[\"chunk\", id, offset, bytes], [\"commit\", id] or [\"abort\", id]");
    } else if (payload.step == RESTORE_BEGIN) {
        payload.level = host->replica.system.initialised ? 0 : level_initial(host);
        keep_policy_settings(host, &payload.change);

        /* An entry that nodes cannot apply must not enter the log. */
        code = raft_snapshot_meta_decode(payload.bytes, &meta, &error);
        if (code == ERROR_CORRUPT) error.code = code = ERROR_BAD_REQUEST;
        if (code == ERROR_OK) code = level_check_settings(host, &payload.change, &error);
        if (code == ERROR_OK && host->replica.staged.nonce != payload.id)
            code = upload_check(host, &meta, &error);
    }

    if (code == ERROR_OK) {
        restore_payload_encode(&payload, scratch_clear(host));
        propose_for(host, waiter, RAFT_RESTORE, buffer_slice(&host->scratch));
    } else {
        answer_error(host, waiter, code, error.text);
    }
}
