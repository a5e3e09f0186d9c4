/* A new unique index or reference, against which the existing rows must still be checked. */
#ifndef MOONCLAVE_REPLICATED_ROWS_UNPROVEN_RULE_H
#define MOONCLAVE_REPLICATED_ROWS_UNPROVEN_RULE_H

#include "replicated/rows/schema.h"

#define RULE_NAME_MAX (2 * ROWS_NAME_MAX + 1) /* bytes, with the final zero */

/* A rule that writes obey, but that older rows may break. It borrows from the machine. */
struct unproven_rule {
    char name[RULE_NAME_MAX]; /* "TABLE.INDEX" or "TABLE(COLUMN)" */
    const struct sql_table *table;
    const struct sql_index *index; /* null: the rule is that `column` refers to `parent` */
    const struct sql_column *column;
    const struct sql_table *parent;
    struct slice offenders; /* what its last check has found; empty: it has not failed */
};

#endif
