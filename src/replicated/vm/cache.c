/* See cache.h. */
#include "replicated/vm/cache.h"

#include "base/memory.h"

#include <lauxlib.h>

#define ENTRIES_MAX 512
#define BYTES_MAX   ((size_t)16 << 20)

struct cached {
    struct cached *next;
    struct buffer key, value;
};

static thread_local struct {
    struct cached *first;
    size_t count, bytes;
    size_t users; /* the calls of cache_open whose Lua states still exist */
} cache;

static void clear(void)
{
    while (cache.first) {
        struct cached *entry = cache.first;
        cache.first = entry->next;
        buffer_deinit(&entry->key);
        buffer_deinit(&entry->value);
        memory_free(entry);
    }
    cache.count = cache.bytes = 0;
}

static int release(lua_State *L)
{
    (void)L;
    if (--cache.users == 0) clear();
    return 0;
}

void cache_open(lua_State *L)
{
    lua_newtable(L);
    lua_createtable(L, 0, 1);
    lua_pushcfunction(L, release);
    lua_setfield(L, -2, "__gc");
    lua_setmetatable(L, -2);
    cache.users++;
    luaL_ref(L, LUA_REGISTRYINDEX);
}

bool cache_is_open(void)
{
    return cache.users > 0;
}

bool cache_get(struct slice key, struct buffer *value)
{
    for (const struct cached *entry = cache.first; entry; entry = entry->next) {
        if (!slice_equal(key, buffer_slice(&entry->key))) continue;
        buffer_clear(value);
        buffer_append_slice(value, buffer_slice(&entry->value));
        return true;
    }
    return false;
}

void cache_put(struct slice key, struct slice value)
{
    if (!cache_is_open()) return;
    if (cache.count == ENTRIES_MAX || cache.bytes + key.size + value.size > BYTES_MAX) clear();
    struct cached *entry = memory_zero(1, sizeof *entry);
    buffer_append_slice(&entry->key, key);
    buffer_append_slice(&entry->value, value);
    entry->next = cache.first;
    cache.first = entry;
    cache.count++;
    cache.bytes += key.size + value.size;
}
