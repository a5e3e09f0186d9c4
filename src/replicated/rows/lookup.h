/*
 * How the state machine reads rows from the file of the SQL tables. It asks only for rows in the
 * order of their primary key or of a named index, so a result does not depend on SQLite's query
 * planner. The bounds name the table and the index as the file's schema does.
 */
#ifndef MOONCLAVE_REPLICATED_ROWS_LOOKUP_H
#define MOONCLAVE_REPLICATED_ROWS_LOOKUP_H

#include "base/buffer.h"
#include "base/error.h"

struct row_lookup {
    uint64_t base;          /* rows are wanted only if the file is at exactly this index */
    uint64_t applied;       /* the index of the state */
    struct slice low, high; /* the keys (keys.h) from `low` on, and below `high` */
    bool reverse;
    uint32_t limit; /* the most rows to return, at least 1 */
    bool may_block; /* false: the caller is the event loop */
    /* Only the keys of an index are needed. The reader may return nil for the values that are not
     * in the index, its `where` or the primary key. */
    bool keys_only;
};

struct lookup_result {
    uint64_t index; /* that the file had reached */
    /* If `index` is the lookup's `base`: the rows in order, each as the msgpack array [_index,
     * _number, a value for each column of the schema]. If `index` is above `applied`: the read
     * record of the entry after `applied` (record.h), if the file has one. Otherwise empty.
     */
    struct buffer bytes;
    bool has_more;      /* further rows may follow the last one */
    struct error error; /* TIMEOUT or UNAVAILABLE: try again. CORRUPT: the file is damaged */
};

/* Fills in the result, whose buffer is empty. It may be called on the machine's background
 * thread.
 */
typedef void row_reader(void *context, const struct row_lookup *lookup,
                        struct lookup_result *found);

/* The file, as the machine's owner describes it between two entries. */
struct row_source {
    row_reader *read;
    void *context;
    uint64_t applied; /* the index of the state */
    /* The machine forgets the changes up to this index, so reads need a file that has reached it.
     */
    uint64_t base;
    bool has_writer;     /* The file gets the changes of earlier entries while a read waits. */
    uint64_t generation; /* changes when the file is replaced, whose rows may have been wrong */
};

#endif
