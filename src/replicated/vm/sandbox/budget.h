/*
 * The budget of one command or query: the limits of its steps, its stack and its strings.
 *
 * Steps. Lua's count hook runs every STEPS_PER_TICK instructions; such a run is called a tick. A C
 * function that can work for long charges steps for each byte or element. The allocator charges for
 * every long string, because no instruction count reflects the bytes that `..` copies. Once the
 * budget is spent, every further instruction raises an error until the outermost call has ended, so
 * `pcall` cannot catch it.
 *
 * Memory. How much Lua has allocated differs between nodes: it depends on the garbage of earlier
 * calls, on caches, and on the seed of the string hashes. So it must not decide the outcome of a
 * command. Instead, everything that can allocate much is charged, and the step limit bounds memory:
 * a command allocates at most 80 bytes for each step (spec/system/replicated/vm/memory_spec.lua).
 * Code that allocates for a script must keep that true. A query is not replicated, so the allocator
 * simply limits it to `memory_max`, and to the memory that the system has free.
 *
 * Every node must stop a command at the same instruction. All code that charges follows these
 * rules, which spec/unit/replicated/vm/sandbox/determinism_spec.lua tests on VMs with different
 * histories:
 *
 * - Each command restarts the hook's count, so ticks fall on the same instructions.
 * - Short strings are free, because Lua may have interned them already. For a similar reason no
 *   long text goes through lua_pushstring, which has a cache.
 * - The order of a Lua table's keys differs between nodes. So a C function that walks a table
 *   charges for all of it, even if it fails halfway, and tests for its errors in a fixed order.
 *
 * Two things end a call without an outcome. The node may interrupt a call, because it runs too long
 * for the event loop or is no longer wanted; the VM's owner then rolls it back. And if the system
 * has no memory for a block outside a query, the VM never gets memory again (`exhausted`), and its
 * owner must stop the node.
 */
#ifndef MOONCLAVE_REPLICATED_VM_SANDBOX_BUDGET_H
#define MOONCLAVE_REPLICATED_VM_SANDBOX_BUDGET_H

#include "base/level.h"
#include "base/limits.h"

#include <lauxlib.h>
#include <lua.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>
#include <time.h>

#define STEPS_PER_TICK 1000
#define BYTES_PER_STEP 8 /* Copying or scanning this many bytes costs one step. */
/* Memory that no other charge covers costs one step for this many bytes. */
#define MEMORY_PER_STEP 64
#define RESULTS_MAX     100000 /* A C function may return this many values. */
#define WARNINGS_MAX    16     /* One call reports at most this many warnings. */

/* Why a call was ended. BUDGET_MEMORY: a query exceeds memory_max or the free memory. BUDGET_STATE:
 * a command adds more to the state than state_bytes_max allows. BUDGET_NOT_READY: an SQL index is
 * not ready, or an import has locked a table. BUDGET_VIOLATION: see violations.h. */
enum budget_stop {
    BUDGET_RUNS,
    BUDGET_VIOLATION,
    BUDGET_STEPS,
    BUDGET_STACK,
    BUDGET_MEMORY,
    BUDGET_BLOCK,
    BUDGET_STATE,
    BUDGET_NOT_READY,
    BUDGET_EXHAUSTED,
    BUDGET_INTERRUPTED
};

struct budget {
    lua_State *L;
    uint32_t level; /* The compatibility level (base/level.h), from before the first Lua value. */
    bool has_frozen_writes;          /* The running call has changed frozen values (frozen.c). */
    const struct frozen_set *frozen; /* null until the app has loaded (frozen.c) */
    const struct sandbox_handles *handles; /* null if scripts have no handles */
    uint64_t steps_max, block_max;
    /* The allocator rejects blocks once memory_used is this far above memory_before. It is 0, which
     * means no limit, except in queries. */
    uint64_t memory_max;
    const char *setting_prefix;  /* The name of the step limit's setting begins with this. */
    uint64_t commands;           /* The number of commands that have begun in this VM. */
    uint64_t metatables_command; /* The last command that has added to the set of metatables. */
    /* How many values were numbered while the app loaded, and in the running call (addresses.c). */
    uint64_t permanent_addresses, temporary_addresses, pure_addresses;
    bool has_scanned_tables; /* In the running call, next has scanned a large table (order.c). */
    int64_t steps_left;
    uint64_t share;      /* The limit of the innermost budget_begin_share, or 0. */
    unsigned stoppables; /* The number of running calls of moonclave._stoppable. */
    bool is_pure;        /* moonclave._pure is on. */
    /* moonclave._stop was called, and the innermost of those calls has not returned yet. */
    bool stopping;
    /* The instructions until the next tick, while the hook of the profiler or the debugger counts
     * them (fsm/calls/observer.c). Otherwise 0. */
    int until_tick;
    uint64_t charged; /* The steps that were charged since the last tick. */
    /* The instructions of overflow checks in this call, and those for which a tick was free. */
    uint64_t free_instructions, refunded;
    /* The call is interrupted once it has `worked` more than work_max steps. 0: never. */
    uint64_t worked, work_max;
    /* If work_max is set, the call is also interrupted after this much time. 0: no time limit. */
    uint64_t work_us_max;
    /* The time when the clock was first read in this call, and the value of `worked` when it was
     * last read. */
    uint64_t work_began_us, clock_read_at;
    /* The call is interrupted when another thread sets this. May be null. */
    const atomic_bool *interrupt;
    bool running;           /* A command has begun, and has not finished. */
    bool compiling;         /* Lua's compiler runs, and its strings are not charged. */
    uint64_t memory_used;   /* The bytes of all blocks of the VM, which differ between nodes. */
    uint64_t memory_before; /* The value of memory_used when the call began. */
    uint64_t memory_held;   /* Its value after the query's last collection near memory_max, or 0. */
    /* A query may grow to this memory_used, and fill a buffer of this size, before it asks the
     * system for free memory again. */
    uint64_t memory_checked, buffer_checked;
    bool lacks_free_memory; /* That is why the query was last denied memory. */
    bool had_large_block;   /* Lua's stack may have become large since the last full collection. */
    uint64_t collect_at;    /* From this memory_used on, a command begins with a full collection. */
    enum { PAUSE_POSSIBLE, PAUSE_ON, PAUSE_OVER } pause; /* of Lua's collector (budget.c) */
    enum budget_stop stop;
    char violation[256];   /* the message, while `stop` is BUDGET_VIOLATION */
    bool block_rejected;   /* The allocator has rejected a string above block_max. */
    bool exhausted;        /* The system has run out of memory. This is never reset. */
    uint64_t fail_in;      /* For tests: allocations fail from this one on; 0: none does. */
    uint64_t fail_call_in; /* For the simulator: the same, counted in calls of budget_begin. */
    /* The hashes of the warnings that the running call has reported (warnings.h). */
    uint64_t warnings[WARNINGS_MAX];
    unsigned warning_count;
    /* bytecode_load appends the names of required modules here. May be null. */
    struct buffer *required;
    /* The text of budget_blame, which is valid while `commands` equals cause_command. */
    char cause[256];
    uint64_t cause_command;
};

/* The VM's extra space has a pointer to its owner, whose first field is the budget. */
static inline struct budget *budget_of(lua_State *L)
{
    return *(struct budget **)lua_getextraspace(L);
}

/* Memory for a Lua state that is not replicated. Scripts get no more than `max`. While `limited` is
 * false the host itself allocates, which succeeds or stops the node. */
struct heap {
    size_t used, max;
    bool limited;
};
void *heap_allocate(void *heap, void *block, size_t old_size, size_t size); /* a lua_Alloc */
/* Returns the time of a clock. No result may depend on it. */
uint64_t budget_clock_ns(clockid_t clock);

void *budget_allocate(void *budget, void *block, size_t old_size, size_t size); /* a lua_Alloc */
/* Initializes the budget without limits and at the newest level, and returns a new Lua state that
 * uses it. The caller closes the state. */
lua_State *budget_new_state(struct budget *budget);
void budget_begin(struct budget *budget); /* Begins a command, with the full budget. */
/* Restarts the count for work_max. One call of the machine may run many commands. */
void budget_begin_work(struct budget *budget);
/* Frees the garbage of a large command. budget_begin does that, too. */
void budget_collect(struct budget *budget);
/* Ends a pause of Lua's collector with a collection, and rules out a pause for the rest of the
 * running call. Call it if garbage holds on to memory outside the VM. */
void budget_keep_collecting(struct budget *budget);
/* Begins or ends such a pause, as each tick does. No tick happens within a C function, so call it
 * before one builds a value of about `expected_bytes`. */
void budget_pace_collector(struct budget *budget, uint64_t expected_bytes);
/* Limits a part of a command to `steps`, if more are left. Call budget_end_share after the
 * part's protected call, and before budget_rethrow. If the part has run out of steps or stack, it
 * has used its share, and the command continues. */
struct budget_share {
    int64_t withheld;
    uint64_t outer;
};
struct budget_share budget_begin_share(struct budget *budget, int64_t steps);
void budget_end_share(struct budget *budget, struct budget_share share);
/* Ends a command whose outermost call has returned `status`: completes `stop`, and removes the
 * hook. */
void budget_finish(struct budget *budget, int status);
void budget_interrupt(struct budget *budget);     /* Makes the next instruction tick. */
void budget_tick(lua_State *L, lua_Debug *where); /* The hook. Raises if the budget is spent. */

/* These two take steps from the budget, and raise when too few are left. */
void budget_charge(lua_State *L, uint64_t steps);
void budget_charge_bytes(lua_State *L, uint64_t bytes);
/* Call it before `size` bytes are added to a text: charges them, and raises if the text would
 * exceed block_max. */
void budget_charge_text(lua_State *L, const luaL_Buffer *text, size_t size);
/* Announces work in C that is charged later or never. Raises if that many steps would interrupt the
 * call, so that long work never begins on the event loop. */
void budget_expect(lua_State *L, uint64_t steps);
/* Announces `bytes` of memory outside of Lua. Raises in a query if that much is not free. */
void budget_expect_memory(lua_State *L, size_t bytes);
/* The same for a result that will grow to `size`. Returns the size to which it may grow before the
 * next call, which is at most block_max. */
size_t budget_expect_result(lua_State *L, size_t size);
/* Returns the steps that a walk in C may take before it must call budget_expect. */
uint64_t budget_steps_available(const struct budget *budget);
/* Takes steps without raising an error. Returns false, and takes nothing, if too few are left. */
bool budget_take(struct budget *budget, uint64_t steps);
/* Call it during a long operation in C, which began when steps_left was `steps_before`. Once the
 * operation has taken a tenth of the limit, the formatted text becomes part of the error that is
 * raised if the steps run out. The first such text of a command counts. */
void budget_blame(struct budget *budget, int64_t steps_before, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Ends the command: raises now and in every further instruction. */
int budget_end(lua_State *L, enum budget_stop why);
/* Lets the script continue after a protected call has ended with BUDGET_NOT_READY or
 * BUDGET_VIOLATION. May raise, because it charges for the instructions since the last tick. */
void budget_resume(lua_State *L);
/* Call it after every protected call. It raises again the errors that a script must not catch: a
 * spent budget, a violation, and moonclave._stop. */
void budget_rethrow(lua_State *L, int status);

#endif
