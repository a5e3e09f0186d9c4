/* Locates and reports warnings, and finds the lengths that depend on holes. */
#include "replicated/vm/sandbox/warnings.h"

#include "base/hash.h"
#include "replicated/vm/bundle.h"
#include "replicated/vm/sandbox/sandbox.h"

#include <fnmatch.h>

#define LEVELS_MAX 50 /* The app's line is searched for in this many frames of the stack. */
#define HOLES \
    "this uses the length of a table with holes (nil elements), which may differ in standard " \
    "Lua: keep lists without holes, or use pairs or an explicit count [holes]"

struct buffer *warnings_collected;

bool warnings_locate(lua_State *L, struct buffer *position)
{
    lua_Debug frame;
    for (int level = 0; level < LEVELS_MAX && lua_getstack(L, level, &frame); level++) {
        lua_getinfo(L, "Sl", &frame);
        if (*frame.what == 'C') continue;
        /* The program's own Lua code has no line numbers. */
        if (frame.currentline < 0 || fnmatch("@" ROCKS_FOLDER "moonclave/*", frame.source, 0) == 0)
            return false;
        if (fnmatch("@*.lua", frame.source, 0) != 0 ||
            fnmatch("@" ROCKS_FOLDER "*", frame.source, 0) == 0)
            continue;
        buffer_append_format(position, "%s:%d", frame.source + 1, frame.currentline);
        return true;
    }
    return false;
}

void warnings_report(lua_State *L, struct slice position, const char *text)
{
    struct budget *budget = budget_of(L);
    const uint64_t hash = hash_seeded(position.data, position.size, hash_bytes(text, strlen(text)));
    for (unsigned i = 0; i < budget->warning_count; i++) {
        if (budget->warnings[i] == hash) return;
    }
    if (budget->warning_count == WARNINGS_MAX) return;
    budget->warnings[budget->warning_count++] = hash;
    if (warnings_collected)
        buffer_append_format(warnings_collected, "%.*s: %s\n", SLICE_PRINTF(position), text);
    else
        log_write(LOG_LEVEL_DEBUG, "check", "%.*s: %s", SLICE_PRINTF(position), text);
}

/* No rule on a table's contents gives Lua's length: it is 2 for `{ nil, 1 }`, but 0 for
 * `{ [2] = 1 }`. So this function asks Lua. The state does not record how a table was built, so
 * every hole counts there. */
static bool may_differ(lua_State *L, int at, lua_Integer length)
{
    if (sandbox_is_handle(L, at)) return budget_of(L)->handles->has_holes(L, at);
    return (lua_Integer)lua_rawlen(L, at) != length;
}

void warnings_check_length(lua_State *L, int at, lua_Integer length)
{
    if (!may_differ(L, at, length)) return;
    struct buffer position = {0};
    if (warnings_locate(L, &position)) warnings_report(L, buffer_slice(&position), HOLES);
    buffer_deinit(&position);
}
