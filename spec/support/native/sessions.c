/*
 * native.sessions: the sessions and keys of the replicated machine alone, without a host around
 * them.
 *
 *   sessions.new{setting = n}            -> sessions
 *   sessions.decode(bytes, {setting = n}) -> sessions; or nil, code, text
 *   s:advance(clock_ms)
 *   s:command{session=, sequence=, keyed=, body=, code=, reply=} -> code, reply, ran
 *        `code` and `reply`: what the machine would answer, where the command is run
 *   s:session{index=, session=, body=}   -> code, reply
 *        both also take owner=, request_hash= and call_hash=
 *   s:encode() -> bytes    s:hash() -> integer    s:figures() -> {open=, bytes=, keys=, key_bytes=}
 *   s:configure{setting = n}             changes settings
 *   s:keys() -> {promised_bytes=, reach_ms=, index_bytes=, overdue=}
 *   s:index_slice() -> whether there was work on the index of keys; does one slice of it
 *   s:fill{from=, count=, reply=} -> how many ran, and how many were answered again: commands under
 *   numbered keys sessions.body(action[, acknowledged]) -> the body of a SESSION request
 *   sessions.key(text[, nth]) -> session, sequence; or nil, code, text
 */
#include "replicated/request/request.h"
#include "replicated/replica/sessions/sessions.h"
#include "tools/bindings/common/fields.h"
#include "native/sessions_bytes.h"

#include <string.h>

#define SESSIONS_TYPE "native.sessions"

struct fixture {
    struct sessions sessions;
    struct settings settings;
    bool closed;
};

static struct fixture *check_fixture(lua_State *L)
{
    return luaL_checkudata(L, 1, SESSIONS_TYPE);
}

static void change_settings(lua_State *L, int table, struct settings *settings)
{
    for (lua_pushnil(L); lua_next(L, table); lua_pop(L, 1)) {
        struct error error;
        if (strcmp(luaL_checkstring(L, -2), "level") == 0)
            settings->level = (uint64_t)luaL_checkinteger(L, -1);
        else if (settings_set(settings, luaL_checkstring(L, -2), (uint64_t)luaL_checkinteger(L, -1),
                              &error))
            luaL_error(L, "%s", error.text);
    }
}

static struct fixture *fixture_new(lua_State *L, int settings)
{
    struct fixture *self = lua_newuserdatauv(L, sizeof *self, 0);
    memset(self, 0, sizeof *self);
    sessions_init(&self->sessions);
    settings_init(&self->settings);
    luaL_setmetatable(L, SESSIONS_TYPE);
    if (lua_istable(L, settings)) change_settings(L, settings, &self->settings);
    return self;
}

static int new (lua_State *L)
{
    lua_settop(L, 1);
    fixture_new(L, 1);
    return 1;
}

static int decode(lua_State *L)
{
    lua_settop(L, 2);
    struct slice bytes = check_slice(L, 1);
    struct error error;
    struct fixture *self = fixture_new(L, 2);
    if (sessions_decode(&self->sessions, bytes, &error) != ERROR_OK) return push_failure(L, &error);
    return 1;
}

static int close(lua_State *L)
{
    struct fixture *self = check_fixture(L);
    if (!self->closed) sessions_deinit(&self->sessions);
    self->closed = true;
    return 0;
}

static int advance(lua_State *L)
{
    struct fixture *self = check_fixture(L);
    sessions_advance(&self->sessions, &self->settings, (uint64_t)luaL_checkinteger(L, 2));
    return 0;
}

static struct raft_entry check_entry(lua_State *L)
{
    return (struct raft_entry){
        .type = RAFT_COMMAND,
        .flags = field_boolean(L, 2, "keyed") ? RAFT_ENTRY_KEYED : 0,
        .index = field_u64(L, 2, "index"),
        .session = field_u64(L, 2, "session"),
        .sequence = field_u64(L, 2, "sequence"),
        .provenance = {field_u64(L, 2, "owner"), field_u64(L, 2, "request_hash"),
                       field_u64(L, 2, "call_hash")},
        .payload.bytes = field_slice(L, 2, "body"),
    };
}

static int push_answer(lua_State *L, enum error_code code, struct buffer *reply)
{
    lua_pushstring(L, error_name(code));
    push_buffer(L, reply);
    return 2;
}

static int command(lua_State *L)
{
    struct fixture *self = check_fixture(L);
    struct raft_entry entry = check_entry(L);
    struct slice name = slice_text(field_text(L, 2, "code")), answer = field_slice(L, 2, "reply");
    struct buffer reply = {0};
    enum error_code code = ERROR_OK;
    if (name.size > 0) error_from_name((const char *)name.data, name.size, &code);
    bool run = sessions_admit(&self->sessions, &self->settings, &entry, &code, &reply);
    if (run) {
        buffer_append_slice(&reply, answer);
        sessions_keep(&self->sessions, &self->settings, &entry, code, answer);
    }
    push_answer(L, code, &reply);
    lua_pushboolean(L, run);
    return 3;
}

static int session(lua_State *L)
{
    struct fixture *self = check_fixture(L);
    struct raft_entry entry = check_entry(L);
    struct buffer reply = {0};
    return push_answer(L, sessions_apply(&self->sessions, &self->settings, &entry, 0, &reply),
                       &reply);
}

static int encode(lua_State *L)
{
    struct buffer bytes = {0};
    sessions_encode(&check_fixture(L)->sessions, &bytes);
    return push_buffer(L, &bytes);
}

static int hash(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)sessions_hash(&check_fixture(L)->sessions));
    return 1;
}

/* sessions:erase() -> whether no reply is left */
static int erase(lua_State *L)
{
    lua_pushboolean(L, sessions_erase(&check_fixture(L)->sessions));
    return 1;
}

static int figures(lua_State *L)
{
    const struct sessions *sessions = &check_fixture(L)->sessions;
    lua_createtable(L, 0, 4);
    set_u64(L, "open", sessions->count.total);
    set_u64(L, "bytes", sessions->bytes.total);
    set_u64(L, "keys", idempotency_count(&sessions->keys));
    set_u64(L, "key_bytes", idempotency_bytes(&sessions->keys));
    return 1;
}

static int configure(lua_State *L)
{
    change_settings(L, 2, &check_fixture(L)->settings);
    return 0;
}

static int keys(lua_State *L)
{
    const struct fixture *self = check_fixture(L);
    lua_createtable(L, 0, 4);
    set_u64(L, "promised_bytes", idempotency_promised_bytes(&self->sessions.keys));
    set_u64(L, "reach_ms", idempotency_reach_ms(&self->sessions.keys));
    set_u64(L, "index_bytes", self->sessions.keys.index.capacity * 8);
    lua_pushboolean(L, idempotency_overdue(&self->sessions.keys, &self->settings));
    lua_setfield(L, -2, "overdue");
    return 1;
}

static int index_slice(lua_State *L)
{
    lua_pushboolean(L, idempotency_index_slice(&check_fixture(L)->sessions.keys));
    return 1;
}

static int fill(lua_State *L)
{
    struct fixture *self = check_fixture(L);
    struct raft_entry entry = {
        .type = RAFT_COMMAND, .flags = RAFT_ENTRY_KEYED, .sequence = field_u64(L, 2, "from")};
    struct slice answer = field_slice(L, 2, "reply");
    struct buffer reply = {0};
    lua_Integer ran = 0, again = 0;
    for (uint64_t left = field_u64(L, 2, "count"); left > 0; left--, entry.sequence++) {
        enum error_code code;
        buffer_clear(&reply);
        bool run = sessions_admit(&self->sessions, &self->settings, &entry, &code, &reply);
        if (run) sessions_keep(&self->sessions, &self->settings, &entry, ERROR_OK, answer);
        ran += run;
        again += !run && code == ERROR_OK && slice_equal(buffer_slice(&reply), answer);
    }
    buffer_deinit(&reply);
    lua_pushinteger(L, ran);
    lua_pushinteger(L, again);
    return 2;
}

static int body(lua_State *L)
{
    static const char *const names[] = {"open", "renew", "close", "spare", NULL};
    struct buffer bytes = {0};
    enum session_action action = (enum session_action)luaL_checkoption(L, 1, NULL, names);
    session_body_write(&bytes, action, (uint64_t)luaL_optinteger(L, 2, 0));
    return push_buffer(L, &bytes);
}

static int key(lua_State *L)
{
    struct request request = {0};
    struct error error;
    if (request_key(&request, check_slice(L, 1), (uint64_t)luaL_optinteger(L, 2, 0), &error))
        return push_failure(L, &error);
    lua_pushinteger(L, (lua_Integer)request.session);
    lua_pushinteger(L, (lua_Integer)request.sequence);
    return 2;
}

__attribute__((visibility("default"))) int luaopen_native_sessions(lua_State *L);

int luaopen_native_sessions(lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"advance", advance},
        {"command", command},
        {"session", session},
        {"encode", encode},
        {"hash", hash},
        {"figures", figures},
        {"configure", configure},
        {"keys", keys},
        {"index_slice", index_slice},
        {"fill", fill},
        {"erase", erase},
        {"__gc", close},
        {NULL, NULL},
    };
    static const luaL_Reg functions[] = {
        {"new", new}, {"decode", decode}, {"body", body}, {"key", key}, {NULL, NULL},
    };
    define_type(L, SESSIONS_TYPE, methods);
    luaL_newlib(L, functions);
    return 1;
}
