/* How much a running command holds. See census.h. */
#include "script/sandbox/write_guards/census.h"

#include "base/hash.h"
#include "script/sandbox/sandbox.h"
#include "script/sandbox/write_guards/bytecode.h"

#include <string.h>

#define SEEN_CAPACITY_MIN 1024
#define NEIGHBOURHOOD     1024 /* bytes */
#define SHALLOW_CALLS     64
/* This is more than the slots that Lua keeps for itself, also after an overflow. */
#define SLOTS_SLACK 256

_Static_assert(LUAI_MAXSTACK >= 5 * SLOTS_MAX, "a command cannot reach the limit of Lua's stack");

struct census {
    lua_State *L;
    uint64_t bytes, bytes_max;
    /* Stack indexes: the userdata of `seen`, and the list of values to visit. */
    int seen_at, pending_at;
    lua_Integer pending;
    const void **seen; /* A hash set of addresses. At most half of it is used. */
    size_t seen_count, seen_capacity;
    /* The previous frame's function and its registers, cached for recursions. */
    const void *function;
    int registers;
    /* The slots that the previous frame, the callee, has added to the current one: see shift_of. */
    int shift;
};

/* ---- each value counts once ---- */

/* Values that were made together are usually met together. So neighbours in memory stay neighbours
 * in the set, which saves most misses of the processor's cache. */
static const void **find(const struct census *census, const void *address)
{
    size_t mask = census->seen_capacity - 1, page = (uintptr_t)address / NEIGHBOURHOOD;
    size_t at = ((size_t)hash_pair(page, 0) + (uintptr_t)address % NEIGHBOURHOOD / 16) & mask;
    while (census->seen[at] && census->seen[at] != address)
        at = (at + 1) & mask;
    return &census->seen[at];
}

static void grow(struct census *census)
{
    const void **old = census->seen;
    size_t old_capacity = census->seen_capacity;
    census->seen_capacity = old ? 2 * old_capacity : SEEN_CAPACITY_MIN;
    census->seen = lua_newuserdatauv(census->L, census->seen_capacity * sizeof *old, 0);
    memset(census->seen, 0, census->seen_capacity * sizeof *old);
    for (size_t i = 0; i < old_capacity; i++) {
        if (old[i]) *find(census, old[i]) = old[i];
    }
    lua_replace(census->L, census->seen_at);
}

static bool is_new(struct census *census, const void *address)
{
    if (2 * census->seen_count >= census->seen_capacity) grow(census);
    const void **slot = find(census, address);
    if (*slot) return false;
    *slot = address;
    census->seen_count++;
    return true;
}

/* Pops a value and counts it. A small userdata is a handle. */
static void reach(struct census *census)
{
    lua_State *L = census->L;
    int type = lua_type(L, -1);
    bool counts = type == LUA_TSTRING || type == LUA_TTABLE || type == LUA_TFUNCTION;
    size_t size = type == LUA_TUSERDATA ? lua_rawlen(L, -1) : 0;
    bool is_handle = size == sizeof(uint32_t),
         is_cursor = census_bytes_bound(size) >= CENSUS_ITERATOR;
    if ((is_handle || is_cursor) && is_new(census, lua_topointer(L, -1)))
        census->bytes += is_handle ? CENSUS_HANDLE : CENSUS_ITERATOR;
    if (counts && is_new(census, lua_topointer(L, -1))) {
        if (type == LUA_TSTRING) {
            census->bytes += CENSUS_STRING + lua_rawlen(L, -1);
        } else if (!frozen_has(L, lua_topointer(L, -1))) {
            lua_rawseti(L, census->pending_at, ++census->pending);
            return;
        }
    }
    lua_pop(L, 1);
}

/* ---- tables and functions, at `at` ---- */

static void count_table(struct census *census, int at)
{
    lua_State *L = census->L;
    census->bytes += CENSUS_TABLE;
    if (lua_getmetatable(L, at)) reach(census);
    for (lua_pushnil(L); census->bytes <= census->bytes_max && lua_next(L, at);) {
        census->bytes += lua_isinteger(L, -2) ? CENSUS_SLOT : CENSUS_FIELD;
        reach(census);
        lua_pushvalue(L, -1);
        reach(census);
    }
}

static void count_function(struct census *census, int at)
{
    lua_State *L = census->L;
    bool is_lua = !lua_iscfunction(L, at);
    for (int i = 1; lua_getupvalue(L, at, i); i++) {
        if (i == 1) census->bytes += CENSUS_FUNCTION;
        census->bytes += is_lua ? CENSUS_CAPTURE : CENSUS_SLOT;
        if (is_lua && is_new(census, lua_upvalueid(L, at, i))) census->bytes += CENSUS_VARIABLE;
        reach(census);
    }
}

/* ---- frames ---- */

/* Returns the number of slots from the frame's function up to the function that it calls. */
static int slots_of(lua_State *L, const lua_Debug *frame)
{
    int count = 0;
    for (; lua_getlocal(L, frame, count + 1); count++)
        lua_pop(L, 1);
    return count;
}

/* A function with `...` moves its frame above its arguments, which then look like slots of its
 * caller. */
static int shift_of(lua_State *L, lua_Debug *frame)
{
    int varargs = 0;
    lua_getinfo(L, "uS", frame);
    if (!frame->isvararg || *frame->what == 'C') return 0;
    for (; lua_getlocal(L, frame, -varargs - 1); varargs++)
        lua_pop(L, 1);
    return 1 + frame->nparams + varargs;
}

/* Is it a C function that collects any number of values from metamethods? These have only their own
 * values in slots. */
static bool gathers(lua_CFunction function)
{
    return sandbox_table_gathers(function) || sandbox_string_gathers(function);
}

/* Registers that hold neither a variable nor an operand have stale values of earlier calls, unless
 * the collector has cleared them. The census must not read those. A function that waits in a call
 * shows only the registers below the callee, and has written all of them. A function that a hook or
 * a metamethod has interrupted shows all its registers, and only its named variables and the first
 * `in_use` are safe. The slots of most C functions are not read: those of a pcall that closes
 * variables are the remains of the functions that the error has ended. */
static void count_frame(struct census *census, lua_Debug *frame, int in_use)
{
    lua_State *L = census->L;
    int slots = slots_of(L, frame), own = slots - census->shift;
    census->shift = shift_of(L, frame);
    census->bytes += CENSUS_CALL + (uint64_t)slots * CENSUS_SLOT;
    lua_getinfo(L, "f", frame);
    lua_CFunction function = lua_tocfunction(L, -1);
    if (!function && lua_topointer(L, -1) != census->function) {
        census->function = lua_topointer(L, -1);
        census->registers = bytecode_registers(L);
    }
    reach(census);
    if (function && !gathers(function)) return;
    if (function || own < census->registers) in_use = own;
    for (int i = -1; lua_getlocal(L, frame, i); i--)
        reach(census); /* the varargs */
    for (int i = 1; i <= own; i++) {
        const char *name = lua_getlocal(L, frame, i);
        if (i <= in_use || *name != '(' || strcmp(name, "(for state)") == 0)
            reach(census);
        else
            lua_pop(L, 1);
    }
}

/* Does count_frame leave out values of a frame that has a callee? A pcall that closes nothing has
 * only a boolean. */
static bool is_opaque(lua_State *L, lua_Debug *frame, int shift)
{
    int own = slots_of(L, frame) - shift, top = lua_gettop(L);
    lua_getinfo(L, "f", frame);
    lua_CFunction function = lua_tocfunction(L, -1);
    bool opaque = function ? !gathers(function) : own >= bytecode_registers(L);
    if (function && own == 1 && lua_getlocal(L, frame, 1) && lua_isboolean(L, -1)) opaque = false;
    lua_settop(L, top);
    return opaque;
}

bool census_is_obscured(lua_State *L, bool thorough)
{
    lua_Debug callee, frame, caller;
    if (!thorough && lua_getstack(L, SHALLOW_CALLS, &frame)) return true;
    if (!lua_getstack(L, 0, &callee) || !lua_getstack(L, 1, &frame)) return false;
    int opaque = 0;
    for (int level = 2; opaque < OPAQUE_CALLS && lua_getstack(L, level, &caller); level++) {
        opaque += is_opaque(L, &frame, shift_of(L, &callee));
        callee = frame;
        frame = caller;
    }
    return opaque == OPAQUE_CALLS;
}

uint64_t census_bytes(lua_State *L, uint64_t bytes_max, int in_use)
{
    int top = lua_gettop(L);
    struct census census = {
        .L = L, .bytes_max = bytes_max, .seen_at = top + 1, .pending_at = top + 2};
    lua_Debug frame;
    lua_pushnil(L);
    lua_newtable(L);
    frozen_push_lazy_fields(L);
    reach(&census);
    for (int level = 0; census.bytes <= bytes_max && lua_getstack(L, level, &frame); level++)
        count_frame(&census, &frame, level == 1 ? in_use : 0);
    while (census.bytes <= bytes_max && census.pending > 0) {
        bool is_table = lua_rawgeti(L, census.pending_at, census.pending--) == LUA_TTABLE;
        (is_table ? count_table : count_function)(&census, top + 3);
        lua_settop(L, top + 2);
    }
    lua_settop(L, top);
    return census.bytes;
}

/* ---- the depth of the stack ---- */

static uint64_t count_slots(lua_State *L)
{
    uint64_t slots = 0;
    lua_Debug frame;
    for (int level = 0; lua_getstack(L, level, &frame); level++)
        slots += 1 + (uint64_t)slots_of(L, &frame);
    return slots;
}

/* A result of true proves that the stack has fewer than SLOTS_MAX slots. */
static bool is_shallow(lua_State *L)
{
    lua_Debug frame;
    for (int level = 0; lua_getstack(L, level, &frame); level++) {
        if (level == SHALLOW_CALLS) return false;
        if (!lua_getlocal(L, &frame, SLOTS_MAX / SHALLOW_CALLS)) continue;
        lua_pop(L, 1);
        return false;
    }
    return true;
}

/* Only the count of slots decides, but counting is slow. The free space on Lua's stack depends on
 * the VM's history, but by less than SLOTS_SLACK. So that space gives the answer wherever it is far
 * enough from the limit. */
bool census_is_too_deep(lua_State *L, bool had_large_block)
{
    lua_Debug frame;
    if (lua_getstack(L, CALLS_MAX, &frame)) return true;
    if (!had_large_block || is_shallow(L)) return false;
    if (lua_checkstack(L, LUAI_MAXSTACK - SLOTS_MAX + SLOTS_SLACK)) return false;
    return !lua_checkstack(L, LUAI_MAXSTACK - SLOTS_MAX - SLOTS_SLACK) ||
           count_slots(L) > SLOTS_MAX;
}
