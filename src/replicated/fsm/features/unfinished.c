/*
 * The imports that have begun and not ended.
 *
 * The system root has a record for each, under the ctx.index of its first command. A backup with a
 * half imported table therefore has the record too. The fields of a record are:
 *
 *   id, name       that index, and the file, for the operator
 *   line, time_ms  the line at which it can be resumed, and the time of its last progress
 *   tables         the locked SQL tables, as a set
 *   keys           the locked parts of the state: true, or a map from keys to such values
 *
 * From level 8 on, two further sets of SQL tables save a lookup for each row:
 *
 *   empty          those that the import has found empty. Any other write to one removes it
 *   checked        the locked ones for which the import has ruled out duplicates. Their indexes are
 *                  suspended (sql/builds.c) from its first rows until a write with `validates`, or
 *                  until any import begins or ends
 *
 * core/locks.c enforces the locks. Only `moonclave import` removes a record
 * (lua/moonclave/cli/import/unfinished.lua).
 */
#include "replicated/fsm/features/import.h"

#include "base/msgpack/mp.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/fsm/handles/handles.h"

#define IMPORT_RECORD_DEPTH   3  /* in the system root */
#define IMPORT_EXCESS_PERCENT 10 /* An import may be the way to shrink a full state. */

/* ---- records ---- */

static struct state_table *record_of(const struct fsm *fsm, int64_t id)
{
    const struct state_table *records = system_root_table(fsm, PART_IMPORTS);
    return records ? state_get_table(records, state_key_integer(id)) : NULL;
}

void unfinished_add(lua_State *L, int at)
{
    struct fsm *fsm = fsm_of(L);
    const int64_t id = (int64_t)fsm_index(fsm);
    lua_pushinteger(L, id);
    lua_setfield(L, at, "id");
    lua_pushinteger(L, (lua_Integer)fsm->entry.time_ms);
    lua_setfield(L, at, "time_ms");
    system_root_extend(fsm, PART_IMPORTS);
    if (!system_root_table(fsm, PART_IMPORTS))
        system_root_put(fsm, PART_IMPORTS, state_of_table(state_build(true)));
    struct state_table *record = fsm_build(L, at, IMPORT_RECORD_DEPTH);
    state_put(fsm->state, system_root_table(fsm, PART_IMPORTS), state_key_integer(id),
              state_of_table(record));
    fsm->excess_percent = IMPORT_EXCESS_PERCENT;
}

bool unfinished_lists(const struct fsm *fsm, int64_t id, const char *field, struct slice table)
{
    const struct state_table *record = record_of(fsm, id);
    const struct state_table *set = record ? state_get_table(record, state_key_text(field)) : NULL;
    return set && state_get(set, state_key_string(table)).type != STATE_NIL;
}

void unfinished_advance(struct fsm *fsm, int64_t id, int64_t line)
{
    struct state_table *record = record_of(fsm, id);
    if (!record) return;
    state_put(fsm->state, record, state_key_text("line"), state_integer(line));
    state_put(fsm->state, record, state_key_text("time_ms"),
              state_integer((int64_t)fsm->entry.time_ms));
}

void unfinished_remove(struct fsm *fsm, int64_t id)
{
    struct state_table *records = system_root_table(fsm, PART_IMPORTS);
    if (!records) return;
    state_put(fsm->state, records, state_key_integer(id), state_nil());
    if (state_count(records) > 0) return;
    system_root_remove(fsm, PART_IMPORTS);
    system_root_trim(fsm); /* Importing a state again gives it the same hash. */
}

void unfinished_write(const struct fsm *fsm, struct buffer *out)
{
    const struct state_table *records = system_root_table(fsm, PART_IMPORTS);
    mp_write_array(out, (uint32_t)state_count(records));
    for (uint64_t i = 0; i < state_count(records); i++)
        state_encode(state_get_table(records, state_key_at(records, i)), out);
}

/* ---- deploys ---- */

enum error_code unfinished_admit_deploy(const struct fsm *fsm, struct error *error)
{
    if (!system_root_table(fsm, PART_IMPORTS)) return ERROR_OK;
    return error_set(error, ERROR_SCRIPT,
                     "the app cannot change while an import is unfinished: let the import finish, "
                     "or run `moonclave import --abandon`");
}
