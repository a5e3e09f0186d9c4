/* Fits the values of JSON and SQLite, which have types of their own, to the declared columns. */
#ifndef MOONCLAVE_TOOLS_BINDINGS_CELLS_VALUES_H
#define MOONCLAVE_TOOLS_BINDINGS_CELLS_VALUES_H

#include "tools/bindings/cells/cells.h"

/* Returns true if the column has the type of this name, such as "bytes". */
bool cell_has_type(const struct sql_column *column, const char *name);

/* Appends a value that is neither a list nor a map. Text in a column that is not a `string` is read
 * as a cell. Errors are as in cell_read. Any other value that does not fit is appended as it is,
 * for the plan to reject. */
enum error_code cell_convert(const struct cell_style *style, const struct sql_column *column,
                             struct mp_item value, struct buffer *out, struct error *error);

#endif
