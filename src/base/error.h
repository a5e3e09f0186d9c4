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
 * message. The comments become guide/errors.md. */
#define ERROR_TABLE(X) \
    X(OK,                    0, "ok",                   200, DEFINITE, "done") \
    /** The app rejected the request. Most apps send a code of their own instead. */ \
    X(REJECTED,              1, "rejected",             409, DEFINITE, "the state machine rejected the command") \
    /** Only the leader can handle this request, and this node is not the leader. Retry the
     * request. */ \
    X(NOT_LEADER,            2, "not_leader",           503, DEFINITE, "this node does not lead and knows no leader") \
    /** The request did not complete in time, or a [restore](backups.md) has interrupted its
     * handler. Retry a command with the same `Idempotency-Key`. */ \
    X(TIMEOUT,               3, "timeout",              504, UNKNOWN,  "no outcome in time: it may or may not have been applied") \
    /** There is no leader, or the node is not ready or not a member. Retry the request. */ \
    X(UNAVAILABLE,           4, "unavailable",          503, DEFINITE, "the cluster cannot serve this now: try again") \
    /** There are too many requests, sessions or idempotency keys, or the node has too little memory
     * for a large request or result. Retry after a delay. With status 503, this code means that the
     * node has reached `clients_max` connections, or the client [its
     * share](capacity.md#how-clients-share-a-cluster) of them. */ \
    X(OVERLOADED,            5, "overloaded",           429, DEFINITE, "too much is waiting: try again later") \
    /** The request, or a query's result, exceeds a [size limit](limits.md). */ \
    X(TOO_LARGE,             6, "too_large",            413, DEFINITE, "larger than the limit") \
    /** The JSON, an argument or a URL parameter is invalid. This code is also used with status 405
     * for a wrong method, and 415 for an unknown encoding. */ \
    X(BAD_REQUEST,           7, "bad_request",          400, DEFINITE, "the request is malformed") \
    /** The app's code raised an unexpected error or exceeded its step limit. The state is
     * unchanged. */ \
    X(COMMAND_FAILED,        8, "command_failed",       500, DEFINITE, "the script raised an error; nothing was changed") \
    /** The app has no command or query with this name. */ \
    X(NO_SUCH_COMMAND,       9, "no_such_command",      404, DEFINITE, "the app has no command or query of that name") \
    /** The session is not open, or belongs to a token with a different name. Open a new session. An
     * earlier attempt may have been applied. */ \
    X(SESSION_EXPIRED,      10, "session_expired",      409, DEFINITE, "the session has expired") \
    /** The token is missing, invalid, expired or revoked. */ \
    X(UNAUTHORIZED,         11, "unauthorized",         401, DEFINITE, "not allowed") \
    /** The node is stopping. Use another node. */ \
    X(SHUTTING_DOWN,        12, "shutting_down",        503, DEFINITE, "this node is stopping: use another") \
    /** The path, or the node that the request names, does not exist. */ \
    X(NOT_FOUND,            13, "not_found",            404, DEFINITE, "there is no such thing") \
    /** The node's disk is full. The node resumes by itself when you free some space. */ \
    X(DISK_FULL,            14, "disk_full",            507, DEFINITE, "the disk is full: free some space, and the node resumes by itself") \
    /** The node does not belong to the cluster that an RPC client named in `cluster/expect`. */ \
    X(ID_MISMATCH,          17, "id_mismatch",          409, DEFINITE, "this belongs to another node or cluster") \
    /** The app could not be loaded, or its migration failed. */ \
    X(SCRIPT,               20, "script_error",         500, DEFINITE, "the app's script is not valid") \
    /** A handler in `api.lua`, the node or its disk has failed. Use another node, and look for the
     * cause in this node's log output. */ \
    X(INTERNAL,             22, "internal",             500, UNKNOWN,  "an internal error") \
    /** The request conflicts with another change that was made first. Read the current state before
     * you retry. */ \
    X(CONFLICT,             23, "conflict",             409, DEFINITE, "it changed in the meantime: check again before retrying") \
    /** The stored response to this command is gone, because the session has discarded it or a
     * [purge](data.md) has erased it. An earlier attempt may have been applied. */ \
    X(SEQUENCE_TOO_OLD,     24, "sequence_too_old",     409, DEFINITE, "the session keeps no reply to a sequence that old: it was not applied now") \
    /** The idempotency key or session sequence number was already used for a different request,
     * whose outcome is unchanged. If you meant to retry that request, check its effect before you
     * use a new key. */ \
    X(IDEMPOTENCY_CONFLICT, 25, "idempotency_conflict", 409, DEFINITE, "this key or sequence was used for another request: that one stands, and this one was not applied") \
    /** This node's disk is full, but other nodes may have stored the command. Retry it with the
     * same `Idempotency-Key`. */ \
    X(COMMIT_UNKNOWN,       27, "commit_unknown",       507, UNKNOWN,  "the disk is full, but other nodes may have stored the command: it may or may not have been applied") \
    /** The membership policy forbids this change, or the change would leave the cluster without a
     * working majority. */ \
    X(MEMBERSHIP_DENIED,    30, "membership_denied",    403, DEFINITE, "the membership policy does not allow it, or no majority would be left") \
    /** The state has reached `state_bytes_max`, or the leader is [low on disk
     * space](failures.md). */ \
    X(STATE_FULL,           31, "state_full",           507, DEFINITE, "the state has reached state_bytes_max, or the size that the disks allow: nothing was changed") \
    /** The token's role is too low, or the request came from a web page whose origin is not allowed
     * by `api.cors` or `--http-origins`. */ \
    X(FORBIDDEN,            32, "forbidden",            403, DEFINITE, "this needs another role") \
    /** Rows or deletions after the cursor of a [feed](clients.md) have expired. */ \
    X(CURSOR_EXPIRED,       33, "cursor_expired",       409, DEFINITE, "rows or deletions after this cursor are no longer kept: discard any copy of the rows, and read the feed from its start")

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
