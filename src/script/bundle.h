/*
 * The bundle: all Lua files of an app and their hash, as INIT and DEPLOY carry them.
 *
 * Bytes: canonical msgpack map {"version": 1, "hash": u64, "files": {path: contents}}; paths relative, with '/',
 * sorted; hash = XXH3 of the encoded "files" map. A single .lua file is an app too: the file is its fsm.lua.
 */
#ifndef MOONCLAVE_SCRIPT_BUNDLE_H
#define MOONCLAVE_SCRIPT_BUNDLE_H

#include "base/buffer.h"
#include "base/error.h"

#define BUNDLE_BYTES_MAX (4 * 1024 * 1024)

/* Reads a folder (all its .lua files at any depth, except hidden files, spec/ and sim.lua) or a single file; `path` may
 * omit the file's .lua. A path that does not exist may name an app that is compiled in (library_app). NOT_FOUND, SCRIPT
 * (no fsm.lua), TOO_LARGE, IO, with the path and what to do. */
enum error_code bundle_read(const char *path, struct buffer *out, struct error *error);

/* Makes a bundle of files in memory; sorts the list. */
struct bundle_source {
    const char *path;
    struct slice contents;
};
void bundle_make(struct bundle_source *files, size_t count, struct buffer *out);

/* Checks the format, the hash, and that fsm.lua exists. SCRIPT or VERSION, with the reason. */
enum error_code bundle_verify(struct slice bundle, struct error *error);
/* Finds a file, whose contents are borrowed from the bundle. Returns false if there is none. */
bool bundle_file(struct slice bundle, const char *path, struct slice *contents);
uint64_t bundle_hash(struct slice bundle); /* Returns the hash that the bundle states, or 0. */

#endif
