/*
 * native.secure: secrets, tokens and TLS over memory (src/node/secure), for the specs.
 *
 *   make() -> text;  read(path) -> secrets | nil, code, text
 *   secrets:token(identity) -> text;  secrets:accept(token) -> boolean, identity | false, where it
 *                                     is not a token
 *   identity(text) -> { role =, name =, until_s = } | nil
 *   secrets:connect(identity) -> tls;  secrets:listen() -> tls
 *   tls:open(bytes) -> plain | nil, code, text;  tls:seal(plain) -> bytes;  tls:finish() -> bytes
 *   tls:ready(), tls:ended() -> boolean;  tls:identity() -> text
 */
#include "node/secure/secret.h"
#include "node/secure/tls.h"

#include "tools/bindings/common/fields.h"

#include <string.h>

#define SECRETS "native.secrets"
#define TLS     "native.tls"

struct end {
    struct tls *tls;
    struct buffer plain; /* not sealed yet */
};

static int make(lua_State *L)
{
    char text[SECRET_TEXT_SIZE + 1];
    secret_make(text);
    lua_pushstring(L, text);
    return 1;
}

static int read_file(lua_State *L)
{
    struct error error;
    const char *path = luaL_checkstring(L, 1);
    struct secrets *secrets = lua_newuserdatauv(L, sizeof *secrets, 0);
    luaL_setmetatable(L, SECRETS);
    return secrets_read(path, secrets, &error) == ERROR_OK ? 1 : push_failure(L, &error);
}

static int token(lua_State *L)
{
    struct credential credential;
    char text[TOKEN_TEXT_MAX + 1];
    secrets_credential(luaL_checkudata(L, 1, SECRETS), luaL_checkstring(L, 2), &credential);
    token_write(&credential, text);
    lua_pushstring(L, text);
    return 1;
}

static int accept_token(lua_State *L)
{
    struct credential credential;
    const struct secrets *secrets = luaL_checkudata(L, 1, SECRETS);
    if (!token_read(check_slice(L, 2), &credential)) {
        lua_pushboolean(L, false);
        return 1;
    }
    lua_pushboolean(L, secrets_accept(secrets, &credential));
    lua_pushstring(L, credential.identity);
    return 2;
}

static int identity_of(lua_State *L)
{
    struct access access;
    if (!access_parse(check_slice(L, 1), &access)) return 0;
    lua_newtable(L);
    lua_pushstring(L, role_name(access.role));
    lua_setfield(L, -2, "role");
    lua_pushstring(L, access.name);
    lua_setfield(L, -2, "name");
    lua_pushinteger(L, (lua_Integer)access.until_s);
    lua_setfield(L, -2, "until_s");
    return 1;
}

/* ---- TLS ---- */

static struct end *new_end(lua_State *L)
{
    struct end *end = lua_newuserdatauv(L, sizeof *end, 1);
    *end = (struct end){0};
    luaL_setmetatable(L, TLS);
    lua_pushvalue(L, 1);
    lua_setiuservalue(L, -2, 1); /* the secrets live as long */
    return end;
}

static int connect_to(lua_State *L)
{
    struct credential credential;
    secrets_credential(luaL_checkudata(L, 1, SECRETS), luaL_checkstring(L, 2), &credential);
    new_end(L)->tls = tls_connect(&credential);
    return 1;
}

static bool find(void *secrets, struct slice key_name, struct credential *credential)
{
    return secrets_find_key(secrets, key_name, credential);
}

static int listen_for(lua_State *L)
{
    struct secrets *secrets = luaL_checkudata(L, 1, SECRETS);
    new_end(L)->tls = tls_accept(find, secrets);
    return 1;
}

static struct end *to_end(lua_State *L)
{
    return luaL_checkudata(L, 1, TLS);
}

static int open_bytes(lua_State *L)
{
    struct error error;
    struct buffer plain = {0};
    enum error_code code = tls_decrypt(to_end(L)->tls, check_slice(L, 2), &plain, &error);
    if (code == ERROR_OK) return push_buffer(L, &plain);
    buffer_deinit(&plain);
    return push_failure(L, &error);
}

static int seal(lua_State *L)
{
    struct end *end = to_end(L);
    struct buffer sealed = {0};
    if (!lua_isnoneornil(L, 2)) buffer_append_slice(&end->plain, check_slice(L, 2));
    tls_encrypt(end->tls, &end->plain, &sealed);
    return push_buffer(L, &sealed);
}

static int finish(lua_State *L)
{
    struct buffer sealed = {0};
    tls_end(to_end(L)->tls, &sealed);
    return push_buffer(L, &sealed);
}

static int ready(lua_State *L)
{
    lua_pushboolean(L, tls_ready(to_end(L)->tls));
    return 1;
}

static int ended(lua_State *L)
{
    lua_pushboolean(L, tls_ended(to_end(L)->tls));
    return 1;
}

static int identity(lua_State *L)
{
    lua_pushstring(L, tls_credential(to_end(L)->tls)->identity);
    return 1;
}

static int free_end(lua_State *L)
{
    struct end *end = to_end(L);
    tls_free(end->tls);
    buffer_deinit(&end->plain);
    end->tls = NULL;
    return 0;
}

int luaopen_native_secure(lua_State *L);
__attribute__((visibility("default"))) int luaopen_native_secure(lua_State *L)
{
    static const luaL_Reg of_secrets[] = {
        {"token", token}, {"accept", accept_token}, {"connect", connect_to}, {"listen", listen_for},
        {NULL, NULL},
    };
    static const luaL_Reg of_tls[] = {
        {"open", open_bytes}, {"seal", seal},         {"finish", finish}, {"ready", ready},
        {"ended", ended},     {"identity", identity}, {"__gc", free_end}, {NULL, NULL},
    };
    static const luaL_Reg functions[] = {
        {"make", make}, {"read", read_file}, {"identity", identity_of}, {NULL, NULL}};
    define_type(L, SECRETS, of_secrets);
    define_type(L, TLS, of_tls);
    luaL_newlib(L, functions);
    return 1;
}
