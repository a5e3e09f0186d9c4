/*
 * moonclave.archive: backup files, for `backup`, `restore` and `deploy`.
 *
 *   reader() -> reader        Checks a backup while its bytes are read. The state stays in memory until it is closed.
 *   reader:feed(bytes) -> data    The part of the snapshot that is in these bytes.
 *   reader:finish() -> about  After the last byte: { app, bytes, checksum, cluster, format_level, index, items, keys,
 *                             members = list of { address, id, role }, sessions, settings, state_hash, term, time_ms }.
 *                             Hashes and the cluster are 16 hexadecimal digits.
 *   reader:system() -> app    { bundle, config, init and last = the entry that loaded the app and the last entry,
 *                             fence_offset, error = why the app does not load, or nil }
 *   reader:state(take) -> hash    Calls take(bytes) for each piece of the app's state, as a state machine restores it.
 *   reader:origin() -> cluster, meta    The first step of a restore (host/replica/restore_log.c).
 *   reader:history() -> bytes The history after the backup, or nil.
 *   reader:close()
 *
 *   write(path) -> file       Writes PATH.partial until keep() renames it; "-" is standard output. A signal that ends
 *                             the program removes the partial file.
 *   file:write(bytes);  file:keep()    Makes the file durable and gives it its name.
 *   history_head(bytes) -> head    What is written between a backup and this history.
 *   file:close()              Removes the file unless it was kept.
 *
 * Functions that fail return nil, the error's code and its text.
 */
#include "base/hash.h"
#include "bindings/common/machine.h"
#include "bindings/modules.h"
#include "bindings/common/trees.h"
#include "raft/configuration.h"
#include "raft/snapshot_meta.h"
#include "script/bundle.h"
#include "script/values.h"
#include "store/snapshot/backup.h"
#include "store/store.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define READER      "moonclave.archive.reader"
#define FILE_TYPE   "moonclave.archive.file"
#define PATH_SIZE   4096
#define PIECE_BYTES (1u << 20)

#define HISTORY_MAGIC 0x3148636d /* "mcH1" */
#define HISTORY_HEAD  12

/* ---- reading ---- */

struct reader {
    struct backup_reader backup;
    struct trees trees;
    struct buffer rest; /* after the backup's end */
    bool closed;
};

static int new_reader(lua_State *L)
{
    struct reader *reader = lua_newuserdatauv(L, sizeof *reader, 0);
    *reader = (struct reader){0};
    backup_reader_init(&reader->backup);
    trees_init(&reader->trees, &reader->backup.head.meta);
    luaL_setmetatable(L, READER);
    return 1;
}

static int close_reader(lua_State *L)
{
    struct reader *reader = luaL_checkudata(L, 1, READER);
    if (reader->closed) return 0;
    trees_deinit(&reader->trees);
    backup_reader_deinit(&reader->backup);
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
    struct buffer all = {0};
    struct error error;
    enum error_code code = ERROR_OK;
    while (code == ERROR_OK && bytes.size > 0 && reader->backup.stage != BACKUP_WHOLE) {
        struct slice data;
        size_t used;
        code = backup_reader_feed(&reader->backup, bytes, &used, &data, &error);
        if (code == ERROR_OK) code = trees_feed(&reader->trees, data, &error);
        if (code == ERROR_OK) buffer_append_slice(&all, data);
        bytes = slice_of(bytes.data + used, bytes.size - used);
    }
    if (code == ERROR_OK) buffer_append_slice(&reader->rest, bytes);
    if (code == ERROR_OK) return push_buffer(L, &all);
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
    while (state_scan_next(&cursor, &key, &value)) count += value.type == STATE_TABLE ? count_values(value.table) : 1;
    return count;
}

/* Sets `members` of the table on top. false: the configuration cannot be read. */
static bool set_members(lua_State *L, const struct raft_snapshot_meta *meta)
{
    struct raft_configuration members = {0};
    bool read = raft_configuration_decode(meta->configuration, &members, NULL) == ERROR_OK;
    lua_createtable(L, (int)members.server_count, 0);
    for (size_t i = 0; i < members.server_count; i++) {
        const struct raft_server *server = &members.servers[i];
        char address[ADDRESS_MAX + 1] = "";
        raft_server_address(server, "node", address);
        lua_createtable(L, 0, 3);
        set_text(L, "address", address);
        set_text(L, "id", server->id.text);
        set_text(L, "role", server->role == RAFT_LEARNER ? "learner" : "voter");
        lua_rawseti(L, -2, (int)i + 1);
    }
    lua_setfield(L, -2, "members");
    raft_configuration_deinit(&members);
    return read;
}

static void set_settings(lua_State *L, const struct settings *settings)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    lua_newtable(L);
    for (unsigned i = 0; i < count; i++) {
        if (rows[i].scope == SETTING_REPLICATED) set_u64(L, rows[i].name, settings_get(settings, &rows[i]));
    }
    lua_setfield(L, -2, "settings");
}

static enum error_code check_history(const struct reader *reader, struct error *error)
{
    const struct buffer *rest = &reader->rest;
    bool begins = rest->size >= HISTORY_HEAD && get_u32(rest->data) == HISTORY_MAGIC;
    if (begins && get_u64(rest->data + 4) == hash_bytes(rest->data + HISTORY_HEAD, rest->size - HISTORY_HEAD))
        return ERROR_OK;
    return error_set(error, ERROR_CORRUPT, "at byte %" PRIu64 ": %s", reader->backup.position,
                     begins ? "its history is damaged or cut short; the bytes before it are a complete backup"
                            : "there are bytes after its end");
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
    if (code == ERROR_OK && reader->rest.size > 0) code = check_history(reader, error);
    return code;
}

static int finish(lua_State *L)
{
    const struct reader *reader = check_reader(L);
    const struct backup_head *head = &reader->backup.head;
    const struct system *system = &reader->trees.system;
    struct error error;
    if (check_whole(reader, &error) != ERROR_OK) return push_failure(L, &error);
    lua_createtable(L, 0, 14);
    if (!set_members(L, &head->meta)) {
        error_set(&error, ERROR_CORRUPT, "its members cannot be read");
        return push_failure(L, &error);
    }
    set_settings(L, &reader->trees.restored.settings);
    set_hex(L, "app", system->app_hash);
    set_hex(L, "checksum", head->checksum);
    set_hex(L, "cluster", head->cluster);
    set_hex(L, "state_hash", head->meta.state_hash);
    set_u64(L, "bytes", head->meta.size);
    set_u64(L, "format_level", FORMAT_LEVEL);
    set_u64(L, "index", head->meta.index);
    set_u64(L, "items", count_values(state_root(reader->trees.state)));
    set_u64(L, "keys", system->sessions.key_count);
    set_u64(L, "sessions", system->sessions.count);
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
    struct mp_reader config = mp_reader_of(system_config(&trees->system));
    lua_createtable(L, 0, 5);
    set_slice(L, "bundle", system_bundle(&trees->system));
    if (value_push_data(L, &config)) lua_setfield(L, -2, "config");
    set_u64(L, "fence_offset", trees->system.fence_offset);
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
    lua_pushinteger(L, (lua_Integer)hash);
    return 1;
}

static int origin(lua_State *L)
{
    const struct backup_head *head = &check_reader(L)->backup.head;
    struct buffer meta = {0};
    raft_snapshot_meta_encode(&head->meta, &meta);
    lua_pushinteger(L, (lua_Integer)head->cluster);
    return 1 + push_buffer(L, &meta);
}

static int history(lua_State *L)
{
    const struct buffer *rest = &check_reader(L)->rest;
    if (rest->size < HISTORY_HEAD) return 0;
    push_slice(L, slice_of(rest->data + HISTORY_HEAD, rest->size - HISTORY_HEAD));
    return 1;
}

/* ---- writing ---- */

static int history_head(lua_State *L)
{
    struct slice bytes = check_slice(L, 1);
    uint8_t head[HISTORY_HEAD];
    put_u32(head, HISTORY_MAGIC);
    put_u64(head + 4, hash_bytes(bytes.data, bytes.size));
    push_slice(L, slice_of(head, sizeof head));
    return 1;
}

struct file {
    int descriptor; /* -1: closed */
    char path[PATH_SIZE], partial[PATH_SIZE];
};

static const char *volatile partial; /* the partial file, for a signal handler to remove */

/* The program then ends as it would have without this handler. */
static void remove_partial(int number)
{
    const char *path = partial;
    if (path != NULL) unlink(path);
    signal(number, SIG_DFL);
    raise(number);
}

/* A signal that already has a handler does not end the program: that closes the file itself. */
static void catch_signal(int number)
{
    struct sigaction before;
    if (sigaction(number, NULL, &before) == 0 && before.sa_handler == SIG_DFL) signal(number, remove_partial);
}

static int cannot_write(lua_State *L, const char *path)
{
    bool full = errno == ENOSPC || errno == EDQUOT || errno == EFBIG;
    struct error error;
    error_set(&error, full ? ERROR_DISK_FULL : ERROR_IO, "%.300s cannot be written: %s%s", path, strerror(errno),
              full ? ": the partial file is removed; free some space, or choose another place" : "");
    return push_failure(L, &error);
}

static int write_file(lua_State *L)
{
    const char *path = luaL_checkstring(L, 1);
    bool standard = strcmp(path, "-") == 0;
    struct file *file = lua_newuserdatauv(L, sizeof *file, 0);
    *file = (struct file){.descriptor = -1};
    luaL_setmetatable(L, FILE_TYPE);
    if (snprintf(file->path, PATH_SIZE, "%s", standard ? "stdout" : path) >= PATH_SIZE ||
        snprintf(file->partial, PATH_SIZE, "%s%s", file->path, standard ? "" : ".partial") >= PATH_SIZE) {
        errno = ENAMETOOLONG;
        return cannot_write(L, path);
    }
    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN); /* a limit on file sizes becomes an error, like a full disk */
    file->descriptor = standard ? STDOUT_FILENO : open(file->partial, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (file->descriptor < 0) return cannot_write(L, file->partial);
    if (standard) return 1;
    partial = file->partial;
    catch_signal(SIGINT);
    catch_signal(SIGTERM);
    return 1;
}

static struct file *check_file(lua_State *L)
{
    struct file *file = luaL_checkudata(L, 1, FILE_TYPE);
    if (file->descriptor < 0) luaL_error(L, "the file is closed");
    return file;
}

static int write_bytes(lua_State *L)
{
    const struct file *file = check_file(L);
    struct slice bytes = check_slice(L, 2);
    while (bytes.size > 0) {
        ssize_t size = write(file->descriptor, bytes.data, bytes.size);
        if (size < 0 && errno != EINTR) return cannot_write(L, file->partial);
        if (size > 0) bytes = slice_of(bytes.data + size, bytes.size - (size_t)size);
    }
    lua_pushboolean(L, true);
    return 1;
}

/* The bytes are durable before the file gets its name, and then the name is made durable. */
static int keep(lua_State *L)
{
    struct file *file = check_file(L);
    if (file->descriptor != STDOUT_FILENO) {
        if (fsync(file->descriptor) != 0) return cannot_write(L, file->partial);
        if (rename(file->partial, file->path) != 0) return cannot_write(L, file->path);
        partial = NULL;
        close(file->descriptor);
        file->descriptor = -1;
        if (!store_sync_parent(file->path)) return cannot_write(L, file->path);
    }
    lua_pushboolean(L, true);
    return 1;
}

static int close_file(lua_State *L)
{
    struct file *file = luaL_checkudata(L, 1, FILE_TYPE);
    if (file->descriptor >= 0 && file->descriptor != STDOUT_FILENO) {
        partial = NULL;
        close(file->descriptor);
        unlink(file->partial);
    }
    file->descriptor = -1;
    return 0;
}

int luaopen_moonclave_archive(lua_State *L)
{
    static const luaL_Reg reader[] = {
        {"feed", feed},
        {"finish", finish},
        {"system", get_system},
        {"state", read_state},
        {"origin", origin},
        {"history", history},
        {"close", close_reader},
        {"__gc", close_reader},
        {"__close", close_reader},
        {NULL, NULL},
    };
    static const luaL_Reg file[] = {
        {"write", write_bytes}, {"keep", keep},          {"close", close_file},
        {"__gc", close_file},   {"__close", close_file}, {NULL, NULL},
    };
    static const luaL_Reg functions[] = {
        {"reader", new_reader},
        {"write", write_file},
        {"history_head", history_head},
        {NULL, NULL},
    };
    define_type(L, READER, reader);
    define_type(L, FILE_TYPE, file);
    luaL_newlib(L, functions);
    return 1;
}
