/*
 * The exhaustive search (explore/explore.h), for spec/search/explore/explorer.lua. The module has
 * one cluster of live cores, which is played move by move. A search begins at its present state.
 */
#include "native/explore/explore.h"

#include <inttypes.h>
#include <lauxlib.h>

static const struct {
    const char *budget, *text;
} inputs[] = {
#define X(kind, budget, text) {budget, text},
    INPUT_TABLE(X)
#undef X
};

static struct cluster cluster;
static struct server live[SERVERS_MAX];
static struct buffer network; /* the ids of the messages that were sent since the last exchange */

/* ---- moves as text ---- */

static void describe_message(const struct raft_message *message, struct buffer *out)
{
    buffer_append_format(out, " %s from %s:", raft_message_name(message->type), message->from.text);
    for (const struct field *field = raft_message_fields(message->type); field->name; field++) {
        if (field->kind > FIELD_BOOLEAN || field_get(field, message) == 0 ||
            strcmp(field->name, "checksum") == 0)
            continue;
        buffer_append_format(out, " %s", field->name);
        if (field->kind == FIELD_NUMBER)
            buffer_append_format(out, "=%" PRIu64, field_get(field, message));
    }
    if (message->type == RAFT_APPEND && message->append.entry_count > 0)
        buffer_append_format(out, " entries=%zu", message->append.entry_count);
    if (message->type == RAFT_INSTALL_SNAPSHOT)
        buffer_append_format(out, " index=%" PRIu64 " bytes=%zu",
                             message->install_snapshot.meta.index,
                             message->install_snapshot.chunk.bytes.size);
}

static void push_text(lua_State *L, struct buffer *text)
{
    lua_pushlstring(L, (const char *)text->data, text->size);
    buffer_deinit(text);
}

static void push_move(lua_State *L, struct move move)
{
    struct buffer text = {0};
    const struct raft_id id = id_of_server(move.server), peer = id_of_server(move.argument);
    const bool is_for_all = scenario.leases && move.kind == INPUT_PAUSE;
    buffer_append_format(&text, "%s %s", is_for_all ? "every server" : id.text,
                         inputs[move.kind].text);
    switch (move.kind) {
    case INPUT_RECEIVE: describe_message(value_of(move.argument), &text); break;
    case INPUT_CHANGE: buffer_append_format(&text, " %s", scenario.changes[move.argument]); break;
    case INPUT_LOSE: buffer_append_format(&text, " %u", move.argument); break;
    case INPUT_DAMAGE: buffer_append_text(&text, move.argument ? ", of unknown size" : ""); break;
    case INPUT_TRANSFER:
    case INPUT_REACHED:
    case INPUT_UNREACHABLE:
    case INPUT_ARRIVING:
        buffer_append_format(&text, " %s", raft_id_none(&peer) ? "any voter" : peer.text);
    }
    push_text(L, &text);
}

/* Pushes the text of a violation, or nil. */
static int push_problem(lua_State *L, uint32_t problem)
{
    lua_pushstring(L, value_of(problem));
    return 1;
}

/* ---- the scenario at index 1 ---- */

/* Also adds the name to the set at index 2. */
static unsigned read_number(lua_State *L, const char *name, lua_Integer max)
{
    const bool is_boolean = lua_getfield(L, 1, name) == LUA_TBOOLEAN;
    const lua_Integer value = is_boolean ? lua_toboolean(L, -1) : luaL_optinteger(L, -1, 0);
    if (value < 0 || value > max) luaL_error(L, "%s must be from 0 to %I", name, max);
    lua_pop(L, 1);
    lua_pushboolean(L, true);
    lua_setfield(L, 2, name);
    return (unsigned)value;
}

static const char *pop_members(lua_State *L)
{
    const char *members = luaL_checkstring(L, -1);
    if (strlen(members) != scenario.server_count || strspn(members, "VLM-") != strlen(members) ||
        strlen(members) > SERVERS_MAX)
        luaL_error(L, "'%s' must have V, L, M or - for each of at most %d servers", members,
                   SERVERS_MAX);
    members = value_of(intern(members, strlen(members) + 1));
    lua_pop(L, 1);
    return members;
}

/* open(scenario): replaces the cluster by a new one. Returns the set of the names of all bounds. */
static int open_cluster(lua_State *L)
{
    for (unsigned n = 0; n < SERVERS_MAX; n++) {
        if (live[n].core) raft_free(live[n].core);
        live[n].core = NULL;
    }
    buffer_deinit(&network);
    cluster_cache_free();
    values_free();
    lua_settop(L, 1);
    lua_newtable(L);
    scenario = (struct scenario){
        .terms = read_number(L, "terms", LOG_MAX / 2),
        .messages = read_number(L, "messages", NETWORK_MAX),
        .writes = read_number(L, "writes", QUEUE_MAX / 2),
        .rounds = read_number(L, "rounds", RAFT_ROUNDS_KEPT),
        .offers = read_number(L, "offers", UINT8_MAX),
        .passive = read_number(L, "passive", SERVERS_MAX),
        .batches = read_number(L, "batches", 1),
        .leases = read_number(L, "leases", 1),
        .pauses = read_number(L, "pauses", 1),
        .rollbacks = read_number(L, "rollbacks", 1),
    };
    for (unsigned kind = 0; kind < INPUT_BUDGETS; kind++)
        scenario.budgets[kind] = read_number(L, inputs[kind].budget, BUDGET_MAX);
    lua_getfield(L, 1, "members");
    scenario.server_count = (unsigned)lua_rawlen(L, -1);
    scenario.members = pop_members(L);
    lua_getfield(L, 1, "configurations");
    luaL_argcheck(L, lua_rawlen(L, -1) <= CHANGES_MAX, 1, "too many configurations");
    while (scenario.change_count < lua_rawlen(L, -1)) {
        lua_rawgeti(L, -1, scenario.change_count + 1);
        scenario.changes[scenario.change_count++] = pop_members(L);
    }
    cluster_init(&cluster, live);
    lua_settop(L, 2);
    return 1;
}

/* ---- playing ---- */

static void add_move(lua_State *L, struct move move)
{
    push_move(L, move);
    lua_pushlstring(L, (const char *)&move, sizeof move);
    lua_rawset(L, -3);
}

/* moves(): returns the possible moves by their texts, whatever the scenario's bounds. */
static int list_moves(lua_State *L)
{
    struct move moves[MOVES_MAX];
    lua_newtable(L);
    for (size_t i = 0, count = cluster_moves(&cluster, UINT32_MAX, moves); i < count; i++)
        add_move(L, moves[i]);
    for (size_t i = 0; i < network.size / sizeof(uint32_t); i++)
        add_move(L, cluster_delivery(((const uint32_t *)network.data)[i]));
    return 1;
}

/* play(move): makes one of those moves. Returns a violation or nil, and whether the move was
 * rejected. */
static int play(lua_State *L)
{
    struct move move;
    luaL_argcheck(L, lua_rawlen(L, 1) == sizeof move, 1, "not a move");
    memcpy(&move, luaL_checkstring(L, 1), sizeof move);
    const struct outcome outcome = cluster_step(&cluster, live, move);
    buffer_append_slice(&network, values[outcome.sent]);
    push_problem(L, outcome.problem);
    lua_pushboolean(L, outcome.server == 0 && outcome.problem == 0);
    return 2;
}

/* exchange(servers): see recovery_exchange. Messages to other servers are lost. */
static int exchange(lua_State *L)
{
    push_problem(L, recovery_exchange(&cluster, live, buffer_slice(&network),
                                      (uint32_t)luaL_checkinteger(L, 1)));
    buffer_clear(&network);
    return 1;
}

/* recover(): see recovery_check. */
static int recover(lua_State *L)
{
    return push_problem(L, recovery_check(&cluster, live));
}

/* describe(n): returns the role, the term, the terms of the log and the commit index of a server.
 */
static int describe(lua_State *L)
{
    const lua_Integer n = luaL_checkinteger(L, 1);
    luaL_argcheck(L, n >= 1 && n <= scenario.server_count, 1, "no such server");
    const struct summary *server = summary_of(&cluster, (unsigned)n - 1);
    struct buffer text = {0};
    buffer_append_format(&text, "%s in term %u, log [", raft_role_name(server->role), server->term);
    for (raft_index index = 1; index <= log_last(server->log)->index; index++)
        buffer_append_format(&text, "%s%" PRIu64, index > 1 ? " " : "",
                             log_last(log_prefix(server->log, index))->term);
    buffer_append_format(&text, "], commit %" PRIu64, log_last(server->committed)->index);
    push_text(L, &text);
    return 1;
}

/* ---- searching ---- */

static void set_number(lua_State *L, const char *name, uint64_t value)
{
    lua_pushinteger(L, (lua_Integer)value);
    lua_setfield(L, -2, name);
}

static void push_schedule(lua_State *L, uint32_t schedule)
{
    const struct move *moves = value_of(schedule);
    const size_t count = values[schedule].size / sizeof *moves;
    lua_newtable(L);
    for (size_t i = 0; i < count; i++) {
        push_move(L, moves[i]);
        lua_rawseti(L, -2, (lua_Integer)(count - i));
    }
}

/* search(states_max): returns the fields of struct search_result, with each schedule as a list of
 * texts. `unused` names a budget whose input never had an effect. */
static int run_search(lua_State *L)
{
    const lua_Integer states_max = luaL_checkinteger(L, 1);
    luaL_argcheck(L, states_max > 1 && states_max <= INT32_MAX, 1, "out of range");
    const struct search_result result = search(&cluster, (uint64_t)states_max);
    lua_newtable(L);
    set_number(L, "states", result.states);
    set_number(L, "depth", result.depth);
    set_number(L, "recoveries", result.recoveries);
    lua_pushboolean(L, result.is_complete);
    lua_setfield(L, -2, "is_complete");
    push_problem(L, result.problem);
    lua_setfield(L, -2, "problem");
    for (unsigned kind = 0; kind < INPUT_BUDGETS; kind++) {
        if (scenario.budgets[kind] == 0 || result.kinds >> kind & 1) continue;
        lua_pushstring(L, inputs[kind].budget);
        lua_setfield(L, -2, "unused");
    }
    lua_newtable(L);
    for (int i = 0; i < SCHEDULES; i++) {
        push_schedule(L, result.schedules[i]);
        lua_rawseti(L, -2, i + 1);
    }
    lua_setfield(L, -2, "schedules");
    return 1;
}

__attribute__((visibility("default"))) int luaopen_native_explore(lua_State *L);
int luaopen_native_explore(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"open", open_cluster}, {"moves", list_moves}, {"play", play},
        {"exchange", exchange}, {"recover", recover},  {"describe", describe},
        {"search", run_search}, {NULL, NULL},
    };
    luaL_newlib(L, functions);
    return 1;
}
