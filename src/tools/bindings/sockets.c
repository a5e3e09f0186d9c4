/*
 * moonclave.sockets: TCP that never blocks, for the ports and relays of a local cluster
 * (lua/moonclave/cli/nodes). A socket is a descriptor, which the caller closes. Functions that fail
 * return nil, a message and errno.
 *
 *   listen(host, port) -> socket, port    `host` is an IPv4 or IPv6 address. Port 0 takes any free
 *                                         port.
 *   connect(host, port) -> socket    Begins to connect. If that fails, `receive` and `send` report
 *                                    it.
 *   accept(socket) -> socket, port   Returns a new connection, and the port of its other end.
 *   receive(socket) -> bytes         Returns up to 64 KiB; the empty string at the end. Call it
 *                                    after `wait`.
 *   send(socket, bytes) -> count     Returns how many bytes were taken. Without bytes, ends this
 *                                    direction.
 *   wait(wanted, seconds) -> ready   Waits for sockets. Both tables map sockets to the bits READ
 *                                    and WRITE. A socket that has failed is ready for all that is
 *                                    wanted.
 *   close(socket)
 */
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"
#include "replicated/vm/values.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#define SOCKET_FLAGS (SOCK_NONBLOCK | SOCK_CLOEXEC)

static int push_result(lua_State *L, int64_t result)
{
    return result < 0 ? luaL_fileresult(L, false, NULL) : push_u64(L, (uint64_t)result);
}

union address {
    struct sockaddr_in6 v6;
    struct sockaddr_in v4;
    struct sockaddr any;
};

static int push_port(lua_State *L, const union address *address)
{
    return push_u64(L, ntohs(address->any.sa_family == AF_INET6 ? address->v6.sin6_port
                                                                : address->v4.sin_port));
}

static int open_socket(lua_State *L, bool listens)
{
    const char *host = luaL_checkstring(L, 1);
    in_port_t port = htons((uint16_t)luaL_checkinteger(L, 2));
    union address address = {.v6 = {.sin6_family = AF_INET6, .sin6_port = port}};
    if (inet_pton(AF_INET6, host, &address.v6.sin6_addr) != 1) {
        address.v4 = (struct sockaddr_in){.sin_family = AF_INET, .sin_port = port};
        luaL_argcheck(L, inet_pton(AF_INET, host, &address.v4.sin_addr) == 1, 1,
                      "not an IP address");
    }

    int fd = socket(address.any.sa_family, SOCK_STREAM | SOCKET_FLAGS, 0);
    if (fd < 0) return push_result(L, fd);
    (void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
    /* Accepted sockets inherit this option. */
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));

    bool done = listens
                    ? bind(fd, (void *)&address, sizeof address) == 0 && listen(fd, SOMAXCONN) == 0
                    : connect(fd, (void *)&address, sizeof address) == 0 || errno == EINPROGRESS;
    done = done && getsockname(fd, (void *)&address, &(socklen_t){sizeof address}) == 0;

    int results = push_result(L, done ? fd : -1);
    if (!done) close(fd);
    return done ? results + push_port(L, &address) : results;
}

static int listen_on(lua_State *L)
{
    return open_socket(L, true);
}

static int connect_to(lua_State *L)
{
    return open_socket(L, false);
}

static int accept_from(lua_State *L)
{
    union address peer = {0};
    int fd = accept4((int)luaL_checkinteger(L, 1), (void *)&peer, &(socklen_t){sizeof peer},
                     SOCKET_FLAGS);
    int results = push_result(L, fd);
    return fd < 0 ? results : results + push_port(L, &peer);
}

static int receive(lua_State *L)
{
    char bytes[65536];
    ssize_t size = read((int)luaL_checkinteger(L, 1), bytes, sizeof bytes);
    return size < 0 ? push_result(L, size) : push_slice(L, slice_of(bytes, (size_t)size));
}

static int send_to(lua_State *L)
{
    int fd = (int)luaL_checkinteger(L, 1);
    if (lua_isnone(L, 2)) return push_result(L, shutdown(fd, SHUT_WR));
    struct slice bytes = check_slice(L, 2);
    ssize_t size = send(fd, bytes.data, bytes.size, MSG_NOSIGNAL);
    return push_result(L, size < 0 && errno == EAGAIN ? 0 : size);
}

static int wait_for(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    nfds_t count = 0;
    struct pollfd *polls = lua_newuserdatauv(L, (size_t)value_count_keys(L, 1) * sizeof *polls, 0);
    for (lua_pushnil(L); lua_next(L, 1); lua_pop(L, 1))
        polls[count++] =
            (struct pollfd){.fd = (int)lua_tointeger(L, -2), .events = (short)lua_tointeger(L, -1)};
    (void)poll(polls, count, (int)(luaL_checknumber(L, 2) * 1000));
    lua_newtable(L);
    for (const struct pollfd *one = polls; one < polls + count; one++) {
        if (one->revents == 0) continue;
        lua_pushinteger(L, one->revents & ~one->events ? one->events : one->revents);
        lua_rawseti(L, -2, one->fd);
    }
    return 1;
}

static int close_socket(lua_State *L)
{
    return push_result(L, close((int)luaL_checkinteger(L, 1)));
}

int luaopen_moonclave_sockets(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"listen", listen_on},   {"connect", connect_to},
        {"accept", accept_from}, {"receive", receive},
        {"send", send_to},       {"wait", wait_for},
        {"close", close_socket}, {NULL, NULL},
    };
    luaL_newlib(L, functions);
    set_u64(L, "READ", POLLIN);
    set_u64(L, "WRITE", POLLOUT);
    return 1;
}
