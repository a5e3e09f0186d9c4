/*
 * Keeps the text of an exported cell from running as a formula in a spreadsheet, by putting an
 * apostrophe before it. An import can remove exactly those apostrophes.
 *
 * A spreadsheet that expects semicolons ignores the quotes of a file with commas, and begins a new
 * cell after every semicolon or line break. So the rule also covers the parts of a text that follow
 * a semicolon, a tab, CR or LF. Such a part needs an apostrophe if it begins with "=". With "+",
 * "-" or "@" it needs one only if it could call something, so that a list of items stays as it is.
 */
#ifndef MOONCLAVE_NODE_PROTOCOL_CSV_FORMULA_H
#define MOONCLAVE_NODE_PROTOCOL_CSV_FORMULA_H

#include "base/buffer.h"

/* Returns true if the text begins with = + - @, a tab or CR, after any apostrophes, quotes, spaces
 * and NULs. A plain negative decimal, such as -12.50, is not a formula. */
bool cell_looks_like_formula(struct slice text);

/* Appends the text with an apostrophe before each formula. Returns true if it has any. */
bool cell_add_apostrophes(struct slice text, struct buffer *out);

/* Returns true if the text has an apostrophe that cell_add_apostrophes may have added. */
bool cell_has_apostrophes(struct slice text);

/* Appends the text without those apostrophes. */
void cell_remove_apostrophes(struct slice text, struct buffer *out);

#endif
