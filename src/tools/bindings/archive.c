/*
 * moonclave.archive: decodes and checks the contents of backups, archives and exports, for
 * lua/moonclave/cli. Functions that fail return nil, the error's code and its text.
 *
 *   checksum(bytes, seed) -> integer
 *       Returns the XXH3 hash of the bytes. The default seed is 0.
 *   check_format(version) -> true
 *       Fails unless this program reads backups of that format version.
 *   meta(bytes, without_tables, size) -> { bytes, chain, has_tables, index, size, state_hash,
 *                                          term }
 *       Decodes a snapshot's meta (raft/types/snapshot_meta.h). With `without_tables`, the result
 *       and its `bytes` describe the same snapshot without SQL tables. With `size`, they have that
 *       size.
 *   check_log(bytes, index, chain) -> { size, index, chain, unusual, problem, foreign }
 *       Checks entries (raft/types/entry.h) that should follow the entry with this index and chain,
 *       or with any chain if that is nil. Returns the size of the valid part, the index and chain
 *       of its last entry, and a list of its SKIP, REWIND, RESTORE, LEVEL and SETTINGS entries. If
 *       more bytes follow, `problem` is a text, and `foreign` is true if they are a valid entry of
 *       another history.
 *   check_tables(folder) -> true
 *       Checks the tables.db in a folder, as a node does before it restores the file.
 *   complete_tables(folder, is_portable) -> true
 *       See tables_writer_complete.
 *   seen_keys() -> keys
 *   keys:add(bytes, line) -> what keys:find would have returned before
 *   keys:find(bytes) -> the line with which these bytes were last added, or 0
 *       See node/store/seen_keys.h.
 *   empty_page(number) -> bytes
 *       Returns a free page of a tables.db, with its checksum. Pages count from 1.
 *   pack_tables(folder) -> packed
 *       Opens the tables.db in a folder, to read its packed form (node/tables/writing/packed.h). No
 *       writer may have it open. Assign the result to a to-be-closed variable.
 *   packed:read(offset, size) -> bytes, size of the whole packed form
 *       Read each byte once, in order. The last read verifies the file's checksum.
 *   select(folder, select, as_msgpack) -> rows
 *       Runs a SELECT (replicated/rows/select.h) on the tables.db in a folder. With the further
 *       field `steps_max`, below 2^31, it ends with `timeout` after as many steps of SQLite.
 *   reader(folder) -> reader
 *   reader:select(select, as_msgpack) -> rows
 *       Works like select, but leaves the file open until reader:close().
 *   reader:stream(select, take) -> true
 *       Calls take(msgpack) for each page of a result of any size, and at least once.
 *   from_json(text) -> bytes, rounded
 *       Parses JSON as a node does (replicated/codecs/json.h). The bytes are its msgpack. `rounded`
 *       is true if an integer of more than 64 bits has become a float.
 *
 *   contents(meta) -> contents
 *       Begins to decode the snapshot with this encoded meta. Its state stays in memory until
 *       contents:close().
 *   contents:feed(bytes) -> true
 *       Takes the next bytes of the snapshot.
 *   contents:finish() -> { app, items, keys, level, outgoing, servers, sessions, settings,
 *                          version }
 *       Must follow the last byte. `app` is a hash in 16 hexadecimal digits, `items`, `keys` and
 *       `sessions` are counts, and common/trees.h describes `servers` and `outgoing`. `version` is
 *       the app's.
 *   contents:system() -> { bundle, config, error, fence_offset, inexact, init, last, rewind_ms }
 *       Returns the app. `init` is the entry that loaded it, `last` is the last entry, and `error`
 *       says why the app does not load, or is nil. `inexact` is as in replicated/replica/app.c.
 *   contents:state(take) -> hash
 *       Calls take(bytes) for each piece of the app's state, as in a snapshot.
 *   contents:give_state(machine, entry)
 *       Completes machine:restore_begin with the app's state, whose last entry is `entry`. The
 *       state is moved, so `contents` has an empty one afterwards.
 *   contents:roots() -> state, system, timers
 *       Returns pointers for machine:scan (fsm.c), which are valid until contents:close(). They
 *       point to the app's state, the host's tree (replicated/replica/system.h), and the table with
 *       the timers (replicated/fsm/core/system_root.c). The last is false if there is no such
 *       table.
 */
#include "base/format.h"
#include "base/hash.h"
#include "tools/bindings/common/machine.h"
#include "tools/bindings/modules.h"
#include "tools/bindings/common/trees.h"
#include "replicated/codecs/json.h"
#include "raft/types/configuration.h"
#include "raft/types/entry.h"
#include "raft/types/snapshot_meta.h"
#include "replicated/vm/bundle.h"
#include "node/store/seen_keys.h"
#include "node/tables/integrity/checksums.h"
#include "node/tables/reading/reader.h"
#include "node/tables/tables.h"

#define CONTENTS    "moonclave.archive.contents"
#define PACKED      "moonclave.archive.packed"
#define READER      "moonclave.archive.reader"
#define PIECE_BYTES (1u << 20)
/* The limit of a SELECT's result, which is high enough for the largest row with "hex_blobs". */
#define RESULT_BYTES (64u << 20)

struct contents {
    struct raft_snapshot_meta meta; /* Its configuration borrows from a string in the user value. */
    struct trees trees;
    bool closed;
};

static int new_contents(lua_State *L)
{
    struct raft_snapshot_meta meta;
    luaL_argcheck(L, raft_snapshot_meta_decode(check_slice(L, 1), &meta, NULL) == ERROR_OK, 1,
                  "not a snapshot's meta");
    struct contents *contents = new_object(L, CONTENTS, sizeof *contents, 1);
    contents->meta = meta;
    trees_init(&contents->trees, &contents->meta);
    lua_pushvalue(L, 1);
    lua_setiuservalue(L, -2, 1);
    return 1;
}

static int close_contents(lua_State *L)
{
    struct contents *contents = luaL_checkudata(L, 1, CONTENTS);
    if (!contents->closed) trees_deinit(&contents->trees);
    contents->closed = true;
    return 0;
}

static struct trees *check_trees(lua_State *L)
{
    struct contents *contents = luaL_checkudata(L, 1, CONTENTS);
    if (contents->closed) luaL_error(L, "the backup's reader is closed");
    return &contents->trees;
}

static int push_outcome(lua_State *L, enum error_code code, const struct error *error)
{
    return code == ERROR_OK ? push_boolean(L, true) : push_failure(L, error);
}

static int feed(lua_State *L)
{
    struct error error;
    return push_outcome(L, trees_feed(check_trees(L), check_slice(L, 2), &error), &error);
}

static void set_settings(lua_State *L, const struct settings *settings)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    lua_newtable(L);
    for (unsigned i = 0; i < count; i++) {
        if (rows[i].scope == SETTING_REPLICATED)
            set_u64(L, rows[i].name, settings_get(settings, &rows[i]));
    }
    lua_setfield(L, -2, "settings");
}

static int finish(lua_State *L)
{
    const struct trees *trees = check_trees(L);
    const struct system *system = &trees->system;
    struct raft_configuration members = {0};
    struct error error;

    enum error_code code = trees_finish(trees, &error);
    if (code == ERROR_OK && trees->restored.app_error.size == 0)
        code = bundle_verify(system_bundle(system), &error);
    /* A state that was replayed from the start has no members until they first change. */
    if (code == ERROR_OK && trees->meta->configuration.size > 0)
        code = raft_configuration_decode(trees->meta->configuration, &members, &error);
    if (code != ERROR_OK) return push_failure(L, &error);

    lua_newtable(L);
    set_configuration(L, &members);
    raft_configuration_deinit(&members);
    set_settings(L, &trees->restored.settings);
    set_hex(L, "app", system->app_hash);
    set_u64(L, "level", system->level);
    set_u64(L, "version", (uint64_t)system_version(system));
    set_u64(L, "items", state_count_values(state_root(trees->state)));
    set_u64(L, "keys", idempotency_count(&system->sessions.keys));
    set_u64(L, "sessions", system->sessions.count.total);
    return 1;
}

static void set_entry(lua_State *L, const char *name, const struct machine_entry *entry)
{
    lua_createtable(L, 0, 6);
    push_fields(L, machine_entry_fields, entry);
    lua_setfield(L, -2, name);
}

static int get_system(lua_State *L)
{
    const struct trees *trees = check_trees(L);
    struct slice config = system_config(&trees->system);
    lua_createtable(L, 0, 5);
    set_slice(L, "bundle", system_bundle(&trees->system));
    if (config.size > 0) set_data(L, "config", config);
    set_u64(L, "fence_offset", trees->system.fence_offset);
    set_slice(L, "inexact", system_inexact(&trees->system));
    set_u64(L, "rewind_ms", trees->system.rewind_ms);
    set_entry(L, "init", &trees->restored.init);
    set_entry(L, "last", &trees->system.entry);
    if (trees->restored.app_error.size > 0) set_slice(L, "error", trees->restored.app_error);
    return 1;
}

static int read_state(lua_State *L)
{
    const struct trees *trees = check_trees(L);
    luaL_checktype(L, 2, LUA_TFUNCTION);
    struct state_snapshot *snapshot = state_snapshot_begin(trees->state);
    uint64_t hash = state_snapshot_hash(snapshot);
    int status = LUA_OK;
    for (bool more = true; more && status == LUA_OK;) {
        struct buffer bytes = {0};
        more = state_snapshot_step(snapshot, PIECE_BYTES, &bytes);
        lua_pushvalue(L, 2);
        push_buffer(L, &bytes);
        status = lua_pcall(L, 1, 0, 0);
    }
    state_snapshot_end(snapshot);
    if (status != LUA_OK) return lua_error(L);
    return push_u64(L, hash);
}

static int give_state(lua_State *L)
{
    struct trees *trees = check_trees(L);
    const struct machine_entry entry = check_entry(L, 3);
    fsm_restore_state(check_machine(L, 2)->fsm, &entry, trees->state);
    trees->state = state_new();
    return 0;
}

static int get_roots(lua_State *L)
{
    const struct trees *trees = check_trees(L);
    struct state_table *timers = state_system_root(trees->state);
    lua_pushlightuserdata(L, state_root(trees->state));
    lua_pushlightuserdata(L, state_root(trees->system.tree));
    if (timers == NULL) return 2 + push_boolean(L, false);
    lua_pushlightuserdata(L, timers);
    return 3;
}

static int decode_meta(lua_State *L)
{
    struct raft_snapshot_meta meta;
    struct buffer encoded = {0};
    struct error error;
    if (raft_snapshot_meta_decode(check_slice(L, 1), &meta, &error) != ERROR_OK)
        return push_failure(L, &error);

    meta.has_sql_tables &= !lua_toboolean(L, 2);
    if (lua_isinteger(L, 3)) meta.size = (uint64_t)lua_tointeger(L, 3);
    raft_snapshot_meta_encode(&meta, &encoded);

    lua_newtable(L);
    set_buffer(L, "bytes", &encoded);
    set_u64(L, "chain", meta.chain);
    set_boolean(L, "has_tables", meta.has_sql_tables);
    set_u64(L, "index", meta.index);
    set_u64(L, "size", meta.size);
    set_u64(L, "state_hash", meta.state_hash);
    set_u64(L, "term", meta.term);
    return 1;
}

static int check_format(lua_State *L)
{
    struct error error;
    uint64_t version = check_u64(L, 1);
    return push_outcome(L, format_check(version, "the backup", &error), &error);
}

static int new_reader(lua_State *L)
{
    const char *folder = luaL_checkstring(L, 1);
    struct sql_reader **reader = new_object(L, READER, sizeof *reader, 0);
    *reader = sql_reader_new(folder);
    return 1;
}

static int close_reader(lua_State *L)
{
    struct sql_reader **reader = luaL_checkudata(L, 1, READER);
    if (*reader != NULL) sql_reader_free(*reader);
    *reader = NULL;
    return 0;
}

static struct sql_reader *check_reader(lua_State *L)
{
    struct sql_reader **reader = luaL_checkudata(L, 1, READER);
    luaL_argcheck(L, *reader != NULL, 1, "the reader is closed");
    return *reader;
}

/* The body of the error is on top of the stack. */
static int push_select_failure(lua_State *L, enum error_code code)
{
    struct slice why = {0};
    struct error error;
    (void)mp_get_string(check_slice(L, -1), "message", &why);
    error_set(&error, code, "%.*s", SLICE_PRINTF(why));
    return push_failure(L, &error);
}

static int reader_select(lua_State *L)
{
    const bool as_msgpack = lua_toboolean(L, 3);
    struct select_outcome outcome;
    sql_reader_select_in_thread(check_reader(L), push_encoded(L, 2), RESULT_BYTES, &outcome);
    push_buffer(L, &outcome.body);
    if (outcome.code != ERROR_OK) return push_select_failure(L, outcome.code);
    return as_msgpack ? 1 : push_data(L, check_slice(L, -1));
}

/* Runs on the SELECT's thread while the thread of `L` waits. An error stays on the stack. */
static bool take_page(void *L, struct slice page)
{
    lua_pushvalue(L, 3);
    push_slice(L, page);
    return lua_pcall((lua_State *)L, 1, 0, 0) == LUA_OK;
}

static int reader_stream(lua_State *L)
{
    luaL_checktype(L, 3, LUA_TFUNCTION);
    const struct slice select = push_encoded(L, 2);
    const int top = lua_gettop(L);
    struct select_outcome outcome;
    sql_reader_stream(check_reader(L), select, RESULT_BYTES, &(struct sql_stream){take_page, L},
                      &outcome);
    if (outcome.code == ERROR_OK) take_page(L, buffer_slice(&outcome.body));
    if (lua_gettop(L) > top) {
        buffer_deinit(&outcome.body);
        return lua_error(L);
    }
    push_buffer(L, &outcome.body);
    return outcome.code == ERROR_OK ? push_boolean(L, true) : push_select_failure(L, outcome.code);
}

static int select_rows(lua_State *L)
{
    new_reader(L);
    lua_replace(L, 1);
    const int results = reader_select(L);
    close_reader(L);
    return results;
}

static int check_database(lua_State *L)
{
    struct tables_writer *tables =
        tables_writer_new(&(struct tables_writer_options){.folder = luaL_checkstring(L, 1)});
    struct sql_report report;
    tables_writer_run(tables, &(struct sql_job){.kind = SQL_CHECK, .file = SQL_OWN}, &report);
    tables_writer_free(tables);
    return push_outcome(L, report.error.code, &report.error);
}

static int complete_tables(lua_State *L)
{
    struct error error;
    return push_outcome(
        L, tables_writer_complete(luaL_checkstring(L, 1), lua_toboolean(L, 2), &error), &error);
}

static int empty_page(lua_State *L)
{
    uint8_t page[SQL_PAGE_BYTES];
    sql_make_empty_page(page, (uint32_t)luaL_checkinteger(L, 1));
    return push_slice(L, slice_of(page, sizeof page));
}

struct packing {
    struct tables_writer *tables; /* null: closed */
    uint64_t checksum;            /* of the pages that have been read */
};

/* The file is frozen by a write without changes, as on a node. */
static int pack_tables(lua_State *L)
{
    const struct tables_writer_options options = {.folder = luaL_checkstring(L, 1)};
    struct packing *packing = new_object(L, PACKED, sizeof *packing, 1);
    struct sql_report report;
    lua_pushvalue(L, 1); /* The store borrows this string. */
    lua_setiuservalue(L, -2, 1);
    *packing = (struct packing){.tables = tables_writer_new(&options)};
    tables_writer_run(packing->tables, &(struct sql_job){.kind = SQL_OPEN}, &report);
    buffer_deinit(&report.bytes);
    const struct sql_job freeze = {.kind = SQL_WRITE, .position = report.position, .copy = 1};
    if (report.error.code == ERROR_OK) tables_writer_run(packing->tables, &freeze, &report);
    return report.error.code == ERROR_OK ? 1 : push_failure(L, &report.error);
}

static int read_packed(lua_State *L)
{
    struct packing *packing = luaL_checkudata(L, 1, PACKED);
    const struct sql_job job = {.kind = SQL_READ_PACKED,
                                .copy = 1,
                                .checksum = packing->checksum,
                                .offset = check_u64(L, 2),
                                .size = check_u64(L, 3)};
    struct sql_report report;
    luaL_argcheck(L, packing->tables != NULL, 1, "it is closed");
    tables_writer_run(packing->tables, &job, &report);
    packing->checksum = report.checksum;
    push_buffer(L, &report.bytes);
    push_u64(L, report.size);
    return report.error.code == ERROR_OK ? 2 : push_failure(L, &report.error);
}

static int close_packed(lua_State *L)
{
    struct packing *packing = luaL_checkudata(L, 1, PACKED);
    tables_writer_free(packing->tables);
    packing->tables = NULL;
    return 0;
}

static int checksum(lua_State *L)
{
    struct slice bytes = check_slice(L, 1);
    return push_u64(L, hash_seeded(bytes.data, bytes.size, (uint64_t)luaL_optinteger(L, 2, 0)));
}

static int check_log(lua_State *L)
{
    struct slice bytes = check_slice(L, 1);
    uint64_t index = check_u64(L, 2), chain = (uint64_t)luaL_optinteger(L, 3, 0);
    bool chained = !lua_isnoneornil(L, 3), foreign = false;
    struct error error = {0};
    struct raft_entry entry;
    size_t at = 0, size;

    lua_newtable(L);
    lua_newtable(L);
    for (; at < bytes.size; at += size, index++, chain = entry.chain, chained = true) {
        if (raft_entry_decode(slice_from(bytes, at), &entry, &size, &error) != ERROR_OK) break;
        foreign = entry.index != index + 1 || (chained && !raft_entry_follows(&entry, chain));
        if (foreign) break;

        if (entry.type != RAFT_SKIP && entry.type != RAFT_REWIND && entry.type != RAFT_RESTORE &&
            entry.type != RAFT_LEVEL && entry.type != RAFT_SETTINGS)
            continue;
        push_slice(L, slice_of(bytes.data + at, size));
        append_item(L);
    }

    lua_setfield(L, -2, "unusual");
    set_u64(L, "size", at);
    set_u64(L, "index", index);
    if (chained) set_u64(L, "chain", chain);
    set_boolean(L, "foreign", foreign);
    if (at < bytes.size)
        set_text(L, "problem", foreign ? "the next entry is of another history" : error.text);
    return 1;
}

static int from_json(lua_State *L)
{
    struct buffer bytes = {0};
    struct error error;
    bool rounded = false;
    enum error_code code = json_to_data_noting(check_slice(L, 1), &rounded, &bytes, &error);
    push_buffer(L, &bytes);
    lua_pushboolean(L, rounded);
    return code == ERROR_OK ? 2 : push_failure(L, &error);
}

/* ---- duplicate keys ---- */

#define SEEN_KEYS "moonclave.archive.seen_keys"

static int new_seen_keys(lua_State *L)
{
    new_object(L, SEEN_KEYS, sizeof(struct seen_keys), 0);
    return 1;
}

static int add_key(lua_State *L)
{
    struct seen_keys *keys = luaL_checkudata(L, 1, SEEN_KEYS);
    struct error error;
    int64_t line;
    if (seen_keys_add(keys, check_slice(L, 2), luaL_checkinteger(L, 3), &line, &error) != ERROR_OK)
        return push_failure(L, &error);
    lua_pushinteger(L, line);
    return 1;
}

static int find_key(lua_State *L)
{
    struct seen_keys *keys = luaL_checkudata(L, 1, SEEN_KEYS);
    struct error error;
    int64_t line;
    if (seen_keys_find(keys, check_slice(L, 2), &line, &error) != ERROR_OK)
        return push_failure(L, &error);
    lua_pushinteger(L, line);
    return 1;
}

static int free_keys(lua_State *L)
{
    seen_keys_deinit(luaL_checkudata(L, 1, SEEN_KEYS));
    return 0;
}

int luaopen_moonclave_archive(lua_State *L)
{
    static const luaL_Reg key_methods[] = {
        {"add", add_key}, {"find", find_key}, {"__gc", free_keys}, {NULL, NULL}};
    static const luaL_Reg methods[] = {
        {"feed", feed},
        {"finish", finish},
        {"system", get_system},
        {"state", read_state},
        {"roots", get_roots},
        {"close", close_contents},
        {"give_state", give_state},
        {"__gc", close_contents},
        {NULL, NULL},
    };
    static const luaL_Reg packed_methods[] = {
        {"read", read_packed}, {"__close", close_packed}, {"__gc", close_packed}, {NULL, NULL}};
    static const luaL_Reg reader_methods[] = {{"select", reader_select},
                                              {"stream", reader_stream},
                                              {"close", close_reader},
                                              {"__gc", close_reader},
                                              {NULL, NULL}};
    static const luaL_Reg functions[] = {
        {"contents", new_contents},       {"meta", decode_meta},
        {"check_format", check_format},   {"checksum", checksum},
        {"select", select_rows},          {"reader", new_reader},
        {"check_tables", check_database}, {"complete_tables", complete_tables},
        {"from_json", from_json},         {"check_log", check_log},
        {"empty_page", empty_page},       {"pack_tables", pack_tables},
        {"seen_keys", new_seen_keys},     {NULL, NULL}};

    define_type(L, CONTENTS, methods);
    define_type(L, READER, reader_methods);
    define_type(L, PACKED, packed_methods);
    define_type(L, SEEN_KEYS, key_methods);
    luaL_newlib(L, functions);
    return 1;
}
