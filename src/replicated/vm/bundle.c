/*
 * Reads an app's folder into one msgpack map, and finds files in that map. See bundle.h for the
 * bytes. Paths are sorted, so that the hash does not depend on the directory's order.
 */
#include "replicated/vm/bundle.h"

#include "base/format.h"
#include "base/hash.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "replicated/vm/library.h"
#include "replicated/vm/names.h"

#include <dirent.h>
#include <errno.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>

#define FOLDERS_DEEP_MAX 12
#define MAIN_FILE        "fsm.lua"
#define PINNED_FOLDER    "moonclave" /* The app's own copy of the shipped modules. */
#define LIBRARY_MODULES  "moonclave/modules/"
#define TIMEZONES        LIBRARY_MODULES "timezones/"
#define KEPT_SECRETS \
    "would go into the log and into every backup: name secrets in api.secrets, or rename the " \
    "file if it has none"

/* The files read so far; the paths and contents are owned. */
struct files {
    struct bundle_source *list;
    size_t count, capacity;
    size_t bytes;
    size_t root_size;            /* The length of the path of the app's folder, with its slash. */
    struct buffer *left_out;     /* See bundle_read. */
    const char *pinned;          /* The path of PINNED_FOLDER, or null if the app has none. */
    char main[sizeof MAIN_FILE]; /* The name of MAIN_FILE in any letter case, if it was seen. */
};

/* ---- the folder ---- */

static bool is_lua(const char *name)
{
    size_t size = strlen(name);
    return size > 4 && strcmp(name + size - 4, ".lua") == 0;
}

static bool is_public(struct slice relative)
{
    return slice_take_prefix(&relative, BUNDLE_PUBLIC);
}

bool bundle_is_editor_copy(struct slice path)
{
    /* The endings that could also be a format, as in game.save, count only after another one. */
    static const char *const patterns[] = {
        "*~",       "#*#",     "~$*",      "*.bak",          "*.orig",  "*.rej",
        "*.sw[op]", "*.*.old", "*.*.save", "*.*.save.[0-9]", "*.*.tmp", "*___jb_???___"};
    char name[NAME_MAX + 1];
    if (!is_public(path)) return false;
    const uint8_t *slash = memrchr(path.data, '/', path.size);
    path = slice_from(path, (size_t)(slash + 1 - path.data));
    if (!slice_to_text(path, name, sizeof name)) return false;
    for (size_t i = 0; i < sizeof patterns / sizeof *patterns; i++) {
        if (fnmatch(patterns[i], name, FNM_CASEFOLD) == 0) return true;
    }
    return false;
}

/* Hidden files belong to editors and version control; spec/ and sim.lua are tests of the app. */
static bool is_ignored(const char *name, int depth)
{
    if (strcmp(name, ".well-known") == 0) return false; /* for public/: RFC 8615 */
    return name[0] == '.' ||
           (depth == 0 && (strcmp(name, "spec") == 0 || strcmp(name, "sim.lua") == 0));
}

/* Of the files that package managers install, the app needs only the rocks for Lua 5.4. The
 * files of Moonclave's own modules are added later, as far as the app names them. */
static bool is_tooling(const char *relative)
{
    static const char *const folders[] = {PINNED_FOLDER, "node_modules", "lua_modules/lib/luarocks",
                                          "lua_modules/share/lua/5.[!4]", ROCKS_FOLDER "moonclave"};
    for (size_t i = 0; i < sizeof folders / sizeof *folders; i++) {
        if (fnmatch(folders[i], relative, 0) == 0) return true;
    }
    return false;
}

/* Takes ownership of the contents. */
static void add_file(struct files *files, const char *path, struct slice contents)
{
    files->list = memory_grow(files->list, files->count, &files->capacity, sizeof *files->list);
    files->list[files->count++] =
        (struct bundle_source){.path = memory_copy_text(path), .contents = contents};
}

static enum error_code read_file(const char *path, const char *relative, struct files *files,
                                 struct error *error)
{
    struct buffer contents = {0};
    bool read = library_read_path(path, BUNDLE_BYTES_MAX, &contents);
    files->bytes += contents.size;
    if (!read || files->bytes > BUNDLE_BYTES_MAX) {
        buffer_deinit(&contents);
        if (!read) return error_set(error, ERROR_IO, "cannot read %s: %s", path, strerror(errno));
        return error_set(error, ERROR_TOO_LARGE,
                         "%s: the app's files are more than %d bytes. Keep large data, media and "
                         "development tools elsewhere",
                         path, BUNDLE_BYTES_MAX);
    }
    add_file(files, relative, buffer_slice(&contents));
    return ERROR_OK;
}

/* Reads a file, or a folder with everything in it.  */
static enum error_code read_path(const char *path, int depth, struct files *files,
                                 struct error *error)
{
    struct stat info;
    if (stat(path, &info) != 0)
        return error_set(error, ERROR_IO, "cannot read %s: %s", path, strerror(errno));

    if (!S_ISDIR(info.st_mode)) {
        const char *relative = depth == 0 ? MAIN_FILE : path + files->root_size;
        if (strcmp(relative, "secrets.lua") == 0)
            return error_set(error, ERROR_SCRIPT, "%s " KEPT_SECRETS, path);
        if (strcasecmp(relative, MAIN_FILE) == 0) strcpy(files->main, relative);
        const struct slice name = slice_text(relative);
        const bool is_wanted = is_public(name) ? !bundle_is_editor_copy(name) : is_lua(path);
        if (depth == 0 || (S_ISREG(info.st_mode) && is_wanted))
            return read_file(path, relative, files, error);
        if (files->left_out != NULL) buffer_append_format(files->left_out, "%s\n", relative);
        return ERROR_OK;
    }

    if (depth > FOLDERS_DEEP_MAX)
        return error_set(error, ERROR_SCRIPT, "%s: more than %d levels of folders", path,
                         FOLDERS_DEEP_MAX);
    DIR *folder = opendir(path);
    if (!folder) return error_set(error, ERROR_IO, "cannot read %s: %s", path, strerror(errno));

    enum error_code code = ERROR_OK;
    for (struct dirent *entry; !code && (errno = 0, entry = readdir(folder)) != NULL;) {
        if (is_ignored(entry->d_name, depth)) continue;
        /* stat has already rejected any path above PATH_MAX. */
        char inner[PATH_MAX + NAME_MAX + 2];
        snprintf(inner, sizeof inner, "%s/%s", path, entry->d_name);
        if (!is_tooling(inner + files->root_size)) code = read_path(inner, depth + 1, files, error);
    }
    if (!code && errno != 0)
        code = error_set(error, ERROR_IO, "cannot read %s: %s", path, strerror(errno));
    closedir(folder);
    return code;
}

static void files_deinit(struct files *files)
{
    for (size_t i = 0; i < files->count; i++) {
        memory_free((void *)(uintptr_t)files->list[i].path);
        memory_free((void *)(uintptr_t)files->list[i].contents.data);
    }
    memory_free(files->list);
}

/* ---- the modules that ship with the program ---- */

/* Appends the text that a file of the library has in a bundle. Returns false if the file does not
 * exist. The rules of time zones are compiled from this machine's tzdata. If that is missing, the
 * text raises an error which says so. */
static bool read_shipped(const char *file, struct buffer *out)
{
    if (strcmp(file, TIMEZONES "data.lua") != 0) return library_read(file, out);
    const struct library_command compile = {
        .module = "moonclave.node.tzdata", .options = slice_text("\x80"), .text = out};
    return library_run(&compile, &(int){0}, &(struct error){0}) == ERROR_OK;
}

/* Like read_shipped, but prefers the app's own copy of the modules. The time zones always come from
 * the program, which compiles their rules. */
static bool read_module(const struct files *files, const char *file, struct buffer *out)
{
    if (!files->pinned || strncmp(file, TIMEZONES, strlen(TIMEZONES)) == 0)
        return read_shipped(file, out);
    char path[2 * PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", files->pinned, file + strlen(LIBRARY_MODULES));
    if (library_read_path(path, BUNDLE_BYTES_MAX, out)) return true;
    buffer_deinit(out);
    return false;
}

static bool has_file(const struct files *files, const char *path)
{
    for (size_t i = 0; i < files->count; i++) {
        if (strcmp(files->list[i].path, path) == 0) return true;
    }
    return false;
}

/* Adds a module such as "moonclave.locks", if it is one that is deployed with apps. Its path in the
 * bundle follows from its name, wherever the library keeps the file. */
static void add_shipped(struct files *files, struct slice quoted)
{
    static const char *const forms[] = {".lua", "/init.lua"};
    char name[NAME_MAX + 1], stem[2 * NAME_MAX];
    snprintf(name, sizeof name, "%.*s", SLICE_PRINTF(quoted));
    if (!names_is_deployed(name)) return;
    names_locate(name, stem, sizeof stem);
    for (char *dot = name; (dot = strchr(dot, '.')) != NULL;)
        *dot = '/';
    for (size_t form = 0; form < 2; form++) {
        char path[PATH_MAX], file[PATH_MAX];
        struct buffer contents = {0};
        snprintf(path, sizeof path, ROCKS_FOLDER "%s%s", name, forms[form]);
        snprintf(file, sizeof file, "%s%s", stem, forms[form]);
        if (has_file(files, path)) return;
        if (read_module(files, file, &contents)) add_file(files, path, buffer_slice(&contents));
    }
}

/* Adds the shipped modules whose names are in quotes in a text. */
static void add_named(struct files *files, struct slice text)
{
    const size_t prefix = strlen("moonclave.");
    for (size_t at = 1; at + prefix < text.size; at++) {
        const uint8_t quote = text.data[at - 1], *name = text.data + at;
        if ((quote != '"' && quote != '\'') || memcmp(name, "moonclave.", prefix) != 0) continue;
        size_t size = prefix;
        while (at + size < text.size && size < NAME_MAX && name[size] > quote)
            size++;
        add_shipped(files, slice_of(name, size));
    }
}

/* Adds the shipped modules that the files name, directly or through other modules. */
static void add_modules(struct files *files)
{
    for (size_t i = 0; i < files->count; i++) {
        if (is_lua(files->list[i].path)) add_named(files, files->list[i].contents);
    }
}

/* Adds the modules from the app's own copy, if it has one. That copy must be whole, because the
 * program's files may not fit the others. */
static enum error_code add_pinned(const char *app, struct files *files, struct error *error)
{
    struct stat info;
    char folder[PATH_MAX + sizeof PINNED_FOLDER];
    snprintf(folder, sizeof folder, "%s/" PINNED_FOLDER, app);
    /* A broken link counts as a copy, so that the app does not lose its pin unnoticed. */
    if (stat(folder, &info) == 0 ? !S_ISDIR(info.st_mode) : lstat(folder, &info) != 0)
        return ERROR_OK;
    files->pinned = folder;
    add_modules(files);
    files->pinned = NULL;
    const size_t count = files->count;
    add_modules(files);
    if (files->count == count) return ERROR_OK;
    return error_set(error, ERROR_SCRIPT,
                     "%s pins the built-in modules, but has no readable %s: copy all modules of "
                     "one release there, or rename the folder",
                     folder, files->list[count].path + strlen(ROCKS_FOLDER "moonclave/"));
}

/* ---- an app's bytes ---- */

enum error_code bundle_read(const char *path, struct buffer *out, struct buffer *left_out,
                            struct error *error)
{
    struct stat info;
    char single[PATH_MAX];
    if (stat(path, &info) != 0) {
        int why = errno;
        int size = snprintf(single, sizeof single, "%s.lua", path);
        if (size >= (int)sizeof single || stat(single, &info) != 0) {
            if (library_app(path, out)) return ERROR_OK;
            return error_set(error, ERROR_NOT_FOUND, "there is no app at %s: %s", path,
                             strerror(why));
        }
        path = single;
    }

    struct files files = {.root_size = strlen(path) + 1, .left_out = left_out};
    enum error_code code = read_path(path, 0, &files, error);
    if (!code && !has_file(&files, MAIN_FILE))
        code = error_set(error, ERROR_SCRIPT, "%s has no " MAIN_FILE ": %s%s", path,
                         *files.main ? "letter case counts, so rename "
                                     : "an app is a folder with one",
                         files.main);
    if (!code) code = add_pinned(path, &files, error);
    if (!code) bundle_make(files.list, files.count, out);

    files_deinit(&files);
    return code;
}

static int compare_paths(const void *a, const void *b)
{
    return strcmp(((const struct bundle_source *)a)->path, ((const struct bundle_source *)b)->path);
}

/* Skips a byte order mark and a first line such as "#!/usr/bin/env lua", as Lua does in a file. The
 * line numbers stay the same. Nodes do not skip them, because all releases must agree on whether a
 * deployed bundle loads. */
struct slice bundle_kept_part(struct slice path, struct slice contents)
{
    if (is_public(path)) return contents; /* All other files are scripts. */
    (void)slice_take_prefix(&contents, "\xEF\xBB\xBF");
    if (!slice_take_prefix(&contents, "#")) return contents;
    struct slice rest = contents;
    return slice_from(contents, slice_split(&rest, '\n').size);
}

void bundle_make(const struct bundle_source *sources, size_t count, struct buffer *out)
{
    struct files all = {0};
    for (size_t i = 0; i < count; i++) {
        const char *path = sources[i].path;
        struct buffer contents = {0};
        buffer_append_slice(&contents, bundle_kept_part(slice_text(path), sources[i].contents));
        add_file(&all, path, buffer_slice(&contents));
    }
    add_modules(&all);
    if (count > 0) qsort(all.list, all.count, sizeof *all.list, compare_paths);
    struct mp_map map = mp_map_begin(out);
    struct mp_map contents = mp_put_map(&map, "files");
    for (size_t i = 0; i < all.count; i++)
        mp_write_string(mp_put(&contents, all.list[i].path), all.list[i].contents);
    mp_put_u64(&map, "hash", hash_bytes(out->data + contents.at, out->size - contents.at));
    mp_put_u64(&map, "version", FORMAT_VERSION);
    files_deinit(&all);
}

enum error_code bundle_verify(struct slice bundle, struct error *error)
{
    const struct mp_limits limits = {
        .depth = 2, .elements = BUNDLE_BYTES_MAX, .bytes = BUNDLE_BYTES_MAX + 65536};
    struct error why = {0};
    if (mp_check(bundle, &limits, &why))
        return error_set(error, ERROR_SCRIPT, "the bundle is damaged: %s", why.text);

    struct slice files, contents;
    uint64_t version;
    if (!mp_get_u64(bundle, "version", &version))
        return error_set(error, ERROR_SCRIPT, "the bundle has no version");
    if (format_check(version, "the bundle", error) != ERROR_OK) return ERROR_VERSION;

    if (!mp_map_get(bundle, "files", &files))
        return error_set(error, ERROR_SCRIPT, "the bundle has no files");
    if (hash_bytes(files.data, files.size) != bundle_hash(bundle))
        return error_set(error, ERROR_SCRIPT, "the bundle's hash does not fit its files");
    if (!bundle_file(bundle, MAIN_FILE, &contents))
        return error_set(error, ERROR_SCRIPT, "the app has no " MAIN_FILE);
    return ERROR_OK;
}

bool bundle_file(struct slice bundle, const char *path, struct slice *contents)
{
    struct slice files;
    return mp_map_get(bundle, "files", &files) && mp_get_string(files, path, contents);
}

uint64_t bundle_hash(struct slice bundle)
{
    uint64_t hash;
    return mp_get_u64(bundle, "hash", &hash) ? hash : 0;
}
