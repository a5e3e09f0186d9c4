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

/* A period in which a time zone has one offset from UTC. It begins when the previous one ends. */
struct zone_period {
    int64_t end_s; /* since 1970; the last period has INT64_MAX */
    int64_t offset_s;
};

/* What the cells of a table's `integer` columns have been so far. */
struct cell_history {
    const struct sql_table *table;
    enum cell_kind { CELL_UNSEEN, CELL_NUMBER, CELL_TIME } kinds[ROWS_COLUMNS_MAX];
};

/* What the user's flags and the file's format say about its cells. Zero means undecided. */
struct cell_style {
    char decimal_mark; /* '.' or ',' */
    enum { DATES_UNDECIDED, DATES_DAY_FIRST, DATES_MONTH_FIRST } dates;
    enum { APOSTROPHES_UNDECIDED, APOSTROPHES_KEEP, APOSTROPHES_REMOVE } apostrophes;
    bool accepts_rounded;
    bool is_verbatim;
    bool has_semicolons; /* between its cells, so a comma may be a decimal mark */
    const struct zone_period *periods;
    size_t period_count;
    struct cell_history *history; /* If null, a column may mix times and numbers. */
};

/* Pushes a userdata with the style for the command's options, which are the table at this stack
 * index. The result is valid while Lua keeps that userdata. It takes the zone from the option
 * `zone_periods` (lua/moonclave/cli/import/zone.lua). The style is for the columns of `table`,
 * which it borrows. */
struct cell_style *cell_push_style(struct lua_State *L, int options, const struct sql_table *table);

/* Pushes a list with the names of the columns that have had times. Returns 1. */
int cell_push_time_columns(struct lua_State *L, const struct cell_style *style);

/* Notes the kind of a cell of an `integer` column. Fails if earlier cells had the other kind, as
 * when a spreadsheet has turned one quantity into a date. */
enum error_code cell_check_kind(const struct cell_style *style, const struct sql_column *column,
                                enum cell_kind kind, struct error *error);

/* Appends the value of a cell that is not NULL as msgpack. Otherwise fails with BAD_REQUEST, and
 * leaves `out` unchanged. The error is meant to follow the name of the column and a colon. */
enum error_code cell_read(const struct cell_style *style, const struct sql_column *column,
                          struct slice text, struct buffer *out, struct error *error);

/* Returns true if the column has plain text, rather than documents or another type. */
bool cell_is_text_column(const struct sql_column *column);

/* Returns the text without the white space around it. */
struct slice cell_trim(struct slice text);

/* Returns true if a decimal number, such as "-1.5e3", is a usual text for the float that is nearest
 * to it, so that storing `value` loses none of its digits. */
bool cell_float_keeps_digits(double value, struct slice number);

/* Sets the error to the beginning of the cell's text, quoted and safe for a terminal, followed by a
 * space and the formatted reason. Returns BAD_REQUEST. */
enum error_code cell_reject(struct error *error, struct slice text, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

#endif
