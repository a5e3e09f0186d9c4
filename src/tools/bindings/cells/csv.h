/*
 * Turns the text of a CSV or TSV file into rows of a table, with libcsv and cell_read (cells.h).
 * The caller finds the header (lua/moonclave/cli/import/csv.lua), and feeds the text below it in
 * pieces of any size. Lines end with LF, CRLF or CR, and are counted also within quotes.
 */
#ifndef MOONCLAVE_TOOLS_BINDINGS_CELLS_CSV_H
#define MOONCLAVE_TOOLS_BINDINGS_CELLS_CSV_H

#include "tools/bindings/cells/cells.h"

/* What a cell of the header stands for, if it is not the position of a column of the table. */
enum { CSV_FIELD_IGNORED = -1, CSV_FIELD_UNNAMED = -2 /* The cells below it must be empty. */ };

struct csv_layout {
    const struct sql_table *table;
    struct cell_style style;
    uint8_t separator;
    bool is_padded; /* Spaces outside of quotes are not a part of a cell. */
    /* Some programs write no quotes around cells, so that a text may begin with one. */
    enum { CSV_QUOTES_REMOVE, CSV_QUOTES_KEEP, CSV_QUOTES_UNDECIDED } quoting;
    /* MySQL and Postgres' text format write \t for a tab, and \N for NULL. */
    enum { CSV_ESCAPES_UNDECIDED, CSV_ESCAPES_KEEP, CSV_ESCAPES_DECODE } escapes;
    struct slice null_text;     /* stands for NULL in any column, unless it is empty */
    int numbered;               /* 1 + the position of a column that gets 1, 2, ...; 0: none */
    const int *fields;          /* one for each cell of the header; no column occurs twice */
    const struct slice *header; /* the texts of those cells */
    size_t field_count;
    uint64_t first_line; /* the number of the line that is fed first */
};

struct csv_outcome {
    /* Each row is a msgpack array of its line and a value for each column of the table. The caller
     * may empty this buffer. */
    struct buffer rows;
    uint64_t empty_rows; /* that were skipped */
    struct error error;  /* has a code once the reader has stopped */
    uint64_t error_line;
};

struct csv_reader;

/* The reader borrows what the layout points to. */
struct csv_reader *csv_reader_new(const struct csv_layout *layout);
void csv_reader_free(struct csv_reader *reader); /* Null is allowed. */

/* These read the next piece, and the end of the text. They do nothing after an error. The result
 * belongs to the reader. */
struct csv_outcome *csv_reader_feed(struct csv_reader *reader, struct slice text);
struct csv_outcome *csv_reader_finish(struct csv_reader *reader);

/* Appends each cell of the first row of a text as a msgpack string, however its quotes are placed,
 * and without the spaces outside of them. Returns the number of bytes up to the end of that row,
 * including one CR or LF. */
size_t csv_split_row(struct slice text, uint8_t separator, struct buffer *cells);

#endif
