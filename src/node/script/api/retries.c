/*
 * The commands of a handler whose HTTP request has an Idempotency-Key. A retry of the request runs
 * the handler again, so each command must find the reply that it got the first time, and never the
 * reply to another command.
 *
 * Each command has a number under the key, from 0. The number advances only after a reply that the
 * cluster keeps. So a command that the handler sends again after a timeout or a 429 has the same
 * number, and is applied once. If the handler sends another command instead, the two compete for
 * the number: the first to be applied takes it, and the other is rejected (`idempotency_conflict`)
 * in every attempt. No combination of attempts applies both.
 *
 * A kept reply answers only a command with the same request, name and arguments, apart from the
 * arguments that the call lists in `may_differ`. So every attempt repeats a prefix of one sequence
 * of commands. After a conflict the attempt has left that sequence, and may send no more commands.
 *
 * With or without a key, this file also counts the effects that an attempt may have had. After one,
 * the handler's error must not have a status that tells the client that nothing has happened.
 */
#include "node/script/api/internal.h"

#include "base/hash.h"
#include "base/msgpack/mp.h"
#include "replicated/vm/values.h"

#include <assert.h>
#include <string.h>

#define PATHS_MAX         16 /* as in lua/moonclave/worker/retries.lua */
#define BOUNDARY_LINE_MAX 72 /* two hyphens and a boundary (RFC 2046, section 5.1.1) */

/* The dotted paths of may_differ, relative to one value. */
struct paths {
    struct slice list[PATHS_MAX];
    size_t count;
};

static uint64_t mix(uint64_t hash, struct slice bytes)
{
    return hash_pair(hash, hash_bytes(bytes.data, bytes.size));
}

/* An HTTP library picks a new boundary each time that it sends a multipart form, so the boundary is
 * left out. It is on the form's first line, unless the form has a preamble. */
static uint64_t mix_body(uint64_t hash, const struct http_request *request)
{
    struct slice type, rest = request->body;
    const struct slice line = slice_split(&rest, '\r');
    if (http_single_header(request, "content-type", &type, NULL) != ERROR_OK ||
        !slice_is_word(slice_split(&type, ';'), "multipart/form-data") || rest.size == 0 ||
        line.size > BOUNDARY_LINE_MAX)
        return mix(hash, request->body);
    char delimiter[2 + BOUNDARY_LINE_MAX] = "\r\n";
    memcpy(delimiter + 2, line.data, line.size);
    for (const uint8_t *at; (at = memmem(rest.data, rest.size, delimiter, 2 + line.size));) {
        const size_t size = (size_t)(at - rest.data);
        hash = mix(hash, slice_of(rest.data, size));
        rest = slice_from(rest, size + 2 + line.size);
    }
    return mix(hash, rest);
}

/* A library may still use its session after a deploy has put a route in the place of a command. The
 * route then gets the key under which the library reports that command, in `text`. */
static struct slice key_of_session(const struct http_request *request, char text[REQUEST_KEY_MAX])
{
    struct slice session, sequence;
    if (http_single_header(request, "moonclave-session", &session, NULL) != ERROR_OK ||
        http_single_header(request, "moonclave-sequence", &sequence, NULL) != ERROR_OK ||
        session.size == 0 || sequence.size == 0)
        return (struct slice){0};
    snprintf(text, REQUEST_KEY_MAX, "$session.%.*s.%.*s", SLICE_PRINTF(session),
             SLICE_PRINTF(sequence));
    return slice_text(text);
}

enum error_code retries_init(struct retries *retries, const struct http_request *request,
                             struct error *error)
{
    struct slice key;
    char text[REQUEST_KEY_MAX];
    retries->owner = request->access != NULL ? access_owner(request->access) : OWNER_OPERATOR;
    enum error_code code = http_idempotency_key(request, &key, error);
    if (code == ERROR_OK && key.size == 0 && retries->owner != OWNER_ANONYMOUS)
        key = key_of_session(request, text);
    if (code != ERROR_OK || key.size == 0) return code;
    memcpy(retries->key, key.data, key.size);
    retries->key_size = key.size;
    /* The hash is stored in the log, and the body may contain a password. So it is salted with the
     * idempotency key, which the log does not store. */
    retries->request_hash = mix_body(
        mix(mix(mix(mix(0, key), request->method), request->path), request->query), request);
    return ERROR_OK;
}

/* ---- comparing arguments ---- */

/* Collects the paths that lead into a field. Returns false if the whole field may differ. */
static bool enter_field(const struct paths *paths, struct slice packed_key, struct paths *inner)
{
    struct mp_reader reader = mp_reader_of(packed_key);
    struct slice name;
    inner->count = 0;
    if (paths->count == 0 || !mp_read_string(&reader, &name)) return true;
    for (size_t i = 0; i < paths->count; i++) {
        const struct slice path = paths->list[i];
        if (slice_equal(path, name)) return false;
        if (path.size > name.size && path.data[name.size] == '.' &&
            slice_equal(slice_of(path.data, name.size), name))
            inner->list[inner->count++] = slice_from(path, name.size + 1);
    }
    return true;
}

/* Reads a value, and returns the sum of the hashes of its parts, each with its place. A field that
 * may differ adds nothing, like one that is absent, and so does a table that a path leads through
 * and that has only such fields. A path applies to every item of a list. */
static uint64_t hash_parts(struct mp_reader *reader, const struct paths *paths, uint64_t place)
{
    const uint8_t *start = reader->at;
    struct mp_item head;
    struct slice key;
    struct paths inner;
    if (!mp_read(reader, &head) || (head.type != MP_MAP && head.type != MP_ARRAY))
        return mix(place, slice_of(start, (size_t)(reader->at - start)));
    uint64_t sum = 0;
    for (uint32_t i = 0; head.type == MP_ARRAY && i < head.count; i++)
        sum += hash_pair(place, i) + hash_parts(reader, paths, hash_pair(place, i));
    for (uint32_t i = 0; head.type == MP_MAP && i < head.count && mp_skip(reader, &key); i++) {
        const bool is_compared = enter_field(paths, key, &inner);
        const uint64_t field = mix(place, key), hash = hash_parts(reader, &inner, field);
        if (is_compared) sum += inner.count > 0 ? hash : field + hash;
    }
    return sum;
}

/* Sets the call_hash of a command, from its body and its request_hash. */
static void hash_call(const struct retries *retries, struct request *command,
                      const struct paths *paths)
{
    struct slice caller, name = {0};
    struct mp_reader reader = mp_reader_of(call_split(command->body, &caller));
    (void)mp_read_string(&reader, &name);
    const uint64_t request_hash = command->provenance.request_hash;
    const uint64_t seed = mix(hash_pair(request_hash, access_user_owner(caller)), name);
    const uint64_t hash = hash_pair(seed, hash_parts(&reader, paths, seed));
    const uint64_t middle = hash & ~(CALL_HASH_REQUEST | CALL_HASH_INVALID);
    command->provenance.call_hash = (request_hash & CALL_HASH_REQUEST) |
                                    (middle != 0 ? middle : CALL_HASH_INVALID + 1) |
                                    retries->invalid_count;
}

/* Reads the option may_differ. The paths borrow from the list, which stays on the stack. */
static void read_paths(lua_State *L, struct paths *paths)
{
    paths->count = 0;
    if (lua_isnil(L, 3) || lua_getfield(L, 3, "may_differ") == LUA_TNIL) return;
    while (lua_rawgeti(L, -1, (lua_Integer)paths->count + 1) == LUA_TSTRING) {
        assert(paths->count < PATHS_MAX); /* retries_check_paths has counted them. */
        paths->list[paths->count++] = value_text(L, -1);
        lua_pop(L, 1);
    }
    lua_pop(L, 1);
}

void retries_check_paths(lua_State *L)
{
    const int top = lua_gettop(L);
    if (!lua_isnil(L, 3) && lua_getfield(L, 3, "may_differ") != LUA_TNIL) {
        lua_getfield(L, LUA_REGISTRYINDEX, CHECK_MAY_DIFFER);
        lua_pushvalue(L, 1);
        lua_pushvalue(L, top + 1);
        lua_call(L, 2, 1);
        if (!lua_isnil(L, -1)) luaL_error(L, "%s", lua_tostring(L, -1));
    }
    lua_settop(L, top);
}

/* ---- commands and their replies ---- */

void retries_number(const struct retries *retries, struct request *command)
{
    request_key(command, slice_of(retries->key, retries->key_size), retries->number, NULL);
    command->provenance =
        (struct provenance){.owner = retries->owner, .request_hash = retries->request_hash};
}

void retries_describe(lua_State *L, struct request *command)
{
    struct paths paths;
    read_paths(L, &paths);
    /* Without a request or paths, the replica's own comparison of the bytes is enough. */
    if (command->provenance.request_hash != 0)
        hash_call(&vm_of(L)->api->running->retries, command, &paths);
    else if (paths.count > 0) /* Other requests may share the app's own key. */
        hash_call(&(struct retries){0}, command, &paths);
}

void retries_await(struct retries *retries, const struct request *request, bool is_effect)
{
    retries->awaits_effect = is_effect;
    retries->effect_count += is_effect;
    retries->awaits_numbered = request->provenance.request_hash != 0;
}

/* The log and the list of errors show only conflicts that the app has caused. A client that uses
 * one key for two requests gets its error, and nothing else happens. */
static void report_conflict(const struct exchange *exchange, struct slice body)
{
    lua_State *L = exchange->vm->L;
    struct slice message;
    if (!mp_is_true(body, "same_request") || !mp_get_string(body, "message", &message)) return;
    const int top = lua_gettop(L);
    const char *text = value_push_text(L, message), *pattern = exchange->route->pattern;
    luaL_traceback(L, exchange->thread.L, text, 0);
    api_report_error(L, pattern, exchange->log_id, value_text(L, -1));
    exchange->vm->api->client = exchange->client;
    api_log(L, LOG_LEVEL_WARN,
            lua_pushfstring(L, "id %s: %s: %s", exchange->log_id, pattern, text));
    lua_settop(L, top);
}

/* The cluster does not store a rejection that means "try again", so the command may succeed in a
 * retry. A handler that had caught the rejection would then send other commands than before. */
static void mark_unstored(lua_State *thread)
{
    lua_getfield(thread, LUA_REGISTRYINDEX, UNSTORED);
    lua_pushvalue(thread, -2);
    lua_pushboolean(thread, true);
    lua_rawset(thread, -3);
    lua_pop(thread, 1);
}

void retries_reply(struct exchange *exchange, const struct reply *reply)
{
    struct retries *retries = &exchange->retries;
    /* Wrong arguments are usually rejected before the log, so that reply is never kept. */
    if (retries->awaits_numbered && reply_is_final(reply)) {
        if (reply->code != ERROR_BAD_REQUEST) {
            retries->number++;
            retries->invalid_count = 0;
        } else if (retries->invalid_count < CALL_HASH_INVALID) {
            retries->invalid_count++;
        }
    }

    if (retries->awaits_effect && reply->code != ERROR_OK && error_is_definite(reply->code)) {
        retries->effect_count--;
        if (reply->code == ERROR_REJECTED && !reply_is_final(reply) &&
            exchange_handles_route(exchange))
            mark_unstored(exchange->thread.L);
    }
    retries->awaits_numbered = retries->awaits_effect = false;

    /* A task runs for the whole term, and its commands do not form one attempt. */
    if (reply->code != ERROR_IDEMPOTENCY_CONFLICT || exchange->term != 0) return;
    retries->has_conflict = true;
    report_conflict(exchange, reply->body);
}

/* ---- for lua/moonclave/worker/retries.lua ---- */

static int has_idempotency_key(lua_State *L)
{
    lua_pushboolean(L, vm_of(L)->api->running->retries.key_size > 0);
    return 1;
}

const luaL_Reg retries_functions[] = {{"has_idempotency_key", has_idempotency_key}, {NULL, NULL}};
