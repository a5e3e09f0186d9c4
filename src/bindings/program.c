/*
 * moonclave.program: what the commands in Lua need from the program.
 *
 *   settings() -> list                the table of base/types/settings.h: { name, initial, text = initial as people
 * write it, unit, scope = "node" or "cluster", help } setting(name, text) -> number     a setting's value, "64MiB" ->
 * 67108864; or nil and what is wrong format(name, number) -> text      the reverse; nil: there is no such setting
 *   check(values) -> true             of settings, name -> number; or nil and why they do not fit together
 *   address(text) -> host, port       of "127.0.0.1:5001" or "[::1]:5001"; nil: it is not an address
 *   event_types() -> names            of base/types/event.h
 *   judge(report) -> report         a node's report on its cluster, judged again (host/requests/health_report.h)
 *   nearest(wrong, names) -> name     the name that a mistyped one is closest to; nil: none is close
 *   folder(path) -> names             of the files in it, sorted; or nil and why it cannot be read
 *   make_folder(path) -> true         or nil, the reason, does something with that name exist
 *   temporary_folder(name) -> path    a new folder in $TMPDIR or /tmp; or nil and the reason
 *   ports(wanted) -> list             for each port of 127.0.0.1 { port }, or if it is taken { a free one, the reason }
 *   library(name, compiled) -> path   script/library.h: library_folder; raises an error if there is none
 *   path() -> text                    of the program that runs
 *   append(path, text) -> boolean     to a file that only its owner may read
 */
#include "base/types/event.h"
#include "base/suggest.h"
#include "base/types/settings.h"
#include "host/requests/health_report.h"
#include "bindings/common/fields.h"
#include "bindings/modules.h"
#include "raft/configuration.h"
#include "script/library.h"
#include "script/values.h"

#include <arpa/inet.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#define PORTS_MAX 64

static int settings(lua_State *L)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    char text[SETTING_TEXT_MAX];
    lua_createtable(L, (int)count, 0);
    for (unsigned i = 0; i < count; i++) {
        lua_createtable(L, 0, 6);
        set_text(L, "name", rows[i].name);
        set_text(L, "text", settings_format(&rows[i], rows[i].initial, text));
        set_u64(L, "initial", rows[i].initial);
        set_text(L, "unit", rows[i].unit);
        set_text(L, "scope", rows[i].scope == SETTING_NODE ? "node" : "cluster");
        set_text(L, "help", rows[i].help);
        lua_rawseti(L, -2, (int)i + 1);
    }
    return 1;
}

static int setting(lua_State *L)
{
    struct settings values;
    struct error error;
    const char *name = luaL_checkstring(L, 1);
    settings_init(&values);
    if (settings_set_text(&values, name, luaL_checkstring(L, 2), &error) != ERROR_OK) return push_reason(L, error.text);
    lua_pushinteger(L, (lua_Integer)settings_get(&values, settings_find(name)));
    return 1;
}

static int format(lua_State *L)
{
    const struct setting_row *row = settings_find(luaL_checkstring(L, 1));
    char text[SETTING_TEXT_MAX];
    if (row == NULL) return 0;
    lua_pushstring(L, settings_format(row, (uint64_t)luaL_checkinteger(L, 2), text));
    return 1;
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
        code = settings_set(&values, luaL_checkstring(L, 2), (uint64_t)luaL_checkinteger(L, 3), &error);
    if (code == ERROR_OK) code = settings_check(&values, &error);
    if (code != ERROR_OK) return push_reason(L, error.text);
    lua_pushboolean(L, true);
    return 1;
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
        lua_rawseti(L, -2, i + 1);
    }
    return 1;
}

static int judge(lua_State *L)
{
    struct health_report *report = lua_newuserdatauv(L, sizeof *report, 0);
    struct buffer bytes = {0};
    value_encode(L, 1, &bytes);
    bool read = health_report_read(buffer_slice(&bytes), report);
    buffer_clear(&bytes);
    if (read) {
        health_report_evaluate(report);
        health_report_write(report, &bytes);
        struct mp_reader reader = mp_reader_of(buffer_slice(&bytes));
        value_push_data(L, &reader);
    }
    buffer_deinit(&bytes);
    return read;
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
    if (count < 0) return push_reason(L, strerror(errno));
    lua_createtable(L, count, 0);
    for (int i = 0; i < count; i++) {
        lua_pushstring(L, entries[i]->d_name);
        lua_rawseti(L, -2, i + 1);
        free(entries[i]);
    }
    free(entries);
    return 1;
}

static int make_folder(lua_State *L)
{
    int problem = mkdir(luaL_checkstring(L, 1), 0777) == 0 ? 0 : errno;
    if (problem != 0) push_reason(L, strerror(problem));
    lua_pushboolean(L, problem == 0 || problem == EEXIST);
    return problem == 0 ? 1 : 3;
}

static int temporary_folder(lua_State *L)
{
    const char *name = luaL_checkstring(L, 1), *above = getenv("TMPDIR");
    char path[PATH_MAX];
    if (above == NULL || above[0] == 0) above = "/tmp";
    if ((size_t)snprintf(path, sizeof path, "%s/moonclave-%s-XXXXXX", above, name) < sizeof path && mkdtemp(path)) {
        lua_pushstring(L, path);
        return 1;
    }
    return push_reason(L, lua_pushfstring(L, "%s: no folder can be created there: %s", above, strerror(errno)));
}

/* Returns a socket that listens on *port of 127.0.0.1, or -1 with errno. Port 0 is replaced by a free one. */
static int hold_port(uint16_t *port)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(*port)};
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    socklen_t size = sizeof address;
    int on = 1;
    int held = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (held < 0) return -1;
    (void)setsockopt(held, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (bind(held, (struct sockaddr *)&address, size) == 0 && listen(held, 1) == 0 &&
        getsockname(held, (struct sockaddr *)&address, &size) == 0) {
        *port = ntohs(address.sin_port);
        return held;
    }
    int reason = errno;
    close(held);
    errno = reason;
    return -1;
}

/* All ports are held until the last one is chosen, so that none is chosen twice. */
static int ports(lua_State *L)
{
    int held[PORTS_MAX], count = (int)luaL_len(L, 1);
    luaL_argcheck(L, count <= PORTS_MAX, 1, "too many ports");
    lua_settop(L, 1);
    lua_createtable(L, count, 0);
    for (int i = 0; i < count; i++) {
        lua_geti(L, 1, i + 1);
        uint16_t port = (uint16_t)lua_tointeger(L, -1);
        held[i] = hold_port(&port);
        const char *why = held[i] < 0 ? strerror(errno) : NULL;
        if (why != NULL) port = 0, held[i] = hold_port(&port);
        lua_createtable(L, 2, 0);
        lua_pushinteger(L, port);
        lua_seti(L, -2, 1);
        lua_pushstring(L, why);
        lua_seti(L, -2, 2);
        lua_seti(L, 2, i + 1);
        lua_pop(L, 1);
    }
    for (int i = 0; i < count; i++) close(held[i]);
    return 1;
}

static int library(lua_State *L)
{
    struct buffer path = {0};
    struct error error;
    if (library_folder(luaL_checkstring(L, 1), lua_toboolean(L, 2), &path, &error) == ERROR_OK)
        return push_buffer(L, &path);
    return luaL_error(L, "%s", error.text);
}

static int program_path(lua_State *L)
{
    char path[PATH_MAX];
    ssize_t length = readlink("/proc/self/exe", path, sizeof path);
    if (length <= 0 || (size_t)length == sizeof path) return 0;
    lua_pushlstring(L, path, (size_t)length);
    return 1;
}

static int append(lua_State *L)
{
    struct slice text = check_slice(L, 2);
    int file = open(luaL_checkstring(L, 1), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    lua_pushboolean(L, file >= 0 && write(file, text.data, text.size) == (ssize_t)text.size);
    if (file >= 0) close(file);
    return 1;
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
        {"judge", judge},
        {"nearest", nearest},
        {"folder", folder},
        {"make_folder", make_folder},
        {"temporary_folder", temporary_folder},
        {"ports", ports},
        {"library", library},
        {"path", program_path},
        {"append", append},
        {NULL, NULL},
    };
    luaL_newlib(L, functions);
    return 1;
}
