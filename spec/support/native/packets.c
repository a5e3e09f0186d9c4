/*
 * native.packets: makes a TCP socket lose its packets, without a firewall or root.
 *
 *   drop(fd)   From now on, the kernel discards every packet that arrives for the socket, and does
 *              not acknowledge it.
 */
#include "tools/bindings/common/fields.h"

#include <linux/filter.h>
#include <sys/socket.h>

static int drop(lua_State *L)
{
    struct sock_filter accept_nothing = BPF_STMT(BPF_RET | BPF_K, 0);
    const struct sock_fprog filter = {.len = 1, .filter = &accept_nothing};
    const int fd = (int)luaL_checkinteger(L, 1);
    if (setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &filter, sizeof filter) != 0)
        return luaL_error(L, "no filter can be attached to the socket");
    return 0;
}

__attribute__((visibility("default"))) int luaopen_native_packets(lua_State *L);
int luaopen_native_packets(lua_State *L)
{
    static const luaL_Reg functions[] = {{"drop", drop}, {NULL, NULL}};
    luaL_newlib(L, functions);
    return 1;
}
