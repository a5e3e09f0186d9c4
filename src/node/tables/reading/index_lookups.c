/*
 * Finds the rows between two bounds of a named index (replicated/rows/keys.h).
 *
 * A comparison of row values cannot express such bounds, because it is never true for NULL. So the
 * range is split into segments, each of which fixes the first columns and limits the next one. The
 * rows after (a, id) = (5, 9) are those of `a IS 5 AND id > 9`, followed by those of `a > 5`.
 * SQLite seeks to the first row of each segment, however many rows have equal values.
 */
#include "node/tables/indexes.h"

#include <assert.h>
#include <float.h>

#define TERMS_MAX    (2 * ROWS_KEY_MAX)
#define SEGMENTS_MAX (3 * TERMS_MAX + 1)

struct segment {
    const struct key_parts *prefix; /* has the values of the fixed terms */
    unsigned fixed;                 /* their number */
    /* The limits of the next term are exclusive, and may be null. Only `above` may be nil. */
    const struct mp_item *above, *below;
    bool is_null; /* The next term is NULL instead. */
};

/* A term is a column by which the index is ordered: an indexed one, or one of the primary key. */
struct plan {
    const struct sql_table *table;
    const struct sql_index *index;
    bool reverse;
    bool is_covered; /* Only the terms are selected, so SQLite does not read the table. */
    unsigned term_count, segment_count;
    const struct sql_column *terms[TERMS_MAX];
    struct key_parts low, high;            /* their values are those of the terms */
    struct segment segments[SEGMENTS_MAX]; /* in ascending order */
};

/* ---- planning ---- */

static int compare(const struct mp_item *one, const struct mp_item *other)
{
    if (one->type != other->type) return one->type < other->type ? -1 : 1;
    switch (one->type) {
    case MP_INTEGER: return (one->integer > other->integer) - (one->integer < other->integer);
    case MP_FLOAT: return (one->number > other->number) - (one->number < other->number);
    case MP_STRING: return slice_compare(one->string, other->string);
    default: return 0;
    }
}

/* Removes the value of a column that the bound already has at `earlier`. If the two values differ,
 * no row has both, and the bound ends there. */
static void remove_repeated(struct key_parts *bound, unsigned at, unsigned earlier)
{
    if (at >= bound->count) return;
    const int order = compare(&bound->values[at], &bound->values[earlier]);
    if (order != 0) bound->is_above = order > 0;
    bound->count = order != 0 ? at : bound->count - 1;
    for (; at < bound->count; at++)
        bound->values[at] = bound->values[at + 1];
}

/* SQLite completes an index only with the columns of the primary key that it lacks. */
static void list_terms(struct plan *plan)
{
    const struct sql_table *table = plan->table;
    const struct sql_index *index = plan->index;
    for (plan->term_count = 0; plan->term_count < index->column_count; plan->term_count++)
        plan->terms[plan->term_count] = &table->columns[index->columns[plan->term_count]];
    for (uint32_t i = 0; i < table->key_count; i++) {
        unsigned at = 0;
        while (at < index->column_count && index->columns[at] != table->key[i])
            at++;
        if (at == index->column_count || sql_is_folded(table, index, at)) {
            plan->terms[plan->term_count++] = &table->columns[table->key[i]];
        } else {
            remove_repeated(&plan->low, plan->term_count, at);
            remove_repeated(&plan->high, plan->term_count, at);
        }
    }
}

static void add_segment(struct plan *plan, struct segment segment)
{
    assert(plan->segment_count < SEGMENTS_MAX);
    plan->segments[plan->segment_count++] = segment;
}

/* Adds the segments of the rows that share their first `fixed` terms with the bounds. One bound may
 * be null, if it excludes none of these rows. */
static void split(struct plan *plan, unsigned fixed, const struct key_parts *low,
                  const struct key_parts *high)
{
    struct segment between = {.prefix = low != NULL ? low : high, .fixed = fixed};
    if (low != NULL && fixed == low->count && low->is_above) return;
    if (high != NULL && fixed == high->count && !high->is_above) return;

    if (low != NULL && fixed < low->count) between.above = &low->values[fixed];
    if (high != NULL && fixed < high->count) between.below = &high->values[fixed];
    if (between.above != NULL && between.below != NULL) {
        const int order = compare(between.above, between.below);
        if (order == 0) split(plan, fixed + 1, low, high);
        if (order >= 0) return;
    }

    if (between.above != NULL) split(plan, fixed + 1, low, NULL);
    if (between.below == NULL || between.below->type != MP_NIL) {
        if (between.above == NULL && between.below != NULL && plan->terms[fixed]->optional)
            add_segment(plan, (struct segment){.prefix = high, .fixed = fixed, .is_null = true});
        add_segment(plan, between);
    }
    if (between.below != NULL) split(plan, fixed + 1, NULL, high);
}

/* Returns false if the bounds are not those of an index of these tables. */
static bool make_plan(struct plan *plan, const struct buffer *tables, const struct key_parts *low,
                      const struct key_parts *high, bool reverse)
{
    plan->table = rows_find_table(tables, low->table);
    plan->index = plan->table != NULL ? rows_find_index(plan->table, low->index) : NULL;
    if (plan->index == NULL) return false;
    plan->low = *low;
    plan->high = *high;
    plan->reverse = reverse;
    plan->is_covered = false;
    plan->segment_count = 0;
    list_terms(plan);
    if (plan->low.count > plan->term_count || plan->high.count > plan->term_count) return false;
    split(plan, 0, &plan->low, &plan->high);
    return true;
}

/* ---- the text of statements ---- */

/* A comparison of a term with a parameter. */
struct test {
    unsigned term;
    const char *comparison;
    struct mp_item value;
};

static bool has_type(const struct sql_column *column, const char *type)
{
    return strcmp(column->type->name, type) == 0;
}

static struct mp_item lowest_value(const struct sql_column *column)
{
    if (has_type(column, "string") || has_type(column, "bytes"))
        return (struct mp_item){.type = MP_STRING, .string = slice_text("")};
    if (has_type(column, "number")) return (struct mp_item){.type = MP_FLOAT, .number = -DBL_MAX};
    return (struct mp_item){.type = MP_INTEGER, .integer = INT64_MIN};
}

/* Returns the number of tests. Not every build of SQLite would seek for IS NOT NULL. */
static unsigned list_tests(const struct plan *plan, const struct segment *segment,
                           struct test tests[TERMS_MAX + 1])
{
    const unsigned next = segment->fixed;
    unsigned count = 0;
    for (; count < next; count++)
        tests[count] = (struct test){count, "IS", segment->prefix->values[count]};
    if (segment->is_null)
        tests[count++] = (struct test){next, "IS", {.type = MP_NIL}};
    else if (segment->above != NULL && segment->above->type == MP_NIL)
        tests[count++] = (struct test){next, ">=", lowest_value(plan->terms[next])};
    else if (segment->above != NULL)
        tests[count++] = (struct test){next, ">", *segment->above};
    if (segment->below != NULL) tests[count++] = (struct test){next, "<", *segment->below};
    return count;
}

static void append_term(struct buffer *sql, const struct plan *plan, const char *before,
                        unsigned term, const char *after)
{
    buffer_append_text(sql, before);
    if (term < plan->index->column_count)
        sql_append_indexed(sql, plan->table, plan->index, term);
    else
        buffer_append_format(sql, NAME, SLICE_PRINTF(plan->terms[term]->name));
    buffer_append_format(sql, " %s", after);
}

static bool is_term(const struct plan *plan, const struct sql_column *column)
{
    for (unsigned i = 0; i < plan->term_count; i++)
        if (plan->terms[i] == column) return true;
    return false;
}

static void append_select(struct buffer *sql, const struct plan *plan)
{
    const struct sql_table *table = plan->table;
    buffer_append_text(sql, plan->is_covered ? "SELECT NULL, NULL" : "SELECT _index, _number");
    for (uint32_t i = 0; i < table->column_count; i++) {
        if (plan->is_covered && !is_term(plan, &table->columns[i]))
            buffer_append_text(sql, ", NULL");
        else /* The + keeps a document as its text, as in append_row of changes.c. */
            buffer_append_format(sql, ", %s" NAME, table->columns[i].json.size > 0 ? "+" : "",
                                 SLICE_PRINTF(table->columns[i].name));
    }
    buffer_append_format(sql, " FROM " NAME, SLICE_PRINTF(table->name));
}

static void append_order(struct buffer *sql, const struct plan *plan, unsigned first)
{
    for (unsigned i = first; i < plan->term_count; i++)
        append_term(sql, plan, i == first ? " ORDER BY " : ", ", i, plan->reverse ? "DESC" : "ASC");
}

/* ---- on a connection: a statement for each segment ---- */

/* Returns a number that two segments of a table share only if they have the same statement. */
static unsigned shape_of(const struct plan *plan, const struct segment *segment)
{
    const int above = segment->above == NULL ? 0 : segment->above->type == MP_NIL ? 1 : 2;
    const int form =
        plan->is_covered << 4 | above << 2 | (segment->below != NULL) << 1 | plan->reverse;
    const uint8_t shape[] = {(uint8_t)(plan->index - plan->table->named),
                             (uint8_t)(segment->fixed + segment->is_null), (uint8_t)form, 2};
    return get_u32(shape);
}

static int prepare(sqlite3 *db, const struct plan *plan, const struct segment *segment,
                   sqlite3_stmt **statement)
{
    struct test tests[TERMS_MAX + 1];
    struct buffer sql = {0};
    char name[SQL_INDEX_NAME_MAX];
    int result = sql_find_index(db, plan->table, plan->index, name);
    if (result != SQLITE_OK) return result;
    append_select(&sql, plan);
    buffer_append_format(&sql, " INDEXED BY \"%s\" WHERE 1", name);
    sql_append_conditions(&sql, plan->table, plan->index);
    for (unsigned i = 0, count = list_tests(plan, segment, tests); i < count; i++) {
        append_term(&sql, plan, " AND ", tests[i].term, tests[i].comparison);
        buffer_append_text(&sql, " ?");
    }
    append_order(&sql, plan, segment->fixed + segment->is_null);
    result = sqlite3_prepare_v2(db, (const char *)sql.data, (int)sql.size, statement, NULL);
    buffer_deinit(&sql);
    return result;
}

static int bind(sqlite3_stmt *statement, int at, const struct plan *plan, const struct test *test)
{
    if (test->value.type != MP_STRING || !has_type(plan->terms[test->term], "bytes"))
        return sql_bind_value(statement, at, &test->value, false);
    if (test->value.string.size == 0) return sqlite3_bind_zeroblob(statement, at, 0);
    struct buffer bytes = {0};
    key_unescape(&bytes, test->value.string);
    const int result =
        sqlite3_bind_blob(statement, at, bytes.data, (int)bytes.size, SQLITE_TRANSIENT);
    buffer_deinit(&bytes);
    return result;
}

static int read_segment(struct sql_connection *connection, const struct plan *plan,
                        const struct segment *segment, uint32_t *left, struct lookup_result *found)
{
    struct sql_prepared *select =
        sql_find_prepared(connection, plan->table->name, shape_of(plan, segment));
    struct test tests[TERMS_MAX + 1];
    const unsigned count = list_tests(plan, segment, tests);
    int result = SQLITE_OK;
    if (select->statement == NULL) {
        sql_mark_columns(connection, select, "boolean");
        result = prepare(connection->db, plan, segment, &select->statement);
    }
    for (unsigned i = 0; result == SQLITE_OK && i < count; i++)
        result = bind(select->statement, (int)i + 1, plan, &tests[i]);
    return result != SQLITE_OK ? result : sql_append_rows(select, left, found);
}

int sql_select_by_index(struct sql_connection *connection, const struct row_lookup *lookup,
                        const struct key_parts *low, const struct key_parts *high,
                        struct lookup_result *found)
{
    struct plan plan;
    uint32_t left = lookup->limit;
    int result = SQLITE_OK;
    if (!make_plan(&plan, sql_parsed_tables(connection), low, high, lookup->reverse))
        return SQLITE_ERROR;
    plan.is_covered = lookup->keys_only && plan.index->where.size == 0;
    for (unsigned i = 0; result == SQLITE_OK && !found->has_more && i < plan.segment_count; i++) {
        const unsigned at = plan.reverse ? plan.segment_count - 1 - i : i;
        result = read_segment(connection, &plan, &plan.segments[at], &left, found);
    }
    return result;
}

/* ---- for the tools: one statement, in which SQLite merges the segments ---- */

/* The arguments of a client's SELECT cannot be blobs, and a list in Lua cannot hold nil. */
static void append_argument(struct buffer *sql, const struct sql_column *column,
                            struct mp_item value, struct buffer *arguments)
{
    if (value.type == MP_NIL) {
        buffer_append_text(sql, " NULL");
    } else if (value.type == MP_STRING && has_type(column, "bytes")) {
        struct buffer bytes = {0};
        key_unescape(&bytes, value.string);
        value.string = buffer_slice(&bytes);
        buffer_append_byte(sql, ' ');
        sql_append_literal(sql, column, value);
        buffer_deinit(&bytes);
    } else {
        buffer_append_text(sql, " ?");
        buffer_append(arguments, &value, sizeof value);
    }
}

bool tables_writer_write_index_lookup(struct buffer *sql, struct buffer *arguments,
                                      const struct buffer *tables, const struct key_parts *low,
                                      const struct key_parts *high, bool reverse,
                                      const char *filter)
{
    struct plan plan;
    struct test tests[TERMS_MAX + 1];
    if (!make_plan(&plan, tables, low, high, reverse)) return false;

    if (plan.segment_count == 0) {
        append_select(sql, &plan);
        buffer_append_text(sql, " WHERE 0");
    }

    for (unsigned at = 0; at < plan.segment_count; at++) {
        if (at > 0) buffer_append_text(sql, " UNION ALL ");
        append_select(sql, &plan);
        buffer_append_format(sql, " WHERE (%s)", filter != NULL ? filter : "1");
        sql_append_conditions(sql, plan.table, plan.index);
        for (unsigned i = 0, count = list_tests(&plan, &plan.segments[at], tests); i < count; i++) {
            append_term(sql, &plan, " AND ", tests[i].term, tests[i].comparison);
            append_argument(sql, plan.terms[tests[i].term], tests[i].value, arguments);
        }
    }

    append_order(sql, &plan, 0);
    return true;
}
