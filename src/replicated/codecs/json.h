/*
 * Converts JSON text to msgpack values and back, using simdjson. Integers of up to 64 bits stay
 * exact, and a larger integer becomes a float if that keeps its digits. The depth is limited, and
 * errors give the line and column. Values and errors do not depend on the release of simdjson or on
 * the processor.
 *
 * Bytes that are not UTF-8 are written and read as {"$bytes": base64}. As the key of a map they are
 * written and read as "$bytes:base64". The floats that JSON lacks are written and read as
 * {"$float": "inf"}, "-inf" and "nan". null becomes nil, but in a map its key is left out. A map or
 * a key that only looks like such a tag is written and read with \u0024 for its $.
 */
#ifndef MOONCLAVE_REPLICATED_CODECS_JSON_H
#define MOONCLAVE_REPLICATED_CODECS_JSON_H

#include "base/buffer.h"
#include "base/error.h"

/** The arrays and objects in one JSON text, including the body of a route. A byte of text can cost
 * a hundred bytes of memory, so split a larger request, or use MessagePack. */
#define JSON_CONTAINERS_MAX 262144

#define JSON_BYTES_KEY "$bytes:" /* precedes the base64 of a key that is not UTF-8 */

/* Appends one canonical msgpack value. Fails with BAD_REQUEST ("line 3 column 7: ...") for invalid
 * JSON, a number that a float cannot hold, NUL in a key, a duplicate key or invalid base64. `out`
 * is then unchanged. This is for a client's text, so NaN fails too: it would pass an app's checks
 * such as `if amount < 0 or amount > balance then reject() end`. */
enum error_code json_to_value(struct slice json, struct buffer *out, struct error *error);
/* Like json_to_value, but a null in an object is kept as nil. Apps and admin actions use this. */
enum error_code json_to_arguments(struct slice json, struct buffer *out, struct error *error);
/* Like json_to_arguments, for an array that contains arguments, and so may be one level deeper. */
enum error_code json_to_call(struct slice json, struct buffer *out, struct error *error);
/* Like json_to_arguments, but accepts NaN. This is the reverse of json_from_value. */
enum error_code json_to_data(struct slice json, struct buffer *out, struct error *error);
/* Like json_to_data, but "$bytes", "$bytes:..." and "$float" are ordinary keys. */
enum error_code json_to_plain_data(struct slice json, struct buffer *out, struct error *error);
/* Like json_to_data, or json_to_plain_data if `is_plain`, for a text with at most `depth_max`
 * levels of arrays and objects. The other functions allow VALUE_DEPTH_MAX, which is the most. */
enum error_code json_to_data_within(struct slice json, bool is_plain, unsigned depth_max,
                                    struct buffer *out, struct error *error);
/* For imports. Like json_to_data, but an integer may lose digits. Sets *rounded to true if an
 * integer has become a float. */
enum error_code json_to_data_noting(struct slice json, bool *rounded, struct buffer *out,
                                    struct error *error);

/* The type of the functions above that have three parameters. */
typedef enum error_code json_converter(struct slice json, struct buffer *out, struct error *error);

struct json_cost {
    size_t bytes;  /* of memory, besides those of the strings */
    size_t values; /* including keys; an empty array or object counts twice */
};
/* Estimates the cost of decoding the text, in one cheap pass. */
struct json_cost json_decoding_cost(struct slice json);

/* The most floats in one response. Printing a float takes over a microsecond, so more would block
 * the event loop for too long. */
#define JSON_FLOATS_MAX 262144
#define JSON_FLOATS_TEXT \
    "the response has more than 262144 floats, which is too many for JSON: fetch the data in " \
    "pages, or over msgpack-RPC. If the request has run a command, this error does not undo it"
bool json_has_too_many_floats(struct slice value);
/* Returns an estimate of the memory that json_from_value needs for its text. */
size_t json_encoding_bytes(struct slice value);
/* Appends compact JSON. Map keys that are integers become strings. Fails with BAD_REQUEST if the
 * bytes are not one msgpack value, and `out` is then unchanged. */
enum error_code json_from_value(struct slice value, struct buffer *out, struct error *error);
/* Appends text, which must be valid UTF-8, as a JSON string. */
void json_append_string(struct buffer *out, struct slice text);
/* Like json_from_value, but also fails if a string or a float would need a tag. */
enum error_code json_from_plain_value(struct slice value, struct buffer *out, struct error *error);

#endif
