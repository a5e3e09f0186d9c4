/*
 * The Lua library (lua/moonclave) inside the program: its files, and running the commands that are
 * written in Lua.
 *
 * The files are compiled into the program, which needs no other file to run. In the source tree
 * that the program was built in, the files there are read instead, so that changes need no build.
 * Files installed beside the program are for other Lua programs; the program does not read them,
 * because their version may differ.
 */
#ifndef MOONCLAVE_REPLICATED_VM_LIBRARY_H
#define MOONCLAVE_REPLICATED_VM_LIBRARY_H

#include "base/buffer.h"
#include "base/error.h"

#include <stddef.h>

struct lua_State;

/* Lets `require` find the library, and after it modules that are installed beside the program,
 * those in C included. */
void library_open(struct lua_State *L);
/* A function for Lua's package.searchers, which finds a module of the library
 * (replicated/vm/names.h). */
int library_search(struct lua_State *L);

/* Opens Lua's base, string, table, math and utf8. With `global` it also sets their global names. */
void library_open_pure(struct lua_State *L, bool global);

/* Finds the module `name` of an app: "a.b" is a/b.lua or a/b/init.lua, in its folder or else among
 * its rocks. Pushes its path. Returns false if the module does not exist. */
bool library_find(struct lua_State *L, struct slice bundle, const char *name, struct slice *text);
/* Pushes a file of this library, such as "moonclave/sim.lua", as a function. Returns false if
 * the file does not exist. */
bool library_push(struct lua_State *L, const char *file);
/* Like library_push, but uses the cache of the tools (cache.h) if that is open. It is for setting
 * up a Lua state, and not for a call whose steps matter, because it allocates other strings. */
bool library_push_cached(struct lua_State *L, const char *file);
/* Appends the dump of the Lua function on top; with `strip`, without its debug information. */
void library_dump(struct lua_State *L, bool strip, struct buffer *out);
/* library_push as a Lua function: (file) -> function, or nothing */
int library_chunk(struct lua_State *L);
/* library_log_text replaces the whole stack by one line for the log, and returns it. It runs Lua,
 * and may raise. Call library_open_log first, when the globals are set and the app is not loaded
 * yet. */
void library_open_log(struct lua_State *L);
const char *library_log_text(struct lua_State *L);
/* Removes the prefix with which a script marks its line as a warning. Returns false if the line has
 * no such prefix. */
bool library_take_warning(const char **line);
/* Takes the error from the top of `from`, and converts it with the function on top of L, which the
 * text replaces. */
const char *library_error_text(struct lua_State *L, struct lua_State *from);
/* A message handler, which adds a traceback to the error's text. */
int library_traceback(struct lua_State *L);

/* Appends the contents of any file. Returns false and sets errno if that fails. Stops once it has
 * read more than `bytes_max` bytes. */
bool library_read_path(const char *path, size_t bytes_max, struct buffer *out);
/* Appends the text of a file of this library, such as "moonclave/sim.lua", or of another file that
 * is compiled in, such as "src/guide/README.md". Returns false if the file does not exist. A module
 * in C that is not linked with the files reads them where `require` finds the library. */
bool library_read(const char *file, struct buffer *out);
/* library_read as a Lua function: (file) -> text, or nothing */
int library_text(struct lua_State *L);

/* Appends the bundle of an app that is compiled in, as examples/kv is. Returns false if `path` does
 * not name such an app. */
bool library_app(const char *path, struct buffer *out);

/* Returns the release of the Lua that is loaded, such as "5.4.4". Nodes report it to each other. */
const char *library_lua_release(void);

/* A C module that is linked into the program: require finds it without a file. */
struct library_module {
    const char *name;
    int (*open)(struct lua_State *L);
};

struct library_command {
    const char *module;   /* a module whose main(options) returns an exit status and a text */
    const char *program;  /* How the program was called. It becomes arg[0]. */
    struct slice options; /* one msgpack map */
    const struct library_module *modules;
    size_t module_count;
    struct buffer *text; /* receives the text that main returns; may be null */
};

/* Runs the command with all of Lua's libraries and the module "moonclave.library", whose read(file)
 * is library_read. On success, `status` is the exit status that main returned. Fails with SCRIPT if
 * the module was not found or raised an error. */
enum error_code library_run(const struct library_command *command, int *status,
                            struct error *error);

#endif
