/* Locates and reports warnings, and finds holes and arguments that are ignored or misread. */
#include "replicated/vm/sandbox/warnings.h"

#include "base/hash.h"
#include "replicated/vm/bundle.h"
#include "replicated/vm/sandbox/sandbox.h"
#include "replicated/vm/values.h"

#include <fnmatch.h>
#include <stdarg.h>
#include <stdio.h>

#define LEVELS_MAX 50 /* The app's line is searched for in this many frames of the stack. */
#define KEYS_MAX   32 /* A field is searched for among this many keys of a table. */
/* Only a time that would be in these years is taken for one in the wrong unit. Other large numbers
 * are common for "never". */
#define YEAR_2004_US 1100000000000000
#define YEAR_2096_US 4000000000000000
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

/* Reports a warning about the running line of the app. */
__attribute__((format(printf, 2, 3))) static void warn(lua_State *L, const char *format, ...)
{
    char text[256];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);

    struct buffer position = {0};
    if (warnings_locate(L, &position)) warnings_report(L, buffer_slice(&position), text);
    buffer_deinit(&position);
}

/* ---- holes ---- */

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
    if (may_differ(L, at, length)) warn(L, HOLES);
}

/* ---- arguments ---- */

/* Returns true if the value at `at` is a plain table with this field, or with any key for null.
 * `test`, unless it is null, must also accept the field's value. lua_getfield could allocate the
 * name, and run metamethods. */
static bool has_field(lua_State *L, int at, const char *name, bool (*test)(lua_State *, int))
{
    if (!lua_istable(L, at)) return false;
    const int top = lua_gettop(L);
    bool has = false;
    lua_pushnil(L);
    for (int i = 0; !has && i < KEYS_MAX && lua_next(L, at); i++, lua_pop(L, 1)) {
        has = !name || (lua_type(L, -2) == LUA_TSTRING && slice_is(value_text(L, -2), name));
        has = has && (!test || test(L, -1));
    }
    lua_settop(L, top);
    return has;
}

static bool is_true(lua_State *L, int at)
{
    return lua_toboolean(L, at);
}

/* Correct code passes on many harmless values: the count of gsub, a loop's key, a flag that a
 * helper returns, and the message or the error of assert. */
void warnings_check_surplus(lua_State *L, const char *name, int count, bool has_options)
{
    int at = count + 1;
    while (lua_isnil(L, at))
        at++;
    if (lua_isnone(L, at)) return;

    const bool is_data = sandbox_is_handle(L, at) ||
                         (has_field(L, at, NULL, NULL) && !has_field(L, at, "code", NULL));
    const bool is_option =
        lua_type(L, at) == LUA_TNUMBER || (lua_isboolean(L, at) && lua_toboolean(L, at));
    if (is_data || (has_options && is_option))
        warn(L, "argument %d of %s is ignored: remove it%s [argument]", at, name,
             has_options ? ", or use the options before it" : "");
}

void warnings_check_time(lua_State *L, const char *name, uint64_t time_ms)
{
    if (time_ms < YEAR_2004_US || time_ms >= YEAR_2096_US) return;
    if ((time_ms & (time_ms - 1)) == 0) return; /* 1 << 50 means "never" too. */
    warn(L,
         "%s takes milliseconds, but this time seems to be in microseconds, and will never "
         "come: divide it by 1000 [time]",
         name);
}

void warnings_check_range(lua_State *L, const char *name)
{
    if (has_field(L, 2, "reverse", value_is_null))
        warn(L, "%s takes `reverse = null` for true: pass `reverse = value == true` [option]",
             name);

    if (!lua_istable(L, 1) || sandbox_is_handle(L, 1) || !lua_getmetatable(L, 1)) return;
    const bool has_pairs = has_field(L, lua_gettop(L), "__pairs", NULL);
    lua_pop(L, 1);
    if (has_pairs)
        warn(L, "%s ignores __pairs, and sees the table's own keys: loop with pairs [option]",
             name);
}

/* A date with `yday` comes from a time zone's `date`, and its caller wants only the calendar. */
void warnings_check_date(lua_State *L)
{
    if (has_field(L, 1, "isdst", is_true) && !has_field(L, 1, "yday", NULL))
        warn(L, "os.time ignores `isdst`, because its dates are in UTC: remove it, or use "
                "moonclave.timezones [option]");
}
