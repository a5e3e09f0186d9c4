/*
 * The locks on the tables that an import is replacing. features/unfinished.c keeps them in the
 * records of the imports, and describes those.
 *
 * A command or query of the app that reads or writes a locked table gets a temporary error, like
 * one that needs an unfinished index, so clients, timers and workflows try again. A read counts,
 * because whoever misses a row for the moment may make a lasting decision. Fills, imports, health
 * functions and the operator's own reads are not locked out.
 */
#include "replicated/fsm/core/locks.h"

#include "replicated/fsm/core/system_root.h"
#include "replicated/state/readers.h"

/* Returns the record at a position from 0, or null after the last one. */
static const struct state_table *record_at(const struct fsm *fsm, uint64_t position)
{
    const struct state_table *records = system_root_table(fsm, PART_IMPORTS);
    if (!records || position >= state_count(records)) return NULL;
    return state_get_table(records, state_key_at(records, position));
}

bool locks_exist(const struct fsm *fsm)
{
    const struct state_table *record;
    for (uint64_t i = 0; (record = record_at(fsm, i)) != NULL; i++) {
        if (state_get(record, state_key_text("tables")).type != STATE_NIL ||
            state_get(record, state_key_text("keys")).type != STATE_NIL)
            return true;
    }
    return false;
}

void locks_defer_call(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    if (state_reading) state_read_anything(); /* A live query may catch the rejection. */
    fsm->seen |= MACHINE_LOCK;
    fsm->missed_index[0] = '\0';
    budget_end(L, BUDGET_NOT_READY);
}

static struct state_value locks_below(struct state_value locks, struct state_key key)
{
    return locks.type == STATE_TABLE ? state_get(locks.table, key) : locks;
}

/* Returns the part of a record's `keys` that applies to a table of the state. */
static struct state_value locks_of(const struct state_table *record,
                                   const struct state_table *table)
{
    struct state_key key;
    const struct state_table *parent = state_parent(table, &key);
    if (parent) return locks_below(locks_of(record, parent), key);
    return state_table_alive(table) ? state_get(record, state_key_text("keys")) : state_nil();
}

bool locks_cover_rows(const struct fsm *fsm, struct slice name)
{
    const struct state_table *record;
    for (uint64_t i = 0; (record = record_at(fsm, i)) != NULL; i++) {
        const struct state_value tables = state_get(record, state_key_text("tables"));
        if (locks_below(tables, state_key_string(name)).type != STATE_NIL) return true;
    }
    return false;
}

void locks_check_rows(lua_State *L, struct slice name)
{
    if (fsm_of(L)->obeys_locks && locks_cover_rows(fsm_of(L), name)) locks_defer_call(L);
}

void locks_note_write(struct fsm *fsm, struct slice name)
{
    const struct state_table *record;
    for (uint64_t i = 0; (record = record_at(fsm, i)) != NULL; i++) {
        struct state_table *empty = state_get_table(record, state_key_text("empty"));
        if (empty && fsm->purpose != FSM_IMPORT)
            state_put(fsm->state, empty, state_key_string(name), state_nil());
    }
}

/* The next two functions run only while there are locks. They are never inlined, so that
 * fsm_handle_index does not contain a copy of state_get for each of their lookups. */
__attribute__((noinline)) void locks_check_use(lua_State *L, const struct state_table *table)
{
    const struct state_table *record;
    for (uint64_t i = 0; (record = record_at(fsm_of(L), i)) != NULL; i++)
        if (locks_of(record, table).type == STATE_BOOLEAN) locks_defer_call(L);
}

__attribute__((noinline)) void locks_check_whole(lua_State *L, const struct state_table *table,
                                                 const struct state_key *key)
{
    const struct state_table *record;
    for (uint64_t i = 0; (record = record_at(fsm_of(L), i)) != NULL; i++) {
        const struct state_value locks = locks_of(record, table);
        if ((key ? locks_below(locks, *key) : locks).type != STATE_NIL) locks_defer_call(L);
    }
}
