/*
 * The app's SQL tables: their declaration in fsm.sql, changes of the schema, and retention.
 *
 * Retention needs no column and no index of its own. For each table with keep_ms the system root
 * has marks, time -> index: the rows up to that `_index` were written by that time. A mark is due
 * keep_ms later, and fires like a timer.
 */
#include "replicated/fsm/sql/rows.h"

#include "base/memory.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/vm/values.h"

#include <assert.h>

struct sql_buffers *sql_buffers_new(void)
{
    return memory_zero(1, sizeof(struct sql_buffers));
}

void sql_buffers_free(struct sql_buffers *buffers)
{
    for (size_t i = 0; i < sizeof buffers->temporary / sizeof *buffers->temporary; i++)
        buffer_deinit(&buffers->temporary[i]);
    buffer_deinit(&buffers->low);
    buffer_deinit(&buffers->high);
    buffer_deinit(&buffers->row);
    buffer_deinit(&buffers->value);
    buffer_deinit(&buffers->document);
    document_cache_deinit(&buffers->documents);
    buffer_deinit(&buffers->change);
    buffer_deinit(&buffers->old_row);
    buffer_deinit(&buffers->child_scan.low);
    buffer_deinit(&buffers->child_scan.high);
    buffer_deinit(&buffers->child_scan.key);
    buffer_deinit(&buffers->child_scan.parent);
    memory_free(buffers);
}

/* ---- the declaration ---- */

void fsm_take_sql(lua_State *L, int module)
{
    struct fsm *fsm = fsm_of(L);
    struct slice name;
    if (lua_getfield(L, module, "sql") == LUA_TNIL) return;
    fills_strip(L);
    fsm_strip_checks(L);
    fsm_encode_plain(L, lua_gettop(L), &fsm->app->sql);
    if (!fsm_convert(fsm, "moonclave/sandbox/schema.lua", "declare", &fsm->app->sql, &name))
        luaL_error(L, "%s", value_push_text(L, name));
    rows_parse_schema(fsm_schema(fsm), &fsm->app->tables);
    rows_note_rules(&fsm->app->tables);
}

/* ---- the changes of an entry ---- */

static size_t machine_follow_rows(void *context, const struct row_source *file)
{
    struct fsm *fsm = context;
    return overlay_follow(&fsm->rows->overlay, &fsm->app->tables, file);
}

static struct slice machine_replaced_schema(void *context)
{
    const struct fsm *fsm = context;
    return overlay_replaced_schema(&fsm->rows->overlay);
}

static struct slice machine_changes(void *context, uint64_t index)
{
    const struct fsm *fsm = context;
    return overlay_changes_of(&fsm->rows->overlay, index);
}

struct slice fsm_kept_changes(const struct fsm *fsm)
{
    return buffer_slice(&fsm->rows->overlay.changes);
}

static struct slice machine_reads(void *context, uint64_t index)
{
    const struct read_record *record = &((const struct fsm *)context)->rows->record;
    return record->index == index ? buffer_slice(&record->bytes) : (struct slice){0};
}

/* ---- another schema ---- */

struct slice rows_schema_map(const struct fsm *fsm)
{
    return fsm->app->tables.size > 0 ? fsm_schema(fsm) : slice_text("\x80");
}

bool rows_schema_differs(struct fsm *fsm, struct fsm *next)
{
    return !slice_equal(fsm_schema(fsm), fsm_schema(next));
}

enum error_code rows_admit_schema(struct fsm *fsm, struct fsm *next, struct error *error)
{
    struct buffer change = {0};
    struct slice why;
    struct mp_map map = mp_map_begin(&change);
    mp_put_boolean(&map, "drop_dormant", next->entry.drops_dormant);
    mp_put_boolean(&map, "is_rollback", next->entry.is_rollback);
    mp_write_raw(mp_put(&map, "new"), rows_schema_map(next));
    mp_write_raw(mp_put(&map, "old"), rows_schema_map(fsm));
    mp_put_boolean(&map, "shorten_retention", next->entry.shortens_retention);
    enum error_code code = ERROR_OK;
    if (!fsm_convert(fsm, "moonclave/sandbox/schema.lua", "admit", &change, &why))
        code = error_set(error, ERROR_SCRIPT, "%.*s", SLICE_PRINTF(why));
    buffer_deinit(&change);
    return code;
}

/* Passes the marks of a table to its counterpart, or deletes them if it has none with keep_ms. */
static void move_marks(struct fsm *fsm, const struct sql_table *was, const struct sql_table *table)
{
    struct state_table *all = system_root_table(fsm, PART_MARKS);
    const struct state_table *marks = state_get_table(all, state_key_string(was->name));
    if (marks && table && table->keep_ms > 0) {
        if (slice_equal(table->name, was->name)) return;
        state_put(fsm->state, all, state_key_string(table->name),
                  state_of_table(state_copy(marks)));
    }
    state_put(fsm->state, all, state_key_string(was->name), state_nil());
}

/* Rows that have no mark, because their table had no keep_ms, count as written now. */
void rows_change_schema(struct fsm *fsm, const struct fsm *before)
{
    overlay_end_schema(&fsm->rows->overlay, before ? fsm_schema(before) : (struct slice){0});
    change_write_schema(rows_begin_change(fsm, fsm->entry.index), rows_schema_map(fsm));
    FOR_EACH_TABLE (table, &fsm->app->tables)
        table->needs_mark = true;
    if (!before) return;
    deletions_follow_schema(fsm, &before->app->tables);
    FOR_EACH_TABLE (was, &before->app->tables) {
        if (was->keep_ms > 0)
            move_marks(fsm, was, rows_match_table(&before->app->tables, was, &fsm->app->tables));
    }
}

/* This change is not hashed, because the state must remain the backup's. */
void rows_declare(struct fsm *fsm)
{
    assert(!rows_are_pending(fsm)); /* Other changes would escape the hash. */
    if (fsm->app->tables.size == 0) return;
    change_write_schema(rows_begin_change(fsm, fsm->entry.index), rows_schema_map(fsm));
    overlay_commit(&fsm->rows->overlay);
}

/* ---- retention ---- */

static struct state_table *marks_of(const struct fsm *fsm, const struct sql_table *table)
{
    /* null: the state is still being restored */
    const struct state_table *all = system_root_table(fsm, PART_MARKS);
    return all ? state_get_table(all, state_key_string(table->name)) : NULL;
}

/* Returns the time at which the first mark is due, and its table; or MACHINE_NEVER. */
static uint64_t first_due(const struct fsm *fsm, const struct sql_table **first)
{
    uint64_t first_ms = MACHINE_NEVER;
    FOR_EACH_TABLE (table, &fsm->app->tables) {
        const struct state_table *marks = table->keep_ms > 0 ? marks_of(fsm, table) : NULL;
        if (!marks || state_count(marks) == 0) continue;
        uint64_t due_ms = system_root_replicated_ms(fsm, (uint64_t)state_key_at(marks, 0).integer +
                                                             table->keep_ms);
        if (due_ms >= first_ms) continue;
        first_ms = due_ms;
        *first = table;
    }
    return first_ms;
}

uint64_t rows_due_ms(const struct fsm *fsm)
{
    const struct sql_table *table;
    return first_due(fsm, &table);
}

void rows_expire(struct fsm *fsm, uint64_t index, struct machine_timer *timer)
{
    const struct sql_table *table = NULL;
    uint64_t due_ms = first_due(fsm, &table);
    assert(table);
    assert(!rows_are_pending(fsm));
    *timer = (struct machine_timer){.due_ms = due_ms, .command = table->name};
    struct state_table *marks = marks_of(fsm, table);
    struct state_key mark = state_key_at(marks, 0);
    const uint64_t last_expired = (uint64_t)state_get(marks, mark).integer;
    change_write_expire(rows_begin_change(fsm, index), table->name, last_expired);
    state_begin(fsm->state);
    state_put(fsm->state, marks, mark, state_nil());
    fsm_end_transaction(fsm, true);
}

static void machine_empty_caches(void *context)
{
    struct fsm *fsm = context;
    document_cache_deinit(&fsm->sql->documents);
    overlay_purge(&fsm->rows->overlay);
}

void fsm_machine_rows(struct machine *machine)
{
    machine->build = fills_step;
    machine->next_unproven = builds_next_unproven;
    machine->changes = machine_changes;
    machine->replaced_schema = machine_replaced_schema;
    machine->reads = machine_reads;
    machine->follow_rows = machine_follow_rows;
    machine->empty_caches = machine_empty_caches;
}
