/*
 * The stages of the indexes and references that a deploy adds to tables with rows. Both are called
 * rules here. Each node builds an index in its own file and at its own speed, but the stage decides
 * the outcome of commands, so only log entries change it.
 *
 *   small table   DEPLOYING -> READY within the deploy, which an offending row rejects
 *                           -> FAILED instead in a rollback, or if the table was dormant
 *   large table   BUILDING -> VALIDATING -> READY, in steps that the leader proposes
 *                                 <-> FAILED
 *
 * Writes obey a rule from VALIDATING on. So once the rows obey it, they always will. The leader
 * checks a large table with a SELECT, and proposes its verdict (node/host/requests/validation.c). A
 * reference has nothing to build, so it begins at VALIDATING, and deleting a parent needs the index
 * of its children.
 *
 * An import that has ruled out duplicates itself *suspends* the named indexes of a table that it
 * has locked (features/unfinished.c). They go back to BUILDING, and the files get a schema without
 * them. Afterwards they are built in one pass, and the unique ones are validated.
 *
 * The system root (core/system_root.c) maps the name of each rule that is not ready to the fields
 * of its struct build, as consecutive msgpack values.
 */
#include "replicated/fsm/sql/rows.h"

#include "replicated/fsm/calls/calls.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/state/readers.h"
#include "replicated/vm/values.h"

#include <assert.h>
#include <stdio.h>

/* Changing one of these changes the outcome of entries. */
#define SMALL_ROWS_MAX  1000
#define SMALL_BYTES_MAX (4u << 20)
#define BATCH_ROWS      250
#define BATCH_BYTES     (1u << 20)
#define OFFENDERS_BYTES 120 /* No further row is added to a list of this length. */

#define PAGE_ROWS   256
#define NAME_LENGTH (2 * ROWS_NAME_MAX + 1) /* of a rule, with the final zero */

struct rule {
    const struct sql_table *table;
    const struct sql_index *index; /* null: the rule is the reference of `column` */
    uint32_t column;
};

struct build {
    uint64_t stage;
    uint64_t touched;   /* the ctx.index of the deploy that added the rule */
    uint64_t suspended; /* 1 or 0 */
    uint64_t rows_hash; /* unused, but part of the stored form */
    /* The bounds of the unchecked keys, without the table's name, which a deploy may change. They
     * are empty before the first batch. */
    struct slice low, high;
    struct slice offenders; /* the keys of the first offending rows, as text */
};

/* ---- rules ---- */

struct rule_cursor {
    size_t table;
    uint32_t position; /* counts the table's indexes, and then its columns */
};

static bool next_rule(const struct fsm *fsm, struct rule_cursor *at, struct rule *rule)
{
    for (const struct sql_table *table; (table = rows_table_at(&fsm->app->tables, at->table));) {
        const uint32_t position = at->position++;
        if (position < table->named_count) {
            *rule = (struct rule){table, .index = &table->named[position]};
            return true;
        }
        *rule = (struct rule){table, .column = position - table->named_count};
        if (rule->column == table->column_count)
            *at = (struct rule_cursor){.table = at->table + 1};
        else if (table->columns[rule->column].references.size > 0 &&
                 !rows_is_dormant(table, rule->column))
            return true;
    }
    return false;
}

/* Returns "TABLE.INDEX" or "TABLE(COLUMN)", which is kept in `name`. */
static const char *name_of(struct rule rule, char name[NAME_LENGTH])
{
    const struct slice own = rule.index ? rule.index->name : rule.table->columns[rule.column].name;
    snprintf(name, NAME_LENGTH, rule.index ? "%.*s.%.*s" : "%.*s(%.*s)",
             SLICE_PRINTF(rule.table->name), SLICE_PRINTF(own));
    return name;
}

static bool needs_validation(struct rule rule)
{
    return !rule.index || rule.index->unique;
}

/* ---- the stored stages ---- */

static struct build decode(struct slice bytes)
{
    struct mp_reader in = mp_reader_of(bytes);
    struct build build = {0};
    const bool is_whole = mp_read_u64(&in, &build.stage) && mp_read_u64(&in, &build.touched) &&
                          mp_read_u64(&in, &build.suspended) &&
                          mp_read_u64(&in, &build.rows_hash) && mp_read_string(&in, &build.low) &&
                          mp_read_string(&in, &build.high) && mp_read_string(&in, &build.offenders);
    assert(is_whole);
    return build;
}

/* The slices of the result are valid until a build is saved. */
static struct build build_of(const struct fsm *fsm, struct rule rule)
{
    const struct state_table *builds = system_root_table(fsm, PART_BUILDS);
    char name[NAME_LENGTH];
    const struct state_value value =
        builds ? state_get(builds, state_key_text(name_of(rule, name))) : state_nil();
    if (value.type == STATE_NIL) return (struct build){.stage = RULE_READY};
    return decode(value.string);
}

static void put(struct state *state, struct state_table *builds, struct rule rule,
                const struct build *build)
{
    struct buffer bytes = {0};
    char name[NAME_LENGTH];
    mp_write_u64(&bytes, build->stage);
    mp_write_u64(&bytes, build->touched);
    mp_write_u64(&bytes, build->suspended);
    mp_write_u64(&bytes, build->rows_hash);
    mp_write_string(&bytes, build->low);
    mp_write_string(&bytes, build->high);
    mp_write_string(&bytes, build->offenders);
    state_put(state, builds, state_key_text(name_of(rule, name)),
              build->stage == RULE_READY ? state_nil() : state_string(buffer_slice(&bytes)));
    buffer_deinit(&bytes);
}

/* Updates a rule that was not ready, and wakes the live queries that have failed on any rule. */
static void save(struct fsm *fsm, struct rule rule, const struct build *build)
{
    const uint64_t stage_before = build_of(fsm, rule).stage;
    assert(fsm->mode != FSM_QUERY); /* Only log entries change a stage. */
    assert(stage_before != RULE_READY);
    assert(build->stage != RULE_BUILDING); /* A rule can only begin with that stage. */
    assert(build->stage != RULE_DEPLOYING || fsm_is_deploying(fsm));
    if (build->stage != stage_before)
        state_readers_touch(fsm->state, state_system_root(fsm->state),
                            state_key_integer(PART_BUILDS));
    struct state_table *builds = system_root_table(fsm, PART_BUILDS);
    put(fsm->state, builds, rule, build);
    if (state_count(builds) == 0) system_root_remove(fsm, PART_BUILDS);
}

/* ---- for commands and queries ---- */

enum rule_stage rows_index_stage(const struct fsm *fsm, const struct sql_table *table,
                                 const struct sql_index *index)
{
    return (enum rule_stage)build_of(fsm, (struct rule){table, .index = index}).stage;
}

void rows_require_index(lua_State *L, const struct sql_table *table, const struct sql_index *index,
                        bool as_unique)
{
    struct fsm *fsm = fsm_of(L);
    const enum rule_stage stage = rows_index_stage(fsm, table, index);
    assert(index->unique || !as_unique);
    if (stage == RULE_READY || stage == RULE_DEPLOYING) return;
    if (stage == RULE_BUILDING || as_unique) rows_defer_for_index(L, table, index);
}

void rows_defer_for_index(lua_State *L, const struct sql_table *table,
                          const struct sql_index *index)
{
    struct fsm *fsm = fsm_of(L);
    if (state_reading)
        state_read_key(state_system_root(fsm->state), state_key_integer(PART_BUILDS));
    name_of((struct rule){table, .index = index}, fsm->missed_index);
    budget_end(L, BUDGET_NOT_READY);
}

/* ---- checking rows ---- */

/* Works like rows_scan, for bounds as in struct build. An empty bound is an open end. */
static struct slice scan_between(lua_State *L, const struct sql_table *table, struct slice low,
                                 struct slice high, struct row_page *page, bool reverse)
{
    struct buffer *from = &fsm_of(L)->sql->temporary[0], *below = &fsm_of(L)->sql->temporary[1];
    key_begin(from, table);
    key_begin(below, table);
    buffer_append_slice(from, low);
    buffer_append_slice(below, high);
    if (high.size == 0) buffer_append_byte(below, KEY_ABOVE);
    const struct key_range range = {buffer_slice(from), buffer_slice(below)};
    return rows_scan(L, table, NULL, range, page, reverse);
}

/* Returns the bound at or above a row, as in struct build. The stack keeps it at `at`. */
static struct slice keep_bound(lua_State *L, int at, const struct sql_table *table,
                               struct slice row, bool is_above)
{
    struct buffer *key = &fsm_of(L)->sql->temporary[0];
    key_of_row(key, table, row);
    if (is_above) buffer_append_byte(key, KEY_ABOVE);
    value_push_text(L, buffer_from(key, table->name.size + 1));
    lua_replace(L, at);
    return value_text(L, at);
}

/* Appends `before` and the row's primary key to the string at `at`. */
static void append_key(lua_State *L, int at, const char *before, const struct sql_table *table,
                       struct slice row)
{
    struct buffer *text = &fsm_of(L)->scratch, *key = &fsm_of(L)->sql->temporary[0];
    key_of_row(key, table, row);
    buffer_clear(text);
    buffer_append_format(text, "%s%s", lua_tostring(L, at), before);
    rows_describe_key(text, table, buffer_slice(key));
    value_push_text(L, buffer_slice(text));
    lua_replace(L, at);
}

/* Returns true if the row obeys the rule. Otherwise adds it to the text at `offenders`. */
static bool check_row(lua_State *L, struct rule rule, struct slice row, int offenders)
{
    const struct slice other =
        rule.index ? rows_find_duplicate(L, rule.table, rule.index, row) : (struct slice){0};
    if (rule.index ? other.size == 0
                   : rows_has_parent(L, rule.table, &rule.table->columns[rule.column], row))
        return true;
    append_key(L, offenders, lua_rawlen(L, offenders) > 0 ? ", " : "", rule.table, row);
    if (rule.index) append_key(L, offenders, " like ", rule.table, other);
    return false;
}

/* Checks the next batch of rows, and makes the build VALIDATING, FAILED or READY. Its slices are
 * then kept in the first slots of the Lua stack. */
static void check_batch(lua_State *L, struct rule rule, struct build *build)
{
    enum { LOW = 1, HIGH, NEXT, ROW, OFFENDERS };
    struct fsm *fsm = fsm_of(L);
    struct row_page page = {.size = PAGE_ROWS};
    assert(build->stage != RULE_BUILDING);
    assert(build->stage != RULE_READY);

    lua_settop(L, OFFENDERS - 1);
    lua_pushliteral(L, "");
    if (build->high.size == 0) { /* Otherwise the pass might never catch up with new rows. */
        const struct slice last = scan_between(L, rule.table, build->low, build->high,
                                               &(struct row_page){.size = 2}, true);
        if (last.size > 0) build->high = keep_bound(L, HIGH, rule.table, last, true);
    }

    build->stage = RULE_VALIDATING;
    struct slice next = build->low;
    for (size_t count = 0, bytes = 0; count < BATCH_ROWS && bytes < BATCH_BYTES; count++) {
        value_push_text(L, scan_between(L, rule.table, next, build->high, &page, false));
        lua_replace(L, ROW);
        const struct slice row = value_text(L, ROW);
        if (row.size == 0 && build->stage == RULE_VALIDATING) build->stage = RULE_READY;
        if (row.size == 0 || lua_rawlen(L, OFFENDERS) >= OFFENDERS_BYTES) break;

        const size_t recorded = fsm->rows->record.bytes.size;
        const bool passes = check_row(L, rule, row, OFFENDERS);
        bytes += row.size + fsm->rows->record.bytes.size - recorded; /* A parent may be large. */
        next = keep_bound(L, NEXT, rule.table, row, true);

        if (build->stage == RULE_FAILED) continue;
        build->low = keep_bound(L, LOW, rule.table, row, passes);
        if (!passes) build->stage = RULE_FAILED;
    }

    build->offenders = value_text(L, OFFENDERS);
    assert((build->stage == RULE_FAILED) == (build->offenders.size > 0));
}

/* ---- deploys ---- */

/* Finds the same rule, apart from `unique`, in old->table of the previous schema. */
static bool match_rule(const struct fsm *fsm, struct rule rule, struct rule *old)
{
    if (rule.index) {
        old->index = rows_match_index(rule.table, rule.index, old->table);
        return old->index != NULL;
    }
    old->column = rows_match_column(rule.table, rule.column, old->table);
    const struct sql_table *parent = rows_match_table(
        &fsm->app->tables,
        rows_find_table(&fsm->app->tables, rule.table->columns[rule.column].references),
        fsm->old_tables);
    return parent && old->column < old->table->column_count &&
           slice_equal(old->table->columns[old->column].references, parent->name);
}

/* Returns true for a reference whose table or column was dormant. The running app cannot correct
 * its rows, so they must not reject the deploy. */
static bool was_dormant(const struct fsm *fsm, struct rule rule)
{
    const struct sql_table *old = rows_match_table(&fsm->app->tables, rule.table, fsm->old_tables);
    if (!old || rule.index) return false;
    return rows_is_dormant(old, rows_match_column(rule.table, rule.column, old));
}

static struct build inherit(const struct fsm *fsm, struct rule rule)
{
    struct rule old = {.table = rows_match_table(&fsm->app->tables, rule.table, fsm->old_tables)};
    if (!old.table) return (struct build){.stage = RULE_READY};
    if (!match_rule(fsm, rule, &old) || was_dormant(fsm, rule))
        return (struct build){rule.index ? RULE_BUILDING : RULE_VALIDATING,
                              .touched = fsm_index(fsm)};
    const struct build build = build_of(fsm, old);
    if (build.stage == RULE_BUILDING || needs_validation(rule) == needs_validation(old))
        return build;
    return (struct build){needs_validation(rule) ? RULE_VALIDATING : RULE_READY,
                          .touched = fsm_index(fsm)};
}

bool builds_follow_schema(struct fsm *fsm)
{
    assert(fsm->old_tables != NULL);
    struct state_table *builds = state_build(true);
    struct rule rule;
    for (struct rule_cursor at = {0}; next_rule(fsm, &at, &rule);) {
        const struct build build = inherit(fsm, rule);
        if (build.stage != RULE_READY) put(NULL, builds, rule, &build);
    }
    if (state_count(builds) > 0) {
        system_root_put(fsm, PART_BUILDS, state_of_table(builds));
        return true;
    }
    state_discard(builds);
    if (system_root_table(fsm, PART_BUILDS)) system_root_remove(fsm, PART_BUILDS);
    return false;
}

static bool is_small(lua_State *L, const struct sql_table *table)
{
    struct row_page page = {.size = PAGE_ROWS};
    struct slice low = {0};
    for (size_t count = 0, bytes = 0; count <= SMALL_ROWS_MAX && bytes <= SMALL_BYTES_MAX;
         count++) {
        const struct slice row = scan_between(L, table, low, (struct slice){0}, &page, false);
        if (row.size == 0) return true;
        bytes += row.size;
        low = keep_bound(L, 1, table, row, true);
    }
    return false;
}

int builds_begin_deploy(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    struct rule rule;
    assert(fsm_is_deploying(fsm));
    for (struct rule_cursor at = {0}; next_rule(fsm, &at, &rule);) {
        const struct build build = build_of(fsm, rule);
        if (build.stage != RULE_READY && build.touched == fsm_index(fsm) &&
            !was_dormant(fsm, rule) && is_small(L, rule.table))
            save(fsm, rule,
                 &(struct build){.stage = needs_validation(rule) ? RULE_DEPLOYING : RULE_READY});
    }
    return 0;
}

/* Returns true if offending rows make the rule FAILED, instead of rejecting the deploy. A rollback
 * cannot wait for their repair, and nobody can repair a dormant table. */
static bool admits_offenders(const struct fsm *fsm, struct rule rule)
{
    return fsm->entry.is_rollback ||
           rows_match_table(&fsm->app->tables, rule.table, fsm->old_tables)->is_dormant;
}

int builds_end_deploy(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    struct rule rule;
    char name[NAME_LENGTH];
    assert(fsm_is_deploying(fsm));

    for (struct rule_cursor at = {0}; next_rule(fsm, &at, &rule);) {
        struct build build = build_of(fsm, rule);
        if (build.stage != RULE_DEPLOYING) continue;

        while (build.stage != RULE_READY && build.stage != RULE_FAILED)
            check_batch(L, rule, &build);
        if (build.stage == RULE_FAILED && !admits_offenders(fsm, rule))
            return luaL_error(L, "%s has %s: correct them first, or in migrate. They begin with %s",
                              name_of(rule, name),
                              rule.index ? "duplicate rows" : "rows without a parent",
                              value_push_text(L, build.offenders));

        save(fsm, rule, &(struct build){build.stage, .offenders = build.offenders});
    }
    return 0;
}

/* ---- imports ---- */

static bool is_suspended(const struct fsm *fsm, const struct sql_table *table)
{
    return table->named_count > 0 &&
           build_of(fsm, (struct rule){table, .index = table->named}).suspended;
}

/* Appends the schema that the files have, which lacks the suspended indexes. */
static void write_file_schema(const struct fsm *fsm, struct buffer *out)
{
    struct mp_reader tables = mp_reader_of(fsm_schema(fsm));
    struct mp_map all = mp_map_begin(out);
    struct slice name, declared, key, value;
    mp_read_map(&tables, &(uint32_t){});
    while (mp_read_string(&tables, &name) && mp_skip(&tables, &declared)) {
        const bool omits = is_suspended(fsm, rows_find_table(&fsm->app->tables, name));
        struct mp_reader fields = mp_reader_of(declared);
        mp_write_string(mp_put_pair(&all), name);
        struct mp_map table = mp_map_begin(out);
        mp_read_map(&fields, &(uint32_t){});
        while (mp_read_string(&fields, &key) && mp_skip(&fields, &value)) {
            if (omits && slice_is(key, "named_indexes")) continue;
            mp_write_string(mp_put_pair(&table), key);
            mp_write_raw(out, value);
        }
    }
}

static void set_suspended(struct fsm *fsm, const struct sql_table *table, bool suspends)
{
    buffer_clear(&fsm->scratch);
    write_file_schema(fsm, &fsm->scratch);
    overlay_end_schema(&fsm->rows->overlay, buffer_slice(&fsm->scratch));

    if (!system_root_table(fsm, PART_BUILDS))
        system_root_put(fsm, PART_BUILDS, state_of_table(state_build(true)));
    for (uint32_t i = 0; i < table->named_count; i++) {
        const struct rule rule = {table, .index = &table->named[i]};
        const struct build resumed = {.stage =
                                          needs_validation(rule) ? RULE_VALIDATING : RULE_READY};
        if (suspends)
            put(fsm->state, system_root_table(fsm, PART_BUILDS), rule,
                &(struct build){RULE_BUILDING, .suspended = 1});
        else
            save(fsm, rule, &resumed);
    }

    buffer_clear(&fsm->scratch);
    write_file_schema(fsm, &fsm->scratch);
    change_write_schema(rows_begin_change(fsm, fsm->entry.index), buffer_slice(&fsm->scratch));
}

void builds_suspend(struct fsm *fsm, const struct sql_table *table)
{
    for (uint32_t i = 0; i < table->named_count; i++) {
        const struct sql_index *index = &table->named[i];
        if (index->was_unique || rows_index_stage(fsm, table, index) != RULE_READY) return;
    }
    if (table->named_count > 0) set_suspended(fsm, table, true);
}

void builds_resume(struct fsm *fsm)
{
    FOR_EACH_TABLE (table, &fsm->app->tables) {
        if (is_suspended(fsm, table)) set_suspended(fsm, table, false);
    }
}

/* ---- for the host ---- */

static bool is_unproven(struct build build)
{
    return build.stage == RULE_VALIDATING || build.stage == RULE_FAILED;
}

bool builds_next_unproven(void *context, size_t *position, struct unproven_rule *found)
{
    const struct fsm *fsm = context;
    struct rule rule;
    size_t count = 0;
    for (struct rule_cursor at = {0}; next_rule(fsm, &at, &rule);) {
        if (++count <= *position) continue;
        const struct build build = build_of(fsm, rule);
        if (!is_unproven(build)) continue;

        *position = count;
        *found = (struct unproven_rule){
            .table = rule.table, .index = rule.index, .offenders = build.offenders};
        static_assert(sizeof found->name == NAME_LENGTH, "the name fits");
        name_of(rule, found->name);
        if (!rule.index) {
            found->column = &rule.table->columns[rule.column];
            found->parent = rows_find_table(&fsm->app->tables, found->column->references);
        }
        return true;
    }
    return false;
}

void builds_take_verdict(struct fsm *fsm, const struct machine_verdict *verdict)
{
    const struct build build = {verdict->offenders.size > 0 ? RULE_FAILED : RULE_READY,
                                .offenders = verdict->offenders};
    struct rule rule;
    char name[NAME_LENGTH];
    state_begin(fsm->state);
    for (struct rule_cursor at = {0}; next_rule(fsm, &at, &rule);) {
        if (slice_is(verdict->rule, name_of(rule, name)) && is_unproven(build_of(fsm, rule)))
            save(fsm, rule, &build);
    }
    fsm_end_transaction(fsm, true);
}

/* Ends the building of all rules. */
static int step(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    struct rule rule;
    for (struct rule_cursor at = {0}; next_rule(fsm, &at, &rule);) {
        struct build build = build_of(fsm, rule);
        if (build.stage != RULE_BUILDING || build.suspended) continue;
        build.stage = needs_validation(rule) ? RULE_VALIDATING : RULE_READY;
        save(fsm, rule, &build);
    }
    return 0;
}

/* Neither the limits of commands nor a full state can stop a step. */
enum error_code builds_step(void *context, const struct machine_entry *entry)
{
    struct fsm *fsm = context;
    const struct machine_entry last = fsm->entry; /* Queries must see what snapshots keep. */
    assert(!rows_are_pending(fsm));
    fsm->entry = *entry;
    fsm->budget.steps_max = INT32_MAX;
    fsm->budget.block_max = INT32_MAX;
    budget_begin_work(&fsm->budget);
    state_begin(fsm->state);
    const enum error_code code = fsm_run(fsm, step, &(struct fsm_call){.fsm = fsm}, FSM_IDLE);
    assert(!rows_are_pending(fsm));
    fsm_end_transaction(fsm, code == ERROR_OK);
    record_end_call(&fsm->rows->record, code == ERROR_TIMEOUT);
    fsm_set_limits(fsm, &fsm->settings);
    fsm->entry = last;
    return code;
}

struct machine_builds builds_count(const struct fsm *fsm)
{
    const struct state_table *builds = system_root_table(fsm, PART_BUILDS);
    struct machine_builds sum = {0};
    for (uint64_t i = 0; builds && i < state_count(builds); i++) {
        const struct build build = decode(state_get(builds, state_key_at(builds, i)).string);
        sum.building += build.stage == RULE_BUILDING && !build.suspended;
        sum.validating += build.stage == RULE_VALIDATING;
        sum.failed += build.stage == RULE_FAILED;
    }
    return sum;
}

void fsm_write_builds(const struct fsm *fsm, struct buffer *out)
{
    const struct state_table *builds = system_root_table(fsm, PART_BUILDS);
    struct mp_map all = mp_map_begin(out);
    for (uint64_t i = 0; builds && i < state_count(builds); i++) {
        const struct state_key name = state_key_at(builds, i);
        const struct build build = decode(state_get(builds, name).string);
        if (build.suspended) continue; /* Nothing builds it until the import continues. */
        mp_write_string(mp_put_pair(&all), name.string);
        struct mp_map map = mp_map_begin(out);
        mp_write_string(mp_put(&map, "offenders"), build.offenders);
        mp_put_text(&map, "stage",
                    build.stage == RULE_BUILDING ? "building"
                    : build.stage == RULE_FAILED ? "failed"
                                                 : "validating");
    }
}

void fsm_skip_builds(struct fsm *fsm)
{
    if (system_root_table(fsm, PART_BUILDS) == NULL) return;
    state_begin(fsm->state);
    system_root_remove(fsm, PART_BUILDS);
    state_commit(fsm->state);
}
