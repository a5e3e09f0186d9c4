/*
 * Every error that Moonclave can report. To add an error, add a row to one of the two tables. The
 * numbers must not change, because nodes send them to each other. The messages of rejected entries
 * must not change either, because they are part of the hash chain that nodes compare.
 *
 * The outcome tells a client whether its command may still take effect:
 *   DEFINITE  it was not applied, and never will be
 *   UNKNOWN   it may have been applied, or may still be
 * The outcome describes this request only. If an earlier request with the same session and
 * sequence, or the same idempotency key, had an unknown outcome, that does not change when a retry
 * is rejected.
 */
#ifndef MOONCLAVE_BASE_ERROR_H
#define MOONCLAVE_BASE_ERROR_H

#include <stddef.h>

/* clang-format off */
/* The errors that clients see: name, number, code, HTTP status, outcome, and the default
 * message. */
#define ERROR_TABLE(X) \
    X(OK,                    0, "ok",                   200, DEFINITE, "done") \
    X(REJECTED,              1, "rejected",             409, DEFINITE, "the state machine rejected the command") \
    X(NOT_LEADER,            2, "not_leader",           503, DEFINITE, "this node does not lead and knows no leader") \
    X(TIMEOUT,               3, "timeout",              504, UNKNOWN,  "no outcome in time: it may or may not have been applied") \
    X(UNAVAILABLE,           4, "unavailable",          503, DEFINITE, "the cluster cannot serve this now: try again") \
    X(OVERLOADED,            5, "overloaded",           429, DEFINITE, "too much is waiting: try again later") \
    X(TOO_LARGE,             6, "too_large",            413, DEFINITE, "larger than the limit") \
    X(BAD_REQUEST,           7, "bad_request",          400, DEFINITE, "the request is malformed") \
    X(COMMAND_FAILED,        8, "command_failed",       500, DEFINITE, "the script raised an error; nothing was changed") \
    X(NO_SUCH_COMMAND,       9, "no_such_command",      404, DEFINITE, "the app has no command or query of that name") \
    X(SESSION_EXPIRED,      10, "session_expired",      409, DEFINITE, "the session has expired") \
    X(UNAUTHORIZED,         11, "unauthorized",         401, DEFINITE, "not allowed") \
    X(SHUTTING_DOWN,        12, "shutting_down",        503, DEFINITE, "this node is stopping: use another") \
    X(NOT_FOUND,            13, "not_found",            404, DEFINITE, "there is no such thing") \
    X(DISK_FULL,            14, "disk_full",            507, DEFINITE, "the disk is full: free some space, and the node resumes by itself") \
    X(ID_MISMATCH,          17, "id_mismatch",          409, DEFINITE, "this belongs to another node or cluster") \
    X(SCRIPT,               20, "script_error",         500, DEFINITE, "the app's script is not valid") \
    X(INTERNAL,             22, "internal",             500, UNKNOWN,  "an internal error") \
    X(CONFLICT,             23, "conflict",             409, DEFINITE, "it changed in the meantime: check again before retrying") \
    X(SEQUENCE_TOO_OLD,     24, "sequence_too_old",     409, DEFINITE, "the session keeps no reply to a sequence that old: it was not applied now") \
    X(IDEMPOTENCY_CONFLICT, 25, "idempotency_conflict", 409, DEFINITE, "this key or sequence was used for another request: that one stands, and this one was not applied") \
    X(COMMIT_UNKNOWN,       27, "commit_unknown",       507, UNKNOWN,  "the disk is full, but other nodes may have stored the command: it may or may not have been applied") \
    X(MEMBERSHIP_DENIED,    30, "membership_denied",    403, DEFINITE, "the membership policy does not allow it, or no majority would be left") \
    X(STATE_FULL,           31, "state_full",           507, DEFINITE, "the state has reached state_bytes_max, or the size that the disks allow: nothing was changed") \
    X(FORBIDDEN,            32, "forbidden",            403, DEFINITE, "this needs another role") \
    X(CURSOR_EXPIRED,       33, "cursor_expired",       409, DEFINITE, "keep_ms has deleted rows after this cursor: read the feed from its start to get the remaining rows")

/* The errors within a node, between nodes, and of the command line: name, number, code, the error
 * that a client sees instead, and the default message. */
#define PRIVATE_ERROR_TABLE(X) \
    X(IO,      15, "io_error", INTERNAL,    "the disk failed: this node stops") \
    X(CORRUPT, 16, "corrupt",  INTERNAL,    "stored data is damaged: this node stops") \
    X(VERSION, 18, "version",  BAD_REQUEST, "written by a newer or unknown version") \
    X(WIPED,   19, "wiped",    UNAVAILABLE, "this node lost its data: remove it and let it join again") \
    X(USAGE,   21, "usage",    BAD_REQUEST, "the command line or a setting is not valid") \
    X(REMOVED, 26, "removed",  UNAVAILABLE, "this node was removed from the cluster: to come back it joins with an empty data folder") \
    X(EPOCH_ENDED, 34, "epoch_ended", TIMEOUT, "a restore has replaced the data since this work began, so its earlier commands may have been undone, and its later ones are not applied: begin again") \
    X(OLD_API, 35, "old_api",  UNAVAILABLE, "this node was behind, and has served the request with an api.lua that a deploy had replaced: try again")
/* clang-format on */

enum error_code {
#define X(name, number, ...) ERROR_##name = number,
    ERROR_TABLE(X) PRIVATE_ERROR_TABLE(X)
#undef X
};

#define ERROR_TEXT_MAX 512

/* A failure, as reported to a person: what happened, where, and what to do. Plain memory, nothing
 * to free. */
struct error {
    enum error_code code;
    char text[ERROR_TEXT_MAX];
};

/* Sets the code and the formatted text, truncated if too long (error_text_end). `error` may be
 * null. Returns code. */
enum error_code error_set(struct error *error, enum error_code code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Removes an incomplete character from the end of a truncated text, so that it stays valid
 * UTF-8. */
void error_text_end(char *text);

/* Returns the error of ERROR_TABLE that a client sees for `code`. That error also determines the
 * HTTP status and the outcome. */
enum error_code error_for_client(enum error_code code);
const char *error_name(enum error_code code); /* "not_leader"; "internal" for an unknown number */
const char *error_help(enum error_code code); /* the default message */
int error_http_status(enum error_code code);  /* for example 503 */
bool error_is_definite(enum error_code code); /* true if the outcome is DEFINITE */
bool error_from_number(unsigned number, enum error_code *code);             /* false: no such row */
bool error_from_name(const char *name, size_t size, enum error_code *code); /* false: no such row */

#endif
