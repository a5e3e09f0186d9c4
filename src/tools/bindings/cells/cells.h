/*
 * Reads the text of a cell as a value of a declared column, for `moonclave import`. The column's
 * type decides what the text means. A text that could mean two values is an error, whose message
 * names the flag that decides.
 */
#ifndef MOONCLAVE_TOOLS_BINDINGS_CELLS_CELLS_H
#define MOONCLAVE_TOOLS_BINDINGS_CELLS_CELLS_H

#include "base/error.h"
#include "replicated/rows/schema.h"

struct lua_State;

/* What the user's flags and the file's format say about its cells. */
struct cell_style;

/* Pushes a userdata with the style for the command's options, which are the table at this stack
 * index. The result is valid while Lua keeps that userdata. */
struct cell_style *cell_push_style(struct lua_State *L, int options);

/* Appends the value of a cell that is not NULL as msgpack. Otherwise fails with BAD_REQUEST, and
 * leaves `out` unchanged. The error is meant to follow the name of the column and a colon. */
enum error_code cell_read(const struct cell_style *style, const struct sql_column *column,
                          struct slice text, struct buffer *out, struct error *error);

#endif
