/* The forms that SQLite gets wrong, and for which there is no amendment. See faults.h. */
#include "node/tables/reading/faults/faults.h"

#include <ctype.h>

static bool is_column(const struct sql_token *token)
{
    const struct slice text = token->text;
    if (sql_token_begins(token - 1, ".")) return true;
    return (isalpha(text.data[0]) || strchr("_\"`[", text.data[0]) != nullptr) &&
           !sqlite3_keyword_check((const char *)text.data, (int)text.size) &&
           !sql_token_begins(token, "true|false") && !sql_token_begins(token, "_ (") &&
           !sql_token_begins(token - 1, "as|collate");
}

/* Returns true if this ON belongs to an inner join, and has a part between ANDs that names no
 * column. An AND in BETWEEN, or in a group that has an OR, does not separate such parts. */
static bool has_constant_condition(const struct sql_token *on)
{
    const struct sql_token *join = on, *whole_until = on;
    while (join->previous != nullptr && !sql_token_begins(join, "join|,"))
        join = join->previous;
    if (sql_token_begins(join - 1, "left|right|full|outer join") ||
        sql_token_begins(on, "on 1|true join|left|right|full|inner|cross|,"))
        return false;

    bool has_column = false, is_between = false;
    for (auto token = on + 1;; token++) {
        if (sql_token_begins(token, "join|left|right|full|inner|cross")) return !has_column;
        if (token >= whole_until && sql_token_begins(token, "( ... or")) whole_until = token->next;
        if (token < whole_until || !sql_token_begins(token, "and|between")) {
            has_column |= is_column(token);
        } else if (is_between || sql_token_begins(token, "between")) {
            is_between = !is_between;
        } else {
            if (!has_column) return true;
            has_column = false;
        }
    }
}

static bool has_key_of_digits(const struct sql_token *arrow)
{
    const struct slice key = arrow[1].text;
    return key.size > 1 && key.data[0] == '\'' && isdigit(key.data[1]);
}

static bool has_unnumbered_key(const struct sql_token *name)
{
    for (auto part = name + 2; !sql_token_begins(part, ","); part = part->next) {
        for (auto token = part; token < part->next; token++) {
            if (slice_is(token->text, "?") && !sql_is_numbered_parameter(token)) return true;
        }
    }
    return false;
}

static bool is_untestable(const struct sql_token *)
{
    return sqlite3_compileoption_used("UNTESTABLE");
}

/* A statement that has `other_form` (tokens.h) is rejected if `applies` is null, or is true of a
 * token at which `form` begins. */
static const struct rejection {
    int fixed_in;
    bool (*applies)(const struct sql_token *token);
    const char *form, *other_form, *advice;
} rejections[] = {
    /* If the condition is false, the result is empty (908dec7404). */
    {3'042'000, has_constant_condition, "on ... " SQL_RIGHT_JOIN, "",
     "loses the rows of a RIGHT or FULL JOIN after an ON with a condition that names no column: "
     "move the earlier join into a subquery"},
    /* The amendment for this form would hide these columns. */
    {3'042'000, nullptr, SQL_JOINED_CALL, "rowid|_rowid_|oid|rank !(",
     "matches no row of a function on the right of a RIGHT JOIN: name it first, and use LEFT JOIN"},
    /* An amendment would silently break `list ->> '1'`, which works only by the same fault. */
    {3'047'000, has_key_of_digits, "->|->> _", "",
     "finds no JSON key that begins with a digit: write the whole path, as in '$.\"2026\"', or "
     "a position in a list without quotes"},
    /* The amendment for this function repeats the key, which would renumber the parameters. */
    {3'054'000, has_unnumbered_key, "json_group_object|jsonb_group_object (,)", "",
     "needs a parameter in the key of json_group_object to have a name or a number: write ? as ?1"},
    {3'056'000, is_untestable, "select", "",
     "was built with SQLITE_UNTESTABLE, so its faulty optimizations cannot be switched off: "
     "install another build"},
};

enum error_code sql_check_faults(const struct sql_tokens *tokens, struct error *error)
{
    for (size_t i = 0; i < sizeof rejections / sizeof *rejections; i++) {
        const struct rejection *one = &rejections[i];
        if (sqlite3_libversion_number() >= one->fixed_in) continue;
        for (auto token = tokens->all; (token = sql_token_find(token, one->form)); token++) {
            if ((one->applies == nullptr || one->applies(token)) &&
                sql_token_find(tokens->all, one->other_form))
                return error_set(error, ERROR_FORBIDDEN, "SQLite %s %s", sqlite3_libversion(),
                                 one->advice);
        }
    }
    return ERROR_OK;
}
