/*
 * The declared SELECTs that one reader keeps prepared, of which the least recently used is dropped.
 *
 * A statement is found by its text, so a deploy that changes a query gets a new statement. After a
 * change of the schema, SQLite compiles a statement again at its first step, and asks the
 * authorizer again. A kept statement has no transaction and no arguments.
 */
#ifndef MOONCLAVE_NODE_TABLES_READING_SELECT_CACHE_H
#define MOONCLAVE_NODE_TABLES_READING_SELECT_CACHE_H

#include "base/buffer.h"

#include <sqlite3.h>

#define SELECT_CACHE_MAX 32

struct prepared_select {
    sqlite3_stmt *statement;
    struct buffer text;    /* empty until the statement is first kept */
    uint64_t tables;       /* as in select_outcome */
    bool unites_star;      /* as from sql_check_syntax */
    uint32_t switched_off; /* as from sql_faulty_optimizations */
    bool is_amended;       /* SQLite has compiled another text (faults/faults.h). */
};

/* A zeroed cache is empty. */
struct select_cache {
    struct prepared_select all[SELECT_CACHE_MAX]; /* the most recently used is the last */
    size_t count;
};

/* Moves the statement with this text from the cache to *out. Returns false if there is none. */
bool select_cache_take(struct select_cache *cache, struct slice text, struct prepared_select *out);

/* Resets a statement, and hands it over to the cache, which may free it at once. */
void select_cache_keep(struct select_cache *cache, struct slice text,
                       struct prepared_select prepared);

/* Frees a statement that is not in a cache. It may be zeroed. */
void prepared_select_deinit(struct prepared_select *prepared);

/* Frees all statements. A connection cannot be closed before that. */
void select_cache_clear(struct select_cache *cache);

#endif
