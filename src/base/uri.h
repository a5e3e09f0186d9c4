/* The two encodings in URLs: %XX escapes (RFC 3986, section 2.1) and query strings (the WHATWG form
 * encoding). */
#ifndef MOONCLAVE_BASE_URI_H
#define MOONCLAVE_BASE_URI_H

#include "base/buffer.h"
#include "base/error.h"

/* Appends `text`, decoding every %XX, and '+' to a space if `plus`. BAD_REQUEST: a broken escape;
 * `out` is unchanged. */
enum error_code uri_percent_decode(struct slice text, bool plus, struct buffer *out);

/* Appends a query string ("a=1&b=2", without the question mark) as a canonical msgpack map of
 * strings. Of equal names the last one counts, a name without '=' has the value "", and empty parts
 * are skipped. BAD_REQUEST: a broken escape, or more than URI_QUERY_MAX names; `out` is then
 * unchanged. */
#define URI_QUERY_MAX       128
#define URI_QUERY_MALFORMED "the query string has a broken escape (%XX) or more than 128 names"
enum error_code uri_query_to_value(struct slice query, struct buffer *out);

#endif
