/*
 * Hashes a range of rows (node/tables/control/range.h).
 *
 * A cursor is two msgpack strings with keys (replicated/rows/keys.h): the last key that was read,
 * and the highest key that the table had when its first range was read. The cursor moves to the
 * next table once it is beyond that key, because it might never reach the end of a table that
 * grows. At the beginning of a table, the first key has no columns.
 */
#include "node/tables/internal.h"

struct range {
    const struct sql_table *table; /* null: no table follows the cursor */
    struct buffer last, end;       /* the two keys of a cursor */
    struct lookup_result rows;
    struct slice last_row; /* borrowed from `rows` */
    uint64_t count;
};

/* Returns the table with the lowest name after `name`, or null. */
static const struct sql_table *table_after(const struct buffer *tables, struct slice name)
{
    const struct sql_table *table, *found = NULL;
    for (size_t i = 0; (table = rows_table_at(tables, i)) != NULL; i++) {
        if (slice_compare(table->name, name) > 0 &&
            (found == NULL || slice_compare(table->name, found->name) < 0))
            found = table;
    }
    return found;
}

/* Reads the rows after the key `after`, or from the beginning of the table if it is empty. */
static int read_rows(struct sql_connection *connection, struct row_lookup lookup,
                     struct slice after, struct range *range)
{
    struct buffer low = {0}, high = {0};
    key_begin(&low, range->table);
    key_begin(&high, range->table);
    buffer_append_byte(&high, KEY_ABOVE);
    if (after.size > 0) {
        key_set(&low, after);
        buffer_append_byte(&low, KEY_ABOVE);
    }
    lookup.low = buffer_slice(&low);
    lookup.high = buffer_slice(&high);
    buffer_clear(&range->rows.bytes);
    const int result = sql_look_up(connection, &lookup, &range->rows);
    buffer_deinit(&low);
    buffer_deinit(&high);

    struct mp_reader rows = mp_reader_of(buffer_slice(&range->rows.bytes));
    range->count = 0;
    for (struct slice array; mp_skip(&rows, &array); range->count++) {
        struct mp_reader values = mp_reader_of(array);
        mp_read_array(&values, &(uint32_t){0});
        range->last_row = mp_rest(&values);
    }
    if (range->count > 0) key_of_row(&range->last, range->table, range->last_row);
    return result;
}

/* A deploy may have dropped or renamed the cursor's table, or given its name to another one. */
static int read_range(struct sql_connection *connection, const struct buffer *tables,
                      struct slice cursor, struct row_lookup lookup, struct range *range)
{
    struct mp_reader keys = mp_reader_of(cursor);
    struct slice after = slice_text(""), end = after;
    struct key_parts parts;
    if (mp_read_string(&keys, &after)) mp_read_string(&keys, &end);
    key_decode(after, &parts);

    range->table = rows_find_table(tables, parts.table);
    if (range->table != NULL && parts.count == range->table->key_count && !parts.is_above) {
        key_set(&range->end, end);
        const int result = read_rows(connection, lookup, after, range);
        /* A stale page can put keys out of order, which must not take the cursor in a circle. */
        range->rows.has_more &= slice_compare(buffer_slice(&range->last), after) > 0;
        return result;
    }

    if (range->table == NULL) range->table = table_after(tables, parts.table);
    if (range->table == NULL) return SQLITE_OK;

    /* The highest key is fixed now, because the cursor might never reach the end of a table that
     * grows. */
    struct row_lookup highest = lookup;
    highest.reverse = true;
    highest.limit = 1;
    const int result = read_rows(connection, highest, (struct slice){0}, range);
    key_set(&range->end, buffer_slice(&range->last));
    return result != SQLITE_OK ? result : read_rows(connection, lookup, (struct slice){0}, range);
}

static void write_key(const struct range *range, struct buffer *out)
{
    struct key_parts key;
    key_decode(buffer_slice(&range->last), &key);
    mp_write_array(out, key.count);
    for (unsigned i = 0; i < key.count; i++) {
        if (key.values[i].type == MP_STRING)
            mp_write_string(out, key.values[i].string);
        else
            mp_write_integer(out, key.values[i].integer);
    }
}

static void write_next(const struct buffer *tables, const struct range *range, struct buffer *out)
{
    const struct slice last = buffer_slice(&range->last), end = buffer_slice(&range->end);
    const struct sql_table *next = range->table ? table_after(tables, range->table->name) : NULL;
    struct buffer cursor = {0};
    if (range->rows.has_more && slice_compare(last, end) <= 0) {
        mp_write_string(&cursor, last);
        mp_write_string(&cursor, end);
    } else if (next != NULL) {
        mp_write_string(&cursor, next->name);
    }
    mp_write_string(out, buffer_slice(&cursor));
    buffer_deinit(&cursor);
}

static int hash_range(struct sql_connection *connection, const struct sql_job *job,
                      struct buffer *out)
{
    struct sql_position position;
    int result = sql_read_position(connection->db, &position, connection);
    if (result != SQLITE_OK) return result;
    const struct row_lookup lookup = {
        .base = position.index, .applied = position.index, .limit = (uint32_t)job->size};
    struct buffer tables = {0};
    struct range range = {0};
    if (connection->schema.size > 0) rows_parse_schema(buffer_slice(&connection->schema), &tables);
    result = read_range(connection, &tables, job->bytes, lookup, &range);

    struct mp_map map = mp_map_begin(out);
    mp_put_u64(&map, "bytes", range.rows.bytes.size);
    mp_put_u64(&map, "count", range.count);
    mp_put_hex(&map, "hash", hash_bytes(range.rows.bytes.data, range.rows.bytes.size));
    if (lookup.limit == 1 && range.count == 1) write_key(&range, mp_put(&map, "key"));
    write_next(&tables, &range, mp_put(&map, "next"));
    mp_write_string(mp_put(&map, "table"), range.table ? range.table->name : slice_text(""));
    buffer_deinit(&range.rows.bytes);
    buffer_deinit(&range.last);
    buffer_deinit(&range.end);
    buffer_deinit(&tables);
    return result;
}

/* The writer's cache would hide a write that the disk has lost, so a new connection reads. */
int sql_hash_range(struct sql_connection *writer, const char *vfs, const struct sql_job *job,
                   struct buffer *out)
{
    if (vfs == NULL) return hash_range(writer, job, out);
    struct sql_connection reader = {0};
    int result = sql_open_database(sqlite3_db_filename(writer->db, "main"), &reader.db,
                                   SQLITE_OPEN_READONLY | SQLITE_OPEN_NOMUTEX, vfs);
    if (result == SQLITE_OK) result = hash_range(&reader, job, out);
    sql_disconnect(&reader);
    /* The process may have no descriptor left for now. */
    return result == SQLITE_CANTOPEN ? SQLITE_BUSY : result;
}
