/*
 * The SELECT that finds the rows that break a rule, which is a unique index or a reference. It must
 * agree with replicated/fsm/sql/rules.c, which checks single writes.
 */
#ifndef MOONCLAVE_REPLICATED_ROWS_OFFENDERS_H
#define MOONCLAVE_REPLICATED_ROWS_OFFENDERS_H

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

/* Appends the statement. It reads the rule's index once, and stops after a few offending rows. */
void offenders_write_select(struct buffer *sql, const struct unproven_rule *rule);
/* Takes the statement's result as a list of maps (select.h), and appends the keys of the first
 * offending rows as text to an empty buffer. The buffer stays empty if all rows obey the rule. */
void offenders_describe(struct buffer *text, struct slice result);

#endif
