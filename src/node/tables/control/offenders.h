/*
 * The SELECT that finds the rows that break a rule, which is a unique index or a reference. It must
 * agree with replicated/fsm/sql/rules.c, which checks single writes.
 */
#ifndef MOONCLAVE_NODE_TABLES_CONTROL_OFFENDERS_H
#define MOONCLAVE_NODE_TABLES_CONTROL_OFFENDERS_H

#include "replicated/rows/unproven_rule.h"

/* Appends the statement. It reads the rule's index once, and stops after a few offending rows. */
void offenders_write_select(struct buffer *sql, const struct unproven_rule *rule);
/* Takes the statement's result as a list of maps (select.h), and appends the keys of the first
 * offending rows as text to an empty buffer. The buffer stays empty if all rows obey the rule. */
void offenders_describe(struct buffer *text, struct slice result);

#endif
