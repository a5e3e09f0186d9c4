/* See library.h. */
#include "replicated/vm/library.h"

#include "replicated/vm/bundle.h"
#include "replicated/vm/cache.h"
#include "replicated/vm/names.h"
#include "replicated/vm/values.h"

#include <lauxlib.h>
#include <lualib.h>

#include <assert.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define APP_FILES_MAX 16

/* Made by the Makefile. For each file: its path and a zero; the size of its text in four bytes, in
 * native order; its text. An empty path ends the list. Null in modules in C, which are not linked
 * with it. */
extern const char library_files[] __attribute__((weak));
extern const char library_commit[] __attribute__((weak));

/* ---- for require ---- */

/* Returns true if every user can create files in `folder` followed by `suffix`, as in /tmp. */
static bool is_shared(const char *folder, const char *suffix)
{
    char path[PATH_MAX + 32];
    struct stat status;
    snprintf(path, sizeof path, "%s%s", folder, suffix);
    return stat(path, &status) == 0 && (status.st_mode & S_ISVTX) && (status.st_mode & S_IWOTH);
}

/* Gets the folder of the program's file. Returns false if that is unknown, or if any user could put
 * modules into that folder or beside it. */
static bool program_folder(char *folder)
{
    ssize_t size = readlink("/proc/self/exe", folder, PATH_MAX - 1);
    if (size <= 0) return false;
    folder[size] = '\0';
    *strrchr(folder, '/') = '\0';
    return !is_shared(folder, "/.") && !is_shared(folder, "/..");
}

void library_open(lua_State *L)
{
    char folder[PATH_MAX];
    library_push(L, "moonclave/node/searchers.lua");
    lua_pushstring(L, program_folder(folder) ? folder : NULL);
    lua_pushcfunction(L, library_search);
    lua_call(L, 2, 0);
}

int library_search(lua_State *L)
{
    static const char *const forms[] = {"%s.lua", "%s/init.lua"};
    const char *name = luaL_checkstring(L, 1);
    char stem[PATH_MAX];
    if (!slice_is(slice_of(name, strcspn(name, ".")), "moonclave")) return 0;
    names_locate(name, stem, sizeof stem);
    for (size_t i = 0; i < sizeof forms / sizeof *forms; i++) {
        if (!library_push(L, lua_pushfstring(L, forms[i], stem))) continue;
        lua_insert(L, -2);
        return 2;
    }
    lua_pushfstring(L, "no file '%s.lua' in the program", stem);
    return 1;
}

/* ---- the files ---- */

/* Gets the folder in which `require` would find the library. Returns false if there is none. */
static bool installed_folder(char *folder)
{
    lua_State *L = luaL_newstate();
    luaL_openlibs(L);
    bool found = !luaL_dostring(
        L, "return package.searchpath('moonclave.sim', package.path):match '(.*)moonclave/'");
    if (found) snprintf(folder, PATH_MAX, "%s.", lua_tostring(L, -1));
    lua_close(L);
    return found;
}

/* Gets the folder to read the library's files from. Returns false if they are read from the
 * program. */
static bool source_folder(char *folder)
{
    char path[PATH_MAX + 32];
    if (library_files == NULL) return installed_folder(folder);
    if (!program_folder(folder) || strlen(folder) + sizeof "/../lua" > PATH_MAX) return false;

    /* Only a build folder has this file. A copy of the program may lie beside another version. */
    snprintf(path, sizeof path, "%s/VERSION", folder);
    if (access(path, F_OK) != 0) return false;

    strcat(folder, "/../lua");
    snprintf(path, sizeof path, "%s/moonclave/init.lua", folder);
    return access(path, R_OK) == 0;
}

static bool next_file(const char **at, const char **path, struct slice *text)
{
    uint32_t size;
    if (*at == NULL || **at == '\0') return false;
    *path = *at;
    const char *after = *at + strlen(*at) + 1;
    memcpy(&size, after, sizeof size);
    *text = slice_of(after + sizeof size, size);
    *at = after + sizeof size + size;
    return true;
}

bool library_read_path(const char *path, size_t bytes_max, struct buffer *out)
{
    size_t before = out->size, got = 1;
    FILE *file = fopen(path, "rb");
    if (file == NULL) return false;
    while (got > 0 && out->size - before <= bytes_max) {
        buffer_reserve(out, 65536);
        got = fread(out->data + out->size, 1, 65536, file);
        out->size += got;
    }
    bool complete = ferror(file) == 0;
    fclose(file);
    return complete;
}

bool library_read(const char *file, struct buffer *out)
{
    char folder[PATH_MAX], path[2 * PATH_MAX];
    const char *name;
    struct slice text;
    if (source_folder(folder)) {
        const bool is_outside = strncmp(file, "src/", 4) == 0;
        snprintf(path, sizeof path, "%s/%s%s", folder, is_outside ? "../" : "", file);
        return library_read_path(path, SIZE_MAX, out);
    }
    for (const char *at = library_files; next_file(&at, &name, &text);) {
        if (strcmp(name, file) != 0) continue;
        buffer_append_slice(out, text);
        return true;
    }
    return false;
}

bool library_app(const char *path, struct buffer *out)
{
    struct bundle_source files[APP_FILES_MAX];
    size_t count = 0, size = strlen(path);
    const char *name;
    struct slice text;
    for (const char *at = library_files; next_file(&at, &name, &text);) {
        if (strncmp(name, path, size) != 0 || name[size] != '/' || count == APP_FILES_MAX) continue;
        files[count++] = (struct bundle_source){.path = name + size + 1, .contents = text};
    }
    if (count > 0) bundle_make(files, count, out);
    return count > 0;
}

/* ---- files as functions ---- */

bool library_find(lua_State *L, struct slice bundle, const char *name, struct slice *text)
{
    static const char *const forms[] = {"%s.lua", "%s/init.lua", ROCKS_FOLDER "%s.lua",
                                        ROCKS_FOLDER "%s/init.lua"};
    const char *path = luaL_gsub(L, name, ".", "/");
    for (size_t i = 0; i < sizeof forms / sizeof *forms; i++) {
        if (bundle_file(bundle, lua_pushfstring(L, forms[i], path), text)) return true;
        lua_pop(L, 1);
    }
    return false;
}

/* Pushes the text of a file of the library. Returns false, and pushes nothing, if the file does not
 * exist. */
static bool push_text(lua_State *L, const char *file)
{
    struct buffer text = {0};
    bool found = library_read(file, &text);
    if (found) value_push_text(L, buffer_slice(&text));
    buffer_deinit(&text);
    return found;
}

bool library_push(lua_State *L, const char *file)
{
    if (!push_text(L, file)) return false;
    struct slice text = value_text(L, -1);
    const char *chunk = lua_pushfstring(L, "@%s", file);
    if (luaL_loadbufferx(L, (const char *)text.data, text.size, chunk, "t") != LUA_OK) lua_error(L);
    lua_replace(L, -3);
    lua_pop(L, 1);
    return true;
}

static int append_dump(lua_State *L, const void *bytes, size_t size, void *out)
{
    (void)L;
    buffer_append(out, bytes, size);
    return 0;
}

void library_dump(lua_State *L, bool strip, struct buffer *out)
{
    lua_dump(L, append_dump, out, strip);
}

/* Appends the dump of a file, or nothing if the file is missing or does not compile. */
static void compile(const char *file, struct buffer *out)
{
    lua_State *L = luaL_newstate();
    assert(L != NULL);
    lua_pushcfunction(L, library_chunk);
    lua_pushstring(L, file);
    if (lua_pcall(L, 1, 1, 0) == LUA_OK && lua_isfunction(L, -1)) library_dump(L, false, out);
    lua_close(L);
}

bool library_push_cached(lua_State *L, const char *file)
{
    struct buffer key = {0}, dump = {0};
    buffer_append_format(&key, "library %s", file);
    if (cache_is_open() && !cache_get(buffer_slice(&key), &dump)) {
        compile(file, &dump);
        cache_put(buffer_slice(&key), buffer_slice(&dump));
    }
    buffer_deinit(&key);
    if (dump.size == 0) return library_push(L, file);
    const int status = luaL_loadbufferx(L, (const char *)dump.data, dump.size, file, "b");
    buffer_deinit(&dump);
    if (status != LUA_OK) lua_error(L);
    return true;
}

int library_text(lua_State *L)
{
    return push_text(L, luaL_checkstring(L, 1));
}

int library_chunk(lua_State *L)
{
    return library_push(L, luaL_checkstring(L, 1));
}

/* Its address is the function's key in the registry. */
static const char log_file[] = "moonclave/sandbox/log.lua";

void library_open_log(lua_State *L)
{
    if (!library_push_cached(L, log_file))
        luaL_error(L, "%s was not found in Lua's path", log_file);
    lua_call(L, 0, 1);
    lua_rawsetp(L, LUA_REGISTRYINDEX, log_file);
}

const char *library_log_text(lua_State *L)
{
    lua_rawgetp(L, LUA_REGISTRYINDEX, log_file);
    lua_insert(L, 1);
    lua_call(L, lua_gettop(L) - 1, 1);
    return lua_tostring(L, 1);
}

bool library_take_warning(const char **line)
{
    static const char prefix[] = "warning: ";
    if (strncmp(*line, prefix, strlen(prefix)) != 0) return false;
    *line += strlen(prefix);
    return true;
}

const char *library_error_text(lua_State *L, lua_State *from)
{
    lua_xmove(from, L, 1);
    if (lua_pcall(L, 1, 1, 0) == LUA_OK) return lua_tostring(L, -1);
    lua_pop(L, 1);
    return lua_pushliteral(L, "an error whose __tostring raises an error");
}

void library_open_pure(lua_State *L, bool global)
{
    static const luaL_Reg libraries[] = {
        {LUA_GNAME, luaopen_base},       {LUA_STRLIBNAME, luaopen_string},
        {LUA_TABLIBNAME, luaopen_table}, {LUA_MATHLIBNAME, luaopen_math},
        {LUA_UTF8LIBNAME, luaopen_utf8}, {NULL, NULL},
    };
    for (const luaL_Reg *row = libraries; row->name != NULL; row++) {
        luaL_requiref(L, row->name, row->func, global);
        lua_pop(L, 1);
    }
}

const char *library_lua_release(void)
{
    static char release[16]; /* The loaded library may be newer than its headers. */
    if (release[0] == 0) sscanf(lua_ident, "$LuaVersion: Lua %15s", release);
    return release;
}

/* ---- commands in Lua ---- */

static int run(lua_State *L)
{
    const struct library_command *command = lua_touserdata(L, 1);
    luaL_openlibs(L);
    library_open(L);
    luaL_getsubtable(L, LUA_REGISTRYINDEX, LUA_PRELOAD_TABLE);
    for (size_t i = 0; i < command->module_count; i++) {
        lua_pushcfunction(L, command->modules[i].open);
        lua_setfield(L, -2, command->modules[i].name);
    }
    library_push(L, "moonclave/cli/launch.lua");
    lua_pushstring(L, command->program);
    lua_pushstring(L, command->module);
    if (!value_push_bytes(L, command->options)) return luaL_error(L, "the options are not a value");
    lua_pushcfunction(L, library_text);
    lua_pushstring(L, library_commit);
    lua_call(L, 5, 2);
    return 2;
}

int library_traceback(lua_State *L)
{
    luaL_traceback(L, L, luaL_tolstring(L, 1, NULL), 1);
    return 1;
}

enum error_code library_run(const struct library_command *command, int *status, struct error *error)
{
    lua_State *L = luaL_newstate();
    if (!L) return error_set(error, ERROR_INTERNAL, "no memory for a Lua state");
    lua_pushcfunction(L, library_traceback);
    lua_pushcfunction(L, run);
    lua_pushlightuserdata(L, (void *)(uintptr_t)command);
    enum error_code code = ERROR_OK;
    if (lua_pcall(L, 1, 2, 1) == LUA_OK) {
        *status = (int)lua_tointeger(L, -2);
        if (command->text != NULL) buffer_append_slice(command->text, value_text(L, -1));
    } else {
        code = error_set(error, ERROR_SCRIPT, "%s", luaL_tolstring(L, -1, NULL));
    }
    lua_close(L);
    return code;
}
