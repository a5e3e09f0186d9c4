/* Indexes and values as SQL. See sql_text.h. */
#include "node/tables/control/sql_text.h"

void sql_append_literal(struct buffer *sql, const struct sql_column *column, struct mp_item value)
{
    if (value.type != MP_STRING) {
        buffer_append_integer(sql, value.type == MP_BOOLEAN ? value.boolean
                                   : value.type == MP_FLOAT ? (int64_t)value.number
                                                            : value.integer);
        return;
    }
    const bool is_blob = strcmp(column->type->name, "bytes") == 0;
    buffer_append_text(sql, is_blob ? "x'" : "'");
    for (size_t i = 0; i < value.string.size; i++) {
        const uint8_t byte = value.string.data[i];
        buffer_append_format(sql, is_blob ? "%02x" : byte == '\'' ? "'%c" : "%c", byte);
    }
    buffer_append_byte(sql, '\'');
}

bool sql_is_folded(const struct sql_table *table, const struct sql_index *index, uint32_t position)
{
    return index->ignore_case &&
           strcmp(table->columns[index->columns[position]].type->name, "string") == 0;
}

void sql_append_indexed(struct buffer *sql, const struct sql_table *table,
                        const struct sql_index *index, uint32_t position)
{
    buffer_append_format(sql, NAME "%s",
                         SLICE_PRINTF(table->columns[index->columns[position]].name),
                         sql_is_folded(table, index, position) ? " COLLATE ignore_case" : "");
}

uint32_t sql_complete_index(const struct sql_table *table, struct slice columns[2 * ROWS_KEY_MAX],
                            uint32_t count)
{
    for (uint32_t i = 0; table->has_large_rows && i < table->key_count; i++) {
        const struct slice name = table->columns[table->key[i]].name;
        uint32_t at = 0;
        while (at < count && !slice_equal(columns[at], name))
            at++;
        if (at == count) columns[count++] = name;
    }
    return count;
}

/* One column of an index's `where`. */
struct condition {
    const struct sql_column *column;
    struct mp_reader values;
    uint32_t count; /* of the values; 0: the column is compared with NULL */
    bool is_negated;
};

static struct mp_reader conditions_of(const struct sql_index *index)
{
    struct mp_reader pairs = mp_reader_of(index->where);
    mp_read_map(&pairs, &(uint32_t){0});
    return pairs;
}

static bool next_condition(struct mp_reader *pairs, const struct sql_table *table,
                           struct condition *condition)
{
    struct slice name, list, excluded;
    struct mp_item head;
    if (!mp_read_string(pairs, &name) || !mp_skip(pairs, &list)) return false;
    condition->column = &table->columns[rows_find_column(table, name)];
    condition->is_negated = mp_map_get(list, "except", &excluded);
    condition->values = mp_reader_of(condition->is_negated ? excluded : list);
    condition->count = mp_read(&condition->values, &head) && head.type == MP_ARRAY ? head.count : 0;
    return true;
}

static void append_condition(struct buffer *sql, const char *before, struct condition condition)
{
    struct mp_item value;
    buffer_append_format(sql, "%s" NAME, before, SLICE_PRINTF(condition.column->name));
    if (condition.count == 0) {
        buffer_append_text(sql, condition.is_negated ? " IS NOT NULL" : " IS NULL");
        return;
    }
    buffer_append_text(sql, condition.is_negated ? " NOT IN (" : " IN (");
    for (const char *comma = ""; mp_read(&condition.values, &value); comma = ", ") {
        buffer_append_text(sql, comma);
        sql_append_literal(sql, condition.column, value);
    }
    buffer_append_byte(sql, ')');
}

/* The `+` keeps SQLite from seeking by these values instead of by the bounds of a lookup. */
void sql_append_conditions(struct buffer *sql, const struct sql_table *table,
                           const struct sql_index *index)
{
    struct condition condition;
    for (struct mp_reader pairs = conditions_of(index); next_condition(&pairs, table, &condition);)
        append_condition(sql, " AND +", condition);
}

/* SQLite uses a partial index only if the statement has one of the alternatives of a condition
 * word for word ("Partial Indexes", section 3). So each condition is spelled in three ways: as
 * above, without the `+`, and as a comparison with each value, if that implies the condition. */
void sql_append_index(struct buffer *sql, const struct sql_table *table,
                      const struct sql_index *index, const char *name)
{
    struct mp_reader pairs = conditions_of(index);
    struct condition condition;
    struct slice exact[2 * ROWS_KEY_MAX]; /* A column that ignores case cannot stand for the key. */
    uint32_t exact_count = 0;

    buffer_append_format(sql, "CREATE INDEX \"%s\" ON " NAME, name, SLICE_PRINTF(table->name));
    for (uint32_t i = 0; i < index->column_count; i++) {
        buffer_append_text(sql, i == 0 ? " (" : ", ");
        sql_append_indexed(sql, table, index, i);
        if (!sql_is_folded(table, index, i))
            exact[exact_count++] = table->columns[index->columns[i]].name;
    }
    for (uint32_t i = exact_count, end = sql_complete_index(table, exact, i); i < end; i++)
        buffer_append_format(sql, ", " NAME, SLICE_PRINTF(exact[i]));

    for (bool is_first = true; next_condition(&pairs, table, &condition); is_first = false) {
        append_condition(sql, is_first ? ") WHERE (+" : ") AND (+", condition);
        append_condition(sql, " OR ", condition);
        if (condition.is_negated && condition.count > 1) continue;
        for (struct mp_item value; mp_read(&condition.values, &value);) {
            buffer_append_format(sql, " OR " NAME " %s ", SLICE_PRINTF(condition.column->name),
                                 condition.is_negated ? "!=" : "=");
            sql_append_literal(sql, condition.column, value);
        }
    }
    buffer_append_text(sql, ");");
}
