/*
 * Warnings about code that runs without an error, but may compute something else in standard Lua.
 * `moonclave check` collects them. A node logs them at the level debug, for `moonclave dev`. Each
 * warning has the form "FILE:LINE: text [rule]".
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

#endif
