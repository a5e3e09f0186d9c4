/*
 * Reads the options of a simulation from a Lua table, and calls the functions among them for the simulator.
 */
#include "base/memory.h"
#include "bindings/sim/simulation.h"
#include "script/bundle.h"
#include "script/values.h"
#include "sim/extension.h"

#include <string.h>

static const char *const consistencies[] = {"linearizable", "lease", "stale", NULL};

/* ---- callbacks ---- */

/* Runs `call` with the simulation's options at index 1 and `arguments` at 2. Returns false if this
 * callback or an earlier one has failed. */
static bool call_protected(struct simulation *self, lua_CFunction call, void *arguments)
{
    lua_State *L = self->L;
    if (!L || self->failed) return false;
    lua_checkstack(L, 8);
    lua_pushcfunction(L, call);
    lua_getiuservalue(L, 1, USER_OPTIONS);
    lua_pushlightuserdata(L, arguments);
    if (lua_pcall(L, 2, 0, 0) == LUA_OK) return true;
    lua_setiuservalue(L, 1, USER_FAILURE);
    self->failed = true;
    return false;
}

struct next_call {
    unsigned client;
    uint64_t random;
    struct sim_ask *ask;
    struct buffer *body;
    bool asks;
};

void simulation_check_ask(lua_State *L, int at, struct buffer *body, struct sim_ask *ask)
{
    static const char *const kinds[] = {"command", "query", NULL};
    lua_settop(L, at + 4);
    ask->kind = (enum request_kind)luaL_checkoption(L, at, NULL, kinds);
    ask->consistency = (enum consistency)luaL_checkoption(L, at + 3, "linearizable", consistencies);
    lua_Integer timeout = luaL_optinteger(L, at + 4, 0);
    luaL_argcheck(L, timeout >= 0 && timeout <= UINT32_MAX, at + 4, "milliseconds");
    ask->timeout_ms = (uint32_t)timeout;
    buffer_clear(body);
    mp_write_array(body, 2);
    mp_write_string(body, check_slice(L, at + 1));
    if (lua_isnil(L, at + 2))
        mp_write_map(body, 0);
    else
        value_encode(L, at + 2, body);
    ask->body = buffer_slice(body);
}

static int call_next(lua_State *L)
{
    struct next_call *next = lua_touserdata(L, 2);
    lua_getfield(L, 1, "next");
    lua_pushinteger(L, next->client);
    lua_pushinteger(L, (lua_Integer)next->random);
    lua_call(L, 2, 5);
    if (!lua_toboolean(L, 3)) return 0;
    simulation_check_ask(L, 3, next->body, next->ask);
    next->asks = true;
    return 0;
}

static bool on_next(void *context, unsigned client, uint64_t random, struct sim_ask *ask)
{
    struct simulation *self = context;
    struct next_call next = {.client = client, .random = random, .ask = ask, .body = &self->ask};
    return call_protected(self, call_next, &next) && next.asks;
}

static void push_operation(lua_State *L, const struct sim_operation *operation)
{
    static const char *const outcomes[] = {"unknown", "ok", "failed", "unknown"}; /* by enum sim_outcome */
    lua_createtable(L, 0, 14);
    set_u64(L, "number", operation->number);
    set_u64(L, "client", operation->client + 1u);
    set_u64(L, "node", operation->node);
    bool query = operation->kind == REQUEST_QUERY;
    set_text(L, "kind", query ? "query" : "command");
    if (query) set_text(L, "consistency", consistencies[operation->consistency]);
    struct mp_reader reader = mp_reader_of(operation->body);
    uint32_t two;
    struct slice name, arguments;
    if (mp_read_array(&reader, &two) && mp_read_string(&reader, &name) && mp_skip(&reader, &arguments)) {
        set_slice(L, "name", name);
        set_data(L, "arguments", arguments);
    }
    set_text(L, "outcome", outcomes[operation->outcome]);
    if (operation->reply.size > 0) set_data(L, operation->code == ERROR_OK ? "result" : "error", operation->reply);
    set_u64(L, "invoked_us", operation->invoked_us);
    set_u64(L, "returned_us", operation->returned_us);
    if (query && operation->outcome == OUTCOME_ANSWERED) set_u64(L, "time", operation->time_ms);
    if (operation->index > 0 || (query && operation->consistency != CONSISTENCY_STALE))
        set_u64(L, "index", operation->index);
}

static int call_ended(lua_State *L)
{
    lua_getfield(L, 1, "ended");
    if (lua_isnil(L, -1)) return 0;
    push_operation(L, lua_touserdata(L, 2));
    lua_call(L, 1, 0);
    return 0;
}

static void on_ended(void *context, const struct sim_operation *operation)
{
    call_protected(context, call_ended, (void *)(uintptr_t)operation);
}

/* A call of a function of the options that returns nothing: its name and its arguments. */
struct notification {
    const char *name;
    size_t count;
    struct argument {
        const char *text; /* null: the number */
        uint64_t number;
    } arguments[4];
};

static int call_notification(lua_State *L)
{
    const struct notification *notification = lua_touserdata(L, 2);
    lua_getfield(L, 1, notification->name);
    for (size_t i = 0; i < notification->count; i++) {
        if (notification->arguments[i].text)
            lua_pushstring(L, notification->arguments[i].text);
        else
            lua_pushinteger(L, (lua_Integer)notification->arguments[i].number);
    }
    lua_call(L, (int)notification->count, 0);
    return 0;
}

static void on_applied(void *context, uint64_t number, uint64_t index, uint64_t time_ms)
{
    struct notification notification = {"applied", 3, {{NULL, number}, {NULL, index}, {NULL, time_ms}}};
    call_protected(context, call_notification, &notification);
}

struct state_call {
    uint64_t index;
    struct slice state;
    char *why;
    size_t why_size;
    bool holds;
};

/* state(index, state) -> true, or false and why */
static int call_state(lua_State *L)
{
    struct state_call *call = lua_touserdata(L, 2);
    lua_getfield(L, 1, "state");
    lua_pushinteger(L, (lua_Integer)call->index);
    push_data(L, call->state);
    lua_call(L, 2, 2);
    call->holds = lua_toboolean(L, -2);
    if (!call->holds) snprintf(call->why, call->why_size, "%s", luaL_tolstring(L, -1, NULL));
    return 0;
}

static bool on_state(void *context, uint64_t index, struct slice state, char *why, size_t why_size)
{
    struct state_call call = {.index = index, .state = state, .why = why, .why_size = why_size, .holds = true};
    return !call_protected(context, call_state, &call) || call.holds;
}

static void on_struck(void *context, uint64_t number, const char *kind, uint64_t at_us, const char *what)
{
    struct notification notification = {"struck", 4, {{NULL, number}, {kind, 0}, {NULL, at_us}, {what, 0}}};
    call_protected(context, call_notification, &notification);
}

static void on_deployed(void *context, uint64_t at_us, uint64_t index)
{
    struct notification notification = {"deployed", 2, {{NULL, at_us}, {NULL, index}}};
    call_protected(context, call_notification, &notification);
}

static int call_moment(lua_State *L)
{
    lua_getfield(L, 1, "moment");
    push_moment(L, lua_touserdata(L, 2));
    lua_call(L, lua_gettop(L) - 3, 0);
    return 0;
}

static void on_moment(void *context, const struct sim_moment *moment)
{
    call_protected(context, call_moment, (void *)(uintptr_t)moment);
}

static void on_trace(void *context, const char *line)
{
    struct simulation *self = context;
    if (self->file) {
        fprintf(self->file, "%s\n", line);
        fflush(self->file);
        return;
    }
    buffer_append_text(&self->lines, line);
    buffer_append_byte(&self->lines, '\n');
}

/* ---- options ---- */

/* Copies a list of numbers from the options. The caller owns the copy. */
static uint32_t *copy_numbers(lua_State *L, int table, const char *name, size_t *count)
{
    uint32_t *numbers = NULL;
    *count = 0;
    if (lua_getfield(L, table, name) == LUA_TTABLE) {
        *count = (size_t)luaL_len(L, -1);
        numbers = memory_zero(*count + 1, sizeof *numbers);
        for (size_t i = 0; i < *count; i++) {
            lua_geti(L, -1, (lua_Integer)i + 1);
            numbers[i] = (uint32_t)lua_tointeger(L, -1);
            lua_pop(L, 1);
        }
    }
    lua_pop(L, 1);
    return numbers;
}

static bool has_field(lua_State *L, int table, const char *name)
{
    bool has = lua_getfield(L, table, name) != LUA_TNIL;
    lua_pop(L, 1);
    return has;
}

static void read_workload(lua_State *L, struct simulation *self)
{
    bool manual = self->options.manual;
    if (!has_field(L, 2, "next") && !manual) return;
    self->workload = (struct sim_workload){
        .context = self,
        .next = on_next,
        .ended = on_ended,
        .applied = has_field(L, 2, "applied") ? on_applied : NULL,
        .state = has_field(L, 2, "state") ? on_state : NULL,
        .state_every = field_u64(L, 2, "state_every"),
    };
    self->options.workload = &self->workload;
}

static void read_numbers(lua_State *L, struct sim_options *options)
{
#define AT(member) FIELD_PLAIN(struct sim_options, member)
    static const struct field fields[] = {
        {"seed", AT(seed)},
        {"nodes", AT(nodes)},
        {"clients", AT(clients)},
        {"duration_us", AT(safety_us)},
        {"state_bytes_max", AT(state_bytes_max)},
        {"steps", AT(steps_max)},
        {"outcome_only", AT(outcome_only)},
        {"poison", AT(poison)},
        {"copies", AT(copies)},
        {"late", AT(late)},
        {"divergence", AT(divergence)},
        {"manual", AT(manual)},
        {"restores", AT(restores)},
        {"kinds", AT(trim.kinds)},
        {"calm", AT(trim.calm)},
        {"only_faults", AT(trim.only_faults)},
        {"only_asks", AT(trim.only_asks)},
        {"next_bundle", AT(next)},
        {0},
    };
#undef AT
    check_fields(L, 2, fields, options);
    if (options->nodes > SIM_NODES_MAX) luaL_error(L, "nodes: 1 to %d, or nil to draw", SIM_NODES_MAX);
    if (options->clients > SIM_CLIENTS_MAX) luaL_error(L, "clients: 1 to %d, or nil to draw", SIM_CLIENTS_MAX);
    if (has_field(L, 2, "deploys"))
        options->deploys = field_boolean(L, 2, "deploys") ? SIM_DEPLOYS_ALWAYS : SIM_DEPLOYS_NONE;
    options->disk = strcmp(field_text(L, 2, "disk"), "sqlite") == 0 ? SIM_DISK_SQLITE : SIM_DISK_MODEL;
    static const char *const policies[] = {"", "none", "script", "dice"};
    while (options->policy < 3 && strcmp(field_text(L, 2, "policy"), policies[options->policy]) != 0) options->policy++;
}

/* Reads the app's bundle, which is given as bytes or as a path. */
static void read_app(lua_State *L, struct simulation *self)
{
    struct slice bundle = field_slice(L, 2, "bundle");
    const char *app = field_text(L, 2, "app");
    if (bundle.size > 0) {
        push_slice(L, bundle);
    } else if (app[0]) {
        struct buffer bytes = {0};
        struct error error;
        if (bundle_read(app, &bytes, &error) != ERROR_OK) {
            buffer_deinit(&bytes);
            luaL_error(L, "%s", error.text);
        }
        push_buffer(L, &bytes);
    } else {
        return;
    }
    self->options.bundle = check_slice(L, -1);
    lua_setiuservalue(L, 1, USER_BUNDLE);
}

static void read_trace(lua_State *L, struct simulation *self)
{
    lua_getfield(L, 2, "trace");
    if (lua_toboolean(L, -1)) {
        const char *path = lua_type(L, -1) == LUA_TSTRING ? lua_tostring(L, -1) : NULL;
        if (path && !(self->file = fopen(path, "w"))) luaL_error(L, "cannot write the trace to %s", path);
        self->options.trace = on_trace;
    }
    lua_pop(L, 1);
}

void simulation_read_options(lua_State *L, struct simulation *self)
{
    struct sim_options *options = &self->options;
    read_numbers(L, options);
    read_app(L, self);
    options->context = self;
    if (has_field(L, 2, "deployed")) options->deployed = on_deployed;
    self->faults = copy_numbers(L, 2, "faults", &options->trim.fault_count);
    self->asks = copy_numbers(L, 2, "asks", &options->trim.ask_count);
    options->trim.faults = self->faults;
    options->trim.asks = self->asks;
    read_workload(L, self);
    if (options->divergence && !sim_extension) luaL_error(L, "divergence is only for Moonclave's own specs");
    if (!options->workload && !sim_extension) luaL_error(L, "an app is missing: app = \"examples/kv\"");
    if (has_field(L, 2, "struck")) options->struck = on_struck;
    if (has_field(L, 2, "moment")) options->moment = on_moment;
    read_trace(L, self);
}
