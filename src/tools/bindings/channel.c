/*
 * moonclave.channel: a msgpack-RPC connection that never waits, for the client library
 * (lua/moonclave/client). It writes requests and reads responses. Lua decides who waits for which
 * response, and what is sent again.
 *
 *   open(address, token) -> channel    Begins to connect to "127.0.0.1:5001", "[::1]:5001",
 *                                      "unix:/path" or "/path", with TLS if there is a token. Fails
 *                                      with nil and the reason.
 *   resolve(address, numeric) -> list  Turns HOST:PORT into addresses for `open`. Fails with nil
 *                                      and the reason. The system's resolver may take long. With
 *                                      `numeric` it is not asked, and a name returns nil, nil,
 *                                      host, port.
 *   pack(value) -> bytes               Raises an error if the value is not plain data. Nil becomes
 *                                      an empty array.
 *   unpack(bytes) -> list, count       Reads msgpack values that follow each other. Raises an error
 *                                      for other bytes.
 *   set() -> set                       Makes a set of channels that are waited for together.
 *   clock() -> seconds                 Reads the monotonic clock.
 *   random() -> number                 Returns a number from 0 up to, but not including, 1.
 *   upgrade_steps(level) -> text       Says how to get from a level that is too old to this
 *                                      release.
 *   is_too_old(version) -> boolean     See base/release.h.
 *
 *   channel:send(method, params) -> id, offset    Queues a request with packed params, which ends
 *                                                 at this offset.
 *   channel:written() -> offset        Returns how many bytes were written. A request that ends
 *                                      later is not sent yet.
 *   channel:received() -> bytes        Returns how many bytes were read, even of an incomplete
 *                                      response.
 *   channel:work()                     Connects, reads and writes as far as possible without
 *                                      waiting.
 *   channel:flush()                    Only writes.
 *   channel:next() -> id, error, result    Returns the next response, or nothing.
 *   channel:state() -> state, reason, unauthorized
 *                                      The state is "connecting", "open" or "closed".
 *                                      `unauthorized` is true if the node has rejected the token.
 *   channel:close()
 *
 *   set:add(channel)                   Adds a channel until that is closed.
 *   set:wait(seconds)                  Waits until one of the channels has worked, or a signal
 *                                      arrives.
 *   set:fd() -> descriptor             For other event loops: it is readable when wait(0) has
 *                                      something to do.
 *   set:close()
 *
 * A channel that the other side has closed keeps the responses that have been read.
 */
#include "base/release.h"
#include "base/level.h"
#include "base/msgpack/mp.h"
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"
#include "raft/types/configuration.h"
#include "replicated/vm/values.h"
#include "node/secure/tls.h"
#include "node/protocol/wire/rpc.h"

#include <errno.h>
#include <math.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#define CHANNEL            "moonclave.channel"
#define CHANNEL_SET        "moonclave.channel.set"
#define PACKED             "moonclave.channel.packed"
#define RESPONSE_BYTES_MAX (256u << 20)
#define ELEMENTS_MAX       (1u << 24)
#define READ_SIZE          65536
/* A buffer that is larger than this is freed when it becomes empty. */
#define KEPT_MAX    (1u << 20)
#define EVENTS_MAX  32 /* One wait handles this many events. The next wait finds the others. */
#define SECONDS_MAX 86400.0

enum channel_state { CONNECTING, OPEN, CLOSED };

struct channel {
    enum channel_state state;
    int fd;          /* -1: closed */
    int set;         /* descriptor of its set; -1: none */
    uint32_t events; /* the events that the set waits for */
    uint32_t last_id;
    struct rpc_parser parser;
    struct tls *tls; /* null: the connection is not encrypted */
    bool connected;  /* TCP is connected. The TLS handshake may still be under way. */
    /* `plain` is encrypted into `output`, and `sealed` is decrypted into `input`. */
    struct buffer plain, sealed;
    struct buffer output, input;
    /* The bytes at the front of `output` and of `input` that have been processed. */
    size_t output_written, input_taken;
    uint64_t queued, written, received; /* bytes since the channel was opened */
    char why[ERROR_TEXT_MAX];
    bool unauthorized; /* the TLS handshake failed because the node does not accept the token */
};

/* ---- closing ---- */

static struct channel *to_channel(lua_State *L, int at)
{
    return luaL_checkudata(L, at, CHANNEL);
}

static void disconnect(struct channel *channel, const char *why)
{
    if (channel->state == CLOSED) return;
    channel->state = CLOSED;
    snprintf(channel->why, sizeof channel->why, "%s", why);
    /* close() alone would leave the socket in the set while a child process has it open. */
    if (channel->set >= 0) (void)epoll_ctl(channel->set, EPOLL_CTL_DEL, channel->fd, NULL);
    if (channel->fd >= 0) close(channel->fd);
    channel->fd = channel->set = -1;
    buffer_deinit(&channel->output);
    buffer_deinit(&channel->plain);
    buffer_deinit(&channel->sealed);
    tls_free(channel->tls);
    channel->tls = NULL;
}

static int channel_close(lua_State *L)
{
    struct channel *channel = to_channel(L, 1);
    disconnect(channel, "it was closed here");
    buffer_deinit(&channel->input);
    channel->input_taken = 0;
    channel->parser = (struct rpc_parser){0};
    return 0;
}

/* ---- addresses ---- */

/* Returns the path in "unix:/path" or "/path", and null for any other address. */
static const char *unix_path(const char *address)
{
    if (strncmp(address, "unix:", 5) == 0) return address + 5;
    return address[0] == '/' ? address : NULL;
}

static int lookup(const char *address, int flags, struct addrinfo **list)
{
    char host[ADDRESS_MAX + 1], service[8];
    uint16_t port;
    if (!raft_address_split(address, host, &port) || port == 0) return EAI_NONAME;
    snprintf(service, sizeof service, "%u", (unsigned)port);
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV | flags};
    return getaddrinfo(host, service, &hints, list);
}

static int resolve(lua_State *L)
{
    const char *address = luaL_checkstring(L, 1);
    char host[ADDRESS_MAX + 1];
    uint16_t port;
    struct addrinfo *list = NULL;

    lua_settop(L, 2);
    lua_newtable(L);
    lua_pushvalue(L, 1);
    append_item(L);
    if (unix_path(address)) return 1;

    if (!raft_address_split(address, host, &port) || port == 0)
        return push_reason(
            L,
            "not an address: it is HOST:PORT, as in 127.0.0.1:5001, or the path of a unix socket");

    int status = lookup(address, AI_NUMERICHOST, &list);
    if (status != 0 && lua_toboolean(L, 2)) {
        lua_pushnil(L), lua_pushnil(L);
        lua_pushstring(L, host);
        lua_pushinteger(L, port);
        return 4;
    }
    if (status != 0) status = lookup(address, 0, &list);
    if (status != 0)
        return push_reason(L,
                           lua_pushfstring(L, "the host is not known: %s", gai_strerror(status)));

    lua_Integer count = 0;
    for (const struct addrinfo *at = list; at != NULL; at = at->ai_next) {
        char number[NI_MAXHOST], service[NI_MAXSERV];
        if (getnameinfo(at->ai_addr, at->ai_addrlen, number, sizeof number, service, sizeof service,
                        NI_NUMERICHOST | NI_NUMERICSERV) != 0)
            continue;
        lua_pushfstring(L, at->ai_family == AF_INET6 ? "[%s]:%s" : "%s:%s", number, service);
        lua_rawseti(L, -2, ++count);
    }
    freeaddrinfo(list);
    return 1;
}

/* ---- connecting ---- */

static void connected(struct channel *channel)
{
    channel->connected = true;
    if (channel->tls == NULL) channel->state = OPEN;
}

static void begin(struct channel *channel, const struct sockaddr *address, socklen_t size)
{
    channel->fd = socket(address->sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (channel->fd >= 0 && address->sa_family != AF_UNIX)
        (void)setsockopt(channel->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    if (channel->fd >= 0 && connect(channel->fd, address, size) == 0)
        connected(channel);
    else if (errno != EINPROGRESS)
        disconnect(channel, strerror(errno));
}

static int open_channel(lua_State *L)
{
    const char *address = luaL_checkstring(L, 1), *path = unix_path(address);
    lua_settop(L, 2);
    struct channel *channel = new_object(L, CHANNEL, sizeof *channel, 0);
    *channel = (struct channel){.state = CONNECTING, .fd = -1, .set = -1};

    if (!path && !lua_isnoneornil(L, 2)) {
        struct credential credential;
        if (!token_read(check_slice(L, 2), &credential))
            return push_reason(L, "its token is not valid");
        channel->tls = tls_connect(&credential);
    }

    if (path) {
        struct sockaddr_un at = {.sun_family = AF_UNIX};
        if (strlen(path) >= sizeof at.sun_path)
            return push_reason(L, "a unix socket's path has at most 107 bytes");
        strcpy(at.sun_path, path);
        begin(channel, (const struct sockaddr *)&at, sizeof at);
    } else {
        struct addrinfo *list;
        int status = lookup(address, AI_NUMERICHOST, &list);
        if (status != 0) return push_reason(L, gai_strerror(status));
        begin(channel, list->ai_addr, list->ai_addrlen);
        freeaddrinfo(list);
    }
    return 1;
}

static void continue_connect(struct channel *channel)
{
    struct sockaddr_storage own = {0}, peer = {0};
    int problem = 0;
    socklen_t size = sizeof problem, own_size = sizeof own, peer_size = sizeof peer;
    if (getsockopt(channel->fd, SOL_SOCKET, SO_ERROR, &problem, &size) != 0) problem = errno;
    /* getpeername fails while the connection is still being established. */
    if (problem == 0 && getpeername(channel->fd, (struct sockaddr *)&peer, &peer_size) != 0) return;
    /* If nobody listens on a port of this machine, the socket may get that port itself, and connect
     * to itself. */
    if (problem == 0 && peer.ss_family != AF_UNIX &&
        getsockname(channel->fd, (struct sockaddr *)&own, &own_size) == 0 &&
        own_size == peer_size && memcmp(&own, &peer, own_size) == 0)
        problem = ECONNREFUSED;
    if (problem == 0)
        connected(channel);
    else
        disconnect(channel, strerror(problem));
}

/* ---- bytes ---- */

/* Removes the processed bytes from the front once they are more than half of the buffer, so that
 * each byte is moved only about once. */
static void drop_front(struct buffer *buffer, size_t *done)
{
    if (*done < buffer->size - *done) return;
    if (*done == buffer->size && buffer->capacity > KEPT_MAX)
        buffer_deinit(buffer);
    else
        buffer_consume(buffer, *done);
    *done = 0;
}

static void write_output(struct channel *channel)
{
    if (channel->tls != NULL) tls_encrypt(channel->tls, &channel->plain, &channel->output);
    while (channel->state != CLOSED && channel->connected &&
           channel->output_written < channel->output.size) {
        ssize_t size = send(channel->fd, channel->output.data + channel->output_written,
                            channel->output.size - channel->output_written, MSG_NOSIGNAL);
        if (size > 0) {
            channel->output_written += (size_t)size;
            channel->written += (uint64_t)size;
        } else if (errno == EAGAIN) {
            break;
        } else if (errno != EINTR) {
            disconnect(channel, strerror(errno));
            return;
        }
    }
    drop_front(&channel->output, &channel->output_written);
}

static void decrypt(struct channel *channel)
{
    struct error error;
    enum error_code code =
        tls_decrypt(channel->tls, buffer_slice(&channel->sealed), &channel->input, &error);
    channel->unauthorized = code == ERROR_UNAUTHORIZED;
    if (code != ERROR_OK)
        disconnect(channel, error.text);
    else if (tls_ready(channel->tls))
        channel->state = OPEN;
    buffer_clear(&channel->sealed);
}

/* Reads until the socket has no more bytes, which a read shows by not filling the buffer. */
static void read_input(struct channel *channel)
{
    while (channel->state != CLOSED && channel->connected) {
        struct buffer *into = channel->tls != NULL ? &channel->sealed : &channel->input;
        drop_front(&channel->input, &channel->input_taken);
        buffer_reserve(into, READ_SIZE);
        size_t capacity = into->capacity - into->size;

        ssize_t size = recv(channel->fd, into->data + into->size, capacity, 0);
        if (size > 0) {
            into->size += (size_t)size;
            channel->received += (uint64_t)size;
            if (channel->tls != NULL) decrypt(channel);
            if ((size_t)size < capacity) return;
        } else if (size == 0) {
            disconnect(channel, channel->state == OPEN
                                    ? "it closed the connection"
                                    : "it closed the connection before authenticating: does the "
                                      "node have a --secret-file?");
        } else if (errno == EAGAIN) {
            return;
        } else if (errno != EINTR) {
            disconnect(channel, strerror(errno));
        }
    }
}

static void make_progress(struct channel *channel)
{
    if (channel->state == CONNECTING) continue_connect(channel);
    /* Reading comes first, because a failed write would hide responses that have arrived. */
    read_input(channel);
    write_output(channel);
}

/* Tells the set which events to wait for. Events are level-triggered, so input that is not read now
 * is reported again. */
static void update_events(struct channel *channel)
{
    if (channel->set < 0) return;
    bool writes = !channel->connected || channel->output_written < channel->output.size;
    uint32_t events = (channel->connected ? EPOLLIN : 0u) | (writes ? EPOLLOUT : 0u);
    struct epoll_event event = {.events = events, .data.ptr = channel};
    if (events == channel->events) return;
    (void)epoll_ctl(channel->set, EPOLL_CTL_MOD, channel->fd, &event);
    channel->events = events;
}

static int work(lua_State *L)
{
    make_progress(to_channel(L, 1));
    update_events(to_channel(L, 1));
    return 0;
}

static int flush(lua_State *L)
{
    write_output(to_channel(L, 1));
    update_events(to_channel(L, 1));
    return 0;
}

/* ---- sets ---- */

static int *to_set(lua_State *L)
{
    return luaL_checkudata(L, 1, CHANNEL_SET);
}

static int new_set(lua_State *L)
{
    int *set = new_object(L, CHANNEL_SET, sizeof *set, 0);
    *set = epoll_create1(EPOLL_CLOEXEC);
    if (*set < 0) return luaL_error(L, "no set of channels: %s", strerror(errno));
    return 1;
}

static int set_close(lua_State *L)
{
    int *set = to_set(L);
    if (*set >= 0) close(*set);
    *set = -1;
    return 0;
}

static int set_add(lua_State *L)
{
    int *set = to_set(L);
    struct channel *channel = to_channel(L, 2);
    luaL_argcheck(L, channel->set < 0, 2, "the channel is in a set already");
    if (channel->state == CLOSED) return 0;
    struct epoll_event event = {.data.ptr = channel};
    if (epoll_ctl(*set, EPOLL_CTL_ADD, channel->fd, &event) != 0)
        return luaL_error(L, "the channel cannot be added to the set: %s", strerror(errno));
    channel->set = *set;
    channel->events = 0;
    update_events(channel);
    return 0;
}

static int to_milliseconds(lua_Number seconds)
{
    if (!(seconds > 0)) return 0;
    return (int)ceil((seconds < SECONDS_MAX ? seconds : SECONDS_MAX) * 1000);
}

/* A signal ends the wait early, so that a Lua hook set by its handler can run. */
static int set_wait(lua_State *L)
{
    struct epoll_event events[EVENTS_MAX];
    int count = epoll_wait(*to_set(L), events, EVENTS_MAX, to_milliseconds(luaL_checknumber(L, 2)));
    for (int i = 0; i < count; i++) {
        make_progress(events[i].data.ptr);
        update_events(events[i].data.ptr);
    }
    return 0;
}

static int set_descriptor(lua_State *L)
{
    return push_u64(L, (uint64_t)*to_set(L));
}

/* ---- messages ---- */

/* The buffer for encoding is a userdata, so that the garbage collector frees it if encoding raises
 * an error. */
static int packed_free(lua_State *L)
{
    buffer_deinit(luaL_checkudata(L, 1, PACKED));
    return 0;
}

static int pack(lua_State *L)
{
    static const struct value_rules rules = {.accepts = value_is_plain};
    lua_settop(L, 1);
    struct buffer *out = lua_touserdata(L, lua_upvalueindex(1));
    buffer_clear(out);
    if (lua_isnil(L, 1))
        mp_write_array(out, 0);
    else
        value_encode_with(L, 1, out, &rules);
    push_slice(L, buffer_slice(out));
    if (out->capacity > READ_SIZE) buffer_deinit(out);
    return 1;
}

static int unpack(lua_State *L)
{
    struct mp_reader reader = mp_reader_of(check_slice(L, 1));
    lua_Integer count = 0;
    lua_newtable(L);
    while (!mp_at_end(&reader)) {
        luaL_argcheck(L, value_push_data(L, &reader), 1, "not msgpack");
        lua_rawseti(L, -2, ++count);
    }
    lua_pushinteger(L, count);
    return 2;
}

static int send_request(lua_State *L)
{
    struct channel *channel = to_channel(L, 1);
    const char *method = luaL_checkstring(L, 2);
    struct slice params = check_slice(L, 3);
    luaL_argcheck(L, channel->state != CLOSED, 1, "the channel is closed");
    struct buffer *out = channel->tls != NULL ? &channel->plain : &channel->output;
    size_t before = channel->output.size;
    channel->last_id = channel->last_id == UINT32_MAX ? 1 : channel->last_id + 1;
    rpc_write_request(out, channel->last_id, method, params);
    if (channel->tls != NULL) tls_encrypt(channel->tls, &channel->plain, &channel->output);
    channel->queued += channel->output.size - before;
    lua_pushinteger(L, channel->last_id);
    lua_pushinteger(L, (lua_Integer)channel->queued);
    return 2;
}

static int next_response(lua_State *L)
{
    struct channel *channel = to_channel(L, 1);
    if (channel->input.size == channel->input_taken) return 0;

    struct slice bytes = buffer_from(&channel->input, channel->input_taken);
    struct mp_limits limits = rpc_limits(RESPONSE_BYTES_MAX);
    struct rpc_message message;
    struct error error;
    size_t size;
    limits.elements = ELEMENTS_MAX;
    limits.depth = MP_SCAN_DEPTH_MAX; /* A result may have an envelope around a value. */

    lua_settop(L, 1);
    enum error_code code = rpc_next(&channel->parser, bytes, &limits, &message, &size, &error);
    if (code == ERROR_OK && size == 0) return 0;

    if (code == ERROR_OK && message.type == RPC_RESPONSE) {
        struct mp_reader reason = mp_reader_of(message.error),
                         result = mp_reader_of(message.result);
        lua_pushinteger(L, message.id);
        if (value_push(L, &reason) && value_push_reply(L, &result)) {
            channel->input_taken += size;
            return 3;
        }
    }

    disconnect(channel, code == ERROR_TOO_LARGE ? error.text
                                                : "the server does not speak msgpack-RPC: is this "
                                                  "the node's --addr, and not its HTTP port?");
    buffer_clear(&channel->input);
    channel->input_taken = 0;
    return 0;
}

/* ---- state, clock and random numbers ---- */

static int state(lua_State *L)
{
    static const char *const names[] = {"connecting", "open", "closed"};
    const struct channel *channel = to_channel(L, 1);
    lua_pushstring(L, names[channel->state]);
    lua_pushstring(L, channel->state == CLOSED ? channel->why : NULL);
    lua_pushboolean(L, channel->unauthorized);
    return 3;
}

static int written(lua_State *L)
{
    return push_u64(L, to_channel(L, 1)->written);
}

static int received(lua_State *L)
{
    return push_u64(L, to_channel(L, 1)->received);
}

static int monotonic(lua_State *L)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    lua_pushnumber(L, (lua_Number)now.tv_sec + (lua_Number)now.tv_nsec / 1e9);
    return 1;
}

static int upgrade_steps(lua_State *L)
{
    lua_pushstring(L, level_upgrade_steps((uint64_t)luaL_checkinteger(L, 1)));
    return 1;
}

static int is_too_old(lua_State *L)
{
    lua_pushboolean(L, release_is_too_old(luaL_checkstring(L, 1)));
    return 1;
}

/* Does not use math.random, which the script may have seeded. */
static int random_unit(lua_State *L)
{
    uint32_t bits = 0;
    if (getrandom(&bits, sizeof bits, 0) != (ssize_t)sizeof bits) bits = (uint32_t)clock();
    lua_pushnumber(L, (lua_Number)bits / 4294967296.0);
    return 1;
}

int luaopen_moonclave_channel(lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"send", send_request},  {"work", work},
        {"flush", flush},        {"next", next_response},
        {"state", state},        {"written", written},
        {"received", received},  {"close", channel_close},
        {"__gc", channel_close}, {NULL, NULL},
    };
    static const luaL_Reg set_methods[] = {
        {"add", set_add},     {"wait", set_wait},  {"fd", set_descriptor},
        {"close", set_close}, {"__gc", set_close}, {NULL, NULL},
    };
    static const luaL_Reg functions[] = {
        {"open", open_channel},
        {"resolve", resolve},
        {"set", new_set},
        {"clock", monotonic},
        {"is_too_old", is_too_old},
        {"random", random_unit},
        {"unpack", unpack},
        {"upgrade_steps", upgrade_steps},
        {NULL, NULL},
    };

    define_type(L, CHANNEL, methods);
    define_type(L, CHANNEL_SET, set_methods);
    luaL_newlib(L, functions);

    define_type(L, PACKED, (const luaL_Reg[]){{"__gc", packed_free}, {NULL, NULL}});
    new_object(L, PACKED, sizeof(struct buffer), 0);
    lua_pushcclosure(L, pack, 1);
    lua_setfield(L, -2, "pack");

    value_add_constructors(L);
    set_text(L, "version", MOONCLAVE_VERSION);
    set_u64(L, "level_min", level_oldest());
    set_u64(L, "level_max", level_newest());
    return 1;
}
