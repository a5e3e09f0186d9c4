/* Decodes the two encodings in URLs: %XX escapes (RFC 3986, section 2.1) and query strings (the
 * WHATWG form encoding). */
#ifndef MOONCLAVE_BASE_URI_H
#define MOONCLAVE_BASE_URI_H

#include "base/buffer.h"
#include "base/error.h"

/* Appends `text`, decoding every %XX, and '+' to a space if `plus`. Returns BAD_REQUEST, and leaves
 * `out` unchanged, if an escape is malformed. */
#define URI_BROKEN_ESCAPE "has a broken escape: write a percent sign as %25"
enum error_code uri_percent_decode(struct slice text, bool plus, struct buffer *out);

/* Appends a query string ("a=1&b=2", without the question mark) as a canonical msgpack map of
 * strings. If a name is repeated, its last value is used. A name without '=' has the value "", and
 * empty parts are skipped. Returns BAD_REQUEST, and leaves `out` unchanged, if an escape is
 * malformed or there are more than URI_QUERY_MAX parameters. */
#define URI_QUERY_MAX 128
enum error_code uri_query_to_value(struct slice query, struct buffer *out, struct error *error);
/* Works like uri_query_to_value, but each name has an array of all its values, in their order. */
enum error_code uri_query_to_lists(struct slice query, struct buffer *out);

#endif
