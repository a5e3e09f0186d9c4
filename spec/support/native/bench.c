/*
 * native.bench: what scripts/bench needs from C.
 *
 *   resp, grpc, iproto         protocols for moonclave.load, so that Redis, etcd and Tarantool get
 *                              the same load generator
 *   random_rpc                 a protocol for moonclave.load: msgpack-RPC with random arguments
 *   random_json                the same over HTTP
 *   tls([token]) -> tls        the client side of a connection to a node or, without a token, to a
 *                              server with any certificate
 *   tls:encrypt(plain)         returns the bytes to send, which include those of the handshake
 *   tls:decrypt(received)      returns the plain bytes, or raises an error
 *   processor_seconds(pid)     user and system time of a process, with all its threads
 */
#include "base/random.h"
#include "tools/bindings/common/fields.h"
#include "node/net/load.h"
#include "node/secure/tls.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <time.h>

/* ---- Redis ---- */

static ptrdiff_t resp_scan(struct mp_scan *scan, struct slice bytes, struct load_response *answer)
{
    (void)scan;
    const char *line = (const char *)bytes.data,
               *end = bytes.size > 0 ? memchr(line, '\r', bytes.size) : NULL;
    if (end == NULL) return 0;
    if (strchr("+-$:", line[0]) == NULL) return -1;
    size_t size = (size_t)(end - line) + 2;
    answer->failed = line[0] == '-';
    answer->empty = line[0] == '$' && line[1] == '-';
    if (answer->failed)
        snprintf(answer->code, sizeof answer->code, "%.*s", (int)(end - line), line);
    if (line[0] == '$' && !answer->empty) size += strtoul(line + 1, NULL, 10) + 2;
    return size <= bytes.size ? (ptrdiff_t)size : 0;
}

/* ---- etcd: gRPC on HTTP/2 (RFC 9113), with one small call at a time on each connection ---- */

enum { FRAME_HEAD = 9, DATA = 0, HEADERS = 1, RST_STREAM = 3, GOAWAY = 7, END_STREAM = 1 };

static const uint8_t preface[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
                                 "\0\0\0\4\0\0\0\0\0" /* SETTINGS: the defaults */
                                 "\0\0\0\4\1\0\0\0\0" /* the server's settings are accepted */
                                 /* WINDOW_UPDATE: 2 GB of answers */
                                 "\0\0\4\x08\0\0\0\0\0\x7f\0\0\0";

static size_t frame_size(const uint8_t *frame)
{
    return FRAME_HEAD + (size_t)(frame[0] << 16 | frame[1] << 8 | frame[2]);
}

/* A call is a HEADERS frame and a DATA frame, on the next odd stream. */
static void grpc_stamp(uint8_t *request, size_t size, uint32_t id, uint32_t serial)
{
    (void)size, (void)id;
    uint32_t stream = htonl(2 * serial + 1);
    memcpy(request + 5, &stream, sizeof stream);
    memcpy(request + frame_size(request) + 5, &stream, sizeof stream);
}

/* A failed call ends without a message. A message follows a prefix of 5 bytes, and its first field
 * is etcd's header: a tag, a length of one byte, and so many bytes. If no key was found, nothing
 * follows. */
static ptrdiff_t grpc_scan(struct mp_scan *scan, struct slice bytes, struct load_response *answer)
{
    (void)scan;
    *answer = (struct load_response){.failed = true, .code = "call_failed"};
    for (size_t at = 0; at + FRAME_HEAD <= bytes.size;) {
        const uint8_t *frame = bytes.data + at;
        size_t size = frame_size(frame);
        if ((at += size) > bytes.size) break;
        if (frame[3] == RST_STREAM || frame[3] == GOAWAY) return -1;
        if (frame[3] == HEADERS && (frame[4] & END_STREAM)) return (ptrdiff_t)at;
        if (frame[3] != DATA || size < FRAME_HEAD + 7) continue;
        answer->failed = false;
        answer->empty = size - (FRAME_HEAD + 7) == frame[FRAME_HEAD + 6];
    }
    return 0;
}

/* ---- Tarantool, with one request at a time on each connection ---- */

static uint32_t read_u32(const uint8_t *bytes)
{
    uint32_t number;
    memcpy(&number, bytes, sizeof number);
    return ntohl(number);
}

/* A response is its size, a header whose first field is the status, and a body that ends with the
 * results. The server's greeting precedes the first response. */
static ptrdiff_t iproto_scan(struct mp_scan *scan, struct slice bytes, struct load_response *answer)
{
    enum { GREETING = 128, PREFIX = 5, STATUS = 8 };
    (void)scan;
    size_t at = bytes.size > 0 && bytes.data[0] == 'T' ? GREETING : 0;
    if (bytes.size < at + STATUS + 4) return 0;
    if (bytes.data[at] != 0xce) return -1;
    size_t size = at + PREFIX + read_u32(bytes.data + at + 1);
    if (size > bytes.size) return 0;
    *answer = (struct load_response){.failed = read_u32(bytes.data + at + STATUS) != 0,
                                     .empty = memcmp(bytes.data + size - 5, "\xdd\0\0\0\0", 5) == 0,
                                     .code = "call_failed"};
    return (ptrdiff_t)size;
}

/* ---- random arguments ---- */

static struct random numbers;

/* Each int64 of the request holds a minimum and a maximum of 32 bits, and becomes a number of that
 * range. No other byte of the request may be the tag of an int64. */
static void rpc_stamp(uint8_t *request, size_t size, uint32_t id, uint32_t serial)
{
    (void)id, (void)serial;
    for (uint8_t *at = request; at + 8 < request + size; at++) {
        if (*at != 0xd3) continue;
        int64_t min = (int32_t)read_u32(at + 1), max = (int32_t)read_u32(at + 5);
        uint64_t number = (uint64_t)min + random_below(&numbers, (uint64_t)(max - min + 1));
        for (int shift = 56; shift >= 0; shift -= 8)
            *++at = (uint8_t)(number >> shift);
    }
}

/* All requests have the id 0, so a success begins with [1, 0, nil. */
static ptrdiff_t rpc_scan(struct mp_scan *scan, struct slice bytes, struct load_response *answer)
{
    static const struct mp_limits limits = {
        .depth = MP_SCAN_DEPTH_MAX, .elements = UINT64_MAX, .bytes = 1 << 20};
    size_t size = 0;
    if (mp_scan(scan, bytes, &limits, &size, NULL) != ERROR_OK) return -1;
    if (size == 0) return 0;
    *scan = (struct mp_scan){0};
    *answer = (struct load_response){
        .failed = size < 4 || memcmp(bytes.data, "\x94\1\0\xc0", 4) != 0, .code = "call_failed"};
    return (ptrdiff_t)size;
}

/* The request ends with a flat JSON object. Each <MIN MAX> in it becomes a number of that range,
 * padded with spaces. */
static void json_stamp(uint8_t *request, size_t size, uint32_t id, uint32_t serial)
{
    (void)size, (void)id, (void)serial;
    for (char *at = (char *)request; *at != '}'; at++) {
        if (*at != '<') continue;
        char *start = at;
        long min = strtol(at + 1, &at, 10);
        long max = strtol(at, &at, 10);
        long number = min + (long)random_below(&numbers, (uint64_t)(max - min + 1));
        char *digit = at + 1;
        memset(start, ' ', (size_t)(digit - start));
        for (long rest = labs(number); rest > 0 || digit > at; rest /= 10)
            *--digit = (char)('0' + rest % 10);
        if (number < 0) *--digit = '-';
    }
}

static ptrdiff_t http_scan(struct mp_scan *scan, struct slice bytes, struct load_response *answer)
{
    static const char name[] = "\ncontent-length:";
    (void)scan;
    const char *head = (const char *)bytes.data;
    const char *end = bytes.size > 0 ? memmem(head, bytes.size, "\r\n\r\n", 4) : NULL;
    if (end == NULL) return 0;
    const char *length = memmem(head, (size_t)(end - head), name, sizeof name - 1);
    if (length == NULL) return -1;
    size_t size = (size_t)(end + 4 - head) + strtoul(length + sizeof name - 1, NULL, 10);
    const char *status = head + strlen("HTTP/1.1 ");
    *answer = (struct load_response){.failed = status[0] != '2',
                                     .code = {status[0], status[1], status[2]}};
    return size <= bytes.size ? (ptrdiff_t)size : 0;
}

/* ---- TLS ---- */

#define CLIENT "native.bench.tls"

struct client {
    struct tls *tls;
    struct buffer unsent, result;
};

static struct slice bytes_at(lua_State *L, int index)
{
    size_t size;
    const char *bytes = luaL_optlstring(L, index, "", &size);
    return slice_of(bytes, size);
}

static int client_new(lua_State *L)
{
    struct credential credential;
    bool has_token = token_read(bytes_at(L, 1), &credential);
    struct client *self = new_object(L, CLIENT, sizeof *self, 0);
    self->tls = has_token ? tls_connect(&credential) : tls_connect_unverified();
    return 1;
}

static int push_result(lua_State *L, struct client *self)
{
    lua_pushlstring(L, (const char *)self->result.data, self->result.size);
    buffer_clear(&self->result);
    return 1;
}

static int client_encrypt(lua_State *L)
{
    struct client *self = luaL_checkudata(L, 1, CLIENT);
    buffer_append_slice(&self->unsent, bytes_at(L, 2));
    tls_encrypt(self->tls, &self->unsent, &self->result);
    return push_result(L, self);
}

static int client_decrypt(lua_State *L)
{
    struct client *self = luaL_checkudata(L, 1, CLIENT);
    if (tls_decrypt(self->tls, bytes_at(L, 2), &self->result, NULL) != ERROR_OK)
        return luaL_error(L, "TLS has failed");
    return push_result(L, self);
}

static int client_free(lua_State *L)
{
    struct client *self = luaL_checkudata(L, 1, CLIENT);
    tls_free(self->tls);
    buffer_deinit(&self->unsent);
    buffer_deinit(&self->result);
    return 0;
}

/* ---- the module ---- */

static int processor_seconds(lua_State *L)
{
    clockid_t id;
    struct timespec used;
    if (clock_getcpuclockid((pid_t)luaL_checkinteger(L, 1), &id) != 0 ||
        clock_gettime(id, &used) != 0)
        return luaL_error(L, "process %s has ended", lua_tostring(L, 1));
    lua_pushnumber(L, (lua_Number)used.tv_sec + (lua_Number)used.tv_nsec / 1e9);
    return 1;
}

/* Returns the processor time of all child processes that have ended, with their own children. */
static int ended_seconds(lua_State *L)
{
    struct rusage used;
    getrusage(RUSAGE_CHILDREN, &used);
    lua_pushnumber(L, (lua_Number)(used.ru_utime.tv_sec + used.ru_stime.tv_sec) +
                          (lua_Number)(used.ru_utime.tv_usec + used.ru_stime.tv_usec) / 1e6);
    return 1;
}

int luaopen_native_bench(lua_State *L);
__attribute__((visibility("default"))) int luaopen_native_bench(lua_State *L)
{
    static struct load_protocol resp = {.scan = resp_scan};
    static struct load_protocol grpc = {
        .greeting = {preface, sizeof preface - 1}, .stamp = grpc_stamp, .scan = grpc_scan};
    static struct load_protocol random_json = {.stamp = json_stamp, .scan = http_scan};
    static struct load_protocol random_rpc = {.stamp = rpc_stamp, .scan = rpc_scan};
    static struct load_protocol iproto = {.scan = iproto_scan};
    static const luaL_Reg methods[] = {{"encrypt", client_encrypt},
                                       {"decrypt", client_decrypt},
                                       {"__gc", client_free},
                                       {NULL, NULL}};
    static const luaL_Reg functions[] = {{"tls", client_new},
                                         {"processor_seconds", processor_seconds},
                                         {"ended_seconds", ended_seconds},
                                         {NULL, NULL}};
    random_init(&numbers, (uint64_t)time(NULL));
    define_type(L, CLIENT, methods);
    luaL_newlib(L, functions);
    lua_pushlightuserdata(L, &iproto);
    lua_setfield(L, -2, "iproto");
    lua_pushlightuserdata(L, &random_rpc);
    lua_setfield(L, -2, "random_rpc");
    lua_pushlightuserdata(L, &resp);
    lua_setfield(L, -2, "resp");
    lua_pushlightuserdata(L, &grpc);
    lua_setfield(L, -2, "grpc");
    lua_pushlightuserdata(L, &random_json);
    lua_setfield(L, -2, "random_json");
    return 1;
}
