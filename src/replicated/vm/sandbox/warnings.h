/*
 * Warnings about code that runs without an error, but may compute something else in standard Lua,
 * or passes something that is ignored. No level may reject such code, because deployed apps may
 * have it. `moonclave check` collects the warnings. A node logs them at the level debug, for
 * `moonclave dev`. Each warning has the form "FILE:LINE: text [rule]".
 *
 * Only some nodes look for warnings. So the code that does must not charge steps, allocate in the
 * VM or raise errors.
 */
#ifndef MOONCLAVE_REPLICATED_VM_SANDBOX_WARNINGS_H
#define MOONCLAVE_REPLICATED_VM_SANDBOX_WARNINGS_H

#include "base/buffer.h"
#include "base/log.h"

#include <lua.h>

/* If not null, receives the warnings of all VMs instead of the log, one on each line. Only a tool
 * that runs its VMs in a single thread may set it. */
extern struct buffer *warnings_collected;

static inline bool warnings_are_wanted(void)
{
    return warnings_collected || log_threshold == LOG_LEVEL_DEBUG;
}

/* Appends "FILE:LINE" for the running line of the app. Within a rock, that is the line of the app
 * that has called the rock. Returns false, and appends nothing, if the running code belongs to a
 * shipped module, or no file of the app has called it. */
bool warnings_locate(lua_State *L, struct buffer *position);
/* Reports a warning, unless the running call has reported the same one, or WARNINGS_MAX others. */
void warnings_report(lua_State *L, struct slice position, const char *text);
/* Warns if standard Lua may find another `length` for the table or handle at `at`. */
void warnings_check_length(lua_State *L, int at, lua_Integer length);

/* The other checks are about the arguments of the running C function, which scripts call `name`. */

/* Warns of options or other data after the `count` arguments that the function takes. It must be
 * called before anything is pushed. `has_options` says that the last of them holds options. */
void warnings_check_surplus(lua_State *L, const char *name, int count, bool has_options);
/* Warns if a time seems to be in microseconds. */
void warnings_check_time(lua_State *L, const char *name, uint64_t time_ms);
/* Warns of what `range`, `count`, `at` and `rank` ignore in the table at 1, or misread in the
 * options at 2. */
void warnings_check_range(lua_State *L, const char *name);
/* Warns if the date at 1 asks os.time for daylight saving time. */
void warnings_check_date(lua_State *L);

#endif
