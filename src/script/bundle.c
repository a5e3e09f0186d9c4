/*
 * Reads an app's folder into one msgpack map, and finds files in that map. See bundle.h for the bytes. Paths are
 * sorted, so that the hash does not depend on the directory's order.
 */
#include "script/bundle.h"

#include "base/format.h"
#include "base/hash.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "script/library.h"

#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define FOLDERS_DEEP_MAX 8
#define MAIN_FILE        "fsm.lua"

/* The files read so far; the paths and contents are owned. */
struct files {
    struct bundle_source *list;
    size_t count, capacity;
    size_t bytes;
    size_t root_size; /* The length of the path of the app's folder, with its slash. */
};

/* ---- the folder ---- */

static bool is_lua(const char *name)
{
    size_t size = strlen(name);
    return size > 4 && strcmp(name + size - 4, ".lua") == 0;
}

/* Hidden files belong to editors and version control; spec/ and sim.lua are tests of the app. */
static bool is_ignored(const char *name, int depth)
{
    return name[0] == '.' || (depth == 0 && (strcmp(name, "spec") == 0 || strcmp(name, "sim.lua") == 0));
}

static enum error_code read_file(const char *path, const char *relative, struct files *files, struct error *error)
{
    struct buffer contents = {0};
    bool read = library_read_path(path, BUNDLE_BYTES_MAX, &contents);
    files->bytes += contents.size;
    if (!read || files->bytes > BUNDLE_BYTES_MAX) {
        buffer_deinit(&contents);
        if (!read) return error_set(error, ERROR_IO, "cannot read %s: %s", path, strerror(errno));
        return error_set(error, ERROR_TOO_LARGE,
                         "%s: the app's Lua files are more than %d bytes. Keep large data in the state instead", path,
                         BUNDLE_BYTES_MAX);
    }
    files->list = memory_grow(files->list, files->count, &files->capacity, sizeof *files->list);
    files->list[files->count++] =
        (struct bundle_source){.path = memory_copy_text(relative), .contents = buffer_slice(&contents)};
    return ERROR_OK;
}

/* Reads a file, or a folder with everything in it.  */
static enum error_code read_path(const char *path, int depth, struct files *files, struct error *error)
{
    struct stat info;
    if (stat(path, &info) != 0) return error_set(error, ERROR_IO, "cannot read %s: %s", path, strerror(errno));
    if (!S_ISDIR(info.st_mode)) {
        bool wanted = depth == 0 || (S_ISREG(info.st_mode) && is_lua(path));
        return wanted ? read_file(path, depth == 0 ? MAIN_FILE : path + files->root_size, files, error) : ERROR_OK;
    }
    if (depth > FOLDERS_DEEP_MAX)
        return error_set(error, ERROR_SCRIPT, "%s: more than %d levels of folders", path, FOLDERS_DEEP_MAX);
    DIR *folder = opendir(path);
    if (!folder) return error_set(error, ERROR_IO, "cannot read %s: %s", path, strerror(errno));
    enum error_code code = ERROR_OK;
    for (struct dirent *entry; !code && (entry = readdir(folder)) != NULL;) {
        if (is_ignored(entry->d_name, depth)) continue;
        char inner[PATH_MAX + NAME_MAX + 2]; /* stat has refused a path above PATH_MAX */
        snprintf(inner, sizeof inner, "%s/%s", path, entry->d_name);
        code = read_path(inner, depth + 1, files, error);
    }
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

/* ---- an app's bytes ---- */

enum error_code bundle_read(const char *path, struct buffer *out, struct error *error)
{
    struct stat info;
    char single[PATH_MAX];
    if (stat(path, &info) != 0) {
        int why = errno;
        int size = snprintf(single, sizeof single, "%s.lua", path);
        if (size >= (int)sizeof single || stat(single, &info) != 0) {
            if (library_app(path, out)) return ERROR_OK;
            return error_set(error, ERROR_NOT_FOUND, "there is no app at %s: %s", path, strerror(why));
        }
        path = single;
    }
    struct files files = {.root_size = strlen(path) + 1};
    enum error_code code = read_path(path, 0, &files, error);
    bool has_main = false;
    for (size_t i = 0; i < files.count; i++) has_main |= strcmp(files.list[i].path, MAIN_FILE) == 0;
    if (!code && !has_main)
        code = error_set(error, ERROR_SCRIPT, "%s has no " MAIN_FILE ": an app is a folder with one", path);
    if (!code) bundle_make(files.list, files.count, out);
    files_deinit(&files);
    return code;
}

static int compare_paths(const void *a, const void *b)
{
    return strcmp(((const struct bundle_source *)a)->path, ((const struct bundle_source *)b)->path);
}

void bundle_make(struct bundle_source *files, size_t count, struct buffer *out)
{
    if (count > 0) qsort(files, count, sizeof *files, compare_paths);
    struct mp_map map = mp_map_begin(out);
    struct mp_map contents = mp_put_map(&map, "files");
    for (size_t i = 0; i < count; i++) mp_write_string(mp_put(&contents, files[i].path), files[i].contents);
    mp_put_u64(&map, "hash", hash_bytes(out->data + contents.at, out->size - contents.at));
    mp_put_u64(&map, "version", FORMAT_LEVEL);
}

enum error_code bundle_verify(struct slice bundle, struct error *error)
{
    const struct mp_limits limits = {.depth = 2, .elements = BUNDLE_BYTES_MAX, .bytes = BUNDLE_BYTES_MAX + 65536};
    struct error why = {0};
    if (mp_check(bundle, &limits, &why)) return error_set(error, ERROR_SCRIPT, "the bundle is damaged: %s", why.text);
    struct slice files, contents;
    uint64_t version;
    if (!mp_get_u64(bundle, "version", &version)) return error_set(error, ERROR_SCRIPT, "the bundle has no version");
    if (format_check(version, "the bundle", error) != ERROR_OK) return ERROR_VERSION;
    if (!mp_map_get(bundle, "files", &files)) return error_set(error, ERROR_SCRIPT, "the bundle has no files");
    if (hash_bytes(files.data, files.size) != bundle_hash(bundle))
        return error_set(error, ERROR_SCRIPT, "the bundle's hash does not fit its files");
    if (!bundle_file(bundle, MAIN_FILE, &contents)) return error_set(error, ERROR_SCRIPT, "the app has no " MAIN_FILE);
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
