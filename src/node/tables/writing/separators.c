/*
 * Erases deleted integer keys from the file, for a purge.
 *
 * A key of one integer is SQLite's rowid, and the interior pages of such a table hold copies of
 * some keys: the separators of their children. A separator stays when its row is deleted.
 *
 * This file reads the separators (section 1.6 of SQLite's file format). If one has no row, it
 * deletes the neighbouring rows and inserts them again, which makes SQLite divide them anew. It
 * takes more and more neighbours until the separator is gone, which is certain once that empties
 * the table. So the rewritten pages are in proportion to the deleted rows, and not to the table.
 */
#include "node/tables/writing/writer.h"

#include "base/hash.h"

#include <inttypes.h>

#define INTERIOR_PAGE 5    /* the first byte of an interior page of a table with a rowid */
#define SLICE_KEYS    4096 /* a write ends after it has checked so many separators, */
#define SLICE_PAGES   2048 /* or has changed so many pages */
#define GROWTH        4    /* of the number of neighbours, from one attempt to the next */

struct walk {
    struct tables_writer *tables;
    sqlite3 *db;
    struct slice name, key; /* of the table, and of its key column */
    uint64_t root;
    struct buffer sql;
};

static int64_t read_varint(const uint8_t *bytes)
{
    uint64_t value = 0;
    for (int i = 0; i < 8; i++) {
        value = value << 7 | (bytes[i] & 0x7f);
        if (bytes[i] < 0x80) return (int64_t)value;
    }
    return (int64_t)(value << 8 | bytes[8]);
}

/* Gets the table's lowest separator from `from` on. Returns SQLITE_ROW, or SQLITE_DONE if there is
 * none. SQLite must have flushed its cache. */
static int find_separator(const struct walk *walk, int64_t from, int64_t *separator)
{
    uint8_t page[SQL_PAGE_BYTES];
    for (uint32_t number = (uint32_t)walk->root, found = 0;;) {
        const int result = sql_read_page(walk->db, number, page);
        if (result != SQLITE_OK) return result;
        if (page[0] != INTERIOR_PAGE) return found ? SQLITE_ROW : SQLITE_DONE;

        /* A cell has a child and its separator. The header has the last child. */
        number = get_u32_big(page + 8);
        for (int i = 0; i < (page[3] << 8 | page[4]); i++) {
            const uint8_t *cell = page + (page[12 + 2 * i] << 8 | page[13 + 2 * i]);
            if (read_varint(cell + 4) < from) continue;
            *separator = read_varint(cell + 4);
            number = get_u32_big(cell);
            found = 1;
            break;
        }
    }
}

/* Returns the statements that were appended to walk->sql, and begins the next ones. */
static const char *take_sql(struct walk *walk)
{
    buffer_append_byte(&walk->sql, 0);
    walk->sql.size = 0;
    return (const char *)walk->sql.data;
}

/* Rewrites `count` rows on each side of a key. The search index stays right without its triggers,
 * because the rows do not change. */
static int rewrite_neighbours(struct walk *walk, int64_t key, int64_t count)
{
    buffer_append_text(&walk->sql, "CREATE TABLE _moved AS");
    for (int is_after = 0; is_after < 2; is_after++)
        buffer_append_format(&walk->sql,
                             " %s SELECT * FROM (SELECT * FROM " NAME " WHERE _rowid_ %c %" PRId64
                             " ORDER BY _rowid_ %s LIMIT %" PRId64 ")",
                             is_after ? "UNION ALL" : "", SLICE_PRINTF(walk->name),
                             is_after ? '>' : '<', key, is_after ? "ASC" : "DESC", count);
    buffer_append_format(&walk->sql,
                         "; DELETE FROM " NAME " WHERE _rowid_ IN (SELECT " NAME " FROM _moved);"
                         "INSERT INTO " NAME " SELECT * FROM _moved ORDER BY " NAME ";"
                         "DROP TABLE _moved",
                         SLICE_PRINTF(walk->name), SLICE_PRINTF(walk->key),
                         SLICE_PRINTF(walk->name), SLICE_PRINTF(walk->key));

    sqlite3_db_config(walk->db, SQLITE_DBCONFIG_ENABLE_TRIGGER, 0, NULL);
    const int result = sql_execute(walk->db, take_sql(walk));
    sqlite3_db_config(walk->db, SQLITE_DBCONFIG_ENABLE_TRIGGER, 1, NULL);
    return result != SQLITE_OK ? result : sqlite3_db_cacheflush(walk->db);
}

static uint64_t changed_pages(sqlite3 *db)
{
    const struct sql_frames *frames = &sql_tracker_of(db)->frames;
    return frames->count - frames->committed;
}

/* The next attempt needs GROWTH times the space of this one, and its checkpoint as much again. */
static int erase_if_deleted(struct walk *walk, int64_t key)
{
    uint64_t has_row = 0;
    buffer_append_format(&walk->sql, "SELECT 1 FROM " NAME " WHERE _rowid_ = %" PRId64,
                         SLICE_PRINTF(walk->name), key);
    int result = sql_read_number(walk->db, take_sql(walk), &has_row);

    for (int64_t count = 1, next = key; result == SQLITE_OK && !has_row; count *= GROWTH) {
        const uint64_t bytes = 2 * GROWTH * changed_pages(walk->db) * SQL_PAGE_BYTES;
        if (sql_free_space(walk->tables) < bytes) {
            walk->tables->separators.needed_bytes = bytes;
            return SQLITE_FULL;
        }
        result = rewrite_neighbours(walk, key, count);
        if (result == SQLITE_OK) result = find_separator(walk, key, &next);
        if (result == SQLITE_DONE || (result == SQLITE_ROW && next != key)) return SQLITE_OK;
        if (result == SQLITE_ROW) result = SQLITE_OK;
    }
    return result;
}

/* Handles the table's next separator, and moves `place` past it, or to the next table. */
static int erase_next(struct walk *walk, struct sql_key_place *place)
{
    int64_t key = INT64_MAX;
    buffer_append_format(&walk->sql, "SELECT rootpage FROM sqlite_schema WHERE name = '%.*s'",
                         SLICE_PRINTF(walk->name));
    int result = sql_read_number(walk->db, take_sql(walk), &walk->root);
    if (result == SQLITE_OK) result = find_separator(walk, place->key, &key);
    if (result == SQLITE_ROW) result = erase_if_deleted(walk, key);

    *place = key < INT64_MAX ? (struct sql_key_place){place->table, key + 1}
                             : (struct sql_key_place){place->table + 1, INT64_MIN};
    return result == SQLITE_DONE ? SQLITE_OK : result;
}

/* Moves `place` to the next table that has separators, and returns that, or null. */
static const struct sql_table *table_at(struct tables_writer *tables, struct sql_key_place *place)
{
    const struct sql_table *table;
    while ((table = rows_table_at(sql_parsed_tables(&tables->writer), place->table)) != NULL &&
           !sql_has_integer_key(table))
        place->table++;
    return table;
}

int sql_erase_separators(struct tables_writer *tables, struct sql_key_place *place)
{
    /* A write of a frame also tells the tracker if another program has emptied the WAL. */
    struct walk walk = {.tables = tables, .db = tables->writer.db};
    int result = sqlite3_db_cacheflush(walk.db);

    for (int i = 0; result == SQLITE_OK && i < SLICE_KEYS; i++) {
        const struct sql_table *table = table_at(tables, place);
        if (table == NULL || changed_pages(walk.db) > SLICE_PAGES) break;
        walk.name = table->name;
        walk.key = table->columns[table->key[0]].name;
        result = erase_next(&walk, place);
    }
    buffer_deinit(&walk.sql);
    return result;
}

/* A deploy may rename tables, so the purge then begins again. */
enum error_code sql_purge_separators(struct tables_writer *tables, uint64_t token,
                                     struct sql_report *report)
{
    struct sql_separators *state = &tables->separators;
    const struct buffer *schema = &tables->writer.schema;
    const uint64_t version = hash_seeded(schema->data, schema->size, token);
    if (state->version != version)
        *state = (struct sql_separators){.version = version, .place.key = INT64_MIN};
    if (table_at(tables, &state->place) == NULL) return ERROR_OK;
    if (sql_free_space(tables) < state->needed_bytes) return ERROR_DISK_FULL;

    struct sql_job job = {.kind = SQL_WRITE};
    const int result = sql_read_position(tables->writer.db, &job.position, NULL);
    if (result != SQLITE_OK)
        return sql_error_of(tables->names[SQL_OWN], tables->writer.db, result, &report->error);

    struct sql_key_place place = state->place;
    state->moving = &place;
    const enum error_code code = sql_write_own(tables, &job, report);
    state->moving = NULL;
    if (code != ERROR_OK) return code;
    state->place = place;
    state->needed_bytes = 0;
    report->has_more = table_at(tables, &state->place) != NULL;
    return report->has_more ? ERROR_UNAVAILABLE : ERROR_OK;
}
