/*
 * A SELECT on the app's SQL tables. A query is a SELECT if its name is in fsm.sql.queries, or is
 * SELECT_NAME. The host gives it to ports.select as a msgpack map:
 *
 *   sql         one statement. Missing: the arguments of SELECT_NAME were malformed
 *   arguments   the values of its parameters: a map for `:name`, or a list for `?`. May be missing
 *   declared    true: the app has declared the arguments, so a missing one is optional, and is NULL
 *   epoch       ctx.epoch, which a feed reads with _epoch(). Missing: 0
 *   user        the value of `:user`. Missing: NULL
 *   name        the name of the app's query. Missing: the statement is ad hoc
 *   internal    true: the host has written the statement, so a simulator does not limit its steps
 *   columns     true: the result is {"columns": [NAME ...], "rows": [[VALUE ...] ...]}. Otherwise
 *               it is a list of maps, which leave out NULL
 */
#ifndef MOONCLAVE_REPLICATED_ROWS_SELECT_H
#define MOONCLAVE_REPLICATED_ROWS_SELECT_H

#include "replicated/rows/jobs.h"

/* The query for ad hoc statements. Its arguments are {"arguments"?, "columns"?, "sql"}. */
#define SELECT_NAME "$sql"

#define SELECT_ROWS_MAX 100000
#define SELECT_MS_MAX   60000 /* applies even if the request has a longer timeout */

/* A query that is a SELECT. The slices are borrowed from the query's body and from the app. */
struct select_query {
    struct slice name;
    struct slice sql;             /* empty: the statement is ad hoc, and is in the arguments */
    struct slice arguments, user; /* one msgpack value each, or empty */
    bool declared;                /* the app has declared the types of the arguments */
    bool has_check;               /* the app has a Lua check for it; implies `declared` */
    uint64_t tag;                 /* for the owner of the host, which gets it in host_select */
    /* {TABLE: {COLUMN: {"is_string", "parameter"}}} for all tables that the statement names, or
     * empty if no column is watched */
    struct slice watch;
};

struct select_outcome {
    /* BAD_REQUEST      the arguments are wrong, or an ad hoc statement has failed
     * COMMAND_FAILED   a named statement has failed
     * TOO_LARGE        the result, or the memory that the statement needs, is above its limit
     * TIMEOUT          the statement was interrupted
     * UNAVAILABLE      the file cannot be read now
     * CORRUPT          the file is damaged */
    enum error_code code;
    struct buffer body; /* the result, or the body of an error reply */
    uint64_t tables;    /* the sql_bit of each table that the statement may read */
    uint64_t took_us;   /* without the time that it spent waiting */
    bool reads_clock;   /* the statement has read the node's clock, as unixepoch() does */
};

#endif
