/*
 * moonclave.simcore: the simulator, for lua/moonclave/sim.lua and lua/moonclave/sim/. Times are virtual microseconds,
 * nodes count from 0.
 *
 *   run(options) -> result table, at the end of the run
 *   new(options) -> box, to be advanced and, if `manual`, driven by hand
 *   states() -> the cells of the tables of states: name -> can today's code reach it?
 *   faults(), calms() -> lists of names: name i is bit i - 1 of the options kinds and calm
 *   moments() -> what `moment` gets: list of { name, format } by kind, and the names of the messages' types
 *   pack(value) -> bytes; unpack(bytes) -> value; json(value) -> text
 *
 * options: seed, nodes, clients, duration_us, steps, outcome_only, poison, copies, late, deploys, disk, manual;
 * app (a path), bundle (bytes); next_bundle (bytes, deployed at some moment, when deployed(time, what) is called);
 * kinds, calm (bits), faults, asks (ascending lists): what is left out, or with only_faults, only_asks what is kept;
 * trace (true: result.trace has the lines; a path: they are written there at once, and stay if an assert ends the run);
 * moment(time, step, kind, ...) gets what happens (sim/moments.c); struck(number, kind, time, what). A workload:
 *   next(client, random) -> nil, or kind, name, arguments, consistency, timeout_ms
 *   ended(operation), applied(number, index), state(index, state) -> true or false, why; state_every
 * If one of these functions raises an error, run and advance raise it.
 */
#include "base/memory.h"
#include "bindings/modules.h"
#include "bindings/sim/simulation.h"
#include "protocol/http/json.h"
#include "script/values.h"

#include <string.h>

/* ---- results ---- */

#define ROW(member) \
    { \
#member, FIELD_PLAIN(struct sim_result, member) \
    }
static const struct field result_fields[] = {
    ROW(ok),         ROW(cut),         ROW(nodes),     ROW(steps),       ROW(events),
    ROW(virtual_us), ROW(election_us), ROW(safety_us), ROW(recovery_us), {0},
};
#undef ROW

#define X(name) {#name, FIELD_PLAIN(struct sim_coverage, name)},
static const struct field coverage_fields[] = {SIM_COVERAGE_TABLE(X){0}};
#undef X

static void push_result(lua_State *L, uint64_t seed, const struct sim_result *result)
{
    char name[96];
    bool expected;
    lua_newtable(L);
    push_fields(L, result_fields, result);
    set_u64(L, "seed", seed);
    set_hex(L, "trace_hash", result->trace_hash);
    set_hex(L, "state_hash", result->state_hash);
    lua_newtable(L);
    push_fields(L, coverage_fields, &result->coverage);
    lua_setfield(L, -2, "coverage");
    lua_newtable(L);
    for (unsigned cell = 0; sim_cell_name(cell, name, sizeof name, &expected); cell++)
        set_u64(L, name, result->coverage.cells[cell]);
    lua_setfield(L, -2, "states");
    if (result->ok) return;
    lua_newtable(L);
    set_text(L, "invariant", result->invariant);
    set_text(L, "detail", result->detail);
    set_u64(L, "time_us", result->violation_us);
    set_u64(L, "step", result->violation_step);
    lua_setfield(L, -2, "violation");
}

/* ---- a box's life ---- */

static struct box *to_box(lua_State *L)
{
    struct box *box = luaL_checkudata(L, 1, SIM_BOX);
    if (!box->sim) luaL_error(L, "the cluster is closed");
    return box;
}

/* box_enter and box_leave enclose each call of the simulator that may call functions of the options. */
static struct box *box_enter(lua_State *L)
{
    struct box *box = to_box(L);
    if (box->L) luaL_error(L, "the simulation is running: this cannot be called from its own functions");
    box->L = L;
    return box;
}

static void box_leave(lua_State *L, struct box *box)
{
    box->L = NULL;
    if (!box->failed) return;
    lua_getiuservalue(L, 1, BOX_FAILURE);
    lua_error(L);
}

static int box_new(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_settop(L, 1);
    struct box *box = lua_newuserdatauv(L, sizeof *box, BOX_VALUES);
    memset(box, 0, sizeof *box);
    luaL_setmetatable(L, SIM_BOX);
    lua_insert(L, 1);
    lua_pushvalue(L, 2);
    lua_setiuservalue(L, 1, BOX_OPTIONS);
    box_read_options(L, box);
    box->L = L;
    box->sim = sim_new(&box->options);
    box->L = NULL;
    lua_settop(L, 1);
    return 1;
}

static void box_close(struct box *box, struct sim_result *result)
{
    if (box->sim) sim_finish(box->sim, result);
    box->sim = NULL;
    if (box->file) fclose(box->file);
    box->file = NULL;
    memory_free(box->faults);
    memory_free(box->asks);
    box->faults = box->asks = NULL;
    buffer_deinit(&box->ask);
}

/* advance(until) -> boolean; false: the run is over */
static int box_advance(lua_State *L)
{
    struct box *box = box_enter(L);
    bool on = sim_advance(box->sim, (uint64_t)luaL_checkinteger(L, 2));
    box_leave(L, box);
    lua_pushboolean(L, on);
    return 1;
}

/* finish() -> result */
static int box_finish(lua_State *L)
{
    struct box *box = box_enter(L);
    struct sim_result result;
    box_close(box, &result);
    box_leave(L, box);
    push_result(L, box->options.seed, &result);
    if (box->lines.size > 0) set_slice(L, "trace", buffer_slice(&box->lines));
    buffer_deinit(&box->lines);
    return 1;
}

/* Without callbacks: box->L is null. */
static int box_gc(lua_State *L)
{
    struct box *box = luaL_checkudata(L, 1, SIM_BOX);
    box_close(box, NULL);
    buffer_deinit(&box->lines);
    return 0;
}

/* In steps of virtual time, so that an error in a callback ends the run soon. */
static int run(lua_State *L)
{
    box_new(L);
    struct box *box = box_enter(L);
    while (!box->failed && sim_advance(box->sim, sim_now_us(box->sim) + 1000000)) {
    }
    box_leave(L, box);
    return box_finish(L);
}

/* ---- by hand ---- */

static unsigned check_node(lua_State *L, const struct box *box, int at)
{
    lua_Integer node = luaL_checkinteger(L, at);
    luaL_argcheck(L, node >= 0 && node < (lua_Integer)sim_nodes(box->sim), at, "there is no such node");
    return (unsigned)node;
}

static int box_now(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)sim_now_us(to_box(L)->sim));
    return 1;
}

static int box_nodes(lua_State *L)
{
    lua_pushinteger(L, sim_nodes(to_box(L)->sim));
    return 1;
}

static int box_so_far(lua_State *L)
{
    struct box *box = to_box(L);
    push_result(L, box->options.seed, sim_so_far(box->sim));
    return 1;
}

/* violated() -> has an invariant failed? Cheaper than so_far. */
static int box_violated(lua_State *L)
{
    lua_pushboolean(L, !sim_so_far(to_box(L)->sim)->ok);
    return 1;
}

/* The number of a request, snapshot or deploy; nil: the node is down. */
static int push_asked(lua_State *L, uint64_t number)
{
    lua_pushinteger(L, (lua_Integer)number);
    return number != 0;
}

/* ask(node, kind, name, arguments, consistency, timeout_ms) -> number */
static int box_ask(lua_State *L)
{
    struct box *box = box_enter(L);
    box->L = NULL; /* asking calls no functions, and may raise an error */
    unsigned node = check_node(L, box, 2);
    struct sim_ask ask = {0};
    box_check_ask(L, 3, &box->ask, &ask);
    return push_asked(L, sim_ask(box->sim, node, &ask));
}

/* live(node, packed [name, arguments], tag, wait_ms) -> whether the node took it */
static int box_live(lua_State *L)
{
    struct box *box = to_box(L);
    unsigned node = check_node(L, box, 2);
    buffer_clear(&box->ask);
    buffer_append_slice(&box->ask, check_slice(L, 3));
    live_body_end(&box->ask, check_slice(L, 4), (uint64_t)luaL_checkinteger(L, 5));
    box_enter(L);
    bool taken = sim_live(box->sim, node, buffer_slice(&box->ask));
    box_leave(L, box);
    lua_pushboolean(L, taken);
    return 1;
}

/* live_reply() -> nil, or {result} or {error} */
static int box_live_reply(lua_State *L)
{
    struct reply reply = sim_live_reply(to_box(L)->sim);
    if (reply.body.size == 0) return 0;
    lua_newtable(L);
    set_value(L, reply.code == ERROR_OK ? "result" : "error", reply.body);
    return 1;
}

/* inject(name, node, amount): see SIM_INJECTION_TABLE */
static int box_inject(lua_State *L)
{
#define X(name) #name,
    static const char *const names[] = {SIM_INJECTION_TABLE(X) NULL};
#undef X
    struct box *box = to_box(L);
    enum sim_injection what = (enum sim_injection)luaL_checkoption(L, 2, NULL, names);
    unsigned node = check_node(L, box, 3);
    lua_Integer amount = what >= SIM_INJECT_cut ? check_node(L, box, 4) : luaL_optinteger(L, 4, 0);
    box_enter(L);
    sim_inject(box->sim, what, node, amount);
    box_leave(L, box);
    return 0;
}

/* admin(node, bundle) -> number; deploys the bundle, or takes a snapshot if it is "" */
static int box_admin(lua_State *L)
{
    struct box *box = to_box(L);
    return push_asked(L, sim_admin(box->sim, check_node(L, box, 2), check_slice(L, 3)));
}

/* admin_done(number) -> nil, or a table: {result}, {error}, or empty if the node has died */
static int box_admin_done(lua_State *L)
{
    struct reply reply;
    if (!sim_admin_done(to_box(L)->sim, (uint64_t)luaL_checkinteger(L, 2), &reply)) return 0;
    lua_newtable(L);
    if (reply.body.size > 0) set_value(L, reply.code == ERROR_OK ? "result" : "error", reply.body);
    return 1;
}

static int box_up(lua_State *L)
{
    struct box *box = to_box(L);
    lua_pushboolean(L, sim_up(box->sim, check_node(L, box, 2)));
    return 1;
}

/* leader() -> node, or nil */
static int box_leader(lua_State *L)
{
    int leader = sim_leader(to_box(L)->sim);
    if (leader < 0) return 0;
    lua_pushinteger(L, leader);
    return 1;
}

static int box_settled(lua_State *L)
{
    lua_pushboolean(L, sim_settled(to_box(L)->sim));
    return 1;
}

/* status(node) -> value, or nil: the node is down */
static int box_status(lua_State *L)
{
    struct box *box = to_box(L);
    struct buffer out = {0};
    if (!sim_status(box->sim, check_node(L, box, 2), &out)) return 0;
    push_buffer(L, &out);
    struct mp_reader reader = mp_reader_of(check_slice(L, -1));
    return value_push(L, &reader);
}

/* state(node) -> value, or nil: the node is down */
static int box_state_of(lua_State *L)
{
    struct box *box = to_box(L);
    struct buffer out = {0};
    if (!sim_state(box->sim, check_node(L, box, 2), &out)) return 0;
    push_buffer(L, &out);
    struct mp_reader reader = mp_reader_of(check_slice(L, -1));
    return value_push_data(L, &reader);
}

/* ---- names and values ---- */

static int states(lua_State *L)
{
    char name[96];
    bool expected;
    lua_newtable(L);
    for (unsigned cell = 0; sim_cell_name(cell, name, sizeof name, &expected); cell++) set_boolean(L, name, expected);
    return 1;
}

static int push_names(lua_State *L, const char *(*name_of)(unsigned i))
{
    const char *name;
    lua_newtable(L);
    for (unsigned i = 0; (name = name_of(i)) != NULL; i++) {
        lua_pushstring(L, name);
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
    return 1;
}

static int faults(lua_State *L)
{
    return push_names(L, sim_fault_name);
}

static int calms(lua_State *L)
{
    return push_names(L, sim_calm_name);
}

static int pack(lua_State *L)
{
    struct buffer out = {0};
    lua_settop(L, 1);
    value_encode(L, 1, &out);
    return push_buffer(L, &out);
}

static int unpack(lua_State *L)
{
    struct mp_reader reader = mp_reader_of(check_slice(L, 1));
    if (!value_push_data(L, &reader)) return luaL_error(L, "these bytes are not a value");
    return 1;
}

static int json(lua_State *L)
{
    struct buffer value = {0}, text = {0};
    struct error error;
    lua_settop(L, 1);
    value_encode(L, 1, &value);
    enum error_code code = json_from_value(buffer_slice(&value), &text, &error);
    buffer_deinit(&value);
    if (code != ERROR_OK) return luaL_error(L, "%s", error.text);
    return push_buffer(L, &text);
}

int luaopen_moonclave_simcore(struct lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"advance", box_advance},
        {"finish", box_finish},
        {"now", box_now},
        {"nodes", box_nodes},
        {"so_far", box_so_far},
        {"violated", box_violated},
        {"ask", box_ask},
        {"admin", box_admin},
        {"admin_done", box_admin_done},
        {"inject", box_inject},
        {"up", box_up},
        {"leader", box_leader},
        {"settled", box_settled},
        {"status", box_status},
        {"state", box_state_of},
        {"live", box_live},
        {"live_reply", box_live_reply},
        {"__gc", box_gc},
        {NULL, NULL},
    };
    static const luaL_Reg functions[] = {
        {"run", run},       {"new", box_new}, {"states", states},
        {"faults", faults}, {"calms", calms}, {"pack", pack},
        {"unpack", unpack}, {"json", json},   {"moments", push_moment_names},
        {NULL, NULL},
    };
    define_type(L, SIM_BOX, methods);

    luaL_newlib(L, functions);
    value_push_object_function(L);
    lua_setfield(L, -2, "object");
    value_push_null(L);
    lua_setfield(L, -2, "null");
    return 1;
}
