/* Steps and memory of one command. See budget.h. */
#include "script/budget.h"

#include "base/memory.h"

#include <lauxlib.h>
#include <time.h>

#define BETWEEN_TICKS 2 /* times memory_max may be in use between two ticks */
#define SCRIPT_PARTS  5
#define YOUNG_PERCENT 10     /* of growth between two collections */
#define TIDY_BYTES    262144 /* less is not worth a full collection */
#define STRINGS_AT_FIRST 128 /* entries in the table of all short strings of a new VM, in every Lua 5.4 */
#define SHORT_STRING_BYTES \
    96 /* the block of a string that Lua may share: whether it is allocated depends on the past */

/* AddressSanitizer must see every block with its own size, and every free. */
#if defined(__has_feature)
#define SANITIZED __has_feature(address_sanitizer)
#elif defined(__SANITIZE_ADDRESS__)
#define SANITIZED 1
#else
#define SANITIZED 0
#endif
#define SPARE_BYTES_MAX 4194304 /* a collection frees about as much as the loaded app takes */

void *heap_allocate(void *context, void *block, size_t old_size, size_t size)
{
    struct heap *heap = context;
    size_t before = block ? old_size : 0; /* without a block, old_size is a type */
    if (size == 0) {
        memory_free(block);
        heap->used -= before;
        return NULL;
    }
    if (heap->limited && size > before && heap->used + (size - before) > heap->max) return NULL;
    heap->used += size - before;
    return memory_resize(block, 1, size);
}

uint64_t budget_cpu_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    return (uint64_t)now.tv_sec * 1000000000 + (uint64_t)now.tv_nsec;
}

/* The table of all short strings is the first block of its size that a new VM requests. Keeps track of where it is. */
static void note_strings(struct budget *budget, const void *block, void *grown, size_t size)
{
    bool first = !budget->L && !budget->strings && !block && size == STRINGS_AT_FIRST * sizeof(void *);
    if (first || (block && block == budget->strings)) budget->strings = grown;
}

/* false: the system has no memory, or a test says so. */
static bool has_memory(struct budget *budget, size_t before, size_t size)
{
    if (size <= before) return true;
    if (budget->fail_in > 0 && --budget->fail_in == 0) budget->exhausted = true;
    return !budget->exhausted;
}

/* The table of all short strings may be larger than block_max. If it were refused, Lua would go on, but ask again and
 * again, with a full collection each time; and its size depends on past garbage. memory_max holds for it too. */
static bool fits(struct budget *budget, const void *block, size_t before, size_t size)
{
    bool large = size > budget->block_max && !(block && block == budget->strings);
    bool room = (budget->memory_used - before + size) / BETWEEN_TICKS <= budget->memory_max;
    if (large || !room) budget->block_refused = large;
    return !large && room;
}

/* Returns the bytes that it has freed. Leaves the generational mode until the next command. */
static uint64_t collect(struct budget *budget)
{
    uint64_t before = budget->memory_used;
    budget->tidy_from = 0;
    lua_gc(budget->L, LUA_GCINC, 0, 0, 0);
    lua_gc(budget->L, LUA_GCCOLLECT);
    return budget->memory_used < before ? before - budget->memory_used : 0;
}

/* Frees what a large command has left. */
static void tidy(struct budget *budget)
{
    while (budget->memory_used > TIDY_BYTES && collect(budget) > TIDY_BYTES) continue;
    lua_gc(budget->L, LUA_GCGEN, YOUNG_PERCENT, 0);
    budget->tidy_from = 2 * budget->memory_used + TIDY_BYTES;
}

/* Memory in use includes everything reachable, so if this is true on one node, it is true on every node. Nodes may
 * differ in whether they have to collect first, but not in the answer.
 *
 * A collection frees only half of the call frames, and of the table of short strings, that earlier commands have left.
 * So it is repeated while the other half could be enough. */
static bool is_full(struct budget *budget)
{
    for (uint64_t freed = UINT64_MAX; budget->memory_used > budget->memory_max;) {
        if (freed < budget->memory_used - budget->memory_max) return true;
        freed = collect(budget);
    }
    return false;
}

/* The error's position is on top. */
static int raise_spent(lua_State *L, const struct budget *budget)
{
    lua_pushfstring(L, "more than %I steps (%s%s_steps_max): is there an endless loop?",
                    (LUAI_UACINT)(budget->steps_max / (budget->in_script ? SCRIPT_PARTS : 1)),
                    budget->in_script ? "a fifth of " : "", budget->whose);
    lua_concat(L, 2);
    return lua_error(L);
}

/* false: the command ends. */
static bool take_tick(struct budget *budget, int64_t steps)
{
    if (budget->stop != BUDGET_RUNS) return false;
    budget->steps_left -= steps;
    budget->slice_left -= steps;
    if (budget->steps_left < 0)
        budget->stop = BUDGET_STEPS;
    else if (is_full(budget))
        budget->stop = BUDGET_MEMORY;
    return budget->stop == BUDGET_RUNS;
}

static bool slice_ends(lua_State *L, const struct budget *budget)
{
    return budget->sliced && budget->slice_left <= 0 && lua_isyieldable(L);
}

static void tick(lua_State *L, lua_Debug *where)
{
    struct budget *budget = budget_of(L);
    if (take_tick(budget, STEPS_PER_TICK)) {
        if (slice_ends(L, budget)) lua_yield(L, 0);
        return;
    }
    lua_sethook(L, tick, LUA_MASKCOUNT, 1);
    lua_getinfo(L, "Sl", where);
    lua_pushfstring(L, "%s:%d: ", where->short_src, where->currentline);
    raise_spent(L, budget);
}

/* (0, what is left in the counter: at most 0) */
int budget_tick(lua_State *L)
{
    struct budget *budget = budget_of(L);
    if (!take_tick(budget, STEPS_PER_TICK - lua_tointeger(L, 2))) return budget_end(L, budget->stop);
    return slice_ends(L, budget) ? lua_yield(L, 0) : 0;
}

void budget_interrupt(struct budget *budget)
{
    lua_sethook(budget->L, tick, LUA_MASKCOUNT, 1);
}

/* ---- blocks: a command needs about the same ones as the command before it ---- */

static size_t list_of(size_t size)
{
    return SANITIZED ? SPARE_LISTS : (size + 7) / 16;
}

/* These are the sizes that glibc's malloc rounds up to. */
static size_t room_of(size_t list)
{
    return list * 16 + 8;
}

static void *take_spare(struct budget *budget, size_t list)
{
    void **block = budget->spare[list];
    budget->spare[list] = *block;
    budget->spare_bytes -= room_of(list);
    return block;
}

/* Frees all spare blocks, too, when they reach their limit (they may have sizes that no command needs any more), and
 * with the last block of the VM. */
__attribute__((noinline)) static void *free_block(struct budget *budget, void *block)
{
    memory_free(block);
    if (budget->memory_used > 0 && budget->spare_bytes < SPARE_BYTES_MAX) return NULL;
    for (size_t list = 0; list < SPARE_LISTS; list++) {
        while (budget->spare[list]) memory_free(take_spare(budget, list));
    }
    return NULL;
}

static void *release(struct budget *budget, void **block, size_t size)
{
    size_t list = list_of(size);
    budget->memory_used -= size;
    if (list >= SPARE_LISTS || budget->spare_bytes >= SPARE_BYTES_MAX || budget->memory_used == 0)
        return free_block(budget, block);
    *block = budget->spare[list];
    budget->spare[list] = block;
    budget->spare_bytes += room_of(list);
    return NULL;
}

static void *resize(struct budget *budget, void *block, size_t size)
{
    size_t list = list_of(size);
    if (list >= SPARE_LISTS) return memory_try_resize(block, size);
    return !block && budget->spare[list] ? take_spare(budget, list) : memory_try_resize(block, room_of(list));
}

__attribute__((noinline)) static void *allocate(struct budget *budget, void *block, size_t old_size, size_t size)
{
    size_t before = block ? old_size : 0;
    if (size > before && !fits(budget, block, before, size)) return NULL;
    void *grown = has_memory(budget, before, size) ? resize(budget, block, size) : NULL;
    if (!grown) {
        budget->exhausted = true;
        if (size > before) return NULL;
        grown = block; /* Lua relies on shrinking to succeed */
    }
    budget->memory_used = budget->memory_used - before + size;
    note_strings(budget, block, grown, size);
    if (!block && old_size == LUA_TSTRING && size > SHORT_STRING_BYTES) {
        budget->steps_left -= (int64_t)(size / BYTES_PER_STEP);
        if (budget->steps_left < 0 && budget->L) budget_interrupt(budget);
    }
    return grown;
}

/* Most blocks are new, too small to be charged, and far from all limits. They need no further call. */
void *budget_allocate(void *context, void *block, size_t old_size, size_t size)
{
    struct budget *budget = context;
    if (size == 0) return block ? release(budget, block, old_size) : NULL;
    size_t list = list_of(size);
    bool spare = !block && size <= SHORT_STRING_BYTES && list < SPARE_LISTS && budget->spare[list];
    if (!spare || budget->memory_used + size > budget->memory_max || budget->fail_in > 0 || budget->exhausted)
        return allocate(budget, block, old_size, size);
    budget->memory_used += size;
    return take_spare(budget, list);
}

/* ---- a command ---- */

enum budget_stop budget_memory_stop(const struct budget *budget)
{
    if (budget->exhausted) return BUDGET_EXHAUSTED;
    return budget->block_refused ? BUDGET_BLOCK : BUDGET_MEMORY;
}

static void fill_counter(const struct budget *budget)
{
    lua_rawgeti(budget->L, LUA_REGISTRYINDEX, budget->counter);
    lua_pushinteger(budget->L, STEPS_PER_TICK);
    lua_setupvalue(budget->L, -2, 1);
    lua_pop(budget->L, 1);
}

void budget_set_event(lua_State *L)
{
    lua_pushcfunction(L, budget_tick);
    lua_setfield(L, -2, "__eq");
}

void budget_open_counter(lua_State *L)
{
    struct budget *budget = budget_of(L);
    lua_pushinteger(L, 0);
    lua_getmetatable(L, -1);
    budget_set_event(L);
    lua_pop(L, 2);
    if (luaL_loadstring(L, "") != LUA_OK) lua_error(L);
    budget->counter = luaL_ref(L, LUA_REGISTRYINDEX);
    fill_counter(budget);
    budget_pause(budget);
}

void budget_begin(struct budget *budget)
{
    if (budget->memory_used >= budget->tidy_from) tidy(budget);
    budget->steps_left = (int64_t)budget->steps_max;
    budget->stop = BUDGET_RUNS;
    budget->block_refused = false;
    if (budget_counts(budget))
        fill_counter(budget);
    else
        lua_sethook(budget->L, tick, LUA_MASKCOUNT, STEPS_PER_TICK);
}

void budget_slice(struct budget *budget, uint64_t steps)
{
    budget->sliced = true;
    budget->slice_left = steps < INT64_MAX ? (int64_t)steps : INT64_MAX;
}

int64_t budget_begin_script(struct budget *budget)
{
    int64_t withheld = budget->steps_left - (int64_t)(budget->steps_max / SCRIPT_PARTS);
    budget->in_script = withheld > 0;
    if (withheld <= 0) return 0;
    budget->steps_left -= withheld;
    return withheld;
}

void budget_end_script(struct budget *budget, int64_t withheld)
{
    budget->steps_left += withheld;
    budget->in_script = false;
}

void budget_pause(struct budget *budget)
{
    lua_sethook(budget->L, NULL, 0, 0);
}

void budget_charge(lua_State *L, uint64_t steps)
{
    if (!budget_take(budget_of(L), steps)) budget_end(L, BUDGET_STEPS);
}

void budget_charge_bytes(lua_State *L, uint64_t bytes)
{
    budget_charge(L, bytes / BYTES_PER_STEP);
}

bool budget_take(struct budget *budget, uint64_t steps)
{
    if (budget->steps_left < 0 || steps > (uint64_t)budget->steps_left) return false;
    budget->steps_left -= (int64_t)steps;
    return true;
}

int budget_end(lua_State *L, enum budget_stop why)
{
    struct budget *budget = budget_of(L);
    if (budget->stop == BUDGET_RUNS) budget->stop = why;
    lua_sethook(L, tick, LUA_MASKCOUNT, 1);
    luaL_where(L, 1);
    return raise_spent(L, budget);
}

void budget_rethrow(lua_State *L, int status)
{
    struct budget *budget = budget_of(L);
    if (status == LUA_ERRMEM && budget->stop == BUDGET_RUNS) {
        budget->stop = budget_memory_stop(budget);
        lua_sethook(L, tick, LUA_MASKCOUNT, 1);
    }
    if (budget->stop != BUDGET_RUNS) lua_error(L);
}
