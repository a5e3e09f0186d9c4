/*
 * A DEPLOY entry replaces the app with another version, at the same index on all nodes. Its payload
 * is a canonical msgpack map:
 *
 *   {"bundle": bytes, "drop_data"?: true, "replaces": hash}
 *
 * `replaces` is the hash of the bundle that this one follows, as a signed 64-bit integer; null:
 * any. `drop_data` allows an app that loses rows or columns of SQL tables, or pending timers.
 *
 * Whether it is valid depends only on what has been applied, so all nodes accept it or all reject
 * it. Deploying the bundle that is already running changes nothing and gets the reply of its first
 * DEPLOY, so a request may be repeated.
 *
 * Releases of SQLite could disagree about the app's SELECTs, and releases of Moonclave about why
 * an app does not load. So the leader checks both before it proposes. It also lets the members try
 * the app first (requests/trial.c).
 *
 * The new code takes over the state of the app, and may migrate it (machine.upgrade), in the
 * background. If the app of INIT did not load, the new one starts as INIT's would have.
 *
 * Sessions and idempotency keys are kept. The system tree gets the new bundle and the stamps of
 * this entry, with which the app is loaded again from a snapshot.
 */
#include "host/entries/internal.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* A snapshot is taken after a DEPLOY that took this long, so that a restart need not repeat it. */
#define LONG_US 1000000

#define LAST_COMMANDS_BYTES (4u << 20)

struct payload {
    struct slice bundle;
    bool any; /* replaces any app */
    uint64_t replaces;
};

/* ---- payload and reply ---- */

static bool read_payload(struct slice payload, struct payload *deploy)
{
    static const struct mp_limits limits = {.depth = 1, .elements = 7, .bytes = SIZE_MAX};
    struct slice replaces;
    struct mp_item item;
    if (mp_check(payload, &limits, NULL) != ERROR_OK ||
        !mp_get_string(payload, "bundle", &deploy->bundle) ||
        !mp_map_get(payload, "replaces", &replaces))
        return false;
    mp_read(&(struct mp_reader){replaces.data, replaces.data + replaces.size}, &item);
    deploy->any = item.type == MP_NIL;
    deploy->replaces = (uint64_t)item.integer;
    return deploy->any || item.type == MP_INTEGER;
}

/* Writes {from, hash, index, to}. `versions` is null if the app was running already. */
static void write_reply(struct host *host, const struct machine_versions *versions)
{
    struct mp_map map = mp_map_begin(&host->reply);
    if (versions != NULL) mp_write_integer(mp_put(&map, "from"), versions->from);
    mp_put_hex(&map, "hash", host->system->app_hash);
    mp_put_u64(&map, "index", host->system->app_index);
    if (versions != NULL) mp_write_integer(mp_put(&map, "to"), versions->to);
}

/* ---- the request ---- */

/* Reads a hash that is written as 16 hexadecimal digits. */
static bool read_hash(struct mp_item item, uint64_t *hash)
{
    char text[17];
    if (item.type != MP_STRING || !slice_to_text(item.string, text, sizeof text)) return false;
    *hash = strtoull(text, NULL, 16);
    return strspn(text, "0123456789abcdef") == 16;
}

static bool read_asked(struct slice arguments, struct payload *deploy)
{
    struct slice value;
    struct mp_item item = {.type = MP_NIL};
    if (!mp_get_string(arguments, "bundle", &deploy->bundle) || deploy->bundle.size == 0)
        return false;
    if (mp_map_get(arguments, "replaces", &value))
        mp_read(&(struct mp_reader){value.data, value.data + value.size}, &item);
    deploy->any = item.type == MP_NIL;
    return deploy->any || read_hash(item, &deploy->replaces);
}

bool await_app_check(struct host *host, struct waiter *waiter)
{
    if (host->ports.check_app == NULL || waiter->checked) return false;
    if (!host->system->initialised || host->applied_term != host->term) {
        suspend(host, waiter, retry_at(host)); /* The level and the settings may be outdated. */
    } else {
        waiter_move(&host->waiters, waiter, WAITER_LONG);
        waiter_wake_at(&host->waiters, waiter, waiter->deadline_us);
    }
    return true;
}

void deploy_propose(struct host *host, struct waiter *waiter, struct slice arguments)
{
    struct payload deploy;
    if (!read_asked(arguments, &deploy)) {
        answer_error(host, waiter, ERROR_BAD_REQUEST,
                     "`bundle` is the new version's files as bytes (`moonclave deploy` makes "
                     "them), and `replaces` the "
                     "hash of the one it follows, 16 hexadecimal digits as in the status");
        return;
    }
    /* A repeated request must get the reply of the first, whatever a check would find now. */
    const bool repeats = host->app_loaded && !mp_is_true(arguments, "trial_only") &&
                         slice_equal(deploy.bundle, system_bundle(host->system));
    if (!repeats && await_app_check(host, waiter)) return;
    if (mp_is_true(arguments, "trial_only")) {
        answer_error(host, waiter, ERROR_BAD_REQUEST, "a simulated node cannot try an app");
        return;
    }
    struct mp_map map = scratch_map(host);
    mp_write_string(mp_put(&map, "bundle"), deploy.bundle);
    if (mp_is_true(arguments, "drop_data")) mp_put_boolean(&map, "drop_data", true);
    if (deploy.any)
        mp_write_nil(mp_put(&map, "replaces"));
    else
        mp_write_integer(mp_put(&map, "replaces"), (int64_t)deploy.replaces);
    propose_for(host, waiter, RAFT_DEPLOY, buffer_slice(&host->scratch));
}

/* ---- recent commands, for testing a new version ---- */

/* Prefers the entry in memory, because it may have replaced one of `previous`. */
static const struct raft_entry *entry_at(const struct host *host, const struct raft_entry *previous,
                                         size_t count, raft_index index)
{
    const struct raft_entry *entry = raft_entry_at(host->raft, index);
    if (entry != NULL || count == 0 || index < previous->index || index - previous->index >= count)
        return entry;
    return &previous[index - previous->index];
}

void host_last_commands(const struct host *host, const struct raft_entry *previous,
                        size_t previous_count, struct buffer *out)
{
    raft_index first = host->applied + 1;
    const struct raft_entry *entry;
    uint32_t count = 0;
    size_t bytes = 0;
    while (host->raft != NULL && count < HOST_LAST_COMMANDS &&
           (entry = entry_at(host, previous, previous_count, first - 1)) != NULL) {
        if (entry->type == RAFT_COMMAND &&
            (bytes += entry->payload.bytes.size) > LAST_COMMANDS_BYTES)
            break;
        count += entry->type == RAFT_COMMAND;
        first--;
    }
    mp_write_array(out, count);
    for (; count > 0; first++) {
        entry = entry_at(host, previous, previous_count, first);
        if (entry->type != RAFT_COMMAND) continue;
        mp_write_array(out, 5);
        mp_write_u64(out, entry->index);
        mp_write_u64(out, system_time_ms(host->system, entry->time_ms));
        mp_write_u64(out, entry->seed);
        mp_write_u64(out, entry->session);
        mp_write_raw(out, entry->payload.bytes);
        count--;
    }
}

/* ---- applying ---- */

static enum error_code end(struct host *host, const struct raft_entry *entry, enum error_code code)
{
    const struct apply *apply = host->apply;
    if (code == ERROR_INTERNAL) return machine_failed(host, entry->index);
    report_applying(host, 0);
    /* A restart would repeat the work even if the app is rejected. */
    if (apply->long_us >= LONG_US) host->log_usage->snapshot_due = entry->index;
    if (code != ERROR_OK) {
        host_log(host, LOG_LEVEL_INFO,
                 "the app %016" PRIx64 " is rejected at index %" PRIu64 ", nothing has changed: %s",
                 bundle_name(apply->bundle), entry->index, apply->error.text);
        return apply_reject(host, code, "the app is rejected, nothing has changed: %.400s",
                            apply->error.text);
    }
    struct machine_entry stamps = stamps_of(host, entry);
    system_deploy(host->system, &stamps, apply->bundle);
    host_log(host, LOG_LEVEL_INFO,
             "the app is %016" PRIx64 " from index %" PRIu64 " on (its version %" PRId64
             ", before %" PRId64 ")",
             host->system->app_hash, entry->index, apply->versions.to, apply->versions.from);
    app_runs(host);
    write_reply(host, &apply->versions);
    return ERROR_OK;
}

static enum error_code run_upgrade(struct host *host)
{
    struct apply *apply = host->apply;
    apply->stamps.may_drop = mp_is_true(apply->entry.payload.bytes, "drop_data");
    return host->machine.upgrade(host->machine.context, &apply->stamps, apply->bundle,
                                 &apply->versions, &apply->error);
}

static enum error_code begin(struct host *host, const struct raft_entry *entry,
                             const struct payload *deploy)
{
    struct apply *apply = host->apply;
    apply->bundle = deploy->bundle;
    apply->config = system_config(host->system);
    apply->versions = (struct machine_versions){0};
    if (!host->app_loaded) return apply_call(host, entry, apply_load, end);
    host_log(host, LOG_LEVEL_INFO,
             "switches to the app %016" PRIx64 " at index %" PRIu64
             ": commands and queries wait until that is done",
             bundle_name(deploy->bundle), entry->index);
    return apply_call(host, entry, run_upgrade, end);
}

enum error_code apply_deploy(struct host *host, const struct raft_entry *entry)
{
    const struct system *system = host->system;
    struct payload deploy;
    if (!read_payload(entry->payload.bytes, &deploy)) return apply_unknown(host, entry);
    if (skip_due(host, entry->index)) return reject_skipped(host);
    if (!system->initialised)
        return apply_reject(
            host, ERROR_CONFLICT,
            "the cluster has no app yet: its first one comes with the nodes' start");
    if (host->app_loaded && slice_equal(deploy.bundle, system_bundle(system))) {
        write_reply(host, NULL);
        return ERROR_OK;
    }
    if (!deploy.any && deploy.replaces != system->app_hash)
        return apply_reject(host, ERROR_CONFLICT,
                            "it is meant to follow the app %016" PRIx64
                            ", and the cluster's is %016" PRIx64
                            ": look at what that changed, and deploy again",
                            deploy.replaces, system->app_hash);
    if (restore_is_staged(host))
        return apply_reject(host, ERROR_CONFLICT,
                            "a backup is being restored: wait until it is done, or give it up with "
                            "`moonclave restore --abort`");
    return begin(host, entry, &deploy);
}

bool deploying(const struct host *host)
{
    return applying_long(host) && host->apply->entry.type == RAFT_DEPLOY &&
           host->apply->bundle.size > 0;
}
