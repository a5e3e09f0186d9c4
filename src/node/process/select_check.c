/*
 * Finds out whether this node's SQLite can prepare the SELECTs of an app. Releases of SQLite differ
 * in their syntax and functions, so the result must never affect the replicated state.
 *
 * An app with many tables and SELECTs takes too long for the event loop, so a running node uses
 * libuv's thread pool. A check owns a copy of its input, and frees itself when it ends.
 */
#include "node/process/internal.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/tables/reading/reader.h"
#include "node/tables/search/search.h"

#include <assert.h>

struct select_check {
    uv_work_t work;
    struct buffer declared;
    enum forbidden_calls calls;
    struct error error;
    void (*done)(void *context, const struct error *error);
    void *context;
};

/* `place` is the name that fsm.lua has for the map `statements`. */
static enum error_code prepare_all(struct slice schema, const char *place,
                                   struct mp_reader statements, enum forbidden_calls calls,
                                   struct error *error)
{
    struct buffer plan = {0};
    struct slice name, sql;
    struct error why;
    enum error_code code = ERROR_OK;

    while (code == ERROR_OK && mp_read_string(&statements, &name) &&
           mp_read_string(&statements, &sql)) {
        const enum error_code found = sql_check_select(schema, sql, &plan, &why);
        if (found == ERROR_OK || (found == ERROR_FORBIDDEN && calls == FORBIDDEN_CALLS_PASS))
            continue;
        code = error_set(error, ERROR_SCRIPT, "fsm.lua: %s.%.*s: %.300s (SQLite %s)", place,
                         SLICE_PRINTF(name), why.text, sql_release());
    }

    buffer_deinit(&plan);
    return code;
}

enum error_code select_check_run(struct slice declared, enum forbidden_calls calls,
                                 struct error *error)
{
    struct slice schema;
    if (!mp_map_get(declared, "tables", &schema)) return ERROR_OK;
    if (!sql_search_is_supported(schema))
        return error_set(error, ERROR_SCRIPT,
                         "fsm.lua: a table has `search`, but SQLite %s was built without FTS5: "
                         "install a build that has it",
                         sql_release());

    const enum error_code code =
        prepare_all(schema, "sql.queries", mp_get_pairs(declared, "queries"), calls, error);
    if (code != ERROR_OK) return code;
    return prepare_all(schema, "invariants", mp_get_pairs(declared, "invariants"), calls, error);
}

static void run_in_pool(uv_work_t *work)
{
    struct select_check *check = work->data;
    (void)select_check_run(buffer_slice(&check->declared), check->calls, &check->error);
}

static void ended(uv_work_t *work, int status)
{
    assert(status == 0);
    struct select_check *check = work->data;
    check->done(check->context, &check->error);
    buffer_deinit(&check->declared);
    memory_free(check);
}

void select_check_start(uv_loop_t *loop, struct slice declared, enum forbidden_calls calls,
                        void (*done)(void *context, const struct error *error), void *context)
{
    if (!mp_map_get(declared, "tables", &(struct slice){0})) {
        done(context, &(struct error){0});
        return;
    }
    struct select_check *check = memory_alloc(sizeof *check);
    *check =
        (struct select_check){.work.data = check, .calls = calls, .done = done, .context = context};
    buffer_append_slice(&check->declared, declared);
    int failure = uv_queue_work(loop, &check->work, run_in_pool, ended);
    assert(failure == 0);
}
