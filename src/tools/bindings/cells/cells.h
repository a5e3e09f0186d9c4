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

/* No cluster accepts a row of this size, so it is rejected before it is copied or unpacked. With
 * escapes, the text of a row may be six times as long. */
enum { CELL_ROW_BYTES_MAX = 18 << 20, CELL_TEXT_BYTES_MAX = 6 * CELL_ROW_BYTES_MAX };

/* A period in which a time zone has one offset from UTC. It begins when the previous one ends. */
struct zone_period {
    int64_t end_s; /* since 1970; the last period has INT64_MAX */
    int64_t offset_s;
};

/* What the cells of a table have been so far. */
struct cell_history {
    const struct sql_table *table;
    enum cell_kind { CELL_UNSEEN, CELL_NUMBER, CELL_TIME } kinds[ROWS_COLUMNS_MAX];
    const char *flags; /* that the last cell has asked for */
    size_t problem_count;
    struct cell_problem {
        uint64_t number;
        char flags[48];
        struct error error;
    } problems[32]; /* the first cell that has asked for each flag */
};

/* What the user's flags and the file's format say about its cells. Zero means undecided. */
struct cell_style {
    char decimal_mark; /* '.' or ',' */
    enum { DATES_UNDECIDED, DATES_DAY_FIRST, DATES_MONTH_FIRST } dates;
    enum { APOSTROPHES_UNDECIDED, APOSTROPHES_KEEP, APOSTROPHES_REMOVE } apostrophes;
    bool accepts_rounded;
    bool is_verbatim;
    bool may_have_commas; /* as decimal marks, because they do not separate the cells */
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

/* Notes that the cell which is being rejected could be read with these flags, which commas
 * separate. Returns `error`. */
struct error *cell_ask(const struct cell_style *style, const char *flags, struct error *error);

/* Returns true if a rejected cell has asked for flags. Its error is then kept for
 * cell_push_problems, and the reader goes on, so that one run finds all flags. */
bool cell_defer(const struct cell_style *style, uint64_t number, const struct error *error);

/* Pushes a list of { number, why, flags } for the deferred errors. Returns 1. */
int cell_push_problems(struct lua_State *L, const struct cell_style *style);

/* Fails if a row or a value of this size exceeds CELL_ROW_BYTES_MAX. */
enum error_code cell_check_size(size_t size, struct error *error);

/* Notes the kind of a cell of an `integer` column. Fails if earlier cells had the other kind, as
 * when a spreadsheet has turned one quantity into a date. */
enum error_code cell_check_kind(const struct cell_style *style, const struct sql_column *column,
                                enum cell_kind kind, struct error *error);

/* Appends the value of a cell that is not empty as msgpack, which is nil for a word such as NA in
 * an optional column that is not text. Otherwise fails with BAD_REQUEST, and leaves `out`
 * unchanged. The error is meant to follow the name of the column and a colon. */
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
