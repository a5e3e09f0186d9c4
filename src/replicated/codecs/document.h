/*
 * A document is the value of an SQL column whose type is a list or a map. A row has it as a string
 * of plain JSON, with sorted keys, no spaces and only the necessary escapes. SQLite never writes
 * that text, because its releases print numbers differently.
 *
 * The type of a document is a text such as "list of map of integer". Its last word is "any",
 * "boolean", "integer", "number" or "string".
 */
#ifndef MOONCLAVE_REPLICATED_CODECS_DOCUMENT_H
#define MOONCLAVE_REPLICATED_CODECS_DOCUMENT_H

#include "base/buffer.h"
#include "base/error.h"

#define DOCUMENT_DEPTH_MAX 100 /* This leaves levels for the rows and the replies around it. */

/* The declared type of such a column in SQLite, by which a SELECT knows it. Its affinity is TEXT.
 */
#define DOCUMENT_SQL_TYPE "JSON TEXT"

/* Precedes the reason why no type of document could hold a value. */
#define DOCUMENT_UNFIT " cannot be stored as JSON: "

/* Appends the text for `value`, which is one canonical msgpack value. The type decides whether an
 * empty table is a list or a map, and makes an integer of 10.0. Fails with BAD_REQUEST if the value
 * has another type, or if document_from_text would not return it. `out` is then unchanged, and the
 * error is meant to follow a name: "[2].id must be an integer, but it is a string". */
enum error_code document_to_text(struct slice type, struct slice value, struct buffer *out,
                                 struct error *error);
/* Like document_to_text, and sets *converted to whether the type has changed any part of the value.
 * If it has not, document_from_text returns the same bytes for that text. */
enum error_code document_to_text_noting(struct slice type, struct slice value, bool *converted,
                                        struct buffer *out, struct error *error);
/* Fails like document_to_text, and also if an empty table would change its JSON type. */
enum error_code document_check(struct slice type, struct slice value, struct error *error);

/* Appends the value of a JSON text as canonical msgpack, with its nulls. Returns false, and appends
 * nothing, if the text is not JSON, has a duplicate key, or exceeds the limits of a document.
 * `error` may be null, and shows no part of the text. */
bool document_from_text(struct slice text, struct buffer *out, struct error *error);

#endif
