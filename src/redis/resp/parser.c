/*
 * Parses RESP input into commands. No memory is reserved for a length that a client announces, and
 * a command that arrives in many pieces is scanned only twice in total. The limits and the texts of
 * errors are those of Redis 7.0.
 */
#include "redis/resp/resp.h"

#include "base/memory.h"
#include "base/limits.h"

#include <ctype.h>
#include <stdlib.h>

#define LINE_MAX_BYTES 65536
#define BULK_MAX       (INT64_C(512) << 20)
/* No client will send this many bytes, so the parser does not wait to skip them. */
#define BULK_IMPLAUSIBLE (INT64_C(1) << 32)
#define WORD_BYTES_MIN   6 /* of an empty bulk string */

void resp_command_deinit(struct resp_command *command)
{
    memory_free(command->words);
    buffer_deinit(&command->unquoted);
}

static void add_word(struct resp_command *command, const uint8_t *data, size_t size)
{
    if (command->count == command->capacity)
        command->words =
            memory_grow(command->words, command->count, &command->capacity, sizeof *command->words);
    command->words[command->count++] = slice_of(data, size);
}

static enum error_code violation(struct error *error, const char *what)
{
    return error_set(error, ERROR_BAD_REQUEST, "Protocol error: %s", what);
}

/* ---- a line of words, as typed into telnet ---- */

/* `at` is after a backslash within double quotes. Returns how many bytes the escape has. */
static size_t unescape(const uint8_t *at, const uint8_t *end, uint8_t *byte)
{
    static const char letters[] = "nrtba", meant[] = "\n\r\t\b\a";
    const char *letter = memchr(letters, *at, sizeof letters - 1);
    *byte = letter != NULL ? (uint8_t)meant[letter - letters] : *at;
    if (*at != 'x' || end - at < 3 || !isxdigit(at[1]) || !isxdigit(at[2])) return 1;
    *byte = (uint8_t)strtoul((const char[]){(char)at[1], (char)at[2], 0}, NULL, 16);
    return 3;
}

/* Returns the end of the word, or null if its quotes are not balanced. */
static const uint8_t *read_word(const uint8_t *at, const uint8_t *end, struct buffer *out)
{
    for (uint8_t quote = 0; quote != 0 || (at < end && !isspace(*at));) {
        if (at == end) return NULL;
        uint8_t byte = *at++;
        if (quote != 0 && byte == quote) return at == end || isspace(*at) ? at : NULL;
        if (quote == 0 && (byte == '"' || byte == '\'')) {
            quote = byte;
            continue;
        }
        if (byte == '\\' && at < end && (quote == '"' || (quote == '\'' && *at == quote)))
            at += unescape(at, end, &byte);
        buffer_append_byte(out, byte);
    }
    return at;
}

static enum error_code parse_line(struct resp_parser *parser, struct slice input,
                                  struct resp_command *command, size_t *used, struct error *error)
{
    struct buffer *out = &command->unquoted;
    const uint8_t *end = memchr(input.data + parser->scanned, '\n', input.size - parser->scanned);
    size_t size = end != NULL ? (size_t)(end - input.data) : input.size;
    if (size > LINE_MAX_BYTES) return violation(error, "too big inline request");
    parser->scanned = end != NULL ? 0 : size;
    if (end == NULL) return ERROR_OK;
    /* A web page can make a browser send a request here, with commands in its body. */
    if (size > 10 && memcmp(end - 10, " HTTP/1.", 8) == 0)
        return violation(error, "this port does not speak HTTP");
    *used = size + 1;
    buffer_clear(out);
    buffer_reserve(out, *used); /* so the words do not move */
    for (const uint8_t *at = input.data; at < end; at++) {
        size_t begin = out->size;
        if (isspace(*at)) continue;
        at = read_word(at, end, out);
        if (at == NULL) return violation(error, "unbalanced quotes in request");
        add_word(command, out->data + begin, out->size - begin);
    }
    return ERROR_OK;
}

/* ---- an array of bulk strings ---- */

enum length { LENGTH_READ, LENGTH_INCOMPLETE, LENGTH_INVALID };

/* Reads a line such as "$12" at *at, and moves past it. */
static inline enum length read_length(struct slice input, size_t *at, int64_t *length)
{
    size_t first = *at + 1, i = first;
    bool negative = i < input.size && input.data[i] == '-';
    first = i += negative;
    for (*length = 0;
         i < input.size && i - first < 18 && input.data[i] >= '0' && input.data[i] <= '9'; i++)
        *length = *length * 10 + (input.data[i] - '0');
    if (i < input.size && (input.data[i] != '\r' || i == first)) return LENGTH_INVALID;
    if (i + 2 > input.size) return LENGTH_INCOMPLETE;
    if (input.data[first] == '0' && (negative || i > first + 1)) return LENGTH_INVALID;
    if (negative) *length = -*length;
    *at = i + 2;
    return LENGTH_READ;
}

/* Begins to skip an argument that is too large. Only the first error of a command is reported. */
static enum error_code reject(struct resp_parser *parser, int64_t length, size_t bytes_max,
                              struct error *error)
{
    bool reported = parser->rejected;
    *parser = (struct resp_parser){
        .missing = parser->missing - 1, .skipping = (uint64_t)length + 2, .rejected = true};
    if (length >= BULK_IMPLAUSIBLE) *parser = (struct resp_parser){0};
    if (reported) return ERROR_OK;
    if (length > BULK_MAX)
        return error_set(error, ERROR_TOO_LARGE, "Protocol error: invalid bulk length");
    return error_set(error, ERROR_TOO_LARGE, "the command has more than %zu bytes. %s", bytes_max,
                     limit_way_out(LIMIT_COMMAND_SIZE));
}

static enum error_code parse_words(struct resp_parser *parser, struct slice input, size_t bytes_max,
                                   struct resp_command *command, size_t *used, struct error *error)
{
    for (; parser->missing > 0; parser->missing--) {
        size_t at = parser->scanned;
        int64_t length;
        if (at == input.size) return ERROR_OK;
        if (input.data[at] != '$')
            return error_set(error, ERROR_BAD_REQUEST, "Protocol error: expected '$', got '%c'",
                             input.data[at]);
        enum length read = read_length(input, &at, &length);
        if (read == LENGTH_INCOMPLETE) return ERROR_OK;
        if (read == LENGTH_INVALID || length < 0) return violation(error, "invalid bulk length");
        if (parser->rejected ||
            at + (uint64_t)length + 2 + (parser->missing - 1) * WORD_BYTES_MIN > bytes_max) {
            *used = length >= BULK_IMPLAUSIBLE ? input.size : at;
            return reject(parser, length, bytes_max, error);
        }
        if (at + (size_t)length + 2 > input.size) return ERROR_OK;
        add_word(command, input.data + at, (size_t)length);
        parser->scanned = at + (size_t)length + 2;
    }
    *used = parser->scanned;
    *parser = (struct resp_parser){0};
    return ERROR_OK;
}

enum error_code resp_parse(struct resp_parser *parser, struct slice input, size_t bytes_max,
                           struct resp_command *command, size_t *used, struct error *error)
{
    command->count = 0;
    *used = parser->skipping < input.size ? (size_t)parser->skipping : input.size;
    parser->skipping -= *used;
    if (*used > 0 || input.size == 0) return ERROR_OK;
    bool resumed = parser->missing > 0;
    if (!resumed) {
        int64_t count;
        parser->rejected = false;
        if (input.data[0] != '*') return parse_line(parser, input, command, used, error);
        enum length read = read_length(input, &parser->scanned, &count);
        if (read == LENGTH_INCOMPLETE) return ERROR_OK;
        if (read == LENGTH_INVALID || count > INT32_MAX)
            return violation(error, "invalid multibulk length");
        parser->missing = count > 0 ? (uint64_t)count : 0;
    }
    enum error_code code = parse_words(parser, input, bytes_max, command, used, error);
    bool complete = code == ERROR_OK && *used > 0 && command->count > 0;
    /* A resumed scan has missed the earlier words, so the complete command is parsed again. */
    if (complete && resumed) return resp_parse(parser, input, bytes_max, command, used, error);
    if (!complete) command->count = 0;
    return code;
}
