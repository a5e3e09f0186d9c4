/*
 * How the state machine reads rows from the file of the SQL tables. It asks only for rows in the
 * order of their primary key, so a response does not depend on SQLite's query planner.
 *
 * A key is encoded so that memcmp orders keys as SQLite does: the name of the table and a zero
 * byte, and then for each column of the key either KEY_INTEGER and eight big-endian bytes with the
 * sign bit inverted, or KEY_STRING, the string and a zero byte. A bound may have only the first
 * columns. If it ends with KEY_ABOVE, it is greater than all keys that begin with those columns.
 */
#ifndef MOONCLAVE_ROWS_LOOKUP_H
#define MOONCLAVE_ROWS_LOOKUP_H

#include "base/buffer.h"
#include "base/error.h"

enum { KEY_INTEGER = 1, KEY_STRING = 2, KEY_ABOVE = 0xff };
#define KEY_SIGN_BIT (UINT64_C(1) << 63)

struct row_lookup {
    uint64_t base;          /* rows are wanted only if the file is at exactly this index */
    uint64_t applied;       /* the index of the state */
    struct slice low, high; /* the keys from `low` on, and below `high` */
    bool reverse;
    uint32_t limit; /* the most rows to return, at least 1 */
    bool may_block; /* false: the caller is the event loop */
};

struct row_answer {
    uint64_t index; /* that the file had reached */
    /* If `index` is the lookup's `base`: the rows in order, each as the msgpack array [_index,
     * _number, a value for each column of the schema]. If `index` is above `applied`: the read
     * record of the entry after `applied` (rows/changes.h), if the file has one. Otherwise empty.
     */
    struct buffer bytes;
    bool has_more;      /* further rows may follow the last one */
    struct error error; /* TIMEOUT or UNAVAILABLE: try again. CORRUPT: the file is damaged */
};

/* Fills in the response, whose buffer is empty. It may be called on the machine's background
 * thread.
 */
typedef void row_reader(void *context, const struct row_lookup *lookup, struct row_answer *answer);

/* The file, as the machine's owner describes it between two entries. */
struct row_file {
    row_reader *read;
    void *context;
    uint64_t applied; /* the index of the state */
    /* The machine forgets the changes up to this index, so reads need a file that has reached it.
     */
    uint64_t base;
};

#endif
