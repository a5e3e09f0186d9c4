/*
 * moonclave.load: the load generator of `moonclave bench` (node/net/load.h), and the two protocols
 * that it uses.
 *
 *   open(options) -> load   The options are { servers = { { host, port }, ... }, clients, pipeline,
 *                           keys, reads, http, token, put, get }. With a token, msgpack-RPC is
 *                           encrypted. `put` and `get` are requests as bytes, in which KEY and the
 *                           32-bit id of msgpack-RPC are replaced. Another C module may supply
 *                           `protocol`, a struct load_protocol. The option `unverified_tls`
 *                           encrypts the connections to servers that are not nodes.
 *   load:run(phase, seconds) -> ended, state
 *                           Runs "connect", "fill", "warmup", "measure" or "drain" for up to this
 *                           time.
 *   load:close() -> state   Requests without a response count as errors.
 *
 * A state is { connected, filled, why, server, rejected, wrong_protocol, put = figures, get =
 * figures, errors = { { code, count }, ... } }. Figures are { succeeded, failed, p50_ms, p99_ms,
 * p99_9_ms, max_ms }.
 */
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"
#include "node/net/load.h"
#include "node/protocol/wire/rpc.h"

#include <arpa/inet.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define LOAD               "moonclave.load"
#define RESPONSE_BYTES_MAX (64u << 20)
#define HEAD_BYTES_MAX     65536

struct generator {
    struct load *load; /* null: closed */
    struct load_state state;
    struct credential credential;
};

/* ---- msgpack-RPC ---- */

static void rpc_stamp(uint8_t *request, size_t size, uint32_t id, uint32_t serial)
{
    (void)size, (void)serial;
    id = htonl(id);
    memcpy(request + 3, &id, sizeof id); /* the id follows the bytes 0x94, 0x00, 0xce */
}

/* Reads only the first bytes of a complete message: [1, id, nil, result] is 0x94 0x01 id 0xc0
 * ... */
static ptrdiff_t rpc_scan(struct mp_scan *scan, struct slice bytes, struct load_response *response)
{
    static const struct mp_limits limits = {
        .depth = MP_SCAN_DEPTH_MAX, .elements = UINT64_MAX, .bytes = RESPONSE_BYTES_MAX};
    size_t size = 0;
    if (mp_scan(scan, bytes, &limits, &size, NULL) != ERROR_OK) return -1;
    if (size == 0) return 0;
    *scan = (struct mp_scan){0};

    struct mp_reader reader = {bytes.data + 2, bytes.data + size};
    uint64_t id;
    if (size < 5 || bytes.data[0] != 0x94 || bytes.data[1] != RPC_RESPONSE) return -1;
    if (!mp_read_u64(&reader, &id) || id > UINT32_MAX || reader.at >= reader.end) return -1;

    response->id = (uint32_t)id;
    response->failed = reader.at[0] != 0xc0;
    response->empty = reader.end - reader.at == 2 && reader.at[1] == 0xc0;
    struct slice error = mp_rest(&reader);
    if (response->failed && !mp_get_text(error, "code", response->code, sizeof response->code))
        strcpy(response->code, "?");
    return (ptrdiff_t)size;
}

/* ---- HTTP ---- */

/* `end` is after the line end of the last header, so that strtoull stops before it. */
static size_t http_length(const char *head, const char *end, bool *known)
{
    static const char name[] = "\ncontent-length:";
    for (const char *line = head; line != NULL && line + sizeof name < end;
         line = memchr(line + 1, '\n', (size_t)(end - line) - 1)) {
        if (*line != '\n' || (line[1] | 0x20) != 'c') continue;
        if (strncasecmp(line, name, sizeof name - 1) != 0) continue;
        unsigned long long length = strtoull(line + sizeof name - 1, NULL, 10);
        *known = length <= RESPONSE_BYTES_MAX;
        return (size_t)length;
    }
    return 0;
}

/* Records the HTTP status, and the code in the body of an error: {"error": {"code": "timeout",
 * ...}}. */
static void http_code(const char *head, struct slice body, struct load_response *response)
{
    static const char key[] = "\"code\":\"";
    const char *text = body.size > 0 ? memmem(body.data, body.size, key, sizeof key - 1) : NULL;
    int size = 0;
    if (text != NULL) {
        text += sizeof key - 1;
        const char *end = memchr(text, '"', (size_t)((const char *)body.data + body.size - text));
        if (end != NULL && end - text < LOAD_WHY_MAX) size = (int)(end - text);
    }
    snprintf(response->code, sizeof response->code, "%.3s%s%.*s", head + 9, size > 0 ? " " : "",
             size, text != NULL ? text : "");
}

static ptrdiff_t http_scan(struct mp_scan *scan, struct slice bytes, struct load_response *response)
{
    (void)scan;
    const char *head = (const char *)bytes.data;
    if (head == NULL || bytes.size < 13) return 0;
    if (memcmp(head, "HTTP/1.1 ", 9) != 0) return -1;
    const char *end = memmem(head, bytes.size, "\r\n\r\n", 4);
    if (end == NULL) return bytes.size > HEAD_BYTES_MAX ? -1 : 0;
    bool known = false;
    size_t length = http_length(head, end + 2, &known);
    size_t head_size = (size_t)(end + 4 - head);
    if (!known) return -1;
    if (bytes.size < head_size + length) return 0;
    response->failed = head[9] != '2';
    response->empty = false;
    if (response->failed) http_code(head, slice_of(bytes.data + head_size, length), response);
    return (ptrdiff_t)(head_size + length);
}

/* ---- a load ---- */

static struct generator *check_generator(lua_State *L)
{
    return luaL_checkudata(L, 1, LOAD);
}

/* The array of servers lives as long as the options table, and so do the requests. */
static void read_servers(lua_State *L, struct load_options *options)
{
    lua_getfield(L, 1, "servers");
    options->server_count = (size_t)luaL_len(L, -1);
    luaL_argcheck(L, options->server_count > 0, 1, "no servers");
    struct load_server *servers = lua_newuserdatauv(L, options->server_count * sizeof *servers, 0);
    for (size_t i = 0; i < options->server_count; i++) {
        lua_geti(L, -2, (lua_Integer)i + 1);
        lua_geti(L, -1, 1);
        lua_geti(L, -2, 2);
        servers[i] =
            (struct load_server){luaL_checkstring(L, -2), (uint16_t)luaL_checkinteger(L, -1)};
        lua_pop(L, 3);
    }
    options->servers = servers;
    lua_setfield(L, 1, "server_array");
    lua_pop(L, 1);
}

static int open_load(lua_State *L)
{
    static const struct load_protocol rpc = {.has_ids = true, .stamp = rpc_stamp, .scan = rpc_scan};
    static const struct load_protocol http = {.scan = http_scan};

    lua_settop(L, 1);
    struct load_options options = {
        .protocol = field_boolean(L, 1, "http") ? &http : &rpc,
        .requests = {field_slice(L, 1, "put"), field_slice(L, 1, "get")},
        .clients = field_u64(L, 1, "clients"),
        .pipeline = field_u64(L, 1, "pipeline"),
        .keys = field_u64(L, 1, "keys"),
        .reads = field_u64(L, 1, "reads"),
        .unverified_tls = field_boolean(L, 1, "unverified_tls"),
    };

    if (lua_getfield(L, 1, "protocol") == LUA_TLIGHTUSERDATA)
        options.protocol = lua_touserdata(L, -1);
    lua_pop(L, 1);
    read_servers(L, &options);

    struct generator *self = new_object(L, LOAD, sizeof *self, 1);
    lua_pushvalue(L, 1);
    lua_setiuservalue(L, -2, 1);

    if (token_read(field_slice(L, 1, "token"), &self->credential) && !field_boolean(L, 1, "http"))
        options.credential = &self->credential;
    self->load = load_new(&options, &self->state);
    return 1;
}

static void set_ms(lua_State *L, const char *name, uint64_t ns)
{
    lua_pushnumber(L, (lua_Number)ns / 1e6);
    lua_setfield(L, -2, name);
}

static void set_figures(lua_State *L, const char *name, const struct load_stats *figures)
{
    lua_createtable(L, 0, 6);
    set_u64(L, "succeeded", figures->succeeded);
    set_u64(L, "failed", figures->failed);
    set_ms(L, "p50_ms", load_quantile_ns(figures, 0.50));
    set_ms(L, "p99_ms", load_quantile_ns(figures, 0.99));
    set_ms(L, "p99_9_ms", load_quantile_ns(figures, 0.999));
    set_ms(L, "max_ms", figures->longest_ns);
    lua_setfield(L, -2, name);
}

static int push_state(lua_State *L, const struct load_state *state)
{
    lua_createtable(L, 0, 8);
    set_u64(L, "connected", state->connected);
    set_u64(L, "filled", state->filled);
    set_text(L, "why", state->why);
    set_u64(L, "server", state->server + 1);
    set_boolean(L, "rejected", state->rejected);
    set_boolean(L, "wrong_protocol", state->wrong_protocol);
    set_figures(L, "put", &state->figures[LOAD_PUT]);
    set_figures(L, "get", &state->figures[LOAD_GET]);

    lua_createtable(L, (int)state->error_count, 0);
    for (size_t i = 0; i < state->error_count; i++) {
        lua_createtable(L, 0, 2);
        set_text(L, "code", state->errors[i].code);
        set_u64(L, "count", state->errors[i].count);
        append_item(L);
    }
    lua_setfield(L, -2, "errors");
    return 1;
}

static int run(lua_State *L)
{
    static const char *const phases[] = {"connect", "fill", "warmup", "measure", "drain", NULL};
    struct generator *self = check_generator(L);
    enum load_phase phase = (enum load_phase)luaL_checkoption(L, 2, NULL, phases);
    double seconds = luaL_checknumber(L, 3);
    luaL_argcheck(L, self->load != NULL, 1, "the load is closed");
    lua_pushboolean(
        L, load_run(self->load, phase, seconds > 0 ? (uint64_t)(seconds * 1000 + 0.5) : 0));
    return 1 + push_state(L, &self->state);
}

static int close_load(lua_State *L)
{
    struct generator *self = check_generator(L);
    if (self->load != NULL) load_close(self->load);
    self->load = NULL;
    return push_state(L, &self->state);
}

int luaopen_moonclave_load(lua_State *L)
{
    static const luaL_Reg functions[] = {{"open", open_load}, {NULL, NULL}};
    static const luaL_Reg methods[] = {
        {"run", run}, {"close", close_load}, {"__gc", close_load}, {"__close", close_load},
        {NULL, NULL},
    };
    define_type(L, LOAD, methods);
    luaL_newlib(L, functions);
    set_text(L, "KEY", LOAD_KEY);
    return 1;
}
