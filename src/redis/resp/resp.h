/*
 * Redis' protocols RESP2 and RESP3: parses commands and formats replies. It does no I/O.
 */
#ifndef MOONCLAVE_REDIS_RESP_RESP_H
#define MOONCLAVE_REDIS_RESP_RESP_H

#include "base/buffer.h"
#include "base/error.h"

/* ---- parser.c ---- */

/* The parser's state for one connection. Initialize it with zeros. */
struct resp_parser {
    size_t scanned;    /* bytes of an incomplete command that need not be scanned again */
    uint64_t missing;  /* arguments of that command that have not begun */
    uint64_t skipping; /* bytes that are left of a rejected argument */
    bool rejected;     /* the rest of the command is skipped */
};

/* A command's name and arguments, which borrow from the input and from this struct. Initialize it
 * with zeros, and reuse it for each command. */
struct resp_command {
    struct slice *words;
    size_t count, capacity;
    struct buffer unquoted;
};
void resp_command_deinit(struct resp_command *command);

/* Reads the next command, as an array of bulk strings or as a line of words. The first *used bytes
 * of the input are consumed, whatever the result; pass the others again.
 *   OK           command->count words. 0: no command yet; more input is needed if *used is 0, too
 *   TOO_LARGE    the command has more than bytes_max bytes. It is skipped as it arrives, and the
 *                next one is read
 *   BAD_REQUEST  this is not the protocol: close the connection
 * The error's text is for the client. */
enum error_code resp_parse(struct resp_parser *parser, struct slice input, size_t bytes_max,
                           struct resp_command *command, size_t *used, struct error *error);

/* ---- writer.c ---- */

struct resp_writer {
    struct buffer *out;
    bool three;                                                 /* RESP3 */
    uint64_t (*receivers)(void *context, struct slice channel); /* for resp_reply */
    void *context;
};

enum resp_aggregate { RESP_ARRAY = '*', RESP_MAP = '%', RESP_SET = '~', RESP_PUSH = '>' };

/* Writes the header of an aggregate. For a map, `count` is the number of pairs. */
void resp_head(const struct resp_writer *writer, enum resp_aggregate kind, uint64_t count);
void resp_integer(const struct resp_writer *writer, int64_t value);
void resp_string(const struct resp_writer *writer, struct slice value);
void resp_text(const struct resp_writer *writer, const char *value);
void resp_verbatim(const struct resp_writer *writer, struct slice value);
void resp_null(const struct resp_writer *writer);
void resp_status(const struct resp_writer *writer, const char *text);
/* Writes an error. The text begins with a code such as ERR. Line ends become spaces. */
void resp_error(const struct resp_writer *writer, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Writes an error of Moonclave under the code that Redis has for its kind. */
void resp_failure(const struct resp_writer *writer, enum error_code code, struct slice message);
/* Writes a reply of protocol/request.h. guide/appendix/redis.md describes how each value is
 * converted. */
void resp_reply(const struct resp_writer *writer, enum error_code code, struct slice body);

#endif
