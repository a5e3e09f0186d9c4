/* The system tree (see system.h). The time and the chain change with every entry, so they are kept
 * outside the tree, and only system_seal writes them into it. */
#include "replicated/replica/system.h"

#include "base/hash.h"
#include "base/msgpack/mp.h"
#include "replicated/replica/offsets.h"

#include <assert.h>
#include <string.h>

/* ---- payloads ---- */

/* The keys are written in sorted order, as canonical msgpack requires. */
void settings_payload_encode(const struct settings_change *change, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    if (change->revoked.size > 0) mp_write_string(mp_put(&map, "revoked"), change->revoked);
    for (const struct setting_row *row = settings_next_by_name(""); row != NULL;
         row = settings_next_by_name(row->name)) {
        if (!change->named[settings_index(row)]) continue;
        assert(row->scope == SETTING_REPLICATED);
        mp_put_u64(&map, row->name, settings_get(&change->values, row));
    }
}

void init_payload_encode(const struct init_payload *init, struct buffer *out)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    struct settings_change written = {.values = init->settings};
    for (unsigned i = 0; i < count; i++)
        written.named[i] = rows[i].scope == SETTING_REPLICATED &&
                           settings_level(&rows[i]) <= init->settings.level &&
                           settings_get(&init->settings, &rows[i]) != rows[i].initial;
    struct mp_map map = mp_map_begin(out);
    mp_write_string(mp_put(&map, "bundle"), init->bundle);
    if (init->config.size > 0)
        mp_write_raw(mp_put(&map, "config"), init->config);
    else
        mp_write_nil(mp_put(&map, "config"));
    mp_put_u64(&map, "level", init->settings.level);
    if (init->is_requested) mp_put_boolean(&map, "requested", true);
    settings_payload_encode(&written, mp_put(&map, "settings"));
}

static enum error_code add_setting(struct settings_change *change, struct slice name,
                                   uint64_t value, struct error *error)
{
    char text[64] = "";
    if (name.size < sizeof text) memcpy(text, name.data, name.size);
    const struct setting_row *row = settings_find(text);
    bool known = row != NULL && row->scope == SETTING_REPLICATED;
    if (!known || settings_set(&change->values, text, value, NULL) != ERROR_OK)
        return error_set(error, ERROR_VERSION,
                         "the cluster has a setting that this program does not know: %.*s",
                         SLICE_PRINTF(name));
    change->count += !change->named[settings_index(row)];
    change->named[settings_index(row)] = true;
    return ERROR_OK;
}

enum error_code settings_payload_decode(struct slice bytes, struct settings_change *change,
                                        struct error *error)
{
    static const struct mp_limits limits = {.depth = 2, .elements = 1024, .bytes = SIZE_MAX};
    struct mp_reader reader = mp_reader_of(bytes);
    uint32_t count = 0;
    *change = (struct settings_change){0};
    if (mp_check(bytes, &limits, error) != ERROR_OK || !mp_read_map(&reader, &count))
        return error_set(error, ERROR_CORRUPT, "the change of settings is not readable");

    for (uint32_t i = 0; i < count; i++) {
        struct slice name;
        uint64_t value;
        bool named = mp_read_string(&reader, &name);
        if (named && slice_is(name, "revoked") && mp_read_string(&reader, &change->revoked))
            continue;
        if (!named || !mp_read_u64(&reader, &value))
            return error_set(error, ERROR_CORRUPT, "the change of settings is not readable");
        if (add_setting(change, name, value, error) != ERROR_OK) return error->code;
    }
    return ERROR_OK;
}

/* A setting that is not given has its default, as on every node. */
static void take_settings(struct settings *settings, const struct settings_change *given,
                          uint64_t level)
{
    struct settings cluster;
    settings_init(&cluster);
    cluster.level = level;
    settings_change_apply(given, &cluster);
    *settings = (struct settings){0};
    settings_copy_scope(settings, &cluster, SETTING_REPLICATED);
}

enum error_code init_payload_decode(struct slice bytes, uint32_t level_min, uint32_t level_max,
                                    struct init_payload *init, struct error *error)
{
    static const struct mp_limits limits = {
        .depth = VALUE_DEPTH_MAX + 2, .elements = UINT32_MAX, .bytes = SIZE_MAX};
    struct slice settings = {0};
    struct settings_change given;
    uint64_t level = 0;
    if (mp_check(bytes, &limits, error) != ERROR_OK || !mp_get_u64(bytes, "level", &level))
        return error_set(error, ERROR_CORRUPT, "the app's first entry is not readable");
    if (level_check(level, level_min, level_max, "the log begins at", error) != ERROR_OK)
        return ERROR_VERSION;
    if (!mp_map_get(bytes, "config", &init->config) || !mp_map_get(bytes, "settings", &settings) ||
        !mp_get_string(bytes, "bundle", &init->bundle))
        return error_set(error, ERROR_CORRUPT, "the app's first entry lacks a part");
    if (settings_payload_decode(settings, &given, error) != ERROR_OK) return error->code;
    take_settings(&init->settings, &given, level);
    init->is_requested = mp_is_true(bytes, "requested");
    return ERROR_OK;
}

/* ---- the tree ---- */

static void put(struct system *system, struct state_table *table, const char *key,
                struct state_value value)
{
    bool fits = state_put(system->tree, table, state_key_text(key), value);
    assert(fits); /* two levels deep */
}

/* Returns the table `name` of the root; null if there is none. */
static struct state_table *find_table(const struct system *system, const char *name)
{
    return state_get_table(state_root(system->tree), state_key_text(name));
}

/* Returns the table `name` of the root, and creates it if there is none. A transaction must be
 * open. */
static struct state_table *need_table(struct system *system, const char *name)
{
    struct state_table *table = find_table(system, name);
    return table != NULL
               ? table
               : state_make_table(system->tree, state_root(system->tree), state_key_text(name));
}

static const struct {
    const char *name;
    size_t offset;
} entry_fields[] = {
    {"fence_offset", offsetof(struct machine_entry, fence_offset)},
    {"index", offsetof(struct machine_entry, index)},
    {"seed", offsetof(struct machine_entry, seed)},
    {"sequence", offsetof(struct machine_entry, sequence)},
    {"session", offsetof(struct machine_entry, session)},
    {"term", offsetof(struct machine_entry, term)},
    {"time_ms", offsetof(struct machine_entry, time_ms)},
};
#define ENTRY_FIELDS (sizeof entry_fields / sizeof *entry_fields)

static void put_entry(struct system *system, struct state_table *table,
                      const struct machine_entry *entry)
{
    struct state_table *fields = state_make_table(system->tree, table, state_key_text("entry"));
    for (size_t i = 0; i < ENTRY_FIELDS; i++) {
        uint64_t value;
        memcpy(&value, (const char *)entry + entry_fields[i].offset, sizeof value);
        put(system, fields, entry_fields[i].name, state_integer((int64_t)value));
    }
}

static bool get_u64_of(const struct state_table *table, const char *key, uint64_t *value)
{
    struct state_value found = state_get(table, state_key_text(key));
    if (found.type != STATE_INTEGER) return false;
    *value = (uint64_t)found.integer;
    return true;
}

void system_init(struct system *system)
{
    memset(system, 0, sizeof *system);
    system->tree = state_new();
    sessions_init(&system->sessions);
}

void system_deinit(struct system *system)
{
    state_free(system->tree);
    sessions_deinit(&system->sessions);
    memset(system, 0, sizeof *system);
}

/* Does nothing for a setting that is not replicated. A default is not stored, so that the tree and
 * its hash are the same in a program that does not know the setting. */
static void put_setting(struct system *system, struct state_table *table,
                        const struct settings *settings, const struct setting_row *row)
{
    if (row->scope != SETTING_REPLICATED) return;
    uint64_t value = settings_get(settings, row);
    put(system, table, row->name,
        value == row->initial ? state_nil() : state_integer((int64_t)value));
}

static void put_bundle(struct system *system, struct state_table *app, struct slice bundle)
{
    system->app_hash = bundle_name(bundle);
    put(system, app, "bundle", state_string(bundle));
    put(system, app, "hash", state_integer((int64_t)system->app_hash));
}

static void put_app(struct system *system, struct state_table *app,
                    const struct machine_entry *entry, struct slice bundle)
{
    system->app_index = entry->index;
    system->entry = *entry;
    put_bundle(system, app, bundle);
    put(system, app, "index", state_integer((int64_t)entry->index));
    put_entry(system, app, entry);
}

bool system_apply_init(struct system *system, const struct machine_entry *entry,
                       const struct init_payload *init)
{
    if (system->initialised) return false;
    system->initialised = true;
    system->session_offset = session_offset_of(entry->seed);
    state_begin(system->tree);
    struct state_table *root = state_root(system->tree);
    struct state_table *app = state_make_table(system->tree, root, state_key_text("app"));
    put(system, app, "config", state_string(init->config));
    put_app(system, app, entry, init->bundle);
    state_commit(system->tree);
    system_set_settings(system, &init->settings);
    system_set_level(system, init->settings.level, 0);
    return true;
}

void system_set_settings(struct system *system, const struct settings *settings)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    state_begin(system->tree);
    struct state_table *table = need_table(system, "settings");
    for (unsigned i = 0; i < count; i++)
        put_setting(system, table, settings, &rows[i]);
    state_commit(system->tree);
}

void system_set_level(struct system *system, uint64_t level, raft_index index)
{
    assert(level > system->level);
    system->level = level;
    system->level_index = index;
    state_begin(system->tree);
    put(system, state_root(system->tree), "level", state_integer((int64_t)level));
    put(system, state_root(system->tree), "level_index", state_integer((int64_t)index));
    state_commit(system->tree);
}

void system_deploy(struct system *system, const struct machine_entry *entry, struct slice bundle)
{
    struct state_table *app = find_table(system, "app");
    state_begin(system->tree);
    put(system, app, "failed", state_nil());
    put_app(system, app, entry, bundle);
    state_commit(system->tree);
}

void system_set_previous(struct system *system, bool keeps)
{
    struct buffer bundle = {0}; /* The write may move the original. */
    buffer_append_slice(&bundle, system_bundle(system));
    state_begin(system->tree);
    put(system, find_table(system, "app"), "previous",
        keeps ? state_string(buffer_slice(&bundle)) : state_nil());
    state_commit(system->tree);
    buffer_deinit(&bundle);
}

void system_set_inexact(struct system *system, struct slice record)
{
    state_begin(system->tree);
    put(system, find_table(system, "app"), "inexact",
        record.size > 0 ? state_string(record) : state_nil());
    state_commit(system->tree);
}

void system_set_version(struct system *system, int64_t version)
{
    state_begin(system->tree);
    put(system, find_table(system, "app"), "version",
        version != 0 ? state_integer(version) : state_nil());
    state_commit(system->tree);
}

int64_t system_version(const struct system *system)
{
    const struct state_value value =
        state_get(find_table(system, "app"), state_key_text("version"));
    return value.type == STATE_INTEGER ? value.integer : 0;
}

void system_substitute_app(struct system *system, struct slice bundle)
{
    struct state_table *app = find_table(system, "app");
    state_begin(system->tree);
    put_bundle(system, app, bundle);
    put(system, app, "previous", state_nil());
    state_commit(system->tree);
}

static struct slice optional_app_string(const struct system *system, const char *key)
{
    const struct state_table *app = find_table(system, "app");
    const struct state_value value = app ? state_get(app, state_key_text(key)) : state_nil();
    return value.type == STATE_STRING ? value.string : (struct slice){0};
}

struct slice system_previous(const struct system *system)
{
    return optional_app_string(system, "previous");
}

struct slice system_inexact(const struct system *system)
{
    return optional_app_string(system, "inexact");
}

static void revoke(struct system *system, struct state_key name, raft_index index)
{
    bool fits =
        state_put(system->tree, need_table(system, "revoked"), name, state_integer((int64_t)index));
    assert(fits); /* two levels deep */
}

void system_apply_settings(struct system *system, const struct settings_change *change,
                           raft_index index)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    struct state_table *settings = find_table(system, "settings");
    assert(settings != NULL);
    state_begin(system->tree);
    struct state_table *changed = need_table(system, "changed");
    for (unsigned i = 0; i < count; i++) {
        if (!change->named[i]) continue;
        put_setting(system, settings, &change->values, &rows[i]);
        put(system, changed, rows[i].name, state_integer((int64_t)index));
    }
    if (change->revoked.size > 0) revoke(system, state_key_string(change->revoked), index);
    state_commit(system->tree);
}

bool system_revoked(const struct system *system, const char *name)
{
    const struct state_table *revoked = find_table(system, "revoked");
    return revoked != NULL && state_get(revoked, state_key_text(name)).type == STATE_INTEGER;
}

raft_index system_setting_index(const struct system *system, const char *name)
{
    const struct state_table *changed = find_table(system, "changed");
    uint64_t index;
    return changed != NULL && get_u64_of(changed, name, &index) ? index : 0;
}

void system_replace(struct system *system, struct system *other, const struct machine_entry *entry,
                    uint64_t id)
{
    struct state_table *root = state_root(system->tree), *from = state_root(other->tree);
    state_begin(system->tree);
    put(system, root, "app",
        state_of_table(state_copy(state_get_table(from, state_key_text("app")))));
    put(system, state_get_table(root, state_key_text("app")), "index",
        state_integer((int64_t)entry->index));

    /* A new cluster with the old secret would otherwise accept the backup's revoked names again. */
    const struct state_table *revoked = state_get_table(from, state_key_text("revoked"));
    if (revoked != NULL) {
        struct state_cursor cursor;
        struct state_key name;
        state_scan(&cursor, revoked, &(struct state_range){0});
        while (state_scan_next(&cursor, &name, &(struct state_value){0}))
            revoke(system, name, entry->index);
    }

    struct state_table *restored = state_make_table(system->tree, root, state_key_text("restored"));
    put(system, restored, "id", state_integer((int64_t)id));
    put(system, restored, "index", state_integer((int64_t)entry->index));
    state_commit(system->tree);

    if (!system->initialised) system->session_offset = session_offset_of(entry->seed);
    system->initialised = true;
    system->fence_offset = entry->fence_offset;
    system->downtime_ms = other->downtime_ms; /* The backup's state refers to it. */
    system->app_hash = other->app_hash;
    system->app_index = system->restored_index = entry->index;
    system->restored_id = id;
    system->entry = *entry;

    /* The backup's idempotency keys are adopted, because their effects are in its state. */
    struct sessions before = system->sessions;
    system->sessions = other->sessions;
    other->sessions = before;
    sessions_end_all(&system->sessions, &before);
    system->sessions.clock_ms =
        system_time_ms(other, system->sessions.clock_ms) + system->rewind_ms;
}

static struct slice app_string(const struct system *system, const char *key)
{
    const struct state_table *app = find_table(system, "app");
    if (app == NULL) return slice_of(NULL, 0);
    struct state_value value = state_get(app, state_key_text(key));
    assert(value.type == STATE_STRING);
    return value.string;
}

struct slice system_bundle(const struct system *system)
{
    return app_string(system, "bundle");
}

struct slice system_config(const struct system *system)
{
    return app_string(system, "config");
}

/* Before INIT there are no replicated settings and no sessions. */
void system_advance(struct system *system, const struct settings *settings, uint64_t time_ms)
{
    if (time_ms > system->clock_ms) system->clock_ms = time_ms;
    system->sessions.rewind_ms = system->rewind_ms;
    if (system->initialised) sessions_advance(&system->sessions, settings, system->clock_ms);
}

void system_rewind(struct system *system, uint64_t rewind_ms)
{
    system->rewind_ms = rewind_ms;
    state_begin(system->tree);
    put(system, state_root(system->tree), "rewind_ms", state_integer((int64_t)rewind_ms));
    state_commit(system->tree);
}

void system_purge(struct system *system, raft_index index)
{
    system->purge_index = index;
    state_begin(system->tree);
    put(system, state_root(system->tree), "purge_index", state_integer((int64_t)index));
    state_commit(system->tree);
}

void system_set_import(struct system *system, raft_index index)
{
    system->import_index = index;
    state_begin(system->tree);
    put(system, state_root(system->tree), "import_index", state_integer((int64_t)index));
    state_commit(system->tree);
}

void system_recover(struct system *system, const struct raft_entry *entry)
{
    const struct history_end end = {system->fence_offset, entry->index, entry->term,
                                    system_now_ms(system)};
    uint64_t now_ms = system_time_ms(system, entry->time_ms);
    system->fence_offset = fence_offset_after(&end, now_ms > end.time_ms ? now_ms : end.time_ms);
    system->session_offset = session_offset_of(entry->seed);
    if (system->import_index != 0) system_set_import(system, 0);
}

void system_pass_fence(struct system *system, uint64_t fence)
{
    const struct history_end end = {.fence_offset = fence, .time_ms = system_now_ms(system)};
    const uint64_t offset = fence_offset_after(&end, end.time_ms);
    if (offset > system->fence_offset) system->fence_offset = offset;
}

void system_chain(struct system *system, raft_index index, enum error_code code, struct slice reply,
                  uint64_t state_hash)
{
    /* The other errors count only with their code, so that a release may reword them. */
    if (code != ERROR_OK && code != ERROR_REJECTED && code != ERROR_COMMAND_FAILED) reply.size = 0;
    uint8_t bytes[40];
    put_u64(bytes, index);
    put_u64(bytes + 8, code);
    put_u64(bytes + 16, hash_bytes(reply.data, reply.size));
    put_u64(bytes + 24, state_hash);
    put_u64(bytes + 32, sessions_hash(&system->sessions));
    system->chain = hash_seeded(bytes, sizeof bytes, system->chain);
}

void system_note_app_failure(struct system *system)
{
    state_begin(system->tree);
    put(system, find_table(system, "app"), "failed", state_boolean(true));
    state_commit(system->tree);
}

void system_note_skipped(struct system *system, raft_index index)
{
    state_begin(system->tree);
    struct state_table *skipped = need_table(system, "skipped");
    bool fits =
        state_put(system->tree, skipped, state_key_integer((int64_t)index), state_boolean(true));
    assert(fits); /* two levels deep */
    state_commit(system->tree);
}

bool system_has_skipped(const struct system *system, raft_index index)
{
    const struct state_table *skipped = find_table(system, "skipped");
    return skipped != NULL &&
           state_get(skipped, state_key_integer((int64_t)index)).type == STATE_BOOLEAN;
}

/* Only the newest incarnation of each id is kept, so the table grows with the number of ids. */
void system_note_learner(struct system *system, const char *id, uint64_t incarnation)
{
    state_begin(system->tree);
    put(system, need_table(system, "learners"), id, state_integer((int64_t)incarnation));
    state_commit(system->tree);
}

bool system_has_learner(const struct system *system, const char *id, uint64_t incarnation)
{
    const struct state_table *learners = find_table(system, "learners");
    uint64_t known;
    return learners != NULL && get_u64_of(learners, id, &known) && known == incarnation;
}

static void put_unless_zero(struct system *system, const char *key, uint64_t value)
{
    put(system, state_root(system->tree), key,
        value != 0 ? state_integer((int64_t)value) : state_nil());
}

uint64_t system_seal(struct system *system, uint64_t sessions)
{
    struct state_table *root = state_root(system->tree);
    state_begin(system->tree);
    put(system, root, "clock_ms", state_integer((int64_t)system->clock_ms));
    put(system, root, "chain", state_integer((int64_t)system->chain));
    put(system, root, "fence_offset", state_integer((int64_t)system->fence_offset));
    put(system, root, "session_offset", state_integer((int64_t)system->session_offset));
    put(system, root, "sessions", state_integer((int64_t)sessions));
    put_unless_zero(system, "downtime_ms", system->downtime_ms);
    put_unless_zero(system, "timers_from_ms", system->timers_from_ms);
    put_unless_zero(system, "timer_surcharge_ms", system->timer_surcharge_ms);
    put_entry(system, root, &system->entry);
    state_commit(system->tree);
    return state_hash(system->tree);
}

/* ---- reading a snapshot ---- */

static bool get_entry(const struct state_table *table, struct machine_entry *entry)
{
    const struct state_table *fields = state_get_table(table, state_key_text("entry"));
    if (fields == NULL || state_count(fields) != ENTRY_FIELDS) return false;
    for (size_t i = 0; i < ENTRY_FIELDS; i++) {
        uint64_t value;
        if (!get_u64_of(fields, entry_fields[i].name, &value)) return false;
        memcpy((char *)entry + entry_fields[i].offset, &value, sizeof value);
    }
    return true;
}

struct machine_entry system_app_entry(const struct system *system)
{
    struct machine_entry entry = {0};
    bool found = get_entry(find_table(system, "app"), &entry);
    assert(found);
    return entry;
}

static bool get_app(struct system *system, const struct state_table *app,
                    struct system_restored *restored)
{
    static const char error[] =
        "fsm.lua failed when the cluster was created, and the nodes logged the reason then";
    struct state_value failed = state_get(app, state_key_text("failed"));
    if (state_get(app, state_key_text("bundle")).type != STATE_STRING ||
        state_get(app, state_key_text("config")).type != STATE_STRING ||
        (failed.type != STATE_NIL && failed.type != STATE_BOOLEAN))
        return false;
    restored->app_error = failed.type != STATE_NIL ? slice_text(error) : (struct slice){0};
    return get_u64_of(app, "hash", &system->app_hash) &&
           get_u64_of(app, "index", &system->app_index) && get_entry(app, &restored->init);
}

/* The table `restored` is missing if nothing was ever restored. */
static bool get_restored(struct system *system, const struct state_table *root)
{
    const struct state_table *table = state_get_table(root, state_key_text("restored"));
    return table == NULL || (get_u64_of(table, "id", &system->restored_id) &&
                             get_u64_of(table, "index", &system->restored_index));
}

static enum error_code get_settings(const struct state_table *table, uint64_t level,
                                    struct settings *settings, struct error *error)
{
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    struct settings_change given = {0};
    state_scan(&cursor, table, &(struct state_range){0});
    while (state_scan_next(&cursor, &key, &value)) {
        if (!key.is_string || value.type != STATE_INTEGER)
            return error_set(error, ERROR_CORRUPT, "the replicated settings are not readable");
        if (add_setting(&given, key.string, (uint64_t)value.integer, error) != ERROR_OK)
            return error->code;
    }
    take_settings(settings, &given, level);
    return ERROR_OK;
}

enum error_code system_restored(struct system *system, bool reads_settings, uint32_t level_max,
                                struct system_restored *restored, struct error *error)
{
    const struct state_table *root = state_root(system->tree);
    const struct state_table *app = state_get_table(root, state_key_text("app"));
    const struct state_table *settings = state_get_table(root, state_key_text("settings"));

    if (!get_u64_of(root, "level", &system->level) || system->level == 0)
        return error_set(error, ERROR_CORRUPT, "its first tree has no level");
    if (system->level < LEVEL_1_0 || system->level > level_max)
        return level_check(system->level, level_oldest(), level_max, "it has", error);

    if (app == NULL || settings == NULL || !get_app(system, app, restored) ||
        !get_u64_of(root, "clock_ms", &system->clock_ms) ||
        !get_u64_of(root, "chain", &system->chain) ||
        !get_u64_of(root, "sessions", &restored->sessions) || !get_entry(root, &system->entry) ||
        !get_u64_of(root, "fence_offset", &system->fence_offset) ||
        !get_u64_of(root, "session_offset", &system->session_offset) || !get_restored(system, root))
        return error_set(error, ERROR_CORRUPT, "its first tree lacks a part");

    get_u64_of(root, "level_index", &system->level_index);
    get_u64_of(root, "rewind_ms", &system->rewind_ms);
    get_u64_of(root, "downtime_ms", &system->downtime_ms);
    get_u64_of(root, "timers_from_ms", &system->timers_from_ms);
    get_u64_of(root, "timer_surcharge_ms", &system->timer_surcharge_ms);
    get_u64_of(root, "import_index", &system->import_index);
    get_u64_of(root, "purge_index", &system->purge_index);

    system->initialised = true;
    if (!reads_settings) return ERROR_OK;
    return get_settings(settings, system->level, &restored->settings, error);
}

enum error_code system_feed(struct system *system, struct system_intake *intake, struct slice bytes,
                            size_t *used, struct error *error)
{
    enum error_code code = state_restore_feed(intake->tree, bytes, used, error);
    if (code != ERROR_OK || !state_restore_whole(intake->tree)) return code;
    struct state *tree = intake->sessions ? system->sessions.tree : system->tree;
    code = state_restore_finish(intake->tree, intake->hash, tree, error);
    if (code != ERROR_OK) return code;
    code = intake->sessions ? sessions_restored(&system->sessions, error)
                            : system_restored(system, intake->reads_settings, intake->level_max,
                                              &intake->restored, error);
    if (code != ERROR_OK) return code;
    state_restore_free(intake->tree);
    intake->tree = intake->sessions ? NULL : state_restore_begin(SYSTEM_DEPTH_MAX);
    intake->sessions = true;
    intake->hash = intake->restored.sessions;
    return ERROR_OK;
}

uint64_t bundle_name(struct slice bundle)
{
    static const struct mp_limits limits = {.depth = 4, .elements = 1 << 20, .bytes = SIZE_MAX};
    uint64_t hash = 0;
    if (mp_check(bundle, &limits, NULL) == ERROR_OK && mp_get_u64(bundle, "hash", &hash))
        return hash;
    return hash_bytes(bundle.data, bundle.size);
}
