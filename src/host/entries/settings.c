/*
 * Settings that change while running (the action `config`), and a node's report of its settings.
 *
 * A node's own settings change on that node at once, and last until it restarts. Replicated
 * settings change through an entry of the log. The leader checks the change and proposes it, and
 * every node checks it again when it applies the entry, because another change may have come first.
 * That second check uses only the rules between replicated settings, so that all nodes make the
 * same decision. Conflicts with a node's own settings are checked earlier, by the node that was
 * asked and by the leader.
 *
 * A rejected change has no effect. An accepted change applies from the next entry on. Idle sessions
 * above a lowered limit are evicted when another session needs the capacity, a session drops the
 * replies above its window with its next command, and sessions that are idle for longer than a new
 * session_timeout_ms expire with the next entry. replica/sessions/idempotency.h describes the
 * effect of lower settings on idempotency keys. An app that has loaded once loads again at every
 * restore, even if its limits have become too small, and a state above a lowered state_bytes_max is
 * still restored from a snapshot.
 *
 * A node that encounters an unknown replicated setting stops, and names the setting. The leader
 * therefore proposes only settings that belong to the cluster's level.
 */
#include "host/entries/internal.h"

#include <inttypes.h>
#include <stdio.h>

void settings_begin(struct host *host, const struct setting_sources *sources)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    for (unsigned i = 0; i < count; i++) {
        bool given = settings_get(&host->settings, &rows[i]) != rows[i].initial;
        host->sources.of[i] = sources != NULL ? sources->of[i]
                              : given         ? SETTING_FLAG
                                              : SETTING_DEFAULT;
    }
}

const struct settings *host_settings(const struct host *host)
{
    return &host->settings;
}

/* Unchanged values are not logged. */
static void log_changes(struct host *host, const struct settings_change *change, raft_index index)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    for (unsigned i = 0; i < count; i++) {
        char before[SETTING_TEXT_MAX], after[SETTING_TEXT_MAX],
            from[48] = "until this node is restarted";
        uint64_t was = settings_get(&host->settings, &rows[i]),
                 is = settings_get(&change->values, &rows[i]);
        if (!change->named[i] || was == is) continue;
        if (index > 0) snprintf(from, sizeof from, "in the cluster, by index %" PRIu64, index);
        host_log(host, LOG_LEVEL_INFO, "%s is %s, was %s, %s", rows[i].name,
                 settings_format(&rows[i], is, after), settings_format(&rows[i], was, before),
                 from);
    }
}

/* Notifies the owner, and also the machine if replicated settings have changed. */
static void notify(struct host *host, bool replicated)
{
    if (replicated) host->epoch++;
    if (replicated && host->machine.configure != NULL)
        host->machine.configure(host->machine.context, &host->settings);
    if (host->ports.settings != NULL) host->ports.settings(host->ports.context, &host->settings);
}

void settings_change_own(struct host *host, const struct settings_change *change)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    log_changes(host, change, 0);
    settings_change_apply(change, &host->settings);
    for (unsigned i = 0; i < count; i++) {
        if (change->named[i] && rows[i].live) host->sources.of[i] = SETTING_CHANGED;
    }
    core_adjust(host);
    notify(host, false);
}

/* ---- replicated settings ---- */

static void warn_of_own(struct host *host, const struct error *error)
{
    host_log(host, LOG_LEVEL_WARN, "this node's settings conflict with the cluster's: %s",
             error->text);
}

/* The outcome is the same on every node, because it is part of the chain. */
enum error_code apply_settings(struct host *host, const struct raft_entry *entry)
{
    struct settings_change change;
    struct settings after = host->settings;
    struct error error;
    if (settings_payload_decode(entry->payload.bytes, &change, &error) != ERROR_OK) {
        host_fail(host, error.code, "entry %" PRIu64 ": %s", entry->index, error.text);
        return error.code;
    }
    if (!host->system->initialised)
        return apply_reject(host, ERROR_UNAVAILABLE, "%s", error_help(ERROR_UNAVAILABLE));
    settings_change_apply(&change, &after);
    if (settings_check_change(&host->settings, &after, true, &error) != ERROR_OK)
        return apply_reject(host, ERROR_CONFLICT,
                            "another change came first, and together they are unsafe");
    if (change.revoked.size > 0)
        host_log(host, LOG_LEVEL_INFO, "tokens of %.*s are revoked, by index %" PRIu64,
                 SLICE_PRINTF(change.revoked), entry->index);
    settings_change_replicated(host, &change, entry->index);
    return apply_done(host, "index", entry->index);
}

void settings_change_replicated(struct host *host, const struct settings_change *change,
                                raft_index index)
{
    struct settings after = host->settings;
    struct error error;
    settings_change_apply(change, &after);
    log_changes(host, change, index);
    if (settings_check_change(&host->settings, &after, false, &error) != ERROR_OK)
        warn_of_own(host, &error);
    system_apply_settings(host->system, change, index);
    host->settings = after;
    notify(host, true);
}

void settings_adopt(struct host *host, const struct settings *cluster)
{
    settings_copy_scope(&host->settings, cluster, SETTING_REPLICATED);
    notify(host, true);
}

/* The host calls this once the node has caught up, because until then it may have outdated values
 * of the cluster's settings. */
void settings_compare(struct host *host)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    struct error error;
    host->settings_compared = true;
    for (unsigned i = 0; i < count; i++) {
        char own[SETTING_TEXT_MAX], cluster[SETTING_TEXT_MAX];
        uint64_t given = settings_get(&host->started, &rows[i]),
                 value = settings_get(&host->settings, &rows[i]);
        if (rows[i].scope != SETTING_REPLICATED || host->sources.of[i] == SETTING_DEFAULT ||
            given == value)
            continue;
        host_log(host, LOG_LEVEL_WARN,
                 "this node was started with %s=%s, the cluster has %s: the cluster's counts "
                 "(`moonclave config set` "
                 "changes it)",
                 rows[i].name, settings_format(&rows[i], given, own),
                 settings_format(&rows[i], value, cluster));
    }
    if (settings_check(&host->started, NULL) == ERROR_OK &&
        settings_check(&host->settings, &error) != ERROR_OK)
        warn_of_own(host, &error);
}

bool host_revoked(const struct host *host, const char *name)
{
    return system_revoked(host->system, name);
}

/* ---- the report of a node ---- */

/* Before INIT the replicated settings are those that this node would propose. */
static enum setting_source source_of(const struct host *host, const struct setting_row *row,
                                     raft_index index)
{
    if (row->scope == SETTING_REPLICATED && host->system->initialised)
        return index > 0 ? SETTING_CHANGED : SETTING_CLUSTER;
    return host->sources.of[settings_index(row)];
}

static void write_setting(const struct host *host, const struct setting_row *row,
                          struct buffer *out)
{
    bool replicated = row->scope == SETTING_REPLICATED;
    unsigned row_index = settings_index(row);
    raft_index index = replicated ? system_setting_index(host->system, row->name) : 0;
    uint64_t started = settings_get(&host->started, row),
             value = settings_get(&host->settings, row);
    bool differs = replicated && host->sources.of[row_index] != SETTING_DEFAULT && started != value;
    const char *why = settings_why_fixed(row);
    const struct {
        const char *key;
        bool is;
        uint64_t number;
        const char *text;
    } fields[] = {
        {"default", true, row->initial, NULL},
        {"help", true, 0, row->help},
        {"index", index > 0, index, NULL},
        {"min", true, row->min, NULL},
        {"max", true, row->max, NULL},
        {"restart", why != NULL, 0, why},
        {"scope", true, 0, replicated ? "cluster" : "node"},
        {"source", true, 0, settings_source_name(source_of(host, row, index))},
        {"started_with", differs, started, NULL},
        {"unit", true, 0, row->unit},
        {"value", true, value, NULL},
    };
    struct mp_map map = mp_map_begin(out);
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++) {
        mp_put(&map, fields[i].key);
        if (!fields[i].is)
            mp_write_nil(out);
        else if (fields[i].text != NULL)
            mp_write_text(out, fields[i].text);
        else
            mp_write_u64(out, fields[i].number);
    }
    mp_put_boolean(&map, "experimental", row->stability == SETTING_EXPERIMENTAL);
}

void host_config(const struct host *host, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_put_u64(&map, "applied_index", host->applied);
    mp_put_text(&map, "id", host->identity.id);
    struct mp_map settings = mp_put_map(&map, "settings");
    for (const struct setting_row *row = settings_next_by_name(""); row != NULL;
         row = settings_next_by_name(row->name))
        write_setting(host, row, mp_put(&settings, row->name));
}
