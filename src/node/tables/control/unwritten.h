/*
 * Knows which SQL tables have changes that the file does not have yet. The other tables are up to
 * date in the file, however far it is behind the state. So a SELECT of them need not wait for a
 * long write, such as building an index.
 *
 * Tables are kept by name, because a table that shares its sql_bit with a busy one must not wait.
 * A struct rows_unwritten that is filled with zeros is empty. An index is an index of the log.
 */
#ifndef MOONCLAVE_NODE_TABLES_CONTROL_UNWRITTEN_H
#define MOONCLAVE_NODE_TABLES_CONTROL_UNWRITTEN_H

#include "replicated/rows/changes.h"

struct rows_unwritten {
    struct unwritten_table {
        char name[ROWS_NAME_MAX];
        uint64_t changed; /* the last entry that has changed its rows or columns */
        uint64_t altered; /* the last entry that has changed its columns or SQL indexes */
    } * tables;
    size_t count, capacity;
    uint64_t all_changed; /* the last entry that counts as a change of every table */
};

void unwritten_deinit(struct rows_unwritten *unwritten); /* Leaves it empty. */

/* Adds the changes of the entry at `index`, and returns the sql_bit of each table whose rows or
 * columns they change. If they include a schema, `replaced` is the schema before it, or is empty if
 * there was none. */
uint64_t unwritten_add(struct rows_unwritten *unwritten, uint64_t index, struct slice changes,
                       struct slice replaced);
/* Forgets the tables that have no changes after this index, which the file has reached. */
void unwritten_forget(struct rows_unwritten *unwritten, uint64_t written);
/* Returns the index that the file must reach before a SELECT gives its result as of `applied`. */
uint64_t unwritten_needed(const struct rows_unwritten *unwritten, struct slice sql,
                          uint64_t applied);

#endif
