/*
 * moonclave.replica: a host without Raft, disk or network, for `inspect replay` and `restore --to`.
 * It applies entries with the code of a running node, so sessions, settings, deploys and restores
 * have the same outcomes. Entries are bytes (raft/entry.h).
 *
 *   new() -> replica
 *   path_hash(parent, key) -> hash    Calls state_path_hash (state/state.h). No arguments stand for
 *                                     the root.
 *   replica:restore(meta, pieces)     Starts from a snapshot: its encoded meta, and a list of its
 *                                     bytes.
 *   replica:skip(entry)               Announces a SKIP, before the entry that it skips is applied.
 *   replica:apply(entry) -> outcome   Returns { code, answer, bytes (of the response), ran (the app
 *                                     was called), took_us, loaded (it brought an app), written =
 *                                     list of { path_hash, key }, timers = list of { answer, body =
 *                                     { name, argument }, code, due, late_ms, timer }, logged =
 *                                     list of the lines of log(...), changes = the bytes of its
 *                                     changes of SQL tables (rows/changes.h), schema = theirs
 *                                     before the entry, or nil, restored (as below) }
 *   replica:query(body) -> outcome    Takes [name, arguments] as msgpack. Returns { code, answer,
 *                                     logged, selects }.
 *   replica:upgrade(bundle) -> from, to, changes
 *       Switches to another app, and ignores later DEPLOYs. Needs an app.
 *   replica:follow_rows(read, base)
 *       Call it before each apply, query and upgrade. The function `read` (common/lookups.h) has
 *       the rows as of the index `base`. The replica keeps later changes in memory.
 *   replica:get(keys) -> value;  replica:hash() -> 16 hexadecimal digits
 *   replica:system() -> { bundle, chain, config }
 *       Returns the app, and the hash of all results so far (replica/system.h).
 *
 *   replica:advance(entries, last, before_ms, timed_after, folder, read) -> { index, time_ms,
 *   stopped, restored }
 *       Applies consecutive entries up to the index `last`. Those after the index `timed_after`
 *       must also be before that replicated time. Writes their rows to the tables.db in the folder.
 *       `stopped`: an entry is beyond these limits. `restored`: the entry at `index` has restored a
 *       backup with SQL tables, whose rows are not in the log. The entries read from that
 *       file. With the optional function `read` they ask that instead, and the file also gets
 *       their read records. Recorded hashes are then not checked.
 *   replica:check_hash(index, hash) -> boolean
 *       Raises an error if the state's hash after that entry was not this integer. Returns false if
 *       it cannot be compared, as when the entry is not among the recently applied ones.
 *   replica:ignore_hashes()           Turns off the checks of recorded hashes.
 *   replica:epoch() -> the value of ctx.epoch
 *   replica:schema() -> bytes
 *       Returns the schema of the SQL tables (rows/schema.h), or "".
 *   replica:write_rows(folder, changes)
 *       Makes these changes (rows/changes.h) in the tables.db in the folder, and gives that file
 *       the replica's position.
 *   replica:snapshot() -> { app, bytes, format_version, meta, time_ms }
 *       Takes a snapshot of the state. `app` is the hash of the bundle, and `meta` is encoded
 *       (raft/snapshot_meta.h).
 *
 * Errors are raised as { code, message }.
 */
#include "host/internal.h"

#include "base/format.h"
#include "bindings/common/fields.h"
#include "bindings/common/lookups.h"
#include "bindings/modules.h"
#include "raft/entry.h"
#include "raft/snapshot_meta.h"
#include "script/fsm/fsm.h"
#include "script/sandbox/budget.h"
#include "script/tree.h"
#include "script/values.h"
#include "state/state.h"
#include "store/sql/tables.h"

#define REPLICA "moonclave.replica"

struct replica {
    struct host *host;
    struct fsm *fsm;
    struct store_sql *tables; /* only during `advance` */
    struct error error;       /* the first one */
    struct buffer fired, logged;
    struct buffer configuration; /* the newest configuration, which `advance` updates */
    raft_index configuration_index;
    bool loaded, upgraded;
    struct buffer bundle; /* the app that `upgrade` has loaded, and the stamps that it used */
    struct machine_entry bundle_stamps;
};

/* ---- ports ---- */

static uint64_t processor_us(void *context)
{
    (void)context;
    return budget_clock_ns(CLOCK_THREAD_CPUTIME_ID) / 1000;
}

static void on_fatal(void *context, const struct error *error)
{
    struct replica *replica = context;
    if (replica->error.code == ERROR_OK) replica->error = *error;
}

static void on_loaded(void *context, struct slice bundle, struct slice config)
{
    (void)bundle, (void)config;
    ((struct replica *)context)->loaded = true;
}

static void on_fired(void *context, const struct machine_timer *timer, const struct reply *reply)
{
    struct replica *replica = context;
    struct mp_map map = mp_map_begin(&replica->fired);
    mp_write_raw(mp_put(&map, "answer"), reply->body);
    mp_write_raw(mp_put(&map, "body"), timer->body);
    mp_put_text(&map, "code", error_name(reply->code));
    mp_put_u64(&map, "due", timer->due_ms);
    mp_put_u64(&map, "late_ms", system_now_ms(replica->host->system) - timer->due_ms);
    mp_put_u64(&map, "timer", timer->id);
}

static void on_logged(void *context, const char *text)
{
    mp_write_text(context, text);
}

static void ignore_log(void *context, enum log_level level, const char *text)
{
    (void)context, (void)level, (void)text;
}

static void ignore_job(void *context, const struct host_snapshot_job *job)
{
    (void)context, (void)job;
}

/* ---- a replica ---- */

static int new_replica(lua_State *L)
{
    struct replica *replica = new_object(L, REPLICA, sizeof *replica, 1);
    const struct host_options options = {.identity = {.id = "replay", .incarnation = 1},
                                         .address = ""};
    const struct host_ports ports = {.context = replica,
                                     .now_us = processor_us,
                                     .fatal = on_fatal,
                                     .loaded = on_loaded,
                                     .fired = on_fired,
                                     .log = ignore_log,
                                     .snapshot = ignore_job};
    struct settings settings;
    struct machine machine;
    settings_init(&settings);
    replica->fsm = fsm_new(&settings, on_logged, &replica->logged);
    fsm_machine(replica->fsm, &machine);
    replica->host = host_new(&options, &settings, &ports, &machine);
    return 1;
}

static int free_replica(lua_State *L)
{
    struct replica *replica = luaL_checkudata(L, 1, REPLICA);
    host_free(replica->host);
    fsm_free(replica->fsm);
    buffer_deinit(&replica->fired);
    buffer_deinit(&replica->logged);
    buffer_deinit(&replica->configuration);
    buffer_deinit(&replica->bundle);
    return 0;
}

static struct replica *check_replica(lua_State *L)
{
    struct replica *replica = luaL_checkudata(L, 1, REPLICA);
    raise_if_failed(L, &replica->error);
    return replica;
}

static int restore(lua_State *L)
{
    struct replica *replica = check_replica(L);
    struct host *host = replica->host;
    struct raft_snapshot_meta meta;
    raft_snapshot_meta_decode(check_slice(L, 2), &meta, &replica->error);
    raise_if_failed(L, &replica->error);
    buffer_append_slice(&replica->configuration, meta.configuration);
    replica->configuration_index = meta.configuration_index;
    restore_begin(host, &meta);
    for (lua_Integer i = 1; host->restoring; i++) {
        struct host_snapshot_report report = {.token = host->restore->token};
        if (lua_geti(L, 3, i) != LUA_TNIL) report.bytes.bytes = check_slice(L, -1);
        restore_read(host, &report);
        raise_if_failed(L, &replica->error);
        lua_pop(L, 1);
    }
    return 0;
}

static struct raft_entry check_entry(lua_State *L)
{
    struct raft_entry entry;
    struct error error = {0};
    size_t size;
    raft_entry_decode(check_slice(L, 2), &entry, &size, &error);
    raise_if_failed(L, &error);
    return entry;
}

static int skip(lua_State *L)
{
    struct host *host = check_replica(L)->host;
    struct raft_entry entry = check_entry(L);
    skips_persisted(host, &(struct raft_persist){.entries = &entry, .entry_count = 1});
    host->committed = entry.index;
    return 0;
}

/* Pushes a msgpack value. Nil, and bytes that are not a value, become null. */
static void push_value(lua_State *L, struct slice bytes)
{
    struct mp_reader reader = mp_reader_of(bytes);
    if (bytes.size == 0 || !value_push_data(L, &reader)) lua_pushnil(L);
    if (!lua_isnil(L, -1)) return;
    lua_pop(L, 1);
    value_push_null(L);
}

/* Records a write in a buffer, because Lua must not collect garbage or raise an error inside a
 * commit. */
static void note_write(void *context, const struct state_table *table, const struct state_key *key)
{
    mp_write_array(context, key != NULL ? 2 : 1);
    mp_write_integer(context, (int64_t)state_table_path(table));
    if (key != NULL) tree_write_key(*key, context);
}

/* Sets a field to the list of the consecutive msgpack values in `values`, and frees that buffer. */
static void set_list(lua_State *L, const char *name, struct buffer *values)
{
    lua_newtable(L);
    for (struct mp_reader reader = mp_reader_of(buffer_slice(values)); value_push_data(L, &reader);)
        append_item(L);
    buffer_deinit(values);
    lua_setfield(L, -2, name);
}

static void check_follows(struct host *host, const struct raft_entry *entry)
{
    if (entry->index == host->applied + 1 && raft_entry_follows(entry, host->apply->log_chain))
        return;
    host_fail(host, ERROR_CORRUPT,
              "entry %" PRIu64 " does not continue the state at index %" PRIu64
              ": the backup is of another history, or the log is damaged",
              entry->index, host->applied);
}

static int follow_rows(lua_State *L)
{
    const struct host *host = check_replica(L)->host;
    const struct row_source file =
        check_row_source(L, 2, host->applied, (uint64_t)luaL_checkinteger(L, 3));
    host->machine.follow_rows(host->machine.context, &file);
    return 0;
}

static bool has_restored_rows(const struct host *host)
{
    return host->system->restored_index == host->applied && host->has_sql;
}

/* Loads the app of `upgrade` at the new level, as a node does with the cluster's app. */
static void reload_upgraded(struct replica *replica)
{
    const uint64_t level = replica->host->system->level;
    struct machine machine;
    struct error error;
    fsm_machine(replica->fsm, &machine);
    enum error_code code = machine.reload(machine.context, &replica->bundle_stamps,
                                          buffer_slice(&replica->bundle), level, &error);
    if (code != ERROR_OK)
        host_fail(replica->host, code, "the next app does not load at level %" PRIu64 ": %.400s",
                  level, error.text);
}

static int apply(lua_State *L)
{
    struct replica *replica = check_replica(L);
    struct host *host = replica->host;
    struct raft_entry entry = check_entry(L);
    struct buffer written = {0};
    const struct state_observer observer = {
        .wrote = note_write, .context = &written, .exact = true};
    check_follows(host, &entry);
    raise_if_failed(L, &replica->error);
    if (replica->upgraded && entry.type == RAFT_DEPLOY) entry.type = RAFT_NOOP;
    state_observe(fsm_state(replica->fsm), &observer);
    replica->loaded = false;
    buffer_clear(&replica->logged);
    value_push_bytes(L, fsm_schema(replica->fsm));
    uint64_t began_us = processor_us(NULL);
    enum error_code code = apply_whole(host, &entry);
    if (replica->upgraded && entry.type == RAFT_LEVEL && code == ERROR_OK) reload_upgraded(replica);
    uint64_t took_us = processor_us(NULL) - began_us;
    state_observe(fsm_state(replica->fsm), NULL);
    lua_createtable(L, 0, 7);
    lua_insert(L, -2);
    lua_setfield(L, -2, "schema");
    set_slice(L, "changes", host->machine.changes(replica->fsm, entry.index));
    set_boolean(L, "restored", has_restored_rows(host));
    set_list(L, "written", &written);
    set_list(L, "timers", &replica->fired);
    set_list(L, "logged", &replica->logged);
    raise_if_failed(L, &replica->error);
    while (host->staged->sweeps)
        restore_sweep(host);
    set_text(L, "code", error_name(code));
    set_u64(L, "took_us", took_us);
    set_boolean(L, "ran", host->system->entry.index == entry.index);
    set_boolean(L, "loaded", replica->loaded && entry.type != RAFT_LEVEL);
    set_slice(L, "bytes", buffer_slice(&host->reply));
    push_value(L, buffer_slice(&host->reply));
    lua_setfield(L, -2, "answer");
    return 1;
}

static int query(lua_State *L)
{
    struct replica *replica = check_replica(L);
    struct buffer reply = {0};
    buffer_clear(&replica->logged);
    lua_newtable(L);
    set_text(L, "code",
             error_name(replica->host->machine.query(replica->fsm, check_slice(L, 2), &reply)));
    if (replica->host->machine.find_select(replica->fsm, check_slice(L, 2),
                                           &(struct select_query){0}))
        set_boolean(L, "selects", true);
    set_data(L, "answer", buffer_slice(&reply));
    set_list(L, "logged", &replica->logged);
    buffer_deinit(&reply);
    return 1;
}

static int upgrade(lua_State *L)
{
    struct replica *replica = check_replica(L);
    const struct host *host = replica->host;
    struct machine_versions versions;
    struct error error = {0};
    if (!host->app_loaded) return 0;
    struct machine_entry entry = host->system->entry;
    entry.may_drop = true; /* A replica's rows are only a copy. */
    error.code =
        host->machine.upgrade(host->machine.context, &entry, check_slice(L, 2), &versions, &error);
    raise_if_failed(L, &error);
    fsm_skip_builds(replica->fsm); /* The log has no steps for this app's new indexes. */
    replica->upgraded = true;
    replica->bundle_stamps = entry;
    buffer_clear(&replica->bundle);
    buffer_append_slice(&replica->bundle, check_slice(L, 2));
    replica->host->machine.reload = NULL;       /* It would bring the cluster's app back. */
    replica->host->settings.compare_states = 0; /* The recorded hashes are another app's. */
    lua_pushinteger(L, versions.from);
    lua_pushinteger(L, versions.to);
    return 2 + push_slice(L, host->machine.changes(replica->fsm, entry.index));
}

/* ---- making a backup of a later moment ---- */

static void run_job(struct replica *replica, struct store_sql *tables, const struct sql_job *job)
{
    struct sql_report report;
    if (replica->error.code != ERROR_OK) return;
    store_sql_run(tables, job, &report);
    replica->error = report.error;
}

/* The file is closed again, so that it has no WAL. */
static void write_rows(struct replica *replica, const char *folder, struct slice rows)
{
    struct host_applied applied = host_applied(replica->host);
    const struct sql_job write = {
        .kind = SQL_WRITE, .position = {applied.index, applied.state_hash}, .bytes = rows};
    struct store_sql *tables = store_sql_new(&(struct store_sql_options){.folder = folder});
    run_job(replica, tables, &(struct sql_job){.kind = SQL_OPEN});
    run_job(replica, tables, &write);
    store_sql_free(tables);
}

static void look_up(void *context, const struct row_lookup *lookup, struct row_answer *answer)
{
    struct replica *replica = context;
    if (store_sql_connection(replica->tables) == NULL)
        run_job(replica, replica->tables, &(struct sql_job){.kind = SQL_OPEN});
    store_sql_look_up(replica->tables, lookup, answer);
    if (answer->error.code != ERROR_OK) on_fatal(replica, &answer->error);
}

static int advance(lua_State *L)
{
    struct replica *replica = check_replica(L);
    struct host *host = replica->host;
    struct slice bytes = check_slice(L, 2);
    uint64_t last = (uint64_t)luaL_checkinteger(L, 3),
             before_ms = (uint64_t)luaL_checkinteger(L, 4);
    raft_index timed_after = (raft_index)luaL_checkinteger(L, 5);
    const char *folder = luaL_checkstring(L, 6);
    struct buffer rows = {0};
    struct raft_entry entry;
    bool stopped = false, restored = false;
    const bool has_reader = !lua_isnoneornil(L, 7);
    if (has_reader) host->settings.compare_states = 0; /* A salvage saves whatever it can. */
    struct row_source file = has_reader
                                 ? check_row_source(L, 7, 0, host->applied)
                                 : (struct row_source){look_up, replica, .base = host->applied};
    replica->tables = store_sql_new(&(struct store_sql_options){.folder = folder});
    for (size_t size; bytes.size > 0 && !restored; bytes = slice_from(bytes, size)) {
        if (raft_entry_decode(bytes, &entry, &size, &replica->error) != ERROR_OK) break;
        check_follows(host, &entry);
        stopped = entry.index > last || (entry.index > timed_after &&
                                         system_time_ms(host->system, entry.time_ms) >= before_ms);
        file.applied = host->applied;
        host->machine.follow_rows(replica->fsm, &file);
        if (!stopped && !host->dead) apply_whole(host, &entry);
        if (stopped || host->dead) break;
        buffer_append_slice(&rows, host->machine.changes(replica->fsm, entry.index));
        const struct slice record = host->machine.reads(replica->fsm, entry.index);
        if (has_reader && record.size > 0) change_write_record(&rows, entry.index, record);
        buffer_clear(&replica->fired);
        buffer_clear(&replica->logged);
        while (host->staged->sweeps)
            restore_sweep(host);
        restored = has_restored_rows(host);
        if (entry.type != RAFT_CONFIGURATION) continue;
        buffer_clear(&replica->configuration);
        buffer_append_slice(&replica->configuration, entry.payload.bytes);
        replica->configuration_index = entry.index;
    }
    store_sql_free(replica->tables);
    if (host->has_sql && !restored) write_rows(replica, folder, buffer_slice(&rows));
    buffer_deinit(&rows);
    raise_if_failed(L, &replica->error);
    lua_createtable(L, 0, 4);
    set_u64(L, "time_ms", system_now_ms(host->system));
    set_u64(L, "index", host->applied);
    set_boolean(L, "stopped", stopped);
    set_boolean(L, "restored", restored);
    return 1;
}

static int write_changes(lua_State *L)
{
    write_rows(check_replica(L), luaL_checkstring(L, 2), check_slice(L, 3));
    check_replica(L);
    return 0;
}

static int get_epoch(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)check_replica(L)->host->system->fence_offset);
    return 1;
}

static int get_schema(lua_State *L)
{
    return push_slice(L, fsm_schema(check_replica(L)->fsm));
}

static int take_snapshot(lua_State *L)
{
    const struct replica *replica = check_replica(L);
    struct host *host = replica->host;
    struct buffer state = {0}, meta = {0};
    host->snapshots->meta =
        (struct raft_snapshot_meta){.index = host->applied,
                                    .term = host->applied_term,
                                    .chain = host->apply->log_chain,
                                    .configuration = buffer_slice(&replica->configuration),
                                    .configuration_index = replica->configuration_index,
                                    .has_sql_tables = host->has_sql};
    snapshot_begin_parts(host);
    for (bool more = true; more;)
        more = snapshot_encode(host, &state);
    host->snapshots->meta.size = state.size;
    raft_snapshot_meta_encode(&host->snapshots->meta, &meta);
    lua_newtable(L);
    set_buffer(L, "bytes", &state);
    set_buffer(L, "meta", &meta);
    set_u64(L, "app", host->system->app_hash);
    set_u64(L, "format_version", FORMAT_VERSION);
    set_u64(L, "time_ms", system_now_ms(host->system));
    return 1;
}

/* ---- reading the replica's state ---- */

static struct state_key check_key(lua_State *L, int at)
{
    return lua_isinteger(L, at) ? state_key_integer(lua_tointeger(L, at))
                                : state_key_string(check_slice(L, at));
}

static int get(lua_State *L)
{
    struct state_value value = state_of_table(state_root(fsm_state(check_replica(L)->fsm)));
    struct buffer bytes = {0};
    for (lua_Integer i = 1; lua_geti(L, 2, i) != LUA_TNIL; i++) {
        value = value.type == STATE_TABLE ? state_get(value.table, check_key(L, -1)) : state_nil();
        lua_pop(L, 1);
    }
    if (value.type == STATE_NIL) return 1;
    state_encode_value(value, &bytes);
    push_value(L, buffer_slice(&bytes));
    buffer_deinit(&bytes);
    return 1;
}

static int hash(lua_State *L)
{
    return push_hex(L, host_applied(check_replica(L)->host).state_hash);
}

static int get_system(lua_State *L)
{
    const struct system *system = check_replica(L)->host->system;
    lua_newtable(L);
    set_slice(L, "bundle", system_bundle(system));
    set_hex(L, "chain", system->chain);
    if (system_config(system).size > 0) set_data(L, "config", system_config(system));
    return 1;
}

static int check_hash(lua_State *L)
{
    const bool matches =
        recorded_compare(check_replica(L)->host, (raft_index)luaL_checkinteger(L, 2),
                         (uint64_t)luaL_checkinteger(L, 3));
    check_replica(L);
    return push_boolean(L, matches);
}

static int ignore_hashes(lua_State *L)
{
    check_replica(L)->host->settings.compare_states = 0;
    return 0;
}

static int path_hash(lua_State *L)
{
    bool root = lua_isnone(L, 1);
    struct state_key key = root ? state_key_integer(0) : check_key(L, 2);
    return push_u64(L, state_path_hash((uint64_t)lua_tointeger(L, 1), root ? NULL : &key));
}

int luaopen_moonclave_replica(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"new", new_replica}, {"path_hash", path_hash}, {NULL, NULL}};
    static const luaL_Reg methods[] = {
        {"restore", restore},
        {"skip", skip},
        {"follow_rows", follow_rows},
        {"apply", apply},
        {"query", query},
        {"upgrade", upgrade},
        {"get", get},
        {"hash", hash},
        {"system", get_system},
        {"check_hash", check_hash},
        {"ignore_hashes", ignore_hashes},
        {"advance", advance},
        {"snapshot", take_snapshot},
        {"epoch", get_epoch},
        {"schema", get_schema},
        {"write_rows", write_changes},
        {"__gc", free_replica},
        {NULL, NULL},
    };
    define_type(L, REPLICA, methods);
    luaL_newlib(L, functions);
    return 1;
}
