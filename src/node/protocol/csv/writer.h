/*
 * Writes the result of a SELECT as CSV (RFC 4180, with LF as the line break). NULL is an empty cell
 * without quotes, and empty text is "". Other values are written as in JSON.
 */
#ifndef MOONCLAVE_NODE_PROTOCOL_CSV_WRITER_H
#define MOONCLAVE_NODE_PROTOCOL_CSV_WRITER_H

#include "base/buffer.h"

/* The caller sets the first three fields, and frees `text`. */
struct cell_writer {
    uint8_t separator;
    bool is_verbatim; /* Formulas get no apostrophe (formula.h). */
    bool has_header;
    struct buffer text;
    uint64_t row_count;
    uint64_t formula_count; /* of the cells that have got an apostrophe */
};

/* Appends the lines for the msgpack of {"columns", "rows"}, which a SELECT with "hex_blobs" has
 * returned (node/tables/reading/reader.h). Returns false if the bytes have another form. */
bool cell_write_page(struct cell_writer *writer, struct slice page);

/* Returns true if the writer puts quotes around this text. */
bool cell_needs_quotes(struct slice text, uint8_t separator);

#endif
