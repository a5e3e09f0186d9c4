/*
 * Reads the options of a simulation from a Lua table, and calls the callbacks in that table on
 * behalf of the simulator.
 */
#include "tools/bindings/sim/simulation.h"

#include "replicated/request/import.h"
#include "replicated/vm/values.h"
#include "tools/bindings/common/machine.h"

static const char *const consistencies[] = {"linearizable", "lease", "stale", NULL};

/* ---- callbacks ---- */

/* Pushes the option of this name, and returns the Lua state for its arguments. Returns null if no
 * call may be made. */
static lua_State *begin_call(const struct simulation *self, const char *name)
{
    lua_State *L = self->L;
    if (!L || self->failed || !lua_checkstack(L, LUA_MINSTACK)) return NULL;
    lua_getiuservalue(L, 1, USER_OPTIONS);
    lua_getfield(L, -1, name);
    lua_remove(L, -2);
    if (!lua_isnil(L, -1)) return L;
    lua_pop(L, 1);
    return NULL;
}

/* Calls a function in protected mode. Returns false if it raises. A violation then ends the run,
 * and any other error is kept for the running method. */
static bool end_call(struct simulation *self, int arguments, int results)
{
    lua_State *L = self->L;
    if (lua_pcall(L, arguments, results, 0) == LUA_OK) return true;

    const int error = lua_gettop(L);
    self->failed = !lua_istable(L, error) || lua_getfield(L, error, "invariant") != LUA_TSTRING;
    const bool is_kept =
        self->failed || sim_violate(self->sim, lua_tostring(L, -1), field_text(L, error, "detail"));
    lua_settop(L, error);
    if (is_kept) lua_setiuservalue(L, 1, self->failed ? USER_FAILURE : USER_VIOLATION);
    lua_settop(L, error - 1);
    return false;
}

void simulation_check_ask(lua_State *L, int at, struct buffer *body, struct sim_ask *ask)
{
    static const char *const kinds[] = {"command", "query", NULL};
    lua_settop(L, at + 6);
    ask->kind = (enum request_kind)luaL_checkoption(L, at, NULL, kinds);
    ask->consistency = (enum consistency)luaL_checkoption(L, at + 3, "linearizable", consistencies);
    lua_Integer timeout = luaL_optinteger(L, at + 4, 0);
    luaL_argcheck(L, timeout >= 0 && timeout <= UINT32_MAX, at + 4, "milliseconds");
    ask->timeout_ms = (uint32_t)timeout;

    buffer_clear(body);
    if (slice_equal(check_slice(L, at + 1), slice_text(IMPORT_NAME))) {
        /* This stands for the RPC method state/import. The arguments are the packed writes. */
        buffer_append_slice(body, slice_text(IMPORT_HEAD));
        mp_write_string(body, check_slice(L, at + 2));
        ask->body = buffer_slice(body);
        return;
    }

    bool has_user = check_user(L, at + 5);
    const char *caller = luaL_optstring(L, at + 6, has_user ? NULL : "write.test");
    mp_write_array(body, 2u + has_user + (caller != NULL));
    mp_write_string(body, check_slice(L, at + 1));
    if (lua_isnil(L, at + 2))
        mp_write_map(body, 0);
    else
        value_encode(L, at + 2, body);
    if (has_user) value_encode(L, at + 5, body);
    if (caller != NULL) mp_write_text(body, caller);
    ask->body = buffer_slice(body);
}

/* The arguments are the simulation, a struct sim_ask to fill, and the results of `next`. Raises an
 * error if those results are invalid. */
static int read_next(lua_State *L)
{
    simulation_check_ask(L, 3, &((struct simulation *)lua_touserdata(L, 1))->ask,
                         lua_touserdata(L, 2));
    return 0;
}

static bool on_next(void *context, unsigned client, uint64_t random, struct sim_ask *ask)
{
    lua_State *L = begin_call(context, "next");
    if (!L) return false;
    int top = lua_gettop(L) - 1;
    lua_pushcfunction(L, read_next);
    lua_pushlightuserdata(L, context);
    lua_pushlightuserdata(L, ask);
    lua_rotate(L, top + 1, -1);
    push_u64(L, client);
    push_u64(L, random);
    bool asks = end_call(context, 2, 7) && lua_toboolean(L, -7) && end_call(context, 9, 0);
    lua_settop(L, top);
    return asks;
}

/* Sets the fields `user` and `caller` of an operation, as the app sees them in ctx. */
static void set_sender(lua_State *L, struct slice caller)
{
    struct slice name, role = caller_role(caller, &name), user = caller_user(caller);
    if (user.size > 0) set_data(L, "user", user);
    lua_createtable(L, 0, 2);
    set_slice(L, "role", role);
    set_slice(L, "name", name);
    lua_setfield(L, -2, "caller");
}

static void on_ended(void *context, const struct sim_operation *operation)
{
    /* indexed by enum sim_outcome */
    static const char *const outcomes[] = {"unknown", "ok", "failed", "unknown"};
    lua_State *L = begin_call(context, "ended");
    if (!L) return;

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
    if (mp_read_array(&reader, &two) && mp_read_string(&reader, &name) &&
        mp_skip(&reader, &arguments)) {
        set_slice(L, "name", name);
        set_data(L, "arguments", arguments);
        set_sender(L, mp_rest(&reader));
    }

    set_text(L, "outcome", outcomes[operation->outcome]);
    if (operation->reply.size > 0)
        set_data(L, operation->code == ERROR_OK ? "result" : "error", operation->reply);
    set_u64(L, "invoked_us", operation->invoked_us);
    set_u64(L, "returned_us", operation->returned_us);
    if ((query && operation->outcome == OUTCOME_ANSWERED) || operation->number == 0)
        set_u64(L, "time", operation->time_ms);
    if (operation->index > 0 || (query && operation->consistency != CONSISTENCY_STALE))
        set_u64(L, "index", operation->index);

    end_call(context, 1, 0);
}

static void on_applied(void *context, uint64_t number, uint64_t index, uint64_t time_ms)
{
    lua_State *L = begin_call(context, "applied");
    if (!L) return;
    push_u64(L, number);
    push_u64(L, index);
    push_u64(L, time_ms);
    end_call(context, 3, 0);
}

static void on_state(void *context, uint64_t index, struct slice state, struct slice health)
{
    lua_State *L = begin_call(context, "state");
    if (!L) return;
    push_u64(L, index);
    push_data(L, state);
    value_push_bytes(L, health);
    end_call(context, 3, 0);
}

static void on_timer_failed(void *context, struct slice command, struct slice reply)
{
    lua_State *L = begin_call(context, "timer_failed");
    if (!L) return;
    push_slice(L, command);
    push_data(L, reply);
    end_call(context, 2, 0);
}

static void on_changed(void *context, uint64_t index, struct slice changes, struct slice sql)
{
    lua_State *L = begin_call(context, "changed");
    if (!L) return;
    lua_pushvalue(L, 1);
    push_u64(L, index);
    push_slice(L, changes);
    push_slice(L, sql);
    end_call(context, 4, 0);
}

static void on_struck(void *context, uint64_t number, const char *kind, uint64_t at_us,
                      const char *what)
{
    lua_State *L = begin_call(context, "struck");
    if (!L) return;
    push_u64(L, number);
    push_text(L, kind);
    push_u64(L, at_us);
    push_text(L, what);
    end_call(context, 4, 0);
}

static void on_deployed(void *context, uint64_t at_us, uint64_t index)
{
    lua_State *L = begin_call(context, "deployed");
    if (!L) return;
    push_u64(L, at_us);
    push_u64(L, index);
    end_call(context, 2, 0);
}

static void on_policy(void *context, unsigned node, struct slice view, struct buffer *decision)
{
    lua_State *L = begin_call(context, "view");
    if (!L) return;
    push_u64(L, node);
    push_data(L, view);
    if (!end_call(context, 2, 1)) return;
    buffer_append_slice(decision, value_text(L, -1));
    lua_pop(L, 1);
}

static void on_moment(void *context, const struct sim_moment *moment)
{
    lua_State *L = begin_call(context, "moment");
    if (!L) return;
    int function = lua_gettop(L);
    push_moment(L, moment);
    end_call(context, lua_gettop(L) - function, 0);
}

uint64_t simulation_tell(struct simulation *self, unsigned node, const char *what, uint64_t number,
                         struct slice bytes, struct buffer *out)
{
    lua_State *L = begin_call(self, "front");
    if (!L) return 0;
    push_u64(L, node);
    push_text(L, what);
    push_u64(L, number);
    push_slice(L, bytes);
    if (!end_call(self, 4, 2)) return 0;
    if (out) buffer_append_slice(out, value_text(L, -2));
    number = (uint64_t)lua_tointeger(L, -1);
    lua_pop(L, 2);
    return number;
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

/* Copies a list of numbers from the options to a user value of the simulation. Returns null if
 * there is no list. */
static const uint32_t *copy_numbers(lua_State *L, const char *name, int user_value, size_t *count)
{
    if (lua_getfield(L, 2, name) != LUA_TTABLE) return NULL;
    *count = (size_t)luaL_len(L, -1);
    uint32_t *numbers = lua_newuserdatauv(L, *count * sizeof *numbers, 0);
    lua_setiuservalue(L, 1, user_value);
    for (size_t i = 0; i < *count; i++, lua_pop(L, 1)) {
        lua_geti(L, -1, (lua_Integer)i + 1);
        numbers[i] = (uint32_t)lua_tointeger(L, -1);
    }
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

static void read_plain_options(lua_State *L, struct sim_options *options)
{
#define AT(member) FIELD_PLAIN(struct sim_options, member)
    static const struct field fields[] = {
        {"seed", AT(seed)},
        {"nodes", AT(nodes)},
        {"clients", AT(clients)},
        {"duration_us", AT(safety_us)},
        {"state_bytes_max", AT(state_bytes_max)},
        {"start_ms", AT(start_ms)},
        {"steps", AT(steps_max)},
        {"frequent", AT(frequent)},
        {"late", AT(late)},
        {"slow_links", AT(slow_links)},
        {"manual", AT(manual)},
        {"statefulset", AT(statefulset)},
        {"kinds", AT(trim.kinds)},
        {"disabled", AT(trim.disabled)},
        {"only_faults", AT(trim.only_faults)},
        {"only_asks", AT(trim.only_asks)},
        {"bundle", AT(bundle)},
        {"config", AT(config)},
        {"next_bundle", AT(next)},
        {0},
    };
#undef AT

    check_fields(L, 2, fields, options);
    if (options->nodes > SIM_NODES_MAX)
        luaL_error(L, "nodes: 1 to %d, or nil to draw", SIM_NODES_MAX);
    if (options->clients > SIM_CLIENTS_MAX)
        luaL_error(L, "clients: 1 to %d, or nil to draw", SIM_CLIENTS_MAX);
}

/* The option `settings` maps names to numbers. */
static void read_changed_settings(lua_State *L, struct settings_change *change)
{
    struct error error;
    if (lua_getfield(L, 2, "settings") != LUA_TTABLE) return;
    for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1)) {
        const char *name = luaL_checkstring(L, -2), *text = luaL_tolstring(L, -1, NULL);
        if (settings_change_add(change, name, text, 0, &error) != ERROR_OK)
            luaL_error(L, "settings: %s", error.text);
        lua_pop(L, 1);
    }
}

static void read_trace(lua_State *L, struct simulation *self)
{
    const char *path = lua_getfield(L, 2, "trace") == LUA_TSTRING ? lua_tostring(L, -1) : NULL;
    if (path && !(self->file = fopen(path, "w")))
        luaL_error(L, "cannot write the trace to %s", path);
    if (lua_toboolean(L, -1)) self->options.trace = on_trace;
}

void simulation_read_options(lua_State *L, struct simulation *self)
{
    struct sim_options *options = &self->options;
    read_plain_options(L, options);
    read_changed_settings(L, &options->settings);
    options->context = self;
    if (has_field(L, 2, "deployed")) options->deployed = on_deployed;
    options->trim.faults = copy_numbers(L, "faults", USER_FAULTS, &options->trim.fault_count);
    options->trim.asks = copy_numbers(L, "asks", USER_ASKS, &options->trim.ask_count);
    read_workload(L, self);
    options->extension = simulation_extension;
    simulation_read_extra(L, options);
    options->timer_failed = on_timer_failed;
    if (has_field(L, 2, "changed")) options->changed = on_changed;
    if (has_field(L, 2, "struck")) options->struck = on_struck;
    if (has_field(L, 2, "moment")) options->moment = on_moment;
    if (options->manual && has_field(L, 2, "front")) options->front = &simulation_front;
    if (options->manual && has_field(L, 2, "view")) options->policy = on_policy;
    if (has_field(L, 2, "secret_file")) self->secret_file = field_text(L, 2, "secret_file");
    read_trace(L, self);
}
