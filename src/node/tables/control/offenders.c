/* See offenders.h. Aliases begin with `_`, which the name of an app's table cannot. */
#include "node/tables/control/offenders.h"

#include "node/tables/control/sql_text.h"

#include <assert.h>

#define LISTED_ROWS      10
#define LISTED_BYTES     120 /* No further row is added to a text of this length. */
#define SHOWN_CHARACTERS 40  /* of a string in a key */

/* Appends an expression that shows the primary key of a row, such as { id = 7 }. */
static void append_key(struct buffer *sql, const struct sql_table *table)
{
    for (uint32_t i = 0; i < table->key_count; i++) {
        const struct sql_column *column = &table->columns[table->key[i]];
        const struct slice name = column->name;
        buffer_append_format(sql, "'%s %.*s = ' || ", i == 0 ? "{" : ",", SLICE_PRINTF(name));
        if (strcmp(column->type->name, "integer") == 0) {
            buffer_append_format(sql, NAME " || ", SLICE_PRINTF(name));
            continue;
        }
        buffer_append_format(
            sql, "'\"' || substr(" NAME ", 1, %d) || iif(length(" NAME ") > %d, '...\"', '\"') || ",
            SLICE_PRINTF(name), SHOWN_CHARACTERS, SLICE_PRINTF(name), SHOWN_CHARACTERS);
    }
    buffer_append_text(sql, "' }'");
}

/* Appends a subquery for the key of the row at this offset among the duplicates in `_group`. */
static void append_member(struct buffer *sql, const struct sql_table *table,
                          const struct sql_index *index, int offset)
{
    buffer_append_text(sql, "(SELECT ");
    append_key(sql, table);
    buffer_append_format(sql, " FROM " NAME, SLICE_PRINTF(table->name));
    for (uint32_t i = 0; i < index->column_count; i++) {
        buffer_append_text(sql, i == 0 ? " WHERE " : " AND ");
        sql_append_indexed(sql, table, index, i);
        buffer_append_format(sql, " = _group." NAME,
                             SLICE_PRINTF(table->columns[index->columns[i]].name));
    }
    sql_append_conditions(sql, table, index);
    for (uint32_t i = 0; i < table->key_count; i++)
        buffer_append_format(sql, "%s" NAME, i == 0 ? " ORDER BY " : ", ",
                             SLICE_PRINTF(table->columns[table->key[i]].name));
    buffer_append_format(sql, " LIMIT 1 OFFSET %d)", offset);
}

static void append_duplicates(struct buffer *sql, const struct sql_table *table,
                              const struct sql_index *index)
{
    append_member(sql, table, index, 0);
    buffer_append_text(sql, " || ' like ' || ");
    append_member(sql, table, index, 1);
    buffer_append_format(sql, " AS _offender FROM " NAME " AS _group", SLICE_PRINTF(table->name));
    for (uint32_t i = 0; i < index->column_count; i++)
        buffer_append_format(sql, " %s " NAME " IS NOT NULL", i == 0 ? "WHERE" : "AND",
                             SLICE_PRINTF(table->columns[index->columns[i]].name));
    sql_append_conditions(sql, table, index);
    for (uint32_t i = 0; i < index->column_count; i++) {
        buffer_append_text(sql, i == 0 ? " GROUP BY " : ", ");
        sql_append_indexed(sql, table, index, i);
    }
    buffer_append_text(sql, " HAVING count(*) > 1");
}

static void append_orphans(struct buffer *sql, const struct unproven_rule *rule)
{
    const struct sql_table *parent = rule->parent;
    append_key(sql, rule->table);
    buffer_append_format(sql, " AS _offender FROM " NAME " AS _child WHERE " NAME " IS NOT NULL",
                         SLICE_PRINTF(rule->table->name), SLICE_PRINTF(rule->column->name));
    buffer_append_format(
        sql, " AND NOT EXISTS (SELECT 1 FROM " NAME " WHERE " NAME " = _child." NAME ")",
        SLICE_PRINTF(parent->name), SLICE_PRINTF(parent->columns[parent->key[0]].name),
        SLICE_PRINTF(rule->column->name));
}

void offenders_write_select(struct buffer *sql, const struct unproven_rule *rule)
{
    buffer_append_text(sql, "SELECT ");
    if (rule->index != NULL)
        append_duplicates(sql, rule->table, rule->index);
    else
        append_orphans(sql, rule);
    buffer_append_format(sql, " LIMIT %d", LISTED_ROWS);
}

void offenders_describe(struct buffer *text, struct slice result)
{
    struct mp_reader rows = mp_reader_of(result);
    const bool is_list = mp_read_array(&rows, &(uint32_t){0});
    assert(is_list);
    assert(text->size == 0);
    for (struct slice row, key; text->size < LISTED_BYTES && mp_skip(&rows, &row);) {
        if (text->size > 0) buffer_append_text(text, ", ");
        /* The key is NULL only if an index disagrees with its table. The rule must still fail. */
        buffer_append_slice(text, mp_get_string(row, "_offender", &key) ? key : slice_text("?"));
    }
}
