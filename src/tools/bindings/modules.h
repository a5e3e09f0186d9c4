/* The list of modules. A stock Lua finds each in its .so file. The program has them linked in
 * (library_module). */
#ifndef MOONCLAVE_TOOLS_BINDINGS_MODULES_H
#define MOONCLAVE_TOOLS_BINDINGS_MODULES_H

struct lua_State;

/* clang-format off */
#define MODULE_TABLE(X) \
    X(archive) X(channel) X(folders) X(fsmcore) X(load) X(program) X(replica) X(scripts) X(secret) \
    X(simcore) X(rows) X(sockets) X(tty) X(process) X(lines) X(output) X(csvrows) X(encoding) \
    X(jsonrows) X(database) X(probe) X(cmark)
/* clang-format on */

#define X(name) \
    __attribute__((visibility("default"))) int luaopen_moonclave_##name(struct lua_State *L);
MODULE_TABLE(X)
#undef X

#endif
