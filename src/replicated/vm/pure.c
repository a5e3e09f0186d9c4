/* See pure.h. In a state machine, results and charges depend on the arguments alone. */
#include "replicated/vm/pure.h"

#include "replicated/codecs/base64.h"
#include "replicated/codecs/digests.h"
#include "base/memory.h"
#include "replicated/codecs/json.h"
#include "replicated/vm/dates.h"
#include "replicated/vm/sandbox/sandbox.h"
#include "replicated/vm/sandbox/warnings.h"

/* The prices, in steps. A change to one of them changes the outcome of commands. */
enum {
    CALL_STEPS = 100,
    PARSED_BYTE_STEPS = 4,
    VALUE_STEPS = 40,
    ITEM_STEPS = 12,
    FLOAT_STEPS = 300
};

static const struct pure_host *host_of(lua_State *L)
{
    return lua_touserdata(L, lua_upvalueindex(1));
}

/* Charges for a call that needs `bytes` of memory outside of Lua, and returns the empty scratch
 * buffer. */
static struct buffer *begin(lua_State *L, uint64_t steps, uint64_t bytes)
{
    if (host_of(L)->is_replicated) budget_charge(L, CALL_STEPS + steps);
    const uint64_t memory_max = host_of(L)->is_replicated ? budget_of(L)->memory_max : 0;
    if (memory_max > 0 && bytes > memory_max) budget_end(L, BUDGET_MEMORY);
    if (memory_max > 0) budget_expect_memory(L, bytes);
    buffer_clear(host_of(L)->scratch(L));
    return host_of(L)->scratch(L);
}

static void check_surplus(lua_State *L, const char *name, const char *variant)
{
    if (warnings_are_wanted() && host_of(L)->is_replicated)
        warnings_check_surplus(L, lua_toboolean(L, lua_upvalueindex(2)) ? variant : name, 1, false);
}

static struct slice check_text(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TSTRING);
    return value_text(L, 1);
}

static int fail(lua_State *L, const char *format, const char *detail)
{
    lua_pushnil(L);
    lua_pushfstring(L, format, detail);
    return 2;
}

/* ---- JSON ---- */

static int encode_json(lua_State *L)
{
    check_surplus(L, "json.encode", "json.encode_plain");
    luaL_checkany(L, 1);
    struct buffer *out = begin(L, 0, 0);
    host_of(L)->encode(L, 1, out);
    value_push_text(L, buffer_slice(out));
    uint64_t steps = out->size;
    struct mp_item item;
    for (struct mp_reader reader = mp_reader_of(value_text(L, -1)); mp_read(&reader, &item);)
        steps += item.type == MP_FLOAT ? FLOAT_STEPS : ITEM_STEPS;
    struct error error;
    const bool is_plain = lua_toboolean(L, lua_upvalueindex(2));
    const struct slice value = value_text(L, -1);
    out = begin(L, steps, 0);
    if (host_of(L)->is_replicated && value.size >= MEMORY_CHECK_BYTES / 4)
        budget_expect_memory(L, json_encoding_bytes(value));
    if (is_plain ? json_from_plain_value(value, out, &error) : json_from_value(value, out, &error))
        return luaL_error(L, "%s", error.text);
    value_push_text(L, buffer_slice(out));
    return 1;
}

/* A state machine is not told what is wrong with a text, so that the messages can be improved
 * without a new compatibility level. */
static int decode_json(lua_State *L)
{
    check_surplus(L, "json.decode", "json.decode_plain");
    struct slice text = check_text(L);
    begin(L, text.size * PARSED_BYTE_STEPS, 0);
    struct json_cost cost = json_decoding_cost(text);
    struct buffer *out = begin(L, (uint64_t)cost.values * VALUE_STEPS, cost.bytes);
    struct error error = {0};
    const bool is_plain = lua_toboolean(L, lua_upvalueindex(2));
    bool valid = json_to_data_within(text, is_plain, value_depth_max(L), out, &error) == ERROR_OK;
    struct mp_reader reader = mp_reader_of(buffer_slice(out));
    if (!valid || !value_push_data(L, &reader))
        return fail(L,
                    host_of(L)->is_replicated ? "the text is not JSON" : "the text is not JSON: %s",
                    error.text);
    if (lua_isnil(L, -1)) value_push_null(L);
    return 1;
}

/* ---- base64 ---- */

/* Converts between the two alphabets of RFC 4648. A character of the wrong alphabet stays
 * invalid. */
static void swap_alphabet(struct buffer *text)
{
    for (size_t i = 0; i < text->size; i++) {
        const char *digit = memchr("+/-_", text->data[i], 4);
        if (digit)
            text->data[i] = *digit == '+' ? '-' : *digit == '-' ? '+' : *digit == '/' ? '_' : '/';
    }
}

static int encode_base64(lua_State *L)
{
    check_surplus(L, "base64.encode", "base64.encode_url");
    struct slice bytes = check_text(L);
    struct buffer *out = begin(L, bytes.size, 0);
    if (host_of(L)->is_replicated) budget_expect_memory(L, 3 * bytes.size);
    base64_encode(bytes, out);
    if (lua_toboolean(L, lua_upvalueindex(2))) {
        swap_alphabet(out);
        out->size = (bytes.size * 4 + 2) / 3;
    }
    value_push_text(L, buffer_slice(out));
    return 1;
}

static int decode_base64(lua_State *L)
{
    check_surplus(L, "base64.decode", "base64.decode_url");
    struct buffer *out = begin(L, check_text(L).size, 0), text = {0};
    bool for_url = lua_toboolean(L, lua_upvalueindex(2));
    buffer_append_slice(&text, value_text(L, 1));
    if (for_url) swap_alphabet(&text);
    if (for_url && text.size % 4 > 1 && text.data[text.size - 1] != '=')
        buffer_append(&text, "==", 4 - text.size % 4);
    bool valid = base64_decode(buffer_slice(&text), out);
    buffer_deinit(&text);
    if (!valid) return fail(L, "the text is not %s", for_url ? "base64url" : "base64");
    value_push_text(L, buffer_slice(out));
    return 1;
}

/* ---- SHA-256 ---- */

static int hash(lua_State *L)
{
    check_surplus(L, "sha256.digest", "sha256.hex");
    struct buffer *out = begin(L, check_text(L).size / 2, 0);
    digest_append(value_text(L, 1), lua_toboolean(L, lua_upvalueindex(2)), out);
    value_push_text(L, buffer_slice(out));
    return 1;
}

/* ---- the modules ---- */

struct row {
    const char *module, *name;
    lua_CFunction function;
    bool is_variant; /* The function's second upvalue. */
};

static void add_rows(lua_State *L, const struct pure_host *host, const struct row *rows,
                     size_t count)
{
    for (const struct row *row = rows; row < rows + count; row++, lua_pop(L, 1)) {
        luaL_getsubtable(L, -1, row->module);
        lua_pushlightuserdata(L, (void *)(uintptr_t)host);
        lua_pushboolean(L, row->is_variant);
        lua_pushcclosure(L, row->function, 2);
        lua_setfield(L, -2, row->name);
    }
}

void pure_modules(lua_State *L, const struct pure_host *host)
{
    static const struct row rows[] = {
        {"moonclave.json", "encode", encode_json, false},
        {"moonclave.json", "decode", decode_json, false},
        {"moonclave.base64", "encode", encode_base64, false},
        {"moonclave.base64", "decode", decode_base64, false},
        {"moonclave.base64", "encode_url", encode_base64, true},
        {"moonclave.base64", "decode_url", decode_base64, true},
        {"moonclave.sha256", "digest", hash, false},
        {"moonclave.sha256", "hex", hash, true},
    };
    static const struct row plain[] = {
        {"moonclave.json", "encode_plain", encode_json, true},
        {"moonclave.json", "decode_plain", decode_json, true},
    };

    add_rows(L, host, rows, sizeof rows / sizeof *rows);
    if (!host->is_replicated || budget_of(L)->level >= LEVEL_1_1)
        add_rows(L, host, plain, sizeof plain / sizeof *plain);

    dates_add_module(L, "os", host->is_replicated);
    /* moonclave.timezones needs these functions in tests too, where `os` is Lua's own. */
    dates_add_module(L, "moonclave.dates", host->is_replicated);
}
