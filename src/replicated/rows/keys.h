/*
 * Primary keys, the keys of named indexes, and the bounds of their ranges.
 *
 * A key is encoded so that memcmp orders keys as SQLite does: the name of the table and a zero
 * byte, and then for each column of the key either KEY_INTEGER and eight big-endian bytes with the
 * sign bit inverted, or KEY_STRING, the string and a zero byte. A bound may have only the first
 * columns. If it ends with KEY_ABOVE, it is greater than all keys that begin with those columns.
 *
 * An index key is "TABLE.INDEX", a zero byte, the indexed columns, and then all columns of the
 * primary key. An indexed column can also be:
 *
 *   nil       KEY_NULL, which is below all values
 *   boolean   the integer 0 or 1
 *   number    KEY_FLOAT and eight big-endian bytes, with the sign bit inverted, or with all bits
 *             inverted if it is negative
 *   bytes     KEY_BYTES, the bytes with 0 escaped as 1 1 and 1 as 1 2, and a zero byte
 *
 * If the index ignores case, its columns of the type `string` are folded (base/case_fold.h).
 */
#ifndef MOONCLAVE_REPLICATED_ROWS_KEYS_H
#define MOONCLAVE_REPLICATED_ROWS_KEYS_H

#include "replicated/rows/schema.h"

enum { KEY_NULL, KEY_INTEGER, KEY_STRING, KEY_FLOAT, KEY_BYTES, KEY_ABOVE = 0xff };

/* These three replace the contents of the buffer. key_begin makes a bound without columns. */
void key_set(struct buffer *key, struct slice bytes);
void key_begin(struct buffer *key, const struct sql_table *table);
void key_of_row(struct buffer *key, const struct sql_table *table, struct slice row);
/* Gives a key or a bound the name that its table has in another schema. */
void key_rename(struct buffer *key, struct slice table);
/* Appends the next column, unless the value is nil. */
void key_append(struct buffer *key, struct mp_item value);

/* Replaces the contents of the buffer with a bound of the index that has no columns. */
void key_begin_index(struct buffer *key, const struct sql_table *table,
                     const struct sql_index *index);
/* Appends the indexed column at this position from 0. The value is nil, for NULL, or one that the
 * column's type accepts. The primary key follows with key_append. */
void key_append_indexed(struct buffer *key, const struct sql_table *table,
                        const struct sql_index *index, uint32_t position, struct mp_item value);
/* Replaces the contents of the buffer. Returns false instead if a partial index omits the row. */
bool index_key_of_row(struct buffer *key, const struct sql_table *table,
                      const struct sql_index *index, struct slice row);

/* Returns true if the key is at least `low`, and below `high`. */
bool key_is_between(struct slice key, struct slice low, struct slice high);

/* A decoded key or bound. Its strings are borrowed from the encoded one. */
struct key_parts {
    struct slice table;
    struct slice index;                      /* empty: a primary key */
    struct mp_item values[2 * ROWS_KEY_MAX]; /* those of `bytes` columns are still escaped */
    unsigned count;
    bool is_above; /* It ends with KEY_ABOVE. */
};

void key_decode(struct slice key, struct key_parts *parts);
/* Appends the original bytes of a decoded value that is escaped. */
void key_unescape(struct buffer *out, struct slice escaped);

#endif
