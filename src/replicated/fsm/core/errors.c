/*
 * Builds the reply of a failed command: its code, message and traceback. The reply must be the same
 * on every node, so it contains no addresses, and nothing in it depends on the order of a Lua
 * table. When a query runs out of memory, the reply names no line, because Lua calls no message
 * handler then.
 */
#include "replicated/fsm/core/core.h"

#include "base/advice.h"
#include "base/error.h"
#include "base/msgpack/mp.h"
#include "replicated/fsm/core/transaction.h"
#include "replicated/vm/sandbox/warnings.h"
#include "replicated/vm/values.h"

#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <string.h>

#define TRACE_LEVELS_MAX    20
#define BUGS_BYTES_MAX      (256 << 10)
#define FRAME_STEPS         50
#define FAILURE_MESSAGE_MAX 401 /* with one byte that shows whether the last character is whole */

/* Writes a frame as luaL_traceback does, but does not search the loaded modules for function names:
 * their order differs between nodes. */
static void trace_frame(struct buffer *out, lua_State *L, lua_Debug *frame)
{
    lua_getinfo(L, "Snlf", frame);
    bool is_event = write_guards_is_event(lua_tocfunction(L, -1));
    lua_pop(L, 1);
    const bool is_library = *frame->what != 'C' && frame->currentline < 0; /* fsm_push_library */
    if (is_event || is_library) return;

    if (frame->currentline > 0)
        buffer_append_format(out, "\n%s:%d: in ", frame->short_src, frame->currentline);
    else
        buffer_append_format(out, "\n%s: in ", frame->short_src);

    if (frame->name) {
        buffer_append_format(out, "function '%s'", frame->name);
    } else if (*frame->what == 'm') {
        buffer_append_text(out, "main chunk");
    } else if (*frame->what == 'C') {
        buffer_append_text(out, "?");
    } else {
        buffer_append_format(out, "function <%s:%d>", frame->short_src, frame->linedefined);
    }
}

/* Writes the frames from a level on. The outermost frame belongs to the VM, and is left out. */
static void trace_frames(struct buffer *out, lua_State *L, int first)
{
    lua_Debug frame, outer;
    buffer_clear(out);
    for (int level = first; level < first + TRACE_LEVELS_MAX && lua_getstack(L, level + 1, &outer);
         level++) {
        if (lua_getstack(L, level, &frame)) trace_frame(out, L, &frame);
    }
}

void fsm_trace(lua_State *L)
{
    trace_frames(&fsm_of(L)->traceback, L, 1);
}

/* Returns a stack level that a script has asked for, and charges for walking to that level `walks`
 * times. */
static int charge_level(lua_State *L, lua_Integer level, uint64_t walks)
{
    if (level < 0 || level > INT16_MAX) level = INT16_MAX; /* No stack is so deep. */
    budget_charge(L, walks * (FRAME_STEPS + (uint64_t)level));
    return (int)level;
}

static int debug_traceback(lua_State *L)
{
    trace_frames(&fsm_of(L)->scratch, L,
                 charge_level(L, luaL_optinteger(L, 2, 1), 2 * TRACE_LEVELS_MAX));
    lua_settop(L, 1);
    if (lua_type(L, 1) != LUA_TSTRING && !lua_isnil(L, 1)) return 1;
    lua_pushstring(L, lua_isnil(L, 1) ? "stack traceback:" : "\nstack traceback:");
    value_push_text(L, buffer_slice(&fsm_of(L)->scratch));
    lua_concat(L, lua_isnil(L, 1) ? 2 : 3);
    return 1;
}

/* debug.getinfo reports only the position. With the field `func`, a script could call the VM's own
 * functions. */
static int debug_getinfo(lua_State *L)
{
    lua_Debug frame;
    int level = charge_level(L, luaL_checkinteger(L, 1), 1);
    lua_pushnil(L);
    if (!lua_getstack(L, level, &frame)) return 1;
    lua_getinfo(L, "Sl", &frame);
    lua_createtable(L, 0, 2);
    lua_pushfstring(L, "%s", frame.short_src);
    lua_setfield(L, -2, "short_src");
    lua_pushinteger(L, frame.currentline);
    lua_setfield(L, -2, "currentline");
    return 1;
}

const luaL_Reg fsm_debug_functions[] = {
    {"getinfo", debug_getinfo}, {"traceback", debug_traceback}, {NULL, NULL}};

static const char *error_field(lua_State *L, int at, const char *name)
{
    lua_pushstring(L, name);
    if (lua_rawget(L, at) == LUA_TSTRING) return lua_tostring(L, -1);
    lua_pop(L, 1);
    return NULL;
}

/* Returns true if raising query_memory_max would not help the query (fsm_limit_query_memory). */
static bool is_limited_by_node(const struct fsm *fsm)
{
    return fsm->budget.memory_max < fsm->settings.query_memory_max;
}

/* This calls no Lua function, because the VM may be at its limits. */
char *fsm_failure_text(struct fsm *fsm, char text[FSM_MESSAGE_MAX])
{
    const struct budget *budget = &fsm->budget;
    lua_State *L = fsm->L;
    const char *message = lua_type(L, -1) == LUA_TSTRING ? lua_tostring(L, -1) : NULL;
    switch (budget->stop) {
    case BUDGET_RUNS:
    case BUDGET_STEPS:
    case BUDGET_STACK:
        if (!message && lua_istable(L, -1)) message = error_field(L, lua_gettop(L), "message");
        if (!message && lua_istable(L, -1)) message = error_field(L, lua_gettop(L), "code");
        if (!message)
            message =
                lua_istable(L, -1) ? "(error object is a table)" : "(error object is not a string)";
        snprintf(text, FSM_MESSAGE_MAX, "%s", message);
        break;
    case BUDGET_VIOLATION: snprintf(text, FSM_MESSAGE_MAX, "%s", budget->violation); break;
    case BUDGET_MEMORY:
        if (budget->lacks_free_memory)
            snprintf(text, FSM_MESSAGE_MAX, "more memory than this node has free");
        else if (is_limited_by_node(fsm))
            snprintf(text, FSM_MESSAGE_MAX, "more than a quarter of this node's memory");
        else
            snprintf(text, FSM_MESSAGE_MAX,
                     "more than %" PRIu64 " bytes of memory (query_memory_max)",
                     budget->memory_max);
        break;
    case BUDGET_BLOCK:
        snprintf(text, FSM_MESSAGE_MAX, "a string of more than %" PRIu64 " bytes (value_bytes_max)",
                 budget->block_max);
        break;
    case BUDGET_STATE: fsm_full_text(fsm, text); break;
    case BUDGET_NOT_READY:
        if (fsm->missed_index[0])
            snprintf(text, FSM_MESSAGE_MAX, "the index %s is not ready", fsm->missed_index);
        else
            snprintf(text, FSM_MESSAGE_MAX, "an import is replacing a table that this call needs");
        break;
    case BUDGET_INTERRUPTED: snprintf(text, FSM_MESSAGE_MAX, "it was interrupted"); break;
    case BUDGET_EXHAUSTED:
        snprintf(text, FSM_MESSAGE_MAX,
                 "the system has no memory for the state machine, which is within its own limits");
        break;
    }
    return text;
}

struct slice fsm_traceback(const struct fsm *fsm)
{
    if (fsm->traceback.size == 0) return (struct slice){0};
    /* The first byte is a newline. */
    return buffer_from(&fsm->traceback, 1);
}

const char *fsm_add_advice(char text[FSM_MESSAGE_MAX])
{
    return advice_append(text, FSM_MESSAGE_MAX);
}

/* Appends a map with "code", "message" and perhaps "traceback". */
void fsm_write_failure(struct fsm *fsm, struct buffer *reply)
{
    char text[FSM_MESSAGE_MAX];
    fsm_failure_text(fsm, text);
    /* The reply of a command is replicated, so the host adds its advice (reply_with_advice). */
    if (fsm_has_query_limits(fsm)) fsm_add_advice(text);
    bool traced = fsm->budget.stop <= BUDGET_STACK && fsm->traceback.size > 0;
    struct mp_map map = mp_map_begin(reply);
    mp_put_text(&map, "code", error_name(ERROR_COMMAND_FAILED));
    mp_write_string(mp_put(&map, "message"),
                    slice_of(text, utf8_prefix_size(slice_text(text), FSM_MESSAGE_MAX - 8)));
    if (!traced) return;
    mp_write_string(mp_put(&map, "traceback"), fsm_traceback(fsm));
}

static const uint8_t *find_text(struct slice in, const char *text)
{
    return memmem(in.data, in.size, text, strlen(text));
}

/* Appends a message without the parts that may differ between nodes, as modules/failures.lua does.
 * One is the note with which Lua 5.4.3 and later name a function that was called implicitly. The
 * other is the line at which a limit has stopped a function. */
void fsm_write_portable(struct buffer *out, struct slice message)
{
    static const char *const notes[] = {" (metamethod '", " (for iterator '"};
    char text[FAILURE_MESSAGE_MAX];
    size_t size = 0;

    if (find_text(message, " steps (command_steps_max)") || find_text(message, " steps: is there"))
        message = slice_text("it has taken too many steps: the node's log names the line");
    else if (find_text(message, "stack overflow"))
        message = slice_text("stack overflow: the node's log names the line");

    for (size_t at = 0; at < message.size && size < sizeof text; at++) {
        const struct slice rest = slice_from(message, at);
        const uint8_t *end = NULL;
        for (size_t i = 0; i < sizeof notes / sizeof *notes; i++) {
            if (rest.size > strlen(notes[i]) && memcmp(rest.data, notes[i], strlen(notes[i])) == 0)
                end = find_text(rest, "')");
        }
        if (end)
            at = (size_t)(end + 1 - message.data);
        else
            text[size++] = (char)message.data[at];
    }

    const struct slice kept = slice_of(text, size);
    mp_write_string(out, slice_of(text, utf8_prefix_size(kept, sizeof text - 1)));
}

const char *fsm_not_ready_code(const struct fsm *fsm)
{
    return fsm->missed_index[0] ? "index_not_ready" : "importing";
}

/* Because of its status, this reply is not stored for retries (reply_is_final). */
void fsm_write_not_ready(struct fsm *fsm, struct buffer *reply)
{
    char text[FSM_MESSAGE_MAX];
    buffer_clear(&fsm->scratch);
    buffer_append_format(&fsm->scratch, "%s: try again later", fsm_failure_text(fsm, text));
    struct mp_map map = mp_map_begin(reply);
    mp_put_text(&map, "code", fsm_not_ready_code(fsm));
    mp_write_string(mp_put(&map, "message"), buffer_slice(&fsm->scratch));
    mp_put_u64(&map, "retry_after_ms", 1000);
    mp_put_u64(&map, "status", 503);
}

/* ---- the bugs of background work ---- */

void fsm_note_bug(struct fsm *fsm, struct slice kind, struct slice name, struct slice message,
                  struct slice traceback)
{
    if (fsm->bugs.size > BUGS_BYTES_MAX) return;
    const struct slice texts[] = {kind, name, message, traceback};
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++)
        mp_write_string(&fsm->bugs,
                        slice_of(texts[i].data, utf8_prefix_size(texts[i], FSM_MESSAGE_MAX)));
}

/* ---- the size of the state ---- */

/*
 * The limit of the state's size, state_bytes_max.
 *
 * It is checked after a command, a migrate or an init, because only then the size is final. If the
 * state is above the limit and larger than before, the transaction is rolled back. So commands that
 * delete, or replace a value by one of the same size, still work, also after the limit was lowered
 * below the size of the state. An entry with no_growth is treated as if the state were above the
 * limit, unless its command calls ctx.exceed_limit. Such an entry cannot put rows into SQL tables
 * either.
 *
 * Until it ends, a transaction keeps everything that it has put or replaced in memory. So it may
 * add at most state_bytes_max, whatever it deletes. This rule applies only if there is a limit.
 *
 * Neither rule applies to the return to the previous app, because the running app may be the one
 * that fills the state.
 */

#define EXCESS_UNLIMITED UINT64_MAX

bool fsm_exceeds_limit(const struct fsm *fsm)
{
    uint64_t bytes = state_bytes(fsm->state), max = fsm->settings.state_bytes_max;
    return max > 0 && bytes > max && fsm->excess_percent != EXCESS_UNLIMITED &&
           bytes - max > max / 100 * fsm->excess_percent;
}

/* The keys after a gap in a list count as more bytes. A full state allows that growth for a command
 * that only deletes. In return, a command that closes the gap cannot spend the saved bytes on other
 * data. */
static bool has_grown(const struct state *state, uint64_t before)
{
    const int64_t growth = (int64_t)(state_bytes(state) - before);
    return growth > state_gap_growth(state) || (growth > 0 && state_grown(state) > 0);
}

bool fsm_is_full(const struct fsm *fsm, uint64_t before)
{
    const bool grown = has_grown(fsm->state, before);
    if (!grown && fsm->rows->puts == 0) return false;
    return (grown && fsm_exceeds_limit(fsm)) || (fsm->entry.no_growth && fsm->excess_percent == 0);
}

int fsm_exceed_limit(lua_State *L)
{
    if (warnings_are_wanted()) warnings_check_surplus(L, "ctx.exceed_limit", 1, false);
    struct fsm *fsm = fsm_of(L);
    const bool is_unlimited = lua_tonumber(L, 1) == HUGE_VAL;
    const uint64_t percent = is_unlimited ? EXCESS_UNLIMITED : (uint64_t)luaL_checkinteger(L, 1);
    luaL_argcheck(L, is_unlimited || percent <= 100, 1,
                  "a percentage from 0 to 100, or math.huge, expected");
    if (fsm->mode == FSM_QUERY) return sandbox_raise(L, "a query cannot exceed the size limit");
    /* The highest percentage counts, because a command may call others that need less. */
    if (percent <= fsm->excess_percent) return 0;
    /* An init or a deploy may call commands that use ctx.exceed_limit, but must keep to the limit
     * itself. */
    if (fsm->loaded && !fsm_is_deploying(fsm)) fsm->excess_percent = percent;
    return 0;
}

char *fsm_full_text(const struct fsm *fsm, char text[FSM_MESSAGE_MAX])
{
    uint64_t bytes_max = fsm->settings.state_bytes_max;
    if (fsm->budget.stop == BUDGET_STATE)
        snprintf(text, FSM_MESSAGE_MAX,
                 "more than state_bytes_max, %" PRIu64
                 " bytes, would be added at once: nothing was changed",
                 bytes_max);
    else if (fsm->rows->puts > 0 && fsm->entry.no_growth)
        snprintf(text, FSM_MESSAGE_MAX,
                 "the leader's disk has no space for more rows: nothing was changed");
    else if (!fsm_exceeds_limit(fsm))
        snprintf(text, FSM_MESSAGE_MAX,
                 "the state would grow, and the leader's disk has no space for a larger snapshot: "
                 "nothing was changed");
    else
        snprintf(text, FSM_MESSAGE_MAX,
                 "the state would take %" PRIu64 " bytes, and state_bytes_max is %" PRIu64
                 ": nothing was changed",
                 state_bytes(fsm->state), bytes_max);
    return text;
}

void fsm_check_growth(lua_State *L, uint64_t grown)
{
    const struct fsm *fsm = fsm_of(L);
    const uint64_t bytes_max = fsm->settings.state_bytes_max;
    if (bytes_max == 0 || grown <= bytes_max) return;
    if (fsm_is_deploying(fsm) && fsm->entry.is_rollback) return;
    budget_end(L, BUDGET_STATE);
}
