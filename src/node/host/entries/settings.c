/*
 * Settings that change while running (the action `config`), and a node's report of its settings.
 *
 * A node's own settings change on that node at once, and last until it restarts. Replicated
 * settings change through an entry of the log, and host->settings has a copy of the replica's. The
 * replica checks only the rules between replicated settings (replicated/replica/cluster.c).
 * Conflicts with a node's own settings are checked earlier, by the node that was asked and by the
 * leader.
 *
 * A node that encounters an unknown replicated setting stops, and names the setting. The leader
 * therefore proposes only settings that belong to the cluster's level.
 */
#include "node/host/entries/internal.h"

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

/* Logs the settings that differ in `after`. `index` is the entry that changes them, or 0. */
static void log_changes(struct host *host, const struct settings *after, raft_index index)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    for (unsigned i = 0; i < count; i++) {
        char was_text[SETTING_TEXT_MAX], is_text[SETTING_TEXT_MAX],
            from[48] = "until this node is restarted";
        uint64_t was = settings_get(&host->settings, &rows[i]), is = settings_get(after, &rows[i]);
        if (was == is) continue;
        if (index > 0) snprintf(from, sizeof from, "in the cluster, by index %" PRIu64, index);
        host_log(host, LOG_LEVEL_INFO, "%s is %s, was %s, %s", rows[i].name,
                 settings_format(&rows[i], is, is_text), settings_format(&rows[i], was, was_text),
                 from);
    }
}

static void set_settings(struct host *host, const struct settings *settings)
{
    host->settings = *settings;
    if (host->ports.settings != NULL) host->ports.settings(host->ports.context, &host->settings);
}

void settings_change_own(struct host *host, const struct settings_change *change)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    struct settings after = host->settings;
    settings_change_apply(change, &after);
    log_changes(host, &after, 0);
    for (unsigned i = 0; i < count; i++) {
        if (change->named[i] && rows[i].live) host->sources.of[i] = SETTING_CHANGED;
    }
    set_settings(host, &after);
    core_adjust(host);
}

/* ---- replicated settings ---- */

static void warn_of_own(struct host *host, const struct error *error)
{
    host_log(host, LOG_LEVEL_WARN, "this node's settings conflict with the cluster's: %s",
             error->text);
}

static struct settings with_replicated(const struct host *host)
{
    struct settings settings = host->settings;
    settings_copy_scope(&settings, &host->replica.settings, SETTING_REPLICATED);
    return settings;
}

void settings_on_adopted(struct host *host)
{
    const struct settings after = with_replicated(host);
    set_settings(host, &after);
}

void settings_on_changed(struct host *host, raft_index index)
{
    const struct settings after = with_replicated(host);
    struct error error;
    log_changes(host, &after, index);
    if (settings_check_change(&host->settings, &after, false, &error) != ERROR_OK)
        warn_of_own(host, &error);
    set_settings(host, &after);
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
    return system_revoked(&host->replica.system, name);
}

/* ---- the report of a node ---- */

/* Before INIT the replicated settings are those that this node would propose. */
static enum setting_source source_of(const struct host *host, const struct setting_row *row,
                                     raft_index index)
{
    if (row->scope == SETTING_REPLICATED && host->replica.system.initialised)
        return index > 0 ? SETTING_CHANGED : SETTING_CLUSTER;
    return host->sources.of[settings_index(row)];
}

static void write_setting(const struct host *host, const struct setting_row *row,
                          struct buffer *out)
{
    bool replicated = row->scope == SETTING_REPLICATED;
    unsigned row_index = settings_index(row);
    raft_index index = replicated ? system_setting_index(&host->replica.system, row->name) : 0;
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
    mp_put_u64(&map, "applied_index", host->replica.applied);
    mp_put_text(&map, "id", host->identity.id);
    struct mp_map settings = mp_put_map(&map, "settings");
    for (const struct setting_row *row = settings_next_by_name(""); row != NULL;
         row = settings_next_by_name(row->name))
        write_setting(host, row, mp_put(&settings, row->name));
}
