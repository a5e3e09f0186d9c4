/*
 * Records which lines of Moonclave's own Lua run, in every Lua state of every process. Only the
 * build of `make coverage` has this file, and there the linker redirects three of Lua's functions
 * to it. luacov cannot do this job, because a thread has only one hook, which the VMs need for
 * their limits.
 *
 * Each chunk has a file in COVERAGE_FOLDER with one byte for each line. All processes map the same
 * files, so kill -9 loses nothing.
 */
#include <assert.h>
#include <fcntl.h>
#include <lauxlib.h>
#include <limits.h>
#include <search.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define LINES_MAX 4096

/* ---- recording a line ---- */

struct chunk {
    const char *source;
    volatile char *lines; /* null if the chunk is not Moonclave's */
};

/* Returns the end of a chunk's name, from "moonclave" on, or null if the chunk is not Moonclave's.
 * The chunk comes from the program, from the source tree, or from the modules in an app. */
static const char *own_name(const char *source)
{
    static const char *const starts[] = {"lua/5.4/moonclave", "lua/moonclave", "@moonclave"};
    for (size_t i = 0; i < sizeof starts / sizeof *starts; i++) {
        const char *start = strstr(source, starts[i]);
        if (start != NULL) return strstr(start, "moonclave");
    }
    return NULL;
}

/* Maps the file of a chunk. For "@lua/moonclave/sim.lua", that file is "moonclave+sim.lua". */
static char *map_lines(const char *source)
{
    const char *name = own_name(source);
    if (name == NULL) return NULL;

    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", COVERAGE_FOLDER, name);
    for (char *at = path + sizeof COVERAGE_FOLDER; (at = strchr(at, '/')) != NULL;)
        *at = '+';

    /* Some specs run the program without privileges or free descriptors. Those runs are missed. */
    const int file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0666);
    if (file < 0) return NULL;
    void *lines = MAP_FAILED;
    if (ftruncate(file, LINES_MAX) == 0)
        lines = mmap(NULL, LINES_MAX, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
    return lines == MAP_FAILED ? NULL : lines;
}

static int compare_chunks(const void *a, const void *b)
{
    return strcmp(((const struct chunk *)a)->source, ((const struct chunk *)b)->source);
}

static const struct chunk *find_chunk(const char *source)
{
    static thread_local void *chunks;
    static thread_local struct chunk *last;
    if (last != NULL && strcmp(last->source, source) == 0) return last;

    struct chunk **found = tfind(&(struct chunk){.source = source}, &chunks, compare_chunks);
    if (found != NULL) return last = *found;

    last = malloc(sizeof *last);
    assert(last != NULL);
    *last = (struct chunk){strdup(source), map_lines(source)};
    tsearch(last, &chunks, compare_chunks);
    return last;
}

static void record_line(lua_State *L, lua_Debug *where)
{
    lua_getinfo(L, "S", where);
    const int line = where->currentline;
    if (where->source[0] != '@' || line <= 0 || line >= LINES_MAX) return;

    const struct chunk *chunk = find_chunk(where->source);
    if (chunk->lines != NULL && chunk->lines[line] == 0) chunk->lines[line] = 1;
}

/* ---- sharing the hook ---- */

/* A hook has no context, so each hook of the program gets a function of its own that calls it. */
#define HOOKS_MAX 3
static _Atomic(lua_Hook) hooks[HOOKS_MAX];

#define SHARED_HOOK(i) \
    static void shared_hook_##i(lua_State *L, lua_Debug *where) \
    { \
        (where->event == LUA_HOOKLINE ? record_line : atomic_load(&hooks[i]))(L, where); \
    }
SHARED_HOOK(0)
SHARED_HOOK(1)
SHARED_HOOK(2)

static lua_Hook share(lua_Hook hook)
{
    static const lua_Hook shared[HOOKS_MAX] = {shared_hook_0, shared_hook_1, shared_hook_2};
    for (int i = 0;; i++) {
        assert(i < HOOKS_MAX);
        lua_Hook present = NULL;
        if (atomic_compare_exchange_strong(&hooks[i], &present, hook) || present == hook)
            return shared[i];
    }
}

/* ---- the redirected functions ---- */

extern typeof(lua_sethook) __real_lua_sethook, __wrap_lua_sethook;
extern typeof(lua_newstate) __real_lua_newstate, __wrap_lua_newstate;
extern typeof(luaL_newstate) __real_luaL_newstate, __wrap_luaL_newstate;

/* A hook that wants the lines itself, such as the debugger's, keeps them. */
void __wrap_lua_sethook(lua_State *L, lua_Hook hook, int mask, int count)
{
    if ((mask & LUA_MASKLINE) == 0) hook = hook == NULL ? record_line : share(hook);
    __real_lua_sethook(L, hook, mask | LUA_MASKLINE, count);
}

static lua_State *watch(lua_State *L)
{
    if (L != NULL) __real_lua_sethook(L, record_line, LUA_MASKLINE, 0);
    return L;
}

lua_State *__wrap_lua_newstate(lua_Alloc allocate, void *context)
{
    return watch(__real_lua_newstate(allocate, context));
}

lua_State *__wrap_luaL_newstate(void)
{
    return watch(__real_luaL_newstate());
}

/* A stock interpreter calls this function from LUA_INIT_5_4, to have its own state watched. */
__attribute__((visibility("default"))) int coverage_watch(lua_State *L);
int coverage_watch(lua_State *L)
{
    watch(L);
    return 0;
}
