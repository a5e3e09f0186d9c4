/*
 * Compiles the text of a Lua 5.1 script to a function. The text is rewritten token by token, on the
 * same lines: every number becomes a float, escapes get their old meaning, and syntax that only Lua
 * 5.4 has becomes a syntax error. bytecode.c does the rest.
 *
 * The cache must not change any outcome, because its contents differ between nodes:
 * - A script is compiled in a Lua state of its own, so the command's budget and the depth of its
 *   stack play no part.
 * - A hit is charged the same steps as a miss. The compiled code is kept in C, outside of the
 *   budget.
 * - Functions that were loaded from there are kept in a weak table.
 */
#include "redis/lua51/lua51.h"

#include "script/sandbox/write_guards/bytecode.h"

#include <ctype.h>
#include <string.h>

#define TEXT_BYTES_MAX  1048576
#define CACHED_MAX      512
#define CACHE_BYTES_MAX 16777216

/* ---- the text ---- */

struct rewrite {
    const uint8_t *at, *end;
    struct buffer *out;
    uint64_t jumps; /* the number of `and`, `or`, `elseif` and `break` tokens */
};

static int peek(const struct rewrite *r, size_t ahead)
{
    return ahead < (size_t)(r->end - r->at) ? r->at[ahead] : 0;
}

static void copy(struct rewrite *r, size_t size)
{
    buffer_append(r->out, r->at, size);
    r->at += size;
}

static size_t skip_word(const struct rewrite *r, size_t size)
{
    while (isalnum(peek(r, size)) || peek(r, size) == '_')
        size++;
    return size;
}

/* Returns false if no [[ or [=[ begins here. */
static bool copy_long_bracket(struct rewrite *r)
{
    size_t level = 0, size, left = (size_t)(r->end - r->at);
    while (peek(r, 1 + level) == '=')
        level++;
    if (peek(r, 0) != '[' || peek(r, 1 + level) != '[') return false;
    for (size = level + 2; size < left; size++) {
        size_t found = 0;
        if (r->at[size] != ']') continue;
        while (peek(r, size + 1 + found) == '=')
            found++;
        if (found == level && peek(r, size + 1 + found) == ']') break;
    }
    copy(r, size < left ? size + level + 2 : left);
    return true;
}

static void copy_comment(struct rewrite *r)
{
    copy(r, 2);
    if (copy_long_bracket(r)) return;
    while (r->at < r->end && *r->at != '\n' && *r->at != '\r')
        copy(r, 1);
}

/* In Lua 5.1, an unknown escape such as \x is the letter itself. */
static void copy_string(struct rewrite *r)
{
    int quote = *r->at;
    for (copy(r, 1); r->at < r->end && *r->at != quote; copy(r, 1)) {
        if (*r->at != '\\' || r->at + 1 == r->end) continue;
        if (r->at[1] && strchr("abfnrtv\\\"'\n\r0123456789", r->at[1]))
            copy(r, 1);
        else
            r->at++;
    }
    if (r->at < r->end) copy(r, 1);
}

/* A malformed number stays malformed. */
static void copy_number(struct rewrite *r)
{
    size_t size = 0, digits = 0;
    while (isdigit(peek(r, digits)))
        digits++;
    while (isdigit(peek(r, size)) || peek(r, size) == '.')
        size++;
    if (tolower(peek(r, size)) == 'e' && (peek(r, size + 1) == '+' || peek(r, size + 1) == '-'))
        size += 2;
    size = skip_word(r, size);
    bool hexadecimal = size > 2 && *r->at == '0' && tolower(r->at[1]) == 'x';
    for (size_t i = 2; hexadecimal && i < size; i++)
        hexadecimal = isxdigit(r->at[i]);
    copy(r, size);
    buffer_append_text(r->out, hexadecimal ? "p0 " : size == digits ? ".0 " : " ");
}

static void copy_name(struct rewrite *r)
{
    struct slice name = slice_of(r->at, skip_word(r, 0));
    copy(r, name.size);
    r->jumps += slice_is_listed(name, "and, or, elseif, break");
    if (slice_is_listed(name, BYTECODE_NAMES)) buffer_append_text(r->out, BYTECODE_NAME_SUFFIX);
}

static void copy_symbol(struct rewrite *r)
{
    int first = *r->at, second = peek(r, 1);
    bool is_bitwise = first == '&' || first == '|' || (first == '~' && second != '=');
    if (is_bitwise) buffer_append_byte(r->out, '?');
    copy(r, first == '.' && second == '.' ? 2u + (peek(r, 2) == '.') : 1);
    if (first == second && first && strchr("/<>:", first)) buffer_append_byte(r->out, ' ');
}

/* Returns the steps that compiling costs. Lua's compiler takes quadratic time for a chain of
 * jumps. */
static uint64_t rewrite(struct slice text, struct buffer *out)
{
    struct rewrite r = {.at = text.data, .end = text.data + text.size, .out = out};
    if (peek(&r, 0) == '#' && peek(&r, 1) == '!') {
        while (r.at < r.end && *r.at != '\n')
            r.at++;
    }
    while (r.at < r.end) {
        int c = *r.at;
        if (c == '-' && peek(&r, 1) == '-')
            copy_comment(&r);
        else if (c == '"' || c == '\'')
            copy_string(&r);
        else if (isdigit(c) || (c == '.' && isdigit(peek(&r, 1))))
            copy_number(&r);
        else if (isalpha(c) || c == '_')
            copy_name(&r);
        else if (c != '[' || !copy_long_bracket(&r))
            copy_symbol(&r);
    }
    return r.jumps * r.jumps / 4;
}

/* ---- the cache ---- */

struct compiled {
    struct buffer name, text;
    struct buffer dump; /* or the syntax error */
    uint64_t steps;
    bool valid;
};

/* A userdata. Its user value is the weak table of functions, by their slot in `all`. */
struct cache {
    struct compiled all[CACHED_MAX];
    size_t count, bytes;
};

static int cache_clear(lua_State *L)
{
    struct cache *cache = lua_touserdata(L, -1);
    for (; cache->count > 0; cache->count--) {
        struct compiled *one = &cache->all[cache->count - 1];
        buffer_deinit(&one->name);
        buffer_deinit(&one->text);
        buffer_deinit(&one->dump);
    }
    cache->bytes = 0;
    return 0;
}

void lua51_cache_open(lua_State *L)
{
    memset(lua_newuserdatauv(L, sizeof(struct cache), 1), 0, sizeof(struct cache));
    lua_createtable(L, 0, 1);
    lua_pushcfunction(L, cache_clear);
    lua_setfield(L, -2, "__gc");
    lua_setmetatable(L, -2);
    lua_createtable(L, CACHED_MAX, 0);
    lua_createtable(L, 0, 1);
    lua_pushliteral(L, "v");
    lua_setfield(L, -2, "__mode");
    lua_setmetatable(L, -2);
    lua_setiuservalue(L, -2, 1);
    lua51_set(L, SLOT_CACHE);
}

/* The compiler's budget has no steps, so it folds only the powers that are free. */
static void compile(struct compiled *into, struct slice text, const char *name)
{
    struct heap heap = {0};
    struct budget none = {.L = lua_newstate(heap_allocate, &heap), .lua51 = true},
                  *outer = numbers_use(&none);
    into->valid = bytecode_compile_51(none.L, text, name, &into->dump);
    numbers_use(outer);
    lua_close(none.L);
}

/* The cache is on top. Charges for the script. A full cache is emptied. */
static struct compiled *find_or_compile(lua_State *L, struct slice text, const char *name)
{
    struct cache *cache = lua_touserdata(L, -1);
    budget_charge(L, 1000 + text.size + strlen(name));
    for (struct compiled *one = cache->all; one < cache->all + cache->count; one++) {
        if (!slice_equal(buffer_slice(&one->text), text)) continue;
        if (!slice_is(buffer_slice(&one->name), name)) continue;
        budget_charge(L, one->steps);
        return one;
    }
    struct buffer *rewritten = &fsm_of(L)->scratch;
    buffer_clear(rewritten);
    struct compiled new = {.steps = rewrite(text, rewritten)};
    budget_charge(L, new.steps);
    if (cache->count == CACHED_MAX || cache->bytes > CACHE_BYTES_MAX) cache_clear(L);
    buffer_append_text(&new.name, name);
    buffer_append_slice(&new.text, text);
    compile(&new, buffer_slice(rewritten), name);
    cache->bytes += new.name.size + new.text.size + new.dump.size;
    cache->all[cache->count++] = new;
    lua_getiuservalue(L, -1, 1);
    lua_pushnil(L);
    lua_rawseti(L, -2, (lua_Integer)cache->count);
    lua_pop(L, 1);
    return &cache->all[cache->count - 1];
}

static void push_function(lua_State *L, const struct compiled *compiled)
{
    int status = bytecode_undump(L, buffer_slice(&compiled->dump), "");
    budget_rethrow(L, status);
    if (status != LUA_OK) lua_error(L);
    lua51_get(L, SLOT_ENVIRONMENT);
    lua_setupvalue(L, -2, 1);
}

bool lua51_load(lua_State *L, struct slice text, const char *name, bool shared)
{
    if (text.size > TEXT_BYTES_MAX) {
        lua_pushfstring(L, "the script has more than %d bytes", TEXT_BYTES_MAX);
        return false;
    }
    int at = lua_gettop(L) + 1;
    lua51_get(L, SLOT_CACHE);
    const struct budget *budget = budget_of(L);
    struct compiled *compiled = find_or_compile(L, text, name);
    lua_Integer slot = compiled - ((struct cache *)lua_touserdata(L, at))->all + 1;
    shared = shared && compiled->dump.size * BYTECODE_GROWTH_MAX <= budget->block_max;
    lua_getiuservalue(L, at, 1);
    if (!compiled->valid) {
        value_push_text(L, buffer_slice(&compiled->dump));
    } else if (!shared) {
        push_function(L, compiled);
    } else if (lua_rawgeti(L, at + 1, slot) == LUA_TNIL) {
        push_function(L, compiled);
        lua_pushvalue(L, -1);
        lua_rawseti(L, at + 1, slot);
    }
    lua_replace(L, at);
    lua_settop(L, at);
    return compiled->valid;
}
