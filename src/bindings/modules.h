/* The modules: Lua finds each in its .so, the program's commands find them linked in (struct library_module). */
#ifndef MOONCLAVE_BINDINGS_MODULES_H
#define MOONCLAVE_BINDINGS_MODULES_H

struct lua_State;

/* clang-format off */
#define MODULE_TABLE(X) \
    X(apivm) X(archive) X(channel) X(folders) X(fsm) X(load) X(policyvm) X(program) X(replica) X(secret) X(simcore) \
    X(tty) X(workers)
/* clang-format on */

#define X(name) __attribute__((visibility("default"))) int luaopen_moonclave_##name(struct lua_State *L);
MODULE_TABLE(X)
#undef X

#endif
