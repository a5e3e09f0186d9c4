/*
 * The sandbox: a deterministic Lua within a budget (budget.h), for state machines and policies. In
 * all prototypes, `at` is an absolute stack index.
 *
 * Stock Lua lets a script see things that differ between nodes. The sandbox removes them:
 *
 * - `pairs` and `next` visit keys in sorted order, and no text contains a real address.
 * - The length of a table with holes depends only on its contents (table.c).
 * - Mathematics is correctly rounded, and a NaN has one text and one packed form (numbers.h).
 * - In string.pack, `l`, `L`, `T`, `s` and `!` mean 8 bytes, and `=` means little-endian.
 * - string.format rejects the conversions that C libraries print differently.
 *
 * All nodes of a cluster run the same release of Lua. The random programs in
 * scripts/verify/lua-diff look for remaining differences between processors and C libraries.
 *
 * The VM's owner may give scripts handles, which are Lua values that stand for the owner's tables.
 * Every userdata that a script can hold is a handle, and a Lua table can be a handle too. So code
 * that accesses a table without metamethods must call sandbox_is_handle first.
 */
#ifndef MOONCLAVE_REPLICATED_VM_SANDBOX_SANDBOX_H
#define MOONCLAVE_REPLICATED_VM_SANDBOX_SANDBOX_H

#include "base/buffer.h"
#include "replicated/vm/sandbox/budget.h"
#include "replicated/vm/sandbox/violations.h"
#include "replicated/vm/sandbox/write_guards/write_guards.h"

/* The operations on handles that the libraries call. The handle is at index 1, unless the operation
 * takes an `at`. Each of them may raise an error. */
struct sandbox_handles {
    lua_CFunction index, newindex, pairs, next;
    lua_Integer (*length)(lua_State *L, int at);
    /* Returns true if the table has an integer key above its length. Charges no steps. */
    bool (*has_holes)(lua_State *L, int at);
    void (*insert)(lua_State *L, lua_Integer length, lua_Integer position);
    /* Removes an element, pushes it, and returns 1. */
    int (*remove)(lua_State *L, lua_Integer length, lua_Integer position);
    /* Reorders a list. `order` lists the old position of each element, counted from 0. */
    void (*permute)(lua_State *L, const uint32_t *order, uint32_t count);
    /* Does table.move within the list's 1..n and returns true, or does nothing and returns
     * false. */
    bool (*shift)(lua_State *L, lua_Integer first, lua_Integer count, lua_Integer to);
};

/* A table that is a handle has its number under this address. */
extern const char sandbox_handle_key;

/* Returns the number of a handle, or 0 for any other value. A userdata handle contains only its
 * number. A table without a metatable cannot be a handle, which saves the lookup for most
 * tables. */
static inline uint32_t sandbox_handle_number(lua_State *L, int at)
{
    int type = lua_type(L, at);
    if (type == LUA_TUSERDATA) return *(const uint32_t *)lua_touserdata(L, at);
    if (type != LUA_TTABLE || !lua_getmetatable(L, at)) return 0;
    lua_pop(L, 1);
    lua_Integer number =
        lua_rawgetp(L, at, &sandbox_handle_key) == LUA_TNIL ? 0 : lua_tointeger(L, -1);
    lua_pop(L, 1);
    return (uint32_t)number;
}

static inline bool sandbox_is_handle(lua_State *L, int at)
{
    return sandbox_handle_number(L, at) != 0;
}

/* ---- hidden.c ---- */
/* Marks the metatable on top as the metatable of a proxy. Scripts cannot get or replace it, and
 * their rawget and rawset do not bypass it. */
void sandbox_seal(lua_State *L);
/* Returns true if sandbox_seal has marked the metatable of the table. */
bool sandbox_sealed(lua_State *L, int at);
/* Pushes the table that the registry has under the address `key`, and creates it if necessary. */
void sandbox_push_registered(lua_State *L, const void *key, bool has_weak_keys);

/* ---- errors.c ---- */
/* Raises an error at the line of the innermost Lua function. */
int sandbox_raise(lua_State *L, const char *text);
void sandbox_push_error(lua_State *L, const char *text); /* Pushes the error of sandbox_raise. */

/* ---- globals.c ---- */
/* Prepares a new VM, and pushes a table of its functions and libraries. */
void sandbox_push_globals(lua_State *L);
/* Adds Lua's own functions of these names to the table on top. A `wrapper`, if not null, is added
 * instead of each function, and gets that function as its upvalue. */
void sandbox_keep(lua_State *L, const char *library, const char *const *names,
                  lua_CFunction wrapper);

/* ---- base.c, strings.c, table.c ---- */
/* Each of these three adds its library to the table on top. */
void sandbox_base_functions(lua_State *L);
void sandbox_string_functions(lua_State *L);
void sandbox_table_functions(lua_State *L);
/* Returns a string argument. A number becomes its text. */
struct slice sandbox_check_text(lua_State *L, int at);
/* The three phases of xpcall, for functions that need to act between them. The stack holds the
 * arguments of xpcall. sandbox_xpcall_run never raises, and returns Lua's status. */
void sandbox_xpcall_prepare(lua_State *L);
int sandbox_xpcall_run(lua_State *L);
int sandbox_xpcall_results(lua_State *L, int status);
int sandbox_tostring(lua_State *L);
int sandbox_forgiving_pcall(lua_State *L); /* A pcall that also catches violations. */
/* Compiles the file of a module, calls it as `require` does, pushes its result and returns 1.
 * Raises. */
int sandbox_run_file(lua_State *L, const char *name, const char *path, struct slice source);
/* Implements require(name) for the modules of a bundle. `modules` is the registry's reference to
 * the table of loaded modules. If `why_not` is not null, loading a new module raises with that
 * reason. */
int sandbox_require(lua_State *L, struct slice bundle, int modules, const char *why_not);
/* Returns the length of a Lua table or handle, ignoring __len, and warns if it depends on holes. */
lua_Integer sandbox_length(lua_State *L, int at);
bool sandbox_has_own_length(lua_State *L, int at); /* Returns true if the value has a __len. */

/* ---- order.c ---- */
int sandbox_pairs(lua_State *L);
int sandbox_next(lua_State *L);
/* Pushes a Lua table's keys, sorted; returns their number. */
lua_Integer sandbox_push_keys(lua_State *L, int at);
/* The same for any Lua state: it charges no steps, and puts the keys without an order last. */
void order_push_any_keys(lua_State *L, int at);
/* Returns true if next has an index of the table's keys. Code without write guards must call
 * order_will_assign when it adds a key to a table of a script. */
bool order_has_index(lua_State *L, int at);
/* Call it before lua_rawset, with the key and the value on top. */
void order_will_assign(lua_State *L, int at);
/* Call it after each call that has set budget.has_scanned_tables. It never raises. */
void order_end_call(lua_State *L);

/* ---- addresses.c ---- */
/* Returns true if the value is shown with an address. */
bool addresses_apply_to(lua_State *L, int at);
/* Pushes the text that stands for the address of such a value. Charges steps. */
void addresses_push(lua_State *L, int at);
/* Call it after each call that has raised budget.temporary_addresses. It never raises. */
void addresses_end_call(lua_State *L);
/* The same for budget.pure_addresses, after the outermost moonclave._stoppable. */
void addresses_end_pure(lua_State *L);

/* ---- metatables.c ---- */
int metatables_set(lua_State *L); /* setmetatable */
/* Returns true if the value has been used as a metatable and is not frozen. */
bool metatables_has(lua_State *L, int at);
/* Works like lua_rawset, but a metatable ignores a __mode, and raises for a __call that is not a
 * function. A frozen table goes to frozen_rawset. `at` is an absolute index. */
void metatables_rawset(lua_State *L, int at);
/* Pushes a value that passes an assignment on to the table at `at`, with the checks of
 * metatables_rawset. */
void metatables_push_checker(lua_State *L, int at);
/* The __newindex of the value that metatables_push_checker pushes. */
int metatables_assign(lua_State *L);

#endif
