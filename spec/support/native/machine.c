/*
 * native.machine: moonclave.fsmcore and what only specs ask of a state machine. Its objects get
 * more methods.
 */
#include "tools/bindings/common/machine.h"

#include "node/tables/tables.h"
#include "replicated/fsm/core/core.h"
#include "replicated/vm/bundle.h"
#include "replicated/vm/sandbox/sandbox.h"

/* check(bundle, config, settings): code, text */
static int check(lua_State *L)
{
    struct settings settings;
    struct error error;
    lua_settop(L, 3);
    read_settings(L, 3, &settings);
    struct slice config = push_encoded(L, 2);
    return push_error(L, fsm_check(check_slice(L, 1), config, &settings, &error), &error);
}

static int machine_configure(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    struct settings settings;
    read_settings(L, 2, &settings);
    self->machine.configure(self->fsm, &settings);
    return 0;
}

/* machine:apply_bytes(entry, body): as apply */
static int machine_apply_bytes(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    struct machine_entry entry = check_entry(L, 2);
    struct buffer reply = {0};
    return push_reply(L, self->machine.apply(self->fsm, &entry, check_slice(L, 3), &reply), &reply);
}

/* machine:build(entry, rule, offenders): takes a step for new indexes, references and fills, or
 * with `rule` a verdict. Returns its code. */
static int machine_build(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    struct machine_entry entry = check_entry(L, 2);
    const struct machine_verdict verdict = {slice_text(luaL_optstring(L, 3, "")),
                                            slice_text(luaL_optstring(L, 4, ""))};
    const enum error_code code =
        self->machine.build(self->fsm, &entry, verdict.rule.size > 0 ? &verdict : NULL);
    lua_pushstring(L, error_name(code));
    return 1;
}

static int body_of(lua_State *L)
{
    check_body(L, 1);
    return 1;
}

static int machine_bytes(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    return push_u64(L, self->machine.bytes(self->fsm));
}

/* machine:steps(): the most steps that a successful call has taken since the last time */
static int machine_steps(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    return push_u64(L, self->machine.take_peaks(self->fsm).steps);
}

/* machine:rewind(back_ms): tells the machine that the replicated time was set back */
static int machine_rewind(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    self->machine.rewind(self->fsm, (uint64_t)luaL_checkinteger(L, 2));
    return 0;
}

static int machine_has(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    lua_pushboolean(L, fsm_has_command(self->fsm, check_slice(L, 2)));
    lua_pushboolean(L, fsm_has_query(self->fsm, check_slice(L, 2)));
    return 2;
}

/* machine:fail_allocation(nth): from that allocation on, the system rejects the VM memory; 0 turns
 * that off */
static int machine_fail_allocation(lua_State *L)
{
    fsm_fail_allocation(check_machine(L, 1)->fsm, (uint64_t)luaL_checkinteger(L, 2));
    return 0;
}

/* ---- long calls, as a host makes them ---- */

/* These belong to the machine whose run limits were set last. */
static struct machine unlimited;
static struct machine_run_limits foreground;
static atomic_bool interrupt;
static lua_Integer repeated;

/* Makes a call, and repeats it in the background if it was too long. */
#define RETRYING(call) \
    enum error_code code = unlimited.call; \
    if (code != ERROR_TIMEOUT) return code; \
    repeated++; \
    unlimited.set_run_limits(fsm, (struct machine_run_limits){.interrupt = &interrupt}); \
    code = unlimited.call; \
    unlimited.set_run_limits(fsm, foreground); \
    return code

static enum error_code retrying_apply(void *fsm, const struct machine_entry *entry,
                                      struct slice body, struct buffer *reply)
{
    RETRYING(apply(fsm, entry, body, reply));
}

static enum error_code repeat_query(void *fsm, struct slice body, struct buffer *reply)
{
    RETRYING(query(fsm, body, reply));
}

/* An interrupted query has no reply, and the binding needs one. */
static enum error_code retrying_query(void *fsm, struct slice body, struct buffer *reply)
{
    enum error_code code = repeat_query(fsm, body, reply);
    if (code == ERROR_TIMEOUT) buffer_append_byte(reply, 0xc0);
    return code;
}

static enum error_code retrying_fire(void *fsm, const struct machine_entry *entry, bool skip,
                                     struct machine_timer *timer, struct buffer *reply)
{
    RETRYING(fire(fsm, entry, skip, timer, reply));
}

static enum error_code retrying_build(void *fsm, const struct machine_entry *entry,
                                      const struct machine_verdict *verdict)
{
    RETRYING(build(fsm, entry, verdict));
}

static enum error_code retrying_upgrade(void *fsm, const struct machine_entry *entry,
                                        struct slice bundle, struct machine_versions *versions,
                                        struct error *error)
{
    RETRYING(upgrade(fsm, entry, bundle, versions, error));
}

/* machine:set_run_limits(steps, interrupts, us) -> how many calls were repeated since the last
 * time. From now on, calls get so many steps, and microseconds, in the foreground. With
 * `interrupts`, they are interrupted in the background. */
static int machine_set_run_limits(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    foreground.steps_max = (uint64_t)luaL_checkinteger(L, 2);
    foreground.us_max = (uint64_t)luaL_optinteger(L, 4, 0);
    atomic_store(&interrupt, lua_toboolean(L, 3));
    if (self->machine.apply != retrying_apply) unlimited = self->machine;
    unlimited.set_run_limits(self->fsm, foreground);
    self->machine.apply = retrying_apply;
    self->machine.query = retrying_query;
    self->machine.build = retrying_build;
    self->machine.fire = retrying_fire;
    self->machine.upgrade = retrying_upgrade;
    lua_pushinteger(L, repeated);
    repeated = 0;
    return 1;
}

/* machine:stage_begin(bundle, entry, settings, level), stage_feed(bytes), stage_take(bundle, entry,
 * last, hash, settings): as those of restoring. stage_end() */
static int machine_stage_begin(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    struct machine_entry entry = check_entry(L, 3);
    struct settings settings;
    struct error error;
    lua_settop(L, 5);
    read_settings(L, 4, &settings);
    settings.level = (uint64_t)luaL_optinteger(L, 5, (lua_Integer)settings.level);
    return push_error(
        L, self->machine.stage_begin(self->fsm, &settings, &entry, check_slice(L, 2), &error),
        &error);
}

static int machine_stage_feed(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    struct error error;
    size_t used = 0;
    enum error_code code = self->machine.stage_feed(self->fsm, check_slice(L, 2), &used, &error);
    if (code) return push_error(L, code, &error);
    lua_pushstring(L, error_name(code));
    lua_pushinteger(L, (lua_Integer)used);
    return 2;
}

static int machine_stage_take(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    struct machine_entry entry = check_entry(L, 3), last = check_entry(L, 4);
    uint64_t hash = (uint64_t)luaL_checkinteger(L, 5);
    struct settings settings;
    struct error error;
    lua_settop(L, 6);
    read_settings(L, 6, &settings);
    return push_error(L,
                      self->machine.stage_take(self->fsm, &settings, &entry, check_slice(L, 2),
                                               &last, hash, &error),
                      &error);
}

/* machine:stage_sweep() -> more? */
static int machine_stage_sweep(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    return push_boolean(L, self->machine.stage_sweep(self->fsm));
}

static int machine_stage_end(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    self->machine.stage_end(self->fsm);
    return 0;
}

/* ---- reading rows, as a host arranges it ---- */

#define FIND_FILE "native.machine.find_file"

static void look_up(void *context, const struct row_lookup *lookup, struct lookup_result *answer)
{
    lua_State *L = context;
    lua_getfield(L, LUA_REGISTRYINDEX, FIND_FILE);
    lua_pushboolean(L, lookup->may_block);
    lua_pushboolean(L, lookup->keys_only);
    lua_call(L, 2, 1);
    struct tables_writer **file = luaL_testudata(L, -1, "native.sql_file");
    if (file)
        tables_writer_look_up(*file, lookup, answer);
    else
        answer->error.code = ERROR_TIMEOUT;
    lua_pop(L, 1);
}

/* machine:follow_file(applied, base, find_file, generation?). Each lookup calls
 * find_file(is_in_background, keys_only), which returns a writer of native.sql_file, or nil for a
 * timeout. All machines share the function that was given last. */
static int machine_follow_file(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    const struct row_source file = {.read = look_up,
                                    .context = L,
                                    .applied = (uint64_t)luaL_checkinteger(L, 2),
                                    .base = (uint64_t)luaL_checkinteger(L, 3),
                                    .has_writer = true,
                                    .generation = (uint64_t)luaL_optinteger(L, 5, 0)};
    lua_settop(L, 4);
    lua_setfield(L, LUA_REGISTRYINDEX, FIND_FILE);
    self->machine.follow_rows(self->fsm, &file);
    return 0;
}

static int machine_empty_caches(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    self->machine.empty_caches(self->fsm);
    return 0;
}

/* machine:batch(index): the bytes that a host writes for this entry: its changes and read record */
static int machine_batch(lua_State *L)
{
    struct machine_object *self = check_machine(L, 1);
    const uint64_t index = (uint64_t)luaL_checkinteger(L, 2);
    const struct slice record = self->machine.reads(self->fsm, index);
    struct buffer out = {0};
    buffer_append_slice(&out, self->machine.changes(self->fsm, index));
    if (record.size > 0) change_write_record(&out, index, record);
    return push_buffer(L, &out);
}

static const char old_garbage; /* Its address is the registry's key for a weak table. */

/* machine:plant_old_garbage(): leaves an object in the VM that only a full collection frees. */
static int machine_plant_old_garbage(lua_State *L)
{
    lua_State *vm = check_machine(L, 1)->fsm->L;
    sandbox_push_registered(vm, &old_garbage, true);
    lua_newtable(vm);
    lua_pushvalue(vm, -1);
    lua_pushboolean(vm, true);
    lua_rawset(vm, -4);
    lua_gc(vm, LUA_GCCOLLECT);
    lua_pop(vm, 2);
    return 0;
}

/* machine:heap(): the bytes of the VM, and whether the planted garbage is still there */
static int machine_heap(lua_State *L)
{
    const struct fsm *fsm = check_machine(L, 1)->fsm;
    const int top = lua_gettop(fsm->L);
    push_u64(L, fsm->budget.memory_used);
    sandbox_push_registered(fsm->L, &old_garbage, true);
    lua_pushnil(fsm->L);
    lua_pushboolean(L, lua_next(fsm->L, -2));
    lua_settop(fsm->L, top);
    return 2;
}

__attribute__((visibility("default"))) int luaopen_native_machine(lua_State *L);

int luaopen_native_machine(lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"configure", machine_configure},
        {"apply_bytes", machine_apply_bytes},
        {"bytes", machine_bytes},
        {"rewind", machine_rewind},
        {"steps", machine_steps},
        {"build", machine_build},
        {"has", machine_has},
        {"fail_allocation", machine_fail_allocation},
        {"set_run_limits", machine_set_run_limits},
        {"follow_file", machine_follow_file},
        {"empty_caches", machine_empty_caches},
        {"batch", machine_batch},
        {"plant_old_garbage", machine_plant_old_garbage},
        {"heap", machine_heap},
        {"stage_begin", machine_stage_begin},
        {"stage_feed", machine_stage_feed},
        {"stage_take", machine_stage_take},
        {"stage_end", machine_stage_end},
        {"stage_sweep", machine_stage_sweep},
        {NULL, NULL},
    };
    static const luaL_Reg functions[] = {{"check", check}, {"body", body_of}, {NULL, NULL}};
    lua_getglobal(L, "require");
    lua_pushliteral(L, "moonclave.fsmcore");
    lua_call(L, 1, 1);
    luaL_getmetatable(L, MACHINE);
    luaL_setfuncs(L, methods, 0);
    lua_pop(L, 1);
    luaL_setfuncs(L, functions, 0);
    return 1;
}
