/*
 * moonclave.replica: a host without Raft, disk or network, for `inspect replay`. It applies entries with the code of
 * a running node, so sessions, settings, deploys and restores have the same outcomes. Entries are bytes (raft/entry.h).
 *
 *   new() -> replica
 *   path_hash(parent, key) -> hash    Calls state_path_hash (state/state.h). No arguments stand for the root.
 *   replica:restore(meta, pieces)     Starts from a snapshot: its encoded meta, and a list of its bytes.
 *   replica:skip(entry)               Announces a SKIP, before the entry that it skips is applied.
 *   replica:apply(entry) -> outcome   Returns { code, answer, bytes (of the answer), ran (the app was called),
 *                                     took_us, loaded (it brought an app), written = list of { path_hash, key },
 *                                     timers = list of { answer, body = { name, argument }, code, due, late_ms,
 *                                     timer } }
 *   replica:upgrade(bundle) -> from, to    Switches to another app, and ignores later DEPLOYs. Needs an app.
 *   replica:get(keys) -> value;  replica:hash() -> 16 hexadecimal digits
 *
 * Errors are raised as { code, message }.
 */
#include "host/replica/replica.h"

#include "bindings/common/fields.h"
#include "bindings/modules.h"
#include "raft/entry.h"
#include "raft/snapshot_meta.h"
#include "script/fsm/fsm.h"
#include "script/sandbox/budget.h"
#include "script/tree.h"
#include "script/values.h"
#include "state/state.h"

#define REPLICA "moonclave.replica"

struct replica {
    struct host *host;
    struct fsm *fsm;
    struct error error;
    struct buffer fired;
    bool loaded, upgraded;
};

/* ---- ports ---- */

static uint64_t processor_us(void *context)
{
    (void)context;
    return budget_cpu_ns() / 1000;
}

static void on_fatal(void *context, const struct error *error)
{
    ((struct replica *)context)->error = *error;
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
    struct replica *replica = lua_newuserdatauv(L, sizeof *replica, 0);
    const struct host_options options = {.identity = {.id = "replay", .incarnation = 1}, .address = ""};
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
    *replica = (struct replica){.fsm = fsm_new(&settings, NULL, NULL)};
    fsm_machine(replica->fsm, &machine);
    replica->host = host_new(&options, &settings, &ports, &machine);
    luaL_setmetatable(L, REPLICA);
    return 1;
}

static int free_replica(lua_State *L)
{
    struct replica *replica = luaL_checkudata(L, 1, REPLICA);
    host_free(replica->host);
    fsm_free(replica->fsm);
    buffer_deinit(&replica->fired);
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
    restore_begin(host, &meta);
    for (lua_Integer i = 1; restoring(host); i++) {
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
    host->apply->committed = entry.index;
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

/* Notes a write in a buffer, because Lua must not collect garbage or raise an error inside a commit. */
static void note_write(void *context, const struct state_table *table, const struct state_key *key)
{
    mp_write_array(context, key != NULL ? 2 : 1);
    mp_write_integer(context, (int64_t)state_table_path(table));
    if (key != NULL) tree_write_key(*key, context);
}

/* Sets a field to the list of the msgpack values that follow each other in `values`. */
static void set_list(lua_State *L, const char *name, struct slice values)
{
    lua_newtable(L);
    for (struct mp_reader reader = mp_reader_of(values); value_push_data(L, &reader);) append_item(L);
    lua_setfield(L, -2, name);
}

static int apply(lua_State *L)
{
    struct replica *replica = check_replica(L);
    struct host *host = replica->host;
    struct raft_entry entry = check_entry(L);
    struct buffer written = {0};
    const struct state_observer observer = {.wrote = note_write, .context = &written, .exact = true};
    if (entry.index != host->apply->applied + 1 || raft_entry_chain(&entry, host->apply->log_chain) != entry.chain)
        host_fail(host, ERROR_CORRUPT,
                  "entry %" PRIu64 " does not continue the state at index %" PRIu64
                  ": the backup is of another history, or the log is damaged",
                  entry.index, host->apply->applied);
    raise_if_failed(L, &replica->error);
    if (replica->upgraded && entry.type == RAFT_DEPLOY) entry.type = RAFT_NOOP;
    state_observe(fsm_state(replica->fsm), &observer);
    replica->loaded = false;
    uint64_t began_us = processor_us(NULL);
    enum error_code code = apply_whole(host, &entry);
    uint64_t took_us = processor_us(NULL) - began_us;
    state_observe(fsm_state(replica->fsm), NULL);
    lua_createtable(L, 0, 7);
    set_list(L, "written", buffer_slice(&written));
    set_list(L, "timers", buffer_slice(&replica->fired));
    buffer_clear(&replica->fired);
    buffer_deinit(&written);
    raise_if_failed(L, &replica->error);
    while (host->apply->sweeps) restore_sweep(host);
    set_text(L, "code", error_name(code));
    set_u64(L, "took_us", took_us);
    set_boolean(L, "ran", host->system->entry.index == entry.index);
    set_boolean(L, "loaded", replica->loaded);
    set_slice(L, "bytes", buffer_slice(&host->apply->reply));
    push_value(L, buffer_slice(&host->apply->reply));
    lua_setfield(L, -2, "answer");
    return 1;
}

static int upgrade(lua_State *L)
{
    struct replica *replica = check_replica(L);
    const struct host *host = replica->host;
    struct machine_versions versions;
    struct error error = {0};
    if (!host->apply->app_loaded) return 0;
    error.code =
        host->machine.upgrade(host->machine.context, &host->system->entry, check_slice(L, 2), &versions, &error);
    raise_if_failed(L, &error);
    replica->upgraded = true;
    lua_pushinteger(L, versions.from);
    lua_pushinteger(L, versions.to);
    return 2;
}

/* ---- reading the replica's state ---- */

static struct state_key check_key(lua_State *L, int at)
{
    return lua_isinteger(L, at) ? state_key_integer(lua_tointeger(L, at)) : state_key_string(check_slice(L, at));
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

static int path_hash(lua_State *L)
{
    bool root = lua_isnone(L, 1);
    struct state_key key = root ? state_key_integer(0) : check_key(L, 2);
    return push_u64(L, state_path_hash((uint64_t)lua_tointeger(L, 1), root ? NULL : &key));
}

int luaopen_moonclave_replica(lua_State *L)
{
    static const luaL_Reg functions[] = {{"new", new_replica}, {"path_hash", path_hash}, {NULL, NULL}};
    static const luaL_Reg methods[] = {
        {"restore", restore}, {"skip", skip}, {"apply", apply},       {"upgrade", upgrade},
        {"get", get},         {"hash", hash}, {"__gc", free_replica}, {NULL, NULL},
    };
    define_type(L, REPLICA, methods);
    luaL_newlib(L, functions);
    return 1;
}
