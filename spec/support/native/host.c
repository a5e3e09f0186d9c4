/*
 * native.host: one host over ports and a machine that the spec plays in Lua.
 *
 *   host.new{id=, incarnation=, cluster=, address=, peers=, join=, bundle=, config=, lua_release=,
 *   seed=,
 *            apply_slice_us=, settings={name=value}, ports={name=function},
 *            machine={name=function}}
 *
 * Ports get plain Lua values: messages and hellos travel as frames (node/protocol/wire/wire.h),
 * entries as their bytes (raft/types/entry.h). What a port or the machine raises is raised again by
 * the call it was in.
 */
#include "base/memory.h"
#include "node/host/host.h"
#include "node/host/snapshot/internal.h"
#include "tools/bindings/common/fields.h"
#include "native/values.h"
#include "native/tables/host_measures.h"
#include "native/host_world.h"
#include "raft/types/entry.h"
#include "node/protocol/wire/wire.h"

#include <string.h>

#define HOST_TYPE "native.host"

static struct world *check_world(lua_State *L)
{
    struct world *world = luaL_checkudata(L, 1, HOST_TYPE);
    luaL_argcheck(L, world->host != NULL, 1, "it is closed");
    world->L = L;
    return world;
}

/* ---- in: starting, iterations and stopping ---- */

static void check_settings(lua_State *L, struct settings *settings)
{
    settings_init(settings);
    if (lua_getfield(L, 1, "settings") == LUA_TTABLE) {
        for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1)) {
            struct error error;
            if (settings_set(settings, luaL_checkstring(L, -2), (uint64_t)luaL_checkinteger(L, -1),
                             &error)) {
                luaL_error(L, "%s", error.text);
            }
        }
    }
    lua_pop(L, 1);
}

static const char **check_list(lua_State *L, const char *name, size_t *count)
{
    *count = 0;
    if (lua_getfield(L, 1, name) != LUA_TTABLE) return NULL;
    *count = (size_t)luaL_len(L, -1);
    const char **peers = lua_newuserdatauv(L, (*count + 1) * sizeof *peers, 0);
    for (size_t i = 0; i < *count; i++) {
        lua_geti(L, -2, (lua_Integer)i + 1);
        peers[i] = luaL_checkstring(L, -1); /* the table holds it */
        lua_pop(L, 1);
    }
    return peers;
}

static void keep_table(lua_State *L, struct world *world)
{
    lua_createtable(L, 2, 0);
    lua_getfield(L, 1, "ports");
    lua_seti(L, -2, PORTS);
    lua_getfield(L, 1, "machine");
    lua_seti(L, -2, MACHINE);
    world->table = luaL_ref(L, LUA_REGISTRYINDEX);
}

/* Without the function there is no policy, or a machine that goes by no settings. */
static bool has_function(lua_State *L, const char *table, const char *name)
{
    lua_getfield(L, 1, table);
    bool has = lua_getfield(L, -1, name) == LUA_TFUNCTION;
    lua_pop(L, 2);
    return has;
}

static struct platform check_platform(lua_State *L, int table)
{
    struct platform platform = {.level_min = (uint32_t)field_u64(L, table, "level_min"),
                                .level_max = (uint32_t)field_u64(L, table, "level_max")};
    field_copy_text(L, table, "lua_release", platform.lua, sizeof platform.lua);
    field_copy_text(L, table, "version", platform.version, sizeof platform.version);
    return platform;
}

static int new (lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_settop(L, 1);
    struct world *world = lua_newuserdatauv(L, sizeof *world, 0);
    *world = (struct world){.L = L, .table = LUA_NOREF, .problem = LUA_NOREF};
    luaL_setmetatable(L, HOST_TYPE);
    keep_table(L, world);
    struct settings settings;
    check_settings(L, &settings);
    struct host_options options = {
        .address = field_text(L, 1, "address"),
        .bundle = field_slice(L, 1, "bundle"),
        .config = field_slice(L, 1, "config"),
        .labels = field_slice(L, 1, "labels"),
        .first_configuration = field_slice(L, 1, "first_configuration"),
        .platform = check_platform(L, 1),
        .seed = field_u64(L, 1, "seed"),
        .memory_bytes = field_u64(L, 1, "memory_bytes"),
        .apply_slice_us = (size_t)field_u64(L, 1, "apply_slice_us"),
        .auto_join = field_boolean(L, 1, "auto_join"),
        .was_removed = field_boolean(L, 1, "was_removed"),
        .has_upload = field_boolean(L, 1, "has_upload"),
        .redact_state = field_boolean(L, 1, "redact_state"),
        .crash_marker = {field_u64(L, 1, "crash_index"), (unsigned)field_u64(L, 1, "crashes"),
                         field_u64(L, 1, "halt_index")},
        .identity.incarnation = field_u64(L, 1, "incarnation"),
        .identity.cluster = field_u64(L, 1, "cluster"),
    };
    field_copy_text(L, 1, "id", options.identity.id, sizeof options.identity.id);
    const struct slice last_hash = field_slice(L, 1, "last_hash");
    if (last_hash.size == sizeof options.last_hash)
        memcpy(&options.last_hash, last_hash.data, last_hash.size);
    lua_getfield(L, 1, "consistency");
    options.consistency = (enum host_consistency)luaL_checkoption(
        L, -1, "consistent", (const char *[]){"consistent", "disputed", "diverged", NULL});
    options.peers = check_list(L, "peers", &options.peer_count);
    options.join = check_list(L, "join", &options.join_count);
    struct host_ports ports = world_ports;
    if (!has_function(L, "ports", "slept_us")) ports.slept_us = NULL;
    if (!has_function(L, "ports", "policy")) ports.policy = NULL;
    if (!has_function(L, "ports", "evidence")) ports.dump_divergence = NULL;
    if (!has_function(L, "ports", "tables")) ports.tables = NULL;
    if (!has_function(L, "ports", "measure_disk")) ports.measure_disk = NULL;
    if (!has_function(L, "ports", "try_app")) ports.check_app = NULL;
    struct machine machine = world_machine;
    if (!has_function(L, "machine", "configure")) machine.configure = NULL;
    if (!has_function(L, "machine", "bytes")) machine.bytes = NULL;
    if (!has_function(L, "machine", "last_id")) machine.pending = NULL;
    if (!has_function(L, "machine", "changes")) machine.changes = NULL;
    if (!has_function(L, "machine", "due_ms")) machine.advance = NULL;
    ports.context = machine.context = world;
    world->stop_delay_ms = settings.stop_delay_ms;
    world->host = host_new(&options, &settings, &ports, &machine);
    lua_settop(L, 2);
    return finish(world, 1);
}

static int close(lua_State *L)
{
    struct world *world = luaL_checkudata(L, 1, HOST_TYPE);
    world->L = L;
    host_free(world->host);
    world->host = NULL;
    luaL_unref(L, LUA_REGISTRYINDEX, world->table);
    world->table = LUA_NOREF;
    return 0;
}

/* ---- entries: a list of bytes at `index`, decoded into one block with blobs of their own ---- */

static struct raft_entry *check_entries(lua_State *L, int index, size_t *count)
{
    *count = lua_isnoneornil(L, index) ? 0 : (size_t)luaL_len(L, index);
    struct raft_entry *entries = lua_newuserdatauv(L, (*count + 1) * sizeof *entries, 0);
    for (size_t i = 0; i < *count; i++) {
        struct error error;
        size_t size;
        lua_geti(L, index, (lua_Integer)i + 1);
        if (raft_entry_decode(check_slice(L, -1), &entries[i], &size, &error)) {
            luaL_error(L, "%s", error.text);
        }
        struct raft_payload *payload = &entries[i].payload;
        if (payload->bytes.size > 0) {
            payload->blob = blob_new(payload->bytes.data, payload->bytes.size);
            payload->bytes = slice_of(payload->blob->data, payload->blob->size);
        }
        lua_pop(L, 1);
    }
    return entries;
}

static void drop_entries(struct raft_entry *entries, size_t count)
{
    for (size_t i = 0; i < count; i++)
        raft_entry_drop(&entries[i]);
}

/* host:start{term=, vote=, configuration=, entries={bytes}, snapshot=meta, base={index=, term=,
 * chain=}}: the entries follow the base; a configuration stands for a snapshot at index 0 */
static int start(lua_State *L)
{
    struct world *world = check_world(L);
    lua_getfield(L, 2, "entries");
    size_t count;
    struct raft_entry *entries = check_entries(L, lua_gettop(L), &count);
    struct raft_entry *configurations = lua_newuserdatauv(L, (count + 1) * sizeof *entries, 0);
    struct raft_entry *skips = lua_newuserdatauv(L, (count + 1) * sizeof *entries, 0);
    struct raft_term_run *runs = lua_newuserdatauv(L, (count + 1) * sizeof *runs, 0);
    struct raft_durable durable = {.runs = runs, .configurations = configurations, .skips = skips};
    durable.hard_state.term = field_u64(L, 2, "term");
    durable.hard_state.vote = raft_id_of(field_text(L, 2, "vote"));
    durable.hard_state.promise_us = field_u64(L, 2, "promise_us");
    if (lua_getfield(L, 2, "snapshot") == LUA_TTABLE)
        durable.snapshot = check_meta(L, lua_gettop(L));
    else
        durable.snapshot.configuration = field_slice(L, 2, "configuration");
    if (lua_getfield(L, 2, "base") == LUA_TTABLE) {
        int base = lua_gettop(L);
        durable.base = (struct raft_log_base){.index = field_u64(L, base, "index"),
                                              .term = field_u64(L, base, "term"),
                                              .chain = field_u64(L, base, "chain")};
    }
    durable.last_index = durable.base.index + count;
    durable.last_chain = durable.base.chain;
    for (size_t i = 0; i < count; i++) {
        const struct raft_entry *entry = &entries[i];
        if (i == 0 || entry->term != entries[i - 1].term) {
            runs[durable.run_count++] = (struct raft_term_run){entry->index, entry->term};
        }
        if (entry->type == RAFT_CONFIGURATION) {
            configurations[durable.configuration_count++] = *entry;
        }
        if (entry->type == RAFT_SKIP) {
            skips[durable.skip_count++] = *entry;
        }
        if (entry->type == RAFT_REWIND) {
            durable.last_rewind = entry->index;
        }
        durable.last_chain = entry->chain;
        durable.last_time_ms = entry->time_ms;
    }
    durable.committed = field_u64(L, 2, "committed");
    host_start(world->host, &durable);
    drop_entries(entries, count);
    return finish(world, 0);
}

static int iterate(lua_State *L)
{
    struct world *world = check_world(L);
    lua_pushboolean(L, host_iterate(world->host));
    return finish(world, 1);
}

static int timer(lua_State *L)
{
    struct world *world = check_world(L);
    host_timer(world->host);
    return finish(world, 0);
}

/* host:background_done(): runs the call that is in the background, and reports that */
static int end_background(lua_State *L)
{
    struct world *world = check_world(L);
    world->run(world->job);
    host_background_done(world->host);
    return finish(world, 0);
}

/* host:look_up(): makes a lookup in the SQL tables, as the machine does for a read */
static int look_up(lua_State *L)
{
    const struct world *world = luaL_checkudata(L, 1, HOST_TYPE);
    world->file.read(world->file.context, &(struct row_lookup){.applied = world->file.applied},
                     &(struct lookup_result){0});
    return 0;
}

/* host:interrupted(): does the host want the call in the background to end? */
static int interrupted(lua_State *L)
{
    const struct world *world = luaL_checkudata(L, 1, HOST_TYPE);
    lua_pushboolean(L, world->interrupt != NULL && atomic_load(world->interrupt));
    return 1;
}

static int stop(lua_State *L)
{
    struct world *world = check_world(L);
    host_stop(world->host);
    return finish(world, 0);
}

/* ---- in: the disk ---- */

static enum error_code check_code(lua_State *L, int argument)
{
    struct slice name = slice_text(luaL_optstring(L, argument, "ok"));
    enum error_code code;
    luaL_argcheck(L, error_from_name((const char *)name.data, name.size, &code), argument, "code");
    return code;
}

static enum error_code check_error(lua_State *L, int argument, struct error *error)
{
    enum error_code code = check_code(L, argument);
    return error_set(error, code, "%s", luaL_optstring(L, argument + 1, error_help(code)));
}

/* host:persisted(sequence[, code, text]) */
static int persisted(lua_State *L)
{
    struct world *world = check_world(L);
    struct error error;
    enum error_code code = check_error(L, 3, &error);
    host_persisted(world->host, (uint64_t)luaL_checkinteger(L, 2), code, &error);
    return finish(world, 0);
}

static int bootstrapped(lua_State *L)
{
    struct world *world = check_world(L);
    struct error error;
    enum error_code code = check_error(L, 2, &error);
    host_bootstrapped(world->host, code, &error);
    return finish(world, 0);
}

/* host:snapshot_done{kind=, token=, code=, text=, offset=, bytes=} */
static int snapshot_done(lua_State *L)
{
    struct world *world = check_world(L);
    struct host_snapshot_report report = {.token = field_u64(L, 2, "token"),
                                          .offset = field_u64(L, 2, "offset")};
    const char *kind = field_text(L, 2, "kind");
    while (report.kind < HOST_SNAPSHOT_KINDS && strcmp(kind, job_kinds[report.kind]) != 0)
        report.kind++;
    luaL_argcheck(L, report.kind < HOST_SNAPSHOT_KINDS, 2, "kind");
    struct slice name = field_slice(L, 2, "code");
    if (name.size > 0) {
        bool known = error_from_name((const char *)name.data, name.size, &report.code);
        luaL_argcheck(L, known, 2, "code");
    }
    struct error error;
    const char *text = field_text(L, 2, "text");
    error_set(&error, report.code, "%s", text[0] != 0 ? text : error_help(report.code));
    report.error = &error;
    struct slice bytes = field_slice(L, 2, "bytes");
    if (bytes.size > 0) {
        struct blob *blob = blob_new(bytes.data, bytes.size);
        report.bytes = (struct raft_payload){blob, slice_of(blob->data, blob->size)};
    }
    host_snapshot_done(world->host, &report);
    blob_unref(report.bytes.blob);
    return finish(world, 0);
}

/* host:sql_done(job.handle, {index=, hash=, size=, bytes=, corrupt=}): the job has ended. */
static int sql_done(lua_State *L)
{
    struct world *world = check_world(L);
    struct sql_job job;
    const struct slice handle = check_slice(L, 2);
    luaL_argcheck(L, handle.size == sizeof job, 2, "not the handle of a job");
    memcpy(&job, handle.data, sizeof job);
    struct sql_report report = {.position.index = field_u64(L, 3, "index"),
                                .position.hash = field_u64(L, 3, "hash"),
                                .size = field_u64(L, 3, "size"),
                                .file_bytes = field_u64(L, 3, "size")};
    buffer_append_slice(&report.bytes, field_slice(L, 3, "bytes"));
    lua_getfield(L, 3, "corrupt");
    if (lua_toboolean(L, -1)) error_set(&report.error, ERROR_CORRUPT, "a page is damaged");
    host_sql_done(world->host, &job, &report);
    buffer_deinit(&report.bytes);
    return finish(world, 0);
}

/* host:disk_measured(free_bytes) */
static int disk_measured(lua_State *L)
{
    struct world *world = check_world(L);
    host_disk_measured(world->host, (uint64_t)luaL_checkinteger(L, 2));
    return finish(world, 0);
}

/* host:disk_limit() -> the bytes that the node needs, and those that it has */
static int disk_limit(lua_State *L)
{
    struct limits limits = {0};
    host_limits(check_world(L)->host, &limits);
    push_u64(L, limits.of[LIMIT_DISK].used);
    push_u64(L, limits.of[LIMIT_DISK].max);
    return 2;
}

/* host:log_read(token, entries[, code, text]) */
static int log_read(lua_State *L)
{
    struct world *world = check_world(L);
    struct error error;
    enum error_code code = check_error(L, 4, &error);
    size_t count;
    struct raft_entry *entries = check_entries(L, 3, &count);
    host_log_read(world->host, (uint64_t)luaL_checkinteger(L, 2), entries, count, code, &error);
    drop_entries(entries, count);
    return finish(world, 0);
}

/* ---- in: the network ---- */

/* A hello as a table, to be looked at and changed. */
static int hello(lua_State *L)
{
    struct world *world = check_world(L);
    struct hello greeting;
    host_hello(world->host, &greeting);
    lua_createtable(L, 0, 10);
    set_text(L, "id", greeting.identity.id);
    set_u64(L, "incarnation", greeting.identity.incarnation);
    set_u64(L, "cluster", greeting.identity.cluster);
    set_text(L, "address", greeting.address);
    set_u64(L, "level_min", greeting.platform.level_min);
    set_u64(L, "level_max", greeting.platform.level_max);
    set_text(L, "lua_release", greeting.platform.lua);
    set_u64(L, "peers_hash", greeting.peers_hash);
    set_boolean(L, "joining", greeting.joining);
    set_u64(L, "member_until", greeting.member_until);
    set_u64(L, "boot_id", greeting.boot_id);
    set_u64(L, "memory_bytes", greeting.memory_bytes);
    set_u64(L, "term", greeting.term);
    set_u64(L, "committed", greeting.committed);
    set_u64(L, "committed_term", greeting.committed_term);
    set_u64(L, "leads_until", greeting.leads_until);
    set_boolean(L, "lacks_app", greeting.lacks_app);
    set_slice(L, "configuration", greeting.configuration);
    return finish(world, 1);
}

static struct identity check_identity(lua_State *L, int table)
{
    struct identity identity = {.incarnation = field_u64(L, table, "incarnation"),
                                .cluster = field_u64(L, table, "cluster")};
    field_copy_text(L, table, "id", identity.id, sizeof identity.id);
    return identity;
}

static int push_code(struct world *world, enum error_code code, const struct error *error)
{
    if (world->problem == LUA_NOREF && code != ERROR_OK) return push_failure(world->L, error);
    lua_pushboolean(world->L, true);
    return finish(world, 1);
}

static int receive_hello(lua_State *L)
{
    struct world *world = check_world(L);
    struct error error = {.text = ""};
    struct hello greeting = {
        .identity = check_identity(L, 2),
        .platform = check_platform(L, 2),
        .peers_hash = field_u64(L, 2, "peers_hash"),
        .joining = field_boolean(L, 2, "joining"),
        .member_until = field_u64(L, 2, "member_until"),
        .boot_id = field_u64(L, 2, "boot_id"),
        .memory_bytes = field_u64(L, 2, "memory_bytes"),
        .term = field_u64(L, 2, "term"),
        .committed = field_u64(L, 2, "committed"),
        .committed_term = field_u64(L, 2, "committed_term"),
        .leads_until = field_u64(L, 2, "leads_until"),
        .lacks_app = field_boolean(L, 2, "lacks_app"),
        .configuration = field_slice(L, 2, "configuration"),
    };
    field_copy_text(L, 2, "address", greeting.address, sizeof greeting.address);
    enum error_code code = host_receive_hello(world->host, &greeting, &error);
    return push_code(world, code, &error);
}

/* host:rejected(by, code, text) */
static int rejected(lua_State *L)
{
    struct world *world = check_world(L);
    struct error error;
    enum error_code code = check_error(L, 3, &error);
    struct raft_id by = raft_id_of(luaL_checkstring(L, 2));
    host_rejected(world->host, &by, code, error.text);
    return finish(world, 0);
}

/* host:receive(identity, frame) */
static int receive(lua_State *L)
{
    struct world *world = check_world(L);
    struct identity from = check_identity(L, 2);
    struct slice bytes = check_slice(L, 3);
    struct blob *blob = blob_new(bytes.data, bytes.size);
    struct wire_entries entries = {0};
    struct wire_frame frame;
    struct error error = {.text = ""};
    enum error_code code =
        wire_decode(blob, slice_of(blob->data, blob->size), &entries, &frame, &error);
    if (code == ERROR_OK) host_receive(world->host, &from, &frame.message);
    wire_entries_deinit(&entries);
    blob_unref(blob);
    return push_code(world, code, &error);
}

static struct request check_request(lua_State *L, int table)
{
    static const char *const kinds[] = {"command", "query", "session", "keyed", "admin"};
    enum request_kind kind = REQUEST_COMMAND;
    for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++) {
        if (strcmp(field_text(L, table, "kind"), kinds[i]) == 0) kind = (enum request_kind)i;
    }
    if (strcmp(field_text(L, table, "kind"), "live") == 0) kind = REQUEST_LIVE;
    return (struct request){
        .kind = kind,
        .consistency = field_boolean(L, table, "stale")   ? CONSISTENCY_STALE
                       : field_boolean(L, table, "lease") ? CONSISTENCY_LEASE
                                                          : CONSISTENCY_LINEARIZABLE,
        .session = field_u64(L, table, "session"),
        .sequence = field_u64(L, table, "sequence"),
        .provenance = {field_u64(L, table, "owner"), field_u64(L, table, "request_hash"),
                       field_u64(L, table, "call_hash")},
        .timeout_ms = (uint32_t)field_u64(L, table, "timeout_ms"),
        .client = field_u64(L, table, "client"),
        .term = field_u64(L, table, "term"),
        .epoch_index = field_u64(L, table, "epoch_index"),
        .app_index = field_u64(L, table, "app_index"),
        .api_age_ms = field_u64(L, table, "api_age_ms"),
        .body = field_slice(L, table, "body"),
    };
}

/* host:forwarded(identity, request_id, request) */
static int forwarded(lua_State *L)
{
    struct world *world = check_world(L);
    struct identity from = check_identity(L, 2);
    struct request request = check_request(L, 4);
    host_forwarded(world->host, &from, (uint64_t)luaL_checkinteger(L, 3), &request);
    return finish(world, 0);
}

/* host:forward_reply(identity, request_id, code, body) */
static int forward_reply(lua_State *L)
{
    struct world *world = check_world(L);
    struct identity from = check_identity(L, 2);
    struct reply reply = {check_code(L, 4), .body = check_slice(L, 5)};
    host_forward_reply(world->host, &from, (uint64_t)luaL_checkinteger(L, 3), &reply);
    return finish(world, 0);
}

/* host:receive_clock_request(identity) */
static int receive_clock_request(lua_State *L)
{
    struct world *world = check_world(L);
    struct identity from = check_identity(L, 2);
    host_receive_clock_request(world->host, &from);
    return finish(world, 0);
}

/* host:receive_state_note(identity, note) */
static int receive_state_note(lua_State *L)
{
    struct world *world = check_world(L);
    struct identity from = check_identity(L, 2);
    host_receive_state_note(world->host, &from, check_slice(L, 3));
    return finish(world, 0);
}

/* host:app_tried(id, objection) */
static int app_tried(lua_State *L)
{
    struct world *world = check_world(L);
    host_app_tried(world->host, (uint64_t)luaL_checkinteger(L, 2), check_slice(L, 3),
                   (struct slice){0});
    return finish(world, 0);
}

static int report_peer(lua_State *L, void (*report)(struct host *, const struct raft_id *))
{
    struct world *world = check_world(L);
    struct raft_id id = raft_id_of(luaL_checkstring(L, 2));
    report(world->host, &id);
    return finish(world, 0);
}

static int peer_lost(lua_State *L)
{
    return report_peer(L, host_peer_lost);
}

static int peer_gone(lua_State *L)
{
    return report_peer(L, host_peer_gone);
}

static int peer_replies_lost(lua_State *L)
{
    return report_peer(L, host_peer_replies_lost);
}

static int peer_reached(lua_State *L)
{
    return report_peer(L, host_peer_reached);
}

/* host:peer_arriving(identity) */
static int peer_arriving(lua_State *L)
{
    struct world *world = check_world(L);
    struct identity from = check_identity(L, 2);
    host_peer_arriving(world->host, &from);
    return finish(world, 0);
}

/* ---- in: clients ---- */

/* host:submit(request_id, {kind=, stale=, lease=, session=, sequence=, timeout_ms=, term=,
 * body=}) */
static int submit(lua_State *L)
{
    struct world *world = check_world(L);
    struct request request = check_request(L, 3);
    host_submit(world->host, (uint64_t)luaL_checkinteger(L, 2), &request);
    return finish(world, 0);
}

/* host:policy_decided(request_id, answer[, problem]): bytes, and a text where the policy has
 * failed */
static int policy_decided(lua_State *L)
{
    struct world *world = check_world(L);
    struct error problem;
    bool failed = !lua_isnoneornil(L, 4);
    if (failed) error_set(&problem, ERROR_SCRIPT, "%s", luaL_checkstring(L, 4));
    struct slice answer = check_slice(L, 3);
    host_policy_decided(world->host, (uint64_t)luaL_checkinteger(L, 2), answer,
                        failed ? &problem : NULL);
    return finish(world, 0);
}

static int cancel(lua_State *L)
{
    struct world *world = check_world(L);
    host_cancel(world->host, (uint64_t)luaL_checkinteger(L, 2));
    return finish(world, 0);
}

static int client_ended(lua_State *L)
{
    struct world *world = check_world(L);
    host_client_ended(world->host, (uint64_t)luaL_checkinteger(L, 2));
    return finish(world, 0);
}

/* ---- what it says of itself ---- */

static int push_described(struct world *world,
                          void (*describe)(const struct host *, struct buffer *))
{
    struct buffer bytes = {0};
    describe(world->host, &bytes);
    push_buffer(world->L, &bytes);
    struct mp_reader reader = mp_reader_of(check_slice(world->L, -1));
    unpack_value(world->L, &reader);
    return finish(world, 1);
}

static void write_status(const struct host *host, struct buffer *out)
{
    host_status(host, out);
}

static int status(lua_State *L)
{
    return push_described(check_world(L), write_status);
}

static int members(lua_State *L)
{
    return push_described(check_world(L), host_members);
}

static int config(lua_State *L)
{
    return push_described(check_world(L), host_config);
}

static int timings(lua_State *L)
{
    return push_timings(L, check_world(L)->host);
}

static int leave(lua_State *L)
{
    struct world *world = check_world(L);
    host_leave(world->host, world->stop_delay_ms);
    return finish(world, 0);
}

static int may_stop(lua_State *L)
{
    lua_pushboolean(L, host_may_stop(check_world(L)->host));
    return 1;
}

static int ready(lua_State *L)
{
    lua_pushboolean(L, host_ready(check_world(L)->host));
    return 1;
}

static int is_leader(lua_State *L)
{
    lua_pushboolean(L, host_is_leader(check_world(L)->host));
    return 1;
}

/* host:clock_off([id]): in ms and in words; nothing: not known */
static int clock_off(lua_State *L)
{
    int64_t off_ms;
    char text[48];
    if (!host_clock_off(check_world(L)->host, lua_tostring(L, 2), &off_ms)) return 0;
    host_clock_text(off_ms, text, sizeof text);
    lua_pushinteger(L, off_ms);
    lua_pushstring(L, text);
    return 2;
}

/* host:address_of(id): the member's address, and that of a rejected copy */
static int address_of(lua_State *L)
{
    struct world *world = check_world(L);
    lua_pushstring(L, host_member_address(world->host, luaL_checkstring(L, 2)));
    lua_pushstring(L, host_duplicate_address(world->host, luaL_checkstring(L, 2)));
    return finish(world, 2);
}

static int revoked(lua_State *L)
{
    lua_pushboolean(L, host_revoked(check_world(L)->host, luaL_checkstring(L, 2)));
    return 1;
}

/* host:query_samples(): bytes */
static int query_samples(lua_State *L)
{
    struct buffer out = {0};
    host_query_samples(check_world(L)->host, &out);
    return push_buffer(L, &out);
}

/* host:last_commands(previous entries): bytes */
static int last_commands(lua_State *L)
{
    struct buffer out = {0};
    size_t count;
    struct raft_entry *previous = check_entries(L, 2, &count);
    host_last_commands(check_world(L)->host, count > 0 ? previous : NULL, count, &out);
    drop_entries(previous, count);
    return push_buffer(L, &out);
}

/* index, chain, state hash */
static int applied(lua_State *L)
{
    struct world *world = check_world(L);
    struct host_applied newest = host_applied(world->host);
    lua_pushinteger(L, (lua_Integer)newest.index);
    lua_pushinteger(L, (lua_Integer)newest.chain);
    lua_pushinteger(L, (lua_Integer)newest.state_hash);
    return finish(world, 3);
}

static int divergence(lua_State *L)
{
    const struct host_divergence *divergence_state = host_divergence(check_world(L)->host);
    lua_createtable(L, 0, 2);
    set_u64(L, "agreed", divergence_state->agreed);
    set_u64(L, "audits", divergence_state->audits);
    return 1;
}

/* host:peer_info(id): what another member has reported about itself */
static int peer_info(lua_State *L)
{
    struct host *host = check_world(L)->host;
    const char *id = luaL_checkstring(L, 2);
    const struct platform *platform = host_platform(host, id);
    lua_createtable(L, 0, 2);
    set_boolean(L, "diverged", host_member_diverged(host, id));
    if (platform != NULL) set_text(L, "lua_release", platform->lua);
    return 1;
}

/* host.difference(ours, theirs), of two snapshots: the key and the two values; nothing: none */
static int difference(lua_State *L)
{
    struct host_difference found;
    if (!difference_find(check_slice(L, 1), check_slice(L, 2), &found)) return 0;
    lua_pushstring(L, found.key);
    lua_pushstring(L, found.ours);
    lua_pushstring(L, found.theirs);
    return 3;
}

/* How many blobs are alive in the process: none may be left. */
static int blobs(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)blob_count());
    return 1;
}

__attribute__((visibility("default"))) int luaopen_native_host(lua_State *L);

int luaopen_native_host(lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"start", start},
        {"iterate", iterate},
        {"timer", timer},
        {"look_up", look_up},
        {"app_tried", app_tried},
        {"background_done", end_background},
        {"interrupted", interrupted},
        {"stop", stop},
        {"leave", leave},
        {"may_stop", may_stop},
        {"persisted", persisted},
        {"bootstrapped", bootstrapped},
        {"snapshot_done", snapshot_done},
        {"tables_done", sql_done},
        {"disk_limit", disk_limit},
        {"disk_measured", disk_measured},
        {"log_read", log_read},
        {"hello", hello},
        {"rejected", rejected},
        {"receive_hello", receive_hello},
        {"receive", receive},
        {"forwarded", forwarded},
        {"cancel", cancel},
        {"client_ended", client_ended},
        {"forward_reply", forward_reply},
        {"receive_state_note", receive_state_note},
        {"receive_clock_request", receive_clock_request},
        {"submit", submit},
        {"peer_lost", peer_lost},
        {"peer_gone", peer_gone},
        {"peer_replies_lost", peer_replies_lost},
        {"peer_arriving", peer_arriving},
        {"peer_reached", peer_reached},
        {"divergence", divergence},
        {"peer_info", peer_info},
        {"status", status},
        {"members", members},
        {"config", config},
        {"timings", timings},
        {"policy_decided", policy_decided},
        {"ready", ready},
        {"is_leader", is_leader},
        {"clock_off", clock_off},
        {"address_of", address_of},
        {"revoked", revoked},
        {"last_commands", last_commands},
        {"query_samples", query_samples},
        {"applied", applied},
        {"close", close},
        {"__gc", close},
        {NULL, NULL},
    };
    static const luaL_Reg functions[] = {
        {"new", new}, {"difference", difference}, {"blobs", blobs}, {NULL, NULL}};
    luaL_newmetatable(L, OBJECT_METATABLE);
    define_type(L, HOST_TYPE, methods);
    luaL_newlib(L, functions);
    return 1;
}
