/* What the files for SQL tables share: rows.c writes rows, row_reads.c reads them, and overlay.c
 * combines the file with the changes that it does not have yet. */
#ifndef MOONCLAVE_SCRIPT_FSM_ROWS_H
#define MOONCLAVE_SCRIPT_FSM_ROWS_H

#include "rows/changes.h"
#include "script/fsm/internal.h"

/* A declared table. Its slices are borrowed from the schema. */
struct sql_table {
    struct slice name;
    uint64_t keep_ms; /* 0: for ever */
    bool needs_mark;  /* The open transaction has put a row. */
    uint32_t column_count, key_count;
    struct sql_column {
        struct slice name;
        const struct sql_type *type;
        bool optional;
        struct slice initial; /* the default, as msgpack; empty: none */
    } columns[ROWS_COLUMNS_MAX];
    uint16_t key[ROWS_COLUMNS_MAX]; /* positions in `columns` */
};

/* In these files, the bytes of a row are the msgpack values of `_index`, `_number` and each column,
 * as at the end of a ROWS_PUT. No bytes mean that there is no row. */

/* ---- rows.c: a function that takes a lua_State raises errors, and needs the name of the table as
 * argument 1 ---- */

/* Appends a struct sql_table for each table of the schema. */
void rows_parse_schema(struct slice schema, struct buffer *tables);
struct sql_table *rows_find_table(const struct buffer *tables, struct slice name); /* or null */
/* Returns column_count if there is no such column. */
uint32_t rows_find_column(const struct sql_table *table, struct slice name);
/* Begins a function of ctx.sql: returns its table, and a reader of its next `count` arguments,
 * which must be Lua tables. The reader borrows from fsm->scratch. */
struct sql_table *rows_begin_call(lua_State *L, bool writes, int count, struct mp_reader *reader);
/* Begins to read the next Lua table. Returns the number of its fields, each of which
 * rows_read_field must read. */
uint32_t rows_open_fields(lua_State *L, struct mp_reader *reader);
/* Returns the name of the next field. *bytes is the msgpack of its value. */
struct slice rows_read_field(lua_State *L, struct mp_reader *reader, struct mp_item *value,
                             struct slice *bytes);
/* Reads the next Lua table of the reader into a value for each column. With `keeps`, the columns
 * that it lacks keep their values, and otherwise they become nil. */
void rows_read_columns(lua_State *L, const struct sql_table *table, struct mp_reader *reader,
                       struct mp_item *values, bool keeps);
/* Returns how many of the key's columns have a value. That must be all of them, or with `has_range`
 * only the first ones. No other column may have a value. */
uint32_t rows_check_key(lua_State *L, const struct sql_table *table, const struct mp_item *values,
                        bool has_range);
/* Appends the value as its column stores it. If it does not fit the column, first truncates `out`
 * to `start`, because a script may catch the error. */
void rows_write_value(lua_State *L, struct buffer *out, size_t start,
                      const struct sql_column *column, struct mp_item value);
/* Adds a ROWS_PUT or ROWS_ADD to the open transaction. The values must not point into the changes.
 */
void rows_write(lua_State *L, struct sql_table *table, enum rows_change kind,
                const struct mp_item *values);

/* ---- row_reads.c ---- */

/* Interrupts the running call, because it cannot get a row now. Raises. */
void rows_postpone(lua_State *L);

/* ---- overlay.c ---- */

/* The rows that the last lookup of a scan has loaded. Only `size` needs an initial value. */
struct row_page {
    uint32_t size;       /* how many rows the next lookup asks for; 1: the scan is for one key */
    uint64_t generation; /* of the overlay's index; another one means that the rows are gone */
    size_t last;         /* the slot of the page's last row; 0: the file has no further rows */
};

/* These make keys and bounds (rows/lookup.h). All but key_append replace the
 * contents of the buffer. */
void key_set(struct buffer *key, struct slice bytes);
void key_begin(struct buffer *key, const struct sql_table *table);
void key_append(struct buffer *key, struct mp_item value);
void key_of_row(struct buffer *key, const struct sql_table *table, struct slice row);
/* Reads the value of each column. Strings are borrowed from the row. */
void row_values(const struct sql_table *table, struct slice row, struct mp_item *values);

/* Finds the first row from rows.low on and below rows.high, or the last one, and may change those
 * bounds. *row is valid until the next read or change. Returns false if the file is ahead of the
 * state, and leaves its read record in rows.answer. Interrupts the call if the file cannot be read.
 */
bool overlay_find(lua_State *L, const struct sql_table *table, bool reverse, struct row_page *page,
                  struct slice *row);
/* Notes that the changes of the entry at rows->index begin at the end of rows->changes. */
void overlay_begin_entry(struct fsm_rows *rows);
/* Notes that the next change replaces this schema, which is copied. */
void overlay_end_schema(struct fsm_rows *rows, struct slice schema);
/* Notifies the live queries that have read rows which the open transaction changes. */
void overlay_notify(struct fsm *fsm);
size_t overlay_follow(void *fsm, const struct row_file *file); /* machine.follow_rows */

#endif
