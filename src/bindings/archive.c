/*
 * moonclave.archive: reads and checks backups and exports, for lua/moonclave/cli.
 *
 *   reader() -> reader                Checks a backup while it is read. Keeps the state in memory
 *                                     until it is closed.
 *   reader(true) -> reader            Checks only the checksums, and keeps nothing. Its finish
 *                                     returns true.
 *   from_json(text) -> bytes, value   Parses JSON as a node does (protocol/http/json.h). The bytes
 *                                     are its msgpack.
 *   to_json(bytes, at, size) -> text, after   Converts the msgpack value at a position, if it has
 *                                             at most that size.
 *   select(folder, select) -> rows    Runs a SELECT (host/sql/select.h) on the tables.db in a
 *                                     folder.
 *   check_tables(folder) -> true      Checks that tables.db as a node does before it restores the
 *                                     file.
 *   checksum(bytes) -> integer        Returns the hash that protects a history.
 *   check_log(bytes, index, chain) -> log    Checks entries (raft/entry.h) that should follow the
 *                                            one with this index
 *                                     and chain; without a chain, any entry of that index. Returns
 *                                     the part that does,
 * as { size, index and chain of its last entry, unusual = list of its SKIPs, REWINDs and RESTOREs
 * }, with `problem`, a text, if more bytes follow. `foreign` is true if these are a sound entry of
 * another history.
 *
 *   reader:feed(bytes) -> data, rows  Returns the parts of the snapshot, and of the file of the SQL
 *                                     tables, that are in these bytes.
 *   reader:finish() -> about          Must follow the last byte. Returns { app, bytes, checksum,
 *                                     cluster, format_level, index, items, keys, servers and
 *                                     outgoing (common/trees.h), sessions, settings, state_hash,
 *                                     tables, term, time_ms }. Hashes and the cluster are 16
 *                                     hexadecimal digits. `tables` is the size of that file, if the
 *                                     app has tables. With the argument true, the file need not be
 *                                     there.
 *   reader:rest() -> bytes, offset    Returns the bytes after the end of the backup, and where they
 *                                     begin.
 *   reader:system() -> app            Returns { bundle, config, init = the entry that loaded the
 *                                     app, last = the last entry, fence_offset, rewind_ms, error =
 *                                     why the app does not load, or nil }.
 *   reader:state(take) -> hash        Calls take(bytes) for each piece of the app's state, for a
 *                                     machine to restore.
 *   reader:origin() -> cluster, meta  Returns what the first step of a restore needs
 *                                     (host/backup/restore_log.c). With the argument true, that
 *                                     restore leaves the SQL tables empty.
 *   reader:close()
 *
 * Functions that fail return nil, the error's code and its text.
 */
#include "base/hash.h"
#include "bindings/common/machine.h"
#include "bindings/modules.h"
#include "bindings/common/trees.h"
#include "protocol/http/json.h"
#include "raft/configuration.h"
#include "raft/entry.h"
#include "raft/snapshot_meta.h"
#include "script/bundle.h"
#include "store/snapshot/backup.h"
#include "store/tables/reader.h"
#include "store/tables/tables.h"

#define READER       "moonclave.archive.reader"
#define PIECE_BYTES  (1u << 20)
#define RESULT_BYTES (32u << 20) /* The largest row fits. */

struct reader {
    struct backup_reader backup;
    struct backup_reader tables; /* the file of the SQL tables, if the meta says that one follows */
    struct trees trees;
    struct buffer rest; /* the bytes after the backup's end */
    bool closed, keeps_nothing;
};

static int new_reader(lua_State *L)
{
    bool keeps_nothing = lua_toboolean(L, 1);
    struct reader *reader = new_object(L, READER, sizeof *reader, 0);
    reader->keeps_nothing = keeps_nothing;
    backup_reader_init(&reader->backup);
    trees_init(&reader->trees, &reader->backup.head.meta);
    return 1;
}

static int close_reader(lua_State *L)
{
    struct reader *reader = luaL_checkudata(L, 1, READER);
    if (reader->closed) return 0;
    trees_deinit(&reader->trees);
    backup_reader_deinit(&reader->backup);
    backup_reader_deinit(&reader->tables);
    buffer_deinit(&reader->rest);
    reader->closed = true;
    return 0;
}

static struct reader *check_reader(lua_State *L)
{
    struct reader *reader = luaL_checkudata(L, 1, READER);
    if (reader->closed) luaL_error(L, "the reader is closed");
    return reader;
}

static int feed(lua_State *L)
{
    struct reader *reader = check_reader(L);
    struct slice bytes = check_slice(L, 2);
    struct buffer all = {0}, rows = {0};
    struct error error;
    enum error_code code = ERROR_OK;
    while (code == ERROR_OK && bytes.size > 0 && reader->backup.stage != BACKUP_WHOLE) {
        struct slice data;
        size_t used;
        code = backup_reader_feed(&reader->backup, bytes, &used, &data, &error);
        if (code == ERROR_OK && !reader->keeps_nothing)
            code = trees_feed(&reader->trees, data, &error);
        if (code == ERROR_OK) buffer_append_slice(&all, data);
        bytes = slice_of(bytes.data + used, bytes.size - used);
    }
    while (code == ERROR_OK && bytes.size > 0 && reader->backup.head.meta.has_tables &&
           reader->tables.stage != BACKUP_WHOLE) {
        struct slice data;
        size_t used;
        if (reader->tables.position == 0) reader->tables.position = reader->backup.position;
        code = backup_reader_feed(&reader->tables, bytes, &used, &data, &error);
        buffer_append_slice(&rows, data);
        bytes = slice_of(bytes.data + used, bytes.size - used);
    }
    if (code == ERROR_OK) buffer_append_slice(&reader->rest, bytes);
    if (code == ERROR_OK) {
        push_buffer(L, &all);
        return 1 + push_buffer(L, &rows);
    }
    buffer_deinit(&rows);
    buffer_deinit(&all);
    return push_failure(L, &error);
}

static uint64_t count_values(const struct state_table *table)
{
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    uint64_t count = 0;
    state_scan(&cursor, table, &(struct state_range){0});
    while (state_scan_next(&cursor, &key, &value))
        count += value.type == STATE_TABLE ? count_values(value.table) : 1;
    return count;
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

static enum error_code check_whole(const struct reader *reader, struct error *error)
{
    const struct system *system = &reader->trees.system;
    enum error_code code = backup_reader_end(&reader->backup, error);
    if (code == ERROR_OK) code = trees_finish(&reader->trees, error);
    if (code == ERROR_OK && system->app_hash != reader->backup.head.app_hash)
        code = error_set(error, ERROR_CORRUPT, "its app is not the one named in its head");
    if (code == ERROR_OK && reader->trees.restored.app_error.size == 0)
        code = bundle_verify(system_bundle(system), error);
    return code;
}

static enum error_code check_tables(const struct reader *reader, struct error *error)
{
    const struct raft_snapshot_meta *state = &reader->backup.head.meta,
                                    *rows = &reader->tables.head.meta;
    if (reader->backup.stage != BACKUP_WHOLE || !state->has_tables) return ERROR_OK;
    if (reader->tables.position == 0)
        return error_set(error, ERROR_CORRUPT,
                         "it ends before the rows of its SQL tables: `restore --without-rows` "
                         "restores the rest");
    if (backup_reader_end(&reader->tables, error) != ERROR_OK) return ERROR_CORRUPT;
    if (rows->index == state->index && rows->state_hash == state->state_hash) return ERROR_OK;
    return error_set(error, ERROR_CORRUPT, "its SQL tables are those of another backup");
}

static int finish(lua_State *L)
{
    const struct reader *reader = check_reader(L);
    const struct backup_head *head = &reader->backup.head;
    const struct system *system = &reader->trees.system;
    struct error error;
    if (!lua_toboolean(L, 2) && check_tables(reader, &error) != ERROR_OK)
        return push_failure(L, &error);
    if (reader->keeps_nothing)
        return backup_reader_end(&reader->backup, &error) == ERROR_OK ? push_boolean(L, true)
                                                                      : push_failure(L, &error);
    if (check_whole(reader, &error) != ERROR_OK) return push_failure(L, &error);
    struct raft_configuration members = {0};
    if (raft_configuration_decode(head->meta.configuration, &members, NULL) != ERROR_OK) {
        error_set(&error, ERROR_CORRUPT, "its members cannot be read");
        return push_failure(L, &error);
    }
    lua_createtable(L, 0, 14);
    set_configuration(L, &members);
    raft_configuration_deinit(&members);
    set_settings(L, &reader->trees.restored.settings);
    set_hex(L, "app", system->app_hash);
    set_hex(L, "checksum", head->checksum);
    set_hex(L, "cluster", head->cluster);
    set_hex(L, "state_hash", head->meta.state_hash);
    set_u64(L, "bytes", head->meta.size);
    set_u64(L, "format_level", FORMAT_LEVEL);
    set_u64(L, "index", head->meta.index);
    set_u64(L, "items", count_values(state_root(reader->trees.state)));
    set_u64(L, "keys", keys_count(&system->sessions.keys));
    set_u64(L, "sessions", system->sessions.count);
    if (head->meta.has_tables) set_u64(L, "tables", reader->tables.head.meta.size);
    set_u64(L, "term", head->meta.term);
    set_u64(L, "time_ms", head->time_ms);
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
    const struct trees *trees = &check_reader(L)->trees;
    struct slice config = system_config(&trees->system);
    lua_createtable(L, 0, 5);
    set_slice(L, "bundle", system_bundle(&trees->system));
    if (config.size > 0) set_data(L, "config", config);
    set_u64(L, "fence_offset", trees->system.fence_offset);
    set_u64(L, "rewind_ms", trees->system.rewind_ms);
    set_entry(L, "init", &trees->restored.init);
    set_entry(L, "last", &trees->system.entry);
    if (trees->restored.app_error.size > 0) set_slice(L, "error", trees->restored.app_error);
    return 1;
}

static int read_state(lua_State *L)
{
    struct reader *reader = check_reader(L);
    luaL_checktype(L, 2, LUA_TFUNCTION);
    struct state_snapshot *snapshot = state_snapshot_begin(reader->trees.state);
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

static int origin(lua_State *L)
{
    const struct backup_head *head = &check_reader(L)->backup.head;
    struct raft_snapshot_meta restored = head->meta;
    struct buffer meta = {0};
    restored.has_tables &= !lua_toboolean(L, 2);
    raft_snapshot_meta_encode(&restored, &meta);
    lua_pushinteger(L, (lua_Integer)head->cluster);
    return 1 + push_buffer(L, &meta);
}

static int rest(lua_State *L)
{
    const struct reader *reader = check_reader(L);
    push_slice(L, buffer_slice(&reader->rest));
    return 1 + push_u64(L, reader->tables.position > 0 ? reader->tables.position
                                                       : reader->backup.position);
}

static int select_rows(lua_State *L)
{
    const char *folder = luaL_checkstring(L, 1);
    struct slice select = push_encoded(L, 2), why = {0};
    struct tables_reader *reader = tables_reader_new(folder);
    struct select_outcome outcome;
    struct error error;
    tables_reader_select(reader, select, RESULT_BYTES, &outcome);
    tables_reader_free(reader);
    push_buffer(L, &outcome.body);
    if (outcome.code == ERROR_OK) return push_data(L, check_slice(L, -1));
    (void)mp_get_string(check_slice(L, -1), "message", &why);
    error_set(&error, outcome.code, "%.*s", (int)why.size, (const char *)why.data);
    return push_failure(L, &error);
}

static int check_database(lua_State *L)
{
    struct store_tables *tables =
        store_tables_new(&(struct store_tables_options){.folder = luaL_checkstring(L, 1)});
    struct tables_report report;
    store_tables_run(tables, &(struct tables_job){.kind = TABLES_CHECK, .file = TABLES_OWN},
                     &report);
    store_tables_free(tables);
    lua_pushboolean(L, true);
    return report.error.code == ERROR_OK ? 1 : push_failure(L, &report.error);
}

static int checksum(lua_State *L)
{
    struct slice bytes = check_slice(L, 1);
    return push_u64(L, hash_bytes(bytes.data, bytes.size));
}

static int check_log(lua_State *L)
{
    struct slice bytes = check_slice(L, 1);
    uint64_t index = (uint64_t)luaL_checkinteger(L, 2), chain = (uint64_t)luaL_optinteger(L, 3, 0);
    bool chained = !lua_isnoneornil(L, 3), foreign = false;
    struct error error = {0};
    struct raft_entry entry;
    size_t at = 0, size;
    lua_newtable(L);
    lua_newtable(L);
    for (; at < bytes.size; at += size, index++, chain = entry.chain, chained = true) {
        if (raft_entry_decode(slice_of(bytes.data + at, bytes.size - at), &entry, &size, &error) !=
            ERROR_OK)
            break;
        foreign = entry.index != index + 1 || (chained && !raft_entry_follows(&entry, chain));
        if (foreign) break;
        if (entry.type != RAFT_SKIP && entry.type != RAFT_REWIND && entry.type != RAFT_RESTORE)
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
    enum error_code code = json_to_data(check_slice(L, 1), &bytes, &error);
    push_buffer(L, &bytes);
    return code == ERROR_OK ? 1 + push_data(L, check_slice(L, -1)) : push_failure(L, &error);
}

static int to_json(lua_State *L)
{
    struct slice bytes = check_slice(L, 1), value;
    size_t at = (size_t)luaL_checkinteger(L, 2) - 1, size = (size_t)luaL_checkinteger(L, 3);
    luaL_argcheck(L, at < bytes.size, 2, "out of range");
    struct mp_reader reader =
        mp_reader_of(slice_of(bytes.data + at, size < bytes.size - at ? size : bytes.size - at));
    struct buffer text = {0};
    bool done =
        mp_skip(&reader, &value) && json_from_value(value, &text, &(struct error){0}) == ERROR_OK;
    return push_buffer(L, &text) && done ? 1 + push_u64(L, at + value.size + 1) : 0;
}

int luaopen_moonclave_archive(lua_State *L)
{
    static const luaL_Reg reader[] = {
        {"feed", feed},
        {"finish", finish},
        {"system", get_system},
        {"state", read_state},
        {"origin", origin},
        {"rest", rest},
        {"close", close_reader},
        {"__gc", close_reader},
        {"__close", close_reader},
        {NULL, NULL},
    };
    static const luaL_Reg functions[] = {{"reader", new_reader},   {"checksum", checksum},
                                         {"select", select_rows},  {"check_tables", check_database},
                                         {"from_json", from_json}, {"to_json", to_json},
                                         {"check_log", check_log}, {NULL, NULL}};
    define_type(L, READER, reader);
    luaL_newlib(L, functions);
    return 1;
}
