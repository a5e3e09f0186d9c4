/*
 * Proposes DEPLOY entries, which replace the app at the same index on all nodes
 * (replicated/replica/app.c). A request with `first` gives a waiting cluster its first app, and
 * becomes an INIT entry instead.
 *
 * Releases of SQLite could disagree about the app's SELECTs, and releases of Moonclave about why
 * an app does not load. So the leader checks both before it proposes. It also lets the members try
 * the app first (requests/trial.c).
 */
#include "node/host/entries/internal.h"

#include "node/host/core/peers.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define LAST_COMMANDS_BYTES (4u << 20)

/* ---- the first app ---- */

/* Returns the memory of the node that has the least, or 0 if none is known. Every node holds all
 * data in memory, so that node decides the limits of a new cluster. */
static uint64_t smallest_memory(const struct host *host)
{
    uint64_t smallest = host->memory_bytes;
    for (size_t i = 0; i < host->member_count; i++) {
        uint64_t bytes = host->members[i].info.memory_bytes;
        if (bytes != 0 && (smallest == 0 || bytes < smallest)) smallest = bytes;
    }
    return smallest;
}

void deploy_write_init(struct host *host, struct slice bundle, bool is_requested,
                       struct buffer *out)
{
    struct init_payload init = {
        .bundle = bundle,
        .config = buffer_slice(&host->config),
        .settings = host->settings,
        .is_requested = is_requested,
    };
    init.settings.level = level_initial(host);
    settings_fit_cluster(&init.settings, &host->sources, smallest_memory(host));
    init_payload_encode(&init, out);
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

static bool read_asked(struct slice arguments, struct deploy_payload *deploy)
{
    struct slice value;
    struct mp_item item = {.type = MP_NIL};
    if (!mp_get_string(arguments, "bundle", &deploy->bundle) || deploy->bundle.size == 0)
        return false;
    if (mp_map_get(arguments, "replaces", &value))
        mp_read(&(struct mp_reader){value.data, value.data + value.size}, &item);
    deploy_read_flags(arguments, deploy);
    deploy->any = item.type == MP_NIL;
    return deploy->any || read_hash(item, &deploy->replaces);
}

bool await_app_check(struct host *host, struct waiter *waiter)
{
    if (host->ports.check_app == NULL || waiter->checked) return false;
    struct slice action, arguments = {0}, config;
    (void)admin_request_read(waiter, &action, &arguments);
    /* A backup's app is also tried by a cluster that has no app yet. */
    const bool may_check = host->replica.system.initialised || host_awaits_app(host) ||
                           mp_get_string(arguments, "config", &config);
    if (!may_check || host->replica.applied_term != host->term) {
        answer_suspend(host, waiter,
                       retry_at(host)); /* The level and the settings may be outdated. */
    } else {
        waiter_move(&host->waiters, waiter, WAITER_LONG);
        waiter_wake_at(&host->waiters, waiter, waiter->deadline_us);
    }
    return true;
}

/* Returns true if the request may go on, and otherwise suspends or rejects it. A rollback restores
 * the hash in `replaces`, but not the app's index. The entry need not carry that index, because it
 * can only be committed after exactly the entries that this leader has. */
static bool check_replaced_index(struct host *host, struct waiter *waiter, struct slice arguments,
                                 bool changes_nothing)
{
    const raft_index running = host->replica.system.app_index;
    uint64_t expected;
    struct error error;
    if (!admin_argument(arguments, "replaces_index", &(struct slice){0})) return true;
    if (!mp_get_u64(arguments, "replaces_index", &expected)) {
        answer_error(host, waiter, ERROR_BAD_REQUEST,
                     "`replaces_index` is the index of the running app, as in the status");
        return false;
    }

    if (!app_is_settled(host)) {
        answer_suspend(host, waiter, retry_at(host));
        return false;
    }

    if (expected == running || changes_nothing) return true;
    error_set(&error, ERROR_CONFLICT,
              "it is meant to follow the app of index %" PRIu64
              ", but there was a deploy, a rollback or a restore at index %" PRIu64,
              expected, running);
    answer_error(host, waiter, error.code, error.text);
    return false;
}

/* Returns why the request does not fit the cluster's having an app or not, or null. The replica
 * decides again, because another entry may come first. */
static const char *find_conflict(const struct host *host, struct slice arguments)
{
    if (mp_is_true(arguments, "first"))
        return host->replica.system.initialised ? "the cluster has an app already" : NULL;
    return host_awaits_app(host) && !mp_is_true(arguments, "trial_only") ? HOST_AWAITS_APP : NULL;
}

void deploy_propose(struct host *host, struct waiter *waiter, struct slice arguments)
{
    struct deploy_payload deploy;
    if (!read_asked(arguments, &deploy)) {
        answer_error(host, waiter, ERROR_BAD_REQUEST,
                     "`bundle` is the new version's files as bytes (`moonclave deploy` makes "
                     "them), and `replaces` the "
                     "hash of the one it follows, 16 hexadecimal digits as in the status");
        return;
    }

    struct slice config;
    if (admin_argument(arguments, "config", &config) &&
        !(mp_get_string(arguments, "config", &config) && mp_is_true(arguments, "trial_only"))) {
        answer_error(host, waiter, ERROR_BAD_REQUEST,
                     "`config` is the app's config as bytes of msgpack, and needs `trial_only`");
        return;
    }

    const bool follows_app = !deploy.any || deploy.rollback || deploy.drop_dormant;
    if (follows_app && mp_is_true(arguments, "first")) {
        answer_error(host, waiter, ERROR_BAD_REQUEST,
                     "`first` is for a cluster without an app, so it takes no `replaces`, "
                     "`rollback` or `drop_dormant`");
        return;
    }

    const char *conflict = find_conflict(host, arguments);
    if (conflict != NULL) {
        answer_error(host, waiter, ERROR_CONFLICT, conflict);
        return;
    }

    /* A repeated request must get the reply of the first, whatever a check would find now. */
    const bool repeats = host->replica.app_loaded && !mp_is_true(arguments, "trial_only") &&
                         slice_equal(deploy.bundle, system_bundle(&host->replica.system));
    if (!check_replaced_index(host, waiter, arguments, repeats && !deploy.drop_dormant)) return;
    if (!repeats && await_app_check(host, waiter)) return;
    if (mp_is_true(arguments, "trial_only")) {
        answer_error(host, waiter, ERROR_BAD_REQUEST, "a simulated node cannot try an app");
        return;
    }

    const bool is_first = mp_is_true(arguments, "first");
    if (is_first)
        deploy_write_init(host, deploy.bundle, true, scratch_clear(host));
    else
        deploy_payload_encode(&deploy, scratch_clear(host));

    /* `moonclave deploy` repeats its request when the leader exits, as it does for a skip. */
    if (skip_was_recent(host, buffer_slice(&host->scratch)))
        answer_error(host, waiter, ERROR_COMMAND_FAILED,
                     "an operator has just had this deploy skipped: correct the app, or deploy it "
                     "again in a minute");
    else
        propose_for(host, waiter, is_first ? RAFT_INIT : RAFT_DEPLOY, buffer_slice(&host->scratch));
}

void host_bundles(const struct host *host, struct buffer *out)
{
    const struct system *system = &host->replica.system;
    struct mp_map map = mp_map_begin(out);
    mp_put_hex(&map, "hash", system->app_hash);
    mp_put_u64(&map, "index", system->app_index);
    if (system_inexact(system).size > 0)
        mp_write_string(mp_put(&map, "inexact"), system_inexact(system));
    if (system_previous(system).size > 0)
        mp_write_string(mp_put(&map, "previous"), system_previous(system));
    if (system->initialised && system->restored_index == system->app_index)
        mp_put_boolean(&map, "restored", true);
    mp_write_string(mp_put(&map, "running"), system_bundle(system));
    if (system->initialised) mp_put_u64(&map, "time_ms", system_app_entry(system).time_ms);
}

raft_index host_app_index(const struct host *host)
{
    return host->replica.system.app_index;
}

/* The chunks of a restore replace nothing, and their upload may take long. */
bool app_may_change(const struct host *host)
{
    if (host->replica.applied_term != host->term) return true;
    if (app_is_settled(host)) return false;
    for (raft_index index = host->batch->app_index; index > host->replica.applied; index--) {
        const struct raft_entry *entry = raft_entry_at(host->raft, index);
        struct restore_payload restore;
        if (entry == NULL || entry->type == RAFT_DEPLOY) return true;
        if (entry->type == RAFT_RESTORE && restore_payload_decode(entry->payload.bytes, &restore) &&
            restore.step == RESTORE_COMMIT)
            return true;
    }
    return false;
}

bool deploy_is_running(const struct host *host)
{
    return applying_long(host) && host->replica.call.kind == REPLICA_CALL_DEPLOY;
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
    raft_index first = host->replica.applied + 1;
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
        mp_write_u64(out, system_time_ms(&host->replica.system, entry->time_ms));
        mp_write_u64(out, entry->seed);
        mp_write_u64(out, entry->session);
        mp_write_raw(out, entry->payload.bytes);
        count--;
    }
}
