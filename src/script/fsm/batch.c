/*
 * What the Redis port needs of the state machine: batches (redis/machine/batch.h), the table
 * fsm.redis, and ctx.publish.
 */
#include "script/fsm/internal.h"

#include "redis/machine/batch.h"
#include "script/sandbox/math.h"
#include "script/values.h"

#include <stdlib.h>

/* A batch ends after a call that reaches one of these limits, or BATCH_REPLY_BYTES. Changing one
 * changes the outcome of entries. Releases of Lua may count steps differently, so an ordinary batch
 * must reach BATCH_READS first. */
#define BATCH_READS 50000
#define BATCH_STEPS 10000000
#define BATCH_CALLS 8192

#define STRING_HEAD 5 /* bytes of msgpack's longest head of a binary string */

/* ---- batches ---- */

static bool read_call(struct mp_reader *reader, struct fsm_call *call, bool *query)
{
    uint32_t count;
    return mp_read_array(reader, &count) && (count == 4 || count == 5) &&
           mp_read_string(reader, &call->name) && mp_read_boolean(reader, query) &&
           mp_read_integer(reader, &call->database) && mp_skip(reader, &call->arguments) &&
           (count == 4 || mp_skip(reader, &call->denied));
}

/* Replaces the reply of a call that has run out of steps by BUSY, Redis' code for a script that
 * does not end. */
static enum error_code write_busy(struct fsm *fsm, struct buffer *reply, size_t reply_start)
{
    char text[FSM_MESSAGE_MAX];
    reply->size = reply_start;
    struct mp_map map = mp_map_begin(reply);
    mp_put_text(&map, "code", "BUSY");
    mp_put_text(&map, "message", fsm_failure_with_way_out(fsm, text));
    return ERROR_REJECTED;
}

/* Runs the calls from `at` on. TIMEOUT: `at` names the call that was interrupted. */
static enum error_code run_calls(struct fsm *fsm, struct slice body, uint32_t count, bool writes,
                                 struct fsm_postponed *at, struct buffer *reply)
{
    struct mp_reader reader =
        mp_reader_of(slice_of(body.data + at->body_at, body.size - at->body_at));
    fsm->reads = at->reads;
    fsm->random = at->random;
    for (; at->call < count && at->call <= BATCH_CALLS; at->call++) {
        struct fsm_call call = {.fsm = fsm, .reply = reply, .has_database = true};
        bool query;
        at->body_at = (size_t)(reader.at - body.data);
        at->reads = fsm->reads;
        at->random = fsm->random;
        if (!read_call(&reader, &call, &query) || !(query || writes)) break;
        buffer_append_byte(reply, 0);
        size_t reply_start = reply->size;
        enum error_code code =
            query ? fsm_call_query(&call) : fsm_call_command(&call, state_bytes(fsm->state));
        if (code == ERROR_TIMEOUT) reply->size = reply_start - 1;
        if (code == ERROR_INTERNAL || code == ERROR_TIMEOUT) return code;
        if (code == ERROR_COMMAND_FAILED && fsm->budget.stop == BUDGET_STEPS)
            code = write_busy(fsm, reply, reply_start);
        reply->data[reply_start - 1] = (uint8_t)code;
        at->steps += fsm->budget.steps_max - (uint64_t)fsm->budget.steps_left;
        if (fsm->budget.stop != BUDGET_RUNS || fsm->reads >= BATCH_READS ||
            at->steps >= BATCH_STEPS || reply->size - at->reply_at >= BATCH_REPLY_BYTES)
            break;
    }
    size_t size = reply->size - at->reply_at - STRING_HEAD;
    put_u32(reply->data + at->reply_at + 1, __builtin_bswap32((uint32_t)size));
    return ERROR_OK;
}

/* The commands before an interrupted one are committed, so a batch that writes continues where it
 * was. */
enum error_code fsm_batch(struct fsm *fsm, struct slice body, bool writes, struct buffer *reply)
{
    struct mp_reader reader = mp_reader_of(body);
    uint64_t seed;
    uint32_t count;
    bool valid = mp_read_array(&reader, &count) && mp_skip(&reader, NULL) &&
                 mp_read_array(&reader, &count) && count > 0 && mp_read_u64(&reader, &seed);
    if (!valid) {
        reply_write_error(reply, ERROR_BAD_REQUEST, "a batch is the array [seed, call, call ...]");
        return ERROR_BAD_REQUEST;
    }
    struct fsm_postponed *at = &fsm->postponed;
    if (!at->batch) {
        *at = (struct fsm_postponed){
            .call = 1, .body_at = (size_t)(reader.at - body.data), .reply_at = reply->size};
        random_init(&at->random, fsm->entry.seed ^ seed);
        buffer_append(reply, (uint8_t[STRING_HEAD]){0xc6}, STRING_HEAD);
    }
    enum error_code code = run_calls(fsm, body, count, writes, at, reply);
    at->batch = code == ERROR_TIMEOUT && writes;
    if (code == ERROR_TIMEOUT && !writes) reply->size = at->reply_at;
    return code;
}

/* ---- fsm.redis ---- */

static int compare_rows(const void *a, const void *b)
{
    return strcmp(((const struct fsm_redis *)a)->name, ((const struct fsm_redis *)b)->name);
}

/* Returns false if the row has a mistyped key, which would have no effect. */
static bool has_known_keys(lua_State *L, int row)
{
    bool known = true;
    for (lua_pushnil(L); lua_next(L, row); lua_pop(L, 1)) {
        known &= lua_type(L, -2) == LUA_TSTRING
                     ? slice_is_listed(value_text(L, -2), "arity, blocks, dispatches")
                     : lua_isinteger(L, -2) && lua_tointeger(L, -2) == 1;
    }
    return known;
}

/* Pops a value of fsm.redis into `row`, and returns whether it is valid. Runs no code of the
 * app. */
static bool read_row(lua_State *L, struct slice name, struct fsm_redis *row)
{
    int value = lua_gettop(L);
    bool valid = name.size > 0 && name.size < sizeof row->name;
    for (size_t i = 0; valid && i < name.size; i++) {
        valid = name.data[i] > ' ' && (name.data[i] < 'a' || name.data[i] > 'z');
        row->name[i] = (char)name.data[i];
    }
    if (lua_istable(L, value)) {
        lua_pushliteral(L, "arity");
        if (lua_rawget(L, value) != LUA_TNIL)
            row->arity = lua_isinteger(L, -1) ? lua_tointeger(L, -1) : 0;
        lua_pushliteral(L, "blocks");
        lua_rawget(L, value);
        row->blocks = lua_toboolean(L, -1);
        lua_pushliteral(L, "dispatches");
        lua_rawget(L, value);
        row->dispatches = lua_toboolean(L, -1);
        valid = valid && has_known_keys(L, value);
        lua_rawgeti(L, value, 1);
    }
    const char *kind = lua_type(L, -1) == LUA_TSTRING ? lua_tostring(L, -1) : "";
    row->query = strcmp(kind, "query") == 0;
    row->dispatches |= strcmp(row->name, "EXEC") == 0;
    valid = valid && row->arity != 0 && !(row->blocks && row->dispatches) &&
            (row->query ? fsm_has_query(fsm_of(L), name)
                        : strcmp(kind, "command") == 0 && fsm_has_command(fsm_of(L), name));
    lua_settop(L, value - 1);
    return valid;
}

/* Of several wrong rows, the error names the first in sorted order, so that all nodes agree. */
void fsm_take_redis(lua_State *L, int module)
{
    struct buffer *rows = &fsm_of(L)->redis;
    const char *wrong = NULL;
    int type = lua_getfield(L, module, "redis"), table = lua_gettop(L);
    for (lua_pushnil(L); type == LUA_TTABLE && lua_next(L, table);) {
        struct fsm_redis row = {.arity = -1};
        struct slice name = lua_type(L, -2) == LUA_TSTRING ? value_text(L, -2) : slice_text("");
        if (read_row(L, name, &row))
            buffer_append(rows, &row, sizeof row);
        else if (!wrong || strcmp((const char *)name.data, wrong) < 0)
            wrong = (const char *)name.data;
    }
    if (wrong) {
        luaL_error(
            L,
            "fsm.lua: redis['%s'] is not valid: the key is the name of a command or query, in "
            "upper case, "
            "and the value is \"command\", \"query\", or a table such as { \"query\", arity = 2 }, "
            "which may also have either `blocks` or `dispatches`",
            wrong);
    }
    size_t size = sizeof(struct fsm_redis);
    if (rows->size > 0) qsort(rows->data, rows->size / size, size, compare_rows);
    lua_settop(L, table - 1);
}

const struct fsm_redis *fsm_redis_rows(const struct fsm *fsm, size_t *count)
{
    *count = fsm->redis.size / sizeof(struct fsm_redis);
    return (const void *)fsm->redis.data;
}

bool fsm_dispatches(const struct fsm *fsm, struct slice name)
{
    size_t count;
    const struct fsm_redis *rows = fsm_redis_rows(fsm, &count);
    for (size_t i = 0; i < count; i++) {
        if (rows[i].dispatches && slice_equal(name, slice_text(rows[i].name))) return true;
    }
    return false;
}

/* ---- ctx.denied ---- */

int fsm_push_denied(lua_State *L)
{
    struct slice denied = fsm_of(L)->denied;
    if (denied.size == 0) return 0;
    budget_charge(L, denied.size);
    return value_push_bytes(L, denied)
               ? 1
               : sandbox_raise(L, "the denied names of this call are not valid");
}

/* ---- ctx.publish ---- */

int fsm_publish(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    struct slice channel = sandbox_check_text(L, 1), message = sandbox_check_text(L, 2);
    if (fsm->mode != FSM_COMMAND || fsm->migrating)
        return sandbox_raise(L, "only a command can publish");
    budget_charge_bytes(L, channel.size + message.size);
    if (fsm->published.size + channel.size + message.size > fsm->budget.memory_max)
        budget_end(L, BUDGET_MEMORY);
    mp_write_string(&fsm->published, channel);
    mp_write_string(&fsm->published, message);
    return 0;
}

void fsm_subscribe(struct fsm *fsm, const struct fsm_subscriber *subscriber)
{
    fsm->subscriber = subscriber;
}

void fsm_send_published(struct fsm *fsm, struct buffer *messages)
{
    struct mp_reader reader = mp_reader_of(buffer_slice(messages));
    struct slice channel, message;
    while (fsm->subscriber && mp_read_string(&reader, &channel) &&
           mp_read_string(&reader, &message))
        fsm->subscriber->message(fsm->subscriber->context, channel, message);
    buffer_deinit(messages);
}

void fsm_end_published(struct fsm *fsm, bool committed)
{
    if (committed && fsm_in_background(fsm))
        buffer_append_slice(&fsm->unsent, buffer_slice(&fsm->published));
    else if (committed)
        fsm_send_published(fsm, &fsm->published);
    buffer_deinit(&fsm->published);
}
