/*
 * The entries that load an app: INIT, DEPLOY and LEVEL.
 *
 * INIT brings the first app and the cluster's settings. system.h describes its payload. If an
 * operator has requested it, it takes effect only if the app loads, and has the reply of a DEPLOY.
 *
 * DEPLOY replaces the app with another version. Its payload is a canonical msgpack map:
 *
 *   {"bundle": bytes, "drop_dormant"?: true, "inexact"?: text, "keep_data"?: true,
 *    "replaces": hash, "rollback"?: true, "shorten_retention"?: true}
 *
 * `replaces` is the hash of the bundle that this one follows, as a signed 64-bit integer; null:
 * any. `shorten_retention` allows a new or shorter keep_ms, which deletes rows.
 * Deploying the bundle that is already running changes nothing and gets the reply of its first
 * DEPLOY, so a request may be repeated. The new code takes over the state of the app, and may
 * migrate it (machine.upgrade). If the app of INIT did not load, the new one starts as INIT's would
 * have. Sessions and idempotency keys are kept. The system tree gets the new bundle and the stamps
 * of this entry, with which the app is loaded again from a snapshot.
 *
 * The system tree keeps the bundle that a deploy has replaced. `keep_data` makes the data dormant
 * that the new app does not know. So does `rollback`, which also forgets the previous bundle, so
 * that a second rollback cannot undo the first. `drop_dormant` deploys the running bundle again,
 * and deletes what is dormant. It may be a string with the names.
 *
 * `inexact` replaces the record of inexact rollbacks, which the system tree only stores for
 * `moonclave deploy` (lua/moonclave/cli/deploy/cluster/inexact.lua).
 *
 * LEVEL raises the compatibility level (base/level.h) by one. Its payload is {"level": n}. It loads
 * the app again, so that the app behaves as on a node that has started from a later snapshot. If
 * the app does not load, all nodes keep their level.
 */
#include "replicated/replica/internal.h"

void app_runs(struct replica *replica)
{
    assert(replica->system.initialised);
    replica->app_error.code = ERROR_OK;
    replica->app_loaded = true;
    replica->invalidations++;
    effect_add(replica, REPLICA_EFFECT_APP_LOADED);
}

/* Like app_runs, for an app that INIT or DEPLOY has brought. */
static void new_app_runs(struct replica *replica)
{
    const struct machine *machine = &replica->machine;
    if (machine->version) system_set_version(&replica->system, machine->version(machine->context));
    app_runs(replica);
}

/* Writes {from, hash, index, to}. `versions` is null if the app is the first, or was running
 * already. */
static enum error_code reply_deployed(struct replica *replica,
                                      const struct machine_versions *versions)
{
    struct mp_map map = mp_map_begin(&replica->reply);
    if (versions != NULL) mp_write_integer(mp_put(&map, "from"), versions->from);
    mp_put_hex(&map, "hash", replica->system.app_hash);
    mp_put_u64(&map, "index", replica->system.app_index);
    if (versions != NULL) mp_write_integer(mp_put(&map, "to"), versions->to);
    return ERROR_OK;
}

static enum error_code reject_during_restore(struct replica *replica)
{
    return outcome_reject(replica, ERROR_CONFLICT,
                          "a backup is being restored: wait until it is done, or give it up with "
                          "`moonclave restore --abort`");
}

static enum error_code reject_app(struct replica *replica, enum error_code code)
{
    const struct pending_call *call = &replica->call;
    replica_log(replica, LOG_LEVEL_INFO,
                "the app %016" PRIx64 " is rejected at index %" PRIu64 ", nothing has changed: %s",
                bundle_name(call->bundle), replica->entry.index, call->error.text);
    return outcome_reject(replica, code, "the app is rejected, nothing has changed: %.400s",
                          call->error.text);
}

/* ---- INIT ---- */

static enum error_code decode_init(struct replica *replica, struct init_payload *init)
{
    return init_payload_decode(replica->entry.payload.bytes, replica->level_min, replica->level_max,
                               init, &replica->failure);
}

/* Returns false if the cluster has an app already. */
static bool adopt_init(struct replica *replica, const struct init_payload *init)
{
    const struct machine_entry stamps = entry_stamps(replica);
    if (!system_apply_init(&replica->system, &stamps, init)) return false;
    adopt_settings(replica, &init->settings);
    return true;
}

/* Two leaders may each have proposed an INIT. Only the first one takes effect. The settings of a
 * requested INIT apply only to the machine until the app has loaded. */
enum error_code apply_init(struct replica *replica)
{
    struct init_payload init;
    if (decode_init(replica, &init) != ERROR_OK) return replica->failure.code;
    if (init.is_requested) {
        if (replica->system.initialised)
            return outcome_reject(replica, ERROR_CONFLICT, "the cluster has an app already");
        if (replica->staged.id != 0) return reject_during_restore(replica);
        if (replica->machine.configure != NULL)
            replica->machine.configure(replica->machine.context, &init.settings);
    } else if (!adopt_init(replica, &init)) {
        return replica->app_error.code;
    }
    replica->call.bundle = init.bundle;
    replica->call.config = init.config;
    return call_machine(replica, REPLICA_CALL_INIT);
}

enum error_code call_init(struct replica *replica)
{
    struct pending_call *call = &replica->call;
    return replica->machine.load(replica->machine.context, &call->stamps, call->bundle,
                                 call->config, &call->error);
}

static enum error_code requested_init_returned(struct replica *replica, enum error_code code)
{
    struct init_payload init;
    if (code != ERROR_OK) return reject_app(replica, code);
    if (decode_init(replica, &init) != ERROR_OK) return replica->failure.code;
    adopt_init(replica, &init);
    new_app_runs(replica);
    return reply_deployed(replica, NULL);
}

/* An app that does not load fails in the same way on every node. The nodes keep running and report
 * the reason. */
enum error_code init_returned(struct replica *replica, enum error_code code)
{
    if (!replica->system.initialised) return requested_init_returned(replica, code);
    if (code == ERROR_OK) {
        new_app_runs(replica);
        return code;
    }
    replica->app_error = replica->call.error;
    replica->app_error.code = code;
    system_note_app_failure(&replica->system);
    replica_log(replica, LOG_LEVEL_ERROR, "the cluster's app does not load: %s",
                replica->app_error.text);
    return code;
}

/* ---- DEPLOY ---- */

void deploy_payload_encode(const struct deploy_payload *deploy, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_write_string(mp_put(&map, "bundle"), deploy->bundle);
    if (deploy->dropped_names.size > 0)
        mp_write_string(mp_put(&map, "drop_dormant"), deploy->dropped_names);
    else if (deploy->drop_dormant)
        mp_put_boolean(&map, "drop_dormant", true);
    if (deploy->has_inexact) mp_write_string(mp_put(&map, "inexact"), deploy->inexact);
    if (deploy->keep_data) mp_put_boolean(&map, "keep_data", true);
    if (deploy->any)
        mp_write_nil(mp_put(&map, "replaces"));
    else
        mp_write_integer(mp_put(&map, "replaces"), (int64_t)deploy->replaces);
    if (deploy->rollback) mp_put_boolean(&map, "rollback", true);
    if (deploy->shorten_retention) mp_put_boolean(&map, "shorten_retention", true);
}

void deploy_read_flags(struct slice map, struct deploy_payload *deploy)
{
    if (!mp_get_string(map, "drop_dormant", &deploy->dropped_names))
        deploy->dropped_names = (struct slice){0};
    deploy->drop_dormant = mp_is_true(map, "drop_dormant") || deploy->dropped_names.size > 0;
    deploy->has_inexact = mp_get_string(map, "inexact", &deploy->inexact);
    deploy->keep_data = mp_is_true(map, "keep_data");
    deploy->rollback = mp_is_true(map, "rollback");
    deploy->shorten_retention = mp_is_true(map, "shorten_retention");
}

static bool deploy_payload_decode(struct slice payload, struct deploy_payload *deploy)
{
    static const struct mp_limits limits = {.depth = 1, .elements = 15, .bytes = SIZE_MAX};
    struct slice replaces;
    struct mp_item item;
    if (mp_check(payload, &limits, NULL) != ERROR_OK ||
        !mp_get_string(payload, "bundle", &deploy->bundle) ||
        !mp_map_get(payload, "replaces", &replaces))
        return false;
    mp_read(&(struct mp_reader){replaces.data, replaces.data + replaces.size}, &item);
    deploy_read_flags(payload, deploy);
    deploy->any = item.type == MP_NIL;
    deploy->replaces = (uint64_t)item.integer;
    return deploy->any || item.type == MP_INTEGER;
}

static enum error_code begin_deploy(struct replica *replica, const struct deploy_payload *deploy)
{
    struct pending_call *call = &replica->call;
    call_machine(replica, REPLICA_CALL_DEPLOY);
    call->bundle = deploy->bundle;
    call->config = system_config(&replica->system);
    call->versions = (struct machine_versions){0};
    if (!replica->app_loaded) return ERROR_OK;
    call->stamps.shortens_retention = deploy->shorten_retention;
    call->stamps.keeps_data = deploy->keep_data || deploy->rollback;
    call->stamps.is_rollback = deploy->rollback;
    call->stamps.drops_dormant = deploy->drop_dormant;
    call->stamps.dropped_names = deploy->dropped_names;
    replica_log(replica, LOG_LEVEL_INFO,
                "switches to the app %016" PRIx64 " at index %" PRIu64
                ": commands and queries wait until that is done",
                bundle_name(deploy->bundle), replica->entry.index);
    return ERROR_OK;
}

enum error_code apply_deploy(struct replica *replica)
{
    const struct system *system = &replica->system;
    struct deploy_payload deploy;
    if (!deploy_payload_decode(replica->entry.payload.bytes, &deploy))
        return outcome_fail_unknown(replica);

    if (entry_is_skipped(replica)) return reject_skipped(replica);
    if (!system->initialised)
        return outcome_reject(replica, ERROR_CONFLICT, "the cluster has no app yet");

    /* The running bundle gets the reply of its first DEPLOY, so that a request may be repeated. */
    const bool is_same = replica->app_loaded && slice_equal(deploy.bundle, system_bundle(system));
    if (is_same && !deploy.drop_dormant) return reply_deployed(replica, NULL);
    if (!is_same && deploy.drop_dormant)
        return outcome_reject(replica, ERROR_CONFLICT,
                              "drop_dormant needs the app that is running");

    if (!deploy.any && deploy.replaces != system->app_hash)
        return outcome_reject(replica, ERROR_CONFLICT,
                              "it is meant to follow the app %016" PRIx64
                              ", and the cluster's is %016" PRIx64
                              ": look at what that changed, and deploy again",
                              deploy.replaces, system->app_hash);
    if (replica->staged.id != 0) return reject_during_restore(replica);
    return begin_deploy(replica, &deploy);
}

enum error_code call_deploy(struct replica *replica)
{
    struct pending_call *call = &replica->call;
    if (!replica->app_loaded) return call_init(replica);
    return replica->machine.upgrade(replica->machine.context, &call->stamps, call->bundle,
                                    &call->versions, &call->error);
}

enum error_code deploy_returned(struct replica *replica, enum error_code code)
{
    const struct pending_call *call = &replica->call;
    const raft_index index = replica->entry.index;
    if (code != ERROR_OK) return reject_app(replica, code);
    const struct machine_entry stamps = entry_stamps(replica);
    struct deploy_payload deploy = {0};
    deploy_read_flags(replica->entry.payload.bytes, &deploy);
    if (replica->app_loaded && !deploy.drop_dormant)
        system_set_previous(&replica->system, !deploy.rollback);
    if (deploy.has_inexact) system_set_inexact(&replica->system, deploy.inexact);
    system_deploy(&replica->system, &stamps, call->bundle);
    replica_log(replica, LOG_LEVEL_INFO,
                "the app is %016" PRIx64 " from index %" PRIu64 " on (its version %" PRId64
                ", before %" PRId64 ")",
                replica->system.app_hash, index, call->versions.to, call->versions.from);
    new_app_runs(replica);
    return reply_deployed(replica, &call->versions);
}

/* ---- LEVEL ---- */

void level_reply_encode(const struct system *system, uint64_t previous, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_put_u64(&map, "index", system->level_index);
    mp_put_u64(&map, "level", system->level);
    mp_put_u64(&map, "previous_level", previous);
}

/* A leader proposes the entry only when it has applied all earlier ones that could change the
 * level, so the entry names the next level. */
enum error_code apply_level(struct replica *replica)
{
    static const struct mp_limits limits = {.depth = 1, .elements = 32, .bytes = SIZE_MAX};
    const struct system *system = &replica->system;
    const struct slice payload = replica->entry.payload.bytes;
    struct error error;
    uint64_t level = 0;

    if (mp_check(payload, &limits, NULL) != ERROR_OK || !mp_get_u64(payload, "level", &level) ||
        !system->initialised || level != system->level + 1)
        return outcome_fail_unknown(replica);
    if (replica_check_level(replica, level, "raises the cluster to", &error) != ERROR_OK)
        return replica_fail(replica, error.code, "entry %" PRIu64 " %.400s", replica->entry.index,
                            error.text);

    if (entry_is_skipped(replica)) return reject_skipped(replica);
    if (!replica->app_loaded || replica->machine.reload == NULL)
        return level_returned(replica, ERROR_OK);

    call_machine(replica, REPLICA_CALL_LEVEL);
    replica->call.stamps = system_app_entry(system);
    replica->call.bundle = system_bundle(system);
    return ERROR_OK;
}

enum error_code call_level(struct replica *replica)
{
    struct pending_call *call = &replica->call;
    return replica->machine.reload(replica->machine.context, &call->stamps, call->bundle,
                                   replica->system.level + 1, &call->error);
}

enum error_code level_returned(struct replica *replica, enum error_code code)
{
    struct settings raised = replica->settings;
    assert(raised.level == replica->system.level);
    raised.level++;
    effect_add(replica, REPLICA_EFFECT_LEVEL_DECIDED);
    if (code != ERROR_OK)
        return outcome_reject(replica, code, LEVEL_APP_FAILS, raised.level,
                              replica->call.error.text);
    system_set_level(&replica->system, raised.level, replica->entry.index);
    adopt_settings(replica, &raised);
    replica_log(replica, LOG_LEVEL_INFO,
                "the cluster runs level %" PRIu64 " from index %" PRIu64 " on", raised.level,
                replica->entry.index);
    if (replica->app_loaded) app_runs(replica);
    level_reply_encode(&replica->system, raised.level - 1, &replica->reply);
    return ERROR_OK;
}
