/* Steps and memory of one command. See budget.h. */
#include "replicated/vm/sandbox/budget.h"

#include "base/memory.h"
#include "replicated/vm/lines.h"
#include "replicated/vm/sandbox/write_guards/stack.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>

/* Lua collects young objects after the heap has grown by this percentage. */
#define YOUNG_PERCENT 10
#define KEPT_PERCENT  12 /* A larger growth shows that such a collection has freed little. */
/* The collector pauses while a call's growth of the heap is between these two. */
#define PAUSE_BYTES_MIN (64u << 10)
#define PAUSE_BYTES_MAX (2u << 20)
#define COLLECT_BYTES   262144 /* Less memory is not worth a full collection. */
#define CHARGED_MAX     16384  /* after this many charged steps, the next instruction ticks */
/* Lua interns short strings, so whether one is allocated depends on earlier calls. No short string
 * has a larger block than this. */
#define SHORT_STRING_BYTES 96
#define COLLECTED_PER_STEP 64 /* A full collection costs a query one step for this many bytes. */

void *heap_allocate(void *context, void *block, size_t old_size, size_t size)
{
    struct heap *heap = context;
    /* Without a block, old_size is the type of the new value. */
    size_t before = block ? old_size : 0;
    if (size == 0) {
        block_free(block, before);
        heap->used -= before;
        return NULL;
    }
    if (heap->limited && size > before && heap->used + (size - before) > heap->max) return NULL;
    heap->used += size - before;
    return block_resize(block, size);
}

uint64_t budget_clock_ns(clockid_t clock)
{
    struct timespec now;
    clock_gettime(clock, &now);
    return (uint64_t)now.tv_sec * 1000000000 + (uint64_t)now.tv_nsec;
}

/* Makes a full collection, and returns the bytes that it has freed. The collector is generational,
 * so that it frees garbage while that is still in the processor's cache. But in that mode Lua never
 * shrinks a stack, so this function leaves the mode until the next command. */
static uint64_t collect(struct budget *budget)
{
    uint64_t before = budget->memory_used;
    budget->collect_at = 0;
    lua_gc(budget->L, LUA_GCINC, 0, 0, 0);
    lua_gc(budget->L, LUA_GCCOLLECT);
    return budget->memory_used < before ? before - budget->memory_used : 0;
}

/* Frees the garbage of a large command, and returns to the generational mode. */
static void collect_all(struct budget *budget)
{
    while (budget->memory_used > COLLECT_BYTES && collect(budget) > COLLECT_BYTES)
        continue;
    lua_gc(budget->L, LUA_GCGEN, YOUNG_PERCENT, 0);
    budget->had_large_block = false;
    budget->collect_at = 2 * budget->memory_used + COLLECT_BYTES;
}

/* ---- pausing the collector ----
 *
 * An object that survives two collections becomes old, and only a traversal of the whole app can
 * free it. So a call that builds a large result would cause such a traversal each time. Instead,
 * the collector pauses once in a call that keeps what it allocates, and one collection of young
 * objects frees the result after the call. Calls that only make garbage never pause it, because
 * they gain from reusing blocks that are in the processor's cache. */

void budget_keep_collecting(struct budget *budget)
{
    if (budget->pause == PAUSE_ON) {
        lua_gc(budget->L, LUA_GCRESTART);
        lua_gc(budget->L, LUA_GCSTEP, 0); /* In this mode, a step collects all young objects. */
    }
    budget->pause = PAUSE_OVER;
}

/* A pause must not bring a query near its memory limit, so a low limit ends it earlier. */
void budget_pace_collector(struct budget *budget, uint64_t expected_bytes)
{
    const uint64_t used = budget->memory_used + expected_bytes;
    if (budget->pause == PAUSE_OVER || used <= budget->memory_before) return;
    const uint64_t growth = used - budget->memory_before;

    if (growth > PAUSE_BYTES_MAX || (budget->memory_max > 0 && growth > budget->memory_max / 16)) {
        budget_keep_collecting(budget);
    } else if (budget->pause == PAUSE_POSSIBLE && growth > PAUSE_BYTES_MIN &&
               growth > budget->memory_before * KEPT_PERCENT / 100) {
        lua_gc(budget->L, LUA_GCSTOP);
        budget->pause = PAUSE_ON;
    }
}

/* ---- ticks ---- */

static __attribute__((noinline)) bool is_overdue(struct budget *budget)
{
    if (budget->work_us_max == 0) return false;
    uint64_t now_us = budget_clock_ns(CLOCK_MONOTONIC) / 1000;
    if (budget->clock_read_at == 0) budget->work_began_us = now_us;
    budget->clock_read_at = budget->worked;
    return now_us - budget->work_began_us > budget->work_us_max;
}

/* Counts work that takes time on this node, and returns whether the call must be interrupted. Reads
 * the clock once for a tick's worth of steps, so a short call never does. */
static inline bool must_interrupt(struct budget *budget, uint64_t steps)
{
    budget->worked += steps;
    bool is_due = budget->worked - budget->clock_read_at >= STEPS_PER_TICK;
    if (budget->work_max > 0)
        return budget->worked > budget->work_max || (is_due && is_overdue(budget));
    return budget->interrupt && atomic_load_explicit(budget->interrupt, memory_order_relaxed);
}

/* Keeps garbage from counting against a query's memory. Lua collects when one of its own blocks is
 * rejected, but not when a luaL_Buffer cannot grow. And garbage would make `health` warn of a limit
 * that is not near. So from the level of that warning on, the query collects whenever it has grown
 * by a sixteenth of its limit. */
static void collect_near_limit(struct budget *budget)
{
    const uint64_t near = budget->memory_before + budget->memory_max * LIMIT_WARN_PERCENT / 100;
    if (budget->memory_used < near ||
        budget->memory_used < budget->memory_held + budget->memory_max / 16)
        return;
    collect(budget);
    budget->memory_held = budget->memory_used;
    budget->steps_left -= (int64_t)(budget->memory_used / COLLECTED_PER_STEP);
}

/* Takes the steps of one tick, and returns the reason why the command must end, or BUDGET_RUNS. */
static enum budget_stop check_limits(lua_State *L, struct budget *budget)
{
    if (budget->refunded < budget->free_instructions)
        budget->refunded += STEPS_PER_TICK;
    else
        budget->steps_left -= STEPS_PER_TICK;
    budget->charged = 0;
    if (budget->steps_left < 0) return BUDGET_STEPS;
    if (must_interrupt(budget, STEPS_PER_TICK)) return BUDGET_INTERRUPTED;
    budget_pace_collector(budget, 0);
    /* The check may enlarge the stack, and would mistake a rejected block for an overflow. */
    const uint64_t memory_max = budget->memory_max;
    if (memory_max > 0) collect_near_limit(budget);
    budget->memory_max = 0;
    const bool is_too_deep = stack_is_too_deep(L, budget->had_large_block);
    budget->memory_max = memory_max;
    return is_too_deep ? BUDGET_STACK : BUDGET_RUNS;
}

static bool has_cause(const struct budget *budget)
{
    return budget->cause_command != 0 && budget->cause_command == budget->commands;
}

/* Raises the error of a spent budget, whose position is on top. The texts here are for the steps
 * and the stack; the VM's owner replaces them for other reasons. */
static int raise_spent(lua_State *L, const struct budget *budget)
{
    if (budget->stop == BUDGET_STACK)
        lua_pushfstring(
            L, "stack overflow: more than %d nested calls, or %d values in their variables",
            CALLS_MAX, SLOTS_MAX);
    else if (has_cause(budget) && budget->share > 0)
        lua_pushfstring(L, "more than %I steps: is there too much data? Note that %s",
                        (LUAI_UACINT)budget->share, budget->cause);
    else if (has_cause(budget))
        lua_pushfstring(L, "more than %I steps (%s_steps_max): %s", (LUAI_UACINT)budget->steps_max,
                        budget->setting_prefix, budget->cause);
    else if (budget->share > 0)
        lua_pushfstring(L, "more than %I steps: is there an endless loop?",
                        (LUAI_UACINT)budget->share);
    else
        lua_pushfstring(L, "more than %I steps (%s_steps_max)", (LUAI_UACINT)budget->steps_max,
                        budget->setting_prefix);

    lua_concat(L, 2);
    return lua_error(L);
}

static void tick_after(lua_State *L, struct budget *budget, int instructions)
{
    if (budget->until_tick > 0)
        budget->until_tick = instructions;
    else
        lua_sethook(L, budget_tick, lines_hook_mask, instructions);
}

void budget_tick(lua_State *L, lua_Debug *where)
{
    if (where->event == LUA_HOOKLINE) {
        lines_report(L, where);
        return;
    }
    struct budget *budget = budget_of(L);
    if (budget->stop == BUDGET_RUNS) budget->stop = check_limits(L, budget);
    if (budget->stop == BUDGET_RUNS) {
        if (lua_gethookcount(L) != STEPS_PER_TICK) tick_after(L, budget, STEPS_PER_TICK);
        return;
    }
    tick_after(L, budget, 1);
    lua_getinfo(L, "Sl", where);
    lua_pushfstring(L, where->currentline < 0 ? "" : "%s:%d: ", where->short_src,
                    where->currentline);
    raise_spent(L, budget);
}

void budget_interrupt(struct budget *budget)
{
    tick_after(budget->L, budget, 1);
}

/* Takes steps. After many charged steps the next instruction ticks, because that work may have put
 * many values on the stack. */
static void spend(struct budget *budget, uint64_t steps)
{
    bool was_below = budget->charged < CHARGED_MAX;
    budget->steps_left -= (int64_t)steps;
    budget->charged += steps;
    bool interrupted = must_interrupt(budget, steps);
    if (interrupted) budget->stop = BUDGET_INTERRUPTED;
    if (interrupted || (was_below && budget->charged >= CHARGED_MAX) || budget->steps_left < 0)
        budget_interrupt(budget);
}

/* ---- the allocator ---- */

/* Returns true if a query may take this much more memory. */
static bool query_may_grow(struct budget *budget, size_t growth)
{
    const uint64_t used = budget->memory_used + growth;
    if (used > budget->memory_before + budget->memory_max) {
        budget->lacks_free_memory = false;
        return false;
    }
    if (used <= budget->memory_checked) return true;
    const uint64_t held = budget->memory_checked - budget->memory_before;
    budget->lacks_free_memory = !memory_is_available(growth, held);
    if (!budget->lacks_free_memory) budget->memory_checked = used + MEMORY_CHECK_BYTES;
    return !budget->lacks_free_memory;
}

/* Lua now collects all garbage and tries again, which a query could cause endlessly. */
static void *deny_query(struct budget *budget)
{
    spend(budget, budget->memory_used / COLLECTED_PER_STEP);
    return NULL;
}

static __attribute__((noinline)) void *resize(struct budget *budget, void *block, size_t old_size,
                                              size_t size)
{
    /* Without a block, old_size is the type of the new value. */
    size_t before = block ? old_size : 0;
    bool is_string = !block && old_size == LUA_TSTRING;
    if (is_string && size > budget->block_max) {
        budget->block_rejected = true;
        return NULL;
    }

    const bool grows_query = budget->memory_max > 0 && size > before && budget->running;
    if (grows_query && !query_may_grow(budget, size - before)) return deny_query(budget);

    const bool fails = size > before && (budget->exhausted || budget->fail_in == 1);
    if (size > before && budget->fail_in > 1) budget->fail_in--;
    void *resized = fails ? NULL : block_try_resize(block, size);
    if (!resized && grows_query) {
        budget->lacks_free_memory = true;
        return deny_query(budget);
    }
    if (!resized) {
        budget->exhausted = true;
        if (size > before) return NULL;
        resized = block; /* Lua relies on shrinking to succeed. */
    }

    budget->memory_used = budget->memory_used - before + size;
    if (!is_string && size >= LARGE_BYTES) budget->had_large_block = true;
    if (is_string && size > SHORT_STRING_BYTES && budget->L && !budget->compiling)
        spend(budget, size / BYTES_PER_STEP);
    return resized;
}

/* Most calls only free a block. Resizing is a separate function, so that those calls stay cheap. */
void *budget_allocate(void *context, void *block, size_t old_size, size_t size)
{
    struct budget *budget = context;
    if (size > 0) return resize(budget, block, old_size, size);
    if (!block) return NULL;
    budget->memory_used -= old_size;
    block_free(block, old_size);
    return NULL;
}

lua_State *budget_new_state(struct budget *budget)
{
    *budget = (struct budget){.level = level_newest(),
                              .setting_prefix = "command",
                              .steps_left = INT64_MAX,
                              .block_max = SIZE_MAX};
    budget->L = lua_newstate(budget_allocate, budget);
    assert(budget->L);
    *(struct budget **)lua_getextraspace(budget->L) = budget;
    return budget->L;
}

/* ---- a command ---- */

/* Returns why a call has ended with LUA_ERRMEM. A script can also cause that status itself, with
 * error("not enough memory", 0), which is an ordinary error in a command. */
static enum budget_stop memory_stop(const struct budget *budget)
{
    if (budget->exhausted) return BUDGET_EXHAUSTED;
    if (budget->block_rejected) return BUDGET_BLOCK;
    return budget->memory_max > 0 ? BUDGET_MEMORY : BUDGET_RUNS;
}

void budget_begin_work(struct budget *budget)
{
    budget->worked = budget->clock_read_at = 0;
}

/* Garbage that exists when a query begins counts in memory_before. Once it is freed, the query
 * could hold that much more than its limit, and its peak would be reported too low. So a query
 * begins with at most a sixteenth of its limit allocated since collect_all. */
static bool has_too_much_garbage(const struct budget *budget)
{
    if (budget->memory_max == 0 || budget->collect_at == 0) return false;
    const uint64_t collected_size = (budget->collect_at - COLLECT_BYTES) / 2;
    return budget->memory_used > collected_size + budget->memory_max / 16;
}

void budget_collect(struct budget *budget)
{
    if (budget->pause == PAUSE_ON) budget_keep_collecting(budget);
    if (has_too_much_garbage(budget)) collect(budget);
    if (budget->memory_used >= budget->collect_at) collect_all(budget);
}

/* Setting the hook also restarts Lua's count, so the ticks do not depend on the command before. */
void budget_begin(struct budget *budget)
{
    budget_collect(budget);
    if (budget->fail_call_in > 0 && --budget->fail_call_in == 0) budget->exhausted = true;
    budget->running = true;
    budget->commands++;
    budget->steps_left = (int64_t)budget->steps_max;
    budget->charged = budget->memory_held = budget->free_instructions = budget->refunded = 0;
    budget->memory_before = budget->memory_used;
    budget->memory_checked = budget->memory_used + MEMORY_CHECK_BYTES;
    budget->buffer_checked = MEMORY_CHECK_BYTES;
    budget->pause = PAUSE_POSSIBLE;
    budget->warning_count = 0;
    budget->stop = BUDGET_RUNS;
    budget->block_rejected = budget->compiling = budget->lacks_free_memory = false;
    lua_sethook(budget->L, budget_tick, lines_hook_mask, STEPS_PER_TICK);
}

struct budget_share budget_begin_share(struct budget *budget, int64_t steps)
{
    if (budget->steps_left <= steps) return (struct budget_share){0, budget->share};
    const struct budget_share share = {budget->steps_left - steps, budget->share};
    budget->steps_left = steps;
    budget->share = (uint64_t)steps;
    budget->cause_command = 0;
    return share;
}

/* A part that has run out costs its whole share. It may have stopped in a walk over a Lua table,
 * whose order differs between nodes, so the steps that it has really taken must not count. */
void budget_end_share(struct budget *budget, struct budget_share share)
{
    if (share.withheld > 0 && (budget->stop == BUDGET_STEPS || budget->stop == BUDGET_STACK)) {
        budget->stop = BUDGET_RUNS;
        budget->steps_left = 0;
        budget->charged = 0;
        budget->refunded = budget->free_instructions;
        tick_after(budget->L, budget, STEPS_PER_TICK);
    }
    if (share.withheld > 0) budget->cause_command = 0;
    budget->steps_left += share.withheld;
    budget->share = share.outer;
}

void budget_finish(struct budget *budget, int status)
{
    if (budget->exhausted || (status == LUA_ERRMEM && budget->stop == BUDGET_RUNS))
        budget->stop = memory_stop(budget);
    lua_sethook(budget->L, NULL, 0, 0);
    budget->running = false;
}

void budget_charge(lua_State *L, uint64_t steps)
{
    if (!budget_take(budget_of(L), steps)) budget_end(L, BUDGET_STEPS);
}

void budget_charge_bytes(lua_State *L, uint64_t bytes)
{
    budget_charge(L, bytes / BYTES_PER_STEP);
}

void budget_charge_text(lua_State *L, const luaL_Buffer *text, size_t size)
{
    if (luaL_bufflen(text) + size > budget_of(L)->block_max) budget_end(L, BUDGET_BLOCK);
    budget_charge_bytes(L, size);
}

void budget_expect(lua_State *L, uint64_t steps)
{
    if (!must_interrupt(budget_of(L), steps)) return;
    budget_of(L)->stop = BUDGET_INTERRUPTED;
    budget_end(L, BUDGET_INTERRUPTED);
}

void budget_expect_memory(lua_State *L, size_t bytes)
{
    struct budget *budget = budget_of(L);
    if (budget->memory_max == 0 || bytes < MEMORY_CHECK_BYTES || memory_is_available(bytes, 0))
        return;
    budget->lacks_free_memory = true;
    budget_end(L, BUDGET_MEMORY);
}

/* The steps are large, because a table of the state is encoded again after each one. */
size_t budget_expect_result(lua_State *L, size_t size)
{
    struct budget *budget = budget_of(L);
    if (budget->memory_max == 0) return budget->block_max;
    if (size > budget->buffer_checked) {
        const size_t next = budget->buffer_checked = 2 * size + 6 * MEMORY_CHECK_BYTES;
        budget_expect_memory(L, next < budget->block_max ? next : budget->block_max);
    }
    return budget->buffer_checked < budget->block_max ? budget->buffer_checked : budget->block_max;
}

uint64_t budget_steps_available(const struct budget *budget)
{
    uint64_t steps = budget->steps_left > 0 ? (uint64_t)budget->steps_left : 0;
    uint64_t work = budget->worked < budget->work_max ? budget->work_max - budget->worked : 0;
    return budget->work_max > 0 && work < steps ? work : steps;
}

bool budget_take(struct budget *budget, uint64_t steps)
{
    if (budget->steps_left < 0 || steps > (uint64_t)budget->steps_left) return false;
    spend(budget, steps);
    return budget->stop != BUDGET_INTERRUPTED;
}

void budget_blame(struct budget *budget, int64_t steps_before, const char *format, ...)
{
    const uint64_t limit = budget->share > 0 ? budget->share : budget->steps_max;
    if (has_cause(budget) || steps_before - budget->steps_left < (int64_t)(limit / 10)) return;
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(budget->cause, sizeof budget->cause, format, arguments);
    va_end(arguments);
    budget->cause_command = budget->commands;
}

int budget_end(lua_State *L, enum budget_stop why)
{
    struct budget *budget = budget_of(L);
    if (budget->stop == BUDGET_RUNS) budget->stop = why;
    tick_after(L, budget, 1);
    luaL_where(L, 1);
    return raise_spent(L, budget);
}

void budget_resume(lua_State *L)
{
    struct budget *budget = budget_of(L);
    assert(budget->stop == BUDGET_NOT_READY || budget->stop == BUDGET_VIOLATION);
    budget->stop = BUDGET_RUNS;
    tick_after(L, budget, STEPS_PER_TICK);
    budget_charge(L, STEPS_PER_TICK);
}

void budget_rethrow(lua_State *L, int status)
{
    struct budget *budget = budget_of(L);
    if (status == LUA_ERRMEM && budget->stop == BUDGET_RUNS) {
        budget->stop = memory_stop(budget);
        tick_after(L, budget, 1);
    }
    if (budget->stop != BUDGET_RUNS || (budget->stopping && status != LUA_OK)) lua_error(L);
}
