/*
 * What text search knows about Unicode beyond SQLite's tokenizer, whose tables are those of
 * Unicode 6.1, and which counts every later character as a letter. All texts are UTF-8.
 *
 * The tables are derived from Unicode 14.0.0, and must never change. FTS5 deletes a row by
 * splitting its text again, and corrupts the index if it gets other words than at the insert. Nodes
 * copy each other's files, so the tables cannot come from a library whose version may differ.
 */
#ifndef MOONCLAVE_NODE_TABLES_SEARCH_CHARACTERS_H
#define MOONCLAVE_NODE_TABLES_SEARCH_CHARACTERS_H

#include "base/buffer.h"

/* Appends all symbols and punctuation marks that SQLite mistakes for letters. */
void characters_list_symbols(struct buffer *out);
/* Appends the text with a space in place of each of those symbols. */
void characters_blank_symbols(struct buffer *out, struct slice text);
/* Appends a lower-case word in decomposed form and without its accents, which may leave nothing.
 * Variants of a character, such as its fullwidth form, are replaced by the usual one. */
void characters_remove_accents(struct buffer *out, struct slice word);

#endif
