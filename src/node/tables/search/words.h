/*
 * Splits the rows of a search index (search.h), and the text of a search, into words.
 *
 * An index uses SQLite's tokenizer unicode61, with the newer symbols as additional separators, so
 * other programs can search it. But unicode61 can remove only the accents of Latin letters. An
 * index that ignores accents therefore has the tokenizer ignore_accents, which wraps unicode61.
 *
 * Functions that return an int return SQLite's result code, and do nothing if SQLite lacks FTS5.
 */
#ifndef MOONCLAVE_NODE_TABLES_SEARCH_WORDS_H
#define MOONCLAVE_NODE_TABLES_SEARCH_WORDS_H

#include "replicated/rows/schema.h"

struct sqlite3;

/* Appends the value of FTS5's option `tokenize`. */
void sql_words_write_tokenizer(struct buffer *sql, enum sql_tokenizer kind);
/* Defines the tokenizer ignore_accents, which a connection needs to use or check a search index.
 * Newer releases of SQLite, such as 3.54.1, read the file for this, so set the locking mode first.
 */
int sql_words_define_tokenizer(struct sqlite3 *db);
/* Defines words(TEXT) and prefixes(TEXT), which turn any text into a valid query of FTS5. They
 * leave out redundant words, and fail if the text is too long or has too many words. */
int sql_words_define_functions(struct sqlite3 *db);

#define SQL_NO_EXCERPTS "highlight and snippet are not supported: mark the words in the client"
/* Replaces highlight and snippet by functions that fail with this text. Call it once. */
int sql_words_disable_excerpts(struct sqlite3 *db);

#endif
