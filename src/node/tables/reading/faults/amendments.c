/*
 * The forms that SQLite gets wrong with any choice of optimizations. See faults.h.
 *
 * An amendment keeps the meaning that SQL gives to a statement. So its form may match more than the
 * fault needs, but that may cost the use of an index.
 */
#include "node/tables/reading/faults/faults.h"

#include "node/tables/internal.h"

#include <ctype.h>

/* ---- subqueries ---- */

static struct sql_token *last_of(struct sql_token *token)
{
    return token->next - 1;
}

/* Returns the group (X) of (((X))). */
static struct sql_token *innermost(struct sql_token *group)
{
    while (sql_token_begins(group, "( () )"))
        group++;
    return group;
}

/* Returns true if the token, or any token in its group, is this name. */
static bool has_name(const struct sql_token *token, const char *name)
{
    char word[ROWS_NAME_MAX] = "";
    for (const struct sql_token *end = token->next; token < end; token++) {
        if (sql_next_word(token->text, &(size_t){0}, word) && strcmp(word, name) == 0) return true;
    }
    return false;
}

static bool has_collated_result(const struct sql_token *subquery)
{
    bool is_result = false;
    for (auto token = subquery + 1; token < subquery->next; token = token->next) {
        if (sql_token_begins(token, "select|from|where|order"))
            is_result = sql_token_begins(token, "select");
        if (is_result && has_name(token, "collate")) return true;
    }
    return false;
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

/* For `(a, b) IN (SELECT x, y FROM t)`, SQLite would also search an index of `t`, unless the
 * subquery is nested. It never does with one of these keywords, where nesting could alter types. */
static void amend_row_in(sqlite3 *, struct sql_token *row)
{
    struct sql_token *list = innermost(compare_without_index(sql_token_find(row->next, "in")));
    if (sql_token_begins(list, "( select|with") && !has_collated_result(list) &&
        !sql_token_begins(list, "( ... where|group|union|intersect|except"))
        nest(list);
}

/* A collation on the left, as in `x COLLATE c IN (...)`, takes precedence and is safe. */
static void amend_collated_in(sqlite3 *, struct sql_token *in)
{
    if (has_collated_result(innermost(in + 1)) && !sql_token_begins(in - 2, "collate"))
        compare_without_index(in);
}

static void amend_doubled_parentheses(sqlite3 *, struct sql_token *in)
{
    struct sql_token *subquery = innermost(in + 1);
    if (!sql_token_begins(subquery, "( select|with")) return;
    for (struct sql_token *group = in + 2; group <= subquery; group++)
        group->is_removed = last_of(group)->is_removed = true;
}

/* The fault is in scalar subqueries and EXISTS. Nesting would break a recursive table of WITH. */
static void amend_distinct_offset(sqlite3 *, struct sql_token *group)
{
    if (!sql_token_begins(group - 1, "as|materialized|in|from|join")) nest(group);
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
    if (token->after.size == 0) buffer_append_text(&token->after, " +0 OR ");
}

/* Returns true if a WHERE, ON or HAVING after this token has the name. */
static bool is_in_condition(struct sql_token *token, const char *name)
{
    while ((token = sql_token_find(token + 1, "where|on|having")) != nullptr) {
        for (auto part = token->next; sql_token_begins(part, "!select|order|join|)");
             part = part->next) {
            if (has_name(part, name)) return true;
        }
    }
    return false;
}

/* The fault needs a condition on a column such as `v` in `(SELECT (SELECT ...) AS v FROM t)`. */
static void amend_computed_column(sqlite3 *db, struct sql_token *subquery)
{
    char name[ROWS_NAME_MAX] = "";
    bool is_computed = false, is_used = false;
    for (auto token = subquery + 1; !is_used && token < subquery->next; token = token->next) {
        is_computed |= token->has_select;
        if (!sql_token_begins(token, ",|from")) continue;
        is_used = is_computed && sql_next_word(token[-1].text, &(size_t){0}, name) &&
                  is_in_condition(token, name);
        is_computed = false;
    }
    for (auto token = subquery; is_used && (token = sql_token_find(token, "or")); token++)
        add_alternative(db, token);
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

/* In `a LEFT JOIN b ON ... JOIN c USING (k)`, SQLite takes b.k to be never NULL if it is in the key
 * of `b`. So this goes back from the USING, and nests such a table. There is no need if `k` is in
 * the key of `c` too, which then has no NULL to match, or if an earlier USING provides `k`. */
static void nest_keyed_tables(sqlite3 *db, struct sql_token *using, const char *column)
{
    bool is_joined_table = true, has_right_join = false;
    for (struct sql_token *token = using->previous; token != nullptr; token = token->previous) {
        const struct sql_token *before = token->previous;
        if (sql_token_begins(token, "from") && !sql_token_begins(token - 1, "distinct")) return;
        if (sql_token_begins(token, "using (") && has_name(token + 1, column)) return;
        if (before != nullptr && !sql_token_begins(before, "from|join|,")) continue;
        if (sql_token_begins(token - 2, "distinct from")) continue;

        const struct sql_token *kind = before != nullptr ? before->previous : nullptr;
        if (kind != nullptr && sql_token_begins(kind, "outer")) kind = kind->previous;
        const bool is_outer = kind != nullptr && sql_token_begins(kind, "left|full outer? join");
        if (is_key(db, token, column)) {
            if (is_joined_table) return;
            if (is_outer || has_right_join) nest_table(token);
        }
        has_right_join |=
            !is_joined_table && kind != nullptr && sql_token_begins(kind, SQL_RIGHT_JOIN);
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

/* ---- functions ---- */

/* Returns the comma after a call's first argument, or else the `)`. */
static struct sql_token *after_first_argument(struct sql_token *name)
{
    struct sql_token *token = name + 2;
    while (!sql_token_begins(token, ",|)"))
        token = token->next;
    return token;
}

/* No string is empty while it has this prefix, whose bytes never occur in UTF-8. */
static void mark_strings(sqlite3 *, struct sql_token *name)
{
    struct sql_token *over = name + 1;
    while (!sql_token_begins(over, "over"))
        over = over->next;
    buffer_append_text(&name->before, " replace(");
    buffer_append_text(&name[1].after, "x'fffefd' || (");
    buffer_append_text(&after_first_argument(name)->before, ")");
    buffer_append_text(&last_of(over + 1)->after, ", x'fffefd', '')");
}

/* Turns a key that begins with a digit into a whole path, and returns any other value as it is. */
static void call_json_key(sqlite3_context *context, int, sqlite3_value **values)
{
    const uint8_t *key =
        sqlite3_value_type(values[0]) == SQLITE_TEXT ? sqlite3_value_text(values[0]) : nullptr;
    char *path = nullptr;
    if (key == nullptr || !isdigit(key[0]))
        sqlite3_result_value(context, values[0]);
    else if ((path = sqlite3_mprintf("$.\"%s\"", key)) != nullptr)
        sqlite3_result_text(context, path, -1, sqlite3_free);
    else
        sqlite3_result_error_nomem(context);
}

int sql_define_amendment_functions(sqlite3 *db)
{
    return sqlite3_create_function(db, "_json_key", 1, SQLITE_UTF8 | SQLITE_DETERMINISTIC, nullptr,
                                   call_json_key, nullptr, nullptr);
}

/* Passes the operand after an arrow through that function, unless it is a literal. */
static void amend_arrow(sqlite3 *, struct sql_token *arrow)
{
    struct sql_token *last = arrow + 1;
    if (strchr("'0123456789", last->text.data[0]) != nullptr) return;
    while (sql_token_begins(last, "_ ."))
        last += 2;
    if (sql_token_begins(last, "_ (") || sql_is_numbered_parameter(last)) last++;
    buffer_append_text(&arrow->after, " _json_key(");
    buffer_append_text(&last_of(last)->after, ")");
}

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
    struct sql_token *first = name + 2, *comma = after_first_argument(name), *after = name[1].next;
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
    {3'055'000, amend_collated_in, "in (select)", "collate"},
    /* Only the first row of `IN ((SELECT ...))` counts. */
    {3'041'000, amend_doubled_parentheses, "in ( (select) )", ""},
    /* A row appears although OFFSET has skipped all rows (ab63da3f1c, 066586509a, f2cdb6df7c). */
    {3'056'000, amend_distinct_offset, "( ... distinct ... limit ... offset|,", ""},

    /* The IN that stands for an OR loses the collation (aa1579de80). */
    {3'054'000, keep_or, "or", "collate"},
    /* The searches for the alternatives also apply conditions that belong after the join
     * (56383a8608), or share one evaluation of a subquery (49141bf22b). */
    {3'056'000, add_alternative, "or", SQL_RIGHT_JOIN},
    {3'056'000, amend_computed_column, "( select|with ... (select) ... from", "or"},
    {3'056'000, add_alternative, "or", "(select) collate"},

    /* No row matches a call on the right of a RIGHT JOIN (d7ddec765c). */
    {3'042'000, amend_joined_call, SQL_JOINED_CALL, ""},
    /* A key is taken to be never NULL, and then matches the NULLs of an index (dd16539e71).
     * From 3.51 on, that happens only while switches.c keeps a LEFT JOIN from being simplified. */
    {3'055'000, amend_using, "using (", "left|right|full"},

    /* Empty strings lose their separators, or become NULL (88c7cc0a27, e6d3c57204). */
    {3'055'000, mark_strings, "group_concat|string_agg () filter? ()? over _", ""},
    /* A key that begins with a digit is taken for a position in a list. */
    {3'047'000, amend_arrow, "->|->> !case|not|-|+|~|.", ""},
    /* A change misses, or hits the wrong item, after an earlier one in the call (0ab1e25468). */
    {3'045'000, split_changes, "json_set|json_insert|json_replace (", ""},
    /* A NULL key gives invalid JSON, such as {:1} (a01b7adb13, de94ec87fc). */
    {3'054'000, filter_keys, "json_group_object|jsonb_group_object (,)", ""},
};

void sql_amend(sqlite3 *db, struct sql_tokens *tokens)
{
    for (size_t i = 0; i < sizeof amendments / sizeof *amendments; i++) {
        const struct amendment *one = &amendments[i];
        if (sqlite3_libversion_number() >= one->fixed_in ||
            !sql_token_find(tokens->all, one->other_form))
            continue;
        for (auto token = tokens->all; (token = sql_token_find(token, one->form)); token++)
            one->amend(db, token);
    }
}
