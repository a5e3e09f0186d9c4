/*
 * See statistics.h. SQLite's file format describes sqlite_stat1: a row has the size of a table, and
 * for each prefix of an index's columns the average number of rows that have the same values.
 *
 * Statistics may be out of date, and a sample may be unlike the other rows. ROWS_MIN and VALUES_MIN
 * therefore keep a search by a key or an index cheaper than a scan in the planner's estimate.
 * Lookups, expiry and feeds rely on that.
 */
#include "node/tables/writing/statistics.h"

#include "base/memory.h"
#include "node/tables/indexes.h"

#include <stdlib.h>

#define ROWS_MIN   100 /* No table is reported as smaller. */
#define VALUES_MIN 8   /* No column is reported to have fewer distinct values. */
/* A column with fewer values is reported to have at most this many. With the true number, SQLite
 * might scan a large table for a rare value. */
#define FEW_VALUES 32
/* Counting ends at either limit. The table then gets the size that SQLite assumes by default. */
#define COUNT_ROWS   50000
#define COUNT_PAGES  1024
#define DEFAULT_ROWS (1 << 20)
/* The limits of the sample at each end of an index. */
#define SAMPLE_ROWS  1000
#define SAMPLE_BYTES (128 << 10)
#define STEP_PAGES   1024 /* After reading so many pages, a step begins no further table. */

/* The work on one table. */
struct survey {
    sqlite3 *db;
    const char *table;
    const struct sql_table *declared;
    int64_t rows;
    struct buffer inserts; /* the statements that store its statistics */
    bool has_stored;       /* The file has statistics of the table. */
    bool differs;          /* Some of them are missing or far off. */
    int result;            /* of the first statement that has failed */
};

/* The parts of the statements that read an index. */
struct index {
    char columns[ROWS_KEY_MAX][2 * ROWS_NAME_MAX]; /* each with its collation */
    int count;
    int64_t rows;         /* an estimate */
    struct buffer source; /* the text after FROM, with a WHERE clause and a final zero */
};

/* What a sample has shown about the first columns of an index. */
struct prefix {
    int64_t rows, values;
    uint64_t last_hash;
};

/* ---- statements ---- */

/* Frees `sql`, which is from sqlite3_mprintf. Returns null after any failure. */
static sqlite3_stmt *begin(struct survey *survey, char *sql)
{
    sqlite3_stmt *statement = NULL;
    if (sql == NULL) memory_fail(0);
    if (survey->result == SQLITE_OK)
        survey->result = sqlite3_prepare_v2(survey->db, sql, -1, &statement, NULL);
    sqlite3_free(sql);
    return statement;
}

static bool next_row(sqlite3_stmt *statement)
{
    return statement != NULL && sqlite3_step(statement) == SQLITE_ROW;
}

static const char *text_at(sqlite3_stmt *row, int column)
{
    const char *text = (const char *)sqlite3_column_text(row, column);
    return text != NULL ? text : "";
}

static void end(struct survey *survey, sqlite3_stmt *statement)
{
    const int result = sqlite3_finalize(statement);
    if (survey->result == SQLITE_OK) survey->result = result;
}

/* Cached pages count too, so that the estimates do not depend on the cache. */
static int64_t pages_read(sqlite3 *db, bool resets)
{
    int hits = 0, misses = 0;
    sqlite3_db_status(db, SQLITE_DBSTATUS_CACHE_HIT, &hits, &(int){0}, resets);
    sqlite3_db_status(db, SQLITE_DBSTATUS_CACHE_MISS, &misses, &(int){0}, resets);
    return (int64_t)hits + misses;
}

/* ---- storing ---- */

/* Compares new figures with the stored ones. `index` is a literal in SQL. */
static void compare(struct survey *survey, const char *index, const int64_t *figures, int count)
{
    const bool exists = sqlite3_table_column_metadata(survey->db, NULL, "sqlite_stat1", NULL, NULL,
                                                      NULL, NULL, NULL, NULL) == SQLITE_OK;
    sqlite3_stmt *row = NULL;
    if (exists)
        row = begin(survey,
                    sqlite3_mprintf("SELECT stat FROM sqlite_stat1 WHERE tbl = %Q AND idx IS %s",
                                    survey->table, index));
    const char *text = next_row(row) ? text_at(row, 0) : "";
    survey->has_stored |= *text != 0;
    for (int i = 0; i < count; i++) {
        char *rest;
        const int64_t stored = strtoll(text, &rest, 10);
        survey->differs |= stored > 2 * figures[i] || stored < (figures[i] + 1) / 2;
        text = rest;
    }
    end(survey, row);
}

/* `index` is null for the table itself. A skip-scan is turned off, because it is fast only if the
 * first column has few values, which a sample cannot show. */
static void add_figures(struct survey *survey, const char *index, const int64_t *figures, int count)
{
    char literal[SQL_INDEX_NAME_MAX + 2];
    sqlite3_snprintf(sizeof literal, literal, "%Q", index);
    compare(survey, literal, figures, count);
    buffer_append_format(&survey->inserts, "INSERT INTO sqlite_stat1 VALUES ('%s', %s, '",
                         survey->table, literal);
    for (int i = 0; i < count; i++)
        buffer_append_format(&survey->inserts, "%s%lld", i > 0 ? " " : "", (long long)figures[i]);
    buffer_append_text(&survey->inserts, index != NULL ? " noskipscan');" : "');");
}

/* ---- sampling ---- */

/* Sets survey->rows, and returns the number of rows that it has seen. */
static int64_t count_rows(struct survey *survey)
{
    const int64_t pages_max = pages_read(survey->db, false) + COUNT_PAGES;
    sqlite3_stmt *row = begin(survey, sqlite3_mprintf("SELECT 1 FROM \"%w\"", survey->table));
    int64_t count = 0;
    bool is_large = false;
    while (!is_large && next_row(row))
        is_large = ++count > COUNT_ROWS || pages_read(survey->db, false) > pages_max;
    end(survey, row);
    survey->rows = is_large ? DEFAULT_ROWS : count < ROWS_MIN ? ROWS_MIN : count;
    return count;
}

static void describe_index(struct survey *survey, const char *name, struct index *index)
{
    const struct sql_table *table = survey->declared;
    sqlite3_stmt *column = begin(survey, sqlite3_mprintf("PRAGMA index_xinfo(%Q)", name));
    while (index->count < ROWS_KEY_MAX && next_row(column) && sqlite3_column_int(column, 5))
        sqlite3_snprintf(sizeof *index->columns, index->columns[index->count++],
                         "\"%w\" COLLATE %s", text_at(column, 2), text_at(column, 4));
    end(survey, column);

    buffer_append_format(&index->source, "\"%s\" INDEXED BY \"%s\" WHERE 1", survey->table, name);
    for (uint32_t i = 0; i < table->named_count && survey->result == SQLITE_OK; i++) {
        char other[SQL_INDEX_NAME_MAX];
        if (table->named[i].where.size == 0) continue;
        survey->result = sql_find_index(survey->db, table, &table->named[i], other);
        if (strcmp(name, other) != 0) continue;
        /* A partial index is assumed to omit most rows, so that SQLite prefers it to a scan. One
         * with only `except` may have nearly all rows, and scanning it must not replace a search.
         */
        index->rows /= index_selects_values(&table->named[i]) ? VALUES_MIN : 2;
        sql_append_conditions(&index->source, table, &table->named[i]);
    }
    buffer_append_byte(&index->source, 0);
}

/* Selects the columns of an index in its order. The condition seeks past leading NULLs. */
static sqlite3_stmt *select_entries(struct survey *survey, const struct index *index,
                                    const char *direction)
{
    struct buffer columns = {0}, order = {0};
    const char *first = index->columns[0], *source = (const char *)index->source.data;
    for (int i = 0; i < index->count; i++) {
        buffer_append_format(&columns, "%s%s", i > 0 ? ", " : "", index->columns[i]);
        buffer_append_format(&order, "%s%s %s", i > 0 ? ", " : "", index->columns[i], direction);
    }
    char *sql = sqlite3_mprintf(
        "SELECT %.*s FROM %s AND %s >= (SELECT min(%s) FROM %s) ORDER BY %.*s LIMIT %d",
        SLICE_PRINTF(buffer_slice(&columns)), source, first, first, source,
        SLICE_PRINTF(buffer_slice(&order)), SAMPLE_ROWS);
    buffer_deinit(&columns);
    buffer_deinit(&order);
    return begin(survey, sql);
}

/* Adds the entries at one end of an index to `prefixes`, and returns the number of columns. A
 * prefix with a NULL is not counted, because it equals nothing. */
static int sample_end(struct survey *survey, const struct index *index, const char *direction,
                      struct prefix prefixes[ROWS_KEY_MAX])
{
    sqlite3_stmt *row = select_entries(survey, index, direction);
    if (row == NULL) return 0;

    const int count = index->count;
    for (int i = 0; i < count; i++)
        prefixes[i].last_hash = 0;
    for (size_t bytes = 0; bytes < SAMPLE_BYTES && next_row(row);) {
        uint64_t hash = 0;
        bool has_null = false;
        for (int i = 0; i < count; i++) {
            has_null |= sqlite3_column_type(row, i) == SQLITE_NULL;
            const void *value = sqlite3_column_blob(row, i);
            const size_t size = (size_t)sqlite3_column_bytes(row, i);
            bytes += size;
            if (has_null) continue;
            hash = hash_seeded(value, size, hash);
            prefixes[i].rows++;
            prefixes[i].values += hash != prefixes[i].last_hash;
            prefixes[i].last_hash = hash;
        }
    }
    end(survey, row);
    return count;
}

/* Returns true if the first column of an index has fewer than FEW_VALUES. Seeks once for each. */
static bool has_few_values(struct survey *survey, const struct index *index)
{
    const char *first = index->columns[0], *source = (const char *)index->source.data;
    char *sql = sqlite3_mprintf(
        "WITH RECURSIVE _seen(_value) AS (SELECT min(%s) FROM %s UNION ALL "
        "SELECT (SELECT min(%s) FROM %s AND %s > _value) "
        "FROM _seen WHERE _value NOT NULL LIMIT %d) SELECT 1 FROM _seen WHERE _value IS NULL",
        first, source, first, source, first, FEW_VALUES);
    sqlite3_stmt *row = begin(survey, sql);
    const bool has_ended = next_row(row);
    end(survey, row);
    return has_ended;
}

/* Returns the number of NULLs in the first column of an index, up to SAMPLE_ROWS. */
static int64_t count_nulls(struct survey *survey, const struct index *index)
{
    /* An unbound parameter is NULL. Unlike IS NULL, this also seeks with a collation. */
    char *sql = sqlite3_mprintf("SELECT 1 FROM %s AND %s IS ?", (const char *)index->source.data,
                                index->columns[0]);
    sqlite3_stmt *row = begin(survey, sql);
    int64_t count = 0;
    while (count < SAMPLE_ROWS && next_row(row))
        count++;
    end(survey, row);
    return count;
}

/* Both ends are sampled, because one is often filled by a placeholder such as 0. */
static void sample_index(struct survey *survey, const char *name, bool is_key)
{
    struct index index = {.rows = survey->rows};
    describe_index(survey, name, &index);
    const int64_t rows = index.rows;
    struct prefix prefixes[ROWS_KEY_MAX] = {0};
    int64_t figures[1 + ROWS_KEY_MAX] = {rows}, limit = rows / VALUES_MIN;

    sample_end(survey, &index, "ASC", prefixes);
    const int count = sample_end(survey, &index, "DESC", prefixes);
    for (int i = 0; i < count; i++) {
        const int64_t values = prefixes[i].values;
        const int64_t average = values > 0 ? (prefixes[i].rows + values - 1) / values : 1;
        if (average < limit) limit = average;
        figures[1 + i] = limit;
    }

    /* A sample cannot show that a value has more rows than the sample itself. */
    if (prefixes[0].rows == 2 * SAMPLE_ROWS && prefixes[0].values < FEW_VALUES &&
        figures[1] < rows / FEW_VALUES && has_few_values(survey, &index))
        figures[1] = rows / FEW_VALUES;

    /* SQLite estimates IS NULL from the same figure, as in `deleted_at IS NULL`. */
    int64_t nulls = is_key ? 0 : count_nulls(survey, &index);
    if (nulls > rows / FEW_VALUES) nulls = rows / FEW_VALUES;
    if (figures[1] < nulls) figures[1] = nulls;

    add_figures(survey, is_key ? survey->table : name, figures, 1 + count);
    buffer_deinit(&index.source);
}

/* A table gets its first statistics only when it has rows, since an import may follow. */
static int sample_table(sqlite3 *db, const struct buffer *tables, struct sql_sampled *table,
                        struct buffer *statements)
{
    struct survey survey = {.db = db,
                            .table = table->name,
                            .declared = rows_find_table(tables, slice_text(table->name))};
    const int64_t seen = count_rows(&survey);
    table->changes_left = seen / 2 + 1;
    add_figures(&survey, NULL, &survey.rows, 1);
    sqlite3_stmt *index = begin(&survey, sqlite3_mprintf("PRAGMA index_list(%Q)", table->name));
    while (next_row(index))
        sample_index(&survey, text_at(index, 1), strcmp(text_at(index, 3), "pk") == 0);
    end(&survey, index);
    if (survey.differs && (seen > 0 || survey.has_stored)) {
        buffer_append_format(statements, "DELETE FROM sqlite_stat1 WHERE tbl = '%s';", table->name);
        buffer_append_slice(statements, buffer_slice(&survey.inserts));
    }
    buffer_deinit(&survey.inserts);
    return survey.result;
}

/* ---- scheduling ---- */

static void list_tables(struct sql_statistics *statistics, const struct buffer *tables)
{
    const struct sql_table *table;
    while ((table = rows_table_at(tables, statistics->count)) != NULL) {
        statistics->tables = memory_grow(statistics->tables, statistics->count,
                                         &statistics->capacity, sizeof *statistics->tables);
        struct sql_sampled *added = &statistics->tables[statistics->count++];
        added->changes_left = 0;
        slice_to_text(table->name, added->name, sizeof added->name);
    }
}

/* ANALYZE sqlite_schema reads no table. It creates sqlite_stat1, and loads it into this connection.
 * Other connections load it only with a changed schema, which is the purpose of the view. A renamed
 * table leaves statistics under its former name. */
static void write_update(struct slice statements, struct buffer *update)
{
    buffer_append_text(update, "ANALYZE sqlite_schema; DELETE FROM sqlite_stat1 "
                               "WHERE tbl NOT IN (SELECT name FROM sqlite_schema);");
    buffer_append_slice(update, statements);
    buffer_append_text(update,
                       "ANALYZE sqlite_schema; CREATE VIEW _reload AS SELECT 1; DROP VIEW _reload");
    buffer_append_byte(update, 0);
}

int sql_statistics_step(struct sql_statistics *statistics, sqlite3 *db, const struct buffer *tables,
                        struct buffer *update)
{
    struct buffer statements = {0};
    int result = SQLITE_OK;
    if (statistics->count == 0) list_tables(statistics, tables);
    pages_read(db, true);
    for (size_t i = 0; i < statistics->count; i++) {
        struct sql_sampled *table = &statistics->tables[statistics->next];
        statistics->next = (statistics->next + 1) % statistics->count;
        if (table->changes_left <= 0) result = sample_table(db, tables, table, &statements);
        if (result != SQLITE_OK || pages_read(db, false) >= STEP_PAGES) break;
    }
    if (result == SQLITE_OK && statements.size > 0) write_update(buffer_slice(&statements), update);
    buffer_deinit(&statements);
    return result;
}

void sql_statistics_note(struct sql_statistics *statistics, struct slice table, int64_t rows)
{
    for (size_t i = 0; i < statistics->count; i++) {
        if (!slice_is(table, statistics->tables[i].name)) continue;
        statistics->tables[i].changes_left -= rows;
        return;
    }
}

void sql_statistics_reset(struct sql_statistics *statistics)
{
    memory_free(statistics->tables);
    *statistics = (struct sql_statistics){0};
}
