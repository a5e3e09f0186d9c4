/*
 * Records which module has created each table and upvalue while an app loads (reset.h). It is not
 * enough to see what a library can reach, because that includes the app's tables and callbacks. So
 * the VM's allocator is wrapped, which Lua tells the type of each new object.
 *
 * The records are outside of the VM and cost no steps. The step limit bounds their number.
 */
#include "replicated/vm/sandbox/write_guards/reset.h"

#include "base/memory.h"
#include "replicated/vm/sandbox/sandbox.h"

#include <string.h>

#define TYPE_UPVALUE LUA_NUMTYPES

struct module {
    struct module *next;
    struct buffer name, path;
    bool is_selected;
};

struct record {
    const void *address;
    const struct module *module; /* null: fsm.lua, or a module that is still loading */
};

struct origins {
    struct budget *budget;
    struct buffer records; /* An array of struct record, in the order of creation. */
    struct module *modules;
};

static void *allocate(void *context, void *block, size_t old_size, size_t size)
{
    struct origins *origins = context;
    void *result = budget_allocate(origins->budget, block, old_size, size);
    if (result && !block && (old_size == LUA_TTABLE || old_size == TYPE_UPVALUE))
        buffer_append(&origins->records, &(struct record){result, NULL}, sizeof(struct record));
    return result;
}

/* Returns null if the VM is not recording. */
static struct origins *origins_of(lua_State *L)
{
    void *context;
    return lua_getallocf(L, &context) == allocate ? context : NULL;
}

static struct record *record_at(const struct origins *origins, size_t number)
{
    return (struct record *)(void *)origins->records.data + number;
}

void origins_begin(lua_State *L)
{
    struct origins *origins = memory_zero(1, sizeof *origins);
    origins->budget = budget_of(L);
    lua_setallocf(L, allocate, origins);
}

void origins_end(lua_State *L)
{
    struct origins *origins = origins_of(L);
    lua_setallocf(L, budget_allocate, origins->budget);
    while (origins->modules) {
        struct module *module = origins->modules;
        origins->modules = module->next;
        buffer_deinit(&module->name);
        buffer_deinit(&module->path);
        memory_free(module);
    }
    buffer_deinit(&origins->records);
    memory_free(origins);
}

size_t origins_count(lua_State *L)
{
    const struct origins *origins = origins_of(L);
    return origins ? origins->records.size / sizeof(struct record) : 0;
}

void origins_claim(lua_State *L, size_t first, const char *name, const char *path)
{
    struct origins *origins = origins_of(L);
    if (!origins) return;
    struct module *module = memory_zero(1, sizeof *module);
    buffer_append_text(&module->name, name);
    buffer_append_text(&module->path, path);
    module->next = origins->modules;
    origins->modules = module;
    for (size_t i = first, count = origins_count(L); i < count; i++) {
        if (!record_at(origins, i)->module) record_at(origins, i)->module = module;
    }
}

bool origins_select(lua_State *L, const char *library)
{
    const size_t size = strlen(library);
    bool found = false;
    for (struct module *module = origins_of(L)->modules; module; module = module->next) {
        struct slice name = buffer_slice(&module->name);
        if (name.size > size && name.data[size] == '.') name.size = size;
        if (slice_is(name, library)) found = module->is_selected = true;
        budget_charge(L, 1);
    }
    return found;
}

void origins_push_selected(lua_State *L)
{
    const struct origins *origins = origins_of(L);
    lua_newtable(L);
    for (const struct module *module = origins->modules; module; module = module->next) {
        /* A long string costs steps, so the loop below must create none: how many of its records
         * match a reused address differs between nodes. */
        lua_pushlstring(L, (const char *)module->name.data, module->name.size);
        lua_rawsetp(L, -2, module);
        if (!module->is_selected) continue;
        lua_pushlstring(L, (const char *)module->path.data, module->path.size);
        lua_pushboolean(L, true);
        lua_rawset(L, -3);
    }

    /* The address of a collected value may have been used again, so its last record decides. */
    for (size_t i = 0, count = origins_count(L); i < count; i++) {
        const struct record record = *record_at(origins, i);
        if (!frozen_has(L, record.address)) continue;
        const struct module *module = record.module;
        if (module && !module->is_selected)
            lua_rawgetp(L, -1, module);
        else
            lua_pushboolean(L, module != NULL);
        lua_rawsetp(L, -2, record.address);
    }
}
