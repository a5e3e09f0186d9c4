/*
 * The forms that SQLite gets wrong with any choice of optimizations. See faults.h.
 *
 * An amendment only inserts text, and never changes what a statement means. So it does no harm
 * where its form matches more than the fault needs, except that it may cost the use of an index.
 */
#include "node/tables/reading/faults/faults.h"

#include "node/tables/internal.h"

#include <ctype.h>

#define RIGHT_JOIN "right|full outer? join"

/* ---- subqueries ---- */

static struct sql_token *last_of(struct sql_token *token)
{
    return token->next - 1;
}

/* Turns the group (X) into (SELECT * FROM (X)). */
static void nest(struct sql_token *group)
{
    buffer_append_text(&group->after, "SELECT * FROM (");
    buffer_append_text(&last_of(group)->before, ")");
}

/* `x IN (...) IN (1)` has the same value, but SQLite no longer searches an index for `x`. */
static struct sql_token *compare_without_index(struct sql_token *in)
{
    struct sql_token *list = sql_token_begins(in, "in !( (") ? in + 2 : in + 1;
    buffer_append_text(&last_of(list)->after, " IN (1)");
    return list;
}

/* If the subquery only lists columns of a table, SQLite would search an index of that one too. */
static void amend_row_in(sqlite3 *, struct sql_token *row)
{
    struct sql_token *list = compare_without_index(sql_token_find(row->next, "in"));
    if (sql_token_begins(list, "( select") &&
        !sql_token_begins(list, "( ... (|collate|where|group|union|intersect|except"))
        nest(list);
}

static void amend_collated_in(sqlite3 *, struct sql_token *token)
{
    compare_without_index(token->next->next);
}

static void amend_doubled_parentheses(sqlite3 *, struct sql_token *in)
{
    struct sql_token *group = in + 2;
    while (sql_token_begins(group, "( () )"))
        group++;
    if (sql_token_begins(group, "( select|with")) nest(in + 1);
}

/* Only EXISTS and a scalar subquery are affected. */
static void amend_distinct_offset(sqlite3 *, struct sql_token *group)
{
    if (group->previous == nullptr || !sql_token_begins(group->previous, "as|materialized|in"))
        nest(group);
}

/* ---- OR ---- */

/* SQLite turns `x = a OR x = b` into an IN only if each alternative is a bare comparison. */
static void keep_or(sqlite3 *, struct sql_token *token)
{
    buffer_append_text(&token->before, " AND 1 ");
}

/* SQLite searches indexes for the alternatives only if each of them has one. */
static void add_alternative(sqlite3 *, struct sql_token *token)
{
    buffer_append_text(&token->after, " +0 OR ");
}

/* ---- joins ---- */

/* Turns a table, or a call such as json_each(...), into a subquery with the same name. */
static void nest_table(struct sql_token *table)
{
    struct sql_token *last = sql_token_begins(table, "_ (") ? last_of(table + 1) : table;
    if (table->before.size > 0) return;
    buffer_append_text(&table->before, " (SELECT * FROM ");
    buffer_append_text(&last->after, ") ");
    if (sql_token_begins(last->next, "on|using|join|left|right|full|inner|cross|where|,|)"))
        buffer_append_slice(&last->after, table->text);
    buffer_append_text(&last->after, " ");
}

static void amend_joined_call(sqlite3 *, struct sql_token *right)
{
    nest_table(sql_token_find(right, "join") + 1);
}

static bool is_key(sqlite3 *db, const struct sql_token *table, const char *column)
{
    char name[ROWS_NAME_MAX];
    int is_in_key = 0;
    if (sql_next_word(table->text, &(size_t){0}, name))
        sqlite3_table_column_metadata(db, nullptr, name, column, nullptr, nullptr, nullptr,
                                      &is_in_key, nullptr);
    return is_in_key;
}

static bool lists(const struct sql_token *group, const char *column)
{
    char name[ROWS_NAME_MAX] = "";
    for (const struct sql_token *token = group + 1; token < group->next; token++) {
        if (sql_next_word(token->text, &(size_t){0}, name) && strcmp(name, column) == 0)
            return true;
    }
    return false;
}

/* Goes back from a USING, and nests each table that has the column in its key although an outer
 * join can make it NULL. There is no need if the joined table has it in its key too, and so has no
 * NULL to match, or if the column comes from an earlier USING. */
static void nest_keyed_tables(sqlite3 *db, struct sql_token *using, const char *column)
{
    bool is_joined_table = true, has_right_join = false;
    for (struct sql_token *token = using->previous; token != nullptr; token = token->previous) {
        const struct sql_token *before = token->previous;
        if (sql_token_begins(token, "from")) return;
        if (sql_token_begins(token, "using (") && lists(token + 1, column)) return;
        if (before != nullptr && !sql_token_begins(before, "from|join|,")) continue;

        const struct sql_token *kind = before != nullptr ? before->previous : nullptr;
        if (kind != nullptr && sql_token_begins(kind, "outer")) kind = kind->previous;
        const bool is_outer = kind != nullptr && sql_token_begins(kind, "left|full outer? join");
        if (is_key(db, token, column)) {
            if (is_joined_table) return;
            if (is_outer || has_right_join) nest_table(token);
        }
        has_right_join |= !is_joined_table && kind != nullptr && sql_token_begins(kind, RIGHT_JOIN);
        is_joined_table = false;
    }
}

static void amend_using(sqlite3 *db, struct sql_token *using)
{
    char column[ROWS_NAME_MAX];
    for (const struct sql_token *token = using + 2; token < using[1].next; token++) {
        if (sql_next_word(token->text, &(size_t){0}, column)) nest_keyed_tables(db, using, column);
    }
}

/* ---- JSON ---- */

/* Turns f(x, a, 1, b, 2) into f(f(x, a, 1), b, 2). */
static void split_changes(sqlite3 *, struct sql_token *name)
{
    int commas = 0;
    for (struct sql_token *token = name + 2; token < name[1].next; token = token->next) {
        if (!slice_is(token->text, ",") || ++commas % 2 == 0 || commas == 1) continue;
        buffer_append_format(&name->before, "%.*s(", SLICE_PRINTF(name->text));
        buffer_append_text(&token->before, ")");
    }
}

/* Adds a FILTER that omits NULL keys, or extends the statement's own. */
static void filter_keys(sqlite3 *, struct sql_token *name)
{
    struct sql_token *first = name + 2, *comma = first, *after = name[1].next;
    while (comma < after && !slice_is(comma->text, ","))
        comma = comma->next;
    if (comma == after) return; /* It is not the function, but a table of WITH. */
    const struct slice key =
        slice_of(first->text.data, (size_t)(comma->text.data - first->text.data));
    if (sql_token_begins(after, "filter ( where")) {
        buffer_append_format(&after[2].after, " (%.*s) NOTNULL AND (", SLICE_PRINTF(key));
        buffer_append_text(&last_of(after + 1)->before, ")");
    } else {
        buffer_append_format(&after[-1].after, " FILTER (WHERE (%.*s) NOTNULL)", SLICE_PRINTF(key));
    }
}

/* `amend` gets each token at which `form` (tokens.h) begins, if the statement has `other_form`. */
static const struct amendment {
    int fixed_in;
    void (*amend)(sqlite3 *db, struct sql_token *token);
    const char *form, *other_form;
} amendments[] = {
    /* An index whose columns are in another order, or include an integer key, loses or adds rows
     * (0243ca8245, d7d77eb56d, 62a3734e78). */
    {3'054'000, amend_row_in, "(,) not? in", ""},
    /* An index is searched without the subquery's collation (90687aa700). */
    {3'055'000, amend_collated_in, "!collate _ in ( select ... collate ... from", "collate"},
    /* Only the first row of `IN ((SELECT ...))` counts. */
    {3'041'000, amend_doubled_parentheses, "in ( (select) )", ""},
    /* A row appears although OFFSET has skipped all rows (ab63da3f1c, 066586509a, f2cdb6df7c). */
    {3'056'000, amend_distinct_offset, "( select|with ... limit ... offset|,", "distinct"},

    /* The IN that stands for an OR loses the collation (aa1579de80). */
    {3'054'000, keep_or, "or", "collate"},
    /* The searches for the alternatives also apply conditions that belong after the join
     * (56383a8608), or share one evaluation of a subquery (49141bf22b). */
    {3'056'000, add_alternative, "or", RIGHT_JOIN},
    {3'056'000, add_alternative, "or", "( select|with ... (select) ... from"},
    {3'056'000, add_alternative, "or", "(select) collate"},

    /* No row matches a call on the right of a RIGHT JOIN (d7ddec765c). */
    {3'042'000, amend_joined_call, "right outer? join !( (", ""},
    /* A key is taken to be never NULL, and then matches the NULLs of an index (dd16539e71). */
    {3'051'000, amend_using, "using (", "left|right|full"},

    /* A change misses, or hits the wrong item, after an earlier one in the call (0ab1e25468). */
    {3'045'000, split_changes, "json_set|json_insert|json_replace (", ""},
    /* A NULL key gives invalid JSON, such as {:1} (a01b7adb13, de94ec87fc). */
    {3'054'000, filter_keys, "json_group_object|jsonb_group_object (", ""},
};

/* ---- rejections ---- */

static bool is_column(const struct sql_token *token)
{
    const uint8_t first = token->text.data[0];
    return (isalpha(first) || first >= 0x80 || strchr("_\"`[", first) != nullptr) &&
           !sql_token_begins(token, "_ (") &&
           !sql_token_begins(token, "or|not|is|in|like|null|isnull|notnull|true|false");
}

/* Returns true if the ON after this token has a part between ANDs that names no column. */
static bool has_constant_condition(struct sql_token *token)
{
    bool has_column = false, is_between = false;
    while (!sql_token_begins(token, "on"))
        token = token->next;
    for (token++;; token++) {
        const bool is_last = sql_token_begins(token, "join|left|right|full|inner|cross");
        const bool is_and = sql_token_begins(token, "and");
        if (is_last || (is_and && !is_between)) {
            if (is_last || !has_column) return !has_column;
            has_column = false;
        } else if (is_and || sql_token_begins(token, "between")) {
            is_between = !is_and;
        } else {
            has_column |= is_column(token);
        }
    }
}

static bool has_key_of_digits(struct sql_token *arrow)
{
    const struct slice key = arrow[1].text;
    return key.size > 1 && key.data[0] == '\'' && isdigit(key.data[1]);
}

static bool is_untestable(struct sql_token *)
{
    return sqlite3_compileoption_used("UNTESTABLE");
}

/* A statement is rejected if `applies` is true of a token at which the form begins. */
static const struct rejection {
    int fixed_in;
    bool (*applies)(struct sql_token *token);
    const char *form, *advice;
} rejections[] = {
    /* If the condition is false, the result is empty (908dec7404). */
    {3'042'000, has_constant_condition, "!left|right|full|outer join ... on ... " RIGHT_JOIN,
     "loses the rows of a RIGHT or FULL JOIN after an ON with a condition that names no column: "
     "move the earlier join into a subquery"},
    /* The text is taken for a position in a list, so an object gives NULL. */
    {3'047'000, has_key_of_digits, "->|->> _",
     "finds no JSON key that begins with a digit: write the whole path, as in '$.\"2026\"', or "
     "a position in a list without quotes"},
    {3'056'000, is_untestable, "select",
     "was built with SQLITE_UNTESTABLE, so its faulty optimizations cannot be switched off: "
     "install another build"},
};

enum error_code sql_amend(sqlite3 *db, struct sql_tokens *tokens, struct error *error)
{
    const int release = sqlite3_libversion_number();
    for (size_t i = 0; i < sizeof rejections / sizeof *rejections; i++) {
        const struct rejection *one = &rejections[i];
        if (release >= one->fixed_in) continue;
        for (auto token = tokens->all; (token = sql_token_find(token, one->form)); token++) {
            if (one->applies(token))
                return error_set(error, ERROR_FORBIDDEN, "SQLite %s %s", sqlite3_libversion(),
                                 one->advice);
        }
    }

    for (size_t i = 0; i < sizeof amendments / sizeof *amendments; i++) {
        const struct amendment *one = &amendments[i];
        if (release >= one->fixed_in || !sql_token_find(tokens->all, one->other_form)) continue;
        for (auto token = tokens->all; (token = sql_token_find(token, one->form)); token++)
            one->amend(db, token);
    }
    return ERROR_OK;
}
