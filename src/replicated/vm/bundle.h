/*
 * The bundle: the Lua files of an app, its static files, and their hash, as INIT and DEPLOY carry
 * them.
 *
 * Bytes: canonical msgpack map {"version": 1, "hash": u64, "files": {path: contents}}; paths
 * relative, with '/', sorted; hash = XXH3 of the encoded "files" map. A single .lua file is an app
 * too: the file is its fsm.lua.
 */
#ifndef MOONCLAVE_REPLICATED_VM_BUNDLE_H
#define MOONCLAVE_REPLICATED_VM_BUNDLE_H

#include "base/buffer.h"
#include "base/error.h"

/** The bytes of an app's files, which must also fit into `entry_bytes_max`. Keep large data in the
 * state instead. */
#define BUNDLE_BYTES_MAX (4 * 1024 * 1024)
#define BUNDLE_PUBLIC    "public/" /* The folder of the static files. */
/* LuaRocks installs an app's libraries here. */
#define ROCKS_FOLDER "lua_modules/share/lua/5.4/"

/* Reads a folder (all its .lua files at any depth, and all of public/, except hidden files, tests,
 * tools and editors' copies) or a single file; `path` may omit the file's .lua. A path that does
 * not exist may name an app that is compiled in (library_app). If the folder has a subfolder
 * "moonclave", the shipped modules are taken from there. Fails with NOT_FOUND, SCRIPT (no fsm.lua,
 * a secrets.lua, or a missing file in that subfolder), TOO_LARGE or IO; the text has the path and
 * what to do. `left_out`, which may be null, gets a line for each editor's copy in public/, and for
 * each file elsewhere that is not Lua. */
enum error_code bundle_read(const char *path, struct buffer *out, struct buffer *left_out,
                            struct error *error);

/* Makes a bundle of files in memory. It adds, as rocks, the modules of this program that the files
 * name, and for time zones this machine's tzdata. So all nodes run the same code with the same
 * rules, whatever their releases. Scripts lose a byte order mark and the text of a "#!" line. */
struct bundle_source {
    const char *path;
    struct slice contents;
};
void bundle_make(const struct bundle_source *sources, size_t count, struct buffer *out);

/* Returns true for a backup or a temporary file in public/, such as app.js~ or app.js.bak. */
bool bundle_is_editor_copy(struct slice path);
/* Returns the part of a file's contents that bundle_make keeps. */
struct slice bundle_kept_part(struct slice path, struct slice contents);

/* Checks the format, the hash, and that fsm.lua exists. Fails with SCRIPT or VERSION, and the
 * reason. */
enum error_code bundle_verify(struct slice bundle, struct error *error);
/* Finds a file, whose contents are borrowed from the bundle. Returns false if there is none. */
bool bundle_file(struct slice bundle, const char *path, struct slice *contents);
uint64_t bundle_hash(struct slice bundle); /* Returns the hash that the bundle states, or 0. */

#endif
