/*
 * native.pty: pseudo-terminals, for scripts/verify/repl.
 *
 *   open() -> fd, path          Returns the master's descriptor, which the caller closes, and the
 *                               path of the terminal.
 *   resize(fd, columns, rows)   Sets the size of the window, which sends SIGWINCH.
 */
#include "tools/bindings/common/fields.h"

#include <fcntl.h>
#include <stdlib.h>
#include <sys/ioctl.h>

static int open_master(lua_State *L)
{
    const int fd = posix_openpt(O_RDWR | O_NOCTTY | O_CLOEXEC);
    if (fd < 0 || grantpt(fd) != 0 || unlockpt(fd) != 0)
        return luaL_error(L, "no pseudo-terminal can be opened");
    lua_pushinteger(L, fd);
    lua_pushstring(L, ptsname(fd));
    return 2;
}

static int resize(lua_State *L)
{
    const struct winsize window = {.ws_col = (unsigned short)luaL_checkinteger(L, 2),
                                   .ws_row = (unsigned short)luaL_checkinteger(L, 3)};
    if (ioctl((int)luaL_checkinteger(L, 1), TIOCSWINSZ, &window) != 0)
        return luaL_error(L, "the pseudo-terminal cannot be resized");
    return 0;
}

__attribute__((visibility("default"))) int luaopen_native_pty(lua_State *L);
int luaopen_native_pty(lua_State *L)
{
    static const luaL_Reg functions[] = {{"open", open_master}, {"resize", resize}, {NULL, NULL}};
    luaL_newlib(L, functions);
    return 1;
}
