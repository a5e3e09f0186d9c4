/* Exposes node/secure/crypto.h to crypto.lua and jwt.lua in lua/moonclave/worker, which check the
 * arguments. */
#include "node/script/api/internal.h"

#include "base/msgpack/mp.h"
#include "node/secure/crypto.h"
#include "replicated/vm/values.h"

#define KEY_METATABLE "key of moonclave.jwt"

static struct buffer *empty_scratch(lua_State *L)
{
    buffer_clear(&vm_of(L)->api->scratch);
    return &vm_of(L)->api->scratch;
}

static int push_if(lua_State *L, bool succeeded, const void *bytes, size_t size)
{
    if (succeeded) lua_pushlstring(L, bytes, size);
    return succeeded;
}

/* hmac(key, text) -> bytes, or nothing */
static int hmac(lua_State *L)
{
    uint8_t hash[CRYPTO_HASH_SIZE];
    return push_if(L, crypto_hmac(value_text(L, 1), value_text(L, 2), hash), hash, sizeof hash);
}

/* digest(algorithm, text) -> bytes, or nothing */
static int digest(lua_State *L)
{
    struct buffer *hash = empty_scratch(L);
    bool made = crypto_digest(lua_tostring(L, 1), value_text(L, 2), hash);
    return push_if(L, made, hash->data, hash->size);
}

/* hex(bytes) -> text */
static int hex(lua_State *L)
{
    static const char digits[] = "0123456789abcdef";
    const struct slice bytes = value_text(L, 1);
    luaL_Buffer out;
    char *text = luaL_buffinitsize(L, &out, 2 * bytes.size);
    for (size_t i = 0; i < bytes.size; i++) {
        text[2 * i] = digits[bytes.data[i] >> 4];
        text[2 * i + 1] = digits[bytes.data[i] & 15];
    }
    luaL_pushresultsize(&out, 2 * bytes.size);
    return 1;
}

/* equal(a, b) -> boolean */
static int equal(lua_State *L)
{
    lua_pushboolean(L, crypto_equal(value_text(L, 1), value_text(L, 2)));
    return 1;
}

static void run_scrypt(struct slice input, struct buffer *out)
{
    struct slice password, salt;
    uint64_t cost[3];
    uint8_t hash[CRYPTO_HASH_SIZE];
    bool made = mp_get_string(input, "password", &password) &&
                mp_get_string(input, "salt", &salt) && mp_get_u64(input, "n", &cost[0]) &&
                mp_get_u64(input, "r", &cost[1]) && mp_get_u64(input, "p", &cost[2]) &&
                crypto_scrypt(password, salt, cost, hash);
    mp_write_string(out, slice_of(hash, made ? sizeof hash : 0));
}

/* scrypt { password, salt, n, r, p } -> bytes, which are empty after a failure. It blocks only
 * where the caller cannot yield. */
static int scrypt(lua_State *L)
{
    struct api *api = vm_of(L)->api;
    value_encode(L, 1, empty_scratch(L));
    value_push_text(L, buffer_slice(&api->scratch));
    if (exchange_can_wait(L) && api->ports.compute != NULL) {
        api->ports.compute(api->ports.context, exchange_wait(api), run_scrypt, value_text(L, -1));
        return vm_wait(L);
    }
    run_scrypt(value_text(L, -1), empty_scratch(L));
    return value_push_bytes(L, buffer_slice(&api->scratch));
}

static int free_key(lua_State *L)
{
    crypto_key_free(*(struct evp_pkey_st **)lua_touserdata(L, 1));
    return 0;
}

/* read_key(PEM or DER) -> key, kind, bits; or nothing */
static int read_key(lua_State *L)
{
    char kind[32];
    int bits;
    struct evp_pkey_st **key = lua_newuserdatauv(L, sizeof *key, 0);
    luaL_newmetatable(L, KEY_METATABLE);
    lua_pushcfunction(L, free_key);
    lua_setfield(L, -2, "__gc");
    lua_setmetatable(L, -2);
    if ((*key = crypto_key_read(value_text(L, 1), kind, &bits)) == NULL) return 0;
    lua_pushstring(L, kind);
    lua_pushinteger(L, bits);
    return 3;
}

static struct crypto_scheme scheme_of(lua_State *L)
{
    struct evp_pkey_st **key = luaL_checkudata(L, 1, KEY_METATABLE);
    return (struct crypto_scheme){*key, lua_tostring(L, 2), lua_toboolean(L, 3)};
}

/* sign(key, digest, pss, text) -> signature, or nothing */
static int sign(lua_State *L)
{
    struct buffer *signature = empty_scratch(L);
    bool made = crypto_sign(scheme_of(L), value_text(L, 4), signature);
    return push_if(L, made, signature->data, signature->size);
}

/* verify(key, digest, pss, text, signature) -> boolean */
static int verify(lua_State *L)
{
    lua_pushboolean(L, crypto_verify(scheme_of(L), value_text(L, 4), value_text(L, 5)));
    return 1;
}

const luaL_Reg crypto_functions[] = {
    {"hmac", hmac},         {"equal", equal}, {"scrypt", scrypt},
    {"read_key", read_key}, {"sign", sign},   {"verify", verify},
    {"digest", digest},     {"hex", hex},     {NULL, NULL},
};
