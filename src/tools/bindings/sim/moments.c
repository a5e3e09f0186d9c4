/*
 * The moments of a simulated run (tools/sim/moment.h) as values for
 * lua/moonclave/kit/sim/record.lua.
 */
#include "tools/bindings/sim/simulation.h"
#include "raft/types/types.h"

#define MOMENT_VALUES_MAX 40 /* This is more than any moment has. */

/* The letters name the values that each kind has: n is the node, p the peer, # the number, a b c
 * the values, h half of the hash in the first value, u until_us, t the text, and y the msgpack
 * body. The functions below push M, a message; S, the changes of a state; R, a request; and C, the
 * cut connections. */
static const char *const moment_formats[MOMENT_KINDS] = {
    [MOMENT_start] = "n#ab",    [MOMENT_stop] = "n#",       [MOMENT_stopped] = "n#",
    [MOMENT_crash] = "n#t",     [MOMENT_fatal] = "n#t",     [MOMENT_kept] = "nab",
    [MOMENT_role] = "n#ap",     [MOMENT_state] = "nS",      [MOMENT_send] = "np#M",
    [MOMENT_receive] = "np#",   [MOMENT_duplicate] = "np#", [MOMENT_lost] = "np#t",
    [MOMENT_hello] = "npt",     [MOMENT_hangup] = "np",     [MOMENT_persist] = "n#abc",
    [MOMENT_bootstrap] = "n",   [MOMENT_written] = "n#at",  [MOMENT_reported] = "n#at",
    [MOMENT_apply] = "n#hy",    [MOMENT_ask] = "n#Ry",      [MOMENT_reply] = "n#ty",
    [MOMENT_settle] = "n#R",    [MOMENT_fault] = "t",       [MOMENT_cut] = "uC",
    [MOMENT_impaired] = "nuta", [MOMENT_recovered] = "nt",  [MOMENT_phase] = "ta",
    [MOMENT_log] = "nat",       [MOMENT_violation] = "nt",  [MOMENT_snapshot] = "n#t",
    [MOMENT_compacted] = "n#",  [MOMENT_restored] = "n#h",
};

/* The fields of each type of message, besides the term. */
#define ROW(member) FIELD_ROW(struct raft_message, member)
static const struct field moment_messages[][8] = {
    [RAFT_REQUEST_VOTE] = {ROW(request_vote.pre), ROW(request_vote.last_index),
                           ROW(request_vote.last_term)},
    [RAFT_VOTE] = {ROW(vote.pre), ROW(vote.granted)},
    [RAFT_APPEND] = {ROW(append.prev_index), ROW(append.prev_term), ROW(append.entry_count),
                     ROW(append.commit), ROW(append.round)},
    [RAFT_APPEND_RESULT] = {ROW(append_result.success), ROW(append_result.prev_index),
                            ROW(append_result.match), ROW(append_result.last_index),
                            ROW(append_result.conflict_index), ROW(append_result.conflict_term),
                            ROW(append_result.round)},
    [RAFT_INSTALL_SNAPSHOT] = {ROW(install_snapshot.meta.index), ROW(install_snapshot.meta.size),
                               ROW(install_snapshot.attempt), ROW(install_snapshot.offset),
                               ROW(install_snapshot.chunk.bytes.size)},
    [RAFT_SNAPSHOT_RESULT] = {ROW(snapshot_result.index), ROW(snapshot_result.status),
                              ROW(snapshot_result.attempt), ROW(snapshot_result.offset),
                              ROW(snapshot_result.match)},
};
#undef ROW

#define ROW(member) FIELD_ROW(struct sim_node_state, member)
static const struct field moment_states[] = {
    ROW(up),        ROW(role),       ROW(term), ROW(vote),    ROW(leader),
    ROW(commit),    ROW(applied),    ROW(last), ROW(durable), ROW(disk_term),
    ROW(disk_last), ROW(disk_queue), {0},
};
#undef ROW

/* A number that is too large for a double becomes a JSON string. */
static void push_number(lua_State *L, uint64_t value)
{
    char text[24];
    if (value >> 53 == 0) {
        lua_pushinteger(L, (lua_Integer)value);
        return;
    }
    snprintf(text, sizeof text, "\"%" PRIu64 "\"", value);
    lua_pushstring(L, text);
}

static void push_half_hash(lua_State *L, uint64_t hash)
{
    char text[16];
    snprintf(text, sizeof text, "\"%08x\"", (unsigned)(hash >> 32));
    lua_pushstring(L, text);
}

/* Pushes a Raft message's type, term and fields. For any other packet, pushes 0 and the packet's
 * name. */
static void push_message(lua_State *L, const struct sim_moment *moment)
{
    const struct raft_message *message = moment->message;
    push_number(L, message ? (uint64_t)message->type : 0);
    if (!message) {
        lua_pushstring(L, moment->text);
        return;
    }
    push_number(L, message->term);
    if (message->type >= sizeof moment_messages / sizeof *moment_messages) return;
    for (const struct field *field = moment_messages[message->type]; field->name; field++)
        push_number(L, field_get(field, message));
    const struct raft_append *append = &message->append;
    if (message->type == RAFT_APPEND)
        push_number(L, append->entry_count ? append->entries[0].term : 0);
}

/* Pushes, for each field that has changed, its index in `moment_states` and its new value. */
static void push_state_changes(lua_State *L, const struct sim_moment *moment)
{
    for (const struct field *field = moment_states; field->name; field++) {
        uint64_t value = field_get(field, moment->state);
        if (value == field_get(field, moment->before)) continue;
        push_number(L, (uint64_t)(field - moment_states));
        push_number(L, value);
    }
}

static void push_request(lua_State *L, const struct sim_moment_request *request)
{
    push_number(L, request->client);
    push_number(L, (uint64_t)request->kind);
    push_number(L, (uint64_t)request->consistency);
    push_number(L, request->outcome);
    push_number(L, request->invoked_us);
}

/* Pushes a number for each node, in which bit k is set if the node does not receive from node k. */
static void push_cut(lua_State *L, const struct sim_moment *moment)
{
    for (unsigned to = 0; to < SIM_NODES_MAX; to++) {
        uint64_t blocked = 0;
        for (unsigned from = 0; from < SIM_NODES_MAX; from++)
            blocked |= (uint64_t)moment->cut[from][to] << from;
        push_number(L, blocked);
    }
}

static void push_part(lua_State *L, const struct sim_moment *moment, char letter)
{
    unsigned node = letter == 'n' ? moment->node : moment->peer;
    switch (letter) {
    case 'n':
    case 'p': lua_pushinteger(L, node == SIM_NOBODY ? -1 : (lua_Integer)node); break;
    case '#': push_number(L, moment->number); break;
    case 'a':
    case 'b':
    case 'c': push_number(L, moment->values[letter - 'a']); break;
    case 'h': push_half_hash(L, moment->values[0]); break;
    case 'u': push_number(L, moment->until_us); break;
    case 't': lua_pushstring(L, moment->text ? moment->text : ""); break;
    case 'y': push_slice(L, moment->body); break;
    case 'M': push_message(L, moment); break;
    case 'S': push_state_changes(L, moment); break;
    case 'R': push_request(L, &moment->request); break;
    case 'C': push_cut(L, moment); break;
    }
}

void push_moment(lua_State *L, const struct sim_moment *moment)
{
    luaL_checkstack(L, MOMENT_VALUES_MAX, "a moment");
    push_number(L, moment->at_us);
    push_number(L, moment->step);
    push_number(L, (uint64_t)moment->kind);
    for (const char *letter = moment_formats[moment->kind]; *letter; letter++)
        push_part(L, moment, *letter);
}

int push_moment_names(lua_State *L)
{
    static const char *const types[] = {
#define X(name, number, text) [number] = text,
        RAFT_MESSAGE_TABLE(X)
#undef X
    };

    lua_createtable(L, MOMENT_KINDS, 0);
    for (int i = 0; i < MOMENT_KINDS; i++) {
        lua_createtable(L, 2, 0);
        lua_pushstring(L, sim_moment_name((enum sim_moment_kind)i));
        lua_rawseti(L, -2, 1);
        lua_pushstring(L, moment_formats[i]);
        lua_rawseti(L, -2, 2);
        append_item(L);
    }

    lua_newtable(L);
    for (size_t i = 1; i < sizeof types / sizeof *types; i++) {
        lua_pushstring(L, types[i] ? types[i] : "");
        lua_rawseti(L, -2, (lua_Integer)i);
    }
    return 2;
}
