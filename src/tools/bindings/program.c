/*
 * moonclave.program: what the commands in Lua need from the program and from the system.
 *
 *   settings() -> list               Returns the rows of base/settings/settings.h as { name,
 *                                    initial, unit, help, text = the initial value as people write
 *                                    it, scope = "node" or "cluster", experimental = boolean }.
 *   setting(name, text) -> number    Parses a value: "64MiB" is 67108864. Fails with nil and the
 *                                    reason.
 *   format(name, number) -> text     Formats a setting's value. Returns nil if there is no such
 *                                    setting.
 *   check(values) -> true            Checks that settings { name = number } agree. Fails with nil
 *                                    and the reason.
 *   address(text) -> host, port      Splits "127.0.0.1:5001" or "[::1]:5001". Returns nil if it is
 *                                    not an address.
 *   event_types() -> names           Returns the names of node/host/event.h.
 *   nearest(wrong, names) -> name    Returns the name that is closest to a mistyped one, or nil if
 *                                    none is close.
 *   path(file) -> text               Returns the absolute path of a file without links, or nil. The
 *                                    default file is the running program.
 *   is_special(path) -> boolean      Returns whether the path exists and is not a regular file.
 *   make_stdout_private()            If stdout is a regular file, lets only its owner use it.
 *   protect_output(path...)          Turns SIGPIPE and SIGXFSZ into errors of `write`. Until the
 *                                    next call, SIGINT, SIGTERM and SIGHUP remove these files and
 *                                    empty folders, and then end the program.
 *
 * These functions fail as those of `io` do, with nil, a message and errno:
 *
 *   folder(path) -> names            Returns the sorted names of the files in a folder.
 *   make_folder(path) -> true        Creates a folder. errno is `EEXIST` if the name is taken.
 *   temporary_folder(path) -> path   Creates a folder, and replaces the XXXXXX at the end of its
 *                                    path.
 *   open_private(path, mode) -> file    Opens a file with the mode "w" or "a". Only its owner may
 *                                       read a new file.
 *   open_locked(path) -> file        Opens a file for writing, locks it, makes it private and
 *                                    empties it. A link is not followed. errno is `EWOULDBLOCK` if
 *                                    another process has the lock, and the file is then unchanged.
 *   sync(file) -> true               Makes the bytes of a file durable.
 *   lock(file) -> true               Locks a file until it is closed. Fails if another process has
 *                                    the lock.
 *   sync_parent(path) -> true        Makes the name of a file durable.
 *   setenv(name, value) -> true      Sets an environment variable. No other thread may be running.
 */
#include "node/host/event.h"
#include "base/suggest.h"
#include "base/settings/settings.h"
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"
#include "raft/types/configuration.h"
#include "node/store/store.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

static int settings(lua_State *L)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    char text[SETTING_TEXT_MAX];
    lua_createtable(L, (int)count, 0);
    for (unsigned i = 0; i < count; i++) {
        lua_createtable(L, 0, 7);
        set_text(L, "name", rows[i].name);
        set_text(L, "text", settings_format(&rows[i], rows[i].initial, text));
        set_u64(L, "initial", rows[i].initial);
        set_text(L, "unit", rows[i].unit);
        set_text(L, "scope", rows[i].scope == SETTING_NODE ? "node" : "cluster");
        set_boolean(L, "experimental", rows[i].stability == SETTING_EXPERIMENTAL);
        set_text(L, "help", rows[i].help);
        append_item(L);
    }
    return 1;
}

static int setting(lua_State *L)
{
    struct settings values;
    struct error error;
    const char *name = luaL_checkstring(L, 1);
    settings_init(&values);
    if (settings_set_text(&values, name, luaL_checkstring(L, 2), &error) != ERROR_OK)
        return push_reason(L, error.text);
    return push_u64(L, settings_get(&values, settings_find(name)));
}

static int format(lua_State *L)
{
    const struct setting_row *row = settings_find(luaL_checkstring(L, 1));
    char text[SETTING_TEXT_MAX];
    if (row == NULL) return 0;
    return push_text(L, settings_format(row, check_u64(L, 2), text));
}

static int check(lua_State *L)
{
    struct settings values;
    struct error error;
    settings_init(&values);
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_settop(L, 1);
    enum error_code code = ERROR_OK;
    for (lua_pushnil(L); code == ERROR_OK && lua_next(L, 1); lua_pop(L, 1))
        code = settings_set(&values, luaL_checkstring(L, 2), check_u64(L, 3), &error);
    if (code == ERROR_OK) code = settings_check(&values, &error);
    if (code != ERROR_OK) return push_reason(L, error.text);
    return push_boolean(L, true);
}

static int address(lua_State *L)
{
    char host[ADDRESS_MAX + 1];
    uint16_t port;
    if (!raft_address_split(luaL_checkstring(L, 1), host, &port) || port == 0) return 0;
    lua_pushstring(L, host);
    lua_pushinteger(L, port);
    return 2;
}

static int event_types(lua_State *L)
{
    lua_createtable(L, EVENT_TYPES, 0);
    for (int i = 0; i < EVENT_TYPES; i++) {
        lua_pushstring(L, event_name((enum event_type)i));
        append_item(L);
    }
    return 1;
}

static int nearest(lua_State *L)
{
    const char *wrong = luaL_checkstring(L, 1);
    size_t best = SIZE_MAX, distance;
    luaL_checktype(L, 2, LUA_TTABLE);
    lua_settop(L, 2);
    lua_pushnil(L);
    for (lua_Integer i = 1; lua_rawgeti(L, 2, i) == LUA_TSTRING; i++, lua_pop(L, 1)) {
        if (!suggest_is_near(wrong, lua_tostring(L, -1), &distance) || distance >= best) continue;
        best = distance;
        lua_copy(L, -1, 3);
    }
    lua_settop(L, 3);
    return 1;
}

static int folder(lua_State *L)
{
    struct dirent **entries;
    int count = scandir(luaL_checkstring(L, 1), &entries, NULL, alphasort);
    if (count < 0) return luaL_fileresult(L, false, NULL);
    lua_createtable(L, count, 0);
    for (int i = 0; i < count; i++) {
        lua_pushstring(L, entries[i]->d_name);
        append_item(L);
        free(entries[i]);
    }
    free(entries);
    return 1;
}

static int make_folder(lua_State *L)
{
    return luaL_fileresult(L, mkdir(luaL_checkstring(L, 1), 0777) == 0, NULL);
}

static int set_variable(lua_State *L)
{
    return luaL_fileresult(L, setenv(luaL_checkstring(L, 1), luaL_checkstring(L, 2), 1) == 0, NULL);
}

static int temporary_folder(lua_State *L)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s", luaL_checkstring(L, 1));
    return mkdtemp(path) != NULL ? push_text(L, path) : luaL_fileresult(L, false, NULL);
}

static int close_file(lua_State *L)
{
    return luaL_fileresult(L, fclose(((luaL_Stream *)lua_touserdata(L, 1))->f) == 0, NULL);
}

/* Pushes a file of Lua's `io`, which owns the descriptor. A negative descriptor is a failure. */
static int push_file(lua_State *L, int descriptor)
{
    FILE *file = descriptor >= 0 ? fdopen(descriptor, "w") : NULL;
    if (file == NULL) return luaL_fileresult(L, false, NULL);
    *(luaL_Stream *)new_object(L, LUA_FILEHANDLE, sizeof(luaL_Stream), 0) =
        (luaL_Stream){file, close_file};
    return 1;
}

static int open_private(lua_State *L)
{
    int mode = *luaL_checkstring(L, 2) == 'a' ? O_APPEND : O_TRUNC;
    return push_file(L, open(luaL_checkstring(L, 1), O_WRONLY | O_CREAT | O_CLOEXEC | mode, 0600));
}

static int make_stdout_private(lua_State *L)
{
    struct stat output;
    (void)L;
    if (fstat(STDOUT_FILENO, &output) == 0 && S_ISREG(output.st_mode))
        (void)fchmod(STDOUT_FILENO, 0600);
    return 0;
}

/* Returns false if another process has the lock. That process may also have renamed or removed the
 * file since it was opened here. A file system that has no locks is no obstacle. */
static bool lock_by_name(int descriptor, const char *path)
{
    struct stat opened, named;
    if (flock(descriptor, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK) return false;
    return fstat(descriptor, &opened) == 0 && stat(path, &named) == 0 &&
           opened.st_ino == named.st_ino;
}

static int open_locked(lua_State *L)
{
    const char *path = luaL_checkstring(L, 1);
    int descriptor = open(path, O_WRONLY | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600);
    if (descriptor < 0) return luaL_fileresult(L, false, NULL);

    bool is_locked = lock_by_name(descriptor, path);
    if (is_locked && ftruncate(descriptor, 0) == 0) {
        (void)fchmod(descriptor, 0600); /* Some file systems, such as FAT, have no permissions. */
        return push_file(L, descriptor);
    }

    int number = is_locked ? errno : EWOULDBLOCK;
    close(descriptor);
    errno = number;
    return luaL_fileresult(L, false, NULL);
}

/* Returns the stream of an argument, which must be an open file of Lua's `io` library. */
static FILE *check_file(lua_State *L, int argument)
{
    const luaL_Stream *stream = luaL_checkudata(L, argument, LUA_FILEHANDLE);
    luaL_argcheck(L, stream->closef != NULL, argument, "the file is closed");
    return stream->f;
}

static int sync_file(lua_State *L)
{
    FILE *file = check_file(L, 1);
    return luaL_fileresult(L, fflush(file) == 0 && fsync(fileno(file)) == 0, NULL);
}

static int lock_file(lua_State *L)
{
    return luaL_fileresult(L, flock(fileno(check_file(L, 1)), LOCK_EX | LOCK_NB) == 0, NULL);
}

static int sync_parent(lua_State *L)
{
    return luaL_fileresult(L, store_sync_parent(luaL_checkstring(L, 1)), NULL);
}

#define PARTIALS_MAX 8
/* The registry keeps these strings for the signal handler. */
static const char *volatile partials[PARTIALS_MAX];

/* After the files are removed, the program ends as it would have without this handler. */
static void remove_partial(int number)
{
    for (size_t i = 0; i < PARTIALS_MAX; i++) {
        if (partials[i] != NULL && unlink(partials[i]) != 0) rmdir(partials[i]);
    }
    signal(number, SIG_DFL);
    raise(number);
}

/* A signal that already has a handler is left alone: it does not end the program, so the caller
 * removes the files itself. */
static int protect_output(lua_State *L)
{
    static const int numbers[] = {SIGINT, SIGTERM, SIGHUP};
    lua_settop(L, PARTIALS_MAX);
    lua_createtable(L, PARTIALS_MAX, 0);
    for (int i = 0; i < PARTIALS_MAX; i++) {
        partials[i] = lua_tostring(L, i + 1);
        lua_pushvalue(L, i + 1);
        lua_rawseti(L, -2, i + 1);
    }
    lua_setfield(L, LUA_REGISTRYINDEX, "moonclave.program.partial");

    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN);
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) {
        struct sigaction old;
        if (sigaction(numbers[i], NULL, &old) == 0 && old.sa_handler == SIG_DFL)
            signal(numbers[i], remove_partial);
    }
    return 0;
}

static int real_path(lua_State *L)
{
    char path[PATH_MAX];
    return push_text(L, realpath(luaL_optstring(L, 1, "/proc/self/exe"), path));
}

static int is_special(lua_State *L)
{
    struct stat file;
    return push_boolean(L, stat(luaL_checkstring(L, 1), &file) == 0 && !S_ISREG(file.st_mode));
}

int luaopen_moonclave_program(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"settings", settings},
        {"setting", setting},
        {"format", format},
        {"check", check},
        {"address", address},
        {"event_types", event_types},
        {"nearest", nearest},
        {"is_special", is_special},
        {"folder", folder},
        {"make_folder", make_folder},
        {"setenv", set_variable},
        {"temporary_folder", temporary_folder},
        {"open_private", open_private},
        {"make_stdout_private", make_stdout_private},
        {"open_locked", open_locked},
        {"sync", sync_file},
        {"lock", lock_file},
        {"sync_parent", sync_parent},
        {"path", real_path},
        {"protect_output", protect_output},
        {NULL, NULL},
    };

    luaL_newlib(L, functions);
    set_u64(L, "EEXIST", EEXIST);
    set_u64(L, "ELOOP", ELOOP);
    set_u64(L, "EWOULDBLOCK", EWOULDBLOCK);
    return 1;
}
