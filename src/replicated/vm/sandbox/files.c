/*
 * See files.h. A file comes from the cache only where compiling it in the VM would certainly
 * succeed and cost no steps. Every other file is compiled in the VM, as on a node.
 */
#include "replicated/vm/sandbox/files.h"

#include "base/msgpack/mp.h"
#include "replicated/vm/cache.h"
#include "replicated/vm/library.h"
#include "replicated/vm/sandbox/numbers.h"
#include "replicated/vm/sandbox/write_guards/bytecode.h"

/* Nested syntax and nested calls from C share one limit in Lua. So a file is compiled for the cache
 * within this many calls, and is taken from the cache only within fewer. */
#define DEPTH 64

struct compilation {
    struct slice text;
    const char *name;
    int depth;
};

/* (struct compilation) -> function */
static int compile_at_depth(lua_State *L)
{
    struct compilation *file = lua_touserdata(L, 1);
    if (file->depth++ == DEPTH)
        return bytecode_load(L, file->text, file->name) == LUA_OK ? 1 : lua_error(L);
    lua_pushcfunction(L, compile_at_depth);
    lua_insert(L, 1);
    lua_call(L, 1, 1);
    return 1;
}

/* Appends the names that the file requires, as one msgpack string, and then its dump. Appends
 * nothing if compiling fails, or costs steps because it folds a power such as 3 ^ 0.1. */
static void compile(const struct budget *vm, struct slice text, const char *name,
                    struct buffer *out)
{
    struct budget budget;
    struct buffer required = {0};
    lua_State *L = budget_new_state(&budget);
    budget.level = vm->level;
    budget.handles = vm->handles;
    budget.block_max = vm->block_max;
    budget.required = &required;
    struct budget *outer = numbers_use(&budget);
    lua_pushcfunction(L, compile_at_depth);
    lua_pushlightuserdata(L, &(struct compilation){.text = text, .name = name});
    if (lua_pcall(L, 1, 1, 0) == LUA_OK && budget.worked == 0) {
        mp_write_string(out, buffer_slice(&required));
        library_dump(L, false, out);
    }
    numbers_use(outer);
    lua_close(L);
    buffer_deinit(&required);
}

static void find_or_compile(const struct budget *vm, struct slice text, const char *name,
                            struct buffer *out)
{
    struct buffer key = {0};
    mp_write_text(&key, "file");
    mp_write_u64(&key, vm->level);
    mp_write_boolean(&key, vm->handles != NULL);
    mp_write_integer(&key, (int64_t)vm->block_max);
    mp_write_text(&key, name);
    buffer_append_slice(&key, text);
    if (!cache_get(buffer_slice(&key), out)) {
        compile(vm, text, name, out);
        cache_put(buffer_slice(&key), buffer_slice(out));
    }
    buffer_deinit(&key);
}

int sandbox_load_file(lua_State *L, struct slice text, const char *name)
{
    const struct budget *budget = budget_of(L);
    const bool may_lack_memory = budget->memory_max > 0 || budget->fail_in > 0;
    struct buffer compiled = {0};
    if (cache_is_open() && !may_lack_memory && !lua_getstack(L, DEPTH, &(lua_Debug){0}))
        find_or_compile(budget, text, name, &compiled);
    if (compiled.size == 0) return bytecode_load(L, text, name);
    struct mp_reader reader = mp_reader_of(buffer_slice(&compiled));
    struct slice required;
    mp_read_string(&reader, &required);
    if (budget->required) buffer_append_slice(budget->required, required);
    const int status = bytecode_undump(L, mp_rest(&reader), name);
    buffer_deinit(&compiled);
    return status;
}
