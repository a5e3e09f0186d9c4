/*
 * Parses JSON with simdjson, and passes each token to a C function. This header is included from
 * both C and C++, so it includes no other header of the project.
 *
 * Any thread may parse. A call needs about seven times the size of its text, and usually touches
 * only a part of that. Each thread keeps at most 2 MiB for its next call.
 */
#ifndef MOONCLAVE_REPLICATED_CODECS_JSON_TOKENS_H
#define MOONCLAVE_REPLICATED_CODECS_JSON_TOKENS_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

enum json_token_type {
    JSON_NULL,
    JSON_FALSE,
    JSON_TRUE,
    JSON_INTEGER,
    JSON_LARGE_INTEGER, /* It does not fit into int64_t, and `number` is the nearest float. */
    JSON_FLOAT,
    JSON_STRING,
    JSON_KEY,
    JSON_ARRAY,
    JSON_OBJECT,
    JSON_END, /* of the innermost array or object, whose offset it repeats */
};

struct json_token {
    enum json_token_type type;
    size_t offset; /* of the token's first byte in the text */
    int64_t integer;
    double number;
    /* A key or string, as UTF-8 without escapes. It is valid until json_parse returns. */
    const char *string;
    size_t string_size;
};

enum json_outcome {
    JSON_PARSED,
    JSON_STOPPED,        /* by the visitor */
    JSON_BAD_CHARACTERS, /* invalid UTF-8, or a damaged string; simdjson does not say where */
    JSON_BAD_VALUE,
    JSON_BAD_NUMBER,
    JSON_HUGE_NUMBER,
    JSON_BAD_ESCAPE,
    JSON_BAD_ARRAY,
    JSON_BAD_OBJECT,
    JSON_INCOMPLETE,
    JSON_TRAILING_TEXT,
    JSON_TOO_LONG, /* simdjson's limit is 4 GiB */
};

/* Returns false to stop the parsing. A visitor must limit the depth, because the parser recurses.
 * It must not call json_parse or longjmp, and so must not call Lua. */
typedef bool json_visitor(void *context, const struct json_token *token);

/* Visits the tokens of one JSON value in the order of the text, up to the first error. For a syntax
 * error, sets *offset to the start of the token at fault, or to `size` if the text ends too early.
 * Aborts if there is no memory. */
enum json_outcome json_parse(const uint8_t *text, size_t size, json_visitor *visit, void *context,
                             size_t *offset);

#ifdef __cplusplus
}
#endif

#endif
