/*
 * Dormant data: the SQL tables, the columns and the modules that the running app does not know, and
 * that a deploy has set aside. They return with a version that knows them.
 *
 * The system root (core/system_root.c) has a map with these keys, each only while it is needed:
 *
 *   schema     the stored schema (replicated/rows/schema.h), if it differs from the declared one
 *   modules    name -> {data, downtime_ms, expiries, kind?, since_ms, version}. The two times are
 *              those of the deploy, and `expiries` has the bytes of fsm->expiries->carried
 *   timers     command -> id -> the time in the queue, followed by the timer (timers.c). These are
 *              the timers of dormant modules
 *   downtime   name -> the time for which a module has been dormant, which its ctx.downtime adds
 *
 * A dormant module is outside the app's state, so even an app that replaces its whole state, or
 * that was deployed with an older moonclave.fsm, cannot delete it.
 */
#include "replicated/fsm/features/dormant.h"

#include "base/msgpack/mp.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/core/system_root.h"
#include "replicated/fsm/features/failures.h"
#include "replicated/fsm/features/timers.h"
#include "replicated/fsm/handles/expiry.h"
#include "replicated/fsm/sql/rows.h"
#include "replicated/vm/values.h"

#define MODULE_VERSIONS "_modules" /* the key of the state that modules/fsm.lua keeps */

/* ---- the map in the system root ---- */

static struct state_value get(const struct state_table *table, const char *key)
{
    return table ? state_get(table, state_key_text(key)) : state_nil();
}

static struct state_table *find_part(const struct fsm *fsm, const char *name)
{
    const struct state_table *all = system_root_table(fsm, PART_DORMANT);
    return all ? state_get_table(all, state_key_text(name)) : NULL;
}

static struct state_table *make_map(struct fsm *fsm)
{
    system_root_extend(fsm, PART_DORMANT);
    return state_make_table(fsm->state, state_system_root(fsm->state),
                            state_key_integer(PART_DORMANT));
}

static struct state_table *make_part(struct fsm *fsm, const char *name)
{
    return state_make_table(fsm->state, make_map(fsm), state_key_text(name));
}

static void remove_part(struct fsm *fsm, const char *name)
{
    struct state_table *all = system_root_table(fsm, PART_DORMANT);
    if (all) state_put(fsm->state, all, state_key_text(name), state_nil());
}

static uint64_t count_of(const struct state_table *table)
{
    return table ? state_count(table) : 0;
}

/* ---- the stored schema ---- */

/* Replaces the tables in fsm->app->sql, of whose keys they are the last. */
static void use_schema(struct fsm *fsm, struct slice schema)
{
    struct fsm_app *app = fsm->app;
    struct buffer sql = {0};
    struct mp_map map = mp_map_begin(&sql);

    struct mp_reader pairs = mp_reader_of(app->sql.size > 0 ? fsm_sql(fsm) : slice_text("\x80"));
    struct slice key, value;
    for (mp_read_map(&pairs, &(uint32_t){0});
         mp_read_string(&pairs, &key) && mp_skip(&pairs, &value) && !slice_is(key, "tables");) {
        mp_write_string(mp_put_pair(&map), key);
        mp_write_raw(&sql, value);
    }
    if (app->sql.size == 0) mp_write_map(mp_put(&map, "queries"), 0);
    mp_write_raw(mp_put(&map, "tables"), schema);

    buffer_deinit(&app->sql);
    app->sql = sql;
    app->has_stored_schema = true;

    buffer_clear(&app->tables);
    rows_parse_schema(fsm_schema(fsm), &app->tables);
    rows_note_rules(&app->tables);
}

enum error_code dormant_extend_schema(struct fsm *fsm, struct fsm *next, struct error *error)
{
    const bool may_retire = rows_schema_differs(fsm, next);
    if (!fsm->app->has_stored_schema && !next->entry.keeps_data && !may_retire) return ERROR_OK;

    struct buffer change = {0};
    struct mp_map map = mp_map_begin(&change);
    struct slice why;
    uint32_t count = 0;
    fsm_write_builds(fsm, mp_put(&map, "builds"));
    mp_write_raw(mp_put(&map, "declared"), rows_schema_map(next));
    mp_put_boolean(&map, "drop_dormant", next->entry.drops_dormant);
    if (next->entry.dropped_names.size > 0)
        mp_write_string(mp_put(&map, "dropped_names"), next->entry.dropped_names);
    mp_put_boolean(&map, "is_rollback", next->entry.is_rollback);
    mp_put_boolean(&map, "keep_data", next->entry.keeps_data);
    mp_write_raw(mp_put(&map, "old"), rows_schema_map(fsm));

    enum error_code code = ERROR_OK;
    if (!fsm_convert(fsm, "moonclave/sandbox/dormant.lua", "stored_schema", &change, &why)) {
        code = error_set(error, ERROR_SCRIPT, "%.*s", SLICE_PRINTF(why));
    } else {
        struct mp_reader stored = mp_reader_of(buffer_slice(&change));
        if (mp_read_map(&stored, &count) && count > 0 &&
            !slice_equal(buffer_slice(&change), fsm_schema(next)))
            use_schema(next, buffer_slice(&change));
    }

    buffer_deinit(&change);
    return code;
}

/* ---- modules ---- */

/* Finds the description of a module in the fsm_names of an app. */
static bool find_module(struct slice names, struct slice name, struct slice *module)
{
    struct slice modules, listed;
    struct mp_reader list;
    if (!mp_map_get(names, "modules", &modules)) return false;
    for (uint32_t left = mp_get_array(modules, "list", &list); left > 0; left--) {
        if (mp_skip(&list, module) && mp_get_string(*module, "name", &listed) &&
            slice_equal(listed, name))
            return true;
    }
    return false;
}

static bool uses_module(const struct fsm *fsm, struct slice name)
{
    return find_module(fsm_names(fsm), name, &(struct slice){0});
}

/* Copies a module's data to a key of another table. */
static void put_copy(lua_State *L, struct state_table *table, struct state_key key,
                     const struct state_table *data)
{
    budget_charge(L, state_size_deep(data) / MEMORY_PER_STEP);
    if (state_depth(table) + state_height(data) > value_depth_at(budget_of(L)->level))
        luaL_error(L, "the data of a module is nested too deep to become dormant");
    state_put(fsm_of(L)->state, table, key, state_of_table(state_copy(data)));
}

static void put_integer(struct fsm *fsm, struct state_table *table, struct state_key key,
                        uint64_t number)
{
    state_put(fsm->state, table, key, state_integer((int64_t)number));
}

static void set_module_aside(lua_State *L, struct state_key name, int64_t version,
                             struct slice old_names)
{
    struct fsm *fsm = fsm_of(L);
    struct state_table *root = state_root(fsm->state);
    const struct state_table *data = state_get_table(root, name);
    if (!data) return;

    struct state_table *module = state_make_table(fsm->state, make_part(fsm, "modules"), name);
    put_copy(L, module, state_key_text("data"), data);
    expiry_copy_from(fsm, data);
    state_put(fsm->state, module, state_key_text("expiries"),
              state_string(buffer_slice(&fsm->expiries->carried)));
    buffer_clear(&fsm->expiries->carried);

    put_integer(fsm, module, state_key_text("downtime_ms"), fsm->entry.downtime_ms);
    put_integer(fsm, module, state_key_text("since_ms"),
                system_root_stored_ms(fsm, fsm->entry.time_ms));
    put_integer(fsm, module, state_key_text("version"), (uint64_t)version);
    struct slice declared, kind;
    if (find_module(old_names, name.string, &declared) && mp_get_string(declared, "kind", &kind))
        state_put(fsm->state, module, state_key_text("kind"), state_string(kind));

    expiry_detach(fsm, root, name);
    state_put(fsm->state, root, name, state_nil());
}

static void set_modules_aside(lua_State *L, struct slice old_names)
{
    struct fsm *fsm = fsm_of(L);
    struct state_table *root = state_root(fsm->state);
    struct state_table *versions = state_get_table(root, state_key_text(MODULE_VERSIONS));
    for (uint64_t left = count_of(versions); left > 0; left--, lua_settop(L, 0)) {
        struct state_key name = state_key_at(versions, left - 1);
        if (!name.is_string || uses_module(fsm, name.string)) continue;
        if (state_get(versions, name).type != STATE_INTEGER) continue; /* a plain app's own data */
        value_push_text(L, name.string);
        name.string = value_text(L, -1);
        set_module_aside(L, name, state_get(versions, name).integer, old_names);
        state_put(fsm->state, versions, name, state_nil());
    }
    if (versions && state_count(versions) == 0)
        state_put(fsm->state, root, state_key_text(MODULE_VERSIONS), state_nil());
}

uint64_t dormant_downtime_ms(const struct fsm *fsm, struct slice module)
{
    const struct state_table *all = find_part(fsm, "downtime");
    const struct state_value ms = all ? state_get(all, state_key_string(module)) : state_nil();
    return ms.type == STATE_INTEGER ? (uint64_t)ms.integer : 0;
}

static void revive_module(lua_State *L, struct state_key name, const struct state_table *module)
{
    struct fsm *fsm = fsm_of(L);
    struct state_table *root = state_root(fsm->state);
    if (state_get(root, name).type != STATE_NIL)
        luaL_error(L,
                   "the dormant module %s needs state.%s, which now holds the app's own data: "
                   "move that data first, or drop the dormant data",
                   lua_tostring(L, -1), lua_tostring(L, -1));

    put_copy(L, root, name, state_get_table(module, state_key_text("data")));
    buffer_clear(&fsm->expiries->carried);
    buffer_append_slice(&fsm->expiries->carried, get(module, "expiries").string);
    expiry_copy_to(L, state_get_table(root, name));
    state_put(fsm->state, state_make_table(fsm->state, root, state_key_text(MODULE_VERSIONS)), name,
              get(module, "version"));

    /* The outages of that time are in ctx.downtime already. */
    const int64_t dormant_ms =
        (int64_t)(system_root_stored_ms(fsm, fsm->entry.time_ms) - fsm->entry.downtime_ms) -
        (get(module, "since_ms").integer - get(module, "downtime_ms").integer);
    if (dormant_ms > 0)
        put_integer(fsm, make_part(fsm, "downtime"), name,
                    dormant_downtime_ms(fsm, name.string) + (uint64_t)dormant_ms);
}

static void revive_modules(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    struct state_table *modules = find_part(fsm, "modules");
    for (uint64_t left = count_of(modules); left > 0; left--, lua_settop(L, 0)) {
        value_push_text(L, state_key_at(modules, left - 1).string);
        const struct state_key name = state_key_string(value_text(L, -1));
        if (!uses_module(fsm, name.string)) continue;
        revive_module(L, name, state_get_table(modules, name));
        state_put(fsm->state, modules, name, state_nil());
    }
}

/* ---- timers ---- */

void dormant_add_timer(struct fsm *fsm, struct slice command, uint64_t id, uint64_t time_ms,
                       struct slice timer)
{
    uint8_t time[8];
    put_big_endian(time, time_ms);
    buffer_clear(&fsm->scratch);
    buffer_append(&fsm->scratch, time, sizeof time);
    buffer_append_slice(&fsm->scratch, timer);
    struct state_table *timers =
        state_make_table(fsm->state, make_part(fsm, "timers"), state_key_string(command));
    state_put(fsm->state, timers, state_key_integer((int64_t)id),
              state_string(buffer_slice(&fsm->scratch)));
}

bool dormant_cancel_timer(lua_State *L, int64_t id)
{
    struct fsm *fsm = fsm_of(L);
    struct state_table *all = find_part(fsm, "timers");
    for (uint64_t left = count_of(all); left > 0; left--) {
        budget_charge(L, FSM_KEY_STEPS);
        const struct state_key command = state_key_at(all, left - 1);
        struct state_table *timers = state_get_table(all, command);
        if (state_get(timers, state_key_integer(id)).type == STATE_NIL) continue;
        state_put(fsm->state, timers, state_key_integer(id), state_nil());
        if (state_count(timers) == 0) state_put(fsm->state, all, command, state_nil());
        return true;
    }
    return false;
}

/* Returns the part of a command's name before its first dot, or no bytes. */
static struct slice module_of(struct slice command)
{
    const uint8_t *dot = memchr(command.data, '.', command.size);
    return slice_of(command.data, dot ? (size_t)(dot - command.data) : 0);
}

bool dormant_owns_command(const struct fsm *fsm, struct slice command)
{
    const struct state_table *modules = find_part(fsm, "modules");
    return modules && state_get_table(modules, state_key_string(module_of(command))) &&
           !fsm_has_command(fsm, command);
}

/* Puts the timers that belong to no dormant module back into the queue. */
static void release_timers(struct fsm *fsm)
{
    struct state_table *all = find_part(fsm, "timers");
    for (uint64_t left = count_of(all); left > 0; left--) {
        const struct state_key command = state_key_at(all, left - 1);
        if (dormant_owns_command(fsm, command.string)) continue;
        const struct state_table *timers = state_get_table(all, command);
        for (uint64_t i = 0; i < state_count(timers); i++) {
            const struct state_key id = state_key_at(timers, i);
            const struct slice stored = state_get(timers, id).string;
            timers_put_back(fsm, (uint64_t)id.integer, get_big_endian(stored.data),
                            slice_from(stored, 8));
        }
        state_put(fsm->state, all, command, state_nil());
    }
}

/* ---- deploys ---- */

/* Returns true if a deploy with drops_dormant deletes the module of this name. */
static bool is_dropped(const struct fsm *fsm, struct slice module)
{
    for (struct slice names = fsm->entry.dropped_names; names.size > 0;) {
        if (slice_equal(slice_split(&names, ' '), module)) return true;
    }
    return fsm->entry.dropped_names.size == 0;
}

static void drop_modules(lua_State *L)
{
    struct state_table *modules = find_part(fsm_of(L), "modules");
    for (uint64_t left = count_of(modules); left > 0; left--) {
        const struct state_key name = state_key_at(modules, left - 1);
        if (is_dropped(fsm_of(L), name.string))
            state_put(fsm_of(L)->state, modules, name, state_nil());
    }
    if (count_of(modules) == 0) remove_part(fsm_of(L), "modules");
}

/* A repeating timer that has failed must not start again when an operator retries that failure. */
static void drop_timers(lua_State *L)
{
    struct state_table *all = find_part(fsm_of(L), "timers");
    for (uint64_t left = count_of(all); left > 0; left--) {
        const struct state_key command = state_key_at(all, left - 1);
        const struct state_table *timers = state_get_table(all, command);
        if (!is_dropped(fsm_of(L), module_of(command.string))) continue;
        for (uint64_t j = 0; j < state_count(timers); j++)
            failures_end_repetition(L, state_key_at(timers, j).integer);
        state_put(fsm_of(L)->state, all, command, state_nil());
    }
    if (count_of(all) == 0) remove_part(fsm_of(L), "timers");
}

int dormant_begin_deploy(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    const struct fsm_call *call = lua_touserdata(L, 1);
    const uint64_t grown = state_grown(fsm->state);
    lua_settop(L, 0);
    if (fsm->entry.drops_dormant) {
        drop_modules(L);
        drop_timers(L);
    }
    if (fsm->entry.keeps_data) set_modules_aside(L, call->arguments);
    revive_modules(L);
    release_timers(fsm);
    fsm->moved_bytes = state_grown(fsm->state) - grown;
    return 0;
}

void dormant_end_deploy(struct fsm *fsm)
{
    if (fsm->app->has_stored_schema)
        state_put(fsm->state, make_map(fsm), state_key_text("schema"),
                  state_string(fsm_schema(fsm)));
    else
        remove_part(fsm, "schema");
    dormant_summarize(fsm);
}

void dormant_adopt(struct fsm *fsm, const struct fsm *owner)
{
    const struct state_value schema = get(system_root_table(owner, PART_DORMANT), "schema");
    if (schema.type == STATE_STRING) use_schema(fsm, schema.string);
}

/* ---- the summary ---- */

static void write_columns(const struct fsm *fsm, struct mp_map map)
{
    FOR_EACH_TABLE (table, &fsm->app->tables) {
        if (table->dormant_count == 0) continue;
        mp_write_string(mp_put_pair(&map), table->name);
        mp_write_array(map.out, table->dormant_count);
        for (uint32_t j = 0; j < table->dormant_count; j++)
            mp_write_string(map.out,
                            slice_from(table->columns[j].name, strlen(ROWS_DORMANT_PREFIX)));
    }
}

static void write_tables(const struct fsm *fsm, struct mp_map map)
{
    FOR_EACH_TABLE (table, &fsm->app->tables) {
        if (!table->is_dormant) continue;
        mp_write_string(mp_put_pair(&map), table->name);
        mp_write_boolean(map.out, true);
    }
}

/* Maps the names in a part to the number of their timers, or else to true. */
static void write_part(const struct fsm *fsm, struct mp_map *summary, const char *name)
{
    const struct state_table *part = find_part(fsm, name);
    struct mp_map map = mp_put_map(summary, name);
    for (uint64_t i = 0; i < count_of(part); i++) {
        const struct state_key key = state_key_at(part, i);
        mp_write_string(mp_put_pair(&map), key.string);
        if (strcmp(name, "timers") == 0)
            mp_write_u64(map.out, state_count(state_get_table(part, key)));
        else
            mp_write_boolean(map.out, true);
    }
}

static void write_kinds(const struct fsm *fsm, struct mp_map map)
{
    const struct state_table *modules = find_part(fsm, "modules");
    for (uint64_t i = 0; i < count_of(modules); i++) {
        const struct state_key name = state_key_at(modules, i);
        const struct state_value kind = get(state_get_table(modules, name), "kind");
        if (kind.type != STATE_STRING) continue;
        mp_write_string(mp_put_pair(&map), name.string);
        mp_write_string(map.out, kind.string);
    }
}

void dormant_summarize(struct fsm *fsm)
{
    bool has_any = count_of(find_part(fsm, "modules")) + count_of(find_part(fsm, "timers")) > 0;
    FOR_EACH_TABLE (table, &fsm->app->tables)
        has_any |= table->is_dormant || table->dormant_count > 0;
    buffer_clear(&fsm->app->dormant);
    if (!has_any) return;
    struct mp_map map = mp_map_begin(&fsm->app->dormant);
    write_columns(fsm, mp_put_map(&map, "columns"));
    write_kinds(fsm, mp_put_map(&map, "kinds"));
    write_part(fsm, &map, "modules");
    write_tables(fsm, mp_put_map(&map, "tables"));
    write_part(fsm, &map, "timers");
}

struct slice fsm_dormant(const struct fsm *fsm)
{
    return buffer_slice(&fsm->app->dormant);
}
