/*
 * native.rows_file: the state machine of node/tables/control/rows_file.h, with the spec as its
 * owner.
 *
 *   new() -> file
 *   file:step(owner, type, event) -> effects   `effects.jobs` is a list. A "report" event has a
 *                                              `job` from such a list, and the fields of its
 *                                              report.
 *   file:status(owner) -> table                The answers to the questions of rows_file.h.
 *   file:want(index)
 *   file:sync(index) -> boolean
 *
 * Fields have the names that they have in C. A position is given as `index` and `hash`.
 */
#include "tools/bindings/common/fields.h"
#include "node/tables/control/rows_file.h"

#define FILE_TYPE "native.rows_file"

static const char *const event_names[ROWS_EVENT_TYPES + 1] = {
    [ROWS_EVENT_NEEDED] = "needed",     [ROWS_EVENT_APPLIED] = "applied",
    [ROWS_EVENT_SNAPSHOT] = "snapshot", [ROWS_EVENT_RESTORE] = "restore",
    [ROWS_EVENT_COMPARED] = "compared", [ROWS_EVENT_DAMAGED] = "damaged",
    [ROWS_EVENT_REPORT] = "report",     [ROWS_EVENT_SETTLE] = "settle",
    [ROWS_EVENT_TICK] = "tick",         [ROWS_EVENT_ADOPT] = "adopt",
    [ROWS_EVENT_EVICT] = "evict",       [ROWS_EVENT_FREEZE] = "freeze",
    [ROWS_EVENT_PURGE] = "purge",       [ROWS_EVENT_UPLOAD] = "upload",
    [ROWS_EVENT_CUT] = "cut",
};

static const char *const job_names[] = {
    [SQL_OPEN] = "open",     [SQL_WRITE] = "write",     [SQL_DISCARD] = "discard",
    [SQL_ADOPT] = "adopt",   [SQL_RESTORE] = "restore", [SQL_THAW] = "thaw",
    [SQL_SCAN] = "scan",     [SQL_PURGE] = "purge",     [SQL_RECEIVE] = "receive",
    [SQL_DELETE] = "delete",
};

#define OWNER(member) FIELD_ROW(struct rows_owner, member)
static const struct field owner_fields[] = {
    OWNER(now_us),
    OWNER(timeout_us),
    OWNER(retry_us),
    OWNER(behind_bytes),
    OWNER(applied),
    OWNER(saving),
    OWNER(purging),
    OWNER(unneeded),
    OWNER(has_tables),
    OWNER(is_loading),
    OWNER(is_trusted),
    OWNER(is_fetching),
    {0},
};

#define EVENT(member) FIELD_ROW(struct rows_event, member)
static const struct field event_fields[] = {
    EVENT(state_hash), EVENT(changes), EVENT(record), EVENT(is_import),
    EVENT(matches),    EVENT(is_used), EVENT(copy),   {0},
};

static struct rows_file *check_file(lua_State *L)
{
    return luaL_checkudata(L, 1, FILE_TYPE);
}

static struct rows_owner check_owner(lua_State *L)
{
    struct rows_owner owner = {0};
    check_fields(L, 2, owner_fields, &owner);
    return owner;
}

static void check_report(lua_State *L, struct sql_job *job, struct sql_report *report)
{
    static const char *const names[] = {"ok", "full", "locked", "corrupt", "io", NULL};
    static const enum error_code codes[] = {ERROR_OK, ERROR_DISK_FULL, ERROR_UNAVAILABLE,
                                            ERROR_CORRUPT, ERROR_IO};
    lua_getfield(L, 4, "job");
    const struct slice handle = field_slice(L, -1, "handle");
    luaL_argcheck(L, handle.size == sizeof *job, 4, "it has no job");
    memcpy(job, handle.data, sizeof *job);
    job->bytes = field_slice(L, -1, "bytes");
    lua_getfield(L, 4, "error");
    report->error.code = codes[luaL_checkoption(L, -1, "ok", names)];
    report->size = field_u64(L, 4, "size");
    lua_getfield(L, 4, "has_more");
    report->has_more = lua_toboolean(L, -1);
    lua_getfield(L, 4, "was_scattered");
    report->was_scattered = lua_toboolean(L, -1);
}

static void push_job(lua_State *L, const struct sql_job *job)
{
    lua_newtable(L);
    set_slice(L, "handle", slice_of(job, sizeof *job));
    set_text(L, "kind", job_names[job->kind]);
    set_slice(L, "bytes", job->bytes);
    set_u64(L, "index", job->position.index);
    set_u64(L, "hash", job->position.hash);
    set_u64(L, "from", job->from.index);
    set_u64(L, "size", job->size);
    set_u64(L, "copy", job->copy);
    set_boolean(L, "sync", job->sync);
}

static int step(lua_State *L)
{
    const struct rows_owner owner = check_owner(L);
    const struct sql_position position = {field_u64(L, 4, "index"), field_u64(L, 4, "hash")};
    struct sql_job job = {0};
    struct sql_report report = {.position = position};
    struct rows_event event = {.type =
                                   (enum rows_event_type)luaL_checkoption(L, 3, NULL, event_names),
                               .position = position,
                               .reason = field_text(L, 4, "reason"),
                               .job = &job,
                               .report = &report};
    struct rows_effects effects;
    check_fields(L, 4, event_fields, &event);
    if (event.type == ROWS_EVENT_REPORT) check_report(L, &job, &report);
    rows_file_step(check_file(L), &owner, &event, &effects);
    lua_newtable(L);
    set_boolean(L, "must_compare", effects.must_compare);
    set_boolean(L, "found_damage", effects.found_damage);
    set_boolean(L, "met_obstacle", effects.met_obstacle);
    set_boolean(L, "is_fatal", effects.is_fatal);
    lua_newtable(L);
    for (size_t i = 0; i < effects.job_count; i++) {
        push_job(L, &effects.jobs[i]);
        append_item(L);
    }
    lua_setfield(L, -2, "jobs");
    return 1;
}

static int status(lua_State *L)
{
    const struct rows_file *file = check_file(L);
    const struct rows_owner owner = check_owner(L);
    lua_newtable(L);
    set_text(L, "state", rows_state_name(file->state));
    set_boolean(L, "lets_apply", rows_file_lets_apply(file, &owner));
    set_boolean(L, "lets_propose", rows_file_lets_propose(file, &owner));
    set_boolean(L, "lets_import", rows_file_lets_import(file, &owner, 10));
    set_boolean(L, "may_freeze", rows_file_may_freeze(file, &owner));
    set_boolean(L, "is_purged", rows_file_is_purged(file, owner.purging));
    set_u64(L, "reached", rows_file_reached(file, &owner));
    set_u64(L, "offer", rows_file_offer(file, &owner));
    set_u64(L, "copy", rows_file_copy_at(file, owner.applied));
    set_u64(L, "wakes_us", rows_file_wakes_us(file, owner.now_us));
    return 1;
}

static int want_rows(lua_State *L)
{
    rows_file_want(check_file(L), (uint64_t)luaL_checkinteger(L, 2));
    return 0;
}

static int sync_rows(lua_State *L)
{
    return push_boolean(L, rows_file_sync(check_file(L), (uint64_t)luaL_checkinteger(L, 2)));
}

static int free_file(lua_State *L)
{
    rows_file_deinit(check_file(L));
    return 0;
}

static int new_file(lua_State *L)
{
    rows_file_init(new_object(L, FILE_TYPE, sizeof(struct rows_file), 0), false);
    return 1;
}

__attribute__((visibility("default"))) int luaopen_native_rows_file(lua_State *L);
int luaopen_native_rows_file(lua_State *L)
{
    static const luaL_Reg methods[] = {{"step", step},      {"status", status},
                                       {"want", want_rows}, {"sync", sync_rows},
                                       {"__gc", free_file}, {NULL, NULL}};
    static const luaL_Reg functions[] = {{"new", new_file}, {NULL, NULL}};
    define_type(L, FILE_TYPE, methods);
    luaL_newlib(L, functions);
    return 1;
}
