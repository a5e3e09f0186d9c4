/* See select_cache.h. */
#include "node/tables/reading/select_cache.h"

#include <string.h>

#define STATEMENT_BYTES_MAX 65536 /* A larger statement is compiled for each call. */

static struct prepared_select take_at(struct select_cache *cache, size_t at)
{
    const struct prepared_select taken = cache->all[at];
    cache->count--;
    memmove(cache->all + at, cache->all + at + 1, (cache->count - at) * sizeof taken);
    return taken;
}

bool select_cache_take(struct select_cache *cache, struct slice text, struct prepared_select *out)
{
    for (size_t at = cache->count; at > 0; at--) {
        if (!slice_equal(buffer_slice(&cache->all[at - 1].text), text)) continue;
        *out = take_at(cache, at - 1);
        return true;
    }
    return false;
}

void select_cache_keep(struct select_cache *cache, struct slice text,
                       struct prepared_select prepared)
{
    sqlite3_stmt *statement = prepared.statement;
    sqlite3_reset(statement);
    sqlite3_clear_bindings(statement);
    /* EXPLAIN reads nothing, so it would not notice a change of the schema. */
    if (sqlite3_stmt_isexplain(statement) ||
        sqlite3_stmt_status(statement, SQLITE_STMTSTATUS_MEMUSED, false) > STATEMENT_BYTES_MAX) {
        prepared_select_deinit(&prepared);
        return;
    }
    if (cache->count == SELECT_CACHE_MAX) {
        struct prepared_select oldest = take_at(cache, 0);
        prepared_select_deinit(&oldest);
    }
    if (prepared.text.size == 0) buffer_append_slice(&prepared.text, text);
    cache->all[cache->count++] = prepared;
}

void prepared_select_deinit(struct prepared_select *prepared)
{
    sqlite3_finalize(prepared->statement);
    buffer_deinit(&prepared->text);
}

void select_cache_clear(struct select_cache *cache)
{
    while (cache->count > 0)
        prepared_select_deinit(&cache->all[--cache->count]);
}
