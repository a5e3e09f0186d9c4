/*
 * moonclave.simcore: the simulator, for lua/moonclave/sim.lua and lua/moonclave/kit/sim/. Times are
 * virtual microseconds, and nodes count from 0.
 *
 *   run(options) -> result      Runs a simulation to its end.
 *   new(options) -> simulation  Makes one that the caller advances, and drives if it is `manual`.
 *   faults() -> names           The i-th name stands for bit i - 1 of the option `kinds`.
 *   disturbances() -> names     The same for the option `disabled`.
 *   moments() -> kinds, types   Describes what the option `moment` gets (sim/moments.c).
 *   pack(value) -> bytes; unpack(bytes) -> value
 *   watch_lines(on_load, on_line)  Reports the lines that apps run (replicated/vm/lines.h).
 *
 * The options are those of struct sim_options, under the names in sim/options.c. `bundle` has the
 * bytes of the app. If `trace` is true, the result has the lines of the trace. If it is a path,
 * they are written there at once, and so survive an assert. The options may have these functions,
 * whose errors `run` and `advance` raise. An error { invariant, detail } instead ends the run, and
 * becomes the result's `violation`.
 *
 *   next(client, random) -> nil, or kind, name, arguments, consistency, timeout_ms, user, caller
 *   state(index, state, health), changed(simulation, index, changes, sql)
 *   timer_failed(command, error)
 *   ended(operation), applied(number, index, time), deployed(time, index)
 *   struck(number, kind, time, what), moment(time, step, kind, ...)
 *   front(node, what, number, bytes) -> bytes, number
 *   view(node, view) -> the packed decision of the membership policy
 */
#include "tools/bindings/modules.h"
#include "tools/bindings/sim/simulation.h"
#include "replicated/rows/select.h"
#include "replicated/vm/cache.h"
#include "replicated/vm/lines.h"
#include "replicated/vm/values.h"
#include "tools/sim/extension.h"

/* ---- results ---- */

#define ROW(member) FIELD_ROW(struct sim_result, member)
static const struct field result_fields[] = {
    ROW(ok),         ROW(cut),         ROW(nodes),     ROW(steps),       ROW(events),
    ROW(virtual_us), ROW(election_us), ROW(safety_us), ROW(recovery_us), {0},
};
#undef ROW

#define X(name) {#name, FIELD_PLAIN(struct sim_coverage, name)},
static const struct field coverage_fields[] = {SIM_COVERAGE_TABLE(X){0}};
#undef X

static void push_result(lua_State *L, const struct sim_options *options,
                        const struct sim_result *result)
{
    lua_newtable(L);
    push_fields(L, result_fields, result);
    set_u64(L, "seed", options->seed);
    set_hex(L, "trace_hash", result->trace_hash);
    set_hex(L, "state_hash", result->state_hash);

    lua_newtable(L);
    push_fields(L, coverage_fields, &result->coverage);
    lua_setfield(L, -2, "coverage");
    simulation_push_extra(L, options);

    if (result->ok) return;
    if (lua_getiuservalue(L, 1, USER_VIOLATION) != LUA_TTABLE) {
        lua_pop(L, 1);
        lua_newtable(L);
        set_text(L, "invariant", result->invariant);
        set_text(L, "detail", result->detail);
    }
    set_u64(L, "time_us", result->violation_us);
    set_u64(L, "step", result->violation_step);
    if (result->violation_index > 0) set_u64(L, "index", result->violation_index);
    lua_setfield(L, -2, "violation");
}

/* ---- creating and running ---- */

static struct simulation *check_simulation(lua_State *L)
{
    struct simulation *self = luaL_checkudata(L, 1, SIMULATION);
    if (!self->sim) luaL_error(L, "the cluster is closed");
    return self;
}

/* Each call of the simulator that may run callbacks is enclosed by enter and leave. */
static struct simulation *enter(lua_State *L)
{
    struct simulation *self = check_simulation(L);
    if (self->L)
        luaL_error(L, "the simulation is running: this cannot be called from its own functions");
    self->L = L;
    return self;
}

static void leave(lua_State *L, struct simulation *self)
{
    self->L = NULL;
    if (!self->failed) return;
    lua_getiuservalue(L, 1, USER_FAILURE);
    lua_error(L);
}

static int simulation_new(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_settop(L, 1);
    struct simulation *self = new_object(L, SIMULATION, sizeof *self, USER_VALUES);
    lua_insert(L, 1);
    lua_pushvalue(L, 2);
    lua_setiuservalue(L, 1, USER_OPTIONS);
    simulation_read_options(L, self);
    self->L = L;
    self->sim = sim_new(&self->options);
    self->L = NULL;
    lua_settop(L, 1);
    return 1;
}

static void close_simulation(struct simulation *self, struct sim_result *result)
{
    if (self->sim) sim_finish(self->sim, result);
    self->sim = NULL;
    if (self->file) fclose(self->file);
    self->file = NULL;
    buffer_deinit(&self->ask);
}

/* advance(until) -> false if the run is over */
static int simulation_advance(lua_State *L)
{
    struct simulation *self = enter(L);
    bool on = sim_advance(self->sim, check_u64(L, 2));
    leave(L, self);
    return push_boolean(L, on);
}

/* finish() -> result */
static int simulation_finish(lua_State *L)
{
    struct simulation *self = enter(L);
    struct sim_result result;
    close_simulation(self, &result);
    leave(L, self);
    push_result(L, &self->options, &result);
    if (self->lines.size > 0) set_slice(L, "trace", buffer_slice(&self->lines));
    buffer_deinit(&self->lines);
    return 1;
}

/* No callbacks are made, because self->L is null. */
static int simulation_gc(lua_State *L)
{
    struct simulation *self = luaL_checkudata(L, 1, SIMULATION);
    close_simulation(self, NULL);
    buffer_deinit(&self->lines);
    return 0;
}

/* Advances in steps of virtual time, so that an error in a callback ends the run soon. */
static int run(lua_State *L)
{
    simulation_new(L);
    struct simulation *self = enter(L);
    while (!self->failed && sim_advance(self->sim, sim_now_us(self->sim) + 1000000)) {
    }
    leave(L, self);
    return simulation_finish(L);
}

/* select(changes, { sql }) -> rows, or nil and an error; see sim_select. A callback may call it. */
static int simulation_select(lua_State *L)
{
    struct select_outcome outcome;
    sim_select(check_simulation(L)->sim, check_slice(L, 2), push_encoded(L, 3), &outcome);
    push_buffer(L, &outcome.body);
    lua_pushnil(L);
    return push_data(L, check_slice(L, -2)) + (outcome.code != ERROR_OK);
}

/* ---- driving a manual simulation ---- */

static unsigned check_node(lua_State *L, const struct simulation *self, int at)
{
    lua_Integer node = luaL_checkinteger(L, at);
    luaL_argcheck(L, node >= 0 && node < (lua_Integer)sim_nodes(self->sim), at,
                  "there is no such node");
    return (unsigned)node;
}

static int simulation_now(lua_State *L)
{
    return push_u64(L, sim_now_us(check_simulation(L)->sim));
}

/* skip_idle(quiet, max): see sim_skip_idle */
static int simulation_skip_idle(lua_State *L)
{
    sim_skip_idle(check_simulation(L)->sim, check_u64(L, 2), check_u64(L, 3));
    return 0;
}

static int simulation_so_far(lua_State *L)
{
    struct simulation *self = check_simulation(L);
    push_result(L, &self->options, sim_so_far(self->sim));
    return 1;
}

/* violated() -> has an invariant failed? Cheaper than so_far. */
static int simulation_violated(lua_State *L)
{
    return push_boolean(L, !sim_so_far(check_simulation(L)->sim)->ok);
}

/* ask(node, kind, name, arguments, consistency, timeout_ms, user, caller) -> number, or nil if the
 * node is down */
static int simulation_ask(lua_State *L)
{
    struct simulation *self = enter(L);
    self->L = NULL; /* Submitting a request runs no callbacks, and may raise an error. */
    unsigned node = check_node(L, self, 2);
    struct sim_ask ask = {0};
    simulation_check_ask(L, 3, &self->ask, &ask);
    uint64_t number = sim_ask(self->sim, node, &ask);
    return number == 0 ? 0 : push_u64(L, number);
}

/* live(node, packed [name, arguments, user?, caller?], tag, wait_ms) -> whether the node took it */
static int simulation_live(lua_State *L)
{
    struct simulation *self = check_simulation(L);
    unsigned node = check_node(L, self, 2);
    buffer_clear(&self->ask);
    buffer_append_slice(&self->ask, check_slice(L, 3));
    live_body_end(&self->ask, check_slice(L, 4), check_u64(L, 5));
    enter(L);
    bool taken = sim_live(self->sim, node, buffer_slice(&self->ask));
    leave(L, self);
    return push_boolean(L, taken);
}

/* live_reply() -> nil, or {result} or {error} */
static int simulation_live_reply(lua_State *L)
{
    struct reply reply = sim_live_reply(check_simulation(L)->sim);
    if (reply.body.size == 0) return 0;
    lua_newtable(L);
    set_data(L, reply.code == ERROR_OK ? "result" : "error", reply.body);
    return 1;
}

/* send(node, connection, bytes) -> whether the node took the connection */
static int simulation_send_bytes(lua_State *L)
{
    struct simulation *self = check_simulation(L);
    return push_boolean(
        L, simulation_send(self->sim, check_node(L, self, 2), check_u64(L, 3), check_slice(L, 4)));
}

/* inject(name, node, amount): see SIM_INJECTION_TABLE */
static int simulation_inject(lua_State *L)
{
#define X(name) #name,
    static const char *const names[] = {SIM_INJECTION_TABLE(X) NULL};
#undef X
    struct simulation *self = check_simulation(L);
    enum sim_injection what = (enum sim_injection)luaL_checkoption(L, 2, NULL, names);
    unsigned node = check_node(L, self, 3);
    lua_Integer amount = what >= SIM_INJECT_cut ? check_node(L, self, 4) : luaL_optinteger(L, 4, 0);
    enter(L);
    sim_inject(self->sim, what, node, amount);
    leave(L, self);
    return 0;
}

/* admin(node, bundle, shortens_retention, keeps_data) -> whether the node is up; deploys the
 * bundle, or takes a snapshot if it is "" */
static int simulation_admin(lua_State *L)
{
    struct simulation *self = check_simulation(L);
    unsigned node = check_node(L, self, 2);
    return push_boolean(
        L, sim_admin(self->sim, node, check_slice(L, 3), lua_toboolean(L, 4), lua_toboolean(L, 5)));
}

/* operate(node, { action, arguments }) -> whether the node is up */
static int simulation_operate(lua_State *L)
{
    struct simulation *self = check_simulation(L);
    unsigned node = check_node(L, self, 2);
    return push_boolean(L, sim_operate(self->sim, node, push_encoded(L, 3)));
}

/* admin_done() -> nil, or a table: {result}, {error}, or empty if the node has died */
static int simulation_admin_done(lua_State *L)
{
    struct reply reply;
    if (!sim_admin_done(check_simulation(L)->sim, &reply)) return 0;
    lua_newtable(L);
    if (reply.body.size > 0) set_data(L, reply.code == ERROR_OK ? "result" : "error", reply.body);
    return 1;
}

/* join(node, labels): see sim_join */
static int simulation_join(lua_State *L)
{
    struct simulation *self = check_simulation(L);
    unsigned count = sim_nodes(self->sim);
    bool is_new = luaL_checkinteger(L, 2) == count && count < SIM_NODES_MAX;
    unsigned node = is_new ? count : check_node(L, self, 2);
    luaL_argcheck(L, is_new || !sim_up(self->sim, node), 2, "the node is up");
    sim_join(self->sim, node, push_encoded(L, 3));
    return 0;
}

/* join_error(node) -> nothing; or nil, code and text */
static int simulation_join_error(lua_State *L)
{
    struct simulation *self = check_simulation(L);
    const struct error *error = sim_join_error(self->sim, check_node(L, self, 2));
    return error ? push_failure(L, error) : 0;
}

/* decide(node, view) -> the policy's log, and its packed decision or nil, code and text */
static int simulation_decide(lua_State *L)
{
    struct simulation *self = check_simulation(L);
    unsigned node = check_node(L, self, 2);
    struct slice view = push_encoded(L, 3);
    struct buffer decision = {0}, log = {0};
    struct error error;
    enum error_code code = sim_policy_decide(self->sim, node, view, &decision, &log, &error);
    push_buffer(L, &log);
    return 1 + (code == ERROR_OK ? push_buffer(L, &decision) : push_failure(L, &error));
}

static int simulation_up(lua_State *L)
{
    struct simulation *self = check_simulation(L);
    return push_boolean(L, sim_up(self->sim, check_node(L, self, 2)));
}

/* leader() -> node, or nil */
static int simulation_leader(lua_State *L)
{
    int leader = sim_leader(check_simulation(L)->sim);
    return leader < 0 ? 0 : push_u64(L, (uint64_t)leader);
}

static int simulation_settled(lua_State *L)
{
    return push_boolean(L, sim_settled(check_simulation(L)->sim));
}

/* status(node, with_app) -> value, or nil: the node is down */
static int simulation_status(lua_State *L)
{
    struct simulation *self = check_simulation(L);
    struct buffer out = {0};
    if (!sim_status(self->sim, check_node(L, self, 2), lua_toboolean(L, 3), &out)) return 0;
    push_buffer(L, &out);
    return value_push_bytes(L, check_slice(L, -1));
}

/* state(node) -> value, or nil: the node is down */
static int simulation_state(lua_State *L)
{
    struct simulation *self = check_simulation(L);
    struct buffer out = {0};
    if (!sim_state(self->sim, check_node(L, self, 2), &out)) return 0;
    push_buffer(L, &out);
    return push_data(L, check_slice(L, -1));
}

/* ---- names and values ---- */

static int faults(lua_State *L)
{
    lua_newtable(L);
    for (const struct sim_fault_kind *kind = simulation_extension->faults; kind->name; kind++) {
        lua_pushstring(L, kind->name);
        append_item(L);
    }
    return 1;
}

static int disturbances(lua_State *L)
{
    lua_newtable(L);
    for (unsigned i = 0; i < SIM_DISTURBANCES; i++) {
        lua_pushstring(L, sim_disturbance_name(i));
        append_item(L);
    }
    return 1;
}

static int pack(lua_State *L)
{
    lua_settop(L, 1);
    push_encoded(L, 1);
    return 1;
}

static int unpack(lua_State *L)
{
    return push_data(L, check_slice(L, 1));
}

int luaopen_moonclave_simcore(struct lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"advance", simulation_advance},
        {"finish", simulation_finish},
        {"select", simulation_select},
        {"now", simulation_now},
        {"skip_idle", simulation_skip_idle},
        {"so_far", simulation_so_far},
        {"violated", simulation_violated},
        {"ask", simulation_ask},
        {"admin", simulation_admin},
        {"admin_done", simulation_admin_done},
        {"operate", simulation_operate},
        {"join", simulation_join},
        {"join_error", simulation_join_error},
        {"decide", simulation_decide},
        {"inject", simulation_inject},
        {"up", simulation_up},
        {"leader", simulation_leader},
        {"settled", simulation_settled},
        {"status", simulation_status},
        {"state", simulation_state},
        {"live", simulation_live},
        {"live_reply", simulation_live_reply},
        {"send", simulation_send_bytes},
        {"__gc", simulation_gc},
        {NULL, NULL},
    };

    static const luaL_Reg functions[] = {
        {"run", run},
        {"new", simulation_new},
        {"faults", faults},
        {"disturbances", disturbances},
        {"pack", pack},
        {"unpack", unpack},
        {"moments", push_moment_names},
        {"watch_lines", lines_watch},
        {NULL, NULL},
    };

    define_type(L, SIMULATION, methods);
    cache_open(L);
    luaL_newlib(L, functions);
    value_add_constructors(L);
    return 1;
}
