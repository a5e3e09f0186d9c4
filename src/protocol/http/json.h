/*
 * JSON text to msgpack values and back, on jansson. Integers of up to 64 bits stay exact, larger
 * ones become floats. Depth is limited; errors have line and column. Bytes that are not UTF-8 are
 * {"$bytes": base64} both ways; as the key of a map "$bytes:base64" (out only). The floats that
 * JSON lacks are {"$float": "inf"}, "-inf" and "nan", both ways. null is nil, but in a map its key
 * is left out.
 */
#ifndef MOONCLAVE_PROTOCOL_HTTP_JSON_H
#define MOONCLAVE_PROTOCOL_HTTP_JSON_H

#include "base/buffer.h"
#include "base/error.h"

/* The limit on arrays and objects in one text, because a byte of text can cost a hundred bytes of
 * memory. */
#define JSON_CONTAINERS_MAX 262144

/* Appends one canonical msgpack value. BAD_REQUEST "line 3 column 7: ..." (also numbers beyond a
 * float, NUL in keys, a key given twice, invalid base64); `out` is then as before. */
enum error_code json_to_value(struct slice json, struct buffer *out, struct error *error);
/* Like json_to_value, but a null in an object stays, as nil. For apps. */
enum error_code json_to_data(struct slice json, struct buffer *out, struct error *error);

struct json_cost {
    size_t bytes;  /* of memory, besides those of the strings */
    size_t values; /* including keys; an empty array or object counts twice */
};
/* Estimates what it takes to decode the text, in one cheap pass. */
struct json_cost json_decoding_cost(struct slice json);

/* Printing a float takes over a microsecond, so an answer with more of them would hold the event
 * loop for too long. */
#define JSON_FLOATS_MAX 262144
#define JSON_FLOATS_TEXT \
    "the request was done, but its result has more than 262144 floats, which is too many for " \
    "JSON: " \
    "fetch it in pages, or over msgpack-RPC"
bool json_has_too_many_floats(struct slice value);
/* Appends compact JSON. Map keys that are integers become strings. BAD_REQUEST: the bytes are not a
 * value; `out` is then as before. */
enum error_code json_from_value(struct slice value, struct buffer *out, struct error *error);

#endif
