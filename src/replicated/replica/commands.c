/* The entries that run the loaded app, or manage the sessions of its clients. */
#include "replicated/replica/internal.h"

/* A retry of the skipped command gets the same reply. */
enum error_code reject_skipped(struct replica *replica)
{
    return outcome_reject(replica, ERROR_COMMAND_FAILED,
                          "an operator had it skipped: it was not applied");
}

enum error_code apply_command(struct replica *replica)
{
    enum error_code code;
    if (!replica->app_loaded) return outcome_reject_without_app(replica, ERROR_SCRIPT);
    /* The restore may have undone the sender's earlier commands. The idempotency key is neither
     * read nor used, so that the sender cannot continue, and a new attempt can. */
    if (system_epoch_has_ended(&replica->system, replica->entry.epoch_index))
        return outcome_reject(replica, ERROR_EPOCH_ENDED, "%s", error_help(ERROR_EPOCH_ENDED));
    if (!sessions_admit(&replica->system.sessions, &replica->settings, &replica->entry, &code,
                        &replica->reply))
        return code;
    code = entry_is_skipped(replica) ? reject_skipped(replica) : import_admit(replica);
    if (code != ERROR_OK) return command_returned(replica, code);
    call_machine(replica, REPLICA_CALL_COMMAND);
    replica->system.entry = replica->call.stamps;
    return ERROR_OK;
}

enum error_code call_command(struct replica *replica)
{
    return replica->machine.apply(replica->machine.context, &replica->call.stamps,
                                  replica->entry.payload.bytes, &replica->reply);
}

enum error_code command_returned(struct replica *replica, enum error_code code)
{
    sessions_keep(&replica->system.sessions, &replica->settings, &replica->entry, code,
                  buffer_slice(&replica->reply));
    return code;
}

/* Without an app there are no replicated settings, and no sessions. */
enum error_code apply_session(struct replica *replica)
{
    if (!replica->app_loaded) return outcome_reject_without_app(replica, ERROR_SCRIPT);
    struct system *system = &replica->system;
    enum error_code code = sessions_apply(&system->sessions, &replica->settings, &replica->entry,
                                          system->session_offset, &replica->reply);
    return code == ERROR_VERSION ? outcome_fail_unknown(replica) : code;
}

/* ---- new indexes ---- */

/* The machine keeps the stages of the indexes and references that a deploy has added
 * (replicated/fsm/sql/builds.c) and the cursors of its fills (fills.c), and takes one step for each
 * NOOP_BUILD. With "offenders" and "rule", the entry is a struct machine_verdict instead. It does
 * nothing if another deploy or a restore has come first. */
void ask_for_build(struct replica *replica, const struct noop *noop)
{
    if (noop->number == replica->system.app_index && !entry_is_skipped(replica))
        call_machine(replica, REPLICA_CALL_BUILD);
}

enum error_code call_build(struct replica *replica)
{
    const struct slice payload = replica->entry.payload.bytes;
    struct machine_verdict verdict;
    const bool has_verdict = mp_get_string(payload, "offenders", &verdict.offenders) &&
                             mp_get_string(payload, "rule", &verdict.rule);
    return replica->machine.build(replica->machine.context, &replica->call.stamps,
                                  has_verdict ? &verdict : NULL);
}
