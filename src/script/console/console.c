/* One evaluation in the console, from its text to the bytes of its result. See console.h. */
#include "script/console/console.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "script/library.h"
#include "script/ranges.h"
#include "script/sandbox/sandbox.h"
#include "script/tree.h"
#include "script/values.h"

#include <lauxlib.h>
#include <lualib.h>
#include <string.h>
#include <time.h>

#define HOOK_EVENTS (LUA_MASKCOUNT | LUA_MASKCALL)
/* The hook runs often, because one instruction can copy or compare megabytes. */
#define HOOK_STEPS     8
#define CHECK_NS       UINT64_C(50000)    /* The budget is checked at this interval. */
#define STUCK_NS       UINT64_C(20000000) /* An evaluation may run so long where it cannot yield. */
#define OUTPUT_MAX     (64 * 1024)
#define NANOSECONDS_MS UINT64_C(1000000)
#define CALLS_MAX      2000
#define HANDLE         "moonclave.state"

struct console {
    struct budget budget; /* must be the first field, for budget_of */
    struct console_ports ports;
    lua_State *L;
    lua_State *thread; /* the evaluation; null: none runs */
    int reference;     /* to the thread, in the registry */
    bool paused;       /* it yielded because its slice was over */
    bool cancelled, exhausted;
    uint64_t slice_began_ns, slice_ns, spent_ns;
    /* The processor time since which it should have yielded but could not; 0: none. */
    uint64_t overdue_ns;
    uint64_t checked_ns;  /* The monotonic time of the last check. */
    struct heap heap;     /* limited while scripts run */
    struct buffer output; /* printed */
    bool output_cut;
    struct buffer scratch; /* A temporary buffer, which a Lua error cannot leak. */
};

static struct console *console_of(lua_State *L)
{
    return *(struct console **)lua_getextraspace(L);
}

/* ---- budgets ---- */

/* Reading the processor time takes a system call, so the cheaper monotonic clock decides when to do
 * that. */
static bool is_check_due(struct console *console)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    uint64_t now_ns = (uint64_t)now.tv_sec * 1000000000 + (uint64_t)now.tv_nsec;
    if (now_ns - console->checked_ns < CHECK_NS) return false;
    console->checked_ns = now_ns;
    return true;
}

static void check_budget(lua_State *L, lua_Debug *where);

static void raise_stuck(lua_State *L)
{
    lua_sethook(L, check_budget, HOOK_EVENTS, 1);
    luaL_error(L, console_of(L)->cancelled
                      ? "cancelled"
                      : "it ran for too long where it cannot be interrupted, such as in a pattern "
                        "or a coroutine: do the work in smaller pieces");
}

/*
 * Has an evaluation that cannot yield now failed to yield for STUCK_NS? The time counts from the
 * first check after the end of the slice, so that a slow C function which has already finished its
 * work keeps its result.
 */
static bool is_stuck(struct console *console, uint64_t now_ns)
{
    if (now_ns - console->slice_began_ns <= console->slice_ns) return false;
    if (console->overdue_ns == 0) console->overdue_ns = now_ns;
    return now_ns - console->overdue_ns > STUCK_NS;
}

/* Ends an evaluation that is stuck in a C function. Patterns call it as they work, and the hook for
 * each callback. */
static void check_stuck(lua_State *L, uint64_t steps)
{
    struct console *console = console_of(L);
    (void)steps;
    if (!is_check_due(console) || !is_stuck(console, budget_clock_ns(CLOCK_THREAD_CPUTIME_ID)))
        return;
    console->exhausted = true;
    raise_stuck(L);
}

/*
 * At the end of a slice the evaluation yields. Only its own thread can yield, and only outside of C
 * functions; elsewhere it continues for up to STUCK_NS. When the budget is spent, the evaluation
 * yields for the last time. Where it cannot yield it raises an error, again at every instruction
 * until it can, so that a pcall cannot catch it.
 *
 * Nested calls are limited here, because Lua's own limit starts again with each slice: the stack
 * could grow until every error moved megabytes of it, and a slice would not end.
 */
static void check_budget(lua_State *L, lua_Debug *where)
{
    struct console *console = console_of(L);
    bool can_yield = L == console->thread && lua_isyieldable(L);
    if (can_yield) console->overdue_ns = 0;
    if (where->event != LUA_HOOKCOUNT) {
        /* The console's own calls have no caller. */
        if (!can_yield && lua_getstack(L, 1, where)) check_stuck(L, 0);
        return;
    }
    if (!console->exhausted && !console->cancelled && !is_check_due(console)) return;
    uint64_t in_slice = budget_clock_ns(CLOCK_THREAD_CPUTIME_ID) - console->slice_began_ns;
    if (lua_getstack(L, CALLS_MAX, where)) console->exhausted = true;
    if (console->spent_ns + in_slice > CONSOLE_BUDGET_MS * NANOSECONDS_MS)
        console->exhausted = true;
    if (!can_yield && is_stuck(console, console->slice_began_ns + in_slice))
        console->exhausted = true;
    if (!console->exhausted && !console->cancelled && (in_slice < console->slice_ns || !can_yield))
        return;
    if (can_yield) {
        console->paused = true;
        lua_yield(L, 0);
    } else {
        raise_stuck(L);
    }
}

/* ---- handles ---- */

/*
 * `state` consists of read-only handles. A handle is a userdata that holds the path of its table:
 * all keys from the root on, as msgpack. Each use follows that path again, because the state may
 * change between slices. So a handle keeps no memory of the tree alive, and never shows old data.
 */

static bool is_handle(lua_State *L, int at)
{
    return luaL_testudata(L, at, HANDLE) != NULL;
}

static struct slice check_path(lua_State *L, int at)
{
    return slice_of(luaL_checkudata(L, at, HANDLE), lua_rawlen(L, at));
}

/* Pushes and returns the name of a path, such as "state.items.a". */
static const char *push_name(lua_State *L, struct slice path)
{
    lua_pushliteral(L, "state");
    for (struct mp_reader keys = mp_reader_of(path); !mp_at_end(&keys); lua_concat(L, 2))
        value_push_step(L, tree_read_key(&keys));
    return lua_tostring(L, -1);
}

/* Returns the table of a handle. Raises if it no longer exists. */
static const struct state_table *table_of(lua_State *L, int at)
{
    const struct console_ports *ports = &console_of(L)->ports;
    const struct state *state = ports->state(ports->context);
    struct slice path = check_path(L, at);
    if (state == NULL) luaL_error(L, "there is no state yet");
    const struct state_table *table = state_root(state);
    for (struct mp_reader keys = mp_reader_of(path); table != NULL && !mp_at_end(&keys);)
        table = state_get_table(table, tree_read_key(&keys));
    if (table == NULL)
        luaL_error(L, "%s no longer exists: the state has changed", push_name(L, path));
    return table;
}

/* Pushes the value of a key of the handle at 1. A table becomes a handle. */
static void push_value(lua_State *L, struct state_key key, struct state_value value)
{
    struct buffer *path = &console_of(L)->scratch;
    if (tree_push_plain(L, value)) return;
    buffer_clear(path);
    buffer_append_slice(path, check_path(L, 1));
    tree_write_key(key, path);
    /* A finalizer that runs in the next line may use the buffer. */
    value_push_text(L, buffer_slice(path));
    void *handle = lua_newuserdatauv(L, lua_rawlen(L, -1), 0);
    memcpy(handle, lua_tostring(L, -2), lua_rawlen(L, -2));
    luaL_setmetatable(L, HANDLE);
    lua_remove(L, -2);
}

static int handle_index(lua_State *L)
{
    const struct state_table *table = table_of(L, 1);
    struct state_key key;
    if (!tree_to_key(L, 2, &key)) return 0;
    push_value(L, key, state_get(table, key));
    return 1;
}

static int handle_length(lua_State *L)
{
    lua_pushinteger(L, state_length(table_of(L, 1)));
    return 1;
}

static int handle_equal(lua_State *L)
{
    lua_pushboolean(L, is_handle(L, 1) && is_handle(L, 2) && table_of(L, 1) == table_of(L, 2));
    return 1;
}

/* Pushes the next key in a range of the handle at 1, and its value. The last key is on top; nil
 * asks for the first key. Each step searches again, because the state may have changed. */
static int push_next(lua_State *L, struct state_range range)
{
    const struct state_table *table = table_of(L, 1);
    struct state_key key, previous;
    struct state_value value;
    bool has_last = tree_to_key(L, -1, &previous);
    if (!tree_next(table, range, has_last ? &previous : NULL, &key, &value)) {
        lua_pushnil(L);
        return 1;
    }
    tree_push_key(L, key);
    push_value(L, key, value);
    return 2;
}

static int handle_next(lua_State *L)
{
    lua_settop(L, 2);
    return push_next(L, (struct state_range){0});
}

static int name_of(lua_State *L)
{
    push_name(L, check_path(L, 1));
    return 1;
}

/* The iterator's upvalues: the handle, its options, how many more keys it may return. */
enum { SCAN_HANDLE = 1, SCAN_OPTIONS, SCAN_LEFT };

static int scan_next(lua_State *L)
{
    struct tree_range options;
    lua_Integer left = lua_tointeger(L, lua_upvalueindex(SCAN_LEFT));
    if (left <= 0) return 0;
    lua_pushinteger(L, left - 1);
    lua_replace(L, lua_upvalueindex(SCAN_LEFT));
    lua_settop(L, 2); /* the invariant state, the last key */
    lua_pushvalue(L, lua_upvalueindex(SCAN_HANDLE));
    lua_replace(L, 1);
    tree_read_range(L, lua_upvalueindex(SCAN_OPTIONS), "range", &options);
    if (lua_isnil(L, 2) && options.after) tree_push_key(L, *options.after);
    return push_next(L, options.range);
}

static int scan(lua_State *L)
{
    struct tree_range options;
    tree_read_range(L, 2, "range", &options);
    lua_pushinteger(L, options.limit);
    lua_pushcclosure(L, scan_next, 3);
    return 1;
}

static const struct state_table *ranked_table(lua_State *L, int at)
{
    return lua_type(L, at) == LUA_TUSERDATA ? table_of(L, at) : NULL;
}

/* Sets the global `state` and the functions of ranges.h. Pushes what lua/moonclave/console.lua
 * needs to complete the handles, and returns the number of these values. */
static int open_state(lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"__index", handle_index}, {"__len", handle_length}, {"__eq", handle_equal}, {NULL, NULL}};
    static const struct ranges_host ranges = {.table = ranked_table, .range = scan};
    luaL_newmetatable(L, HANDLE);
    luaL_setfuncs(L, methods, 0);
    lua_pushglobaltable(L);
    ranges_functions(L, &ranges);
    lua_newuserdatauv(L, 0, 0);
    luaL_setmetatable(L, HANDLE);
    lua_setfield(L, -2, "state");
    lua_pop(L, 1);
    lua_pushcfunction(L, name_of);
    lua_pushcfunction(L, handle_next);
    return 3;
}

/* ---- libraries ---- */

/* write(text) -> false if the output is full */
static int write_output(lua_State *L)
{
    struct console *console = console_of(L);
    struct slice text = value_text(L, 1);
    bool fits = console->output.size + text.size <= OUTPUT_MAX;
    if (fits) buffer_append_slice(&console->output, text);
    console->output_cut = console->output_cut || !fits;
    lua_pushboolean(L, fits);
    return 1;
}

/* report("status" or "members") -> value */
static int get_report(lua_State *L)
{
    struct console *console = console_of(L);
    buffer_clear(&console->scratch);
    console->ports.get_report(console->ports.context, lua_tostring(L, 1), &console->scratch);
    /* A finalizer may use the buffer during the next line. */
    value_push_text(L, buffer_slice(&console->scratch));
    value_push_bytes(L, value_text(L, -1));
    return 1;
}

static int open_libraries(lua_State *L)
{
    library_open_pure(L, true);
    luaL_requiref(L, LUA_COLIBNAME, luaopen_coroutine, 1);
    luaL_requiref(L, LUA_OSLIBNAME, luaopen_os, 1);
    lua_getglobal(L, LUA_STRLIBNAME);
    sandbox_pattern_functions(L);
    library_push(L, "moonclave/interruptible.lua");
    lua_call(L, 0, 0);
    value_name_null(L);
    library_push(L, "moonclave/console.lua");
    lua_pushcfunction(L, write_output);
    lua_pushcfunction(L, get_report);
    value_push_null(L);
    lua_call(L, 3 + open_state(L), 0);
    return 0;
}

/* ---- creating and freeing ---- */

struct console *console_new(const struct console_ports *ports)
{
    struct console *console = memory_zero(1, sizeof *console);
    console->budget =
        (struct budget){.steps_left = -1, .block_max = SIZE_MAX, .overdraw = check_stuck};
    console->ports = *ports;
    console->heap.max = CONSOLE_MEMORY_MAX;
    console->L = lua_newstate(heap_allocate, &console->heap);
    *(struct console **)lua_getextraspace(console->L) = console;
    lua_pushcfunction(console->L, open_libraries);
    lua_call(console->L, 0, 0); /* There is no limit yet, so nothing raises. */
    lua_sethook(console->L, check_budget, HOOK_EVENTS, HOOK_STEPS);
    return console;
}

void console_free(struct console *console)
{
    if (console == NULL) return;
    lua_close(console->L);
    buffer_deinit(&console->output);
    buffer_deinit(&console->scratch);
    memory_free(console);
}

/* ---- values as bytes, within limits ---- */

/*
 * The result of an evaluation as bytes. A table of the state is copied up to the limits below; the
 * result says whether something was left out. A value that is not plain data, such as a function or
 * a table that contains itself, is replaced by its text.
 */

#define DEPTH_MAX 8
#define ITEMS_MAX 10000             /* keys of state tables in a result */
#define BYTES_MAX ((size_t)4 << 20) /* of a result */

/* A result while it is written. */
struct result {
    struct buffer *out;
    size_t items;
    bool cut;
};

/* A value_foreign has no context, and results are written one at a time. */
static struct result *current;

/* Returns how many of the table's keys fit into the result. */
static uint32_t admit(struct result *result, const struct state_table *table, int depth)
{
    uint64_t count = state_count(table);
    size_t capacity =
        depth >= DEPTH_MAX || result->out->size > BYTES_MAX ? 0 : ITEMS_MAX - result->items;
    if (count > capacity) {
        result->cut = true;
        count = capacity;
    }
    result->items += count;
    return (uint32_t)count;
}

static void write_value(struct result *result, struct state_value value, int depth);

static void write_table(struct result *result, const struct state_table *table, int depth)
{
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    uint32_t count = admit(result, table, depth);
    bool object = state_is_object(table);
    if (object)
        mp_write_map(result->out, count);
    else
        mp_write_array(result->out, count);
    state_scan(&cursor, table, NULL);
    for (uint32_t i = 0; i < count && state_scan_next(&cursor, &key, &value); i++) {
        if (object) tree_write_key(key, result->out);
        write_value(result, value, depth + 1);
    }
}

static void write_value(struct result *result, struct state_value value, int depth)
{
    if (value.type == STATE_TABLE) {
        write_table(result, value.table, depth);
    } else if (value.type == STATE_STRING && result->out->size + value.string.size > BYTES_MAX) {
        result->cut = true;
        mp_write_text(result->out, "...");
    } else {
        state_encode_value(value, result->out);
    }
}

/* Writes a handle for value_encode_with, and declines other values. */
static bool write_foreign(lua_State *L, int at, struct buffer *out, int depth)
{
    (void)out;
    if (!is_handle(L, at)) return false;
    write_table(current, table_of(L, at), depth);
    return true;
}

/* Writes the value at index 1. Runs in protected mode. */
static int write_one(lua_State *L)
{
    struct value_rules rules = {.foreign = write_foreign, .bytes_max = BYTES_MAX};
    value_encode_with(L, 1, current->out, &rules);
    return 0;
}

/* If the text stands for the contents of a table, or for a string that is too long, the result
 * counts as cut. */
static int write_as_text(lua_State *L)
{
    bool shows_itself = lua_istable(L, 1) && luaL_getmetafield(L, 1, "__tostring") != LUA_TNIL;
    if (lua_type(L, 1) == LUA_TSTRING) {
        current->cut = true;
        mp_write_text(current->out, "...");
        return 0;
    }
    if (!shows_itself && (lua_istable(L, 1) || is_handle(L, 1))) current->cut = true;
    /* An address is of no use to people. */
    bool has_address = lua_isfunction(L, 1) || lua_isthread(L, 1);
    if (has_address)
        lua_pushstring(L, luaL_typename(L, 1));
    else
        luaL_tolstring(L, 1, NULL);
    mp_write_text(current->out, lua_tostring(L, -1));
    return 0;
}

/* Calls `how` with the value on top. Returns false, and removes what it has written, if it
 * raises. */
static bool attempt(lua_State *L, lua_CFunction how)
{
    size_t before = current->out->size;
    lua_pushcfunction(L, how);
    lua_pushvalue(L, -2);
    if (lua_pcall(L, 1, 0, 0) == LUA_OK) return true;
    lua_pop(L, 1);
    current->out->size = before;
    return false;
}

/* Writes the values from `first` to the top, and the printed output. Runs no code of a script
 * except __tostring. */
static void write_result(struct console *console, lua_State *from, int first, struct buffer *out)
{
    struct buffer values = {0};
    struct result result = {.out = &values};
    lua_State *L = console->L;
    int count = lua_gettop(from) - first + 1;
    current = &result;
    luaL_checkstack(L, 8, NULL);
    mp_write_array(&values, (uint32_t)count);
    for (int i = 0; i < count; i++) {
        lua_pushvalue(from, first + i);
        lua_xmove(from, L, 1);
        if (!attempt(L, write_one) && !attempt(L, write_as_text)) {
            result.cut = true;
            mp_write_nil(&values);
        }
        lua_pop(L, 1);
    }
    current = NULL;
    struct mp_map map = mp_map_begin(out);
    mp_put_u64(&map, "count", (uint64_t)count);
    mp_put_boolean(&map, "cut", result.cut || console->output_cut);
    mp_write_array(mp_put(&map, "nils"), (uint32_t)count);
    for (int i = 0; i < count; i++)
        mp_write_boolean(out, lua_isnil(from, first + i));
    mp_write_string(mp_put(&map, "output"), buffer_slice(&console->output));
    mp_write_raw(mp_put(&map, "values"), buffer_slice(&values));
    buffer_deinit(&values);
}

/* ---- an evaluation ---- */

/* Compiles an expression, or else statements. Pushes the function or the error. */
static int compile(lua_State *L, struct slice source)
{
    lua_pushliteral(L, "return ");
    value_push_text(L, source);
    lua_concat(L, 2);
    if (luaL_loadbufferx(L, lua_tostring(L, -1), lua_rawlen(L, -1), "=input", "t") == LUA_OK) {
        lua_remove(L, -2);
        return LUA_OK;
    }
    lua_pop(L, 2);
    return luaL_loadbufferx(L, (const char *)source.data, source.size, "=input", "t");
}

static void end_evaluation(struct console *console)
{
    if (console->thread == NULL) return;
    luaL_unref(console->L, LUA_REGISTRYINDEX, console->reference);
    console->thread = NULL;
    lua_settop(console->L, 0);
}

enum error_code console_begin(struct console *console, struct slice source, struct error *error)
{
    lua_State *L = console->L;
    end_evaluation(console);
    if (compile(L, source) != LUA_OK) {
        enum error_code code = error_set(error, ERROR_SCRIPT, "%s", lua_tostring(L, -1));
        lua_settop(L, 0);
        return code;
    }
    console->thread = lua_newthread(L);
    lua_sethook(console->thread, check_budget, HOOK_EVENTS, HOOK_STEPS);
    lua_insert(L, -2);
    lua_xmove(L, console->thread, 1);
    console->reference = luaL_ref(L, LUA_REGISTRYINDEX);
    console->cancelled = console->exhausted = console->output_cut = false;
    console->spent_ns = 0;
    buffer_clear(&console->output);
    return ERROR_OK;
}

void console_cancel(struct console *console)
{
    console->cancelled = true;
}

static int to_text(lua_State *L)
{
    luaL_tolstring(L, 1, NULL);
    return 1;
}

static enum error_code finish(struct console *console, int status, int count, struct buffer *out,
                              struct error *error)
{
    lua_State *thread = console->thread;
    if (console->cancelled) return error_set(error, ERROR_SCRIPT, "cancelled");
    if (console->exhausted && status == LUA_YIELD)
        return error_set(error, ERROR_SCRIPT,
                         "ended: it ran for more than %d ms, or nested more than %d calls",
                         CONSOLE_BUDGET_MS, CALLS_MAX);
    if (status == LUA_YIELD)
        return error_set(error, ERROR_SCRIPT, "attempt to yield from outside a coroutine");
    if (status == LUA_OK) {
        write_result(console, thread, lua_gettop(thread) - count + 1, out);
        return ERROR_OK;
    }
    lua_pushcfunction(console->L, to_text);
    error_set(error, ERROR_SCRIPT, "%s", library_error_text(console->L, thread));
    lua_pop(console->L, 1);
    return ERROR_SCRIPT;
}

bool console_step(struct console *console, unsigned slice_us, struct buffer *out,
                  enum error_code *code, struct error *error)
{
    int count = 0, status = LUA_YIELD;
    console->paused = false;
    console->overdue_ns = 0;
    console->slice_ns = (uint64_t)slice_us * 1000;
    console->slice_began_ns = budget_clock_ns(CLOCK_THREAD_CPUTIME_ID);
    console->heap.limited = true;
    if (!console->cancelled) status = lua_resume(console->thread, console->L, 0, &count);
    console->heap.limited = false;
    console->spent_ns += budget_clock_ns(CLOCK_THREAD_CPUTIME_ID) - console->slice_began_ns;
    if (status == LUA_YIELD && console->paused && !console->exhausted && !console->cancelled)
        return true;
    console->slice_began_ns = budget_clock_ns(CLOCK_THREAD_CPUTIME_ID);
    console->overdue_ns = 0;
    *code = finish(console, status, count, out, error);
    end_evaluation(console);
    lua_gc(console->L, LUA_GCSTEP, 100);
    return false;
}
