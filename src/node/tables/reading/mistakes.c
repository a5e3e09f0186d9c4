/*
 * Tells a caller's mistake from a mistake in a SELECT or in the rows. SQLite gives all errors of
 * its functions the same code, so they are recognized by their text. The caller is blamed only if
 * the statement has a parameter in a place that can cause the error. Anything else counts as a
 * failure of the app.
 */
#include "node/tables/internal.h"

/* Sets of the positions in a list of arguments. */
#define ARGUMENT(number) (UINT64_C(1) << ((number)-1))
#define ANY              UINT64_MAX
#define EVERY_SECOND     UINT64_C(0xaaaaaaaaaaaaaaaa)

/* The functions whose JSON text is followed by paths, or by pairs of a path and a value. */
#define PATH_TAKERS "json%_extract json%_remove json%_each json%_tree json_type json_array_length"
#define PAIR_TAKERS "json%_set json%_insert json%_replace"

#define SHORTER   "search for a shorter text"
#define SEND_PATH "send a path such as $.name"
#define SEND_JSON "send the argument as JSON text"

static const struct mistake {
    const char *error; /* a part of SQLite's message */
    const char *names; /* of the functions or operators that raise it, as patterns for LIKE */
    enum { IN_CALL, ON_RIGHT, ON_LEFT } side; /* where the value is, seen from such a name */
    uint64_t positions;                       /* for IN_CALL and ON_RIGHT */
    const char *advice;
} mistakes[] = {
    {"pattern too complex", "like glob", ON_RIGHT, ARGUMENT(1), SHORTER},
    {"too long a text", "instr replace %trim unhex", IN_CALL, ANY, SHORTER},
    {"the text of a search", "words prefixes", IN_CALL, ANY, SHORTER},
    {"fts5: syntax error", "%_search match", ON_RIGHT, ARGUMENT(1), "send only words"},
    {"ESCAPE expression", "escape", ON_RIGHT, ARGUMENT(1), "send one character"},
    {"JSON path", PATH_TAKERS, IN_CALL, ~ARGUMENT(1), SEND_PATH},
    {"JSON path", PAIR_TAKERS, IN_CALL, EVERY_SECOND, SEND_PATH},
    {"JSON path", "->%", ON_RIGHT, ARGUMENT(1), SEND_PATH},
    {"malformed JSON", PATH_TAKERS " " PAIR_TAKERS, IN_CALL, ARGUMENT(1), SEND_JSON},
    {"malformed JSON", "json jsonb json_pretty", IN_CALL, ARGUMENT(1), SEND_JSON},
    {"malformed JSON", "->%", ON_LEFT, 0, SEND_JSON},
    {"integer overflow", "abs", IN_CALL, ANY, "send a number that is closer to zero"},
    {"must be a positive integer", "ntile nth_value", IN_CALL, ANY, "send a number from 1"},
    {"must be a non-negative", "preceding following", ON_LEFT, 0, "send a number from 0"},
    {"LIMIT and OFFSET", "limit offset", ON_RIGHT, ANY, "send a whole number"},
};

/* Returns true if a token matches one of the patterns, which are separated by spaces. */
static bool is_one_of(struct slice token, const char *patterns)
{
    char text[2 * ROWS_NAME_MAX], pattern[ROWS_NAME_MAX];
    slice_to_text(token, text, sizeof text);
    for (const char *at = patterns; *at != 0; at += *at == ' ') {
        const size_t size = strcspn(at, " ");
        slice_to_text(slice_of(at, size), pattern, sizeof pattern);
        if (sqlite3_strlike(pattern, text, 0) == 0) return true;
        at += size;
    }
    return false;
}

static bool is_from_caller(struct slice token)
{
    return is_one_of(token, ":% ?") && !slice_is(token, ":user");
}

/* Returns true if the arguments or the right operand that begin at `at` have a parameter in one of
 * the mistake's positions. */
static bool has_parameter(struct slice sql, size_t at, const struct mistake *mistake)
{
    static const char *const after_operand =
        "= < > ! and as between else escape from glob group having in is join like limit not on or "
        "order select then when where";
    if (mistake->side == IN_CALL && !slice_is(sql_next_token(sql, &at), "(")) return false;
    uint64_t position = ARGUMENT(1);
    for (int depth = 0; depth >= 0 && at < sql.size;) {
        const struct slice token = sql_next_token(sql, &at);
        if (is_from_caller(token) && (mistake->positions & position)) return true;
        if (depth == 0 && mistake->side == ON_RIGHT && is_one_of(token, after_operand)) break;
        if (depth == 0 && slice_is(token, ",")) position <<= 1;
        depth += is_one_of(token, "( case") - is_one_of(token, ") end");
    }
    return false;
}

static bool caller_can_cause(struct slice sql, const struct mistake *mistake)
{
    struct slice previous = slice_text("");
    for (size_t at = 0; at < sql.size;) {
        const struct slice token = sql_next_token(sql, &at);
        if (is_one_of(token, mistake->names) &&
            (mistake->side == ON_LEFT ? is_from_caller(previous) : has_parameter(sql, at, mistake)))
            return true;
        previous = token;
    }
    return false;
}

static int count_occurrences(const char *text, const char *part)
{
    int count = 0;
    for (; (text = strstr(text, part)) != NULL; text++)
        count++;
    return count;
}

/* Returns true if the error quotes a path that is a literal of the statement, and no argument. */
static bool quotes_own_path(sqlite3_stmt *statement, const char *error)
{
    const char *quoted = strstr(error, "JSON path") != NULL ? strchr(error, '\'') : NULL;
    const int literals = quoted != NULL ? count_occurrences(sqlite3_sql(statement), quoted) : 0;
    char *expanded = literals > 0 ? sqlite3_expanded_sql(statement) : NULL;
    const bool is_own = expanded != NULL && count_occurrences(expanded, quoted) == literals;
    sqlite3_free(expanded);
    return is_own;
}

enum error_code sql_blame_arguments(sqlite3_stmt *statement, struct error *error)
{
    const struct error failure = *error;
    const struct slice sql = slice_text(sqlite3_sql(statement));
    if (quotes_own_path(statement, failure.text)) return failure.code;
    for (size_t i = 0; i < sizeof mistakes / sizeof *mistakes; i++) {
        if (strstr(failure.text, mistakes[i].error) == NULL) continue;
        if (!caller_can_cause(sql, &mistakes[i])) continue;
        const struct slice shown = utf8_for_message(slice_text(failure.text), ERROR_TEXT_MAX / 2);
        return error_set(error, ERROR_BAD_REQUEST, "%.*s: %s", SLICE_PRINTF(shown),
                         mistakes[i].advice);
    }
    return failure.code;
}

bool sql_takes_bytes(sqlite3_stmt *statement)
{
    const struct slice sql = slice_text(sqlite3_sql(statement));
    char word[ROWS_NAME_MAX];
    for (size_t at = 0; sql_next_word(sql, &at, word);) {
        if (strcmp(word, "blob") == 0) return true;
    }
    return false;
}
