/* What the files of ctx.sql share: writes.c writes rows, reads.c reads them, rules.c enforces
 * unique indexes and references, builds.c adds those to existing tables, and fills.c computes
 * missing values. */
#ifndef MOONCLAVE_REPLICATED_FSM_SQL_ROWS_H
#define MOONCLAVE_REPLICATED_FSM_SQL_ROWS_H

#include "replicated/fsm/sql/document_cache.h"
#include "replicated/fsm/sql/sql.h"
#include "replicated/rows/keys.h"
#include "replicated/rows/overlay.h"

/* This is far below SQLite's own limit, even for a row with an index. */
#define ROW_BYTES_MAX (16 << 20)
#define TOO_LARGE     "%s: a row has at most 16 MiB"

/* These stand in for local buffers, which a Lua error would leak, and which each row would have to
 * allocate. */
struct sql_buffers {
    /* These four are private to reads.c. */
    struct buffer low, high, row; /* the bounds and the result of the current read */
    struct buffer value;          /* a column of a key, while it is checked */
    /* Any function of rules.c and builds.c may overwrite these keys. A read does not. */
    struct buffer temporary[3];
    struct buffer document; /* the last result of a conversion in documents.c */
    struct document_cache documents;
    struct buffer change, old_row; /* the copies of rows_check_put and rows_check_delete */
    struct fsm_child_scan {        /* the variables of search_column in rules.c */
        struct buffer low, high;   /* the bounds of the rows that it has not visited yet */
        struct buffer key;         /* the primary key of the current row */
        struct buffer parent;      /* the key of the last parent that was found to exist */
        /* the tables of the running delete, and of the last child that it has found, if any */
        const struct sql_table *deleted, *children;
        int64_t steps_before; /* budget.steps_left when that delete began */
    } child_scan;
};

/* ---- builds.c ---- */
/* The stage of an index or a reference. These numbers are stored. From RULE_VALIDATING on, writes
 * must obey a unique index. They always obey a reference. */
enum rule_stage {
    RULE_BUILDING,   /* The leader's file may lack the index. */
    RULE_DEPLOYING,  /* The table is small, and the running deploy checks it at its end. */
    RULE_VALIDATING, /* The existing rows are being checked. */
    RULE_FAILED,     /* That check waits until an offending row is corrected. */
    RULE_READY,
};
enum rule_stage rows_index_stage(const struct fsm *fsm, const struct sql_table *table,
                                 const struct sql_index *index);
/* Ends the call if the index is being built, or, `as_unique`, if it may still have duplicates. No
 * script can catch that, so none can mistake it for a final outcome: the whole call is retried. */
void rows_require_index(lua_State *L, const struct sql_table *table, const struct sql_index *index,
                        bool as_unique);
/* Ends the call in that way, whatever the stage of the index is. */
void rows_defer_for_index(lua_State *L, const struct sql_table *table,
                          const struct sql_index *index);

/* ---- deletions.c: the first two are for a table with has_deletions ---- */
/* Notes that a row is about to get these `values`, or to be deleted if they are null. It reads no
 * rows. With `values`, it needs the name of the table as argument 1. */
void deletions_note_row(lua_State *L, const struct sql_table *table, struct slice row,
                        const struct mp_item *values);
/* Notes the rows that the last change deletes, which begins at `start`. Returns its new offset. */
size_t deletions_note_delete(lua_State *L, const struct sql_table *table, size_t start);
/* Lets the cursors of a feed expire if a deploy has begun or changed its reports of deletions. */
void deletions_follow_schema(struct fsm *fsm, const struct buffer *old_tables);

/* ---- documents.c: these raise errors ---- */
/* Checks the documents among `fields`, which rows_read_columns has accepted, and replaces their
 * `values` by texts that the Lua stack keeps. It needs the name of the table as argument 1. */
void rows_convert_documents(lua_State *L, const struct sql_table *table, struct mp_reader fields,
                            struct mp_item *values);
/* Does the same for one document of an import, which is any well-formed msgpack value. */
struct mp_item rows_import_document(lua_State *L, const struct sql_column *column,
                                    struct slice value);
/* Returns the msgpack of a stored document, which is valid until the next call of these four. */
struct slice rows_decode_document(lua_State *L, const struct sql_column *column, struct slice text);
/* Pushes the next value of a row as scripts see it. The column may have any type. */
void rows_push_column(lua_State *L, const struct sql_column *column, struct mp_reader *row);

/* ---- fill_writes.c ---- */
/* Computes the filled columns of a write that are missing or outdated. The arguments are those of
 * rows_write. The values and *old then borrow from the Lua stack. It raises errors, and needs the
 * name of the table as argument 1. */
void fills_complete(lua_State *L, const struct sql_table *table, struct mp_item *values,
                    const bool *is_set, struct slice *old);
/* Works like rows_require_index while a column of the index is in its first pass. */
void fills_require_index(lua_State *L, const struct sql_table *table,
                         const struct sql_index *index);
/* The same for a command that deletes a parent. Only the index's first column counts. */
void fills_require_children(lua_State *L, const struct sql_table *table,
                            const struct sql_index *index);

/* ---- tables.c ---- */
/* Returns the schema, which is an empty map if there are no tables. */
struct slice rows_schema_map(const struct fsm *fsm);

/* ---- writes.c ---- */
/* These functions raise errors, and need the name of the table as argument 1. */

/* Begins a function of ctx.sql: returns its table, and a reader of its next `count` arguments,
 * which must be Lua tables. The reader borrows from fsm->scratch. */
struct sql_table *rows_begin_call(lua_State *L, bool writes, int count, struct mp_reader *reader);
/* Does the same for a table that is known. An error names the column at the position `example`. */
void rows_encode_arguments(lua_State *L, const struct sql_table *table, uint32_t example, int count,
                           struct mp_reader *reader);
/* Begins to read the next Lua table. Returns the number of its fields, each of which
 * rows_read_field must read. */
uint32_t rows_open_fields(lua_State *L, struct mp_reader *reader);
/* Returns the name of the next field. *bytes is the msgpack of its value. */
struct slice rows_read_field(lua_State *L, struct mp_reader *reader, struct mp_item *value,
                             struct slice *bytes);
/* Returns the position of a column, which must exist and not be dormant. */
uint32_t rows_declared_column(lua_State *L, const struct sql_table *table, struct slice name);
/* Reads the next Lua table of the reader into a value for each column. With `keeps`, the columns
 * that it lacks keep their values, and otherwise they become nil. */
void rows_read_columns(lua_State *L, const struct sql_table *table, struct mp_reader *reader,
                       struct mp_item *values, bool keeps);
/* Marks the columns that a Lua table names, which rows_read_columns has accepted. Returns `is_set`,
 * or null if the table has no filled column. */
const bool *rows_find_set_columns(lua_State *L, const struct sql_table *table,
                                  struct mp_reader fields, bool *is_set);
/* Returns how many of the key's columns have a value. That must be all of them, or with `has_range`
 * only the first ones. No other column may have a value. */
uint32_t rows_check_key(lua_State *L, const struct sql_table *table, const struct mp_item *values,
                        bool has_range);
/* If the argument is "all", replaces it by an empty table and returns true. */
bool rows_take_all(lua_State *L, int at);
/* Raises an error unless the option `column` of a range names the column after its prefix. */
void rows_check_range_column(lua_State *L, struct slice column, struct mp_item named);
/* Appends the value as its column stores it. If it does not fit the column, first truncates `out`
 * to `start`, because a script may catch the error. */
void rows_write_value(lua_State *L, struct buffer *out, size_t start,
                      const struct sql_column *column, struct mp_item value);
/* Appends the `_index` and `_number` of the next row, and returns that number. The caller counts
 * the row in fsm->rows->puts. */
uint64_t rows_write_position(const struct fsm *fsm, struct buffer *out);
/* Adds a ROWS_PUT or ROWS_ADD to the open transaction. The values must not point into the changes.
 * It sets their filled and dormant columns. `old` is the replaced row if the caller has read it, or
 * empty. `is_set` says which columns the write names. It may be null for a new row. */
void rows_write(lua_State *L, struct sql_table *table, enum rows_change kind,
                struct mp_item *values, struct slice old, const bool *is_set);
/* Works like rows_write for a whole row. It reads the old row if the write needs that. */
void rows_write_whole(lua_State *L, struct sql_table *table, enum rows_change kind,
                      struct mp_item *values, const bool *is_set);

/* ---- rules.c: these need no argument 1, and their reads overwrite the last read's row ---- */
/* Sets has_rules, is_parent and has_deletions in the tables of a schema. */
void rows_note_rules(struct buffer *tables);
/* Moves the last change, which begins at this offset, to sql->change, and returns its bytes. No
 * read has seen it yet. *change borrows from the copy. */
struct slice rows_take_change(struct fsm *fsm, size_t start, struct row_change *change);
/* Appends a primary key as text, such as { id = 7 }. Long strings are cut short. */
void rows_describe_key(struct buffer *text, const struct sql_table *table, struct slice key);
/* These two check the last change, which begins at the offset `start`. If it breaks a rule, they
 * remove it and raise a rejection. rows_check_put also removes a ROWS_ADD of an existing row, and
 * then returns false. rows_check_delete adds the changes that `on_delete` asks for. */
bool rows_check_put(lua_State *L, const struct sql_table *table, size_t start, struct slice old);
void rows_check_delete(lua_State *L, const struct sql_table *table, size_t start);
/* Raises a rejection if the open transaction of an import has broken a reference. */
void rows_check_imported(lua_State *L);
/* Returns another row that has the same values in the index, none of them NULL; or no bytes. */
struct slice rows_find_duplicate(lua_State *L, const struct sql_table *table,
                                 const struct sql_index *index, struct slice row);
/* A search for rows of an index by way of another, which may find them before the index is built.
 * The keys are borrowed, and must not be in the buffers of fsm->sql. */
struct detour {
    const struct sql_table *table;
    const struct sql_index *index, *via;
    struct slice wanted;     /* the values of all columns, as a prefix of the keys of `index` */
    struct slice via_prefix; /* the part of `via` that is searched */
    struct slice except;     /* the primary key of a row that is left out, or empty */
};
/* Returns the first such row, or no bytes. */
struct slice rows_find_by_detour(lua_State *L, const struct detour *detour);
/* Returns true if the column is NULL, or refers to the row itself or to an existing row. */
bool rows_has_parent(lua_State *L, const struct sql_table *table, const struct sql_column *column,
                     struct slice row);

/* ---- reads.c ---- */
/* A range of keys, from `low` on and below `high`. */
struct key_range {
    struct slice low, high;
};
/* Returns the first row in a range, or no bytes. The range has keys of the index, or primary keys
 * if that is null, and is borrowed for the call. The read is charged and recorded. The row is valid
 * until the next read. It needs no argument 1. */
struct slice rows_read_first(lua_State *L, const struct sql_table *table,
                             const struct sql_index *index, struct key_range range);
/* Works like rows_read_first, but the reads of one scan share a page. */
struct slice rows_scan(lua_State *L, const struct sql_table *table, const struct sql_index *index,
                       struct key_range range, struct row_page *page, bool reverse);
/* Works like rows_read_first for one whole primary key. */
struct slice rows_read_key(lua_State *L, const struct sql_table *table, struct slice key);

/* Works like rows_read_key for the key among the values of a row, which it checks. */
struct slice rows_read_row_of(lua_State *L, const struct sql_table *table,
                              const struct mp_item *values);

/* Pushes a table of the row's declared columns, or nil for no bytes. Returns 1. */
int rows_push_row(lua_State *L, const struct sql_table *table, struct slice row);

/* ---- old_names.c ---- */
/* Raises the error for a table that the schema does not have. */
void rows_raise_unknown_table(lua_State *L);
/* During a deploy, makes the row on top of the stack raise an error if it is asked for a column
 * that the deploy has renamed, discarded or made dormant. It needs no argument 1. */
void rows_guard_old_columns(lua_State *L, const struct sql_table *table);

#endif
