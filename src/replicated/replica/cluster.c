/*
 * The entries with which an operator changes the cluster rather than the app: SETTINGS,
 * CONFIGURATION, PURGE and SKIP.
 *
 * The leader has checked a change of settings, but another change may have come first. So it is
 * checked again here, with the rules between replicated settings only. A rejected change has no
 * effect, and an accepted change applies from the next entry on.
 *
 * Idle sessions above a lowered limit are evicted when another session needs the capacity, a
 * session drops the replies above its window with its next command, and sessions that are idle for
 * longer than a new session_timeout_ms expire with the next entry. sessions/idempotency.h describes
 * the effect of lower settings on idempotency keys. An app that has loaded once loads again from
 * every snapshot, even if its limits have become too small, and so does a state above a lowered
 * state_bytes_max.
 */
#include "replicated/replica/internal.h"

#include "raft/types/configuration.h"

/* ---- settings ---- */

static void configure(struct replica *replica, enum replica_effect_type effect)
{
    replica->invalidations++;
    if (replica->machine.configure != NULL)
        replica->machine.configure(replica->machine.context, &replica->settings);
    effect_add(replica, effect);
}

void adopt_settings(struct replica *replica, const struct settings *settings)
{
    settings_copy_scope(&replica->settings, settings, SETTING_REPLICATED);
    configure(replica, REPLICA_EFFECT_SETTINGS_ADOPTED);
}

void change_settings(struct replica *replica, const struct settings_change *change)
{
    assert(replica->system.initialised);
    settings_change_apply(change, &replica->settings);
    system_apply_settings(&replica->system, change, replica->entry.index);
    configure(replica, REPLICA_EFFECT_SETTINGS_CHANGED);
}

enum error_code apply_settings(struct replica *replica)
{
    const raft_index index = replica->entry.index;
    struct settings_change change;
    struct settings after = replica->settings;
    struct error error;
    if (settings_payload_decode(replica->entry.payload.bytes, &change, &error) != ERROR_OK)
        return replica_fail(replica, error.code, "entry %" PRIu64 ": %s", index, error.text);
    if (!replica->system.initialised) return outcome_reject_without_app(replica, ERROR_UNAVAILABLE);
    settings_change_apply(&change, &after);
    if (settings_check_change(&replica->settings, &after, true, &error) != ERROR_OK)
        return outcome_reject(replica, ERROR_CONFLICT,
                              "another change came first, and together they are unsafe");
    if (change.revoked.size > 0)
        replica_log(replica, LOG_LEVEL_INFO, "tokens of %.*s are revoked, by index %" PRIu64,
                    SLICE_PRINTF(change.revoked), index);
    change_settings(replica, &change);
    return reply_number(replica, "index", index);
}

/* ---- the other entries ---- */

/* The Raft core has used the configuration since it was appended. */
enum error_code apply_configuration(struct replica *replica)
{
    struct raft_configuration configuration = {0};
    enum error_code code =
        raft_configuration_decode(replica->entry.payload.bytes, &configuration, NULL);
    for (size_t i = 0; code == ERROR_OK && i < configuration.server_count; i++) {
        const struct raft_server *server = &configuration.servers[i];
        if (server->role == RAFT_LEARNER)
            system_note_learner(&replica->system, server->id.text, server->incarnation);
    }
    raft_configuration_deinit(&configuration);
    return reply_number(replica, "index", replica->entry.index);
}

/* A PURGE entry erases a slice of the kept replies, and the operator proposes such entries until
 * none is left. The reply is {index}, where 0 means that another entry is needed. The last entry
 * records its index in the system tree, from which each node learns to purge its files. */
enum error_code apply_purge(struct replica *replica)
{
    if (!replica->system.initialised) return outcome_reject_without_app(replica, ERROR_UNAVAILABLE);
    if (!sessions_erase(&replica->system.sessions)) return reply_number(replica, "index", 0);
    if (replica->machine.empty_caches != NULL)
        replica->machine.empty_caches(replica->machine.context);
    system_purge(&replica->system, replica->entry.index);
    return reply_number(replica, "index", replica->entry.index);
}

/* A replica that applies a SKIP must already have skipped the entry that it names (skips.h).
 * Otherwise its state has diverged. */
enum error_code apply_skip(struct replica *replica)
{
    raft_index index = 0;
    if (!skip_payload_decode(replica->entry.payload.bytes, &index) || index >= replica->entry.index)
        return outcome_fail_unknown(replica);
    if (!system_has_skipped(&replica->system, index))
        return replica_fail(replica, ERROR_CORRUPT,
                            "the cluster skips entry %" PRIu64 " (entry %" PRIu64
                            " says so), and this node has applied it: its state is not the others'",
                            index, replica->entry.index);
    return reply_number(replica, "skipped", index);
}
