/*
 * Finds the SELECTs that would give a wrong result because of the hidden columns `_index` and
 * `_number`, which are ordinary columns to SQLite. It works on the shape of a statement, which has
 * one character for each token: a letter from `keywords`, `0` for a number, `w` for any other word,
 * name or string, and punctuation as it is.
 */
#include "node/tables/internal.h"

#include <ctype.h>
#include <strings.h>

static const struct {
    const char *word;
    char kind;
} keywords[] = {
    {"all", 'a'},   {"by", 'b'},      {"distinct", 's'}, {"select", 's'},
    {"limit", 'l'}, {"natural", 'n'}, {"except", 'u'},   {"intersect", 'u'},
    {"union", 'u'}, {"cross", 'j'},   {"full", 'j'},     {"inner", 'j'},
    {"join", 'j'},  {"left", 'j'},    {"right", 'j'},    {"indexed", 'i'},
};

/* What has been seen in the statement, or within one pair of parentheses. */
enum { HAS_STAR = 1, COMPARES_ROWS = 2, IS_AFTER_BY = 4, HAS_COLUMN_NUMBER = 8, HAS_UNION = 16 };

/* Returns the offset after the next occurrence of `end`, or the size of the statement. */
static size_t skip_past(struct slice sql, size_t at, const char *end)
{
    const uint8_t *found = memmem(sql.data + at, sql.size - at, end, strlen(end));
    return found != NULL ? (size_t)(found - sql.data) + strlen(end) : sql.size;
}

static bool is_in_word(uint8_t byte)
{
    return isalnum(byte) || byte == '_' || byte == '$' || byte == ':' || byte >= 0x80;
}

static char read_word(struct slice sql, size_t *at)
{
    const size_t start = *at;
    const int initial = tolower(sql.data[start]);
    const bool is_number = isdigit(initial);
    while (*at < sql.size && (is_in_word(sql.data[*at]) || (is_number && sql.data[*at] == '.')))
        ++*at;
    for (size_t i = 0; i < sizeof keywords / sizeof *keywords; i++) {
        if (keywords[i].word[0] == initial && strlen(keywords[i].word) == *at - start &&
            strncasecmp(keywords[i].word, (const char *)sql.data + start, *at - start) == 0)
            return keywords[i].kind;
    }
    return is_number ? '0' : 'w';
}

/* Advances past a token, and returns its character. Returns a space for white space and comments.
 */
static char read_token(struct slice sql, size_t *at)
{
    if (is_in_word(sql.data[*at])) return read_word(sql, at);
    const char first = (char)sql.data[(*at)++], second = *at < sql.size ? (char)sql.data[*at] : ' ';
    if ((first == '-' && second == '-') || (first == '/' && second == '*')) {
        *at = skip_past(sql, *at + 1, first == '-' ? "\n" : "*/");
        return ' ';
    }
    if (first == '-' && second == '>')
        *at += *at + 1 < sql.size && sql.data[*at + 1] == '>' ? 2 : 1;
    if (strchr("'\"`[", first) == NULL) return isspace(first) ? ' ' : first;
    *at = skip_past(sql, *at, first == '[' ? "]" : (const char[]){first, 0});
    return 'w';
}

struct slice sql_next_token(struct slice sql, size_t *at)
{
    while (*at < sql.size) {
        const size_t start = *at;
        if (read_token(sql, at) != ' ') return slice_of(sql.data + start, *at - start);
    }
    return slice_text("");
}

/* The shape begins and ends with a semicolon. A number loses its parentheses. */
static void write_shape(struct slice sql, struct buffer *shape)
{
    buffer_append(shape, ";;", 2);
    for (size_t at = 0; at < sql.size;) {
        char kind = read_token(sql, &at);
        if (kind == ')' && memcmp(shape->data + shape->size - 2, "(0", 2) == 0) {
            shape->size -= 2;
            kind = '0';
        }
        if (kind != ' ') buffer_append(shape, &kind, 1);
    }
    buffer_append(shape, ";", 1);
}

/* Adds a token, which has a neighbour on each side, to what its scope has seen. */
static const char *check_token(const uint8_t *token, uint8_t *seen)
{
    if (token[0] == 'n' && token[1] == 'j')
        return "NATURAL JOIN is not supported: name the columns with USING or ON";
    if (token[0] == '*' && strchr("sa,.", token[-1]) != NULL) *seen |= HAS_STAR;
    if (token[0] == 'u') *seen |= token[1] == 'a' ? HAS_UNION : COMPARES_ROWS;
    if (token[0] == 'b') *seen |= IS_AFTER_BY;
    if (token[0] == 'l' || token[0] == 'u') *seen &= (uint8_t)~IS_AFTER_BY;
    if (token[0] == '0' && (*seen & IS_AFTER_BY) && strchr("b,", token[-1]) != NULL &&
        strchr(",);luw", token[1]) != NULL)
        *seen |= HAS_COLUMN_NUMBER;
    if ((*seen & HAS_STAR) && (*seen & COMPARES_ROWS))
        return "SELECT * cannot be combined with UNION, INTERSECT or EXCEPT: name the columns";
    if ((*seen & HAS_STAR) && (*seen & HAS_COLUMN_NUMBER))
        return "SELECT * cannot be ordered or grouped by a column's number: name the column";
    return NULL;
}

const char *sql_check_syntax(struct slice sql, bool *unites_star)
{
    struct buffer shape = {0}, scopes = {0};
    const char *problem = NULL;
    *unites_star = false;
    write_shape(sql, &shape);
    buffer_append(&scopes, "", 1);
    for (size_t at = 1; at + 1 < shape.size && problem == NULL; at++) {
        if (shape.data[at] == '(') buffer_append(&scopes, "", 1);
        if (shape.data[at] == ')' && scopes.size > 1) scopes.size--;
        uint8_t *seen = scopes.data + scopes.size - 1;
        problem = check_token(shape.data + at, seen);
        if ((*seen & HAS_STAR) && (*seen & HAS_UNION)) *unites_star = true;
    }
    buffer_deinit(&shape);
    buffer_deinit(&scopes);
    return problem;
}

bool sql_names_index(struct slice sql)
{
    struct buffer shape = {0};
    write_shape(sql, &shape);
    const bool found = memmem(shape.data, shape.size, "ib", 2) != NULL;
    buffer_deinit(&shape);
    return found;
}
